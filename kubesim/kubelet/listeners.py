"""Where the containers of a Pod listen, for probes and for ``Cluster.connect``.

The simulation runs no application. A container with the setting ``listens`` has exactly those TCP ports. Other ports are inferred:

1. A container listens on the ports that it declares.
2. Declaring ports is optional. So if the *main* container, usually the first, declares none, it listens on all remaining ports.
3. Any other container without ports, such as a log shipper, does not listen. Otherwise it would hide a Service's wrong ``targetPort``.

For a probe, rule 2 applies to the probed container instead, even if it declares ports: programs often serve a health check on an
undeclared port.

The containers of a Pod share its address, so a probe may reach another container, such as a sidecar proxy.

Upstream: pkg/probe, for the messages of failed probes.
"""

from collections.abc import Iterator
from typing import NamedTuple

from kubesim.kernel.time import format_duration
from kubesim.kubelet.facts import LIVENESS, PROBE_NAMES, READINESS, STARTUP, ParsedProbe
from kubesim.kubelet.models.contract import Answer, ContainerBehaviour, PodBehaviour
from kubesim.kubelet.pod_state import NEVER_NS, RUNNING, Container
from kubesim.kubelet.worker.context import PodContext
from kubesim.types import ReadOnlyObject

DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
ALL_ADDRESSES = "0.0.0.0"
NOT_FOUND_MESSAGE = "HTTP probe failed with statuscode: 404"
NOT_HTTP_MESSAGE = "net/http: HTTP/1.x transport connection broken: malformed HTTP response"


class Refusal(NamedTuple):
    """Why a port does not serve a client."""

    cause: str  # a phrase for ``waits`` and ``connect``, such as "nothing listens on port 81"
    until_ns: int | None = None  # the time at which the port opens; None if waiting does not help
    http_error: str = ""  # what an HTTP probe reports if the port accepts the connection; otherwise empty


def has_listen_settings(behaviour: ContainerBehaviour) -> bool:
    """Whether a container has ``listens`` or ``listens-after``. Only then do its probes depend on a port."""
    return bool(behaviour.listens or behaviour.listens_after_ns)


def declared_ports(pod: ReadOnlyObject) -> Iterator[tuple[str, ReadOnlyObject]]:
    """Yield the container's name and the entry of ``ports``, for each port of a Pod's containers and sidecars."""
    for container in _serving_containers(pod):
        for port in container.get("ports") or ():
            yield container["name"], port


def listening_container(pod: ReadOnlyObject, behaviour: PodBehaviour, port: int, protocol: str, probed: str = "") -> str | None:
    """Return the name of the container to which a port of the Pod belongs, or None. That container may not be listening yet.

    If the client is a probe, ``probed`` is the name of that probe's container.
    """
    main = _main_container(pod)
    declaring = [name for name, each in declared_ports(pod) if each["containerPort"] == port and _protocol_of(each) == protocol]
    # A ``listens`` for the whole Pod applies to each of its containers. So the candidates are ordered, with the likeliest owner first.
    candidates = (probed, *declaring, main["name"], *(each["name"] for each in _serving_containers(pod)))
    for name in filter(None, candidates):
        listed = behaviour.of(name).listens if protocol == "TCP" else ()
        if any(each.port == port for each in listed) or (not listed and name in declaring):
            return str(name)
    # No container lists or declares the port, so rule 2 remains. It excludes a Pod on the host network, which shares the node's ports.
    if not probed and (main.get("ports") or pod["spec"].get("hostNetwork")):
        return None
    name = probed or main["name"]
    return None if protocol == "TCP" and behaviour.of(name).listens else name


def start_refusal(worker: PodContext, container: Container, port: int, time_ns: int) -> Refusal | None:
    """Return a refusal if ``listens-after`` still keeps a container's port closed at ``time_ns``, a time in the container's latest run."""
    delay_ns = worker.behaviour.of(container.parsed.name).listens_after_ns
    if delay_ns == NEVER_NS:
        return Refusal(f"port {port} never opens")
    if time_ns < container.started_ns + delay_ns:
        return Refusal(f"port {port} opens only {format_duration(delay_ns)} after the start", container.started_ns + delay_ns)
    return None


def probe_target(worker: PodContext, container: Container, probe: ParsedProbe) -> str | None:
    """Return the name of the container that a container's probe reaches, or None."""
    return listening_container(worker.pod, worker.behaviour, probe.port, "TCP", container.parsed.name)


def probe_failure(worker: PodContext, container: Container, probe: ParsedProbe) -> Answer | None:
    """Return the failed result, with upstream's message, if a probe's port is closed or serves another protocol or path. Else None."""
    refusal = _probe_refusal(worker, container, probe, worker.node.kernel.now_ns)
    if refusal is None:
        return None
    address = f"{probe.action.get('host') or worker.state.ip}:{probe.port}"
    message = refusal.http_error or f"dial tcp {address}: connect: connection refused"
    if probe.handler == "grpc":  # the kubelet's gRPC client retries until the timeout, whatever the cause
        message = f'timeout: failed to connect service "{address}" within {format_duration(probe.timeout_ns)}: context deadline exceeded'
    elif probe.handler == "httpGet" and message != NOT_FOUND_MESSAGE:
        message = f'Get "{probe.action.get("scheme", "HTTP").lower()}://{address}{_path_of(probe)}": {message}'
    return Answer(False, message, refusal.until_ns)


def probe_causes(worker: PodContext) -> Iterator[str]:
    """Yield a phrase for each probe that fails at its port, and so keeps a container from being ready or keeps restarting it.

    A phrase has no address or Pod name, so that ``waits`` can group the replicas of a workload.
    """
    for container in worker.state.containers:
        kinds, time_ns = _suspect_probes(worker, container)
        for probe in filter(None, (container.parsed.probes[kind] for kind in kinds)):
            if refusal := _probe_refusal(worker, container, probe, time_ns):
                yield f'the {PROBE_NAMES[probe.kind].lower()} probe of "{container.parsed.name}" fails: {refusal.cause}'
                if probe.kind == STARTUP:  # the liveness probe runs only after the startup probe has passed
                    break


def _suspect_probes(worker: PodContext, container: Container) -> tuple[tuple[int, ...], int]:
    """Return the kinds of probe that may explain a container's trouble, and the time at which to check them."""
    now_ns = worker.node.kernel.now_ns
    if not container.attempt:
        return (), now_ns
    if container.ready:
        # A run that outlasts the back-off is restarted at once, so a container can be ready nearly always and still be killed in each run.
        probe = container.parsed.probes[LIVENESS]
        if probe is None or container.attempt == 1 or worker.state.terminating:
            return (), now_ns
        earliest_kill_ns = container.started_ns + probe.initial_delay_ns + (probe.failure_threshold - 1) * probe.period_ns
        return (LIVENESS,), max(now_ns, earliest_kill_ns)
    if container.status != RUNNING and container.history:
        return (STARTUP, LIVENESS), container.history.finished_ns  # a readiness probe cannot have stopped the container
    return ((READINESS, LIVENESS) if container.started else (STARTUP,)), now_ns


def _probe_refusal(worker: PodContext, container: Container, probe: ParsedProbe, time_ns: int) -> Refusal | None:
    """Return why a probe's port does not serve it at ``time_ns``. None if it does, or if the probe is not checked, as an exec probe."""
    is_for_other_host = probe.action.get("host") and not worker.state.parsed.host_network
    if not probe.port or is_for_other_host or not has_listen_settings(worker.behaviour.of(container.parsed.name)):
        return None
    name = probe_target(worker, container, probe)
    if name is None:
        return Refusal(f"nothing listens on port {probe.port}")
    listener = worker.container(name)
    if listener is not container and listener.status != RUNNING:
        return Refusal(f'port {probe.port} belongs to "{name}", which is not running')
    return start_refusal(worker, listener, probe.port, time_ns) or _protocol_refusal(worker.behaviour.of(name), probe)


def _protocol_refusal(behaviour: ContainerBehaviour, probe: ParsedProbe) -> Refusal | None:
    """Return a refusal if an open port does not serve a probe's protocol or path."""
    entries = [each for each in behaviour.listens if each.port == probe.port]
    serves_everything = not entries or any(not each.path and not each.is_grpc for each in entries)  # an inferred port, or a bare one
    if probe.handler == "tcpSocket" or serves_everything:
        return None
    if probe.handler == "grpc":
        return None if any(each.is_grpc for each in entries) else Refusal(f"port {probe.port} serves HTTP, not gRPC")
    paths = [each.path for each in entries if each.path]
    if not paths:
        return Refusal(f"port {probe.port} serves gRPC, not HTTP", http_error=NOT_HTTP_MESSAGE)
    path = _path_of(probe).partition("?")[0]
    return None if path in paths else Refusal(f"port {probe.port} serves {', '.join(paths)}, not {path}", http_error=NOT_FOUND_MESSAGE)


def _path_of(probe: ParsedProbe) -> str:
    path: str = probe.action.get("path") or ""
    return f"/{path.removeprefix('/')}"


def forwarded_port(pod: ReadOnlyObject, node_ip: str, host_port: int, protocol: str) -> int | None:
    """Return the container port to which a Pod's ``hostPort`` forwards a connection to ``node_ip:host_port``, or None."""
    for _, declared in declared_ports(pod):
        host_ip = declared.get("hostIP") or ALL_ADDRESSES
        if declared.get("hostPort") == host_port and _protocol_of(declared) == protocol and host_ip in (ALL_ADDRESSES, node_ip):
            return declared["containerPort"]
    return None


def _serving_containers(pod: ReadOnlyObject) -> list[ReadOnlyObject]:
    sidecars = [each for each in pod["spec"].get("initContainers") or () if each.get("restartPolicy") == "Always"]
    return [*pod["spec"]["containers"], *sidecars]


def _main_container(pod: ReadOnlyObject) -> ReadOnlyObject:
    """Return the container that ``kubectl exec`` would choose: the annotated one, or else the first."""
    containers = pod["spec"]["containers"]
    annotations = pod["metadata"].get("annotations") or {}
    return next((each for each in containers if each["name"] == annotations.get(DEFAULT_CONTAINER)), containers[0])


def _protocol_of(port: ReadOnlyObject) -> str:
    return port.get("protocol") or "TCP"
