"""Screens for the Python walks over an API object. A screen *passes* a value if its walk would find nothing. In doubt, the walk runs.

Screens read the same tables as their walks, and know no rule of any kind. ``tests/api/test_screens.py`` checks them against the walks.
"""

cimport cython
from cpython.dict cimport PyDict_Next
from cpython.ref cimport PyObject

from kubesim._core.api.mappings cimport dict_get

cdef enum:
    DEPTH_MAX = 12  # of structs; a CRD's schema nests without a limit, and the walk screens each level again

cdef enum:  # the positions in ``schema.Field``
    CODE, ITEM, REF

cdef object INT32_END = 2**31


@cython.final
cdef class SchemaScreen:
    """The screen of ``schema.check`` and ``schema.clean``.

    ``definition(name)`` returns a built-in ``Definition`` or None, and ``canonical_quantity(text)`` raises ValueError for a bad quantity.
    """

    cdef object definition, canonical_quantity
    cdef dict structs  # a definition's name -> (its fields, the names of its required strings)

    def __init__(self, definition not None, canonical_quantity not None):
        self.definition, self.canonical_quantity, self.structs = definition, canonical_quantity, {}

    def passes(self, value, name):
        """Whether a value of the definition ``name`` has no problem, and is already clean."""
        return self.passes_struct(value, name, 0)

    cdef tuple struct_of(self, name):
        found = self.structs.get(name)
        if found is None:
            struct = self.definition(name)
            if struct is not None and struct.fields:
                required_strings = [field for field in struct.required if struct.fields[field].code == "s"]
                found = self.structs[name] = (struct.fields, required_strings)
        return found

    cdef bint passes_struct(self, value, name, int depth) except -1:
        cdef PyObject* key
        cdef PyObject* item
        cdef Py_ssize_t position = 0
        cdef tuple struct = self.struct_of(name)
        if struct is None or not isinstance(value, dict) or depth > DEPTH_MAX:
            return False
        fields, required_strings = struct
        for required in <list> required_strings:
            if dict_get(value, required) is None:
                return False
        while PyDict_Next(value, &position, &key, &item):
            field = dict_get(fields, <object> key)
            if field is None or not self.passes_field(<object> item, <tuple> field, depth + 1):
                return False
        return True

    cdef bint passes_field(self, value, tuple field, int depth) except -1:
        cdef Py_UCS4 code = (<str> field[<int> CODE])[0]
        if code == "@":
            return self.passes_struct(value, field[<int> REF], depth)
        if not value:  # only the walk knows which zero values are dropped
            return False
        if type(value) is str:
            return code in "sx" or (code == "q" and self.is_canonical(value))
        if type(value) is int:
            return code in "ilx" and 0 < value < INT32_END
        if code == "a" and isinstance(value, list):
            return self.passes_items(value, <tuple> field[<int> ITEM], depth)
        if code == "m" and isinstance(value, dict):
            return self.passes_items(value.values(), <tuple> field[<int> ITEM], depth)
        return code == "b" and value is True

    cdef bint passes_items(self, items, tuple field, int depth) except -1:
        for item in items:
            if not self.passes_field(item, field, depth):
                return False
        return True

    cdef bint is_canonical(self, quantity) except -1:
        try:
            return self.canonical_quantity(quantity) == quantity
        except ValueError:
            return False


cpdef bint lacks_gated_fields(value, str definition, steps_of) except -1:
    """The screen of ``GatedFields.uses``. ``steps_of(definition)`` maps the fields that matter to a rule, or to their own definition."""
    cdef PyObject* key
    cdef PyObject* item
    cdef Py_ssize_t position = 0
    if not isinstance(value, dict):
        return False
    steps = steps_of(definition)
    while PyDict_Next(value, &position, &key, &item):
        step = dict_get(steps, <object> key)
        if step is not None and not (type(step) is str and lacks_gated_fields_inside(<object> item, step, steps_of)):
            return False
    return True


cdef bint lacks_gated_fields_inside(value, str step, steps_of) except -1:
    if step[0] == "m":  # maps of structs are rare
        return False
    if not isinstance(value, list):
        return lacks_gated_fields(value, step, steps_of)
    for item in value:
        if not lacks_gated_fields(item, step, steps_of):
            return False
    return True
