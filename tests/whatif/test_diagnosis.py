"""``run``, ``explain``, ``capacity`` and the hints give one diagnosis of a pending Pod, and the answers leave out what is healthy."""

import json
import re

import pytest

from kubesim import Cluster, whatif
from kubesim.cli.main import main
from kubesim.cluster.reports.summary_report import summary_report
from kubesim.scheduler.pending import describe
from kubesim.testing.builders import autoscaler, deployment, node, pod
from tests.scheduler.random_clusters import HOST, REQUIRED, ZONE
from tests.snapshot.objects import obj
from tests.whatif.test_inputs import saved
from tests.whatif.test_preflight_jobs import cron_job

pytestmark = pytest.mark.slow

WEB_PODS = {"labelSelector": {"matchLabels": {"app": "web"}}}
MOUNT = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}


def spread(key, **fields):
    return {"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", **WEB_PODS, **fields}]}


def claim(mode="ReadWriteOnce", **fields):
    return obj("v1", "PersistentVolumeClaim", "data", spec={"accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}, **fields})


def volume(**metadata):
    made = obj("v1", "PersistentVolume", "disk")
    made["metadata"] |= metadata
    return made | {"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv"}}}


def storage_class(**fields):
    return obj("storage.k8s.io/v1", "StorageClass", "fast", provisioner="example.com/disk", **fields)


def running(*objects, nodes=2, **options):
    cluster = Cluster(nodes, **options)
    cluster.apply(list(objects))
    return cluster.run_for("1m")


def diagnosis(cluster):
    (causes,) = (wait.causes for wait in cluster.waits() if wait.causes)
    return describe(causes)


@pytest.mark.parametrize("command", [["run"], ["explain", "web"], ["capacity"], ["preflight"], ["drain"]], ids=" ".join)
def test_every_command_gives_the_same_diagnosis(command, tmp_path, capsys):
    manifest = saved(tmp_path / "web.json", deployment(memory="37Gi", pod={"nodeSelector": {"disk": "ssd"}}))
    report = tmp_path / "report.md"
    main([*command, manifest, "--nodes", "2", "--report", str(report)])
    for text in (" ".join(capsys.readouterr().out.split()), report.read_text()):
        assert "for disk=ssd; no node has the label disk." in text
        assert "It requests 37Gi of memory; the most that any node has free is 32Gi." in text


INIT = {"name": "warm", "image": "warm", "resources": {"requests": {"cpu": "9"}}}
ON_MARS = [{"matchLabelExpressions": [{"key": ZONE, "values": ["mars"]}]}]
DB_PODS = {"labelSelector": {"matchLabels": {"app": "db"}}}
BESIDE_BOTH = {"podAffinity": {REQUIRED: [{"topologyKey": HOST, **WEB_PODS}, {"topologyKey": HOST, **DB_PODS}]}}
MASTER = node("master", taints=[{"key": "team", "effect": "NoSchedule"}])
SENTENCES = {
    "a single Pod must match all these terms": [deployment(), deployment("db"), pod("both", affinity=BESIDE_BOTH)],
    "no such Pod is on a node": [deployment("other"), pod("both", affinity=BESIDE_BOTH)],
    "tainted nodes count too": [MASTER, deployment(replicas=4, pod=spread(HOST))],
    'team:NoSchedule, only the key "tean";': [
        MASTER,
        pod(nodeSelector={HOST: "master"}, tolerations=[{"key": "tean", "operator": "Exists"}]),
    ],
    "no node has that resource (available instead: amd.com/gpu)": [
        obj("v1", "Node", "gpu", status={"capacity": {"amd.com/gpu": "1", "example.com/none": "0"}}),
        pod(initContainers=[{**INIT, "resources": {"limits": {"nvidia.com/gpu": "1"}}}]),
    ],
    "9 cpu (9 for the init container warm)": [pod(initContainers=[INIT])],
    "has free is 5 bytes less": [pod(memory=str(32 * 2**30 + 5))],
    "has free is 31.93Gi": [pod("a", nodeName="node-1"), pod("b", nodeName="node-2"), pod(memory="40Gi")],
    "has free is 3, of 8 allocatable": [deployment(replicas=3, cpu="5")],
    "minDomains 3; the nodes form only 2 domains": [deployment(replicas=3, pod=spread(HOST, minDomains=3))],
    "has no such PersistentVolumeClaim": [pod(**MOUNT)],
    "storageClassName fast; there is no such StorageClass": [pod(**MOUNT), claim(storageClassName="fast")],
    f"allowedTopologies for {ZONE}=mars": [
        pod(**MOUNT),
        claim(storageClassName="fast"),
        storage_class(volumeBindingMode="WaitForFirstConsumer", allowedTopologies=ON_MARS),
    ],
    "volumeName disk; there is no such PersistentVolume": [pod(**MOUNT), claim(volumeName="disk")],
    "disk has no storageClassName": [pod(**MOUNT), claim(volumeName="disk"), volume()],
    "the selector app=web; the PersistentVolume disk has the labels app=db": [
        pod(**MOUNT),
        claim(storageClassName="", selector=WEB_PODS["labelSelector"]),
        volume(labels={"app": "db"}),
    ],
    f"disk has the label {ZONE}=mars": [pod(**MOUNT), claim(storageClassName=""), volume(labels={ZONE: "mars"})],
    "ReadWriteOncePod; a Pod of default/Deployment/web uses it": [deployment(replicas=2, pod=MOUNT), claim("ReadWriteOncePod")],
}


@pytest.mark.parametrize("words", SENTENCES)
def test_a_diagnosis_names_both_sides(words):
    assert words in diagnosis(running(*SENTENCES[words], zones=2))


def test_the_taint_of_the_only_node_that_is_large_enough_comes_first():
    nodes = [node("big", cpu="64", taints=[{"key": "team", "value": "a", "effect": "NoSchedule"}]), node("small", cpu="2")]
    assert diagnosis(running(pod(cpu="4", tolerations=[{"key": "team", "value": "b"}]), nodes=nodes)) == (
        "It does not tolerate team=a:NoSchedule, only team=b; the node big has that taint. "
        "Other nodes are not eligible: It requests 4 cpu; the node small has 2 free."
    )


@pytest.mark.parametrize(("key", "is_advised"), [(HOST, True), (ZONE, False)])
def test_ignoring_tainted_nodes_is_advised_only_where_it_helps(key, is_advised):
    cluster = Cluster([node("a"), node("b", taints=[{"key": "team", "effect": "NoSchedule"}])])
    finding = whatif.preflight(cluster, deployment(replicas=2, pod=spread(key))).findings[0]
    assert ("nodeTaintsPolicy" in finding.hint) == is_advised


def test_the_hint_names_the_other_workload_that_has_the_rule():
    loner = deployment("loner", pod={"affinity": {"podAntiAffinity": {REQUIRED: [{"topologyKey": HOST, **WEB_PODS}]}}})
    answer = whatif.preflight(running(loner, nodes=1), deployment(), accept="pending:default/Deployment/web")
    (finding,) = (each for each in answer.findings if each.step == "apply")
    assert finding.object == "default/Deployment/loner"
    assert finding.accepted


@pytest.mark.parametrize(("cpu", "field"), [("4", "rollingUpdate"), ("6", "requests"), ("9", "requests")])
def test_stopping_an_old_pod_first_is_advised_only_if_the_new_one_then_fits(cpu, field):
    cluster = running(deployment(cpu="3"), deployment("other", cpu="3"), nodes=1)
    (finding,) = (each for each in whatif.preflight(cluster, deployment(cpu=cpu)).findings if each.step == "apply")
    assert finding.field.endswith(field)


def test_a_pod_that_has_ended_is_not_called_pending():
    cluster = running(pod("once", restartPolicy="Never"), nodes=1).run_for("1h")
    assert cluster.explanation("once").report().answer.startswith("Pod default/once has Succeeded on node-1.")


def test_a_table_shows_a_present_value_without_json():
    (finding,) = whatif.preflight(Cluster(1), deployment(cpu="9")).findings
    assert ("Now", "cpu: 9, memory: 64Mi") in finding.rows()
    assert json.loads(finding.value) == {"cpu": "9", "memory": "64Mi"}


@pytest.mark.parametrize(("target", "verdict"), [("web", "good"), ("absent", "bad")])
def test_only_a_broken_autoscaler_is_listed_and_no_idle_cron_job(target, verdict):
    report = summary_report(running(deployment(), autoscaler(target), cron_job("0 3 * * *")).summary())
    assert report.verdict == verdict
    assert ("HorizontalPodAutoscaler" in str(report)) == (verdict == "bad")
    assert "CronJob" not in str(report)


def test_the_notices_about_scripts_are_one_warning(tmp_path, capsys):
    pods = [pod(name, containers=[{"name": "main", "image": "a", "command": ["sh", "-c", f"{name} && serve"]}]) for name in ("aa", "bb")]
    main(["run", saved(tmp_path / "pods.json", *pods), "--nodes", "1", "--json"])
    out, err = capsys.readouterr()
    (line,) = err.splitlines()
    assert "2 scripts are not followed" in line
    (warning,) = json.loads(out)["warnings"]
    assert sorted(re.findall("`(..)`", warning)) == ["aa", "bb"]


def test_only_pods_without_a_node_are_red(tmp_path):
    manifest = saved(tmp_path / "pods.json", *(pod(f"p{index}") for index in range(12)), pod("large", cpu="9"))
    main(["run", manifest, "--nodes", "2", "--report", str(tmp_path / "run.html")])
    chips = re.findall(r'--hue: (\d+)">([^<]+)', (tmp_path / "run.html").read_text())
    assert [name for hue, name in chips if not 50 < int(hue) < 280] == ["large"]


def test_replicas_beyond_the_limit_on_diagnoses_stay_in_one_wait(monkeypatch):
    monkeypatch.setattr("kubesim.observe.waits.obstacles.DIAGNOSES_MAX", 2)
    scratch = {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {"spec": claim()["spec"]}}}
    cluster = running(deployment(replicas=5, cpu="9", pod={"volumes": [scratch]}))
    assert [wait.count for wait in cluster.waits() if wait.causes] == [5]


def test_each_remedy_directly_follows_its_cause():
    cluster = running(MASTER, pod(cpu="9", nodeSelector={"disk": "ssd"}), node("small", cpu="1"), pod("web", cpu="8"), nodes=1)
    for report in (summary_report(cluster.summary()), cluster.explanation("alone").report()):
        assert re.search(r"label disk\.\sChange spec.nodeSelector.*It requests 9 cpu.*Change spec.containers", report.answer, re.DOTALL)
    crowded = running(MASTER, deployment(replicas=3, cpu="5"))
    assert re.search(r"allocatable\. Change .* Other nodes are not eligible", summary_report(crowded.summary()).answer)


def test_only_workloads_with_one_obstacle_share_a_paragraph():
    workloads = [deployment(name, pod={"nodeSelector": {"disk": disk}}) for name, disk in zip("abcd", ["ssd", "hdd"] * 2)]
    pools = [{"name": "main", "price": 1, "allocatable": {"cpu": 4, "memory": "16Gi"}}]
    for report in (summary_report(running(*workloads).summary()), whatif.plan(workloads, pools=pools).report()):
        text = " ".join(str(report).split())
        assert text.count("disk=ssd") == text.count("disk=hdd") == 1
        assert text.count("he same") == 2


@pytest.mark.parametrize("keys", [(ZONE, HOST), (HOST, ZONE)])
@pytest.mark.parametrize("zone", ["a", "b"])
def test_the_advised_node_passes_both_spread_constraints(keys, zone):
    nodes = [node(f"n{number}", labels={ZONE: each}) for number, each in enumerate("aab", 1)]
    replicas = [pod(f"web-{index}", labels={"app": "web"}, nodeName=f"n{number}") for index, number in enumerate("11233")]
    constraints = [each for key in keys for each in spread(key)["topologySpreadConstraints"]]
    cluster = running(*nodes, *replicas, pod("last", labels={"app": "web"}, topologySpreadConstraints=constraints), nodes=0)

    (wait,) = cluster.waits()
    assert {cause.hint for cause in wait.causes} == {f"use ScheduleAnyway, or raise maxSkew, or add a node with {ZONE}=b"}

    cluster.apply(node("new", labels={ZONE: zone}))
    assert cluster.run_for("1m").get("Pod", "last")["spec"].get("nodeName") == ("new" if zone == "b" else None)
