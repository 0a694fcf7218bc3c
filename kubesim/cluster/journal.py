"""The journal of the calls that changed a cluster, which ``Cluster.fork`` replays on a new one.

Each call is recorded with the kernel's position (events dispatched, time). Runs are not recorded: the replay advances the kernel to the
position of the next call. So predicates and callbacks are not run again; the calls that they made are in the journal.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial, wraps
from typing import Any, NamedTuple, TypeVar, cast

from kubesim.cluster.callbacks import CALLER
from kubesim.errors import ForkError
from kubesim.kernel.loop import Kernel
from kubesim.process.current import check_alive

CALLS_MAX = 200_000
Method = TypeVar("Method", bound=Callable[..., Any])
Part = TypeVar("Part")


class Call(NamedTuple):
    """``function(cluster, *args, **kwargs)``, made at a position of the kernel."""

    dispatched: int
    now_ns: int
    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]


class Journal:
    """The calls made on one cluster. ``obstacle`` says why it cannot be replayed, if so."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._calls: list[Call] = []
        self._in_call = False
        self._lineage: tuple[object, ...] = (object(),)  # a token for each ancestor, and last for this journal
        self.obstacle = ""

    def abandon(self, obstacle: str) -> None:
        """Stop recording; a fork is refused with this reason."""
        self.obstacle = obstacle
        self._calls.clear()

    def record(self, function: Callable[..., Any], bound: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call ``bound``, and note that ``function`` does the same to another cluster. Nested and simulated calls are not noted."""
        check_alive()
        caller = CALLER.get()
        if caller is not None and self._lineage[-1] in caller.journal._lineage[:-1]:
            raise ForkError("a callback of a fork changes the parent cluster; use the cluster that the callback receives")
        if self._in_call or self.obstacle or self._kernel.is_running:
            return bound(*args, **kwargs)
        args, kwargs = tuple(map(_kept, args)), {name: _kept(value) for name, value in kwargs.items()}
        self._calls.append(Call(self._kernel.dispatched_count, self._kernel.now_ns, function, args, kwargs))
        if len(self._calls) > CALLS_MAX:
            self.abandon(f"more than {CALLS_MAX:,} calls have changed it")
        self._in_call = True
        try:
            return bound(*args, **kwargs)
        finally:
            self._in_call = False

    def track(self, part: Part, locate: Callable[[Any], Any], *methods: str) -> Part:
        """Record calls of some methods of an object that the cluster hands out; ``locate`` finds its counterpart in another cluster."""
        for name in methods:
            if name not in vars(part):
                setattr(part, name, partial(self.record, partial(_call_part, locate, name), getattr(part, name)))
        return part

    def replay(self, cluster: Any) -> None:
        """Bring a new cluster of the same configuration to this one's state. Raises ForkError if it arrives elsewhere."""
        kernel = cluster.kernel
        cluster.journal._lineage = (*self._lineage, object())
        for call in self._calls:
            _advance(kernel, call.dispatched, call.now_ns)
            with suppress(Exception):  # it failed the first time too, or the comparison below fails
                call.function(cluster, *call.args, **call.kwargs)
        _advance(kernel, self._kernel.dispatched_count, self._kernel.now_ns)
        if _position(kernel) != _position(self._kernel):
            raise ForkError(
                "the cluster cannot be forked: replaying its calls gave another history. It was changed through cluster.parts, .kernel or "
                ".apiserver, or a controller, webhook, plugin or model keeps state outside it. Use branch() instead"
            )


def recorded(method: Method) -> Method:
    """Mark a method of ``Cluster`` that changes the simulation. Its effect must depend on its arguments alone, not on files."""

    @wraps(method)
    def call(cluster: Any, /, *args: Any, **kwargs: Any) -> Any:
        return cluster.journal.record(call, partial(method, cluster), *args, **kwargs)

    return cast(Method, call)


def _kept(value: Any) -> Any:
    """An argument that later changes by the caller do not reach."""
    if isinstance(value, Iterator):
        return list(value)
    if isinstance(value, Mapping):
        return {key: _kept(item) for key, item in value.items()}
    return [_kept(item) for item in value] if isinstance(value, list) else set(value) if isinstance(value, set) else value


def _call_part(locate: Callable[[Any], Any], name: str, cluster: Any, /, *args: Any, **kwargs: Any) -> None:
    getattr(locate(cluster), name)(*args, **kwargs)


def _advance(kernel: Kernel, dispatched: int, now_ns: int) -> None:
    if now_ns >= kernel.now_ns:
        kernel.run_due(now_ns, max(dispatched - kernel.dispatched_count, 0))


def _position(kernel: Kernel) -> tuple[object, ...]:
    return kernel.now_ns, kernel.dispatched_count, kernel.pending_count, kernel.trace.digest()
