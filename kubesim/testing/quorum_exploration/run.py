"""Run a test scenario once on a ``Quorum`` (a simulated etcd cluster), with the faults of a *plan*, and record its first failure.

The *scenario* is the user's test function, and the *programs* are the etcd clients under test. Each fault hits one *message* of a program:
a request or a watch event. A run also lists its other messages as *places* at which a later run can add a fault.

A *step* is one ``run_*`` call of the scenario. ``run_for`` does not wait for the programs to recover, so a fault lasts into the scenario's
next writes. To tell a late program from a wrong one, a run can be repeated with a *wait* at the end of some steps, until the programs have
recovered. The scenario's own leases are renewed meanwhile, so that the wait does not end them.

After the scenario, the programs *settle*: they run on without faults. If the keys in etcd then differ from those of the run without faults,
the programs get a *last chance* of some more minutes.

The programs count as *recovering* from the moment that a fault hits until it has ended, their back-off is over, and the settle time and the
existing leases have run out. This is a computed time (``_recovered_ns``), and is not observed. A place is an ``Injection`` whose ``user``
is the program's host, whose ``resource`` is the pattern of the key, and whose ``after`` counts the earlier such messages.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import Any, Self

from kubesim._core.store.records import KeyValue
from kubesim.drive.deadline import Deadline
from kubesim.etcd.client import EtcdClient
from kubesim.etcd.lease import Lease
from kubesim.etcd.requests import KeepAlive
from kubesim.hosting.contract import HotLoop
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import SECOND
from kubesim.kernel.timer import Timer
from kubesim.quorum import Broken, Quorum, Undecided
from kubesim.quorum.aimed_faults import BEYOND_LEASE_SECONDS, COMPACTOR_KEY, LONG_SECONDS_MAX, AimedFault, long_seconds
from kubesim.quorum.checks.operations import Operation
from kubesim.quorum.recovery import default_settle_time, recover
from kubesim.quorum.traffic import EVENT, Message
from kubesim.testing.quorum_exploration.explored_quorum import ExploredQuorum
from kubesim.testing.quorum_exploration.keys import Keys, key_pattern, keys_of
from kubesim.testing.quorum_exploration.supervisor import Supervisor
from kubesim.testing.search.errors import describe_error, invariant_finding, is_failure, place_of, scenario_finding
from kubesim.testing.search.plan import Injection, Plan
from kubesim.testing.search.report import Finding, ReportData, Violation
from kubesim.testing.search.selection import Selection

Scenario = Callable[[Quorum], object]
Invariant = Callable[[Mapping[bytes, bytes]], object]
LINES_BEFORE, LINES_AFTER, LINES_AT_END = 4, 16, 4  # of the timeline, around the first fault
LOG_LINES = 20
BACKOFF_NS_MAX = 130 * SECOND  # a program may back off for as long as a fault has lasted, up to gRPC's longest delay
LAST_CHANCE_SECONDS = 300  # for a program that is only late, or that changes its keys only seldom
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


class Run:
    """One execution of the scenario. Use it in a ``with`` block, which closes the quorum.

    Args:
        waits: By step, counted from 1, the shortest wait at its end in ns.
        expected_leases: ``step_leases`` of the run without faults.

    Attributes:
        places: The messages of the programs since the last fault, each as an ``Injection`` without a kind.
        finding: The first check that failed, or None.
        doubt: Why the run could not be checked, or None.
        is_premature: Whether the scenario has raised before the programs had recovered, or with other leases than without faults.
        has_ended_early: Whether the scenario has returned before the programs had recovered.
        waits: At first the argument. When a wait ends, its entry becomes the time that it took, so that another run can wait as long.
        waited_ns: The total time of the waits so far.
        step_leases: For each step so far, the numbers of the scenario's leases that existed at its end.
        leaderless_watchers: The programs with a watch that stays on a member without a leader.
    """

    def __init__(self, setup: Setup, plan: Plan = (), waits: Mapping[int, int] = {}, expected_leases: Sequence[set[int]] = ()) -> None:
        self.setup = setup
        self.plan = plan
        self.waits = dict(waits)
        self.quorum = quorum = ExploredQuorum(seed=setup.seed, **setup.options)
        quorum._exploration_run = self
        # Unless the user has chosen, the programs' clients then behave like clientv3, and do not know which members are healthy.
        quorum._has_programs_under_test = "clientv3" not in setup.options
        self.places: list[Injection] = []
        self.finding: Finding | None = None
        self.doubt: Finding | None = None
        self.is_premature = False
        self._is_settling = False  # whether the scenario has returned
        self._has_leases = False  # whether the scenario itself has asked for a lease; if not, the history need not be searched for any
        self.waited_ns = 0
        self.has_ended_early = False
        self.step_leases: list[set[int]] = []
        self.leaderless_watchers: dict[str, None] = {}  # an ordered set
        self.supervisor = Supervisor(quorum, self._allow_recovery)
        self._environment = environment = quorum._environment
        self._kernel = environment.kernel
        self._expected_leases = expected_leases
        self._counts: Counter[tuple[str, str, str]] = Counter()  # the messages so far by *target*: (host, verb, pattern of the key)
        self._new_targets: set[tuple[str, str, str]] = set()  # the targets that ``places`` has
        self._hosts_under_test: set[str] = set()
        self._recovered_ns = 0  # when the programs must have recovered from the faults so far
        self._hits: list[tuple[float, str]] = []  # for each fault that has hit: (virtual seconds, its line in the report)
        # Aim each planned fault at its message, and observe the quorum.
        # ``_faults`` maps each ``AimedFault``, which the quorum fires, to the ``Injection`` of the plan that it stands for.
        self._faults = {AimedFault(each.kind, partial(_is_at, each), each.after, each.seconds * SECOND or None): each for each in plan}
        quorum._aiming.waiting += self._faults
        quorum._aiming.on_message = self._on_message
        quorum._aiming.on_begin = self._on_fault_begin
        environment.traffic.on_watch = self._on_watch
        assert environment.processes is not None and environment.checks is not None
        environment.processes.handle_exit = self.supervisor.handle_exit
        # Once a fault has hit, an exception in a secondary thread of a program ends only that thread, and not the program.
        environment.processes.is_disturbed = lambda: self._hits
        # A store with all changes of keys, which is never compacted. ``quorum.history``, in contrast, has the clients' requests.
        self._history = environment.checks.reference.history

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.quorum.close()

    # -- faults

    @property
    def hit_count(self) -> int:
        """How many faults of the plan have met their message."""
        return len(self._hits)

    @property
    def is_recovering(self) -> bool:
        """Whether the programs may still be making up for a fault."""
        return self._kernel.now_ns < self._recovered_ns

    def _is_under_test(self, host: str) -> bool:
        """Whether a client host belongs to a program, and not to the scenario itself.

        It does if a program runs on it, or if a spawned function is the caller (``process_name``). That holds only during the function's
        own calls, so the host is remembered for its later messages.
        """
        if self._environment.client_hosts[host].program is not None or self._environment.process_name() is not None:
            self._hosts_under_test.add(host)
        return host in self._hosts_under_test

    def _on_message(self, message: Message, fault: AimedFault | None) -> None:
        """Count a request or a watch event. Record the planned fault that has hit it, or else list it as a place for a further fault."""
        target = message.host, message.verb, key_pattern(message.key)
        after = self._counts[target]
        self._counts[target] += 1
        if not self._is_under_test(message.host):
            self._has_leases |= message.verb == "grant"
            return
        if message.verb != EVENT:
            self.supervisor.on_request(message.host, message.verb, message.key)
        if fault in self._faults:
            self.places.clear()
            self._new_targets.clear()
            seconds = self._environment.elapsed_seconds
            self._hits.append((seconds, f"{seconds:.6f}s  FAULT {self._faults[fault]}"))
            # Start the recovery now. The quorum calls ``_on_fault_begin`` again with the fault's end, for some kinds only at the response.
            self._on_fault_begin(self._kernel.now_ns)
        elif not self._is_settling or target not in self._new_targets:  # after the scenario, list each kind of message once
            self.places.append(Injection("", *target, after))
            self._new_targets.add(target)

    def _on_watch(self, host: str, key: bytes, leaves_leaderless_member: bool) -> None:
        """Count a program's new watch as a request, and note if the watch would stay on a member that has lost its leader.

        ``leaves_leaderless_member`` is true for a watch with etcd's option ``require_leader``.
        """
        if self._is_under_test(host):
            self.supervisor.on_request(host, "a new watch of", key)
            if not leaves_leaderless_member:
                self.leaderless_watchers[host] = None

    def _on_fault_begin(self, end_ns: int) -> None:
        """Allow for the recovery from a fault that ends at ``end_ns``."""
        if self._hits:  # a fault that the scenario injects itself needs no allowance, unless a planned one has hit
            backoff_ns = min(end_ns - self._kernel.now_ns, BACKOFF_NS_MAX)
            self._allow_recovery(end_ns + backoff_ns)
            self.supervisor.faults_end_ns = self._recovered_ns

    def _allow_recovery(self, start_ns: int) -> None:
        """Extend the recovery, counted from ``start_ns``, until each call has timed out and each earlier lease has ended."""
        self._recovered_ns = max(self._recovered_ns, start_ns + self.settle_ns + long_seconds(self._environment) * SECOND)

    @property
    def settle_ns(self) -> int:
        """How long the programs run on after a fault, and after the scenario."""
        return default_settle_time(self.quorum) if self.setup.settle_ns is None else self.setup.settle_ns

    # -- steps

    def pass_time(self, span_ns: int) -> None:
        """Run the quorum outside any step."""
        Quorum.run_for(self.quorum, Nanoseconds(span_ns))

    def end_step(self) -> None:
        """End a step, and record which of the scenario's leases exist.

        If the step has a wait, first run until the programs have recovered. The wait also outlasts each lease that expires in this step of
        the run without faults, so that both runs go on with the same leases.
        """
        if self._is_settling:
            return
        step = len(self.step_leases) + 1
        start_ns = self._kernel.now_ns
        if step in self.waits:
            # The leases that must expire during the wait, and the time that each needs for that.
            ending = (lease for number, lease in self._scenario_leases().items() if number not in self._leases_without_faults(step))
            spans_ns = ((min(each.ttl_seconds, LONG_SECONDS_MAX) + BEYOND_LEASE_SECONDS) * SECOND for each in ending)
            with self.renewing_leases():
                self._run_until_recovered(max([self.waits[step], *spans_ns]))
            self.waits[step] = self._kernel.now_ns - start_ns
            self.waited_ns += self.waits[step]
        self.step_leases.append({*self._scenario_leases()})

    def _leases_without_faults(self, step: int) -> set[int]:
        """Return the numbers of the scenario's leases that existed at the end of this step in the run without faults."""
        return self._expected_leases[step - 1] if 0 < step <= len(self._expected_leases) else set()

    @contextmanager
    def renewing_leases(self) -> Iterator[None]:
        """Renew the scenario's leases during a wait or a recovery, but only those that outlive this step in the run without faults."""
        environment = self._environment
        step = len(self.step_leases) + 1
        kept_ids = [lease.lease_id for number, lease in self._scenario_leases().items() if number in self._leases_without_faults(step)]
        timer = Timer(environment.kernel)

        def renew(client: EtcdClient) -> None:
            # This runs every second. Outside a wait or a recovery it renews nothing, but goes on, since a fault may still hit.
            for lease_id in kept_ids if self.is_recovering or step in self.waits else ():
                client.submit(KeepAlive(lease_id), lambda response, error: None)
            timer.start(SECOND, renew, client)

        if kept_ids and environment.process_name() is None:  # the caller is the scenario, and not a spawned function
            renew(environment.client_host(RENEWER).connect(environment.member_addresses, SECOND))
        try:
            yield
        finally:
            timer.cancel()

    def _leases(self) -> Mapping[int, Lease]:
        """Return the leases by ID, from the member that is most up to date."""
        members = map(self._environment.etcd.member, self._environment.member_addresses)
        return max(members, key=lambda member: member.applied_index).state.leases.by_id

    def _scenario_leases(self) -> dict[int, Lease]:
        """Return the scenario's existing leases, numbered in the order of their grants, since their IDs differ between runs."""
        granted_ids = [each.response for each in self._scenario_operations() if each.request.kind == "grant"] if self._has_leases else []
        leases = self._leases()
        return {number: leases[lease_id] for number, lease_id in enumerate(granted_ids) if lease_id in leases}

    def _scenario_operations(self) -> list[Operation]:
        """Return the recorded requests, with their responses, that the scenario itself has made."""
        return [each for each in self.quorum.history if each.client not in self._hosts_under_test]

    def scenario_writes(self) -> list[tuple[object, ...]]:
        """Return the kind, key and value of each write of the scenario itself."""
        requests = (each.request for each in self._scenario_operations() if not each.is_read and each.request.kind != "keep_alive")
        return [(each.kind, key_pattern(getattr(each, "key", b"")), getattr(each, "value", None)) for each in requests]

    def play(self) -> None:
        """Run the scenario, let the programs recover and settle, and make the checks that need no other run."""
        self.attempt(self._play)
        self.finding = self._broken_invariant() or self.finding

    def _play(self) -> None:
        self.setup.scenario(self.quorum)
        self._is_settling = True
        self.has_ended_early = self.is_recovering
        self._run_until_recovered(self.settle_ns)
        if self.quorum.faults.active():  # faults that the scenario has injected itself
            recover(self.quorum)
            self._run_until_recovered(self.settle_ns)
        self.quorum.check()

    def _run_until_recovered(self, span_ns_min: int) -> None:
        """Run for at least ``span_ns_min``, and then until the recovery is over. A further fault may extend it meanwhile."""
        self.pass_time(span_ns_min)
        while self.is_recovering:
            self.pass_time(self._recovered_ns - self._kernel.now_ns)

    def give_last_chance(self) -> None:
        """Run on for some minutes, so that a program that is only late can catch up."""
        self.attempt(partial(self._run_until_recovered, LAST_CHANCE_SECONDS * SECOND))

    # -- checks

    def attempt(self, action: Callable[[], object]) -> None:
        """Call an action that runs the quorum, and turn its exception into ``finding`` or ``doubt``."""
        try:
            with self.setup.deadline.interrupting():
                action()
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
        elif isinstance(error, Undecided) and self._hits:
            self.doubt = Finding("inconclusive", describe_error(error), symptom="history")
        else:
            self.finding = scenario_finding(error, symptom)
            has_other_leases = bool(self.step_leases) and self.step_leases[-1] != self._leases_without_faults(len(self.step_leases))
            self.is_premature = bool(self._hits) and (self.is_recovering or has_other_leases)

    def _broken_invariant(self) -> Finding | None:
        """Call the invariants with the keys at each revision.

        This is done after the run, by replaying the recorded changes. ``invariant_finding`` puts the invariant's name in place of ``{}``.
        """
        keys: dict[bytes, bytes] = {}
        invariants = self.setup.invariants
        for revision, group in groupby(self.changes_after(0) if invariants else (), key=lambda change: change.revision):
            for change in group:
                if change.is_delete:
                    del keys[change.key]
                else:
                    keys[change.key] = change.value
            for index, invariant in enumerate(invariants):
                try:
                    if invariant(dict(keys)) is False:
                        return invariant_finding(invariants, index, f"{{}} is false at revision {revision}: {keys!r:.300}")
                except Exception as error:
                    return invariant_finding(invariants, index, f"{{}} raises at revision {revision}: {error!r}", error)
        return None

    def changes_after(self, count: int) -> list[KeyValue]:
        """Return the changes of keys so far, except the first ``count``."""
        return [each for each in self._history.changes(1) if each.key != COMPACTOR_KEY][count:]

    def keys(self) -> Keys:
        """Return the keys that are compared.

        Keys with a very long lease are left out. They outlast the last chance, and so do not show whether a program still renews the lease.
        """
        long_leases = {lease_id for lease_id, lease in self._leases().items() if lease.ttl_seconds >= LAST_CHANCE_SECONDS}
        records = self._history.range(b"\0", b"\0").kvs  # in etcd, this range means all keys
        return keys_of((each for each in records if each.lease not in long_leases), self.setup.ignore)

    def violation(self, finding: Finding) -> Violation:
        """Return the report of a finding in this run."""
        logs = {each.name: [line for _, line in each.log][-LOG_LINES:] for each in self.quorum.processes if each.log}
        return Violation(finding, self.setup.seed, self.plan if self._hits else (), ReportData(self._timeline(), "", logs, 0))

    def _timeline(self) -> list[str]:
        """Return the report's lines: the requests around each fault and at the end, with "..." for each stretch that is left out."""
        events = sorted([*self._hits, *((each.called_ns / SECOND, str(each)) for each in self.quorum.history)], key=lambda each: each[0])
        shown = set(range(len(events) - LINES_AT_END, len(events)))
        for position in map(events.index, self._hits):
            shown.update(range(position - LINES_BEFORE, position + LINES_AFTER))
        lines = (line if position in shown else "..." for position, (_, line) in enumerate(events))
        return [line for line, _ in groupby(lines)]  # merges consecutive "..."


def _is_at(place: Injection, message: Message) -> bool:
    """Whether a message has the host, the verb and the key pattern of a place."""
    return message.host == place.user and message.verb == place.verb and key_pattern(message.key) == place.resource
