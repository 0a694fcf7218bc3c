"""The figures with which ``kubesim explain`` backs the scheduler's decision for one Pod.

For a rejected node, they are the amounts that it lacks. For a *feasible* node, which has passed the filters, they are the inputs of
each score, such as "cpu requested, with the Pod: 3 of 8".

To explain a bound Pod, the scheduler takes it off its node, runs a scheduling cycle, and puts it back. The figures are read later, so
they must be copied during that cycle.

An array with the suffix ``_N`` has an item for each row. One with ``_NR`` also has a column for each resource, and one with ``_N2`` a
column each for cpu and memory.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from kubesim._core.scheduler.placement import Demand
from kubesim.api.node_labels import HOSTNAME
from kubesim.api.resources import CPU, CPU_DEFAULT_MILLICORES, MEMORY, MEMORY_DEFAULT_BYTES
from kubesim.report.units import format_amount
from kubesim.scheduler.pending import diagnose
from kubesim.scheduler.pending.resources import supplies
from kubesim.scheduler.runtime.cycle import SignatureState
from kubesim.scheduler.state import usage_of_rows

RESOURCE_SCORES = ("NodeResourcesFit", "NodeResourcesBalancedAllocation")
# What the score of each other built-in plugin is before it is scaled and weighted.
RAW_SCORES = {
    "TaintToleration": "PreferNoSchedule taints that the Pod does not tolerate",
    "NodeAffinity": "weight of the preferred terms that the node matches",
    "InterPodAffinity": "weight of the matching Pods nearby; negative for anti-affinity",
    "ImageLocality": "points for the Pod's images that the node has",
}
# What NodeResourcesFit's score assumes for a container without requests.
DEFAULT_REQUESTS = f"{format_amount(CPU, CPU_DEFAULT_MILLICORES)} of cpu and {format_amount(MEMORY, MEMORY_DEFAULT_BYTES)} of memory"
Input = tuple[str, str, Callable[[int], str]]  # a plugin, one of its inputs, and a function from a row to the value there


class Evidence:
    """The figures of one scheduling cycle.

    Args:
        state: The cycle's state after PreFilter, with the Pod, the node table and the plugins.
        feasible_rows: The nodes that have passed the filters.
        plugins: The names of the score plugins to explain, which are those whose scores differ between these nodes.

    Attributes:
        inputs: The inputs of those plugins' scores.
        causes: The Pod's requirements that rule out nodes.
    """

    def __init__(self, state: SignatureState, feasible_rows: Any, plugins: Iterable[str]) -> None:
        table = state.table
        self._resource_names = list(table.columns)
        # The Pod's requests: ``real`` by resource name, and ``nonzero_scored`` as (cpu, memory) with the defaults of the score.
        self._requests = state.pod.facts.requests
        self._used_NR = table.used_NR.copy()  # the requests of each node's Pods
        self._scored_N2 = table.nonzero_used_N2.copy()  # cpu and memory, with a default for each container without a request
        by_name = {plugin.name: plugin for plugin in state.framework.score}
        self.inputs: list[Input] = [each for name in plugins for each in _inputs(by_name.get(name), state, feasible_rows)]
        fits_everywhere = len(feasible_rows) == table.node_count
        self.causes = [] if fits_everywhere else diagnose(state.pod, table, state.framework.built_in_filters(state.pod))
        # A ``Demand`` is the state of NodeResourcesFit's filter, if that is enabled. A supply has one of the Pod's requests, and what
        # each node has of that resource.
        demands = [prepared for _, prepared in state.filters if isinstance(prepared, Demand)]
        self._supplies = list(supplies(table, demands[0])) if demands else []

    def shortages(self, row: int, code: int) -> Iterator[tuple[str, int, int, int]]:
        """Yield (resource, the Pod's request, free, allocatable) for each resource of which a node has too little.

        ``code`` is the result of NodeResourcesFit's filter for that node. It has a bit set for each such resource.
        """
        for each in self._supplies:
            if code & (1 << each.bit):
                yield each.resource, each.request, int(each.free_N[row]), int(each.allocatable_N[row])

    def assumed_requests(self, row: int) -> str:
        """Return by how much the scored requests on a node exceed the real ones, such as "cpu 200m, memory 400Mi", or "".

        The score counts ``DEFAULT_REQUESTS`` for each container without requests, in the node's Pods and in this one.
        """
        added = []
        for position, resource in enumerate((CPU, MEMORY)):
            scored = int(self._scored_N2[row, position]) + self._requests.nonzero_scored[position]
            column = self._resource_names.index(resource)
            real = int(self._used_NR[row, column]) + self._requests.real.get(resource, 0)
            if scored > real:
                added.append(f"{resource} {format_amount(resource, scored - real)}")
        return ", ".join(added)


def _inputs(plugin: Any, state: SignatureState, feasible_rows: Any) -> Iterator[Input]:
    """Yield the inputs of a built-in plugin's score. Those of a custom plugin or an extender are not known."""
    # The class is tested, because a custom plugin may have the ``name`` of a built-in one.
    if type(plugin).__name__ not in (*RESOURCE_SCORES, *RAW_SCORES, "PodTopologySpread"):
        return
    table = state.table
    prepared = plugin.pre_score(state.pod, feasible_rows)
    if plugin.name in RESOURCE_SCORES:
        usages = usage_of_rows(prepared, table, None)  # None means all rows
        for column, (used_N, allocatable_N, _) in zip(prepared.columns, usages):
            resource = table.columns[column]
            yield plugin.name, f"{resource} requested, with the Pod", partial(_format_usage, resource, used_N, allocatable_N.copy())
    elif plugin.name in RAW_SCORES:
        raw_score_N = plugin.score(prepared, None)
        yield plugin.name, RAW_SCORES[plugin.name], partial(_format_number, raw_score_N)
    else:  # PodTopologySpread
        for constraint, count_N in zip(prepared.constraints, plugin.matching_pods(prepared)):
            domain = "on the node" if constraint.key == HOSTNAME else f"with the node's {constraint.key}"
            yield plugin.name, f"matching Pods {domain}", partial(_format_number, count_N)


def _format_usage(resource: str, used_N: Any, allocatable_N: Any, row: int) -> str:
    return f"{format_amount(resource, int(used_N[row]))} of {format_amount(resource, int(allocatable_N[row]))}"


def _format_number(values_N: Any, row: int) -> str:
    return f"{values_N[row]:,}"
