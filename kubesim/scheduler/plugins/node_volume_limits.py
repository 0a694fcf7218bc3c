"""NodeVolumeLimits: enforce the limit that a node's CSINode sets on the number of volumes that each CSI driver can attach.

``filter`` first finds the nodes that may be near a limit with a cheap array estimate, and counts volumes exactly only on those.
``filter_row`` is the reference implementation for one node. A volume is identified by (driver, handle), and ``pod.facts`` is a Pod's parsed
spec.

A row is a node's index in the scheduler's node table. An array with the suffix _N covers all rows, and one with _K the requested rows.

Upstream: plugins/nodevolumelimits/csi.go.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import repeat
from typing import Any

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_DELETE,
    CLAIM_ADD,
    CSI_NODE_ADD,
    CSI_NODE_UPDATE,
    SKIP,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    ClusterEvent,
    Handle,
    Hint,
    Prepared,
    Rejection,
    Skip,
    always,
)
from kubesim.scheduler.plugins.volumes.claims import (
    StoragePlugin,
    claim_of,
    claim_uses,
    csi_volumes_of,
    migrated_driver_and_handle,
    not_found,
    uses_claim,
)
from kubesim.scheduler.state import NO_OBJECTS, Bools, DomainCache, Ints, PodInfo, RowsOrAll
from kubesim.types import ReadOnlyObject

ATTACHMENT_DELETE = ClusterEvent("volumeattachments", "Delete")
NO_LIMIT = 2**62
LIMIT_EXCEEDED = Rejection(UNSCHEDULABLE, ("node(s) exceed max volume count",))


class NodeVolumeLimits(StoragePlugin):
    """Rejects nodes where the Pod's volumes would exceed a driver's limit.

    ``pre_filter`` prepares nothing but the Pod itself, so the argument ``state`` of the other methods is the Pod.

    The filter returns a reason code for each node: 0 if it passes, 1 if a limit is exceeded, and ``1 + n`` if the Pod's n-th claim does
    not exist.
    """

    name = "NodeVolumeLimits"

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        # A cache version includes the table's ``label_epoch``, which grows whenever a node is added, removed or relabelled.
        self._limits: dict[str, tuple[tuple[int, ...], Any]] = {}  # by driver: (cache version, the limit of each row)
        self._attachments: tuple[tuple[int, ...], Any] = ((), None)  # (cache version, the number of VolumeAttachments of each row)

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(pod) if _has_attachable_volume(pod.facts.spec) else SKIP

    def filter(self, state: PodInfo, rows: RowsOrAll) -> Ints:
        missing = self._missing_claim_number(state)
        if missing:
            return np.full(len(self.table.index(rows)), 1 + missing, np.int64)
        volumes = dict.fromkeys(csi_volumes_of(state, self.objects))
        index = self.table.index(rows)
        codes_K = np.zeros(len(index), np.int64)
        if volumes:
            near_limit_K = self.table.take(self._may_exceed_limit(volumes), rows)
            codes_K[near_limit_K] = [self._limit_code(volumes, row) for row in index[near_limit_K].tolist()]
        return codes_K

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return an empty list of filters for the compiled fast path if the Pod fits everywhere, or None to run ``filter``."""
        if self._missing_claim_number(pod):
            return None
        csi_node_changes = self.objects.version("csinodes")  # 0 if there has never been a CSINode, and so no limit
        volumes = dict.fromkeys(csi_volumes_of(pod, self.objects)) if csi_node_changes else {}
        return None if volumes and self._may_exceed_limit(volumes).any() else ()

    def _may_exceed_limit(self, volumes: Mapping[tuple[str, str], None]) -> Bools:
        """Return, for each row, whether a limit may be exceeded. This overestimates, by counting all volumes as distinct."""
        limits = [limit_N for driver, _ in volumes if (limit_N := self._limits_of(driver)) is not None]
        if not limits:
            return np.zeros(self.table.row_count, bool)
        all_rows = None  # as a ``RowsOrAll``, None selects every row
        most_volumes_N = self._attachment_counts() + self.table.take(self.table.volume_count_N, all_rows) + len(volumes)
        return most_volumes_N > reduce(np.minimum, limits)

    def _attachment_counts(self) -> Any:
        """Return the number of VolumeAttachments of each row."""
        versions = (self.objects.version("volumeattachments"), self.table.label_epoch, self.table.row_count)
        if self._attachments[0] != versions:
            attachments = map(self.objects.grouped("volumeattachments", _node_of).get, self.table.names, repeat(NO_OBJECTS))
            self._attachments = (versions, np.fromiter(map(len, attachments), np.int64))
        return self._attachments[1]

    def _limits_of(self, driver: str) -> Any:
        """Return the driver's volume limit for each row, or None if no node has a limit for it."""
        versions = (self.objects.version("csinodes"), self.table.label_epoch, self.table.row_count)
        if driver not in self._limits or self._limits[driver][0] != versions:
            limits = [limits_of(self.objects.get("csinodes", name or "")).get(driver, NO_LIMIT) for name in self.table.names]
            self._limits[driver] = (versions, np.array(limits, np.int64) if min(limits, default=NO_LIMIT) < NO_LIMIT else None)
        return self._limits[driver][1]

    def _missing_claim_number(self, pod: PodInfo) -> int:
        """The number (from 1) of the first claim that does not exist, 0 when all do."""
        uses = claim_uses(pod)
        return next((i + 1 for i, use in enumerate(uses) if claim_of(self.objects, pod.namespace, use.name) is None), 0)

    def filter_row(self, state: PodInfo, row: int) -> int:
        missing = self._missing_claim_number(state)
        return 1 + missing if missing else self._limit_code(dict.fromkeys(csi_volumes_of(state, self.objects)), row)

    def _limit_code(self, volumes: Mapping[tuple[str, str], None], row: int) -> int:
        """Return 1 if adding ``volumes`` to the node would exceed a driver's limit, or else 0."""
        limits = limits_of(self.objects.get("csinodes", self.table.names[row] or ""))
        if not any(driver in limits for driver, _ in volumes):
            return 0
        used = {volume: None for info in self.table.pods[row].values() for volume in csi_volumes_of(info, self.objects)}
        on_node = {**used, **dict.fromkeys(self._attached_volumes(row))}
        for driver, limit in limits.items():
            # A volume adds nothing if a Pod on the node uses it already. One that is attached but unused counts twice, as upstream.
            added_count = sum(volume_driver == driver for volume_driver, handle in volumes if (volume_driver, handle) not in used)
            if added_count and sum(volume_driver == driver for volume_driver, _ in on_node) + added_count > limit:
                return 1
        return 0

    def _attached_volumes(self, row: int) -> Iterator[tuple[str, str]]:
        """(driver, handle) of every VolumeAttachment of the node."""
        for attachment in self.objects.grouped("volumeattachments", _node_of).get(self.table.names[row], NO_OBJECTS).values():
            spec = attachment["spec"]
            volume = self.objects.get("persistentvolumes", (spec.get("source") or {}).get("persistentVolumeName") or "")
            source = volume["spec"].get("csi") if volume is not None else None
            if source and spec.get("attacher"):
                yield spec["attacher"], source["volumeHandle"]

    def rejection(self, state: PodInfo, code: int) -> Rejection:
        if code == 1:
            return LIMIT_EXCEEDED
        name = claim_uses(state)[code - 2].name  # code 2 means that the first claim is missing
        return Rejection(UNRESOLVABLE, (f"looking up PVC {state.namespace}/{name}: {not_found('persistentvolumeclaim', name)}",))

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            ASSIGNED_POD_DELETE: lambda pod, old, new: _has_attachable_volume(old["spec"]),
            ATTACHMENT_DELETE: _hint_for_attachment_delete,
            CLAIM_ADD: uses_claim,
            CSI_NODE_ADD: always,
            CSI_NODE_UPDATE: _has_higher_limit,
        }


def _node_of(attachment: ReadOnlyObject) -> Hashable:
    return attachment["spec"].get("nodeName")


def limits_of(csi_node: ReadOnlyObject | None) -> dict[str, int]:
    """Driver -> how many of its volumes a node may have; drivers without a limit are left out."""
    drivers = ((csi_node or {}).get("spec") or {}).get("drivers") or ()
    counts = ((driver["name"], (driver.get("allocatable") or {}).get("count")) for driver in drivers)
    return {name: count for name, count in counts if count is not None}


def _has_higher_limit(pod: PodInfo, old: ReadOnlyObject, new: ReadOnlyObject) -> bool:
    before = limits_of(old)
    return any(count > before.get(driver, 0) for driver, count in limits_of(new).items())


def _has_attachable_volume(spec: ReadOnlyObject) -> bool:
    """Whether any volume of a Pod is one that a driver attaches."""
    volumes = spec.get("volumes") or ()
    return any(
        "persistentVolumeClaim" in volume or "ephemeral" in volume or migrated_driver_and_handle(volume) is not None for volume in volumes
    )


def _hint_for_attachment_delete(pod: PodInfo, old: ReadOnlyObject, new: None) -> bool:
    """Queueing hint: the deleted VolumeAttachment may be of a driver that the Pod needs. A claim's driver is not looked up."""
    drivers = [found[0] for volume in pod.facts.spec.get("volumes") or () if (found := migrated_driver_and_handle(volume)) is not None]
    return bool(pod.facts.claims) or (old.get("spec") or {}).get("attacher") in drivers


PLUGIN = NodeVolumeLimits
