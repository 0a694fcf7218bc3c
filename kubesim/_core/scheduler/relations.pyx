"""Plan how a Pod relates to other Pods and to images: the steps of PodTopologySpread, InterPodAffinity and ImageLocality.

A Pod pays only for what concerns it. One without such rules of its own gets no steps unless a term, a Service or an owner selects it, or a
node has one of its images. The steps refer to live counts, so the Pods of a template share a plan while Pods come and go.

The reference implementations are the numpy plugins, with which ``Placer.check`` compares the steps' results.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.counts cimport Counts, Topology
from kubesim._core.scheduler.pod_counts cimport KIND, NAMESPACE_REQUIREMENTS, NAMESPACES, REQUIREMENTS, TOPOLOGY_KEY, WEIGHT
from kubesim._core.scheduler.pods cimport PodInfo
from kubesim._core.scheduler.reading cimport POD_TERMS, SPREAD

from kubesim._core.scheduler.limits import AffinityLimit, AntiAffinityLimit, SpreadLimit
from kubesim._core.scheduler.steps import AffinityFilter, AffinityScore, AntiAffinityFilter, SpreadFilter, SpreadScore
from kubesim._core.api.memo import evict_if_full

cdef enum:
    PLANS_MAX = 16384  # shrinks to 1
    TOPOLOGIES_MAX = 256  # each takes about 20 bytes per node; shrinks to 1

cdef str HOSTNAME = "kubernetes.io/hostname", HARD = "DoNotSchedule", SOFT = "ScheduleAnyway"
cdef str REQUIRED_AFFINITY = "required affinity", REQUIRED_ANTI_AFFINITY = "required anti-affinity"  # values of ``AffinityTerm.kind``
cdef dict NO_LABELS = {}


@cython.final
@cython.no_gc
cdef class Relations:
    """The steps of one Pod. ``relations.pxd`` describes the fields."""

    def __cinit__(self):
        self.filters = self.scores = ()
        self.spread_rules = self.term_rules = self.repelling_rules = ()

    cdef tuple limit_rules(self):
        """Return the rules that apply now. As upstream, the anti-affinity of a nominated Pod counts only if the filter runs anyway."""
        if self.term_rules or is_repelled(self):
            return self.spread_rules + self.term_rules + self.repelling_rules
        return self.spread_rules


cdef Relations UNRELATED = Relations()


cdef bint is_repelled(Relations relations) except -1:
    """Return whether a Pod in some domain has required anti-affinity against this Pod."""
    cdef Counts counts
    cdef Topology topology
    cdef Py_ssize_t index
    for _, counts, topology in relations.repelling_rules:
        for index in range(counts.size):
            if topology.counted_N[counts.entries[index].row]:
                return True
    return False


@cython.final
cdef class RelationPlanner:
    """Makes and caches the plans of one profile."""

    def __init__(self, source):
        self.source, self.table, self.rows, self.objects = source, source.table, source.table.rows, source.objects
        self.index, self.node_log, self.services = self.table.index_of_pods, self.table.node_log, source.service_selectors
        self.filters_spread, self.filters_affinity = source.filters_spread, source.filters_affinity
        self.spread_weight, self.affinity_weight, self.image_weight = source.spread_weight, source.affinity_weight, source.image_weight
        self.default_constraints, self.defaults_need_all_keys = source.default_constraints, source.defaults_need_all_keys
        self.hard_affinity_weight, self.ignores_existing_preferences = source.hard_affinity_weight, source.ignores_existing_preferences
        self.plans, self.topologies = {}, {}

    cpdef Relations plan(self, PodInfo info):
        """Return a Pod's steps, which are valid for one scheduling cycle or for one run of identical Pods."""
        self.index.sweep()
        if info._obj is None and not self.index.counts_by_term and is_unrelated(self, info, NO_LABELS, None):
            return UNRELATED  # a Pod of a trace has no owner, and its labels matter only to the terms of other Pods
        metadata = (info.template if info._obj is None else info)._obj["metadata"]
        labels, owners = metadata.get("labels") or NO_LABELS, metadata.get("ownerReferences")
        if is_unrelated(self, info, labels, owners):
            return UNRELATED
        cdef int64_t version = current_version(self)
        cdef Relations relations = self.plans.get(info.facts)
        if relations is None or relations.version != version or not is_valid_for(self, relations, info.namespace, labels, owners):
            relations = Relations.__new__(Relations)
            relations.namespace, relations.labels, relations.owners, relations.version = info.namespace, labels, owners, version
            add_steps(self, relations, info)
            if len(self.plans) >= PLANS_MAX:
                evict_if_full(self.plans, PLANS_MAX)
            self.plans[info.facts] = relations
        return relations


# ---- what concerns a Pod, and when its plan is stale ---------------------------------------------------------------------------


cdef bint is_unrelated(RelationPlanner planner, PodInfo info, labels, owners) except -1:
    """Return whether a Pod certainly needs no step. This is quicker than a look-up of its plan, and stores nothing."""
    if info.facts.features & (SPREAD | POD_TERMS) or (planner.image_weight and planner.rows.has_images):
        return False
    if planner.default_constraints and (owners or planner.services):
        return False
    return not planner.index.counts_by_term or not planner.index.term_counts_by_selector.candidates(info.namespace, labels)


cdef int64_t current_version(RelationPlanner planner) except -1:
    """Return a number that changes with the nodes, their images, the objects that select Pods, and the set of live counts."""
    cdef int64_t array_epoch = planner.table.array_epoch
    cdef int64_t nodes_version = planner.node_log.end + array_epoch  # all terms of these sums only grow
    if nodes_version != planner.nodes_version or len(planner.topologies) > TOPOLOGIES_MAX:
        planner.nodes_version = nodes_version
        planner.topologies.clear()
        planner.plans.clear()  # they would keep the topologies alive
    return <int64_t> planner.table.node_epoch + <int64_t> planner.objects.signature_version + planner.index.generation


cdef bint is_valid_for(RelationPlanner planner, Relations relations, namespace, labels, owners) except -1:
    """Return whether a plan of the same spec and version serves a Pod with this metadata, and no new term selects that Pod."""
    if namespace != relations.namespace or not is_equal(labels, relations.labels) or not is_equal(owners, relations.owners):
        return False
    if relations.term_epoch != planner.index.term_epoch:
        if candidate_count(planner, relations) != relations.term_count:
            return False
        relations.term_epoch = planner.index.term_epoch
    return True


cdef inline bint is_equal(one, other) except -1:
    return one is other or one == other


cdef inline Py_ssize_t candidate_count(RelationPlanner planner, Relations relations) except -1:
    """Return how many known terms may select the Pod."""
    return len(planner.index.term_counts_by_selector.candidates(relations.namespace, relations.labels))


cdef int add_steps(RelationPlanner planner, Relations relations, PodInfo info) except -1:
    if planner.filters_spread or planner.spread_weight:
        add_spread(planner, relations, info)
    add_affinity(planner, relations, info)
    if planner.image_weight and planner.rows.has_images:
        relations.scores += planner.source.image_steps(info)
    return 0


# ---- PodTopologySpread ---------------------------------------------------------------------------------------------------------


cdef int add_spread(RelationPlanner planner, Relations relations, PodInfo info) except -1:
    """Add the steps of the Pod's own constraints, or else those of the default constraints if a Service or an owner selects it."""
    cdef bint is_default = not info.facts.features & SPREAD
    default_requirements = None
    if is_default:
        if not planner.default_constraints or not (relations.owners or planner.services):
            return 0
        default_requirements = planner.source.default_requirements(info)
        if not default_requirements:
            return 0
    constraints = planner.default_constraints if is_default else info.facts.spec["topologySpreadConstraints"]
    cdef bint needs_all_keys = not is_default or planner.defaults_need_all_keys
    cdef list hard = [each for each in constraints if each["whenUnsatisfiable"] == HARD]
    cdef list soft = [each for each in constraints if each["whenUnsatisfiable"] == SOFT]
    if hard and planner.filters_spread:
        add_spread_filters(planner, relations, info, hard, default_requirements)
    if soft and planner.spread_weight:
        add_spread_score(planner, relations, info, soft, default_requirements, needs_all_keys)
    return 0


cdef int add_spread_filters(RelationPlanner planner, Relations relations, PodInfo info, list hard, default_requirements) except -1:
    cdef tuple keys = tuple([each["topologyKey"] for each in hard])
    cdef int64_t slack
    for constraint in hard:
        requirements = default_requirements or requirements_of(planner, constraint, relations.labels)
        slack = constraint["maxSkew"] - bool(planner.index.selector_of(requirements).matches(relations.labels))
        topology = spread_topology(planner, info, constraint, keys)
        counts = spread_counts(planner, relations.namespace, requirements)
        domain_count_min = constraint.get("minDomains") or 1
        relations.filters += (SpreadFilter(counts, topology, slack, domain_count_min),)
        selector = (planner.source.namespace_set(relations.namespace), requirements)
        relations.spread_rules += ((SpreadLimit, counts, topology, slack, domain_count_min, selector),)
    return 0


cdef int add_spread_score(
    RelationPlanner planner, Relations relations, PodInfo info, list soft, default_requirements, bint needs_all_keys
) except -1:
    cdef tuple keys = tuple([each["topologyKey"] for each in soft]) if needs_all_keys else ()
    cdef list terms = []
    for constraint in soft:
        if constraint["topologyKey"] == HOSTNAME:
            topology = cached_topology(planner, (), planner.source.hostname_topology, ())
        else:
            topology = spread_topology(planner, info, constraint, keys)
        if topology is not None:
            requirements = default_requirements or requirements_of(planner, constraint, relations.labels)
            terms.append((spread_counts(planner, relations.namespace, requirements), topology, constraint["maxSkew"] - 1))
    relations.scores += (SpreadScore(planner.spread_weight, terms, needs_all_keys),)
    return 0


cdef object requirements_of(RelationPlanner planner, constraint, labels):
    """Return the requirements of a constraint's selector, with its ``matchLabelKeys``; None if it selects no Pod."""
    if constraint.get("matchLabelKeys"):
        return planner.source.constraint_requirements(constraint, labels)
    return planner.source.selector_from_object(constraint.get("labelSelector")).requirements


cdef Counts spread_counts(RelationPlanner planner, namespace, requirements):
    """Return the counts of the Pods that a constraint selects. Before 1.38, an empty selector counts none."""
    if not requirements and (requirements is None or not planner.source.objects.empty_selectors_select_all):
        return Counts()
    selector = (planner.source.namespace_set(namespace), requirements)
    return planner.index.counter(((selector,), False))


cdef Topology spread_topology(RelationPlanner planner, PodInfo info, constraint, tuple keys):
    """Return the domains of a constraint, which count only nodes with all ``keys``. None for a default key that no node ever had."""
    key, rules = constraint["topologyKey"], info.facts.node_rules
    honors_affinity = (constraint.get("nodeAffinityPolicy") or "Honor") == "Honor"
    honors_taints = constraint.get("nodeTaintsPolicy") == "Honor"
    cache_key = (key, keys, honors_affinity and rules.required, honors_taints and rules.tolerations)
    return cached_topology(planner, cache_key, planner.source.spread_topology, (key, keys, honors_affinity, honors_taints, info))


cdef Topology cached_topology(RelationPlanner planner, cache_key, build, tuple arguments):
    topology = planner.topologies.get(cache_key)
    if topology is None:
        topology = planner.topologies[cache_key] = build(*arguments)
    return topology


# ---- InterPodAffinity ----------------------------------------------------------------------------------------------------------


cdef int add_affinity(RelationPlanner planner, Relations relations, PodInfo info) except -1:
    """Add the steps of the Pod's own terms, and of the terms of other Pods that select it."""
    cdef list required = [], scored = []
    own_terms = info.facts.terms(info.namespace) if info.facts.has_pod_terms else ()
    for term in own_terms:
        planner.index.counts_of_term(term)  # registered now, so that the plan stays valid once this Pod is on a node
        if term[KIND] == REQUIRED_AFFINITY:
            required.append(term)
        elif term[KIND] != REQUIRED_ANTI_AFFINITY:
            if planner.affinity_weight:
                scored.append((selected_by(planner, [term]), topology_of(planner, term), term[WEIGHT]))
        elif planner.filters_affinity:
            counts, topology = selected_by(planner, [term]), topology_of(planner, term)
            relations.filters += (AntiAffinityFilter(counts, topology),)
            relations.term_rules += ((AntiAffinityLimit, counts, topology),)
    if required and planner.filters_affinity:
        add_required_affinity(planner, relations, required)
    add_existing_terms(planner, relations, scored)
    if scored:
        relations.scores += (AffinityScore(planner.affinity_weight, scored),)
    return 0


cdef int add_required_affinity(RelationPlanner planner, Relations relations, list terms) except -1:
    topologies = [topology_of(planner, term) for term in terms]
    matches_itself = all([planner.index.selects(pod_selector(planner, term), relations.namespace, relations.labels) for term in terms])
    counts = selected_by(planner, terms)
    relations.filters += (AffinityFilter(counts, topologies, matches_itself),)
    relations.term_rules = ((AffinityLimit, counts, tuple(topologies), matches_itself), *relations.term_rules)  # its reason comes first
    return 0


cdef int add_existing_terms(RelationPlanner planner, Relations relations, list scored) except -1:
    """Add the filters of other Pods' terms, and append their (counts, topology, weight) to the Pod's own in ``scored``."""
    cdef bint scores = planner.affinity_weight and (len(scored) or not planner.ignores_existing_preferences)
    relations.term_count, relations.term_epoch = candidate_count(planner, relations), planner.index.term_epoch
    if not relations.term_count:
        return 0
    namespace_labels = planner.objects.namespace_labels(relations.namespace)
    for counts in planner.index.terms_selecting(relations.namespace, relations.labels, namespace_labels):
        term = counts.term
        if term[KIND] == REQUIRED_ANTI_AFFINITY:
            if planner.filters_affinity:
                topology = topology_of(planner, term)
                relations.filters += (AntiAffinityFilter(counts, topology),)
                relations.repelling_rules += ((AntiAffinityLimit, counts, topology),)
        elif scores and (term[KIND] != REQUIRED_AFFINITY or planner.hard_affinity_weight > 0):
            weight = planner.hard_affinity_weight if term[KIND] == REQUIRED_AFFINITY else term[WEIGHT]
            scored.append((counts, topology_of(planner, term), weight))
    return 0


cdef Counts selected_by(RelationPlanner planner, list terms):
    """Return the counts of the Pods that all of these terms select."""
    return planner.index.counter((tuple([pod_selector(planner, term) for term in terms]), True))


cdef object pod_selector(RelationPlanner planner, term):
    if term[NAMESPACE_REQUIREMENTS] is None:
        return term[NAMESPACES], term[REQUIREMENTS]
    return planner.source.expanded_selector(term)


cdef Topology topology_of(RelationPlanner planner, term):
    return cached_topology(planner, term[TOPOLOGY_KEY], planner.source.label_topology, (term[TOPOLOGY_KEY],))
