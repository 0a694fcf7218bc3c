"""Maps errors to gRPC status codes and messages, and those codes to the HTTP statuses of etcd's JSON gateway."""

import sys
import traceback

from kubesim._core.server.grpc_messages import TooLarge
from kubesim._core.store.revision_store import Compacted, FutureRevision
from kubesim.etcd.errors import EtcdError, status_of
from kubesim.etcd.wire.codec import DecodeError
from kubesim.etcd.wire.json_text import JsonError

UNKNOWN, INVALID_ARGUMENT, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED, INTERNAL, UNAVAILABLE = 2, 3, 4, 8, 13, 14
HTTP_STATUS = {  # by gRPC status code
    0: 200,  # OK
    1: 499,  # CANCELLED
    2: 500,  # UNKNOWN
    3: 400,  # INVALID_ARGUMENT
    4: 504,  # DEADLINE_EXCEEDED
    5: 404,  # NOT_FOUND
    6: 409,  # ALREADY_EXISTS
    7: 403,  # PERMISSION_DENIED
    8: 429,  # RESOURCE_EXHAUSTED
    9: 400,  # FAILED_PRECONDITION
    10: 409,  # ABORTED
    11: 400,  # OUT_OF_RANGE
    12: 501,  # UNIMPLEMENTED
    13: 500,  # INTERNAL
    14: 503,  # UNAVAILABLE
    15: 500,  # DATA_LOSS
    16: 401,  # UNAUTHENTICATED
}


def code_and_message(error: Exception) -> tuple[int, str]:
    """Return the gRPC code and message for a client. An unexpected exception is also printed, and becomes INTERNAL."""
    if isinstance(error, (EtcdError, Compacted, FutureRevision)):
        return status_of(error)
    if isinstance(error, TooLarge):
        return RESOURCE_EXHAUSTED, str(error)
    if isinstance(error, JsonError):
        return INVALID_ARGUMENT, str(error)
    if isinstance(error, DecodeError):
        return INTERNAL, f"grpc: error while marshaling or unmarshaling: {error}"
    print("kubesim etcd: an error of its own while it served a request:", file=sys.stderr)
    traceback.print_exception(error, file=sys.stderr)
    return INTERNAL, f"kubesim: internal error: {type(error).__name__}: {error}"
