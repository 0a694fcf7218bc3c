"""A device's NoExecute taint evicts the Pods that have claimed it."""

import pytest

from kubesim.controllers.device_taint_eviction import DeviceTaintEvictionController
from kubesim.controllers.manager.contract import DONE
from kubesim.testing import invariants
from tests.gpu_fleets import claim_spec, gpu_pod, gpu_slice, started, typed

pytestmark = pytest.mark.slow

TAINT = {"key": "broken", "effect": "NoExecute"}


def holding(*tolerations, **options):
    claim = typed("ResourceClaim", "one", claim_spec(tolerations=list(tolerations)))
    cluster = started("claims", [1], claim, gpu_pod("a", "one"), gpu_pod("b", "one"), **options)
    return cluster.run_for("10m")


def evicted_after(cluster):
    """Return after how many seconds both Pods begin to terminate, or None."""
    for seconds in range(0, 200, 10):
        cluster.run_for("1s")
        staying = [pod for pod in cluster.list("Pod") if "deletionTimestamp" not in pod["metadata"]]
        if not staying:
            assert set(cluster.run_for("1m").results().pods["reason"]) == {"DeletionByDeviceTaintManager"}
            return seconds
        cluster.run_for("9s")
    return None


def toleration(seconds=None, **fields):
    return {"operator": "Exists", "effect": "NoExecute", **fields} | ({} if seconds is None else {"tolerationSeconds": seconds})


@pytest.mark.parametrize(
    ("effect", "tolerations", "seconds"),
    [
        ("NoExecute", [], 0),
        ("NoSchedule", [], None),
        ("NoExecute", [toleration(90), toleration(30)], 30),
        ("NoExecute", [toleration(30), toleration()], None),
        ("NoExecute", [toleration(-5)], 0),
        ("NoExecute", [toleration(key="other")], 0),
        ("NoExecute", [{"operator": "Exists"}], 0),
    ],
)
def test_a_pod_goes_when_its_toleration_ends(effect, tolerations, seconds):
    cluster = holding(*tolerations)
    cluster.apply(gpu_slice("gpu-0", 1, taints=[TAINT | {"effect": effect}]))
    assert evicted_after(cluster) == seconds
    assert invariants.promises(cluster.objects) == []


def test_the_invariant_notices_a_pod_that_stays(monkeypatch):
    monkeypatch.setattr(DeviceTaintEvictionController, "reconcile", lambda *arguments: DONE)
    cluster = holding()
    cluster.apply(gpu_slice("gpu-0", 1, taints=[TAINT]))
    cluster.run_for("1m")
    (violation,) = invariants.promises(cluster.objects)
    assert "despite the taint broken" in violation


def test_an_edit_of_the_slice_does_not_prolong_a_toleration():
    cluster = holding(toleration(100))
    cluster.apply(gpu_slice("gpu-0", 1, taints=[TAINT]))
    cluster.run_for("60s").apply(gpu_slice("gpu-0", 2, taints=[TAINT]))
    assert evicted_after(cluster) == 40


@pytest.mark.parametrize("repaired", [gpu_slice("gpu-0", 1), gpu_slice("gpu-0", 1, generation=2, name="newer")])
def test_a_repair_cancels_the_eviction(repaired):
    cluster = holding(toleration(100))
    cluster.apply(gpu_slice("gpu-0", 1, taints=[TAINT]))
    cluster.run_for("60s").apply(repaired)
    assert evicted_after(cluster) is None
    assert sum(event["message"] == "Cancelling deletion" for event in cluster.list("Event")) == 2


def test_a_toleration_of_a_rule_begins_when_the_rule_gets_its_effect():
    cluster = holding(toleration(50), kubernetes_version="1.37")
    cluster.apply(typed("DeviceTaintRule", "other", {"deviceSelector": {"device": "gpu-1"}, "taint": TAINT}))
    cluster.apply(typed("DeviceTaintRule", "drain", {"deviceSelector": {"pool": "gpu-0"}, "taint": TAINT | {"effect": "None"}}))
    assert evicted_after(cluster) is None
    cluster.patch("DeviceTaintRule", "drain", {"spec": {"taint": {"effect": "NoExecute"}}})
    assert evicted_after(cluster) == 50


def test_a_pod_that_gets_a_tainted_device_goes_too():
    claim = typed("ResourceClaim", "one", claim_spec(tolerations=[toleration(30)]))
    cluster = started("claims", [1], claim)
    cluster.apply(gpu_slice("gpu-0", 1, taints=[TAINT]), gpu_pod("a", "one"))
    assert evicted_after(cluster) == 30
