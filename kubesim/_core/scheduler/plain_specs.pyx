"""The quick test that spares most Pods the search of ``scheduler/state/ignored_fields.py``."""


def is_plain(dict spec not None, set spec_fields not None, set container_fields not None):
    """Return whether a spec has containers, only these fields, and a request for each limit, and needs nothing from admission."""
    if not has_only(spec, spec_fields):
        return False
    if "priority" not in spec and ("priorityClassName" in spec or "runtimeClassName" in spec):
        return False
    containers = spec.get("containers")
    if not containers or not are_plain(containers, container_fields):
        return False
    return are_plain(spec.get("initContainers") or (), container_fields)


cdef bint are_plain(containers, set fields) except -1:
    cdef dict container, resources
    for container in containers:
        if not has_only(container, fields):
            return False
        resources = container.get("resources")
        if not resources or (len(resources) == 1 and "requests" in resources):
            continue
        requests, limits = resources.get("requests"), resources.get("limits")
        if len(resources) != 2 or requests is None or limits is None or not has_only(limits, requests):
            return False
    return True


cdef inline bint has_only(dict given, known) except -1:
    for name in given:
        if name not in known:
            return False
    return True
