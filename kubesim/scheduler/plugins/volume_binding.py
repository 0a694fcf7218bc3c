"""The scheduler's VolumeBinding plugin, which keeps a Pod on the nodes where its PersistentVolumeClaims can be used.

A bound claim limits the Pod to the nodes that can access its volume. An unbound WaitForFirstConsumer claim needs a matching volume or a
provisioner on the node.

The *reach* of a volume or provisioner is the set of nodes that it can serve, given as node selector terms. The filter returns a reason code
for each node, which is 0 if the node passes. ``filter_row`` checks one node, and ``filter`` checks many with numpy; its ``_K`` arrays have
one entry per requested row. ``self.objects`` is the scheduler's cache of API objects.

Upstream: plugins/volumebinding/{volume_binding,binder}.go.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property, partial
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject, Score
from kubesim.api.meta import annotations_of, is_terminating, phase_of
from kubesim.api.volume_annotations import SELECTED_NODE
from kubesim.scheduler.framework.contract import (
    CLAIM_ADD,
    CLAIM_UPDATE,
    CLASS_ADD,
    CLASS_UPDATE,
    CSI_NODE_ADD,
    CSI_NODE_UPDATE,
    NODE_ADD,
    NODE_LABEL,
    SKIP,
    UNRESOLVABLE,
    VOLUME_ADD,
    VOLUME_UPDATE,
    ClusterEvent,
    Handle,
    Hint,
    Prepared,
    Rejection,
    Scope,
    Skip,
    Steps,
    always,
)
from kubesim.scheduler.plugins.node_resources_fit import shape_scores
from kubesim.scheduler.plugins.volumes.capacities import INSUFFICIENT, ClassCapacities
from kubesim.scheduler.plugins.volumes.claims import (
    Reach,
    StoragePlugin,
    capacity_reach,
    claim_is_for,
    claim_of,
    claim_uses,
    class_name_of,
    class_of,
    in_reach,
    is_bound,
    largest_volume,
    migrated_plugins,
    node_matches,
    not_found,
    provisioning_reach,
    reach_of,
    reaches,
    reports_capacity,
    requested_bytes,
    uses_claim,
    volumes_for,
    waits_for_consumer,
)
from kubesim.scheduler.plugins.volumes.free import UNMATCHED, FreeVolumes
from kubesim.scheduler.plugins.volumes.scores import volume_scores
from kubesim.scheduler.plugins.volumes.writes import VolumeWrites
from kubesim.scheduler.state import Bools, DomainCache, Ints, PodInfo, RowsOrAll, grown
from kubesim.types import Object, OrderedSet

AFFINITY_CONFLICT, NO_VOLUME, NO_SPACE, VOLUME_MISSING = 1, 2, 4, 8  # the bits of the filter's reason code
MESSAGES = {
    AFFINITY_CONFLICT: "node(s) didn't match PersistentVolume's node affinity",
    NO_VOLUME: "node(s) didn't find available persistent volumes to bind",
    NO_SPACE: "node(s) did not have enough free storage",
    VOLUME_MISSING: "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)",
}
BIND_TIMEOUT_SECONDS = 600
DRIVER_UPDATE = ClusterEvent("csidrivers", "Update")
CAPACITY_ADD, CAPACITY_UPDATE = ClusterEvent("csistoragecapacities", "Add"), ClusterEvent("csistoragecapacities", "Update")
DEFAULT_SHAPE = ({"utilization": 0, "score": 10}, {"utilization": 100, "score": 0})
UNBOUND_IMMEDIATE_MESSAGE = "pod has unbound immediate PersistentVolumeClaims"
HasSpace = Callable[[Object, int], bool]  # whether a driver has the capacity for a claim on a row
UNCONDITIONAL_EVENTS = (NODE_ADD, NODE_LABEL, VOLUME_ADD, VOLUME_UPDATE, CLASS_ADD, CSI_NODE_ADD, CAPACITY_ADD)


class Claims(NamedTuple):
    """A Pod's claims. ``waiting`` are the unbound ones, smallest first, which will be bound when the Pod is scheduled."""

    bound: tuple[Object, ...]
    waiting: tuple[Object, ...]


class Bindings(NamedTuple):
    """The result for one node: matched (claim, volume) pairs, claims to provision, and a reason code, 0 if all claims are served."""

    matched: tuple[tuple[Object, Object], ...]
    provisioned: tuple[Object, ...]
    code: int


class VolumeBinding(StoragePlugin):
    """Filters by volume topology, scores by spare room, assumes the bindings in Reserve, and writes them in PreBind."""

    name = "VolumeBinding"
    extends = frozenset({"preFilter", "filter", "preScore", "score", "reserve", "preBind"})
    score_scope = Scope.CLUSTER  # a node's result depends on more than that node and its Pods

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self._timeout_seconds: int = arguments.get("bindTimeoutSeconds") or BIND_TIMEOUT_SECONDS
        self._is_scoring = handle.release.has("StorageCapacityScoring")
        self._shape_scores = shape_scores(arguments.get("shape") or DEFAULT_SHAPE) if self._is_scoring else []
        self._reserved: dict[str, VolumeWrites] = {}  # by the Pod's uid, until it is bound
        self._capacities: dict[str, ClassCapacities] = {}  # by storage class

    @cached_property
    def _free(self) -> FreeVolumes:
        return FreeVolumes(self.table, self.objects)

    def _free_bytes(self, claim: Object, rows: RowsOrAll) -> Ints | None:
        """Return the free bytes of the capacity that would serve a claim on each row, or None if its driver reports none."""
        if not reports_capacity(self.objects, claim):
            return None
        name = class_name_of(claim)
        if name not in self._capacities:
            self._capacities[name] = ClassCapacities(self.table, self.objects, name)
        free_N = self._capacities[name].free_bytes(requested_bytes(claim))
        return free_N if rows is None else free_N[rows]

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        uses = claim_uses(pod)
        if not uses:
            return SKIP
        found = []
        for use in uses:
            claim = claim_of(self.objects, pod.namespace, use.name)
            problem = _claim_problem(pod, use.name, use.is_ephemeral, claim)
            if problem:
                return Rejection(UNRESOLVABLE, (problem,))
            assert claim is not None
            found.append(claim)
        bound = [claim for claim in found if is_bound(claim)]
        unbound = [claim for claim in found if not is_bound(claim)]
        if any(claim["spec"].get("volumeName") or not waits_for_consumer(self.objects, claim) for claim in unbound):
            return Rejection(UNRESOLVABLE, (UNBOUND_IMMEDIATE_MESSAGE,))
        return Prepared(Claims(tuple(bound), tuple(sorted(unbound, key=requested_bytes))))

    def filter(self, state: Claims, rows: RowsOrAll) -> Ints:
        codes_K = self._bound_codes(state, rows) | self._unbound_codes(state, rows)
        return np.where(self.table.take(self.table.alive_N, rows), codes_K, NO_VOLUME)  # a row that has no node fails

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return the filter as steps for the compiled scheduler. Each rejects the nodes outside one reach, or without enough capacity.

        Return None if PreFilter rejects the Pod, or an unbound claim has a selected node or candidate volumes. ``filter`` then gives
        the mask.
        """
        outcome = self.pre_filter(pod)
        if not isinstance(outcome, Prepared):
            return () if isinstance(outcome, Skip) else None
        objects = self.objects
        bound, waiting = outcome.state
        volumes = [objects.get("persistentvolumes", claim["spec"]["volumeName"]) for claim in bound]
        required_reaches = [() if volume is None else reach_of(volume) for volume in volumes]  # a missing volume reaches no node
        steps: list[Step] = []
        for claim in waiting:
            if _selected_node(claim) or self._free.may_match(claim):
                return None
            required_reaches.append(provisioning_reach(class_of(objects, claim)))
            if (free_N := self._free_bytes(claim, None)) is not None:
                steps.append(Reject(grown(free_N == INSUFFICIENT, self.table.capacity)))
        for reach in required_reaches:
            steps += domains.mask((self.name, reach), partial(self._out_of_reach, reach))
        return steps

    def _out_of_reach(self, reach: Reach) -> Any:
        return ~self._in_reach(reach, None)

    def _in_reach(self, reach: Reach, rows: RowsOrAll) -> Bools:
        return in_reach(reach, self.table, rows)

    def _matched_sizes(self, state: Claims, rows: RowsOrAll) -> Ints:
        size_CN = self._free.matched_sizes(state.waiting)
        return size_CN if rows is None else size_CN[:, rows]

    def _bound_codes(self, state: Claims, rows: RowsOrAll) -> Ints:
        """Return each row's reason code for the bound claims, as ``_bound_code`` does for one row. The first failing claim decides."""
        codes_K = self.table.zeros(rows)
        for claim in reversed(state.bound):
            volume = self.objects.get("persistentvolumes", claim["spec"]["volumeName"])
            if volume is None:
                codes_K[:] = VOLUME_MISSING
            else:
                codes_K[~self._in_reach(reach_of(volume), rows)] = AFFINITY_CONFLICT
        return codes_K

    def _unbound_codes(self, state: Claims, rows: RowsOrAll) -> Ints:
        """Return each row's reason code for the unbound claims, as ``bindings`` does for one row."""
        index = self.table.index(rows)
        codes_K = np.zeros(len(index), np.int64)
        selected = next(filter(None, map(_selected_node, state.waiting)), "")
        if selected:  # a claim is already being provisioned for one node, so no other node can pass
            row = self.table.find(selected)
            selected_code = self.bindings(state, row).code if row >= 0 else NO_VOLUME
            return np.where(index == row, selected_code, NO_VOLUME)
        for claim, size_K in zip(state.waiting, self._matched_sizes(state, rows)):
            unmatched_K = (codes_K == 0) & (size_K == UNMATCHED)
            if (free_K := self._free_bytes(claim, rows)) is not None:
                codes_K[unmatched_K & (free_K == INSUFFICIENT)] = NO_SPACE
            codes_K[unmatched_K & ~self._in_reach(provisioning_reach(class_of(self.objects, claim)), rows)] = NO_VOLUME
        return codes_K

    def filter_row(self, state: Claims, row: int) -> int:
        if self.table.nodes[row] is None:
            return NO_VOLUME
        bindings = self._bindings_among(partial(volumes_for, self.objects), self._has_space_uncached, state, row)
        return self._bound_code(state, row) | bindings.code

    def _has_space_uncached(self, claim: Object, row: int) -> bool:
        return reaches(capacity_reach(self.objects, claim), self.table.labels[row])

    def _has_space(self, claim: Object, row: int) -> bool:
        free_N = self._free_bytes(claim, None)
        return free_N is None or bool(free_N[row] != INSUFFICIENT)

    def _bound_code(self, state: Claims, row: int) -> int:
        labels = self.table.labels[row]
        for claim in state.bound:
            volume = self.objects.get("persistentvolumes", claim["spec"]["volumeName"])
            if volume is None:
                return VOLUME_MISSING
            if not node_matches(volume, labels):
                return AFFINITY_CONFLICT
        return 0

    def bindings(self, state: Claims, row: int) -> Bindings:
        """Match or provision the unbound claims on one node."""
        return self._bindings_among(partial(self._free.candidates, row), self._has_space, state, row)

    def _bindings_among(self, candidates: Callable[[Object], Iterable[Object]], has_space: HasSpace, state: Claims, row: int) -> Bindings:
        labels, name = self.table.labels[row], self.table.names[row] or ""
        matched: list[tuple[Object, Object]] = []
        claims_with_node = [(claim, _selected_node(claim)) for claim in state.waiting]
        if any(selected and selected != name for _, selected in claims_with_node):
            return Bindings((), (), NO_VOLUME)
        provisioned = [claim for claim, selected in claims_with_node if selected]
        matched_volumes: OrderedSet = {}
        for claim, selected in claims_with_node:
            if selected:
                continue
            unused = (volume for volume in candidates(claim) if volume["metadata"]["name"] not in matched_volumes)
            volume = next((volume for volume in unused if node_matches(volume, labels)), None)
            if volume is None:
                provisioned.append(claim)
            else:
                matched_volumes[volume["metadata"]["name"]] = None
                matched.append((claim, volume))
        return Bindings(tuple(matched), tuple(provisioned), self._provision_code(provisioned, has_space, row))

    def _provision_code(self, claims: Sequence[Object], has_space: HasSpace, row: int) -> int:
        for claim in claims:
            if not reaches(provisioning_reach(class_of(self.objects, claim)), self.table.labels[row]):
                return NO_VOLUME
            if not has_space(claim, row):
                return NO_SPACE
        return 0

    def rejection(self, state: Any, code: int) -> Rejection:
        return Rejection(UNRESOLVABLE, tuple(text for bit, text in MESSAGES.items() if code & bit))

    def bindings_for(self, pod: PodInfo, row: int) -> Bindings:
        """Return ``bindings`` for the chosen node; empty if the Pod has no unbound claim."""
        prepared = self.pre_filter(pod)
        if not isinstance(prepared, Prepared) or not prepared.state.waiting:
            return Bindings((), (), 0)
        return self.bindings(prepared.state, row)

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Claims | Skip:
        """Skip scoring unless an unbound claim has volumes or reported capacities, since every node would score 0."""
        prepared = self.pre_filter(pod) if self._is_scoring else SKIP
        if not isinstance(prepared, Prepared):
            return SKIP
        state: Claims = prepared.state
        has_volumes = any(map(self._free.may_match, state.waiting)) and (self._matched_sizes(state, None) != UNMATCHED).any()
        return state if has_volumes or any(reports_capacity(self.objects, claim) for claim in state.waiting) else SKIP

    def group_scores(self, pod: PodInfo, domains: DomainCache, weight: int) -> Sequence[Step]:
        """Return the scores of all nodes as a step for the compiled scheduler, unless scoring is skipped."""
        state = self.pre_score(pod, self.table.index(None))
        if isinstance(state, Skip):
            return ()
        raw_N = grown(self.score(state, None).astype(np.float64), self.table.capacity)
        return (Score(raw_N, weight, by_maximum=False),)

    def score(self, state: Claims, rows: RowsOrAll) -> Ints:
        free_CK = [self._free_bytes(claim, rows) for claim in state.waiting]
        return volume_scores(state.waiting, self._matched_sizes(state, rows), free_CK, self._shape_scores)

    def score_row(self, state: Claims, row: int) -> int:
        return int(self.score(state, np.array([row]))[0])

    # ---- after node selection ------------------------------------------------------------------------------------------------

    def concerns(self, pod: PodInfo) -> bool:
        """Return whether Reserve and PreBind apply to the Pod."""
        return pod.facts.has_claims

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        if not pod.facts.has_claims:
            return None
        found = self.bindings_for(pod, row)
        if found.matched or found.provisioned:
            writes = VolumeWrites(self.objects, self.table.names[row] or "", self.table.labels[row], self._timeout_seconds)
            for claim, volume in found.matched:
                writes.match(claim, volume)
            for claim in found.provisioned:
                writes.provision(claim)
            self._reserved[pod.uid] = writes
        return None

    def unreserve(self, pod: PodInfo, row: int) -> None:
        writes = self._reserved.pop(pod.uid, None) if self._reserved else None
        if writes is not None:
            writes.restore()

    def pre_bind(self, pod: PodInfo, row: int) -> Steps | None:
        writes = self._reserved.get(pod.uid) if self._reserved else None
        return self._write_bindings(pod.uid, writes) if writes is not None else None

    def _write_bindings(self, uid: str, writes: VolumeWrites) -> Steps:
        rejection = yield from writes.steps()
        if rejection is None:
            self._reserved.pop(uid, None)
        return rejection

    def events(self) -> Mapping[ClusterEvent, Hint]:
        """Return the cluster events that can make a rejected Pod schedulable, each with its queueing hint."""
        return {
            **dict.fromkeys(UNCONDITIONAL_EVENTS, always),
            **dict.fromkeys((CLAIM_ADD, CLAIM_UPDATE), uses_claim),
            CLASS_UPDATE: lambda pod, old, new: (old.get("allowedTopologies") or None) != (new.get("allowedTopologies") or None),
            CSI_NODE_UPDATE: lambda pod, old, new: migrated_plugins(old) != migrated_plugins(new),
            DRIVER_UPDATE: _stopped_reporting_capacity,
            CAPACITY_UPDATE: _has_more_capacity,
        }


def _selected_node(claim: Object) -> str:
    """The node for which a claim is being provisioned, or ""."""
    return annotations_of(claim).get(SELECTED_NODE) or ""


def _has_more_capacity(pod: PodInfo, old: Object, new: Object) -> bool:
    """Queueing hint: the driver can provision a larger volume than before."""
    before, after = largest_volume(old), largest_volume(new)
    return after is not None and (before is None or after > before)


def _stopped_reporting_capacity(pod: PodInfo, old: Object, new: Object) -> bool:
    """Queueing hint: the driver of one of the Pod's inline volumes stopped reporting its capacity."""
    drivers = [volume["csi"]["driver"] for volume in pod.facts.spec.get("volumes") or () if "csi" in volume]
    reported_before, reports_now = ((driver.get("spec") or {}).get("storageCapacity") for driver in (old, new))
    return new["metadata"]["name"] in drivers and bool(reported_before) and not reports_now


def _claim_problem(pod: PodInfo, name: str, is_ephemeral: bool, claim: Object | None) -> str:
    """Why a Pod with this claim cannot be scheduled anywhere, or ""."""
    if claim is None:
        if is_ephemeral:
            return f'waiting for ephemeral volume controller to create the persistentvolumeclaim "{name}"'
        return not_found("persistentvolumeclaim", name)
    if phase_of(claim) == "Lost":
        return f'persistentvolumeclaim "{name}" bound to non-existent persistentvolume "{claim["spec"].get("volumeName") or ""}"'
    if is_terminating(claim):
        return f'persistentvolumeclaim "{name}" is being deleted'
    if is_ephemeral and not claim_is_for(claim, pod):
        return f"PVC {pod.namespace}/{name} was not created for pod {pod.key} (pod is not owner)"
    return ""


PLUGIN = VolumeBinding
