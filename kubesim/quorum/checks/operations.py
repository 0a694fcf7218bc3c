"""``Operation``, one client call in the recorded history of a simulated etcd cluster, and helpers that classify and describe requests."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple, cast

from kubesim._core.store.records import KeyValue
from kubesim.etcd.kv import DeleteRequest, PutRequest, RangeRequest
from kubesim.etcd.members.service import is_read_only
from kubesim.etcd.requests import Api, DeleteIf, DeleteRange, Grant, Put, PutIf, Range, Request, Txn
from kubesim.etcd.txn import TxnRequest
from kubesim.etcd.unavailable import ClusterError
from kubesim.kernel.time import SECOND
from kubesim.quorum.traffic import VERB_BY_KIND

KINDS_RETURNING_REVISION = ("put", "put_if", "delete_if", "revoke")  # their whole response is a revision number
RECORDS_SHOWN_MAX = 3  # the most key-values that are printed for a range
BYTES_SHOWN_MAX = 40


class Barrier(Request, kind="barrier"):
    """A linearizable read by a real etcd client, of which only the revision is recorded."""


class Note(NamedTuple):
    """A line of a timeline that is no request, such as a fault or the start of a watch. ``client`` is the host that it concerns."""

    called_ns: int  # from the quorum's start, as for an ``Operation``
    text: str
    client: str

    def __str__(self) -> str:
        return f"{self.called_ns / SECOND:.6f}s  {self.text}"


@dataclass(slots=True, eq=False)
class Operation:
    """A client's request with its response or error. ``str`` gives one readable line.

    Attributes:
        client: The client's name.
        request: etcd's request: a tuple of its ``kind`` and its fields, which also have names, such as ``key``.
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
        kind = self.request.kind
        at = f"revision {self.revision}"
        if kind == "range":
            return f"{_format_records(self.response.kvs)} at {at}"
        if kind == "delete_range":
            return f"{self.response.deleted} deleted at {at}"
        if kind == "txn":
            writes = ", ".join(_txn_writes(cast(Txn, self.request).txn, self.response.succeeded))
            return f"{'succeeded' if self.response.succeeded else 'failed'} at {at}{writes and ': '}{writes}"
        return at if self.revision else repr(self.response)

    @property
    def is_outcome_unknown(self) -> bool:
        """Whether the client cannot know if the operation took effect."""
        return self.returned_ns is None or (isinstance(self.error, ClusterError) and self.error.is_outcome_unknown)

    @property
    def is_refused(self) -> bool:
        """Whether the client was told that the quorum is unavailable, and that the operation had no effect."""
        return isinstance(self.error, ClusterError) and not self.error.is_outcome_unknown

    @property
    def is_read(self) -> bool:
        """Whether the operation is a read, which is served without an entry in the Raft log."""
        return is_read(self.request)

    def touches(self, other: "Operation") -> bool:
        """Whether this operation and ``other`` have a key in common."""
        return any(_overlap(mine, theirs) for mine in _spans(self.request) for theirs in _spans(other.request))


def is_read(request: Request) -> bool:
    """Whether a request reads keys and changes nothing."""
    kind = request.kind
    return kind in ("range", "barrier") or (kind == "txn" and is_read_only(cast(Txn, request).txn))


def revision_of(request: Request, response: Any) -> int:
    """Return the store's revision in a response, or 0 if the response has none."""
    kind = request.kind
    if kind in KINDS_RETURNING_REVISION or kind == "barrier":
        return int(response)
    if kind == "api":
        return int(response.get("header", {}).get("revision", 0))
    return int(response.revision) if kind in ("range", "delete_range", "txn") else 0


def describe(request: Request) -> str:
    """Return a short description of a request, for messages. It begins with the verb by which a fault aims at the request."""
    match request:
        case Put():
            return f"put {_format_value(request.key)} = {_format_value(request.value)}"
        case Range():
            at = f" at revision {request.revision}" if request.revision > 0 else ""
            return f"get {format_span(request.key, request.range_end)}{at}"
        case DeleteRange():
            return f"delete {format_span(request.key, request.range_end)}"
        case Txn():
            verb = "get by a txn" if is_read(request) else "txn"
            return f"{verb} on {', '.join(dict.fromkeys(format_span(*span) for span in _spans(request))) or 'no key'}"
        case Api():
            fields = [(VERB_BY_KIND.get(name, name), message) for name, message in request.message.items() if name != "header"]
            return " ".join(f"{verb} {_format_value(message.get('key', ''))}".strip() for verb, message in fields)
        case Barrier():
            return "get"
        case Grant(lease=0):
            return f"grant {request.ttl_seconds}"
    return " ".join([VERB_BY_KIND.get(request.kind, request.kind), *map(_format_value, request[1:])])


def _txn_writes(txn: TxnRequest, has_succeeded: bool) -> Iterator[str]:
    """Describe the puts and deletes of the branch that a transaction has taken."""
    for operation in txn.success if has_succeeded else txn.failure:
        if isinstance(operation, PutRequest):
            yield f"put {_format_value(operation.key)} = {_format_value(operation.value)}"
        elif isinstance(operation, DeleteRequest):
            yield f"delete {format_span(operation.key, operation.range_end)}"


def _format_value(value: Any) -> str:
    if not isinstance(value, bytes):
        return "an object" if isinstance(value, dict) else str(value)
    return repr(value[:BYTES_SHOWN_MAX])[1:] + ("..." if len(value) > BYTES_SHOWN_MAX else "")


def format_span(key: bytes, range_end: bytes | None) -> str:
    """Return a key, or a range of keys as a half-open interval."""
    return _format_value(key) if range_end is None else f"[{_format_value(key)}, {_format_value(range_end)})"


def _format_records(records: list[KeyValue]) -> str:
    shown = [f"{_format_value(record.key)} = {_format_value(record.value)}" for record in records[:RECORDS_SHOWN_MAX]]
    return ", ".join([*shown, "..."] if len(records) > RECORDS_SHOWN_MAX else shown) or "nothing"


Span = tuple[bytes, bytes | None]  # (key, range_end); a range_end of None means a single key, and b"\0" means no end


def _spans(request: Request) -> list[Span]:
    """The keys and ranges that a request names."""
    if isinstance(request, Put | PutIf | DeleteIf):
        return [(request.key, None)]
    if isinstance(request, Range | DeleteRange):
        return [(request.key, request.range_end)]
    return _txn_spans(request.txn) if isinstance(request, Txn) else []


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
