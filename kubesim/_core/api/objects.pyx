"""Reads the fields of API objects that most handlers of a write or of a watch event need.

The reference implementations are in ``tests/api/test_objects.py``.
"""

from kubesim._core.api.mappings cimport dict_get

cdef dict NO_STATUS = {}


cpdef object controller_of(object obj):
    """The owner reference with ``controller: true``, or None. At most one may exist."""
    for reference in dict_get(obj["metadata"], "ownerReferences") or ():
        if dict_get(reference, "controller"):
            return reference
    return None


cpdef object get_condition(object obj, str type_):
    """The condition of this type in ``obj.status``, or None."""
    cdef object status = dict_get(obj, "status")
    if status:
        for condition in dict_get(status, "conditions") or ():
            if condition["type"] == type_:
                return condition
    return None


def conditions_of(obj not None):
    """``status.conditions``, empty if there are none; read-only."""
    return dict_get(status_of(obj), "conditions") or ()


def is_true(obj not None, str type_ not None):
    """Whether the condition is there and "True"."""
    condition = get_condition(obj, type_)
    return condition is not None and condition["status"] == "True"


cdef object status_of(object obj):
    """The object's status, which may be empty; read-only."""
    return dict_get(obj, "status") or NO_STATUS


cdef bint is_finished(object status) except -1:
    """Whether a Pod's status has a terminal phase."""
    return dict_get(status, "phase") in ("Succeeded", "Failed")


cdef bint is_ready(object pod, object status) except -1:
    """Whether a Pod, whose status this is, is Running and Ready."""
    if dict_get(status, "phase") != "Running":
        return False
    condition = get_condition(pod, "Ready")
    return condition is not None and condition["status"] == "True"
