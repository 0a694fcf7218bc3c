"""``QuorumMachine``: a hypothesis state machine that tests etcd clients under faults.

The clients are functions started with ``Quorum.spawn``. Faults are injected in random order, and then the cluster must recover and pass its
checks. An "example" is one test case that hypothesis generates.
"""

import warnings
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cached_property
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition, rule

from kubesim.errors import Error
from kubesim.kernel.durations import Duration, Nanoseconds, read_argument
from kubesim.kernel.time import SECOND
from kubesim.quorum import Broken, Quorum, aimed_faults
from kubesim.quorum.checks.operations import Note
from kubesim.quorum.recovery import default_settle_time, recover, wait_for_faults
from kubesim.quorum.traffic import WRITE_VERBS, Message
from kubesim.testing.generate.fault_kinds import ROWS, never_drawn
from kubesim.testing.generate.quorum_faults import KINDS, message_faults, process_faults, quorum_faults
from kubesim.testing.healing_machine import HealingMachine, call_hook, report_step, seeds
from kubesim.testing.machine_verdicts import fail_unless_ignored
from kubesim.testing.quorum_health import EMPTY_RECORDER, QuorumHealth
from kubesim.testing.quorum_timeline import timeline
from kubesim.testing.search.report import InconclusiveWarning
from kubesim.types import Object

__tracebackhide__ = True  # pytest would print the source of each of our frames before the user's
TIME_STEPS = ("1s", "100ms", "2ms", "4s")
WARM_UP = "100ms"  # before the first step, so that the first fault finds the functions at work
SEED_MAX = 255  # a seed changes only small delays, and shrinking a large one takes many runs
AIM_TIMEOUT_NS = 3 * SECOND  # how long a step waits for its aimed fault to hit; after that the fault stays aimed
LATE_FAULT_NS_MAX = 600 * SECOND  # ``heal`` waits this long for the end of a fault that has begun meanwhile
CLIENT_HOST = "quorum-machine"  # the simulated host from which the state machine sends its own requests
VOTERS_MIN = 3  # needed for a removal; with two, the remaining voter may never learn of it, and would wait for a majority forever


class QuorumMachine(HealingMachine, is_built_in=True):
    """Subclass it, spawn functions in ``setup``, add invariants or rules, and run ``YourMachine.TestCase``.

    The inherited rules let time pass, and inject faults into the members, the network and the spawned functions, and aim faults at the
    functions' requests. An example fails when a function raises or an invariant does not hold. Every example ends with ``heal``,
    ``quorum.check`` and ``check_converged``. The test also fails if no example has a request that a fault could hit.
    An error that a function logs without a fault gives an ``InconclusiveWarning``.

    Attributes:
        members: The number of etcd members.
        quorum_options: Further arguments of ``Quorum``, such as ``snapshot_count``.
        fault_kinds: The kinds of fault to inject; None for all kinds of ``strategies.quorum_faults`` and of ``Quorum.aim``,
            except the long ``outage``. Naming one that cannot apply fails the test.
        changes_members: Whether members are added and removed.
        compacts: Whether the history is compacted, which ends the watches that lag.
        settle_time: How long the functions run on after the quorum has recovered. The default is 5 s more than the longest timeout of a
            client, and at least 15 s. Raise it above their longest sleep.
    """

    members = 3
    quorum_options: Mapping[str, Any] = {}
    fault_kinds: Collection[str] | None = None
    changes_members = False
    compacts = False
    settle_time: Duration | None = None

    def __init__(self) -> None:
        super().__init__()
        for kind in self.fault_kinds or ():
            if kind not in KINDS and kind not in aimed_faults.KINDS:
                raise ValueError(f"fault_kinds has {kind!r}; expected some of {', '.join([*KINDS, *aimed_faults.KINDS])}")
        self.__seen_verbs: set[tuple[str, str]] = set()  # (host, verb)
        self.__hits: list[Note] = []  # the aimed faults that have met their message
        self.__faults_end_ns = 0  # when the last drawn fault ends
        self.__health_check: QuorumHealth | None = None  # made with the quorum
        self.__is_warmed_up = False
        self.__has_request = False  # whether the code under test has sent a request or received an event
        self.__has_exposed_request = False  # whether it has done so when a fault could hit it

    @cached_property
    def quorum(self) -> Quorum:
        """The quorum of this example."""
        drawn = self._kubesim.draw_options(seed=seeds(SEED_MAX))
        options = {"members": self.members, "seed": 0, **drawn, **self.quorum_options}
        quorum = vars(self)["quorum"] = Quorum(**options)  # cached early, because ``setup`` uses this property
        quorum._aiming.on_message = self.__on_message
        self.__health_check = QuorumHealth(quorum)
        call_hook(self.setup)
        return quorum

    def __on_message(self, message: Message, fault: aimed_faults.AimedFault | None) -> None:
        self.__seen_verbs.add((message.host, message.verb))
        if fault is not None:
            environment = self.quorum._environment
            text = f"FAULT {fault.kind} at {message.verb} ({message.host})"
            self.__hits.append(Note(environment.kernel.now_ns - environment.start_ns, text, message.host))
        if not self.__has_exposed_request and self.__is_under_test(message.host):
            self.__has_request = True
            # The user's ``setup`` may inject or aim faults of its own.
            self.__has_exposed_request = self.__is_warmed_up or bool(fault or self.quorum.faults.log)

    def __is_under_test(self, host: str) -> bool:
        """Whether a message belongs to a spawned program or to a rule of the user, and not to the setup or to a check."""
        environment = self.quorum._environment
        if environment.client_hosts[host].program is not None or environment.process_name() is not None:
            return True
        return self._kubesim.may_be_in_user_rule

    def setup(self) -> None:
        """Override it to write the first keys and spawn functions."""

    def check_converged(self) -> None:
        """Override it to assert what must be true after the faults, such as progress. The default checks nothing."""

    @initialize(seed=seeds(SEED_MAX))
    def choose_seed(self, seed: int) -> None:
        """Build the quorum with this seed, unless it has been built already, and let the spawned functions start."""
        self._kubesim.drawn_options = {"seed": seed}
        self.quorum.run_for(WARM_UP)
        self.__is_warmed_up = True

    @rule(duration=st.sampled_from(TIME_STEPS))
    def pass_time(self, duration: str) -> None:
        """Run the quorum and the functions for a while."""
        report_step("pass_time")
        self.quorum.run_for(duration)

    @precondition(lambda self: not quorum_faults(self.quorum, self.fault_kinds).is_empty)
    @rule(fault=st.runner().flatmap(lambda self: quorum_faults(self.quorum, self.fault_kinds)))
    def inject(self, fault: Object) -> None:
        """Start a fault of the members or the network. It ends by itself."""
        report_step(f"fault: {fault['kind']}")
        named: Object = {"name": fault.get("host"), **fault}  # the timeline shows the name
        self.quorum.inject(**named)
        end_ns = self.quorum._environment.kernel.now_ns + read_argument(fault["duration"])
        self.__faults_end_ns = max(self.__faults_end_ns, end_ns)

    @precondition(lambda self: not process_faults(self.quorum, self.fault_kinds).is_empty)
    @rule(fault=st.runner().flatmap(lambda self: process_faults(self.quorum, self.fault_kinds)))
    def disturb(self, fault: Object) -> None:
        """Pause, kill, isolate or slow down a spawned function for a while."""
        report_step("disturb")
        self.inject(fault)

    # Hypothesis tries, and shrinks to, the rules in the order of their names. The first fault should stay ``disturb``, the simplest.
    @precondition(lambda self: not self.__message_faults().is_empty)
    @rule(fault=st.runner().flatmap(lambda self: self.__message_faults()))
    def hit_message(self, fault: Object) -> None:
        """Let a fault hit a request or watch event of a spawned function while it is in flight."""
        report_step(f"fault at a request: {fault['kind']}")
        aimed = self.quorum.aim(**fault)
        self.quorum._environment.driver.run_until(lambda: aimed.has_hit, AIM_TIMEOUT_NS)

    @precondition(lambda self: not self.__message_faults(("lost-answer",), WRITE_VERBS).is_empty)
    @rule(fault=st.runner().flatmap(lambda self: self.__message_faults(("lost-answer",), WRITE_VERBS)))
    def lose_answer(self, fault: Object) -> None:
        """Lose the response to a write. Programs mishandle this most often, so it has a rule of its own."""
        report_step("lose_answer")
        self.hit_message(fault)

    @precondition(lambda self: self.__has_rivals() and (self.fault_kinds is None or "takeover" in self.fault_kinds))
    @rule(host=st.runner().flatmap(lambda self: st.sampled_from([each.name for each in self.quorum.processes])))
    def pause_until_takeover(self, host: str) -> None:
        """Begin the fault ``takeover`` of ``Quorum.aim`` at once. A holder may have taken its lock before a fault could be aimed."""
        report_step("pause_until_takeover")
        environment = self.quorum._environment
        span_ns = aimed_faults.long_seconds(environment) * SECOND
        takeover = self.quorum._aiming.begin_takeover(host, span_ns)
        environment.driver.run_until(lambda: not takeover.is_waiting, 2 * span_ns)

    def __has_rivals(self) -> bool:
        """Whether several spawned functions may compete for a key with a lease."""
        return len(self.quorum.processes) > 1 and any(verb == "grant" for _, verb in self.__seen_verbs)

    def __message_faults(self, kinds: Collection[str] = aimed_faults.KINDS, verbs: Collection[str] = ()) -> st.SearchStrategy[Object]:
        """Return the allowed faults of these kinds, for the verbs that each function has used so far, or for those among ``verbs``."""
        programs = {process.name for process in self.quorum.processes}
        is_drawn = {"outage": False, "compaction": self.compacts, "takeover": self.__has_rivals()}
        default_kinds = [kind for kind in aimed_faults.KINDS if is_drawn.get(kind, True)]
        places = sorted((host, verb) for host, verb in self.__seen_verbs if host in programs)
        if verbs:
            places = [(host, verb) for host, verb in places if verb in verbs]
        allowed = default_kinds if self.fault_kinds is None else self.fault_kinds
        return message_faults(tuple(places), tuple(kind for kind in kinds if kind in allowed))

    @precondition(lambda self: self.compacts)
    @rule()
    def compact(self) -> None:
        """Try to compact up to the current revision."""
        report_step("compact")
        client = self.quorum.client(CLIENT_HOST, timeout="1s")
        self.__try_request(lambda: client.compact(client.revision))

    @precondition(lambda self: self.changes_members)
    @rule(index=st.integers(0, 8))  # picks the member to remove, modulo the number of members
    def change_members(self, index: int) -> None:
        """Try the next step of a replacement: add a learner, promote it, or remove a member."""
        report_step("change_members")
        quorum = self.quorum
        members = quorum.members
        learners = [name for name in members if quorum.status(name).is_learner]
        if learners:
            self.__try_request(lambda: quorum.promote(learners[0]))
        elif len(members) <= max(self.members, VOTERS_MIN - 1):
            self.__try_request(lambda: quorum.add_member(learner=True))
        else:
            self.__try_request(lambda: quorum.remove_member(members[index % len(members)]))

    def __try_request(self, call: Callable[[], object]) -> None:
        """Make a request, and ignore its failure, which is expected under faults.

        ``Broken`` (a violated guarantee of Raft or etcd) and an exception from a spawned function still propagate.
        """
        if self.__health_check is not None:
            self.__health_check.is_disturbed = True
        try:
            call()
        except Error as error:
            if isinstance(error, Broken) or any(error is process.error for process in self.quorum.processes):
                raise

    def heal(self) -> None:
        """Wait for the drawn faults to expire and end all others. Then wait for a leader and for all members to catch up.

        Finally, run for ``settle_time``. If a fault begins meanwhile, aimed or with a later ``at``, that time counts from its end.
        Such a fault is ended after ten minutes, and at once if it has no duration.
        """
        quorum = self.quorum
        wait_for_faults(quorum, self.__faults_end_ns)  # a fault that begins meanwhile must still have its effect
        quorum.faults.limit_scheduled()
        late_faults = quorum.faults.scheduled()
        # One try for each late fault, and one for the aimed ones. There is a limit, since a spawned function may aim faults without end.
        for _ in range(len(late_faults) + 1):
            if self.__try_to_settle():
                return
            quorum._environment.driver.run_until(lambda: late_faults.isdisjoint(quorum.faults.active()), LATE_FAULT_NS_MAX)
        recover(quorum)
        quorum.run_for(self.__settle_ns())

    def __try_to_settle(self) -> bool:
        """Let the quorum recover, and run for ``settle_time``. Return False as soon as a late or an aimed fault begins."""
        quorum = self.quorum
        healed_ns = quorum._environment.kernel.now_ns
        late_faults = quorum.faults.scheduled()

        def has_late_fault_begun() -> bool:
            return not late_faults <= quorum.faults.scheduled()

        def is_disturbed() -> bool:
            # Most aimed faults begin at the response to the request that they have hit, and that may come only now.
            return has_late_fault_begun() or quorum._aiming.end_ns > healed_ns

        recover(quorum, is_disturbed=has_late_fault_begun)
        return not quorum._environment.driver.run_until(is_disturbed, self.__settle_ns())

    def __settle_ns(self) -> Nanoseconds:
        if self.settle_time is None:
            return default_settle_time(self.quorum)
        return Nanoseconds(self.quorum._checked_duration_ns("settle_time", self.settle_time))

    def _kubesim_finish(self) -> None:
        self.heal()
        self.quorum.faults.cancel_scheduled()  # ``check_converged`` may let time pass
        if self.quorum_options.get("record", True):  # ``check`` needs the recorded history of calls
            self.quorum.check()
        self._kubesim.check_converged()
        for message in self.__logged_errors():
            warnings.warn(message, InconclusiveWarning, stacklevel=1)
        for message in (*self.__empty_checks(), *self.__undrawn_kinds()):
            fail_unless_ignored(message, InconclusiveWarning)

    def __logged_errors(self) -> list[str]:
        return [*self.__health_check.logged_errors.values()] if self.__health_check else []

    def __undrawn_kinds(self) -> Iterator[str]:
        """Count this example, and yield a message for each of ``fault_kinds`` that could be drawn in no example."""
        for kind in dict.fromkeys(self.fault_kinds or ()):
            if kind in KINDS:
                strategy = quorum_faults(self.quorum, [kind])
                need = ROWS[kind].need.text
            else:
                strategy = self.__message_faults([kind])
                need = f"a spawned function that uses one of {', '.join(aimed_faults.KINDS[kind].verbs)}"
            if self._kubesim.record.never_happens(f"target of {kind}", not strategy.is_empty):
                yield never_drawn(kind, need)

    def __empty_checks(self) -> Iterator[str]:
        """Count this example, and yield a message for what has been missing in all examples."""
        if self.__health_check is None or type(self) is QuorumMachine:  # by itself, the machine tests only etcd
            return
        record = self._kubesim.record
        names = ", ".join(each.name for each in self.quorum.processes)
        lacks_request = record.never_happens("request", self.__has_request)
        lacks_exposed_request = record.never_happens("exposed request", self.__has_exposed_request)
        if lacks_request and not names:
            yield "no example so far has spawned a function or sent a request from a rule, so the faults test nothing"
        elif lacks_request:
            yield f"{names} has sent no request to the machine's quorum in any example so far, so the faults test nothing"
        elif lacks_exposed_request and (self.fault_kinds is None or self.fault_kinds):
            yield f"{names} has sent all its requests in the {WARM_UP} before the first fault; let it sleep between them, or work longer"
        if record.never_happens("recorded operation", not self.__health_check.has_empty_recorder):
            yield EMPTY_RECORDER

    def teardown(self) -> None:
        """Heal and check, unless the example has failed or ended already; then close the quorum."""
        try:
            self._kubesim.finish_unless_ended()  # calls ``_kubesim_finish`` unless an exception has ended the example
        finally:
            error = self._kubesim.note_failure()
            if error is not None:
                for message in self.__logged_errors():
                    error.add_note(message)
            if "quorum" in vars(self):
                if error is not None and (lines := timeline(self.quorum, self.__hits)):
                    error.add_note("\n  ".join(["timeline:", *lines]))
                self.quorum.close()
