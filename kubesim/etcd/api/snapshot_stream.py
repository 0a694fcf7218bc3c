"""The server's side of etcd's Snapshot call, which streams the member's state in chunks and then its SHA-256.

The data has the format of ``snapshot_file.py``, whereas a real etcd sends its bbolt database.

Upstream: etcd ``server/etcdserver/api/v3rpc/maintenance.go``.
"""

from hashlib import sha256

from kubesim.etcd.api.context import Context
from kubesim.etcd.api.transport import Exchange, Sink
from kubesim.etcd.log_data import SnapshotData
from kubesim.etcd.snapshot_file import blob_of

CHUNK_BYTES = 32 << 10


class SnapshotStream(Exchange):
    """Sends a snapshot as fast as the client reads it."""

    def __init__(self, context: Context, sink: Sink) -> None:
        from kubesim.etcd.wire.plain import pack  # imported late, to avoid a cycle

        self._sink = sink
        member = context.member
        self._version = context.storage_version
        self._blob = blob_of(pack(SnapshotData(member.state.dump(), member.members.dump())))
        self._sent_bytes = 0
        self._is_over = False

    def resume(self) -> None:
        """Send chunks until the send buffer is full."""
        while not self._is_over and not self._sink.is_full():
            if self._sent_bytes == len(self._blob):
                self._is_over = True
                self._sink.send({"blob": sha256(self._blob).digest(), "version": self._version})
                self._sink.end(None)
                return
            chunk = self._blob[self._sent_bytes : self._sent_bytes + CHUNK_BYTES]
            self._sent_bytes += len(chunk)
            self._sink.send({"remaining_bytes": len(self._blob) - self._sent_bytes, "blob": chunk, "version": self._version})

    half_close = resume  # the end of the request starts the transfer

    def close(self) -> None:
        """Stop sending."""
        self._is_over = True
