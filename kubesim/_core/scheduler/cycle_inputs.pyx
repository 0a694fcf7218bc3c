"""Look up and cache what the compiled scheduling cycle (cycle.pyx) needs for a Pod. There are three caches:

1. ``rule_sets`` has the steps and the allowed nodes for each set of *node rules*: a node selector, node affinity and tolerations.
2. ``limits_by_rules`` has the ``Limits`` of the filters that count other Pods.
3. ``recent_fits`` has the verdict of each node for a request (``NodeFits``), which Pods with the same requests share.

A method that cannot describe a Pod *gives up*: it records the reason, and returns None. The Python cycle then takes that Pod.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t

from kubesim._core.scheduler.availability cimport AvailabilityCache
from kubesim._core.scheduler.fits cimport AMOUNTS_MAX, NodeFits
from kubesim._core.scheduler.limits cimport Limits
from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reading cimport DEVICES, HOST_PORTS, STORAGE
from kubesim._core.scheduler.relations cimport RelationPlanner
from kubesim._core.scheduler.scan cimport Scan

from kubesim._core.api.memo import evict_if_full

cdef enum:
    RULE_SETS_MAX = 1024  # shrinks to 1
    RECENT_FITS = 127  # the number of hash values for ``CycleInputs.recent_fits``; shrinks to 1
    PROBED_BUCKETS = 4  # how many consecutive buckets a lookup tries; shrinks to 1
    LIMITS_MAX = 64  # each takes up to about 20 bytes per node and limit; shrinks to 1

# Reasons to give up. The ``CycleSource`` also returns such a string, in place of a result that it cannot give.
HAS_DEVICES = "ResourceClaims"
NAMES_NODE = "names its node"
NO_NODES = "no nodes"
OTHER = "unusual amounts, or a full diagnosis"


@cython.final
cdef class FixedPlan:
    """The filter and score steps that all Pods with the same node rules share.

    ``later`` has the steps that run after the filters: node sampling (only if ``samples`` is true), and then the scores.
    """

    def __init__(self, Scan scan not None, tuple filters not None, tuple later not None, bint samples):
        self.scan = scan
        self.filters = filters
        self.later = later
        self.samples = samples


@cython.final
cdef class CachedRules:
    """What is cached for one set of node rules, until a node changes. Each field is computed when it is first needed."""


@cython.final
cdef class CycleInputs:
    """The caches of one ``CompiledCycle``, which documents the arguments."""

    def __init__(self, source, AvailabilityCache availability not None, RelationPlanner planner not None, bint filters_gpus):
        self.source = source
        self.availability = availability
        self.planner = planner
        self.table = availability.table
        self.node_log = self.table.node_log
        self.rule_sets = {}
        self.limits_by_rules = {}
        if filters_gpus:
            self.gpus = availability.gpus = self.table.gpus

    cdef CachedRules rules_of(self, PodInfo info):
        """Return the cache entry for a Pod's node rules, or None if the Pod has a node name."""
        if info.node_name:
            return self.give_up(NAMES_NODE)
        if info.facts.demand is None:
            self.table.demand(info.facts)  # computes and stores ``info.facts.demand``
        cdef Py_ssize_t capacity = self.availability.rows.count_N.shape[0]
        cdef bint nodes_changed = self.nodes_version != self.node_log.end or self.capacity != capacity
        if nodes_changed or len(self.rule_sets) > RULE_SETS_MAX:
            self.nodes_version = self.node_log.end
            self.capacity = capacity
            self.rule_sets.clear()
        elif self.last_rules is not None and self.last_rules.rules is info.facts.node_rules:
            return self.last_rules
        key = <size_t> <void *> info.facts.node_rules  # the object's address; the entry keeps it alive
        cdef CachedRules rules = self.rule_sets.get(key)
        if rules is None:
            rules = self.rule_sets[key] = CachedRules.__new__(CachedRules)
            rules.rules = info.facts.node_rules
        self.last_rules = rules
        return rules

    cdef CachedRules rules_without_devices(self, PodInfo info):
        """Like ``rules_of``, but give up on a Pod with ResourceClaims, since no ``Limit`` describes devices."""
        return self.give_up(HAS_DEVICES) if info.facts.features & DEVICES else self.rules_of(info)

    cdef FixedPlan plan_for(self, CachedRules rules, PodInfo info):
        """Return the steps of a Pod's node rules, or None if the profile needs further plugins for it."""
        if rules.plan is None:
            plan_or_reason = rules.why_no_plan or self.source.fixed_plan(info)
            rules.plan = self.unless_reason(plan_or_reason)
            rules.why_no_plan = self.reason if rules.plan is None else None
        return rules.plan

    cdef Demand required_demand(self, CachedRules rules, PodInfo info):
        """Return the requests that must fit on a node, or None if these requests and ``rules.mask`` do not suffice to filter the nodes."""
        if rules.mask is None:
            mask_or_reason = rules.why_no_mask or self.source.mask(info)
            rules.mask = self.unless_reason(mask_or_reason)
            if rules.mask is None:
                rules.why_no_mask = self.reason
                return None
        # ``source.fitted`` returns the requests without the resources that NodeResourcesFit is configured to ignore.
        # It is skipped if the rules have a ``FixedPlan``, whose scan also filters by all of the Pod's requests.
        cdef Demand demand = info.facts.demand if rules.plan is not None else self.source.fitted(info)
        cdef Py_ssize_t index
        for index in range(demand.size):
            if demand.amounts[index] < 0:
                return self.give_up(OTHER)
        if demand.size > AMOUNTS_MAX:  # a ``NodeFits`` has only this many bits for insufficient resources
            return self.give_up(OTHER)
        return demand

    cdef tuple limit_rules_of(self, PodInfo info):
        """Return the rules of a Pod's limits in the order of the filters, or None if limits cannot express these."""
        cdef tuple rules = self.planner.plan(info).limit_rules()
        if not rules and not info.facts.features & (HOST_PORTS | STORAGE):
            return rules
        cdef tuple port_and_volume_rules = self.unless_reason(self.source.limits.rules(info))
        return None if port_and_volume_rules is None else port_and_volume_rules + rules

    cdef Limits limits_for(self, tuple rules):
        """Return the up-to-date ``Limits`` of some rules."""
        key = (self.planner.index.generation, rules)
        cdef Limits limits = self.limits_by_rules.get(key)
        if limits is None:
            evict_if_full(self.limits_by_rules, LIMITS_MAX)
            limits = self.limits_by_rules[key] = Limits(self.table, rules, self.source.limits.changes)
        limits.sync()
        return limits

    cdef NodeFits node_fits_for(self, CachedRules rules, PodInfo info, Limits limits, bint must_compute):
        """Return the up-to-date filter results of a Pod on all nodes, or None if ``required_demand`` gives up.

        Unless ``must_compute`` is true, also return None if no results are cached for the Pod's request.
        """
        cdef Demand demand = self.required_demand(rules, info)
        if demand is None:
            return None
        if self.recent_fits is None:
            self.post_filter = self.source.post_filter()
            self.recent_fits = [None] * (RECENT_FITS + PROBED_BUCKETS)
        cdef int64_t need = self.gpu_need(info)
        cdef int64_t priority = info.facts.priority
        cdef bint preempts = not self.post_filter.refusal(info)
        # Probe several buckets, from ``first`` on. With only one, two requests that collide would evict each other, and each attempt would
        # evaluate all nodes.
        cdef size_t addresses = <size_t> <void *> rules.mask ^ <size_t> <void *> limits
        cdef size_t first = (demand.fingerprint() ^ <uint32_t> priority ^ addresses) % RECENT_FITS
        cdef size_t bucket
        cdef NodeFits fits, oldest = None
        for bucket in range(first, first + PROBED_BUCKETS):
            fits = <NodeFits> self.recent_fits[bucket]
            if fits is None:  # no bucket is ever emptied, so the later ones cannot have the request
                if not must_compute:
                    return None
                fits = self.recent_fits[bucket] = NodeFits.__new__(NodeFits)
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
        fits.refresh(self.availability, self.availability.for_priority(priority, info.uid))
        return fits
