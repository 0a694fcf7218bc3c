"""Image garbage collection, as pure functions.

Above the high threshold of disk usage, unused images are removed until the low one is reached, least recently used first. Images younger
than the minimum age are kept.

Upstream: pkg/kubelet/images/image_gc_manager.go.
"""

from collections.abc import Iterable, Sequence
from typing import NamedTuple


class UnusedImage(NamedTuple):
    """An image that no container uses."""

    name: str
    size_bytes: int
    last_used_ns: int
    pulled_ns: int


def usage_at_high_threshold(capacity: int, high_percent: int) -> int:
    """The lowest usage at which images are collected. Upstream rounds the usage up to whole percent."""
    return capacity * (high_percent - 1) // 100 + 1


def bytes_to_free(capacity: int, available: int, high_percent: int, low_percent: int) -> int:
    """How many bytes to free; 0 while usage is below the high threshold."""
    available = max(min(available, capacity), 0)
    if not capacity or 100 - available * 100 // capacity < high_percent:
        return 0
    return capacity * (100 - low_percent) // 100 - available


def choose_for_removal(images: Iterable[UnusedImage], wanted_bytes: int | None, now_ns: int, age_ns_min: int) -> tuple[Sequence[str], int]:
    """The images to remove, and the bytes that this frees. With ``wanted_bytes=None``, all that are old enough. O(n log n)."""
    chosen: list[str] = []
    freed = 0
    for image in sorted(images, key=lambda each: (each.last_used_ns, each.pulled_ns, each.name)):
        if wanted_bytes is not None and freed >= wanted_bytes:
            break
        if now_ns - image.pulled_ns >= age_ns_min:
            chosen.append(image.name)
            freed += image.size_bytes
    return chosen, freed
