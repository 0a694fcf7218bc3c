"""ImageLocality: prefer nodes that already have the Pod's images.

Each image counts with its size times the fraction of nodes that have it. The sum is clamped to a range and scaled to a score.

``image.rows`` is the set of nodes that have an image. The score is computed in three equivalent ways: ``score`` for many rows,
``score_row`` for one, and ``group_scores`` for the scheduler's Cython fast path.

Upstream: plugins/imagelocality/image_locality.go.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import ImageLocalityScore
from kubesim.scheduler.framework.contract import SCORE_MAX, Handle, Plugin, Scope
from kubesim.scheduler.state import IMAGES, DomainCache, Ints, PodInfo, RowsOrAll

MEBIBYTE = 1024 * 1024
SUM_MIN = 23 * MEBIBYTE  # a sum of scaled image sizes up to this scores 0
CONTAINER_SUM_MAX = 1000 * MEBIBYTE  # a sum of this much per container gets the highest score


class Images(NamedTuple):
    """A Pod's images, one per container, init container and image volume. Up to 1.36, ``container_count`` has no volumes."""

    names: tuple[str, ...]
    container_count: int


def normalized(image: str) -> str:
    """Return an image name with ``:latest`` added if it has no tag or digest."""
    return image if image.rfind(":") > image.rfind("/") else f"{image}:latest"


class ImageLocality(Plugin):
    """Scores nodes by the total size of the Pod's images that are already on the node."""

    name = "ImageLocality"
    extends = frozenset({"preScore", "score"})
    feature = IMAGES
    score_scope = Scope.CLUSTER  # a node's score also depends on the other nodes

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self._counts_volumes = handle.release.has("ImageLocalityCountsVolumes")
        self._divides_by_volumes = handle.release.has("ImageLocalityDividesByVolumes")

    def _images_of(self, spec: Mapping[str, Any]) -> Images:
        containers = [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]
        names = [normalized(container.get("image") or "") for container in containers]
        for volume in spec.get("volumes") or ():
            if volume.get("image") and self._counts_volumes:
                names.append(normalized(volume["image"].get("reference") or ""))
        return Images(tuple(names), len(names if self._divides_by_volumes else containers))

    def signature(self, pod: PodInfo) -> Hashable:
        return self._images_of(pod.facts.spec)

    def version(self, state: Images) -> Hashable:
        """Return a token that changes whenever the cached scores for these images may change."""
        table = self.table
        versions = [table.images.version(name) for name in state.names]
        return (*versions, table.node_count) if any(versions) else 0

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Images:
        return self._images_of(pod.facts.spec)

    def score(self, state: Images, rows: RowsOrAll) -> Ints:
        table = self.table
        sums = np.zeros(table.row_count, np.int64)
        if not any(table.images.get(name) for name in state.names):
            return table.take(sums, rows)
        for name in state.names:
            image = table.images.get(name)
            if image is not None:
                sums += image.rows.dense(table.row_count) * self._scaled_size(image.size, image.rows.size)
        sum_max = CONTAINER_SUM_MAX * state.container_count
        scores = SCORE_MAX * (np.clip(sums, SUM_MIN, max(sum_max, SUM_MIN)) - SUM_MIN) // max(sum_max - SUM_MIN, 1)
        return table.take(scores, rows)

    def group_scores(self, pod: PodInfo, domains: DomainCache, weight: int) -> Sequence[Step]:
        """Return the same scoring as a step of the compiled scheduler; no step if every node would score 0."""
        names, container_count = self._images_of(pod.facts.spec)
        sizes = [(image.rows, self._scaled_size(image.size, image.rows.size)) for image in map(self.table.images.get, names) if image]
        if not container_count or sum([size for _, size in sizes]) <= SUM_MIN:
            return ()
        return (ImageLocalityScore(weight, sizes, SUM_MIN, CONTAINER_SUM_MAX * container_count),)

    def score_row(self, state: Images, row: int) -> int:
        total = 0
        for name in state.names:
            image = self.table.images.get(name)
            if image is not None and image.rows.at(row):
                total += self._scaled_size(image.size, image.rows.size)
        sum_max = CONTAINER_SUM_MAX * state.container_count
        return SCORE_MAX * (max(SUM_MIN, min(total, sum_max)) - SUM_MIN) // (sum_max - SUM_MIN)

    def _scaled_size(self, size: int, nodes_with_image: int) -> int:
        """Scale an image's size by the fraction of nodes that have it. Computed in float64 and truncated, as upstream does."""
        return int(size * (nodes_with_image / self.table.node_count))


PLUGIN = ImageLocality
