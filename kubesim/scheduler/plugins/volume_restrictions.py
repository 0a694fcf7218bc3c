"""The scheduler's VolumeRestrictions plugin, which enforces two rules on volumes that cannot be shared.

A node is rejected if an inline disk of the Pod (a GCE, EBS, RBD or iSCSI volume in its spec) conflicts with that of a Pod on the node.
Every node is rejected while another Pod uses one of the Pod's ReadWriteOncePod claims.

``pod.facts`` is a Pod's parsed spec. The filter methods return a reason code for each node, which is 0 if the node passes.

Upstream: plugins/volumerestrictions/volume_restrictions.go.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_DELETE,
    CLAIM_ADD,
    NODE_ADD,
    SKIP,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    ClusterEvent,
    Hint,
    Prepared,
    Rejection,
    Skip,
    always,
)
from kubesim.scheduler.plugins.volumes.claims import READ_WRITE_ONCE_POD, StoragePlugin, claim_of, claim_uses, names_claim, not_found
from kubesim.scheduler.state import Ints, PodInfo, RowsOrAll

DISK_CONFLICT, CLAIM_IN_USE = 1, 2  # the filter's reason codes
IN_USE_MESSAGE = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
REJECTIONS = {
    DISK_CONFLICT: Rejection(UNSCHEDULABLE, ("node(s) had no available disk",)),
    CLAIM_IN_USE: Rejection(UNSCHEDULABLE, (IN_USE_MESSAGE,)),
}
DISK_KINDS = ("gcePersistentDisk", "awsElasticBlockStore", "rbd", "iscsi")
Volume = Mapping[str, Any]


class RestrictedVolumes(NamedTuple):
    """A Pod's inline disks, and its ReadWriteOncePod claims as "namespace/name"."""

    disks: tuple[Volume, ...]
    exclusive_claims: tuple[str, ...]


class VolumeRestrictions(StoragePlugin):
    """Rejects a Pod whose inline disk or ReadWriteOncePod claim another Pod uses."""

    name = "VolumeRestrictions"

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        exclusive_claims: dict[str, None] = {}
        for use in claim_uses(pod):
            if use.is_ephemeral:
                continue
            claim = claim_of(self.objects, pod.namespace, use.name)
            if claim is None:
                return Rejection(UNRESOLVABLE, (not_found("persistentvolumeclaim", use.name),))
            if READ_WRITE_ONCE_POD in (claim["spec"].get("accessModes") or ()):
                exclusive_claims[f"{pod.namespace}/{use.name}"] = None
        disks = tuple(v for v in pod.facts.spec.get("volumes") or () if any(kind in v for kind in DISK_KINDS))
        if not disks and not any(self.table.claims.count(claim) for claim in exclusive_claims):
            return SKIP
        return Prepared(RestrictedVolumes(disks, tuple(exclusive_claims)))

    def filter(self, state: RestrictedVolumes, rows: RowsOrAll) -> Ints:
        row_indexes = self.table.index(rows)
        code = CLAIM_IN_USE if any(self.table.claims.count(claim) for claim in state.exclusive_claims) else 0
        codes = np.full(len(row_indexes), code, np.int64)
        if state.disks:
            codes[[self._has_conflict(state, row) for row in row_indexes.tolist()]] = DISK_CONFLICT
        return codes

    def _has_conflict(self, state: RestrictedVolumes, row: int) -> bool:
        others = [v for info in self.table.pods[row].values() for v in info.facts.spec.get("volumes") or ()]
        return any(conflict(disk, other) for disk in state.disks for other in others)

    def row_counts(self, state: RestrictedVolumes, row: int) -> tuple[int, int]:
        """Return how many of the Pod's ReadWriteOncePod claims are in use, and how many references to them the node's Pods have."""
        return sum(self.table.claims.count(claim) > 0 for claim in state.exclusive_claims), self._claim_reference_count(state, row)

    def filter_changed(self, state: RestrictedVolumes, row: int, before: tuple[int, int]) -> int:
        """Return the reason code of a node after preemption has removed Pods from it, or nominated Pods were added to it.

        ``before`` is the result of ``row_counts`` before that change. As upstream, each claim in use counts as one conflict. Removing a
        Pod that has a claim of the same name cancels one conflict, even if that Pod is in another namespace.
        """
        if self._has_conflict(state, row):
            return DISK_CONFLICT
        in_use_count, references_before = before
        return CLAIM_IN_USE if in_use_count + self._claim_reference_count(state, row) - references_before > 0 else 0

    def _claim_reference_count(self, state: RestrictedVolumes, row: int) -> int:
        names = [claim.partition("/")[2] for claim in state.exclusive_claims]
        return sum(claim in names for info in self.table.pods[row].values() for claim in info.facts.claims)

    def filter_row(self, state: RestrictedVolumes, row: int) -> int:
        """Return the reason code of one node. Unlike ``filter``, this finds the claims in use by scanning all Pods."""
        if self._has_conflict(state, row):
            return DISK_CONFLICT
        in_use = {
            f"{info.namespace}/{use.name}"
            for other in range(self.table.row_count)
            for info in self.table.pods[other].values()
            for use in claim_uses(info)
            if not use.is_ephemeral
        }
        return CLAIM_IN_USE if any(claim in in_use for claim in state.exclusive_claims) else 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTIONS[code]

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            ASSIGNED_POD_DELETE: _deleted_pod_shared_a_volume,
            NODE_ADD: always,
            CLAIM_ADD: names_claim,
        }


def _deleted_pod_shared_a_volume(pod: PodInfo, old: Mapping[str, Any], new: None) -> bool:
    """Queueing hint: the deleted Pod, ``old``, had a conflicting disk, or a claim of this Pod."""
    if (old["metadata"].get("namespace") or "default") != pod.namespace:
        return False
    mine, theirs = (spec.get("volumes") or () for spec in (pod.facts.spec, old["spec"]))
    their_claims = [volume["persistentVolumeClaim"]["claimName"] for volume in theirs if "persistentVolumeClaim" in volume]
    return any(claim in their_claims for claim in pod.facts.claims) or any(conflict(one, other) for one in mine for other in theirs)


def conflict(one: Volume, other: Volume) -> bool:
    """Whether two inline disks cannot be on one node."""
    if "gcePersistentDisk" in one and "gcePersistentDisk" in other:
        mine, theirs = one["gcePersistentDisk"], other["gcePersistentDisk"]
        return mine["pdName"] == theirs["pdName"] and not (mine.get("readOnly") and theirs.get("readOnly"))
    if "awsElasticBlockStore" in one and "awsElasticBlockStore" in other:
        return bool(one["awsElasticBlockStore"]["volumeID"] == other["awsElasticBlockStore"]["volumeID"])
    if "iscsi" in one and "iscsi" in other:
        mine, theirs = one["iscsi"], other["iscsi"]
        return mine["iqn"] == theirs["iqn"] and not (mine.get("readOnly") and theirs.get("readOnly"))
    if "rbd" in one and "rbd" in other:
        return _images_conflict(one["rbd"], other["rbd"])
    return False


def _images_conflict(mine: Volume, theirs: Volume) -> bool:
    if not any(monitor in (theirs.get("monitors") or ()) for monitor in mine.get("monitors") or ()):
        return False
    is_same = (mine.get("pool") or "rbd", mine.get("image")) == (theirs.get("pool") or "rbd", theirs.get("image"))
    return is_same and not (mine.get("readOnly") and theirs.get("readOnly"))


PLUGIN = VolumeRestrictions
