"""One run of a scenario on a ``Quorum``, with the faults of a plan."""

import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import partial
from itertools import groupby
from typing import Any, Self

from kubesim.etcd.library.errors import Unavailable
from kubesim.hosting.process import Process
from kubesim.kernel.durations import Duration, Nanoseconds
from kubesim.kernel.time import SECOND
from kubesim.quorum import Broken, Quorum, Undecided
from kubesim.quorum.aimed_faults import COMPACTOR_KEY, AimedFault, long_seconds
from kubesim.quorum.recovery import default_settle_time, recover
from kubesim.quorum.traffic import Message
from kubesim.testing.exploration.plan import Injection, Plan
from kubesim.testing.exploration.report import Finding, ReportData, Violation

Keys = Mapping[bytes, bytes]
Scenario = Callable[[Quorum], object]
Invariant = Callable[[Keys], object]
LINES_BEFORE, LINES_AFTER, LINES_AT_END = 4, 16, 4  # of the timeline, around the first fault
LOG_LINES = 20


@dataclass(frozen=True)
class Setup:
    """What all runs of an exploration share. ``options`` are the arguments of ``Quorum``."""

    scenario: Scenario
    invariants: tuple[Invariant, ...]
    seed: int
    ignore: tuple[str, ...]
    settle_time: Duration | None
    options: Mapping[str, Any]


def key_pattern(key: bytes) -> str:
    """Return a key as a part of a replay string. Its numbers and lease IDs become ``N``, since a fault may change them."""
    return re.sub(r"[^\w./-]", "_", re.sub(r"[0-9a-f]{12,}|\d+", "N", key.decode("ascii", "replace")))[:80] or "-"


class _PatientQuorum(Quorum):
    """Each step of the scenario also waits out the faults that hit during it, so that what it asserts next is due under faults too.

    A ``run_for`` that only staggers the start of a program must not wait, or that program would never meet the faults of the earlier ones.
    """

    settle_time: Duration | None = None
    is_disturbed = False  # whether a fault has hit since the last wait
    hurried_steps: Collection[int] = ()  # the scenario's calls of ``run_for`` that do not wait, by number
    staggering_steps: frozenset[int] = frozenset()  # those that a ``spawn`` has followed at once
    _step = 0
    _step_end_ns = -1

    def settle(self, extra_ns: int = 0) -> None:
        """Let the programs run on for the settle time."""
        super().run_for(default_settle_time(self) if self.settle_time is None else self.settle_time)
        super().run_for(Nanoseconds(extra_ns))

    def wait_out_faults(self) -> None:
        """Run to the end of the faults that have hit, and then for long enough to make up for them."""
        environment = self._environment
        while self.is_disturbed and environment.process_name() is None:
            self.is_disturbed = False
            lost_ns = long_seconds(environment) * SECOND
            super().run_for(Nanoseconds(max(self._aiming.end_ns - environment.kernel.now_ns, 0)))
            self.settle(lost_ns)

    def run_for(self, duration: Duration) -> Self:
        """Let time pass, and wait out the faults."""
        super().run_for(duration)
        if self._environment.process_name() is None:
            self._step += 1
            if self._step not in self.hurried_steps:
                self.wait_out_faults()
            self._step_end_ns = self._environment.kernel.now_ns
        return self

    skip = run_for

    def run_until(self, condition: Callable[[Self], object], timeout: Duration = "1m") -> Self:
        """Begin the timeout again after a fault."""
        while True:
            try:
                return super().run_until(condition, timeout)
            except TimeoutError as error:
                if not self.is_disturbed or self._environment.process_name() or any(error is each.error for each in self.processes):
                    raise
            self.wait_out_faults()

    def spawn(self, *arguments: Any, **options: Any) -> Process:
        """Return a program whose ``join`` waits through a crash for the restarted program."""
        if self._environment.process_name() is None and self._environment.kernel.now_ns == self._step_end_ns:
            self.staggering_steps |= {self._step}
        program = super().spawn(*arguments, **options)
        vars(program)["join"] = partial(self._join, program, program.join)
        return program

    def _join(self, program: Process, join: Callable[[Duration], object], timeout: Duration = "1h") -> object:
        host = self._environment.client_hosts[program.name]
        self.run_until(lambda _: not program.is_alive and not (host.is_killed and self.is_disturbed), timeout)
        return join(timeout)

    def serve(self, time: str = "real") -> Self:
        """Refuse real time, in which a fault could not be placed again."""
        if time != "virtual":
            raise ValueError('explore_quorum needs virtual time; call serve("virtual")')
        return super().serve("virtual")


class Run:
    """Use it in a ``with`` block, which closes the quorum.

    Attributes:
        places: The messages of the programs since the last fault, each as an ``Injection`` without a kind.
        finding: The first check that failed, or None.
        no_verdict: Why the run could not be judged, or "".
    """

    def __init__(self, setup: Setup, plan: Plan = (), hurried_steps: Collection[int] = ()) -> None:
        self.setup, self.plan = setup, plan
        self.quorum = quorum = _PatientQuorum(seed=setup.seed, **setup.options)
        quorum.settle_time, quorum.hurried_steps = setup.settle_time, hurried_steps
        quorum._has_programs_under_test = "clientv3" not in setup.options
        self.places: list[Injection] = []
        self.finding: Finding | None = None
        self.no_verdict = ""
        self._counts: Counter[tuple[str, str, str]] = Counter()
        self._hosts_under_test: set[str] = set()
        self._is_settling = False
        self._hits: list[tuple[float, str]] = []  # (virtual seconds, a line of the timeline)
        self._faults = {AimedFault(each.kind, partial(_is_at, each), each.after, each.seconds * SECOND or None): each for each in plan}
        quorum._aiming.waiting += self._faults
        quorum._aiming.on_message = self._on_message

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.quorum.close()

    @property
    def has_placed_all(self) -> bool:
        """Whether every fault of the plan has met its message."""
        return all(fault.has_hit for fault in self._faults)

    def _on_message(self, message: Message, fault: AimedFault | None) -> None:
        environment = self.quorum._environment
        if environment.client_hosts[message.host].program is not None or environment.process_name() is not None:
            self._hosts_under_test.add(message.host)
        target = message.host, message.verb, key_pattern(message.key)
        after = self._counts[target]
        self._counts[target] += 1
        if fault in self._faults:
            self.quorum.is_disturbed = True
            self.places.clear()
            self._hits.append((self.quorum.virtual_seconds, f"{self.quorum.virtual_seconds:.6f}s  FAULT {self._faults[fault]}"))
        elif message.host in self._hosts_under_test and not (self._is_settling and after):  # after the scenario, only what is new
            self.places.append(Injection("", *target, after))

    def play(self) -> None:
        """Run the scenario, end its faults, let the programs settle, and make the checks that need no other run."""
        self.attempt(self._play)
        self.finding = self._broken_invariant() or self.finding

    def _play(self) -> None:
        quorum = self.quorum
        self.setup.scenario(quorum)
        self._is_settling = True
        quorum.wait_out_faults()
        quorum.settle()
        quorum.wait_out_faults()
        if quorum.faults.active():  # the scenario's own
            recover(quorum)
            quorum.settle()
        quorum.check()

    def attempt(self, action: Callable[[], object]) -> None:
        """Call an action that runs the quorum, and turn its exception into ``finding`` or ``no_verdict``."""
        try:
            action()
        except Exception as error:
            program = next((each for each in self.quorum.processes if each.error is error), None)
            summary = f"{type(error).__name__}: {error}"
            if isinstance(error, Broken):
                self.finding = Finding("model" if error.rule == "M1" else "etcd", str(error), cause=error, symptom=error.rule)
            elif program is not None:
                self.finding = Finding("program", f"{program.name} has raised {summary}", cause=error, symptom=type(error).__name__)
            elif isinstance(error, Unavailable | Undecided) and self._hits:  # the fault has met the scenario's own client
                self.no_verdict = summary
            else:
                self.finding = Finding("scenario", f"the scenario has raised {summary}", cause=error, symptom=type(error).__name__)

    def _broken_invariant(self) -> Finding | None:
        """Call the invariants with the keys at each revision."""
        checks, keys = self.quorum._environment.checks, dict[bytes, bytes]()
        assert checks is not None
        changes = [each for each in checks.reference.history.changes(1) if each.key != COMPACTOR_KEY] if self.setup.invariants else []
        for revision, group in groupby(changes, key=lambda change: change.revision):
            for change in group:
                keys.pop(change.key) if change.is_delete else keys.update({change.key: change.value})
            for invariant in self.setup.invariants:
                if finding := _invariant_finding(invariant, dict(keys), revision):
                    return finding
        return None

    def lasting_keys(self) -> Keys:
        """Return the keys that have no lease and are not ignored."""
        checks = self.quorum._environment.checks
        assert checks is not None
        records = (each for each in checks.reference.history.range(b"\0", b"\0").kvs if not each.lease and each.key != COMPACTOR_KEY)
        patterns = [pattern.encode() for pattern in self.setup.ignore]
        return {each.key: each.value for each in records if not any(fnmatchcase(each.key, pattern) for pattern in patterns)}

    def violation(self, finding: Finding) -> Violation:
        """Return the report of a finding in this run."""
        logs = {each.name: [line for _, line in each.log][-LOG_LINES:] for each in self.quorum.processes if each.log}
        return Violation(finding, self.setup.seed, self.plan, ReportData(self._timeline(), "", logs, 0, ""))

    def _timeline(self) -> list[str]:
        events = sorted([*self._hits, *((each.called_ns / SECOND, str(each)) for each in self.quorum.history)], key=lambda each: each[0])
        shown = set(range(len(events) - LINES_AT_END, len(events)))
        for position in map(events.index, self._hits):
            shown.update(range(position - LINES_BEFORE, position + LINES_AFTER))
        lines = (line if position in shown else "..." for position, (_, line) in enumerate(events))
        return [line for line, _ in groupby(lines)]


def _is_at(place: Injection, message: Message) -> bool:
    return message.host == place.user and message.verb == place.verb and key_pattern(message.key) == place.resource


def _invariant_finding(invariant: Invariant, keys: Keys, revision: int) -> Finding | None:
    name = getattr(invariant, "__name__", "invariant")
    try:
        result = invariant(keys)
    except Exception as error:
        return Finding("invariant", f"{name} raises at revision {revision}: {error!r}", cause=error, symptom=name)
    return Finding("invariant", f"{name} is false at revision {revision}: {keys!r:.300}", symptom=name) if result is False else None
