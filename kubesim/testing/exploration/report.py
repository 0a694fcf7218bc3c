"""The results of an exploration."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from textwrap import indent
from typing import NamedTuple

from kubesim.errors import PicklableError
from kubesim.testing.exploration.plan import Plan, encode
from kubesim.testing.exploration.state import Difference
from kubesim.types import Object

DIFFERENCES_SHOWN_MAX = 8


class Finding(NamedTuple):
    """What an oracle holds against a run."""

    oracle: str
    summary: str
    differences: Sequence[Difference] = ()
    cause: BaseException | None = None


class Violation(PicklableError, AssertionError):
    """A run that failed a check.

    Attributes:
        oracle: ``end-state``, ``convergence``, ``hot-loop``, ``terminating``, ``leak``, ``data-loss``, ``invariant``, ``scenario``,
            ``operator`` or ``determinism``.
        summary: What is wrong.
        faults: The faults that it takes, none of which can be left out. Empty if the scenario fails without faults.
        timeline: The writes of the scenario and the controllers, and the faults between them.
        differences: The objects that differ from the run without faults.
        last_error: The controllers' last exceptions, as text.
        replay: A string with which ``explore(scenario, replay=...)`` repeats the run.
    """

    def __init__(self, finding: Finding, seed: int, faults: Plan, timeline: list[str], last_error: str) -> None:
        self.oracle, self.summary, self.differences = finding.oracle, finding.summary, list(finding.differences)
        self.faults = faults
        self.timeline = timeline
        self.last_error = last_error.strip()
        self.replay = encode(seed, faults)
        self.__cause__ = finding.cause
        lines = [self.summary if faults or self.oracle == "determinism" else f"the scenario fails without faults: {self.summary}"]
        for heading, items in (("faults", faults), ("differences", self.differences[:DIFFERENCES_SHOWN_MAX]), ("timeline", timeline)):
            lines += [f"{heading}:", *(indent(str(item), "  ") for item in items)] if items else []
        lines += [self.last_error] if self.last_error not in self.summary else []
        super().__init__("\n".join([*lines, f"replay: {self.replay}"]))

    def as_dict(self) -> Object:
        """The attributes as JSON."""
        plain = {name: getattr(self, name) for name in ("oracle", "summary", "timeline", "last_error", "replay")}
        return {**plain, **{name: [each._asdict() for each in getattr(self, name)] for name in ("faults", "differences")}}


@dataclass
class Coverage:
    """What a passing exploration covered.

    Attributes:
        writes: The controllers' write requests in the run without faults.
        events: Their watch events in that run.
        runs: The runs with faults.
        combinations: How many of these were seeded combinations.
        faults: How many faults of each kind were placed.
        inconclusive: Runs without a verdict, because a fault made the scenario itself take another course.
        unreached: Runs that never came to the request at which a fault was placed.
        skipped: Systematic runs left out because of ``max_runs``.
    """

    writes: int = 0
    events: int = 0
    runs: int = 0
    combinations: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    inconclusive: int = 0
    unreached: int = 0
    skipped: int = 0

    def __str__(self) -> str:
        gaps = "".join(f"; {getattr(self, name)} {name}" for name in ("inconclusive", "unreached", "skipped") if getattr(self, name))
        head = f"no violation in {self.runs} runs ({self.combinations} combinations) over {self.writes} writes and {self.events} events"
        return "\n".join([head + gaps, *(f"  {count:5} {kind}" for kind, count in sorted(self.faults.items()))])
