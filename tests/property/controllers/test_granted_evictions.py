"""The evictions that the apiserver grants never leave fewer ready Pods than the PodDisruptionBudget demands, even if caches lag.

A lagging cache excuses the check of a budget's counts, since the controller may not have seen a Pod fail. Here no Pod fails, and only
evictions end one. The apiserver lists each in ``disruptedPods``, so the controller knows of it before it sees the Pod terminate.

As upstream, that list is of no use for a Pod that the cache lacks, or after two minutes. So only the first Pods are evicted, and no event
is later than a minute.
"""

from math import ceil
from random import Random

import pytest

from kubesim import ApiError
from kubesim.api import meta
from kubesim.controllers.common.owned_pods import is_ready
from kubesim.selftest.lab import workload
from kubesim.testing import builders
from kubesim.testing.generate.specs import manifest
from tests.property.controllers.lifecycle import expose_to_api_faults
from tests.property.controllers.strict import StrictMachine
from tests.property.controllers.test_planted_bugs import plant
from tests.property.seeded import for_seeds

ATTEMPT_COUNT = 8
PLANTED_SEED_COUNT = 30  # fixed seeds, since a few drawn ones may all miss a bug
PAUSES = ("0s", "2ms", "20ms", "1s", "1s", "15s")


def draw_limit(rng, replicas):
    """Return a part of a budget's spec, and the number of Pods that it keeps ready."""
    kept = rng.randrange(1, replicas)
    return rng.choice(
        [({"minAvailable": kept}, kept), ({"maxUnavailable": replicas - kept}, kept), ({"minAvailable": "50%"}, ceil(replicas / 2))]
    )


def draw_workload(rng, replicas):
    made = builders.deployment("web", replicas) if rng.random() < 0.7 else workload("StatefulSet", "web", replicas=replicas)
    made["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/stop-delay": rng.choice(["0s", "10s"])}
    return made


def ready_pods(cluster):
    return [pod for pod in cluster.objects("Pod") if is_ready(pod) and not meta.is_terminating(pod)]


def check_evictions(seed):
    rng = Random(seed)
    replicas = rng.randint(3, 5)
    limit, ready_min = draw_limit(rng, replicas)
    owner = draw_workload(rng, replicas)
    machine = StrictMachine()
    machine.cluster_options = {"seed": seed, "record": False, "shuffle_ties": rng.random() < 0.5}
    with machine.cluster as cluster:
        expose_to_api_faults(cluster)
        cluster.apply(owner, manifest("policy/v1", "PodDisruptionBudget", {"selector": owner["spec"]["selector"], **limit}, "web"))
        victims = list(map(meta.name_of, ready_pods(cluster.run_until_converged())))
        for resource in rng.choice([["pods"], ["pods"], ["poddisruptionbudgets"], ["pods", "poddisruptionbudgets"]]):
            cluster.inject("delay-event", resource=resource, delay=rng.choice(["500ms", "5s", "1m"]), duration="1m")
        for _ in range(ATTEMPT_COUNT):
            cluster.run_for(rng.choice(PAUSES))
            if victims and is_granted(cluster, victims[-1]):
                victims.pop()
                assert len(ready_pods(cluster)) >= ready_min, f"an eviction leaves fewer than {ready_min} Pods ready"
        assert len(victims) < replicas, "no eviction is granted"


def is_granted(cluster, name):
    try:
        cluster.evict(name)
    except ApiError as error:
        if error.code != 429:
            raise
        return False
    return True


@for_seeds(count=10)
def test_granted_evictions_keep_the_budget_while_caches_lag(seed):
    check_evictions(seed)


@pytest.mark.slow
@pytest.mark.parametrize(
    "bug",
    [
        ("disruption:DisruptionController.reconcile", "for name in disrupted)", "for name in ())"),
        ("disruption:_prune_disrupted_pods", "if is_terminating(pod):", "if True:"),
        ("disruption:_prune_disrupted_pods", "+ DELETION_TIMEOUT_NS", ""),
        ("subresources.eviction:_decremented", ', pod["metadata"]["name"]: now}', "}", "apiserver"),
    ],
)
def test_an_eviction_that_is_not_counted_is_noticed(monkeypatch, bug):
    plant(monkeypatch, *bug)
    with pytest.raises(AssertionError, match="an eviction leaves fewer"):
        for seed in range(PLANTED_SEED_COUNT):
            check_evictions(seed)
