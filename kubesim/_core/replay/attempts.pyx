"""Stand in for the API server, the watch and the kubelets in a *direct replay*, which runs a workload trace without those components.

The delays and the order of events are those of a cluster. Writes reach the scheduler and the kubelets in batches: the first write starts a
batch, which arrives ``latency_ns`` later. A kubelet starts a Pod immediately, and reports its status at the end of that simulated instant.
An *attempt* is one Pod object; a Pod of the trace gets a new attempt each time it is recreated. The log records the times and the state
of every attempt. tests/property/test_replay_modes.py compares the results with a replay in a full cluster.

The suffix of an array's name gives its dimensions: P Pods of the trace, A attempts, F fields of the log. ``NEVER`` marks a value that is
not set. Times in the log are relative to the start of the replay (``feed.origin_ns``).
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.event_queue cimport EventQueue, Wakeup
from kubesim._core.replay.feed cimport COMPLETED, NEVER, RUNNING, STARTING, TIMED_OUT, UNSCHEDULED, Feed
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

from kubesim._core.kernel.event_queue import PRIORITY_BACKGROUND
from kubesim._core.replay.feed import integers

cdef enum:  # the fields of the log, in the order of the result class ``Attempts``; FIELDS is their number
    POD, CREATED_NS, BOUND_NS, READY_NS, ENDED_NS, NODE, STATE, WAIT_REASON, SHARED_GPU, FIELDS

cdef enum:  # the kinds of write; FAILED is a status update of a Pod that is still pending
    CREATED, FAILED, BOUND, STARTED, ENDED

cdef enum:
    POPPED_MAX = 1024  # a Fifo drops the slots of its popped items only when there are more than this many

cdef int PRIORITY_LATE = 100  # runs after the ordinary events of the same instant
cdef int64_t SECOND = 1_000_000_000


@cython.no_gc
cdef class Attempt:
    """One Pod object, from its creation to its end."""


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
cdef class DirectPods:
    """The Pods of a direct replay, from creation to end.

    A ``Feed`` calls ``create`` when a Pod of the trace is due. ``watcher`` delivers each write to the scheduler.
    """

    def __init__(self, EventQueue kernel not None, Feed feed not None, pods, int64_t latency_ns):
        self.kernel, self.feed, self.endless, self.latency_ns = kernel, feed, pods.endless, latency_ns
        self.duration_ns_P, self.deadline_ns_P = integers(pods.duration_ns_P), integers(pods.deadline_ns_P)
        self.log_FA = np.empty((FIELDS, self.duration_ns_P.shape[0] + 1), np.int64)
        self.attempts, self.current, self.node_numbers = [], {}, {}
        self.writes, self.pending_reports = Fifo(), Fifo()
        self.send_wakeup = Wakeup(kernel, self._send_writes)
        self.report_wakeup = Wakeup(kernel, self._write_reports, priority=PRIORITY_LATE)
        self.exits, self.exits_call, self.next_exit_ns = EventQueue(), self._run_exits, NEVER
        self.deliver_call, self.exit_call, self.end_call = self._deliver, self._exit, (<object> feed).handle_end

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
        for field in range(FIELDS):
            self.log_FA[field, number] = NEVER
        self.log_FA[POD, number], self.log_FA[CREATED_NS, number] = pod, self.kernel.now_ns - self.feed.origin_ns
        self.log_FA[STATE, number], self.log_FA[WAIT_REASON, number] = UNSCHEDULED, 0
        attempt.number, attempt.pod, attempt.nominated = number, pod, ""
        self.current[pod] = attempt
        self.attempts.append(attempt)
        self.write(CREATED, attempt, None)

    cdef int grow(self) except -1:
        longer = np.empty((FIELDS, self.attempt_count + self.attempt_count // 4 + 1), np.int64)
        longer[:, : self.attempt_count] = self.log_FA
        self.log_FA = longer
        return 0

    cpdef int write_status(self, Attempt attempt, failure, nominated, int state=UNSCHEDULED, Py_ssize_t wait_reason=0) except -1:
        """Update the status of a pending Pod. ``failure`` or ``nominated`` may be None to leave that part unchanged.

        ``failure`` is the PodScheduled condition as (is an error, message). ``state`` and ``wait_reason`` are logged together with it.
        """
        if self.log_FA[ENDED_NS, attempt.number] != NEVER:
            return 0
        if (failure is None or failure == attempt.failure) and (nominated is None or nominated == attempt.nominated):
            return 0
        if nominated is not None:
            attempt.nominated = nominated
        if failure is not None:
            attempt.failure, self.log_FA[STATE, attempt.number], self.log_FA[WAIT_REASON, attempt.number] = failure, state, wait_reason
        self.write(FAILED, attempt, (attempt.failure, attempt.nominated))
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
        self.log_FA[STATE, attempt.number], self.log_FA[SHARED_GPU, attempt.number] = STARTING, shared_gpu
        self.write(BOUND, attempt, None)
        for callback in self.feed.on_bind:
            callback(attempt.pod, info.node_name)
        return True

    def pods_on(self, int64_t node, uids=None):
        """Return the Pods on the node with this number, or the pending Pods for -1. ``uids`` limits the attempts to examine."""
        cdef Attempt attempt
        cdef list found = []
        for attempt in self.current.values() if uids is None else [self.attempts[number] for number in sorted(map(int, uids))]:
            if self.log_FA[NODE, attempt.number] == node and self.log_FA[ENDED_NS, attempt.number] == NEVER:
                found.append(attempt.pod)
        return found

    def interrupt(self, Py_ssize_t pod, int state):
        """End a Pod now, if it exists."""
        if pod in self.current:
            self.end(self.current[pod], state)

    cdef int end(self, Attempt attempt, int state) except -1:
        if self.log_FA[ENDED_NS, attempt.number] == NEVER:
            self.log_FA[ENDED_NS, attempt.number] = self.kernel.now_ns - self.feed.origin_ns
            self.log_FA[STATE, attempt.number] = state
            del self.current[attempt.pod]
            self.write(ENDED, attempt, None)
            self.kernel.insert(self.kernel.now_ns, 0, self.end_call, (attempt.pod, state))
        return 0

    # ---- the watch -----------------------------------------------------------------------------------------------------------

    cdef int write(self, int change, Attempt attempt, detail) except -1:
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
            self.kernel.insert(self.kernel.now_ns + self.latency_ns, 0, self.deliver_call, ())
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
            elif change == FAILED:
                attempt.seen_failure = detail[0]
                attempt.info = self.watcher.on_status_changed(attempt.info, detail[1])
            elif change == BOUND:
                attempt.is_seen_bound = True
                self.watcher.on_bound(attempt.info)
                self.start(attempt)
            elif change == STARTED:
                self.watcher.started(attempt.info, (self.feed.origin_ns + self.log_FA[READY_NS, attempt.number]) // SECOND)
            else:
                self.attempts[attempt.number] = None
                self.watcher.on_ended(attempt.info, attempt.is_seen_bound)

    # ---- the kubelets --------------------------------------------------------------------------------------------------------

    cdef int start(self, Attempt attempt) except -1:
        """Start a bound Pod, and set the timers for its completion and its deadline.

        The timers are not cancelled if the Pod ends early. As with a kubelet, the completion timer then still keeps the simulation from
        being idle.
        """
        cdef Py_ssize_t pod = attempt.pod
        cdef int64_t now_ns = self.kernel.now_ns
        if self.log_FA[ENDED_NS, attempt.number] != NEVER:
            return 0
        self.report(attempt, RUNNING)
        if self.duration_ns_P[pod] != NEVER and not (self.endless and attempt.pod in self.endless):
            self.exits.insert(now_ns + self.duration_ns_P[pod], 0, self.exit_call, (attempt, COMPLETED))
            self.schedule_exit_timer(now_ns + self.duration_ns_P[pod])
        if self.deadline_ns_P[pod] != NEVER:
            self.kernel.insert(now_ns + self.deadline_ns_P[pod], PRIORITY_BACKGROUND, self.exit_call, (attempt, TIMED_OUT))
        return 0

    cdef int schedule_exit_timer(self, int64_t time_ns) except -1:
        """Make sure that ``_run_exits`` runs by ``time_ns``. Only the earliest exit is in the main event queue, to keep that small."""
        if time_ns != NEVER and (self.next_exit_ns == NEVER or time_ns < self.next_exit_ns):
            self.next_exit_ns = time_ns
            self.kernel.insert(time_ns, 0, self.exits_call, ())
        return 0

    def _run_exits(self):
        if self.kernel.now_ns == self.next_exit_ns:
            self.exits.dispatch(self.next_exit_ns, -1, False)
            self.next_exit_ns = NEVER
            self.schedule_exit_timer(self.exits.next_time())

    def _exit(self, Attempt attempt, int outcome):
        if self.log_FA[ENDED_NS, attempt.number] == NEVER:
            self.report(attempt, outcome)

    cdef int report(self, Attempt attempt, int outcome) except -1:
        """Queue a status that a kubelet reports at the end of this instant."""
        if not self.pending_reports.size():
            self.report_wakeup.set()
        attempt.outcome = outcome
        self.pending_reports.push(attempt)
        return 0

    def _write_reports(self):
        """Write the statuses that the kubelets have queued."""
        cdef Attempt attempt
        while self.pending_reports.size():
            attempt = <Attempt> self.pending_reports.pop()
            if attempt.outcome != RUNNING:
                self.end(attempt, attempt.outcome)
            elif self.log_FA[ENDED_NS, attempt.number] == NEVER:
                self.log_FA[READY_NS, attempt.number] = self.kernel.now_ns - self.feed.origin_ns
                self.log_FA[STATE, attempt.number] = RUNNING
                self.write(STARTED, attempt, None)
