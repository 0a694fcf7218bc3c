"""Inject the planned faults into one run of ``explore_quorum``, and compute when the programs must have recovered from them.

The *scenario* is the user's test function, and the *programs* are the etcd clients under test. Each fault hits one *message* of a program:
a request or a watch event. The other messages are listed as *places* at which a later run can add a fault. A place is an ``Injection``
whose ``user`` is the program's host, whose ``resource`` is the pattern of the key, and whose ``after`` counts the earlier such messages.

The programs count as *recovering* from the moment that a fault hits until it has ended, their back-off is over, and the settle time and the
existing leases have run out. This is a computed time, and is not observed.
"""

from collections import Counter
from functools import partial

from kubesim.kernel.time import SECOND
from kubesim.quorum import Quorum
from kubesim.quorum.aimed_faults import AimedFault, long_seconds
from kubesim.quorum.checks.operations import Note
from kubesim.quorum.recovery import default_settle_time
from kubesim.quorum.traffic import EVENT, Message
from kubesim.testing.quorum_exploration.keys import key_pattern
from kubesim.testing.quorum_exploration.supervisor import Supervisor
from kubesim.testing.search.plan import Injection, Plan

BACKOFF_NS_MAX = 130 * SECOND  # a program may back off for as long as a fault has lasted, up to gRPC's longest delay
Target = tuple[str, str, str]  # the host, the verb and the key pattern of a message


class Injector:
    """Observes the messages of a quorum, and aims the faults of ``plan`` at them.

    Attributes:
        places: The messages of the programs since the last fault, each as an ``Injection`` without a kind.
        hits: For each fault that has met its message, a line for the report.
        recovered_ns: When the programs must have recovered from the faults so far.
        is_settling: Whether the scenario has returned. The run sets it.
        has_scenario_leases: Whether the scenario itself has asked for a lease.
        leaderless_watchers: The programs with a watch that stays on a member without a leader, as an ordered set.
    """

    def __init__(self, quorum: Quorum, plan: Plan, settle_ns: int | None) -> None:
        self.places: list[Injection] = []
        self.hits: list[Note] = []
        self.recovered_ns = 0
        self.is_settling = False
        self.has_scenario_leases = False
        self.leaderless_watchers: dict[str, None] = {}
        self.hosts_under_test: set[str] = set()
        self.senders: set[str | None] = set()  # the spawned functions that have sent a request, through any host's client
        self.supervisor = Supervisor(quorum, self._allow_recovery)  # restarts the programs that exit, and finds hot loops
        self._quorum = quorum
        self._environment = environment = quorum._environment
        self._kernel = environment.kernel
        self._settle_ns = settle_ns
        self._counts: Counter[Target] = Counter()  # the messages so far
        self._listed_targets: set[Target] = set()  # those that ``places`` has
        # Each ``AimedFault``, which the quorum fires, with the ``Injection`` of the plan that it stands for.
        self._faults = {AimedFault(each.kind, partial(_is_at, each), each.after, each.seconds * SECOND or None): each for each in plan}
        quorum._aiming.waiting += self._faults
        quorum._aiming.on_message = self._on_message
        quorum._aiming.on_begin = self._on_fault_begin
        environment.traffic.on_watch = self._on_watch
        assert environment.processes is not None
        environment.processes.handle_exit = self.supervisor.handle_exit
        # Once a fault has hit, an exception in a secondary thread of a program ends only that thread, and not the program.
        environment.processes.is_disturbed = lambda: self.hits

    @property
    def is_recovering(self) -> bool:
        """Whether the programs may still be making up for a fault."""
        return self._kernel.now_ns < self.recovered_ns

    def _is_under_test(self, host: str) -> bool:
        """Whether a client host belongs to a program, and not to the scenario itself.

        It does if a program runs on it, or if a spawned function is the caller (``process_name``). That holds only during the function's
        own calls, so the host is remembered for its later messages.
        """
        if self._environment.client_hosts[host].program is not None or self._environment.process_name() is not None:
            self.hosts_under_test.add(host)
        return host in self.hosts_under_test

    def _on_message(self, message: Message, fault: AimedFault | None) -> None:
        """Count a request or a watch event. Record the planned fault that has hit it, or else list it as a place for a further fault."""
        target = message.host, message.verb, key_pattern(message.key)
        after = self._counts[target]
        self._counts[target] += 1
        if not self._is_under_test(message.host):
            self.has_scenario_leases |= message.verb == "grant"
            return
        if message.verb != EVENT:
            self.senders.add(self._environment.process_name())
            self.supervisor.on_request(message.host, message.verb, message.key)
        if fault in self._faults:
            self._record_hit(self._faults[fault])
        elif not self.is_settling or target not in self._listed_targets:  # after the scenario, list each kind of message once
            self.places.append(Injection("", *target, after))
            self._listed_targets.add(target)

    def _record_hit(self, fault: Injection) -> None:
        """Note that a fault has hit. A further one must come after it, so the places so far are dropped."""
        self.places.clear()
        self._listed_targets.clear()
        self.hits.append(Note(self._kernel.now_ns - self._environment.start_ns, f"FAULT {fault}", fault.user))
        # Start the recovery now. The quorum calls ``_on_fault_begin`` again with the fault's end, for some kinds only at the response.
        self._on_fault_begin(self._kernel.now_ns)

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
        if self.hits:  # a fault that the scenario injects itself needs no allowance, unless a planned one has hit
            backoff_ns = min(end_ns - self._kernel.now_ns, BACKOFF_NS_MAX)
            self._allow_recovery(end_ns + backoff_ns)
            self.supervisor.recovered_ns = self.recovered_ns

    def _allow_recovery(self, start_ns: int) -> None:
        """Extend the recovery, counted from ``start_ns``, until each call has timed out and each earlier lease has ended."""
        self.recovered_ns = max(self.recovered_ns, start_ns + self.settle_ns + long_seconds(self._environment) * SECOND)

    @property
    def settle_ns(self) -> int:
        """How long the programs run on after a fault, and after the scenario."""
        return default_settle_time(self._quorum) if self._settle_ns is None else self._settle_ns


def _is_at(place: Injection, message: Message) -> bool:
    """Whether a message has the host, the verb and the key pattern of a place."""
    return message.host == place.user and message.verb == place.verb and key_pattern(message.key) == place.resource
