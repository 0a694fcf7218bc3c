from libc.stdint cimport int64_t

cdef class Sender:
    cdef readonly object write, is_full
    cdef readonly dict streams           # the open streams, by ID
    cdef dict waiting                    # an ordered set of the streams that flow control blocks
    cdef readonly int64_t window         # how many more bytes the peer accepts on all streams together
    cdef bint owes_table_size            # the peer has lowered HEADER_TABLE_SIZE, which the next header block must confirm

    cpdef bytes next_block(self, bytes block)

cdef class Stream:
    cdef readonly Sender connection
    cdef readonly int64_t number         # the stream ID
    cdef readonly object headers
    cdef public object handler           # None once the stream is closed
    cdef public int64_t window           # how many more bytes the peer accepts
    cdef readonly bint is_closed
    cdef readonly bint is_remote_closed  # the peer has sent END_STREAM
    cdef int64_t unacknowledged_bytes    # received since the last WINDOW_UPDATE
    cdef object queue                    # a deque of unsent data; None until it is needed
    cdef Py_ssize_t queue_offset         # how much of its first item was sent
    cdef readonly int64_t queued_bytes
    cdef public bytes queued_trailers    # to be sent after the queue, unless None
    cdef bint was_full                   # the handler has seen ``is_full``, and waits for ``writable``

    cpdef send(self, bytes data)
    cpdef send_headers(self, bytes block)
    cpdef send_response(self, bytes headers, bytes data, bytes trailers)
    cpdef end(self, bytes block)
    cpdef send_end(self, bytes block)
    cpdef reset(self, int code)
    cpdef close(self)
    cpdef abort(self)
    cpdef flush(self)
    cpdef end_input(self)
    cdef int fail(self, int code) except -1
    cdef int notify_writable(self) except -1
