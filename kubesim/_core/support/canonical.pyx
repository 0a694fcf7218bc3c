"""Recognise the parts of a manifest in which decoding has nothing to report or change, so that ``api/schema.py`` can skip them.

False is always a safe answer. The reference is ``schema.check`` and ``schema.clean`` without it (``tests/api/test_canonical.py``).
"""

cdef enum:
    DEPTH_MAX = 32


cdef class CanonicalForm:
    """``definition(name)`` gives a published ``schema.Definition`` or None; ``quantity(text)`` the canonical text or ValueError."""

    cdef object definition, quantity

    def __init__(self, definition not None, quantity not None):
        self.definition = definition
        self.quantity = quantity

    def holds(self, value, field):
        """Whether ``value`` is certainly valid for a ``schema.Field`` and already as the apiserver stores it."""
        return self.walk(value, field, 0)

    cdef bint walk(self, object value, object field, int depth) except -1:
        cdef str code = field.code
        if not value or depth > DEPTH_MAX:  # whether a zero is kept depends on the field
            return False
        if type(value) is str:
            return code == "s" or code == "x" or (code == "q" and self.is_quantity(value))
        if type(value) is int:
            return code in ("i", "l", "x") and 0 < value <= 2147483647
        if type(value) is list:
            return code == "a" and self.elements(value, field.item, depth + 1)
        if type(value) is not dict:
            return value is True and code == "b"
        if code == "m":
            return self.elements((<dict> value).values(), field.item, depth + 1)
        return code == "@" and self.members(value, self.definition(field.ref), depth + 1)

    cdef bint elements(self, object values, object field, int depth) except -1:
        for value in values:
            if not self.walk(value, field, depth):
                return False
        return True

    cdef bint members(self, dict value, object definition, int depth) except -1:
        if definition is None:
            return False
        cdef dict fields = definition.fields
        for name in definition.required:
            if name not in value:
                return False
        for name, item in value.items():
            field = fields.get(name)
            if field is None or not self.walk(item, field, depth):
                return False
        return True

    cdef bint is_quantity(self, str text) except -1:
        try:
            return self.quantity(text) == text
        except ValueError:
            return False
