"""A refused round of a StatefulSet's slow start ends its sync."""

from kubesim import Cluster
from kubesim.controllers import statefulset
from kubesim.testing import builders


def test_a_terminating_namespace_is_not_asked_for_every_missing_pod(monkeypatch):
    cluster, workload = Cluster(3), builders.deployment("db", 32) | {"kind": "StatefulSet"}
    workload["metadata"]["namespace"] = "shop"
    workload["spec"]["podManagementPolicy"] = "Parallel"
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}, workload)
    cluster.run_until_converged()
    built, new_pod = [], statefulset.new_pod
    monkeypatch.setattr(statefulset, "new_pod", lambda *arguments: built.append(arguments) or new_pod(*arguments))
    cluster.delete("Namespace", "shop")
    assert not cluster.run_until_converged().list("StatefulSet", "shop")
    assert 0 < len(built) < 2 * 32
