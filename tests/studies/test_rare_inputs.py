"""Recorded changes that are seldom played, columns that a rank function seldom reads, and options that exclude each other."""

import sys
from datetime import timedelta

import numpy as np
import pytest

import kubesim
from kubesim import BatchQueue
from kubesim.studies.compare.custom_metrics import measure, read_metrics
from kubesim.studies.demand import _resolve_workload
from kubesim.studies.fault_source import _as_json
from kubesim.studies.plugins import load_plugin
from kubesim.studies.replay.batch.assembly import _has_complex_constraints
from kubesim.studies.replay.external.options import ExternalScheduler, read_external_scheduler
from kubesim.studies.replay.external.program import _configuration, _filled
from kubesim.studies.sweep.inputs import hash_input_files
from tests.studies.test_queue_state import JOBS, NODES
from tests.studies.test_recordings import DUMP, WEB, WEB_POD, changed, event, replayed, scaling, warnings_of
from tests.whatif.dumps import node, pod, spec

TAINT = {"key": "own", "effect": "NoSchedule"}


def test_a_recorded_taint_is_added(tmp_path):
    cluster, _ = replayed(tmp_path, [event(10, "patch", changed(node("a", taints=[TAINT])))])
    assert cluster.get("Node", "a")["spec"]["taints"] == [TAINT]


def test_a_recorded_eviction_replaces_a_pod(tmp_path):
    cluster, _ = replayed(tmp_path, [event(10, "create", WEB_POD, "eviction", responseObject={"kind": "Status"}), scaling(100, 2)])
    names = [each["metadata"]["name"] for each in cluster.list("Pod")]
    assert len(names) == 2 and WEB_POD["metadata"]["name"] not in names


def test_a_recorded_pod_keeps_the_node_that_its_creator_gave_it(tmp_path):
    pinned = [pod(f"p{number}", "a", spec("500m")) | {"status": {}} for number in range(4)]
    cluster, _ = replayed(tmp_path, [event(10, "create", each) for each in pinned])
    assert {cluster.get("Pod", each["metadata"]["name"], "shop")["spec"]["nodeName"] for each in pinned} == {"a"}


def test_a_run_that_ends_early_cannot_be_checked(tmp_path):
    assert "the run ends before the recording" in warnings_of(*replayed(tmp_path, [scaling(1, 3), scaling(100, 2)], until="10s"))


def test_pods_that_still_wait_make_the_waits_lower_bounds(tmp_path):
    assert "the mean waits are lower bounds" in warnings_of(*replayed(tmp_path, [scaling(1, 9), scaling(100, 9)]))


def test_an_object_that_was_written_before_the_dump_but_is_not_in_it_is_named(tmp_path):
    lost = changed(WEB, name="lost", uid="lost")
    assert "shop/lost" in warnings_of(*replayed(tmp_path, [event(-10, "create", lost), scaling(1, 3)]))


def test_a_rank_function_sees_limits_priorities_and_elapsed_time():
    seen = {}

    def rank(jobs, now):
        running = jobs.state.running
        seen[jobs.state.time] = [each.tolist() for each in (running.owner, running.time_limit, running.elapsed, running["priority"])]
        return jobs.duration

    kubesim.replay([each | {"time_limit": 500, "priority": 7} for each in JOBS], NODES, queue=BatchQueue(rank=rank))
    assert seen[30] == [["b"], [500], [28], [7]]


def test_a_decision_has_the_requests_of_all_pods():
    decision = kubesim.SteppedReplay(JOBS, NODES).reset()
    assert (decision.node_names, decision.gpu_share) == (["n1"], 500)
    assert [decision.requests(name).tolist() for name in ("cpu", "example.com/fpga")] == [[1000] * 4, [0] * 4]


@pytest.mark.parametrize(
    ("fields", "is_complex"),
    [
        ({"affinity": {"nodeAffinity": {}}}, False),
        ({"affinity": {"podAntiAffinity": {}}}, True),
        ({"containers": [{"ports": [{"hostPort": 80}]}]}, True),
        ({"volumes": [{}]}, True),
    ],
)
def test_which_constraints_a_queue_cannot_model(fields, is_complex):
    assert _has_complex_constraints({"spec": fields}) == is_complex


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"pods": 1, "limit": 1}, "limit and saturate apply to a trace"),
        ({"pods": 1, "load": 2}, "load applies to a trace"),
        ({"pods": 1, "reschedule": True}, "reschedule needs a dump"),
        ({"trace": JOBS, "snapshot": DUMP}, "a trace cannot run on a dump"),
        ({"snapshot": DUMP, "shuffle_nodes": True}, "shuffle_nodes applies to a list of nodes"),
        ({"trace": JOBS, "shuffle_nodes": "yes"}, "expected True or False"),
        ({"trace": JOBS, "slice": "1fortnight"}, "expected a duration"),
        ({"trace": JOBS, "vary": {"load": [1, 1]}}, "a list of different ones"),
        ({"trace": JOBS, "vary": ["load"]}, "a dict from option to its values"),
    ],
)
def test_options_of_compare_that_cannot_be_met(options, message):
    with pytest.raises(ValueError, match=message):
        kubesim.compare({"a": {"nodes": 1}, "b": {"nodes": 2}}, executor="serial", progress=False, **options)


def test_a_custom_metric_without_a_finite_value_is_missing():
    metrics = read_metrics({"none": lambda results: None, "endless": lambda results: np.inf, "two": lambda results: 2})
    values = measure(metrics, None)
    assert [values[name] for name in ("none", "endless", "two")] == [None, None, 2]


def test_faults_may_hold_durations_and_numpy_values():
    assert list(map(_as_json, (timedelta(hours=2), np.array([1, 2])))) == ["2h0m0s", [1, 2]]


def test_a_file_in_the_grid_is_hashed(tmp_path):
    path = tmp_path / "jobs.csv"
    hashes = []
    for text in ("a", "b"):
        path.write_text(text)
        hashes += hash_input_files({"trace": str(path)}, tmp_path / "out").values()
    assert len(set(hashes)) == 2


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"external_scheduler": ""}, "expected a command"),
        ({"external_scheduler": "no-such-scheduler --v=2"}, "no-such-scheduler was not found"),
        ({"external_scheduler": ExternalScheduler([sys.executable], config={})}, "a config that its command does not use"),
        ({"external_scheduler": ExternalScheduler([sys.executable], objects=1)}, "objects is 1"),
    ],
)
def test_an_external_scheduler_that_cannot_start_is_refused(options, message):
    with pytest.raises(ValueError, match=message):
        read_external_scheduler(options)


def test_the_configuration_of_an_external_scheduler_is_completed(tmp_path):
    path = tmp_path / "config.yaml"
    path.write_text("clientConnection: {burst: 5, kubeconfig: own}\nextenders: [{port: '{port}', url: 'http://localhost:{port}'}]")
    scheduler = read_external_scheduler({"external_scheduler": ExternalScheduler([sys.executable, "--config={config}"], config=path)})
    assert _filled(_configuration(scheduler, "given"), {"{port}": 80}) == {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "leaderElection": {"leaderElect": False},
        "profiles": [{"schedulerName": scheduler.name}],
        "clientConnection": {"qps": -1, "burst": 5, "kubeconfig": "given"},
        "extenders": [{"port": 80, "url": "http://localhost:80"}],
    }


def test_a_recorded_taint_can_be_removed_again(tmp_path):
    versions = [changed(node("a", taints=[TAINT])), changed(node("a"), resourceVersion="901")]
    cluster, _ = replayed(tmp_path, [event(10, "patch", versions[0]), event(100, "patch", versions[1])])
    assert not cluster.get("Node", "a")["spec"].get("taints")


def test_a_demand_can_name_the_namespace_of_its_workload():
    texts = ("shop/Deployment/web", "Deployment/web")
    assert [_resolve_workload(kubesim.Cluster(nodes=0), text)[1:] for text in texts] == [("web", "shop"), ("web", "default")]


def test_an_error_in_a_plugin_file_names_its_line(tmp_path):
    path = tmp_path / "mine.py"
    path.write_text("\n\nint('x')\n")
    with pytest.raises(ValueError, match=r"mine\.py:3"):
        load_plugin(f"{path}:Mine")
