"""``--changes``: the replay of a cluster's past agrees with it, plays causes and not effects, and names what it cannot play."""

import gzip
import json
import pickle
import tracemalloc
from contextlib import nullcontext
from statistics import NormalDist

import pytest

from kubesim import Cluster, Comparison, compare
from kubesim.cli.main import main
from kubesim.kernel.time import SECOND, format_time, parse_time
from kubesim.studies.contents import ClusterContents
from kubesim.studies.recording.agreement import MEASURES, Agreement
from kubesim.studies.recording.events import read_writes
from kubesim.studies.recording.notes import Notes
from kubesim.studies.recording.recorded import read_recording
from tests.recordings import RECORDED
from tests.whatif.dumps import BORN, app, container, namespace, node, obj, pod, spec

pytestmark = pytest.mark.slow

QUEUE, DRAIN = RECORDED.parents[1] / "examples" / "past", RECORDED / "changes"
DUMP = [namespace(), node("a"), node("b"), *app("web", "ab", spec())]
WEB = DUMP[3]
WEB_POD = next(each for each in DUMP if each["kind"] == "Pod")
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
RESOURCES = {"Deployment": "deployments", "Job": "jobs", "Node": "nodes", "Pod": "pods", "Widget": "widgets", "Secret": "secrets"}
RESOURCES["ReplicaSet"] = "replicasets"
WEB_SET = next(each for each in DUMP if each["kind"] == "ReplicaSet")


def time_at(seconds):
    return format_time(parse_time(BORN) + seconds * SECOND)


def event(seconds, verb, target, subresource="", agent="kubectl/v1.36", **more):
    metadata = target["metadata"]
    reference = {"resource": RESOURCES[target["kind"]], "apiGroup": target["apiVersion"].rpartition("/")[0], "subresource": subresource}
    reference |= {"name": metadata["name"], "namespace": metadata.get("namespace", "")}
    fields = {"stage": "ResponseComplete", "verb": verb, "objectRef": reference, "responseStatus": {"code": 200}, "userAgent": agent}
    return {**fields, "requestReceivedTimestamp": time_at(seconds), "responseObject": target, **more}


def scaling(seconds, replicas, **more):
    return event(seconds, "patch", WEB, "scale", responseObject={"kind": "Scale", "spec": {"replicas": replicas}}, **more)


def job(name, created, started, finished, template=None, admitted=None):
    """The events of a Job and its Pod."""
    template = template or spec(restartPolicy="Never")
    owner = obj("batch/v1", "Job", name, "shop", spec={"template": {"spec": template}})
    new = pod(f"{name}-x", "a", admitted or template, owner=owner)
    new["metadata"]["creationTimestamp"] = time_at(created)
    times = {"startedAt": time_at(started), "finishedAt": time_at(finished), "exitCode": 0}
    running = {"phase": "Running", "containerStatuses": [{"state": {"running": times}}]}
    done = {"phase": "Succeeded", "containerStatuses": [{"state": {"terminated": times}}]}
    writes = [event(started, "patch", {**new, "status": running}, "status"), event(finished, "patch", {**new, "status": done}, "status")]
    return [event(created, "create", owner), event(created, "create", {**new, "status": {}}), *writes]


def changed(target, **metadata):
    return {**target, "metadata": {**target["metadata"], "resourceVersion": "900", **metadata}}


def write(tmp_path, events):
    path = tmp_path / "audit.log"
    path.write_text("".join(json.dumps(each) + "\n" for each in events))
    return path


def replayed(tmp_path, events, until=None, **options):
    contents = ClusterContents()
    snapshot = contents.read_changes([DUMP], write(tmp_path, events))
    cluster = Cluster.from_snapshot(snapshot, **contents.cluster_arguments(), **options)
    playback = contents.apply(cluster)
    if until:
        return cluster.run_for(until), playback
    playback.run(None)
    return cluster.run_until_converged(), playback


def warnings_of(cluster, playback):
    return "\n".join(map(str, [*cluster.warnings, *playback.warnings()]))


def test_the_queue_is_reproduced_and_predicted_on_four_nodes(tmp_path):
    inputs = {"snapshot": QUEUE / "start.json.gz", "changes": QUEUE / "audit.jsonl.gz", "workers": 1, "progress": False}
    result = compare({"four": {"nodes": 4}, "same": {"nodes": 5}}, output=tmp_path, **inputs)
    unchanged, four, same = (row for row in result.recorded if row["measure"] == "job_pod_wait_seconds")
    assert unchanged["min"] <= unchanged["recorded"] <= unchanged["max"] and unchanged["recorded"] == pytest.approx(12.8, abs=0.2)
    # 45.0 s is one real run. The order in which waiting Pods are retried alone moves the mean by a tenth.
    assert four["mean"] == pytest.approx(45.0, rel=0.2) and (four["verdict"], same["verdict"]) == ("higher", "within error")
    assert "agrees" in result.answer() and Comparison.load(tmp_path).answer() == result.answer()


def test_given_nodes_replace_those_of_the_recording_and_take_its_new_pods(tmp_path):
    events = [scaling(4, 3), *job("a", 5, 6, 360)]
    inputs = {"snapshot": DUMP, "changes": write(tmp_path, events), "workers": 1, "progress": False, "seeds": 1}
    result = compare({"one": {"nodes": [node("big", more={"cpu": "16"})]}}, **inputs)
    means = {row["measure"]: row["mean"] for row in result.recorded if row["variant"] == "one"}
    assert means["node_hours"] == pytest.approx(0.1, abs=0.01) and "pods_waiting" not in means
    assert "one: --nodes-file (nodes= in Python) gives all nodes: it replaces the dump's" in result.answer()


@pytest.mark.parametrize(("option", "count"), [("--nodes-file", 1), ("--nodes=1", 1), ("--nodes=3", 3)])
def test_the_nodes_of_run_are_the_total_too(tmp_path, capsys, option, count):
    (tmp_path / "dump.json").write_text(json.dumps(DUMP))
    (tmp_path / "nodes.json").write_text(json.dumps([node("big", more={"cpu": "16"})]))
    nodes = [option] if "=" in option else [option, str(tmp_path / "nodes.json")]
    changes = str(write(tmp_path, [scaling(4, 3), *job("a", 5, 6, 360)]))
    assert main(["run", "--from", str(tmp_path / "dump.json"), "--changes", changes, "--seeds", "2", "--json", *nodes]) == 0
    output = capsys.readouterr()
    assert "not the recorded ones" in output.err and "replaces the dump's" in output.err
    means = {row["measure"]: row["mean"] for row in json.loads(output.out)["recorded"]}
    assert means["node_hours"] == pytest.approx(0.1 * count, abs=0.01) and "pods_waiting" not in means


def test_compare_shows_progress_while_it_reads_the_log(tmp_path, monkeypatch):
    lines = []
    monkeypatch.setattr("kubesim.studies.compare.run.progress_display", lambda title, is_on: nullcontext(is_on and lines.append))
    compare({"one": {"nodes": 1}}, snapshot=DUMP, changes=write(tmp_path, [scaling(4, 3)]), workers=1, seeds=1)
    assert any("audit.log" in line for line in lines)


def test_a_node_counts_from_when_it_is_ready_on_both_sides(tmp_path):
    booting = {**node("c"), "status": {**node("c")["status"], "conditions": [{"type": "Ready", "status": "False"}]}}
    events = [event(5, "create", booting), event(185, "update", changed(node("c")), "status"), scaling(365, 2)]
    _, playback = replayed(tmp_path, events)
    assert playback.recording.measures["node_hours"] == pytest.approx(playback.measures()["node_hours"], abs=0.001)


def test_an_export_on_one_line_is_not_held_whole(tmp_path):
    read = scaling(1, 3) | {"verb": "get", "padding": "x" * 20_000}
    path = tmp_path / "export.json"
    path.write_text(json.dumps({"events": [{"message": json.dumps(each)} for each in [*[read] * 1500, scaling(4, 3)]]}))
    tracemalloc.start()
    try:
        writes = read_writes([path], Notes(), lambda text: None)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert len(writes) == 1 and peak_bytes < path.stat().st_size / 2


def test_an_empty_file_among_others_is_named(tmp_path):
    (tmp_path / "failed.log").touch()
    _, recording = read_recording([DUMP], [write(tmp_path, [scaling(4, 3)]), tmp_path / "failed.log"])
    assert any("without events" in text and "failed.log" in text for text in recording.notes.warnings())


def test_a_dumped_job_on_a_replaced_node_does_only_the_rest_of_its_work(tmp_path):
    owner, _, running, done = (each["responseObject"] for each in job("old", -1000, -1000, 360))
    owner["spec"]["selector"] = {"matchLabels": {"job": "old"}}
    owner["spec"]["template"]["metadata"] = {"labels": {"job": "old"}}
    running["metadata"] |= {"labels": {"job": "old"}, "finalizers": ["batch.kubernetes.io/job-tracking"]}
    running["status"]["startTime"] = time_at(-1000)
    running["status"]["containerStatuses"][0]["name"] = running["spec"]["containers"][0]["name"]
    events = [scaling(1, 2), event(360, "patch", done, "status"), scaling(500, 2)]
    inputs = {"snapshot": [*DUMP, owner, running], "changes": write(tmp_path, events), "workers": 1, "progress": False, "seeds": 1}
    result = compare({"other": {"nodes": [node("big", more={"cpu": "16"})]}}, **inputs)
    unchanged, other = (row for row in result.recorded if row["measure"] == "cpu_hours")
    assert [unchanged["mean"], other["mean"]] == pytest.approx([unchanged["recorded"]] * 2, rel=0.02)


@pytest.mark.parametrize(("folder", "pattern"), [(QUEUE, "*.watch.*"), (DRAIN, "audit.*")])
def test_run_agrees_with_a_real_cluster(folder, pattern, capsys):
    changes = [word for path in sorted(folder.glob(pattern)) for word in ("--changes", str(path))]
    assert not main(["run", "--from", str(folder / "start.json.gz"), *changes, "--seeds", "3", "--json"])
    rows = json.loads(capsys.readouterr().out)["recorded"]
    assert len(rows) >= 7 and {row["verdict"] for row in rows} <= {"in range", "near"}


def test_the_answer_names_the_job_that_puts_a_recorded_wait_above_the_range():
    folder = RECORDED / "mixed"
    result = compare(
        {"five": {"nodes": 5}}, snapshot=folder / "start.json.gz", changes=folder / "audit.jsonl.gz", workers=1, progress=False
    )
    unchanged, five = (row for row in result.recorded if row["measure"] == "job_pod_wait_seconds")
    assert unchanged["verdict"] == "in range" or "preempted Pods on the failed node n2" in result.answer()
    assert five["verdict"] == "higher"
    assert "missed" not in result.recorded["verdict"]
    assert not [each for each in result.warnings if "not replayed" in each or "gaps" in each]


def test_a_changed_password_rolls_out_once_and_is_not_kept():
    snapshot, recording = read_recording([DRAIN / "start.json.gz"], DRAIN / "audit.jsonl.gz")
    assert b"hunter2" in gzip.decompress((DRAIN / "audit.jsonl.gz").read_bytes()) and b"hunter2" not in pickle.dumps((snapshot, recording))
    assert [cause.name for cause in recording.causes if ("spec", "template") in cause.fields] == ["api"]
    assert [cause.verb for cause in recording.causes if cause.resource == "nodes"] == ["update", "drain", "update"]


def test_only_writes_that_took_effect_are_played(tmp_path):
    unplayed = [
        scaling(2, 5, responseStatus={"code": 409}),
        scaling(3, 6, requestURI="/?dryRun=All"),
        scaling(4, 7, stage="RequestReceived"),
    ]
    effect = event(5, "delete", DUMP[-1], agent="kube-controller-manager/v1.36")
    cluster, playback = replayed(tmp_path, [scaling(-5, 8), scaling(1, 3), *unplayed, effect])
    assert len(cluster.list("Pod", "shop")) == 3 and playback.measures()["pods_created"] == 1


def test_a_pod_that_a_user_deletes_is_replaced(tmp_path):
    cluster, _ = replayed(tmp_path, [event(5, "delete", DUMP[-1])])
    names = [each["metadata"]["name"] for each in cluster.list("Pod", "shop")]
    assert len(names) == 2 and DUMP[-1]["metadata"]["name"] not in names


def test_an_orphaning_deletion_keeps_the_pods(tmp_path):
    cluster, _ = replayed(tmp_path, [event(5, "delete", changed(WEB, finalizers=["orphan"]))])
    assert (len(cluster.list("Deployment", "shop")), len(cluster.list("Pod", "shop"))) == (0, 2)


def test_a_node_gets_the_devices_of_a_status_patch_without_its_response(tmp_path):
    gpus = {"nvidia.com/gpu": "4"}
    patch = event(5, "patch", node("a"), "status", "kubelet/v1.36", requestObject={"status": {"capacity": gpus, "allocatable": gpus}})
    del patch["responseObject"]
    cluster, _ = replayed(tmp_path, [patch])
    assert cluster.run_for("10m").get("Node", "a")["status"]["allocatable"] == node("a")["status"]["allocatable"] | gpus


def test_a_forced_deletion_frees_a_pod_on_a_dead_node_at_the_recorded_time(tmp_path):
    silent = {**node("a"), "status": {**node("a")["status"], "conditions": [{"type": "Ready", "status": "Unknown"}]}}
    leaving = changed(WEB_POD, deletionTimestamp=time_at(110), deletionGracePeriodSeconds=30)
    forced = event(100, "delete", leaving, requestObject={"gracePeriodSeconds": 0})
    events = [scaling(1, 2), event(70, "update", silent, "status"), event(80, "delete", leaving), forced]
    cluster, _ = replayed(tmp_path, events, until="72s")
    assert cluster.get("Node", "a")["spec"]["taints"]
    name = WEB_POD["metadata"]["name"]
    assert cluster.run_for("20s").get("Pod", name, "shop")["metadata"]["deletionTimestamp"]
    assert name not in [each["metadata"]["name"] for each in cluster.run_for("10s").list("Pod", "shop")]


def test_dumped_pods_stop_as_slowly_as_their_workload_did(tmp_path):
    leaving = changed(WEB_POD, deletionTimestamp=time_at(35), deletionGracePeriodSeconds=30)
    gone = changed(WEB_POD, deletionTimestamp=time_at(5), deletionGracePeriodSeconds=0)
    leaving["status"] = {"containerStatuses": [{"state": {"running": {"startedAt": BORN}}}]}
    deletions = [event(5, "delete", leaving, agent="kube-controller-manager/v1.36"), event(25, "delete", gone, agent="kubelet/v1.36")]
    cluster, _ = replayed(tmp_path, [scaling(5, 0), *deletions], until="18s")
    assert len(cluster.list("Pod", "shop")) == 2
    assert not cluster.run_for("6s").list("Pod", "shop")


def test_a_seed_moves_the_causes_by_at_most_the_noise(tmp_path):
    def scaling_time_ns(seed):
        _, playback = replayed(tmp_path, [scaling(1, 2), scaling(10, 3), scaling(20, 3)], seed=seed)
        return playback._history.new_pods()[0].created_ns - parse_time(BORN)

    times_ns = [scaling_time_ns(seed) for seed in (0, 1, 2, 0)]
    assert len(set(times_ns)) == 3
    assert times_ns == pytest.approx([10 * SECOND] * 4, abs=1.1 * SECOND)


def test_a_job_that_waits_longer_keeps_its_work_and_outlives_its_recorded_cleanup(tmp_path):
    first, second = (job(name, 1, 3, 33, spec("3", restartPolicy="Never", nodeSelector={"kubernetes.io/hostname": "a"})) for name in "xy")
    complete = {"conditions": [{"type": "Complete", "status": "True"}]}
    cleanups = [event(40, "delete", {**each[0]["responseObject"], "status": complete}) for each in (first, second)]
    cluster, playback = replayed(tmp_path, [*first, *second, *cleanups])
    assert [each["status"]["succeeded"] for each in cluster.list("Job")] == [1, 1]
    assert playback.measures()["job_pod_wait_seconds"] == pytest.approx(16, abs=1)


def test_a_later_workload_gets_stand_ins_and_what_admission_added(tmp_path):
    template = spec(restartPolicy="Never", serviceAccountName="robot", volumes=[{"name": "key", "secret": {"secretName": "key"}}])
    admitted = {**template, "containers": [*template["containers"], container("2", "proxy")]}
    cluster, _ = replayed(tmp_path, job("late", 1, 3, 33, template, admitted), until="10s")
    [made] = cluster.list("Pod", "shop", "job-name=late")
    assert made["status"]["phase"] == "Running" and [each["name"] for each in made["spec"]["containers"]] == ["main", "proxy"]


@pytest.mark.parametrize("autoscaler", [None, "cluster-autoscaler"])
def test_a_launch_is_a_cause_unless_an_autoscaler_is_simulated(tmp_path, autoscaler):
    silent = {**node("b"), "status": {**node("b")["status"], "conditions": [{"type": "Ready", "status": "Unknown"}]}}
    events = [event(5, "create", node("c"), agent="kubelet/v1.36"), event(70, "update", silent, "status")]
    cluster, playback = replayed(tmp_path, events, until="80s", autoscaler=autoscaler)
    ready = {each["metadata"]["name"] for each in cluster.list("Node") if not each["spec"].get("taints")}
    assert ready == ({"a"} if autoscaler else {"a", "c"}) and ("autoscaler decides" in warnings_of(cluster, playback)) == bool(autoscaler)


@pytest.mark.parametrize(
    ("more", "warning"),
    [
        (event(9, "patch", WEB, responseObject=None), "level Metadata"),
        (event(9, "create", obj("example.com/v1", "Widget", "w", "shop")), "not replayed: widgets.example.com"),
        (event(9, "update", {**WEB, "metadata": {**WEB["metadata"], "generation": 7}}), "gaps, since it lacks"),
        (event(9, "create", changed(WEB, name="cut") | {"spec": {"replicas": 2}}), "left out: deployments.apps shop/cut at"),
        (event(9, "create", WEB, responseObject="<trimmed>"), "malformed are left out"),
        (scaling(4000, 2), "no write from"),
        ({"type": "ERROR", "object": {"reason": "Expired"}}, "a watch broke off"),
        (scaling(9, 2), "cannot be checked"),
        (event(9, "update", {**WEB_POD, "spec": {**WEB_POD["spec"], **spec("2")}}), "resized in place"),
        (event(9, "patch", changed(WEB_POD, labels={"debug": "yes"})), "pods are not replayed (metadata.labels): shop/web"),
        (
            event(9, "patch", changed(WEB_POD, annotations={DELETION_COST: "5"})),
            f"pods are not replayed (metadata.annotations.{DELETION_COST})",
        ),
        (event(9, "create", WEB_POD, "binding", responseObject={"kind": "Binding", "target": {"name": "b"}}), "not replayed (binding)"),
        (event(9, "delete", WEB_SET), "replicasets.apps are not replayed (deletion): shop/web"),
        (event(9, "update", {**changed(WEB_SET), "spec": {**WEB_SET["spec"], "replicas": 9}}), "not replayed (spec.replicas)"),
        (job("x", 2, 3, 9)[1], "their Pods are not replayed: shop/Job/x"),
    ],
)
def test_what_cannot_be_replayed_is_named(tmp_path, more, warning):
    more = {name: value for name, value in more.items() if value is not None}
    cluster, playback = replayed(tmp_path, [scaling(1, 3), more])
    assert [each.source for each in [*cluster.warnings, *playback.warnings()] if warning in each.message] == ["changes"]


def test_a_trimmed_write_costs_no_later_one_of_its_object(tmp_path):
    cluster, _ = replayed(tmp_path, [event(5, "update", changed(WEB) | {"spec": {}}), scaling(9, 4)])
    assert len(cluster.list("Pod", "shop")) == 4


def test_the_forms_of_a_log_give_the_same_causes(tmp_path):
    events = [scaling(1, 3), *job("x", 2, 3, 9)]
    lines = write(tmp_path, events).read_text()
    forms = [lines + lines, lines + lines[:50], json.dumps(events, indent=2), json.dumps({"kind": "EventList", "items": events[::-1]})]
    expected = read_recording([DUMP], tmp_path / "audit.log")[1]
    for text in forms:
        (tmp_path / "other.log").write_bytes(text.replace("\n", "\r\n").encode("utf-16"))
        assert read_recording([DUMP], tmp_path / "other.log")[1].measures == expected.measures
    assert len(expected.causes) == 2


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "there is no write"),
        ("time,pod\n1,a\n", "line 1: this is not JSON"),
        (json.dumps(WEB), "--output-watch-events"),
        (json.dumps(scaling(1, 3) | {"verb": "get"}) + json.dumps(scaling(9, 3, requestReceivedTimestamp="10:00")), "RFC 3339"),
        (json.dumps(scaling(-9, 3)), "after the dump"),
        (json.dumps(event(9, "create", obj("example.com/v1", "Widget", "w", "shop"))), "no write of a replayed kind"),
        (json.dumps({name: value for name, value in event(9, "patch", WEB).items() if name != "responseObject"}), "level Metadata"),
        (json.dumps(event(9, "update", {**WEB, "spec": {"replicas": "many"}})), "deployments.apps shop/web"),
    ],
)
def test_a_useless_log_is_refused(tmp_path, text, message):
    (tmp_path / "audit.log").write_text(text)
    with pytest.raises(ValueError, match=message):
        read_recording([DUMP], tmp_path / "audit.log")


@pytest.mark.parametrize(
    ("recorded", "verdicts"), [(11, ["in range", "higher"]), (30, ["missed", "within error"]), (None, ["unknown"] * 2)]
)
def test_a_difference_counts_only_above_the_error_of_the_replay(recorded, verdicts):
    def waits(*values):
        return [dict.fromkeys(MEASURES) | {"job_pod_wait_seconds": each} for each in values]

    agreement = Agreement(waits(recorded)[0], {"unchanged": waits(10, 12), "fewer": waits(20, 22)})
    assert [row["verdict"] for row in agreement.rows] == verdicts
    assert (agreement.limited("worse", 21, 11) == "worse") == (recorded == 11)


@pytest.mark.parametrize(("recorded", "simulated"), [(None, 0), (0, None)])
def test_a_replay_does_not_agree_in_what_only_one_side_has_measured(recorded, simulated):
    def measures(wait):
        return dict.fromkeys(MEASURES) | {"node_hours": 1, "job_pod_wait_seconds": wait}

    assert "cannot be checked" in Agreement(measures(recorded), {"unchanged": [measures(simulated)]}).answer()


@pytest.mark.parametrize("count", [5, 20, 200])
def test_verdicts_do_not_change_with_the_number_of_seeds(count):
    def waits(mean):
        quantiles = NormalDist(mean, 2).quantiles(count + 1)
        return [dict.fromkeys(MEASURES) | {"job_pod_wait_seconds": each} for each in quantiles]

    recorded = dict.fromkeys(MEASURES) | {"job_pod_wait_seconds": 10}
    agreement = Agreement(recorded, {"unchanged": waits(10), "close": waits(12), "far": waits(16)})
    assert [row["verdict"] for row in agreement.rows] == ["in range", "within error", "higher"]


@pytest.mark.parametrize(("recorded", "simulated", "words"), [(9, 2, "above the range"), (2, 9, "below the range")])
def test_a_wait_outside_the_range_is_traced_to_a_workload(recorded, simulated, words):
    def measures(slow, reason):
        name = "job_pod_wait_seconds"
        shares = {"steady": 20, "slow": slow}
        return dict.fromkeys(MEASURES) | {name: 20 + slow, f"{name}_shares": shares, f"{name}_reasons": dict.fromkeys(shares, reason)}

    answer = Agreement(measures(recorded, "was real"), {"unchanged": [measures(simulated, "was simulated")]}).answer()
    reason = "in the recording, its Pod was real" if recorded > simulated else "in the replay, its Pod was simulated"
    assert f"{words}, 7 s from the mean. slow accounts for 7 s: {reason}" in answer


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


def test_a_recorded_taint_can_be_removed_again(tmp_path):
    versions = [changed(node("a", taints=[TAINT])), changed(node("a"), resourceVersion="901")]
    cluster, _ = replayed(tmp_path, [event(10, "patch", versions[0]), event(100, "patch", versions[1])])
    assert not cluster.get("Node", "a")["spec"].get("taints")
