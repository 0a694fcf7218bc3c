"""Make and check the runs for the histories that ``histories.py`` lists.

The *usual* run applies the inputs as the scenario does. A history varies one of them, the ``subject``. For example, a Site needs a Secret.
If the Secret is created after the Site, the cluster must still end as in the usual run.

Learning the generated values takes further runs. Only one copy of an operator may run at a time, so ``with run.cluster`` closes each run
before the final comparison.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property
from typing import Any

from kubesim.api import meta
from kubesim.api.field_paths import flatten
from kubesim.testing.exploration import oracles
from kubesim.testing.exploration.edits.definitions import SampleDefinition
from kubesim.testing.exploration.edits.histories import History, is_setup
from kubesim.testing.exploration.edits.history_run import FailedHistory, HistoryRun, SkippedHistory
from kubesim.testing.exploration.edits.samples import Input, Samples, body_of
from kubesim.testing.exploration.exemptions.table import Mode, compare
from kubesim.testing.exploration.health import reported_trouble
from kubesim.testing.exploration.reference import Reference
from kubesim.testing.exploration.run import Setup
from kubesim.testing.exploration.state import State
from kubesim.testing.search.difference import Difference, shared
from kubesim.testing.search.plan import CREATED_LAST, DELETED_FIRST, LONG_NAME, RECREATED
from kubesim.testing.search.report import Finding
from kubesim.workload.manifests import Item

VARIATION_COUNT = 2  # the runs with other seeds that show which values are random
# Words with which the name or the value of a status field reports a problem.
_REFUSAL = re.compile("error|fail|invalid|reject|refus|denied", re.IGNORECASE)


class HistoryComparison:
    """Each run plays the first steps of the scenario, which apply the inputs, and then varies one input."""

    def __init__(self, setup: Setup, samples: Samples) -> None:
        # The user's invariants were written for the usual history. An input that is created at another moment gets another uid, so
        # whatever an operator derives from a uid has to count as random.
        self._setup = replace(setup, step_limit=samples.steps, skips_last_wait=True, invariants=(), varies_all_uids=True)
        self._samples = samples
        self._usual_failure = ""

    def check(self, history: History) -> None:
        """Return if the operator copes with a history. Raises FailedHistory if not, and SkippedHistory if that cannot be told."""
        if self._usual is None:
            raise SkippedHistory(f"the operator fails with the usual history too: {self._usual_failure}")
        checks = {CREATED_LAST: self._create_last, RECREATED: self._recreate, DELETED_FIRST: self._delete_first, LONG_NAME: self._rename}
        checks[history.kind](history.subject, self._usual)

    @cached_property
    def _usual(self) -> Reference | None:
        """The end of the usual run, or None if that fails."""
        try:
            with self._built() as run:
                if finding := run.health.serious_finding():
                    self._usual_failure = finding.summary
                    return None
                reference = Reference(run, VARIATION_COUNT)
        except (FailedHistory, SkippedHistory) as failure:
            self._usual_failure = str(failure).partition("\n")[0]
            return None
        reference.prepare()  # may make a further run, so it must follow the closing of this one
        return reference

    @contextmanager
    def _built(self, *varied: Input, substitute: Callable[[Item], Item | None] = lambda item: item) -> Iterator[HistoryRun]:
        """Give an open run that has applied the inputs. ``substitute`` changes the ``varied`` ones, or leaves them out."""
        first_varied_step = min((each.creation.step for each in varied), default=self._samples.steps)
        run = HistoryRun(replace(self._setup, substitute=substitute), first_varied_step)
        with run.cluster:
            run.build()
            yield run

    def _create_last(self, subject: Input, usual: Reference) -> None:
        """An input that is created after all others must lead to the usual end state."""
        _require_single_write(subject, usual.state)
        with self._built(subject, substitute=lambda item: None if subject.matches(item) else item) as run:
            run.create(subject)
            state = _settled_state(run, usual)
        _compare(run, state, usual)

    def _recreate(self, subject: Input, usual: Reference) -> None:
        """An input that is deleted and created again must lead to the usual end state."""
        _require_single_write(subject, usual.state)
        with self._built() as run:
            others = [each for each in self._samples.applied if each is not subject and run.stored(each)]
            run.delete(subject)
            if not all(map(run.stored, others)):
                raise SkippedHistory("another input is deleted with it")
            run.create(subject)
            state = _settled_state(run, usual)
        _compare(run, state, usual)

    def _delete_first(self, subject: Input, usual: Reference) -> None:
        """If an input is deleted before the samples, nothing may stay terminating because of that."""
        run = self._run_deletions(subject)
        for finding in _stuck(run):
            if finding not in self._usually_stuck:
                raise FailedHistory(run, finding)

    @cached_property
    def _usually_stuck(self) -> list[Finding]:
        """What stays terminating even if only the samples are deleted. The check of a sample's deletion reports that."""
        return _stuck(self._run_deletions())

    def _run_deletions(self, *first: Input) -> HistoryRun:
        """Delete some inputs, and then the samples."""
        with self._built() as run:
            run.delete(*first)
            run.delete(*self._samples.custom)
            run.await_repair(lambda: _stuck(run))
        return run

    def _rename(self, sample: Input, usual: Reference) -> None:
        """A sample with a long name must get as many children of each kind as usual."""
        long_name = SampleDefinition(sample, usual.state).longest_name()
        if long_name is None:
            return
        try:
            self._check_long_name(sample, long_name, usual, referrers=[])
        except SkippedHistory:
            # A value may equal the name by chance, so other inputs are changed only if the sample cannot be renamed alone.
            name = meta.name_of(sample.creation.obj)
            others = [each for each in self._samples.applied if each is not sample and not is_setup(each)]
            referrers = [each for each in others if any(value == name for _, value in flatten(each.body))]
            if not referrers:
                raise
            self._check_long_name(sample, long_name, usual, referrers)

    def _check_long_name(self, sample: Input, long_name: str, usual: Reference, referrers: list[Input]) -> None:
        """Check a long name. ``referrers`` are the other inputs in which to replace the sample's name too."""
        expected = _child_counts(usual.state)
        run = self._run_with_name(sample, long_name, referrers, expected)
        found = _child_counts(run.state())
        missing = expected - found
        if not missing:
            return
        # A status that only passes on the apiserver's error is no deliberate refusal.
        if not run.health.last_refusal():
            _skip_if_refused(run.state(), usual.state)
        # Something may still refer to the old name. So blame the length only for the children that another short name does get.
        name = meta.name_of(sample.creation.obj)
        short_name = name[:-1] + ("y" if name.endswith("x") else "x")
        short_run = self._run_with_name(sample, short_name, referrers, expected)
        missing &= _child_counts(short_run.state()) - found
        if not missing:
            raise SkippedHistory("it works only under its own name")
        counts = ", ".join(f"{count} {kind}" for kind, count in sorted(missing.items()))
        detail = f"the name has {len(long_name)} characters"
        if referrers:
            detail += f", also in {', '.join(each.name for each in referrers)}"
        summary = f"it lacks children: {counts} ({detail})"
        if events := run.cluster.events(reason="FailedCreate"):  # a built-in controller's refused write is in no other part of the report
            summary += f"\nlast FailedCreate Event: {events[-1]['message']}"
        raise FailedHistory(run, Finding("end-state", summary))

    def _run_with_name(self, sample: Input, name: str, referrers: list[Input], expected: Counter[str]) -> HistoryRun:
        """Return a finished run in which the sample has another name. It has waited for the ``expected`` numbers of children."""

        def rename(item: Item) -> Item:
            obj = item.object
            if sample.matches(item):
                return item.with_object(obj | {"metadata": obj["metadata"] | {"name": name}})
            if any(each.matches(item) for each in referrers):
                return item.with_object(obj | _replaced(body_of(obj), meta.name_of(sample.creation.obj), name))
            return item

        with self._built(sample, *referrers, substitute=rename) as run:
            run.await_repair(lambda: expected - _child_counts(run.state()))
        return run


def _replaced(value: Any, old: str, new: str) -> Any:
    """Return a copy of a JSON value, with ``new`` in place of each string that equals ``old``."""
    if isinstance(value, dict):
        return {key: _replaced(item, old, new) for key, item in value.items()}
    if isinstance(value, list):
        return [_replaced(item, old, new) for item in value]
    return new if value == old else value


def _require_single_write(subject: Input, usual: State) -> None:
    """Skip a history if applying an input once would not give it its final form."""
    if sum(write.object_key == subject.creation.object_key for write in usual.trace.scenario_writes) > 1:
        raise SkippedHistory("the scenario changes it after its creation")


def _differences(state: State, usual: Reference) -> list[Difference]:
    """Return how a state differs from the usual one, apart from random values and from what may depend on the history."""

    def wrong(variations: Reference | None) -> list[Difference]:
        return compare(usual.state, state, Mode.HISTORY, variations) or compare(usual.state, state, Mode.READINESS, variations)

    # The first comparison is cheap. The second may take further runs, which show the random values.
    return wrong(None) and wrong(usual)


def _settled_state(run: HistoryRun, usual: Reference) -> State:
    """Return the state once retries and timers have had their time. Raises FailedHistory if it is right, but the retries never end."""

    def endless_retry() -> Finding | None:
        return None if run.cluster.converged else run.health.serious_finding()

    run.await_repair(lambda: _differences(run.state(), usual) or endless_retry())
    state = run.state()
    if (finding := endless_retry()) and not _differences(state, usual):
        raise FailedHistory(run, finding)
    return state


def _compare(run: HistoryRun, state: State, usual: Reference) -> None:
    """Raise FailedHistory if ``state`` is not the usual one. ``run`` has to be closed, since this may make further runs."""
    differences = _differences(state, usual)
    if differences:
        _skip_if_refused(state, usual.state)
        # Keep only what the most thorough comparison of the reference confirms.
        differences = shared(differences, usual.lasting_differences(state))
    if differences:
        raise FailedHistory(run, Finding("end-state", "the end state is not the usual one", differences))


def _skip_if_refused(state: State, usual: State) -> None:
    """Skip a history if an input's status tells its user of trouble that the usual run does not have."""
    usual_troubles = _troubles(usual)
    for trouble in _troubles(state):
        if trouble not in usual_troubles:
            raise SkippedHistory(f"the operator refuses it: {trouble}")


def _troubles(state: State) -> list[str]:
    """Return what the statuses of the inputs report: in conditions and phases, or in any other field that speaks of an error."""
    troubles = [*reported_trouble(state).values()]
    for write in state.trace.scenario_writes:
        status = state.objects_by_uid.get(write.uid, {}).get("status")
        for path, value in flatten(status or {}, "status"):
            is_framework_field = path.startswith(("status.kopf", "status.conditions"))
            if value and isinstance(value, str) and not is_framework_field and _REFUSAL.search(f"{path} {value}"):
                troubles.append(f"{path} is {value}")
    return troubles


def _stuck(run: HistoryRun) -> list[Finding]:
    """Find what is stuck terminating, except for claims and volumes that Kubernetes protects because they are still in use."""
    return list(oracles.find_stuck(run.state(), excused=("kubernetes.io/pvc-protection", "kubernetes.io/pv-protection")))


def _child_counts(state: State) -> Counter[str]:
    """Count by kind the children, and the Pods of their workloads. A StatefulSet with a long name is accepted, but gets no Pod."""
    uids = {write.uid for write in state.trace.controller_creations}
    # The number of a CronJob's Pods depends on the time.
    uids |= {meta.uid_of(pod) for pod in state.objects["pods"] if all(each["kind"] != "Job" for each in meta.owner_references_of(pod))}
    return Counter(obj["kind"] for uid, obj in state.objects_by_uid.items() if uid in uids and not state.ignore.ignores_object(obj))
