"""Build the scheduler's record of a Pod (``PodInfo``) directly from the arrays of a workload trace, without creating an API object.

Only one Pod of each template is parsed. The other records are copies of it with their own requests and UID. Each must equal the record
that parsing the Pod's API object would give.

A Pod is identified by its index in the trace. The suffix of an array's name gives its dimensions: P Pods, J jobs, R resources.
"""

cimport cython
from libc.string cimport memcmp

from kubesim._core.scheduler.placement cimport Demand, new_demand

import numpy as np

from kubesim._core.replay.feed import int64_array

cdef enum:
    RECENT_FACTS = 251  # the number of slots in the cache of parsed Pod specs (``Facts``); shrinks to 1


cdef class PodInfoFactory:
    """Creates the ``PodInfo`` of each Pod of a trace.

    Args:
        trace: A trace that was built from a table. Its first resources are cpu and memory, which count as requested even if they are 0.
        columns: Pairs of a resource's index in the trace and its column in the node table, in the order in which a Pod's requests
            (its ``Demand``) list them.
        template_of: Returns the full record of a Pod; it is called once per template.
        source: Builds the API object of a Pod when it is first read.
    """

    def __init__(self, trace, columns, template_of, source):
        self.source = source
        self.template_of = template_of
        self.templates = [None] * len(trace.templates)
        # Two jobs with equal templates and requests can share a parsed spec, with two exceptions. Time limits are part of the spec. And
        # where jobs can grow (``trace.inelastic`` is set), the same *spare* Pod index serves one job after another. In these cases the
        # cache has one slot, which only the Pods of one job share.
        self.shares_between_jobs = trace.inelastic is None and not has_limits(np.asarray(trace.time_limit_ns_J, np.int64))
        self.recent_facts = [None] * (<int> RECENT_FACTS if self.shares_between_jobs else 1)
        self.requests_PR = int64_array(trace.requests_PR)
        self.job_P = int64_array(trace.job_P)
        self.template_J = int64_array(trace.template_J)
        self.gang_J = np.ascontiguousarray(trace.has_group_J, bool).view(np.uint8)  # whether the job's Pods must be scheduled together
        self.trace_index_R, self.column_R = map(int64_array, zip(*columns))

    cpdef PodInfo info(self, Py_ssize_t pod, uid):
        """Return a new record for a Pod. Equal Pods share their parsed spec (``facts``) while it is cached, which saves memory."""
        cdef Py_ssize_t job = self.job_P[pod]
        cdef PodInfo template = self.templates[self.template_J[job]]
        if template is None:
            template = self.templates[self.template_J[job]] = self.template_of(pod)
            # The namespace and labels, computed once for all copies, and for all runs that share the template.
            template.indexed_group_key = template.indexed_group_key or template.group_key()
        cdef Py_ssize_t slot = self.hash_of(pod) % <size_t> len(self.recent_facts)
        cdef Facts facts = self.recent_facts[slot]
        # ``facts.index`` is the Pod for which the cached spec was built.
        if facts is None or not self.can_share(pod, facts.index):
            demand = new_demand(&self.requests_PR[pod, 0], &self.trace_index_R[0], &self.column_R[0], self.trace_index_R.shape[0])
            facts = self.recent_facts[slot] = template.facts.copy_for_trace_pod(demand, self.source, pod)
            facts.group = self.source.group_name(job) if self.gang_J[job] else ""
        return template.copy_for_trace_pod(facts, uid, self.source, pod)

    cdef bint can_share(self, Py_ssize_t pod, Py_ssize_t other) noexcept:
        """Return whether the parsed spec that was built for ``other`` is also that of ``pod``."""
        cdef Py_ssize_t job = self.job_P[pod], other_job = self.job_P[other]
        if memcmp(&self.requests_PR[pod, 0], &self.requests_PR[other, 0], self.requests_PR.shape[1] * sizeof(int64_t)):
            return False
        if not self.shares_between_jobs or self.gang_J[job] or self.gang_J[other_job]:
            # Share only within the job. If ``other`` is the higher index, it may be a spare Pod that has changed its job since then.
            return job == other_job and other <= pod
        return self.template_J[job] == self.template_J[other_job]

    @cython.overflowcheck(False)
    cdef size_t hash_of(self, Py_ssize_t pod) noexcept:
        """Return a hash of a Pod's template and requests."""
        cdef size_t value = self.template_J[self.job_P[pod]]
        cdef Py_ssize_t resource
        for resource in range(self.requests_PR.shape[1]):
            value = 31 * value + self.requests_PR[pod, resource]
        return value


cdef bint has_limits(const int64_t[:] time_limit_ns_J) noexcept:
    cdef Py_ssize_t job
    for job in range(time_limit_ns_J.shape[0]):
        if time_limit_ns_J[job] >= 0:
            return True
    return False
