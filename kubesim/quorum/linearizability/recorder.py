"""``Recorder``: a program records its own operations, and a small model says whether they are linearizable."""

import inspect
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from itertools import count
from typing import NoReturn, cast

from kubesim._base.callables import signature_of
from kubesim.quorum.linearizability.calls import Call, Calls
from kubesim.quorum.linearizability.model import Invocation, Model
from kubesim.quorum.linearizability.search import first_failure
from kubesim.quorum.linearizability.witness import explain

Where = Callable[[], tuple[str, float | None]]  # returns the caller's host, and the time in seconds
# Python looks these up on the class, so ``__getattr__`` is not asked for them.
SPECIAL_METHODS = ("__bool__", "__len__", "__contains__", "__getitem__", "__setitem__", "__delitem__")


class Recorder:
    """Records operations from any thread, and checks that each could have taken effect at one instant between its call and its return.

    An operation that raises, or has not returned, has an unknown outcome: it may take effect at any later time, or never.
    ``Quorum.recorder`` returns a recorder that also notes hosts and virtual times.

    Args:
        model: A class that does the same job in memory. Each method is an operation, and returns what the program's must return. It
            raises where the operation cannot happen, as ``acquire`` of a lock that is held. Its state is copied with ``deepcopy``.
        where: Returns the caller's host and the time in seconds, for reports.

    Attributes:
        calls (list[Call]): The operations, in the order in which they began.

    Examples:
        >>> recorder = Recorder(list)
        >>> queue = recorder.wrap([])
        >>> queue.append("a")
        >>> with recorder.record("pop", 0) as call:
        ...     call.result = "b"
        >>> recorder.check()
        Traceback (most recent call last):
        kubesim.quorum.checks.rules.Broken: M1: the last operation returns 'b', but the model returns 'a' [fits-the-model]
          #1..#2  append('a') -> None
          #3..#4  pop(0) -> 'b'
    """

    def __init__(self, model: Callable[[], object], *, where: Where = lambda: ("", None)) -> None:
        if not callable(model):
            raise TypeError(f"model is {model!r}; expected a class, or a function that returns a new model")
        self.calls: list[Call] = []
        self._create_model = model
        self._prototype = model()
        self._where = where
        self._positions = count(1)

    @contextmanager
    def record(self, operation: str, /, *arguments: object, key: Hashable = None) -> Iterator[Call]:
        """Record the ``with`` block as a call of the model's method ``operation``. Set ``result`` on the ``Call`` that it yields.

        Operations with different ``key``s are independent: each key has a model of its own, which makes the check much faster.

        Raises:
            TypeError: The model has no such method, or the arguments do not fit it.
        """
        with self._recording(Invocation(operation, arguments, {}), key) as call:
            yield call

    def wrap[Subject](self, subject: Subject, *, key: Hashable = None) -> Subject:
        """Return a proxy of your object that records each call of a method that the model has too, plain or ``async``.

        That includes the methods behind ``len``, ``in`` and ``[]``. Calls that the object makes on itself are not recorded.
        """
        special = {name: _forwarder(name) for name in SPECIAL_METHODS if hasattr(type(subject), name)}
        return cast(Subject, type("_Proxy", (_Proxy,), special)(self, subject, key))

    @contextmanager
    def _recording(self, invocation: Invocation, key: Hashable) -> Iterator[Call]:
        self._check_invocation(invocation)
        host, seconds = self._where()
        call = Call(deepcopy(invocation), key, host, next(self._positions), seconds)
        self.calls.append(call)
        yield call
        call.result = deepcopy(call.result)  # the program may go on to change it
        call.returned_seconds, call.returned = self._where()[1], next(self._positions)

    def _check_invocation(self, invocation: Invocation) -> None:
        method = getattr(self._prototype, invocation.name, None)
        if not callable(method) or inspect.iscoroutinefunction(method):
            raise TypeError(f"the model {type(self._prototype).__name__} has no plain method {invocation.name!r}")
        if inspect.ismethod(method):
            try:
                signature_of(method).bind(*invocation.arguments, **invocation.keywords)
            except TypeError as error:
                raise TypeError(f"{invocation} does not fit the model's method: {error}") from None

    def check(self, *, max_steps: int = 300_000) -> None:
        """Verify that the operations so far are linearizable.

        Args:
            max_steps: The limit of the search, which is exponential at worst, beyond two steps for each operation.

        Raises:
            Broken: They are not. The message shows the few operations that contradict each other.
            Undecided: The search has reached its limit.
        """
        by_key: dict[Hashable, list[Call]] = {}
        for call in sorted(self.calls, key=lambda call: call.called):
            if not call.is_discarded:
                by_key.setdefault(call.key, []).append(call)
        histories = [Calls(Model(self._create_model), calls) for calls in by_key.values()]
        failure = first_failure([history.search() for history in histories], max_steps + 2 * len(self.calls))
        if failure is not None:
            number, verdict = failure
            raise explain(histories[number], verdict)


def _forwarder(name: str) -> Callable[..., object]:
    def forward(proxy: "_Proxy", *arguments: object) -> object:
        return cast(Callable[..., object], proxy.__getattr__(name))(*arguments)

    return forward


class _Proxy:
    def __init__(self, recorder: Recorder, subject: object, key: Hashable) -> None:
        vars(self)["_parts"] = recorder, subject, key

    def __enter__(self, *exception: object) -> NoReturn:
        raise TypeError("a with block hides its calls from the recorder; call the object's methods, such as acquire and release")

    __exit__ = __aenter__ = __aexit__ = __enter__

    def __iter__(self) -> Iterator[object]:
        return iter(vars(self)["_parts"][1])  # not recorded, since iterators cannot be compared

    def __setattr__(self, name: str, value: object) -> None:
        setattr(vars(self)["_parts"][1], name, value)

    def __getattr__(self, name: str) -> object:
        recorder, subject, key = vars(self)["_parts"]
        method = getattr(subject, name)
        if not callable(method) or not callable(getattr(recorder._prototype, name, None)):
            return method

        def call_plain(*arguments: object, **keywords: object) -> object:
            with recorder._recording(Invocation(name, arguments, keywords), key) as call:
                result = call.result = method(*arguments, **keywords)
            return result

        async def call_async(*arguments: object, **keywords: object) -> object:
            with recorder._recording(Invocation(name, arguments, keywords), key) as call:
                result = call.result = await method(*arguments, **keywords)
            return result

        return call_async if inspect.iscoroutinefunction(method) else call_plain
