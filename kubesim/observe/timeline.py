"""The log behind ``Cluster.timeline``: the time, component, operation, object name and revision of the most recent API writes."""

from typing import NamedTuple

from kubesim._core.observe.tally import RecentWrites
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
        path = "/".join(part for part in (self.resource, self.namespace, self.name) if part)
        return f"{self.time} {self.component or 'unknown'}: {self.operation} {path} (resourceVersion {self.revision})"


class Timeline(RecentWrites):
    """An audit hook that keeps the last ``entries_max`` writes. Recording is O(1), and selecting O(entries)."""

    def __init__(self, entries_max: int = ENTRIES_MAX) -> None:
        super().__init__(entries_max)

    def entries(self, resource: str = "", namespace: str = "", name: str = "") -> list[Entry]:
        """The writes to the objects selected, oldest first; an empty argument selects all."""
        return [
            Entry(time_ns, revision, user, f"{verb} {subresource}".strip(), row_resource, row_namespace, row_name)
            for time_ns, revision, user, verb, row_resource, subresource, row_namespace, row_name in self.rows(resource, namespace, name)
        ]
