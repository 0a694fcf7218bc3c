"""Two quick tests that spare most Pods of an engine the API's defaults, and the search of ``scheduler/state/ignored_fields.py``.

The parts of a spec are not typed as ``dict``, because Cython would then refuse a subclass, such as those of a stored Pod.
"""

cdef frozenset RESOURCE_FIELDS = frozenset({"requests", "limits"})


def needs_defaults(spec):
    """Return whether the API's defaults may change what a Pod takes on a node, as they do for a limit without a request."""
    if field(spec, "hostNetwork") or field(spec, "resources"):
        return True
    return lacks_request(field(spec, "containers")) or lacks_request(field(spec, "initContainers"))


cdef inline bint lacks_request(containers) except -1:
    if not containers:
        return False
    for container in containers:
        resources = field(container, "resources")
        limits = resources and field(resources, "limits")
        if limits and not has_only(limits, field(resources, "requests") or ()):
            return True
    return False


def is_plain(spec, set spec_fields not None, set container_fields not None):
    """Return whether a spec has containers and only these fields, and needs nothing from admission."""
    if not has_only(spec, spec_fields):
        return False
    if "priority" not in spec and ("priorityClassName" in spec or "runtimeClassName" in spec):
        return False
    containers = field(spec, "containers")
    if not containers or not are_plain(containers, container_fields):
        return False
    init_containers = field(spec, "initContainers")
    return not init_containers or are_plain(init_containers, container_fields)


cdef bint are_plain(containers, set fields) except -1:
    for container in containers:
        if not has_only(container, fields):
            return False
        resources = field(container, "resources")
        if resources and not has_only(resources, RESOURCE_FIELDS):
            return False
    return True


cdef inline bint has_only(given, known) except -1:
    if type(given) is dict:  # this loop needs no iterator
        for name in <dict> given:
            if name not in known:
                return False
        return True
    for name in given:
        if name not in known:
            return False
    return True


cdef inline field(part, str name):
    """Return ``part.get(name)``, without a method call if the part is a plain dict."""
    return (<dict> part).get(name) if type(part) is dict else part.get(name)
