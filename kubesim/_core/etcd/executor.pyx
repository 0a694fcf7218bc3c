"""Executes etcd's ranges, puts, deletes and transactions, for ``Store``, ``Quorum`` and the server alike.

A transaction runs one of two branches as a single revision. All compares, including nested ones, see the state before it. So the branches
are chosen first, then their operations are checked against that state, and only then is anything written.

``state`` is a ``kubesim.etcd.state.State``. For reads, a check may replace its store by a view of the past, which has ``range`` and the revisions.
The reference is tests/etcd/reference/executor.py.

Upstream: etcd ``server/etcdserver/txn``. Differs: ties in a sorted range keep key order, whereas etcd's sort is unstable above twelve keys.
"""

from cpython.object cimport Py_GT, Py_LT, Py_NE, PyObject_RichCompareBool
from cpython.pyport cimport PY_SSIZE_T_MAX

from kubesim._core.etcd.named_tuples cimport build, fields
from kubesim._core.store.records cimport KeyValue, value_of
from kubesim._core.store.revision_store cimport RevisionStore

from operator import attrgetter

from kubesim._core.etcd.errors import KeyNotFound, LeaseNotFound
cdef object PutRequest, PutResponse, RangeRequest, TxnRequest, TxnResponse  # faster than globals
from kubesim._core.etcd.kv_types import DeleteResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse
from kubesim._core.store.revision_store import Compacted, FutureRevision

cdef dict RELATIONS = {"NOT_EQUAL": Py_NE, "GREATER": Py_GT, "LESS": Py_LT}
# The attribute of a record for each target of a sort.
cdef dict ATTRIBUTES = {"KEY": "key", "VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "VALUE": "value"}


cpdef execute_kv(state, request):
    """Execute a valid request, and return its response. An error changes nothing.

    Raises Compacted, FutureRevision, KeyNotFound, LeaseNotFound.
    """
    store = state.store
    if type(request) is TxnRequest:
        return transact(state, store, request)
    if type(request) is PutRequest:
        check_put(state, store, request)
    return run(state, store, request)


def put_each(state, writes):
    """Put each (key, value, mod revision, lease ID) whose key has that mod revision.

    Return for each its new revision, 0 on a mismatch, or LeaseNotFound. The reference is tests/property/etcd/plain_etcd.py.
    """
    cdef RevisionStore store = state.store
    cdef list results = []
    leases = state.leases
    for key, value, mod_revision, lease_id in writes:
        lease = (<dict?> leases.by_id).get(lease_id) if lease_id else None
        if lease_id and lease is None:
            record = store.get(key)  # etcd checks the lease only if the compare succeeds
            is_match = mod_revision == (record.mod_revision if record else 0)
            results.append(LeaseNotFound() if is_match else 0)
            continue
        revision = store.compare_and_put(<bytes?> key, value, mod_revision, lease_id)
        if revision and lease is not None:
            leases.attach(lease, key)
        results.append(revision)
    return results


cdef run(state, store, request):
    if type(request) is PutRequest:
        return put(state, store, request)
    if type(request) is RangeRequest:
        return read_range(store, request)
    result = store.delete_range(request.key, request.range_end)
    return build(DeleteResponse, (result.revision, result.deleted, result.previous))


# -- puts

cdef check_put(state, store, request):
    key, _, lease, ignore_value, ignore_lease = fields(request)
    if lease and lease not in state.leases:
        raise LeaseNotFound
    if (ignore_value or ignore_lease) and store.get(key) is None:
        raise KeyNotFound


cdef inline KeyValue live_record(RevisionStore store, bytes key):
    cdef KeyValue record = store.newest_record(key)
    return None if record is None or record.version == 0 else record


cdef put(state, RevisionStore store, request):
    key, value, lease, ignore_value, ignore_lease = fields(request)
    previous = live_record(store, key)
    if previous is not None:
        value = previous.value if ignore_value else value
        lease = previous.lease if ignore_lease else lease
    cdef KeyValue record
    if lease:
        revision = state.put(key, value, lease)
    else:
        record = KeyValue.__new__(KeyValue)  # a blank record, which ``write`` fills in
        revision = store.write(record, store.index.find(key), key, value, lease=0, is_delete=False)
    return build(PutResponse, (revision, previous))


# -- ranges

cdef read_range(store, request):
    """A sort order or a filter reads the whole range. As in etcd, a sort target without an order sorts only ``limit`` + 1 keys."""
    key, range_end, revision, limit, order, target, count_only, _, min_mod, max_mod, min_create, max_create = fields(request)
    cdef bint has_filter = min_mod or max_mod or min_create or max_create
    cdef bint needs_sort = target != "KEY" or order == "DESCEND"
    if count_only or not (has_filter or needs_sort):
        found = store.range(key, range_end, revision, limit, count_only)
        return build(RangeResponse, (found.kvs, found.count, found.more, found.revision))
    cdef bint reads_all = has_filter or order != "NONE" or not 0 < limit < PY_SSIZE_T_MAX
    found = store.range(key, range_end, revision, 0 if reads_all else limit + 1)
    kvs = found.kvs
    if has_filter:
        kvs = [record for record in kvs if is_within(record.mod_revision, min_mod, max_mod)]
        kvs = [record for record in kvs if is_within(record.create_revision, min_create, max_create)]
    if needs_sort:
        kvs = sorted(kvs, key=attrgetter(ATTRIBUTES[target]), reverse=order == "DESCEND")
    cdef bint has_more = 0 < limit < len(kvs)
    return build(RangeResponse, (kvs[:limit] if has_more else kvs, found.count, has_more, found.revision))


cdef inline bint is_within(revision, lowest, highest) except -1:
    return lowest <= revision and (not highest or revision <= highest)


# -- transactions

cdef transact(state, store, request):
    cdef list outcomes = []
    cdef Py_ssize_t position = 0
    plan(state, store, request, outcomes)
    cdef RevisionStore writable = store if type(store) is RevisionStore else None
    if writable is not None:
        writable.in_transaction = True
    responses = run_branch(state, store, request, outcomes, &position)
    if writable is None:
        return build(TxnResponse, (store.revision, outcomes[0], responses))
    writable.in_transaction = False
    return build(TxnResponse, (writable.finish_revision(), outcomes[0], responses))


cdef plan(state, store, request, list outcomes):
    """Append whether a transaction succeeds, and likewise for those nested in its branch. Check the operations that will run."""
    compares, success, failure = fields(request)
    cdef bint succeeded = True
    for compare in compares:
        succeeded = succeeded and holds(store, compare)
    outcomes.append(succeeded)
    for operation in success if succeeded else failure:
        if type(operation) is PutRequest:
            check_put(state, store, operation)
        elif type(operation) is RangeRequest:
            require_revision(store, operation.revision)
        elif type(operation) is TxnRequest:
            plan(state, store, operation, outcomes)


cdef require_revision(store, revision):
    """In a transaction, a negative revision does not mean "now"."""
    if revision > store.revision:
        raise FutureRevision(revision, store.revision)
    if revision and revision < store.compact_revision:
        raise Compacted(revision, store.compact_revision)


cdef list run_branch(state, store, request, list outcomes, Py_ssize_t* position):
    """Run the branch that ``plan`` has chosen. The transaction's outcome is at ``position``, which advances."""
    _, success, failure = fields(request)
    operations = success if outcomes[position[0]] else failure
    position[0] += 1
    cdef list responses = []
    for operation in operations:
        if type(operation) is TxnRequest:
            succeeded = outcomes[position[0]]
            nested = run_branch(state, store, operation, outcomes, position)
            responses.append(build(TxnResponse, (0, succeeded, nested)))
        else:
            responses.append(run(state, store, operation))
    return responses


cdef bint holds(store, compare) except -1:
    """Whether a compare is true for every key of its range. An unknown target compares as equal."""
    key, target, relation, operand, range_end = fields(compare)
    if range_end is None and type(store) is RevisionStore:
        return holds_for(live_record(<RevisionStore> store, key), target, relation, operand)
    for record in store.range(key, range_end).kvs or [None]:
        if not holds_for(record, target, relation, operand):
            return False
    return True


cdef bint holds_for(KeyValue record, target, relation, operand) except -1:
    if record is None:  # a missing key has no value, and its version, revisions and lease are 0
        return target != "VALUE" and satisfies(0, relation, operand)
    if target == "MOD":
        return satisfies(record.mod_revision, relation, operand)
    if target == "VERSION":
        return satisfies(record.version, relation, operand)
    if target == "CREATE":
        return satisfies(record.create_revision, relation, operand)
    if target == "LEASE":
        return satisfies(record.lease, relation, operand)
    return satisfies(value_of(record) if target == "VALUE" else operand, relation, operand)


cdef bint satisfies(actual, relation, operand) except -1:
    if relation == "EQUAL":
        return actual == operand
    operator = RELATIONS.get(relation)
    return operator is None or PyObject_RichCompareBool(actual, operand, operator)
