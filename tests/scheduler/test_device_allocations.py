"""What an allocation of devices holds, its limits, and devices that serve an extended resource."""

import pytest

from kubesim.api import tolerations
from kubesim.scheduler import SchedulingEngine
from tests.scheduler.builders import node, pod
from tests.scheduler.test_dynamic_resources import CLASS, DRIVER, A, B, claim, device, devices_of, engine_with, request, slice_of, user

HOST = {"key": "kubernetes.io/hostname", "operator": "In", "values": ["n2"]}


def opaque(text, **more):
    return {"opaque": {"driver": DRIVER, "parameters": {"text": text}}, **more}


def allocation_of(engine):
    engine.schedule(user("p", "c"))
    return engine.objects.get("resourceclaims", "default/c")["status"]["allocation"]


def test_an_allocation_has_the_configuration_of_its_classes_and_then_its_own():
    tuned = {"metadata": {"name": "tuned"}, "spec": CLASS["spec"] | {"config": [opaque("class")]}}
    choice = {"name": "s", "firstAvailable": [{"name": name, "deviceClassName": "gpu"} for name in ("first", "second")]}
    own = [opaque("all"), opaque("both", requests=["r", "s"]), opaque("parent", requests=["s"]), opaque("unused", requests=["s/second"])]
    engine = engine_with(tuned, slice_of("n1", A, B), claim("c", request("r", deviceClassName="tuned"), choice, config=own))
    assert allocation_of(engine)["devices"]["config"] == [
        opaque("class", source="FromClass", requests=["r"]),
        opaque("all", source="FromClaim"),
        opaque("both", source="FromClaim"),
        opaque("parent", source="FromClaim", requests=["s"]),
    ]


def test_an_allocation_of_shared_devices_has_each_of_their_requirements_once():
    selector = {"nodeSelectorTerms": [{"matchExpressions": [HOST]}]}
    engine = engine_with(slice_of("", A, B, nodeSelector=selector), claim("c", request(count=2)))
    assert allocation_of(engine)["nodeSelector"] == selector


def test_a_device_that_fails_the_second_constraint_leaves_the_first_unbound():
    constraints = [{"matchAttribute": f"{DRIVER}/numa"}, {"matchAttribute": f"{DRIVER}/link"}]
    linked = [device(name, numa=1) for name in "xy"]
    for each in linked:
        each["attributes"][f"{DRIVER}/link"] = {"int": 1}
    engine = engine_with(slice_of("n1", A, *linked), claim("c", request(count=2), constraints=constraints))
    allocation_of(engine)
    assert devices_of(engine, "c") == ["r=x", "r=y"]


@pytest.mark.parametrize(("count", "message"), [(32, ""), (33, "number of requested devices 33 exceeds the claim limit of 32")])
def test_a_claim_has_at_most_32_devices(count, message):
    engine = engine_with(slice_of("n1", *(device(f"d{number}") for number in range(33))), claim("c", request(count=count)))
    result = engine.schedule(user("p", "c"))
    assert message in result.message and bool(result.node_name) == (not message)


@pytest.mark.parametrize(("count", "is_placed"), [(255, True), (256, False)])
def test_a_claim_is_shared_by_at_most_256_pods(count, is_placed):
    users = [{"resource": "pods", "name": f"u{number}", "uid": f"u{number}"} for number in range(count)]
    shared = claim("c", request()) | {"status": {"allocation": {"devices": {"results": []}}, "reservedFor": users}}
    assert bool(engine_with(shared).schedule(user("p", "c")).node_name) == is_placed


@pytest.mark.parametrize(
    ("toleration", "tolerates"),
    [
        ({"key": "k", "value": "v", "effect": "NoSchedule"}, True),
        ({"key": "k", "value": "w"}, False),
        ({"key": "other", "operator": "Exists"}, False),
        ({"operator": "Exists", "effect": "NoExecute"}, False),
    ],
)
def test_the_toleration_of_a_devices_taint(toleration, tolerates):
    assert tolerations.tolerates(toleration, {"key": "k", "value": "v", "effect": "NoSchedule"}) == tolerates


def gpu_pod(name):
    return pod(name, extra={"example.com/gpu": "1"})


def serve_gpus(engine):
    engine.set_object("deviceclasses", {"metadata": {"name": "any"}, "spec": {"extendedResourceName": "example.com/gpu"}})
    devices = [{"name": f"gpu-{number}"} for number in range(4)]
    spec = {"driver": DRIVER, "nodeName": "n0", "pool": {"name": "n0", "generation": 1, "resourceSliceCount": 1}, "devices": devices}
    engine.set_object("resourceslices", {"metadata": {"name": "n0"}, "spec": spec})


def test_a_node_that_pods_with_devices_have_filled_takes_no_other_pod():
    engine = SchedulingEngine()
    engine.add_node(node("n0", pods="1"))
    serve_gpus(engine)
    assert [engine.schedule(each).node_name for each in (gpu_pod("a"), gpu_pod("b"), pod("plain"))] == ["n0", "", ""]


def test_devices_serve_a_resource_that_earlier_pods_got_from_a_device_plugin():
    engine = SchedulingEngine()
    for number in range(70):  # on fewer nodes, no totals are cached
        engine.add_node(node(f"n{number}"))
    engine.add_node(node("plugin", extra={"example.com/gpu": "5"}))
    assert {engine.schedule(gpu_pod(f"early-{number}")).node_name for number in range(5)} == {"plugin"}
    serve_gpus(engine)
    assert [engine.schedule(gpu_pod(f"late-{number}")).node_name for number in range(5)] == ["n0"] * 4 + [""]


@pytest.mark.parametrize("binds_to_node", [True, False])
def test_a_device_that_binds_to_a_node_keeps_the_pods_of_its_claim_there(binds_to_node):
    conditions = {"bindingConditions": ["Attached"], "bindingFailureConditions": ["Failed"]}
    engine = engine_with(slice_of("", device("a", bindsToNode=binds_to_node, **conditions), allNodes=True), claim("c", request()))
    first, second = (engine.schedule(user(name, "c")).node_name for name in "pq")
    assert (first == second) == binds_to_node
    (result,) = engine.get_object("resourceclaims", "default/c")["status"]["allocation"]["devices"]["results"]
    assert result.items() >= conditions.items()
