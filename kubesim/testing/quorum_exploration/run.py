"""Run a test scenario once on a ``Quorum``, with the faults of a *plan*, and record its first failure.

The *scenario* is the user's test function, and the *programs* are the etcd clients under test. The ``Injector`` aims each fault at one
request or watch event of a program, and computes for how long the programs then count as *recovering*.

A *step* is one ``run_*`` call of the scenario. ``run_for`` does not wait for the programs to recover, so a fault lasts into the scenario's
next writes. To tell a late program from a wrong one, a run can be repeated with a *wait* at the end of some steps, until the programs have
recovered. The scenario's own leases are renewed meanwhile, so that the wait does not end them.

After the scenario, the programs *settle*: they run on without faults. If the keys in etcd then differ from those of the run without faults,
the programs get a *grace period* of some more minutes.

If the scenario only reads after its last step, the programs do the same whether it returns at once or waits for them first. So the run
without that wait need not settle (``may_stop_early``), and the wait of the repeated run counts as its settling (``settling_step``).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import groupby
from typing import Any, NamedTuple, Self

from kubesim._core.store.records import KeyValue
from kubesim.drive.deadline import Deadline
from kubesim.errors import is_quit
from kubesim.etcd.lease import Lease
from kubesim.etcd.requests import KeepAlive
from kubesim.etcd.simulated.client import EtcdClient
from kubesim.hosting.contract import HotLoop
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import SECOND
from kubesim.kernel.timer import Timer
from kubesim.quorum import Broken, Quorum, Undecided
from kubesim.quorum.aimed_faults import BEYOND_LEASE_SECONDS, COMPACTOR_KEY, LONG_SECONDS_MAX
from kubesim.quorum.checks.operations import Operation
from kubesim.quorum.recovery import recover
from kubesim.testing.failing_results import failing_result
from kubesim.testing.quorum_exploration.ending import Position, only_reads_after, user_positions
from kubesim.testing.quorum_exploration.explored_quorum import ExploredQuorum
from kubesim.testing.quorum_exploration.injector import Injector
from kubesim.testing.quorum_exploration.keys import Keys, key_pattern, keys_of
from kubesim.testing.quorum_timeline import timeline
from kubesim.testing.search.errors import describe_error, invariant_finding, is_failure, place_of, play_scenario, scenario_finding
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.report import Finding, ReportData, Violation
from kubesim.testing.search.selection import Selection
from kubesim.testing.search.status import status

Scenario = Callable[[Quorum], object]
Invariant = Callable[[Mapping[bytes, bytes]], object]
LOG_LINES = 20
GRACE_PERIOD_SECONDS = 300  # for a program that is only late, or that changes its keys only seldom
RENEWER = "lease-renewer"  # the host that renews the scenario's leases during a wait


@dataclass(frozen=True)
class Setup:
    """What all runs of an exploration share. ``options`` are the arguments of ``Quorum``."""

    scenario: Scenario
    invariants: tuple[Invariant, ...]
    seed: int
    ignore: tuple[str, ...]
    settle_ns: int | None
    options: Mapping[str, Any]
    selection: Selection
    deadline: Deadline


class StepEnd(NamedTuple):
    """Where the scenario was at the end of a step, and what had happened by then."""

    positions: Sequence[Position] = ()
    operation_count: int = 0
    change_counts: tuple[int, ...] = ()


class Run:
    """One execution of the scenario. Use it in a ``with`` block, which closes the quorum.

    Args:
        waits: By step, counted from 1, the shortest wait at its end in ns.
        expected_leases: ``step_leases`` of the run without faults.

    Attributes:
        finding: The first check that failed, or None.
        report: The violation of ``finding``. The caller sets it before the quorum is closed.
        doubt: Why the run could not be checked, or None.
        warnings: What is worth knowing, and is no failure.
        has_failed_early: Whether the scenario has raised before the programs had recovered, or with other leases than without faults.
        has_ended_early: Whether the scenario has returned before the programs had recovered.
        may_stop_early: Whether the programs need not settle if a repeated run can check them instead. The caller sets it.
        has_stopped_early: Whether that has happened.
        settling_step: The step whose wait takes the place of settling, or 0. The caller sets it.
        planned_waits: The argument ``waits``.
        finished_waits: By step, the time in ns that its wait has taken.
        step_leases: For each step so far, the numbers of the scenario's leases that existed at its end.
    """

    def __init__(self, setup: Setup, plan: Plan = (), waits: Mapping[int, int] = {}, expected_leases: Sequence[set[int]] = ()) -> None:
        self.setup = setup
        self.plan = plan
        self.planned_waits = dict(waits)
        self.quorum = quorum = ExploredQuorum(seed=setup.seed, **setup.options)
        quorum._exploration_run = self
        self.injector = Injector(quorum, plan, setup.settle_ns)
        self.supervisor = self.injector.supervisor
        self.finding: Finding | None = None
        self.report: Violation | None = None
        self.doubt: Finding | None = None
        self.warnings: list[Finding] = []
        self._checked_revision = 0  # the last one with which the invariants were called
        self.has_failed_early = False
        self.has_ended_early = False
        self.may_stop_early = False
        self.has_stopped_early = False
        self.settling_step = 0
        self._last_step_end = StepEnd()
        self.finished_waits: dict[int, int] = {}
        self.step_leases: list[set[int]] = []
        self._expected_leases = dict(enumerate(expected_leases, 1))
        self._environment = environment = quorum._environment
        self._kernel = environment.kernel
        assert environment.checks is not None and environment.history is not None
        self._operations = environment.history.operations
        # A store with all changes of keys, which is never compacted. ``quorum.history``, in contrast, has the clients' requests.
        self._history = environment.checks.reference.history

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.quorum.close()

    # -- steps

    def pass_time(self, span_ns: int) -> None:
        """Run the quorum outside any step."""
        status.tick()
        Quorum.run_for(self.quorum, Nanoseconds(span_ns))

    @property
    def last_step(self) -> int:
        """The last step that has ended; 0 before the first."""
        return len(self.step_leases)

    @property
    def last_step_had_no_wait(self) -> bool:
        """Whether a step has ended, and the last such step had no wait."""
        return self.last_step > 0 and self.last_step not in self.planned_waits

    def end_step(self) -> None:
        """End a step, after its wait if it has one, and record which of the scenario's leases exist."""
        if self.injector.is_settling:
            return
        step = self.last_step + 1
        if step in self.planned_waits:
            self._wait(step)
        self.step_leases.append({*self._scenario_leases()})
        if self.plan:
            self._last_step_end = StepEnd(user_positions(Run.play.__code__), len(self._operations), self._change_counts())

    def _change_counts(self) -> tuple[int, ...]:
        """Return numbers that change when a fault is injected, aimed or ended, or a program or a member is added, started or killed."""
        quorum = self.quorum
        starts = (each.start_count * each.is_alive for each in quorum.processes)
        return quorum.faults.count, len(quorum.faults.log), len(quorum._aiming.waiting), len(quorum.members), *starts

    def _has_only_read_since_last_step(self) -> bool:
        """Whether the scenario has left the programs alone. Its leases count too, since a wait renews them and settling does not."""
        end = self._last_step_end
        if self._change_counts() != end.change_counts or self.step_leases[-1]:
            return False
        later_operations = self._operations[end.operation_count :]
        has_written = any(not each.is_read and each.client not in self.injector.hosts_under_test for each in later_operations)
        return not has_written and all(only_reads_after(*position) for position in end.positions)

    def _wait(self, step: int) -> None:
        """Run until the programs have recovered, and until each lease has expired that does so in this step of the run without faults."""
        start_ns = self._kernel.now_ns
        span_ns = self.planned_waits[step]
        for number, lease in self._scenario_leases().items():
            if number not in self._expected_leases.get(step, ()):
                expiry_seconds = min(lease.ttl_seconds, LONG_SECONDS_MAX) + BEYOND_LEASE_SECONDS
                span_ns = max(span_ns, expiry_seconds * SECOND)
        self.injector.is_settling = step == self.settling_step
        with self.renewing_leases():
            self._run_until_recovered(span_ns)
        self.injector.is_settling = False
        self.finished_waits[step] = self._kernel.now_ns - start_ns

    @contextmanager
    def renewing_leases(self) -> Iterator[None]:
        """Renew the scenario's leases during a wait or a recovery, but only those that outlive this step in the run without faults."""
        environment = self._environment
        step = self.last_step + 1
        kept_ids = [lease.lease_id for number, lease in self._scenario_leases().items() if number in self._expected_leases.get(step, ())]
        timer = Timer(environment.kernel)

        def renew_every_second(client: EtcdClient) -> None:
            if self.injector.is_recovering or step in self.planned_waits:
                for lease_id in kept_ids:
                    client.submit(KeepAlive(lease_id), lambda response, error: None)
            timer.start(SECOND, renew_every_second, client)

        if kept_ids and environment.process_name() is None:  # the caller is the scenario, and not a spawned function
            renew_every_second(environment.client_host(RENEWER).connect(environment.member_addresses, SECOND))
        try:
            yield
        finally:
            timer.cancel()

    def _leases(self) -> Mapping[int, Lease]:
        """Return the leases by ID, from the member that is most up to date."""
        return self._environment.newest_member().state.leases.by_id

    def _scenario_leases(self) -> dict[int, Lease]:
        """Return the scenario's existing leases, numbered in the order of their grants, since their IDs differ between runs."""
        if not self.injector.has_scenario_leases:  # spares the search of the history
            return {}
        granted_ids = [each.response for each in self._scenario_operations() if each.request.kind == "grant"]
        leases = self._leases()
        return {number: leases[lease_id] for number, lease_id in enumerate(granted_ids) if lease_id in leases}

    def _scenario_operations(self) -> list[Operation]:
        """Return the recorded requests, with their responses, that the scenario itself has made."""
        return [each for each in self.quorum.history if each.client not in self.injector.hosts_under_test]

    def scenario_writes(self) -> list[tuple[object, ...]]:
        """Return the kind, key and value of each write of the scenario itself."""
        requests = (each.request for each in self._scenario_operations() if not each.is_read and each.request.kind != "keep_alive")
        return [(each.kind, key_pattern(getattr(each, "key", b"")), getattr(each, "value", None)) for each in requests]

    def play(self) -> None:
        """Run the scenario, let the programs recover and settle, and make the checks that need no other run."""
        with self.recording_failure():
            play_scenario(self.setup.scenario, self.quorum)
            self._settle()
            self.quorum.check()
        if self.setup.invariants:
            self.finding = self._broken_invariant() or self.finding

    def _settle(self) -> None:
        """Run on after the scenario, until the programs have recovered from all faults."""
        self.injector.is_settling = True
        self.has_ended_early = self.injector.is_recovering
        if self.may_stop_early and self.has_ended_early and self.last_step_had_no_wait and self._has_only_read_since_last_step():
            self.has_stopped_early = True
            return
        has_settled_in_wait = 0 < self.settling_step == self.last_step and self._has_only_read_since_last_step()
        settled_ns = self.finished_waits[self.last_step] if has_settled_in_wait else 0
        self._run_until_recovered(max(self.injector.settle_ns - settled_ns, 0))
        if self.quorum.faults.active():  # faults that the scenario has injected itself
            recover(self.quorum)
            self._run_until_recovered(self.injector.settle_ns)

    def _run_until_recovered(self, span_ns_min: int) -> None:
        """Run for at least ``span_ns_min``, and then until the recovery is over. A further fault may extend it meanwhile."""
        self.pass_time(span_ns_min)
        while self.injector.is_recovering:
            self.pass_time(self.injector.recovered_ns - self._kernel.now_ns)

    def run_grace_period(self) -> None:
        """Run on for some minutes, so that a program that is only late can catch up."""
        with self.recording_failure():
            self._run_until_recovered(GRACE_PERIOD_SECONDS * SECOND)

    def warn_of_late_invariant(self) -> None:
        """Warn of an invariant that has broken since ``play``. The user may have written it only for the length of the scenario."""
        if self.setup.invariants and self.finding is None and (finding := self._broken_invariant()):
            self.warnings.append(finding._replace(summary=f"long after the scenario, {finding.summary}"))

    # -- checks

    @contextmanager
    def recording_failure(self) -> Iterator[None]:
        """Turn an exception of the enclosed code, which runs the quorum, into ``finding`` or ``doubt``."""
        try:
            with self.setup.deadline.interrupting():
                yield
        except BaseException as error:
            if not is_failure(error):
                raise
            self._on_error(error)

    def _on_error(self, error: BaseException) -> None:
        """Record an exception as the ``finding`` or the ``doubt``, according to where it comes from.

        ``Broken`` is a violated guarantee of etcd or of the user's model. ``Undecided`` means that the check of the history came to no
        result. Anything that neither kubesim nor a program has raised is a failure of the scenario.
        """
        program = next((each for each in self.quorum.processes if each.error is error), None)
        symptom = type(error).__name__
        if isinstance(error, Broken):
            oracle = "model" if error.rule == "M1" else "etcd"  # M1 is the rule that checks the user's own model
            self.finding = Finding(oracle, str(error), cause=error, symptom=error.rule, places=[(error.rule, "")])
        elif isinstance(error, HotLoop):
            self.finding = Finding("hot-loop", error.args[0], places=[(host, "") for host in error.args[1:]])
        elif program is not None:
            summary = f"{program.name} has raised {describe_error(error)}"
            places = [(program.name, place_of(error)[1])]
            self.finding = Finding("program", summary, cause=error, symptom=symptom, places=places)
        elif isinstance(error, Undecided) and self.injector.hits:
            self.doubt = Finding("inconclusive", describe_error(error), symptom="history")
        else:
            self.finding = scenario_finding(error, symptom)
            has_other_leases = self.last_step > 0 and self.step_leases[-1] != self._expected_leases.get(self.last_step, set())
            self.has_failed_early = bool(self.injector.hits) and (self.injector.is_recovering or has_other_leases)

    def _broken_invariant(self) -> Finding | None:
        """Call the invariants with the keys at each revision that they have not seen.

        This is done after the run, by replaying the recorded changes. ``invariant_finding`` puts the invariant's name in place of ``{}``.
        """
        invariants = self.setup.invariants
        for revision, keys in _keys_by_revision(self.changes_after(0)):
            if revision <= self._checked_revision:  # an invariant may keep state, such as the last value of a counter
                continue
            self._checked_revision = revision
            for index, invariant in enumerate(invariants):
                try:
                    result = invariant(dict(keys)) if self.plan else _call_watching_lookups(invariant, keys)
                    if result is False:
                        return invariant_finding(invariants, index, f"{{}} is false at revision {revision}: {keys!r:.300}")
                except BaseException as error:  # ``pytest.fail`` raises no Exception
                    if not is_failure(error):
                        raise
                    return invariant_finding(invariants, index, f"{{}} raises at revision {revision}: {error!r}", error)
                if problem := failing_result(result, is_check=True):
                    return invariant_finding(invariants, index, f"at revision {revision}, {{}} {problem}")
        return None

    def changes_after(self, count: int) -> list[KeyValue]:
        """Return the changes of keys so far, except the first ``count``."""
        return [each for each in self._history.changes(1) if each.key != COMPACTOR_KEY][count:]

    def keys(self) -> Keys:
        """Return the keys that are compared.

        Keys with a long lease are left out. They outlast the grace period, and so do not show whether a program still renews the lease.
        """
        long_leases = {lease_id for lease_id, lease in self._leases().items() if lease.ttl_seconds >= GRACE_PERIOD_SECONDS}
        records = self._history.range(b"\0", b"\0").kvs  # in etcd, this range means all keys
        return keys_of((each for each in records if each.lease not in long_leases), self.setup.ignore)

    def violation(self, finding: Finding) -> Violation:
        """Return the report of a finding in this run."""
        logs = {each.name: [line for _, line in each.log][-LOG_LINES:] for each in self.quorum.processes if each.log}
        evidence = ReportData(timeline(self.quorum, self.injector.hits), "", logs, 0)
        return Violation(finding, self.setup.seed, self.plan if self.injector.hits else (), evidence)


class _WatchedKeys(dict[bytes, bytes]):
    """The argument of an invariant. ``lookups`` has the keys that were passed to ``in`` or ``get``."""

    def __init__(self, keys: Mapping[bytes, bytes]) -> None:
        super().__init__(keys)
        self.lookups: list[object] = []

    def __contains__(self, key: object) -> bool:
        self.lookups.append(key)
        return super().__contains__(key)

    def get(self, key: Any, default: Any = None) -> Any:
        """See ``dict.get``."""
        return self[key] if key in self else default


def _call_watching_lookups(invariant: Invariant, keys: Mapping[bytes, bytes]) -> object:
    """Call an invariant. Raises TypeError if it looks up a key only as ``str``, which finds nothing and so lets most invariants hold."""
    watched = _WatchedKeys(keys)
    try:
        result = invariant(watched)
    except AssertionError:
        raise
    except Exception as error:  # some code refuses a subclass of dict, as ``yaml.safe_dump`` does
        if is_quit(error):
            raise
        return invariant(dict(keys))
    for key in watched.lookups:
        if isinstance(key, str) and key.encode() not in watched.lookups:
            raise TypeError(f"the invariant looks for {key!r}, but the keys are bytes")
    return result


def _keys_by_revision(changes: list[KeyValue]) -> Iterator[tuple[int, dict[bytes, bytes]]]:
    """Yield each revision with the keys and values that etcd has then. The same dict is updated for the next revision."""
    keys: dict[bytes, bytes] = {}
    for revision, group in groupby(changes, key=lambda change: change.revision):
        for change in group:
            if change.is_delete:
                del keys[change.key]
            else:
                keys[change.key] = change.value
        yield revision, keys
