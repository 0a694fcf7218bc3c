"""The errors of an etcd cluster: timeouts, lost connections, a missing leader, and refused membership changes.

If a write fails with an error whose ``is_outcome_unknown`` is true, it may have taken effect, or may still do so. After any other of these
errors, the write is certain to have no effect.
Upstream: etcd ``api/v3rpc/rpctypes/error.go`` and ``server/etcdserver/errors``.
"""

from kubesim.etcd.errors import FAILED_PRECONDITION, INVALID_ARGUMENT, NOT_FOUND, EtcdError

# gRPC status codes
UNKNOWN = 2
DEADLINE_EXCEEDED = 4
RESOURCE_EXHAUSTED = 8
UNAVAILABLE = 14


class ClusterError(EtcdError):
    """An error that is caused by the state of the cluster or the connection, rather than by the stored keys."""

    code = UNAVAILABLE
    is_outcome_unknown = False


class RequestTimeout(ClusterError):
    """The request did not complete within the member's request timeout, 7 s by default."""

    message = "etcdserver: request timed out"
    is_outcome_unknown = True


class TimeoutLeaderFailure(RequestTimeout):
    """The request timed out, and the leader changed meanwhile."""

    message = "etcdserver: request timed out, possibly due to previous leader failure"


class ConnectionLost(ClusterError):
    """The connection broke while the request was in flight, so it may have been executed."""

    message = "error reading from server: EOF"
    is_outcome_unknown = True


class ConnectionRefused(ClusterError):
    """No member accepted the connection, so the request was not executed."""

    message = "there is no connection available"


class DeadlineExceeded(ClusterError):
    """The client's timeout has passed."""

    code = DEADLINE_EXCEEDED
    message = "context deadline exceeded"
    is_outcome_unknown = True


class ProposalDropped(ClusterError):
    """The leader is transferring its leadership, or has been removed."""

    code = UNKNOWN
    message = "raft proposal dropped"


class LeaderChanged(ClusterError):
    """The leader changed during a linearizable read."""

    message = "etcdserver: leader changed"


class NoLeader(ClusterError):
    """The member has had no leader for too long."""

    message = "etcdserver: no leader"


class TooManyRequests(ClusterError):
    """More than 5,000 committed entries wait to be applied."""

    code = RESOURCE_EXHAUSTED
    message = "etcdserver: too many requests"


class RequestTooLarge(ClusterError):
    """The request is above 1.5 MiB."""

    code = INVALID_ARGUMENT
    message = "etcdserver: request is too large"


class NotLeader(ClusterError):
    """The request must be sent to the leader."""

    code = FAILED_PRECONDITION
    message = "etcdserver: not leader"


class BadTransferee(ClusterError):
    """The target of a leadership transfer is unknown or a learner."""

    code = FAILED_PRECONDITION
    message = "etcdserver: bad leader transferee"


class TransferTimeout(ClusterError):
    """A leadership transfer has timed out. The old leader may have stepped down all the same."""

    message = "etcdserver: request timed out, leader transfer took too long"
    is_outcome_unknown = True


class NotSupportedForLearner(ClusterError):
    """A learner serves only serializable reads and its status."""

    code = FAILED_PRECONDITION
    message = "etcdserver: rpc not supported for learner"


class MemberNotFound(ClusterError):
    """No such member, or one that was removed."""

    code = NOT_FOUND
    message = "etcdserver: member not found"


class MemberExists(ClusterError):
    """A member with this ID exists."""

    code = FAILED_PRECONDITION
    message = "etcdserver: member ID already exist"


class PeerExists(ClusterError):
    """A member with this peer URL exists."""

    code = FAILED_PRECONDITION
    message = "etcdserver: Peer URLs already exists"


class NotLearner(ClusterError):
    """The member to promote is not a learner."""

    code = FAILED_PRECONDITION
    message = "etcdserver: can only promote a learner member"


class LearnerNotReady(ClusterError):
    """The learner has less than 90 % of the leader's log."""

    code = FAILED_PRECONDITION
    message = "etcdserver: can only promote a learner member which is in sync with leader"


class TooManyLearners(ClusterError):
    """The cluster already has a learner, and only one is allowed."""

    code = FAILED_PRECONDITION
    message = "etcdserver: too many learner members in cluster"


class Unhealthy(ClusterError):
    """After the change, the members that the serving member has been connected to for 5 s would not be a quorum."""

    message = "etcdserver: unhealthy cluster"


class NotEnoughStarted(ClusterError):
    """After the change, the members that have started would not be a quorum."""

    code = FAILED_PRECONDITION
    message = "etcdserver: re-configuration failed due to not enough started members"
