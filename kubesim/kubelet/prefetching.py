"""What the busiest steps of a Pod read of its worker. Among thousands of nodes none of it is in the processor's caches by then.

Only speed depends on these paths (``_core/prefetch.pyx``); a test sees to it that each of them leads somewhere.
"""

from kubesim._core.support.prefetch import Prefetcher

_EVENTS = ("pod.metadata.name", "pod.metadata.uid", "pod.metadata.resourceVersion", "node.recorder.*")
_IMAGES = ("state.facts.containers.*.image", "node.images._ready_ns", "node.images._records")
_STATUS = ("pod.metadata.uid", "pod.spec", "pod.status", "name", "state.containers.*", "node.host.ip", "node.host.ips.*", "node.user")

BEFORE_PULL = Prefetcher(*_EVENTS, *_IMAGES, "state.containers.*", "node.stream", "node.runtime.behaviours")
BEFORE_START = Prefetcher(*_EVENTS, *_STATUS, "state.facts.containers.*.running", "state.facts.spec", "node.workers")
BEFORE_REPORT = Prefetcher(*_STATUS)
