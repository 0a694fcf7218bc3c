"""Run a what-if experiment on a copy of a cluster (``Cluster.branch``), so that the original stays unchanged.

The copy is a forked child process. Code that runs there can therefore keep using its references to the cluster, which now refer to the
copy.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of, name_of, namespace_of
from kubesim.api.problems import Problem
from kubesim.apiserver.server import ApiServer
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.cluster.config import Duration
from kubesim.forking.child_process import Progress, report
from kubesim.kernel.durations import Nanoseconds
from kubesim.report.progress import progress_display
from kubesim.snapshot.owners import DAEMON_SETS
from kubesim.snapshot.pod_mutations import dumped_workloads
from kubesim.snapshot.start_ups import DumpedStartUps
from kubesim.whatif.images import failing_images, inherit_failures

SETTLE_TIMEOUT = "1m"  # how long work in progress may take to finish before an experiment
SHARING_TRIALS_MIN = 20  # with this many copies or more, it pays to fill the cluster's caches before copying it
ENDPOINT_CONTROLLERS = ("endpoints-controller", "endpointslice-controller")
WEBHOOKS = ("mutatingwebhookconfigurations.admissionregistration.k8s.io", "validatingwebhookconfigurations.admissionregistration.k8s.io")


def run_on_copy[Result](
    cluster: Cluster,
    experiment: Callable[[Progress], Result],
    progress: Progress | bool | None,
    autoscales: bool = False,
    settles: bool = True,
) -> Result:
    """Run ``experiment`` on a copy of the cluster, and return its result.

    On the copy, the user's callbacks and scheduled faults are removed, CronJobs are suspended, and work in progress gets a minute to
    finish. A node autoscaler removes no healthy node, and adds nodes only with ``autoscales``. Without ``settles``, the experiment must
    grant that minute itself. New Pods fail on the images on which dumped Pods fail, and dumped Pods that were about to end are removed.
    """

    def prepare_and_run(cluster: Cluster) -> Result:
        cluster.__enter__()  # reopens the copy if the original was already closed
        cluster.callbacks.clear()
        _drop_scheduled_faults(cluster)
        if cluster.autoscaler is not None:
            cluster.autoscaler.adds_nodes = autoscales
            cluster.autoscaler.removes_healthy_nodes = False
            if not autoscales:
                cluster.autoscaler.warn("it is paused for this question, which is about the nodes as they are")
        for cron_job in cluster.objects("cronjobs.batch"):  # their Pods would be mistaken for effects of the experiment
            with suppress(ApiError):  # a CronJob from a dump may be invalid in the simulated version
                cluster.patch("CronJob", name_of(cron_job), {"spec": {"suspend": True}}, namespace_of(cron_job))
        _stop_endpoint_controllers(cluster)
        inherit_failures(cluster, failing_images(cluster))
        _remove_ending_pods(cluster)
        if settles:
            run_until_idle(cluster, SETTLE_TIMEOUT)
        return experiment(report)  # ``report`` sends a line of progress to the parent process

    with progress_display("simulating", progress) as show:
        return cluster.branch(prepare_and_run, progress=show)


def _drop_scheduled_faults(cluster: Cluster) -> None:
    """Drop the faults that have yet to begin, whose effects would be mistaken for the experiment's. Warn of them and of the active ones."""
    if "faults" not in vars(cluster):  # it is created on first use
        return
    for _, has_begun, fault in cluster.faults.remainders():
        consequence = "is active, so the answer includes its effects" if has_begun else "has not begun, and is left out of this question"
        problem = Problem(fault.kind.name, f"the fault {consequence}")
        if problem not in cluster.warnings:
            cluster.warnings.append(problem)
    cluster.faults.cancel_scheduled()


def _remove_ending_pods(cluster: Cluster) -> None:
    """Remove the Pods that the dump shows in their grace period. A loaded dump holds them, and so they would take room for ever."""
    snapshot = cluster.config.snapshot
    if snapshot is None or not snapshot.held:
        return
    for pod in list(filter(snapshot.was_about_to_end, cluster.objects("pods"))):
        with suppress(ApiError):  # an admission policy may refuse
            cluster.delete("Pod", name_of(pod), namespace_of(pod), gracePeriodSeconds=0)


def _stop_endpoint_controllers(cluster: Cluster) -> None:
    """Stop the endpoint controllers, unless the user's controllers or webhooks may read their objects, or the control plane runs on several
    hosts or is down.

    Experiments derive a Service's availability from its Pods, so writing endpoints would only double the run time.
    """
    # A halted link is one whose requests do not reach the apiserver.
    if cluster.parts.hosts is not None or cluster.parts.controllers.link.is_halted:  # type: ignore[attr-defined]
        return
    has_webhooks = any(any(cluster.objects(resource)) for resource in WEBHOOKS)
    if not cluster.supervisor.controllers and not has_webhooks:
        cluster._switch_off_controllers(*ENDPOINT_CONTROLLERS)


class SimulationRunner:
    """Runs the simulations of one analysis, each on a new copy of the cluster, and counts them. ``show`` reports progress."""

    def __init__(self, cluster: Cluster, show: Progress) -> None:
        self._cluster = cluster
        self.show = show
        self.count = 0

    def run[Result](self, what: str, trial: Callable[[], Result]) -> Result:
        """Call ``trial`` on a copy of the cluster, and return its result. ``what`` describes it in the progress line."""
        self.count += 1
        self.show(f"simulation {self.count}: {what}")
        return self._cluster.branch(lambda copy: trial())


def run_each[Result](cluster: Cluster, what: str, names: Sequence[str], trial: Callable[[str], Result], show: Progress) -> list[Result]:
    """Call ``trial(name)`` for each name on a copy of its own, on all CPUs. ``what`` begins the progress line."""

    def run(number: int, copy: Cluster) -> Result:
        report(f"{what} {number + 1:,} of {len(names):,}: {names[number]}")
        return trial(names[number])

    if len(names) >= SHARING_TRIALS_MIN:
        _fill_pod_caches(cluster)
        if isinstance(cluster.apiserver, ApiServer):  # otherwise the control plane runs on several hosts
            _stop_compaction(cluster.apiserver)
            _fill_daemon_set_caches(cluster)
    return cluster.branches([partial(run, number) for number in range(len(names))], progress=show)


def _fill_pod_caches(cluster: Cluster) -> None:
    """Fill, before the cluster is forked, the caches that each copy would otherwise fill at its first change. This only saves time.

    The results of the calls are dropped, since the objects that compute them also cache them.
    """
    for agent in cluster.parts.kubelets.nodes.values():
        _ = agent.workers  # on this first use, the kubelet takes over the dumped Pods of its node
    snapshot = cluster.config.snapshot
    if snapshot and snapshot.kinds is not None:  # a dump, from which new Pods learn their mutations and their start-up times
        for workload in snapshot.derived(dumped_workloads).values():
            workload.mutations_for(workload.typical_pod)
            snapshot.derived(DumpedStartUps).is_unknown(workload.newest)


def _stop_compaction(apiserver: ApiServer) -> None:
    """Stop etcd's compaction, which writes to all records and so would make each forked process copy their memory."""
    apiserver.compactor.timer.cancel()
    apiserver.compactor.is_armed = True  # so that no write starts the timer again


def _fill_daemon_set_caches(cluster: Cluster) -> None:
    """Make the first reconcile of each DaemonSet, which examines every node. Nothing changes, because its actions are dropped."""
    for worker in cluster.parts.controllers.workers:
        if worker.controller.resource == DAEMON_SETS:
            for daemon_set in cluster.objects(DAEMON_SETS):
                worker.controller.reconcile(key_of(daemon_set), worker.manager.caches, cluster.kernel.now_ns)


def run_until_idle(cluster: Cluster, timeout: Duration) -> None:
    """Run until the cluster is idle, or for ``timeout``. An integer is nanoseconds."""
    with suppress(NotConverged):
        cluster.run_until_converged(Nanoseconds(timeout) if isinstance(timeout, int) else timeout)
