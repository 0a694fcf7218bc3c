"""On three control planes, a trusted write that skips its handler behaves as one that runs it, whatever its put meets.

1. Under drawn faults, a run has the whole records in etcd and the number of kernel events that it has with ``debug=True``.
   Each write keeps the rules of ``ha/writes.py``.
2. After any number of conflicts, a write has sent the same requests to etcd and gets the same response.
"""

import random
from collections import Counter
from contextlib import suppress

import pytest

from kubesim import Cluster, ManifestError
from kubesim.api.errors import ApiError
from kubesim.apiserver.replica import Replica
from kubesim.apiserver.requests import bind, patch, update_status
from kubesim.apiserver.routes import DECLINED
from kubesim.apiserver.server import ApiServer
from kubesim.apiserver.trusted import TrustedWrites
from kubesim.apiserver.verbs.update import TRIES_MAX
from kubesim.kernel import Kernel
from kubesim.testing import builders
from tests.property.apiserver.test_trusted_writes import admission_rule, change, preempt, start
from tests.property.ha.writes import CheckedWrites, whole
from tests.property.seeded import for_seeds

# What a put may meet, and a fault on its apiserver's host that can cause it.
FAULTS = {
    "pause": {"kind": "pause", "component": "kube-apiserver"},
    "crash": {"kind": "crash", "component": "kube-apiserver"},
    "error": {"kind": "crash", "component": "etcd"},
    "conflict": {"kind": "slow-host", "latency": "40ms"},
}
OTHER_FAULTS = [{"kind": "fail-host"}, {"kind": "isolate-host"}, {"kind": "pause-host"}]


def run(seed, debug):
    """Inject each fault while Pods start or stop. Return what both routes must agree on, and the routes of the writes."""
    rng = random.Random(seed)
    options = {"etcd_members": rng.choice([0, 0, 3]), "shuffle_ties": rng.random() < 0.5}
    cluster = Cluster(nodes=3, seed=seed, control_planes=3, debug=debug, **options)
    for process in cluster.parts.apiservers.values():
        process.server.fields.is_on = seed % 3 == 0  # as behind a server
    writes = CheckedWrites(cluster.parts.store)
    changes = []
    objects = start(rng)
    # Here each write takes time, so the workloads' Pods could use up a quota before the bare Pod is created.
    cluster.apply([each for each in objects if "template" not in each["spec"]])
    cluster.apply([each for each in objects if "template" in each["spec"]])
    routes = cluster.run_for("1s").write_routes()  # a restarted apiserver counts from 0
    faults = [*FAULTS.values(), rng.choice(OTHER_FAULTS)]
    for number, fault in enumerate(rng.sample(faults, len(faults))):
        with suppress(ApiError, ManifestError):  # a rule, a quota or the last fault may refuse a step
            if rng.random() < 0.1:
                cluster.apply(admission_rule(rng))
            rng.choice([change, change, preempt])(cluster, rng)
            cluster.scale("Deployment", "web", 2 if number % 2 else 7)
        cluster.run_for(f"{rng.randrange(80)}ms")
        prefix = "etcd" if options["etcd_members"] and fault.get("component") == "etcd" else "master"
        for host in rng.sample([1, 2, 3], rng.randint(1, 3)):
            cluster.inject(**fault, host=f"{prefix}-{host}", duration=rng.choice(["50ms", "2s", "12s"]))
        changes += writes.read(cluster.run_for("15s").parts.store)
    changes += writes.read(cluster.run_for("1m").parts.store)
    return (cluster.digest, cluster.kernel.dispatched_count, list(map(whole, changes))), routes


def check_both_routes(seed):
    skipping, routes = run(seed, debug=False)
    running, debug_routes = run(seed, debug=True)
    assert skipping == running
    assert routes.trusted > 0
    assert debug_routes.trusted == 0
    assert debug_routes.pipeline[DECLINED] > 0


@for_seeds(2)
def test_both_routes_give_the_same_run_under_faults(seed):
    check_both_routes(seed)


@pytest.mark.slow
def test_the_drawn_faults_reach_every_outcome_of_a_put(monkeypatch):
    on_response = TrustedWrites._on_response
    outcomes = Counter()

    def counted(self, sent, revision, error):
        quorum, epoch, *_ = sent
        outcomes.update(crash=epoch != quorum.epoch, pause=quorum.is_paused, error=error is not None, conflict=revision == 0)
        on_response(self, sent, revision, error)

    monkeypatch.setattr(TrustedWrites, "_on_response", counted)
    for seed in range(10, 40):
        check_both_routes(seed)
        if set(+outcomes) == set(FAULTS):
            break
    assert set(+outcomes) == set(FAULTS)


class ContestedEtcd:
    """An etcd at which the first ``conflict_count`` puts lose."""

    epoch = 0
    is_paused = False

    def __init__(self, conflict_count):
        self.conflict_count = conflict_count
        self.requests = []

    def submit(self, request, done):
        self.requests.append(request)
        self.conflict_count -= 1
        done(0 if self.conflict_count >= 0 else 1000, None)

    def when_caught_up(self, function):
        self.requests.append("catch up")
        function(None)


WRITES = {
    "update": lambda pod: update_status("pods", pod, {**pod["status"], "message": "new"}),
    "patch": lambda pod: patch("pods", "default", "web", {"metadata": {"labels": {"new": "label"}}}),
    "patch of a status": lambda pod: patch("pods", "default", "web", {"status": {"message": "new"}}, "strategic", "status"),
    "binding": lambda pod: bind("default", "web", pod["metadata"]["uid"], "node-1"),
}


@pytest.mark.parametrize("write", WRITES)
def test_a_write_has_the_same_tries_on_both_routes(write):
    cluster = Cluster(nodes=0)
    cluster.apply(builders.pod("web"))
    stored = cluster.parts.store.range(b"/registry/", b"/registry0")

    def send(conflict_count, debug):
        replica = Replica(forward=None)
        replica.fill(stored.kvs, stored.revision)
        server = ApiServer(Kernel(), replica, bootstrap=False, debug=debug)
        server.quorum = ContestedEtcd(conflict_count)
        responses = []
        server.submit(WRITES[write](server.peek("pods", "default", "web")).trusted(), responses.append)
        assert server.routes().trusted == (conflict_count == 0 and not debug)
        (response,) = responses
        return server.quorum.requests, str(response) if isinstance(response, ApiError) else response

    for conflict_count in range(2 * TRIES_MAX + 1):
        assert send(conflict_count, debug=False) == send(conflict_count, debug=True)
