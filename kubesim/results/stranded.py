"""Stranded capacity: what is free on a node but of no use to the workload's Pods.

    stranded(node, r) = the mean, over the Pods that request r and would fit the empty node, of
        all of the node's free r                              if the Pod's requests do not fit now
        the rests of shared GPUs that are too small for it    otherwise

This adapts the fragmentation measure of Weng et al. (ATC 2023) to every resource. An empty node strands nothing.

Dimension key: E node states, R resources, G shared GPUs of a node.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Any

import numpy as np

from kubesim.api.gpus import WHOLE

SHAPES_MAX = 256
Shape = tuple[int, ...]  # a Pod's request of each resource


def stranded(allocatable_ER: Any, allocated_ER: Any, shared_EG: Any, shapes: Sequence[Shape], resources: Sequence[str]) -> Any:
    """Return the stranded amounts (E, R). ``shared_EG`` is what shares take of each GPU; ``shapes`` has an entry per Pod."""
    size_RE = np.ascontiguousarray(allocatable_ER.T)
    free_RE = np.ascontiguousarray(np.maximum(size_RE - allocated_ER.T, 0))
    rests_GE = np.ascontiguousarray(np.where(shared_EG > 0, WHOLE - shared_EG, 0).T)
    lost_RE, pods_RE = np.zeros(free_RE.shape), np.zeros(free_RE.shape)
    for shape, count in _typical(shapes).items():
        usable = {column: free_RE[column] for column, amount in enumerate(shape) if amount}
        if "gpu" in resources and (gpu := resources.index("gpu")) in usable:
            usable[gpu] = free_RE[gpu] - (rests_GE * (rests_GE < shape[gpu])).sum(axis=0)
        fits_E = np.logical_and.reduce([amount_E >= shape[column] for column, amount_E in usable.items()])
        pods_E = float(count) * np.logical_and.reduce([size_RE[column] >= shape[column] for column in usable])
        for column, amount_E in usable.items():
            lost_RE[column] += pods_E * (free_RE[column] - amount_E * fits_E)
            pods_RE[column] += pods_E
    return np.rint(lost_RE / np.maximum(pods_RE, 1)).astype(np.int64).T


def _typical(shapes: Sequence[Shape]) -> Counter[Shape]:
    """Count the Pods of each shape. Of too many shapes, sample evenly within each set of requested resources, so that rare ones stay."""
    counts = Counter(sorted(shapes))
    if len(counts) <= SHAPES_MAX:
        return counts
    groups: dict[tuple[bool, ...], list[Shape]] = {}
    for shape in counts.elements():
        groups.setdefault(tuple(map(bool, shape)), []).append(shape)
    sample: Counter[Shape] = Counter()
    for group in groups.values():
        for part in np.array_split(np.arange(len(group)), min(len(group), max(SHAPES_MAX // len(groups), 1))):
            sample[group[part[len(part) // 2]]] += len(part)
    return sample
