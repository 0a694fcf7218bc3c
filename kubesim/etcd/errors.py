"""The errors with which etcd refuses a request. Each has a gRPC status code and etcd's exact message, which real clients match on.

``Compacted`` and ``FutureRevision`` are defined by the store and do not derive from ``EtcdError``, but ``status_of`` handles them too.
Upstream: etcd ``api/v3rpc/rpctypes/error.go``.
"""

# ruff: noqa: PLC0414
from kubesim._core.etcd.errors import INVALID_ARGUMENT as INVALID_ARGUMENT
from kubesim._core.etcd.errors import NOT_FOUND as NOT_FOUND
from kubesim._core.etcd.errors import DuplicateKey as DuplicateKey
from kubesim._core.etcd.errors import EtcdError as EtcdError
from kubesim._core.etcd.errors import InvalidSortOption as InvalidSortOption
from kubesim._core.etcd.errors import KeyNotFound as KeyNotFound
from kubesim._core.etcd.errors import KeyNotProvided as KeyNotProvided
from kubesim._core.etcd.errors import LeaseNotFound as LeaseNotFound
from kubesim._core.etcd.errors import LeaseProvided as LeaseProvided
from kubesim._core.etcd.errors import TooManyOperations as TooManyOperations
from kubesim._core.etcd.errors import ValueProvided as ValueProvided
from kubesim._core.store.revision_store import Compacted, FutureRevision

FAILED_PRECONDITION = 9
OUT_OF_RANGE = 11
UNIMPLEMENTED = 12


class Refused(EtcdError):
    """An error with an explicit gRPC code and message: one that another member or server has returned, or one of the transport."""

    def __init__(self, code: int, message: str) -> None:
        self.code = code
        self.message = message
        super().__init__()


class WatchRangeEmpty(EtcdError):
    """A watch's range ends before it begins. etcd sends the message as the reason of a cancellation."""

    message = "mvcc: watcher range is empty"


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
