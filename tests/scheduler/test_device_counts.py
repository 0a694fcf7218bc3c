"""Devices as a resource: the name of a class's resource, and which devices count for it."""

from kubesim.scheduler.plugins.devices import class_resources, held_devices, is_whole, published_devices, resources_of
from tests.scheduler.test_dynamic_resources import DRIVER, A, B, device, slice_of

GPU = "example.com/gpu"
IMPLICIT = "deviceclass.resource.kubernetes.io/"


def device_class(name, expression="true", created="", **spec):
    return {"metadata": {"name": name, "creationTimestamp": created}, "spec": {"selectors": [{"cel": {"expression": expression}}], **spec}}


def test_each_class_is_one_resource_and_the_newest_gets_a_contested_name():
    old = device_class("old", created="2026-01-01T00:00:00Z", extendedResourceName=GPU)
    new = device_class("new", created="2026-02-01T00:00:00Z", extendedResourceName=GPU)
    plain = device_class("plain")
    assert class_resources([old, new, plain]) == {GPU: new, f"{IMPLICIT}old": old, f"{IMPLICIT}plain": plain}


def test_a_device_counts_for_each_class_that_selects_it_and_for_none_whose_selector_fails():
    attributes = f'device.attributes["{DRIVER}"]'
    classes = [device_class("all"), device_class("fast", f"{attributes}.fast"), device_class("broken", f"{attributes}.missing == 1")]
    found = [resources_of(each, class_resources(classes)) for each in published_devices([slice_of("n1", A, B)])]
    assert found == [[f"{IMPLICIT}all"], [f"{IMPLICIT}all", f"{IMPLICIT}fast"]]


def test_only_the_newest_generation_of_a_pool_counts():
    slices = [slice_of("n1", A, name="old"), slice_of("n1", B, pool={"generation": 2}), slice_of("", A, allNodes=True)]
    assert [(each.name, each.node_name) for each in published_devices(slices)] == [("b", "n1"), ("a", "")]


def test_partitions_and_shared_devices_are_not_whole():
    partition = device("p", consumesCounters=[{"counterSet": "gpu", "counters": {"memory": {"value": "1"}}}])
    devices = published_devices([slice_of("n1", A, partition, device("s", allowMultipleAllocations=True))])
    assert [is_whole(each) for each in devices] == [True, False, False]


def test_admin_access_holds_no_device_and_two_shares_hold_one():
    share = {"driver": "d", "pool": "p", "device": "a"}
    results = [share, share, {"driver": "d", "pool": "p", "device": "b", "adminAccess": True}]
    assert held_devices({"status": {"allocation": {"devices": {"results": results}}}}) == ["d/p/a"]
