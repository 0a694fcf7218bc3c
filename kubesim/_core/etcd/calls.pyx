"""The calls of etcd's KV service on one member, for every transport, and the queue through which all writes of the API are proposed.

A real server batches its input. Then the writes of a batch are proposed together and share a timeout, and its reads share a read barrier.
In a simulation each call is a batch of its own. Upstream: etcd ``server/etcdserver/api/v3rpc/key.go``, ``quota.go``, ``v3_server.go``.
"""

cimport cython
from libc.stdint cimport uint32_t, uint64_t

from kubesim._core.etcd.backend cimport Backend, quota_cost
from kubesim._core.etcd.executor cimport execute_kv
from kubesim._core.etcd.kv_messages cimport execute_message, is_serializable, request_of
from kubesim._core.etcd.kv_wire cimport WireRequest
from kubesim._core.etcd.named_tuples cimport build
from kubesim._core.etcd.validation cimport is_read_only, validate

from functools import partial


cdef class CallQueue:
    """The compiled base of ``kubesim.etcd.api.context.Context``, which has what happens once per batch, or seldom.

    ``api_class`` is the request that carries a message through the log, and ``encode`` encodes an InternalRaftRequest.
    ``wrap`` encodes one around a ``WireRequest``.
    """

    cdef readonly object member, settings, cluster_id
    cdef object api_class, encode, wrap
    cdef uint64_t request_count, member_id
    cdef list writes, write_callbacks, reads

    def __init__(self, member, settings, cluster_id, type api_class not None, encode, wrap):
        self.member, self.settings, self.cluster_id = member, settings, cluster_id
        self.member_id = member.member_id
        self.api_class, self.encode, self.wrap = api_class, encode, wrap
        self.writes, self.write_callbacks, self.reads = [], [], []

    cpdef dict header_at(self, revision):
        """Return the header of a response."""
        member = self.member
        return {"cluster_id": self.cluster_id, "member_id": member.member_id, "raft_term": member.node.raft.term, "revision": revision}

    cpdef dict with_header(self, dict response):
        """Complete a response's header in place, and return the response. The revision defaults to the store's current one."""
        cdef dict header = response.get("header")
        revision = header.get("revision") if header else 0
        response["header"] = self.header_at(revision or self.member.state.store.revision)
        return response

    cpdef queue_write(self, call, str kind, message, done):
        """Propose a request as the user of ``call``, which may be None. Raises InvalidToken, RequestTooLarge."""
        cdef dict header = {"ID": self.next_request_id()}
        if call is not None and self.member.state.auth.enabled:
            caller = self.caller(call)
            if caller.revision:  # an anonymous caller has the auth revision 0
                header["username"], header["auth_revision"] = caller
        request = {kind: message, "header": header}
        encoded = self.wrap(request) if type(message) is WireRequest else self.encode(request)
        if len(encoded) > self.settings.request_bytes_max:
            raise self.too_large_error
        self.writes.append(build(self.api_class, ("api", request, encoded)))
        self.write_callbacks.append(done)
        self.on_queued()

    cdef object next_request_id(self):
        """16 bits of the member's ID, 16 of its epoch, and 32 of a counter. With the top bit set, every ID has the same encoded length."""
        cdef uint64_t epoch_bits = self.member.epoch
        self.request_count += 1
        return (self.member_id & 0xFFFF | 0x8000) << 48 | (epoch_bits & 0xFFFF) << 32 | <uint32_t> self.request_count

    cdef on_queued(self):
        if self.member.schedule_batch is None:
            self.flush()
        elif len(self.writes) + len(self.reads) == 1:
            self.member.request_batch()

    def flush(self):
        """Submit the queued calls."""
        while self.writes or self.reads:  # a callback may queue more
            writes, callbacks, reads = self.writes, self.write_callbacks, self.reads
            self.writes, self.write_callbacks, self.reads = [], [], []
            if writes:
                self.submit_writes(writes, callbacks)
            if reads:
                self.after_read_barrier(partial(_serve_reads, reads))


def _serve_reads(list reads, _, error):
    cdef KvCall call
    for call in reads:
        if error is None:
            call.read()
        else:
            call.respond(None, error)


@cython.final
cdef class KvCall:
    """A range, put, delete or transaction: the exchange of its transport, and the callback of its proposal.

    The response to a dict is a dict, and that to a ``WireRequest`` may be bytes.
    """

    cdef CallQueue context
    cdef str kind
    cdef object call, message
    cdef WireRequest wire  # the message, unless that is a dict
    cdef object sink  # None once the call has ended or was abandoned

    def __init__(self, CallQueue context not None, str kind not None, call, sink):
        self.context, self.kind, self.call, self.sink = context, kind, call, sink

    def receive(self, message):
        """Keep the request until ``half_close``."""
        self.message = message
        self.wire = message if type(message) is WireRequest else None

    def half_close(self):
        """Start the call, now that the request is complete."""
        self.message = self.message or {}
        try:
            self.start()
        except Exception as error:
            self.respond(None, error)

    def resume(self):
        """Do nothing, since there is only one response."""

    def close(self):
        """Abandon the call. A write that it has proposed may still be applied."""
        self.sink = None

    def __call__(self, response, error):
        self.respond(response, error)

    cdef start(self):
        context, member = self.context, self.context.member
        if member.node.raft.learner or self.call.needs_leader:
            context.check_member(self.call, serves_learner=self.kind == "range" and self.is_serializable())
        cdef Backend backend = member.state.backend
        if not backend.fits_quota(quota_cost(self.kind, self.message) if self.wire is None else self.wire.quota_cost):
            return context.refuse_for_space(self)
        request = request_of(self.kind, self.message) if self.wire is None else self.wire.request
        validate(request, context.settings.operations_max)
        if not is_read_only(request):
            if self.kind == "txn" and member.state.alarms.active:
                context.check_nested_puts(self.message)
            context.queue_write(self.call, self.kind, self.message, self)
        elif self.is_serializable():
            self.read()
        else:
            context.reads.append(self)
            context.on_queued()

    cdef bint is_serializable(self) except -1:
        return is_serializable(self.kind, self.message) if self.wire is None else self.wire.is_serializable

    cdef read(self):
        if self.sink is None:
            return
        state = self.context.member.state
        try:
            if state.auth.enabled:
                self.context.check_permissions(self.call, self.kind, self.message)
            response = execute_message(state, self.kind, self.message) if self.wire is None else execute_kv(state, self.wire.request)
        except Exception as error:
            self.respond(None, error)
        else:
            self.respond(response, None)

    cdef respond(self, response, error):
        sink, self.sink = self.sink, None
        if sink is None:
            return
        if error is None:
            sink.send(self.completed(response))
        sink.end(error)

    cdef completed(self, response):
        context = self.context
        if type(response) is dict:  # also for a ``WireRequest`` that has come back from the leader, as a dict
            return context.with_header(response)
        return self.wire.encode_response(response, context.cluster_id, context.member_id, context.member.node.raft.term)
