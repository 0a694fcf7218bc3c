"""Begin and end faults at their times, and log both. Every fault passes through here, whichever way it came in.

A fault that begins or ends in the future keeps a cluster from being converged.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from kubesim.api.problems import Problem
from kubesim.faults.api import KINDS as API_KINDS
from kubesim.faults.contract import End, Fault, Target
from kubesim.faults.scenario import from_value
from kubesim.kernel.rng import Stream


class Entry(NamedTuple):
    """One line of the log: ``what`` is "begins" or "ends", and ``number`` is the fault's."""

    time_ns: int
    name: str
    kind: str
    what: str
    number: int = 0


class Injector:
    """The faults of one cluster."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self._open: dict[int, tuple[Fault, End]] = {}
        self._waiting: dict[int, Fault] = {}
        self._count = 0
        self._stream_counts: Counter[str] = Counter()
        self.log: list[Entry] = []

    def __repr__(self) -> str:
        return f"<Faults that have begun: {self.counts()}>"

    def schedule(self, fault: Fault) -> int:
        """Schedule a fault relative to now, and return its number."""
        self._count += 1
        kernel = self.target.kernel
        self._waiting[self._count] = fault
        kernel.at(kernel.now_ns + fault.at_ns, self._begin, fault, self._count)
        return self._count

    def start(self, document: Mapping[str, Any]) -> list[int]:
        """Inject the faults of a parsed document; one without ``at`` begins at once. Raises ScenarioError."""
        return [self.schedule(fault) if fault.at_ns else self.begin(fault) for fault in from_value(document, self.target)]

    def begin(self, fault: Fault) -> int:
        """Begin at once, whatever the fault's time; return its number for ``end``."""
        self._count += 1
        self._begin(fault, self._count)
        return self._count

    def _begin(self, fault: Fault, number: int) -> None:
        self._waiting.pop(number, None)
        self._note(fault, "begins", number)
        end = fault.kind.begin(self.target, fault.parameters, self._stream(fault))
        if end is not None:
            self._open[number] = (fault, end)
            if fault.duration_ns is not None:
                self.target.kernel.after(fault.duration_ns, self.end, number)

    def _stream(self, fault: Fault) -> Stream:
        """A stream that depends on the cluster's seed and on this fault, but not on different faults."""
        plain = [value for value in fault.parameters.values() if isinstance(value, str | int | list)]
        name = f"fault/{fault.kind.name}/{fault.seed}/{fault.at_ns}/{plain}"
        self._stream_counts[name] += 1
        return self.target.kernel.rng(f"{name}/{self._stream_counts[name]}")

    def end(self, number: int) -> None:
        """End a fault; one that has ended, or has nothing to undo, stays as it is."""
        found = self._open.pop(number, None)
        if found is not None:
            fault, undo = found
            undo()
            self._note(fault, "ends", number)

    def end_all(self) -> None:
        """End every active fault, the latest first."""
        for number in sorted(self._open, reverse=True):
            self.end(number)

    def active(self) -> dict[int, Fault]:
        """The faults that have begun and can still be ended, by number."""
        return {number: fault for number, (fault, _) in self._open.items()}

    def repaired(self, is_undone: Callable[[Fault], bool]) -> None:
        """End the faults whose damage the caller has undone, as by booting a node."""
        for number, fault in self.active().items():
            if is_undone(fault):
                self.end(number)

    def counts(self) -> dict[str, int]:
        """How many faults of each kind have begun."""
        return dict(sorted(Counter(entry.kind for entry in self.log if entry.what == "begins").items()))

    def without_effect(self) -> list[Problem]:
        """Return warnings for the end of a run: the faults that have not begun, and API faults that hit no request."""
        found = []
        if late := sorted({fault.kind.name for fault in self._waiting.values()}):
            found.append(Problem("faults", f"the run ended before {len(self._waiting)} of them began: {', '.join(late)}"))
        if (kinds := [kind for kind in self.counts() if kind in API_KINDS]) and not self.target.api.log:
            found.append(Problem("faults", f"{', '.join(kinds)} hit no request; API faults apply to your controllers and to HTTP clients"))
        return found

    def _note(self, fault: Fault, what: str, number: int) -> None:
        kernel = self.target.kernel
        self.log.append(Entry(kernel.now_ns, fault.name, fault.kind.name, what, number))
        kernel.trace.record("fault", what, fault.kind.name, fault.name)
