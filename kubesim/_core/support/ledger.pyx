"""The ledger of a server: every write that its store has taken is entered here.

To enter one is to write its revision into the object, to record it in the trace, and to tell who follows. Where the store is in the same
process, a write and its entry are one call, and requests for plain writes are answered here. The plain twin is in
``tests/apiserver/ledger_twin.py``.
"""

from cpython.dict cimport PyDict_SetItem
from cpython.ref cimport Py_DECREF, PyObject

from kubesim._core.store.records cimport KeyValue, value_of
from kubesim._core.support.revised cimport reported
from kubesim._core.support.tally cimport Follower

cdef extern from "Python.h":
    int PyIter_Send(object verb, object answer, PyObject** said) except -1  # 0: that is what it returns, else what it asks

Write = tuple  # (key, object, the revision that it replaces, lease)


cdef class Ledger:
    """Takes requests and enters writes; what is no plain write is left to a verb: the class that uses this defines ``handle`` and ``answered``.

    ``store`` is read, and, if it ``is_here``, takes what needs no lease; ``put_elsewhere(key, obj, mod_revision, lease)`` everything else.
    ``compactor.written()`` is called while that ``is_armed`` is false, ``on_policy(shelf, revision)`` after writes to a shelf that is policy.
    ``plain`` has for each (verb, subresource) what is asked for a plain write, and what its sender is told (None: the object).
    ``standing`` has the resources of which a read is more than a look.
    ``make(self, shelf, request)`` is (key, obj, mod_revision, lease), or None when the write is not that plain: then it has done nothing.
    Nobody is asked while it ``has_others`` who have a say. ``seal(obj)`` is an object as it is stored; None: as it is.
    """

    def __init__(
        self, Agenda clock not None, Trace trace not None, RevisionStore store not None, bint is_here, put_elsewhere not None,
        compactor not None, on_policy not None, seal, dict shelves not None, dict plain not None,
    ):
        self.clock = clock
        self.trace = trace
        self.store = store
        self.is_here = is_here
        self.put_elsewhere = put_elsewhere
        self.compactor = compactor
        self.on_policy = on_policy
        self.seal = seal
        self.shelves = shelves
        self.plain = plain
        self.standing = {}
        self.audit = []

    def handle(self, Request request not None):
        """The verb of a request: a generator that asks, and returns the answer."""
        raise NotImplementedError

    def answered(self, verb, tuple asked not None):
        """What a verb is told that has asked for more than to read or write one key."""
        raise NotImplementedError

    def by_verb(self, Request request not None):
        """Answer a request the general way. Raises what its verb raises, and what ``answered`` does."""
        return self.go_on(self.handle(request), None)

    def go_on(self, verb not None, answer):
        """Let a verb begin (``answer`` is None) or go on with an answer, and tell it what it asks for, until it returns."""
        cdef PyObject* said
        cdef tuple asked
        cdef KeyValue found
        while True:
            is_question = PyIter_Send(verb, answer, &said)
            answer = <object> said
            Py_DECREF(answer)
            if not is_question:
                return answer
            asked = answer
            if asked[0] == "get":
                found = self.store.head(asked[1])
                answer = None if found is None or not found.version else found
            elif asked[0] == "put_if":
                answer = self.put(asked[1], asked[2], asked[3], asked[4] if len(asked) > 4 else 0)
            else:
                answer = self.answered(verb, asked)

    def call(self, Request request not None):
        """Execute a request and return the answer. Raises what ``by_verb`` raises."""
        cdef tuple way, made
        cdef object found
        if request.verb == "get":
            found = self.read(request)
            return self.by_verb(request) if found is None else found
        way = self.plain.get((request.verb, request.subresource))
        if way is not None:
            made = self.made(request, way[0])
            if made is not None and self.write(request, self.shelves[request.resource], made[0], made[1], made[2], made[3]):
                return made[1] if way[1] is None else way[1]
        return self.by_verb(request)

    cdef object read(self, Request request):
        """What a plain read finds; None: ask the verb."""
        cdef Shelf shelf = None if request.subresource or request.options else self.shelves.get(request.resource)
        cdef KeyValue found = None
        cdef object obj
        if shelf is not None and shelf.name not in self.standing:
            found = self.store.head(shelf.key(request.namespace, request.name))
        if found is None or not found.version:
            return None
        obj = value_of(found)
        return obj if obj["metadata"]["resourceVersion"] else None  # else its writer has not entered it yet

    cpdef tuple made(self, Request request, make):
        """What a plain write stores, as ``make`` says it; None: ask the verb. Options are for verbs, but a patch has its language there."""
        cdef bint is_plain = not self.has_others and (not request.options or request.verb == "patch")
        cdef Shelf shelf = self.shelves.get(request.resource) if is_plain else None
        cdef tuple made = None if shelf is None else make(self, shelf, request)
        return made if made is None or self.seal is None else (made[0], self.seal(made[1]), made[2], made[3])

    def report(self, Shelf shelf not None, Request request not None):
        """Make what is stored after a report of somebody who has the stored object and changed nothing but its status."""
        cdef KeyValue found = None if shelf.judge is None else self.store.head(shelf.key(request.namespace, request.name))
        cdef object obj = None if found is None or not found.version else reported(value_of(found), request.obj, shelf.prepare, shelf.judge)
        return None if obj is None else (found.key, obj, found.mod_revision, found.lease)

    cdef int64_t write(self, Request request, Shelf shelf, bytes key, object obj, int64_t mod_revision, int64_t lease) except -1:
        """Store an object in place of the one of ``mod_revision`` (0: none), and enter it. Return the revision, 0 when there is another by now."""
        cdef int64_t revision = self.put(key, obj, mod_revision, lease)
        if revision:
            self.enter(request, shelf, key, obj, revision, False)
        return revision

    cdef int64_t put(self, bytes key, object obj, int64_t mod_revision, int64_t lease) except -1:
        """Store an object in place of the one of ``mod_revision``. Return the revision, 0 when there is another by now."""
        if lease or not self.is_here:
            return self.put_elsewhere(key, obj, mod_revision, lease)
        return self.store.replace(key, obj, mod_revision, 0)

    def committed(self, Request request not None, Shelf shelf not None, bytes key not None, obj, int64_t revision, bint is_gone=False):
        """Enter a write that was taken; what is gone keeps the revision of the write before."""
        self.enter(request, shelf, key, obj, revision, is_gone)

    cdef int enter(self, Request request, Shelf shelf, bytes key, object obj, int64_t revision, bint is_gone) except -1:
        cdef int64_t now_ns = self.clock.now_ns
        if not is_gone:
            PyDict_SetItem(obj["metadata"], "resourceVersion", f"{revision}")  # frozen or not
        self.trace.append((now_ns, request.user, request.verb, shelf.name, key.decode(), revision))
        if shelf.is_traced and not is_gone:
            self.trace.add(obj)
        if shelf.is_policy:
            self.on_policy(shelf, revision)
        if not self.compactor.is_armed:
            self.compactor.written()
        for follower in self.audit:
            if isinstance(follower, Follower):
                (<Follower> follower).wrote(now_ns, request, obj, revision)
            else:
                follower(now_ns, request, obj, revision)
        return 0
