"""The errors that the compiled code raises. ``kubesim.etcd.errors`` exports them with all others."""

from kubesim.errors import PicklableError

INVALID_ARGUMENT = 3
NOT_FOUND = 5


class EtcdError(PicklableError):
    """A request that etcd refuses. ``code`` is the gRPC status code, ``message`` etcd's own text."""

    code = INVALID_ARGUMENT
    message = ""

    def __init__(self) -> None:
        super().__init__(self.message)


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


class LeaseNotFound(EtcdError):
    """A put or a revoke names a lease that does not exist, or has expired."""

    code = NOT_FOUND
    message = "etcdserver: requested lease not found"
