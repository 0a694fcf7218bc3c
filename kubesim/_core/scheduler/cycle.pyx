"""The scheduler's compiled fast path: choose a node for a Pod, or build its failure message and select its preemption victims.

Where it cannot decide, the methods return UNDECIDED or None, and ``Placer`` runs the Python cycle. The step that gives up records its
reason, which ``attempt`` returns. The reference of both cycles is ``kubesim.scheduler.runtime.cycle``
(kubesim/scheduler/README.md, "How a node is chosen").
Nothing here changes the cluster; ``outcomes.pyx`` acts on the results.

1. ``choose`` looks up the steps for the Pod's *node rules* (``FixedPlan``), which are its node selector, node affinity and tolerations, and
   for the spread, affinity and images that concern it (``Relations``). The plugins for host ports, volumes and devices add
   theirs. A ``Scan`` runs them on all nodes at once.
2. If no node fits, ``reject`` gets each node's reasons from a ``NodeFits``, a cache that Pods with the same requests share.
3. ``reject`` then builds the message (cycle_failures.pxi), and selects victims if preemption would succeed on a node (post_filter.pyx).

cycle_inputs.pyx has the caches of all three.

Steps see the nodes as they are. With nominated Pods and for preemption, the filters that count other Pods run as ``Limits``.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t

from kubesim._core.scheduler.availability cimport AvailabilityCache, AvailableResources
from kubesim._core.scheduler.cycle_inputs cimport CachedRules, CycleInputs, FixedPlan
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.fits cimport AMOUNTS_MAX, CANDIDATE_BIT, FIRST_LIMIT_BIT, VERDICT_BITS, NodeFits, filter_reasons
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.kernels cimport has_row, remove_row
from kubesim._core.scheduler.limits cimport Limits
from kubesim._core.scheduler.messages cimport FailureMessages
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reading cimport DEVICES, HOST_PORTS, STORAGE
from kubesim._core.scheduler.relations cimport RelationPlanner, Relations
from kubesim._core.scheduler.scan cimport NO_ROW, UNDECIDED, Scan, Step

from kubesim._core.api.memo import evict_if_full
from kubesim._core.scheduler.cycle_inputs import NO_NODES, OTHER

cdef enum:
    PLUGIN_FEATURES = HOST_PORTS | STORAGE | DEVICES  # Python plugins supply the steps for these

include "cycle_filters.pxi"
include "cycle_failures.pxi"


@cython.final
cdef class Undecided:
    """The outcome of an attempt that the Python cycle must make."""

    def __init__(self, str reason not None):
        self.reason = reason


@cython.final
cdef class CompiledCycle:
    """The compiled scheduling cycle of one scheduler profile.

    Args:
        source: Describes the profile; see ``CycleSource``.
        availability: The resources that are available on each node.
        planner: Plans the steps of topology spread, Pod affinity and image locality.
        filters_gpus: Whether the profile has the GpuDevices plugin, which filters nodes by their shared GPUs.
    """

    def __init__(self, source, AvailabilityCache availability not None, RelationPlanner planner not None, bint filters_gpus):
        self.inputs = CycleInputs(source, availability, planner, filters_gpus)
        self.availability = availability
        self.planner = planner
        self.score_steps = source.score_steps

    cpdef object attempt(self, PodInfo info, bint may_reject=True):
        """Run and count a whole cycle. Return the name of the Pod's node, its ``Failure``, or ``Undecided``."""
        cdef Py_ssize_t row = self.decide(info)
        if row >= 0:
            self.placed_count += 1
            return self.availability.names[row]
        if row == NO_ROW and not may_reject:
            return Undecided(OTHER)
        cdef Failure failure = self.reject(info) if row == NO_ROW else None
        if failure is None:
            return Undecided(self.inputs.reason)
        if failure.victims:
            self.preempting_count += 1
        else:
            self.rejected_count += 1
        return failure

    cdef Py_ssize_t decide(self, PodInfo info) except -3:
        """Return the Pod's nominated row if the Pod fits there, and otherwise the result of ``choose``."""
        node_name = info.nominated_name()
        cdef Py_ssize_t row = self.availability.nominator.row_of.get(node_name, NO_ROW) if node_name else NO_ROW
        if row == NO_ROW:
            return self.choose(info)
        cdef int fits_nominated = self.fits(info, row)
        if fits_nominated == UNDECIDED:
            return UNDECIDED
        return row if fits_nominated else self.choose(info)

    cpdef Py_ssize_t choose(self, PodInfo info) except -3:
        """Return the best row, NO_ROW if the Pod fits nowhere, or UNDECIDED if the Python cycle must decide."""
        cdef CachedRules rules = self.inputs.rules_of(info)
        if rules is None:
            return UNDECIDED
        cdef FixedPlan plan = self.inputs.plan_for(rules, info)
        if plan is None:
            return UNDECIDED
        own_plan = None
        if info.facts.features & PLUGIN_FEATURES:
            own_plan = self.inputs.unless_reason(self.inputs.source.own_plan(info))
            if own_plan is None:
                return UNDECIDED
        # Without nominated Pods, a ``NodeFits`` is used only if it is already cached.
        cdef Step step = None
        if len(self.availability.nominator):
            step = nominated_step(self.inputs, rules, info)
        elif self.inputs.recent_fits is not None:
            step = self.inputs.node_fits_for(rules, info, None, must_compute=False)
        if type(step) is NodeFits and not (<NodeFits> step).feasible_count and not plan.samples:  # sampling must run even if no node fits
            return NO_ROW
        cdef Relations relations = self.planner.plan(info)
        cdef tuple filters = filter_steps(self.inputs, plan, step, info)
        if filters is None:
            return UNDECIDED
        cdef tuple later = plan.later + relations.scores
        if own_plan is not None:
            filters += own_plan.filters
            later += own_plan.scores
        if self.score_steps is not None:
            later += self.score_steps(info)
        cdef Py_ssize_t row = plan.scan.choose(info.facts.demand, filters + relations.filters, later)
        if row == UNDECIDED:
            self.inputs.give_up(OTHER)
        return row

    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3:
        """Return whether the Pod fits on one row together with the Pods that are nominated to it, or UNDECIDED."""
        cdef CachedRules rules = self.inputs.rules_without_devices(info)
        if rules is None:
            return UNDECIDED
        cdef Demand demand = self.inputs.required_demand(rules, info)
        if demand is None:
            return UNDECIDED
        if row < 0 or not rules.mask.allows(row):
            return False
        cdef int64_t need = self.inputs.gpu_need(info)
        cdef AvailableResources available = self.availability.for_priority(info.facts.priority, info.uid)
        if filter_reasons(self.availability, available, row, demand, need):
            return False
        cdef tuple limit_rules = self.inputs.limit_rules_of(info)
        if not limit_rules:
            return UNDECIDED if limit_rules is None else True
        return not self.inputs.limits_for(limit_rules).rejects(row, None, self.availability.nominated_on(row, info.facts.priority))

    def filter_step(self, PodInfo info not None):
        """Return the effect of nominated Pods as one step, valid until the next call; None if the Python cycle must apply it."""
        cdef CachedRules rules = self.inputs.rules_without_devices(info)
        return None if rules is None else nominated_step(self.inputs, rules, info)

    def verdicts(self, PodInfo info not None):
        """Return ``NodeFits.frozen_verdicts`` for a Pod that ``reject`` has just rejected."""
        return complete_fits(self.inputs, self.inputs.rules_of(info), info).frozen_verdicts()

    cdef bint is_filtered_by_other_pods(self, PodInfo info) except -1:
        return len(self.planner.plan(info).filters) > 0

    def topology_mask(self, PodInfo info not None, bint has_spread, dict blockers, list changed_rows not None):
        """Return ``Limits.open_rows`` for a Pod's affinity and spread."""
        cdef Relations relations = self.planner.plan(info)
        cdef tuple spread_rules = relations.spread_rules if has_spread else ()
        cdef Limits limits = self.inputs.limits_for(spread_rules + relations.term_rules + relations.repelling_rules)
        return limits.open_rows(info.facts.priority, blockers, changed_rows)

    def feasible(self, PodInfo info not None):
        """Return whether each row in use can take the Pod, as a bool array; None if the Python cycle must say."""
        cdef Scan scan = filtered_scan(self.inputs, info)
        return None if scan is None else scan.feasible_mask(len(self.availability.names))

    cdef bint all_copies_fit(self, PodInfo info, int64_t copies) except -1:
        """Return whether ``choose`` is certain to find a node for ``copies`` such Pods, scheduled one after the other."""
        if len(self.availability.nominator) or self.inputs.gpu_need(info) or self.is_filtered_by_other_pods(info):
            return False  # ``copies_on`` accounts for none of these
        cdef Scan scan = filtered_scan(self.inputs, info)
        cdef Py_ssize_t row
        if scan is None:
            return False
        for row in range(scan.size):
            if has_row(scan.feasible, row):
                copies -= copies_on(self.availability.rows, row, info.facts.demand)
                if copies <= 0:
                    return True
        return False

    cpdef Failure reject(self, PodInfo info):
        """Return the ``Failure`` of a Pod that fits on no node, with its message and victims; None if the Python cycle must do so."""
        return failure_of(self.inputs, info)


cdef int64_t copies_on(Rows rows, Py_ssize_t row, Demand demand) noexcept:
    """Return how many Pods with this demand fit on a row."""
    cdef int64_t count = rows.count_max_N[row] - rows.count_N[row]
    cdef Py_ssize_t index, column
    for index in range(demand.size):
        column = demand.columns[index]
        count = min(count, (rows.allocatable_NR[row, column] - rows.used_NR[row, column]) // demand.amounts[index])
    return count
