"""A new process starts quickly, because it imports only what its work needs."""

import ast
import re
import subprocess
import sys
import typing
from pathlib import Path

import pytest

import kubesim
from kubesim.testing import explore

FOR_ERRORS = {"traceback", "logging"}  # they import much, and a run without errors needs neither
SCRIPT = """
import sys, kubesim
assert kubesim.replay([{"arrival": 0, "duration": 9, "cpu": 1}], nodes=2).mode == "direct"
print(*sys.modules)
"""


@pytest.mark.slow
def test_a_direct_replay_imports_no_cluster():
    modules = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True).stdout.split()
    unwanted = ("api.kinds", "apiserver.server", "cluster.cluster", "controllers", "etcd", "kubelet.kubelets", "snapshot")
    assert [name for name in unwanted if f"kubesim.{name}" in modules] == []

    of_other_replays = (
        "_core.batch.dispatcher", "_core.replay.store", "kubelet.registration", "observe.summary", "scheduler.backlog",
        "studies.replay.batch.assembly", "studies.replay.batch.nodes", "studies.replay.direct.scheduler", "studies.replay.stalled",
        "kubelet.shell.interpreter", "workload.sources", "kernel.network",
    )  # fmt: skip
    assert [name for name in of_other_replays if f"kubesim.{name}" in modules] == []
    assert {*FOR_ERRORS, "shutil", "tempfile", "fractions", "html"}.isdisjoint(modules)


@pytest.mark.slow
def test_the_help_imports_no_command():
    script = "import sys; from kubesim.cli.main import main; main(['--help']); print(*sys.modules)"
    output = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout
    modules = output.splitlines()[-1].split()
    own = {name.removeprefix("kubesim.") for name in modules if name.startswith("kubesim.")}
    assert own == {"_lazy", "cli", "cli.errors", "cli.main", "cli.reporting", "errors", "version"}
    assert FOR_ERRORS.isdisjoint(modules)


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--flow"], ["--nodes", "1000", "--pods", "300"]])
def test_a_plain_run_imports_no_tables_and_only_the_first_half_of_the_build(arguments):
    script = f"import sys; from kubesim.cli.main import main; assert main(['run', *{arguments}]) == 0; print(*sys.modules)"
    modules = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    assert [name for name in ("results", "workload.traces") if f"kubesim.{name}" in modules] == []
    setup = Path(__file__).parents[2].joinpath("setup.py").read_text()
    later_folders = ast.literal_eval(re.search(r"^LATER_FOLDERS = (\{.*?\})", setup, re.MULTILINE)[1])
    assert [name for name in later_folders if f"kubesim._core.{name}" in modules] == []
    assert FOR_ERRORS.isdisjoint(modules)


def test_annotations_resolve_without_those_imports():
    assert "progress" in typing.get_type_hints(kubesim.replay)
    assert "snapshot" in typing.get_type_hints(kubesim.ClusterConfig)
    assert "workers" in typing.get_type_hints(explore)


CLUSTER_SCRIPT = """
import gc, sys
thresholds = gc.get_threshold()
from kubesim import Cluster
assert gc.get_threshold() == thresholds
cluster = Cluster(nodes=2)
cluster.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {"containers": [{"name": "a", "image": "a"}]}})
cluster.run_until_converged()
print(*sys.modules)

from importlib import import_module
from kubesim.api.kinds import KINDS
for kind in KINDS:
    strategy = import_module(f"kubesim.api.kinds.{kind.kind.lower()}").STRATEGY
    assert all(getattr(kind, name) is getattr(strategy, name) for name in strategy.__slots__), kind.kind
"""


@pytest.mark.slow
def test_a_cluster_imports_kinds_and_features_at_their_first_use():
    modules = subprocess.run([sys.executable, "-c", CLUSTER_SCRIPT], capture_output=True, text=True, check=True).stdout.split()
    unwanted = (
        "api.cel", "api.go_template", "api.kinds.ingress", "api.kinds.resourceclaim", "autoscaler", "etcd.raft",
        "etcd.members.replicated", "network.proxy", "report.charts", "report.document", "snapshot.read", "workload.traces.reading",
        "cluster.draining", "cluster.programs.reconciler", "observe.flow", "scheduler.loop.deferred_resizes", "hosting.failures",
        "kernel.network", "observe.summary", "observe.waits.listing",
    )  # fmt: skip
    assert [name for name in unwanted if f"kubesim.{name}" in modules] == []
    assert {*FOR_ERRORS, "urllib.parse"}.isdisjoint(modules)
