"""Texts of a plain shape, told without a regular expression, and metadata that have no others: one expression costs as much as a dozen calls.

What is not plain is not wrong yet: ``kubesim/api`` has the rules, and is the twin.
"""

from cpython.dict cimport PyDict_Next
from cpython.ref cimport PyObject
from cpython.unicode cimport PyUnicode_GET_LENGTH
from libc.stdint cimport uint64_t

from kubesim._core.support.mappings cimport value_in

cdef extern from "Python.h":
    int PyUnicode_KIND(object text) noexcept
    unsigned char* PyUnicode_1BYTE_DATA(object text) noexcept

cdef enum:
    LABEL_MAX = 63
    SUBDOMAIN_MAX = 253
    ANNOTATIONS_MAX = 65_536  # letters, of up to four bytes each


cdef bint read_ipv4(const unsigned char* at, Py_ssize_t size, uint64_t* number) noexcept:
    """Whether these letters are a plain address; then ``number`` is its value."""
    cdef Py_ssize_t index
    cdef int value = -1, dots = 0  # -1: a number begins here
    number[0] = 0
    for index in range(size):
        if at[index] == c"." and value >= 0:
            dots += 1
            number[0] = number[0] << 8 | <uint64_t> value
            value = -1
        elif c"0" <= at[index] <= c"9" and value:
            value = max(value, 0) * 10 + at[index] - c"0"
            if value > 255:
                return False
        else:
            return False
    number[0] = number[0] << 8 | <uint64_t> value
    return dots == 3 and value >= 0


cpdef bint is_plain_ipv4(text) except -1:
    """Whether a text is four numbers up to 255, with dots between them and no zero before another digit. Raises TypeError for no text."""
    cdef uint64_t number
    if not isinstance(text, str):
        raise TypeError(f"text: expected str, got {type(text).__name__}")
    return PyUnicode_KIND(text) == 1 and read_ipv4(PyUnicode_1BYTE_DATA(text), PyUnicode_GET_LENGTH(text), &number)


def is_plain_network(str text not None):
    """Whether a text is a plain IPv4 address, a slash, and a size of two digits from 10 to 32 that no bit of the address is beyond."""
    cdef Py_ssize_t size = PyUnicode_GET_LENGTH(text) - 3
    cdef const unsigned char* at = PyUnicode_1BYTE_DATA(text)
    cdef uint64_t number
    cdef int bits
    if PyUnicode_KIND(text) != 1 or size < 0 or at[size] != c"/" or not read_ipv4(at, size, &number):
        return False
    bits = (at[size + 1] - c"0") * 10 + at[size + 2] - c"0"
    return c"1" <= at[size + 1] <= c"3" and c"0" <= at[size + 2] <= c"9" and bits <= 32 and not number & ((<uint64_t> 1 << (32 - bits)) - 1)


cdef inline bint is_small(unsigned char each) noexcept:
    return c"a" <= each <= c"z" or c"0" <= each <= c"9"


cdef bint is_subdomain(const unsigned char* at, Py_ssize_t size, bint goes_on=False) noexcept:
    """Whether these letters are small ones and digits, with dots between them, and dashes that are next to no dot; or the start of such a text."""
    cdef unsigned char before = c"."
    cdef Py_ssize_t index
    for index in range(size):
        if not is_small(at[index]) and (before == c"." or at[index] != c"-" and (before == c"-" or at[index] != c".")):
            return False
        before = at[index]
    return size and (goes_on or is_small(before)) and size <= SUBDOMAIN_MAX


cdef bint is_value(const unsigned char* at, Py_ssize_t size) noexcept:
    """Whether these letters are those of a label's value, or of its key behind the slash: dashes, underscores and dots not at the ends."""
    cdef Py_ssize_t index
    for index in range(size):
        if not is_small(at[index]) and not c"A" <= at[index] <= c"Z" and (
            index == 0 or index == size - 1 or (at[index] != c"-" and at[index] != c"_" and at[index] != c".")
        ):
            return False
    return size <= LABEL_MAX


cdef bint is_key(const unsigned char* at, Py_ssize_t size) noexcept:
    """Whether these letters are a name, perhaps behind a subdomain and a slash."""
    cdef Py_ssize_t slash = 0
    while slash < size and at[slash] != c"/":
        slash += 1
    if slash == size:
        return size > 0 and is_value(at, size)
    return slash + 1 < size and is_subdomain(at, slash) and is_value(at + slash + 1, size - slash - 1)


cdef inline bint is_ascii(object text) noexcept:
    return isinstance(text, str) and PyUnicode_KIND(text) == 1


cpdef bint is_label(text) except -1:
    """Whether something is a DNS label: lower-case letters, digits, and dashes inside."""
    if not is_ascii(text) or PyUnicode_GET_LENGTH(text) > LABEL_MAX or "." in <str> text:
        return False
    return is_subdomain(PyUnicode_1BYTE_DATA(text), PyUnicode_GET_LENGTH(text))


cdef bint are_plain_labels(object labels) except -1:
    cdef PyObject* key
    cdef PyObject* value
    cdef Py_ssize_t position = 0
    if not isinstance(labels, dict):
        return False
    while PyDict_Next(labels, &position, &key, &value):
        if not is_ascii(<object> key) or not is_ascii(<object> value):
            return False
        if not is_key(PyUnicode_1BYTE_DATA(<object> key), PyUnicode_GET_LENGTH(<object> key)):
            return False
        if not is_value(PyUnicode_1BYTE_DATA(<object> value), PyUnicode_GET_LENGTH(<object> value)):
            return False
    return True


cdef bint are_plain_annotations(object annotations) except -1:
    cdef PyObject* key
    cdef PyObject* value
    cdef Py_ssize_t position = 0, size = 0
    if not isinstance(annotations, dict):
        return False
    while PyDict_Next(annotations, &position, &key, &value):
        if not is_ascii(<object> key) or not isinstance(<object> value, str):
            return False
        if not is_key(PyUnicode_1BYTE_DATA(<object> key), PyUnicode_GET_LENGTH(<object> key)):
            return False
        size += PyUnicode_GET_LENGTH(<object> key) + PyUnicode_GET_LENGTH(<object> value)
    return size <= ANNOTATIONS_MAX


cdef bint is_one_owner(object references) except -1:
    """Whether this is a list of one complete reference, to something that may own."""
    cdef object reference, version
    if not isinstance(references, list) or len(<list> references) != 1 or not isinstance((<list> references)[0], dict):
        return False
    reference = (<list> references)[0]
    version = value_in(reference, "apiVersion")
    return (
        isinstance(version, str) and version and not (<str> version).endswith("/") and value_in(reference, "kind") != "Event"
        and bool(value_in(reference, "kind")) and bool(value_in(reference, "name")) and bool(value_in(reference, "uid"))
    )


cdef bint are_plain_finalizers(object finalizers) except -1:
    """Whether this is a list of finalizers that are not the server's own."""
    if not isinstance(finalizers, list):
        return False
    for each in <list> finalizers:
        if not is_ascii(each) or "/" not in <str> each or not is_key(PyUnicode_1BYTE_DATA(each), PyUnicode_GET_LENGTH(each)):
            return False
    return True


cdef bint is_prefix(object text) except -1:
    """Whether a name that is a subdomain may begin like this, perhaps with a dash before what comes."""
    cdef Py_ssize_t size = PyUnicode_GET_LENGTH(text) if is_ascii(text) else 0
    if size > 1 and PyUnicode_1BYTE_DATA(text)[size - 1] == c"-":
        return is_subdomain(PyUnicode_1BYTE_DATA(text), size - 1, True)
    return is_subdomain(PyUnicode_1BYTE_DATA(text), size)


def is_plain_metadata(metadata not None, bint namespaced):
    """Whether nothing is wrong with the metadata of an object whose name is a subdomain, and which has at most one owner."""
    cdef object name = value_in(metadata, "name"), namespace = value_in(metadata, "namespace")
    cdef object prefix = value_in(metadata, "generateName"), finalizers = value_in(metadata, "finalizers")
    cdef object labels = value_in(metadata, "labels"), annotations = value_in(metadata, "annotations")
    cdef object owners = value_in(metadata, "ownerReferences")
    if not is_ascii(name) or not is_subdomain(PyUnicode_1BYTE_DATA(name), PyUnicode_GET_LENGTH(name)):
        return False
    if namespaced:
        if not is_label(namespace):
            return False
    elif namespace:
        return False
    return (
        (not labels or are_plain_labels(labels)) and (not annotations or are_plain_annotations(annotations))
        and (not owners or is_one_owner(owners)) and (not prefix or is_prefix(prefix)) and (not finalizers or are_plain_finalizers(finalizers))
    )
