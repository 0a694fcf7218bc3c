# cython: boundscheck=True, nonecheck=True
"""Serves gRPC calls on HTTP/2 streams: their messages, deadlines and status.

An *exchange* is the side of a call that is independent of the transport (``etcd/api/transport.py``). ``server/etcd/grpc.py`` supplies the
routes, and handles what is rare: refusals, errors and compression.
"""

cimport cython
from libc.stdint cimport int64_t

from kubesim._core.server.grpc_messages cimport Messages, with_length_prefix
from kubesim._core.server.streams cimport Stream

cdef dict TIMEOUT_UNITS_NS = {"H": 3600 * 10**9, "M": 60 * 10**9, "S": 10**9, "m": 10**6, "u": 1000, "n": 1}
cdef int64_t TIMEOUT_NS_MAX = 10**18  # 31 years; a longer timeout is none
cdef int64_t DEADLINE_STEP_NS = 10**6


cpdef int64_t timeout_ns_of(str text) except -1:
    """Parse a ``grpc-timeout`` header; 0 if it is missing or invalid.

    >>> timeout_ns_of("5S")
    5000000000
    """
    if not text:
        return 0
    cdef Py_ssize_t last = len(text) - 1, i
    cdef int64_t unit_ns = TIMEOUT_UNITS_NS.get(text[last], 0), number = 0, digit
    for i in range(last):
        digit = <int64_t> ord(text[i]) - ord("0")
        if not 0 <= digit <= 9 or number > TIMEOUT_NS_MAX // 10:
            return 0
        number = 10 * number + digit
    return number * unit_ns if unit_ns and number <= TIMEOUT_NS_MAX // unit_ns else 0


@cython.final
cdef class Route:
    """One method. ``open_exchange(metadata, sink)`` begins a call."""

    cdef object decode, encode, open_exchange
    cdef bint has_response_stream

    def __init__(self, decode, encode, open_exchange, bint has_response_stream):
        self.decode, self.encode = decode, encode
        self.open_exchange = open_exchange
        self.has_response_stream = has_response_stream


cdef class Dispatcher:
    """The calls of all connections of a member. Consecutive calls of one instant share a timer, if their timeouts round to the same ms.

    A subclass provides ``metadata_of``, ``refuse``, ``decompress``, ``trailers_of``, ``missing_request_error`` and ``deadline_error``.

    Args:
        routes: The ``Route`` of each path.
        member: Has the timers.
        monitor: Ends the streams that require a leader when there is none.
        message_bytes_max: The limit of a request.
        headers, ok_trailers: The encoded blocks around a successful response.
    """

    cdef dict routes
    cdef object member, monitor
    cdef readonly int64_t message_bytes_max
    cdef bytes headers, ok_trailers
    cdef object kernel
    cdef Deadline last_deadline
    cdef tuple last_credentials
    cdef object last_metadata

    def __init__(self, dict routes, member, monitor, int64_t message_bytes_max, bytes headers, bytes ok_trailers):
        self.routes = routes
        self.member, self.monitor = member, monitor
        self.message_bytes_max = message_bytes_max
        self.headers, self.ok_trailers = headers, ok_trailers
        self.kernel = member.kernel

    def open_stream(self, common_name, Stream stream not None):
        """Begin a call and return the stream's handler. ``common_name`` is that of the client's TLS certificate."""
        cdef dict headers = <dict> stream.headers
        cdef Route route = self.routes.get(headers.get(":path"))
        if route is None or not (<str> headers.get("content-type", "")).startswith("application/grpc"):
            return self.refuse(stream)
        credentials = (headers.get("token", headers.get("authorization")), headers.get("hasleader"), common_name)
        if credentials != self.last_credentials:
            self.last_credentials, self.last_metadata = credentials, self.metadata_of(*credentials)
        cdef GrpcCall call = GrpcCall.__new__(GrpcCall)
        call.dispatcher, call.route, call.stream = self, route, stream
        call.begin(self.last_metadata, timeout_ns_of(headers.get("grpc-timeout")))
        return call

    cdef Deadline deadline_after(self, int64_t timeout_ns):
        timeout_ns = (timeout_ns + DEADLINE_STEP_NS - 1) // DEADLINE_STEP_NS * DEADLINE_STEP_NS
        cdef int64_t now_ns = self.kernel.now_ns
        cdef Deadline deadline = self.last_deadline
        if deadline is None or not deadline.calls or deadline.start_ns != now_ns or deadline.timeout_ns != timeout_ns:
            deadline = self.last_deadline = Deadline.__new__(Deadline)
            deadline.start_ns, deadline.timeout_ns, deadline.calls = now_ns, timeout_ns, {}
            deadline.timer = self.member.after(timeout_ns, self._expire, deadline)
        return deadline

    cdef leave_deadline(self, Deadline deadline, GrpcCall call):
        del deadline.calls[call]
        if not deadline.calls:
            self.member.cancel(deadline.timer)

    def _expire(self, Deadline deadline):
        for call in list(deadline.calls):
            call.end(self.deadline_error())


@cython.final
cdef class Deadline:
    cdef int64_t start_ns, timeout_ns
    cdef dict calls  # an ordered set
    cdef object timer


@cython.final
cdef class GrpcCall:
    """The handler of a stream, and the sink of its exchange."""

    cdef Dispatcher dispatcher
    cdef Route route
    cdef Stream stream
    cdef Messages messages
    cdef Deadline deadline
    cdef object exchange  # None once the call is closed
    cdef bint has_request, has_sent_headers, has_sent_status

    cdef begin(self, metadata, int64_t timeout_ns):
        self.messages = Messages.__new__(Messages)
        self.messages.bytes_max = self.dispatcher.message_bytes_max
        if timeout_ns:
            self.deadline = self.dispatcher.deadline_after(timeout_ns)
            self.deadline.calls[self] = None
        if self.route.has_response_stream and metadata.needs_leader:
            self.dispatcher.monitor.add(self)
        try:
            self.exchange = self.route.open_exchange(metadata, self)
        except Exception as error:
            self.end(error)

    # -- called by the stream

    def data(self, bytes data):
        """Pass on each request message that these bytes complete."""
        if self.exchange is not None:
            self.messages.add(data)
        while self.exchange is not None:
            try:
                message = self.next_message()
            except Exception as error:
                self.end(error)
                return
            if message is None:
                return
            self.exchange.receive(message)

    cdef next_message(self):
        data = self.messages.take()
        if data is None:
            return None
        self.has_request = True
        return self.route.decode(self.dispatcher.decompress(self.stream, data) if self.messages.is_compressed else data)

    def end_of_request(self):
        """The client has sent its last message."""
        if self.exchange is None:
            return
        if not self.has_request and not self.route.has_response_stream:
            self.end(self.dispatcher.missing_request_error(self.messages.unread_bytes > 0))
        else:
            self.exchange.half_close()

    def writable(self):
        """Continue sending responses, now that the send buffer has space."""
        if self.exchange is not None:
            self.exchange.resume()

    cpdef reset(self):
        """Release the call's timer and its exchange."""
        if self.deadline is not None:
            self.dispatcher.leave_deadline(self.deadline, self)
            self.deadline = None
        if self.route.has_response_stream:
            self.dispatcher.monitor.drop(self)
        exchange, self.exchange = self.exchange, None
        if exchange is not None:
            exchange.close()

    # -- called by the exchange

    def send(self, message):
        """Send a response, which may be encoded already."""
        if self.has_sent_status:
            return
        data = with_length_prefix(message if type(message) is bytes else self.route.encode(message))
        if not self.route.has_response_stream:
            self.has_sent_status = True
            self.stream.send_response(self.dispatcher.headers, data, self.dispatcher.ok_trailers)
            return
        if not self.has_sent_headers:
            self.has_sent_headers = True
            self.stream.send_headers(self.dispatcher.headers)
        self.stream.send(data)

    cpdef end(self, error):
        """End the call with the status of ``error``, or with OK if it is None."""
        if not self.has_sent_status:
            self.has_sent_status = True
            trailers = self.dispatcher.ok_trailers if error is None else self.dispatcher.trailers_of(error)
            self.stream.end(trailers if self.has_sent_headers else self.dispatcher.headers + trailers)
        self.reset()

    def is_full(self):
        """Whether the send buffer is full."""
        return self.stream.is_full
