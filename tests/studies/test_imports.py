"""A direct replay starts quickly, because it imports nothing of a cluster."""

import subprocess
import sys
import typing

import kubesim
from kubesim.testing import explore

SCRIPT = """
import sys, kubesim
assert kubesim.replay([{"arrival": 0, "duration": 9, "cpu": 1}], nodes=2).mode == "direct"
print(*sys.modules)
"""


def test_a_direct_replay_imports_no_cluster():
    modules = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=True).stdout.split()
    unwanted = ("api.kinds", "apiserver.server", "cluster.cluster", "controllers", "etcd", "kubelet.kubelets", "snapshot")
    assert [name for name in unwanted if f"kubesim.{name}" in modules] == []


def test_annotations_resolve_without_those_imports():
    assert "progress" in typing.get_type_hints(kubesim.replay)
    assert "snapshot" in typing.get_type_hints(kubesim.ClusterConfig)
    assert "workers" in typing.get_type_hints(explore)
