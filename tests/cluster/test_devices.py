"""What a user of device claims is told: why a Pod gets no devices, and what is not modelled."""

import pytest

from kubesim import Cluster, ManifestError
from kubesim.testing import builders
from tests.gpu_fleets import gpu_pod, started
from tests.scheduler.test_dynamic_resources import CLASS, DRIVER, A, B, device, request, slice_of

FAST = f'device.attributes["{DRIVER}"].fast'
TAINTED = device("t", taints=[{"key": "k", "effect": "NoExecute"}])
CONDITIONAL = device("a", bindingConditions=["up"], bindingFailureConditions=["down"])


def typed(kind, obj):
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, **obj}


def workload(*requests, replicas=2, **spec):
    template = {"metadata": {"name": "gpu"}, "spec": {"spec": {"devices": {"requests": list(requests)}}}}
    deployment = builders.deployment("train", replicas)
    deployment["spec"]["template"]["spec"] |= {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "gpu"}], **spec}
    return [typed("DeviceClass", CLASS), typed("ResourceClaimTemplate", template), deployment]


def cluster_with(slices, objects, **options):
    cluster = Cluster(nodes=2, **options)
    cluster.apply([*(typed("ResourceSlice", each) for each in slices), *objects])
    return cluster


WAYS = [{"name": "many", "deviceClassName": "gpu", "count": 3}, {"name": "more", "deviceClassName": "gpu", "count": 4}]
CAUSES = {
    "No ResourceSlice has a device": ([], request()),
    'no device is of the class "gpu"': ([slice_of("node-1", A, driver="other.example.com")], request()),
    'Request "r": 0 of the 1 devices of the class "gpu" match, and it needs 1.': ([slice_of("node-1", A)], request("r", FAST)),
    'it needs 3. Request "r/more"': ([slice_of("node-1", A, B)], {"name": "r", "firstAvailable": WAYS}),
    'there is no node "gone"': ([slice_of("gone", A)], request()),
    "resourceSliceCount 2, and the cluster has 1": ([slice_of("node-1", A, pool={"resourceSliceCount": 2})], request()),
    "they lack the capacity": ([slice_of("node-1", A)], request(capacity={"requests": {"memory": "50Gi"}})),
    "does not tolerate their taints": ([slice_of("node-1", TAINTED)], request()),
    "at most 1 matching devices can be had on one node, and it needs 2.": (
        [slice_of("node-1", A), slice_of("node-2", B)],
        request(count=2),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("cause", CAUSES)
def test_a_wait_says_why_no_devices_are_allocated(cause):
    slices, wish = CAUSES[cause]
    wait = cluster_with(slices, workload(wish)).run_until_converged().waits()[0]
    assert wait.count == 2 and cause in wait.waits_for


@pytest.mark.slow
def test_a_wait_says_that_no_node_meets_all_requests_together():
    cluster = cluster_with([slice_of("node-1", A), slice_of("node-2", B)], workload(request("one"), request("two")))
    assert "no node that suits the Pod" in cluster.run_until_converged().waits()[0].waits_for


@pytest.mark.parametrize("only", [A, device("shared", allowMultipleAllocations=True)])
def test_a_wait_says_that_devices_are_in_use(only):
    wait = cluster_with([slice_of("node-1", only)], workload(request())).run_until_converged().waits()[0]
    assert wait.count == 1 and wait.waits_for.endswith("0 of 1 matching devices can be had, because other claims have them.")


def test_a_wait_names_the_mistake_of_an_invalid_pool():
    halves = [slice_of("node-1", A, name=name, pool={"resourceSliceCount": 2}) for name in "xy"]
    assert 'it has the device "a" more than once' in str(cluster_with(halves, workload(request())).run_until_converged().waits()[0])


def test_a_wait_names_the_quota_that_refuses_a_claim():
    hard = {"gpu.deviceclass.resource.k8s.io/devices": "1"}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "few"}, "spec": {"hard": hard}}
    wait = cluster_with([slice_of("node-1", A, B)], [quota, *workload(request(), replicas=3)]).run_for("30s").waits()[0]
    assert wait.count == 2 and "creating it fails: exceeded quota: few" in wait.waits_for


@pytest.mark.parametrize("cure", ["slice", "node", "another claim"])
def test_a_selector_that_fails_keeps_no_cluster_busy_and_is_tried_when_the_device_goes(cure):
    cluster = cluster_with([slice_of("node-1", {"name": "bare"}), slice_of("node-2", B)], workload(request("r", FAST), replicas=1))
    assert "no such key: fast" in str(cluster.run_until_converged().waits()[0])
    if cure == "slice":
        cluster.delete("ResourceSlice", "slice-node-1")
    elif cure == "node":
        cluster.remove_node("node-1")
    else:
        other = builders.pod("other")
        other["spec"] |= {
            "resourceClaims": [{"name": "any", "resourceClaimName": "any"}],
            "nodeSelector": {"kubernetes.io/hostname": "node-1"},
        }
        cluster.apply([typed("ResourceClaim", {"metadata": {"name": "any"}, "spec": {"devices": {"requests": [request()]}}}), other])
    assert cluster.run_until_converged("1m").waits() == []


WARNINGS = {
    "bindingConditions of its devices (and 1 more like it)": ([slice_of("node-1", CONDITIONAL), slice_of("node-2", CONDITIONAL)], []),
    "nodeAllocatableResourceMappings": ([slice_of("node-1", device("a", nodeAllocatableResourceMappings={"cpu": {}}))], []),
    "there is no such node": ([slice_of("gone", A)], []),
    "nodeName bypasses the scheduler": ([], workload(request(), nodeName="node-1")),
}


@pytest.mark.parametrize("text", WARNINGS)
def test_what_is_not_modelled_gets_one_warning(text):
    gates = {"DRANodeAllocatableResources": True, "DRAListTypeAttributes": True}  # without them, the fields are dropped
    (warning,) = [each for each in cluster_with(*WARNINGS[text], feature_gates=gates).warnings if each.source != "feature_gates"]
    assert text in str(warning)


def test_plain_devices_get_no_warning_and_a_dump_gets_the_same_ones():
    cluster = cluster_with([slice_of("node-1", A, B)], workload(request())).run_until_converged()
    assert cluster.warnings == cluster.waits() == []
    dump = [*cluster.list("Node"), typed("ResourceSlice", slice_of("node-1", CONDITIONAL))]
    told = " ".join(map(str, Cluster.from_snapshot(dump).warnings))
    assert "bindingConditions" in told


def test_a_gated_kind_is_refused_with_what_to_do():
    with pytest.raises(ManifestError, match="feature gate DRADeviceTaintRules"):
        Cluster(nodes=1).apply({"apiVersion": "resource.k8s.io/v1beta2", "kind": "DeviceTaintRule", "metadata": {"name": "bad"}})


def test_a_pod_that_asks_by_an_extended_resource_gets_its_cause():
    cluster = started("extended", [2], gpu_pod("a", "extended", 2), gpu_pod("b", "extended"))
    (wait,) = cluster.run_until_converged().waits()
    assert wait.waits_for.endswith('Request "nvidia.com/gpu": 0 of 2 matching devices can be had, because other claims have them.')
