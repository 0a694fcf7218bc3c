"""The scheduler's compiled fast path: choose a node for a Pod, or build its failure message and select its preemption victims.

Where it cannot decide, the methods return UNDECIDED or None, and ``Placer`` runs the Python cycle. The step that gives up records its
reason, which ``attempt`` returns. The reference of both cycles is ``kubesim.scheduler.runtime.cycle``
(kubesim/scheduler/README.md, "How a node is chosen").
Nothing here changes the cluster; ``outcomes.pyx`` acts on the results.

1. ``choose`` looks up the steps for the Pod's *node rules* (``FixedPlan``), which are its node selector, node affinity and tolerations, and
   for the spread, affinity and images that concern it (``Relations``). The plugins for host ports, volumes and devices add
   theirs. A ``Scan`` runs them on all nodes at once.
2. If no node fits, ``reject`` gets each node's reasons from a ``NodeFits``, a cache that Pods with the same requests share.
3. ``reject`` then builds the message, and selects victims if there is a *candidate*: a node on which preemption would succeed.

Steps see the nodes as they are. With nominated Pods and for preemption, the filters that count other Pods run as ``Limits``.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t

from kubesim._core.kernel.random cimport Stream
from kubesim._core.scheduler.availability cimport PREEMPTED_PLANE, AvailableResources, AvailabilityCache
from kubesim._core.scheduler.failure cimport Failure
from kubesim._core.scheduler.eligibility cimport Eligibility
from kubesim._core.scheduler.fits cimport AMOUNTS_MAX, CANDIDATE_BIT, FIRST_LIMIT_BIT, VERDICT_BITS, NodeFits, filter_reasons
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.kernels cimport has_row, remove_row
from kubesim._core.scheduler.limits cimport Limits
from kubesim._core.scheduler.messages cimport FailureMessages
from kubesim._core.scheduler.placement cimport Demand, Rows
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reading cimport DEVICES, HOST_PORTS, STORAGE
from kubesim._core.scheduler.relations cimport RelationPlanner, Relations
from kubesim._core.scheduler.reprieve cimport EvictablePodsCache, EvictablePods, VictimSelector
from kubesim._core.scheduler.scan cimport NO_ROW, UNDECIDED, Scan, Step
from kubesim._core.scheduler.verdicts cimport Mask

from kubesim._core.api.memo import evict_if_full

cdef enum:
    RULE_SETS_MAX = 1024  # shrinks to 1
    FAILURES_MAX = 256  # for each set of node rules; shrinks to 1
    RECENT_FITS = 127  # the number of buckets in ``CompiledCycle.recent_fits``; shrinks to 1
    PROBED_BUCKETS = 4  # shrinks to 1
    LIMITS_MAX = 64  # each takes up to about 20 bytes per node and limit; shrinks to 1
    PLUGIN_FEATURES = HOST_PORTS | STORAGE | DEVICES  # Python plugins supply the steps for these

# Reasons to give up. The ``CycleSource`` returns these and others in place of what it cannot describe.
HAS_DEVICES = "ResourceClaims"
NAMES_NODE = "names its node"
NO_NODES = "no nodes"
OTHER = "unusual amounts, or a full diagnosis"


@cython.final
cdef class Undecided:
    """The outcome of an attempt that the Python cycle must make."""

    def __init__(self, str reason not None):
        self.reason = reason


@cython.final
cdef class GpuFilter(Step):
    """Rejects the rows whose GPUs cannot provide ``need``, which is in thousandths of a GPU.

    ``gpus.largest_N`` is the largest GPU request that fits on each row.
    """

    cdef GpuColumns gpus
    cdef int64_t need

    cdef int apply(self, Scan scan) except -1:
        self.gpus.sync()
        scan.check_row_count(self.gpus.largest_N.shape[0])
        scan.kernels.keep_at_least(scan.feasible, &self.gpus.largest_N[0], self.need, scan.block_count)
        return 0


@cython.final
cdef class NominatedFilter(Step):
    """Applies ``fits``, which has no limits, and then rejects the rows on which nominated Pods break ``limits``. O(nominated nodes)."""

    cdef NodeFits fits
    cdef Limits limits
    cdef AvailabilityCache availability

    cdef int apply(self, Scan scan) except -1:
        cdef Py_ssize_t row
        self.fits.apply(scan)
        for name in self.availability.nominator.by_node:
            row = self.availability.nominator.row_of.get(name, NO_ROW)
            if 0 <= row < scan.size and has_row(scan.feasible, row):
                if self.limits.reasons(row, None, self.availability.nominated_on(row, self.fits.priority)):
                    remove_row(scan.feasible, row)
        return 0


@cython.final
cdef class FixedPlan:
    """The filter and score steps that all Pods with the same node rules share.

    ``later`` has the steps that run after the filters: node sampling (only if ``samples`` is true), and then the scores.
    """

    cdef readonly Scan scan
    cdef readonly tuple filters, later
    cdef bint samples

    def __init__(self, Scan scan not None, tuple filters not None, tuple later not None, bint samples):
        self.scan, self.filters, self.later, self.samples = scan, filters, later, samples


@cython.final
cdef class PostFilter:
    """The built-in PostFilter plugins of a profile.

    Args:
        before: The messages of the plugins that run before DefaultPreemption, or of all plugins if it is disabled.
        after: The messages of the plugins that run after DefaultPreemption.
        preemption: The ``DefaultPreemption``, or None.
        stream: The random stream that picks the node at which preemption starts its search. With None, it starts at the first node.
    """

    cdef tuple before, after
    cdef object preemption
    cdef Eligibility eligibility
    cdef EvictablePodsCache evictable
    cdef Stream stream
    cdef int64_t percentage, absolute  # upstream's minCandidateNodesPercentage and minCandidateNodesAbsolute

    def __init__(self, tuple before not None, tuple after not None, preemption, Stream stream):
        self.before, self.after, self.preemption, self.stream = before, after, preemption, stream
        if preemption is not None:
            self.evictable, self.percentage, self.absolute = preemption.evictable, preemption.percentage, preemption.absolute
            self.eligibility = preemption.eligibility

    cdef inline str refusal(self, PodInfo info):
        """Return why a Pod may not preempt, or "" if it may."""
        if self.preemption is None:
            return "the profile has no DefaultPreemption"
        return self.eligibility.refusal(info.facts.priority, info.facts.preemption_policy)

    cdef str message(self, str preemption_message):
        return ", ".join(self.before if preemption_message is None else (*self.before, f"preemption: {preemption_message}", *self.after))


@cython.final
cdef class CachedRules:
    """What is cached for one set of node rules, until a node changes. Each field is computed when it is first needed."""

    cdef object rules
    cdef FixedPlan plan           # None if the profile has further plugins
    cdef Mask mask                # the nodes that the rules allow; None if the profile has other filters
    cdef str why_no_plan, why_no_mask  # None until the field was computed and stayed None
    cdef FailureMessages messages
    cdef dict failures            # ``failure_key`` -> the ``Failure`` of a Pod without a nomination for which preemption finds no node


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
        self.source, self.availability, self.table, self.planner = source, availability, availability.table, planner
        self.node_log = self.table.node_log
        self.score_steps = source.score_steps
        self.rule_sets, self.limits_by_rules = {}, {}
        if filters_gpus:
            self.gpus = availability.gpus = self.table.gpus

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
            return Undecided(self.reason)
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
        cdef CachedRules rules = cached_rules(self, info)
        if rules is None:
            return UNDECIDED
        cdef FixedPlan plan = plan_for(self, rules, info)
        if plan is None:
            return UNDECIDED
        own_plan = None
        if info.facts.features & PLUGIN_FEATURES:
            own_plan = unless_reason(self, self.source.own_plan(info))
            if own_plan is None:
                return UNDECIDED
        # Without nominated Pods, a ``NodeFits`` is used only if it is already cached.
        cdef Step step = None
        if len(self.availability.nominator):
            step = nominated_step(self, rules, info)
        elif self.recent_fits is not None:
            step = node_fits_for(self, rules, info, None, must_compute=False)
        if type(step) is NodeFits and not (<NodeFits> step).feasible_count and not plan.samples:  # sampling must run even if no node fits
            return NO_ROW
        cdef Relations relations = self.planner.plan(info)
        cdef tuple filters = filter_steps(self, plan, step, info)
        if filters is None:
            return UNDECIDED
        cdef tuple later = plan.later + relations.scores
        if own_plan is not None:
            filters, later = filters + own_plan.filters, later + own_plan.scores
        if self.score_steps is not None:
            later += self.score_steps(info)
        cdef Py_ssize_t row = plan.scan.choose(info.facts.demand, filters + relations.filters, later)
        if row == UNDECIDED:
            give_up(self, OTHER)
        return row

    cpdef int fits(self, PodInfo info, Py_ssize_t row) except -3:
        """Return whether the Pod fits on one row together with the Pods that are nominated to it, or UNDECIDED."""
        cdef CachedRules rules = rules_without_devices(self, info)
        if rules is None:
            return UNDECIDED
        cdef Demand demand = required_demand(self, rules, info)
        if demand is None:
            return UNDECIDED
        if row < 0 or not rules.mask.allows(row):
            return False
        cdef int64_t need = gpu_need(self, info)
        cdef AvailableResources available = self.availability.for_priority(info.facts.priority, info.uid)
        if filter_reasons(self.availability, available, row, demand, need):
            return False
        cdef tuple limit_rules = limit_rules_of(self, info)
        if not limit_rules:
            return UNDECIDED if limit_rules is None else True
        return not limits_for(self, limit_rules).rejects(row, None, self.availability.nominated_on(row, info.facts.priority))

    def filter_step(self, PodInfo info not None):
        """Return the effect of nominated Pods as one step, valid until the next call; None if the Python cycle must apply it."""
        cdef CachedRules rules = rules_without_devices(self, info)
        return None if rules is None else nominated_step(self, rules, info)

    def verdicts(self, PodInfo info not None):
        """Return ``NodeFits.frozen_verdicts`` for a Pod that ``reject`` has just rejected."""
        return complete_fits(self, cached_rules(self, info), info).frozen_verdicts()

    cdef bint is_filtered_by_other_pods(self, PodInfo info) except -1:
        return len(self.planner.plan(info).filters) > 0

    def topology_mask(self, PodInfo info not None, bint has_spread, dict blockers, list changed_rows not None):
        """Return ``Limits.open_rows`` for a Pod's affinity and spread."""
        cdef Relations relations = self.planner.plan(info)
        cdef tuple spread_rules = relations.spread_rules if has_spread else ()
        cdef Limits limits = limits_for(self, spread_rules + relations.term_rules + relations.repelling_rules)
        return limits.open_rows(info.facts.priority, blockers, changed_rows)

    def feasible(self, PodInfo info not None):
        """Return whether each row in use can take the Pod, as a bool array; None if the Python cycle must say."""
        cdef Scan scan = filtered_scan(self, info)
        return None if scan is None else scan.feasible_mask(len(self.availability.names))

    cdef bint all_copies_fit(self, PodInfo info, int64_t copies) except -1:
        """Return whether ``choose`` is certain to find a node for ``copies`` such Pods, scheduled one after the other."""
        if len(self.availability.nominator) or gpu_need(self, info) or self.is_filtered_by_other_pods(info):
            return False  # ``copies_on`` accounts for none of these
        cdef Scan scan = filtered_scan(self, info)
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
        cdef CachedRules rules = rules_without_devices(self, info)
        if rules is None:
            return None
        cdef NodeFits fits = complete_fits(self, rules, info)
        if fits is None:
            return None
        if fits.feasible_count:
            return give_up(self, OTHER)
        if rules.messages is None:
            rules.messages, rules.failures = self.source.failure_messages(info), {}
        if not rules.messages.node_count:
            return give_up(self, NO_NODES)
        cdef object key = None if fits.counts[CANDIDATE_BIT] or info.nominated_name() else failure_key(fits)
        if key is not None and not fits.preempts:  # the message then says why the Pod may not preempt
            key = (key, (<PostFilter> self.post_filter).refusal(info))
        cdef Failure failure = rules.failures.get(key)
        if failure is not None:
            return failure
        failure = Failure.__new__(Failure)
        failure.plugins = rules.messages.plugins(fits)
        failure.reasons = rules.messages.reasons(fits)
        failure.victims = ()
        failure.lacks_resources = lacks_resources(fits)
        failure.post_filter_message = run_post_filter(self, info, fits, rules.messages, failure)
        if failure.post_filter_message is None:
            return give_up(self, OTHER)
        failure.message = rules.messages.filters_message(fits)
        if failure.post_filter_message:
            failure.message = f"{failure.message} {failure.post_filter_message}"
        if key is not None:
            evict_if_full(rules.failures, FAILURES_MAX)
            rules.failures[key] = failure
        return failure


cdef inline object give_up(CompiledCycle cycle, str reason):
    """Record why the Python cycle is needed, and return None."""
    cycle.reason = reason


cdef inline object unless_reason(CompiledCycle cycle, answer):
    """Return an answer of the ``CycleSource``, or give up if it is a reason."""
    return give_up(cycle, answer) if type(answer) is str else answer


# ---- what is cached for node rules and for requests ----------------------------------------------------------------------------


cdef CachedRules cached_rules(CompiledCycle cycle, PodInfo info):
    """Return the cache entry for a Pod's node rules, or None if the Pod has a node name."""
    if info.node_name:
        return give_up(cycle, NAMES_NODE)
    if info.facts.demand is None:
        cycle.table.demand(info.facts)  # computes and stores ``info.facts.demand``
    cdef Py_ssize_t capacity = cycle.availability.rows.count_N.shape[0]
    cdef bint nodes_changed = cycle.nodes_version != cycle.node_log.end or cycle.capacity != capacity
    if nodes_changed or len(cycle.rule_sets) > RULE_SETS_MAX:
        cycle.nodes_version, cycle.capacity = cycle.node_log.end, capacity
        cycle.rule_sets.clear()
    elif cycle.last_rules is not None and (<CachedRules> cycle.last_rules).rules is info.facts.node_rules:
        return <CachedRules> cycle.last_rules
    key = <size_t> <void *> info.facts.node_rules  # the object's address; the entry keeps it alive
    cdef CachedRules rules = cycle.rule_sets.get(key)
    if rules is None:
        rules = cycle.rule_sets[key] = CachedRules.__new__(CachedRules)
        rules.rules = info.facts.node_rules
    cycle.last_rules = rules
    return rules


cdef inline CachedRules rules_without_devices(CompiledCycle cycle, PodInfo info):
    """Like ``cached_rules``, for the work that no limit can do for devices."""
    return give_up(cycle, HAS_DEVICES) if info.facts.features & DEVICES else cached_rules(cycle, info)


cdef FixedPlan plan_for(CompiledCycle cycle, CachedRules rules, PodInfo info):
    """Return the steps of a Pod's node rules, or None if the profile needs further plugins for it."""
    if rules.plan is None:
        rules.plan = unless_reason(cycle, rules.why_no_plan or cycle.source.fixed_plan(info))
        rules.why_no_plan = cycle.reason if rules.plan is None else None
    return rules.plan


cdef tuple limit_rules_of(CompiledCycle cycle, PodInfo info):
    """Return the rules of a Pod's limits in the order of the filters, or None if limits cannot express these."""
    cdef tuple rules = cycle.planner.plan(info).limit_rules()
    if not rules and not info.facts.features & (HOST_PORTS | STORAGE):
        return rules
    cdef tuple earlier_rules = unless_reason(cycle, cycle.source.limits.rules(info))
    return None if earlier_rules is None else earlier_rules + rules


cdef Limits limits_for(CompiledCycle cycle, tuple rules):
    """Return the up-to-date ``Limits`` of some rules."""
    key = (cycle.planner.index.generation, rules)
    cdef Limits limits = cycle.limits_by_rules.get(key)
    if limits is None:
        evict_if_full(cycle.limits_by_rules, LIMITS_MAX)
        limits = cycle.limits_by_rules[key] = Limits(cycle.table, rules, cycle.source.limits.changes)
    limits.sync()
    return limits


cdef inline bint lacks_resources(NodeFits fits) noexcept:
    """Return whether the requests alone fit on no node, not even after preemption."""
    return not (fits.feasible_count or fits.counts[CANDIDATE_BIT] or fits.gpu_need) and fits.limits is None


cdef NodeFits complete_fits(CompiledCycle cycle, CachedRules rules, PodInfo info):
    """Return the verdicts of all of a Pod's filters, or None. Its limits are left out if no node gets as far as those."""
    cdef NodeFits fits = node_fits_for(cycle, rules, info, None, must_compute=True)
    if fits is None or (lacks_resources(fits) and not info.facts.features & PLUGIN_FEATURES):
        return fits
    cdef tuple limit_rules = limit_rules_of(cycle, info)
    if not limit_rules:
        return None if limit_rules is None else fits
    return node_fits_for(cycle, rules, info, limits_for(cycle, limit_rules), must_compute=True)


cdef Step nominated_step(CompiledCycle cycle, CachedRules rules, PodInfo info):
    """Return a filter for the node rules and for all that nominated Pods change, or None."""
    cdef NodeFits fits = node_fits_for(cycle, rules, info, None, must_compute=True)
    if fits is None or not fits.feasible_count:
        return fits
    cdef tuple limit_rules = limit_rules_of(cycle, info)
    if not limit_rules:
        return None if limit_rules is None else fits
    cdef Limits limits = limits_for(cycle, limit_rules)
    if limits.is_local:
        return node_fits_for(cycle, rules, info, limits, must_compute=True)
    # Each placed Pod may change these limits on all rows, so cached verdicts would not last.
    cdef NominatedFilter step = NominatedFilter.__new__(NominatedFilter)
    step.fits, step.limits, step.availability = fits, limits, cycle.availability
    return step


cdef inline int64_t gpu_need(CompiledCycle cycle, PodInfo info) except -1:
    return 0 if cycle.gpus is None else cycle.gpus.need(info)


cdef Demand required_demand(CompiledCycle cycle, CachedRules rules, PodInfo info):
    """Return the requests that must fit on a node, or None if these requests and ``rules.mask`` do not suffice to filter the nodes."""
    if rules.mask is None:
        rules.mask = unless_reason(cycle, rules.why_no_mask or cycle.source.mask(info))
        if rules.mask is None:
            rules.why_no_mask = cycle.reason
            return None
    # ``source.fitted`` returns the requests without the resources that NodeResourcesFit is configured to ignore.
    # It is skipped if the rules have a ``FixedPlan``, whose scan also filters by all of the Pod's requests.
    cdef Demand demand = info.facts.demand if rules.plan is not None else cycle.source.fitted(info)
    cdef Py_ssize_t index
    for index in range(demand.size):
        if demand.amounts[index] < 0:
            return give_up(cycle, OTHER)
    if demand.size > AMOUNTS_MAX:  # a ``NodeFits`` has only this many bits for insufficient resources
        return give_up(cycle, OTHER)
    return demand


cdef NodeFits node_fits_for(CompiledCycle cycle, CachedRules rules, PodInfo info, Limits limits, bint must_compute):
    """Return the up-to-date filter results of a Pod on all nodes, or None if ``required_demand`` is.

    Unless ``must_compute`` is true, also return None if no results are cached for the Pod's request.
    """
    cdef Demand demand = required_demand(cycle, rules, info)
    if demand is None:
        return None
    if cycle.recent_fits is None:
        cycle.post_filter = cycle.source.post_filter()
        cycle.recent_fits = [None] * (RECENT_FITS + PROBED_BUCKETS)
    cdef int64_t need = gpu_need(cycle, info)
    cdef int64_t priority = info.facts.priority
    cdef bint preempts = not (<PostFilter?> cycle.post_filter).refusal(info)
    # Hash the requests, the priority and two addresses. An entry is in one of the next buckets: with only one, two requests
    # that collide would evict each other, and each attempt would evaluate all nodes.
    cdef size_t first = (demand.fingerprint() ^ <uint32_t> priority ^ <size_t> <void *> rules.mask ^ <size_t> <void *> limits) % RECENT_FITS
    cdef size_t bucket
    cdef NodeFits fits, oldest = None
    for bucket in range(first, first + PROBED_BUCKETS):
        fits = <NodeFits> cycle.recent_fits[bucket]
        if fits is None:  # no bucket is ever emptied, so the later ones cannot have the request
            if not must_compute:
                return None
            fits = cycle.recent_fits[bucket] = NodeFits.__new__(NodeFits)
            fits.reset(rules.mask, demand, priority, need, preempts, limits)
        if fits.matches(rules.mask, demand, priority, need, preempts, limits):
            break
        if oldest is None or fits.evaluated_at < oldest.evaluated_at:
            oldest = fits
    else:
        if not must_compute:
            return None
        fits = oldest
        fits.reset(rules.mask, demand, priority, need, preempts, limits)
    fits.refresh(cycle.availability, cycle.availability.for_priority(priority, info.uid))
    return fits


cdef bytes failure_key(NodeFits fits):
    """Return all that the messages of a failure depend on, apart from the node rules and the Pod's nomination."""
    cdef uint32_t words[1 + AMOUNTS_MAX + VERDICT_BITS]
    cdef Py_ssize_t index, count = 1 + fits.demand.size
    words[0] = fits.demand.size << 3 | (fits.limits is not None) << 2 | (fits.gpu_need != 0) << 1 | (fits.preempts != 0)
    for index in range(fits.demand.size):
        words[1 + index] = fits.demand.columns[index]
    for index in range(FIRST_LIMIT_BIT if fits.limits is None else VERDICT_BITS):
        if fits.counts[index]:
            words[count] = fits.counts[index] * VERDICT_BITS + index
            count += 1
    return (<char *> words)[: count * sizeof(uint32_t)]


cdef tuple filter_steps(CompiledCycle cycle, FixedPlan plan, Step for_nominated, PodInfo info):
    """Return the filters that a ``Scan`` must apply after its resource filter; None if nominated Pods exist and have no step."""
    if len(cycle.availability.nominator):
        return None if for_nominated is None else (for_nominated,)
    cdef int64_t need = gpu_need(cycle, info)
    if not need:
        return plan.filters
    cdef GpuFilter step = GpuFilter.__new__(GpuFilter)
    step.gpus, step.need = cycle.gpus, need
    return plan.filters + (step,)


cdef Scan filtered_scan(CompiledCycle cycle, PodInfo info):
    """Run all filters for a Pod, and return the ``Scan``, with its set of ``feasible`` rows; None if the Python cycle must."""
    cdef CachedRules rules = cached_rules(cycle, info)
    if rules is None or info.facts.features & PLUGIN_FEATURES:
        return None
    cdef FixedPlan plan = plan_for(cycle, rules, info)
    if plan is None:
        return None
    cdef Step step = nominated_step(cycle, rules, info) if len(cycle.availability.nominator) else None
    cdef tuple filters = filter_steps(cycle, plan, step, info)
    cdef Relations relations = cycle.planner.plan(info)
    # ``start`` takes the requests to score and the requests that must fit, which are the same here.
    if filters is None or not plan.scan.start(info.facts.demand, info.facts.demand):
        return None
    plan.scan.apply(filters + relations.filters)
    return plan.scan


cdef int64_t copies_on(Rows rows, Py_ssize_t row, Demand demand) noexcept:
    """Return how many Pods with this demand fit on a row."""
    cdef int64_t count = rows.count_max_N[row] - rows.count_N[row]
    cdef Py_ssize_t index, column
    for index in range(demand.size):
        column = demand.columns[index]
        count = min(count, (rows.allocatable_NR[row, column] - rows.used_NR[row, column]) // demand.amounts[index])
    return count


# ---- PostFilter ----------------------------------------------------------------------------------------------------------------


cdef str run_post_filter(CompiledCycle cycle, PodInfo info, NodeFits fits, FailureMessages messages, Failure failure):
    """Set the failure's nomination and victims, and return PostFilter's message; None if the Python cycle must handle the Pod."""
    cdef PostFilter post_filter = cycle.post_filter
    if post_filter.preemption is None:
        if not post_filter.before:  # as upstream, a profile without PostFilter plugins clears the nomination
            failure.nominated = ""
        return post_filter.message(None)
    if not fits.preempts:
        return post_filter.message(post_filter.refusal(info))
    if awaits_victims(cycle, info, fits):
        return post_filter.message("not eligible due to a terminating pod on the nominated node.")
    if not fits.counts[CANDIDATE_BIT]:
        failure.nominated = ""  # clears the Pod's nomination
        return post_filter.message(messages.preemption_message(fits))
    select_victims(cycle.availability, post_filter, info, fits, failure)
    return "" if failure.victims else None


cdef bint awaits_victims(CompiledCycle cycle, PodInfo info, NodeFits fits) except -1:
    """Return whether the Pod could still fit on its nominated node, and one of its victims is terminating there."""
    node_name = info.nominated_name()
    cdef Py_ssize_t row = cycle.availability.nominator.row_of.get(node_name, NO_ROW) if node_name else NO_ROW
    if row < 0 or not fits.is_resolvable(row):
        return False
    return (<PostFilter> cycle.post_filter).preemption.awaits_victims(info, row)


cdef int select_victims(AvailabilityCache availability, PostFilter post_filter, PodInfo info, NodeFits fits, Failure failure) except -1:
    """Choose the best node for preemption, and store it and its victims in ``failure``. There must be a candidate node."""
    # As upstream does, examine only ``wanted`` candidates, starting at a random one of the nodes on which preemption might help.
    cdef Py_ssize_t resolvable_count = fits.resolvable_count()
    cdef Py_ssize_t start = 0
    cdef Py_ssize_t wanted = max(resolvable_count * post_filter.percentage // 100, post_filter.absolute)
    if post_filter.stream is not None and resolvable_count > wanted:
        start = post_filter.stream.draw_below(resolvable_count)
        if resolvable_count < len(availability.pods):  # otherwise that number is the row
            start = fits.resolvable_row(start)
    cdef AvailableResources available = availability.for_priority(fits.priority, info.uid)
    cdef EvictablePodsCache evictable = post_filter.evictable
    cdef VictimSelector selector = VictimSelector(availability, fits.demand, fits.gpu_need)
    selector.limits = fits.limits
    cdef Py_ssize_t row = fits.best_candidate(evictable, available, selector, start, wanted)
    # The search kept only statistics about each node's victims, so select the victims on the best node again.
    cdef EvictablePods node_pods = evictable.pods_on(evictable.for_priority(fits.priority), row, fits.priority)
    availability.update(available, row)
    # ``amounts_N2W`` has two vectors of resources per row: what is free now, and (PREEMPTED_PLANE) what is free once all Pods of lower
    # priority are gone.
    failure.victims = selector.victims_in(node_pods, &available.amounts_N2W[row, PREEMPTED_PLANE, 0])
    failure.nominated = node_pods.node_name
    failure.violation_count = fits.victim_stats_N[row].violations
    return 0
