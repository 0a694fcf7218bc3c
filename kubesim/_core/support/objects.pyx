"""Reads the fields of API objects that most handlers of a write or of a watch event need.

The reference implementations are in ``tests/api/test_objects.py``.
"""

from kubesim._core.support.mappings cimport dict_get


def controller_of(obj not None):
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


def is_true(obj not None, str type_ not None):
    """Whether the condition is there and "True"."""
    condition = get_condition(obj, type_)
    return condition is not None and condition["status"] == "True"
