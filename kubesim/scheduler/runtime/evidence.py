"""The figures with which ``kubesim explain`` backs the scheduler's decision for one Pod.

For a rejected node, they are the amounts that it lacks. For a *feasible* node, which has passed the filters, they are the inputs of
each score, such as "cpu requested, with the Pod: 3 of 8".

To explain a bound Pod, the scheduler takes it off its node, runs a scheduling cycle, and puts it back. The figures are read later, so
they must be copied during that cycle.

An array with the suffix ``_N`` has an item for each row, and one with ``_K`` for each row that is kept. ``_KR`` adds a column for each
resource, and ``_K2`` one each for cpu and memory. A *position* is an index into the kept rows.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any

from kubesim._core.scheduler.placement import Demand
from kubesim.api.node_labels import HOSTNAME
from kubesim.api.resources import CPU, CPU_DEFAULT_MILLICORES, MEMORY, MEMORY_DEFAULT_BYTES
from kubesim.report.units import format_amount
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
Input = tuple[str, str, Callable[[int], str]]  # a plugin, one of its inputs, and a function from a position to the value there


class Evidence:
    """The figures of one scheduling cycle.

    Args:
        state: The cycle's state after PreFilter, with the Pod, the node table and the plugins.
        feasible_rows: The nodes that have passed the filters.
        kept_rows: The nodes whose figures are copied.
        plugins: The names of the score plugins to explain, which are those whose scores differ between these nodes.

    Attributes:
        inputs: The inputs of those plugins' scores.
    """

    def __init__(self, state: SignatureState, feasible_rows: Any, kept_rows: Any, plugins: Iterable[str]) -> None:
        table = state.table
        self._resource_names = list(table.columns)
        # The Pod's requests: ``real`` by resource name, and ``nonzero_scored`` as (cpu, memory) with the defaults of the score.
        self._requests = state.pod.facts.requests
        self._used_KR = table.used_NR[kept_rows]  # the requests of each node's Pods
        self._scored_K2 = table.nonzero_used_N2[kept_rows]  # cpu and memory, with a default for each container without a request
        by_name = {plugin.name: plugin for plugin in state.framework.score}
        self.inputs: list[Input] = [each for name in plugins for each in _inputs(by_name.get(name), state, feasible_rows, kept_rows)]
        self._code_K = state.diagnosis().code_N[kept_rows]
        # A ``Demand`` is the state of NodeResourcesFit's filter, if that is enabled. A supply has one of the Pod's requests, and what
        # each node has of that resource.
        demands = [prepared for _, prepared in state.filters if isinstance(prepared, Demand)]
        all_supplies = supplies(table, demands[0]) if demands and self._code_K.any() else ()
        self._supplies = [
            each._replace(free_N=each.free_N[kept_rows], allocatable_N=each.allocatable_N[kept_rows]) for each in all_supplies
        ]

    def shortages(self, position: int) -> Iterator[tuple[str, int, int, int]]:
        """Yield (resource, the Pod's request, free, allocatable) for each resource of which a node has too little.

        NodeResourcesFit must be the filter that has rejected the node. Its code has a bit set for each such resource.
        """
        for each in self._supplies:
            if self._code_K[position] & (1 << each.bit):
                yield each.resource, each.request, int(each.free_N[position]), int(each.allocatable_N[position])

    def assumed_requests(self, position: int) -> str:
        """Return by how much the scored requests on a node exceed the real ones, such as "cpu 200m, memory 400Mi", or "".

        The score counts ``DEFAULT_REQUESTS`` for each container without requests, in the node's Pods and in this one.
        """
        added = []
        for index, resource in enumerate((CPU, MEMORY)):
            scored = int(self._scored_K2[position, index]) + self._requests.nonzero_scored[index]
            column = self._resource_names.index(resource)
            real = int(self._used_KR[position, column]) + self._requests.real.get(resource, 0)
            if scored > real:
                added.append(f"{resource} {format_amount(resource, scored - real)}")
        return ", ".join(added)


def _inputs(plugin: Any, state: SignatureState, feasible_rows: Any, kept_rows: Any) -> Iterator[Input]:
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
            yield (
                plugin.name,
                f"{resource} requested, with the Pod",
                partial(_format_usage, resource, used_N[kept_rows], allocatable_N[kept_rows]),
            )
    elif plugin.name in RAW_SCORES:
        raw_score_N = plugin.score(prepared, None)
        yield plugin.name, RAW_SCORES[plugin.name], partial(_format_number, raw_score_N[kept_rows])
    else:  # PodTopologySpread
        for constraint, count_N in zip(prepared.constraints, plugin.matching_pods(prepared)):
            domain = "on the node" if constraint.key == HOSTNAME else f"with the node's {constraint.key}"
            yield plugin.name, f"matching Pods {domain}", partial(_format_number, count_N[kept_rows])


def _format_usage(resource: str, used_K: Any, allocatable_K: Any, position: int) -> str:
    return f"{format_amount(resource, int(used_K[position]))} of {format_amount(resource, int(allocatable_K[position]))}"


def _format_number(values_K: Any, position: int) -> str:
    return f"{values_K[position]:,}"
