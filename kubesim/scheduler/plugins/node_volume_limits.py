"""NodeVolumeLimits: enforce the limit that a node's CSINode sets on the number of volumes that each CSI driver can attach.

It also keeps a Pod off the nodes that lack its driver, if the CSIDriver has ``preventPodSchedulingIfMissing``. Only a user's CSINode can
show that, since a simulated driver runs on every node.

``filter`` reads the counts that volumes/attachments.py keeps by row. ``filter_row`` counts one node again, and is the reference.

Upstream: plugins/nodevolumelimits/csi.go.
"""

from collections.abc import Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from kubesim._core.scheduler.changes import ChangeLog
from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject
from kubesim.api.meta import annotations_of
from kubesim.api.reading.documents import value_at
from kubesim.api.storage_driver import CREATED_HERE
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
from kubesim.scheduler.plugins.volumes.attachments import AttachCounts, SpareAttachments, limits_of, spare_count, volumes_of
from kubesim.scheduler.plugins.volumes.claims import (
    StoragePlugin,
    claim_of,
    claim_uses,
    csi_volumes_of,
    migrated_driver_and_handle,
    not_found,
    uses_claim,
)
from kubesim.scheduler.state import Bools, DomainCache, Ints, PodInfo, RowsOrAll
from kubesim.types import ReadOnlyObject

ATTACHMENT_DELETE = ClusterEvent("volumeattachments", "Delete")
LIMIT_EXCEEDED = Rejection(UNSCHEDULABLE, ("node(s) exceed max volume count",))


class NodeVolumeLimits(StoragePlugin):
    """Rejects nodes where the Pod's volumes would exceed a driver's limit.

    ``pre_filter`` prepares nothing but the Pod itself, so the argument ``state`` of the other methods is the Pod.

    The filter returns a reason code for each node: 0 if it passes, 1 if a limit is exceeded, and ``1 + n`` if the Pod's n-th claim does
    not exist. The codes after those of the claims say which of the ``required_drivers`` is missing.
    """

    name = "NodeVolumeLimits"

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self.log = ChangeLog()  # the rows whose result may have changed although their Pods have not
        self._lacking: dict[str, Bools] = {}  # by driver
        self._lacking_version: tuple[int, ...] = ()

    @cached_property
    def counts(self) -> AttachCounts:
        """The attachments of each row."""
        return AttachCounts(self.table, self.objects, self.log)

    def spare_attachments(self, pod: PodInfo) -> SpareAttachments | None:
        """Return how many more volumes each node could attach after a Pod's, or None if no node limits those."""
        return self.counts.spare_for(pod) if self.objects.version("csinodes") else None

    def required_drivers(self, pod: PodInfo) -> list[str]:
        """Return the drivers of a Pod's volumes that must be installed on its node."""
        objects = self.objects
        if not (objects.checks_installed_drivers and objects.version("csinodes") and objects.version("csidrivers")):
            return []
        names = dict.fromkeys(driver for driver, _ in csi_volumes_of(pod, objects))
        return [name for name in names if value_at(objects.get("csidrivers", name) or {}, "spec.preventPodSchedulingIfMissing")]

    def lacking_rows(self, driver: str) -> Bools:
        """Return for each row whether it lacks a driver."""
        table = self.table
        version = (self.objects.version("csinodes"), table.node_log.end, table.capacity)
        if version != self._lacking_version:
            self._lacking_version = version
            self._lacking.clear()
        if driver not in self._lacking:
            self._lacking[driver] = np.zeros(table.capacity, bool)
            self._lacking[driver][[row for name, row in table.row_of.items() if self._lacks(name, driver)]] = True
        return self._lacking[driver]

    def _lacks(self, node_name: str, driver: str) -> bool:
        csi_node = self.objects.get("csinodes", node_name)
        return csi_node is not None and CREATED_HERE not in annotations_of(csi_node) and driver not in _drivers_of(csi_node)

    def _driver_codes(self, pod: PodInfo) -> dict[int, str]:
        drivers = self.required_drivers(pod)
        return dict(enumerate(drivers, start=2 + len(claim_uses(pod)))) if drivers else {}

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(pod) if _has_attachable_volume(pod.facts.spec) else SKIP

    def filter(self, state: PodInfo, rows: RowsOrAll) -> Ints:
        missing = self.missing_claim_number(state)
        if missing:
            return np.full(len(self.table.index(rows)), 1 + missing, np.int64)
        spare = self.spare_attachments(state)
        codes = self.table.zeros(rows) if spare is None else (self.table.take(spare.spare_N, rows) < 0).astype(np.int64)
        for code, driver in reversed(self._driver_codes(state).items()):
            codes = np.where(self.table.take(self.lacking_rows(driver), rows), code, codes)
        return codes

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return the masks of the rejected nodes as steps for the compiled scheduler, or None if a claim is missing."""
        if self.missing_claim_number(pod):
            return None
        spare = self.spare_attachments(pod)
        steps = [Reject(self.lacking_rows(driver)) for driver in self.required_drivers(pod)]
        return steps if spare is None else [*steps, Reject(spare.spare_N < 0)]

    def missing_claim_number(self, pod: PodInfo) -> int:
        """The number (from 1) of the first claim that does not exist, 0 when all do."""
        uses = claim_uses(pod)
        return next((i + 1 for i, use in enumerate(uses) if claim_of(self.objects, pod.namespace, use.name) is None), 0)

    def filter_row(self, state: PodInfo, row: int) -> int:
        missing = self.missing_claim_number(state)
        if missing:
            return 1 + missing
        for code, driver in self._driver_codes(state).items():
            if self._lacks(self.table.names[row] or "", driver):
                return code
        wanted, used = volumes_of([state], self.objects), volumes_of(self.table.pods[row].values(), self.objects)
        return int(spare_count(wanted, used, self.table.names[row] or "", self.objects) < 0)

    def rejection(self, state: PodInfo, code: int) -> Rejection:
        if code == 1:
            return LIMIT_EXCEEDED
        if driver := self._driver_codes(state).get(code):
            return Rejection(UNSCHEDULABLE, (f"{driver} CSI driver is not installed on the node",))
        name = claim_uses(state)[code - 2].name  # code 2 means that the first claim is missing
        return Rejection(UNRESOLVABLE, (f"looking up PVC {state.namespace}/{name}: {not_found('persistentvolumeclaim', name)}",))

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            ASSIGNED_POD_DELETE: lambda pod, old, new: _has_attachable_volume(old["spec"]),
            ATTACHMENT_DELETE: _hint_for_attachment_delete,
            CLAIM_ADD: uses_claim,
            CSI_NODE_ADD: always,
            CSI_NODE_UPDATE: self._hint_for_csi_node,
        }

    def _hint_for_csi_node(self, pod: PodInfo, old: ReadOnlyObject, new: ReadOnlyObject) -> bool:
        """Queueing hint: the node has a higher limit, or has gained a driver that the Pod requires."""
        return _has_higher_limit(old, new) or not (_drivers_of(new) - _drivers_of(old)).isdisjoint(self.required_drivers(pod))


def _has_higher_limit(old: ReadOnlyObject, new: ReadOnlyObject) -> bool:
    before = limits_of(old)
    return any(count > before.get(driver, 0) for driver, count in limits_of(new).items())


def _drivers_of(csi_node: ReadOnlyObject) -> set[str]:
    return {driver["name"] for driver in value_at(csi_node, "spec.drivers") or ()}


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
