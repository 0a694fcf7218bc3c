"""Faults of worker nodes: power loss, network partitions, missed heartbeats, and full or slow disks and memory.

Each fault function starts a fault and returns an ``Undo``, the function that ends it. ``target`` is the cluster into which the fault is
injected, and ``stream`` is the fault's seeded random generator. A ``NodeAgent`` is the simulated kubelet of one node. Most faults select
their nodes by name, zone or label selector; those are the ``NODE_SET_PARAMETERS``.
"""

from collections.abc import Callable, Iterator
from functools import partial

from kubesim.faults.contract import Kind, Parameter, Parameters, Target, Undo, duration, factor, node, percent
from kubesim.faults.effects import combine_undos
from kubesim.faults.node_sets import NODE_SET_PARAMETERS, apply_to_nodes, check_node_set, existing_agents
from kubesim.faults.node_states import ABRUPT, GRACEFUL
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import SECOND
from kubesim.kubelet.eviction.usage import DISK, MEMORY
from kubesim.kubelet.node_agent import NodeAgent

NodeFault = Callable[[Target, Parameters, Stream, NodeAgent], Undo]


def _on_each_node(name: str, summary: str, apply: NodeFault, *extra_parameters: Parameter) -> Kind:
    """Return a kind of fault that calls ``apply`` for each selected node. It takes ``NODE_SET_PARAMETERS`` and ``extra_parameters``."""

    def begin(target: Target, parameters: Parameters, stream: Stream) -> Undo:
        return apply_to_nodes(name, target, parameters, partial(apply, target, parameters, stream))

    return Kind(name, summary, begin, (*NODE_SET_PARAMETERS, *extra_parameters), check=check_node_set)


def _power_off(fault_name: str, level: int, target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Power off the selected nodes. ``level`` is ABRUPT or GRACEFUL."""
    power_on = apply_to_nodes(fault_name, target, parameters, partial(target.nodes.power_off, level=level))
    return combine_undos([power_on, *_stop_launches(target, parameters)])


def _stop_launches(target: Target, parameters: Parameters) -> list[Undo]:
    """If the fault hits a whole zone, also keep the cloud provider from launching nodes there."""
    provider = target.provider()
    if provider is None or parameters["zone"] is None or parameters["selector"] is not None:
        return []
    return [provider.exhaust_capacity(pool="", zone=parameters["zone"], capacity_type="")]  # "" matches any


def _partition(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Cut the selected nodes off from the apiserver and all other nodes. They can still reach one another."""
    group: set[str] = set()

    def cut_off(agent: NodeAgent) -> Undo:
        group.add(agent.name)
        return target.nodes.isolate(agent)

    reconnect = apply_to_nodes("partition", target, parameters, cut_off)
    return combine_undos([reconnect, target.links.isolate(group), *_stop_launches(target, parameters)])


class _FlappingNode:
    """Powers a node off and on repeatedly. Each phase lasts for the parameter ``down`` or ``up``, with ±25% jitter."""

    def __init__(self, target: Target, parameters: Parameters, stream: Stream, agent: NodeAgent) -> None:
        self._target, self._parameters, self._stream, self._agent = target, parameters, stream, agent
        self._go_down()

    def _go_down(self) -> None:
        self._power_on = self._target.nodes.power_off(self._agent)
        self._end_phase_later("down", self._come_up)

    def _come_up(self) -> None:
        self._power_on()
        self._end_phase_later("up", self._go_down)

    def _end_phase_later(self, phase: str, function: Callable[[], None]) -> None:
        duration_ns = self._parameters[phase]
        jitter_ns = self._stream.between(-duration_ns // 4, duration_ns // 4)
        self._timer = self._target.kernel.after(duration_ns + jitter_ns, function)

    def end(self) -> None:
        self._target.kernel.cancel(self._timer)
        self._power_on()


def _flap(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    return apply_to_nodes("flap-node", target, parameters, lambda agent: _FlappingNode(target, parameters, stream, agent).end)


def _check_flap(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    yield from check_node_set(target, parameters)
    if not parameters["down"] and not parameters["up"]:
        yield "up", "expected down or up to be longer than 0"


def _lose_lease(target: Target, parameters: Parameters, stream: Stream, agent: NodeAgent) -> Undo:
    return target.nodes.lose_lease(agent)


def _fill(resource: str, target: Target, parameters: Parameters, stream: Stream, agent: NodeAgent) -> Undo:
    """Use up the percentage ``fill`` of a node's disk or memory."""
    return target.nodes.fill(agent, resource, parameters["fill"])


def _slow_disk(target: Target, parameters: Parameters, stream: Stream, agent: NodeAgent) -> Undo:
    return target.nodes.slow_disk(agent, parameters["factor"])


def _slow_link(target: Target, parameters: Parameters, stream: Stream) -> Undo | None:
    """Set the latency between two nodes, or return None if one of them does not exist. Of several faults, the highest latency applies."""
    pair = sorted((parameters["from"], parameters["to"]))
    if len(existing_agents("slow-link", target, pair)) < len(pair):
        return None
    set_latency = partial(target.links.set_latency, *pair)
    restore = partial(set_latency, target.links.latency_ns(*pair))
    # ``set_latency`` is called with the highest latency among the faults on this link, and ``restore`` when the last of them ends.
    return target.effects.hold_level(("slow-link", *pair), parameters["latency"], set_latency, restore)


DISK_FILL = Parameter("fill", percent, 95)
MEMORY_FILL = Parameter("fill", percent, 100)  # the default threshold is 100Mi, which no lower percentage reaches on a large node
PHASES = (Parameter("down", duration, 20 * SECOND), Parameter("up", duration, 30 * SECOND))
LINK = (Parameter("from", node, required=True), Parameter("to", node, required=True), Parameter("latency", duration, required=True))
NodeSetKind = partial(Kind, parameters=NODE_SET_PARAMETERS, check=check_node_set)
FAULTS = (
    NodeSetKind("fail-node", "nodes lose power", partial(_power_off, "fail-node", ABRUPT), draws=False),
    NodeSetKind("shutdown-node", "nodes shut down, gracefully if they are configured so", partial(_power_off, "shutdown-node", GRACEFUL)),
    NodeSetKind("partition", "nodes are cut off from the apiserver and from all other nodes", _partition),
    Kind("flap-node", "nodes go down and up repeatedly", _flap, (*NODE_SET_PARAMETERS, *PHASES), needs_duration=True, check=_check_flap),
    _on_each_node("lose-lease", "the Lease of a node is not renewed", _lose_lease),
    _on_each_node("disk-pressure", "the disk of a node is filled", partial(_fill, DISK), DISK_FILL),
    _on_each_node("memory-pressure", "the memory of a node is taken", partial(_fill, MEMORY), MEMORY_FILL),
    _on_each_node("slow-disk", "sandboxes, pulls and container starts take longer", _slow_disk, Parameter("factor", factor, 10)),
    Kind("slow-link", "packets between two nodes take longer", _slow_link, LINK),
)
