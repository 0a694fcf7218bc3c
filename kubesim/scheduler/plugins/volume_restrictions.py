"""VolumeRestrictions: disks that can be mounted once, and claims that one Pod at a time may use (ReadWriteOncePod).

Upstream: plugins/volumerestrictions/volume_restrictions.go.
"""

from collections.abc import Hashable, Mapping
from typing import Any, NamedTuple

import numpy as np

from kubesim.scheduler.framework.contract import (
    ASSIGNED_POD_DELETE,
    CLAIM_ADD,
    NODE_ADD,
    SKIP,
    UNRESOLVABLE,
    UNSCHEDULABLE,
    UNSIGNABLE,
    ClusterEvent,
    Hint,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    always,
)
from kubesim.scheduler.plugins.volumes.claims import EXCLUSIVE, claim_of, claim_uses, has_storage, names_claim, not_found
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.pod_facts import STORAGE, PodInfo

DISK, CLAIM = 1, 2
IN_USE = "node(s) unavailable due to PersistentVolumeClaim with ReadWriteOncePod access mode already in-use by another pod"
REJECTIONS = {DISK: Rejection(UNSCHEDULABLE, ("node(s) had no available disk",)), CLAIM: Rejection(UNSCHEDULABLE, (IN_USE,))}
DISK_KINDS = ("gcePersistentDisk", "awsElasticBlockStore", "rbd", "iscsi")
Volume = Mapping[str, Any]


class Restricted(NamedTuple):
    """A Pod's inline disks, and its ReadWriteOncePod claims as "namespace/name"."""

    disks: tuple[Volume, ...]
    exclusive: tuple[str, ...]


class VolumeRestrictions(Plugin):
    """Rejects a Pod whose inline disk or ReadWriteOncePod claim another Pod uses."""

    name = "VolumeRestrictions"
    extends = frozenset({"preFilter", "filter"})
    feature = STORAGE
    filter_scope = Scope.CLUSTER

    def signature(self, pod: PodInfo) -> Hashable:
        return UNSIGNABLE if has_storage(pod.facts.spec) else None

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        exclusive: dict[str, None] = {}
        for use in claim_uses(pod):
            if use.is_ephemeral:
                continue
            claim = claim_of(self.objects, pod.namespace, use.name)
            if claim is None:
                return Rejection(UNRESOLVABLE, (not_found("persistentvolumeclaim", use.name),))
            if EXCLUSIVE in (claim["spec"].get("accessModes") or ()):
                exclusive[f"{pod.namespace}/{use.name}"] = None
        disks = tuple(v for v in pod.facts.spec.get("volumes") or () if any(kind in v for kind in DISK_KINDS))
        if not disks and not any(self.table.claims.count(claim) for claim in exclusive):
            return SKIP
        return Prepared(Restricted(disks, tuple(exclusive)))

    def filter(self, state: Restricted, rows: RowsOrAll) -> Ints:
        index = self.table.index(rows)
        code = CLAIM if any(self.table.claims.count(claim) for claim in state.exclusive) else 0
        codes = np.full(len(index), code, np.int64)
        if state.disks:
            codes[[self._has_conflict(state, row) for row in index.tolist()]] = DISK
        return codes

    def _has_conflict(self, state: Restricted, row: int) -> bool:
        others = [v for info in self.table.pods[row].values() for v in info.facts.spec.get("volumes") or ()]
        return any(conflict(disk, other) for disk in state.disks for other in others)

    def row_counts(self, state: Restricted, row: int) -> tuple[int, int]:
        """How many of the exclusive claims are in use, and how often the Pods there name one."""
        return sum(self.table.claims.count(claim) > 0 for claim in state.exclusive), self._named(state, row)

    def filter_changed(self, state: Restricted, row: int, before: tuple[int, int]) -> int:
        """Count as upstream does: each claim in use is a conflict, and each removed Pod that names it, in any namespace, cancels one."""
        if self._has_conflict(state, row):
            return DISK
        used, named = before
        return CLAIM if used + self._named(state, row) - named > 0 else 0

    def _named(self, state: Restricted, row: int) -> int:
        names = [claim.partition("/")[2] for claim in state.exclusive]
        return sum(claim in names for info in self.table.pods[row].values() for claim in info.facts.claims)

    def filter_row(self, state: Restricted, row: int) -> int:
        if self._has_conflict(state, row):
            return DISK
        in_use = {
            f"{info.namespace}/{use.name}"
            for other in range(self.table.row_count)
            for info in self.table.pods[other].values()
            for use in claim_uses(info)
            if not use.is_ephemeral
        }
        return CLAIM if any(claim in in_use for claim in state.exclusive) else 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return REJECTIONS[code]

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            ASSIGNED_POD_DELETE: _shares_a_disk,
            NODE_ADD: always,
            CLAIM_ADD: names_claim,
        }


def _shares_a_disk(pod: PodInfo, old: Volume, new: None) -> bool:
    """Queueing hint: the deleted Pod held a conflicting disk, or a claim of this Pod."""
    if (old["metadata"].get("namespace") or "default") != pod.namespace:
        return False
    mine, its = (spec.get("volumes") or () for spec in (pod.facts.spec, old["spec"]))
    held = [volume["persistentVolumeClaim"]["claimName"] for volume in its if "persistentVolumeClaim" in volume]
    return any(claim in held for claim in pod.facts.claims) or any(conflict(one, other) for one in mine for other in its)


def conflict(one: Volume, other: Volume) -> bool:
    """Whether two inline disks cannot be on one node."""
    if "gcePersistentDisk" in one and "gcePersistentDisk" in other:
        mine, its = one["gcePersistentDisk"], other["gcePersistentDisk"]
        return mine["pdName"] == its["pdName"] and not (mine.get("readOnly") and its.get("readOnly"))
    if "awsElasticBlockStore" in one and "awsElasticBlockStore" in other:
        return bool(one["awsElasticBlockStore"]["volumeID"] == other["awsElasticBlockStore"]["volumeID"])
    if "iscsi" in one and "iscsi" in other:
        mine, its = one["iscsi"], other["iscsi"]
        return mine["iqn"] == its["iqn"] and not (mine.get("readOnly") and its.get("readOnly"))
    if "rbd" in one and "rbd" in other:
        return _images_conflict(one["rbd"], other["rbd"])
    return False


def _images_conflict(mine: Volume, its: Volume) -> bool:
    if not any(monitor in (its.get("monitors") or ()) for monitor in mine.get("monitors") or ()):
        return False
    is_same = (mine.get("pool") or "rbd", mine.get("image")) == (its.get("pool") or "rbd", its.get("image"))
    return is_same and not (mine.get("readOnly") and its.get("readOnly"))


PLUGIN = VolumeRestrictions
