"""Stand in for the API server, the watch and the kubelets in a *direct replay*, which runs a workload trace without those components.

The delays and the order of events are those of a cluster. Writes reach the scheduler and the kubelets in batches: the first write starts a
batch, which arrives ``latency_ns`` later. A kubelet starts a Pod immediately, and reports its status at the end of that simulated instant.
An *attempt* is one Pod object; a Pod of the trace gets a new attempt each time it is recreated. The *log* is a table with the times and the
state of every attempt. tests/property/test_replay_modes.py compares the results with a replay in a full cluster.

The suffix of an array's name gives its dimensions: P Pods of the trace, A attempts, F fields of the log. ``NEVER`` marks a value that is
not set. Times in the log are relative to the start of the replay (``feed.origin_ns``).
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup
from kubesim._core.replay.feed cimport COMPLETED, NEVER, RUNNING, STARTING, TIMED_OUT, UNSCHEDULED, TraceFeed
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND
from kubesim._core.replay.feed import int64_array

cdef enum:  # the fields of the log, in the order of the result class ``Attempts``
    POD, CREATED_NS, BOUND_NS, READY_NS, ENDED_NS, NODE, STATE, WAIT_REASON, SHARED_GPU, FIELD_COUNT

cdef enum:  # the kinds of change that a write makes; STATUS_UPDATED applies only to pending Pods
    CREATED, STATUS_UPDATED, BOUND, STARTED, ENDED

cdef enum:
    POPPED_MAX = 1024  # a Fifo drops the slots of its popped items only when there are more than this many

cdef enum:  # event priorities
    PRIORITY_NORMAL = 0
    PRIORITY_LATE = 100  # runs after the normal events of the same instant
cdef int64_t SECOND = 1_000_000_000


@cython.no_gc
cdef class Attempt:
    """One Pod object, from its creation to its end.

    ``number`` is its index in the log, ``pod`` is the Pod's index in the trace, and ``info`` is the scheduler's record of it. ``failure``
    (the PodScheduled condition) and ``nominated`` (a node name) are its stored status. ``seen_failure`` and ``is_seen_bound`` are what
    has been delivered to the scheduler so far.
    """


@cython.final
cdef class Fifo:
    """A FIFO queue that keeps its memory when it is emptied. That happens several times per Pod, and a list would reallocate each time."""

    def __cinit__(self):
        self.items = []

    cdef Py_ssize_t size(self) noexcept:
        return self.end - self.start

    cdef int push(self, item) except -1:
        if self.end < len(self.items):
            self.items[self.end] = item
        else:
            self.items.append(item)
        self.end += 1
        return 0

    cdef object pop(self):
        """Remove and return the first item. The queue must not be empty."""
        item = self.items[self.start]
        self.items[self.start] = None
        self.start += 1
        if self.start == self.end:
            self.start = self.end = 0
        elif self.start > POPPED_MAX and 2 * self.start > self.end:
            del self.items[: self.start]
            self.start, self.end = 0, self.end - self.start
        return item


@cython.final
cdef class DirectPodStore:
    """The Pods of a direct replay, from creation to end.

    ``watcher``, which the caller sets, passes each write to the scheduler.

    Args:
        kernel: The simulation's event queue and clock.
        feed: Calls ``create`` when a Pod of the trace is due. It also holds the user's callbacks, and is notified when an attempt ends.
        pods: The Pods of the trace, with their run times and deadlines.
        latency_ns: How long a batch of writes takes to arrive.
    """

    def __init__(self, EventQueue kernel not None, TraceFeed feed not None, pods, int64_t latency_ns):
        self.kernel, self.feed, self.latency_ns = kernel, feed, latency_ns
        self.endless_pods = pods.endless  # these keep running regardless of their duration
        self.duration_ns_P, self.deadline_ns_P = int64_array(pods.duration_ns_P), int64_array(pods.deadline_ns_P)
        self.log_FA = np.empty((FIELD_COUNT, self.duration_ns_P.shape[0] + 1), np.int64)
        self.attempts = []  # by number; None once the scheduler has seen the attempt end
        self.attempt_by_pod = {}  # only the attempts that have not ended
        self.node_numbers = {}  # node name -> the number that the log stores; the caller fills it
        self.writes = Fifo()  # three items per undelivered write: the kind of change, the attempt, and the new status or None
        self.pending_reports = Fifo()  # the attempts whose kubelet has a status to report
        # ``Wakeup.set()`` schedules one call of the function at the current time.
        self.send_wakeup = Wakeup(kernel, self._send_writes)
        self.report_wakeup = Wakeup(kernel, self._write_reports, priority=PRIORITY_LATE)
        self.exit_timers = EventQueue()  # the times at which running Pods complete
        self.next_exit_ns = NEVER
        # Bound methods are created once here, instead of for each timer.
        self.run_exits_call = self._run_exits
        self.deliver_call = self._deliver
        self.exit_call = self._exit
        self.end_call = (<object> feed).handle_end

    cpdef Attempt attempt(self, str uid):
        """Return the attempt with a uid. Raise KeyError once the scheduler has seen it end."""
        cdef Py_ssize_t number = 0
        cdef Py_UCS4 digit
        for digit in uid:  # the uid is the attempt's number in decimal
            number = 10 * number + <int> digit - <int> ord("0")
        if not 0 <= number < len(self.attempts) or self.attempts[number] is None:
            raise KeyError(uid)
        return <Attempt> self.attempts[number]

    def columns(self):
        """Return a view (F, A) of the log, which has the numeric fields of ``Attempts``."""
        return np.asarray(self.log_FA)[:, : self.attempt_count]

    # ---- the apiserver -------------------------------------------------------------------------------------------------------

    def create(self, Py_ssize_t pod):
        """Create a new attempt for the Pod of the trace that has the index ``pod``."""
        cdef Attempt attempt = Attempt.__new__(Attempt)
        cdef Py_ssize_t field, number = self.attempt_count
        if number == self.log_FA.shape[1]:
            self.grow()
        self.attempt_count += 1
        for field in range(FIELD_COUNT):
            self.log_FA[field, number] = NEVER
        self.log_FA[POD, number] = pod
        self.log_FA[CREATED_NS, number] = self.kernel.now_ns - self.feed.origin_ns
        self.log_FA[STATE, number] = UNSCHEDULED
        self.log_FA[WAIT_REASON, number] = 0  # no scheduling failure yet
        attempt.number, attempt.pod, attempt.nominated = number, pod, ""
        self.attempt_by_pod[pod] = attempt
        self.attempts.append(attempt)
        self.queue_write(CREATED, attempt, None)

    cdef int grow(self) except -1:
        longer = np.empty((FIELD_COUNT, self.attempt_count + self.attempt_count // 4 + 1), np.int64)
        longer[:, : self.attempt_count] = self.log_FA
        self.log_FA = longer
        return 0

    cpdef int write_status(self, Attempt attempt, failure, nominated, int state=UNSCHEDULED, Py_ssize_t wait_reason=0) except -1:
        """Update the status of a pending Pod. ``failure`` or ``nominated`` may be None to leave that part unchanged.

        ``failure`` is the PodScheduled condition as (is an error, message). With a failure, the log also gets ``state`` and
        ``wait_reason``, a number that identifies the failure's cause.
        """
        if self.log_FA[ENDED_NS, attempt.number] != NEVER:
            return 0
        if (failure is None or failure == attempt.failure) and (nominated is None or nominated == attempt.nominated):
            return 0
        if nominated is not None:
            attempt.nominated = nominated
        if failure is not None:
            attempt.failure = failure
            self.log_FA[STATE, attempt.number] = state
            self.log_FA[WAIT_REASON, attempt.number] = wait_reason
        self.queue_write(STATUS_UPDATED, attempt, (attempt.failure, attempt.nominated))
        if attempt.failure is not None:
            for callback in self.feed.on_unschedulable:
                callback(attempt.pod, attempt.nominated)
        return 0

    cdef bint bind(self, PodInfo info, int64_t shared_gpu) except -1:
        """Bind an assumed Pod; return False if it has ended. ``shared_gpu`` is the index of the GPU that it shares, or NEVER."""
        cdef Attempt attempt = self.attempt(info.uid)
        if self.log_FA[ENDED_NS, attempt.number] != NEVER:
            return False
        attempt.info = info
        self.log_FA[BOUND_NS, attempt.number] = self.kernel.now_ns - self.feed.origin_ns
        self.log_FA[NODE, attempt.number] = self.node_numbers[info.node_name]
        self.log_FA[STATE, attempt.number] = STARTING
        self.log_FA[SHARED_GPU, attempt.number] = shared_gpu
        self.queue_write(BOUND, attempt, None)
        for callback in self.feed.on_bind:
            callback(attempt.pod, info.node_name)
        return True

    def pods_on(self, int64_t node, uids=None):
        """Return the Pods on the node with this number, or the pending Pods for NEVER. ``uids`` limits the attempts to examine."""
        cdef Attempt attempt
        cdef list found = []
        candidates = self.attempt_by_pod.values() if uids is None else [self.attempts[number] for number in sorted(map(int, uids))]
        for attempt in candidates:
            if self.log_FA[NODE, attempt.number] == node and self.log_FA[ENDED_NS, attempt.number] == NEVER:
                found.append(attempt.pod)
        return found

    def interrupt(self, Py_ssize_t pod, int state):
        """End a Pod now, if it exists."""
        if pod in self.attempt_by_pod:
            self.end(self.attempt_by_pod[pod], state)

    cdef int end(self, Attempt attempt, int state) except -1:
        if self.log_FA[ENDED_NS, attempt.number] == NEVER:
            self.log_FA[ENDED_NS, attempt.number] = self.kernel.now_ns - self.feed.origin_ns
            self.log_FA[STATE, attempt.number] = state
            del self.attempt_by_pod[attempt.pod]
            self.queue_write(ENDED, attempt, None)
            self.kernel.insert(self.kernel.now_ns, PRIORITY_NORMAL, self.end_call, (attempt.pod, state))
        return 0

    # ---- the watch -----------------------------------------------------------------------------------------------------------

    cdef int queue_write(self, int change, Attempt attempt, detail) except -1:
        if not self.unsent_count:
            self.send_wakeup.set()
        self.writes.push(change)
        self.writes.push(attempt)
        self.writes.push(detail)
        self.unsent_count += 1
        return 0

    def _send_writes(self):
        """Send the new writes. They join the batch that is in transit, or else start a new batch."""
        if not self.in_transit_count:
            self.kernel.insert(self.kernel.now_ns + self.latency_ns, PRIORITY_NORMAL, self.deliver_call, ())
        self.in_transit_count += self.unsent_count
        self.unsent_count = 0

    def _deliver(self):
        """Deliver the batch that was in transit to the scheduler and the kubelets."""
        cdef Py_ssize_t count = self.in_transit_count
        cdef Attempt attempt
        cdef int change
        self.in_transit_count = 0
        for _ in range(count):
            change = self.writes.pop()
            attempt = <Attempt> self.writes.pop()
            detail = self.writes.pop()
            if change == CREATED:
                attempt.info = self.watcher.on_created(attempt.pod, f"{attempt.number}")
            elif change == STATUS_UPDATED:
                attempt.seen_failure, nominated = detail
                attempt.info = self.watcher.on_status_changed(attempt.info, nominated)
            elif change == BOUND:
                attempt.is_seen_bound = True
                self.watcher.on_bound(attempt.info)
                self.start(attempt)
            elif change == STARTED:
                self.watcher.on_started(attempt.info, (self.feed.origin_ns + self.log_FA[READY_NS, attempt.number]) // SECOND)
            else:
                self.attempts[attempt.number] = None
                self.watcher.on_ended(attempt.info, attempt.is_seen_bound)

    # ---- the kubelets --------------------------------------------------------------------------------------------------------

    cdef int start(self, Attempt attempt) except -1:
        """Start a bound Pod, and set the timers for its completion and its deadline.

        The timers are not cancelled if the Pod ends early. The leftover completion timer keeps the simulation from counting as idle,
        just as a simulated kubelet's timer would.
        """
        cdef Py_ssize_t pod = attempt.pod
        cdef int64_t now_ns = self.kernel.now_ns
        if self.log_FA[ENDED_NS, attempt.number] != NEVER:
            return 0
        self.report(attempt, RUNNING)
        if self.duration_ns_P[pod] != NEVER and not (self.endless_pods and attempt.pod in self.endless_pods):
            self.exit_timers.insert(now_ns + self.duration_ns_P[pod], PRIORITY_NORMAL, self.exit_call, (attempt, COMPLETED))
            self.schedule_exit_timer(now_ns + self.duration_ns_P[pod])
        if self.deadline_ns_P[pod] != NEVER:  # a background event does not keep the simulation from counting as idle
            self.kernel.insert(now_ns + self.deadline_ns_P[pod], PRIORITY_BACKGROUND, self.exit_call, (attempt, TIMED_OUT))
        return 0

    cdef int schedule_exit_timer(self, int64_t time_ns) except -1:
        """Make sure that ``_run_exits`` runs by ``time_ns``. Only the earliest exit is in the main event queue, to keep that small."""
        if time_ns != NEVER and (self.next_exit_ns == NEVER or time_ns < self.next_exit_ns):
            self.next_exit_ns = time_ns
            self.kernel.insert(time_ns, PRIORITY_NORMAL, self.run_exits_call, ())
        return 0

    def _run_exits(self):
        if self.kernel.now_ns == self.next_exit_ns:
            self.exit_timers.dispatch(self.next_exit_ns, event_max=-1, until_idle=False)  # runs all due timers; -1 means no limit
            self.next_exit_ns = NEVER
            self.schedule_exit_timer(self.exit_timers.next_time())

    def _exit(self, Attempt attempt, int outcome):
        if self.log_FA[ENDED_NS, attempt.number] == NEVER:
            self.report(attempt, outcome)

    cdef int report(self, Attempt attempt, int outcome) except -1:
        """Queue a status that a kubelet reports at the end of this instant. ``outcome`` is RUNNING, COMPLETED or TIMED_OUT."""
        if not self.pending_reports.size():
            self.report_wakeup.set()
        attempt.state_to_report = outcome
        self.pending_reports.push(attempt)
        return 0

    def _write_reports(self):
        """Write the statuses that the kubelets have queued."""
        cdef Attempt attempt
        while self.pending_reports.size():
            attempt = <Attempt> self.pending_reports.pop()
            if attempt.state_to_report != RUNNING:
                self.end(attempt, attempt.state_to_report)
            elif self.log_FA[ENDED_NS, attempt.number] == NEVER:
                self.log_FA[READY_NS, attempt.number] = self.kernel.now_ns - self.feed.origin_ns
                self.log_FA[STATE, attempt.number] = RUNNING
                self.queue_write(STARTED, attempt, None)
