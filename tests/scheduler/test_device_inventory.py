"""The cached verdicts about devices equal a search from scratch on every node, whatever has changed."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim.scheduler.framework.contract import CycleError, Prepared
from tests.scheduler.builders import node
from tests.scheduler.test_dynamic_resources import CLASS, DRIVER, A, B, C, claim, engine_with, request, slice_of, user

pytestmark = pytest.mark.slow

FAST = f'device.attributes["{DRIVER}"].fast'
WAYS = [{"name": "two", "deviceClassName": "gpu", "count": 2}, {"name": "one", "deviceClassName": "gpu"}]
REQUESTS = [request(), request("r", FAST), request("r", allocationMode="All"), {"name": "r", "firstAvailable": WAYS}]
RACK = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a"]}]}]}
NAMES = st.sampled_from(["n1", "n2", "n3"])
DEVICES = st.lists(st.sampled_from([A, B, C]), max_size=3, unique_by=lambda each: each["name"])
SLICES = st.one_of(
    st.builds(lambda name, devices: slice_of(name, *devices), NAMES, DEVICES),
    st.builds(
        lambda devices, where: slice_of("", *devices, **where), DEVICES, st.sampled_from([{"allNodes": True}, {"nodeSelector": RACK}])
    ),
    st.builds(
        lambda name, devices, generation: slice_of(
            name, *devices, name=f"part-{name}", pool={"name": "split", "resourceSliceCount": 2, "generation": generation}
        ),
        NAMES,
        DEVICES,
        st.integers(1, 2),
    ),
)
CHANGES = st.one_of(
    st.tuples(st.sampled_from(["slice", "slice", "no slice"]), SLICES),
    st.tuples(st.just("schedule"), st.sampled_from(REQUESTS)),
    st.tuples(st.just("release"), st.integers(0, 12)),
    st.tuples(st.just("node"), st.builds(lambda name, rack: node(name, labels={"rack": rack}), NAMES, st.sampled_from("ab"))),
    st.tuples(st.just("no node"), NAMES),
    st.tuples(st.just("class"), st.sampled_from([CLASS, {**CLASS, "spec": {"selectors": [{"cel": {"expression": FAST}}]}}])),
)


def change(engine, number, what, value):
    if what == "slice":
        engine.set_object("resourceslices", value)
    elif what == "no slice":
        engine.objects.remove("resourceslices", value)
    elif what == "class":
        engine.set_object("deviceclasses", value)
    elif what == "node":
        engine.add_node(value)
    elif what == "no node":
        engine.table.remove_node(value)
    elif what == "release":
        engine.objects.remove("resourceclaims", claim(f"c{value}"))
    else:
        engine.set_object("resourceclaims", claim(f"c{number}", value))
        try:
            engine.schedule(user(f"p{number}", f"c{number}"))
        except CycleError as error:
            assert "asks for all devices" in str(error)


@settings(max_examples=40, deadline=None)
@given(st.lists(CHANGES, min_size=6, max_size=12))
def test_cached_verdicts_equal_a_fresh_search(changes):
    probes = [claim(f"probe-{index}", each) for index, each in enumerate(REQUESTS)]
    engine = engine_with(slice_of("n1", A, B), *probes)
    (plugin,) = [each for each in engine.frameworks["default-scheduler"].filter if each.name == "DynamicResources"]
    for number, (what, value) in enumerate(changes):
        change(engine, number, what, value)
        rows = range(engine.table.row_count)
        for name in [each["metadata"]["name"] for each in engine.objects.all("resourceclaims")]:
            prepared = plugin.pre_filter(engine.state(user("probe", name)).pod)
            assert isinstance(prepared, Prepared)
            assert plugin.filter(prepared.state, None).tolist() == [plugin.filter_row(prepared.state, row) for row in rows]
            assert plugin.score(prepared.state, None).tolist() == [plugin.score_row(prepared.state, row) for row in rows]
