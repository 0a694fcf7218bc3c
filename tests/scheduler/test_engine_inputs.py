"""The engine owns a copy of its input, and shares work between Pods only where the result is the same."""

import pytest

from kubesim.api.meta import with_field
from kubesim.scheduler import ScalarPlugin, SchedulingEngine
from kubesim.scheduler.config.configuration import read_configuration
from tests.scheduler.builders import node, pod


def engine_of(*arguments, **options):
    engine = SchedulingEngine(*arguments, **options)
    for name in ("n1", "n2"):
        engine.add_node(node(name))
    return engine


def test_one_pod_dict_may_be_changed_and_reused():
    reused = pod("p", "1")

    def pods():
        for cpu in "1234":
            reused["metadata"].update(name=cpu, uid=cpu)
            reused["spec"]["containers"][0]["resources"]["requests"]["cpu"] = cpu
            yield reused

    for schedule in (SchedulingEngine.schedule_all, lambda engine, each: list(map(engine.schedule, each))):
        engine = engine_of()
        assert [decision.result for decision in schedule(engine, pods())] == ["scheduled"] * 3 + ["unschedulable"]
        assert sorted(engine.table.used_NR[:2, 0]) == [2000, 4000]
        engine.check()


def test_one_node_dict_may_be_changed_and_reused():
    engine, reused = SchedulingEngine(), node("n")
    for name, cpu in (("n1", "1"), ("n2", "2"), ("n2", "8")):
        reused["metadata"]["name"] = reused["metadata"]["labels"]["name"] = name
        reused["status"]["allocatable"]["cpu"] = cpu
        engine.add_node(reused)
    assert engine.schedule(pod("large", "8")).node_name == "n2"
    assert engine.schedule(pod("small", "1", nodeSelector={"name": "n1"})).node_name == "n1"


def test_allocatable_defaults_to_capacity():
    engine = SchedulingEngine()
    engine.add_node({"metadata": {"name": "n1"}, "status": {"capacity": {"cpu": "1", "pods": "110"}}})
    assert [engine.schedule(pod(name, "1")).node_name for name in "ab"] == ["n1", ""]


def test_a_malformed_pod_is_named_and_nothing_is_placed():
    engine = engine_of()
    with pytest.raises(ValueError, match="pod b: quantities must match"):
        engine.schedule_all([pod("a", "1"), pod("b", "two")])
    with pytest.raises(ValueError, match="pod c: field 'spec' is missing"):
        engine.schedule({"metadata": {"name": "c"}})
    assert len(engine.cache) == 0


def test_a_malformed_pod_on_a_node_is_named_when_a_later_call_fails_on_it():
    engine = engine_of()
    engine.remove_node("n2")
    engine.schedule(with_field(pod("a", "1"), ("spec", "priority"), 1))
    engine.add_pod(with_field({**pod("b", "1"), "status": {"startTime": 5}}, ("spec", "nodeName"), "n1"))
    with pytest.raises(ValueError, match=r"pod b: status\.startTime: 5: expected"):
        engine.schedule(with_field(pod("c", "3"), ("spec", "priority"), 9))


def test_the_error_for_a_malformed_field_keeps_the_type_of_its_cause():
    spread = {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    with pytest.raises(KeyError, match=r"^pod a: .*topologyKey is missing"):
        engine_of().schedule(with_field(pod("a", "1"), ("spec", "topologySpreadConstraints"), [spread]))
    with pytest.raises(KeyError, match=r"^services without a name"):
        engine_of().remove_object("services", {"metadata": {}})


def test_the_error_of_a_plugin_is_not_blamed_on_a_field_that_nothing_reads():
    class Broken(ScalarPlugin):
        name = "Broken"

        def filter_node(self, pod, node):
            return {}["rack"]

    with pytest.raises(KeyError, match="rack"):
        engine_of(scheduler_plugins=[Broken]).schedule(with_field(pod("a", "1"), ("spec", "hostname"), 7))


def test_extreme_numbers_leave_the_engine_consistent():
    engine = engine_of()
    assert engine.schedule(pod("a", str(-(2**63)))).node_name
    assert engine.schedule(with_field(pod("b", "1"), ("spec", "priority"), 2**40)).node_name
    engine.check()


def test_a_pod_that_is_nominated_to_its_own_node_is_counted_once():
    engine = engine_of()
    engine.remove_node("n2")
    ports = [{"name": "main", "ports": [{"hostPort": 80}]}]
    first, second = (with_field(pod(name), ("spec", "containers"), ports) for name in "ab")
    engine.schedule(first)
    with pytest.warns(UserWarning, match="pod a: it is on that node already"):
        engine.nominate(first, "n1")
    assert not engine.schedule(second).node_name
    engine.remove_pod(first)
    assert engine.schedule(second).node_name == "n1"
    engine.check()


def test_an_explanation_keeps_the_nodes_of_its_time():
    engine = engine_of()
    explanation = engine.explanation(pod("a", "1"))
    before = explanation.why("n1", "n2")
    engine.remove_node("n1")
    for name in ("in-its-row", "in-a-new-row"):
        engine.add_node(node(name))
        with pytest.raises(ValueError, match=f"there is no node '{name}'"):
            explanation.node(name)
    assert explanation.why("n1", "n2") == before


def test_equal_pods_share_their_facts_within_one_engine_only():
    (one, other), (foreign, _) = (engine_of().schedule_all([pod("a", "1"), pod("b", "1")]) for _ in range(2))
    assert one.pod.facts is other.pod.facts
    assert one.pod.facts.spec is not foreign.pod.facts.spec


def test_a_scheduled_pod_is_no_longer_nominated():
    engine = engine_of()
    engine.remove_node("n2")
    engine.nominate(pod("a", "2"), "n1")
    assert [engine.schedule(pod(name, "2")).node_name for name in "ab"] == ["n1", "n1"]


@pytest.mark.parametrize(("part", "field"), [("metadata", "name"), ("metadata", "generateName"), ("spec", "hostname")])
def test_a_scalar_plugin_may_read_any_field_of_otherwise_equal_pods(part, field):
    class Pinned(ScalarPlugin):
        name = "Pinned"

        def filter_node(self, pod, node):
            return None if node.name == pod[part][field] else "another node"

    pods = [pod(name) for name in "abcd"]
    for each, wanted in zip(pods, ("n3", "n2", "n4", "n1")):
        each[part][field] = wanted
    assert [decision.node_name for decision in engine_of(scheduler_plugins=[Pinned]).schedule_all(pods)] == ["", "n2", "", "n1"]


def test_a_custom_plugin_sees_any_change_of_a_node():
    class Annotated(ScalarPlugin):
        name = "Annotated"

        def filter_node(self, pod, node):
            return None if "annotations" in node.object["metadata"] else "not annotated"

    engine, changed = engine_of(scheduler_plugins=[Annotated]), node("n2")
    assert not engine.schedule(pod("a")).node_name
    changed["metadata"]["annotations"] = {"a": "b"}
    engine.add_node(changed)
    assert engine.schedule(pod("a")).node_name == "n2"


@pytest.mark.parametrize(
    ("point", "plugin", "message"),
    [
        ("filter", "TaintToleration", ""),
        ("filter", "NodeAffinity", ""),
        ("score", "NodeResourcesFit", ""),
        ("filter", "NodePorts", 'running "NodePorts" filter plugin: reading "PreFilterNodePorts" from cycleState: not found'),
        ("score", "TaintToleration", 'running Score plugins: plugin "TaintToleration" failed with: failed to read'),
    ],
)
def test_a_plugin_that_is_enabled_without_its_preparing_point(point, plugin, message):
    plugins = {"multiPoint": {"disabled": [{"name": plugin}]}, point: {"enabled": [{"name": plugin}]}}
    decision = engine_of(read_configuration({"profiles": [{"plugins": plugins}]})).schedule(pod("a", "1"))
    assert decision.result == ("error" if message else "scheduled")
    assert decision.message.startswith(message)


@pytest.mark.parametrize("name", ["DeviceClass", "deviceclass", "deviceclasses.resource.k8s.io"])
def test_a_built_in_resource_goes_by_any_of_its_names(name):
    engine = SchedulingEngine()
    device_class = {"metadata": {"name": "gpu"}, "spec": {}}
    engine.set_object(name, device_class)
    assert engine.get_object("deviceclasses", "gpu") == engine.get_object(name, "gpu") == device_class
    engine.remove_object(name, device_class)
    assert engine.get_object("deviceclasses", "gpu") is None
