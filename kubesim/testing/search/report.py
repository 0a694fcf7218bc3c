"""The results of ``explore``: ``Coverage`` if all runs pass, and ``Violation`` if one fails.

``explore`` runs the user's test function, the *scenario*, many times with different faults. A check that fails in a run gives a
``Finding``. Together with the run's faults and ``ReportData``, it becomes a ``Violation``, whose message is the report that the user reads.
``NoVerdict`` is raised if no run could be judged.
"""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from textwrap import fill, indent, shorten
from typing import NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.errors import PicklableError
from kubesim.testing.console import console
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.naming import Place, identity_of
from kubesim.testing.search.plan import DELETION, EDIT_KINDS, Plan, encode
from kubesim.types import Object

DIFFERENCES_SHOWN_MAX = 8
GROUP_SIZE_MIN = 3  # a report points out that findings have a common trait if this many have it
REPORT_LINES_MAX = 100  # a longer report of several findings gives their brief texts
WIDTH = 100
MISSING_WATCH = "missing-watch"
# The oracles that a correct operator can fail if it runs as an external process (a program) and is merely slow.
TIMING_SENSITIVE_ORACLES = ("end-state", "lost-command", "terminating", "leak", "scenario", "convergence", "idle")


class Finding(NamedTuple):
    """A problem that an oracle (a named check) found in a run. ``naming.py`` makes its name from its objects and fields, the ``places``.

    ``symptom`` is a short label, such as ``Secret-missing``, that tells apart the warnings of one oracle.

    ``trait`` describes what it may have in common with findings of other names, such as the error with which the operator fails.
    ``omission`` is a trait that may be the operator's design: it has not reacted to an edit, or has deleted no child.
    ``missing_field`` is the optional field without which the operator crashes.
    If some work keeps failing, ``attempts`` has its first errors and its last, and ``without_count`` is the summary without their number.
    """

    oracle: str
    summary: str
    differences: Sequence[Difference] = ()
    cause: BaseException | None = None
    symptom: str = ""
    places: Sequence[Place] = ()
    trait: str = ""
    omission: str = ""
    missing_field: str = ""
    attempts: tuple[str, ...] = ()
    without_count: str = ""

    @property
    def warning_name(self) -> str:
        """Its key in ``Coverage.warnings``."""
        return f"{self.oracle}/{self.symptom}".rstrip("/")


class ReportData(NamedTuple):
    """The evidence from a run that its report needs."""

    timeline: list[str]
    last_error: str
    logs: Mapping[str, list[str]]  # by operator
    patience: float  # how many real seconds kubesim waits for an external program after each change; 0 on the virtual clock
    scenario: str = ""  # a scenario file that repeats an edit
    notes: tuple[str, ...] = ()  # limits of the simulation that may explain a finding
    last_trouble: Mapping[str, str] = {}  # lines on the controllers' last refused write and last logged error, each with that error


class Violation(PicklableError, AssertionError):
    """A run that failed a check.

    Attributes:
        oracle: ``end-state``, ``missing-watch``, ``convergence``, ``hot-loop``, ``terminating``, ``leak``, ``data-loss``, ``recreated``,
            ``replaced``, ``lost-command``, ``lost-update``, ``invariant``, ``scenario``, ``operator``, ``failing``, ``idle``,
            ``invalid-owner``, ``determinism``, ``edit``, ``history`` or ``crash``.
        name: The oracle, the object and the field, as ``end-state/Secret/default/admin/missing``. Findings are grouped and accepted by it.
        summary: What is wrong.
        faults: A minimal set of faults that reproduces it. Empty if the scenario fails without faults.
        timeline: The writes of the scenario and the controllers, and the faults between them.
        differences: The objects that differ from the run without faults.
        last_error: The controllers' last exceptions, as text.
        last_trouble: Their last refused write, their last logged error, and the error that began their retries, as lines.
        log: The operators' own log around the first fault.
        replay: A string with which ``explore(scenario, replay=...)`` repeats the run.
        run_number: Which of the runs with faults has found it, counted from 1; 0 for the run without faults.
        coverage: With ``keep_going``, what was covered; otherwise None.
        edits: With ``edits``, all that have shown this finding.
        scenario: With ``edits``, the text of a scenario file that repeats the first of them.
    """

    def __init__(self, finding: Finding, seed: int, faults: Plan, evidence: ReportData) -> None:
        self.oracle = finding.oracle
        self.summary = finding.summary
        self.differences = [each.printed() for each in finding.differences]
        # The identity is the set of wrong objects and fields (``parts``), by which violations are compared, and the name made of them.
        self.identity = identity_of(finding.oracle, finding.places, finding.symptom, faults)
        self.name = self.identity.name
        self.faults = faults
        self.timeline = evidence.timeline
        self.last_error = evidence.last_error.strip()
        self.last_trouble = list(evidence.last_trouble)
        self._errors_by_line = evidence.last_trouble
        self.log = [line for lines in evidence.logs.values() for line in lines]
        self.replay = encode(seed, faults, self.identity.parts[0])
        self.run_number = 0
        self.edits: list[str] = []
        self.scenario = evidence.scenario
        self.coverage: Coverage | None = None
        self._findings: list[Violation] = []
        self._edited_fields: set[str] = set()
        self._trait = finding.trait
        self._missing_field = finding.missing_field
        self._omission = finding.omission
        self.__cause__ = finding.cause
        self._brief_text = ""
        # The differences or the crash after an edit show its cause. Any other finding needs its timeline for that.
        if evidence.scenario and (finding.differences or finding.missing_field):
            self._brief_text = self._text(evidence._replace(timeline=[], logs={}, scenario=""))
        super().__init__(self._text(evidence))

    def _text(self, evidence: ReportData) -> str:
        """Return the report: the summary, a section for each kind of evidence, and the name and the replay string."""
        lines = [self.summary if self.faults or self.oracle == "determinism" else f"the scenario fails without faults: {self.summary}"]
        lines += _section("faults", [each for each in self.faults if each.kind not in EDIT_KINDS])
        lines += _section("differences", self.differences[:DIFFERENCES_SHOWN_MAX])
        if (hidden_count := len(self.differences) - DIFFERENCES_SHOWN_MAX) > 0:
            lines.append(f"  ... {hidden_count} more")
        lines += _section("timeline", evidence.timeline)
        for name, log in evidence.logs.items():
            lines += _section(f"log of {name}", log)
        lines += _section("scenario", evidence.scenario.splitlines())
        if not self.log and self.last_error not in self.summary:  # an empty ``last_error`` is in every summary, and so adds no line
            lines.append(self.last_error)
        lines += _not_in(self.summary, self._errors_by_line)
        if evidence.patience and self._may_be_only_slow():
            advice = f"raise {spell_option('--patience')} from {evidence.patience:g} s"
            lines.append(f"If the program was only slow, as in a long back-off, {advice}.")
        lines += _section("notes", evidence.notes)
        return "\n".join([*lines, f"name: {self.name}", f"replay: {self.replay}"])

    def _may_be_only_slow(self) -> bool:
        """Whether a slow program could explain the violation. It cannot if every difference is that an object exists too many times."""
        has_only_duplicates = bool(self.differences) and all(len(each.found) > len(each.expected) > 0 for each in self.differences)
        return self.oracle in TIMING_SENSITIVE_ORACLES and not has_only_duplicates

    @property
    def findings(self) -> list["Violation"]:
        """With ``keep_going``, one violation for each finding, in the order found; otherwise only this one."""
        return self._findings or [self]

    @staticmethod
    def of_all(findings: list["Violation"], coverage: "Coverage") -> "Violation":
        """Return a copy of the first violation, with a message that reports all of them."""
        combined = copy(findings[0])
        combined._findings = findings
        combined.coverage = coverage
        combined.__cause__ = findings[0].__cause__
        report = _report_of_all(findings, coverage, is_brief=False)
        if len(findings) > 1 and len(report.splitlines()) > REPORT_LINES_MAX:
            report = _report_of_all(findings, coverage, is_brief=True)
        combined.args = (report,)
        return combined

    def as_dict(self) -> Object:
        """The attributes as JSON."""
        names = ("oracle", "name", "summary", "timeline", "last_error", "log", "replay", "run_number", "edits", "scenario")
        result = {name: getattr(self, name) for name in names}
        if self.last_trouble:
            result["last_trouble"] = self.last_trouble
        result["faults"] = [each._asdict() for each in self.faults]
        result["differences"] = [each._asdict() for each in self.differences]
        return result


def warning_text(violation: Violation, replay: str) -> str:
    """Return the gist of a violation on one line: its summary, its first difference, and the controllers' last trouble."""
    # Python ends a traceback with "type: message".
    trouble = violation._errors_by_line or {line: line.split(": ", 1)[-1] for line in violation.last_error.splitlines()[-1:]}
    headline = violation.summary.splitlines()[0]
    parts = [headline, *map(str, violation.differences[:1]), *_not_in(headline, trouble)]
    return " ".join(f"{'; '.join(parts)} (replay: {replay})".split())


def _accept_advice(names: list[str]) -> str:
    """Return the line with the flags or the argument that accept these findings, for the user to copy."""
    option = " ".join(f"--accept {name}" for name in names) if console.is_command else f"accept={json.dumps(names)}"
    return f"  if that is intended: {option}"


def _report_of_all(findings: Sequence[Violation], coverage: "Coverage", is_brief: bool) -> str:
    lines = [str(coverage)]
    groups = _groups_by_trait(findings)
    for trait, numbers in groups.items():
        lines.append(_wrapped(f"findings {', '.join(map(str, numbers))} may be one bug: {trait}"))
    omissions, folded_numbers = _fold_omissions(findings)
    lines += omissions
    further_crashes = _further_crashes(findings)
    for number, each in enumerate(findings, 1):
        if number in folded_numbers or number in further_crashes:
            continue
        text = each._brief_text if is_brief and each._brief_text else str(each)
        first_of_group = groups.get(each._trait, [number])[0]
        if number != first_of_group and not each.differences:
            text = f"the same failure as finding {first_of_group}\nname: {each.name}\nreplay: {each.replay}"
        lines += ["", f"finding {number} of {len(findings)}: {text}", *_section("edits", each.edits)]
    if further_crashes:
        lines += ["", *_section("further crashes, whose replay strings give the full reports", [*further_crashes.values()])]
    if is_brief and any(each._brief_text for each in findings):
        lines += ["", "This report is shortened. A replay string gives the full report of its finding."]
    return "\n".join(lines)


def _not_in(summary: str, errors_by_line: Mapping[str, str]) -> list[str]:
    """Return the lines whose error a summary does not have already."""
    return [line for line, error in errors_by_line.items() if error not in summary]


def _fold_omissions(findings: Sequence[Violation]) -> tuple[list[str], set[int]]:
    """Return lines that state each omission once, and the numbers of the findings that need no report of their own after that."""
    groups: dict[str, dict[int, Violation]] = {}
    for number, each in enumerate(findings, 1):
        if each._omission:
            groups.setdefault(each._omission, {})[number] = each
    lines = []
    folded_numbers = set()
    for omission, group in groups.items():
        first, *others = group
        heading = f"findings {', '.join(map(str, group))} may be one bug" if others else f"in finding {first}"
        fields = sorted({name for each in group.values() for name in each._edited_fields})
        lines += ["", _wrapped(f"{heading}: {omission}: {', '.join(fields)}")]
        for number in others:
            if group[number].last_trouble == group[first].last_trouble:  # another error may be another cause
                folded_numbers.add(number)
                difference = shorten(str(group[number].differences[0]), 2 * WIDTH)
                lines.append(f"  finding {number}: {difference} (replay: {group[number].replay})")
        lines.append(_accept_advice([each.name for each in group.values()]))
    return lines, folded_numbers


def _further_crashes(findings: Sequence[Violation]) -> dict[int, str]:
    """Return by number a line for each crash on a missing field, except the first. The summary has both the field and the error."""
    crashes = [(number, each) for number, each in enumerate(findings, 1) if each._missing_field]
    return {number: f"finding {number}: {each.summary} (replay: {each.replay})" for number, each in crashes[1:]}


def _groups_by_trait(findings: Sequence[Violation]) -> dict[str, list[int]]:
    """Return the numbers of the findings, counted from 1, for each trait that several of them have."""
    groups: dict[str, list[int]] = {}
    for number, each in enumerate(findings, 1):
        groups.setdefault(each._trait, []).append(number)
    return {trait: numbers for trait, numbers in groups.items() if trait and len(numbers) >= GROUP_SIZE_MIN}


def _wrapped(note: str) -> str:
    return fill(note, WIDTH, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False)


def _section(heading: str, items: Sequence[object]) -> list[str]:
    """Return a heading and the indented items as lines, or nothing if there are no items."""
    if not items:
        return []
    return [f"{heading}:", *(indent(str(item), "  ") for item in items)]


class InconclusiveWarning(UserWarning):
    """A pass proves less than it seems to: a failed check was set aside since a fault may excuse it, or there is another warning."""


class NoVerdict(PicklableError, ValueError):
    """No run has passed or failed, or a part of the search has tested nothing, as with a misspelt resource in ``faults``.

    Attributes:
        coverage: What is known all the same, such as the warnings of the run without faults.
    """

    def __init__(self, reason: str, coverage: "Coverage") -> None:
        self.coverage = coverage
        super().__init__(f"{reason}\n{coverage}")


@dataclass
class Coverage:
    """What an exploration covered. ``runs`` is the sum of ``passed``, ``violations``, ``inconclusive`` and ``unreached``.

    Attributes:
        writes: The controllers' write requests in the run without faults.
        events: Their watch events in that run.
        runs: The runs with faults. The systematic runs try each request and event.
        combinations: How many of the runs added a fault to an earlier run, aimed at its recovery or drawn at random.
        faults: How many faults of each kind were placed.
        inconclusive: Runs in which a failure was set aside, or a comparison could not be finished. They have not passed.
        unreached: Runs that never came to the request at which a fault was placed.
        skipped: Systematic runs left out because of ``max_runs`` or ``time_limit``.
        reads: The controllers' get and list requests in the run without faults, except those that fill a cache.
        excluded: Systematic runs left out because of ``faults`` and ``skip_faults``.
        failed: With ``keep_going``, how many runs had each finding.
        accepted: How many runs had each accepted finding.
        warnings: Messages by name, about known bugs of kopf, isolated errors in the run without faults, and what could not be checked
            in an external operator.
        uncompared: The inconclusive runs whose state after a step differed in a way that could not be checked.
        execs: The commands that the controllers ran in Pods in the run without faults.
        repeats: Systematic runs left out because they are equivalent to another.
        left: How many of the skipped runs would have tried each kind of fault, and how many combinations the time did not allow.
        unchecked: By name, what no run of this scenario can find.
        passed: Runs whose checks ran to their end and held.
        violations: Runs with a finding, whether accepted or not.
        reasons: By its replay string, why each inconclusive run is so.
        edits: With ``edits``, how many were "compared", a "deletion", "skipped", "immutable" or "without effect". Each counts as one
            run, and the last three as ``unreached``.
        histories: With ``edits``, how many histories of the inputs were "compared" or "skipped". Each counts as one run too.
    """

    writes: int = 0
    events: int = 0
    runs: int = 0
    combinations: int = 0
    faults: Counter[str] = field(default_factory=Counter)
    inconclusive: int = 0
    unreached: int = 0
    skipped: int = 0
    reads: int = 0
    excluded: int = 0
    failed: Counter[str] = field(default_factory=Counter)
    accepted: Counter[str] = field(default_factory=Counter)
    warnings: dict[str, str] = field(default_factory=dict)
    uncompared: int = 0
    execs: int = 0
    repeats: int = 0
    left: Counter[str] = field(default_factory=Counter)
    unchecked: dict[str, str] = field(default_factory=dict)
    passed: int = 0
    violations: int = 0
    reasons: dict[str, str] = field(default_factory=dict)
    edits: Counter[str] = field(default_factory=Counter)
    histories: Counter[str] = field(default_factory=Counter)
    _cost = ""  # what makes the runs slow; only for the text

    @property
    def has_verdict(self) -> bool:
        """Whether any run has passed or failed. Among edits, a deletion or a history that passes is not enough.

        It is true of every coverage that a search returns.
        """
        # True in a search of edits that has tried more than deletions, but could compare none of those edits with a new object.
        has_only_uncompared_edits = bool(self.edits.keys() - {DELETION}) and not self.edits["compared"]
        return bool(self.violations or (self.passed and not has_only_uncompared_edits))

    def _headline(self) -> str:
        if self.failed:
            verdict = f"{len(self.failed)} finding(s)"
        elif not self.has_verdict:
            verdict = "no verdict"
        else:
            verdict = "no new violation" if self.accepted else "no violation"
        if self.edits:
            headline = f"{verdict} in {self.edits.total()} edits: {_counts(', ', self.edits).removeprefix(', ')}"
        else:
            outcomes = {"failed": self.violations, "inconclusive": self.inconclusive, "unreached": self.unreached}
            headline = f"{verdict} in {self.runs} runs: {self.passed} passed{_counts(', ', outcomes)}"
        return headline + _counts("; ", {"not run": self.left.total(), "excluded": self.excluded})

    def __str__(self) -> str:
        lines = [self._headline()]
        if not self.edits and not self.histories:
            others = _counts(", ", {"reads": self.reads, "execs": self.execs})
            lines.append(f"without faults: {self.writes} writes{others} and {self.events} events; combinations tried: {self.combinations}")
        if self.histories:
            lines.append(f"histories of the inputs: {_counts(', ', self.histories).removeprefix(', ')}")
        if self.repeats:
            lines.append(f"equivalent runs left out: {self.repeats}")
        faults = dict(sorted(self.faults.items()))
        for heading, counts in (("findings", self.failed), ("accepted", self.accepted), ("faults", faults), ("left to try", self.left)):
            lines += _section(heading, [f"{count:5} {name}" for name, count in counts.items()])
        notes = [f"warning {name}: {text}" for name, text in self.warnings.items()]
        notes += [f"not checked: {text}" for text in self.unchecked.values()]
        if self._cost:
            notes.append(f"cost: {self._cost}")
        lines += map(_wrapped, notes)
        return "\n".join(lines)


def _counts(separator: str, counts: Mapping[str, int]) -> str:
    """Return text such as ", 2 failed, 1 unreached", with ``separator`` before each count that is not 0."""
    return "".join(f"{separator}{count} {name}" for name, count in counts.items() if count)
