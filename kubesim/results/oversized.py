"""Find the jobs of a replayed workload trace that are too large to run even in an empty cluster, and warn of them.

A job is too large if its largest Pod fits on no node, or if it is a gang (its Pods must start together) and not all of its Pods fit. A
job's first Pod is its largest, and its last Pod its smallest.

Array suffixes give the dimensions: J the jobs that are asked about, S distinct node sizes, R resources.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

import numpy as np

from kubesim._base.spelling import spell_option
from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import labels_of
from kubesim.api.resources import PODS, amounts_of
from kubesim.api.segments import Topology, required_expressions, topology_of
from kubesim.api.selectors import Selector, from_object
from kubesim.errors import CodedText
from kubesim.observe.pod_outcome import amounts as node_amounts
from kubesim.report.units import format_count
from kubesim.results.pod_columns import trace_amounts
from kubesim.types import Object
from kubesim.workload.traces.topologies import job_topology, may_have_topology
from kubesim.workload.traces.trace import PODS_MAX, Template, Trace, memory_text


class NodeSizes:
    """The allocatable amounts of a run's nodes."""

    def __init__(self, nodes: Iterable[Object]) -> None:
        size_of = IdentityMemo(lambda allocatable: node_amounts(amounts_of(allocatable)))  # equal nodes share one ``allocatable``
        self._nodes = list(nodes)
        self._sizes = [size_of((node.get("status") or {}).get("allocatable")) for node in self._nodes]

    def matching(self, selector: Selector) -> "NodeSizes":
        """Return the sizes of the nodes that a selector matches."""
        return NodeSizes(node for node in self._nodes if selector.matches(labels_of(node)))

    def excluded(self, trace: Trace, job_J: Any) -> Any:
        """Return those of some jobs of a table whose selector matches no node, or only nodes for which they are too large."""
        if trace.objects is not None or not self._sizes:
            return job_J[:0]
        templates, template_J = np.unique(trace.template_J[job_J], return_inverse=True)
        selectors = [_selector(trace.templates[template]) for template in templates]
        _, firsts, selector_T = np.unique(list(map(str, selectors)), return_index=True, return_inverse=True)
        found = [job_J[:0]]
        for number, first in enumerate(firsts):
            if not selectors[first].is_empty:
                sizes = self.matching(selectors[first])
                jobs = job_J[selector_T[template_J] == number]
                found.append(sizes.oversized(trace, jobs) if sizes.has(PODS) else jobs)
        return np.concatenate(found)

    def oversized(self, trace: Trace, job_J: Any) -> Any:
        """Return those of some jobs that are too large. Without any node, none is."""
        if not self._sizes:
            return job_J[:0]
        fits_nowhere_J = self.fitting_counts(largest_requests(trace, job_J)) == 0
        smallest = _requests(trace, trace.first_pod_J[job_J] + trace.size_J[job_J] - 1)
        is_gang_too_large_J = trace.gang_J[job_J] & (self.fitting_counts(smallest) < trace.size_J[job_J])
        return job_J[fits_nowhere_J | is_gang_too_large_J]

    def exceeding_domains(self, trace: Trace, job_J: Any) -> Any:
        """Return those of some jobs that have a topology, and of which the empty domains hold too few segments."""
        found = [job_J[:0]]
        for number in np.unique(trace.template_J[job_J]) if self._sizes and may_have_topology(trace) else ():
            template = trace.templates[number]
            if topology := topology_of(template.labels, template.spec):
                allowed = self.matching(_selector(template))
                found.append(allowed._with_too_few_segments(trace, job_J[trace.template_J[job_J] == number], topology))
        return np.concatenate(found)

    def _with_too_few_segments(self, trace: Trace, job_J: Any, topology: Topology) -> Any:
        nodes_by_domain = defaultdict(list)
        for node in self._nodes:
            nodes_by_domain[labels_of(node).get(topology.label)].append(node)
        requests = largest_requests(trace, job_J)
        size_J = trace.size_J[job_J]
        segment_size_J = np.minimum(size_J, topology.segment_size_for(PODS_MAX))
        segment_count_J = sum(NodeSizes(nodes).fitting_counts(requests) // segment_size_J for nodes in nodes_by_domain.values())
        return job_J[segment_count_J * segment_size_J < size_J]

    def fitting_counts(self, amounts: dict[str, Any]) -> Any:
        """Return, for each job, how many Pods with its requests fit on the empty nodes."""
        size_SR, count_S = np.unique([[size.get(name, 0) for name in amounts] for size in self._sizes], axis=0, return_counts=True)
        count_J = np.zeros(len(amounts[PODS]), np.int64)
        for size_R, node_count in zip(size_SR, count_S):
            by_resource = [np.where(each > 0, size // np.maximum(each, 1), PODS_MAX) for size, each in zip(size_R, amounts.values())]
            count_J += node_count * np.minimum.reduce(by_resource)
        return count_J

    def has(self, resource: str) -> bool:
        """Return whether any node has some of a resource."""
        return any(size.get(resource) for size in self._sizes)


def _selector(template: Template) -> Selector:
    """Return a table's ``node_selector``, ``gpu_model`` and the label of its ``topology`` as one selector."""
    return from_object({"matchLabels": template.spec.get("nodeSelector"), "matchExpressions": required_expressions(template.spec)})


def _requests(trace: Trace, pod_J: Any) -> dict[str, Any]:
    """Return the requests of some Pods, by resource. Every Pod also takes one of its node's "pods"."""
    return trace_amounts(trace, pod_J) | {PODS: np.ones(len(pod_J), np.int64)}


def largest_requests(trace: Trace, job_J: Any) -> dict[str, Any]:
    """Return the requests of the largest Pod of each of some jobs, by resource."""
    return _requests(trace, trace.first_pod_J[job_J])


def oversized_warning(trace: Trace, job_J: Any, job_count: int, sizes: NodeSizes) -> str:
    """Describe the first of the jobs that are too large, and count all of them among ``job_count`` jobs."""
    job = job_J[0]
    largest = largest_requests(trace, job_J[:1])
    fits_nowhere = not sizes.fitting_counts(largest)[0]
    requests = ", ".join(_format_request(name, int(each[0])) for name, each in largest.items() if name != PODS and each[0])
    gang_prefix = "a gang of " if trace.gang_J[job] else ""
    description = f"{gang_prefix}{format_count(int(trace.size_J[job]), 'Pod')} with {requests or 'no requests'}"
    count = f"{len(job_J):,} of {format_count(job_count, 'job')}"
    problem = f"job {trace.job_name(job)} ({description}) is too large for these nodes, and never runs ({count})"
    remedy = "give more nodes"
    absent = [name for name, each in largest.items() if each[0] and not sizes.has(name)]
    if absent:
        remedy = f"no node has any {absent[0]}"
    elif fits_nowhere and trace.gang_J[job]:
        remedy = "give larger nodes, or check the units of its requests"
    elif fits_nowhere:
        option = spell_option("--column nodes=HEADER")
        remedy = f"give larger nodes, or split it into a gang: {option} names a column with its number of Pods"
    if not len(sizes.oversized(trace, job_J[:1])):  # it would fit without its selector
        selector = _selector(trace.templates[trace.template_J[job]])
        remedy = f"it may use only nodes with {selector}" if sizes.matching(selector).has(PODS) else f"no node has {selector}"
        if topology := job_topology(trace, job):
            remedy = _topology_remedy(trace, job_J[:1], topology, sizes) or remedy
    return CodedText("oversized-jobs", f"{trace.location(job)}: {problem}; {remedy}")


def _topology_remedy(trace: Trace, job_J: Any, topology: Topology, sizes: NodeSizes) -> str:
    """Return how its topology keeps a single job out, or "" if its selector would do that anyway."""
    if not sizes.matching(from_object({"matchExpressions": [{"key": topology.label, "operator": "Exists"}]})).has(PODS):
        return f"its topology is {topology}, and no node has the label {topology.label}"
    allowed = sizes.matching(_selector(trace.templates[trace.template_J[job_J[0]]]))
    if not allowed.has(PODS) or len(allowed.oversized(trace, job_J)):
        return ""
    pod_count = int(trace.size_J[job_J[0]])
    segment_size = topology.segment_size_for(pod_count)
    segments = f"{format_count(pod_count // segment_size, 'segment')} of {format_count(segment_size, 'Pod')}"
    return f"its topology {topology} needs room for {segments}, each on nodes with one value of the label {topology.label}"


def _format_request(resource: str, amount: int) -> str:
    if resource in ("cpu", "gpu"):
        return f"{resource} {amount / 1000:g}"
    return f"{resource} {memory_text(amount) if resource == 'memory' else amount}"
