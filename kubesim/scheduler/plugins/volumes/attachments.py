"""How many more volumes each node can attach, kept by row for NodeVolumeLimits.

Most nodes are far from their limit, and an estimate that counts all volumes as distinct shows that. The volumes of the others are counted
exactly, and again only after a change of the row or of an object that the count has read.

Upstream: plugins/nodevolumelimits/csi.go.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator, Sequence
from functools import partial

import numpy as np

from kubesim._core.scheduler.changes import ChangeLog, RowChanges
from kubesim.api.memo import evict_if_full
from kubesim.scheduler.plugins.volumes.claims import claim_keys, class_name_of, csi_volumes_of
from kubesim.scheduler.state import NO_OBJECTS, NodeTable, Objects, PodInfo, grown, key_of
from kubesim.types import Object, ReadOnlyObject

Volume = tuple[str, str]  # (driver, handle)
CLAIMS, VOLUMES, CLASSES = "persistentvolumeclaims", "persistentvolumes", "storageclasses"
NO_LIMIT = 2**62
DRIVER_SETS_MAX = 32


def limits_of(csi_node: ReadOnlyObject | None) -> dict[str, int]:
    """Driver -> how many of its volumes a node may have; drivers without a limit are left out."""
    drivers = ((csi_node or {}).get("spec") or {}).get("drivers") or ()
    counts = ((driver["name"], (driver.get("allocatable") or {}).get("count")) for driver in drivers)
    return {name: count for name, count in counts if count is not None}


def volumes_of(pods: Iterable[PodInfo], objects: Objects) -> set[Volume]:
    """Return the CSI volumes that some Pods use."""
    return {volume for pod in pods if pod.facts.volume_count for volume in csi_volumes_of(pod, objects)}


def spare_count(wanted: set[Volume], used: set[Volume], node_name: str, objects: Objects) -> int:
    """Return how many more volumes a node could attach after ``wanted``, if its Pods have ``used``. Negative: a limit is exceeded."""
    limits = limits_of(objects.get("csinodes", node_name))
    # A volume adds nothing if a Pod on the node uses it already. One that is attached but unused counts twice, as upstream.
    added = Counter(driver for driver, _ in wanted - used)
    present = Counter(driver for driver, _ in used.union(_attached_volumes(node_name, objects)))
    return min((limits[driver] - present[driver] - count for driver, count in added.items() if driver in limits), default=NO_LIMIT)


def _attached_volumes(node_name: str, objects: Objects) -> Iterator[Volume]:
    for attachment in _attachments_of(node_name, objects):
        volume = objects.get(VOLUMES, _volume_name_of(attachment))
        source = volume["spec"].get("csi") if volume is not None else None
        if source and attachment["spec"].get("attacher"):
            yield attachment["spec"]["attacher"], source["volumeHandle"]


def _attachments_of(node_name: str, objects: Objects) -> Collection[Object]:
    return objects.grouped("volumeattachments", _node_of).get(node_name, NO_OBJECTS).values()


def _node_of(attachment: ReadOnlyObject) -> str:
    return attachment["spec"].get("nodeName") or ""


def _volume_name_of(attachment: ReadOnlyObject) -> str:
    return (attachment["spec"].get("source") or {}).get("persistentVolumeName") or ""


class SpareAttachments:
    """The counts for all Pods that want equally many volumes of the same drivers. They are valid for the last Pod that asked.

    Attributes:
        spare_N: A lower bound of each row's ``spare_count``, which is negative only if that is. It is 0 at most where a Pod on the row
            shares a wanted volume, because evicting that Pod can lower the count.
    """

    def __init__(self, counts: "AttachCounts") -> None:
        self.spare_N = np.zeros(0, np.int64)
        self.counted_at = 0  # on the clock of the changed rows
        self._counts = counts

    def is_exceeded(self, row: int, removed: Sequence[PodInfo], added: Sequence[PodInfo]) -> bool:
        """Return whether the wanted volumes would exceed a limit on a row with these changes of its Pods."""
        return self._counts.count(row, removed, added) < 0


class AttachCounts:
    """Keeps the ``SpareAttachments`` of one node table. It appends to ``log`` each row whose count may change although its Pods do not."""

    def __init__(self, table: NodeTable, objects: Objects, log: ChangeLog) -> None:
        self._table, self._objects, self._log = table, objects, log
        self.changes = RowChanges(table, (table.node_log, table.pod_log, log))
        self._wanted: set[Volume] = set()
        self._by_drivers: dict[tuple[str, ...], SpareAttachments] = {}
        self._limited_drivers = {driver for csi_node in objects.all("csinodes") for driver in limits_of(csi_node)}
        # An *input* of a row's count is (resource, key) of an object, or a ``Volume`` that a Pod there uses.
        self._inputs_by_row: dict[int, set[Hashable]] = {}
        self._rows_by_input: dict[Hashable, set[int]] = {}
        observers = objects.observers
        observers.setdefault("csinodes", []).append(self._on_csi_node)
        observers.setdefault("volumeattachments", []).append(self._on_attachment)
        for resource in (CLAIMS, VOLUMES, CLASSES):
            observers.setdefault(resource, []).append(partial(self._on_object, resource))

    def limited_volumes(self, pod: PodInfo) -> set[Volume]:
        """Return the volumes of a Pod whose drivers some node limits."""
        volumes = csi_volumes_of(pod, self._objects) if self._limited_drivers else ()
        return {(driver, handle) for driver, handle in volumes if driver in self._limited_drivers}

    def spare_for(self, pod: PodInfo) -> SpareAttachments | None:
        """Return the current counts for a Pod, or None if no node limits any of its volumes. O(changed rows)."""
        wanted = self.limited_volumes(pod)
        if not wanted:
            return None
        for volume in sorted(wanted ^ self._wanted):
            self._invalidate_readers(volume)
        self._wanted = wanted
        drivers = tuple(sorted(driver for driver, _ in wanted))
        if drivers not in self._by_drivers:
            evict_if_full(self._by_drivers, DRIVER_SETS_MAX)
            self._by_drivers[drivers] = SpareAttachments(self)
        self._refresh(self._by_drivers[drivers])
        return self._by_drivers[drivers]

    def _refresh(self, spare: SpareAttachments) -> None:
        if len(spare.spare_N) != self._table.capacity:
            spare.spare_N = grown(spare.spare_N, self._table.capacity)
        self.changes.read_logs()
        for row in self.changes.since(spare.counted_at):
            estimate = self._estimate(row)
            spare.spare_N[row] = estimate if estimate >= 0 else self.count(row, (), ())
        spare.counted_at = self.changes.clock

    def _estimate(self, row: int) -> int:
        name = self._table.names[row] or ""
        limits = limits_of(self._objects.get("csinodes", name))
        limit = min(limits.get(driver, NO_LIMIT) for driver, _ in self._wanted)
        return limit - len(_attachments_of(name, self._objects)) - int(self._table.volume_count_N[row]) - len(self._wanted)

    def count(self, row: int, removed: Sequence[PodInfo], added: Sequence[PodInfo]) -> int:
        """Count a row's volumes as for ``SpareAttachments.spare_N``, with some of its Pods removed and others added."""
        name = self._table.names[row] or ""
        pods = [pod for pod in (*self._table.pods[row].values(), *added) if pod.facts.volume_count and pod not in removed]
        used = self._volumes_on(row, name, pods)
        count = spare_count(self._wanted, used, name, self._objects)
        return count if used.isdisjoint(self._wanted) else min(count, 0)

    def spare_after_preemption(self, row: int, driver: str, priority: int) -> tuple[int, set[Volume]]:
        """Return how many more volumes of a driver a row can attach without its Pods below a priority, and the volumes of all its Pods."""
        name = self._table.names[row] or ""
        pods = [pod for pod in self._table.pods[row].values() if pod.facts.volume_count]
        used = self._volumes_on(row, name, pods)
        staying = [pod for pod in pods if pod.facts.priority >= priority]
        kept = used if len(staying) == len(pods) else volumes_of(staying, self._objects)
        present_count = sum(each == driver for each, _ in kept.union(_attached_volumes(name, self._objects)))
        return limits_of(self._objects.get("csinodes", name)).get(driver, NO_LIMIT) - present_count, used

    def _volumes_on(self, row: int, name: str, pods: list[PodInfo]) -> set[Volume]:
        """Return the volumes of some Pods, and record the inputs of the row's count."""
        used = volumes_of(pods, self._objects)
        known_inputs = self._inputs_by_row.setdefault(row, set())
        for each in {*used, *self._objects_read(name, pods)} - known_inputs:
            known_inputs.add(each)
            self._rows_by_input.setdefault(each, set()).add(row)
        return used

    def _objects_read(self, node_name: str, pods: list[PodInfo]) -> Iterator[tuple[str, str]]:
        for attachment in _attachments_of(node_name, self._objects):
            yield VOLUMES, _volume_name_of(attachment)
        for key in (key for pod in pods for key in claim_keys(pod)):
            yield CLAIMS, key
            if claim := self._objects.get(CLAIMS, key):
                yield VOLUMES, claim["spec"].get("volumeName") or ""
                yield CLASSES, class_name_of(claim)

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def _on_csi_node(self, old: Object | None, new: Object | None) -> None:
        self._limited_drivers.update(limits_of(new))
        self._invalidate_node(key_of("csinodes", new or old or {}))

    def _on_attachment(self, old: Object | None, new: Object | None) -> None:
        for attachment in filter(None, (old, new)):
            self._invalidate_node(_node_of(attachment))

    def _on_object(self, resource: str, old: Object | None, new: Object | None) -> None:
        if self._rows_by_input:
            self._invalidate_readers((resource, key_of(resource, new or old or {})))

    def _invalidate_node(self, name: str) -> None:
        if name in self._table.row_of:
            self._log.append(self._table.row_of[name])

    def _invalidate_readers(self, changed_input: Hashable) -> None:
        for row in sorted(self._rows_by_input.get(changed_input, ())):
            self._log.append(row)
            for each in self._inputs_by_row.pop(row):
                self._rows_by_input[each].remove(row)
                if not self._rows_by_input[each]:
                    del self._rows_by_input[each]
