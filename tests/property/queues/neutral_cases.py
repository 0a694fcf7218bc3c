"""Draw a scene with some neutral changes, and compare its run with the run after each of them."""

from itertools import zip_longest
from random import Random
from typing import NamedTuple

from tests.property.queues.neutral_changes import CHANGES, LATE, Change, Pair, sets
from tests.property.queues.scenes import Difference, draw_scene, runs_of, smaller_scenes
from tests.property.studies.replay_cases import Case

CHANGES_PER_SCENE = 2  # they share the run of the scene itself
CHANGES_BY_NAME = {change.apply.__name__: change for change in CHANGES if isinstance(change, Change)}


class NeutralCase(NamedTuple):
    scene: Case
    names: tuple[str, ...]  # of the changes
    seed: int  # of their own choices

    def pair(self, name):
        """Return the scenes without and with a change, or None if it does not apply."""
        change = CHANGES_BY_NAME[name]
        if sets(self.scene, *change.unless.split()):
            return None
        changed = change.apply(self.scene, Random(f"{name} {self.seed}"))
        return Pair(self.scene, changed) if isinstance(changed, Case) else changed

    def __str__(self):
        pairs = {name: self.pair(name) for name in self.names}
        return "\n".join(f"{pair.plain}\n# after the change {name}:\n{pair.changed}" for name, pair in pairs.items() if pair)


def draw_case(seed):
    rng = Random(f"changes {seed}")
    case = NeutralCase(draw_scene(seed), (), seed)
    weights = [change.weight for change in CHANGES_BY_NAME.values()]
    while len(case.names) < CHANGES_PER_SCENE:
        (name,) = rng.choices(list(CHANGES_BY_NAME), weights)
        if name not in case.names and case.pair(name):
            case = case._replace(names=(*case.names, name))
    return case


def smaller_cases(case):
    if len(case.names) > 1:
        yield from (case._replace(names=(name,)) for name in case.names)
    yield from (case._replace(scene=scene) for scene in smaller_scenes(case.scene))


def comparable(runs, factor=1, shift=0):
    """Return the start, the name, the end and the node of each run before ``LATE``, in the time of the unchanged scene."""

    def unchanged(time):
        return LATE if time is None else min(round((time - shift) / factor, 6), LATE)

    return sorted((unchanged(start), name, unchanged(end), node) for start, name, end, node in runs if unchanged(start) < LATE)


def check_case(case):
    runs = {}  # by the identity of a scene
    pairs = {name: case.pair(name) for name in case.names}
    for name, pair in pairs.items():
        if pair is None:
            continue
        if id(pair.plain) not in runs:
            runs[id(pair.plain)] = comparable(runs_of(pair.plain))
        found = comparable(runs_of(pair.changed), pair.factor, pair.shift)
        for before, after in zip_longest(runs[id(pair.plain)], found):
            if before != after:
                raise Difference(name, f"the run {before} becomes {after}")
