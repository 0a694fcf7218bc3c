"""The options ``kubernetes_version`` and ``feature_gates`` reach every component, and survive copies."""

import json

import pytest

from kubesim import Cluster, Results, SchedulingEngine
from kubesim.api.release import Release, configure_release
from kubesim.cli.main import main


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("1.36", "v1.36.2"),
        ("v1.34.1-eks-3abbec1", "v1.34.1"),
        ("v1.35.10+k3s1", "v1.35.10"),
        (" 1.37+", "v1.37.3"),
        ("1.29.4", "v1.34.3"),
        ("1.40", "v1.38.0"),
    ],
)
def test_a_version_is_read_as_providers_write_it(given, expected):
    assert configure_release(given, None).git_version == expected


@pytest.mark.parametrize(
    "options",
    [{"kubernetes_version": each} for each in (1.36, "", "latest", "2.0", "1.3x")]
    + [{"feature_gates": each} for each in (["GenericWorkload"], {"GenericWorkload": "false"}, "GenericWorkload=maybe")],
)
def test_an_invalid_value_is_refused_by_name(options):
    with pytest.raises(ValueError, match=next(iter(options))):
        Cluster(nodes=0, **options)


def test_a_backported_fix_depends_on_the_patch():
    versions = [(34, 12), (35, 9), (35, 10), (36, 5), (36, 6), (37, 0)]
    assert [Release(*each).has("ExactNamespaceSelectors") for each in versions] == [False, False, True, False, True, True]


def test_what_is_not_simulated_is_named():
    with Cluster(nodes=0, kubernetes_version="1.29", feature_gates="MemoryQoS=true,GenericWorkload") as cluster:
        version, gate = map(str, cluster.warnings)
    assert "1.29 runs as 1.34" in version and "MemoryQoS=true" in gate


def test_every_component_and_copy_has_the_release(tmp_path):
    with Cluster(nodes=1, kubernetes_version="1.35.1", feature_gates={"GangScheduling": True}) as cluster, Cluster(nodes=1) as default:
        release, parts = cluster.config.release, cluster.parts
        assert str(release) == "Kubernetes v1.35.1 with GangScheduling=true,GenericWorkload=true"
        assert release == parts.apiserver.release == parts.controllers.release == parts.scheduler.config.release
        assert parts.scheduler.config.enables("GangScheduling")
        assert (parts.controllers.reads_own_writes, default.parts.controllers.reads_own_writes) == (False, True)
        assert cluster.run_for("1s").list("Node")[0]["status"]["nodeInfo"]["kubeletVersion"] == "v1.35.1"
        cluster.save(tmp_path / "saved.json")
        assert cluster.fork().config.release == Cluster.load(tmp_path / "saved.json").config.release == release
        assert Cluster.load(tmp_path / "saved.json", kubernetes_version="1.37").config.release.version == "1.37"


def test_a_copy_of_an_engine_keeps_the_version():
    assert SchedulingEngine(kubernetes_version="1.34").copy().config.release.version == "1.34"


@pytest.mark.slow
def test_commands_take_the_version_and_name_it(capsys, tmp_path):
    assert main(["replay", "--generate", "20", "--kubernetes-version", "1.34", "--output", str(tmp_path / "run"), "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["kubernetes_version"] == Results.load(tmp_path / "run").kubernetes_version == "1.34"
    versions = ["--kubernetes-version", "1.35", "--kubernetes-version", "1.37"]
    assert main(["compare", "--generate", "20", *versions, "--seeds", "1", "--workers", "1", "--json"]) == 0
    assert [run["kubernetes_version"] for run in json.loads(capsys.readouterr().out)["runs"]] == ["1.35", "1.37"]
    assert main(["run", "--pods", "1", "--kubernetes-version", "latest"]) == 2
