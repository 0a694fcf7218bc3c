"""Planted bugs that only a member on real files shows. ``tests/property/test_restarts.py`` must find each."""

from typing import Any

from kubesim.etcd.requests import Api
from kubesim.etcd.state import State
from kubesim.server.etcd.disk import FileDisk
from kubesim.server.etcd.files import DataDir
from tests.etcd.schedules.bugs.members import MISSES_ITS_REMOVAL
from tests.etcd.schedules.bugs.switch import Bug, Patch


def _free_space_late(original: Any) -> Any:
    """While a compaction is in progress, let writes extend the file instead of using the space that it frees."""

    def execute(self: Api, state: State, now_ns: int) -> Any:
        backend = state.backend
        file_bytes, used_bytes = backend.file_bytes, backend.used_bytes
        response = original(self, state, now_ns)
        if state.work._jobs and backend.used_bytes > used_bytes:
            backend.set_file_size(state.store.revision, file_bytes + backend.used_bytes - used_bytes)
        return response

    return execute


def _postpone_commits(original: Any) -> Any:
    """Let a new commit index wait for the next write, even that of a change of members."""

    def write(self: FileDisk, snapshot: Any, entries: Any, hard_state: Any, must_sync: bool, done: Any) -> bool:
        is_only_commit = not entries and hard_state is not None and hard_state[:2] == self.storage.hard_state[:2]
        return original(self, snapshot, entries, hard_state, must_sync and not is_only_commit, done)

    return write


RESTART_BUGS = (
    Bug(
        name="replay-counts-compacted-values",
        origin="kubesim 0.8.0",
        what="a member that applies its log faster than it compacts counts all of it against the quota",
        rules=("AssertionError",),
        patches=(Patch(Api, "execute", _free_space_late),),
    ),
    Bug(
        name="forgets-its-size",
        origin="kubesim 0.8.0",
        what="a restart undoes a defragmentation",
        rules=("AssertionError",),
        patches=(Patch(DataDir, "store_backend_size", lambda original: lambda self, size: None),),
    ),
    Bug(
        name="forgets-a-removal",
        origin="kubesim 0.8.0",
        what="the member that remains of two restarts, and waits for the vote of the other",
        rules=("AssertionError",),
        patches=(Patch(FileDisk, "write", _postpone_commits),),
    ),
    MISSES_ITS_REMOVAL,
)
