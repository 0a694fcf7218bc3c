"""The loop behind ``Cluster.run_until_converged``: wait for the control plane, the user's controllers and the kubelets' retries."""

from collections.abc import Callable
from functools import partial

from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.programs.supervisor import Supervisor
from kubesim.cluster.waiting.extender_outage import ExtenderPatience, has_extenders, has_own_error_limit

NODE_RETRIES_MAX = 5  # how many times to wait for a kubelet to retry a refused write to its Node


def run_to_convergence(
    plane: ControlPlane, supervisor: Supervisor, until_ns: int, run_to: Callable[..., object], run_until_idle: Callable[[int], object]
) -> None:
    """Run until the cluster is idle. Then let kubelets retry refused writes to their Nodes a few times, since those may now succeed."""
    await_plane: Callable[[], object] = partial(run_until_idle, until_ns)
    if has_extenders(plane) and not has_own_error_limit(plane):
        await_plane = ExtenderPatience(plane, until_ns, run_until_idle, run_to).run_until_idle
    middle_ns = (plane.kernel.now_ns + until_ns) // 2  # a retry that succeeds later might leave too little time for its effects
    supervisor.run_pending_timers(until_ns, run_to, await_plane)
    for _ in range(NODE_RETRIES_MAX):
        retry_ns = plane.kubelets.node_retry_ns
        if not plane.kernel.now_ns <= retry_ns <= middle_ns:
            return
        run_to(retry_ns)
        supervisor.run_pending_timers(until_ns, run_to, await_plane)
