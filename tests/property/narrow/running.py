"""Runs a narrow case. It is checked at each write, whenever it is idle, and at its end as a user's example is.

A case has no code of a user, so each failure is a fault of kubesim or of one of its checks.
"""

from kubesim.testing import ClusterMachine, builders
from kubesim.testing.generate.steps import NAMESPACE, Step
from tests import tally
from tests.property.controllers.lifecycle import GRACEFUL, assert_kept, expose_to_api_faults, perform_any
from tests.property.controllers.other_clients import allow
from tests.property.controllers.restarts import assert_restarted_kubelets_change_nothing
from tests.property.controllers.strict import StrictMachine
from tests.resync import resync_cluster


def run_case(case):
    machine = machine_for(case)
    with machine.cluster as cluster:
        perform_any(cluster, Step("0s", "add", (builders.namespace(NAMESPACE),)))
        cluster.run_for("5s")
        for obj in case.objects:
            perform_any(cluster, Step("0s", "add", (obj,)))
        for step in case.steps:
            if step.pause != "0s":
                run_and_check(cluster, step.pause)
            perform_any(cluster, step)
        allow(cluster.run_for("2s"))
        run_and_check(cluster, "8m")  # longer than the toleration of a lost node, and than the wait for its volumes

        # Unlike a lifecycle, a case keeps its finalizers to the end. So it also tests the exemptions that users' machines need.
        machine.heal()
        machine.check_converged()
        tally.record(cluster)
        if cluster.run_for("6m").converged:  # a node's pressure ends five minutes late
            resync_cluster(cluster)
            assert_restarted_kubelets_change_nothing(cluster)


def machine_for(case):
    is_local = case.options["control_planes"] == 1
    machine = StrictMachine() if is_local else ClusterMachine()
    machine.cluster_options = {**case.options, "record": False, "kubelet": GRACEFUL}
    if is_local:
        expose_to_api_faults(machine.cluster)
        if "lost-answer" in repr(case.steps):
            machine.checks.allow_lost_responses()
    return machine


def run_and_check(cluster, duration):
    """Check before the next step, since that or the healing may make up for a lost wake-up."""
    if cluster.run_for(duration).converged:
        assert_kept(cluster)
