"""The types that all faults share: ``Kind``, ``Fault``, the ``Target`` cluster, and the validators of fault parameters.

A kind of fault is implemented by a function ``begin(target, parameters, stream)``, which injects the fault and returns a function that
undoes it, or None if there is nothing to undo. It makes lasting changes only through ``ActiveEffects``, which keeps a change until the last
fault that caused it ends, so faults can overlap. It draws random numbers only from ``stream``, so that it does not affect other faults.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

from kubesim.api.kinds.contract import Kind as ApiKind
from kubesim.api.problems import Problem
from kubesim.api.reading import checker
from kubesim.api.selectors import Selector, as_text, parse
from kubesim.faults.effects import ActiveEffects, Undo
from kubesim.faults.interceptor import Faults
from kubesim.faults.node_states import NodeStates
from kubesim.kernel.durations import read_argument
from kubesim.kernel.loop import Kernel
from kubesim.kernel.rng import Stream
from kubesim.kubelet.kubelets import Kubelets
from kubesim.network.links import NodeLinks
from kubesim.types import Object

Parameters = Mapping[str, Any]
Begin = Callable[["Target", Parameters, Stream], Undo | None]
Eviction = Callable[[], bool]  # tries to evict one Pod, and returns False if that must be tried again
SEED_MAX = 2**64 - 1


class Provider(Protocol):
    """The cloud provider of a node autoscaler. An empty string as pool, zone or capacity type matches any."""

    def offering_keys(self) -> Collection[tuple[str, str, str]]:
        """Return the (pool, zone, capacity type) of each kind of node that the provider offers."""

    def exhaust_capacity(self, pool: str, zone: str, capacity_type: str) -> Undo:
        """Make launches of the matching nodes fail for lack of capacity. Return a function that undoes this."""

    def spot_nodes(self, pool: str, zone: str) -> Sequence[str]:
        """Return the names of the spot nodes that run in this pool and zone."""

    def interrupt(self, node: str, notice_ns: int) -> None:
        """Reclaim a spot node after a notice period of ``notice_ns``."""


@dataclass
class Recurrence:
    """Something that fails at random from ``start_ns`` until ``end_ns``: a node, a group of nodes or a component."""

    name: str
    mtbf_ns: int
    mttr_ns: int
    start_ns: int
    end_ns: int | None = None
    fault_number: int = 0  # of the fault that is being repaired; 0 while the thing works
    next_ns: int = 0  # when it is repaired, or fails next

    @property
    def is_under_repair(self) -> bool:
        """Whether it has failed, and is not repaired yet."""
        return bool(self.fault_number)


@dataclass(frozen=True)
class SpendingUndo:
    """Ends a fault that is used up over time, so that a loaded cluster must not begin it again as it was.

    ``rest`` returns the parameters of the faults that would do what is left.
    """

    undo: Undo
    rest: Callable[[], list[Parameters]]

    def __call__(self) -> None:
        """End the fault."""
        self.undo()


class FaultInjector(Protocol):
    """The methods of ``Injector`` that a fault uses to begin and end other faults."""

    recurrences: list[Recurrence]

    def begin(self, fault: "Fault") -> int:
        """Begin a fault at once, and return its number."""

    def choose_victims[Victim](self, candidates: list[Victim], count: int, stream: Stream) -> list[Victim]:
        """Return ``count`` of the candidates at random."""

    def end(self, number: int) -> None:
        """End a fault."""


class Target(Protocol):
    """The cluster into which faults are injected, reduced to the operations that faults use."""

    kernel: Kernel  # the simulation's event loop and clock
    kubelets: Kubelets
    api: Faults  # injects errors and delays into API requests
    effects: ActiveEffects
    nodes: NodeStates  # applies faults to worker nodes
    links: NodeLinks  # the partitions and latencies between nodes

    @property
    def faults(self) -> FaultInjector:
        """The injector."""

    def warn(self, problem: Problem) -> None:
        """Add a problem to the cluster's warnings."""

    def provider(self) -> Provider | None:
        """The cloud provider, or None if the cluster has no node autoscaler."""

    def kinds(self) -> Sequence[ApiKind]:
        """The kinds of objects that the apiserver stores."""

    def node_names(self) -> Collection[str]:
        """The names of the nodes that have a kubelet."""

    def stored(self, resource: str, known: Object) -> Object:
        """The stored version of one of the "nodes" or "pods". Its kubelet, which has ``known``, may not have seen its latest labels."""

    def hosts(self) -> Sequence[str]:
        """The names of the control plane's simulated machines. Empty unless the control plane has several hosts."""

    def host(self, name: str) -> Any:
        """Return the ``kubesim.faults.hosts.Host`` of this name."""

    def controllers(self) -> Sequence[str]:
        """The names of the controllers that the user has added."""

    def components(self) -> Sequence[str]:
        """The names of the components that can crash or be paused."""

    def crash(self, component: str, host: str) -> Undo:
        """Kill a component on one host, or on all if ``host`` is empty. Return a function that restarts it."""

    def pause(self, component: str, host: str) -> Undo:
        """Freeze a component and queue its incoming messages. Return a function that resumes it."""

    def slow_disk(self, host: str, latency_ns: int) -> Undo:
        """Set the fsync latency of the etcd member on a host. Return a function that restores the latency."""

    def delete_pod(self, namespace: str, name: str) -> None:
        """Delete a Pod as a user does."""

    def set_unschedulable(self, name: str, is_unschedulable: bool) -> bool:
        """Cordon or uncordon a node, and return whether that has changed it."""

    def evictions(self, node_name: str) -> Sequence[Eviction]:
        """Return a function for each Pod that a drain removes from a node."""


class Parameter(NamedTuple):
    """A parameter of a kind of fault. ``read(value, target)`` returns the validated value, or raises ValueError."""

    name: str
    read: Callable[[Any, Target], Any]
    default: Any = None
    required: bool = False


class Kind(NamedTuple):
    """A kind of fault, such as ``fail-node``.

    ``check`` validates the parameters in combination, and yields (parameter name, message) for each problem.
    """

    name: str
    summary: str
    begin: Begin
    parameters: tuple[Parameter, ...] = ()
    needs_duration: bool = False  # a duration is required, because the fault would otherwise generate events forever
    check: Callable[[Target, Parameters], Iterable[tuple[str, str]]] = lambda target, parameters: ()
    draws: bool = True  # whether ``begin`` reads its stream; if not, none is seeded for it


class Fault(NamedTuple):
    """One fault to inject: its kind, parameters and timing.

    ``at_ns`` counts from the start of the scenario. With a ``duration_ns`` of None, the fault lasts until it is ended explicitly.

    ``is_rule`` marks a fault of API requests that the user wrote as ``{kind: ...}``, without ``at`` or ``duration``. It affects only the
    response when the fault is posted to the HTTP server. That response then describes which requests the fault matches, instead of giving
    the fault's number.
    """

    kind: Kind
    parameters: Parameters
    at_ns: int = 0
    duration_ns: int | None = None
    seed: int = 0
    name: str = ""
    is_rule: bool = False


def ignoring_target(read: checker.Reader) -> Callable[[Any, Target], Any]:
    """Turn a validator ``read(value)`` into a ``Parameter.read`` function, which also receives the target."""
    return lambda value, target: read(value)


boolean = ignoring_target(checker.satisfying(lambda value: isinstance(value, bool), "true or false"))


def number(low: int, high: int) -> Callable[[Any, Target], int]:
    """Return a validator for integers from ``low`` to ``high``."""
    return ignoring_target(checker.whole(low, high))


# The rest of this module are validators for ``Parameter.read``. Each is named after the kind of value that it accepts.
duration = ignoring_target(read_argument)
factor = ignoring_target(checker.number(1, 10_000))


def node(value: Any, target: Target) -> str:
    """Validate the name of a node."""
    names = target.node_names()
    if not isinstance(value, str) or value not in names:
        example = f", such as {min(names)}" if names else ""
        raise ValueError(f"there is no such node; expected one of the {len(names)} nodes of this cluster{example}")
    return str(value)


def nodes(value: Any, target: Target) -> list[str]:
    """Validate a non-empty list of node names, or a single name. Return a list."""
    values = value if isinstance(value, list | tuple) else [value]
    if not values:
        raise ValueError("expected at least one node")
    return [node(each, target) for each in values]


def text(value: Any, target: Target) -> str:
    """Validate a non-empty string."""
    if not isinstance(value, str) or not value:
        raise ValueError("expected a string")
    return value


def controller(value: Any, target: Target) -> str:
    """Validate the name of a controller that the user has added."""
    if value not in target.controllers():
        raise ValueError(f"there is no such controller; expected {', '.join(target.controllers()) or 'one from add_controller'}")
    return str(value)


def percent(value: Any, target: Target) -> int:
    """Parse a percentage, given as ``"95%"`` or as an integer from 0 to 100."""
    amount = value.removesuffix("%") if isinstance(value, str) else value
    if isinstance(amount, str) and amount.isdigit():
        amount = int(amount)
    if isinstance(amount, bool) or not isinstance(amount, int) or not 0 <= amount <= 100:
        raise ValueError('expected a percentage from "0%" to "100%"')
    return amount


def selector(value: Any, target: Target) -> Selector:
    """Parse a label selector in kubectl's syntax, or a dict of labels."""
    if not isinstance(value, str | Mapping):
        raise ValueError('expected a label selector such as "app=web"')
    try:
        return parse(as_text(value))
    except TypeError as error:
        raise ValueError(str(error)) from None


def component(value: Any, target: Target) -> str:
    """Validate the name of a component: one of ``target.components()``, or "kubelet"."""
    known = (*target.components(), "kubelet")
    if value not in known:
        raise ValueError(f"there is no such component; expected one of {', '.join(known)}")
    return str(value)


def host(value: Any, target: Target) -> str:
    """Validate the name of a control plane host."""
    known = target.hosts()
    if value not in known:
        expected = f"one of {', '.join(known)}" if known else "a cluster with control_planes above 1"
        raise ValueError(f"there is no such host; expected {expected}")
    return str(value)
