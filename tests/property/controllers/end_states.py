"""Checks and compares the states in which the clusters of test_convergence.py end."""

from collections import Counter

from kubesim import Cluster
from kubesim.observe.stalled_rollouts import ANOTHER_SCALING
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.state import VOLATILE_FIELDS, State
from kubesim.testing.exploration.trace import Trace
from kubesim.testing.invariants import broken
from tests.property.controllers.restarts import assert_restarted_kubelets_change_nothing
from tests.resync import resync_cluster

COMPARED = {
    "deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch", "pods", "controllerrevisions.apps",
}  # fmt: skip


def assert_desired_and_idle(cluster: Cluster) -> None:
    """What is desired is there, and nobody writes any more."""
    problems = broken(cluster.objects)
    assert not problems, "\n".join(problems)
    # A Service rightly waits for endpoints once its Deployment is deleted or empty.
    assert all(wait.object.startswith("Service") for wait in cluster.waits()), cluster.waits()
    assert_idle(cluster)


def assert_idle(cluster: Cluster) -> None:
    """Neither an hour nor a restart of the controllers or the kubelets changes anything."""
    before = cluster.metrics.write_count
    cluster.run_for("1h")
    assert cluster.metrics.write_count == before, [str(entry) for entry in cluster.timeline()[-5:]]
    resync_cluster(cluster)
    assert_restarted_kubelets_change_nothing(cluster)


def resume_stalled_rollouts(cluster: Cluster) -> None:
    """Follow the advice of ``waits`` where upstream's controller stalls too."""
    for wait in cluster.waits():
        if wait.waits_for == ANOTHER_SCALING:
            name = wait.object.rpartition("/")[2]
            cluster.scale("Deployment", name, cluster.get("Deployment", name)["spec"]["replicas"] + 1)
            cluster.run_until_converged()


class Outcome:
    """Follows a cluster's workloads from now on, so that two runs can be compared despite their generated names and their times."""

    def __init__(self, cluster):
        self._cluster = cluster
        self._trace = Trace(cluster)
        cluster.apiserver.audit.append(lambda now_ns, *write: self._trace.on_write(*write))

    def differences(self, other):
        return [str(each) for each in compare(self._state(), other._state(), Mode.PLAIN)]

    def creation_counts(self):
        """Return how many objects of each resource and name prefix were ever created."""
        creations = [each for each in self._trace.creations.values() if each.resource in COMPARED]
        return Counter((each.resource, each.obj["metadata"].get("generateName")) for each in creations)

    def _state(self):
        objects = {name: list(self._cluster.objects(name)) for name in (*COMPARED, "services", "nodes")}
        state = State(objects, self._trace, Ignore(VOLATILE_FIELDS))
        state._written_resources = COMPARED  # also what the built-in controllers write
        return state
