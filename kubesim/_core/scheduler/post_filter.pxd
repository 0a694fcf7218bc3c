# Declarations for post_filter.pyx, the compiled cycle's PostFilter plugins.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.availability cimport AvailabilityCache
from kubesim._core.scheduler.eligibility cimport Eligibility
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.fits cimport NodeFits
from kubesim._core.scheduler.messages cimport FailureMessages
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reprieve cimport EvictablePodsCache


@cython.final
cdef class PostFilter:
    cdef tuple before, after
    cdef object preemption
    cdef Eligibility eligibility
    cdef EvictablePodsCache evictable
    cdef Stream stream
    cdef int64_t percentage, absolute  # upstream's minCandidateNodesPercentage and minCandidateNodesAbsolute

    cdef str refusal(self, PodInfo info)
    cdef str run(self, AvailabilityCache availability, PodInfo info, NodeFits fits, FailureMessages messages, Failure failure)
