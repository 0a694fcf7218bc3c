"""Which rows of the node table changed, for caches that update only those."""

from kubesim._core.scheduler.changes import LOG_ENTRIES_MAX, ChangeLog

__all__ = ["LOG_ENTRIES_MAX", "ChangeLog"]
