"""The interface that decides which jobs of a batch queue start. The ``Dispatcher`` calls it and carries out the results.

A *unit* is a group of Pods that start together: a gang, or one Pod of a job of independent Pods. It is identified by the number of its
first Pod, which is also its largest. A *decision* is one pass over the queue. A *trial* is a dry run of the scheduler, for jobs whose fit
does not follow from resource amounts alone.

The suffix of an array names its dimensions: J jobs, P Pods, N nodes, C resource columns.
"""

from libc.stdint cimport int64_t

from kubesim._core.batch.jobs cimport Jobs
from kubesim._core.batch.order cimport Order
from kubesim._core.batch.node_resources cimport UnitRequest, NodeResources


cdef class Strategy:
    """The base of ``InOrderStrategy`` and ``SuspendingStrategy``.

    Args:
        resources: The free resources of each node.
        order: The order of the waiting jobs.
        trials: Runs the trials.
        needs_trial_J: TRIAL_NEVER, TRIAL_IF_TIGHT or TRIAL_ALWAYS for each job. TRIAL_IF_TIGHT is for gangs of unequal Pods, which
            need a trial only if they would not fit with every Pod as large as the largest.
        blocking: Whether a unit that cannot start blocks all units behind it.
    """

    def __init__(self, NodeResources resources not None, Order order not None, trials, needs_trial_J, bint blocking):
        self.jobs = resources.jobs
        self.resources = resources
        self.order = order
        self.trials = trials
        self.needs_trial_J = needs_trial_J
        self.blocking = blocking
        self.victims = []

    cdef int begin(self, int64_t now_ns) except -1:
        """Begin a decision."""
        raise NotImplementedError

    cdef Py_ssize_t next_start(self) except -3:
        """Return the next unit to start. The previous unit must have been placed by now.

        Return FINISHED if the decision is over, or SUSPEND if the caller must first suspend the units in ``victims``.
        """
        raise NotImplementedError

    cdef bint needs_trial(self, Py_ssize_t unit) noexcept:
        """Return whether only a trial can tell if a unit fits, given that it would fit if all its Pods were like its smallest."""
        cdef UnitRequest upper_bound = self.resources.request_like(unit, pod=unit)  # as if all its Pods were like its first and largest
        if self.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_IF_TIGHT:
            # Compare the number of such Pods that fit in the free resources with the number of Pods in the unit.
            return self.resources.count(self.resources.free_NC, &upper_bound) < upper_bound.count
        return self.needs_trial_J[self.jobs.job_P[unit]] == TRIAL_ALWAYS

    cdef bint fits_now(self, Py_ssize_t unit) except -1:
        """Return whether the scheduler can place a unit now, without preemption."""
        cdef UnitRequest request = self.resources.minimum_request(unit)  # as if all its Pods were like its smallest
        if self.resources.count(self.resources.free_NC, &request) < request.count:
            return False
        return not self.needs_trial(unit) or self.trials.fits(unit, None)  # None: no limit on the unit's Pods per node
