"""Selects the nodes that a fault applies to: by name, or by zone and label selector.

A zone or selector also covers the nodes that join while the fault lasts. ``target`` is the cluster into which the fault is injected,
``kind`` is the name of the fault for warnings, and a ``NodeAgent`` is the simulated kubelet of one node.
"""

from collections.abc import Callable, Iterator
from typing import Any

from kubesim.api.meta import labels_of
from kubesim.api.node_labels import zone_of
from kubesim.api.problems import Problem
from kubesim.faults.contract import Fault, Parameter, Parameters, Target, Undo, nodes, selector, text
from kubesim.kubelet.node_agent import NodeAgent
from kubesim.types import Object

POWER_FAULTS = ("fail-node", "shutdown-node")


def _read_zone(value: Any, target: Target) -> str:
    """Validate the ``zone`` parameter. The zone must have a node, or the cloud provider must offer nodes in it."""
    provider = target.provider()
    known_zones = {zone_of(target.stored("nodes", agent.node)) for agent in target.kubelets.nodes.values()}
    known_zones |= {zone for _, zone, _ in provider.offering_keys()} if provider else set()
    if text(value, target) not in known_zones:
        zones = ", ".join(sorted(known_zones - {""}))
        raise ValueError(f"there is no such zone; expected {f'one of {zones}' if zones else 'a cluster with zones'}")
    return str(value)


# The parameters with which a fault selects its nodes.
NODE_SET_PARAMETERS = (Parameter("node", nodes), Parameter("nodes", nodes), Parameter("zone", _read_zone), Parameter("selector", selector))


def check_node_set(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    """Yield (parameter name, message) if a fault selects no nodes, or selects them in conflicting ways."""
    given = [each.name for each in NODE_SET_PARAMETERS if parameters[each.name] is not None]
    if not given:
        yield "node", "missing; expected node, zone or selector"
    elif len(given) > 1 and given != ["zone", "selector"]:
        yield given[1], f"cannot be combined with {given[0]}"


def named_nodes(parameters: Parameters) -> list[str]:
    """The nodes that a fault names; ``node`` and ``nodes`` are synonyms."""
    names = parameters["node"] or parameters["nodes"] or ()
    return list(names if len(names) < 2 else dict.fromkeys(names))


def nodes_switched_off(fault: Fault) -> list[str]:
    """The nodes that a power fault names. Any other fault has none."""
    return named_nodes(fault.parameters) if fault.kind.name in POWER_FAULTS else []


def apply_to_nodes(kind: str, target: Target, parameters: Parameters, apply: Callable[[NodeAgent], Undo]) -> Undo:
    """Call ``apply`` for each node that a fault selects, and return a function that undoes all these calls.

    Warns if a named node is gone, or if the zone or selector matches no node.
    """
    kubelets, names = target.kubelets, named_nodes(parameters)
    undos = [apply(agent) for agent in existing_agents(kind, target, names)]

    def apply_if_selected(agent: NodeAgent) -> None:
        if _is_selected(target.stored("nodes", agent.node), parameters):
            undos.append(apply(agent))

    def end() -> None:
        if not names:
            kubelets.on_added.remove(apply_if_selected)
        for each in undos:
            each()

    if not names:
        for agent in list(kubelets.nodes.values()):
            apply_if_selected(agent)
        kubelets.on_added.append(apply_if_selected)
        if not undos:
            target.warn(Problem(kind, "when it began, its zone or selector matched no node"))
    return end


def existing_agents(kind: str, target: Target, names: list[str]) -> list[NodeAgent]:
    """The agents of these nodes, with a warning for each that has been removed."""
    agents = target.kubelets.nodes
    for name in names:
        if name not in agents:
            target.warn(Problem(kind, f"had no effect on {name}, which had been removed when it began"))
    return [agents[name] for name in names if name in agents]


def _is_selected(node: Object, parameters: Parameters) -> bool:
    in_zone = parameters["zone"] is None or parameters["zone"] == zone_of(node)
    return in_zone and (parameters["selector"] is None or parameters["selector"].matches(labels_of(node)))
