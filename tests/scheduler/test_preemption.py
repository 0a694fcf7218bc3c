"""Corner cases of preemption: terminating victims, nominated Pods, and the cache of victims under a changing PodDisruptionBudget."""

from typing import Any
from unittest.mock import patch

from kubesim.scheduler import SchedulingEngine
from kubesim.scheduler.preemption.candidates import DisruptionBudgets
from kubesim.scheduler.scenarios.run import run_scenario
from tests.scheduler.builders import node, pod

Object = dict[str, Any]
HIGH = {"metadata": {"name": "high"}, "value": 10}


def started(name: str, day: int, *, is_terminating: bool = False, **more: Any) -> Object:
    """A Pod on n1 that started on a day of December."""
    found = pod(name, on="n1", **more)
    found["status"] = {"phase": "Running", "startTime": f"2025-12-{day:02}T00:00:00Z"}
    if is_terminating:
        found["metadata"] |= {"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["example.com/wait"]}
    return found


def test_removing_a_terminating_victim_lowers_the_count_of_a_spread_constraint() -> None:
    """A terminating Pod is not counted for a spread, but upstream's dry run still subtracts it when it removes that Pod.

    Zone a counts one Pod, "stays". Removing "ends" lowers the count to 0, so the preemptor fits, and "stays" is no victim.
    """
    labels = {"app": "x"}
    selector = {"matchLabels": labels}
    spread = [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]
    answer = run_scenario(
        {
            "id": "s",
            "nodes": [node("n1", labels={"zone": "a"}), node("n2", labels={"zone": "b"}, unschedulable=True)],
            "priorityClasses": [HIGH],
            "pods": [started("stays", 1, labels=labels), started("ends", 2, is_terminating=True, labels=labels)],
            "pending": [pod("p", priorityClassName="high", topologySpreadConstraints=spread, labels=labels)],
        }
    )
    assert answer["pods"][0]["victims"] == ["default/ends"]


def away_from(app: str) -> Object:
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}}}
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def test_the_anti_affinity_of_a_nominated_pod_counts_although_no_bound_pod_has_that_term() -> None:
    nominated = pod("nominated", affinity=away_from("x"))
    nominated["status"]["nominatedNodeName"] = "n1"
    pending = pod("p", labels={"app": "x"}, affinity=away_from("absent"))
    scenario = {"id": "s", "nodes": [node("n1"), node("n2")], "nominated": [nominated], "pending": [pending]}
    answer = run_scenario(scenario)["pods"][0]
    assert (answer["feasible"], answer["chosen"]) == (["n2"], "n2")


def test_a_new_status_of_a_disruption_budget_repeats_the_victim_search_only_on_the_nodes_of_its_pods() -> None:
    """The first preemption examines all four nodes. The budget covers only the Pod on n0, so later ones examine only that node."""
    engine = SchedulingEngine()
    for number in range(4):
        engine.add_node(node(f"n{number}"))
        engine.schedule(pod(f"low{number}", "4", labels={"app": f"a{number}"}, priority=number), node_name=f"n{number}")
    budget = {"metadata": {"name": "first"}, "spec": {"selector": {"matchLabels": {"app": "a0"}}}}
    for allowed, node_name, examined_count in ((1, "n0", 4), (0, "n1", 1), (1, "n0", 1)):
        engine.set_object("poddisruptionbudgets", budget | {"status": {"disruptionsAllowed": allowed}})
        with patch.object(DisruptionBudgets, "order", autospec=True, side_effect=DisruptionBudgets.order) as order:
            decision = engine.schedule(pod("high", "4", priority=9))
        assert (decision.post_filter.node_name, order.call_count) == (node_name, examined_count)


def test_a_new_disruption_budget_changes_the_victims_of_an_equal_pod() -> None:
    """Without random ties, the Python cycle could reuse the result for the first Pod, since no node and no Pod has changed."""
    engine = SchedulingEngine(tie_break="first")
    for name in ("n0", "n1"):
        engine.add_node(node(name))
        engine.add_pod(pod(f"on-{name}", "4", on=name, labels={"app": name}))
    preemptor = engine.parse(pod("high", "4", priority=9))
    assert engine.loop_calls.decide(preemptor).post_filter.node_name == "n0"
    engine.set_object("poddisruptionbudgets", {"metadata": {"name": "first"}, "spec": {"selector": {"matchLabels": {"app": "n0"}}}})
    assert engine.loop_calls.decide(preemptor).post_filter.node_name == "n1"


def test_a_nominated_pod_holds_no_room_once_it_is_removed_or_bound_elsewhere() -> None:
    engine = SchedulingEngine()
    for name in ("n0", "n1"):
        engine.add_node(node(name))
    engine.nominate(pod("removed", "4"), "n0")
    engine.nominate(pod("bound", "4"), "n0")
    engine.remove_pod(pod("removed", "4"))
    engine.add_pod(pod("bound", "4", on="n1"))
    assert engine.schedule(pod("later", "4")).node_name == "n0"
