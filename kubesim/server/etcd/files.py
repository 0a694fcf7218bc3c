"""The data directory of an etcd member.

``Directory`` manages the lock, the log segments and the snapshots. This module adds ``kubesim-etcd.json``, which stores the format version
and the IDs of the member and its cluster.
"""

import json
from typing import Any

from kubesim.server.datadir.directory import BadDataDir, Directory

FORMAT = 1


class DataDir(Directory):
    """A member's data directory."""

    def open(self) -> None:
        """Create the directory if it is missing, and lock it. Raises BadDataDir."""
        if (self.path / "member" / "snap" / "db").exists():
            raise BadDataDir(f"{self.path} holds the data of a real etcd, which kubesim cannot read; choose another --data-dir")
        super().open()

    def identity(self) -> dict[str, Any] | None:
        """Return the values that ``store_identity`` stored, or None for a new directory. Raises BadDataDir."""
        path = self.path / "kubesim-etcd.json"
        if not path.exists():
            if self.segments():
                raise BadDataDir(f"{self.path} has a log but no {path.name} that identifies its member")
            return None
        try:
            fields = json.loads(path.read_text())
            version = int(fields["format"])
            member, cluster = int(fields["member_id"], 16), int(fields["cluster_id"], 16)
            is_first = bool(fields["is_first"])
        except (OSError, ValueError, KeyError, TypeError):
            raise BadDataDir(f"{path} is damaged") from None
        if version > FORMAT:
            raise BadDataDir(f"{self.path} was written by a newer version (format {version}); this one reads up to format {FORMAT}")
        return {"member_id": member, "cluster_id": cluster, "is_first": is_first}

    def store_identity(self, member_id: int, cluster_id: int, is_first: bool) -> None:
        """Store the IDs, unless the file exists. ``is_first`` says whether the member is one of the cluster's initial members."""
        if (self.path / "kubesim-etcd.json").exists():
            return
        text = json.dumps({"format": FORMAT, "member_id": f"{member_id:x}", "cluster_id": f"{cluster_id:x}", "is_first": is_first})
        self.files.write_atomically(self.path / "kubesim-etcd.json", text.encode())
