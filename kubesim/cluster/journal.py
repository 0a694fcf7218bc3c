"""The journal of the calls that changed a cluster, which ``Cluster.fork`` replays on a new cluster.

Each call is recorded with the position of the kernel: its count of dispatched events and its time. The ``run_*`` calls are not recorded;
the replay just advances the kernel to the position of the next call. Predicates and callbacks are therefore not run again, but the calls
that they made are in the journal.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial, wraps
from typing import Any, NamedTuple, cast

from kubesim._core.kernel.long_call import CHANGE, LongCall
from kubesim.cluster.callbacks import CALLER
from kubesim.drive.session import check_intact
from kubesim.errors import ForkError
from kubesim.hosting.threads.current import check_alive
from kubesim.kernel.loop import Kernel

CALLS_MAX = 200_000


class Call(NamedTuple):
    """``function(cluster, *args, **kwargs)``, made at a position of the kernel."""

    dispatched: int  # the number of events that the kernel had run
    now_ns: int
    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]


class Journal:
    """The calls made on one cluster. ``obstacle`` is the reason why they cannot be replayed, or empty if they can."""

    def __init__(self, kernel: Kernel, after_call: Callable[[], object]) -> None:
        self._kernel = kernel
        self._after_call = after_call
        self._calls: list[Call] = []
        self._in_call = False
        self._lineage: tuple[object, ...] = (object(),)  # a unique token for each cluster that this one was forked from, then its own
        self.obstacle = ""

    def abandon(self, obstacle: str) -> None:
        """Stop recording. Later attempts to fork the cluster are refused, with ``obstacle`` as the reason."""
        self.obstacle = obstacle
        self._calls.clear()

    def record(self, function: Callable[..., Any], invoke: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Return ``invoke(*args, **kwargs)``, and record the call so that it can be replayed as ``function(cluster, *args, **kwargs)``.

        Calls made inside another recorded call or inside a kernel event are not recorded, because the replay repeats them anyway.
        """
        check_alive()  # raises if the caller is a simulated process that has been killed
        # ``caller`` is the cluster whose user callback is running, if any. It must not be a descendant of this cluster.
        caller = CALLER.get()
        if caller is not None and self._lineage[-1] in caller.journal._lineage[:-1]:
            raise ForkError("a callback of a fork changes the parent cluster; use the cluster that the callback receives")
        if self._in_call or self._kernel.is_running:
            return invoke(*args, **kwargs)
        check_intact(self._kernel)
        with LongCall(self._kernel, CHANGE):
            result = invoke(*args, **kwargs) if self.obstacle else self._record(function, invoke, args, kwargs)
        self._after_call()
        return result

    def _record(self, function: Callable[..., Any], invoke: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        args = tuple(map(_copy_argument, args))
        kwargs = {name: _copy_argument(value) for name, value in kwargs.items()}
        self._calls.append(Call(self._kernel.dispatched_count, self._kernel.now_ns, function, args, kwargs))
        if len(self._calls) > CALLS_MAX:
            self.abandon(f"more than {CALLS_MAX:,} calls have changed it")
        self._in_call = True
        try:
            return invoke(*args, **kwargs)
        finally:
            self._in_call = False

    def track[Component](self, component: Component, locate: Callable[[Any], Any], *methods: str) -> Component:
        """Record the calls of ``methods`` on an object that the cluster hands out to the user, and return that object.

        During a replay, ``locate(new_cluster)`` returns the corresponding object, on which the calls are repeated.
        """
        for name in methods:
            if name not in vars(component):
                setattr(component, name, partial(self.record, partial(_call_component, locate, name), getattr(component, name)))
        return component

    def replay(self, cluster: Any) -> None:
        """Bring a new cluster with the same configuration to this cluster's state. Raises ForkError if its history turns out different."""
        check_intact(self._kernel)
        kernel = cluster.kernel
        cluster.journal._lineage = (*self._lineage, object())
        with LongCall(kernel):
            for call in self._calls:
                _advance(kernel, call.dispatched, call.now_ns)
                # Either the original call raised the same error, or the histories differ, which the comparison below detects.
                # The exception of a signal handler is held until it can no longer be suppressed.
                with LongCall(kernel, CHANGE), suppress(Exception):
                    call.function(cluster, *call.args, **call.kwargs)
            _advance(kernel, self._kernel.dispatched_count, self._kernel.now_ns)
        if _position(kernel) != _position(self._kernel):
            raise ForkError(
                "the cluster cannot be forked: replaying its calls gave another history. It was changed through cluster.parts, .kernel or "
                ".apiserver, or a controller, webhook, plugin or model keeps state outside it. Use branch() instead"
            )


def recorded[Method: Callable[..., Any]](method: Method) -> Method:
    """Mark a method of ``Cluster`` that changes the simulation. Its effect must depend on its arguments alone, not on files."""

    @wraps(method)
    def call(cluster: Any, /, *args: Any, **kwargs: Any) -> Any:
        return cluster.journal.record(call, partial(method, cluster), *args, **kwargs)

    return cast(Method, call)


def _copy_argument(value: Any) -> Any:
    """Copy an argument, so that the caller's later changes do not affect the journal."""
    if isinstance(value, Iterator):
        return list(value)
    if isinstance(value, Mapping):
        return {key: _copy_argument(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_copy_argument(item) for item in value]
    return set(value) if isinstance(value, set) else value


def _call_component(locate: Callable[[Any], Any], name: str, cluster: Any, /, *args: Any, **kwargs: Any) -> None:
    getattr(locate(cluster), name)(*args, **kwargs)


def _advance(kernel: Kernel, dispatched: int, now_ns: int) -> None:
    """Run the kernel up to the time ``now_ns``, but stop once it has run ``dispatched`` events in all."""
    if now_ns >= kernel.now_ns:
        kernel.run_due(now_ns, max(dispatched - kernel.dispatched_count, 0))


def _position(kernel: Kernel) -> tuple[object, ...]:
    """Return what must be equal after a replay: the time, the numbers of past and pending events, and a hash of the history."""
    return kernel.now_ns, kernel.dispatched_count, kernel.pending_count, kernel.trace.digest()
