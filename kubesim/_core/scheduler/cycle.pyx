"""The scheduling cycle of a *simple* Pod: one that only node rules, amounts, shared GPUs and nominated Pods keep off a node.

It chooses a node, or words the rejection and selects the victims. It changes nothing; ``outcomes.pyx`` acts on its answers.
Each method leaves any other Pod to the Python cycle. The reference is ``SchedulingEngine.decide`` without ``brief``.
"""

cimport cython
from libc.math cimport INFINITY
from libc.stdint cimport int64_t, uint32_t

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.fits cimport AMOUNTS_MAX, CANDIDATE_BIT, CLOSED_BIT, TOO_SMALL_BIT, NodeFits, reasons_on
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.kernels cimport BLOCK_ROWS
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reprieve cimport Evictable, Lineup, Reprieve
from kubesim._core.scheduler.room cimport PREEMPTED_PLANE, Room, Rooms
from kubesim._core.scheduler.scan cimport NO_ROW, UNDECIDED, Scan, Step
from kubesim._core.scheduler.verdicts cimport Mask
from kubesim._core.scheduler.wording cimport Wording

from numpy import bool_ as BOOL, empty

cdef enum:
    RULE_SETS_MAX = 1024
    RECENT_FITS = 127


@cython.final
cdef class GpuFilter(Step):
    """Closes the rows on which no GPU has room for ``need``."""

    cdef GpuColumns gpus
    cdef int64_t need

    cdef int apply(self, Scan scan) except -1:
        self.prepare_blocks(scan)
        scan.kernels.keep_between(scan.totals.values, &self.gpus.largest_N[0], self.need, INFINITY, scan.size)
        return 0

    cdef bint prepare_blocks(self, Scan scan) except -1:
        self.gpus.sync()
        scan.expect_rows(self.gpus.largest_N.shape[0])
        return True

    cdef int apply_to_block(self, Scan scan, Py_ssize_t start) except -1:
        scan.kernels.keep_between(scan.totals.values + start, &self.gpus.largest_N[start], self.need, INFINITY, BLOCK_ROWS)
        return 0


@cython.final
cdef class FixedPlan:
    """The steps of a cycle, for all Pods with one set of node rules. ``later`` are the sampling, if ``samples``, and the scores."""

    cdef readonly Scan scan
    cdef readonly tuple filters, later
    cdef bint samples

    def __init__(self, Scan scan not None, tuple filters not None, tuple later not None, bint samples):
        self.scan, self.filters, self.later, self.samples = scan, filters, later, samples


@cython.final
cdef class PostFilter:
    """The built-in PostFilter plugins of a profile.

    Args:
        before: The messages of the plugins before DefaultPreemption, or of all without it.
        after: Those of the plugins after it.
        preemption: The ``DefaultPreemption``, or None.
        stream: Draws the node at which preemption begins its search; without it, the first.
    """

    cdef tuple before, after
    cdef object preemption
    cdef Evictable evictable
    cdef Stream stream
    cdef int64_t percentage, absolute  # the candidates that are enough: this share of the nodes, and at least so many

    def __init__(self, tuple before not None, tuple after not None, preemption, Stream stream):
        self.before, self.after, self.preemption, self.stream = before, after, preemption, stream
        if preemption is not None:
            self.evictable, self.percentage, self.absolute = preemption.evictable, preemption.percentage, preemption.absolute

    cdef str message(self, str of_preemption):
        return ", ".join(self.before if of_preemption is None else (*self.before, f"preemption: {of_preemption}", *self.after))


@cython.final
cdef class RuleSet:
    """What the cycle knows about one set of node rules, until a node changes. Each part is fetched when it is first needed."""

    cdef object rules
    cdef bint has_plan, has_mask
    cdef FixedPlan plan  # None if the scores depend on more than the rules
    cdef Mask mask       # the nodes that the rules allow; None if the profile has other filters
    cdef Wording wording


@cython.final
cdef class CompiledCycle:
    """The cycle of one profile.

    Args:
        source: Describes the profile; see ``CycleSource``.
        rooms: The rooms of the node table.
        objects: The other API objects.
        filters_gpus: Whether the profile has GpuDevices.
    """

    def __init__(self, source, Rooms rooms not None, objects, bint filters_gpus):
        self.source, self.rooms, self.table, self.objects = source, rooms, rooms.table, objects
        self.carriers, self.node_log = self.table.index_of_pods.carriers, self.table.node_log
        self.rule_sets = {}
        if filters_gpus:
            self.gpus = rooms.gpus = self.table.gpus

    cdef Py_ssize_t decide(self, PodInfo info) except -3:
        """``choose``, but a Pod takes its nominated node if it fits there."""
        node_name = info.nominated_name()
        cdef Py_ssize_t row = self.rooms.nominator.row_of.get(node_name, NO_ROW) if node_name else NO_ROW
        cdef int answer = False if row == NO_ROW else self.fits(info, row)
        if answer == UNDECIDED:
            return UNDECIDED
        return row if answer else self.choose(info)

    cpdef Py_ssize_t choose(self, PodInfo info) except -3:
        """Return the best row, NO_ROW or UNDECIDED."""
        cdef RuleSet rules = rule_set(self, info)
        cdef FixedPlan plan = None if rules is None else plan_of(self, rules, info)
        if plan is None:
            return UNDECIDED
        cdef NodeFits fits = fits_of(self, rules, info, len(self.rooms.nominator) > 0)
        if fits is not None and not fits.feasible_count and not plan.samples:
            return NO_ROW
        cdef tuple filters = filters_of(self, plan, fits, info)
        return UNDECIDED if filters is None else plan.scan.choose(info.facts.demand, filters, plan.later)

    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3:
        """Return whether one row takes the Pod, beside the Pods that are nominated to it, or UNDECIDED."""
        cdef RuleSet rules = rule_set(self, info)
        cdef Demand demand = None if rules is None else fitted(self, rules, info)
        if demand is None:
            return UNDECIDED
        if row < 0 or not rules.mask.allows(row):
            return False
        cdef int64_t need = gpu_need(self, info)
        return not reasons_on(self.rooms, self.rooms.at(info.facts.priority, info.uid), row, demand, need)

    def filter_step(self, PodInfo info not None):
        """Return all filters and nominations as one step, valid until the next call; None for a Pod that is not simple."""
        cdef RuleSet rules = rule_set(self, info)
        return None if rules is None else fits_of(self, rules, info, True)

    def feasible(self, PodInfo info not None):
        """Return whether each row in use can take the Pod, as a bool array; None for a Pod that is not simple."""
        cdef Scan scan = filtered_scan(self, info)
        if scan is None:
            return None
        cdef Py_ssize_t row, count = len(self.rooms.names)
        feasible_N = empty(count, BOOL)
        cdef unsigned char[::1] flags_N = feasible_N
        for row in range(count):
            flags_N[row] = row < scan.size and scan.totals.values[row] > -INFINITY
        return feasible_N

    cdef bint has_room_for(self, PodInfo info, int64_t copies) except -1:
        """Whether ``choose`` is sure to place so many copies of a Pod, one after the other."""
        cdef Scan scan = None if len(self.rooms.nominator) or gpu_need(self, info) else filtered_scan(self, info)
        cdef Py_ssize_t row
        for row in range(0 if scan is None else scan.size):
            if scan.totals.values[row] > -INFINITY:
                copies -= copies_on(self.rooms.rows, row, info.facts.demand)
                if copies <= 0:
                    return True
        return False

    cpdef Failure reject(self, PodInfo info):
        """Word the failure of a Pod that fits on no node, and select its victims; None for a Pod that is not simple."""
        cdef RuleSet rules = rule_set(self, info)
        cdef NodeFits fits = None if rules is None else fits_of(self, rules, info, True)
        if fits is None or fits.feasible_count:
            return None
        if rules.wording is None:
            rules.wording = self.source.wording(info)
        if not rules.wording.node_count:
            return None
        cdef Failure failure = Failure.__new__(Failure)
        failure.plugins, failure.reasons, failure.victims = rules.wording.plugins(fits), rules.wording.reasons(fits), ()
        failure.lacks_room = not fits.gpu_need and not fits.counts[CANDIDATE_BIT]
        failure.post_filter_message = run_post_filter(self, info, fits, rules.wording, failure)
        if failure.post_filter_message is None:
            return None
        failure.message = rules.wording.filters_message(fits)
        if failure.post_filter_message:
            failure.message = f"{failure.message} {failure.post_filter_message}"
        return failure


# ---- what is cached for node rules and for requests ----------------------------------------------------------------------------


cdef RuleSet rule_set(CompiledCycle cycle, PodInfo info):
    """None for a Pod that has ports, volumes, devices or constraints, or that the affinity terms of others may concern."""
    if info.facts.features or cycle.carriers or info.node_name:
        return None
    if info.facts.demand is None:
        cycle.table.demand(info.facts)
    cdef Py_ssize_t capacity = cycle.rooms.rows.count_N.shape[0]
    if cycle.nodes_seen != cycle.node_log.end or cycle.capacity != capacity or len(cycle.rule_sets) > RULE_SETS_MAX:
        cycle.nodes_seen, cycle.capacity = cycle.node_log.end, capacity
        cycle.rule_sets.clear()
    key = <size_t> <void *> info.facts.node_rules
    cdef RuleSet rules = cycle.rule_sets.get(key)
    if rules is None:
        rules = cycle.rule_sets[key] = RuleSet.__new__(RuleSet)
        rules.rules = info.facts.node_rules
    return rules


cdef FixedPlan plan_of(CompiledCycle cycle, RuleSet rules, PodInfo info):
    if cycle.objects.signature_version or cycle.table.has_images:  # a Service or an owner may spread the Pod, or an image attract it
        return None
    if not rules.has_plan:
        rules.plan, rules.has_plan = cycle.source.fixed_plan(info), True
    return rules.plan


cdef inline int64_t gpu_need(CompiledCycle cycle, PodInfo info) except -1:
    return 0 if cycle.gpus is None else cycle.gpus.need(info)


cdef Demand fitted(CompiledCycle cycle, RuleSet rules, PodInfo info):
    """The amounts that must fit; None unless they and ``rules.mask`` decide."""
    if not rules.has_mask:
        rules.mask, rules.has_mask = cycle.source.mask(info), True
    if rules.mask is None:
        return None
    cdef Demand demand = info.facts.demand if rules.plan is not None else cycle.source.fitted(info)
    cdef Py_ssize_t index
    for index in range(demand.size):
        if demand.amounts[index] < 0:
            return None
    return demand if demand.size <= AMOUNTS_MAX else None


cdef NodeFits fits_of(CompiledCycle cycle, RuleSet rules, PodInfo info, bint is_needed):
    """The current verdicts for a Pod; None if it is not simple. Unless ``is_needed``, also None if they are not cached."""
    if cycle.recent_fits is None and not is_needed:
        return None
    cdef Demand demand = fitted(cycle, rules, info)
    if demand is None:
        return None
    if cycle.recent_fits is None:
        cycle.recent_fits, cycle.post_filter = [None] * RECENT_FITS, cycle.source.post_filter()
    cdef int64_t need = gpu_need(cycle, info), priority = info.facts.priority
    cdef bint preempts = (<PostFilter?> cycle.post_filter).preemption is not None and info.facts.preemption_policy != "Never"
    cdef size_t place = (demand.fingerprint() ^ <uint32_t> priority ^ <size_t> <void *> rules.mask) % RECENT_FITS
    cdef NodeFits fits = <NodeFits> cycle.recent_fits[place]
    if fits is None or not fits.serves(rules.mask, demand, priority, need, preempts):
        if not is_needed:
            return None
        if fits is None:
            fits = cycle.recent_fits[place] = NodeFits.__new__(NodeFits)
        fits.reset(rules.mask, demand, priority, need, preempts)
    fits.refresh(cycle.rooms, cycle.rooms.at(priority, info.uid))
    return fits


cdef tuple filters_of(CompiledCycle cycle, FixedPlan plan, NodeFits fits, PodInfo info):
    """The steps that close a Pod's infeasible rows, beside the resource pass; None if nominated Pods need ``fits``, which is None."""
    if len(cycle.rooms.nominator):
        return None if fits is None else (fits,)
    cdef int64_t need = gpu_need(cycle, info)
    if not need:
        return plan.filters
    cdef GpuFilter step = GpuFilter.__new__(GpuFilter)
    step.gpus, step.need = cycle.gpus, need
    return plan.filters + (step,)


cdef Scan filtered_scan(CompiledCycle cycle, PodInfo info):
    """The scan, with the Pod's infeasible rows closed; None if it has no fixed plan."""
    cdef RuleSet rules = rule_set(cycle, info)
    cdef FixedPlan plan = None if rules is None else plan_of(cycle, rules, info)
    if plan is None:
        return None
    cdef NodeFits fits = fits_of(cycle, rules, info, True) if len(cycle.rooms.nominator) else None
    cdef tuple filters = filters_of(cycle, plan, fits, info)
    if filters is None or not plan.scan.start(info.facts.demand, info.facts.demand):
        return None
    plan.scan.apply(filters)
    return plan.scan


cdef int64_t copies_on(Rows rows, Py_ssize_t row, Demand demand) noexcept:
    cdef int64_t count = rows.count_max_N[row] - rows.count_N[row]
    cdef Py_ssize_t index, column
    for index in range(demand.size):
        column = demand.columns[index]
        count = min(count, (rows.allocatable_NR[row, column] - rows.used_NR[row, column]) // demand.amounts[index])
    return count


# ---- PostFilter ----------------------------------------------------------------------------------------------------------------


cdef str run_post_filter(CompiledCycle cycle, PodInfo info, NodeFits fits, Wording wording, Failure failure):
    """Set the failure's nomination and victims, and return PostFilter's message; None leaves the Pod to the Python cycle."""
    cdef PostFilter post_filter = cycle.post_filter
    if post_filter.preemption is None:
        return post_filter.message(None)
    if not fits.preempts:
        return post_filter.message("not eligible due to preemptionPolicy=Never.")
    if awaits_victims(cycle, info, fits):
        return post_filter.message("not eligible due to a terminating pod on the nominated node.")
    if not fits.counts[CANDIDATE_BIT]:
        failure.nominated = ""
        return post_filter.message(wording.preemption_message(fits))
    select_victims(cycle.rooms, post_filter, info, fits, failure)
    return "" if failure.victims else None


cdef bint awaits_victims(CompiledCycle cycle, PodInfo info, NodeFits fits) except -1:
    """Whether the Pod's nominated node may still take it, and one of its victims is terminating there."""
    node_name = info.nominated_name()
    cdef Py_ssize_t row = cycle.rooms.nominator.row_of.get(node_name, -1) if node_name else -1
    if row < 0 or fits.verdict_N[row] >> CLOSED_BIT & 1 or fits.verdict_N[row] >> TOO_SMALL_BIT & 1:
        return False
    return (<PostFilter> cycle.post_filter).preemption.awaits_victims(info, row)


cdef int select_victims(Rooms rooms, PostFilter post_filter, PodInfo info, NodeFits fits, Failure failure) except -1:
    cdef Py_ssize_t resolvable_count = fits.resolvable_count(), start = 0
    cdef Py_ssize_t wanted = max(resolvable_count * post_filter.percentage // 100, post_filter.absolute)
    if post_filter.stream is not None and resolvable_count > wanted:
        start = fits.resolvable_row(post_filter.stream.draw_below(resolvable_count))
    cdef Room room = rooms.at(fits.priority, info.uid)
    cdef Evictable evictable = post_filter.evictable
    cdef Reprieve reprieve = Reprieve(rooms, fits.demand, fits.gpu_need)
    cdef Py_ssize_t row = fits.best_candidate(evictable, room, reprieve, start, wanted)
    cdef Lineup lineup = evictable.lineup(evictable.below(fits.priority), row, fits.priority)
    rooms.update(room, row)
    failure.victims = reprieve.victims_in(lineup, &room.room_N2W[row, PREEMPTED_PLANE, 0])
    failure.nominated, failure.violation_count = lineup.node_name, fits.measures_N[row].violations
    return 0
