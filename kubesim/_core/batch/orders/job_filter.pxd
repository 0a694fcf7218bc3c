# Declarations for job_filter.pyx, a quick test that rules out the jobs of a batch queue that certainly cannot start.
# A job's size is a vector of its estimated run time and its requests. Its profile is its size followed by its demand for quota.
# A reservation is a future start time that backfilling has promised to a waiting job.
# Array suffixes: J jobs, O quota owners, K limited resources, X columns of a job's size, N nodes, C columns of a node.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.batch.nodes.node_resources cimport NodeResources
from kubesim._core.batch.nodes.summaries cimport Summaries
from kubesim._core.batch.quota cimport Quota
from kubesim._core.batch.reservations.timeline cimport Timeline

cdef enum:  # what the filter says of a job
    PASSES
    HELD_BACK  # by a quota, a reservation, or Pods that never end
    TOO_LARGE  # for what is free. This stays true until the job's nodes gain free resources

cdef enum:
    SEVERAL = -1  # in place of the owner or the partition of a group of jobs


cdef class QuotaGuard:
    cdef bint is_head(self, Py_ssize_t job) noexcept
    cdef bint holds_back(self, Py_ssize_t owner, int64_t run_time_ns, const int64_t *demand_K, bint may_be_head) except -1


@cython.final
cdef class JobFilter:
    cdef int64_t[:, ::1] size_JX       # summaries.pxd lists the columns; there are none if no job is ever skipped for its size
    cdef Py_ssize_t size_width, width  # the lengths of a job's size and of its profile
    cdef int64_t *profile              # scratch space for ``profile_of``
    cdef Quota quota                   # None without quotas
    cdef QuotaGuard guard              # None unless each owner's first job reserves its quota
    cdef bint checks_resources, checks_quota
    cdef bint checks_final             # whether a job must fit in ``FinalRoom.room_NC``; ``checks_resources`` implies that
    cdef bint may_borrow               # whether a job may use the unused quota of other owners
    cdef int64_t[::1] skipped_O        # equals ``generation`` for an owner whose jobs are all skipped
    cdef int64_t generation            # incremented to clear ``skipped_O`` in O(1)

    cdef NodeResources resources
    cdef Summaries free_now
    cdef Timeline timeline             # None without backfilling
    cdef Summaries final_free
    cdef int64_t until_reservation_ns  # the time until the first reservation begins
    cdef int64_t *unreserved_NC        # what stays free for longer than that, on the nodes that ``unreserved`` has read
    cdef Py_ssize_t unreserved_bytes
    cdef Summaries unreserved
    cdef int64_t unreserved_version    # counts the calls of ``check_free``
    cdef Py_ssize_t asked_count        # the Pods that were tested on the nodes since then, in place of a summary
    cdef Py_ssize_t roomy_entry        # where in ``Partitions.rows`` such a test last found room

    cdef void reset(self, bint checks_quota, bint may_borrow) noexcept
    cdef void skip_owner(self, Py_ssize_t owner) noexcept
    cdef void check_free(self) noexcept
    cdef void shorten(self, Py_ssize_t job, int64_t run_time_ns) noexcept
    cdef const int64_t *profile_of(self, Py_ssize_t job) noexcept
    cdef int check_profile(self, const int64_t *profile, Py_ssize_t owner, Py_ssize_t partition) except -1
    cdef int check_job(self, Py_ssize_t job) except -1


cdef inline bint passes_all(JobFilter job_filter) noexcept:
    return not (job_filter.checks_resources or job_filter.checks_final) and job_filter.quota is None
