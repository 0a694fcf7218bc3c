"""Runs the final checks, which hold once the controllers have finished their work. ``exemptions.py`` says when one does not apply.

A final check is an invariant of a built-in controller, such as "a ReplicaSet has as many Pods as it wants". A *prompt* one holds even
while the controller still waits for a timer.

The objects come from a ``Lister``, a function from a resource's name to its objects. That is usually the method ``cluster.objects``,
but may be a function of the user, without any cluster behind it.
"""

from collections.abc import Iterator
from functools import partial

from kubesim.cluster.cluster import Cluster
from kubesim.kernel.time import SECOND
from kubesim.testing.convergence import has_schedule
from kubesim.testing.invariants.contract import FINAL_CHECKS, Check
from kubesim.testing.invariants.controllers.certificates import signer
from kubesim.testing.invariants.exemptions import is_exempt
from kubesim.testing.invariants.past_writes import PastWrites
from kubesim.testing.invariants.state import Lister, State, Unknown, listed_or_empty
from kubesim.testing.invariants.terms import describe
from kubesim.types import Object

# Not every cluster runs these, so they are checked only if the cluster is known.
OPTIONAL_CONTROLLERS = (
    "ttl-controller", "service-cidr-controller", "validatingadmissionpolicy-status-controller", "service-lb-controller", signer.controller,
)  # fmt: skip


def cluster_of(objects: Lister) -> Cluster | None:
    """Return the cluster whose method ``objects`` is. It knows the time, and which controllers run."""
    owner = getattr(objects, "__self__", None)
    return owner if isinstance(owner, Cluster) else None


def is_from_dump(cluster: Cluster) -> bool:
    """Whether a cluster was loaded from a dump. Its controllers did not make those objects, so they are not checked against them."""
    return cluster.config.snapshot is not None


def violations(objects: Lister, has_timers: bool = False) -> Iterator[str]:
    """Yield a message for each violation.

    ``has_timers`` says that the controllers have seen every write, but may still wait for timers. Only the prompt checks run then.
    """
    cluster = cluster_of(objects)
    if cluster is None:
        state = State(partial(_known_objects, objects))
        checks = [check for check in FINAL_CHECKS if check.controller not in OPTIONAL_CONTROLLERS]
    else:
        state = State(cluster.apiserver.peek_all, cluster.kernel.now_ns, cluster.config.release)
        # A cluster with an active CronJob never converges, so the caller may have stopped it at any moment.
        if not has_timers and not cluster.converged and has_schedule(cluster):
            if _has_work_under_way(cluster):
                return
            has_timers = True
        add_history(state, cluster)
        running = set() if is_from_dump(cluster) else set(cluster.parts.controller_names)
        due = [check for check in FINAL_CHECKS if check.is_prompt or not has_timers]
        checks = [check for check in due if check.controller in running]
    for check in checks:
        yield from _run(check, state, cluster)


def _has_work_under_way(cluster: Cluster) -> bool:
    """Whether an event is due so soon that it may be a controller's reaction. The Job controller batches changes for a second."""
    return 0 <= cluster.kernel.next_time() - cluster.kernel.now_ns <= cluster.config.watch_latency_ns + SECOND


def _known_objects(objects: Lister, resource: str) -> list[Object]:
    """List a resource. A caller's own lister may have only some resources, and return nothing for the others. Raises Unknown then."""
    found = listed_or_empty(objects, resource)
    if not found:
        raise Unknown
    return found


def add_history(state: State, cluster: Cluster) -> None:
    """Add what two checks need to know of the past. That is known only if ``PastWrites`` is among the apiserver's observers."""
    followers = [each for each in cluster.apiserver.audit if isinstance(each, PastWrites)]
    if followers:
        state.lost_while_ready = followers[0].lost_while_ready
        state.deserted_owners = followers[0].deserted_owners


def _run(check: Check, state: State, cluster: Cluster | None) -> Iterator[str]:
    """Run a check on each object of its resource, and yield the messages."""
    try:
        table = state.table(check.resource)
    except Unknown:  # the caller's lister lacks this resource
        return
    for obj in table.values():
        problems = check.problems(state, obj)
        # Kubernetes leaves open whether a period includes its last instant, so the check must also fail a nanosecond earlier.
        if problems and check.fails_an_instant_earlier(state, obj) and not is_exempt(check, obj, state, cluster):
            yield from (check.rule(f"{describe(obj)} {each}") for each in problems)
