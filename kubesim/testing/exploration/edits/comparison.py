"""Check that an operator handles an edited object as it handles a new one: "create A, then change it to B" must end as "create B" does.

To check an edit of a sample's body from A to B, these runs are made:

- ``before``: a new cluster in which the sample is created as A.
- ``after``: a new cluster in which it is created as B.
- ``absent``: a new cluster without the sample, which shows what may remain after a deletion.

The cluster of ``after`` is then edited from B to A, the *way back*, and compared with ``before``. Last, the edit itself is made, and the
result is compared with ``after``. ``results.py`` decides which differences are bugs.

To save a run, the edit itself is first made in the cluster that has taken the way back. If either shows any difference there, it is made
in a fresh cluster, so that a finding does not depend on the way back.
"""

from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from kubesim.api import meta
from kubesim.api.errors import ApiError
from kubesim.api.field_paths import flatten
from kubesim.controllers.common.owned_pods import is_ready
from kubesim.hosting.contract import Capability, OperatorError
from kubesim.hosting.failures import failed_assertion
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import MINUTE
from kubesim.testing.exploration import oracles, symptoms, trace
from kubesim.testing.exploration.edits.crashes import MISSING_VALUE, crash_in
from kubesim.testing.exploration.edits.results import (
    COMPARED,
    IMMUTABLE,
    SKIPPED,
    EditResult,
    NewCluster,
    NewClusters,
    most_telling,
    omitted_deletion,
)
from kubesim.testing.exploration.edits.samples import Edit, Input, Samples
from kubesim.testing.exploration.edits.side_failures import SideFailure, failures_in, not_among
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.health import reported_trouble
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Run, Setup
from kubesim.testing.exploration.state import State
from kubesim.testing.health import EXPANSION_HINT
from kubesim.testing.search.difference import shared
from kubesim.testing.search.plan import DELETION
from kubesim.testing.search.report import Finding, ReportData
from kubesim.types import Object
from kubesim.workload.manifests import Item

RETRIES_NS_MAX = 3 * MINUTE  # an edit is skipped if the operator fails on a new sample for this long, since an hour of retries is costly


class _FailedAssertion(Exception):
    """Ends a comparison, since a controller's assertion is a finding in whichever run it fails. The argument is that run."""


class EditComparison:
    """Makes the runs. Each plays the first steps of the scenario, which build the cluster, with another body of one sample."""

    def __init__(self, setup: Setup, samples: Samples) -> None:
        # The scenario is cut off before the wait of its last building step, and the cluster converges instead. What the scenario waits
        # for may never happen with another body, or without the sample.
        self._setup = replace(setup, step_limit=samples.steps, skips_last_wait=True)
        self._sample_kinds = {each.kind for each in samples.custom}
        self._new_clusters: dict[str, NewCluster] = {}
        self._failures: list[SideFailure] = []  # in the runs for the current edit

    def check(self, edit: Edit, is_thorough: bool = True) -> EditResult:
        """Check an edit of a field, or the sample's deletion.

        With ``is_thorough``, also try the way back, and a deletion after the edit.
        """
        self._failures = []
        try:
            result = self._delete(edit) if edit.is_deletion else self._compare_with_second_chance(edit, is_thorough)
        except _FailedAssertion as failure:
            [run] = failure.args
            return EditResult(COMPARED, edit, run.report_data(), finding=run.finding)
        reported = [*result.findings, *filter(None, [result.crash])]
        return result._replace(side_failures=not_among(reported, self._failures))

    def _compare_with_second_chance(self, edit: Edit, is_thorough: bool) -> EditResult:
        """Compare an edit. If it leaves wrong objects, see whether a timer or a daemon applies it within an hour.

        That hour has runs of its own, since the timers also do other work in it, for which a new cluster has had no time.
        """
        result = self._compare(edit, is_thorough, awaits_timers=False)
        if not _has_wrong_objects(result) or _may_resync(self._new_cluster(edit.sample, edit.before).reference):
            return result
        late_result = self._compare(edit, is_thorough, awaits_timers=True)
        return result if _has_wrong_objects(late_result) else late_result

    def _compare(self, edit: Edit, is_thorough: bool, awaits_timers: bool) -> EditResult:
        """Make the runs that the module's docstring lists. Skip the edit if either body does not work even in a new cluster."""
        before = self._new_cluster(edit.sample, edit.before)
        absent = self._new_cluster(edit.sample, None)
        if before.problem:
            return EditResult(SKIPPED, edit, reason=before.problem)
        with self._played(edit.sample, edit.after, awaits_timers) as (run, after):
            self._note_failures(run, edit, f"for a new {edit.sample.name} {_describe_new_body(edit)}, which the schema allows")
            if after.problem and edit.is_omission and (crash := _find_crash(run, edit, after, before)):
                return EditResult(COMPARED, edit, run.report_data(), finding=crash)
            crash_warning = _crash_warning(run, edit, after, before)
            if after.problem or _unready_count(after.reference.state) > _unready_count(before.reference.state):
                reason = after.problem or "some of its Pods do not become ready"
                return EditResult(SKIPPED, edit, run.report_data(), reason=reason, crash=crash_warning)
            clusters = NewClusters(before, after, absent)
            way_back = _try_edit(run, edit.reversed(), before, clusters) if is_thorough else None
            is_on_time = not run.has_had_extra_hour  # otherwise timers may have done more here than in a new cluster
            second_results = _try_edit_and_deletion(run, way_back.edit.reversed(), clusters) if way_back and way_back.is_exact else []
            if way_back:
                self._note_failures(run, edit, f"after edits of {edit.field} of {edit.sample.name}")
        if second_results and all(each.is_exact for each in second_results):
            results = second_results
        else:
            results = self._try_in_fresh_cluster(edit, clusters, is_thorough, awaits_timers)
            if second_results and is_on_time and all(each.is_exact for each in results):
                self._note_second_edit(second_results, clusters)
        if way_back:
            results.append(way_back)
        result = most_telling(results, clusters, self._sample_kinds)
        return result._replace(crash=crash_warning) if results[0].outcome == SKIPPED else result

    def _note_failures(self, run: Run, edit: Edit, situation: str) -> None:
        self._failures += failures_in(run, situation, (edit.sample.name, edit.field or DELETION))

    def _note_second_edit(self, results: list[EditResult], clusters: NewClusters) -> None:
        """Keep the wrong objects after an edit that has followed the way back, since the same edit works in a fresh cluster."""
        result = most_telling(results, clusters, self._sample_kinds)
        if result.finding and result.finding.differences:
            summary = f"only if the reverse edit comes first: {result.finding.summary}"
            self._failures.append((result.finding._replace(summary=summary, trait=summary), result.report))

    def _try_in_fresh_cluster(self, edit: Edit, clusters: NewClusters, is_thorough: bool, awaits_timers: bool) -> list[EditResult]:
        """Make the edit in a cluster without earlier edits, so that a finding can be repeated in two steps: create A, edit to B."""
        with self._played(edit.sample, edit.before, awaits_timers) as (run, _):
            results = _try_edit_and_deletion(run, edit, clusters) if is_thorough else [_try_edit(run, edit, clusters.after, clusters)]
            self._note_failures(run, edit, f"after an edit of {edit.field} of {edit.sample.name}")
        return results

    def _delete(self, edit: Edit) -> EditResult:
        """Create the sample with the old body, delete it, and compare with a cluster that never had it."""
        absent = self._new_cluster(edit.sample, None)
        with self._played(edit.sample, edit.before) as (run, before):
            problem = before.problem
            result = EditResult(SKIPPED, edit, reason=problem) if problem else _try_deletion(run, edit, absent)
            self._note_failures(run, edit, f"{'before' if problem else 'after'} the deletion of {edit.sample.name}")
        return result._replace(absent_problem=absent.problem)

    def _new_cluster(self, sample: Input, body: Object | None) -> NewCluster:
        """Return the end of a run that creates the sample with this body, or not at all if ``body`` is None. The result is cached."""
        key = f"{sample.display_name} {body}"
        if key not in self._new_clusters:
            with self._played(sample, body) as (run, cluster):
                self._new_clusters[key] = cluster
                self._failures += _failures_before_edit(run, sample, body)
            cluster.reference.prepare()  # may make a further run, so it must follow the closing of this one
        return self._new_clusters[key]

    @contextmanager
    def _played(self, sample: Input, body: Object | None, awaits_timers: bool = False) -> Iterator[tuple[Run, NewCluster]]:
        """Play a run that creates the sample with this body, or leaves it out if ``body`` is None. Give the open run, and its end."""
        run = Run(replace(self._setup, substitute=partial(_substitute, sample, body), awaits_timers=awaits_timers))
        with run.cluster:
            failure = _failure_in(run, partial(run.play, _limit_retries))
            reference = Reference(run, variation_count=1)  # it learns the generated values from a single further run, with another seed
            written = {reference.state.name_of(each.obj) for each in run.trace.controller_writes}
            problem = failure.summary.splitlines()[0] if failure else ""
            yield run, NewCluster(reference, problem, written, failure.attempts if failure else ())


def _has_wrong_objects(result: EditResult) -> bool:
    return any(each.oracle == "edit" for each in result.findings)


def _may_resync(reference: Reference) -> bool:
    """Whether a controller is level-triggered: it acts on the current state, so a periodic resync may make it apply an edit."""
    return any(Capability.LEVEL_TRIGGERED in each.capabilities for each in reference.controllers.values())


def _substitute(sample: Input, body: Object | None, item: Item) -> Item | None:
    """Return what to apply in place of one of the scenario's objects. Only the sample is changed; None leaves it out."""
    if not sample.matches(item):
        return item
    return None if body is None else item.with_object(sample.with_body(body))


def _failures_before_edit(run: Run, sample: Input, body: Object | None) -> list[SideFailure]:
    """Return the failures of a new cluster with the old body. Without the sample, which others may need, only a hot loop counts."""
    if body is not None:
        return failures_in(run, f"for a new {sample.name} as the scenario has it", (sample.name, ""))
    failures = failures_in(run, f"without {sample.name}", (sample.name, "absent"))
    return [(failure, report) for failure, report in failures if failure.oracle == "hot-loop"]


def _errors_of(run: Run, after: NewCluster, before: NewCluster) -> str:
    """Return the first and the last errors of an operator, each on a line of its own. ``before`` has had the unedited body."""
    *early_errors, last_error = after.attempts or [after.problem]
    # An operator may crash at first with any body, as on a status that is not there yet, and then recover.
    usual_errors = "\n".join(each.last_error for each in before.reference.controllers.values())
    new_errors = [each for each in early_errors if crash_in(each) not in usual_errors]
    return "\n".join([*new_errors, last_error, run.cluster.supervisor.errors()])


def _find_crash(run: Run, edit: Edit, after: NewCluster, before: NewCluster) -> Finding | None:
    """Return a finding if the operator's problem with a new sample is a crash."""
    crash = MISSING_VALUE.search(_errors_of(run, after, before))
    if crash is None:
        return None
    summary = f"the operator crashes on a new {edit.sample.name} without {edit.field}, which the schema does not require: {crash[0]:.200}"
    return Finding("failing", summary, places=[(edit.sample.name, edit.field)], missing_field=edit.field)


def _crash_warning(run: Run, edit: Edit, after: NewCluster, before: NewCluster) -> Finding | None:
    """Return a warning if the operator has crashed on a new sample with the edited body. The drawn value may well be senseless."""
    crash = crash_in(_errors_of(run, after, before))
    if not crash:
        return None
    summary = f"the operator crashes on a new {edit.sample.name} {_describe_new_body(edit)}, which the schema allows: {crash}"
    return Finding("crash", summary, symptom=f"{edit.sample.name}/{edit.field}", places=[(edit.sample.name, edit.field)])


def _describe_new_body(edit: Edit) -> str:
    """Return how the edited body differs, as in "with spec.size=2", "with spec.pages=[{}]" or "without spec.size"."""
    old_fields = {*flatten(edit.before)}
    values = ", ".join(f"{path}={value!r}" for path, value in flatten(edit.after) if (path, value) not in old_fields)
    if values:
        return f"with {values:.200}"
    # No leaf is new. The field may still be there, as a shorter list or with only empty objects in it.
    value = _value_at(edit.after, edit.field)
    return f"without {edit.field}" if value is None else f"with {edit.field}={value!r:.200}"


def _value_at(body: Object, field: str) -> object:
    """Return the value at a path such as ``spec.pages.0.title``, or None."""
    value: object = body
    for name in field.split("."):
        if isinstance(value, list):
            value = {str(index): item for index, item in enumerate(value)}
        value = value.get(name) if isinstance(value, dict) else None
    return value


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
    earlier_write_count = len(run.trace.controller_writes)
    try:
        run.cluster._call("patch", *edit.sample.key, obj=patch, options=options)
    except ApiError:
        return EditResult(IMMUTABLE, edit)
    failure = _failure_in(run, run.converge)
    if run.health.lacks_volume_expansion:
        return EditResult(SKIPPED, edit, reason=EXPANSION_HINT)
    if failure:
        return _failed(run, edit, failure, goal, clusters)
    if _is_switched_off(edit.sample, goal, clusters):
        trouble = reported_trouble(goal.reference.state).get(edit.sample.display_name)
        return EditResult(SKIPPED, edit, reason=f"the operator refuses it: {trouble}" if trouble else "the operator makes nothing for it")
    result = _compared(run, edit, goal, clusters)
    written = {trace.display_name(each.obj) for each in run.trace.controller_writes[earlier_write_count:]}
    return result._replace(is_ignored=written <= {edit.sample.display_name})


def _failed(run: Run, edit: Edit, failure: Finding, goal: NewCluster, clusters: NewClusters) -> EditResult:
    """Return the result of an edit after which the operator fails. The objects are compared too, since the user may accept the failure."""
    finding = failure._replace(
        summary=f"after an edit of {edit.field} of {edit.sample.name}, {failure.summary}",
        places=[(edit.sample.name, edit.field)],
        trait=failure.summary if failure.oracle == "failing" else "",
    )
    result = EditResult(COMPARED, edit, run.report_data(), finding=finding)
    if _is_switched_off(edit.sample, goal, clusters):
        return result
    states = goal.reference.state, run.state()
    differences = compare(*states, Mode.REMAINS, clusters.before.reference)
    return result._replace(differences=differences, states=states)


def _is_switched_off(sample: Input, goal: NewCluster, clusters: NewClusters) -> bool:
    """Whether a new sample gets no children in ``goal``, as with ``paused: true``. An edited one may rightly keep those that it had.

    A sample that has no children with either body may feed those of another object, so it counts only if the operator refuses it.
    """

    def has_children(cluster: NewCluster) -> bool:
        return bool(cluster.written - clusters.absent.written - {sample.display_name})

    if has_children(goal):
        return False
    return any(map(has_children, clusters)) or sample.display_name in reported_trouble(goal.reference.state)


def _compared(run: Run, edit: Edit, goal: NewCluster, clusters: NewClusters) -> EditResult:
    """Return how the cluster differs from ``goal`` after an edit, apart from generated values.

    Learning those takes an extra run, so all edits of a sample share the reference of ``before``.
    """
    reference = clusters.before.reference
    expected = goal.reference.state
    state = run.state()
    differences = compare(expected, state, Mode.REMAINS, reference)
    wrong = compare(expected, state, Mode.EDIT, reference, subject=edit.sample.display_name)
    may_resync = _may_resync(reference)
    if wrong and (may_resync or run.setup.awaits_timers):
        earlier_write_count = len(run.trace.controller_writes)
        failure = _failure_in(run, run.run_extra_hour)
        # Without a late update, a failure has nothing to do with the edit, and a wrong object can only have expired.
        has_late_update = reference.is_any_written(wrong, run.trace.controller_writes[earlier_write_count:], run.state())
        if has_late_update and failure and failure.oracle != "convergence":  # periodic work may keep a correct operator busy
            return _failed(run, edit, failure, goal, clusters)
        if has_late_update or may_resync:
            differences = shared(differences, compare(expected, run.state(), Mode.PLAIN, reference))  # those that remain
    # An operator's last error is in ``last_trouble``. A reconcile function has no log, so its last exception is shown.
    last_error = "" if any(each.log for each in run.controllers) else run.cluster.supervisor.errors()
    report = ReportData([], last_error, {}, 0, last_trouble=run.health.last_trouble())
    swallowed_errors = [*run.health.swallowed_errors(), *run.health.dropped_events.values()]
    result = EditResult(COMPARED, edit, report, differences=differences, states=(expected, state))
    return result._replace(swallowed_errors=swallowed_errors, wrong_owners=run.health.wrong_owners())


def _try_edit_and_deletion(run: Run, edit: Edit, clusters: NewClusters) -> list[EditResult]:
    """Return the result of the edit. If the edit adds a child, and a deletion then leaves that child behind, add that result too."""
    before, after, absent = clusters
    results = [_try_edit(run, edit, after, clusters)]
    if run.finding is None and after.written - before.written:
        deletion = _try_deletion(run, edit, absent, kept=before.written)  # the edit may ask for the earlier children to be kept
        if deletion.finding:
            results.append(deletion)
    return results


def _try_deletion(run: Run, edit: Edit, absent: NewCluster, kept: Container[str] = ()) -> EditResult:
    """Delete the sample, and look for what it leaves behind. ``kept`` are the names of the objects that may remain."""
    resource, namespace, name = edit.sample.key
    try:
        run.cluster.delete(resource, name, namespace)
    except ApiError as error:
        return EditResult(SKIPPED, edit, reason=str(error))
    _failure_in(run, run.converge)
    if run.finding is None and _find_leftovers(run.state(), absent, kept):
        _failure_in(run, run.run_extra_hour)
    deletion = edit._replace(field="", before=edit.after)  # a report then creates the sample with the body that it had when deleted
    finding = _find_leftovers(run.state(), absent, kept) or run.finding
    if finding and finding.oracle == "leak":
        finding = finding._replace(omission=omitted_deletion(finding.differences, run.state(), edit))
    return EditResult(COMPARED, deletion, run.report_data(), finding=finding)


def _find_leftovers(state: State, absent: NewCluster, kept: Container[str]) -> Finding | None:
    """Find the objects that are stuck terminating, or else those without an owner that the cluster ``absent`` does not have."""
    if stuck := oracles.combined(oracles.find_stuck(state)):
        return stuck
    absent.reference.make_variations()
    leaked = compare(absent.reference.state, state, Mode.DELETION, absent.reference, kept=kept)
    if absent.problem or not leaked:  # if the operator fails without the sample, that cluster is no standard to compare with
        return None
    summary = "the deletion of the sample leaves objects that were made for it"
    return Finding("leak", summary, leaked, places=symptoms.edit_places(leaked, ()))


def _unready_count(state: State) -> int:
    """Return the number of Pods that are not ready and have not succeeded."""
    unfinished = [pod for pod in state.objects["pods"] if meta.phase_of(pod) != "Succeeded"]
    return sum(not is_ready(pod) for pod in unfinished)
