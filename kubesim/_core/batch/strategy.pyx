"""``Strategy``, the interface that decides which units of a batch queue start, and two helpers that its implementations use.

A unit is a gang, or one Pod of any other job. ``FitTest`` tells whether one fits, and ``BlockedShapes`` caches the requests that did not.
Jobs with equal requests and allowed nodes have the same *shape*; the array suffixes are S shapes, J jobs and N nodes.

A *decision* is one pass over the queue. A *trial* is a dry run of the scheduler, for when amounts alone cannot tell whether a unit fits.
A *check* is a dry run that only looks for a filter which contradicts the amounts. If it finds one, the job is *refused* until it ends: the
decision begins again, and that job gets trials. Otherwise the check leaves no trace.
"""

cimport cython

from kubesim._core.batch.nodes.node_model cimport NO_DETAIL
from kubesim._core.batch.nodes.node_resources cimport UnitRequest, is_unequal

import numpy as np


@cython.final
cdef class FitTest:
    """Tells whether a unit fits now: by resource amounts where those are conclusive, and otherwise by a dry run of the scheduler.

    ``trials`` makes the dry runs. ``needs_trial_J`` is TRIAL_NEVER, TRIAL_ALWAYS, or TRIAL_IF_TIGHT for a gang of unequal Pods, which needs
    a trial only if it would not fit with every Pod as large as its largest (its first). ``checks`` says whether anything besides amounts,
    selectors and taints may keep a Pod off a node.
    """

    def __init__(self, NodeResources resources not None, NodeModel model, FinalRoom final, trials, needs_trial_J, bint checks):
        self.resources = resources
        self.model = model
        self.final = final
        self.trials = trials
        self.needs_trial_J = needs_trial_J
        self.checks = checks

    cdef bint needs_trial(self, Py_ssize_t unit) noexcept:
        """Return whether only a trial can tell if a unit fits, given that it would fit if all its Pods were like its smallest."""
        cdef int need = self.needs_trial_J[self.resources.jobs.job_P[unit]]
        if need != TRIAL_IF_TIGHT:
            return need == TRIAL_ALWAYS
        cdef UnitRequest upper = self.resources.request_like(unit, pod=unit)
        return not self.resources.fits_now(&upper)

    cpdef bint fits_now(self, Py_ssize_t unit) except -1:
        """Return whether the scheduler can place a unit now, without preemption."""
        cdef UnitRequest lower = self.resources.minimum_request(unit)
        if not self.resources.fits_now(&lower):
            return False
        return not self.needs_trial(unit) or self.trials.fits(unit, limits=None)

    cdef list packed_rows(self, Py_ssize_t unit):
        """Return a row for each Pod of a gang of unequal Pods that fits now, or []. The scheduler's own choices may not find these."""
        cdef UnitRequest lower = self.resources.minimum_request(unit)
        if not is_unequal(self.resources, unit, &lower):
            return []
        cdef list rows = self.resources.pack(&self.resources.free_NC[0, 0], unit, &lower)
        if rows and is_refused(self, unit) and not self.trials.fits(unit, rows):
            return []
        return rows

    cpdef bint can_place(self, Py_ssize_t unit) except -1:
        """Return whether a unit fits now, on the nodes that the scheduler chooses or on ``packed_rows``."""
        return self.fits_now(unit) or len(self.packed_rows(unit)) > 0

    cpdef bint fits_empty(self, Py_ssize_t unit) except -1:
        """Return whether a unit might fit on the present nodes if no Pod of the trace ran."""
        return self.resources.fits_empty(unit) if self.model is None else self.model.fits_empty(unit)

    cdef bint fails_check(self, Py_ssize_t unit, limits, list ended_pods) except -1:
        """Return whether a filter keeps a unit out of the room that it has within ``limits``, once some Pods have ended."""
        return self.checks and not is_refused(self, unit) and not self.trials.confirms(unit, limits, ended_pods)

    cpdef int refuse(self, Py_ssize_t job) except -1:
        """Give a present job trials from the next decision on. It then counts as unlike all others."""
        self.needs_trial_J[job] = TRIAL_ALWAYS
        self.model.present.refused.add(job)
        return 0


@cython.final
cdef class BlockedShapes:
    """The requests that did not fit since ``clear``. Free resources only shrink during a pass, so equal requests need no second test."""

    def __init__(self, shape_J):
        self.shape_J = shape_J
        self.generation_S = np.zeros(len(shape_J), np.int64)
        self.run_time_ns_S = np.zeros(len(shape_J), np.int64)
        self.generation = 1  # a shape is recorded while its entry in ``generation_S`` equals this number

    cdef void clear(self) noexcept:
        self.generation += 1

    cdef void add(self, Py_ssize_t job, int64_t run_time_ns) noexcept:
        """Record that a job's requests do not fit for ``run_time_ns`` or longer."""
        self.generation_S[self.shape_J[job]] = self.generation
        self.run_time_ns_S[self.shape_J[job]] = run_time_ns


cdef class Strategy:
    """The base of ``InOrderStrategy``, ``SuspendingStrategy`` and ``AllocatingStrategy``.

    For each decision the dispatcher calls ``begin``, and then carries out each ``next_action`` until one is FINISH or REPEAT. It abandons
    a decision if the nodes change, if a check fails, or if the scheduler has not placed a unit that was released. Three verbs of an
    ``Action`` take their argument from an attribute: SUSPEND from ``victims``, START_WITHIN_LIMITS from ``limit_N``, the most Pods that
    each node may get, and START_ON_ROWS from ``rows``, the node of each Pod.
    """

    def __init__(self, FitTest fit not None, Order order):
        self.fit = fit
        self.order = order
        self.resources = fit.resources
        self.jobs = fit.resources.jobs
        self.limit_N = np.zeros(0, np.int64)
        self.victims = []

    cdef int unit_changed(self, Py_ssize_t unit) except -1:
        """Note that a unit has a new state."""
        raise NotImplementedError

    cdef int pod_added(self, Py_ssize_t pod, int64_t now_ns) except -1:
        """Note that a Pod was added to ``resources``."""
        return 0

    cdef int pod_leaving(self, Py_ssize_t pod) except -1:
        """Note that a Pod is about to be removed from ``resources``."""
        return 0

    cdef Detail reserved_detail(self) noexcept:
        """Return the detail of the reservations that outlast a decision. No coarser model can hold them."""
        return NO_DETAIL

    cdef int begin(self, int64_t now_ns) except -1:
        raise NotImplementedError

    cdef Action next_action(self) except *:
        """Return what to do next. The previous action must have taken effect by now."""
        raise NotImplementedError

    cdef Py_ssize_t check(self, Action action, limits) except -2:
        """Before an action is carried out, return a unit that fails its check, or -1. ``limits`` are those of a start."""
        return action.unit if is_start(action) and self.fit.fails_check(action.unit, limits, []) else -1
