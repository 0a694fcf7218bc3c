# Declarations for progress.pyx, which records how much work each job of a replay has done, and decides when its Pods exit.
#
# A unit *works* while all its Pods run. A ``Position`` says how far a unit has come.
# The suffix of an array's name gives its dimensions: P Pods, J jobs, T totals.
cimport cython
from libc.stdint cimport int32_t, int64_t, uint8_t

from kubesim._core.kernel.event_queue cimport EventQueue
from kubesim._core.replay.position cimport Course, Position
from kubesim._core.replay.steps cimport Actor, Steps
from kubesim._core.replay.timers cimport Timers


cdef enum:  # the totals of a unit: the time that it ran, and the parts of that time that went into overheads and that were lost
    RUNNING_TOTAL, COST_TOTAL, LOST_TOTAL, TOTAL_COUNT


cdef struct Unit:
    Position now           # how far it has come; while it works, this is as of ``since_ns``
    Position saved         # where it starts again if it is interrupted
    int64_t since_ns       # the simulated time at which ``now`` was last updated
    int64_t work_ns        # its duration at speed 1, or ENDLESS
    int64_t limit_ns       # it times out when ``now.clock_ns`` reaches this; ENDLESS without a time limit
    int64_t resume_ns      # the costs of resuming that it has been charged
    int64_t lost_ns        # the time that it ran beyond a saved position to which it then had to return
    double speed           # 1 while it does not work
    int32_t size           # its number of Pods
    int32_t running_count  # the number of its Pods that run on a node with power
    int32_t job
    uint8_t is_working
    uint8_t is_over        # it has ended, and is not submitted again
    uint8_t is_scripted    # one of its containers follows a script of the simulated kubelet, which ends it; so it needs no timer
    uint8_t is_stalled     # it is known never to finish, so it gets no timer


cdef inline bint has_timed_out(const Unit *entry) noexcept:
    # Return whether a unit has reached its time limit before the end of its work. Its position must be up to date.
    return entry.now.clock_ns >= entry.limit_ns and entry.now.done_ns < entry.work_ns


cdef struct PodEntry:
    int32_t unit
    int32_t attempt_count
    uint8_t is_running
    uint8_t has_siblings  # whether its job has other units


cdef class Containers:
    cpdef int finish(self, Py_ssize_t pod, bint is_timed_out) except -1


@cython.final
cdef class Progress(Actor):
    cdef readonly Steps steps
    cdef EventQueue kernel
    cdef Py_ssize_t pod_count
    cdef Unit *unit_P  # only the entry at a unit's first Pod is used
    cdef PodEntry *pod_P
    cdef Timers exits  # by unit: when it completes or times out
    cdef readonly int64_t checkpoint_ns, checkpoint_cost_ns
    cdef int64_t restart_ns        # what a restart costs, unless ``restart_ns_of`` is set
    cdef object restart_ns_of      # (job, number of Pods) -> what its restart costs; or None
    cdef readonly int64_t changed_ns  # when a Pod last started or stopped
    cdef public bint keeps_progress  # whether a suspension saves the position; if not, it loses work as a crash does
    cdef public bint varies  # whether a job may run longer or shorter than its duration in the trace
    cdef readonly Py_ssize_t ending_count  # the number of working units that have a duration or a time limit
    cdef public Containers containers
    cdef readonly object size_J  # each job's number of Pods in its latest attempt; the feed and the batch queue have views of it
    cdef int64_t[::1] size_view_J  # a typed view of ``size_J``
    cdef const int64_t[::1] first_pod_J, nominal_size_J  # a job's *nominal* size is its number of Pods in the trace
    # For a job of several units: how many of them work now, and the total time in which at least one worked. To keep that total, the
    # clock is subtracted when the first unit starts and added when the last one stops.
    cdef int64_t[::1] working_count_J, working_ns_J
    cdef list spare_pods_J             # the Pods that a gang has beyond its nominal size; None until a job is resized
    cdef double[:, ::1] correction_ns_JT  # see ``weighted_ns``; None until a job is resized
    cdef object speeds  # a ``Speeds``, which is told when Pods start and stop and calls ``set_speed``; or None
    # A batch queue may set these, and then empties them from time to time, so that it need not read all running units:
    cdef set retimed_units  # those that have begun to work, or whose end has moved since
    cdef set set_back_jobs  # those that have lost work or were charged for a restart

    cpdef int64_t remaining_ns(self, Py_ssize_t unit) noexcept
    cpdef int64_t done_ns(self, Py_ssize_t unit) noexcept
    cpdef int64_t running_ns(self, Py_ssize_t unit) noexcept
    cpdef int64_t resuming_ns(self, Py_ssize_t unit) noexcept
    cpdef int64_t time_left_ns(self, Py_ssize_t unit) noexcept
    cpdef bint is_working(self, Py_ssize_t unit) noexcept
    cdef Py_ssize_t pod_at(self, Py_ssize_t unit, Py_ssize_t index) except -1
    cdef int64_t restart_cost_ns(self, Py_ssize_t unit) except -1
    cdef int64_t weighted_ns(self, Py_ssize_t job, Py_ssize_t unit, int total, int64_t time_ns) noexcept

    cpdef int start(self, Py_ssize_t pod, node_name, bint is_scripted=*) except -1
    cpdef int stop(self, Py_ssize_t pod) except -1
    cpdef int crash(self, Py_ssize_t pod) except -1
    cpdef bint suspend(self, Py_ssize_t unit) except -1
    cdef void charge_start(self, Py_ssize_t unit, int64_t cost_ns) noexcept
    cdef int resize(self, Py_ssize_t job, Py_ssize_t unit, int64_t size, list spare_pods) except -1
    cdef void end(self, Py_ssize_t unit) noexcept

    cdef Course course(self, const Unit *entry) noexcept
    cdef Position position(self, const Unit *entry) noexcept
    cdef Position position_at(self, const Unit *entry, int64_t time_ns) noexcept
    cdef void catch_up(self, Unit *entry) noexcept
    cdef void count_sibling(self, Py_ssize_t job, int change) noexcept
    cdef int pause(self, Py_ssize_t unit) except -1
    cdef int set_timer(self, Py_ssize_t unit) except -1
