"""Correct machines that name their kinds of faults, so that rare ones meet more often, and ``drop-event`` is drawn."""

from hypothesis import strategies as st
from hypothesis.stateful import rule

from kubesim.faults.registry import all_kinds
from kubesim.testing import builders, strategies
from tests.property.controllers.write_checks import CheckedMachine
from tests.property.machines.programs import KopfOperator, Reconciler, SpawnedClient

CLOUD_KINDS = ("stock-out", "spot-interruption")
FURTHER_HOST_KINDS = ("partition-hosts", "partition-members", "slow-etcd-disk", "lossy-links", "drift-clock")
FURTHER_KINDS = (
    "conflict", "too-many-requests", "unavailable", "slow", "lost-request", "stale-read", "drop-event", "cut-watch", "gone",
    "stale-restart", "pause", "cordon-node", "drain-node", "slow-link", "random-failures",
)  # fmt: skip
SPOT_POOL = {"name": "spot", "price": 1, "count": 2, "max": 5, "capacity_type": "spot", "allocatable": {"cpu": 4, "memory": "16Gi"}}


class ClientUnderHostFaults(SpawnedClient):
    control_planes = 3
    fault_kinds = (*FURTHER_HOST_KINDS, "lose-quorum", "crash", "lost-request")


class KopfWithEveryKind(KopfOperator):
    control_planes = 3
    fault_kinds = tuple(kind for kind in all_kinds() if kind not in CLOUD_KINDS)

    def setup(self):
        super().setup()
        self.cluster.apply(builders.deployment("web", 2))
        self.cluster.run_for("5s")


class KopfWithFurtherKinds(KopfOperator):
    fault_kinds = FURTHER_KINDS


class ReconcilerWithFurtherKinds(Reconciler):
    fault_kinds = FURTHER_KINDS


class SpotNodes(CheckedMachine):
    nodes = 1
    cluster_options = {"autoscaler": "cluster-autoscaler", "pools": [SPOT_POOL]}  # noqa: RUF012
    fault_kinds = (*CLOUD_KINDS, "cordon-node", "drain-node", "random-failures", "memory-pressure")

    @rule(objects=strategies.applications() | strategies.deployments(replicas=st.integers(0, 8)))
    def apply(self, objects):
        self.cluster.apply(objects)
