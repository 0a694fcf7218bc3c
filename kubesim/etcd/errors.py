"""The errors with which etcd refuses a request. Each has a gRPC status code and etcd's exact message, which real clients match on.

``Compacted`` and ``FutureRevision`` are defined by the store and do not derive from ``EtcdError``, but ``status_of`` handles them too.
Upstream: etcd ``api/v3rpc/rpctypes/error.go``.
"""

from kubesim._core.store.revision_store import Compacted, FutureRevision
from kubesim.errors import PicklableError

INVALID_ARGUMENT = 3
NOT_FOUND = 5
FAILED_PRECONDITION = 9
OUT_OF_RANGE = 11


class EtcdError(PicklableError):
    """A request that etcd refuses. ``code`` is the gRPC status code, ``message`` etcd's own text."""

    code = INVALID_ARGUMENT
    message = ""

    def __init__(self) -> None:
        super().__init__(self.message)


class Refused(EtcdError):
    """An error with an explicit gRPC code and message: one that another member or server has returned, or one of the transport."""

    def __init__(self, code: int, message: str) -> None:
        self.code = code
        self.message = message
        super().__init__()


class KeyNotProvided(EtcdError):
    """The key of a request is empty."""

    message = "etcdserver: key is not provided"


class KeyNotFound(EtcdError):
    """A put with ``ignore_value`` or ``ignore_lease`` names a missing key, or an operation of a transaction is empty."""

    message = "etcdserver: key not found"


class ValueProvided(EtcdError):
    """A put has both a value and ``ignore_value``."""

    message = "etcdserver: value is provided"


class LeaseProvided(EtcdError):
    """A put has both a lease and ``ignore_lease``."""

    message = "etcdserver: lease is provided"


class InvalidSortOption(EtcdError):
    """A range request has an unknown sort order or target."""

    message = "etcdserver: invalid sort option"


class TooManyOperations(EtcdError):
    """A transaction has more compares or operations than the limit allows."""

    message = "etcdserver: too many operations in txn request"


class DuplicateKey(EtcdError):
    """A branch of a transaction puts the same key twice, or both puts and deletes it."""

    message = "etcdserver: duplicate key given in txn request"


class WatchRangeEmpty(EtcdError):
    """A watch's range ends before it begins. etcd sends the message as the reason of a cancellation."""

    message = "mvcc: watcher range is empty"


class LeaseNotFound(EtcdError):
    """A put or a revoke names a lease that does not exist, or has expired."""

    code = NOT_FOUND
    message = "etcdserver: requested lease not found"


class LeaseExists(EtcdError):
    """A grant names a lease ID that is in use."""

    code = FAILED_PRECONDITION
    message = "etcdserver: lease already exists"


class LeaseTtlTooLarge(EtcdError):
    """A grant asks for more than 9,000,000,000 seconds."""

    code = OUT_OF_RANGE
    message = "etcdserver: too large lease TTL"


def status_of(error: Exception) -> tuple[int, str]:
    """Return the gRPC code and the message of an etcd error. Raises TypeError for any other exception."""
    if isinstance(error, EtcdError):
        return error.code, error.message
    if isinstance(error, Compacted):
        return OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted"
    if isinstance(error, FutureRevision):
        return OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"
    raise TypeError(f"not an error of etcd: {error!r}")
