"""Re-export the compiled ``ChangeLog``. It records which rows (nodes) of the node table changed, so that caches update only those."""

from kubesim._core.scheduler.changes import LOG_ENTRIES_MAX, ChangeLog

__all__ = ["LOG_ENTRIES_MAX", "ChangeLog"]
