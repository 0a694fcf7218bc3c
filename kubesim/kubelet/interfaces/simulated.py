"""The simulated container runtime of one node. It implements both CRI services; a configurable ``Model`` supplies durations and errors.

Calls return at once with the duration that the operation will take in virtual time. Images are pulled one at a time in order
(serializeImagePulls, upstream's default), or in parallel. If an image is already being pulled, a second pull only resolves the tag, and
ends no earlier than the first. A container ID is a hash of the Pod's uid, the container's name and the attempt, so it is the same in every
run. A Pod's *behaviour* describes how its simulated containers act, such as how long they take to start and to stop.
"""

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from functools import lru_cache
from hashlib import blake2b

from kubesim.api.memo import evict_if_full
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import SECOND
from kubesim.kubelet.eviction.images import UnusedImage
from kubesim.kubelet.facts import ParsedContainerSpec
from kubesim.kubelet.image_names import digest_of, repository_of
from kubesim.kubelet.interfaces.cni import CniPlugin
from kubesim.kubelet.interfaces.cri import ImageRecord, PullOutcome, SandboxOutcome, StartOutcome, StopOutcome
from kubesim.kubelet.models.annotations import DEFAULT_BEHAVIOUR
from kubesim.kubelet.models.contract import Model, PodBehaviour
from kubesim.types import Object

RUNTIME_NAME = "containerd"
TERM_GRACE_NS_MIN = 2 * SECOND  # upstream gives every container this long between TERM and KILL
KILLED_EXIT_CODE = 137
RECORDS_MAX = 4096
REFS_MAX = 16_384

_shared_record = lru_cache(RECORDS_MAX)(ImageRecord)  # the nodes of a cluster have the same few images


class SimulatedImages:
    """The ImageService: the node's images, and its queue of pulls."""

    __slots__ = (
        "_busy_until_ns", "_errors", "_last_used_ns", "_model", "_ready_ns", "_records", "_refs", "_serialize", "_stream", "changed",
        "slowness", "total_bytes",
    )  # fmt: skip

    def __init__(
        self, model: Model, stream: Stream, refs: dict[str, str], serialize: bool = True, errors: Mapping[str, str] | None = None
    ) -> None:
        self._model = model
        self._stream = stream
        self._refs = refs  # the cache of ``image_ref``, shared by all nodes of a cluster
        self._serialize = serialize
        self._errors = {} if errors is None else errors  # injected pull errors by image pattern; also shared
        self.slowness = 1  # a factor on all durations, raised by the slow-disk fault
        self._ready_ns: dict[str, int] = {}  # by image: when its pull completes
        self._records: dict[str, ImageRecord] = {}
        self._busy_until_ns = 0
        self._last_used_ns: dict[str, int] = {}
        self.total_bytes = 0  # including the images being pulled
        self.changed = False  # an image was added or removed; the kubelet resets this when it schedules a status update

    def has_image(self, image: str, now_ns: int) -> bool:
        """Whether the image's pull has completed."""
        ready_ns = self._ready_ns.get(image)
        return ready_ns is not None and ready_ns <= now_ns

    def image_ref(self, image: str) -> str:
        """Return the image's name as containerd resolves it: ``repository@sha256:...``. The result is cached."""
        ref = self._refs.get(image)
        if ref is None:
            evict_if_full(self._refs, REFS_MAX)
            ref = self._refs[image] = f"{repository_of(image)}@sha256:{digest_of(image)}"
        return ref

    def pull_image(self, image: str, now_ns: int, error: str = "") -> PullOutcome:
        """Queue a pull, which ``error`` fails. Return its outcome as (error, size in bytes, ns spent in the queue, ns spent pulling)."""
        registry_image = self._model.image(image)
        if self._errors or error:
            error = next((text for pattern, text in self._errors.items() if fnmatchcase(image, pattern)), error)
            registry_image = registry_image._replace(error=error or registry_image.error)
        start_ns = self._busy_until_ns if self._serialize and self._busy_until_ns > now_ns else now_ns
        ready_ns = self._ready_ns.get(image)
        duration_ns = round(self._model.pull_ns(self._stream, registry_image, ready_ns is not None) * self.slowness)
        end_ns = start_ns + duration_ns
        if ready_ns is not None and ready_ns > end_ns:
            end_ns = ready_ns
        self._busy_until_ns = max(self._busy_until_ns, end_ns)
        if not registry_image.error and ready_ns is None:
            self._ready_ns[image] = end_ns
            self._records[image] = _shared_record(image, registry_image.size_bytes)
            self.total_bytes += registry_image.size_bytes
            self.changed = True
        return registry_image.error, registry_image.size_bytes, start_ns - now_ns, end_ns - start_ns

    def preload(self, image: str, size_bytes: int) -> None:
        """Record an image that is on the node already, without pulling it."""
        if image not in self._ready_ns:
            self._ready_ns[image] = 0
            self._records[image] = _shared_record(image, size_bytes)
            self.total_bytes += size_bytes

    def remove_image(self, image: str) -> None:
        """Remove an image; one that is not there is not an error."""
        if self._ready_ns.pop(image, None) is not None:
            self.total_bytes -= self._records.pop(image).size_bytes
            self._last_used_ns.pop(image, None)
            self.changed = True

    def mark_used(self, image: str, now_ns: int) -> None:
        """Record when an image was last used, because one of its containers was removed."""
        self._last_used_ns[image] = now_ns

    def gc_candidates(self, now_ns: int) -> list[UnusedImage]:
        """All pulled images, with the times that garbage collection needs. The caller filters out those in use. O(images)."""
        return [
            UnusedImage(name, self._records[name].size_bytes, self._last_used_ns.get(name, 0), ready_ns)
            for name, ready_ns in self._ready_ns.items()
            if ready_ns <= now_ns
        ]

    def next_arrival_ns(self, now_ns: int) -> int | None:
        """When the next new image will be on the node, or None if none is on its way."""
        if self._busy_until_ns <= now_ns:
            return None
        return min((ready_ns for ready_ns in self._ready_ns.values() if ready_ns > now_ns), default=None)

    def list_images(self, now_ns: int) -> Sequence[ImageRecord]:
        """The pulled images, largest first and then by name."""
        present = [record for name, record in self._records.items() if self._ready_ns[name] <= now_ns]
        return sorted(present, key=lambda record: (-record.size_bytes, record.name))

    def abort_pulls(self, now_ns: int) -> None:
        """Drop the pulls in flight, because the node has lost power."""
        self._busy_until_ns = 0
        for image in [name for name, ready_ns in self._ready_ns.items() if ready_ns > now_ns]:
            self.remove_image(image)


class SimulatedRuntime:
    """The RuntimeService. Durations come from the model, and Pod IPs from the CNI plugin."""

    __slots__ = ("_host_ip", "_model", "_network", "_stream", "behaviours", "slowness")

    def __init__(self, model: Model, stream: Stream, network: CniPlugin, host_ip: str) -> None:
        self._model = model
        self._stream = stream
        self._network = network
        self._host_ip = host_ip
        self.slowness = 1  # a factor on the durations of sandbox creation and container starts, raised by the slow-disk fault
        self.behaviours: dict[str, PodBehaviour] = {}  # by uid, for the Pods whose behaviour is not the default

    def set_behaviour(self, uid: str, behaviour: PodBehaviour) -> None:
        if behaviour.is_default:
            self.behaviours.pop(uid, None)
        else:
            self.behaviours[uid] = behaviour

    def run_pod_sandbox(self, uid: str, host_network: bool) -> SandboxOutcome:
        """Create a sandbox, and return (Pod IP, error, duration in ns). The IP stays allocated until the sandbox is stopped."""
        duration_ns = round(self._model.sandbox_ns(self._stream) * self.slowness)
        if host_network:
            return self._host_ip, "", duration_ns
        ip, error = self._network.add(uid)
        if not error:
            return ip, "", duration_ns
        sandbox = blake2b(uid.encode(), digest_size=32).hexdigest()
        why = f'plugin type="host-local" failed (add): failed to allocate for range 0: {error}'
        message = f'Failed to create pod sandbox: rpc error: code = Unknown desc = failed to setup network for sandbox "{sandbox}": {why}'
        return "", message, duration_ns

    def stop_pod_sandbox(self, uid: str) -> None:
        """Free the sandbox's IP."""
        self._network.delete(uid)

    def start_container(self, uid: str, pod: Object, container: ParsedContainerSpec, attempt: int) -> StartOutcome:
        """Start a container, and return (container ID, waiting reason, error, duration in ns). It never fails in this runtime."""
        behaviour = self.behaviours[uid].of(container.name) if uid in self.behaviours else DEFAULT_BEHAVIOUR.default
        duration_ns = round(self._model.start_ns(self._stream, behaviour, container) * self.slowness)
        identity = blake2b(f"{uid}/{container.name}/{attempt}".encode(), digest_size=32).hexdigest()
        return f"{RUNTIME_NAME}://{identity}", "", "", duration_ns

    def pre_stop_ns(self, uid: str, container: ParsedContainerSpec) -> int:
        """Return the duration of a preStop hook that runs ahead of ``stop_container``."""
        if not container.has_pre_stop:
            return 0
        behaviour = self.behaviours.get(uid, DEFAULT_BEHAVIOUR).of(container.name)
        hook_ns, _, _ = self._model.stop(self._stream, behaviour, container)
        return hook_ns

    def stop_container(self, uid: str, pod: Object, container: ParsedContainerSpec, grace_ns: int) -> StopOutcome:
        """Stop a container, and return (exit code, reason, duration in ns).

        The preStop hook runs first, and then SIGTERM is sent. SIGKILL follows after the rest of the grace period, but at least 2 s later.
        """
        behaviour = self.behaviours.get(uid, DEFAULT_BEHAVIOUR).of(container.name)
        hook_ns, delay_ns, code = self._model.stop(self._stream, behaviour, container)
        hook_ns = min(hook_ns, grace_ns)
        allowed_ns = max(grace_ns - hook_ns, TERM_GRACE_NS_MIN)
        if delay_ns > allowed_ns:
            return KILLED_EXIT_CODE, "Error", hook_ns + allowed_ns
        return code, "Completed" if code == 0 else "Error", hook_ns + delay_ns
