"""CRI: the RuntimeService and ImageService through which a kubelet uses its container runtime.

Unlike a real CRI call, a call here returns at once, with its outcome and its duration. The caller then lets that much virtual time pass. An
outcome with an error is a failure after that duration. ``simulated.py`` implements both services.

Upstream: k8s.io/cri-api/pkg/apis/runtime/v1 (RuntimeService, ImageService).
"""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

# The outcomes are plain tuples for speed: each container start makes one or two.
# In each of them, the error is a message, or "" on success.
SandboxOutcome = tuple[str, str, int]  # the Pod's IP address, error, duration_ns
PullOutcome = tuple[str, int, int, int]  # error, size_bytes, waited_ns (in the queue), duration_ns
StartOutcome = tuple[str, str, str, int]  # container ID, waiting reason (set only on failure), error, duration_ns
StopOutcome = tuple[int, str, int]  # exit code, reason, duration_ns


class ImageRecord(NamedTuple):
    """An image on a node."""

    name: str
    size_bytes: int


class ImageService(Protocol):
    """Images of one node."""

    def has_image(self, image: str, now_ns: int) -> bool:
        """Whether the image is on the node."""

    def image_ref(self, image: str) -> str:
        """The ``imageID`` that containers of the image report."""

    def pull_image(self, image: str, now_ns: int) -> PullOutcome:
        """Pull an image, queued behind earlier pulls."""

    def remove_image(self, image: str) -> None:
        """Remove an image from the node."""

    def list_images(self, now_ns: int) -> Sequence[ImageRecord]:
        """The images on the node, largest first."""
