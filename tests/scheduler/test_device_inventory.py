"""The cached verdicts and counts of devices equal a search from scratch on every node, whatever has changed.

Nodes often have the same devices but for a uuid, so that they share results, until a claim reads what tells them apart.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim.scheduler.framework.contract import CycleError, Prepared
from kubesim.scheduler.plugins.devices import held_devices, is_of_class, published_devices
from kubesim.scheduler.plugins.devices.search import Search
from kubesim.scheduler.plugins.devices.slices import node_matches
from tests.scheduler.builders import node
from tests.scheduler.test_dynamic_resources import CLASS, DRIVER, A, B, C, claim, device, engine_with, request, slice_of, user

pytestmark = pytest.mark.slow

ATTRIBUTES = f'device.attributes["{DRIVER}"]'
FAST = f"{ATTRIBUTES}.fast"
WAYS = [{"name": "two", "deviceClassName": "gpu", "count": 2}, {"name": "one", "deviceClassName": "gpu"}]
PROBES = [{"requests": [each]} for each in (request(), request("r", allocationMode="All"), {"name": "r", "firstAvailable": WAYS})]
READS_OF_UUID = [
    f'{ATTRIBUTES}.uuid.startsWith("n2")',
    f'{ATTRIBUTES}["uuid"].startsWith("n2")',
    f'cel.bind(own, {ATTRIBUTES}, own.uuid.startsWith("n2"))',
    f"has({ATTRIBUTES}.n2)",
    f'"n2" in {ATTRIBUTES}',
    f"{ATTRIBUTES}.n2",  # an error on the other nodes
]
CLAIMS = st.one_of(
    st.sampled_from([*PROBES, {"requests": [request("r", FAST)]}]),
    st.builds(lambda text: {"requests": [request("r", text)]}, st.sampled_from(READS_OF_UUID)),
    st.builds(lambda amount: {"requests": [request(capacity={"requests": {"memory": amount}})]}, st.sampled_from(["10Gi", "30Gi"])),
    st.builds(
        lambda kind, name: {"requests": [request(), request("s")], "constraints": [{kind: f"{DRIVER}/{name}"}]},
        st.sampled_from(["matchAttribute", "distinctAttribute"]),
        st.sampled_from(["numa", "root", "uuid"]),
    ),
)
COUNTERS = [{"name": "card", "counters": {"memory": {"value": "3"}}}]
PARTS = [device(f"p{size}", consumesCounters=[{"counterSet": "card", "counters": {"memory": {"value": size}}}]) for size in "123"]
SHARED = device("s", allowMultipleAllocations=True)
RACK = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "rack", "operator": "In", "values": ["a"]}]}]}
NAMES = st.sampled_from(["n1", "n2", "n3"])
DEVICES = st.lists(st.sampled_from([A, B, C, SHARED]), max_size=3, unique_by=lambda each: each["name"])


def local_slice(name, devices):
    """The first two devices of n1 and n3 are on one root, and those of n2 are not."""
    own = []
    for index, each in enumerate(devices):
        root = f"{name}-{index if name == 'n2' else index // 2}"
        attributes = {"uuid": {"string": f"{name}-{index}"}, f"{DRIVER}/root": {"string": root}, name: {"bool": True}}
        own.append({**each, "attributes": each["attributes"] | attributes})
    return slice_of(name, *own, sharedCounters=COUNTERS)


LOCAL_DEVICES = st.one_of(DEVICES, st.sampled_from([[A, B, C], [SHARED], PARTS]))
SLICES = st.one_of(
    st.builds(local_slice, NAMES, LOCAL_DEVICES),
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
    st.tuples(st.sampled_from(["schedule", "schedule", "claim"]), CLAIMS),
    st.tuples(st.sampled_from(["schedule", "rule"]), st.sampled_from(PROBES)),
    st.tuples(st.just("release"), st.integers(0, 12)),
    st.tuples(st.just("node"), st.builds(lambda name, rack: node(name, labels={"rack": rack}), NAMES, st.sampled_from("ab"))),
    st.tuples(st.just("no node"), NAMES),
    st.tuples(st.just("class"), st.sampled_from([CLASS, {**CLASS, "spec": {"selectors": [{"cel": {"expression": FAST}}]}}])),
)


def claim_with(name, devices):
    return claim(name) | {"spec": {"devices": devices}}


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
    elif what == "rule":
        spec = {"deviceSelector": {"pool": f"n{number % 3 + 1}"}, "taint": {"key": "broken", "effect": "NoSchedule"}}
        engine.set_object("devicetaintrules", {"metadata": {"name": "rule"}, "spec": spec})
    else:
        engine.set_object("resourceclaims", claim_with(f"c{number}", value))
        try:
            if what == "schedule":
                engine.schedule(user(f"p{number}", f"c{number}"))
        except CycleError as error:
            assert "asks for all devices" in str(error) or "no such key" in str(error)


def plain_counts(engine, row):
    table, objects = engine.table, engine.objects
    devices = published_devices(objects.all("resourceslices")) if table.nodes[row] else ()
    reached = [each for each in devices if node_matches(each.node_selection, table.labels[row], table.names[row])]
    ids = [each.id for each in reached if is_of_class(each, objects.get("deviceclasses", "gpu"))]
    held = {each for found in objects.all("resourceclaims") for each in held_devices(found)}
    return len(ids), len(held.intersection(ids))


@settings(max_examples=60, deadline=None)
@given(LOCAL_DEVICES, st.lists(CHANGES, min_size=6, max_size=12))
def test_cached_verdicts_equal_a_fresh_search(devices, changes):
    probes = [claim_with(f"probe-{index}", each) for index, each in enumerate(PROBES)]
    engine = engine_with(*(local_slice(name, devices) for name in ("n1", "n2", "n3")), *probes, nodes=3)
    (plugin,) = [each for each in engine.frameworks["default-scheduler"].filter if each.name == "DynamicResources"]
    for number, (what, value) in enumerate(changes):
        change(engine, number, what, value)
        rows = range(engine.table.row_count)
        for name in [each["metadata"]["name"] for each in engine.objects.all("resourceclaims")]:
            prepared = plugin.pre_filter(engine.state(user("probe", name)).pod)
            assert isinstance(prepared, Prepared)
            assert plugin.filter(prepared.state, None).tolist() == [plugin.filter_row(prepared.state, row) for row in rows]
            assert plugin.score(prepared.state, None).tolist() == [plugin.score_row(prepared.state, row) for row in rows]
        totals, allocations = plugin.inventory.counts("deviceclass.resource.kubernetes.io/gpu")
        for row in rows:
            expected_total, expected_allocated = plain_counts(engine, row)
            assert totals[row] == expected_total
            assert allocations[row] == expected_allocated or has_repeated_name(engine)


def has_repeated_name(engine):
    ids = [each.id for each in published_devices(engine.objects.all("resourceslices"))]
    return len(set(ids)) < len(ids)


def test_nodes_that_differ_only_in_what_no_claim_reads_share_one_search(monkeypatch):
    searches = []
    monkeypatch.setattr(Search, "run", lambda self, run=Search.run: searches.append(self) or run(self))
    slices = [local_slice(f"n{number}", [A, B, C]) for number in range(3, 53)]
    wishes = [claim(f"c{number}", request(), request("s"), constraints=[{"matchAttribute": f"{DRIVER}/root"}]) for number in range(20)]
    engine = engine_with(*slices, *wishes, nodes=52)
    assert all(engine.schedule(user(f"p{number}", f"c{number}")).node_name for number in range(20))
    assert len(searches) <= 20 + 3  # at Reserve, and for a node without devices, an unused one and a used one
