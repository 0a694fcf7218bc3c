"""The needs (needs.py) of a waiting Pod for its PersistentVolumeClaims: access to volumes, new volumes, and attachments."""

from collections import Counter
from collections.abc import Container, Sequence

import numpy as np

from kubesim._core.scheduler.gang_room import UNLIMITED
from kubesim.api.meta import annotations_of
from kubesim.api.volume_annotations import SELECTED_NODE
from kubesim.scheduler.backlog.needs import Need, Needs, ObjectKey, Room, room_where
from kubesim.scheduler.framework.contract import Plugin, Prepared, Rejection
from kubesim.scheduler.plugins.node_volume_limits import NodeVolumeLimits
from kubesim.scheduler.plugins.volume_binding import Claims, VolumeBinding
from kubesim.scheduler.plugins.volume_restrictions import RestrictedVolumes
from kubesim.scheduler.plugins.volume_zone import VolumeZone, ZoneLabel
from kubesim.scheduler.plugins.volumes import claims
from kubesim.scheduler.plugins.volumes.attachments import CLAIMS, CLASSES, VOLUMES, Volume
from kubesim.scheduler.state import STORAGE_RESOURCES, Objects, PodInfo, grown
from kubesim.types import Object

CLAIM_IN_USE = "claim in use"  # a Pod that watches (CLAIM_IN_USE, key) is retried when another Pod with that claim gets a node
PREEMPTS_NONE = -(2**63)  # the priority given for a Pod that may not preempt: no Pod is below it


class InReach(Need):
    """A node that can use a bound volume. ``reach`` describes those nodes, and is empty if there are none."""

    def __init__(self, plugin: Plugin, reach: claims.Reach) -> None:
        super().__init__(plugin.table, plugin.objects, reach)
        self._reach = reach

    def _find_room(self) -> Room:
        return room_where(claims.in_reach(self._reach, self._table, None))


class InZone(Need):
    """A node in the zones that the labels of bound volumes name."""

    def __init__(self, plugin: VolumeZone, labels: tuple[ZoneLabel, ...]) -> None:
        super().__init__(plugin.table, plugin.objects, labels)
        self._plugin, self._labels = plugin, labels

    def _find_room(self) -> Room:
        return room_where(self._plugin.filter(self._labels, None) == 0)


class NewVolumes(Need):
    """A free volume, or a provisioner with enough capacity, for each of some unbound claims."""

    resources = (VOLUMES, CLASSES, "csidrivers", "csistoragecapacities")

    def __init__(self, plugin: VolumeBinding, waiting: Sequence[Object]) -> None:
        specs = [claim["spec"] | {"storageClassName": claims.class_name_of(claim)} for claim in waiting]
        super().__init__(plugin.table, plugin.objects, repr(specs))
        unnamed = tuple({"metadata": {"name": "/"}, "spec": spec} for spec in specs)  # no volume can be pre-bound to this name
        self._plugin, self._claims = plugin, Claims((), unnamed)

    def _find_room(self) -> Room:
        return room_where(self._plugin.filter(self._claims, None) == 0)


class ExclusiveClaim(Need):
    """A ReadWriteOncePod claim that another Pod uses. The need is met once the claim is free, or its user is below ``priority``."""

    reads_pods = True

    def __init__(self, plugin: Plugin, key: str, priority: int) -> None:
        super().__init__(plugin.table, plugin.objects, key, priority)
        self._claim_key, self._priority = key, priority

    def _find_room(self) -> Room:
        table = self._table
        may_get_it = not table.claims.count(self._claim_key)
        if not may_get_it and table.has_pods_below(self._priority):
            name = self._claim_key.partition("/")[2]
            pods = (pod for row in np.flatnonzero(table.volume_count_N).tolist() for pod in table.pods[row].values())
            may_get_it = any(pod.facts.priority < self._priority and name in pod.facts.claims for pod in pods)
        return room_where(np.full(table.row_count, may_get_it))


class Attachments(Need):
    """Spare attachments of one driver, once the Pods below ``priority`` are preempted. A Pod has three sorts of volumes:

    - ``own_count`` volumes that only this Pod uses. Each takes an attachment.
    - ``common_count`` volumes that its whole gang uses. Each takes one attachment on a node, however many members run there.
    - ``shared`` volumes, which other Pods may use already. Each takes one attachment, unless the node has it attached.

    With 2 own volumes and 1 common volume, a node with 7 spare attachments has room for (7 - 1) // 2 = 3 Pods.
    """

    resources = STORAGE_RESOURCES
    reads_pods = True

    def __init__(
        self, plugin: NodeVolumeLimits, driver: str, own_count: int, common_count: int, shared: frozenset[Volume], priority: int
    ) -> None:
        super().__init__(plugin.table, plugin.objects, plugin, driver, own_count, common_count, shared, priority)
        self._counts, self._driver, self._priority = plugin.counts, driver, priority
        self._own_count, self._common_count, self._shared = own_count, common_count, shared
        self._counted_N: Room = np.zeros(0, np.uint8)
        self._counted_at = 0  # only the rows that have changed since are counted again

    def _find_room(self) -> Room:
        changes = self._counts.changes
        changes.read_logs()
        if len(self._counted_N) != self._table.capacity:
            self._counted_N = grown(self._counted_N, self._table.capacity)
        for row in changes.since(self._counted_at):
            self._counted_N[row] = self._room_on(row)
        self._counted_at = changes.clock
        return self._counted_N[: self._table.row_count]

    def _room_on(self, row: int) -> int:
        spare_count, used = self._counts.spare_after_preemption(row, self._driver, self._priority)
        once_count = self._common_count + len(self._shared - used)
        if not self._own_count:
            return UNLIMITED if once_count <= max(spare_count, 0) else 0
        return min(max(spare_count - once_count, 0) // self._own_count, UNLIMITED)


def volume_needs(plugins: Sequence[Plugin], pod: PodInfo, priority: int, common: Container[ObjectKey] = ()) -> Needs:
    """Return what the volume plugins require for a Pod, which may preempt below ``priority``. Its gang shares the claims in ``common``."""
    needs = Needs(sources=_sources_of(pod, plugins[0].objects))
    for plugin in plugins:
        outcome = plugin.pre_filter(pod)
        if isinstance(outcome, Rejection):
            return Needs([InReach(plugin, ())], needs.sources)
        if not isinstance(outcome, Prepared):
            continue
        if isinstance(plugin, VolumeBinding):
            needs += _binding_needs(plugin, outcome.state)
        elif isinstance(plugin, VolumeZone):
            needs.items.append(InZone(plugin, outcome.state))
        elif isinstance(plugin, NodeVolumeLimits):
            needs += _attachment_needs(plugin, pod, priority, common)
        else:
            needs += _exclusive_needs(plugin, outcome.state, priority)
    return needs


def _sources_of(pod: PodInfo, objects: Objects) -> list[ObjectKey]:
    """Return the objects from which a Pod's needs are read: each claim, and its volume or else its StorageClass."""
    sources = []
    for key in claims.claim_keys(pod):
        sources.append((CLAIMS, key))
        if claim := objects.get(CLAIMS, key):
            volume_name = claim["spec"].get("volumeName")
            sources.append((VOLUMES, volume_name) if volume_name else (CLASSES, claims.class_name_of(claim)))
    return sources


def _binding_needs(plugin: VolumeBinding, state: Claims) -> Needs:
    objects, needs = plugin.objects, Needs()
    for claim in state.bound:
        volume = objects.get(VOLUMES, claim["spec"]["volumeName"])
        needs.items.append(InReach(plugin, () if volume is None else claims.reach_of(volume)))
    limited = []  # the unbound claims that some node may be unable to serve
    for claim in state.waiting:
        if SELECTED_NODE in annotations_of(claim) or claims.pre_bound_volume(objects, claim):
            needs.is_complete = False  # it is about to be bound
        elif claims.reports_capacity(objects, claim) or claims.provisioning_reach(claims.class_of(objects, claim)) != claims.ALL_NODES:
            limited.append(claim)
    if limited:
        needs.items.append(NewVolumes(plugin, limited))
    return needs


def _exclusive_needs(plugin: Plugin, state: RestrictedVolumes, priority: int) -> Needs:
    in_use = filter(plugin.table.claims.count, state.exclusive_claims)
    return Needs([ExclusiveClaim(plugin, key, priority) for key in in_use], is_complete=not state.disks)


def _attachment_needs(plugin: NodeVolumeLimits, pod: PodInfo, priority: int, common: Container[ObjectKey]) -> Needs:
    """Return an ``Attachments`` for each driver that limits the Pod's volumes.

    Pods can share a need only if it does not name their volumes. So a volume that no placed Pod can be using is taken out of ``named``, and
    only counted. If another Pod with that claim gets a node, the count may be too high, and the waiting Pod is retried.
    """
    objects, needs = plugin.objects, Needs(is_complete=not plugin.required_drivers(pod))
    named = plugin.counts.limited_volumes(pod)
    drivers = sorted({driver for driver, _ in named})
    own_counts: Counter[str] = Counter()
    common_counts: Counter[str] = Counter()
    if named:
        for key in claims.claim_keys(pod):
            claim = objects.get(CLAIMS, key)
            volume = claims.driver_and_handle(claim, pod.namespace, objects) if claim else None
            if volume is None or volume not in named or plugin.table.claims.count(key):
                continue
            persistent_volumes = objects.grouped(VOLUMES, claims.driver_and_handle_of_volume).get(volume, ())
            if len(persistent_volumes) <= 1:  # no other claim has this disk
                named.remove(volume)
                counts = common_counts if (CLAIMS, key) in common else own_counts
                counts[volume[0]] += 1
                needs.sources.append((CLAIM_IN_USE, key))
    for driver in drivers:
        shared = frozenset(volume for volume in named if volume[0] == driver)
        needs.items.append(Attachments(plugin, driver, own_counts[driver], common_counts[driver], shared, priority))
    return needs
