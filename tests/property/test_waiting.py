"""A Pod that could be placed does not keep waiting. After each change of a full cluster:

- Each Pod or gang that a fresh engine could place is bound within its back-off.
- If upstream's queueing hints miss the change, it is bound by the periodic flush.
- Each binding keeps the promises of the plugins, as in test_bindings.py.
- No device serves two claims, and a claim in use has a finalizer.
- In the end, the cluster converges.

The *fresh engine* is a scheduler that is built from the API objects alone, so it shares no queue or cache with the cluster's. A *scene* is
a drawn cluster with a few features, such as affinity or volumes, and with changes, such as a Pod that ends or a node that is added.
"""

from collections import Counter
from unittest.mock import patch

import pytest
from hypothesis import example

from kubesim.scheduler.backlog import screen
from tests.property.scheduler.waiting_model import WaitingModel
from tests.property.scheduler.waiting_scenes import DISTURBANCES, Scene, features_of
from tests.property.seeded import for_seeds

BACKOFF = "12s"  # the longest back-off is 10 s
FLUSH = "345s"  # every 30 s, the scheduler retries the Pods that have waited for five minutes


@for_seeds(8)
@example(seed=49)  # a Pod has affinity to another that is itself pending
@example(seed=43)  # a gang shares an unbound claim
@example(seed=104352)  # a gang for which nothing was freed waits for the flush
@example(seed=5002)  # a Pod with an ephemeral volume waits for the flush after a detach
def test_a_pod_that_fits_is_placed(seed):
    check_scene(Scene(seed, features_of(seed), control_planes=1))


@pytest.mark.sampled(1 / 3)
@for_seeds(12)
@example(seed=1337223803)  # the scene picks a Pod to resize whose node is lost
def test_a_pod_that_fits_is_placed_despite_disturbances(seed):
    """Nodes are also tainted and lost, and bindings are refused."""
    check_scene(Scene(seed, features_of(seed) + DISTURBANCES, control_planes=1))


@pytest.mark.sampled(1 / 2)
@for_seeds(4)
def test_a_pod_is_placed_after_an_update_although_its_retries_were_skipped(seed):
    """Other plugins than those of its last attempt may reject it by now, so their queueing hints do not tell whether the update helps."""
    check_scene(Scene(seed, [*features_of(seed), "updates"], control_planes=1), reported_pods_limits=[0])


@for_seeds(1)
def test_a_pod_that_fits_is_placed_if_cycles_take_time(seed):
    """Each change comes during a cycle. If it helps the Pod of that cycle, the queue must remember it until the Pod has failed."""
    check_scene(Scene(seed, features_of(seed), control_planes=1, cycle_ms=20))


@for_seeds(2)
def test_a_pod_that_fits_is_placed_on_three_control_planes(seed):
    check_scene(Scene(seed, features_of(seed), control_planes=3))


def check_scene(scene, reported_pods_limits=(0, 100)):
    model = WaitingModel(scene)
    # While at most REPORTED_PODS_MAX Pods wait, a change of a node retries them all, to refresh the reasons that they report.
    # With more, the scheduler skips hopeless retries. A limit of 0 makes it do so even in these small scenes.
    with patch.object(screen, "REPORTED_PODS_MAX", scene.rng.choice(reported_pods_limits)):
        for change in scene.make_changes():
            scene.cluster.run_for(BACKOFF)
            check_retries(model, change)
            check_claims(scene.cluster)
            scene.checks.check(scene.history)
        scene.cluster.run_until_converged("30m")


def check_retries(model, change):
    """Whatever could start now is bound in time. ``still_placeable`` runs the cluster for a while, and returns what fits yet waits."""
    # The room may have appeared only an instant ago, so a Pod is late only after one more back-off.
    late = model.still_placeable(model.placeable(), BACKOFF)
    for name, _pod_count in sorted(late):
        if not model.is_missed_upstream(name, change):
            raise model.counterexample(name, f"is not retried after {change}")

    if stuck := model.still_placeable(late, FLUSH):
        name, _pod_count = min(stuck)
        raise model.counterexample(name, "is not retried after the flush")


def check_claims(cluster):
    """No device serves two claims, and a claim in use cannot be deleted."""
    claim_counts = Counter()
    for claim in cluster.objects("ResourceClaim"):
        if allocation := claim.get("status", {}).get("allocation"):
            assert claim["metadata"].get("finalizers")
            claim_counts.update((each["pool"], each["device"]) for each in allocation["devices"]["results"])
    shared_devices = [device for device, count in claim_counts.items() if count > 1]
    assert not shared_devices
