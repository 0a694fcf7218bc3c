"""Describe a refused gang to the backlog, which then decides when it is worth retrying (``_core/scheduler/gang_room.pyx``).

Two gangs are *equal* if their members have equal traits, in the same order. The traits leave out what only names a gang: its own claims,
host ports that no Pod uses, and selectors that match no Pod on a node. So the gangs of a queue are equal although each has its own labels.
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from functools import partial
from itertools import groupby
from typing import NamedTuple
from weakref import WeakValueDictionary

from kubesim._core.scheduler.backlog import GANGS, NO_SLOT, Backlog
from kubesim._core.scheduler.gang_room import UNLIMITED, Refusals, Role, WaitingGang
from kubesim.api.segments import topology_of
from kubesim.scheduler.backlog.classes import PendingGang, PodClass, PodClasses
from kubesim.scheduler.backlog.device_needs import device_needs
from kubesim.scheduler.backlog.gang_relations import GangRelations
from kubesim.scheduler.backlog.needs import Needs, ObjectKey
from kubesim.scheduler.backlog.topology import TopologyFilter
from kubesim.scheduler.backlog.volume_needs import PREEMPTS_NONE, volume_needs
from kubesim.scheduler.backlog.watches import Watches
from kubesim.scheduler.framework.contract import ASSIGNED_POD_ADD, ASSIGNED_POD_LABEL, Handle
from kubesim.scheduler.plugins.volumes.claims import claim_keys, is_bound
from kubesim.scheduler.runtime.profile_filters import POD_AFFINITY, SPREAD, VOLUME_FILTERS, ProfileFilters
from kubesim.scheduler.state import DEVICES, STORAGE, Objects, PodInfo

VOLUME_CLAIMS = "persistentvolumeclaims"


class Traits(NamedTuple):
    """All that decides where a member fits. Members with equal traits have one role."""

    pod_class: PodClass
    constraints: Hashable
    requests: Hashable


class GangScreen:
    """Gives refused gangs their slots in the backlog."""

    def __init__(self, handle: Handle, backlog: Backlog, classes: PodClasses, watches: Watches) -> None:
        self._handle, self._backlog, self._classes, self._watches = handle, backlog, classes, watches
        self._refusals: WeakValueDictionary[Hashable, Refusals] = WeakValueDictionary()  # those of equal gangs

    def admit(self, gang: PendingGang, filters: ProfileFilters, rejected_by: tuple[str, ...]) -> int:
        """Add a gang that has just failed, and return its slot, or NO_SLOT if its next attempt cannot be predicted."""
        members = gang.members
        if len({(pod.facts.priority, pod.facts.scheduler_name) for pod in members}) > 1:
            return NO_SLOT
        common = _common_claims(members, self._handle.objects)
        all_needs = list(filter(None, (_needs_of(pod, filters, common) for pod in members)))
        relations = GangRelations(members, self._handle)
        is_complete = all(needs.is_complete for needs in all_needs)
        has_unknown_volumes = not is_complete and not VOLUME_FILTERS.isdisjoint(rejected_by)
        has_default_spread = SPREAD in rejected_by and not relations.has_hard_spread
        if len(all_needs) < len(members) or has_unknown_volumes or has_default_spread:
            return NO_SLOT

        port_numbers = self._unused_ports(members)
        traits = []
        for pod, needs in zip(members, all_needs):
            ports = tuple((address, protocol, port_numbers.get(port, port)) for address, protocol, port in pod.facts.host_ports)
            constraints = (ports, topology_of(pod.labels, pod.facts.spec), relations.traits_of(pod), *map(common.get, _named_claims(pod)))
            requests = (tuple(self._handle.table.demand(pod.facts).items()), self._gpu_need(pod, filters))
            traits.append(Traits(self._class_of(pod, filters, needs, relations), constraints, requests))

        depends_on_others = relations.has_relations or bool(port_numbers)
        has_equals = is_complete and not filters.has_unknown_code and not (depends_on_others and self._handle.nominated)
        slot = self._new_slot(gang, traits, relations, has_equals)
        self._watches.add(slot, [*relations.own_selectors, *(source for needs in all_needs for source in needs.sources)])
        if relations.has_relations:
            self._backlog.events.add(ASSIGNED_POD_LABEL)
        if relations.has_outsiders and relations.attracts:
            self._backlog.events.add(ASSIGNED_POD_ADD)
        return slot

    def _unused_ports(self, members: list[PodInfo]) -> dict[int, int]:
        """Return a negative number in place of each host port, unless a Pod on a node uses one of them."""
        ports = tuple(dict.fromkeys(port for pod in members for port in pod.facts.host_ports))
        if self._handle.table.ports.conflicts(ports):
            return {}
        return {number: -index for index, (_, _, number) in enumerate(ports, 1)}

    def _gpu_need(self, pod: PodInfo, filters: ProfileFilters) -> int:
        return 0 if filters.gpu_devices is None else self._backlog.gpu_need(pod, (filters.gpu_devices.name,))

    def _class_of(self, pod: PodInfo, filters: ProfileFilters, needs: Needs, relations: GangRelations) -> PodClass:
        proposed = PodClass(pod.copy(), filters, filters.may_preempt(pod), per_node_plugins=(), needs=tuple(needs.items))
        if POD_AFFINITY in filters.topology:
            proposed.needs += tuple(relations.needs_of(pod))
        if relations.has_outsiders and not relations.attracts:  # otherwise a placed member can open a node for the next
            proposed.topology = TopologyFilter(proposed.pod, filters, self._handle, proposed.preempts, is_gang=True)
        return self._classes.join(proposed)

    def _new_slot(self, gang: PendingGang, traits: list[Traits], relations: GangRelations, has_equals: bool) -> int:
        backlog = self._backlog
        counts, member_with = Counter(traits), dict(zip(traits, gang.members))
        roles = tuple(self._role(member_with[each], each.pod_class, count) for each, count in counts.items())
        spare_count = len(gang.members) - gang.required_count
        refusals = Refusals()
        if has_equals:
            refusals = self._refusals.setdefault((spare_count, _key_of_equals(traits, relations)), refusals)
        refusals.add(roles[-1], backlog.round)

        slot = backlog.new_slot(gang.members[0].facts.demand, copies=1)
        backlog.assign(slot, GANGS)
        assert self._handle.availability is not None
        backlog.gangs[slot] = WaitingGang(self._handle.availability, backlog.masks_C, roles, spare_count, refusals)
        class_numbers = [each.pod_class.number for each in counts]
        for number in class_numbers:
            backlog.counts_C[number] += 1
        backlog.on_release[slot] = [partial(self._release, slot, class_numbers)]
        self._classes.refresh()  # a mask reports the nodes that it gains only once it exists
        return slot

    def _role(self, pod: PodInfo, pod_class: PodClass, count: int) -> Role:
        filters = pod_class.filters
        ports = pod.facts.host_ports if filters.checks_ports else ()
        requests, gpu_need = filters.checked_requests(pod), self._gpu_need(pod, filters)
        return Role(pod_class.number, pod_class.preempts, requests, gpu_need, ports, 1 if ports else UNLIMITED, count)

    def _release(self, slot: int, class_numbers: list[int]) -> None:
        del self._backlog.gangs[slot]
        for number in class_numbers:
            self._backlog.counts_C[number] -= 1
            if not self._backlog.counts_C[number]:
                self._classes.drop(number)


def _key_of_equals(traits: list[Traits], relations: GangRelations) -> Hashable:
    """Return a key for equal gangs. It omits the size of the last role if more or larger such Pods cannot fit any better."""
    runs = [(each, len(list(run))) for each, run in groupby(traits)]
    last, last_count = runs[-1]
    if relations.attracts or traits.count(last) > last_count:
        return tuple(runs)
    return *runs[:-1], last._replace(requests=None)


def _named_claims(pod: PodInfo) -> list[ObjectKey]:
    """Return the claims of a Pod, for volumes or for devices, that another Pod may use too."""
    names = filter(None, (entry.get("resourceClaimName") for entry in pod.facts.spec.get("resourceClaims") or ()))
    return [*((VOLUME_CLAIMS, key) for key in claim_keys(pod)), *(("resourceclaims", f"{pod.namespace}/{name}") for name in names)]


def _common_claims(members: Sequence[PodInfo], objects: Objects) -> dict[ObjectKey, Hashable]:
    """Return the claims that several members use, each with its position and with what decides whether they can share it."""
    user_counts = Counter(key for pod in members for key in _named_claims(pod))
    common: dict[ObjectKey, Hashable] = {}
    for key in (key for key, count in user_counts.items() if count > 1):
        claim = objects.get(*key)
        common[key] = (len(common), is_bound(claim), *claim["spec"].get("accessModes", ())) if claim else ()
    return common


def _needs_of(pod: PodInfo, filters: ProfileFilters, common: dict[ObjectKey, Hashable]) -> Needs | None:
    needs = device_needs(filters.devices, pod, common) if filters.devices and pod.facts.features & DEVICES else Needs()
    if needs is not None and filters.volumes and pod.facts.features & STORAGE:
        needs += volume_needs(filters.volumes, pod, pod.facts.priority if filters.may_preempt(pod) else PREEMPTS_NONE, common)
    return needs
