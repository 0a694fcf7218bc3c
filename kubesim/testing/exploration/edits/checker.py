"""The search behind ``explore --edits``, which checks that an operator handles an edited object as it handles a new one.

``EditChecker`` lists the edits of each sample: those that the scenario makes itself, those drawn from the CRD's schema, and a deletion.

It reuses the search for faults. Each plan has one ``Injection`` that only names an edit, and ``EditComparison`` makes the runs for it.

The histories of ``histories.py`` follow the edits, and are named in the same way.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

import orjson

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.api.secret_values import is_secret, redacted
from kubesim.faults.scenario import API_VERSION
from kubesim.testing.exploration.edits.comparison import EditComparison
from kubesim.testing.exploration.edits.definitions import SampleDefinition
from kubesim.testing.exploration.edits.drawing import Drawing
from kubesim.testing.exploration.edits.histories import History, histories_of
from kubesim.testing.exploration.edits.history_comparison import HistoryComparison
from kubesim.testing.exploration.edits.history_run import FailedHistory, SkippedHistory
from kubesim.testing.exploration.edits.results import COMPARED, SKIPPED, WITHOUT_EFFECT, EditResult
from kubesim.testing.exploration.edits.samples import Edit, Input
from kubesim.testing.exploration.health import reported_trouble
from kubesim.testing.exploration.run import Run, Setup
from kubesim.testing.exploration.run_checker import RunChecker
from kubesim.testing.exploration.state import CRD_RESOURCE
from kubesim.testing.exploration.symptoms import object_of
from kubesim.testing.search.contract import Evidence
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.plan import DELETE_SAMPLE, DELETION, EDIT, HISTORY, Injection, Plan
from kubesim.testing.search.report import Coverage, Finding, Violation
from kubesim.types import Object

INLINE_CHARS_MAX = 2_000  # of a definition in a printed scenario
REASON_CHARS_MAX = 300
REASONS_MAX = 4  # for skipping edits, in the verdict; the edits with further reasons are only named
SKIPPED_HISTORY = "skipped-histories"
ONLY_FAILED = "failed-edits"
NO_STANDARD = "uncompared-deletions"
# A field with several edits may get both of these kinds of note.
NO_EFFECT = "without-effect"
HAS_EFFECT = "with-effect"
# The other kinds of note that ``run`` leaves for ``conclude``, with their descriptions.
UNCHECKED = {
    SKIPPED: "skipped edit(s)",
    SKIPPED_HISTORY: "skipped of the inputs' histories",
    ONLY_FAILED: "edit(s) whose objects were not compared because the operator fails",
    NO_STANDARD: "deletion(s) whose leftovers were not sought, because the scenario fails without that sample",
    HISTORY: "edit(s) that differ only in a status, in claims, in old Jobs, or in labels, annotations or defaults that stay",
}


class Note(NamedTuple):
    """What an edit or a history has left unchecked, or that an edit has had an effect."""

    kind: str
    place: Injection
    reason: str = ""


class EditChecker(RunChecker):
    """Implements ``Subject``, which documents the public methods. The run without faults is checked as in any search."""

    def __init__(self, setup: Setup) -> None:
        super().__init__(setup)
        if not self.samples.custom:
            raise ValueError("edits has no sample; expected a scenario that adds an operator, applies a custom resource, and then waits")
        self.combinations = 0  # the default number of random plans with several faults; edits are never combined
        for name, trouble in reported_trouble(self.reference.state).items():
            self.warnings[f"refused/{object_of(name)}"] = f"{name} reports trouble before any drawn edit: {trouble}"
        self._comparison = EditComparison(self.setup, self.samples)
        self._edits: dict[Injection, Edit] = {}
        counts: Counter[Injection] = Counter()
        for edit in self._all_edits():
            kind = DELETE_SAMPLE if edit.is_deletion else EDIT
            field = re.sub(r"[^\w./-]+", "-", edit.field)  # only the characters that a replay string may have
            place = Injection(kind, edit.sample.name, resource=field)
            self._edits[place._replace(after=counts[place])] = edit
            counts[place] += 1
        self._history_comparison = HistoryComparison(self.setup, self.samples)
        self._histories = {each.injection: each for each in histories_of(self.samples, self.fault_free)}
        fields = {edit.field or DELETION for edit in self._edits.values()}
        for pattern in setup.edits:
            if pattern != HISTORY and not any(_selects(pattern, field) for field in fields):
                raise ValueError(f"edits has {pattern}, which matches no field of a sample; expected some of {self._field_names()}")

    def _field_names(self) -> str:
        """Name the fields that the samples have, for the message about a misspelt one."""
        paths = {path for sample in self.samples.custom for path, _ in flatten(sample.body)}
        return f"{', '.join(sorted(paths)):.300}"

    def _all_edits(self) -> Iterator[Edit]:
        """Yield the scenario's own edits, and then the deletion and the drawn edits of the first sample of each kind."""
        yield from self.samples.own_edits
        names = defaultdict(list)  # by kind, for the fields that refer to another object
        for sample in self.samples.applied:
            names[sample.kind].append(meta.name_of(sample.item.object))
        for sample, *peers in self.samples.by_resource.values():
            yield Edit(sample, "", sample.body, sample.body)  # the deletion
            yield from self._drawn_edits(sample, peers, Drawing(names))

    def _drawn_edits(self, sample: Input, peers: Sequence[Input], drawing: Drawing) -> Iterator[Edit]:
        """Yield the edits that the CRD's schema suggests for a sample. ``peers`` are the other samples of its kind."""
        definition = SampleDefinition(sample, self.reference.state)
        for change in drawing.changes(definition.body_schema, sample.body, [each.body for each in peers]):
            field = ".".join(change.path)
            if change.values and self._is_wanted(field):
                yield Edit(sample, field, sample.body, definition.first_valid(change), change.is_omission)

    def _is_wanted(self, field: str) -> bool:
        """Whether the user's ``edits`` patterns select a field, or an object that contains it."""
        return any(_selects(pattern, field) for pattern in self.setup.edits)

    def _strict_differences(self, run: Run) -> list[Difference]:
        """Return how a second run without faults differs from the first, for the check that the scenario is deterministic.

        The base class ignores only random names. Here all generated values are ignored: unlike a fault, an edit can be replayed even if a
        reconcile function draws random values.
        """
        return self.reference.differences(run)

    def candidates(self) -> list[Plan]:
        plans: list[Plan] = [(place,) for place, edit in self._edits.items() if self._is_wanted(edit.field or DELETION)]
        if "*" in self.setup.edits or HISTORY in self.setup.edits:
            plans += [(place,) for place in self._histories]
        if not plans:
            raise ValueError(f"edits is {', '.join(self.setup.edits)}, which matches no field of an object that the scenario applies")
        return plans

    def prioritize(self, plans: Sequence[Plan]) -> list[Plan]:
        """Put the scenario's own edits first, then shallow fields, so that a search that is cut short has tried each part of the spec."""
        own_edits = self.samples.own_edits
        edits = [plan for plan in plans if plan[0] in self._edits]
        edits.sort(key=lambda plan: (self._edits[plan[0]] not in own_edits, plan[0].resource.count(".")))
        return edits + [plan for plan in plans if plan[0] in self._histories]

    def _try_plan(self, plan: Plan) -> Evidence:
        """Check the edit or the history that a plan names.

        An edit that was skipped, or that differs from a new object only in harmless ways, leaves a note in ``Evidence.checked``.
        """
        if plan and plan[0] in self._histories:
            return self._check_input_history(self._histories[plan[0]])
        edit = self._edits.get(plan[0]) if plan else None
        if edit is None:
            return Evidence(is_reached=not plan, is_compared=not plan)  # an empty plan passes; an unknown edit is "unreached"
        result = self._comparison.check(edit)
        is_compared = result.outcome == COMPARED
        outcome = DELETION if is_compared and edit.is_deletion else result.outcome
        notes = _notes_on(result, plan[0])
        side = [self._violation_of(finding, result._replace(report=report), plan) for finding, report in result.side_failures]
        evidence = Evidence(checked=notes, edit_outcome=outcome, side_violations=side)
        if result.finding is not None:
            violation, *further = (self._violation_of(each, result, plan) for each in result.findings)
            # Wrong objects may only follow from the first finding, but a failure is news in any case.
            failures = [each for each in further if not each.differences]
            return evidence._replace(violation=violation, further_violations=further, side_violations=[*side, *failures])
        # A wrong owner that the sample has without the edit is a finding of the run without faults.
        known_names = {each.name for each in self.violations}
        for finding in result.wrong_owners:
            violation = self._violation_of(finding, result, plan)
            if violation.name not in known_names:
                return evidence._replace(violation=violation)
        warnings = [*result.swallowed_errors, *filter(None, [result.crash])]
        evidence = evidence._replace(is_reached=is_compared, is_compared=is_compared, warnings=warnings)
        if is_compared:
            return evidence
        crash = result.crash and self._violation_of(result.crash, result, plan)
        return evidence._replace(replay_violation=crash or next(iter(side), None))

    def _violation_of(self, finding: Finding, result: EditResult, plan: Plan) -> Violation:
        report = result.report._replace(scenario=self._scenario_text(result.edit))
        return Violation(finding, self.seed, plan, report)

    def _check_input_history(self, history: History) -> Evidence:
        try:
            self._history_comparison.check(history)
        except SkippedHistory as reason:
            evidence = Evidence(checked=[Note(SKIPPED_HISTORY, history.injection, str(reason)[:REASON_CHARS_MAX])], edit_outcome=SKIPPED)
            if reason.failure is None:
                return evidence
            violation = self._history_violation(history, reason.failure, reason.failure.finding.oracle)
            return evidence._replace(side_violations=[violation], replay_violation=violation)
        except FailedHistory as failure:
            return Evidence(self._history_violation(history, failure, HISTORY), edit_outcome=COMPARED)
        return Evidence(is_reached=True, is_compared=True, edit_outcome=COMPARED)

    def _history_violation(self, history: History, failure: FailedHistory, oracle: str) -> Violation:
        summary = f"if {history.injection}, {failure.finding.summary}"
        places = [(object_of(history.subject.display_name), history.kind)]
        finding = failure.finding._replace(oracle=oracle, summary=summary, places=places)
        return Violation(finding, self.seed, (history.injection,), failure.run.report_data())

    def conclude(self, coverage: Coverage, checked: Collection[Note], has_time: bool) -> None:
        """List what the edits have left unchecked, from the notes in ``checked``."""
        if fields := _fields_without_effect(checked):
            coverage.unchecked[NO_EFFECT] = f"fields without effect on any other object, which the operator may ignore: {fields}"
        for name, description in UNCHECKED.items():
            notes = sorted((each for each in checked if each.kind == name), key=lambda each: (str(each.place), each.reason))
            if notes:
                coverage.unchecked[name] = f"{len(notes)} {description}: {_by_reason(notes)}"

    def _scenario_text(self, edit: Edit) -> str:
        """Return a scenario file that repeats an edit or a deletion. JSON is YAML too."""
        sample = edit.sample
        _, namespace, name = sample.key
        others = (_json(_source_of(each, sample)) for each in self.samples.applied if each is not sample)
        target: Object = {"kind": sample.kind, "name": name, "namespace": namespace}
        patch = target | {"body": _merge_patch(edit.before, edit.after)}
        step = f"delete: {_json(target)}" if edit.is_deletion else f"patch: {_json(patch)}"
        return "\n".join([
            f"apiVersion: {API_VERSION}",
            "kind: Exploration",
            f"edits: [{_json(edit.field or DELETION)}]  # without this line, it is searched with faults",
            f"setup: [{', '.join(dict.fromkeys(others))}]",
            "steps:",
            f"- apply: {_json(sample.with_body(edit.before))}",
            f"- {step}",
        ])  # fmt: skip


def _selects(pattern: str, field: str) -> bool:
    return fnmatchcase(field, pattern) or field.startswith(f"{pattern}.")


def _notes_on(result: EditResult, place: Injection) -> list[Note]:
    """Return the notes that an edit leaves for ``conclude``."""
    place = place._replace(after=0)  # the edits of one field share their notes
    notes = []
    if result.absent_problem:
        notes.append(Note(NO_STANDARD, place, result.absent_problem[:REASON_CHARS_MAX]))
    if result.outcome == SKIPPED:
        has_warning = result.crash or any(result.reason in failure.summary for failure, _ in result.side_failures)
        reason = "the operator fails" if has_warning else result.reason
        notes.append(Note(SKIPPED, place, reason[:REASON_CHARS_MAX]))
    elif result.outcome == WITHOUT_EFFECT:
        notes.append(Note(NO_EFFECT, place))
    elif result.outcome == COMPARED and result.states:
        notes.append(Note(HAS_EFFECT, place))
    elif result.finding is not None and not result.edit.is_deletion:
        notes.append(Note(ONLY_FAILED, place))
    if result.differences and result.finding is None:
        notes.append(Note(HISTORY, place))
    return notes


def _by_reason(notes: Sequence[Note]) -> str:
    """Join notes as "edit, edit (reason); edit", so that each edit is named, and no reason is repeated."""
    edits_by_reason = defaultdict(list)
    for note in notes:
        edits_by_reason[f" ({note.reason})" if note.reason else ""].append(str(note.place))
    groups = enumerate(edits_by_reason.items())
    return "; ".join(", ".join(edits) + (reason if index < REASONS_MAX else "") for index, (reason, edits) in groups)


def _fields_without_effect(notes: Collection[Note]) -> str:
    """Name all the fields of which no edit had an effect, as in "spec.replicas, spec.title of Site/blog"."""
    without_effect = {(each.place.user, each.place.resource) for each in notes if each.kind == NO_EFFECT}
    with_effect = {(each.place.user, each.place.resource) for each in notes if each.kind == HAS_EFFECT}
    fields_by_sample = defaultdict(list)
    for sample, field in sorted(without_effect - with_effect):
        fields_by_sample[sample].append(field)
    return "; ".join(f"{', '.join(fields)} of {sample}" for sample, fields in fields_by_sample.items())


def _source_of(other: Input, sample: Input) -> Object | str:
    """Return an entry of ``setup`` for another object of the scenario: its file, unless that has the sample too.

    A Secret that is written out has placeholders for its values.
    """
    path = other.item.rendered_from or other.item.source
    if other.item.source != sample.item.source and Path(path).exists():
        return path
    if other.creation.resource == CRD_RESOURCE and len(_json(other.item.object)) > INLINE_CHARS_MAX:
        return f"<a file with {other.name}>"
    obj = redacted(other.item.object)
    if is_secret(obj) and obj.get("data"):  # the placeholders are not in base64, which ``data`` requires
        return meta.without_keys(obj, "data") | {"stringData": obj["data"] | (obj.get("stringData") or {})}
    return obj


def _merge_patch(before: Object, after: Object) -> Object:
    """Return the JSON merge patch that turns ``before`` into ``after``."""
    patch: Object = {key: None for key in before if key not in after}
    for key, new in after.items():
        old = before.get(key)
        if old != new:
            patch[key] = _merge_patch(old, new) if isinstance(old, dict) and isinstance(new, dict) else new
    return patch


def _json(value: object) -> str:
    return orjson.dumps(value).decode()
