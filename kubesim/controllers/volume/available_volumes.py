"""An index of the PersistentVolumes that the binder may give to a claim, without those that it has just chosen.

Upstream's binder syncs one claim at a time, and puts the response to each write into its own cache, so the next claim sees that a volume is
taken. Here all waiting claims are synced before the informer shows any write. So a chosen volume leaves this index at once, and returns
only if the write fails, or if a later version of the volume is free.

Upstream: pkg/controller/volume/persistentvolume (index.go, and storeVolumeUpdate in pv_controller_base.go).
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import count
from typing import NamedTuple

from kubesim.api.errors import ApiError
from kubesim.api.meta import is_terminating, labels_of, name_of, phase_of, uid_of
from kubesim.api.selectors import EVERYTHING, Selector, from_object
from kubesim.controllers.view import Caches
from kubesim.controllers.volume import VOLUMES, class_of, size_of
from kubesim.types import Object

Label = tuple[str, str]
Modes = tuple[tuple[str, ...], str, str]  # the access modes, the volume mode and the attributes class


class SizedVolume(NamedTuple):
    """A volume in a list that is sorted by size. Of equal ones, the volume that has been unclaimed longest comes first."""

    size_bytes: int
    arrival: int
    name: str


class Choice(NamedTuple):
    """A cached version of a volume, and the claim whose ``claimRef`` is being written to it."""

    volume: Object
    claim_uid: str


class AvailableVolumes:
    """The Available volumes without a ``claimRef``. A derived view of the caches."""

    def __init__(self, caches: Caches) -> None:
        informer = caches.informer(VOLUMES)
        self._volumes = informer.objects
        # Each volume is in the pool (class, None), and in the pool (class, label) for each of its labels.
        self._pools: dict[tuple[str, Label | None], dict[Modes, list[SizedVolume]]] = {}
        self._arrivals: dict[str, int] = {}  # by name: the order in which the volumes have become unclaimed in their class
        self._next_arrival = count()
        self._choices: dict[str, Choice] = {}  # by the volume's name
        self._choice_counts: Counter[str] = Counter()  # by the claim's uid
        self._unanswered_counts: Counter[str] = Counter()  # by class: the choices whose write has had no response yet
        informer.add_keyed_handler(self._on_volume)

    def candidates(self, claim: Object) -> list[Object]:
        """Return, for each combination of modes, the smallest volume of the claim's class and selector that is large enough."""
        selector = from_object(claim["spec"]["selector"]) if claim["spec"].get("selector") else EVERYTHING
        labels: Sequence[Label | None] = selector.pairs
        pools = [self._pools.get((class_of(claim), label), {}) for label in labels or [None]]
        smallest_pool = min(pools, key=lambda pool: sum(map(len, pool.values())))
        first_matches = [self._first_match(volumes, size_of(claim), selector) for volumes in smallest_pool.values()]
        in_order_of_arrival = sorted(filter(None, first_matches), key=lambda each: each.arrival)
        return [self._volumes[each.name] for each in in_order_of_arrival]

    def _first_match(self, volumes: list[SizedVolume], size_bytes: int, selector: Selector) -> SizedVolume | None:
        for position in range(bisect_left(volumes, (size_bytes,)), len(volumes)):
            if selector.matches(labels_of(self._volumes[volumes[position].name])):
                return volumes[position]
        return None

    def is_chosen(self, volume: Object) -> bool:
        """Whether the volume was chosen for a claim, and the cache does not show that yet."""
        return name_of(volume) in self._choices

    def has_chosen(self, claim: Object) -> bool:
        """Whether a volume was chosen for the claim, and the cache does not show that yet."""
        return uid_of(claim) in self._choice_counts

    def may_return(self, class_name: str) -> bool:
        """Whether a chosen volume of this class may still become free again, because its write has had no response."""
        return class_name in self._unanswered_counts

    def choose(self, volume: Object, claim: Object) -> Choice:
        """Take a cached volume out of the index. The caller must pass the response to its write to ``on_response``."""
        self._remove(volume)
        choice = self._choices[name_of(volume)] = Choice(volume, uid_of(claim))
        self._choice_counts[choice.claim_uid] += 1
        self._unanswered_counts[class_of(volume)] += 1
        return choice

    def on_response(self, choice: Choice, response: Object | ApiError) -> None:
        """Put a chosen volume back if its write has failed or has changed nothing, since the informer then reports no new version."""
        volume = choice.volume
        _decrement(self._unanswered_counts, class_of(volume))
        is_unchanged = isinstance(response, ApiError) or response["metadata"]["resourceVersion"] == volume["metadata"]["resourceVersion"]
        if is_unchanged and self._choices.get(name_of(volume)) is choice:
            self._forget_choice(name_of(volume))
            self._add(volume)

    def _forget_choice(self, name: str) -> None:
        _decrement(self._choice_counts, self._choices.pop(name).claim_uid)

    def _on_volume(self, name: str, old: Object | None, new: Object | None) -> None:
        # Any new version ends a choice: either it is the binder's write, or that write will get a conflict.
        if name in self._choices:
            self._forget_choice(name)
        elif old is not None:
            self._remove(old)
        if new is None or new["spec"].get("claimRef") is not None:
            self._arrivals.pop(name, None)
            return
        if old is None or name not in self._arrivals or class_of(old) != class_of(new):
            self._arrivals[name] = next(self._next_arrival)
        self._add(new)

    def _add(self, volume: Object) -> None:
        for key in _pool_keys(volume):
            insort(self._pools.setdefault(key, {}).setdefault(_modes_of(volume), []), self._sized(volume))

    def _remove(self, volume: Object) -> None:
        for key in _pool_keys(volume):
            pool = self._pools[key]
            modes = _modes_of(volume)
            del pool[modes][bisect_left(pool[modes], self._sized(volume))]
            if not pool[modes]:
                del pool[modes]
            if not pool:
                del self._pools[key]

    def _sized(self, volume: Object) -> SizedVolume:
        return SizedVolume(size_of(volume), self._arrivals[name_of(volume)], name_of(volume))


def _pool_keys(volume: Object) -> Iterator[tuple[str, Label | None]]:
    """Yield the keys of the pools that a volume belongs in. A volume that is not free belongs in none."""
    if volume["spec"].get("claimRef") is None and phase_of(volume) == "Available" and not is_terminating(volume):
        for label in (None, *labels_of(volume).items()):
            yield class_of(volume), label


def _modes_of(volume: Object) -> Modes:
    spec = volume["spec"]
    return tuple(spec.get("accessModes") or ()), spec.get("volumeMode", "Filesystem"), spec.get("volumeAttributesClassName") or ""


def _decrement(counts: Counter[str], key: str) -> None:
    counts[key] -= 1
    if not counts[key]:
        del counts[key]
