"""A log of a run's most recent writes: time, component, operation, object name and revision. It keeps no objects."""

from typing import NamedTuple

from kubesim._core.support.tally import RecentWrites
from kubesim.kernel.time import format_micro_time

ENTRIES_MAX = 100_000  # older writes are forgotten


class Entry(NamedTuple):
    """One write. ``operation`` is the verb, with the subresource if there is one: ``update status``, ``create binding``."""

    time_ns: int
    revision: int
    component: str
    operation: str
    resource: str
    namespace: str
    name: str

    @property
    def time(self) -> str:
        """The virtual time as Kubernetes writes it, to the microsecond."""
        return format_micro_time(self.time_ns)

    def __str__(self) -> str:
        place = "/".join(part for part in (self.resource, self.namespace, self.name) if part)
        return f"{self.time} {self.component or 'unknown'}: {self.operation} {place} (resourceVersion {self.revision})"


class Timeline(RecentWrites):
    """An audit hook that keeps the last ``entries_max`` writes. Recording is O(1), and selecting O(entries)."""

    def __init__(self, entries_max: int = ENTRIES_MAX) -> None:
        super().__init__(entries_max)

    def entries(self, resource: str = "", namespace: str = "", name: str = "") -> list[Entry]:
        """The writes to the objects selected, oldest first; an empty argument selects all."""
        return [
            Entry(time_ns, revision, user, f"{verb} {subresource}".strip(), found, where, called)
            for time_ns, revision, user, verb, found, subresource, where, called in self.rows()
            if (not resource or found == resource) and (not namespace or where == namespace) and (not name or called == name)
        ]
