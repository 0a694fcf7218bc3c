# The state of one Raft member. Names follow raft.go of etcd's raft library.
from libc.stdint cimport int64_t, uint64_t

from kubesim._core.raft.log cimport RaftLog
from kubesim._core.raft.progress cimport Progress


cdef class Raft:
    cdef readonly object settings
    cdef readonly object id
    cdef readonly int64_t term                  # never decreases, not even across a restart
    cdef readonly object vote                   # the member voted for in this term, or NONE; survives restarts
    cdef readonly object lead                   # the leader's ID; NONE if unknown
    cdef readonly str role
    cdef readonly bint learner
    cdef readonly RaftLog log
    cdef readonly object tracker                # the configuration, each member's Progress, and the votes of a campaign
    cdef readonly object read_only              # reads that wait for a quorum of heartbeat responses
    cdef readonly list pending_reads            # reads that wait for the leader's first commit in its term
    cdef readonly object transferee             # the target of a leadership transfer, or NONE
    cdef public int64_t election_elapsed        # this and the next two fields are in ticks
    cdef public int64_t heartbeat_elapsed
    cdef public int64_t randomized_election_ticks
    cdef int64_t pending_conf_index             # no membership change is accepted until this index is applied
    cdef uint64_t uncommitted_bytes
    cdef object random                          # draws the election timeouts

    # Output, which Node collects.
    cdef list messages                          # may be sent at once
    cdef list messages_after_append                      # acknowledgements and votes, to be sent once the log and hard state are durable
    cdef list read_states                       # confirmed linearizable reads, for the application

    # Copies from settings and tracker, for speed.
    cdef int64_t election_ticks
    cdef int64_t heartbeat_ticks
    cdef uint64_t message_bytes_max
    cdef uint64_t uncommitted_bytes_max
    cdef dict progress                          # member ID -> Progress
    cdef list peers                             # (ID, Progress) of the other members, by ID
    cdef list incoming                          # the Progress of the voters
    cdef list outgoing                          # the Progress of the outgoing voters of a joint configuration
    cdef bint auto_leave                        # the leader leaves the joint configuration automatically

    cpdef send(self, object message)
    cdef int acknowledge(self, object member, int64_t index) except -1
    cdef bint maybe_send_append(self, object member, Progress progress, bint send_if_empty) except -1
    cdef bint maybe_send_snapshot(self, object member, Progress progress) except -1
    cdef int broadcast_append(self) except -1
    cpdef broadcast_heartbeat(self, object context=*)
    cdef bint append_entries(self, list entries) except -1
    cdef bint maybe_commit(self) except -1
    cpdef bint committed_in_term(self) except -1
    cpdef request_read(self, object request)
    cpdef confirm_read(self, object request)
    cpdef answer_read(self, object request, int64_t index)
    cdef int reset(self, int64_t term) except -1
    cdef int become_follower(self, int64_t term, object lead) except -1
    cdef int become_leader(self) except -1
    cdef int campaign(self, str kind) except -1
    cdef int maybe_campaign(self, str kind) except -1
    cpdef bint may_vote(self, object request) except -1
    cpdef bint promotable(self) except -1
    cdef bint restore(self, object snapshot) except -1
    cdef object switch_config(self, object config, dict progress)
    cdef int copy_from_tracker(self) except -1
