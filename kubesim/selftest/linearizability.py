"""Decide whether a history of concurrent operations is linearizable: as if each took effect at one instant between call and return.

The algorithm is that of Wing and Gong with Lowe's cache, as in Porcupine (anishathalye/porcupine). It is a backtracking search over a
doubly linked list of all calls and returns in time order. When an operation is chosen to take effect, it is *lifted* out of the list. Each
*configuration* (the set of operations that took effect, and the state after them) is explored only once.

An operation whose outcome is unknown may take effect at any time after its call, or never. The search is exponential at worst, so a model
may split a history into independent *partitions*, such as one per key.

kubesim's main checker, ``Quorum.check``, relies on etcd's revisions to order operations. This one does not, so the tests use it as a
cross-check.
"""

from collections.abc import Callable, Generator, Hashable, Iterable, Sequence
from typing import Any, NamedTuple

State = Hashable


class Operation(NamedTuple):
    """One operation of one client. ``call`` and ``return_`` are positions in any total order. ``return_`` is None if it never returned."""

    input: Any
    output: Any
    call: int
    return_: int | None
    client: int = 0


class Model(NamedTuple):
    """A sequential specification: ``step(state, input, output)`` gives the next state, or ``REFUSED`` when the output is impossible."""

    initial: State
    step: Callable[[Any, Any, Any], Any]
    partition: Callable[[Sequence[Operation]], Iterable[Sequence[Operation]]] | None = None


REFUSED = object()


class Verdict(NamedTuple):
    """The result of ``check``. Unless ``ok``, ``longest_order`` is the longest valid order found, and ``rest`` has the other operations."""

    ok: bool
    longest_order: tuple[Operation, ...] = ()
    rest: tuple[Operation, ...] = ()
    configurations_count: int = 0


class _Node:
    """A call or a return in the list of events."""

    __slots__ = ("index", "match", "next", "previous")

    def __init__(self, index: int) -> None:
        self.index = index
        self.match: _Node | None = None  # a call's return; None for a return
        self.previous: _Node = self
        self.next: _Node | None = None


def _build_event_list(operations: Sequence[Operation]) -> _Node:
    """Build the list of events in order; at equal positions calls come before returns. Return its head."""
    after_all = max((max(op.call, op.return_ or 0) for op in operations), default=0) + 1
    events: list[tuple[int, int, int, _Node]] = []  # (position, 0 for a call or 1 for a return, index of the operation, node)
    for index, op in enumerate(operations):
        call, return_ = _Node(index), _Node(index)
        call.match = return_
        events.append((op.call, 0, index, call))
        events.append((after_all if op.return_ is None else op.return_, 1, index, return_))
    events.sort(key=lambda event: event[:3])
    head = tail = _Node(-1)
    for *_, node in events:
        tail.next, node.previous = node, tail
        tail = node
    return head


def _lift(call: _Node) -> None:
    """Take a call and its return out of the list."""
    call.previous.next = call.next
    assert call.next is not None and call.match is not None, "a call is followed at least by its return"
    call.next.previous = call.previous
    return_ = call.match
    return_.previous.next = return_.next
    if return_.next is not None:
        return_.next.previous = return_.previous


def _unlift(call: _Node) -> None:
    """Put a call and its return back: the reverse of ``_lift``, in reverse order."""
    return_ = call.match
    assert return_ is not None and call.next is not None, "a call is followed at least by its return"
    return_.previous.next = return_
    if return_.next is not None:
        return_.next.previous = return_
    call.previous.next = call
    call.next.previous = call


CONFIGURATIONS_PER_SLICE = 10_000  # a slice is the work done on one partition before the search switches to the next


def _explore(model: Model, operations: Sequence[Operation]) -> Generator[None, None, Verdict]:
    """Search for a valid order of one partition's operations. Yield after every slice of configurations, and return the verdict.

    Sets of operations are bit masks, with bit i for ``operations[i]``.
    """
    head = _build_event_list(operations)
    unreturned_mask = sum(1 << index for index, op in enumerate(operations) if op.return_ is None)
    all_mask = (1 << len(operations)) - 1
    state: Any = model.initial
    applied_mask = 0
    seen: set[tuple[int, Any]] = {(0, state)}
    stack: list[tuple[_Node, Any]] = []  # the calls that have taken effect, each with the state before it
    longest: list[int] = []
    node = head.next
    while node is not None and applied_mask | unreturned_mask != all_mask:
        if node.match is not None:  # a call: try to let it take effect now
            op = operations[node.index]
            next_state = model.step(state, op.input, op.output)
            configuration = (applied_mask | 1 << node.index, next_state)
            if next_state is not REFUSED and configuration not in seen:
                seen.add(configuration)
                stack.append((node, state))
                applied_mask, state = configuration
                _lift(node)
                node = head.next
                if not len(seen) % CONFIGURATIONS_PER_SLICE:
                    yield
            else:
                node = node.next
            continue
        # A return whose operation has not taken effect: undo the last choice.
        if len(stack) > len(longest):
            longest = [call.index for call, _ in stack]
        if not stack:
            ordered = set(longest)
            rest = tuple(op for index, op in enumerate(operations) if index not in ordered)
            return Verdict(False, tuple(operations[index] for index in longest), rest, len(seen))
        call, state = stack.pop()
        applied_mask &= ~(1 << call.index)
        _unlift(call)
        node = call.next
    return Verdict(True, configurations_count=len(seen))


def check(model: Model, operations: Sequence[Operation], slices_max: int = 0) -> Verdict:
    """Decide whether the history is linearizable under ``model``.

    The partitions are searched round-robin, because one may fail quickly while another takes very long. If ``slices_max`` is given,
    a partition that is undecided after that many slices counts as linearizable.
    """
    partitions = model.partition(operations) if model.partition else (operations,)
    searches = [_explore(model, partition) for partition in partitions]
    configurations_total = round_count = 0
    while searches:
        round_count += 1
        if slices_max and round_count > slices_max:
            break
        unfinished = []
        for search in searches:
            try:
                next(search)
                unfinished.append(search)
            except StopIteration as stop:
                verdict: Verdict = stop.value
                configurations_total += verdict.configurations_count
                if not verdict.ok:
                    return verdict._replace(configurations_count=configurations_total)
        searches = unfinished
    return Verdict(True, configurations_count=configurations_total)


# -- two models

UNKNOWN = "unknown"  # the output of an operation whose result was not observed


def _register_step(state: Any, input_: tuple, output: Any) -> Any:
    kind, *arguments = input_
    if kind == "read":
        return state if output in (UNKNOWN, state) else REFUSED
    if kind == "write":
        return arguments[0]
    expected, new = arguments
    if state == expected:
        return new if output in (UNKNOWN, True) else REFUSED
    return state if output in (UNKNOWN, False) else REFUSED


def _by_key(operations: Sequence[Operation]) -> list[list[Operation]]:
    partitions: dict[Any, list[Operation]] = {}
    for op in operations:
        partitions.setdefault(op.input[1], []).append(op)
    return list(partitions.values())


def _key_value_step(state: Any, input_: tuple, output: Any) -> Any:
    kind, _, *arguments = input_
    if kind == "get":
        return state if output in (UNKNOWN, state) else REFUSED
    return arguments[0] if kind == "put" else state + arguments[0]


REGISTER = Model(None, _register_step)
"""One register: ("read",) -> value, ("write", value), ("cas", expected, new) -> bool; empty at first (None)."""

KEY_VALUE = Model("", _key_value_step, _by_key)
"""Strings by key: ("get", key) -> value, ("put", key, value), ("append", key, value); empty strings at first."""
