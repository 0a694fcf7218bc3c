"""A Pod's resource requests as the scheduler counts them. The general rules, such as those for init containers, are in ``api.resources``.

Filter plugins use the Pod's real requests. Score plugins use its *non-zero* requests (upstream's NonZeroRequested), in which a container
without a cpu or memory request gets a default.

Upstream computes non-zero requests in two places: for the Pod that is being scored, and for the Pods that are already on a node. The
results differ only with pod-level requests (``spec.resources``). A Pod on a node then gets a default only if that resource is in none of
its own requests, its containers' requests and its overhead. Before 1.38, the Pod that is being scored counts only its containers.

Upstream: pkg/scheduler/framework/types.go (calculateResource), plugins/noderesources/resource_allocation.go.
"""

from typing import NamedTuple

from kubesim._core.scheduler.pods import summed_requests
from kubesim.api.resources import (
    CPU,
    CPU_DEFAULT_MILLICORES,
    MEMORY,
    MEMORY_DEFAULT_BYTES,
    Amounts,
    aggregate_containers,
    amount_of,
    amounts_of,
    is_pod_level,
    own_requests,
    pod_requests,
    pod_scored_requests,
)
from kubesim.types import Object

DEFAULTS = {CPU: CPU_DEFAULT_MILLICORES, MEMORY: MEMORY_DEFAULT_BYTES}


class PodRequests(NamedTuple):
    """A Pod's real requests by resource name, and its non-zero requests as pairs of (cpu millicores, memory bytes)."""

    real: Amounts
    nonzero_used: tuple[int, int]  # what the Pod adds to its node once it is there
    nonzero_scored: tuple[int, int]  # what counts while nodes are scored for the Pod


def is_sidecar(container: Object) -> bool:
    """Whether an init container keeps running."""
    return container.get("restartPolicy") == "Always"


def requests_of(spec: Object, scores_pod_level: bool = False) -> PodRequests:
    """Return the real and the non-zero requests of a Pod spec; O(containers)."""
    if not (spec.get("initContainers") or spec.get("overhead") or spec.get("resources")):
        real, nonzero = summed_requests(spec.get("containers") or (), amount_of, CPU_DEFAULT_MILLICORES, MEMORY_DEFAULT_BYTES)
        return PodRequests(real, nonzero, nonzero)
    scored = pod_scored_requests(spec)
    pod_level = own_requests(spec)
    used = _used_with_pod_level(spec, pod_level) if pod_level else scored
    real = dict(pod_requests(spec))
    if scores_pod_level:
        scored = {**scored, **{name: real.get(name, 0) for name in pod_level}}
    return PodRequests(real, (used.get(CPU, 0), used.get(MEMORY, 0)), (scored.get(CPU, 0), scored.get(MEMORY, 0)))


def _used_with_pod_level(spec: Object, pod_level: Amounts) -> Amounts:
    """Return the non-zero requests that a Pod with the pod-level requests ``pod_level`` adds to its node."""
    requested = pod_requests(spec)
    missing = {name: amount for name, amount in DEFAULTS.items() if name not in requested}
    used = aggregate_containers(spec, lambda container: {**missing, **own_requests(container)})
    used.update({name: amount for name, amount in pod_level.items() if is_pod_level(name)})
    for name, amount in amounts_of(spec.get("overhead")).items():
        used[name] = used.get(name, 0) + amount
    return used
