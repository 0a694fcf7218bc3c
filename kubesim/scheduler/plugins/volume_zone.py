"""VolumeZone: a bound volume with zone or region labels goes only to nodes of one of these zones.

Upstream: plugins/volumezone/volume_zone.go.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence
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
    UNSIGNABLE,
    VOLUME_ADD,
    VOLUME_UPDATE,
    ClusterEvent,
    Hint,
    Plugin,
    Prepared,
    Rejection,
    Scope,
    Skip,
    always,
)
from kubesim.scheduler.plugins.volumes.claims import (
    WAIT_FOR_CONSUMER,
    claim_of,
    claim_uses,
    class_name_of,
    has_storage,
    names_claim,
    not_found,
    waits_for_consumer,
)
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.domains import Domains
from kubesim.scheduler.state.node_selector import Requirement, requirements_match_rows
from kubesim.scheduler.state.pod_facts import STORAGE, PodInfo

ZONE_REJECTION = Rejection(UNRESOLVABLE, ("node(s) had no available volume zone",))
GENERAL_KEY = {
    "failure-domain.beta.kubernetes.io/zone": "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region": "topology.kubernetes.io/region",
}
KEYS = (*GENERAL_KEY, *GENERAL_KEY.values())
Demand = tuple[str, frozenset[str]]


class VolumeZone(Plugin):
    """Filters by the zone and region labels of bound volumes. Its state is (key, values) per label."""

    name = "VolumeZone"
    extends = frozenset({"preFilter", "filter"})
    feature = STORAGE
    filter_scope = Scope.CLUSTER

    def signature(self, pod: PodInfo) -> Hashable:
        return UNSIGNABLE if has_storage(pod.facts.spec) else None

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        demands: list[Demand] = []
        for use in claim_uses(pod):
            if use.is_ephemeral:
                continue
            claim = claim_of(self.objects, pod.namespace, use.name)
            if claim is None:
                return _unresolvable(not_found("persistentvolumeclaim", use.name))
            name = claim["spec"].get("volumeName") or ""
            volume = self.objects.get("persistentvolumes", name)
            if not name:
                problem = self._unbound(claim)
                if problem:
                    return _unresolvable(problem)
            elif volume is None:
                return _unresolvable(not_found("persistentvolume", name))
            else:
                demands += demands_of(volume)
        return Prepared(tuple(demands)) if demands else SKIP

    def _unbound(self, claim: Mapping[str, Any]) -> str:
        """Return the rejection message for an unbound claim, or "" if its class is WaitForFirstConsumer."""
        name = class_name_of(claim)
        if not name:
            return "PersistentVolumeClaim had no pv name and storageClass name"
        if self.objects.get("storageclasses", name) is None:
            return not_found("storageclass.storage.k8s.io", name)
        return "" if waits_for_consumer(self.objects, claim) else "PersistentVolume had no name"

    def filter(self, state: tuple[Demand, ...], rows: RowsOrAll) -> Ints:
        def having(key: str, operator: str, values: Iterable[str] = ()) -> Any:
            return requirements_match_rows((Requirement(key, operator, tuple(sorted(values))),), self.table, rows)

        wrong_K = np.zeros(len(self.table.index(rows)), bool)
        for key, values in state:
            wrong_K |= np.where(having(key, "Exists"), having(key, "NotIn", values), having(GENERAL_KEY.get(key, key), "NotIn", values))
        return (wrong_K & np.any([having(key, "Exists") for key in KEYS], axis=0)).astype(np.int64)

    def group_filters(self, pod: PodInfo, domains: Domains) -> Sequence[Step] | None:
        outcome = self.pre_filter(pod)
        if isinstance(outcome, Prepared):
            return domains.mask((self.name, outcome.state), lambda: self.filter(outcome.state, None))
        return () if isinstance(outcome, Skip) else None

    def filter_row(self, state: tuple[Demand, ...], row: int) -> int:
        labels = self.table.labels[row]
        if not any(key in labels for key in KEYS):
            return 0
        return int(any(labels.get(key, labels.get(GENERAL_KEY.get(key, key))) not in values for key, values in state))

    def rejection(self, state: Any, code: int) -> Rejection:
        return ZONE_REJECTION

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            **dict.fromkeys((NODE_ADD, NODE_LABEL, VOLUME_ADD), always),
            **dict.fromkeys((CLAIM_ADD, CLAIM_UPDATE), names_claim),
            CLASS_ADD: lambda pod, old, new: new.get("volumeBindingMode") == WAIT_FOR_CONSUMER,
            VOLUME_UPDATE: lambda pod, old, new: demands_of(old) != demands_of(new),
        }


def demands_of(volume: Mapping[str, Any]) -> list[Demand]:
    """Return a volume's zone labels. A value may list several zones, joined by ``__``; one with an empty part is ignored."""
    labels = volume["metadata"].get("labels") or {}
    demands = [(key, frozenset(part.strip() for part in labels[key].split("__"))) for key in KEYS if key in labels]
    return [(key, values) for key, values in demands if "" not in values]


def _unresolvable(text: str) -> Rejection:
    return Rejection(UNRESOLVABLE, (text,))


PLUGIN = VolumeZone
