"""Read the Pods that enter the scheduler: copy a user's Pod, and parse its spec unless an equal one was parsed before.

The *usual* spec has no scheduling gates, gang, ResourceClaims or volumes that need attaching. It is parsed here. ``PodFacts.__init__``
parses any spec, and is the reference implementation.
"""

cimport cython
from cpython.dict cimport PyDict_Next
from cpython.object cimport PyObject

from kubesim._core.scheduler.placement cimport Demand
from kubesim._core.scheduler.pods cimport Facts, PodInfo

from kubesim._core.scheduler.pods import identity_key, summed_requests
from kubesim._core.api.memo import evict_if_full
from kubesim._core.api.trees import NotJson

cdef extern from "Python.h":
    bint PyUnicode_IS_ASCII(object text)
    void PyObject_GC_UnTrack(void *container)

cdef enum:
    WORKLOADS_MAX = 8192  # the most sets of labels for which ``PodCopier`` keeps a Pod; shrinks to 1

# The non-scalar spec fields that plugins read. Pods that differ only in other fields, such as hostname, share one parsed spec.
cdef tuple REQUEST_FIELDS = ("containers", "initContainers", "overhead", "resources")  # equal in all Pods of a DaemonSet or StatefulSet
cdef tuple SCHEDULING_FIELDS = REQUEST_FIELDS + (
    "tolerations", "affinity", "nodeSelector", "schedulingGates", "topologySpreadConstraints", "volumes", "resourceClaims",
    "schedulingGroup",
)
cdef tuple SCALAR_FIELDS = ("priority", "preemptionPolicy", "schedulerName", "hostNetwork")
cdef tuple NO_TERMS_YET = ("", ())
cdef frozenset STANDARD_RESOURCES = frozenset(("cpu", "memory", "ephemeral-storage", "pods"))
cdef object new_tuple = tuple.__new__


@cython.final
cdef class PodCopier:
    """Copies Pods as ``intern`` does, which makes equal parts one read-only object.

    It saves two kinds of work. A Pod and its metadata are unique, so they are not interned. And a part that equals that of a similar Pod
    is recognised without building a copy. That Pod is the last one with the same name, as when a waiting Pod is tried again, or
    with the same labels, or else the previous one.
    """

    cdef object intern
    cdef dict previous
    cdef dict by_labels  # id(labels) -> the last Pod with these labels, which keeps them alive
    cdef dict by_name

    def __init__(self, intern):
        self.intern, self.previous, self.by_labels = intern, {"metadata": {}}, {}
        self.by_name = {}

    def __call__(self, pod):
        try:
            copied = self.copy(pod) if type(pod) is dict else None
        except NotJson:
            copied = None
        return self.intern(pod) if copied is None else copied  # ``intern`` converts other types, and names the whole path in an error

    cdef dict copy(self, dict pod):
        cdef dict metadata = copy_fields(pod.get("metadata"), self.previous["metadata"], self.intern, None)
        if metadata is None:
            return None
        labels = metadata.get("labels")
        key = <size_t> <void *> labels
        name = str(metadata.get("name"))
        similar = self.by_name.get(name) or self.by_labels.get(key) or self.previous
        cdef dict copied = copy_fields(pod, similar, self.intern, metadata)
        if copied is not None:
            if len(self.by_name) >= WORKLOADS_MAX:
                self.by_name.clear()
            self.by_name[name] = copied
            if len(self.by_labels) >= WORKLOADS_MAX:
                evict_if_full(self.by_labels, WORKLOADS_MAX)
            self.previous = self.by_labels[key] = copied
        return copied


cdef dict copy_fields(value, dict similar, intern, dict metadata):
    """Copy a Pod with its copied ``metadata``, or the metadata itself. Return None unless it is a plain dict with ASCII keys."""
    cdef dict copied = {}
    if type(value) is not dict:
        return None
    for name, part in (<dict> value).items():
        if type(name) is not str or not PyUnicode_IS_ASCII(name):
            return None
        if metadata is not None and name == "metadata":
            part = metadata
        elif type(part) is not str or not PyUnicode_IS_ASCII(part):
            known = similar.get(name)
            part = known if is_identical(part, known) else intern(part)
        copied[name] = part
    PyObject_GC_UnTrack(<void *> copied)  # a read-only tree cannot be in a cycle
    return copied


cdef bint is_identical(value, interned) except -1:
    """Return whether a value equals an interned one, with the same types and order of keys. The latter bounds the recursion."""
    cdef Py_ssize_t index = 0, other_index = 0
    cdef PyObject *name
    cdef PyObject *item
    cdef PyObject *other_name
    cdef PyObject *other_item
    if value is interned:
        return True
    if type(value) is not type(interned):
        return False
    if type(value) is dict:
        if len(<dict> value) != len(<dict> interned):
            return False
        while PyDict_Next(value, &index, &name, &item) and PyDict_Next(interned, &other_index, &other_name, &other_item):
            if not is_identical(<object> name, <object> other_name) or not is_identical(<object> item, <object> other_item):
                return False
        return True
    if type(value) is list:
        if len(<list> value) != len(<list> interned):
            return False
        for index in range(len(<list> value)):
            if not is_identical((<list> value)[index], (<list> interned)[index]):
                return False
        return True
    return <str> value == <str> interned if type(value) is str else value == interned


cdef class SpecCache:
    """Parsed specs, keyed by the identity of their fields. Beyond ``entries_max`` entries the oldest are dropped.

    ``helpers`` is the ``SpecHelpers`` with the Python code and constants of the scheduler that parsing needs.
    """

    cdef object helpers
    cdef Py_ssize_t entries_max
    cdef dict by_spec            # keyed by id(spec); the value keeps the spec alive so that the id is not reused
    cdef dict by_fields          # keyed by SCHEDULING_FIELDS and SCALAR_FIELDS
    cdef dict by_request_fields  # keyed by REQUEST_FIELDS; supplies the ``same_requests_as`` of a new entry
    cdef dict rules              # keyed by the ids of the node rules' fields; the value keeps the fields alive

    def __init__(self, helpers, Py_ssize_t entries_max):
        self.helpers, self.entries_max = helpers, entries_max
        self.by_spec, self.by_fields, self.by_request_fields, self.rules = {}, {}, {}, {}

    def info(self, obj):
        """Return a Pod object paired with its parsed spec."""
        return PodInfo(obj, self.facts(obj["spec"]))

    cpdef Facts facts(self, spec):
        """Return the parsed form of a spec. O(1) if a spec with the same field values was parsed before."""
        facts = self.by_spec.get(<size_t> <void *> spec)
        if facts is not None:
            return facts
        key = identity_key(spec, SCHEDULING_FIELDS, SCALAR_FIELDS)
        facts = self.by_fields.get(key)
        if facts is None:
            if len(self.by_fields) >= self.entries_max:
                for entries in (self.by_spec, self.by_fields, self.by_request_fields):
                    evict_if_full(entries, self.entries_max)
            request_key = identity_key(spec, REQUEST_FIELDS, ())
            facts = self.parse(spec, self.by_request_fields.get(request_key), self.node_rules(spec))
            self.by_spec[<size_t> <void *> spec] = self.by_fields[key] = facts
            self.by_request_fields.setdefault(request_key, facts)
        return facts

    cdef object node_rules(self, spec):
        affinity = spec.get("affinity")
        tolerations, selector = spec.get("tolerations"), spec.get("nodeSelector")
        node_affinity = affinity.get("nodeAffinity") if affinity else None
        if not (tolerations or selector or node_affinity):
            return self.helpers.no_rules
        key = (<size_t> <void *> tolerations, <size_t> <void *> selector, <size_t> <void *> node_affinity)
        found = self.rules.get(key)
        if found is None:
            evict_if_full(self.rules, self.entries_max)
            found = self.rules[key] = (self.helpers.rules_of(tolerations, selector, node_affinity), tolerations, selector, node_affinity)
        return found[0]

    cdef Facts parse(self, spec, Facts same_requests_as, node_rules):
        helpers = self.helpers
        if type(spec) is not dict or not is_usual(spec, helpers.node_local_volume_types):
            return helpers.facts_type(spec, same_requests_as, node_rules)
        cdef dict fields = spec
        cdef Facts facts = Facts.__new__(helpers.facts_type)
        facts._spec, facts.same_requests_as, facts.node_rules = spec, same_requests_as, node_rules
        if same_requests_as is None:
            facts._requests = requests_of(fields, helpers)
            facts.host_ports = helpers.host_ports(spec) if may_have_host_ports(fields) else ()
        else:
            facts._requests, facts.host_ports = same_requests_as._requests, same_requests_as.host_ports
        facts.priority = fields.get("priority") or 0
        facts.preemption_policy = fields.get("preemptionPolicy") or "PreemptLowerPriority"
        facts.scheduler_name = fields.get("schedulerName") or "default-scheduler"
        facts.gates, facts.group, facts.claims, facts.cached_terms = (), "", (), NO_TERMS_YET
        affinity = fields.get("affinity")
        facts.has_pod_terms = bool(affinity and (affinity.get("podAffinity") or affinity.get("podAntiAffinity")))
        facts.features = (HOST_PORTS if facts.host_ports else 0) | (POD_TERMS if facts.has_pod_terms else 0)
        facts.features |= SPREAD if fields.get("topologySpreadConstraints") else 0
        return facts


cdef bint is_usual(dict spec, node_local_volume_types) except -1:
    if spec.get("schedulingGates") or spec.get("schedulingGroup") or spec.get("resourceClaims"):
        return False
    for volume in spec.get("volumes") or ():
        if node_local_volume_types.isdisjoint(volume):
            return False
    return True


cdef bint may_have_host_ports(dict spec) except -1:
    for container in spec.get("containers") or ():
        for port in container.get("ports") or ():
            if port.get("hostPort"):
                return True
    return bool(spec.get("initContainers"))


cdef object requests_of(dict spec, helpers):
    if spec.get("initContainers") or spec.get("overhead") or spec.get("resources"):
        return helpers.requests_of(spec)
    real, nonzero = summed_requests(spec.get("containers") or (), helpers.amount_of, helpers.cpu_default, helpers.memory_default)
    requests = new_tuple(helpers.requests_type, (real, nonzero, nonzero))
    PyObject_GC_UnTrack(<void *> requests)  # it holds only numbers; Python finds that out only for a plain tuple
    return requests


cpdef Demand demand_of(Facts facts, column_of):
    """Return and store a spec's requests by column: cpu, memory and ephemeral storage, then others by name at ``column_of(name)``."""
    if facts.demand is not None:
        return facts.demand
    if facts.same_requests_as is not None:
        facts.demand = demand_of(facts.same_requests_as, column_of)
        return facts.demand
    requests, (cpu, memory), (scored_cpu, scored_memory) = facts.requests
    columns, amounts = [0, 1, 2], [requests.get("cpu", 0), requests.get("memory", 0), requests.get("ephemeral-storage", 0)]
    for name in sorted([name for name in requests if name not in STANDARD_RESOURCES]):
        columns.append(column_of(name))
        amounts.append(requests[name])
    facts.demand = Demand(columns, amounts, cpu, memory, scored_cpu, scored_memory)
    return facts.demand
