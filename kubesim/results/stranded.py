"""Compute stranded capacity, a measure of fragmentation: resources that are free on a node but of no use to the workload's Pods.

For one Pod that requests a resource, the stranded amount on a node is:

- all of the node's free amount, if the Pod does not fit on the node now;
- otherwise 0, or for GPUs the free remainders of shared GPUs that are too small for the Pod.

The node's stranded amount is the mean over all Pods that request the resource and would fit on the empty node. For example, a node with 4
free GPUs and no free cpu strands all 4 if every Pod needs cpu. An empty node strands nothing. This adapts the measure of Weng et al.
(ATC 2023) to every resource. It is computed for many *node states*, each of which is one node's allocation at one time.

To avoid comparing every Pod with every state:

1. Pods with equal requests are merged into one *shape*. Shapes that differ only in cpu and memory form a *group*.
2. ``edges`` are two sorted arrays: the distinct cpu requests, and the distinct memory requests.
3. Each group gets a 2-D table of how many of its Pods request at most a given cpu edge and memory edge. A *cell* is a flat index into it.
4. A node state then costs one table lookup per group.

The suffix of an array names its axes: V node sizes, E node states, A Pods, S shapes, R resources (cpu and memory first), and G the shared
GPUs of a node. GPU amounts are in thousandths, so ``WHOLE`` is one GPU.
"""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim.api.gpus import WHOLE

SHAPES_MAX = 256
STATES_AT_ONCE = 16_384  # so that the intermediate arrays stay in the cache


class _Group(NamedTuple):
    request_R: list[int]  # the request of each resource; for cpu and memory, only whether there is one
    fitting_counts: Any  # indexed by the ranks of the free cpu and memory in ``edges``: how many of the group's Pods fit


def stranded(
    size_VR: Any, size_E: Any, allocated_RE: Sequence[Any], shared_GE: Sequence[Any], requests_RA: Sequence[Any], gpu: int | None
) -> list[Any]:
    """Return the stranded amount of each resource in each state.

    Args:
        size_VR: Allocatable amounts.
        size_E: The row of ``size_VR`` for each state.
        allocated_RE: The sum of the requests of the node's Pods.
        shared_GE: The thousandths of each GPU that Pods with a GPU share use.
        requests_RA: The requests of the workload's Pods.
        gpu: The index of the GPUs among the resources.
    """
    shapes_SR, count_S = _representative_shapes(requests_RA)
    edges = [np.unique(shapes_SR[:, column]) for column in (0, 1)]
    groups = list(_groups(shapes_SR, count_S, edges))
    cell_V = _cell(edges, size_VR.T)
    pods_RV = np.zeros(size_VR.T.shape)  # how many Pods request each resource and fit on an empty node of each size
    for group in groups:
        pods_RV[np.flatnonzero(group.request_R)] += _fitting_pod_counts(group, cell_V, size_VR.T)
    stranded_RE = [np.zeros(len(size_E), np.int64) for _ in allocated_RE]
    occupied = np.flatnonzero(np.logical_or.reduce([used_E != 0 for used_E in allocated_RE]))
    for start in range(0, len(occupied), STATES_AT_ONCE):
        chunk = occupied[start : start + STATES_AT_ONCE]
        free_RE = [np.maximum(size_V[size_E[chunk]] - used_E[chunk], 0) for size_V, used_E in zip(size_VR.T, allocated_RE)]
        remainders_GE = [np.where(shared_E[chunk] > 0, WHOLE - shared_E[chunk], 0) for shared_E in shared_GE]
        usable_RE = _usable(groups, _cell(edges, free_RE), free_RE, remainders_GE, gpu)
        for stranded_E, free_E, usable_E, pods_V in zip(stranded_RE, free_RE, usable_RE, pods_RV):
            stranded_E[chunk] = _mean_stranded(free_E, usable_E, pods_V[size_E[chunk]])
    return stranded_RE


def _usable(groups: Sequence[_Group], cell_E: Any, free_RE: Sequence[Any], remainders_GE: Sequence[Any], gpu: int | None) -> Any:
    """Return the free amount of each resource that a Pod could use, summed over all Pods that request the resource."""
    usable_RE = np.zeros((len(free_RE), len(cell_E)))
    remainders_GE = [remainder_E.astype(np.int16) for remainder_E in remainders_GE]
    for group in groups:
        available_RE = list(free_RE)
        if gpu is not None and group.request_R[gpu]:  # do not count the remainders of shared GPUs that are too small for these Pods
            needed_of_one_gpu = min(group.request_R[gpu], WHOLE)
            available_RE[gpu] = free_RE[gpu] - np.sum(
                [remainder_E * (remainder_E < needed_of_one_gpu) for remainder_E in remainders_GE], axis=0, dtype=np.int32
            )
        fitting_E = _fitting_pod_counts(group, cell_E, available_RE)
        for column in np.flatnonzero(group.request_R):
            usable_RE[column] += fitting_E * available_RE[column]
    return usable_RE


def _mean_stranded(free_E: Any, usable_E: Any, pods_E: Any) -> Any:
    """Return the mean stranded amount over ``pods_E`` Pods, which together could use ``usable_E``."""
    return np.rint((free_E * pods_E - usable_E) / np.maximum(pods_E, 1))


def _cell(edges: Sequence[Any], amounts: Sequence[Any]) -> Any:
    """Return the flat index into a group's table for each pair of cpu and memory, the first two arrays of ``amounts``."""
    return np.searchsorted(edges[0], amounts[0], "right") * (len(edges[1]) + 1) + np.searchsorted(edges[1], amounts[1], "right")


def _fitting_pod_counts(group: _Group, cells: Any, amounts: Sequence[Any]) -> Any:
    """Return how many of a group's Pods fit into each set of free ``amounts``. ``cells`` is ``_cell`` of those amounts."""
    counts = group.fitting_counts.ravel()[cells]
    for amount, request in zip(amounts[2:], group.request_R[2:]):
        if request:
            counts *= amount >= request
    return counts


def _groups(shapes_SR: Any, count_S: Any, edges: Sequence[Any]) -> Iterator[_Group]:
    """Group the shapes, and build each group's table of cumulative Pod counts."""
    members: dict[tuple[int, ...], list[int]] = {}
    for index, (cpu, memory, *others) in enumerate(shapes_SR.tolist()):
        members.setdefault((bool(cpu), bool(memory), *others), []).append(index)
    for request_R, shapes in members.items():
        counts = np.zeros((len(edges[0]) + 1) * (len(edges[1]) + 1))
        np.add.at(counts, _cell(edges, shapes_SR[shapes].T), count_S[shapes])
        yield _Group(list(request_R), counts.reshape(len(edges[0]) + 1, -1).cumsum(axis=0).cumsum(axis=1))


def _representative_shapes(requests_RA: Sequence[Any]) -> tuple[Any, Any]:
    """Return the distinct shapes, and the number of Pods of each.

    Above ``SHAPES_MAX`` shapes, return a sample. Each combination of requested resources is sampled separately, to keep the rare ones.
    """
    order = _lexicographic_order(requests_RA)
    sorted_RA = [request_A[order] for request_A in requests_RA]
    firsts = np.flatnonzero(np.logical_or.reduce([np.diff(request_A, prepend=-1) != 0 for request_A in sorted_RA]))
    counts = np.diff(firsts, append=len(order))
    if len(firsts) > SHAPES_MAX:
        # A Pod's kind is a bit mask of the resources that it requests.
        kind_A = sum((request_A > 0) << (column % 63) for column, request_A in enumerate(sorted_RA))
        kinds = [np.flatnonzero(kind_A == kind) for kind in np.unique(kind_A)]
        samples = [_sample(members, max(SHAPES_MAX // len(kinds), 1)) for members in kinds]
        firsts, counts = map(np.concatenate, zip(*samples))
    return np.array([request_A[firsts] for request_A in sorted_RA]).T, counts


def _lexicographic_order(requests_RA: Sequence[Any]) -> Any:
    """Return the indices that sort the Pods by their requests. A single combined key is used if it fits in 63 bits."""
    key_A, span = np.zeros(len(requests_RA[0]), np.int64), 1
    for request_A in requests_RA:
        width = int(request_A.max(initial=0)) + 1
        span *= width
        if span >= 2**63:
            return np.lexsort(requests_RA[::-1])
        key_A = key_A * width + request_A
    return np.argsort(key_A)


def _sample(members: Any, count: int) -> tuple[Any, Any]:
    """Split ``members`` into ``count`` nearly equal parts, and return the middle member and the length of each part."""
    count = min(count, len(members))
    lengths = len(members) // count + (np.arange(count) < len(members) % count)
    return members[lengths.cumsum() - lengths + lengths // 2], lengths
