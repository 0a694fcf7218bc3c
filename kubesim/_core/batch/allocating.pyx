"""The strategy of an ``Allocator``: a user's function says how many Pods each job has, and on which nodes.

The batch queue's ``Dispatcher`` asks this strategy what to start and suspend. Each *decision* has three phases:

1. ``begin`` shows the function the jobs that wait or run. For each, it returns a number of Pods or a list of nodes.
2. ``plan`` checks the whole answer on ``scratch_NC``, a copy of the free resources, and chooses any nodes that the answer leaves open.
3. ``next_action`` suspends all running jobs that the answer changes, and only then starts jobs. So two may swap nodes.

To grow beyond the number of Pods that it has in the trace, a job borrows from the unused Pods at the end of the ``ElasticTrace``.

All Pods of a job start and stop together, so each job is one unit. A node's *row* is its index. The suffix of an array's name gives its
dimensions: J jobs, Q the jobs of a decision, P Pods, N nodes, R resources, C resource columns, M distinct sets of allowed nodes. ENDLESS is
the time "never".

The reference implementation is tests/studies/plain_allocator.py.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport INT32_MAX, int64_t, uint8_t
from libc.string cimport memcpy

from kubesim._core.batch.jobs cimport ABSENT, WAITING
from kubesim._core.batch.nodes.node_resources cimport UnitRequest, add_scaled
from kubesim._core.batch.strategy cimport FINISH, REJECT, START, SUSPEND, TRIAL_ALWAYS, Action, FitTest, Strategy
from kubesim._core.replay.position cimport ENDLESS
from kubesim._core.replay.progress cimport Progress
from kubesim._core.scheduler.pods cimport PodInfo

import numpy as np

cdef object frombuffer = np.frombuffer, INT64 = np.dtype(np.int64)


@cython.final
cdef class Changes:
    """What an allocator's answer changes. A running job that gets other nodes or another size is suspended, and starts again."""

    cdef list victims      # the units to suspend
    cdef list rejections   # the jobs to end
    cdef dict holds        # job -> until when it is left out of the decisions
    cdef list with_rows    # (job, its rows) for each job to start on the nodes that the answer names
    cdef list with_counts  # (job, its number of Pods) for each other job to start

    def __cinit__(self):
        self.victims = []
        self.rejections = []
        self.holds = {}
        self.with_rows = []
        self.with_counts = []


@cython.final
cdef class AllocatingStrategy(Strategy):
    """Starts, suspends and resizes jobs as an allocator says.

    Args:
        fit: Tells whether a unit fits.
        trace: The ``ElasticTrace``.
        table: The scheduler's node table, for the nodes' names.
        start_cost_ns: The time that a job loses at its first start.
        ask: Is called with the jobs and the time of each decision. It passes the allocator's answer to ``plan``.

    Attributes:
        row_P: The row of the node that each Pod's latest attempt was given.
    """

    cdef object trace, table, ask
    cdef Progress progress
    cdef list names                    # of the nodes, by row
    cdef int64_t start_cost_ns, size_max
    cdef int64_t[::1] members          # the first ``member_count`` are the jobs that wait, run or have just ended, in ascending order
    cdef int64_t[::1] shown            # those of them that a decision is about
    cdef Py_ssize_t member_count
    cdef uint8_t[::1] is_member_J
    cdef int64_t[::1] held_until_ns_J  # until when each job is left out of the decisions
    cdef list rows_J                   # the rows of each job's latest attempt, as a tuple
    cdef list starts                   # (job, its rows), in reverse order
    cdef list rejections               # the jobs to end
    cdef bint has_suspended            # whether the victims of this decision are suspended
    cdef readonly object row_P
    cdef int64_t[::1] row_view_P
    cdef Py_ssize_t nominal_pod_count  # the spare Pods follow these
    cdef list free_pods                # the spare Pods that no job has
    # These belong to the ``ElasticTrace``, and ``lend`` writes them. For each loan of a spare Pod, the lists have the job and the Pod's
    # position in it. A spare Pod serves several jobs in turn, so ``number_P`` gives each loan a number of its own for the results.
    cdef list lent_jobs, lent_indexes
    cdef int64_t[::1] job_P, number_P
    cdef int64_t[:, ::1] requests_PR

    def __init__(self, FitTest fit, trace, table, int64_t start_cost_ns, ask):
        Strategy.__init__(self, fit, None)
        self.suspends = self.allocates = True
        self.trace = trace
        self.table = table
        self.ask = ask
        self.progress = self.jobs.progress
        self.names = table.names
        self.start_cost_ns = start_cost_ns
        self.size_max = trace.size_max
        self.members, self.shown, self.held_until_ns_J = np.zeros((3, trace.job_count), np.int64)
        self.is_member_J = np.zeros(trace.job_count, np.uint8)
        self.row_view_P = self.row_P = np.zeros(trace.pod_count, np.int64)
        self.rows_J = [()] * trace.job_count
        self.starts = []
        self.rejections = []
        self.nominal_pod_count = trace.nominal.pod_count
        self.free_pods = list(range(self.nominal_pod_count, trace.pod_count))
        self.lent_jobs = trace.lent_jobs
        self.lent_indexes = trace.lent_indexes
        self.job_P = trace.job_P
        self.number_P = trace.number_P
        self.requests_PR = trace.requests_PR

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        """Add a job to ``members`` if it is new. If it waits again or has ended, take back its nodes and its spare Pods."""
        cdef Py_ssize_t job = self.jobs.job_P[unit]
        cdef bint has_no_pods = self.jobs.state_P[unit] == WAITING or self.jobs.ended_ns_J[job] >= 0
        if has_no_pods:
            self.rows_J[job] = ()
            if self.progress.spare_pods_J is not None and self.progress.spare_pods_J[job]:
                self.free_pods += self.progress.spare_pods_J[job]
                self.progress.spare_pods_J[job] = ()
        if not self.is_member_J[job]:
            self.add_member(job)
        return 0

    cdef void add_member(self, Py_ssize_t job) noexcept:
        """Insert a job into the sorted array ``members``."""
        cdef Py_ssize_t position = self.member_count
        while position and self.members[position - 1] > job:
            self.members[position] = self.members[position - 1]
            position -= 1
        self.members[position] = job
        self.member_count += 1
        self.is_member_J[job] = True

    cdef int begin(self, int64_t now_ns) except -1:
        """Drop the members that have ended, and call ``ask`` with those that are not on hold."""
        cdef Py_ssize_t position, job, kept_count = 0, shown_count = 0
        self.victims = []
        self.starts = []
        self.has_suspended = False
        for position in range(self.member_count):
            job = self.members[position]
            if self.jobs.state_P[self.jobs.first_pod_J[job]] == ABSENT:
                self.is_member_J[job] = False
                continue
            self.members[kept_count] = job
            kept_count += 1
            if self.held_until_ns_J[job] <= now_ns:
                self.shown[shown_count] = job
                shown_count += 1
        self.member_count = kept_count
        self.has_choice = shown_count > 0
        if self.has_choice:
            buffer = PyBytes_FromStringAndSize(<char *> &self.shown[0], shown_count * sizeof(int64_t))  # so that the array is read-only
            self.ask(frombuffer(buffer, INT64), now_ns)
        return 0

    cdef Action next_action(self) except *:
        """Return the next action of the plan: first the suspension of all victims, then each rejection, then each start."""
        cdef Py_ssize_t job, unit
        cdef tuple rows
        if self.victims and not self.has_suspended:
            self.has_suspended = True
            return Action(SUSPEND, -1)
        if self.rejections:
            job = self.rejections.pop(0)
            return Action(REJECT, self.jobs.first_pod_J[job])
        while self.starts:
            job, rows = self.starts.pop()
            unit = self.jobs.first_pod_J[job]
            # A fault can keep a victim's Pods from ending. The job that was to take their place does not fit then, and stays queued.
            if self.jobs.state_P[unit] == WAITING and self.fits_now(job, rows):
                self.prepare_start(job, unit, rows)
                return Action(START, unit)
        return Action(FINISH, -1)

    cdef bint fits_now(self, Py_ssize_t job, tuple rows) except -1:
        """Return whether a job's Pods fit on these rows with what is really free now."""
        cdef Py_ssize_t row
        for row in rows:
            memcpy(&self.resources.scratch_NC[row, 0], &self.resources.free_NC[row, 0], self.resources.width * sizeof(int64_t))
        return self.claim(job, rows) == len(rows)

    cdef int prepare_start(self, Py_ssize_t job, Py_ssize_t unit, tuple rows) except -1:
        """Give a waiting job a Pod for each of these rows."""
        cdef Py_ssize_t index
        if self.start_cost_ns and not self.progress.pod_P[unit].attempt_count:
            self.progress.charge_start(unit, self.start_cost_ns)
        self.progress.resize(job, unit, len(rows), self.lend(job, unit, len(rows)))
        self.rows_J[job] = rows
        for index in range(len(rows)):
            self.row_view_P[self.progress.pod_at(unit, index)] = rows[index]
        return 0

    cdef list lend(self, Py_ssize_t job, Py_ssize_t unit, Py_ssize_t size):
        """Return the spare Pods that a job needs in order to have ``size`` Pods. Each becomes a copy of the job's first Pod."""
        cdef Py_ssize_t pod, index, nominal_size = self.progress.nominal_size_J[job]
        if size <= nominal_size:
            return []
        cdef Py_ssize_t kept_count = len(self.free_pods) - (size - nominal_size)
        if kept_count < 0:
            raise self.refusal(job, "cannot grow, because too many Pods of other jobs have not ended")
        cdef list pods = self.free_pods[kept_count:]
        del self.free_pods[kept_count:]
        for index, pod in enumerate(pods, nominal_size):  # ``index`` is the Pod's position in the job
            self.number_P[pod] = self.nominal_pod_count + len(self.lent_jobs)
            self.lent_jobs.append(job)
            self.lent_indexes.append(index)
            self.job_P[pod] = job
            memcpy(&self.requests_PR[pod, 0], &self.requests_PR[unit, 0], self.requests_PR.strides[0])
            self.resources.copy_request(unit, pod)
        return pods

    def node_of(self, PodInfo info not None):
        """Return the node that a Pod was given. This works only in a direct replay, where ``info.index`` is the Pod's index."""
        return self.names[self.row_view_P[info.index]]

    # ---- what a decision shows -----------------------------------------------------------------------------------------------

    def rows(self, const int64_t[::1] jobs_Q not None):
        """Return a tuple for each job, with the row of the node of each of its Pods."""
        return [self.rows_J[jobs_Q[position]] for position in range(jobs_Q.shape[0])]

    def sizes(self, const int64_t[::1] jobs_Q not None):
        """Return how many Pods each job has now."""
        sizes_Q = np.empty(jobs_Q.shape[0], np.int64)
        cdef int64_t[::1] out_Q = sizes_Q
        cdef Py_ssize_t position
        for position in range(jobs_Q.shape[0]):
            out_Q[position] = len(<tuple> self.rows_J[jobs_Q[position]])
        return sizes_Q

    cpdef allowed_N(self, Py_ssize_t job):
        """Return which nodes would take new Pods of a job if they had enough free resources.

        TRIAL_ALWAYS marks a job for which more than selectors and taints may rule out a node, so a dry run of the scheduler is asked too.
        """
        allowed_N = np.array(self.resources.allowed_MN[self.resources.mask_J[job]], bool)
        if self.fit.needs_trial_J[job] == TRIAL_ALWAYS:
            allowed_N &= self.fit.trials.possible_rows(self.jobs.first_pod_J[job], len(allowed_N))
        return allowed_N

    def has_job_that_will_end(self):
        """Return whether some job works, and will end if nothing changes."""
        cdef Py_ssize_t position, unit
        for position in range(self.member_count):
            unit = self.jobs.first_pod_J[self.members[position]]
            if self.progress.is_working(unit) and self.progress.time_left_ns(unit) != ENDLESS:
                return True
        return False

    # ---- planning ------------------------------------------------------------------------------------------------------------

    def plan(self, list jobs, list entries not None, hold_type, hold_end_ns):
        """Turn the allocator's answer into the actions of this decision. Raises ValueError, and plans nothing, if it is impossible.

        Args:
            jobs: The jobs that the answer is about, or None for all jobs of the decision.
            entries: For each job: None, a number of Pods, their nodes, "reject", or a hold, which suspends and hides the job for a while.
            hold_type: The class of a hold.
            hold_end_ns: A function from a job and its hold to the time at which the hold ends.

        Returns:
            The end of each new hold, by job.
        """
        cdef Changes changes = Changes()
        cdef Py_ssize_t position, job
        for position, entry in enumerate(entries):
            job = self.shown[position] if jobs is None else jobs[position]
            if is_unchanged(entry, self.rows_J[job]):
                continue
            if type(entry) is hold_type:
                changes.holds[job] = hold_end_ns(job, entry)
                self.note_wanted(changes, job, 0)
            elif isinstance(entry, str) and entry == "reject":
                changes.rejections.append(job)
            else:
                self.note_wanted(changes, job, self.checked(job, entry))
        self.adopt(changes)
        return changes.holds

    cdef inline int note_wanted(self, Changes changes, Py_ssize_t job, wanted) except -1:
        """Add the suspension and the start that give a job what is ``wanted``: a number of Pods, or a tuple of rows."""
        cdef tuple present = self.rows_J[job]
        if is_unchanged(wanted, present) or has_same_rows(wanted, present):
            return 0
        if present:
            changes.victims.append(self.jobs.first_pod_J[job])
        if wanted:
            starts = changes.with_rows if type(wanted) is tuple else changes.with_counts
            starts.append((job, wanted))
        return 0

    cdef inline int adopt(self, Changes changes) except -1:
        """Make the changes the plan of this decision. Raises ValueError, and changes nothing, if the jobs to start do not fit."""
        cdef Py_ssize_t job
        self.starts = self.find_room(changes)[::-1]
        self.victims = changes.victims
        self.rejections += changes.rejections
        for job in changes.rejections:
            self.held_until_ns_J[job] = ENDLESS  # the allocator does not see the job again while its Pods are ending
        for job, until_ns in changes.holds.items():
            self.held_until_ns_J[job] = until_ns
        return 0

    cdef checked(self, Py_ssize_t job, entry):
        """Validate an entry, and return it as a number of Pods or as a tuple of rows."""
        cdef object count  # a Python int, which may be of any size
        if type(entry) is int or isinstance(entry, np.integer):
            entry = count = int(entry)
        elif isinstance(entry, (list, tuple)) or (isinstance(entry, np.ndarray) and entry.ndim == 1):
            entry = tuple([self.row_of(job, node) for node in entry])
            count = len(entry)
        else:
            raise self.refusal(job, f'gets {entry!r:.60}; expected a whole number of Pods, a list of their nodes, a Hold, "reject" or None')
        cdef int64_t size_max = max(self.size_max, self.progress.nominal_size_J[job])
        if not 0 <= count <= size_max:
            raise self.refusal(job, f"gets {count:,} Pods; expected 0 to {size_max:,}, or a larger max_pods")
        return entry

    cdef Py_ssize_t row_of(self, Py_ssize_t job, node) except -1:
        if type(node) is int or isinstance(node, np.integer):
            row = node
        else:
            row = self.table.find(node) if isinstance(node, str) else -1
        if not 0 <= row < self.resources.row_count:
            raise self.refusal(job, f"gets the node {node!r:.60}; expected one of node_names, or its index there")
        return row

    cdef refusal(self, Py_ssize_t job, str problem):
        return ValueError(f"job {self.trace.job_name(job)} {problem}")

    cdef list find_room(self, Changes changes):
        """Return (job, its rows) for the jobs that were given rows, and then for those that were given a number of Pods.

        ``claim`` and ``pack`` subtract each job from ``scratch_NC``, so a job sees only the room that those before it have left.
        """
        cdef Py_ssize_t job
        cdef Py_ssize_t position  # the position in its job of the first Pod that does not fit
        if changes.with_rows or changes.with_counts:
            self.free_room_of(changes.victims + [self.jobs.first_pod_J[job] for job in changes.rejections if self.rows_J[job]])
        for job, rows in changes.with_rows:
            position = self.claim(job, rows)
            if position < len(rows):
                problem = "has no room for it" if self.allowed_N(job)[rows[position]] else "does not take it"
                raise self.refusal(job, f"gets {self.names[rows[position]]} for its Pod {position}, but that node {problem}")
        return changes.with_rows + [(job, self.pack(job, count)) for job, count in changes.with_counts]

    cdef int free_room_of(self, list victims) except -1:
        """Set ``scratch_NC`` to what is free once these units have left their nodes."""
        cdef Py_ssize_t unit, index, pod, row
        self.resources.scratch_NC[:, :] = self.resources.free_NC
        for unit in victims:
            for index in range(self.progress.unit_P[unit].size):
                pod = self.progress.pod_at(unit, index)
                row = self.resources.row_P[pod]
                if row >= 0:
                    add_scaled(&self.resources.scratch_NC[row, 0], self.resources.usage_of(pod), 1, self.resources.width)
        return 0

    cdef Py_ssize_t claim(self, Py_ssize_t job, tuple rows) except -1:
        """Subtract a job's Pods from ``scratch_NC``, up to the first that does not fit on its row. Return how many were subtracted."""
        cdef Py_ssize_t index, row
        cdef UnitRequest request
        for index, row in enumerate(rows):
            request = self.request_of(job, index)
            if not self.room_at(row, &request):
                return index
            self.subtract(row, &request)
        return len(rows)

    cdef tuple pack(self, Py_ssize_t job, Py_ssize_t count):
        """Subtract a number of Pods from ``scratch_NC``, filling one node after another, and return their rows."""
        cdef Py_ssize_t index, row = -1
        cdef const uint8_t[::1] allowed_N = None
        cdef UnitRequest request
        cdef list rows = []
        if self.fit.needs_trial_J[job] == TRIAL_ALWAYS:
            allowed_N = self.allowed_N(job).view(np.uint8)
        for index in range(count):
            request = self.request_of(job, index)
            if allowed_N is not None:
                request.allowed_N = &allowed_N[0]
            if row < 0 or not self.room_at(row, &request):
                row = self.best_row(&request, count - index)
            if row < 0:
                raise self.refusal(job, f"gets {count:,} Pods, but the nodes that take it have room for {index:,}")
            self.subtract(row, &request)
            rows.append(row)
        return tuple(rows)

    cdef Py_ssize_t best_row(self, UnitRequest *request, int64_t count) noexcept:
        """Return the node with the least room that holds ``count`` Pods, or else that with the most room; -1 if none has any."""
        cdef Py_ssize_t row, best = -1
        cdef int64_t room, best_room = 0
        cdef bint is_better
        for row in range(self.resources.row_count):
            room = self.room_at(row, request)
            if room == count:
                return row
            if best_room < count:  # no node so far holds them all
                is_better = room > best_room
            else:
                is_better = count < room < best_room
            if is_better:
                best = row
                best_room = room
        return best

    cdef inline UnitRequest request_of(self, Py_ssize_t job, Py_ssize_t index) noexcept:
        """Return the request of one Pod of a job. A Pod beyond its size in the trace is like its first."""
        cdef Py_ssize_t unit = self.jobs.first_pod_J[job]
        cdef Py_ssize_t pod = unit + index if index < self.progress.nominal_size_J[job] else unit
        return self.resources.request_like(unit, pod)

    cdef inline int64_t room_at(self, Py_ssize_t row, UnitRequest *request) noexcept:
        """Return how many Pods like the requested one fit on a node of ``scratch_NC``."""
        request.count = INT32_MAX  # ``count_on_node`` counts no further than this
        return self.resources.count_on_node(&self.resources.scratch_NC[row, 0], request) if request.allowed_N[row] else 0

    cdef inline void subtract(self, Py_ssize_t row, UnitRequest *request) noexcept:
        """Subtract one requested Pod, which starts now, from a node of ``scratch_NC``."""
        cdef int64_t *free_C = &self.resources.scratch_NC[row, 0]
        self.resources.subtract_pod(free_C, request, free_C, starts_later=False)


cdef inline bint is_unchanged(entry, tuple present) except -1:
    """Return whether an entry is None, the job's present size, or the very tuple of rows that the decision showed. Most entries are."""
    if type(entry) is int:
        return entry == len(present)
    return entry is None or entry is present


cdef inline bint has_same_rows(entry, tuple present) except -1:
    return type(entry) is tuple and (entry == present or sorted(entry) == sorted(present))
