"""Check that an operator handles an edited object as it handles a new one: "create A, then change it to B" must end as "create B" does.

The *sample* is the custom resource under test, and its *body* is all but its type, metadata and status. The operator's *children* are the
objects that it makes for the sample. To check an edit of the body from A to B, this module makes these runs:

- ``old``: a new cluster in which the sample is created as A.
- ``new``: a new cluster in which it is created as B.
- ``absent``: a new cluster without the sample, which shows what may remain after a deletion.

The cluster of ``new`` is then edited back to A and compared with ``old``. Last, the edit itself is made, and the result is compared with
``new``. A *finding* is a difference that counts as a bug; differences that only show the object's history do not.

Reusing the cluster of ``new`` saves a run. If either edit there shows any difference, the edit from A to B is made again in a fresh
cluster, so that a finding does not depend on the way back.

Each ``NewCluster`` has a ``Reference``: its end state, together with the knowledge of which values are *generated* (random, or read from
the clock) and so may differ between runs.
"""

from collections.abc import Callable, Container, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.controllers.owned_pods import is_ready
from kubesim.hosting.contract import Capability, OperatorError
from kubesim.hosting.failures import failed_assertion
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import MINUTE
from kubesim.testing.exploration import oracles, symptoms, trace
from kubesim.testing.exploration.edits.differences import (
    is_old_job,
    may_be_generated,
    shared,
    significant,
    without_copies,
    without_history,
)
from kubesim.testing.exploration.edits.samples import Edit, Sample, Samples
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run, Setup
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import Difference
from kubesim.testing.search.report import Finding, ReportData
from kubesim.types import Object
from kubesim.workload.manifests import Item

# The outcomes of an edit.
COMPARED = "compared"  # it was made and checked; the result may have a finding
SKIPPED = "skipped"  # it could not be checked, as when the operator fails on one of the bodies
IMMUTABLE = "immutable"  # the apiserver refused it
WITHOUT_EFFECT = "without effect"  # the operator makes the same children for both bodies
RETRIES_NS_MAX = 3 * MINUTE  # an edit is skipped if the operator fails on a new sample for this long, since an hour of retries is costly
LONG_RUNNING_KINDS = {"Deployment", "StatefulSet", "DaemonSet"}


class NewCluster(NamedTuple):
    """The end of a run in which a sample was created with some body and never edited, or was not created at all."""

    reference: Reference
    problem: str  # how the operator fails; empty if it is healthy
    written: set[str]  # the names of the objects that the controllers have written


class NewClusters(NamedTuple):
    """The three runs with which one edit is compared."""

    old: NewCluster
    new: NewCluster
    absent: NewCluster


class EditResult(NamedTuple):
    """What has become of an edit.

    Attributes:
        outcome: COMPARED, SKIPPED, IMMUTABLE or WITHOUT_EFFECT.
        edit: The edit, in the direction that the result is about.
        report: The writes and the log of the run. It is empty if the edit has led only to ``differences``, which say more.
        reason: Why it was skipped.
        differences: All that differs from the new cluster, even if it is no finding.
        states: The state of the new cluster, and the state after the edit.
    """

    outcome: str
    edit: Edit
    report: ReportData = ReportData([], "", {}, 0)
    reason: str = ""
    finding: Finding | None = None
    differences: Sequence[Difference] = ()
    states: tuple[State, ...] = ()

    @property
    def summary(self) -> str:
        """The headline of a finding about the differences."""
        return f"after an edit of {self.edit.field}, {self.edit.sample.name} does not end as in a new cluster"

    @property
    def is_exact(self) -> bool:
        """Whether the edit has ended exactly as in a new cluster, even in status and history."""
        return self.outcome == COMPARED and self.finding is None and not self.differences

    def explains(self, differences: Sequence[Difference]) -> bool:
        """Whether a run with faults is right although it has these ``differences`` from the run without faults.

        It is right if the fault has made the operator apply an edit that it otherwise ignores, so that it ends as the new cluster does.
        """
        # Say that an edit from 1 to 3 replicas is ignored. Then ``self.differences`` expects 3 and finds 1, while ``differences`` expects 1
        # and finds 3. So reverse the latter. Each of them must be in an object and a field that ``self.differences`` has too.
        undone = without_history([each.reversed() for each in differences])
        return bool(undone) and shared(undone, self.differences) == undone


class _FailedAssertion(Exception):
    """Ends a comparison, since a controller's assertion is a finding in whichever run it fails. The argument is that run."""


class EditComparison:
    """Makes the runs. Each plays the first steps of the scenario, which build the cluster, with another body of one sample."""

    def __init__(self, setup: Setup, samples: Samples) -> None:
        # The scenario is cut off before the wait of its last building step, and the cluster converges instead. What the scenario waits
        # for may never happen with another body, or without the sample.
        self._setup = replace(setup, steps=samples.steps, skips_last_wait=True)
        self._sample_kinds = {each.kind for each in samples.custom}
        self._new_clusters: dict[str, NewCluster] = {}

    def check(self, edit: Edit, is_thorough: bool = True) -> EditResult:
        """Check an edit, or the sample's deletion if the edit has no field.

        With ``is_thorough``, also try the way back, and a deletion after the edit.
        """
        try:
            return self._compare(edit, is_thorough) if edit.field else self._delete(edit)
        except _FailedAssertion as failure:
            [run] = failure.args
            return EditResult(COMPARED, edit, run.report_data(), finding=run.finding)

    def _compare(self, edit: Edit, is_thorough: bool) -> EditResult:
        """Make the runs that the module's docstring lists. Skip the edit if either body does not work even in a new cluster."""
        old = self._new_cluster(edit.sample, edit.before)
        absent = self._new_cluster(edit.sample, None)
        if old.problem:
            return EditResult(SKIPPED, edit, reason=old.problem)
        run = self._start(edit.sample, edit.after)
        with run.cluster:
            new = _play(run)
            if new.problem or _unready_count(new.reference.state) > _unready_count(old.reference.state):
                return EditResult(SKIPPED, edit, reason=new.problem or "some of its Pods do not become ready")
            clusters = NewClusters(old, new, absent)
            way_back = _try_edit(run, edit.reversed(), old, clusters) if is_thorough else None
            if way_back and way_back.is_exact:  # the cluster now equals a new one with the old body, so it can take that one's place
                results = _try_edit_and_deletion(run, edit, clusters)
                if all(each.is_exact for each in results):
                    return self._most_telling([*results, way_back], clusters)
        results = self._try_in_fresh_cluster(edit, clusters, is_thorough)
        return self._most_telling([*results, way_back] if way_back else results, clusters)

    def _try_in_fresh_cluster(self, edit: Edit, clusters: NewClusters, is_thorough: bool) -> list[EditResult]:
        """Make the edit in a cluster without earlier edits, so that a finding can be repeated in two steps: create A, edit to B."""
        run = self._start(edit.sample, edit.before)
        with run.cluster:
            _play(run)
            return _try_edit_and_deletion(run, edit, clusters) if is_thorough else [_try_edit(run, edit, clusters.new, clusters)]

    def _most_telling(self, results: list[EditResult], clusters: NewClusters) -> EditResult:
        """Judge the results of one edit, and return the one to report: a finding if there is one, or else a completed comparison."""
        old, new, _ = clusters
        # The effects of the edit are how the children differ between the two new clusters.
        changes = without_history(old.reference.differences_between(old.reference.state, new.reference.state))
        effects = [each for each in changes if each.name != results[0].edit.sample.display_name]
        kinds = {name.partition(" ")[0] for name in new.written | old.written}  # the kinds that the operator writes
        # A Job is usually a step of the setup, such as a restore, and rightly stays as it was before the edit. But if the operator has no
        # long-running workload, and the edit affects only Jobs, then they are its real work.
        are_jobs_the_work = kinds.isdisjoint(LONG_RUNNING_KINDS) and all(map(is_old_job, effects))
        judged = [self._with_finding(each, _bugs_in(each, new, are_jobs_the_work), kinds) for each in results]
        result = max(judged, key=lambda each: (each.finding is not None, each.outcome == COMPARED))
        if effects or result.finding or result.outcome == IMMUTABLE:
            return result
        return result._replace(outcome=WITHOUT_EFFECT)

    def _with_finding(self, result: EditResult, bugs: list[Difference], kinds: set[str]) -> EditResult:
        """Return the result with a finding about ``bugs``, if there are any. ``kinds`` are those that the operator writes."""
        if not bugs:
            return result
        sample = result.edit.sample
        summary = result.summary
        places = symptoms.edit_places(bugs, kinds)
        children = (obj for each in bugs for obj in each.found)
        owner_kinds = {owner["kind"] for obj in children for owner in meta.owner_references_of(obj)}
        if owner_kinds and owner_kinds <= self._sample_kinds - {sample.kind}:
            # Only the children of other samples differ. The operator does not pass on a change of this one, whichever field it is in.
            summary += "\nhint: Only the children of other objects differ. Accept that if it is a template for new ones."
            places = [(sample.kind, "not-propagated")]
        return result._replace(finding=Finding("edit", summary, bugs, symptom=symptoms.symptom_of(bugs, kinds), places=places))

    def _delete(self, edit: Edit) -> EditResult:
        """Create the sample with the old body, delete it, and compare with a cluster that never had it."""
        absent = self._new_cluster(edit.sample, None)
        run = self._start(edit.sample, edit.before)
        with run.cluster:
            problem = _play(run).problem
            return EditResult(SKIPPED, edit, reason=problem) if problem else _try_deletion(run, edit, absent)

    def _new_cluster(self, sample: Sample, body: Object | None) -> NewCluster:
        """Return the end of a run that creates the sample with this body, or not at all if ``body`` is None. The result is cached."""
        key = f"{sample.display_name} {body}"
        if key not in self._new_clusters:
            run = self._start(sample, body)
            with run.cluster:
                self._new_clusters[key] = _play(run)
            self._new_clusters[key].reference.prepare()  # may make a further run, so it must follow the closing of this one
        return self._new_clusters[key]

    def _start(self, sample: Sample, body: Object | None) -> Run:
        """Return a run, not yet played, in which the scenario applies the sample with this body, or leaves it out if ``body`` is None."""
        return Run(replace(self._setup, substitute=partial(_substitute, sample, body)))


def _bugs_in(result: EditResult, new: NewCluster, are_jobs_the_work: bool) -> list[Difference]:
    """Return the differences of a result, without those that only show history, an old Job, or a generated value."""
    bugs = significant(result.differences, result.edit.sample.display_name)
    if not are_jobs_the_work:
        bugs = [each for each in bugs if not is_old_job(each)]
    # The new body may add generated values, as when it turns on a random password. Only the reference of ``new`` knows those. Asking it
    # takes a further run, so do that only if such a value could explain a difference.
    if any(may_be_generated(each, result.edit.after) for each in bugs):
        return shared(bugs, new.reference.differences_between(*result.states))
    return bugs


def _substitute(sample: Sample, body: Object | None, item: Item) -> Item | None:
    """Return what to apply in place of one of the scenario's objects. Only the sample is changed; None leaves it out."""
    if not sample.matches(item):
        return item
    return None if body is None else item.with_object(sample.with_body(body))


def _play(run: Run) -> NewCluster:
    """Play a run in which nothing is edited, and return its end."""
    failure = _failure_in(run, partial(run.play, _limit_retries))
    reference = Reference(run, variation_count=1)  # it learns the generated values from a single further run, with another seed
    written = {reference.state.normalize(trace.display_name(each.obj)) for each in run.trace.controller_writes}
    return NewCluster(reference, failure.summary.splitlines()[0] if failure else "", written)


def _limit_retries(run: Run) -> None:
    """Stop the run after ``RETRIES_NS_MAX`` if the operator is still failing then."""
    run.cluster.kernel.after(RETRIES_NS_MAX, run.stop_if_failing, run.trace.step, priority=PRIORITY_BACKGROUND)


def _failure_in(run: Run, action: Callable[[], object]) -> Finding | None:
    """Call ``action``, which advances the run. Return how the operator fails, or None."""
    try:
        action()
    except OperatorError as error:
        run.finding = Finding("operator", str(error))
    # A failed ``assert`` in a controller ends the whole comparison. Any other failure is returned, for the caller to judge.
    if run.finding and failed_assertion(run.cluster.supervisor.last_failure):
        raise _FailedAssertion(run)
    return run.health.serious_finding() or run.finding


def _try_edit(run: Run, edit: Edit, goal: NewCluster, clusters: NewClusters) -> EditResult:
    """Edit the sample in the cluster of ``run``, and list the differences from ``goal``, the new cluster that has the edited body."""
    # The whole body is replaced, since a merge would keep the defaults of the old one.
    patch = [{"op": "remove", "path": f"/{key}"} for key in edit.before if key not in edit.after]
    patch += [{"op": "add", "path": f"/{key}", "value": value} for key, value in edit.after.items()]
    options = {"patchType": "json", "requestVersion": edit.sample.item.object["apiVersion"]}
    try:
        run.cluster._call("patch", *edit.sample.key, obj=patch, options=options)
    except ApiError:
        return EditResult(IMMUTABLE, edit)
    if failure := _failure_in(run, run.converge):
        summary = f"after an edit of {edit.field} of {edit.sample.name}, {failure.summary}"
        places = [(edit.sample.name, edit.field)]
        return EditResult(COMPARED, edit, run.report_data(), finding=failure._replace(summary=summary, places=places))
    # With some bodies, such as ``paused: true``, a new sample gets no children. An edited one may rightly keep those that it had.
    if goal.written <= clusters.absent.written | {edit.sample.display_name}:
        return EditResult(SKIPPED, edit, reason="the operator makes nothing for it")
    return _compared(run, edit, goal.reference.state, clusters.old.reference)


def _compared(run: Run, edit: Edit, expected: State, reference: Reference) -> EditResult:
    """Return how the cluster differs from ``expected`` after an edit, apart from the values that ``reference`` knows to be generated.

    Learning those takes an extra run, so all edits of a sample share the reference of ``old``.
    """
    states = expected, run.state()
    differences = without_copies(reference.differences_between(*states))
    # A level-triggered controller acts on the current state, so a periodic resync may still make it apply the edit.
    may_resync = any(Capability.LEVEL_TRIGGERED in each.capabilities for each in reference.controllers.values())
    if may_resync and significant(differences, edit.sample.display_name):
        _failure_in(run, run.run_extra_hour)
        differences = shared(differences, reference.differences_between(expected, run.state()))  # those that remain after the hour
    return EditResult(COMPARED, edit, differences=differences, states=states)


def _try_edit_and_deletion(run: Run, edit: Edit, clusters: NewClusters) -> list[EditResult]:
    """Return the result of the edit. If the edit adds a child, and a deletion then leaves that child behind, add that result too."""
    old, new, absent = clusters
    results = [_try_edit(run, edit, new, clusters)]
    if run.finding is None and new.written - old.written:
        deletion = _try_deletion(run, edit, absent, excused=old.written)  # the edit may be what asks for the old children to be kept
        if deletion.finding:
            results.append(deletion)
    return results


def _try_deletion(run: Run, edit: Edit, absent: NewCluster, excused: Container[str] = ()) -> EditResult:
    """Delete the sample, and look for what it leaves behind. ``excused`` are the names of the objects that may remain."""
    resource, namespace, name = edit.sample.key
    try:
        run.cluster.delete(resource, name, namespace)
    except ApiError as error:
        return EditResult(SKIPPED, edit, reason=str(error))
    _failure_in(run, run.converge)
    if run.finding is None and _find_leftovers(run.state(), absent, excused):
        _failure_in(run, run.run_extra_hour)
    deletion = edit._replace(field="", before=edit.after)  # a report then creates the sample with the body that it had when deleted
    return EditResult(COMPARED, deletion, run.report_data(), finding=_find_leftovers(run.state(), absent, excused) or run.finding)


def _find_leftovers(state: State, absent: NewCluster, excused: Container[str]) -> Finding | None:
    """Find the objects that are stuck terminating, or else those without an owner that the cluster ``absent`` does not have."""
    if stuck := oracles.combined(oracles.find_stuck(state)):
        return stuck
    differences = without_history(absent.reference.differences_between(absent.reference.state, state))
    extra = [each for each in differences if each.missing_count < 0 and each.name not in excused]
    leaked = [each for each in extra if not all(map(_is_collectable, each.found))]
    if absent.problem or not leaked:  # if the operator fails without the sample, that cluster is no standard to compare with
        return None
    summary = "the deletion of the sample leaves objects that were made for it"
    return Finding("leak", summary, leaked, places=symptoms.edit_places(leaked, ()))


def _is_collectable(obj: Object) -> bool:
    """Whether the garbage collector deletes an object with its owner. It never deletes a cluster-scoped one for a namespaced owner."""
    return bool(meta.owner_references_of(obj) and meta.namespace_of(obj))


def _unready_count(state: State) -> int:
    """Return the number of Pods that are not ready and have not succeeded."""
    unfinished = [pod for pod in state.objects["pods"] if meta.phase_of(pod) != "Succeeded"]
    return sum(not is_ready(pod) for pod in unfinished)
