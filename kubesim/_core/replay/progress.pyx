"""Record how much work each job of a replay has done, and decide when its Pods exit. The batch queues and the results read this record.

The record is told when a Pod starts, stops or crashes. It keeps a timer for the end of the work, and then makes the Pods exit through
``containers``. It uses these terms:

- A unit *works* only while all its Pods run on nodes with power.
- *Work* is measured in the nanoseconds that it takes at speed 1.
- A *cost* is time in which a unit runs without doing work: it writes a checkpoint or restarts. The unit *owes* a cost until it has run for
  that long.
- A *position* is the work done, the costs paid and the cost owed. A checkpoint or a suspension *saves* the position. A crash takes the unit
  back to the saved position, and the time since then is *lost*. After a suspension or a crash the unit owes one restart cost.
  Without ``keeps_progress``, a suspension saves nothing, and acts as a crash.

At all times::

    time running = the time for the work done + the costs paid + the time lost

Neither lost time nor restart costs count toward a job's time limit.

A gang may be *resized* between two attempts. Its *nominal* size is the one in the trace, and its speed is its size divided by the nominal
size, unless ``speeds`` sets another. A gang that grows borrows *spare* Pods from the end of the trace, so its Pods are not consecutive;
``pod_at`` finds them.

The suffix of an array's name gives its dimensions: P Pods, J jobs, T totals. progress.pxd explains the fields. The methods do not check
their indexes.
"""

cimport cython
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.math cimport llround
from libc.string cimport memset

from kubesim._core.replay.position cimport ENDLESS, advance, next_checkpoint_ns, time_for, time_to_end
from kubesim._core.replay.steps cimport PRIORITY_EXIT, Step

import numpy as np

cdef int64_t SECOND = 1_000_000_000

ENDLESS_NS = ENDLESS


cdef class Containers:
    """The interface through which the record ends Pods."""

    cpdef int finish(self, Py_ssize_t pod, bint is_timed_out) except -1:
        """Make a Pod exit, because its work is done or its time limit is reached."""
        raise NotImplementedError


@cython.final
cdef class Progress(Actor):
    """The progress of all units of ``trace``. The caller sets ``containers`` before a Pod starts.

    ``unit_P`` has a ``Unit`` at the index of each unit's first Pod, which the methods call ``entry``. Its ``saved`` is the saved position.
    Its ``now`` is the present position, except that it is not updated while the unit works: it is then as of ``since_ns``. ``catch_up``
    brings both up to date, and ``position`` computes the present one without storing it. A position's ``clock_ns`` is the time that its
    work and its costs have taken.

    A Pod *has siblings* if its job has several units. ``varies`` says whether any job may run longer or shorter than its duration in the
    trace.
    """

    def __init__(self, Steps steps not None, trace):
        self.steps = steps
        self.kernel = steps.kernel
        self.pod_count = trace.pod_count
        self.keeps_progress = True
        self.exits = Timers(Step(steps, self, 0, PRIORITY_EXIT), self.pod_count)
        self.unit_P = <Unit *> PyMem_Calloc(self.pod_count + 1, sizeof(Unit))
        self.pod_P = <PodEntry *> PyMem_Calloc(self.pod_count + 1, sizeof(PodEntry))
        if self.unit_P == NULL or self.pod_P == NULL:
            raise MemoryError
        self.first_pod_J, self.nominal_size_J = (np.ascontiguousarray(each, np.int64) for each in (trace.first_pod_J, trace.nominal.size_J))
        self.size_view_J = self.size_J = np.array(trace.nominal.size_J, np.int64)
        self.correction_ns_JT = None
        self.working_count_J, self.working_ns_J = np.zeros(trace.job_count, np.int64), np.zeros(trace.job_count, np.int64)
        columns = (trace.size_J, trace.gang_J, trace.duration_ns_J, trace.time_limit_ns_J)
        size_J, gang_J, duration_ns_J, limit_ns_J = (np.asarray(column_J, np.int64) for column_J in columns)
        fill_units(self, size_J, gang_J, duration_ns_J, limit_ns_J)

    def __dealloc__(self):
        PyMem_Free(self.unit_P)
        PyMem_Free(self.pod_P)

    def add_job(self, Py_ssize_t job, bint is_gang, int64_t duration_ns, int64_t limit_ns):
        """Follow a job that has been written into the spare room of the trace."""
        self.size_view_J[job] = self.nominal_size_J[job]
        memset(&self.unit_P[self.first_pod_J[job]], 0, self.size_view_J[job] * sizeof(Unit))
        fill_job(self, job, self.size_view_J[job], is_gang, duration_ns, limit_ns)

    def use_checkpoints(self, int64_t interval_ns, int64_t cost_ns):
        """Let every unit write a checkpoint after each ``interval_ns`` of work. Call this before a Pod starts."""
        self.checkpoint_ns = interval_ns
        self.checkpoint_cost_ns = cost_ns
        self.varies |= cost_ns > 0

    def use_restart_cost(self, cost):
        """Set what a restart costs: a number of nanoseconds, or a function ``cost(job, pod_count)`` that returns one."""
        if callable(cost):
            self.restart_ns_of = cost
        else:
            self.restart_ns = cost
        self.varies |= bool(cost)

    def use_speeds(self, speeds):
        """Call ``speeds.started(pod, node_name)`` and ``speeds.stopped(pod)`` from now on."""
        self.speeds = speeds
        self.varies = True

    # ---- reading -------------------------------------------------------------------------------------------------------------

    cpdef int64_t remaining_ns(self, Py_ssize_t unit) noexcept:
        """Return the work left at speed 1 and the cost that is owed, but at most what is left of the time limit; or ENDLESS."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef Position now = self.position(entry)
        cdef int64_t left_ns = ENDLESS if entry.work_ns == ENDLESS else entry.work_ns - now.done_ns + now.owed_ns
        return within_limit(entry, &now, left_ns)

    cpdef int64_t done_ns(self, Py_ssize_t unit) noexcept:
        """Return the work that is done and not lost."""
        return self.position(&self.unit_P[unit]).done_ns

    cpdef int64_t running_ns(self, Py_ssize_t unit) noexcept:
        """Return how long a unit has run in all its attempts."""
        cdef Unit *entry = &self.unit_P[unit]
        return entry.lost_ns + entry.now.clock_ns + (self.kernel.now_ns - entry.since_ns if entry.is_working else 0)

    cpdef int64_t resuming_ns(self, Py_ssize_t unit) noexcept:
        """Return the part of ``running_ns`` that went into resuming after suspensions, and was not lost."""
        if not self.unit_P[unit].now.owed_ns:  # it has spent all that it was charged
            return max(self.unit_P[unit].resume_ns, 0)
        cdef Unit entry = self.unit_P[unit]
        self.catch_up(&entry)
        # If no work was done since the saved position, what is owed is a restart cost, which has been charged but not yet spent.
        cdef int64_t unspent_ns = entry.now.owed_ns if entry.now.done_ns == entry.saved.done_ns else 0
        return max(entry.resume_ns - unspent_ns, 0)

    cpdef int64_t time_left_ns(self, Py_ssize_t unit) noexcept:
        """Return how long a unit must still run at its present speed, or at speed 1 if it does not work; or ENDLESS."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef Course course = self.course(entry)
        # Count from the stored position, as the unit's timer does. The present position is rounded, so an end that was computed from it
        # would move by a nanosecond from one reading to the next.
        cdef int64_t left_ns = within_limit(entry, &entry.now, time_to_end(&entry.now, &course))
        if left_ns == ENDLESS or not entry.is_working:
            return left_ns
        return max(left_ns - (self.kernel.now_ns - entry.since_ns), 0)

    cpdef bint is_working(self, Py_ssize_t unit) noexcept:
        """Return whether all Pods of a unit run on nodes with power."""
        return self.unit_P[unit].is_working

    cdef Py_ssize_t pod_at(self, Py_ssize_t unit, Py_ssize_t index) except -1:
        """Return Pod number ``index`` of a unit, counting from 0. The unit must have been submitted."""
        if not has_resized_jobs(self):
            return unit + index
        cdef Py_ssize_t job = self.unit_P[unit].job
        cdef Py_ssize_t own_count = self.nominal_size_J[job]
        return unit + index if index < own_count else self.spare_pods_J[job][index - own_count]

    cdef int64_t restart_cost_ns(self, Py_ssize_t unit) except -1:
        """Return what a restart costs a unit at its present size."""
        if self.restart_ns_of is None:
            return self.restart_ns
        return self.restart_ns_of(self.unit_P[unit].job, self.unit_P[unit].size)

    cdef int64_t weighted_ns(self, Py_ssize_t job, Py_ssize_t unit, int total, int64_t time_ns) noexcept:
        """Convert one of a unit's totals from clock time, ``time_ns``, to the time that its nominal number of Pods would have used.

        For example, 10 s at twice the nominal size count as 20 s. All of ``time_ns`` is weighted by the present size, and
        ``correction_ns_JT`` makes up for the attempts that had another size.
        """
        if not has_resized_jobs(self):
            return time_ns
        return llround(time_ns * (<double> self.unit_P[unit].size / self.nominal_size_J[job]) + self.correction_ns_JT[job, total])

    def unit_of(self, Py_ssize_t pod):
        return self.pod_P[pod].unit

    def pods_of(self, Py_ssize_t unit):
        """Return the Pods of a unit, with the spare Pods that it has borrowed for its present attempt."""
        cdef Unit *entry = &self.unit_P[unit]
        own_pods = range(unit, unit + min(entry.size, self.nominal_size_J[entry.job]))
        return [*own_pods, *self.spare_pods_J[entry.job]] if self.spare_pods_J else own_pods

    def attempt_count(self, Py_ssize_t pod):
        """Return how often a Pod has been submitted."""
        return self.pod_P[pod].attempt_count

    def planned_ns(self, Py_ssize_t unit):
        """Return the run time at speed 1 and the time limit of an attempt that starts from the saved position. Either may be ENDLESS."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef Course course = Course(entry.work_ns, self.checkpoint_ns, self.checkpoint_cost_ns, 1)
        if entry.is_stalled:
            return ENDLESS, ENDLESS
        limit_left_ns = ENDLESS if entry.limit_ns == ENDLESS else entry.limit_ns - entry.saved.clock_ns
        return time_to_end(&entry.saved, &course), limit_left_ns

    def time_to_save_ns(self, Py_ssize_t unit):
        """Return how long a unit must run from its saved position, at its present speed, until it ends or has written a checkpoint."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef Course course = self.course(entry)
        self.catch_up(entry)
        note_retimed(self, unit)  # the position was rounded
        cdef int64_t end_ns = within_limit(entry, &entry.saved, time_to_end(&entry.saved, &course))
        if end_ns == ENDLESS:
            return ENDLESS
        cdef int64_t work_ns = next_checkpoint_ns(&entry.saved, &course) - entry.saved.done_ns
        return min(end_ns, entry.saved.owed_ns + time_for(work_ns, course.speed) + course.cost_ns)

    def totals(self, int64_t ago_ns=0):
        """Return three arrays with an entry per Pod: how long its unit has run, how much of that went into costs, and how much was lost.

        The values are as of ``ago_ns`` before now; no Pod may have started or stopped since then. For a resized job, the time of all its
        Pods is divided among its nominal number of Pods.
        """
        totals = np.zeros((TOTAL_COUNT, self.pod_count), np.int64)
        cdef int64_t[:, ::1] out = totals
        cdef Py_ssize_t job, pod, unit
        cdef Position now
        for job in range(self.first_pod_J.shape[0]):
            for pod in range(self.first_pod_J[job], self.first_pod_J[job] + self.nominal_size_J[job]):
                unit = self.pod_P[pod].unit
                now = self.position_at(&self.unit_P[unit], self.kernel.now_ns - ago_ns)
                out[RUNNING_TOTAL, pod] = self.weighted_ns(job, unit, RUNNING_TOTAL, now.clock_ns + self.unit_P[unit].lost_ns)
                out[COST_TOTAL, pod] = self.weighted_ns(job, unit, COST_TOTAL, now.paid_ns)
                out[LOST_TOTAL, pod] = self.weighted_ns(job, unit, LOST_TOTAL, self.unit_P[unit].lost_ns)
        return totals[RUNNING_TOTAL], totals[COST_TOTAL], totals[LOST_TOTAL]

    def job_totals(self, int64_t ago_ns=0):
        """Return three arrays with an entry per job: for how long some unit of it has run, its latest size, and its Pod-seconds of work."""
        cdef int64_t time_ns = self.kernel.now_ns - ago_ns
        cdef int64_t[::1] running_ns_J = np.empty(self.first_pod_J.shape[0], np.int64)
        cdef double[::1] done_J = np.zeros(self.first_pod_J.shape[0])
        cdef Py_ssize_t job, pod
        cdef Unit *entry
        cdef Position now
        for job in range(running_ns_J.shape[0]):
            # This is the result for a job of several units (see ``count_sibling``). The loop replaces it for a job of one unit.
            running_ns_J[job] = self.working_ns_J[job] + (time_ns if self.working_count_J[job] > 0 else 0)
            for pod in range(self.first_pod_J[job], self.first_pod_J[job] + self.nominal_size_J[job]):
                entry = &self.unit_P[self.pod_P[pod].unit]
                now = self.position_at(entry, time_ns)
                done_J[job] += now.done_ns
                if not self.pod_P[pod].has_siblings:
                    running_ns_J[job] = now.clock_ns + entry.lost_ns
            done_J[job] /= SECOND
        return running_ns_J.base, self.size_J.copy(), done_J.base

    # ---- writing -------------------------------------------------------------------------------------------------------------

    cpdef int start(self, Py_ssize_t pod, node_name, bint is_scripted=False) except -1:
        """Record that a Pod's container has started. With ``is_scripted``, the kubelet ends the container, so no timer is set."""
        cdef Py_ssize_t unit = self.pod_P[pod].unit
        cdef Unit *entry = &self.unit_P[unit]
        if self.pod_P[pod].is_running:
            return 0
        self.changed_ns = self.kernel.now_ns
        self.pod_P[pod].is_running = True
        # One scripted Pod makes the whole unit scripted. The first Pod of a new attempt discards the value of the previous attempt.
        entry.is_scripted = is_scripted or (entry.is_scripted and entry.running_count > 0)
        entry.running_count += 1
        if entry.running_count == entry.size:
            begin_working(self, unit)
        if self.speeds is not None:
            self.speeds.started(pod, node_name)
        return 0

    cpdef int stop(self, Py_ssize_t pod) except -1:
        """Record that a Pod's container no longer runs, if it did."""
        cdef Py_ssize_t unit = self.pod_P[pod].unit
        self.changed_ns = self.kernel.now_ns
        if not self.pod_P[pod].is_running:
            return 0
        self.pod_P[pod].is_running = False
        self.unit_P[unit].running_count -= 1
        self.pause(unit)
        if self.speeds is not None:
            self.speeds.stopped(pod)
        return 0

    cpdef int crash(self, Py_ssize_t pod) except -1:
        """Stop a Pod, and take its unit back to the saved position. If it has run, it owes a restart there."""
        self.stop(pod)
        return go_back(self, self.pod_P[pod].unit)

    def lose_power(self, Py_ssize_t pod):
        """Crash a Pod whose node has lost power, unless it has exited already."""
        if self.pod_P[pod].is_running:
            self.crash(pod)

    cpdef bint suspend(self, Py_ssize_t unit) except -1:
        """Stop the work of a unit whose Pods are about to end, and charge it a restart. Return whether it has done any work."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef int64_t before_ns = entry.saved.done_ns
        self.pause(unit)
        cdef bint has_worked = entry.now.done_ns > before_ns
        if self.keeps_progress:
            charge(entry, self.restart_cost_ns(unit))
        else:
            go_back(self, unit)
        return has_worked

    cdef void charge_start(self, Py_ssize_t unit, int64_t cost_ns) noexcept:
        """Let a unit that has yet to run owe ``cost_ns``."""
        charge(&self.unit_P[unit], cost_ns)

    cdef int resize(self, Py_ssize_t job, Py_ssize_t unit, int64_t size, list spare_pods) except -1:
        """Set the number of Pods of the next attempt of a gang that has no Pods now. ``spare_pods`` are those beyond its nominal size."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef Py_ssize_t pod
        # A gang above its nominal size has returned its spare Pods and borrowed again, so it goes on even if its size stays the same.
        if size == entry.size and not spare_pods:
            return 0
        if not has_resized_jobs(self):
            self.correction_ns_JT = np.zeros((self.first_pod_J.shape[0], TOTAL_COUNT))
            self.spare_pods_J = [()] * self.first_pod_J.shape[0]
            self.varies = True
        self.spare_pods_J[job] = spare_pods
        for pod in spare_pods:
            self.pod_P[pod].unit = unit
            self.pod_P[pod].attempt_count = self.pod_P[unit].attempt_count
        correct_totals(self, entry, size)
        cdef int64_t charged_ns = self.restart_cost_ns(unit)
        entry.size = self.size_view_J[job] = size
        if has_run(entry):  # it was charged for a restart at its former size
            charge(entry, max(self.restart_cost_ns(unit) - charged_ns, -entry.now.owed_ns))  # a refund cannot exceed what it owes
        return 0

    def set_speed(self, Py_ssize_t unit, double speed):
        """Change the speed of a unit that works. It must be finite and not negative."""
        cdef Unit *entry = &self.unit_P[unit]
        if entry.is_working and speed != entry.speed:
            self.catch_up(entry)
            entry.speed = speed
            self.set_timer(unit)

    def mark_stalled(self, Py_ssize_t unit):
        """Let the later attempts of a unit run forever, so that the replay does not wait for them."""
        self.unit_P[unit].is_stalled = True

    cdef void end(self, Py_ssize_t unit) noexcept:
        """Record that a unit, whose Pods have stopped, is not submitted again."""
        self.unit_P[unit].is_over = True

    cdef Course course(self, const Unit *entry) noexcept:
        """Return the parameters that the functions of position.pxd need for a unit."""
        return Course(entry.work_ns, self.checkpoint_ns, self.checkpoint_cost_ns, entry.speed)

    cdef Position position(self, const Unit *entry) noexcept:
        return self.position_at(entry, self.kernel.now_ns)

    cdef Position position_at(self, const Unit *entry, int64_t time_ns) noexcept:
        """Return the position of a unit at ``time_ns``, without changing the unit."""
        cdef Position now = entry.now, saved = entry.saved
        cdef Course course = self.course(entry)
        if entry.is_working:
            advance(&now, &saved, &course, time_ns - entry.since_ns)
        return now

    cdef void catch_up(self, Unit *entry) noexcept:
        """Advance the stored positions of a unit to the present time."""
        cdef Course course = self.course(entry)
        if entry.is_working:
            advance(&entry.now, &entry.saved, &course, self.kernel.now_ns - entry.since_ns)
            entry.since_ns = self.kernel.now_ns

    cdef void count_sibling(self, Py_ssize_t job, int change) noexcept:
        """Record that one of a job's several units begins (1) or ceases (-1) to work.

        ``working_ns_J`` sums the time in which at least one of them works. The clock is subtracted when such a period begins, and added
        when it ends: a period from 10 to 25 adds -10 + 25. During a period, a reader must add the present time.
        """
        if not self.working_count_J[job]:  # a period begins
            self.working_ns_J[job] -= self.kernel.now_ns
        self.working_count_J[job] += change
        if not self.working_count_J[job]:  # a period ends
            self.working_ns_J[job] += self.kernel.now_ns

    cdef int pause(self, Py_ssize_t unit) except -1:
        """Record that a unit no longer works, and cancel its timer."""
        cdef Unit *entry = &self.unit_P[unit]
        if not entry.is_working:
            return 0
        self.catch_up(entry)
        entry.is_working = False
        entry.speed = 1
        self.ending_count -= will_end(entry)
        if self.pod_P[unit].has_siblings:
            self.count_sibling(entry.job, -1)
        return self.exits.cancel(unit)

    cdef int set_timer(self, Py_ssize_t unit) except -1:
        """Set the timer of a unit to when it will complete or time out. Its position must be up to date."""
        cdef Unit *entry = &self.unit_P[unit]
        cdef Course course = self.course(entry)
        cdef int64_t left_ns = within_limit(entry, &entry.now, time_to_end(&entry.now, &course))
        note_retimed(self, unit)
        if left_ns == ENDLESS or entry.is_scripted or entry.is_stalled:
            return self.exits.cancel(unit)
        return self.exits.set(unit, self.kernel.now_ns + left_ns)

    cdef int act(self, int action) except -1:
        """End the units whose timers are due."""
        cdef Py_ssize_t unit, index, pod
        cdef Unit *entry
        cdef bint is_timed_out
        while (unit := self.exits.pop_due()) >= 0:
            entry = &self.unit_P[unit]
            self.catch_up(entry)
            is_timed_out = has_timed_out(entry)
            for index in range(entry.size):
                pod = self.pod_at(unit, index)
                self.stop(pod)
                self.containers.finish(pod, is_timed_out)
        return 0


cdef inline int begin_working(Progress self, Py_ssize_t unit) except -1:
    """Record that all Pods of a unit run now, and set its timer. ``pause`` is the reverse."""
    cdef Unit *entry = &self.unit_P[unit]
    entry.is_working = True
    entry.since_ns = self.kernel.now_ns
    self.ending_count += will_end(entry)
    if self.pod_P[unit].has_siblings:
        self.count_sibling(entry.job, 1)
    elif has_resized_jobs(self):
        entry.speed = <double> entry.size / self.nominal_size_J[entry.job]
    return self.set_timer(unit)


cdef inline int go_back(Progress self, Py_ssize_t unit) except -1:
    """Take a paused unit back to its saved position. If it has run, it owes a restart there."""
    cdef Unit *entry = &self.unit_P[unit]
    cdef int64_t lost_ns = entry.now.clock_ns - entry.saved.clock_ns
    entry.lost_ns += lost_ns
    entry.now = entry.saved
    if has_run(entry):
        # After an earlier interruption, the saved position may owe a restart already. Charge only the difference.
        charge(entry, max(self.restart_cost_ns(unit) - entry.saved.owed_ns, 0))
    if self.set_back_jobs is not None and (lost_ns or entry.now.owed_ns):
        self.set_back_jobs.add(entry.job)
    return 0


cdef inline int note_retimed(Progress self, Py_ssize_t unit) except -1:
    if self.retimed_units is not None:
        self.retimed_units.add(unit)
    return 0


cdef inline bint has_resized_jobs(Progress self) noexcept:
    """Return whether ``resize`` has created ``spare_pods_J`` and ``correction_ns_JT``."""
    return self.spare_pods_J is not None


cdef void correct_totals(Progress progress, const Unit *entry, int64_t new_size) noexcept:
    """Before a resize, make up for ``weighted_ns``, which will weight all of a unit's time so far by its new size."""
    cdef double change = <double> (entry.size - new_size) / progress.nominal_size_J[entry.job]
    cdef double *correction_ns_T = &progress.correction_ns_JT[entry.job, 0]
    correction_ns_T[<int> RUNNING_TOTAL] += change * (entry.now.clock_ns + entry.lost_ns)
    correction_ns_T[<int> COST_TOTAL] += change * entry.now.paid_ns
    correction_ns_T[<int> LOST_TOTAL] += change * entry.lost_ns


cdef inline bint has_run(const Unit *entry) noexcept:
    return entry.lost_ns + entry.now.clock_ns > 0


cdef inline void charge(Unit *entry, int64_t cost_ns) noexcept:
    """Add ``cost_ns``, which may be negative, to what a paused unit owes, and save its position. Its time limit grows by as much."""
    entry.now.owed_ns = min(entry.now.owed_ns + cost_ns, ENDLESS)
    entry.resume_ns = min(entry.resume_ns + cost_ns, ENDLESS)
    if entry.limit_ns != ENDLESS:
        entry.limit_ns = min(entry.limit_ns + cost_ns, ENDLESS)
    entry.saved = entry.now


cdef inline bint will_end(const Unit *entry) noexcept:
    return entry.work_ns != ENDLESS or entry.limit_ns != ENDLESS


cdef inline int64_t within_limit(const Unit *entry, const Position *position, int64_t time_ns) noexcept:
    """Return ``time_ns``, but at most what is left of a unit's time limit at ``position``. Return 0 if the unit has ended."""
    if entry.is_over:
        return 0
    return time_ns if entry.limit_ns == ENDLESS else max(min(time_ns, entry.limit_ns - position.clock_ns), 0)


cdef void fill_units(
    Progress progress, const int64_t[:] size_J, const int64_t[:] gang_J, const int64_t[:] duration_ns_J, const int64_t[:] limit_ns_J
) noexcept:
    cdef Py_ssize_t job
    for job in range(size_J.shape[0]):
        fill_job(progress, job, size_J[job], gang_J[job], duration_ns_J[job], limit_ns_J[job])


cdef inline void fill_job(Progress progress, Py_ssize_t job, int64_t size, bint is_gang, int64_t duration_ns, int64_t limit_ns) noexcept:
    """Divide the Pods of a job into units. A negative duration or time limit means that the job has none."""
    cdef Py_ssize_t pod, first = progress.first_pod_J[job]
    cdef Unit *entry
    for pod in range(first, first + size):
        progress.pod_P[pod].unit = first if is_gang else pod
        progress.pod_P[pod].has_siblings = size > 1 and not is_gang
        entry = &progress.unit_P[pod]
        if progress.pod_P[pod].unit == pod:
            entry.job = job
            entry.size = progress.nominal_size_J[job] if is_gang else 1
            entry.speed = 1
            entry.work_ns = ENDLESS if duration_ns < 0 else duration_ns
            # A Pod's ``activeDeadlineSeconds`` is a whole number, and at least 1.
            entry.limit_ns = ENDLESS if limit_ns < 0 else max((limit_ns + SECOND - 1) // SECOND, 1) * SECOND
