"""A kubelet deletes a Pod only once its final status is stored (canBeDeleted in pkg/kubelet/status/status_manager.go)."""

import pytest

from kubesim import Cluster
from kubesim.testing import builders
from tests.property.controllers.other_clients import allow, refuse

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("control_planes", [1, 3])
@pytest.mark.parametrize("absence", [{"kind": "partition"}, {"kind": "crash", "component": "kubelet"}], ids=["partition", "crash"])
def test_a_kubelet_that_reconnects_waits_for_the_status_in_flight(absence, control_planes):
    with Cluster(nodes=1, control_planes=control_planes) as cluster:
        cluster.apply(builders.pod("a"))
        cluster.run_for("30s")
        changes = []
        cluster.watch("Pod", changes.append)
        refuse(cluster, "UPDATE pods/status", refuses_kubelets=True)
        cluster.run_for("5s").delete("Pod", "a")
        cluster.run_for("3s").inject("crash", component="kube-apiserver", duration="40s")
        cluster.run_for("20s").inject(**absence, node="node-1", duration="5s")
        assert cluster.run_for("1m").get("Pod", "a")["status"]["phase"] == "Running"
        allow(cluster)
        cluster.run_for("1m")
    assert changes[-1].type == "DELETED"
    assert changes[-1].object["status"]["phase"] in ("Succeeded", "Failed")
