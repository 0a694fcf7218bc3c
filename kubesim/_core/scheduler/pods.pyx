"""The scheduler's work for each new Pod: its record, the cache key of its spec, and the sum of its requests.

The reference implementation of the sum is ``kubesim.api.resources``.
"""

cimport cython
from cpython.object cimport Py_TYPE, PyObject
from libc.stdint cimport int64_t

from kubesim._core.scheduler.placement cimport Demand

from inspect import signature

cdef extern from "Python.h":
    void PyObject_GC_UnTrack(void *op)

cdef enum:
    PARTS_MAX = 32
    WHOLE_SECONDS = 19  # characters of an RFC 3339 time
    DIGITS_MAX = 7  # times the largest factor below, it stays under the cap of ``amount_of``

cdef tuple NO_ARGUMENTS = ()
cdef dict MILLICORE_FACTORS = {"m": 1, "": 1000}
cdef dict UNIT_FACTORS = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "Ki": 2**10, "Mi": 2**20, "Gi": 2**30}


cdef int64_t NO_START = 99991231235959  # a Pod that has not started counts as starting last


cdef class Facts:
    """The fields of ``PodFacts``. Those of a Pod that comes from columns get their spec only when it is read."""

    cdef Facts derived(self, Demand demand, source, Py_ssize_t index):
        """The facts of the Pod ``index`` of ``source``, which differs from this one only in its requests."""
        cdef Facts other = Py_TYPE(self).tp_new(type(self), <PyObject *> NO_ARGUMENTS, NULL)  # ``__new__`` without its lookup
        other.host_ports, other.preemption_policy, other.scheduler_name = self.host_ports, self.preemption_policy, self.scheduler_name
        other.node_rules, other.gates, other.group, other.claims = self.node_rules, self.gates, self.group, self.claims
        other.priority, other.volume_count, other.features = self.priority, self.volume_count, self.features
        other.has_claims, other.has_pod_terms, other.cached_terms = self.has_claims, self.has_pod_terms, self.cached_terms
        other.demand, other.source, other.index = demand, source, index
        PyObject_GC_UnTrack(<void *> other)  # it is in no cycle, and a replay holds very many
        return other

    @property
    def spec(self):
        """Any spec of these facts; its nodeName is not a fact."""
        if self._spec is None:
            self._spec = self.source.spec(self.index)
        return self._spec

    @spec.setter
    def spec(self, spec):
        self._spec = spec

    @property
    def requests(self):
        """The ``PodRequests``."""
        if self._requests is None:
            self._requests = self.source.requests(self.index)
        return self._requests

    @requests.setter
    def requests(self, requests):
        self._requests = requests


@cython.no_gc
cdef class PodInfo:
    """One Pod: the object as last seen, and the facts of its spec. The node table sets ``row`` and ``counted_as`` while it holds the Pod.

    A Pod that comes from columns gets its object only when ``obj`` is read.
    """

    __signature__ = signature(lambda obj, facts: None)

    def __init__(self, obj, Facts facts not None):
        metadata = obj["metadata"]
        self._obj, self.facts = obj, facts
        self.row = self.started = self.gpu_share = -1
        self.namespace = field(metadata, "namespace") or "default"
        self._key = f"{self.namespace}/{metadata['name']}"
        self.uid = field(metadata, "uid") or self._key
        self.node_name = field(obj["spec"], "nodeName") or ""

    cdef PodInfo derived(self, Facts facts, uid, source, Py_ssize_t index):
        """The pending Pod ``index`` of ``source``, which has the namespace and labels of this one."""
        cdef PodInfo other = PodInfo.__new__(PodInfo)
        other.facts, other.namespace, other.uid, other.node_name = facts, self.namespace, uid, ""
        other.row = other.started = other.gpu_share = -1
        other.source, other.index, other.template = source, index, self
        return other

    cpdef PodInfo copy(self):
        """The same Pod on no row of the table."""
        cdef PodInfo other
        if self._obj is None:
            other = self.template.derived(self.facts, self.uid, self.source, self.index)
            other.nominated = self.nominated
        else:
            other = PodInfo(self._obj, self.facts)
            other.index = self.index
        return other

    cdef PodInfo nominated_to(self, node_name):
        """A new record of this pending Pod, whose status names another nominated node."""
        cdef PodInfo other = self.copy()
        other.nominated = node_name
        if other._obj is not None:
            other._obj = {**other._obj, "status": {"phase": "Pending", "nominatedNodeName": node_name}}
        return other

    cdef object nominated_name(self):
        """``status.nominatedNodeName``; None or "" without one."""
        return self.nominated if self._obj is None else field(field(self._obj, "status"), "nominatedNodeName")

    cdef bint is_being_deleted(self) except -1:
        return self._obj is not None and bool(field(self._obj["metadata"], "deletionTimestamp"))

    @property
    def obj(self):
        """The Pod."""
        if self._obj is None:
            self._obj = self.source.object_of(self)
        return self._obj

    @obj.setter
    def obj(self, obj):
        self._obj = obj

    @property
    def name(self):
        """The Pod's name."""
        return self.source.name(self.index) if self._obj is None else self._obj["metadata"]["name"]

    @property
    def key(self):
        """``namespace/name``."""
        if self._key is None:
            self._key = f"{self.namespace}/{self.name}"
        return self._key

    @property
    def labels(self):
        """The Pod's labels."""
        return field((self.template if self._obj is None else self)._obj["metadata"], "labels") or {}

    @property
    def is_terminating(self):
        """Whether the Pod is being deleted."""
        return self.is_being_deleted()

    @property
    def nominated_node(self):
        """``status.nominatedNodeName``, or ""."""
        return self.nominated_name() or ""

    cpdef tuple group_key(self):
        """What selectors can see of the Pod: namespace, labels, and whether it is terminating."""
        if self._obj is None:
            return self.template.counted_as
        metadata = self._obj["metadata"]
        labels = field(metadata, "labels")
        return self.namespace, tuple(labels.items()) if labels else (), bool(field(metadata, "deletionTimestamp"))

    cpdef int64_t start_number(self) except -1:
        """A number that orders Pods as their start times do, in whole seconds."""
        if self.started >= 0:
            return self.started
        text = field(field(self._obj, "status"), "startTime")
        if not text:
            return NO_START
        if text is not self.start_text:
            self.start_text, self.start_value = text, int("".join(filter(str.isdigit, text[:WHOLE_SECONDS])))
        return self.start_value

    def owner(self):
        """(kind, name) of the controller, or None."""
        for reference in field(self.obj["metadata"], "ownerReferences") or ():
            if field(reference, "controller"):
                return reference["kind"], reference["name"]
        return None

    def is_like(self, PodInfo other not None):
        """Whether no built-in plugin can tell two Pods apart, and neither is terminating or has a nominated node."""
        if self.facts is not other.facts or self.namespace != other.namespace or self.node_name != other.node_name:
            return False
        if self._obj is None and other._obj is None:
            return self.template is other.template and not self.nominated and not other.nominated
        mine, its = self.obj["metadata"], other.obj["metadata"]
        for name in ("labels", "ownerReferences"):
            if field(mine, name) is not field(its, name) and field(mine, name) != field(its, name):
                return False
        return is_ordinary(self.obj) and is_ordinary(other.obj)

    def __repr__(self):
        return f"<PodInfo {self.key} on {self.node_name or 'no node'}>"


cdef inline object field(mapping, name):
    """A field of a mapping that may be None."""
    if type(mapping) is dict:
        return (<dict> mapping).get(name)
    return None if mapping is None else mapping.get(name)


cdef bint is_ordinary(pod) except -1:
    return not field(pod["metadata"], "deletionTimestamp") and not field(field(pod, "status"), "nominatedNodeName")


def identity_key(spec, tuple parts not None, tuple scalars not None):
    """A key that is equal for specs whose ``parts`` are identical and whose ``scalars`` are equal. The caller keeps the parts alive."""
    cdef void *addresses[PARTS_MAX]
    cdef Py_ssize_t index
    if len(parts) > PARTS_MAX:
        raise ValueError(f"parts: at most {PARTS_MAX}, got {len(parts)}")
    for index in range(len(parts)):
        part = field(spec, parts[index])
        addresses[index] = <void *> part
    key = (<char *> addresses)[: len(parts) * sizeof(void *)]
    return (key, *[field(spec, name) for name in scalars]) if scalars else key


def summed_requests(containers, amount_of, cpu_default, memory_default):
    """The containers' requests by resource, and (cpu, memory) with a default for each container that requests none.

    ``amount_of(name, quantity)`` reads all but the usual spellings.
    """
    cdef dict total = {}
    cdef int64_t amount
    cpu = memory = 0
    for container in containers:
        requests = field(field(container, "resources"), "requests") or {}
        for name, value in requests.items():
            amount = usual_amount(value, MILLICORE_FACTORS if name == "cpu" else UNIT_FACTORS) if type(value) is str else -1
            total[name] = total.get(name, 0) + (amount if amount >= 0 else amount_of(name, value))
        cpu += 0 if "cpu" in requests else cpu_default
        memory += 0 if "memory" in requests else memory_default
    return total, (cpu + total.get("cpu", 0), memory + total.get("memory", 0))


cdef int64_t usual_amount(str text, dict factors) except -2:
    """The value of a few digits and one of these suffixes; -1 for any other text."""
    cdef Py_ssize_t count = 0
    cdef int64_t number = 0
    cdef Py_UCS4 character
    for character in text:
        if not "0" <= character <= "9" or count == DIGITS_MAX:
            break
        number = 10 * number + (<int> character - <int> ord("0"))
        count += 1
    factor = factors.get(text[count:])
    return -1 if count == 0 or factor is None else number * <int64_t> factor
