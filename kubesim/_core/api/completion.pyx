"""Adds to an object the fields that Go always serializes, by the rules of ``api/go/always.py``. Every response and tracked write needs that.

The reference implementation is in ``tests/api/reference_fields.py``.
"""

from cpython.dict cimport PyDict_Copy

from kubesim._core.api.mappings cimport dict_get

cdef extern from "Python.h":
    int Py_EnterRecursiveCall(const char* where) except -1
    void Py_LeaveRecursiveCall()


cdef class Completer:
    """Completes objects. ``rules_of(name)`` returns the ``FieldRule`` tuples of a definition."""

    cdef object rules_of

    def __init__(self, rules_of not None):
        self.rules_of = rules_of

    cpdef complete(self, obj, name):
        """Return ``obj`` with all always-serialized fields of the definition ``name``, or ``obj`` itself if none is missing. O(fields)."""
        cdef tuple rule
        cdef str code
        if not isinstance(obj, dict):
            return obj
        result = obj
        for each in <tuple> self.rules_of(name):
            rule = <tuple> each
            field, code = rule[0], rule[3]
            value = dict_get(obj, field)
            if value is None:
                if not rule[1] or (rule[2] is None and field in obj):
                    continue
                completed = rule[2]
            elif code == "y":
                if value == "":
                    result = PyDict_Copy(obj) if result is obj else result
                    del result[field]
                continue
            else:
                completed = self.complete_nested(value, code, rule[4]) if code else value
                if completed is value:
                    continue
            result = PyDict_Copy(obj) if result is obj else result
            result[field] = completed
        return result

    cdef object complete_nested(self, value, str code, ref):
        """Complete the whole value of one field, as ``FieldRule.code`` prescribes. Return the same object if nothing changes."""
        Py_EnterRecursiveCall(" while completing an object")
        try:
            if code == "@":
                return self.complete(value, ref)
            if code == "a":
                return self.complete_items(value, ref) if isinstance(value, list) else value
            return self.complete_entries(value, None if code == "k" else ref) if isinstance(value, dict) else value
        finally:
            Py_LeaveRecursiveCall()

    cdef object complete_items(self, items, ref):
        result = items
        for index, item in enumerate(items):
            completed = self.complete(item, ref)
            if completed is not item:
                result = list(items) if result is items else result
                result[index] = completed
        return result

    cdef object complete_entries(self, entries, ref):
        """Sort the keys of a map. Complete its values too, unless ``ref`` is None."""
        cdef list keys = sorted(entries)
        result = entries if keys == list(entries) else {key: entries[key] for key in keys}
        if ref is None:
            return result
        for key in keys:
            completed = self.complete(entries[key], ref)
            if completed is not entries[key]:
                result = PyDict_Copy(entries) if result is entries else result
                result[key] = completed
        return result
