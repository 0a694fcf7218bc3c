"""Which ``ScalarPlugin`` gets a formula, and what the routes say. tests/property/test_recorded_rules.py compares the results."""

import copy
import math
import sys
from fractions import Fraction
from unittest import mock

import pytest

import kubesim
from kubesim.api.resources import pod_requests
from kubesim.scheduler import UNSCHEDULABLE, NodeView, Prepared, Rejection, ScalarPlugin
from kubesim.scheduler.framework import node_rule, scalar_plugin
from kubesim.testing import builders

NODE_COUNT = 30
POD_COUNT = 6
ZERO = 0
SCARCE = {"gpu"}
HALF = Fraction(1, 2)


@pytest.fixture(autouse=True)
def early_recordings(monkeypatch):
    monkeypatch.setattr(node_rule, "RECORDING_COST", 8)


def plugin_of(**members):
    return type("Own", (ScalarPlugin,), {"name": "Own", "weight": 1000, "__module__": __name__, **members})


def scheduled(plugin, node_count=NODE_COUNT, pod_count=POD_COUNT):
    """Return the engine and its decisions. Every third node has no GPU."""
    engine = kubesim.SchedulingEngine(scheduler_plugins=[plugin])
    for number in range(node_count):
        engine.add_node(builders.node(f"n{number}", cpu=str(4 + number % 7), **{"nvidia.com/gpu": str(number % 3)}))
    decisions = engine.schedule_all(builders.pod(f"p{number}", cpu=f"{900 + 37 * number}m") for number in range(pod_count))
    return engine, [(each.node_name, each.message) for each in decisions]


def work_of(plugin, **sizes):
    """Return the plugin's work, after a check that plain calls decide the same."""
    engine, decisions = scheduled(plugin, **sizes)
    with mock.patch.object(scalar_plugin, "ROWS_MIN", sys.maxsize):
        assert scheduled(plugin, **sizes)[1] == decisions
    return engine.routes().plugins["Own"]


def share(pod, node):
    return (node.free("cpu") - pod_requests(pod["spec"]).get("cpu", 0)) / node.allocatable("cpu")


RECORDED = {
    "integers": lambda self, pod, node: 100 - 100 * (node.free("cpu") - pod_requests(pod["spec"])["cpu"]) // node.allocatable("cpu"),
    "int and round": lambda self, pod, node: int(50 * share(pod, node)) + round(40 * share(pod, node)) + round(share(pod, node), 2),
    "math": lambda self, pod, node: math.floor(20 * math.sqrt(share(pod, node))) + math.log(1 + share(pod, node)),
    "powers": lambda self, pod, node: 50 * share(pod, node) ** 2 + node.free("gpu") ** 2,
    "shifts": lambda self, pod, node: (node.free("memory") >> 30) + share(pod, node),
    "branches": lambda self, pod, node: 0 if share(pod, node) < 0.8 else max(0, min(100, 90 * share(pod, node))),
    "arguments": lambda self, pod, node: self.arguments.get("factor", 70) * share(pod, node),
    "a check for 0": lambda self, pod, node: share(pod, node) / node.allocatable("gpu") if node.allocatable("gpu") else 0,
    "a loop": lambda self, pod, node: sum(node.free(name) / node.allocatable(name) for name in pod_requests(pod["spec"])),
    "in a set": lambda self, pod, node: share(pod, node) + len([name for name in ("cpu", "gpu") if name in SCARCE and node.free(name)]),
}
REFUSED = {
    "node.labels": lambda self, pod, node: share(pod, node) + len(node.labels),
    "node.pods": lambda self, pod, node: share(pod, node) + len(node.pods),
    "the Pod's metadata": lambda self, pod, node: share(pod, node) + len(pod["metadata"]["name"]),
    "a call of print": lambda self, pod, node: print(end="") or share(pod, node),
    "an integer that no float can hold at": lambda self, pod, node: min(node.free("gpu"), sys.maxsize),
    "`is` in <lambda>": lambda self, pod, node: share(pod, node) + (node.free("gpu") is ZERO),
}


@pytest.mark.parametrize("name", RECORDED)
def test_arithmetic_on_amounts_gets_a_formula(name):
    work = work_of(plugin_of(score_node=RECORDED[name]))
    assert (work.formula_choices, work.no_formula_reason) == (POD_COUNT, "")
    assert work.scored_nodes == NODE_COUNT


@pytest.mark.parametrize("reason", REFUSED)
def test_the_routes_say_why_there_is_no_formula(reason):
    work = work_of(plugin_of(score_node=REFUSED[reason]))
    assert work.formula_choices == 0
    assert work.no_formula_reason.startswith(reason)


@pytest.mark.parametrize(
    ("reason", "method"),
    [
        ("this use of SCARCE", lambda self, pod, node: share(pod, node) + len({"cpu", "gpu"} & SCARCE)),
        ("this use of SCARCE", lambda self, pod, node: share(pod, node) + ({"gpu"} <= SCARCE)),
        ("this use of HALF", lambda self, pod, node: share(pod, node) + float(3 * HALF)),
    ],
)
def test_an_operator_on_a_setting_is_named_with_its_line(reason, method):
    work = work_of(plugin_of(score_node=method))
    assert work.no_formula_reason == f"{reason} at test_recorded_plugins.py:{method.__code__.co_firstlineno}"


def test_an_exception_is_named_with_its_line():
    def score_node(self, pod, node):
        return 1 / node.allocatable("gpu")

    plugin = plugin_of(score_node=score_node, filter_node=lambda self, pod, node: None if node.free("gpu") else "no GPU")
    place = f"test_recorded_plugins.py:{score_node.__code__.co_firstlineno + 1}"
    assert work_of(plugin, node_count=60).no_formula_reason == f"an exception for some node (ZeroDivisionError) at {place}"


def test_a_plugin_that_normalizes_gets_a_formula():
    plugin = plugin_of(score_node=RECORDED["integers"], normalize=lambda self, state, scores: scores % 7)
    assert work_of(plugin).formula_choices == POD_COUNT


def test_a_filter_gets_a_formula_for_each_reason():
    def filter_node(self, pod, node):
        if share(pod, node) < 0.85:
            return "node(s) were too small"
        return Rejection(UNSCHEDULABLE, ("node(s) had GPUs",)) if node.allocatable("gpu") else None

    work = work_of(plugin_of(filter_node=filter_node), pod_count=16)
    assert work.formula_choices >= 16
    assert str(work).startswith("filters ")


def test_the_nodes_on_which_it_raises_get_plain_calls():
    plugin = plugin_of(score_node=lambda self, pod, node: share(pod, node) / node.allocatable("gpu"))
    with pytest.raises(ZeroDivisionError):
        scheduled(plugin)
    filtering = plugin_of(score_node=plugin.score_node, filter_node=lambda self, pod, node: None if node.free("gpu") else "no GPU")
    assert work_of(filtering, node_count=60).formula_choices > POD_COUNT


def test_an_error_in_a_value_that_is_not_used_is_raised():
    def score_node(self, pod, node):
        _ = 1.0 / (node.allocatable("cpu") - 9000 + node.allocatable("pods") - node.free("pods") - 1)
        return 100 * (node.allocatable("cpu") == 9000) + 0 * share(pod, node)

    with pytest.raises(ZeroDivisionError):  # once a node of 9 CPUs has one Pod
        scheduled(plugin_of(score_node=score_node))


def test_a_state_from_pre_score_is_not_taken_for_the_pod():
    other = builders.pod(cpu="1m")
    work = work_of(plugin_of(pre_score=lambda self, pod, rows: other, score_node=RECORDED["integers"]))
    assert work.formula_choices == 0


def test_a_subclass_keeps_its_filter_row():
    members = {"filter_node": lambda self, pod, node: None, "rejection": lambda self, state, code: Rejection(UNSCHEDULABLE, ("odd",))}
    plugin = plugin_of(pre_filter=lambda self, pod: Prepared(pod.obj), filter_row=lambda self, state, row: row % 2, **members)
    assert {int(name[1:]) % 2 for name, _ in scheduled(plugin)[1]} == {0}


def test_a_subclass_may_pass_rows_of_another_integer_type():
    def score(self, state, rows):
        return ScalarPlugin.score(self, state, self.table.index(rows).astype("int32"))

    assert work_of(plugin_of(score=score, score_node=RECORDED["integers"])).formula_choices == POD_COUNT


def test_a_patched_view_gets_every_call():
    with mock.patch.object(NodeView, "free", autospec=True, return_value=4000) as free:
        engine, _ = scheduled(plugin_of(score_node=RECORDED["integers"]))
    assert free.call_count == NODE_COUNT * POD_COUNT
    assert engine.routes().plugins["Own"].no_formula_reason.startswith("node.free")


def test_a_copy_of_a_rule_starts_without_formulas():
    engine, _ = scheduled(plugin_of(score_node=RECORDED["integers"]))
    (plugin,) = engine.frameworks["default-scheduler"].user_code.plugins
    _, rule = plugin._kubesim_rules()
    assert rule.formula_count and not copy.deepcopy(rule).formula_count


@pytest.mark.slow
def test_a_thousand_nodes_with_the_default_pacing(monkeypatch):
    monkeypatch.undo()
    assert work_of(plugin_of(score_node=RECORDED["branches"]), node_count=1000, pod_count=60).formula_choices > 50
