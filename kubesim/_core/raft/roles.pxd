# The entry points of Raft's state machine: advance a member's clock by one tick, or have it process one message.
from kubesim._core.raft.fields cimport Incoming
from kubesim._core.raft.state cimport Raft


cdef int tick(Raft raft) except -1
cdef int step(Raft raft, Incoming message) except -1
