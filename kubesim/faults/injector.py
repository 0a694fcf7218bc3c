"""Begins and ends a cluster's faults at their times, and logs both. All faults pass through here, whether from a file, HTTP or Python.

Its timers are ordinary events rather than background ones, so a cluster does not count as converged while a fault is still scheduled to
begin or end.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from kubesim.api.problems import Problem
from kubesim.faults.api import KINDS as API_KINDS
from kubesim.faults.contract import Fault, Recurrence, SpendingUndo, Target, Undo
from kubesim.faults.node_sets import nodes_switched_off
from kubesim.faults.scenario import from_value
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import HORIZON_NS

RANDOM_FAILURES = "random-failures"
UNUSED_STREAM = Stream(0, "unused")


class Entry(NamedTuple):
    """One entry of the fault log. ``what`` is "begins" or "ends", and ``number`` identifies the fault."""

    time_ns: int
    name: str
    kind: str
    what: str
    number: int = 0


class Remainder(NamedTuple):
    """A fault that has yet to begin, or what is left of one that has begun."""

    number: int
    has_begun: bool
    fault: Fault


class Injector:
    """Schedules, begins and ends the faults of one cluster. Each fault is identified by a serial number."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self._active: dict[int, tuple[Fault, Undo]] = {}  # by number: the fault and the function that undoes it
        self._power_faults: dict[str, dict[int, Fault]] = {}  # by node and number: the active power faults that name the node
        self._scheduled: dict[int, Fault] = {}  # by number: the faults that have not begun yet
        self._due_ns: dict[int, int] = {}  # by number: when a scheduled fault begins, or an active one ends
        self.count = 0  # the last number that a fault has got
        self._stream_counts: Counter[str] = Counter()
        self.log: list[Entry] = []
        self.recurrences: list[Recurrence] = []
        self.victim_chances: list[float] = []  # for each victim that was chosen at random: the chance that it was a given candidate
        self.on_begin: list[Callable[[], object]] = []  # called just before each fault begins

    def __repr__(self) -> str:
        return f"<Faults that have begun: {self.counts()}>"

    def schedule(self, fault: Fault) -> int:
        """Schedule a fault relative to now, and return its number."""
        self.count += 1
        self._schedule(fault, self.count)
        return self.count

    def _schedule(self, fault: Fault, number: int) -> None:
        self._scheduled[number] = fault
        if fault.at_ns <= HORIZON_NS:
            self._due_ns[number] = self.target.kernel.now_ns + fault.at_ns
            self.target.kernel.at(self._due_ns[number], self._begin_scheduled, number)

    def start(self, document: Mapping[str, Any]) -> list[int]:
        """Inject the faults of a parsed fault scenario, and return their numbers. Raises ScenarioError.

        A fault without an ``at`` time begins immediately.
        """
        return [self.schedule(fault) if fault.at_ns else self.begin(fault) for fault in from_value(document, self.target)]

    def begin(self, fault: Fault) -> int:
        """Begin a fault now, ignoring its ``at_ns``. Return the number to pass to ``end``."""
        self.count += 1
        self._begin(fault, self.count)
        return self.count

    def _begin_scheduled(self, number: int) -> None:
        del self._due_ns[number]
        if number in self._scheduled:  # otherwise it was cancelled
            self._begin(self._scheduled.pop(number), number)

    def _begin(self, fault: Fault, number: int) -> None:
        for listener in self.on_begin:
            listener()
        self._log_event(fault, "begins", number)
        stream = self._new_stream(fault) if fault.kind.draws else UNUSED_STREAM
        undo = fault.kind.begin(self.target, fault.parameters, stream)
        if undo is not None:  # None means that the fault has nothing to undo
            self._active[number] = (fault, undo)
            for node in nodes_switched_off(fault):
                self._power_faults.setdefault(node, {})[number] = fault
            if fault.duration_ns is not None and _ends_by_itself(fault):
                self._due_ns[number] = self.target.kernel.now_ns + fault.duration_ns
                self.target.kernel.after(fault.duration_ns, self.end, number)

    def _new_stream(self, fault: Fault) -> Stream:
        """Return a random stream that depends on the cluster's seed, and on the fault's kind, seed, start and simple parameters.

        A selector and ``of`` are no simple parameters, so faults that differ only in those are told apart by the order in which they
        begin. Seeded programs depend on these draws.
        """
        simple_values = [value for value in fault.parameters.values() if isinstance(value, str | int | list)]
        name = f"fault/{fault.kind.name}/{fault.seed}/{fault.at_ns}/{simple_values}"
        self._stream_counts[name] += 1
        return self.target.kernel.rng(f"{name}/{self._stream_counts[name]}")

    def choose_victims[Victim](self, candidates: list[Victim], count: int, stream: Stream) -> list[Victim]:
        """Return ``count`` of the candidates at random, or all if there are no more. ``candidates`` is shuffled."""
        stream.shuffle(candidates)
        if count < len(candidates):
            self.victim_chances += [1 / len(candidates)] * count
        return candidates[:count]

    def end(self, number: int) -> None:
        """End a fault. Does nothing if it has ended already or has nothing to undo."""
        found = self._active.pop(number, None)
        if found is not None:
            fault, undo = found
            self._due_ns.pop(number, None)
            for node in nodes_switched_off(fault):
                del self._power_faults[node][number]
                if not self._power_faults[node]:
                    del self._power_faults[node]
            undo()
            self._log_event(fault, "ends", number)

    def end_all(self) -> None:
        """End every active fault, the latest first."""
        for number in sorted(self._active, reverse=True):
            self.end(number)

    def limit_scheduled(self) -> None:
        """Let each fault that has yet to begin, and would never end, end as soon as it has begun."""
        for number, fault in self._scheduled.items():
            if not _ends_by_itself(fault):
                self._scheduled[number] = fault._replace(duration_ns=0)

    def cancel_scheduled(self) -> None:
        """Drop the faults that have yet to begin."""
        self._scheduled.clear()

    def scheduled(self) -> set[int]:
        """The numbers of the faults that have yet to begin."""
        return set(self._scheduled)

    def active(self) -> dict[int, Fault]:
        """The faults that have begun and can still be ended, by number."""
        return {number: fault for number, (fault, _) in self._active.items()}

    def remainders(self) -> Iterator[Remainder]:
        """Yield what is left of the active faults, and then the scheduled ones. Their times count from now."""
        now_ns = self.target.kernel.now_ns
        end_ns = self._due_ns | {each.fault_number: each.next_ns for each in self.recurrences}
        for number, (fault, undo) in self._active.items():
            duration_ns = end_ns[number] - now_ns if number in end_ns else None
            rest = undo.rest() if isinstance(undo, SpendingUndo) else [fault.parameters]
            for parameters in rest:
                yield Remainder(number, True, fault._replace(parameters=parameters, at_ns=0, duration_ns=duration_ns))
        for number, fault in self._scheduled.items():
            at_ns = self._due_ns[number] - now_ns if number in self._due_ns else fault.at_ns
            yield Remainder(number, False, fault._replace(at_ns=at_ns))

    def resume(self, remainders: Iterable[Remainder], count: int) -> None:
        """Take over the faults of a saved cluster, under their numbers. ``count`` is the last number that it had given."""
        self.count = count
        for number, has_begun, fault in remainders:
            if not has_begun:
                self._schedule(fault, number)
            elif number in self._active:  # several faults do the rest of one
                self.count += 1
                self._begin(fault, self.count)
            else:
                self._begin(fault, number)

    def recurs(self) -> bool:
        """Return whether random failures are active that have no end."""
        return any(fault.kind.name == RANDOM_FAILURES and fault.duration_ns is None for fault, _ in self._active.values())

    def awaits_recovery(self) -> bool:
        """Return whether a fault is active that will end by itself: one with a duration, or a random failure."""
        faults = [fault for fault, _ in self._active.values()]
        others = [fault for fault in faults if fault.kind.name != RANDOM_FAILURES]
        return any(_ends_by_itself(fault) or len(others) < len(faults) for fault in others)

    def awaits_change(self) -> bool:
        """Return whether a fault will still begin or end at a set time, or a random failure is being repaired."""
        will_begin = any(fault.at_ns <= HORIZON_NS for fault in self._scheduled.values())
        will_end = any(_ends_by_itself(fault) for fault, _ in self._active.values())
        return will_begin or will_end or any(each.is_under_repair for each in self.recurrences)

    def end_matching(self, is_undone: Callable[[Fault], bool]) -> None:
        """End the active faults for which ``is_undone`` is true. Call this after a manual repair, such as booting a host."""
        for number, fault in self.active().items():
            if is_undone(fault):
                self.end(number)

    def end_power_faults(self, node: str, is_off: Callable[[str], bool]) -> None:
        """End the power faults that name a node that has been booted, unless another of their nodes is still off."""
        for number, fault in list(self._power_faults.get(node, {}).items()):
            if not any(map(is_off, nodes_switched_off(fault))):
                self.end(number)

    def counts(self) -> dict[str, int]:
        """How many faults of each kind have begun."""
        return dict(sorted(Counter(entry.kind for entry in self.log if entry.what == "begins").items()))

    def no_effect_warnings(self) -> list[Problem]:
        """Return warnings for the end of a run: about faults that have not begun, and API faults that hit no request."""
        warnings = []
        late_kinds = sorted({fault.kind.name for fault in self._scheduled.values()})
        if late_kinds:
            message = f"the run ended before {len(self._scheduled)} of them began: {', '.join(late_kinds)}"
            warnings.append(Problem("faults", message, code="late-faults"))
        api_kinds = [kind for kind in self.counts() if kind in API_KINDS]
        if api_kinds and not self.target.api.log:
            names = ", ".join(api_kinds)
            warnings.append(Problem("faults", f"{names} hit no request; API faults apply to your controllers and to HTTP clients"))
        return warnings

    def _log_event(self, fault: Fault, what: str, number: int) -> None:
        kernel = self.target.kernel
        self.log.append(Entry(kernel.now_ns, fault.name, fault.kind.name, what, number))
        kernel.trace.record("fault", what, fault.kind.name, fault.name)


def _ends_by_itself(fault: Fault) -> bool:
    """Return whether a fault has a duration that a run can outlast."""
    return fault.duration_ns is not None and fault.duration_ns <= HORIZON_NS
