"""The ``random-failures`` fault, which injects another fault again and again at random times, and repairs it each time.

A unit is what fails together: a node, a zone, the nodes that share a label value, or a component. Units fail independently. The time from a
repair to the next failure is exponentially distributed with the mean ``mtbf``, and a repair takes ``mttr`` on average. A unit is therefore
down for the fraction mttr / (mtbf + mttr) of the time.

The parameter ``of`` is the fault that recurs, and ``each`` chooses the unit. ``Target`` is the cluster that faults act on, a ``Stream`` is
a seeded random generator, and a ``NodeAgent`` is the kubelet of one node.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from kubesim.api.meta import labels_of, name_of
from kubesim.api.node_labels import zone_of
from kubesim.api.problems import Problem
from kubesim.api.reading import checker
from kubesim.api.selectors import parse
from kubesim.faults.contract import Fault, Kind, Parameter, Parameters, Recurrence, Target, Undo, duration, ignoring_target, text
from kubesim.faults.node_sets import NODE_SET_PARAMETERS, apply_to_nodes, check_node_set
from kubesim.faults.registry import all_kinds
from kubesim.faults.scenario import from_value
from kubesim.kernel.loop import PRIORITY_BACKGROUND, PRIORITY_NORMAL
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import DAY, MILLISECOND
from kubesim.kubelet.node_agent import NodeAgent
from kubesim.types import Object

KIND = "random-failures"
NODE, ZONE = "node", "zone"
DELAY_NS_MAX = 100 * 365 * DAY  # a later time would not fit the clock
UNSET_NODE_PARAMETERS = dict.fromkeys(each.name for each in NODE_SET_PARAMETERS)  # the parameters that select nodes, all unset


class _Unit:
    """A node, a group of nodes or a component that fails and is repaired again and again.

    ``fault`` is injected at each failure, and ``parameters`` has "mtbf", "mttr" and "repair". If the unit is one node, ``agent`` is its
    kubelet, and the failures stop once that node has been deleted.
    """

    def __init__(self, target: Target, parameters: Parameters, fault: Fault, stream: Stream, agent: NodeAgent | None) -> None:
        self._target, self._parameters, self._fault, self._stream, self._agent = target, parameters, fault, stream, agent
        self._timer = 0  # the id of the timer for the next failure or repair; 0 if there is none
        self._recurrence = Recurrence(fault.name, parameters["mtbf"], parameters["mttr"], target.kernel.now_ns)
        target.faults.recurrences.append(self._recurrence)
        self._schedule()
        target.kernel.on_reseed.append(self._redraw)

    def _schedule(self) -> None:
        mean_ns = self._parameters["mttr" if self._recurrence.fault_number else "mtbf"]
        delay_ns = mean_ns if self._is_fixed_repair() else min(round(self._stream.exponential(mean_ns)), DELAY_NS_MAX)
        # The cluster does not count as idle while a repair is pending. A pending failure is a background timer, so it can be idle then.
        priority = PRIORITY_NORMAL if self._recurrence.fault_number else PRIORITY_BACKGROUND
        self._timer = self._target.kernel.after(delay_ns, self._fail_or_repair, priority=priority)
        self._recurrence.next_ns = self._target.kernel.now_ns + delay_ns

    def _is_fixed_repair(self) -> bool:
        return bool(self._recurrence.fault_number) and self._parameters["repair"] == "fixed"

    def _redraw(self) -> None:
        """Draw the next time again after a reseed, so that copies of a cluster with different seeds fail at different times.

        This does not bias the result, because the exponential distribution is memoryless.
        """
        if self._timer and not self._is_fixed_repair():
            self._target.kernel.cancel(self._timer)
            self._schedule()

    def _fail_or_repair(self) -> None:
        self._timer = 0
        if self._recurrence.fault_number:
            self._repair()
        elif self._agent is None or self._target.kubelets.nodes.get(self._agent.name) is self._agent:
            self._recurrence.fault_number = self._target.faults.begin(self._fault)
        else:
            return
        self._schedule()

    def _repair(self) -> None:
        self._target.faults.end(self._recurrence.fault_number)
        self._recurrence.fault_number = 0

    def end(self) -> None:
        self._recurrence.end_ns = self._target.kernel.now_ns
        self._target.kernel.on_reseed.remove(self._redraw)
        self._target.kernel.cancel(self._timer)
        self._repair()


def _begin(target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Start the failures of every unit, and return the function that ends them."""
    fault: Fault = parameters["of"] or _read_recurring_fault("fail-node", target)
    if not _is_node_fault(fault.kind):
        return _Unit(target, parameters, fault, stream, agent=None).end
    group_by = parameters["each"] or NODE  # "node", "zone" or a label key
    groups: set[str] = set()  # the zones or label values that have a unit already

    def add_unit(agent: NodeAgent) -> Undo:
        name, selection = _unit_of(target.stored("nodes", agent.node), group_by, parameters)
        if not name:
            target.warn(Problem(KIND, f"nodes without the label {group_by} do not fail"))
        if not name or name in groups:
            return lambda: None
        if group_by != NODE:
            groups.add(name)
        unit_fault = fault._replace(parameters={**fault.parameters, **UNSET_NODE_PARAMETERS, **selection}, name=name)
        unit_stream = target.kernel.rng(f"{stream.name}/{name}")
        return _Unit(target, parameters, unit_fault, unit_stream, agent if group_by == NODE else None).end

    return apply_to_nodes(KIND, target, parameters, add_unit)


def _unit_of(node: Object, group_by: str, parameters: Parameters) -> tuple[str, Parameters]:
    """The name of the unit that a node belongs to, and the parameters that select the unit. The name is empty if there is none."""
    if group_by == NODE:
        return name_of(node), {"node": [name_of(node)]}
    if group_by == ZONE:
        return zone_of(node), {"zone": zone_of(node), "selector": parameters["selector"]}
    value = labels_of(node).get(group_by, "")
    terms = filter(None, [f"{group_by}={value}", str(parameters["selector"] or "")])
    return value, {"zone": parameters["zone"], "selector": parse(",".join(terms))}


def _is_node_fault(kind: Kind) -> bool:
    """Whether a kind of fault acts on nodes, that is, whether it starts with the parameters that select nodes."""
    return kind.parameters[: len(NODE_SET_PARAMETERS)] == NODE_SET_PARAMETERS


def _read_recurring_fault(value: Any, target: Target) -> Fault:
    """Parse the parameter ``of``, the fault that recurs: the name of a kind, or a mapping as in a scenario file."""
    fields = {"fault": value} if isinstance(value, str) else value
    if not isinstance(fields, Mapping) or fields.keys() & {"at", "duration", "faults", "random", "apiVersion"}:
        raise ValueError('expected a kind such as "partition", or one fault without times')
    kind = all_kinds().get(str(fields.get("fault", fields.get("kind"))))
    if kind is not None and kind.name == KIND:
        raise ValueError("expected another kind of fault")
    if kind is not None and _is_node_fault(kind):
        if fields.keys() & UNSET_NODE_PARAMETERS.keys():
            raise ValueError(f"expected a fault without nodes; choose them in {KIND} itself")
        fields = {**fields, "selector": ""}  # a placeholder that passes validation, like the duration below
    [fault] = from_value({**fields, "duration": 1}, target)
    return fault._replace(duration_ns=None)


def _check(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    """Yield (parameter name, message) for each invalid combination of parameters."""
    if parameters["mtbf"] < MILLISECOND:
        yield "mtbf", "expected at least 1ms"
    given = [name for name in (*UNSET_NODE_PARAMETERS, "each") if parameters[name] is not None]
    if parameters["of"] is not None and not _is_node_fault(parameters["of"].kind):
        yield from ((name, f"applies only to faults of nodes, and {parameters['of'].kind.name} is none") for name in given)
    elif {*given} - {"each"}:  # some parameter selects nodes
        yield from check_node_set(target, parameters)
        if parameters["each"] not in (None, NODE) and {*given} & {"node", "nodes"}:
            yield "each", "expected a zone or a selector for groups, not the names of nodes"


TIMES = (Parameter("mtbf", duration, required=True), Parameter("mttr", duration, required=True))
REPAIR_TIMES = ("exponential", "fixed")
REPAIR = Parameter("repair", ignoring_target(checker.satisfying(REPAIR_TIMES.__contains__, '"exponential" or "fixed"')), "exponential")
PARAMETERS = (*TIMES, REPAIR, Parameter("of", _read_recurring_fault), Parameter("each", text), *NODE_SET_PARAMETERS)
FAULTS = (Kind(KIND, summary="a fault recurs at random, and is repaired each time", begin=_begin, parameters=PARAMETERS, check=_check),)
