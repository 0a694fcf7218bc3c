"""The kind of a finding at its thresholds, and the remedies for rare causes."""

from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest

from kubesim import Cluster, whatif
from kubesim.testing import builders
from kubesim.whatif.comparison import Readiness
from kubesim.whatif.drains import _compare_zones
from kubesim.whatif.findings import shortfalls
from kubesim.whatif.pods import Reason, with_event
from kubesim.whatif.preflights import remedies
from kubesim.whatif.preflights.advice import advise
from kubesim.whatif.preflights.adviser import _interruption
from tests.snapshot.objects import budget, pod
from tests.whatif import dumps
from tests.whatif.small_clusters import WEB


def readiness(count, down_seconds=0, **fields):
    counts = {"wanted": count, "before": count, "least": 0, "after": count, "missing": 0}
    return Readiness(**counts | fields, down_seconds=down_seconds, minority_seconds=0)


@pytest.mark.parametrize(("before", "seconds", "kind"), [(1, 59.9, "brief"), (1, 60, "single"), (2, 1, "down")])
def test_only_a_single_replica_may_be_away_for_under_a_minute(before, seconds, kind):
    assert _interruption(WEB, readiness(before, down_seconds=seconds)).kind == kind


@pytest.mark.parametrize(("usual", "elsewhere", "is_worse"), [(10, 80, False), (10, 81, True), (10, None, True), (None, None, False)])
def test_another_zone_is_worse_if_an_interruption_takes_a_minute_more_than_twice_as_long(usual, elsewhere, is_worse):
    same, other = (SimpleNamespace(blocked_by=(), pending=(), services={"web": each}, unchecked={}) for each in (usual, elsewhere))
    _compare_zones(same, other)
    assert bool(same.unchecked) == is_worse


@pytest.mark.parametrize(
    ("reason", "end"),
    [
        (Reason("no room", quote="no room"), "ready."),
        (with_event("it hangs", {"message": "no volume"}), "ready: it hangs."),
        (Reason("there is no Pod: a cause"), "ready: there is no Pod: a cause."),
    ],
)
def test_a_headline_leaves_out_only_what_its_finding_quotes(reason, end):
    short = readiness(1, missing=1, after=0)
    short.set_reason(reason)
    (finding,) = shortfalls({WEB: short})
    advice = replace(advise(finding, remedies.Remedy(WEB, "spec", ""), "apply"))
    assert advice.headline() == f"{WEB}: 0 of 1 Pod {end}"
    assert "quote" not in asdict(advice)


def with_status(expected, desired):
    return budget("web", maxUnavailable=1) | {"status": {"expectedPods": expected, "desiredHealthy": desired}}


BUDGET = "default/PodDisruptionBudget/web"
USUAL = remedies.Traits(shares_volume=False, runs_alone=False)
READY = dumps.pod("p", "a", dumps.spec())


@pytest.mark.parametrize(
    ("remedy", "target", "field", "hint"),
    [
        (lambda: remedies.for_refused_eviction(WEB, READY, [], USUAL), WEB, "metadata", "try kubectl drain"),
        (
            lambda: remedies.for_refused_eviction(WEB, READY, [with_status(0, 0)], USUAL),
            BUDGET,
            "spec.maxUnavailable",
            "use a whole number",
        ),
        (lambda: remedies.for_refused_eviction(WEB, READY, [with_status(2, 2)], USUAL), BUDGET, "spec.maxUnavailable", "allow one Pod"),
        (
            lambda: remedies.for_refused_eviction(WEB, READY, [with_status(2, 1)], USUAL),
            BUDGET,
            "spec.maxUnavailable",
            "get its other Pods",
        ),
        (lambda: remedies.for_terminating(READY), "Node/a", "status.conditions", "repair or delete"),
        (lambda: remedies.for_returned(WEB, READY), WEB, "spec.template.spec.nodeName", "remove it"),
        (lambda: remedies.for_returned(WEB, pod("p", tolerations=[{}])), WEB, "spec.template.spec.tolerations", "do not tolerate"),
        (lambda: remedies.for_slow_drain(WEB, [with_status(2, 1)], False), BUDGET, "spec.maxUnavailable", "let more Pods go"),
        (lambda: remedies.for_interruption(WEB, readiness(2), [with_status(2, 0)], USUAL, False), BUDGET, "spec.maxUnavailable", "allow"),
        (lambda: remedies.for_missing_pods(WEB, readiness(1, reason="odd"), {}), WEB, "spec.template", "delete one"),
        (
            lambda: remedies.for_missing_pods("a/DaemonSet/b", readiness(1, reason="1 Insufficient cpu"), {}),
            *("a/DaemonSet/b", "spec.template.spec.priorityClassName", "set system-node-critical"),
        ),
    ],
)
def test_the_remedy_for_a_rare_cause(remedy, target, field, hint):
    found = remedy()
    assert found[:2] == (target, field) and found.hint.startswith(hint)


@pytest.mark.parametrize("wide", ["all", "whole"])
def test_of_two_budgets_the_one_that_selects_other_pods_is_narrowed(wide):
    cluster = Cluster(nodes=1)
    for part in ("agent", "manager"):
        deployment = builders.deployment(part, 1)
        deployment["spec"]["template"]["metadata"]["labels"] = {"app": part, "group": "dns"}
        cluster.apply(deployment)
    for name, labels in {wide: {"group": "dns"}, "manager": {"app": "manager"}}.items():
        spec = {"maxUnavailable": 2, "selector": {"matchLabels": labels}}
        cluster.apply({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": name}, "spec": spec})
    cluster.run_until_converged()
    advice = whatif.drain(cluster, "node-1").advice
    assert [each.object for each in advice if each.field == "spec.selector"] == [f"default/PodDisruptionBudget/{wide}"]
