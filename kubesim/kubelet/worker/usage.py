"""The resource usage of a Pod's running containers, and the memory limits that bound it.

A container's usage is a known function of time (a ``Curve``), so the moment at which it exceeds a limit is computed, and gets one timer for
the whole Pod. A container's limit bounds its own usage, and a Pod-level limit the sum. Only applied limits count, and not those of a resize
that is under way.

``worker`` is the kubelet's context for one Pod, and ``node.monitor`` tracks the usage of all containers of the node.

Upstream: pkg/kubelet/kuberuntime/kuberuntime_manager.go (validateMemoryResizeAction), cm/helpers_linux.go (ResourceConfigForPod).
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from kubesim.api.curve import NEVER_NS, Curve, first_at_least
from kubesim.api.quantity import value
from kubesim.api.resizes import WHOLE_POD, ResourcesByName, amount_in, resources_by_name
from kubesim.kubelet.eviction.usage import MEMORY
from kubesim.kubelet.pod_state import RUNNING, Container
from kubesim.kubelet.worker.context import PodContext

NO_USAGE = Curve(((0, 0),))


def usage_curves(worker: PodContext, container: str) -> Mapping[str, Curve]:
    """Return a container's usage of each resource as a function of the time since its start.

    These are the curves of its behaviour, plus the memory that a simulated load adds (``worker.traffic_memory_bytes``).
    """
    curves = worker.behaviour.of(container).usage
    traffic_memory_bytes = worker.traffic_memory_bytes(container)
    if not traffic_memory_bytes:
        return curves
    base_curve = curves.get(MEMORY, NO_USAGE)
    raised_points = tuple((time_ns, amount + traffic_memory_bytes) for time_ns, amount in base_curve.points)
    return {**curves, MEMORY: base_curve._replace(points=raised_points)}


def track_usage(worker: PodContext, container: Container) -> None:
    """Register a running container's usage curves with the node, in place of any earlier ones."""
    node, parsed = worker.node, container.parsed
    if node.monitor is not None:
        node.monitor.end(worker, parsed.index)
    curves = {name: curve for name, curve in usage_curves(worker, parsed.name).items() if name != "cpu"}
    volumes = worker.behaviour.of(parsed.name).volumes
    if curves or volumes:
        node.ensure_monitor().begin(worker, parsed.index, container.started_ns, curves, volumes)


class _Member(NamedTuple):
    """A running container, and its memory usage over the time since its start."""

    container: Container
    curve: Curve

    def used_bytes(self, time_ns: int) -> int:
        return self.curve.at(max(time_ns - self.container.started_ns, 0))


class _Cgroup(NamedTuple):
    """The running containers that share a memory limit. ``name`` is that of a container, or ``WHOLE_POD``."""

    name: str
    members: list[_Member]

    def used_bytes(self, time_ns: int) -> int:
        return sum(member.used_bytes(time_ns) for member in self.members)

    def breaks_after(self, time_ns: int) -> list[int]:
        """Return the later times at which the slope of the usage changes."""
        breaks = {container.started_ns + offset_ns for container, curve in self.members for offset_ns, _ in curve.points}
        return sorted(each for each in breaks if each > time_ns)

    def largest(self, time_ns: int) -> Container:
        """Return the container that uses the most memory."""
        return max(self.members, key=lambda member: member.used_bytes(time_ns)).container


def _cgroups(worker: PodContext) -> Iterator[_Cgroup]:
    """Yield the cgroup of each running container that uses memory, and then that of the Pod."""
    members = []
    for container in worker.state.containers:
        name = container.parsed.name
        if container.status == RUNNING and (curve := usage_curves(worker, name).get(MEMORY)):
            member = _Member(container, curve)
            members.append(member)
            yield _Cgroup(name, [member])
    if members:
        yield _Cgroup(WHOLE_POD, members)


def _memory_limit(resources: ResourcesByName, name: str) -> int:
    """Return the limit in bytes that a container or the Pod states, or 0."""
    return value(amount_in(resources, name, "limits", MEMORY) or "0")


def schedule_oom_kill(worker: PodContext) -> None:
    """Set the Pod's timer to the first moment at which a memory limit is exceeded. Call this when the usage or a limit has changed."""
    kernel = worker.node.kernel
    kernel.cancel(worker.oom_timer)
    worker.oom_timer = 0
    first_ns, first_cgroup = NEVER_NS, None
    for cgroup in _cgroups(worker):
        if limit := _memory_limit(worker.state.parsed.applied, cgroup.name):
            time_ns = first_at_least(cgroup.used_bytes, cgroup.breaks_after(kernel.now_ns), kernel.now_ns, limit + 1)
            if time_ns < first_ns:
                first_ns, first_cgroup = time_ns, cgroup
    if first_cgroup is not None:
        victim = first_cgroup.largest(first_ns)
        worker.oom_timer = kernel.at(first_ns, worker.kill_for_memory, victim.parsed.index)


def limit_decrease_error(worker: PodContext) -> str:
    """Return upstream's error if a resize would lower a memory limit to the present usage or below it, and otherwise ""."""
    parsed, now_ns = worker.state.parsed, worker.node.kernel.now_ns
    allocated = resources_by_name(parsed.spec)
    errors = []
    pod_first = sorted(_cgroups(worker), key=lambda each: each.name != WHOLE_POD)
    for cgroup in pod_first:
        old_limit = _cgroup_limit(parsed.applied, cgroup.name)
        new_limit = _cgroup_limit(allocated, cgroup.name)
        used_bytes = cgroup.used_bytes(now_ns)
        is_decrease = new_limit and (not old_limit or new_limit < old_limit)
        if is_decrease and used_bytes >= new_limit:
            owner = "pod" if cgroup.name == WHOLE_POD else f'container "{cgroup.name}"'
            errors.append(f"attempting to set {owner} memory limit ({new_limit}) below current usage ({used_bytes})")
    if not errors:
        return ""
    text = errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]"
    return f"cannot decrease memory limits: {text}"


def _cgroup_limit(resources: ResourcesByName, name: str) -> int:
    """Like ``_memory_limit``, but a Pod without a limit has the sum of its containers' limits, if each has one."""
    limit = _memory_limit(resources, name)
    if limit or name != WHOLE_POD:
        return limit
    limits = [_memory_limit(resources, each) for each in resources if each != WHOLE_POD]
    return sum(limits) if all(limits) else 0


def memory_may_fall(worker: PodContext) -> bool:
    """Whether time alone may lower the memory usage. After its last point, a curve can only grow."""
    return any(cgroup.breaks_after(worker.node.kernel.now_ns) for cgroup in _cgroups(worker))
