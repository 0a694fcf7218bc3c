"""VolumeBinding's score: how much of the volumes, or else of the reported free space, a Pod's unbound claims would take on each node.

``_K`` arrays have one entry per scored node.

Upstream: plugins/volumebinding/{volume_binding,scorer}.go.
"""

from collections import defaultdict
from collections.abc import Sequence

import numpy as np

from kubesim.scheduler.plugins.volumes import claims
from kubesim.scheduler.state import Ints
from kubesim.types import Object

REQUESTED, CAPACITY = 0, 1


def volume_scores(waiting: Sequence[Object], size_CK: Ints, free_CK: Sequence[Ints | None], shape_scores: Sequence[int]) -> Ints:
    """Return the mean score of the storage classes on each node.

    ``waiting`` are the unbound claims, smallest first. ``size_CK`` has the size of the volume that each is matched to, or is negative.
    ``free_CK`` likewise has the free bytes of the capacity that would serve each, or None if its driver reports none.
    """
    count = size_CK.shape[1]
    # By class, the bytes that are REQUESTED and their CAPACITY on each node.
    static: dict[str, Ints] = defaultdict(lambda: np.zeros((2, count), np.int64))
    dynamic: dict[str, Ints] = defaultdict(lambda: np.zeros((2, count), np.int64))
    has_static_K = np.zeros(count, bool)
    for claim, size_K, free_K in zip(waiting, size_CK, free_CK):
        class_name, requested = claims.class_name_of(claim), claims.requested_bytes(claim)
        unmatched_K = size_K < 0
        static[class_name][REQUESTED] += requested * ~unmatched_K
        static[class_name][CAPACITY] += np.maximum(size_K, 0)
        has_static_K |= ~unmatched_K
        if free_K is not None:
            matched_K = unmatched_K & (free_K >= 0)
            dynamic[class_name][REQUESTED, matched_K] += requested
            dynamic[class_name][CAPACITY, matched_K] = free_K[matched_K]
    return np.where(has_static_K, _mean_score(static, shape_scores), _mean_score(dynamic, shape_scores))


def _mean_score(by_class: dict[str, Ints], shape_scores: Sequence[int]) -> Ints:
    """Return the rounded mean over the classes of which each node has a request."""
    total_K = count_K = np.zeros(1, np.int64)
    for requested_K, capacity_K in by_class.values():
        utilization_K = requested_K * 100 // np.maximum(capacity_K, 1)
        total_K = total_K + (requested_K > 0) * np.take(shape_scores, utilization_K, mode="clip")
        count_K = count_K + (requested_K > 0)
    return (2 * total_K + count_K) // (2 * np.maximum(count_K, 1))
