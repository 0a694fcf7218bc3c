"""Judges the plans of a scenario against its run without faults, and shrinks those that fail. This is the unit of work of a worker."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from kubesim.kernel.rng import Stream
from kubesim.quorum.aimed_faults import KINDS
from kubesim.quorum.traffic import EVENT, READ_VERBS
from kubesim.testing.exploration.plan import Injection, Plan, encode
from kubesim.testing.exploration.report import Finding, Violation
from kubesim.testing.exploration.trial import ATTEMPTS_MAX, EXTENSIONS_PER_RUN, FAULTS_MAX, Outcome
from kubesim.testing.quorum_exploration.run import Keys, Run, Setup, key_pattern

SILENCE_SECONDS = 12  # longer than a client's default timeout
LAST_CHANCE = "5m"  # for a program that is only late, or that changes its keys only seldom
DIFFERENCES_SHOWN_MAX = 8
WRITE_ONLY_KINDS = ("lost-request", "crash-before", "leader-change")  # at a read, these repeat another run or are retried by the client


class Trials:
    """Runs the scenario without faults on construction. Raises Violation if that fails, and ValueError if there is nothing to test.

    Attributes:
        places: The requests and watch events of that run.
        warnings: What cannot be checked, by name.
    """

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.warnings: dict[str, str] = {}
        with Run(setup) as run:
            run.play()
            self.places = list(run.places)
            self._staggering_steps = run.quorum.staggering_steps
            self._keys: Keys | None = run.lasting_keys()
            if run.finding is None:
                run.attempt(run.quorum.settle)
            if run.finding is None and run.lasting_keys() == self._keys:
                run.attempt(lambda: run.quorum.run_for(LAST_CHANCE))
            if run.finding is not None:
                raise run.violation(run.finding)
            self._learn(run)

    def _learn(self, run: Run) -> None:
        programs = run.quorum.processes
        if not self.places:
            raise ValueError("no program has sent a request; expected a scenario that calls quorum.spawn with a client of the quorum")
        self._programs = {each.name for each in programs}
        self._ending = {each.name for each in programs if not each.is_alive and each.error is None}
        self.is_deterministic = all(each.is_deterministic for each in programs)
        self.combinations = min(each.combinations for each in programs)
        for program in programs:
            self.warnings |= program.caveats()
        if failure := _lasting_failure(run):
            raise run.violation(failure)
        if run.lasting_keys() != self._keys:
            self._keys = None
            self.warnings["not-compared"] = (
                "the keys do not come to rest without faults, so their end state is not compared. Only exceptions, the scenario's "
                "assertions, invariants and recorders can fail a run"
            )
        elif not self._keys:
            self.warnings["not-compared"] = "no key is compared at the end, since each is deleted, ignored or has a lease"

    def check_determinism(self) -> None:
        """Repeat the run without faults. Raises Violation if it differs."""
        with Run(self.setup) as run:
            run.play()
            finding = run.finding or self._end_state_finding(run)
            if finding is not None or (self.is_deterministic and run.places != self.places):
                reason = "two runs sent different requests" if finding is None else f"in a later run, {finding.summary}"
                hint = "Look for random values (ignore their keys), the wall clock, or state that outlives a run."
                raise run.violation(Finding("determinism", f"the scenario is not deterministic without faults: {reason}\n{hint}"))

    def candidates(self, places: Iterable[Injection]) -> list[Injection]:
        """Return the faults at these places, likeliest first: those at the first of each distinct message, and at writes before reads.

        The kinds take turns, each starting one turn after the likelier one, so that a search that is cut short has tried several.
        """
        kinds, turns, ranks = list(KINDS), Counter[tuple[int, str]](), {}
        for place in sorted(places, key=lambda each: each.verb in READ_VERBS):
            for fault in self._faults_at(place):
                ranks[fault] = place.after, turns[place.after, fault.kind] + kinds.index(fault.kind), kinds.index(fault.kind)
                turns[place.after, fault.kind] += 1
        return sorted(ranks, key=ranks.__getitem__)

    def _faults_at(self, place: Injection) -> Iterator[Injection]:
        is_write = place.verb != EVENT and place.verb not in READ_VERBS
        for name, kind in KINDS.items():
            if place.verb not in kind.verbs or (kind.needs_program and place.user not in self._programs):
                continue
            if name == "lost-answer":
                yield place._replace(kind=name, seconds=SILENCE_SECONDS)
            if is_write or name not in (*WRITE_ONLY_KINDS, "lost-answer"):
                yield place._replace(kind=name)

    def __call__(self, plan: Plan) -> Outcome:
        """Try a plan."""
        run, violation = self._run(plan)
        if violation is not None:
            again = (self._run(plan)[1] for _ in range(ATTEMPTS_MAX))
            if self.is_deterministic or any(each is not None and each.oracle == violation.oracle for each in again):
                return Outcome(plan, self._shrink(violation))
            summary = f"one run of {ATTEMPTS_MAX + 1} with the same faults failed, so a race may be the cause: {violation.summary}"
            return Outcome(plan, None, "unrepeated", warning_findings=(Finding("unrepeated", summary, symptom=violation.name),))
        if run.no_verdict:
            return Outcome(plan, None, "inconclusive", warning_findings=(Finding("inconclusive", run.no_verdict, symptom="scenario"),))
        if not run.has_placed_all:
            return Outcome(plan, None, "unreached")
        return Outcome(plan, extensions=self._extensions(run) if len(plan) < FAULTS_MAX else ())

    def _extensions(self, run: Run) -> tuple[Plan, ...]:
        """Return some plans with one more fault. Half of them hit the first messages after the last fault, where programs recover."""
        stream = Stream(self.setup.seed, encode(self.setup.seed, run.plan))
        own = [place for place in run.places if place.user == run.plan[-1].user] if run.plan else []
        chosen = []
        for places in (own[:3], run.places[:100]):
            faults = self.candidates(places)
            stream.shuffle(faults)
            chosen += faults[: EXTENSIONS_PER_RUN // 2]
        return tuple((*run.plan, fault) for fault in dict.fromkeys(chosen))

    def _run(self, plan: Plan) -> tuple[Run, Violation | None]:
        run, violation = self._play(plan, self._staggering_steps)
        if self._staggering_steps and violation is not None and violation.oracle == "scenario":
            return self._play(plan, ())  # it may have asserted something between a ``run_for`` and a ``spawn``
        return run, violation

    def _play(self, plan: Plan, hurried_steps: Collection[int]) -> tuple[Run, Violation | None]:
        with Run(self.setup, plan, hurried_steps) as run:
            run.play()
            if run.finding is None and not run.no_verdict and self._end_state_finding(run):
                run.attempt(lambda: run.quorum.run_for(LAST_CHANCE))
                run.finding = run.finding or self._end_state_finding(run)
            return run, run.finding and run.violation(run.finding)

    def _end_state_finding(self, run: Run) -> Finding | None:
        if stuck := sorted(each.name for each in run.quorum.processes if each.is_alive and each.name in self._ending):
            return Finding("stuck", f"{', '.join(stuck)} ends without faults, but is still running long after them")
        expected, found = self._keys, run.lasting_keys()
        if expected is None or expected == found:
            return None
        keys = sorted(key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key))
        lines = [f"  {key!r}: expected {expected.get(key)!r:.60}, found {found.get(key)!r:.60}" for key in keys[:DIFFERENCES_SHOWN_MAX]]
        headline = "the end state differs from that of the run without faults (if a key may differ, list it in ignore)"
        return Finding("end-state", "\n".join([headline, *lines]), symptom=key_pattern(keys[0]))

    def _shrink(self, violation: Violation) -> Violation:
        """Leave out faults for as long as the run still fails."""
        plan = violation.faults
        for index in range(len(plan)) if len(plan) > 1 else ():
            if (smaller := self._run(plan[:index] + plan[index + 1 :])[1]) is not None:
                return self._shrink(smaller)
        return violation


def _lasting_failure(run: Run) -> Finding | None:
    """Return a finding if etcd refuses every write of a program even without faults, since all that follows would go untested."""
    for program in run.quorum.processes:
        writes = [each for each in run.quorum.history if each.client == program.name and not each.is_read and each.returned_ns is not None]
        if len(writes) > 1 and all(each.error is not None for each in writes):
            return Finding("failing", f"every write of {program.name} fails: {writes[-1]}")
    return None
