"""The result of an edit in ``explore --edits``, and the decision whether it shows a bug.

An edited sample must end as it does in a *new cluster*, in which it was created with the edited body. ``comparison.py`` makes those runs,
and lists how they differ. ``exemptions/table.py`` says which differences are no bugs.
"""

from collections.abc import Sequence
from typing import NamedTuple

from kubesim.api import meta
from kubesim.testing.exploration import symptoms
from kubesim.testing.exploration.edits.samples import Edit
from kubesim.testing.exploration.exemptions.edits import is_old_job
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.state import State
from kubesim.testing.health import EXPANSION_HINT
from kubesim.testing.search.difference import Difference, beyond, shared
from kubesim.testing.search.report import Finding, ReportData

# The outcomes of an edit.
COMPARED = "compared"  # it was made and checked; the result may have a finding
SKIPPED = "skipped"  # it could not be checked, as when the operator fails on one of the bodies
IMMUTABLE = "immutable"  # the apiserver refused it
WITHOUT_EFFECT = "without effect"  # the operator makes the same children for both bodies
LONG_RUNNING_KINDS = {"Deployment", "StatefulSet", "DaemonSet"}


class NewCluster(NamedTuple):
    """The end of a run in which a sample was created with some body and never edited, or was not created at all."""

    reference: Reference  # its ``state``, and the means to compare states apart from values that are random or read from the clock
    problem: str  # how the operator fails; empty if it is healthy
    written: set[str]  # the names of the objects that the controllers have written
    attempts: tuple[str, ...] = ()  # if the ``problem`` is that some work keeps failing, its first errors and its last


class NewClusters(NamedTuple):
    """The three runs with which one edit is compared."""

    before: NewCluster  # the sample was created with the body that it has before the edit
    after: NewCluster  # it was created with the edited body
    absent: NewCluster  # it was not created


class EditResult(NamedTuple):
    """What has become of an edit.

    Attributes:
        outcome: COMPARED, SKIPPED, IMMUTABLE or WITHOUT_EFFECT.
        edit: The edit, in the direction that the result is about.
        report: The writes and the log of the run. If the operator has not failed, it has only the last errors: ``differences`` say more.
        reason: Why it was skipped.
        crash: A warning, if it was skipped because the operator crashes on the new value.
        finding: The bug to report: a failure of the operator, or the differences that ``most_telling`` counts as bugs.
        differences: All that differs from the new cluster, even if it is no finding.
        records: The ``differences`` that the edit itself has caused, and that are no bugs, such as ``status.upgradedFrom``.
        states: The state of the new cluster, and the state after the edit.
        swallowed_errors: Warnings of the errors after which the operator has carried on.
        wrong_owners: The findings of children with a wrong ownerReference.
        further_findings: Those besides ``finding``: of the reverse edit, of a deletion, and of the objects that a failing operator leaves.
        is_ignored: Whether the operator has written no child after the edit.
        side_failures: The failures in its runs that are no findings, each with the report of its run.
        absent_problem: How the run without the sample fails. A deletion then has nothing to be compared with.
    """

    outcome: str
    edit: Edit
    report: ReportData = ReportData([], "", {}, 0)
    reason: str = ""
    crash: Finding | None = None
    finding: Finding | None = None
    differences: Sequence[Difference] = ()
    records: Sequence[Difference] = ()
    states: tuple[State, ...] = ()
    swallowed_errors: Sequence[Finding] = ()
    wrong_owners: Sequence[Finding] = ()
    further_findings: Sequence[Finding] = ()
    is_ignored: bool = False
    side_failures: Sequence[tuple[Finding, ReportData]] = ()
    absent_problem: str = ""

    @property
    def findings(self) -> list[Finding]:
        """The ``finding``, if there is one, and the further ones."""
        return [self.finding, *self.further_findings] if self.finding else []

    @property
    def summary(self) -> str:
        """The headline of a finding about the differences."""
        return f"after an edit of {self.edit.field}, {self.edit.sample.name} does not end as in a new cluster"

    @property
    def is_exact(self) -> bool:
        """Whether the edit has ended exactly as in a new cluster, even in status and history."""
        return self.outcome == COMPARED and self.finding is None and not self.differences

    def explains(self, differences: Sequence[Difference]) -> bool:
        """Whether a run with faults is right although its children have these ``differences`` from the run without faults.

        It is right if the fault has made the operator apply an edit that it otherwise ignores, so that it ends as the new cluster does.
        """
        return bool(differences) and shared(differences, self.differences) == differences


def most_telling(results: list[EditResult], clusters: NewClusters, sample_kinds: set[str]) -> EditResult:
    """Check the results of one edit for bugs, and return the one to report: a finding if there is one, or else a completed comparison.

    ``results`` are those of the edit itself, and possibly of a deletion after it and of the reverse edit. ``sample_kinds`` are the kinds of
    all the scenario's samples.
    """
    before, after, _ = clusters
    before.reference.make_variations()
    # The effects of the edit are how the children differ between the two new clusters.
    sample_name = results[0].edit.sample.display_name
    effects = compare(before.reference.state, after.reference.state, Mode.EFFECT, before.reference, subject=sample_name)
    written_kinds = {name.partition(" ")[0] for name in after.written | before.written}
    # A Job is usually a step of the setup, such as a restore, and rightly stays as it was before the edit. But if the operator has no
    # long-running workload, and the edit affects only Jobs, then they are its real work.
    are_jobs_the_work = written_kinds.isdisjoint(LONG_RUNNING_KINDS) and all(map(is_old_job, effects))

    # Each candidate for the report has at most one finding. So a result with both a failure and wrong objects gives two candidates.
    candidates = []
    for result in results:
        bugs = _bugs_in(result, clusters, effects, are_jobs_the_work)
        if result is results[0] and (harmless := beyond(result.differences, bugs)):
            changes = compare(before.reference.state, result.states[1], Mode.PLAIN, before.reference)
            result = result._replace(records=shared(harmless, changes))
        if result.finding is not None:  # a failure takes precedence over the differences, which it may have caused
            candidates.append(result._replace(differences=()))
        if bugs:
            candidates.append(result._replace(finding=_finding_of(bugs, result, written_kinds, sample_kinds)))
        elif result.finding is None:
            candidates.append(result)
    best = max(candidates, key=lambda each: (each.finding is not None, each.outcome == COMPARED))
    best = best._replace(further_findings=[each.finding for each in candidates if each.finding and each is not best])
    if best.finding is None and results[0].reason == EXPANSION_HINT:
        # The edit was skipped because the StorageClass cannot expand a volume claim. A reverse edit that passes must not hide that.
        return results[0]
    if effects or best.finding or best.outcome == IMMUTABLE:
        return best
    return best._replace(outcome=WITHOUT_EFFECT)


def _bugs_in(result: EditResult, clusters: NewClusters, effects: list[Difference], are_jobs_the_work: bool) -> list[Difference]:
    """Return those differences of a result that are not exempt."""
    if not result.differences:
        return []
    expected, found = result.states
    return compare(
        expected,
        found,
        Mode.EDIT,
        clusters.before.reference,
        subject=result.edit.sample.display_name,
        remaining=result.differences,
        keeps_jobs=not are_jobs_the_work,
        effects=effects,
        new_body=result.edit.after,
        new_variations=clusters.after.reference,
    )


def _finding_of(bugs: list[Difference], result: EditResult, written_kinds: set[str], sample_kinds: set[str]) -> Finding:
    """Return the finding about the ``bugs`` of a result. Its ``places`` are the kinds and fields after which it is named."""
    edited_kind = result.edit.sample.kind
    summary = result.summary
    places = symptoms.edit_places(bugs, written_kinds)
    children = (obj for each in bugs for obj in each.found)
    owner_kinds = {owner["kind"] for obj in children for owner in meta.owner_references_of(obj)}
    if owner_kinds and owner_kinds <= sample_kinds - {edited_kind}:
        # Only the children of other samples differ. The operator does not pass on a change of this one, whichever field it is in.
        summary += "\nhint: Only the children of other objects differ. Accept that if it is a template for new ones."
        places = [(edited_kind, "not-propagated")]
    omission = omitted_deletion(bugs, result.states[1], result.edit)
    if result.is_ignored and not omission:
        omission = f"the operator writes no child after these edits of {result.edit.sample.name}"
    return Finding("edit", summary, bugs, symptom=symptoms.symptom_of(bugs, written_kinds), places=places, omission=omission)


def omitted_deletion(bugs: Sequence[Difference], state: State, edit: Edit) -> str:
    """Return a ``Finding.omission`` if the only bugs are extra objects, and the operator has never tried to delete one. Otherwise ""."""
    has_tried = any(verb.startswith("delete") and count for (_, verb, _), count in state.trace.counts.items())
    if has_tried or any(each.missing_count >= 0 for each in bugs):
        return ""
    return f"the operator deletes no child after these edits of {edit.sample.name}"
