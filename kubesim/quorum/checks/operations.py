"""``Operation``, one client call in the recorded history of a simulated etcd cluster, and helpers that classify and describe requests.

The consistency checks read this history. A request is a tuple that starts with its kind (``etcd/requests.py`` lists them all):

    ("put", key, value, lease)                   "put_if" and "delete_if", the conditional writes, also start with the key
    ("range", key, range_end, revision, limit)
    ("delete_range", key, range_end)
    ("txn", TxnRequest)
    ("api", message, encoded)                    a message of the gRPC API
    ("barrier",)                                 a linearizable read by a real etcd client, of which only the revision is recorded
"""

from dataclasses import dataclass
from typing import Any

from kubesim._core.store.records import KeyValue
from kubesim.etcd.kv import DeleteRequest, PutRequest, RangeRequest
from kubesim.etcd.requests import Request
from kubesim.etcd.service import is_read_only
from kubesim.etcd.txn import TxnRequest
from kubesim.etcd.unavailable import ClusterError
from kubesim.kernel.time import SECOND

KINDS_RETURNING_REVISION = ("put", "put_if", "delete_if", "revoke")  # their whole response is a revision number
RECORDS_SHOWN_MAX = 3  # the most key-values that are printed for a range
BYTES_SHOWN_MAX = 40


@dataclass(slots=True, eq=False)
class Operation:
    """A client's request with its response or error. ``str`` gives one readable line.

    Attributes:
        client: The client's name.
        request: etcd's request, as a tuple.
        called_ns: The virtual nanoseconds from the start to the call.
        returned_ns: The virtual nanoseconds from the start to the response, or None until it arrives.
        revision: The store's revision in the response, or 0 if the response has none.
    """

    client: str
    request: Request
    is_serializable: bool
    called_ns: int
    returned_count: int  # how many operations had returned at the call
    returned_ns: int | None = None
    response: Any = None
    error: Exception | None = None
    revision: int = 0

    def __str__(self) -> str:
        end = "" if self.returned_ns is None else f"{self.returned_ns / SECOND:.6f}s"
        local = " (serializable)" if self.is_serializable else ""
        return f"{self.called_ns / SECOND:.6f}s..{end}  {self.client}: {describe(self.request)}{local} -> {self._outcome()}"

    def _outcome(self) -> str:
        if self.is_outcome_unknown:
            return "unknown" if self.error is None else f"unknown ({self.error})"
        if self.error is not None:
            return f"error ({self.error})"
        kind = self.request[0]
        at = f"revision {self.revision}"
        if kind == "range":
            return f"{_format_records(self.response.kvs)} at {at}"
        if kind == "delete_range":
            return f"{self.response.deleted} deleted at {at}"
        if kind == "txn":
            return f"{'succeeded' if self.response.succeeded else 'failed'} at {at}"
        return at if self.revision else repr(self.response)

    @property
    def is_outcome_unknown(self) -> bool:
        """Whether the client cannot know if the operation took effect."""
        return self.returned_ns is None or (isinstance(self.error, ClusterError) and self.error.is_outcome_unknown)

    @property
    def is_read(self) -> bool:
        """Whether the operation is a read, which is served without an entry in the Raft log."""
        return is_read(self.request)

    def touches(self, other: "Operation") -> bool:
        """Whether this operation and ``other`` have a key in common."""
        return any(_overlap(mine, theirs) for mine in _spans(self.request) for theirs in _spans(other.request))


def is_read(request: Request) -> bool:
    """Whether a request reads keys and changes nothing."""
    return request[0] in ("range", "barrier") or (request[0] == "txn" and is_read_only(request[1]))


def revision_of(request: Request, response: Any) -> int:
    """Return the store's revision in a response, or 0 if the response has none."""
    kind = request[0]
    if kind in KINDS_RETURNING_REVISION or kind == "barrier":
        return int(response)
    if kind == "api":
        return int(response.get("header", {}).get("revision", 0))
    return int(response.revision) if kind in ("range", "delete_range", "txn") else 0


def describe(request: Request) -> str:
    """Return a short description of a request, for messages."""
    kind, arguments = request[0], request[1:]
    if kind == "put":
        return f"put {_format_value(request[1])} = {_format_value(request[2])}"
    if kind == "range":
        at = f" at revision {request[3]}" if len(request) > 3 and request[3] > 0 else ""
        return f"{'get' if request[2] is None else 'range'} {_format_span(request[1], request[2])}{at}"
    if kind == "delete_range":
        return f"delete {_format_span(request[1], request[2])}"
    if kind == "txn":
        return f"txn on {', '.join(dict.fromkeys(_format_span(*span) for span in _spans(request))) or 'no key'}"
    if kind == "api":
        fields = request[1].items()
        return " ".join(f"{name} {_format_value(message.get('key', ''))}".strip() for name, message in fields if name != "header")
    return "read" if kind == "barrier" else " ".join([kind, *map(_format_value, arguments)])


def _format_value(value: Any) -> str:
    if not isinstance(value, bytes):
        return "an object" if isinstance(value, dict) else str(value)
    return repr(value[:BYTES_SHOWN_MAX])[1:] + ("..." if len(value) > BYTES_SHOWN_MAX else "")


def _format_span(key: bytes, range_end: bytes | None) -> str:
    return _format_value(key) if range_end is None else f"[{_format_value(key)}, {_format_value(range_end)})"


def _format_records(records: list[KeyValue]) -> str:
    shown = [f"{_format_value(record.key)} = {_format_value(record.value)}" for record in records[:RECORDS_SHOWN_MAX]]
    return ", ".join([*shown, "..."] if len(records) > RECORDS_SHOWN_MAX else shown) or "nothing"


Span = tuple[bytes, bytes | None]  # (key, range_end); a range_end of None means a single key, and b"\0" means no end


def _spans(request: Request) -> list[Span]:
    """The keys and ranges that a request names."""
    if request[0] in ("put", "put_if", "delete_if"):
        return [(request[1], None)]
    if request[0] in ("range", "delete_range"):
        return [(request[1], request[2])]
    return _txn_spans(request[1]) if request[0] == "txn" else []


def _txn_spans(txn: TxnRequest) -> list[Span]:
    spans = [(compare.key, compare.range_end) for compare in txn.compares]
    for operation in txn.success + txn.failure:
        if isinstance(operation, TxnRequest):
            spans += _txn_spans(operation)
        elif isinstance(operation, PutRequest):
            spans.append((operation.key, None))
        elif isinstance(operation, RangeRequest | DeleteRequest):
            spans.append((operation.key, operation.range_end))
    return spans


def _overlap(one: Span, other: Span) -> bool:
    (first_key, first_end), (second_key, _) = sorted((one, other), key=lambda span: span[0])
    if first_key == second_key:
        return True
    return first_end is not None and (first_end == b"\0" or second_key < first_end)
