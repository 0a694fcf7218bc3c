"""The steps that every committed request of the API takes. ``etcd/replicated.py`` describes them, and has the rarer ones."""

cimport cython

from kubesim._core.etcd.backend cimport Backend, quota_cost, stored_bytes
from kubesim._core.etcd.kv_messages cimport execute_message

from kubesim._core.etcd.kv_messages import KINDS


@cython.final
cdef class Applier:
    """``admit`` checks permissions and alarms. ``run_handler`` executes the kinds of request that are not of the KV service."""

    cdef object admit, run_handler, no_space_error

    def __init__(self, admit, run_handler, no_space_error):
        self.admit, self.run_handler, self.no_space_error = admit, run_handler, no_space_error

    def apply(self, state, now_ns, dict request not None):
        """Execute a committed request and return its response. Raises EtcdError, Compacted, FutureRevision.

        A request that fails changes nothing, except that, as in etcd, one that exceeds the quota takes effect and then fails.
        """
        cdef Backend backend = state.backend
        kind = kind_of(request)
        message, store = request[kind], state.store
        if state.auth.enabled or state.alarms.active:
            self.admit(state, kind, request)
        revision_before = store.revision
        is_within_quota = backend.fits_quota(quota_cost(kind, message))
        if kind in KINDS:
            response = execute_message(state, kind, message, request.get("header", {}).get("_parsed"))
        else:
            response = self.run_handler(state, now_ns, kind, request)
        backend.grow(stored_bytes(store.changes(revision_before)))
        if not is_within_quota:
            raise self.no_space_error
        return response


cdef str kind_of(dict request):
    """Return the name of the operation in an InternalRaftRequest."""
    for name in request:
        if name != "header" and name != "ID":
            return name
    raise ValueError("the request has no operation")
