"""The engine API: nodes, evictions, timed actions, watches, Events and logs."""

from datetime import UTC, datetime

import pytest

from kubesim import ApiError, Cluster
from kubesim.testing import builders
from tests.snapshot.objects import budget, deployment, placements, pod

pytestmark = pytest.mark.slow


def test_added_nodes_continue_the_numbering_and_take_pending_pods():
    cluster = Cluster(1)
    cluster.apply(deployment("web", 3, cpu="6"))
    cluster.run_until_converged()
    assert cluster.add_nodes(1) == ["node-2"]
    assert cluster.add_nodes([{"count": 1, "prefix": "gpu-"}, {"count": 1, "prefix": "gpu-"}]) == ["gpu-1", "gpu-2"]
    cluster.run_until("Deployment web available")
    assert cluster.get("Node", "gpu-2")["metadata"]["labels"]["kubernetes.io/hostname"] == "gpu-2"
    with pytest.raises(ValueError, match="'node-1' already"):
        cluster.add_nodes({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node-1"}})


def test_pods_of_a_removed_node_wait_for_an_uncordoned_one():
    cluster = Cluster(2)
    cluster.cordon("node-2")
    cluster.apply(deployment("web", 2))
    cluster.run_until_converged().remove_node("node-1")
    assert list(placements(cluster.run_until_converged()).values()) == [None, None]
    cluster.uncordon(selector="kubernetes.io/hostname=node-2")
    assert list(placements(cluster.run_until_converged()).values()) == ["node-2", "node-2"]


@pytest.mark.parametrize("control_planes", [1, 3])
def test_drain_waits_for_a_budget_and_reports_the_one_that_never_allows(control_planes):
    cluster = Cluster(1, control_planes=control_planes)
    cluster.apply(deployment("web", 3), budget("web", maxUnavailable=1), deployment("db", 1), budget("db", minAvailable=1))
    cluster.run_until_converged().add_nodes(1)
    drained = cluster.drain("node-1")
    assert (len(drained.evicted), drained.blocked_by, drained.terminating) == (3, ["default/db"], [])
    with pytest.raises(ApiError) as refused:
        cluster.evict(next(iter(drained.blocked)).removeprefix("default/"))
    assert refused.value.code == 429


def test_timed_actions_run_at_their_times_and_may_let_time_pass():
    cluster, seen = Cluster(2, start_time=datetime(2030, 5, 1, tzinfo=UTC)), []
    cluster.apply(deployment("web", 4))
    ticks = cluster.every("20s", lambda c: seen.append(c.now[11:]))
    cluster.at("2030-05-01T00:00:50Z", lambda c: ticks.cancel())
    cluster.at("39s", lambda c: c.drain("node-1"))
    cluster.at("1h", seen.append).cancel()
    cluster.run_until_converged().run_for("2h")
    assert seen == ["00:00:20Z", "00:00:40Z"]
    assert set(placements(cluster).values()) == {"node-2"}
    with pytest.raises(ValueError, match="has passed"):
        cluster.at("2030-05-01T00:00:00Z", print)


def test_an_exception_in_an_action_reaches_the_caller_and_the_run_can_go_on():
    cluster = Cluster(1)
    cluster.at("5s", lambda c: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        cluster.run_for("1m")
    assert cluster.run_for("1s").virtual_seconds == 6


@pytest.mark.parametrize("control_planes", [1, 3])
def test_a_watch_sees_each_selected_object_come_and_go(control_planes):
    cluster, seen = Cluster(1, control_planes=control_planes), []
    cluster.watch("Pod", lambda change: seen.append((change.type, change.object["metadata"]["name"])), "default", "app=a")
    cluster.apply(pod("a"), pod("b"))
    cluster.run_until_converged().delete("Pod", "a")
    cluster.run_until_converged()
    assert (seen[0], set(seen[1:-1]), seen[-1]) == (("ADDED", "a"), {("MODIFIED", "a")}, ("DELETED", "a"))


def test_a_watch_sees_events_expire():
    watched, unwatched, types = Cluster(1), Cluster(1), []
    watched.watch("Event", lambda change: types.append(change.type))
    for cluster in (watched, unwatched):
        cluster.apply(pod("a"))
        events = cluster.run_for("1m").events()
        cluster.delete("Event", events[0]["metadata"]["name"])
        cluster.run_for("2h")
    assert types.count("DELETED") == len(events) > 1
    assert watched.digest == unwatched.digest


@pytest.mark.parametrize("debug", [False, True])
def test_a_crash_loop_keeps_its_warning_for_hours(debug):
    cluster, crashing = Cluster(1, debug=debug), pod("a")
    crashing["spec"]["containers"][0]["command"] = ["false"]
    cluster.apply(crashing)
    (first,) = cluster.run_for("10m").events(reason="BackOff")
    (last,) = cluster.run_for("2h").events(reason="BackOff")
    assert last["metadata"]["uid"] == first["metadata"]["uid"]
    assert last["count"] > first["count"] + 20


@pytest.mark.parametrize("options", [{}, {"shuffle_ties": True}, {"control_planes": 3}])
def test_reading_and_watching_leave_the_history_alone(options):
    read, unread, seen = Cluster(2, **options), Cluster(2, **options), []
    for kind in ("Pod", "Event"):
        read.watch(kind, lambda change: seen.append(change.cluster.list("Lease")))
    for cluster in (read, unread):
        cluster.apply(deployment("web", 3), pod("one"))
        cluster.run_until("Deployment web available").run_for("1m")
    assert read.get("Lease", "node-1", "kube-node-lease")["spec"]["renewTime"] > seen[0][0]["spec"]["renewTime"]
    read.events(), read.logs("one"), read.explain("one"), read.summary(), read.results()
    assert read.run_for("1m").digest == unread.run_for("1m").digest


def test_events_and_logs_of_a_pod():
    cluster = Cluster(1)
    cluster.apply(pod("a", annotations={"kubesim.dev/log": "1m tick %d"}), pod("b"))
    cluster.run_for("90s")
    assert [event["reason"] for event in cluster.events("Pod", "a")] == ["Scheduled", "Pulling", "Pulled", "Created", "Started"]
    assert cluster.logs("a") == ["tick 0", "tick 1"]
    with pytest.raises(ValueError, match="no container 'other'"):
        cluster.logs("a", container="other")


@pytest.mark.parametrize("pause", [None, "1ms", "5ms"])
def test_a_node_removed_while_its_kubelet_registers_stays_away(pause):
    cluster = Cluster(1, control_planes=3)
    kept, removed = cluster.add_nodes(2)
    if pause:
        cluster.run_for(pause)
    cluster.remove_node(removed)
    cluster.run_for("5s").run_until(f"Node {kept} Ready")
    assert removed not in [node["metadata"]["name"] for node in cluster.list("Node")]


def test_an_unknown_node_name_is_pointed_to_its_padded_form():
    cluster = Cluster([builders.node(name) for name in ("node-100", "node-010", "node-001")])
    with pytest.raises(ValueError, match="such as node-001"):
        cluster.drain("node-1")
