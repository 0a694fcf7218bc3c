"""After a program's crash, only the Leases that it has renewed are released."""

import pytest

from kubesim import Cluster
from kubesim.server.programs.leases import HeldLeases


@pytest.mark.parametrize(
    ("writes", "holder"),
    [([("a", 1), ("a", 2)], ""), ([("db-0", 1)], "db-0"), ([("db-0", 1), ("db-1", 2)], "db-1"), ([("a", 1), ("a", 2), ("b", 3)], "b")],
)
def test_only_a_renewed_lease_is_released(writes, holder):
    cluster = Cluster(nodes=0)
    leases = HeldLeases(cluster.parts)
    for identity, second in writes:
        spec = {"holderIdentity": identity, "renewTime": f"2026-01-01T00:00:0{second}.000000Z"}
        cluster.apply({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "lock"}, "spec": spec})
        leases.on_write(cluster.get("Lease", "lock"))
    leases.release()
    assert cluster.run_for("1s").get("Lease", "lock")["spec"].get("holderIdentity", "") == holder
