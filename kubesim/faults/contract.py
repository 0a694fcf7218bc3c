"""What a fault is, what it can reach, and how its parameters are read.

A kind of fault is a function ``begin(target, parameters, stream)`` that does the damage and returns its undo, or None if there is nothing
to undo. It changes lasting states only through holds (``holds.py``), so that faults can overlap. It draws only from its own stream, so
that adding a fault changes nothing about the others.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from kubesim.api import checker
from kubesim.api.problems import Problem
from kubesim.api.selectors import Selector, parse
from kubesim.faults.holds import End, Holds
from kubesim.faults.interceptor import Faults
from kubesim.faults.node_states import NodeStates
from kubesim.kernel.loop import Kernel
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import read_duration
from kubesim.kubelet.kubelets import Kubelets
from kubesim.network.links import NodeLinks

__all__ = ["CONTROL_PLANE", "End", "Fault", "Kind", "Parameter", "Parameters", "Provider", "Target"]

Parameters = Mapping[str, Any]
Begin = Callable[["Target", Parameters, Stream], End | None]
SEED_MAX = 2**64 - 1
CONTROL_PLANE = ("kube-controller-manager", "kube-scheduler", "kube-apiserver", "etcd")


class Provider(Protocol):
    """The cloud of a node autoscaler. An empty pool, zone or capacity type means any."""

    def places(self) -> Collection[tuple[str, str, str]]:
        """The (pool, zone, capacity type) of everything that it offers."""

    def sell_out(self, pool: str, zone: str, capacity_type: str) -> End:
        """Refuse launches of these nodes; returns what ends that."""

    def spot_nodes(self, pool: str, zone: str) -> Sequence[str]:
        """The names of the spot nodes that run there."""

    def interrupt(self, node: str, notice_ns: int) -> None:
        """Take a node away after a notice."""


class Injecting(Protocol):
    """The injector, as a fault that begins others uses it."""

    def begin(self, fault: "Fault") -> int:
        """Begin a fault at once, and return its number."""

    def end(self, number: int) -> None:
        """End a fault."""


class Target(Protocol):
    """What faults need of a cluster."""

    kernel: Kernel
    kubelets: Kubelets
    api: Faults
    holds: Holds
    nodes: NodeStates
    links: NodeLinks

    @property
    def faults(self) -> Injecting:
        """The injector."""

    def warn(self, problem: Problem) -> None:
        """Add a warning to the cluster's."""

    def provider(self) -> Provider | None:
        """The cloud, if the cluster has a node autoscaler."""

    def node_names(self) -> Collection[str]:
        """The names of the nodes that have a kubelet."""

    def hosts(self) -> Sequence[str]:
        """The machines of the control plane; none for one in this process."""

    def host(self, name: str) -> Any:
        """One of these machines, a ``kubesim.faults.hosts.Host``."""

    def controllers(self) -> Sequence[str]:
        """The names of the user's own controllers."""

    def components(self) -> Sequence[str]:
        """The components that can crash or be paused."""

    def crash(self, component: str, host: str) -> End:
        """Kill a component (on one host, or everywhere when ``host`` is empty); returns what starts it again."""

    def pause(self, component: str, host: str) -> End:
        """Freeze a component, and queue its messages; returns what resumes it."""

    def slow_disk(self, host: str, latency_ns: int) -> End:
        """Set the fsync latency of the etcd member on a host; returns what restores it."""

    def delete_pod(self, namespace: str, name: str) -> None:
        """Delete a Pod as a user does."""


class Parameter(NamedTuple):
    """A parameter of a fault; ``read(value, target)`` raises ValueError with what was expected."""

    name: str
    read: Callable[[Any, Target], Any]
    default: Any = None
    required: bool = False


class Kind(NamedTuple):
    """A kind of fault. ``lasting``: it needs a duration, without which it would never end.

    ``check`` yields (parameter, message) for what is wrong with the parameters taken together.
    """

    name: str
    summary: str
    begin: Begin
    parameters: tuple[Parameter, ...] = ()
    lasting: bool = False
    check: Callable[[Target, Parameters], Iterable[tuple[str, str]]] = lambda target, parameters: ()


class Fault(NamedTuple):
    """A fault with its time: ``at_ns`` from the start of the scenario, ``duration_ns`` None for one that lasts until it is ended.

    ``is_rule`` marks an API fault that was written as ``{kind: ...}`` without times. The server responds with its rule, not its number.
    """

    kind: Kind
    parameters: Parameters
    at_ns: int = 0
    duration_ns: int | None = None
    seed: int = 0
    name: str = ""
    is_rule: bool = False


def shaped(read: checker.Reader) -> Callable[[Any, Target], Any]:
    """The reader of a parameter that does not depend on the cluster."""
    return lambda value, target: read(value)


def number(low: int, high: int) -> Callable[[Any, Target], int]:
    """A whole number in a range."""
    return shaped(checker.whole(low, high))


span = shaped(read_duration)
factor = shaped(checker.number(1, 10_000))


def node(value: Any, target: Target) -> str:
    """The name of a node."""
    names = target.node_names()
    if not isinstance(value, str) or value not in names:
        example = f", such as {min(names)}" if names else ""
        raise ValueError(f"there is no such node; expected one of the {len(names)} nodes of this cluster{example}")
    return str(value)


def nodes(value: Any, target: Target) -> list[str]:
    """A list of nodes, not empty, or a single one."""
    values = value if isinstance(value, list | tuple) else [value]
    if not values:
        raise ValueError("expected at least one node")
    return [node(each, target) for each in values]


def text(value: Any, target: Target) -> str:
    """A string that is not empty."""
    if not isinstance(value, str) or not value:
        raise ValueError("expected a string")
    return value


def controller(value: Any, target: Target) -> str:
    """The name of one of the user's own controllers."""
    if value not in target.controllers():
        raise ValueError(f"there is no such controller; expected {', '.join(target.controllers()) or 'one from add_controller'}")
    return str(value)


def percent(value: Any, target: Target) -> int:
    """A share as ``"95%"`` or a number from 0 to 100."""
    found = value.removesuffix("%") if isinstance(value, str) else value
    if isinstance(found, str) and found.isdigit():
        found = int(found)
    if isinstance(found, bool) or not isinstance(found, int) or not 0 <= found <= 100:
        raise ValueError('expected a percentage from "0%" to "100%"')
    return found


def selector(value: Any, target: Target) -> Selector:
    """A label selector as kubectl takes it."""
    if not isinstance(value, str):
        raise ValueError('expected a label selector such as "app=web"')
    return parse(value)


def component(value: Any, target: Target) -> str:
    """A component of the control plane, or "kubelet"."""
    known = (*target.components(), "kubelet")
    if value not in known:
        raise ValueError(f"there is no such component; expected one of {', '.join(known)}")
    return str(value)


def host(value: Any, target: Target) -> str:
    """A machine of the control plane."""
    known = target.hosts()
    if value not in known:
        found = f"one of {', '.join(known)}" if known else "a cluster with control_planes above 1"
        raise ValueError(f"there is no such host; expected {found}")
    return str(value)
