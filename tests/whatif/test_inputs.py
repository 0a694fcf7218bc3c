"""All five questions start from manifests, with nodes, a dump or neither. ``drain`` and ``outage`` give the hints of ``preflight``."""

import json
import os
import shutil
from itertools import product
from pathlib import Path

import pytest
import yaml

from kubesim import Cluster, ManifestError, Results, whatif
from kubesim.cli.main import main
from kubesim.testing import builders

pytestmark = pytest.mark.slow

DUMP = str(Path(__file__).resolve().parents[2] / "examples/whatif/cluster.json")
POOLS = {"pools": [{"name": "main", "price": 1, "allocatable": {"cpu": 8, "memory": "32Gi"}}]}
SELECTOR = {"matchLabels": {"app": "web"}}
QUESTIONS = ("preflight", "capacity", "drain", "outage", "plan")


def web(replicas, cpu="100m", strategy=None, **pod_fields):
    deployment = builders.deployment("web", replicas)
    spec = deployment["spec"]["template"]["spec"]
    spec["containers"][0]["resources"] = {"requests": {"cpu": cpu}}
    spec.update(pod_fields)
    if strategy:
        deployment["spec"]["strategy"] = strategy
    return deployment


def apart(**term):
    terms = [{"topologyKey": "kubernetes.io/hostname", "labelSelector": SELECTOR, **term}]
    return {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}}


def budget(**limit):
    return {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": {"selector": SELECTOR, **limit}}


def hook(event):
    pod = builders.pod("check", cpu="7")
    pod["metadata"]["annotations"] = {"helm.sh/hook": event}
    return pod


def saved(path, *objects):
    path.write_text("\n---\n".join(map(json.dumps, objects)))
    return str(path)


def ask(question, *sources):
    options = {"pools": POOLS} if question == "plan" else {}
    return getattr(whatif, question)(*sources, **options)


@pytest.mark.parametrize(("question", "nodes"), list(product(QUESTIONS, ("count", "file", "manifests", "dump", "none"))))
def test_each_question_takes_each_form_of_nodes(question, nodes, tmp_path, capsys):
    (tmp_path / "app/deep").mkdir(parents=True)
    monitor = {"apiVersion": "monitoring.coreos.com/v1", "kind": "ServiceMonitor", "metadata": {"name": "web"}, "spec": {}}
    saved(tmp_path / "app/deep/web.json", web(2, **apart()), budget(maxUnavailable=1), monitor, hook("test"))
    (tmp_path / "nodes.csv").write_text("name,cpu,memory\na,4,8Gi\nb,4,8Gi\nc,4,8Gi\n")
    flags = {
        "count": ["--nodes", "3"],
        "file": ["--nodes-file", str(tmp_path / "nodes.csv")],
        "manifests": [saved(tmp_path / "nodes.json", *Cluster(3).config.nodes)],
        "dump": ["--from", DUMP],
        "none": [],
    }[nodes]
    flags += ["--pools", saved(tmp_path / "pools.json", POOLS)] if question == "plan" else []
    status = main([question, str(tmp_path / "app"), "-R", "-n", "new", *flags, "--json"])
    answer = json.loads(capsys.readouterr().out)
    assert status == answer["harmful"]
    assert not [each for each in answer["findings"] if each["subject"].startswith("new/")]
    assert "ServiceMonitor" in str(answer["warnings"])
    assert ("has 10 nodes" in str(answer["warnings"])) == (nodes == "none" and question not in ("preflight", "plan"))
    if question == "capacity":
        assert answer["fits"] == {"dump": 5, "none": 10}.get(nodes, 3)
    if question == "plan":
        assert sum(each["count"] for each in answer["add"]) == (2 if nodes == "none" else 0)


def test_a_node_wins_over_a_file_of_its_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "node-1").mkdir()
    assert whatif.drain(Cluster(2), "node-1").nodes == ["node-1"]
    with pytest.raises(ValueError, match="no node called 'node-9'"):
        whatif.drain(Cluster(2), "node-9")
    with pytest.raises(ValueError, match="no such file"):
        whatif.drain(Cluster(2), "node-1", "typo.yaml")


@pytest.mark.parametrize("question", QUESTIONS)
@pytest.mark.parametrize(
    ("mistake", "expected"),
    [({"kind": "deployment"}, "Deployment"), ({"apiVersion": "app/v1"}, "apps/v1"), ({"apiVersion": "apps.k8s.io/v1"}, "apps/v1")],
)
def test_a_misspelt_kind_is_refused_with_the_right_spelling(question, mistake, expected):
    with pytest.raises(ManifestError, match=f'expected "?{expected}'):
        ask(question, Cluster(2), web(2) | mistake)


@pytest.mark.parametrize(("event", "added"), [("test", 1), ("pre-upgrade", 1), ("pre-install", 1), ("post-upgrade, Post-Install", 2)])
def test_a_plan_counts_only_the_hooks_that_run_beside_the_installed_workloads(event, added):
    answer = ask("plan", web(2, cpu="1"), hook(event))
    assert answer.add[0]["count"] == added
    assert ("check" in str(answer.warnings)) == (added == 1)


@pytest.mark.parametrize("event", ["pre-install", "post-install"])
def test_capacity_copies_a_hook_only_if_it_is_the_only_workload(event):
    answer = whatif.capacity(Cluster(1), web(2, cpu="2"), hook(event))
    assert (answer.fits, answer.unit) == (4, "Pod") and "check is not counted" in str(answer.warnings)
    assert whatif.capacity(Cluster(1), hook(event)).fits == 1


@pytest.mark.parametrize(
    ("api_version", "kind", "expected"),
    [
        ("networking.k8.io/v1", "Ingress", "networking.k8s.io/v1"),
        ("v1", "PDB", 'PodDisruptionBudget in "policy/v1"'),
        ("v1", "ValidatingWebhookConfiguration", "admissionregistration.k8s.io/v1"),
        ("v1", "Job", "batch/v1"),
    ],
)
def test_a_misspelling_is_refused_in_an_object_that_would_be_left_out(api_version, kind, expected):
    with pytest.raises(ManifestError, match=f'expected "?{expected}'):
        whatif.preflight(Cluster(1), hook("pre-install") | {"apiVersion": api_version, "kind": kind})


def test_a_custom_resource_may_have_the_name_of_a_built_in_kind():
    policy = {"apiVersion": "networking.gke.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"}}
    assert list(whatif.preflight(Cluster(1), policy).not_played) == ["default/NetworkPolicy/a"]


@pytest.mark.parametrize("question", ["drain", "outage"])
def test_manifests_alone_mean_each_node_and_no_input_is_an_error(question, capsys):
    answer = ask(question, [web(1), *Cluster(2).config.nodes])
    assert len(answer.scenarios) == 2 and answer.report().title.startswith(f"kubesim {question},")
    assert main([question, "--each", "node"]) == 2
    assert "--from DUMP" in capsys.readouterr().err


def test_a_dump_in_place_of_a_manifest_is_refused():
    with pytest.raises(ValueError, match="give it with --from"):
        whatif.capacity(DUMP, web(1))


def test_a_drain_checks_a_budget_of_a_removed_version():
    answer = whatif.drain(Cluster(1), "node-1", web(1), budget(minAvailable=1) | {"apiVersion": "policy/v1beta1"})
    assert answer.blocked_by == ["default/web"]
    assert (answer.findings[0].kind, answer.findings[0].value) == ("refused", '"policy/v1beta1"')


def test_selectors_that_match_no_pod_are_named():
    typo = {"matchLabels": {"app": "wbe"}}
    (finding,) = whatif.preflight(Cluster(2), web(2, **apart(labelSelector=typo)), budget(maxUnavailable=1, selector=typo)).findings
    assert finding.field == "spec.selector" and "does not select its own Pods" in finding.message


@pytest.mark.parametrize(("cpu", "is_slowed"), [("1", True), ("2", False)])
def test_a_quota_that_only_slows_a_rollout_gets_a_warning(cpu, is_slowed):
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "team"}, "spec": {"hard": {"cpu": cpu}}}
    deployment = web(1, cpu="1", strategy={"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}})
    deployment["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "20s"}
    assert ("ResourceQuota slows" in str(whatif.preflight(Cluster(1), quota, deployment).warnings)) == is_slowed


def test_capacity_shows_what_fits_of_an_incomplete_set():
    answer = whatif.capacity(Cluster(1), web(3, cpu="2"), builders.deployment("db", 1, cpu="3"))
    assert (answer.fits, answer.next_set) == (0, {"default/Deployment/db": 1, "default/Deployment/web": 2})


@pytest.mark.parametrize(("metadata", "fits"), [({}, 0), ({"name": "exported"}, 1)])
def test_a_group_of_nodes_may_be_down(metadata, fits):
    template = {"metadata": metadata, "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    assert whatif.capacity(Cluster([{"count": 1, "template": template}]), web(1, cpu="8")).fits == fits


def test_run_leaves_out_the_same_hooks_and_apply_does_not(tmp_path, capsys):
    path = saved(tmp_path / "rendered.json", web(1), hook("test"))
    assert main(["run", path, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["pods"]["count"] == 1
    assert len(Cluster(1).apply(path)) == 2


HOST_PORT = {"containers": [{"name": "main", "image": "web:1", "ports": [{"containerPort": 80, "hostPort": 80}]}]}


@pytest.mark.parametrize(
    ("deployment", "needed"),
    [
        (web(3, **apart()), 4),
        (web(1, **HOST_PORT), 2),
        (web(5, strategy={"rollingUpdate": {"maxUnavailable": 0}}, **apart()), 6),
        (web(4, **apart()), None),  # a quarter may be unavailable
        (web(3, strategy={"type": "Recreate"}, **apart()), None),
        (web(3, **apart(matchLabelKeys=["pod-template-hash"])), None),
        (web(3), None),
    ],
)
def test_the_nodes_that_a_rollout_needs_are_those_on_which_it_ends(deployment, needed):
    def is_stuck(nodes):
        return any(each.kind == "rollout" for each in whatif.preflight(Cluster(nodes), deployment).findings)

    answer = whatif.preflight(deployment)
    assert answer.nodes_needed.get("default/Deployment/web") == needed
    assert is_stuck(deployment["spec"]["replicas"]) == bool(needed)
    if needed:
        assert not is_stuck(needed)
        assert f"needs at least {needed} nodes" in answer.warnings[0] and f"{needed} for default/Deployment/web" in str(answer)


def test_a_drain_gives_the_hint_of_preflight_and_the_changed_manifest_passes():
    cluster = Cluster(3)
    cluster.apply(web(2, **apart()), budget(minAvailable=2))
    node = cluster.run_until_converged().list("Pod")[0]["spec"]["nodeName"]
    (advice,) = whatif.drain(cluster, node).advice
    expected = whatif.preflight(cluster).findings[0]
    assert (advice.id, advice.field, advice.hint, advice.value) == (expected.id, "spec.minAvailable", expected.hint, "2")
    mended = whatif.drain(cluster, node, budget(minAvailable=1))
    assert (mended.harmful, mended.advice) == (False, [])


def test_an_outage_advises_spreading_where_a_budget_would_not_help():
    cluster = Cluster(3, zones=3)
    pinned = web(2, nodeSelector={"kubernetes.io/hostname": "node-1"})
    assert whatif.outage(cluster, "node-1", pinned).advice[0].field == "spec.template.spec.nodeSelector"
    cluster.cordon("node-2")
    cluster.cordon("node-3")
    cluster.apply(web(2))
    cluster.run_until_converged().uncordon("node-2")
    assert whatif.outage(cluster, "node-1").advice[0].field == "spec.template.spec.topologySpreadConstraints"
    spread = [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": SELECTOR}]
    assert not whatif.outage(Cluster(3), web(2, topologySpreadConstraints=spread)).harmful


@pytest.mark.parametrize("question", ["drain", "outage"])
def test_manifests_that_never_run_do_not_look_safe(question):
    answer = ask(question, Cluster(2), web(1, cpu="99"))
    assert answer.harmful and "the installation fails for default/Deployment/web" in str(answer)


def test_a_report_names_its_input_and_the_present_value(tmp_path):
    path = saved(tmp_path / "app.json", web(2), budget(minAvailable="100%"))
    answer = whatif.preflight(Cluster(3), path)
    assert answer.report().title.endswith(f"Input: {path}; 3 nodes")
    assert ("Now", '"100%"') in answer.sections()[0].rows
    assert path not in json.dumps(answer.as_dict())


def test_a_storage_class_is_taken_to_exist_without_a_dump():
    spec = {"storageClassName": "gp3", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    answer = whatif.drain(Cluster(2), claim, web(1, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]))
    assert {each.kind for each in answer.findings} == {"down"}  # the only replica moves
    assert "StorageClass gp3" in str(answer.warnings)


@pytest.mark.parametrize("command", [["run", "-n", "shop"], ["capacity", "-n", "shop"], ["compare", "--seeds", "1", "--workers", "1"]])
def test_helm_is_told_the_version_and_the_kinds_of_the_cluster(command, tmp_path, monkeypatch):
    """The script stands in for helm, and records its arguments."""
    (tmp_path / "helm").write_text(
        f'#!/bin/sh\necho "$@" > "{tmp_path}/arguments"\ncat "{saved(tmp_path / "web.json", web(1, cpu="4"))}"\n'
    )
    (tmp_path / "helm").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    (tmp_path / "Chart.yaml").write_text("name: web")
    variants = ["--nodes", "2"] if command[0] == "compare" else []
    assert main([*command, str(tmp_path), "--kubernetes-version", "1.34", "--nodes", "1", *variants]) == 0
    arguments = (tmp_path / "arguments").read_text()
    assert "--kube-version=v1.34." in arguments and ("--namespace=shop" in arguments) == ("-n" in command)
    assert {f"--api-versions={each}" for each in ("policy/v1", "autoscaling/v1/HorizontalPodAutoscaler")} <= set(arguments.split())


@pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")
def test_a_real_chart_sees_the_custom_resources_of_the_cluster(tmp_path):
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("{apiVersion: v2, name: a, version: 1.0.0}")
    data = '{has: "{{ .Capabilities.APIVersions.Has "example.com/v1/Issuer" }}", minor: "{{ .Capabilities.KubeVersion.Minor }}"}'
    (tmp_path / "templates/map.yaml").write_text(f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: seen}}\ndata: {data}")
    cluster = Cluster(0, kubernetes_version="1.35")
    assert cluster.apply(tmp_path)[0]["data"] == {"has": "false", "minor": "35"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.com", "scope": "Cluster", "names": {"kind": "Issuer", "plural": "issuers"}, "versions": [version]}
    metadata = {"name": "issuers.example.com"}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": metadata, "spec": spec}
    cluster.apply(definition)
    assert cluster.apply(tmp_path)[0]["data"]["has"] == "true"
    for folder, expected in [("templates", "false"), ("crds", "true")]:  # only crds/ is installed before the chart is rendered
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / "issuers.yaml").write_text(yaml.safe_dump(definition))
        cluster = Cluster(0)
        cluster.apply(tmp_path)
        assert cluster.get("ConfigMap", "seen")["data"]["has"] == expected


@pytest.mark.parametrize(("others", "is_run"), [((), True), ((web(1),), False)])
def test_a_test_hook_runs_only_if_it_is_the_whole_input(others, is_run, tmp_path):
    main(["run", saved(tmp_path / "test.yaml", hook("test"), *others), "--output", str(tmp_path / "results")])
    assert ("check" in Results.load(tmp_path / "results").pods["name"]) == is_run
