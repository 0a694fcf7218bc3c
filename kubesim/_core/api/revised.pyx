"""Helpers with which the apiserver compares and merges the old and the new version of an object during an update.

The new version shares its unchanged fields with the old one, so an unchanged field is recognised by identity.
"""

from cpython.dict cimport PyDict_Copy, PyDict_Next, PyDict_SetItem
from cpython.list cimport PyList_GET_SIZE
from cpython.ref cimport PyObject

from kubesim._core.api.mappings cimport dict_get


def fields_to_validate(after not None, before not None, tuple names not None, is_ipv4):
    """Return those of the field ``names`` whose values differ, by identity, between the dicts ``after`` and ``before``.

    The dicts are a Pod's new and old status. A field such as ``podIPs`` is left out if it is a list of one valid IPv4 address, as in
    ``[{"ip": "10.0.0.1"}]``, because it then needs no further validation.
    """
    changed = [name for name in names if dict_get(after, name) is not dict_get(before, name)]
    return [name for name in changed if not is_single_ipv4_entry(dict_get(after, name), is_ipv4)]


cdef bint is_single_ipv4_entry(object value, object is_ipv4) except -1:
    cdef object address
    if not isinstance(value, list) or PyList_GET_SIZE(value) != 1 or not isinstance((<list> value)[0], dict):
        return False
    address = dict_get((<list> value)[0], "ip")
    return isinstance(address, str) and is_ipv4(address)


def keep_all_but_status(new not None, old not None):
    """Return a copy of ``old`` with the status and metadata of ``new``, as an update of the status subresource needs."""
    cdef object obj = PyDict_Copy(old)
    PyDict_SetItem(obj, "metadata", new["metadata"])
    if "status" in new:
        PyDict_SetItem(obj, "status", new["status"])
    elif "status" in obj:
        del obj["status"]
    return obj


def equal_except(one not None, other not None, str ignored):
    """Whether two dicts have the same keys, and equal values under all keys but ``ignored``."""
    cdef PyObject* key
    cdef PyObject* value
    cdef Py_ssize_t position = 0
    if len(one) != len(other):
        return False
    while PyDict_Next(one, &position, &key, &value):
        found = dict_get(other, <object> key)
        if found is None and <object> key not in other:
            return False
        if found is not <object> value and <object> key != ignored and found != <object> value:
            return False
    return True
