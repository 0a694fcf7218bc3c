"""Fetch the parts of objects from memory together, before code reads them one after the other. It changes nothing but the time that takes.

A large cluster is gigabytes of small objects, and whatever is touched next has left the processor's caches. ``pod["status"]["phase"]`` then waits five
times in a row, for two dicts, their tables and a text, some 160 ns each; lines of memory that are asked for together come at 11 ns each. So
a ``Prefetcher`` walks the paths that it was given breadth first: by the time it looks into an object, it has asked for many others.

The walk borrows its references, makes no object and calls no property. Its plain twin is in ``tests/kernel/test_prefetch.py``.
"""

from sys import intern

cimport cython
from cpython.list cimport PyList_GET_ITEM, PyList_GET_SIZE
from libc.string cimport strcmp

from kubesim._core.support.lines cimport LINE_BYTES, prefetch, prefetch_block

cdef extern from "Python.h":
    ctypedef struct Member "PyMemberDef":
        const char* name
        int type
        Py_ssize_t offset
    ctypedef struct Type "PyTypeObject":
        Py_ssize_t tp_basicsize
        Member* tp_members
        Type* tp_base
        int (*tp_traverse)(PyObject*, int (*)(PyObject*, void*) noexcept, void*) noexcept
    ctypedef struct PyDictObject:
        Py_ssize_t ma_used
        void* ma_keys
    ctypedef struct PyListObject:
        PyObject** ob_item
    Type* type_of "Py_TYPE"(PyObject*) noexcept
    Py_ssize_t size_of "Py_SIZE"(PyObject*) noexcept
    bint is_dict "PyDict_Check"(PyObject*) noexcept
    bint is_list "PyList_Check"(PyObject*) noexcept
    bint is_tuple "PyTuple_Check"(PyObject*) noexcept
    bint is_text "PyUnicode_Check"(PyObject*) noexcept
    bint has_parts "PyObject_IS_GC"(PyObject*) noexcept
    PyObject* value_at "PyDict_GetItem"(PyObject*, PyObject*) noexcept

cdef extern from "structmember.h":
    int T_OBJECT_EX  # the type of a member that is one of ``__slots__``

cdef enum:
    PARTS_MAX = 32          # of a dict or a sequence; only the beginning of a larger one is fetched, and "*" leads nowhere
    TABLE_HEAD_BYTES = 64   # about what a small dict has before its entries
    ENTRY_BYTES = 16


@cython.final
cdef class Step:
    """One name of a path, with the steps that follow it."""

    def __cinit__(self, str name not None):
        self.name = None if name == "*" else intern(name)
        self.letters = name.encode()
        self.below = []

    def to(self, str name not None):
        """The next step of a name; made when there is none yet."""
        cdef Step step
        for step in self.below:
            if step.letters == name.encode():
                return step
        step = Step(name)
        self.below.append(step)
        return step


cdef Py_ssize_t offset_of(Type* kind, const char* name) noexcept:
    """Where the objects of a type have a slot; 0: they have none of that name."""
    cdef Member* member
    while kind is not NULL:
        member = kind.tp_members
        while member is not NULL and member.name is not NULL:
            if member.type == T_OBJECT_EX and strcmp(member.name, name) == 0:
                return member.offset
            member += 1
        kind = kind.tp_base
    return 0


cdef inline PyObject* part_of(PyObject* obj, Step step) noexcept:
    """The value of a dict or the slot of an object that a step names; NULL when there is none."""
    if is_dict(obj):
        return value_at(obj, <PyObject*> step.name)
    if <void*> step.kind != <void*> type_of(obj):
        step.kind = <object> <PyObject*> type_of(obj)
        step.offset = offset_of(type_of(obj), step.letters)
    return (<PyObject**> (<char*> obj + step.offset))[0] if step.offset else NULL


cdef inline Py_ssize_t length_of(PyObject* obj) noexcept:
    return (<PyDictObject*> obj).ma_used if is_dict(obj) else size_of(obj) if is_list(obj) or is_tuple(obj) else 0


cdef inline bint ask_for_rest(PyObject* obj) noexcept:
    """Ask for what the head of an object tells of; whether there is anything."""
    if is_dict(obj):
        prefetch_block((<PyDictObject*> obj).ma_keys, TABLE_HEAD_BYTES + ENTRY_BYTES * min(length_of(obj), PARTS_MAX))
    elif is_list(obj):
        prefetch((<PyListObject*> obj).ob_item)
    elif type_of(obj).tp_basicsize > LINE_BYTES and not is_text(obj):
        prefetch_block(obj, type_of(obj).tp_basicsize)
    else:
        return False
    return True


cdef inline void note(Prefetcher walk, PyObject* obj, PyObject* step, bint is_whole) noexcept:
    if walk.count < ERRANDS_MAX:
        walk.errands[walk.count] = Errand(obj, step, is_whole)
        walk.count += 1


cdef inline void ask_for(Prefetcher walk, PyObject* obj, PyObject* step) noexcept:
    if obj is not NULL and obj is not <PyObject*> None:
        prefetch(obj)
        prefetch(<char*> obj + LINE_BYTES - 1)
        note(walk, obj, step, False)


cdef int visit(PyObject* part, void* walk) noexcept:
    ask_for(<Prefetcher> walk, part, (<Prefetcher> walk).step)
    return 0


cdef inline void ask_for_parts(Prefetcher walk, PyObject* obj, list steps) noexcept:
    cdef PyObject* step
    cdef Py_ssize_t index
    for index in range(PyList_GET_SIZE(steps)):
        step = PyList_GET_ITEM(steps, index)
        if (<Step> step).name is not None:
            ask_for(walk, part_of(obj, <Step> step), step)
        elif has_parts(obj) and length_of(obj) <= PARTS_MAX:
            walk.step = step
            type_of(obj).tp_traverse(obj, visit, <void*> walk)


@cython.final
cdef class Prefetcher:
    """Fetches what ``paths`` lead to. A name is a key of a dict or one of ``__slots__``, "*" all that a small thing refers to.

    What is not there is left out, and so is what comes after the first few hundred objects of a walk.

    >>> Prefetcher("a.*", "b").reached({"a": [1], "c": 2})
    [{'a': [1], 'c': 2}, [1], 1]
    """

    def __cinit__(self, *paths):
        self.paths = paths
        self.root = Step("")
        for path in paths:
            step = self.root
            for name in path.split("."):
                step = step.to(name)

    def fetch(self, obj):
        """Fetch the parts of one object. O(steps)."""
        self.want(<PyObject*> obj)
        self.run()

    def each(self, list objects not None):
        """Iterate over a list as ``iter`` does, and fetch the parts of a few of its objects at a time. A short one is taken to be at hand."""
        return iter(objects) if len(objects) < TOGETHER else self.in_turns(objects)

    def in_turns(self, list objects not None):
        cdef Py_ssize_t index = 0, later
        while index < len(objects):
            if index % TOGETHER == 0:
                for later in range(index, min(index + TOGETHER, len(objects))):
                    self.want(PyList_GET_ITEM(objects, later))
                self.run()
            yield objects[index]
            index += 1

    def reached(self, obj):
        """What ``fetch`` asks for: to see whether paths lead anywhere."""
        cdef list found = []
        cdef int index
        self.want(<PyObject*> obj)
        for index in range(self.run()):
            if not self.errands[index].is_whole:
                found.append(<object> self.errands[index].obj)
        return found

    cdef void want(self, PyObject* obj) noexcept:
        """Have an object in the next ``run``; no code of Python may run until then."""
        ask_for(self, obj, <PyObject*> self.root)

    cdef int run(self) noexcept:
        """Walk from all objects that are wanted; return the number of errands."""
        cdef int done = 0
        cdef Errand* errand
        while done < self.count:
            errand = &self.errands[done]
            done += 1
            if errand.is_whole or not ask_for_rest(errand.obj):
                ask_for_parts(self, errand.obj, (<Step> errand.step).below)
            elif PyList_GET_SIZE((<Step> errand.step).below):
                note(self, errand.obj, errand.step, True)
        self.count = 0
        return done
