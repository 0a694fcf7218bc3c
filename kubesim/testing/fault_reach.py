"""Follows the faults of one example of a ``ClusterMachine``.

It finds the named kinds that have nothing to hit, counts the programs' requests that meet a fault, and notes which program has lost a
watch event. ``LastHits`` keeps the requests that the notes of a failure name.
"""

from collections import deque
from collections.abc import Collection, Iterator

from kubesim.cluster.cluster import Cluster
from kubesim.faults import api
from kubesim.faults.contract import Fault
from kubesim.faults.interceptor import RequestInfo
from kubesim.faults.kinds.workloads import STUCK_TERMINATION
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import MINUTE, format_duration
from kubesim.testing.generate.fault_kinds import ROWS, never_drawn
from kubesim.testing.generate.faults import targets_of
from kubesim.testing.machine_record import MachineRecord

COUNT_LABELS = ((10, "10 or more"), (3, "3 to 9"), (1, "1 or 2"), (0, "0"))  # each with its lowest count
HITS_MAX = 5
EXPIRING_NS_MAX = 15 * MINUTE


class LastHits:
    """The last requests and watch events of the programs that a fault has hit. A printed step says only how many have passed before."""

    def __init__(self, cluster: Cluster) -> None:
        self._kernel = cluster.kernel
        self._hits: deque[tuple[int, RequestInfo, str]] = deque(maxlen=HITS_MAX)  # the time, the request and the kind of fault
        cluster.supervisor.faults.observers.append(self.on_request)

    def on_request(self, request: RequestInfo, kind: str) -> None:
        """Record a request that a fault of this kind has hit; "" stands for none."""
        if kind:
            self._hits.append((self._kernel.now_ns - self._kernel.start_ns, request, kind))

    def lines(self) -> Iterator[str]:
        """Yield a line for each hit, oldest first."""
        for time_ns, request, kind in self._hits:
            key = "/".join(filter(None, (request.namespace, request.name)))
            subject = key if request.name or not key else f"in {key}"  # a list has no name, nor has a create over HTTP
            target = " ".join(filter(None, (request.verb, request.resource, subject, request.subresource)))
            yield f"the fault {kind} hit {request.user} at {format_duration(time_ns)}: {target}"


class FaultReach:
    """Follows one cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._named_kinds: dict[str, None] = {}  # those that ``fault_kinds`` has had at some time
        self._possible_kinds: set[str] = set()  # those that have had a target at some time
        self._programs_with_lost_events: dict[str, None] = {}
        self.drawn_numbers: list[int] = []  # of the faults that the rule ``inject`` has started

    def look_for_targets(self, kinds: Collection[str] | None) -> bool:
        """Note which of these kinds have something to hit now, and return whether any has.

        ``kinds`` are the machine's present ``fault_kinds``, which a rule may have changed.
        """
        if not kinds:
            return False
        if api.DROP_EVENT in kinds and api.DROP_EVENT not in self._named_kinds:
            self._cluster.supervisor.faults.observers.append(self._on_request)
        self._named_kinds |= dict.fromkeys(kinds)
        targets = targets_of(self._cluster)
        possible = [kind for kind in kinds if ROWS[kind].need.is_met(targets)]
        self._possible_kinds.update(possible)
        return bool(possible)

    def undrawn_kinds(self, record: MachineRecord) -> Iterator[str]:
        """Count this example, and yield a message for each named kind that cannot apply, or has had no target in any example."""
        for kind in self._named_kinds:
            need = ROWS[kind].need
            is_possible = kind in self._possible_kinds
            if record.never_happens(f"target of {kind}", is_possible) or (need.is_fixed and not is_possible):
                yield never_drawn(kind, need.text)

    @property
    def statistic(self) -> str:
        """The line of this example in hypothesis's statistics."""
        count = self._cluster.supervisor.faults.affected_count
        label = next(text for lowest, text in COUNT_LABELS if count >= lowest)
        return f"requests of the programs that met a fault: {label}"

    def _on_request(self, request: RequestInfo, kind: str) -> None:
        if kind == api.DROP_EVENT:
            self._programs_with_lost_events[request.user] = None

    def should_end_early(self, fault: Fault) -> bool:
        """Whether ``heal`` ends a fault at once. A pause of a program and a stuck Pod find bugs only by outlasting a Lease or a timeout."""
        programs = self._cluster.supervisor.controllers
        is_pause_of_program = fault.kind.name == "pause" and fault.parameters["component"] in programs
        needs_time = is_pause_of_program or (fault.kind.name == STUCK_TERMINATION and bool(programs))
        return not needs_time or fault.duration_ns is None or fault.duration_ns > EXPIRING_NS_MAX

    def prolong_stuck_terminations(self) -> None:
        """Let the drawn ones last ``EXPIRING_NS_MAX`` from now. So long a fault would make a wait in one of the user's rules time out."""
        faults = self._cluster.faults
        for number, fault in faults.active().items():
            if number in self.drawn_numbers and fault.kind.name == STUCK_TERMINATION and not self.should_end_early(fault):
                faults.begin(fault._replace(duration_ns=EXPIRING_NS_MAX))
        self.drawn_numbers.clear()

    def stuck_time_left_ns(self) -> int:
        """Return for how long the stuck terminations still last that ``heal`` would leave alone."""
        active = [each.fault for each in self._cluster.faults.remainders() if each.has_begun and not self.should_end_early(each.fault)]
        return max((each.duration_ns or 0 for each in active if each.kind.name == STUCK_TERMINATION), default=0)

    def restart_programs_with_lost_events(self) -> None:
        """Make them list again. No real watch loses an event, so a correct program need not notice that."""
        wait_ns = self._cluster.supervisor.faults.request_delay_until_ns - self._cluster.kernel.now_ns
        if self._programs_with_lost_events and wait_ns >= 0:  # a slow write of the old process must not land after those of the new one
            self._cluster.run_for(Nanoseconds(wait_ns))
        for name in self._programs_with_lost_events:
            self._cluster.supervisor.restart(name, down_ns=0)
        self._programs_with_lost_events.clear()
