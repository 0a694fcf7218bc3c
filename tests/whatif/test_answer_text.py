"""Whole sentences and tables of the answers."""

import pytest

from kubesim import whatif
from kubesim.whatif.planning import NO_EXCHANGE, Plan
from tests.snapshot.objects import budget, deployment, obj, pod, service
from tests.whatif import dumps
from tests.whatif.small_clusters import WEB, running, tables


def test_the_sentence_and_tables_of_a_plan_that_falls_short():
    add = [{"pool": "main", "zone": "east", "count": 2, "price": 1.5, "overhead": {"cpu": "1", "pods": "2"}}]
    short = {"unplaceable": {"a": "big"}, "spare_lacking": {"b": "full"}, "uncounted": {"c": "gated"}, "stuck_rollouts": {"d": "surge"}}
    answer = Plan(add=add, cost_before=1, cost=4, lower_bound=2.5, exhaustive=False, simulations=1, **short)
    assert str(answer) == (
        "Add 2 nodes: the cost goes from 1 to 4 (lower bound 2.5). 1 workload cannot run completely on these pools."
        " The pools cannot give all the spare capacity. The plan adds no room for 1 uncounted workload."
        " It leaves no room for the next rollout of d."
        f" The plan was found by a heuristic and simulated; a cheaper one may exist. {NO_EXCHANGE}"
    )
    assert tables(answer) == {
        "Add": [("main", "east", 2, "1.5", "cpu 1, pods 2")],
        "Cannot run": [("a", "big")],
        "Not counted": [("c", "gated")],
        "Spare capacity that is lacking": [("b", "full")],
        "No room for a rollout": [("d", "surge")],
    }


def test_capacity_says_what_fits_only_by_preemption():
    urgent = obj("scheduling.k8s.io/v1", "PriorityClass", "urgent", value=10)
    answer = whatif.capacity(running("a", urgent, deployment("web", 1, cpu="2")), pod("p", cpu="2", priorityClassName="urgent"), at_least=2)
    assert str(answer) == "There is room for 2 more Pods by preempting 1 Pod, and for 1 without."


@pytest.mark.slow
def test_drains_count_the_blocked_nodes_apart():
    pinned = deployment("db", 1, nodeSelector={dumps.HOST: "a"}), budget("db", minAvailable=1)
    cluster = running("abc", *pinned, deployment("web", 1, nodeSelector={dumps.HOST: "b"}))
    answer = whatif.drain(cluster, "a", "b", "c", each="node")
    assert str(answer) == "2 of 3 drains finish; 1 blocked; 1 harmful in another way: 1 Pod left pending."


@pytest.mark.slow
def test_outages_that_do_no_harm_say_so():
    answer = whatif.outage(running("ab", deployment("web", 2), service("web")), each="node")
    assert (str(answer), tables(answer)) == ("0 single points of failure in 2 outages. Everything recovers.", {})


@pytest.mark.slow
def test_the_tables_of_a_preflight():
    cluster = running("ab", deployment("db", 1), budget("db", minAvailable=1), deployment("web", 1))
    found = tables(whatif.preflight(cluster))
    [(title, rows), (_, minor)] = found.items()
    assert title.startswith("1. ") and [subject for subject, _, _ in minor if subject == WEB] == [WEB]
    accepted = tables(whatif.preflight(cluster, accept=[title.removeprefix("1. ")]))["Accepted"]
    assert accepted == [(title.removeprefix("1. "), rows[0][1])]
    assert rows[1] == ("Change", "default/PodDisruptionBudget/db, spec.minAvailable: allow one Pod to be unavailable, or run 2 replicas")
