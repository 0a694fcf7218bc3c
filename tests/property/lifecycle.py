"""Plays a lifecycle with every check: at each write, whenever the cluster is idle, and after all faults have ended."""

from zlib import crc32

from kubesim.controllers.runner import ControllerManager
from kubesim.controllers.selection import select_controllers
from kubesim.selftest.link import InterceptedLink
from kubesim.testing import ClusterMachine
from kubesim.testing.generate.steps import Step, perform
from kubesim.testing.promises.at_rest import violations
from tests import tally
from tests.resync import resync_cluster

MANAGER = "kube-controller-manager"
VARIANTS = (
    {},
    {"shuffle_ties": True},
    {"watch_latency": "300ms"},
    {"feature_gates": {"MaxUnavailableStatefulSet": True}},
    {"kubernetes_version": "1.37", "shuffle_ties": True},
    {"kubernetes_version": "1.34"},
)


def expose_to_api_faults(cluster):
    """API faults spare the built-in controllers, unless these get another client."""

    def start():
        link = InterceptedLink(cluster.parts.link(MANAGER), cluster.supervisor.faults)
        manager = ControllerManager(cluster.kernel, link, select_controllers("*"), release=cluster.config.release)
        manager.start()
        return manager

    cluster.parts.new_controllers = start
    cluster.heal(cluster.crash(MANAGER))


def assert_kept(cluster, controllers=None):
    problems = list(violations(cluster.objects, controllers))
    assert not problems, "\n".join(problems)


def check_between_steps(cluster):
    """A later event would make up for a lost wake-up. With a CronJob, the cluster is quiet at best."""
    if cluster.converged:
        assert_kept(cluster)
    elif cluster.objects("cronjobs.batch") and not cluster.faults.active():
        writes = cluster.metrics.write_count
        if cluster.run_for("6s").metrics.write_count == writes:
            assert_kept(cluster, ["cronjob-controller"])


def live(steps):
    """The cluster's options follow from the objects, so that hypothesis need draw nothing else, and they stay while it drops steps."""
    seed = crc32(repr(steps[1]).encode())
    machine = ClusterMachine()
    machine.cluster_options = {"seed": seed, "record": False, **VARIANTS[seed % len(VARIANTS)]}
    cluster = machine.cluster
    expose_to_api_faults(cluster)
    writes = 0
    for step in steps:
        cluster.run_for(step.pause)
        if step.pause not in ("0s", "2ms") and (cluster.metrics.write_count > writes or step.pause.endswith("m")):
            writes = cluster.metrics.write_count if cluster.converged else 0
            check_between_steps(cluster)
        perform(cluster, step)
    perform(cluster, Step("0s", "release", ()))
    perform(cluster, Step("0s", "remove", ("ResourceQuota", 0, {})))
    machine.heal()
    assert_kept(cluster)
    tally.record(cluster)
    if cluster.run_for("15m").converged:  # timers in the background, such as a Job's expiry
        cluster.parts.new_controllers = None
        resync_cluster(cluster)
