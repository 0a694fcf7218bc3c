"""Choose the faults for ``explore_quorum``, and check each run against the run without faults.

``explore_quorum`` runs the user's test function, the *scenario*, on a simulated etcd cluster. The *programs* are the etcd clients under
test, and a *daemon* is a program that never ends without faults. A *place* is a request or a watch event of a program, at which a fault can
hit. A *plan* is the faults of one run. A failed check is a ``Finding``; one that the programs cannot be blamed for is *set aside* as a
doubt.

A *step* is one ``run_*`` call of the scenario. An assertion after a step may fail only because a program is still recovering. The run is
then repeated with a *wait* at the end of that step, until the programs have recovered.

``run`` checks one plan in three stages. It plays the plan, with more waits for as long as the scenario fails too early. If the run then
passes, it makes sure that the scenario did not merely end before the fault did its harm. If the run fails, it looks for an *exemption*: a
*control run*, with the same waits and no fault, may fail in the same way.

The first two stages would both simulate the recovery. If the scenario only reads after its last step, the first stage therefore stops when
the scenario returns, and the second supplies the checks. The first is played in full only if the second fails.
"""

import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial

from kubesim.etcd.library.errors import Unavailable
from kubesim.hosting.contract import GRPCIO_ADVICE, Capability
from kubesim.kernel.rng import Stream
from kubesim.quorum.aimed_faults import KINDS
from kubesim.quorum.traffic import EVENT, READ_VERBS
from kubesim.testing.quorum_exploration.keys import ExpectedKeys
from kubesim.testing.quorum_exploration.recovery import Recovery
from kubesim.testing.quorum_exploration.run import Run, Setup
from kubesim.testing.quorum_exploration.supervisor import REPEATS_MIN
from kubesim.testing.quorum_health import EMPTY_RECORDER, QuorumHealth
from kubesim.testing.search.contract import Evidence, Subject
from kubesim.testing.search.errors import ended_threads, set_aside
from kubesim.testing.search.plan import EXTENSIONS_PER_RUN, FAULTS_MAX, Injection, Plan, encode
from kubesim.testing.search.recovery import aimed_plans
from kubesim.testing.search.report import Coverage, Finding, NoVerdict, Violation

SILENCE_SECONDS = 12  # longer than a client's default timeout
WRITE_ONLY_KINDS = ("lost-request", "crash-before", "leader-change")  # at a read, these repeat another run
RECOVERY_PLACES = 3  # a program's first messages after a fault are those with which it recovers
SINGLE_WAITS_MAX = 3  # after so many repeats with one more wait each, all later steps wait
LATE_REASON = "The programs were still recovering from a fault, and it holds once they have. Wait for its condition with run_until."
UNSETTLED_REASON = "A fault had disturbed the scenario itself, so the programs cannot be blamed."
WAITED_REASON = "It cannot be checked, because the same happens without faults if the scenario waits for as long."


class RunChecker(Subject):
    """Implements ``Subject``, which documents the public methods."""

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.seed = setup.seed
        self.violations: list[Violation] = []
        with Run(setup) as run:
            health = QuorumHealth(run.quorum)
            run.play()
            self._places = list(run.injector.places)
            self._keys = _keys_at_rest(run)
            self._learn(run)
            self._warnings |= _fault_free_warnings(run, health)
            if health.has_empty_recorder:
                raise NoVerdict(EMPTY_RECORDER, self.coverage())

    def _learn(self, run: Run) -> None:
        """Keep what later runs need of the run without faults."""
        programs = run.quorum.processes
        if not self._places:
            expected = "expected a scenario that calls quorum.spawn with a client of the quorum"
            raise ValueError(f"no program has sent a request; {expected}{_grpcio_hint(run)}")
        self.is_deterministic = all(each.is_deterministic for each in programs)
        self.combinations = min(each.combinations for each in programs)
        self.fixed_ports = {port for each in programs for port in each.listening_ports()}
        self._daemons = {each.name for each in programs if each.is_alive}
        self._finite_programs = {each.name for each in programs} - self._daemons  # those that end by themselves
        # Whether all programs follow the virtual clock. Only then is the long fault "outage" tried, or a control run prolonged.
        self._is_virtual = all(Capability.VIRTUAL_CLOCK in each.capabilities for each in programs)
        self._repeats_max = max(2 * run.supervisor.most_repeats, REPEATS_MIN)  # so many equal requests without a pause are a hot loop
        self._step_leases = run.step_leases  # for each step, the scenario's leases that exist at its end
        self._scenario_writes = run.scenario_writes()
        self._silent_programs = sorted({each.name for each in programs} - run.injector.hosts_under_test - run.injector.senders)
        self._has_rivals = len(programs) > 1 and any(place.verb == "grant" for place in self._places)  # they may compete for a leased key
        self._recovery = Recovery(self._places, self._faults_at)
        self._leaderless_watchers = run.injector.leaderless_watchers
        self._warnings = {name: text for each in programs for name, text in each.caveats().items()}

    def coverage(self) -> Coverage:
        verbs = Counter(place.verb for place in self._places)
        reads = sum(verbs[verb] for verb in READ_VERBS)
        warnings = self._warnings | ({"not-compared": self._keys.gap} if self._keys.gap else {})
        return Coverage(writes=verbs.total() - reads - verbs[EVENT], reads=reads, events=verbs[EVENT], warnings=warnings)

    def conclude(self, coverage: Coverage, checked: Collection[str], has_time: bool) -> None:
        if names := ", ".join(self._silent_programs):
            coverage.unchecked["silent"] = f"the programs that send no request, and so get no fault: {names}"
        if names := ", ".join(self._leaderless_watchers):
            coverage.unchecked["require_leader"] = (
                f"whether {names} may be outdated for as long as a member is cut off; a watch stays on that member unless it has "
                "require_leader (in Go, WithRequireLeader)"
            )

    def check_determinism(self) -> None:
        with Run(self.setup) as run:
            run.play()
            has_other_requests = self.is_deterministic and run.injector.places != self._places
            finding = run.finding or self._end_state_finding(run)
            if finding is not None and finding.oracle == "stuck":  # the first run went on for this long, too
                with run.recording_failure():
                    run.pass_time(run.injector.settle_ns)
                run.run_grace_period()
                finding = run.finding or self._end_state_finding(run)
            if finding is not None or has_other_requests:
                reason = "two runs sent different requests" if finding is None else f"in a later run, {finding.summary}"
                hint = "Look for random values (ignore their keys), the wall clock, or state that outlives a run."
                raise run.violation(Finding("determinism", f"the scenario is not deterministic without faults: {reason}\n{hint}"))

    # -- the faults

    def candidates(self) -> list[Plan]:
        return [(fault,) for place in self._places for fault in self._faults_at(place)]

    def prioritize(self, plans: Sequence[Plan]) -> list[Plan]:
        """Return the plans in the order in which to try them.

        Faults at the first message of each verb and key come before those at the second, and so on. Within such a group, the kinds of fault
        take turns, so that a search that is cut short has tried several. ``KINDS`` has the likeliest kind first, and each later kind joins
        one turn later.
        """
        turns: Counter[tuple[int, str]] = Counter()  # by group (``after``) and kind, the plans that have been ranked so far
        ranks = {}
        for plan in sorted(plans, key=_comes_late_in_its_kind):
            [fault] = plan
            kind_position = [*KINDS].index(fault.kind)
            turn = kind_position + turns[fault.after, fault.kind]
            turns[fault.after, fault.kind] += 1
            ranks[plan] = fault.after, turn, kind_position
        return sorted(ranks, key=ranks.__getitem__)

    def _faults_at(self, place: Injection) -> Iterator[Injection]:
        """Yield each fault that is worth trying at a message."""
        is_write = place.verb != EVENT and place.verb not in READ_VERBS
        is_from_program = place.user in self._daemons | self._finite_programs  # and not from another client that a program has created
        for name, kind in KINDS.items():
            if place.verb not in kind.verbs or (kind.needs_program and not is_from_program):
                continue
            if name == "outage" and (place.after or not self._is_virtual):  # it is long, and its exact start matters little
                continue
            if name == "takeover" and not self._has_rivals:
                continue
            # Besides the plain fault below, try one in which the client hears nothing until its timeout.
            if name == "lost-answer" and place.verb != EVENT:
                yield place._replace(kind=name, seconds=SILENCE_SECONDS)
            if is_write or name not in WRITE_ONLY_KINDS:
                yield place._replace(kind=name)

    def _extensions(self, run: Run) -> tuple[list[Plan], list[Plan]]:
        """Return two lists of plans with one more fault.

        The first is a random sample, half of it at the program's first messages after the last fault. The second loses the program's first
        writes after that fault.
        """
        if not 0 < len(run.plan) < FAULTS_MAX:
            return [], []
        stream = Stream(self.seed, encode(self.seed, run.plan))
        own_places = [place for place in run.injector.places if place.user == run.plan[-1].user]
        chosen = []
        for places in (own_places[:RECOVERY_PLACES], run.injector.places[:100]):
            plans = self._extended(run.plan, (fault for place in places for fault in self._faults_at(place)))
            stream.shuffle(plans)
            chosen += plans[: EXTENSIONS_PER_RUN // 2]
        writes = [place for place in own_places if place.verb not in (EVENT, "keep-alive", *READ_VERBS)][:RECOVERY_PLACES]
        retries = self._extended(run.plan, (place._replace(kind="lost-request") for place in writes))
        return [plan for plan in dict.fromkeys(chosen) if plan not in retries], retries

    def _extended(self, plan: Plan, faults: Iterable[Injection]) -> list[Plan]:
        """Return the plan with each of ``faults`` appended, unless the user has excluded that fault."""
        return [(*plan, fault) for fault in faults if self.setup.selection.allows((fault,))]

    # -- the checks

    def run(self, plan: Plan) -> Evidence:
        """Run a plan, and check it."""
        run, doubts = self._play_with_waits(plan)
        repeated = self._repeat_with_last_wait(run)
        if run.has_stopped_early:
            if repeated and repeated.finding is None and repeated.last_step == run.last_step:
                run = repeated
            else:
                run = self._play(plan, run.planned_waits)
        unchecked = ended_threads(run.quorum.processes)
        if run.finding is not None:
            exemption = self._exemption(run, run.finding)
            if not exemption:
                return Evidence(run.report)
            doubts.insert(0, set_aside(run.finding, exemption))
        elif repeated and repeated.finding:
            exemption = self._exemption(repeated, repeated.finding)
            if not exemption:
                return Evidence(repeated.report)
            unchecked["after-recovery"] = f"the scenario's end after the recovery: {set_aside(repeated.finding, exemption).summary}"
        doubts += filter(None, [run.doubt])
        is_reached = len(run.injector.hits) == len(plan)
        is_compared = run.finding is None
        extensions, retries = self._extensions(run)
        evidence = Evidence(None, doubts, is_reached, is_compared, run.warnings, unchecked=unchecked, exits=run.supervisor.exits)
        aimed = aimed_plans(plan, self.setup.selection, partial(self._recovery.faults_after, run.injector.places))
        return evidence._replace(extensions=extensions, retry_extensions=retries, aimed=aimed)

    def _play_with_waits(self, plan: Plan) -> tuple[Run, list[Finding]]:
        """Play a plan as often as needed. Return the last run, and the failures of the earlier runs as doubts.

        If the scenario raises while the programs are still recovering, repeat the run with a wait before that statement. Go on so until the
        scenario ends, or fails even after its wait.
        """
        waits: dict[int, int] = {}  # step -> the shortest wait at its end in ns; with 0, it lasts until the programs have recovered
        doubts: list[Finding] = []
        while True:
            run = self._play(plan, waits, may_stop_early=True)
            could_wait_help = run.has_failed_early and run.last_step_had_no_wait
            if run.finding is None or not could_wait_help:
                return run, doubts
            if not isinstance(run.finding.cause, Unavailable):  # that is no failed check, but the fault's effect on the scenario's client
                doubts.append(set_aside(run.finding, LATE_REASON))
            if len(waits) >= SINGLE_WAITS_MAX:
                waits |= dict.fromkeys(range(run.last_step, len(self._step_leases) + 1), 0)
            waits[run.last_step] = 0

    def _repeat_with_last_wait(self, run: Run) -> Run | None:
        """Repeat a run that passed with a wait at its last step, if it ended before the programs had recovered.

        The scenario's last assertions may have held only because the fault had yet to do its harm.
        """
        if run.finding is not None or not run.has_ended_early or not run.last_step_had_no_wait:
            return None
        waits = dict.fromkeys([*run.planned_waits, run.last_step], 0)
        return self._play(run.plan, waits, settling_step=run.last_step if run.has_stopped_early else 0)

    def _play(self, plan: Plan, waits: Mapping[int, int], may_stop_early: bool = False, settling_step: int = 0) -> Run:
        """Play a plan once with these waits, and check its end state. ``Run`` documents the other arguments."""
        with Run(self.setup, plan, waits, self._step_leases) as run:
            run.supervisor.daemons = self._daemons
            run.supervisor.repeats_max = self._repeats_max
            run.may_stop_early, run.settling_step = may_stop_early, settling_step
            run.play()
            if run.finding is None and not run.has_stopped_early and self._end_state_finding(run):
                run.run_grace_period()
                run.finding = run.finding or self._end_state_finding(run)
                run.warn_of_late_invariant()
            run.report = run.finding and run.violation(run.finding)
        return run

    def _exemption(self, run: Run, finding: Finding) -> str:
        """Return why the programs cannot be blamed for a finding, or "". There are two such reasons.

        The fault may have disturbed the scenario itself, so that it raised too early, or made other writes than without faults. Or the mere
        passing of time may be the cause, which is tested if the run had waits, or if its keys differ.
        """
        keys_differ = finding.oracle == "end-state"
        if run.has_failed_early or (keys_differ and run.scenario_writes() != self._scenario_writes):
            return UNSETTLED_REASON
        if keys_differ or run.planned_waits:
            control_finding = self._control_finding(run, keys_differ)
            if control_finding and {*finding.places} <= {*control_finding.places}:  # it fails in all the same objects and fields
                return WAITED_REASON
        return ""

    def _control_finding(self, run: Run, keys_differ: bool) -> Finding | None:
        """Return how a run without faults fails if it waits for as long as ``run`` has."""
        with Run(self.setup, (), run.planned_waits | run.finished_waits, self._step_leases) as control:
            control.play()
            if control.finding is not None or not keys_differ or not self._is_virtual:
                return control.finding
            # The keys may depend on the time, so let the control run last as long as the failed run before comparing them.
            left_ns = run.quorum._environment.kernel.now_ns - control.quorum._environment.kernel.now_ns
            with control.recording_failure():
                control.pass_time(max(left_ns, 0))
            return control.finding or self._end_state_finding(control)

    def _end_state_finding(self, run: Run) -> Finding | None:
        """Return a finding if a program that should have ended still runs, or if the keys differ from those of the run without faults."""
        alive = {each.name for each in run.quorum.processes if each.is_alive}
        if stuck := sorted(alive & self._finite_programs):
            summary = f"{', '.join(stuck)} ends without faults, but is still running long after them"
            return Finding("stuck", summary, places=[(name, "") for name in stuck])
        return self._keys.compare(run.keys())


def _comes_late_in_its_kind(plan: Plan) -> bool:
    """Whether a fault is at a read. For a pause it is the reverse: it does its harm between a read and the write that relies on it."""
    [fault] = plan
    is_read = fault.verb in READ_VERBS
    return not is_read if fault.kind == "pause" else is_read


def _keys_at_rest(run: Run) -> ExpectedKeys:
    """Let the run without faults go on after its scenario, to learn which keys come to rest. Raises Violation if that run fails."""
    first = run.keys()
    change_count = len(run.changes_after(0))
    if run.finding is None:
        with run.recording_failure():
            run.pass_time(run.injector.settle_ns)
    # Run on for even longer, unless it is clear by now that there is nothing to compare: the keys change, and none has a lease.
    if run.finding is None and (first.leased or run.keys() == first):
        run.run_grace_period()
    if finding := run.finding or _lasting_failure(run):
        raise run.violation(finding._replace(summary=finding.summary + _grpcio_hint(run)))
    return ExpectedKeys(first, run.changes_after(change_count), run.keys())


def _fault_free_warnings(run: Run, health: QuorumHealth) -> dict[str, str]:
    """Return by name the errors of the run without faults."""
    run.warn_of_late_invariant()
    warnings = {each.warning_name: each.summary for each in run.warnings}
    warnings |= {f"logged-error/{name}": message for name, message in health.logged_errors.items()}
    return warnings


def _lasting_failure(run: Run) -> Finding | None:
    """Return a finding if etcd refuses every write of a program even without faults, since all that follows would go untested."""
    for program in run.quorum.processes:
        answered = [each for each in run.quorum.history if each.client == program.name and each.returned_ns is not None]
        writes = [each for each in answered if not each.is_read]
        if len(writes) > 1 and all(each.error is not None for each in writes):
            return Finding("failing", f"every write of {program.name} fails: {writes[-1]}")
    return None


def _grpcio_hint(run: Run) -> str:
    """Return a line for the failure of a run without faults, if grpcio may be why a function has sent nothing.

    Its errors are no evidence, since clients catch them or raise their own.
    """
    functions = {each.name for each in run.quorum.processes if Capability.OS_PROCESS not in each.capabilities}
    silent_names = ", ".join(sorted(functions - run.injector.hosts_under_test))
    if not silent_names or "grpc" not in sys.modules:
        return ""
    return f"\nhint: {silent_names} has sent no request, and grpcio is imported. {GRPCIO_ADVICE}"
