"""The search for devices: it skips only what cannot change the result, ends on hard claims, and follows upstream's order."""

from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim.scheduler.plugins.devices import search as device_search
from kubesim.scheduler.plugins.devices.layouts import Layout
from kubesim.scheduler.plugins.devices.requests import Match, ParsedClaims
from kubesim.scheduler.plugins.devices.search import Search
from kubesim.scheduler.plugins.devices.slices import DeviceError, Pool, node_pools
from kubesim.scheduler.plugins.devices.usage import Usage
from tests.scheduler.test_dynamic_resources import CLASS, DRIVER, A, B, claim, device, devices_of, engine_with, request, slice_of, user

NUMA, FAST = f"{DRIVER}/numa", f'device.attributes["{DRIVER}"].fast'
COUNTERS = [{"name": "card", "counters": {"memory": {"value": "3"}}}]


def part(amount):
    return {"consumesCounters": [{"counterSet": "card", "counters": {"memory": {"value": str(amount)}}}]}


EXTRAS = [{}, {}, {}, {}, {"taints": [{"key": "k", "effect": "NoSchedule"}]}, {"allowMultipleAllocations": True}, part(1), part(2)]
DEVICES = st.tuples(st.sampled_from(["40Gi", "80Gi"]), st.sampled_from(["a100", "h100"]), st.integers(0, 1), st.sampled_from(EXTRAS))
OPTIONS = [{}, {}, {"adminAccess": True}, {"capacity": {"requests": {"memory": "50Gi"}}}, {"tolerations": [{"operator": "Exists"}]}]
OPTIONS += [{}, {"allocationMode": "All"}]
FAILS_ON_SOME = f'device.attributes["{DRIVER}"].numa == 0 || device.attributes["{DRIVER}"].missing'
REQUESTS = st.tuples(st.sampled_from([(), (), (), (FAST,), (FAST,), (FAILS_ON_SOME,)]), st.integers(1, 2), st.sampled_from(OPTIONS))
CONSTRAINTS = st.sampled_from([[], [{"matchAttribute": NUMA}], [{"distinctAttribute": NUMA, "requests": ["r0"]}]])


def outcome(pools, in_use, claims):
    try:
        chosen = Search(Match(ParsedClaims(claims, {"gpu": CLASS}.get), Layout(pools)), in_use).run()
    except DeviceError as error:
        return str(error)
    return chosen and [(each.request.claim_index, each.request.name, each.position, each.share) for each in chosen]


@pytest.mark.slow
@settings(max_examples=300, deadline=None)
@given(
    st.lists(DEVICES, min_size=4, max_size=8),
    st.lists(st.tuples(st.lists(REQUESTS, min_size=1, max_size=3), CONSTRAINTS), min_size=1, max_size=2),
    st.sets(st.integers(0, 7), max_size=2),
)
def test_skipping_equal_devices_and_counting_first_change_no_result(devices, wishes, used):
    listed = [device(f"d{index}", *traits, **more) for index, (*traits, more) in enumerate(devices)]
    pools = node_pools([Pool([slice_of("n1", *listed, sharedCounters=COUNTERS)], ())], {}, "n1")
    claims = []
    for requests, constraints in wishes:
        bodies = [request(f"r{index}", *texts, count=count, **more) for index, (texts, count, more) in enumerate(requests)]
        claims.append(claim(f"c{len(claims)}", *bodies, constraints=constraints))
    allocated = sum(1 << index for index in used if index < len(listed))
    in_use = Usage(allocated, allocated)
    found = outcome(pools, in_use, claims)
    with mock.patch.object(Match, "alike", lambda self, position: 1 << position), mock.patch.object(Match, "demands", ()):
        assert found == outcome(pools, in_use, claims)


@pytest.mark.parametrize(
    "wish",
    [claim("c", request(count=21), constraints=[{"matchAttribute": NUMA}]), claim("c", request(count=16), request("s", FAST, count=16))],
)
def test_a_large_claim_that_just_does_not_fit_is_refused_in_few_tries(wish, monkeypatch):
    monkeypatch.setattr(device_search, "TRIES_MAX", 2000)
    devices = [device(f"d{index}", model="h100" if index < 15 else "a100", numa=index // 20) for index in range(40)]
    assert "2 cannot allocate all claims" in engine_with(slice_of("n1", *devices), wish).schedule(user("p", "c")).message


def test_more_requests_than_free_devices_are_refused_without_a_try(monkeypatch):
    """Each device has its own NUMA node, so none is like another, and a search would try all permutations."""
    monkeypatch.setattr(device_search, "TRIES_MAX", 0)
    requests = [request(f"r{index}") for index in range(8)]
    wish = claim("c", *requests, constraints=[{"matchAttribute": NUMA, "requests": [each["name"]]} for each in requests])
    engine = engine_with(slice_of("n1", *(device(f"d{index}", numa=index) for index in range(7))), wish)
    assert "2 cannot allocate all claims" in engine.schedule(user("p", "c")).message


def test_a_search_that_is_too_long_rules_out_only_its_node(monkeypatch):
    monkeypatch.setattr(device_search, "TRIES_MAX", 500)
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
