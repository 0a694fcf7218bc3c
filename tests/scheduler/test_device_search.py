"""The search for devices: it skips only what cannot change the result, ends on hard claims, and follows upstream's order."""

from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim.scheduler.plugins.devices import allocation as device_allocation
from kubesim.scheduler.plugins.devices.allocation import Allocator, DevicesInUse
from kubesim.scheduler.plugins.devices.slices import DeviceError, pools_of
from tests.scheduler.test_dynamic_resources import CLASS, DRIVER, A, B, claim, device, devices_of, engine_with, request, slice_of, user

NUMA, FAST = f"{DRIVER}/numa", f'device.attributes["{DRIVER}"].fast'
COUNTERS = [{"name": "card", "counters": {"memory": {"value": "3"}}}]


def part(amount):
    return {"consumesCounters": [{"counterSet": "card", "counters": {"memory": {"value": str(amount)}}}]}


EXTRAS = [{}, {}, {}, {}, {"taints": [{"key": "k", "effect": "NoSchedule"}]}, {"allowMultipleAllocations": True}, part(1), part(2)]
DEVICES = st.tuples(st.sampled_from(["40Gi", "80Gi"]), st.sampled_from(["a100", "h100"]), st.integers(0, 1), st.sampled_from(EXTRAS))
OPTIONS = [{}, {}, {"adminAccess": True}, {"capacity": {"requests": {"memory": "50Gi"}}}, {"tolerations": [{"operator": "Exists"}]}]
REQUESTS = st.tuples(st.sampled_from([(), (), (FAST,)]), st.integers(1, 2), st.sampled_from(OPTIONS))
CONSTRAINTS = st.sampled_from([[], [{"matchAttribute": NUMA}], [{"distinctAttribute": NUMA, "requests": ["r0"]}]])


def outcome(pools, in_use, claims):
    try:
        return Allocator(pools, DevicesInUse(in_use), {"gpu": CLASS}).allocate(claims)
    except DeviceError as error:
        return str(error)


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    st.lists(DEVICES, min_size=4, max_size=8),
    st.lists(st.tuples(st.lists(REQUESTS, min_size=1, max_size=2), CONSTRAINTS), min_size=1, max_size=2),
    st.sets(st.integers(0, 7), max_size=2),
)
def test_skipping_equal_devices_changes_no_result(devices, wishes, used):
    listed = [device(f"d{index}", *traits, **more) for index, (*traits, more) in enumerate(devices)]
    pools = pools_of([slice_of("n1", *listed, sharedCounters=COUNTERS)], {}, "n1")
    claims = []
    for requests, constraints in wishes:
        bodies = [request(f"r{index}", *texts, count=count, **more) for index, (texts, count, more) in enumerate(requests)]
        claims.append(claim(f"c{len(claims)}", *bodies, constraints=constraints))
    in_use = [f"{DRIVER}/n1/d{index}" for index in sorted(used)]
    found = outcome(pools, in_use, claims)
    with mock.patch.object(Allocator, "_signature", lambda self, device: device.id):
        assert found == outcome(pools, in_use, claims)


@pytest.mark.parametrize(
    "wish",
    [claim("c", request(count=21), constraints=[{"matchAttribute": NUMA}]), claim("c", request(count=16), request("s", FAST, count=16))],
)
def test_a_large_claim_that_just_does_not_fit_is_refused_in_few_tries(wish, monkeypatch):
    monkeypatch.setattr(device_allocation, "TRIES_MAX", 2000)
    devices = [device(f"d{index}", model="h100" if index < 15 else "a100", numa=index // 20) for index in range(40)]
    assert "2 cannot allocate all claims" in engine_with(slice_of("n1", *devices), wish).schedule(user("p", "c")).message


def test_a_search_that_is_too_long_rules_out_only_its_node(monkeypatch):
    monkeypatch.setattr(device_allocation, "TRIES_MAX", 500)
    devices = [device(f"d{index}", numa=index) for index in range(13)]
    engine = engine_with(slice_of("n1", *devices[1:]), claim("c", request(count=13), constraints=[{"distinctAttribute": NUMA}]))
    assert "1 timed out trying to allocate devices" in engine.schedule(user("p", "c")).message
    engine.set_object("resourceslices", slice_of("n2", *devices))
    assert engine.schedule(user("q", "c")).node_name == "n2"


def test_counters_are_given_back_when_a_choice_leads_nowhere():
    devices = [device("whole", **part(3)), device("half", **part(2)), device("rest", **part(1))]
    engine = engine_with(slice_of("n1", *devices, sharedCounters=COUNTERS), claim("c", request(count=2)), claim("d", request()))
    engine.schedule(user("p", "c"))
    assert devices_of(engine, "c") == ["r=half", "r=rest"]
    assert engine.schedule(user("q", "d")).node_name == ""


@pytest.mark.parametrize("devices", [[A, A], [device("a", **part(1))]], ids=["a name twice", "no such counter"])
def test_an_invalid_pool_is_named_as_upstream_does(devices):
    engine = engine_with(slice_of("n1", *devices), claim("c", request()))
    assert "1 invalid resource pools were encountered" in engine.schedule(user("p", "c")).message


def test_slices_count_by_name_and_pools_with_binding_conditions_come_last():
    waiting = slice_of("n1", device("c", bindingConditions=["ready"]), pool={"name": "first"})
    halves = [slice_of("n1", each, name=name, pool={"resourceSliceCount": 2}) for name, each in (("z", A), ("y", B))]
    engine = engine_with(waiting, *halves, claim("c", request(count=3)))
    engine.schedule(user("p", "c"))
    assert devices_of(engine, "c") == ["r=b", "r=a", "r=c"]


def test_all_leaves_out_devices_that_lack_the_capacity():
    engine = engine_with(slice_of("n1", A, B), claim("c", request(allocationMode="All", capacity={"requests": {"memory": "50Gi"}})))
    engine.schedule(user("p", "c"))
    assert devices_of(engine, "c") == ["r=b"]
