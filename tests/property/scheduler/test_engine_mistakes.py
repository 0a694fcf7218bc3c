"""A call with a wrong argument or a failing plugin raises a clear error. The engine then goes on like one that never got the call."""

from collections import Counter
from contextlib import ExitStack

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule, run_state_machine_as_test

from kubesim import SchedulingEngine
from kubesim.api.meta import with_field
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import builders

pytestmark = pytest.mark.slow

POINTS = ("pre_enqueue", "filter_node", "score_node", "reserve", "permit")
NODE_NAMES = st.sampled_from(["a", "b", "c", "d"])
NO_OBJECTS = [None, 3, "web", [], {}, {"metadata": None}, {"kind": "Deployment", "metadata": {"name": "web"}}]
NODE_MISTAKES = [
    (("status", "allocatable", "memory"), "16GB"),
    (("status", "allocatable"), ["cpu"]),
    (("status", "images"), ["nginx"]),
    (("spec", "taints"), [{"key": "spot"}]),
    (("spec", "taints"), "spot"),
    (("metadata", "labels"), ["ssd"]),
]
POD_MISTAKES = [
    (("spec", "containers"), {"name": "main"}),
    (("spec", "containers"), [None]),
    (("spec", "containers"), [{"resources": {"requests": {"cpu": "one"}}}]),
    (("spec", "priority"), "high"),
    (("spec", "tolerations"), ["spot"]),
    (("spec",), "main"),
]
# The engine takes these, and a plugin fails on them. Each has the start of the message.
SPREAD = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}
LATE_MISTAKES = [
    (("spec", "topologySpreadConstraints"), [SPREAD | {"maxSkew": "1"}], r"spec.topologySpreadConstraints\[0\].maxSkew: "),
    (("spec", "topologySpreadConstraints"), [{"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}], "spec.*.topologyKey is missing"),
    (("spec", "resourceClaims"), ["gpu"], r"spec.resourceClaims\[0\]: "),
    (("spec", "resourceClaims"), [None], r"spec.resourceClaims\[0\] is null"),
]
drawn = Counter()


class PluginFailure(Exception):
    pass


class Fragile(ScalarPlugin):
    """Fails at the point that a Pod's label names, and keeps account of its reservations."""

    name = "Fragile"

    def __init__(self, arguments, handle):
        super().__init__(arguments, handle)
        self.reserved = set()

    def visit(self, pod, point):
        if pod["metadata"]["labels"]["fails"] == point:
            raise PluginFailure(point)

    def pre_enqueue(self, pod):
        self.visit(pod.obj, "pre_enqueue")

    def filter_node(self, pod, node):
        self.visit(pod, "filter_node")

    def score_node(self, pod, node):
        self.visit(pod, "score_node")
        return 0

    def reserve(self, pod, row):
        self.reserved.add(pod.uid)
        self.visit(pod.obj, "reserve")

    def unreserve(self, pod, row):
        self.reserved.discard(pod.uid)

    def permit(self, pod, row):
        self.visit(pod.obj, "permit")


def node(name, **more):
    return builders.node(name, cpu="64", memory="64Gi", pods="110", **more)


def contents(engine):
    pods = {each["metadata"]["name"]: engine.pods(each["metadata"]["name"]) for each in engine.nodes()}
    reserved = [plugin.reserved for plugin in engine.frameworks["default-scheduler"].user_code.not_built_in]
    return engine.nodes(), pods, reserved, list(engine.nominator), engine.profile_set.tie_stream.position, list(engine.gangs.by_name)


class Mistakes(RuleBasedStateMachine):
    """``engine`` gets every call, and ``reference`` only the right ones."""

    def __init__(self, plugins):
        super().__init__()
        self.engine, self.reference = self.both = [SchedulingEngine(scheduler_plugins=plugins) for _ in range(2)]
        self.trials = []
        self.pod_count = 0
        for name in ("a", "b"):
            self.add_node(name)

    def new_pods(self, count, fails="never", **spec):
        numbers = range(self.pod_count, self.pod_count + count)
        self.pod_count += count
        return [builders.pod(f"web-{number}", cpu="100m", labels={"fails": fails}, **spec) for number in numbers]

    @rule(name=NODE_NAMES)
    def add_node(self, name):
        for engine in self.both:
            engine.add_node(node(name))

    @rule(count=st.integers(1, 3))
    def schedule(self, count):
        pods = self.new_pods(count)
        for engine in self.both:
            assert all(each.node_name for each in engine.schedule_all(pods))

    @rule(ends=st.booleans())
    def begin_or_end_trial(self, ends):
        if ends and self.trials:
            self.trials.pop().close()
            return
        self.trials.append(ExitStack())
        for engine in self.both:
            self.trials[-1].enter_context(engine.trial())

    @rule(method=st.sampled_from(["add_node", "add_pod", "remove_pod", "schedule", "explain"]), value=st.sampled_from(NO_OBJECTS))
    def pass_no_object(self, method, value):
        drawn["no object"] += 1
        with pytest.raises((TypeError, ValueError), match=r"^(pod|node)"):
            getattr(self.engine, method)(value)

    @rule(name=NODE_NAMES, mistake=st.sampled_from(NODE_MISTAKES))
    def add_malformed_node(self, name, mistake):
        drawn["node"] += 1
        tainted = node(name, labels={"disk": "ssd"}, taints=[{"key": "spot", "effect": "NoSchedule"}])
        with pytest.raises(ValueError, match=f"node {name}: "):
            self.engine.add_node(with_field(tainted, *mistake))

    @rule(mistake=st.sampled_from(POD_MISTAKES))
    def schedule_malformed_pod(self, mistake):
        drawn["pod"] += 1
        good, bad = self.new_pods(2)
        with pytest.raises(ValueError, match="pod web-"):
            self.engine.schedule_all([good, with_field(bad, *mistake)])

    @rule(method=st.sampled_from(["schedule", "explain"]), mistake=st.sampled_from(LATE_MISTAKES))
    def pass_pod_that_fails_in_a_plugin(self, method, mistake):
        drawn["late"] += 1
        path, value, message = mistake
        (pod,) = self.new_pods(1)
        with pytest.raises(ValueError, match=rf"pod web-\d+: {message}"):
            getattr(self.engine, method)(with_field(pod, path, value))

    @rule(value=st.sampled_from(NO_OBJECTS[:-1]))
    def remove_no_object(self, value):
        with pytest.raises((TypeError, ValueError), match=r"^services"):
            self.engine.remove_object("services", value)

    @rule(count=st.integers(1, 3))
    def schedule_twice(self, count):
        drawn["twice"] += 1
        with pytest.raises(ValueError, match="same uid"):
            self.engine.schedule_all(self.new_pods(count) * 2)

    @rule()
    def change_what_was_read(self):
        for each in (*self.engine.nodes(), self.engine.node("a"), *self.engine.pods("a")):
            each["metadata"].clear()

    @precondition(lambda self: self.engine.profile_set.has_custom_plugins)
    @rule(point=st.sampled_from(POINTS), earlier_count=st.integers(0, 2), is_nominated=st.booleans())
    def schedule_with_failing_plugin(self, point, earlier_count, is_nominated):
        drawn[point] += 1
        earlier, (failing,) = self.new_pods(earlier_count), self.new_pods(1, point, schedulingGroup={"podGroupName": "all"})
        for engine in self.both if is_nominated else ():
            engine.nominate(failing, "a")
        with pytest.raises(PluginFailure):
            if earlier:
                self.engine.schedule_all([*earlier, failing])
            else:
                self.engine.schedule(failing)

    @invariant()
    def is_like_its_reference(self):
        assert contents(self.engine) == contents(self.reference)
        self.engine.check()


@pytest.mark.parametrize("plugins", [(), (Fragile,)], ids=["built-in", "custom"])
def test_a_call_that_raises_changes_nothing(plugins):
    drawn.clear()
    run_state_machine_as_test(lambda: Mistakes(plugins), settings=settings(stateful_step_count=30))
    assert set(drawn) == {"no object", "node", "pod", "late", "twice", *(POINTS if plugins else ())}


def test_check_names_a_malformed_pod_that_was_rejected_before_a_plugin_read_it():
    engine = SchedulingEngine()
    assert not engine.schedule(with_field(builders.pod("web"), ("spec", "containers"), [{"name": "main", "image": 1}])).node_name
    engine.add_node(with_field(node("a"), ("status", "images"), [{"names": ["web:1"], "sizeBytes": 500_000_000}]))
    with pytest.raises(ValueError, match=r"pod web: spec.containers\[0\].image"):
        engine.check()


def test_check_passes_if_a_device_class_comes_after_a_pod_that_it_serves():
    engine = SchedulingEngine()
    engine.add_node(node("a"))
    containers = [{"name": "main", "resources": {"requests": {"example.com/fpga": "1"}}}]
    engine.add_pod(with_field(builders.pod("web", nodeName="a"), ("spec", "containers"), containers))
    engine.set_object("deviceclasses", {"metadata": {"name": "fpga"}, "spec": {"extendedResourceName": "example.com/fpga"}})
    engine.check()
    assert [pod["metadata"]["name"] for pod in engine.pods("a")] == ["web"]
