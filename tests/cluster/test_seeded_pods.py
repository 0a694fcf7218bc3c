"""A Pod's name, uid, run times and exit codes depend only on the seed and on which Pod it is. A running container keeps them."""

import json
from dataclasses import dataclass

import numpy as np
import pytest

from kubesim import ApiError, Cluster
from kubesim.apiserver.requests import create
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.snapshot import SnapshotError
from kubesim.testing import builders

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]

MINUTE = 60 * 10**9
LONG_TAIL = "choice(60%: 2m, 40%: 5h)"


def annotations(**settings):
    return {f"kubesim.dev/{name.replace('_', '-')}": value for name, value in settings.items()}


def job(count, name="work", **settings):
    template = {"metadata": {"annotations": annotations(**settings)}, "spec": builders.pod(restartPolicy="Never")["spec"]}
    spec = {"completions": count, "parallelism": count, "backoffLimit": 1000, "template": template}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def with_job(count, options=None, **settings):
    cluster = Cluster(**{"nodes": 2, "seed": 1, **(options or {})})
    cluster.apply(job(count, **settings))
    return cluster


def running(cluster):
    return [pod["metadata"]["name"] for pod in cluster.list("Pod") if pod["status"]["phase"] == "Running"]


def ends(cluster, names):
    states = (cluster.get("Pod", name)["status"]["containerStatuses"][0]["state"]["terminated"] for name in names)
    return [(state["finishedAt"], state["exitCode"]) for state in states]


def run_times(cluster):
    return {pod["name"]: round(pod["ended"] - pod["ready"], 1) for pod in cluster.run_until_converged("9d").results().pods}


def annotate(cluster, names, **settings):
    for name in names:
        cluster.patch("Pod", name, {"metadata": {"annotations": annotations(**settings)}})


def create_pod(cluster, **metadata):
    return cluster.parts.apiserver.call(create("pods", "default", {**builders.pod(), "metadata": metadata}))["metadata"]


class OwnRunTimes(DefaultModel):
    def run(self, stream, behaviour, container, restarts, stays):
        return stream.choice([2 * MINUTE, 300 * MINUTE]), stream.below(2)


def test_a_thousand_run_times_follow_their_distribution_on_any_nodes():
    few, many = (run_times(with_job(1000, {"nodes": count}, run_for="exponential(10m)")) for count in (10, 30))
    assert few == pytest.approx(many, abs=0.11)
    assert sum(few.values()) / 1000 == pytest.approx(600, rel=0.1)
    assert sum(each > 1800 for each in few.values()) == pytest.approx(50, abs=21)


def test_another_seed_or_a_reseeded_branch_draws_anew_also_for_pods_that_exist():
    cluster = with_job(6, run_for="uniform(1m, 600m)").run_for("50ms")
    assert len(cluster.list("Pod")) == 6
    outcomes = [cluster.branch(run_times, seed=5), run_times(cluster), run_times(with_job(6, {"seed": 2}, run_for="uniform(1m, 600m)"))]
    assert len({time for each in outcomes for time in each.values()}) == 18


def test_a_drawn_exit_code_changes_no_run_time():
    plain, drawn = (run_times(with_job(8, run_for="normal(1h, 10m)", **more)) for more in ({}, {"exit_code": "choice(50%: 0, 50%: 0)"}))
    assert plain == drawn


def test_a_further_distribution_changes_no_other_value():
    def ready_delays(**settings):
        cluster = Cluster(nodes=2)
        for number in range(4):
            pod = builders.pod(f"web-{number}")
            pod["metadata"]["annotations"] = annotations(stop_delay="uniform(1s, 20s)", **settings)
            cluster.apply(pod)
        workers = (worker for agent in cluster.run_until_converged().parts.kubelets.nodes.values() for worker in agent.workers.values())
        return {worker.name: worker.behaviour.default.stop_delay_ns for worker in workers}

    assert ready_delays(ready_after="uniform(1s, 20s)") == ready_delays()


def test_a_name_that_is_taken_does_not_count():
    def second_uid(collides):
        cluster = Cluster(nodes=0)
        first = create_pod(cluster, name="web")["uid"]
        if collides:
            with pytest.raises(ApiError):
                create_pod(cluster, name="web")
        cluster.delete("Pod", "web")
        second = create_pod(cluster, name="web")["uid"]
        assert second != first
        return second

    assert second_uid(collides=True) == second_uid(collides=False)


def test_a_generated_name_that_is_taken_is_drawn_again():
    taken = create_pod(Cluster(nodes=0), generateName="web-")["name"]
    cluster = Cluster(nodes=0)
    create_pod(cluster, name=taken)
    assert create_pod(cluster, generateName="web-")["name"] != taken


def with_policy(expression, options=None):
    cluster = Cluster(nodes=1, **(options or {}))
    common = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "rule"}}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    policy = {"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]}
    cluster.apply(
        {**common, "kind": "ValidatingAdmissionPolicy", "spec": policy},
        {**common, "kind": "ValidatingAdmissionPolicyBinding", "spec": {"policyName": "rule", "validationActions": ["Deny"]}},
    )
    cluster.run_for("5s").apply(builders.deployment("web", 6))
    return cluster.run_for("10m")


@pytest.mark.parametrize("field", ["name", "uid"])
def test_a_pod_that_is_denied_for_its_name_or_uid_gets_another(field):
    assert len(with_policy(f"!object.metadata.{field}.matches('[2-5]$')").list("Pod")) == 6


@pytest.mark.parametrize("options", [{}, {"control_planes": 3}], ids=["local", "control-planes"])
def test_the_pods_that_a_deleted_policy_has_denied_do_not_count(options):
    allowed, denied = (with_policy(expression, options) for expression in ("true", "false"))
    assert not denied.list("Pod")
    denied.delete("ValidatingAdmissionPolicy", "rule")
    expected, uids = ([pod["metadata"]["uid"] for pod in each.list("Pod")] for each in (allowed, denied.run_for("20m")))
    assert uids == expected


def cron_job(name, **job_spec):
    spec = {"schedule": "* * * * *", "jobTemplate": {"spec": job(1)["spec"] | job_spec}}
    return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}


def test_runs_whose_pods_share_a_truncated_prefix_repeat_no_uid():
    cluster, uids = Cluster(nodes=1), set()
    cluster.apply(cron_job("r" * 52, completionMode="Indexed"), cron_job("other"))
    cluster.run_for("30s")
    for _ in range(25):
        uids |= {pod["metadata"]["uid"] for pod in cluster.run_for("1m").list("Pod")}
    assert len(uids) == 50


def test_the_copies_of_a_forgotten_run_repeat_no_uid():
    cluster, uids = Cluster(nodes=1), set()
    cluster.apply(cron_job("report"))
    metadata = cluster.run_for("90s").list("Job")[0]["metadata"]
    for _ in range(3):
        [pod] = [pod for pod in cluster.list("Pod") if pod["metadata"]["labels"]["job-name"] == metadata["name"]]
        uids.add(pod["metadata"]["uid"])
        cluster.delete("Job", metadata["name"])
        cluster.run_for("20m").apply({**job(1), "metadata": {key: metadata[key] for key in ("name", "annotations")}})
        cluster.run_for("1s")
    assert len(uids) == 3


def test_the_runs_of_a_cron_job_are_forgotten():
    cluster = Cluster(nodes=1)
    cluster.apply(cron_job("report"))
    assert len(cluster.run_for("200m").results().pods) >= 199
    assert len(cluster.kernel.series.counts) == len(cluster.kernel.series.temporary) <= 16


def test_no_uid_is_repeated_after_too_many_names(monkeypatch):
    monkeypatch.setattr("kubesim.kernel.rng.SERIES_MAX", 3)
    cluster, uids = Cluster(nodes=0), set()
    for number in range(40):
        uids.add(create_pod(cluster, name=f"pod-{number % 5}")["uid"])
        cluster.delete("Pod", f"pod-{number % 5}")
    assert len(uids) == 40
    assert len(cluster.kernel.series.counts) <= 3


def dump_of(cluster):
    return [*cluster.list("Node"), *cluster.list("Namespace"), *cluster.list("Pod")]


def test_a_dump_of_a_restored_dump_repeats_no_uid():
    cluster, uids = Cluster(nodes=1).run_until_converged(), set()
    for _ in range(3):
        uids |= {create_pod(cluster, name="web")["uid"], cluster.apply(builders.namespace("team"))[0]["metadata"]["uid"]}
        cluster = Cluster.from_snapshot(dump_of(cluster))
        cluster.delete("Pod", "web")
        cluster.delete("Namespace", "team")
        cluster.run_until_converged()
    assert len(uids) == 6


def test_a_pod_of_one_name_gets_a_new_uid_in_each_of_several_dumps():
    cluster, uids = Cluster(nodes=1).run_until_converged(), set()
    for _ in range(5):
        uids.add(create_pod(cluster, name="web")["uid"])
        cluster = Cluster.from_snapshot(dump_of(cluster))
        cluster.delete("Pod", "web")
        cluster.run_until_converged()
    assert len(uids) == 5


def test_a_dump_of_a_restored_dump_skips_the_generated_names_that_it_has():
    cluster = Cluster(nodes=1).run_until_converged()
    for _ in range(2):
        cluster = Cluster.from_snapshot([*dump_of(cluster), *cluster.list("Job")])
        for _ in range(10):
            cluster.parts.apiserver.call(create("jobs.batch", "default", {**job(1), "metadata": {"generateName": "run-"}}))
    assert len(cluster.list("Job")) == 20


def test_an_unrelated_object_in_a_dump_changes_no_pod():
    def pods(*others):
        cluster = Cluster.from_snapshot([*dump_of(Cluster(nodes=6).run_until_converged()), *others])
        cluster.apply(job(4, run_for="exponential(10m)"))
        return list(cluster.run_until_converged("1d").results().pods)

    assert pods(builders.namespace("unrelated")) == pods()


@pytest.mark.parametrize("new_options", [{}, {"seed": 7}], ids=["same-seed", "other-seed"])
@pytest.mark.parametrize(
    ("options", "settings", "saved_after"),
    [
        ({}, {"run_for": "exponential(1h)", "exit_code": "choice(50%: 0, 50%: 3)"}, "1h"),
        ({}, {}, "7s"),
        ({"model": OwnRunTimes()}, {}, "1h"),
        ({"control_planes": 3}, {"run_for": "uniform(10m, 60m)"}, "45m"),
    ],
    ids=["distribution", "default", "model", "control-planes"],
)
def test_a_loaded_container_ends_as_the_original_does(options, settings, saved_after, new_options, tmp_path):
    cluster = with_job(20, options, **settings).run_for(saved_after)
    names = running(cluster)
    cluster.save(tmp_path / "first.json")
    code = {name: value for name, value in options.items() if name == "model"}
    Cluster.load(tmp_path / "first.json", **code, **new_options).save(tmp_path / "second.json")
    loaded = Cluster.load(tmp_path / "second.json", **code)
    assert len(names) > 3
    assert ends(loaded.run_for("12h"), names) == ends(cluster.run_for("12h"), names)


class FixedRunTime(DefaultModel):
    def __init__(self, minutes):
        super().__init__()
        self.minutes = minutes

    def run(self, stream, behaviour, container, restarts, stays):
        return self.minutes * MINUTE, 0


@pytest.mark.parametrize(
    "model",
    [FixedRunTime(90), DefaultModel(latencies=Latencies(work_run_ns=(80 * MINUTE, 90 * MINUTE)))],
    ids=["attribute", "class"],
)
def test_another_model_decides_the_exits_of_loaded_containers(model, tmp_path):
    with_job(2, {"model": FixedRunTime(10)}).run_for("1m").save(tmp_path / "saved.json")
    loaded = Cluster.load(tmp_path / "saved.json", model=model)
    assert len(running(loaded.run_for("1h"))) == 2
    assert not running(loaded.run_for("1h"))


@dataclass
class Minutes:
    most: int


class ListedRunTime(DefaultModel):
    def __init__(self, table, read):
        super().__init__()
        self.table, self.read = table, read
        self.cycle = [self]
        self.cycle.append(self.cycle)

    def run(self, stream, behaviour, container, restarts, stays):
        return int(self.read(self.table)) * MINUTE - stream.below(MINUTE), 0


@pytest.mark.parametrize(
    ("table_of", "read"),
    [
        (lambda minutes: [minutes], max),
        (lambda minutes: {minutes}, max),
        (lambda minutes: np.array([minutes]), max),
        (lambda minutes: {("default", "work"): [minutes]}, lambda table: table["default", "work"][0]),
        (Minutes, lambda table: table.most),
    ],
    ids=["list", "set", "array", "dict", "dataclass"],
)
def test_the_content_of_a_models_table_decides_whether_saved_exits_hold(table_of, read, tmp_path):
    cluster = with_job(2, {"model": ListedRunTime(table_of(10), read)}).run_for("1m")
    cluster.save(tmp_path / "saved.json")
    same, other = (Cluster.load(tmp_path / "saved.json", model=ListedRunTime(table_of(minutes), read), seed=7) for minutes in (10, 90))
    names = running(cluster)
    assert ends(same.run_for("1h"), names) == ends(cluster.run_for("1h"), names)
    assert len(running(other.run_for("1h"))) == 2


def test_the_values_of_a_behavior_go_on_under_another_seed(tmp_path):
    spec = {"selector": {"matchLabels": {"job-name": "work"}}, "runFor": "uniform(2h, 9h)", "readyAfter": "uniform(1m, 2h)"}
    cluster = Cluster(nodes=2)
    cluster.apply({"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": "slow"}, "spec": spec}, job(12))
    cluster.run_for("1m").save(tmp_path / "saved.json")
    names, loaded = running(cluster), Cluster.load(tmp_path / "saved.json", seed=7)
    ready, loaded_ready = (
        [pod["status"]["containerStatuses"][0]["ready"] for pod in each.run_for("1h").list("Pod")] for each in (cluster, loaded)
    )
    assert loaded_ready == ready
    assert ends(loaded.run_for("9h"), names) == ends(cluster.run_for("9h"), names)


@pytest.mark.parametrize("options", [{}, {"model": OwnRunTimes()}], ids=["distribution", "model"])
def test_a_file_without_exits_draws_run_times_that_have_not_passed(options, tmp_path):
    cluster, path = with_job(30, options, run_for=LONG_TAIL).run_for("1h"), tmp_path / "saved.json"
    cluster.save(path)
    saved = json.loads(path.read_text())
    del saved["kubesim"]["draws"]
    path.write_text(json.dumps(saved))
    assert len(running(cluster)) > 5
    assert running(Cluster.load(path, **options).run_for("3h")) == running(cluster)


@pytest.mark.parametrize("damage", [[], {"seed_offset": -1}, {"counts": {"a": "b"}}, {"pods": {"a": {"exits": {"main": [0]}}}}])
def test_damaged_draws_are_refused(damage, tmp_path):
    path = tmp_path / "saved.json"
    Cluster(nodes=1).save(path)
    saved = json.loads(path.read_text())
    saved["kubesim"]["draws"] = damage and saved["kubesim"]["draws"] | damage
    path.write_text(json.dumps(saved))
    with pytest.raises(SnapshotError, match="draws is damaged"):
        Cluster.load(path)


@pytest.mark.parametrize("is_loaded", [False, True])
def test_an_edit_of_the_exit_code_keeps_the_run_time(is_loaded, tmp_path):
    cluster = with_job(12, run_for="exponential(1h)").run_for("30m")
    names, edited = running(cluster), cluster.fork()
    annotate(edited, names, exit_code="choice(50%: 3, 50%: 3)")
    if is_loaded:  # before the kubelets have seen the edit
        edited.save(tmp_path / "saved.json")
        edited = Cluster.load(tmp_path / "saved.json", seed=7)
    assert ends(edited.run_for("12h"), names) == [(time, 3) for time, _ in ends(cluster.run_for("12h"), names)]


def test_an_edit_of_the_run_time_just_before_saving_takes_effect(tmp_path):
    cluster = with_job(3, run_for="uniform(4h, 5h)").run_for("1h")
    annotate(cluster, running(cluster), run_for="uniform(1m, 2m)")
    cluster.save(tmp_path / "saved.json")
    assert not running(Cluster.load(tmp_path / "saved.json").run_for("5s"))


def test_a_loaded_container_does_not_take_the_exit_of_its_earlier_crashes(tmp_path):
    cluster = Cluster(nodes=1)
    cluster.apply(builders.deployment("web", 1))
    cluster.inject("crash-loop", selector="app=web", at="30s", duration="1m")
    [before] = cluster.run_for("10m").list("Pod")
    cluster.save(tmp_path / "saved.json")
    assert before["status"]["containerStatuses"][0]["restartCount"]
    assert Cluster.load(tmp_path / "saved.json").run_for("10m").list("Pod") == [before]


def test_each_loading_draws_new_failures(tmp_path):
    cluster, first_failures = Cluster(nodes=1), set()
    cluster.inject("random-failures", mtbf="10h", mttr="1m")
    for _ in range(3):
        cluster.run_for("1s").save(tmp_path / "saved.json")
        cluster = Cluster.load(tmp_path / "saved.json")
        failing = Cluster.load(tmp_path / "saved.json")
        failing.run_until(lambda each: not each.parts.kubelets.nodes["node-1"].alive, timeout="30d")
        first_failures.add(round(failing.virtual_seconds))
    assert len(first_failures) == 3
