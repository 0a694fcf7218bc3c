"""The ``Model`` interface, which decides how long operations on a simulated node take and how its containers behave.

Simulated containers execute nothing. The kubelet asks the model instead when a container exits, what its probes return, and so on. A
``PodBehaviour`` describes how one Pod's containers act, and is parsed from its ``kubesim.dev/...`` annotations. ``ParsedContainerSpec``
is the parsed spec of a container, and a ``Stream`` is a seeded random number generator. Durations are nanoseconds.
"""

from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Protocol

from kubesim.api.curve import Curve
from kubesim.kernel.rng import Stream
from kubesim.kubelet.facts import ParsedContainerSpec
from kubesim.kubelet.models.distribution import Distribution, IntOrDistribution
from kubesim.types import Object

# The fields whose value is drawn once per Pod.
DRAWN_ONCE = ("ready_after_ns", "live_for_ns", "listens_after_ns", "start_delay_ns", "stop_delay_ns")


class Image(NamedTuple):
    """An image in its registry; a pull fails with ``error`` when it is not empty."""

    size_bytes: int
    error: str = ""


class PeriodicWrite(NamedTuple):
    """A container appends the line ``text`` to the file at ``path`` every ``period_ns``."""

    path: str
    period_ns: int
    text: str


class Listener(NamedTuple):
    """A TCP port on which a container listens. With neither ``path`` nor ``is_grpc``, it passes any probe."""

    port: int
    path: str = ""
    is_grpc: bool = False


class Answer(NamedTuple):
    """A probe result, valid until ``until_ns`` (None: forever)."""

    success: bool
    message: str
    until_ns: int | None


class CrashLoop(NamedTuple):
    """A crash loop: for its first ``starts`` starts, a container exits with ``code`` after running for ``after_ns``."""

    starts: int
    after_ns: int
    code: int


@dataclass(slots=True, eq=False)
class ContainerBehaviour:
    """The parsed ``kubesim.dev`` settings of one container.

    A value of None selects the model's default, except in ``ready_after_ns``, where it means that the container never becomes ready.
    """

    explicit_settings: tuple[str, ...] = ()  # the settings that annotations give; they override what the command implies
    run_for_ns: IntOrDistribution | None = None
    exit_codes: tuple[int, ...] | Distribution = (0,)  # one for each restart, of which the last repeats; or a distribution
    crashes: CrashLoop | None = None
    ready_after_ns: Any = 0  # this and the next three may be distributions until ``Draws`` draws from them
    live_for_ns: Any = None  # how long it runs before its liveness probe starts to fail
    start_delay_ns: Any = 0
    stop_delay_ns: Any = None  # the time from SIGTERM to its exit; NEVER_NS if it ignores SIGTERM
    pull_error: str = ""
    stop_exit_code: int | None = None
    writes: tuple[PeriodicWrite, ...] = ()
    tails: tuple[str, ...] = ()  # the paths of files whose lines appear in the container's log
    usage: dict[str, Curve] = field(default_factory=dict)  # by resource: memory and ephemeral-storage in bytes, cpu in millicores
    volumes: dict[str, Curve] = field(default_factory=dict)  # bytes written into emptyDir volumes, by name
    listens: tuple[Listener, ...] = ()  # if it is empty, the ports are inferred from the spec
    listens_after_ns: Any = 0  # it too may be a distribution

    def copy(self) -> "ContainerBehaviour":
        """A copy that may be modified."""
        return replace(self, usage=dict(self.usage), volumes=dict(self.volumes))


@dataclass(slots=True, eq=False)
class PodBehaviour:
    """The behaviour of a Pod's containers: ``by_container`` by name, ``default`` for the others. ``problems`` lists invalid settings."""

    default: ContainerBehaviour
    by_container: dict[str, ContainerBehaviour]
    problems: tuple[str, ...] = ()  # one message for each invalid setting
    is_default: bool = False  # whether the Pod has no settings, which enables fast paths; false in a ``copy``

    def of(self, name: str) -> ContainerBehaviour:
        """The behaviour of a container."""
        return self.by_container.get(name, self.default)

    def copy(self) -> "PodBehaviour":
        """A copy that may be modified."""
        by_container = {name: behaviour.copy() for name, behaviour in self.by_container.items()}
        return PodBehaviour(self.default.copy(), by_container, self.problems)


class Model(Protocol):
    """Decides how containers behave and how long operations on a node take. All nodes share one model.

    Durations are nanoseconds. To keep runs deterministic, a method has no side effects and draws random numbers only from ``stream``,
    for example with ``stream.between(low, high)``.
    """

    def behaviour(self, pod: Object) -> PodBehaviour:
        """Return the behaviour of a Pod's containers.

        Called when a kubelet admits the Pod, and again when its annotations change, including those that a Behavior gives it.
        """

    def sandbox_ns(self, stream: Stream) -> int:
        """Return the time to create a sandbox and its network."""

    def start_ns(self, stream: Stream, behaviour: ContainerBehaviour, container: ParsedContainerSpec) -> int:
        """Return the time to create and start a container."""

    def image(self, image: str) -> Image:
        """Look up an image in the registry."""

    def pull_ns(self, stream: Stream, image: Image, is_present: bool) -> int:
        """Return the time to pull an image, without queueing. If ``is_present``, the node only has to resolve the tag."""

    def run(
        self, stream: Stream, behaviour: ContainerBehaviour, container: ParsedContainerSpec, restarts: int, stays: bool
    ) -> tuple[int, int] | None:
        """Return (run time, exit code) for a container that starts, or None if it keeps running.

        ``restarts`` is its restart count. ``stays`` is true for a container that is meant to run indefinitely rather than to completion.
        ``stream`` belongs to this start of this container, and is the same on every node.
        """

    def stop(self, stream: Stream, behaviour: ContainerBehaviour, container: ParsedContainerSpec) -> tuple[int, int, int]:
        """Return (duration of the preStop hook, time from SIGTERM to exit, exit code) for a container that is stopped."""

    def probe(self, behaviour: ContainerBehaviour, container: ParsedContainerSpec, kind: int, started_ns: int, now_ns: int) -> Answer:
        """Return a probe's result. ``kind`` is ``STARTUP``, ``READINESS`` or ``LIVENESS`` of ``kubesim.kubelet.facts``."""
