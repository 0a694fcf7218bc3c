"""The VolumeZone scheduler plugin: a Pod whose bound volume has zone or region labels fits only on nodes in those zones or regions.

``_K`` arrays have one entry per requested row. The filter has three forms with equal results, in which 0 means that the Pod fits:
``filter`` for many rows, ``filter_row`` for one, and ``group_filters`` for the compiled scheduling cycle.

Upstream: plugins/volumezone/volume_zone.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim.scheduler.framework.contract import (
    CLAIM_ADD,
    CLAIM_UPDATE,
    CLASS_ADD,
    NODE_ADD,
    NODE_LABEL,
    SKIP,
    UNRESOLVABLE,
    VOLUME_ADD,
    VOLUME_UPDATE,
    ClusterEvent,
    Hint,
    Prepared,
    Rejection,
    Skip,
    always,
)
from kubesim.scheduler.plugins.volumes.claims import (
    WAIT_FOR_CONSUMER,
    StoragePlugin,
    claim_of,
    claim_uses,
    class_name_of,
    names_claim,
    not_found,
    waits_for_consumer,
)
from kubesim.scheduler.state import DomainCache, Ints, PodInfo, Requirement, RowsOrAll, requirements_match_rows
from kubesim.types import Object

ZONE_REJECTION = Rejection(UNRESOLVABLE, ("node(s) had no available volume zone",))
STABLE_KEY_OF = {
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
}
KEYS = (*STABLE_KEY_OF, *STABLE_KEY_OF.values())
ZoneLabel = tuple[str, frozenset[str]]  # (label key, the values that the volume allows)


class VolumeZone(StoragePlugin):
    """Filters by the zone and region labels of bound volumes. A node without any such label passes."""

    name = "VolumeZone"

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        zone_labels: list[ZoneLabel] = []
        for use in claim_uses(pod):
            if use.is_ephemeral:
                continue
            claim = claim_of(self.objects, pod.namespace, use.name)
            if claim is None:
                return _unresolvable(not_found("persistentvolumeclaim", use.name))
            name = claim["spec"].get("volumeName") or ""
            volume = self.objects.get("persistentvolumes", name)
            if not name:
                problem = self._unbound_claim_problem(claim)
                if problem:
                    return _unresolvable(problem)
            elif volume is None:
                return _unresolvable(not_found("persistentvolume", name))
            else:
                zone_labels += zone_labels_of(volume)
        return Prepared(tuple(zone_labels)) if zone_labels else SKIP

    def _unbound_claim_problem(self, claim: Object) -> str:
        """Return the rejection message for an unbound claim, or "" if its class is WaitForFirstConsumer."""
        name = class_name_of(claim)
        if not name:
            return "PersistentVolumeClaim had no pv name and storageClass name"
        if self.objects.get("storageclasses", name) is None:
            return not_found("storageclass.storage.k8s.io", name)
        return "" if waits_for_consumer(self.objects, claim) else "PersistentVolume had no name"

    def filter(self, state: tuple[ZoneLabel, ...], rows: RowsOrAll) -> Ints:
        def matching_rows(key: str, operator: str, values: Iterable[str] = ()) -> Any:
            return requirements_match_rows((Requirement(key, operator, tuple(sorted(values))),), self.table, rows)

        mismatch_K = self.table.zeros(rows, bool)
        for key, values in state:
            stable_key = STABLE_KEY_OF.get(key, key)  # a node without the beta label is checked by its stable equivalent
            has_key_K = matching_rows(key, "Exists")
            mismatch_K |= np.where(has_key_K, matching_rows(key, "NotIn", values), matching_rows(stable_key, "NotIn", values))
        has_any_zone_label_K = np.any([matching_rows(key, "Exists") for key in KEYS], axis=0)
        return (mismatch_K & has_any_zone_label_K).astype(np.int64)

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return the filter as steps for the compiled cycle: a mask of the failing nodes, which ``domains`` caches.

        Return no steps if PreFilter skips the Pod. If it rejects the Pod, return None, which makes the scheduler use the numpy methods.
        """
        outcome = self.pre_filter(pod)
        if isinstance(outcome, Prepared):
            return domains.mask((self.name, outcome.state), lambda: self.filter(outcome.state, None))
        return () if isinstance(outcome, Skip) else None

    def filter_row(self, state: tuple[ZoneLabel, ...], row: int) -> int:
        labels = self.table.labels[row]
        if not any(key in labels for key in KEYS):
            return 0
        return int(any(labels.get(key, labels.get(STABLE_KEY_OF.get(key, key))) not in values for key, values in state))

    def rejection(self, state: Any, code: int) -> Rejection:
        return ZONE_REJECTION

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            **dict.fromkeys((NODE_ADD, NODE_LABEL, VOLUME_ADD), always),
            **dict.fromkeys((CLAIM_ADD, CLAIM_UPDATE), names_claim),
            CLASS_ADD: lambda pod, old, new: new.get("volumeBindingMode") == WAIT_FOR_CONSUMER,
            VOLUME_UPDATE: lambda pod, old, new: zone_labels_of(old) != zone_labels_of(new),
        }


def zone_labels_of(volume: Mapping[str, Any]) -> list[ZoneLabel]:
    """Return a volume's zone labels. A value may list several zones, joined by ``__``; one with an empty part is ignored."""
    labels = volume["metadata"].get("labels") or {}
    zone_labels = [(key, frozenset(part.strip() for part in labels[key].split("__"))) for key in KEYS if key in labels]
    return [(key, values) for key, values in zone_labels if "" not in values]


def _unresolvable(text: str) -> Rejection:
    return Rejection(UNRESOLVABLE, (text,))


PLUGIN = VolumeZone
