"""How long a command runs by default: until the cluster is idle, or until only failing retries remain.

Stopping early is safe here but not in ``Cluster``, where a user's webhook, controller or callback may end the failures at any time.
"""

from collections.abc import Callable, Iterable

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import MINUTE, format_duration
from kubesim.observe.waits import Wait
from kubesim.observe.waits.workloads import FAILED_POD, NEXT_RUN, REFUSED_POD

CHECKS_NS = (40 * MINUTE, 60 * MINUTE)  # further apart than the longest back-off, so every attempt is repeated in between
POD_OWNERS = ("daemonsets.apps", "jobs.batch", "replicasets.apps", "replicationcontrollers", "statefulsets.apps")


def converge(cluster: Cluster, timeout_ns: int, progress: Callable[[], object]) -> str:
    """Run the cluster; return why it does not converge, or "" if it does."""
    start_ns, stalled_at = cluster.kernel.now_ns, None
    for span_ns in (*(each for each in CHECKS_NS if each < timeout_ns), timeout_ns):
        try:
            cluster.run_until_converged(Nanoseconds(start_ns + span_ns - cluster.kernel.now_ns), progress)
            return ""
        except NotConverged as error:
            if cluster.kernel.now_ns < start_ns + span_ns:
                return str(error).splitlines()[0]
            cause = _cause(error.waits)
            state = (cluster.metrics.running_count, error.waits) if cause and _only_retries_remain(cluster) else None
        if state is not None and state == stalled_at:
            return f"stopped after {format_duration(span_ns)} of virtual time, because every retry fails{cause}"
        stalled_at = state
    return f"convergence was not reached within {format_duration(timeout_ns)} of virtual time{cause}"


def _cause(waits: Iterable[Wait]) -> str:
    """The first wait that keeps a cluster busy, as the end of a sentence."""
    for wait in waits:
        is_rejected = wait.object.startswith("DaemonSet ") and FAILED_POD in wait.waits_for
        if is_rejected or REFUSED_POD in wait.waits_for or wait.waits_for.startswith(NEXT_RUN):
            return f": {wait}"
    return ""


def _only_retries_remain(cluster: Cluster) -> bool:
    """Whether each timer that prevents convergence is the back-off of a workload, which has one such timer."""
    if "faults" in vars(cluster):  # an injected error may end after a number of attempts
        return False
    owners = (meta.controller_of(pod) for pod in cluster.objects("pods") if pod["status"].get("phase") == "Failed")
    retrying = {owner["uid"] for owner in owners if owner and owner["kind"] == "DaemonSet"}
    for worker in cluster.parts.controllers.workers:
        for obj in cluster.objects(worker.controller.resource) if worker.controller.resource in POD_OWNERS else ():
            metadata = obj["metadata"]
            if worker.queue.retries(meta.key(metadata["namespace"], metadata["name"])) and "activeDeadlineSeconds" not in obj["spec"]:
                retrying.add(metadata["uid"])
    return cluster.kernel.pending_count - cluster.kernel.standing_count == len(retrying)
