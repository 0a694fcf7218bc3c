"""The volume plugins say of all nodes at once what their references say of each, while storage comes and goes."""

from typing import Any

import numpy as np
import pytest

from kubesim.api.volume_annotations import SELECTED_NODE
from kubesim.kernel.rng import Stream
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import Prepared
from kubesim.scheduler.state.objects import STORAGE_RESOURCES
from tests.scheduler.builders import node
from tests.scheduler.test_volume_plugins import DRIVER, LATE, claim, using, volume

pytestmark = pytest.mark.slow

ZONE, OLD_ZONE = "topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"
NODES = {"n0": {}, "n1": {ZONE: "a"}, "n2": {ZONE: "b"}, "n3": {OLD_ZONE: "a"}, "n4": {ZONE: "a", OLD_ZONE: "b"}}
CLAIMS, VOLUMES = ("c1", "c2", "c3"), ("v1", "v2", "v3", "v4")
PLUGINS = ("VolumeBinding", "VolumeZone", "NodeVolumeLimits")
SEEDS, STEPS = 40, 80


def drawn(stream: Stream) -> tuple[str, Any]:
    """An object of storage, with its resource."""
    pick = stream.choice
    zone, name = {"key": ZONE, "operator": pick(("In", "NotIn")), "values": [pick("ab")]}, pick(list(NODES))
    term = pick(({"matchExpressions": [zone]}, {"matchExpressions": [zone]}, {"matchFields": [zone | {"key": "metadata.name"}]}, {}))
    spec = pick(({}, {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}))
    spec["capacity"] = {"storage": pick(("1Gi", "5Gi", "9Gi"))}
    spec |= pick(({}, {}, {"claimRef": {"namespace": "default", "name": pick(CLAIMS)}}))
    chosen = claim(pick(CLAIMS))
    chosen["metadata"]["annotations"] = {SELECTED_NODE: pick((name, "gone"))}
    room = {"storageClassName": "late", "capacity": pick(("1Gi", "9Gi")), "nodeTopology": pick((None, {}, {"matchLabels": {ZONE: "a"}}))}
    attached = {"attacher": DRIVER, "nodeName": name, "source": {"persistentVolumeName": pick(VOLUMES)}}
    return pick([
        *[("persistentvolumes", volume(pick(VOLUMES), pick(({}, {ZONE: "a"}, {OLD_ZONE: "a__c"})), storageClassName="late", **spec))] * 3,
        *[("persistentvolumeclaims", each) for each in (claim(pick(CLAIMS)), claim(pick(CLAIMS), pick(VOLUMES)), chosen)],
        ("storageclasses", LATE | pick(({}, {"provisioner": ""}, {"allowedTopologies": [{"matchLabelExpressions": [zone]}]}))),
        ("csidrivers", {"metadata": {"name": DRIVER}, "spec": {"storageCapacity": pick((False, True))}}),
        ("csistoragecapacities", {"metadata": {"name": pick("ab")}, **room}),
        ("csinodes", {"metadata": {"name": name}, "spec": {"drivers": [{"name": DRIVER, "allocatable": {"count": stream.below(4)}}]}}),
        ("volumeattachments", {"metadata": {"name": pick("abc")}, "spec": attached}),
    ])  # fmt: skip


def engine_of(pods: list[Any], objects: list[tuple[str, Any]]) -> SchedulingEngine:
    engine = SchedulingEngine()
    for name, labels in NODES.items():
        engine.add_node(node(name, labels=labels))
    for pod in pods:
        engine.add_pod(pod)
    for resource, obj in objects:
        engine.set_object(resource, obj)
    return engine


def codes_of(engine: SchedulingEngine, pod: Any) -> dict[str, list[int]]:
    """By plugin, what it says of each node: the same of all, of some and of one."""
    found = {}
    for plugin in engine.frameworks["default-scheduler"].filter:
        if plugin.name in PLUGINS and isinstance(prepared := plugin.pre_filter(engine.memo.info(pod)), Prepared):
            codes = found[plugin.name] = [plugin.filter_row(prepared.state, row) for row in range(len(NODES))]
            assert plugin.filter(prepared.state, None).tolist() == codes, plugin.name
            assert plugin.filter(prepared.state, np.array([4, 1])).tolist() == [codes[4], codes[1]], plugin.name
    return found


def test_all_rows_at_once_are_each_row_alone() -> None:
    seen = set()
    for seed in range(SEEDS):
        stream = Stream(seed, "volumes")
        there = [using(f"p{number}", stream.choice(CLAIMS), nodeName=stream.choice(list(NODES))) for number in range(3)]
        engine = engine_of(there, [])
        for step in range(STEPS):
            (engine.set_object if stream.below(8) else engine.remove_object)(*drawn(stream))
            pod = using("new", *CLAIMS[: 1 + stream.below(3)])
            seen |= {(plugin, code) for plugin, codes in codes_of(engine, pod).items() for code in codes}
            if step % 5 == 4:
                engine.profile_set.placers["default-scheduler"].check(engine.memo.info(pod))
        fresh = engine_of(there, [(resource, obj) for resource in STORAGE_RESOURCES for obj in engine.objects.all(resource)])
        assert codes_of(fresh, using("new", "c1")) == codes_of(engine, using("new", "c1")), seed
        engine.check()
    assert seen >= {(plugin, code) for plugin in PLUGINS for code in (0, 1)} | {("VolumeBinding", code) for code in (2, 4, 8)}
