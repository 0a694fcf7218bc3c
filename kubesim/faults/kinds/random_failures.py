"""Failures at a rate: each unit alternates between working and failed, independently of the others.

The time to a failure is exponential with the mean ``mtbf``, counted from the last repair. A unit is therefore failed for the share
mttr / (mtbf + mttr) of the time.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from kubesim.api import checker
from kubesim.api.meta import labels_of
from kubesim.api.node_labels import zone_of
from kubesim.api.problems import Problem
from kubesim.api.selectors import parse
from kubesim.faults.contract import End, Fault, Kind, Parameter, Parameters, Target, shaped, span, text
from kubesim.faults.node_sets import NODE_SET, check_node_set, hold_nodes
from kubesim.faults.registry import all_kinds
from kubesim.faults.scenario import from_value
from kubesim.kernel.loop import PRIORITY_NORMAL, PRIORITY_STANDING
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import DAY, MILLISECOND
from kubesim.kubelet.node_agent import NodeAgent

KIND = "random-failures"
NODE, ZONE = "node", "zone"
SPAN_NS_MAX = 100 * 365 * DAY  # a later time would not fit the clock
NO_NODES = dict.fromkeys(each.name for each in NODE_SET)


class _Unit:
    """A node, a group of nodes or a component that fails and is repaired again and again."""

    def __init__(self, target: Target, parameters: Parameters, fault: Fault, stream: Stream, exists: Callable[[], bool]) -> None:
        self._target, self._parameters, self._fault, self._stream, self._exists = target, parameters, fault, stream, exists
        self._number = 0  # of the fault in progress
        self._timer = 0
        self._schedule()
        target.kernel.on_reseed.append(self._redraw)

    def _schedule(self) -> None:
        mean_ns = self._parameters["mttr" if self._number else "mtbf"]
        span_ns = mean_ns if self._is_fixed_repair() else min(round(self._stream.exponential(mean_ns)), SPAN_NS_MAX)
        priority = PRIORITY_NORMAL if self._number else PRIORITY_STANDING  # convergence waits for a repair, but not for the next failure
        self._timer = self._target.kernel.after(span_ns, self._switch, priority=priority)

    def _is_fixed_repair(self) -> bool:
        return bool(self._number) and self._parameters["repair"] == "fixed"

    def _redraw(self) -> None:
        """Branches with different seeds must not share the next failure. An exponential time has no memory, so it can be drawn again."""
        if self._timer and not self._is_fixed_repair():
            self._target.kernel.cancel(self._timer)
            self._schedule()

    def _switch(self) -> None:
        self._timer = 0
        if self._number:
            self._target.faults.end(self._number)
            self._number = 0
        elif self._exists():
            self._number = self._target.faults.begin(self._fault)
        else:
            return
        self._schedule()

    def end(self) -> None:
        self._target.kernel.on_reseed.remove(self._redraw)
        self._target.kernel.cancel(self._timer)
        self._target.faults.end(self._number)


def _begin(target: Target, parameters: Parameters, stream: Stream) -> End:
    fault: Fault = parameters["of"] or _of("fail-node", target)
    if not _is_of_nodes(fault.kind):
        return _Unit(target, parameters, fault, stream, lambda: True).end
    each, groups = parameters["each"] or NODE, set()

    def add_unit(agent: NodeAgent) -> End:
        name, place = _unit_of(agent, each, parameters)
        if not name:
            target.warn(Problem(KIND, f"nodes without the label {each} do not fail"))
        if not name or name in groups:
            return lambda: None
        if each != NODE:
            groups.add(name)
        own = fault._replace(parameters={**fault.parameters, **NO_NODES, **place}, name=name)
        own_stream = target.kernel.rng(f"{stream.name}/{name}")
        return _Unit(target, parameters, own, own_stream, lambda: each != NODE or target.kubelets.nodes.get(name) is agent).end

    return hold_nodes(KIND, target, parameters, add_unit)


def _unit_of(agent: NodeAgent, each: str, parameters: Parameters) -> tuple[str, Parameters]:
    """The name of the unit that a node belongs to, and the parameters that select the unit. The name is empty if there is none."""
    if each == NODE:
        return agent.name, {"node": [agent.name]}
    if each == ZONE:
        return zone_of(agent.node), {"zone": zone_of(agent.node), "selector": parameters["selector"]}
    value = labels_of(agent.node).get(each, "")
    terms = filter(None, [f"{each}={value}", str(parameters["selector"] or "")])
    return value, {"zone": parameters["zone"], "selector": parse(",".join(terms))}


def _is_of_nodes(kind: Kind) -> bool:
    return kind.parameters[: len(NODE_SET)] == NODE_SET


def _of(value: Any, target: Target) -> Fault:
    """The fault that recurs: the name of a kind, or a mapping as in a scenario file."""
    fields = {"fault": value} if isinstance(value, str) else value
    if not isinstance(fields, Mapping) or fields.keys() & {"at", "duration", "faults", "random", "apiVersion"}:
        raise ValueError('expected a kind such as "partition", or one fault without times')
    kind = all_kinds().get(str(fields.get("fault", fields.get("kind"))))
    if kind is not None and kind.name == KIND:
        raise ValueError("expected another kind of fault")
    if kind is not None and _is_of_nodes(kind):
        if fields.keys() & NO_NODES.keys():
            raise ValueError(f"expected a fault without nodes; choose them in {KIND} itself")
        fields = {**fields, "selector": ""}
    [fault] = from_value({**fields, "duration": 1}, target)
    return fault._replace(duration_ns=None)


def _check(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    if parameters["mtbf"] < MILLISECOND:
        yield "mtbf", "expected at least 1ms"
    given = [name for name in (*NO_NODES, "each") if parameters[name] is not None]
    if parameters["of"] is not None and not _is_of_nodes(parameters["of"].kind):
        yield from ((name, f"applies only to faults of nodes, and {parameters['of'].kind.name} is none") for name in given)
    elif {*given} - {"each"}:
        yield from check_node_set(target, parameters)
        if parameters["each"] not in (None, NODE) and {*given} & {"node", "nodes"}:
            yield "each", "expected a zone or a selector for groups, not the names of nodes"


TIMES = (Parameter("mtbf", span, required=True), Parameter("mttr", span, required=True))
REPAIR = Parameter("repair", shaped(checker.satisfying(("exponential", "fixed").__contains__, '"exponential" or "fixed"')), "exponential")
PARAMETERS = (*TIMES, REPAIR, Parameter("of", _of), Parameter("each", text), *NODE_SET)
FAULTS = (Kind(KIND, "a fault recurs at random, and is repaired each time", _begin, PARAMETERS, check=_check),)
