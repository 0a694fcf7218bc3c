"""Run a scene with one flag of the batch queue forced to its cautious value. Such a flag selects a shortcut, so no run may change."""

from contextlib import ExitStack, contextmanager
from itertools import zip_longest
from random import Random
from typing import NamedTuple

import pytest

from kubesim.studies.replay import start
from kubesim.studies.replay.batch import assembly
from kubesim.studies.replay.batch.capacity import NodeCapacity, NodeInterference
from tests.property.queues.scenes import Difference, draw_scene, queue_of, runs_of, smaller_scenes
from tests.property.studies.replay_cases import Case
from tests.studies.modes import general_loop, plain_search

FLAGS_PER_SCENE = 2  # they share the run of the scene itself


@contextmanager
def replaced(owner, name, value, needs_general_loop=False):
    with ExitStack() as stack:
        stack.enter_context(pytest.MonkeyPatch.context()).setattr(owner, name, value)
        if needs_general_loop:
            stack.enter_context(general_loop())
        yield


def with_faults(has_faults, has_other_pods):
    return NodeInterference(True, has_other_pods)


def with_other_pods(has_faults, has_other_pods):
    return NodeInterference(has_faults, True)


FLAGS = {
    "may_change": lambda: replaced(start, "NodeInterference", with_faults, needs_general_loop=True),
    "has_other_pods": lambda: replaced(start, "NodeInterference", with_other_pods, needs_general_loop=True),
    "needs_scheduler": lambda: replaced(assembly, "_has_other_filters", lambda *_: True, needs_general_loop=True),
    "does_model_matter": lambda: replaced(assembly, "_does_model_matter", lambda *_: True),
    "may_work_begin_late": lambda: replaced(assembly, "_may_work_begin_late", lambda *_: True),
    "is_eager": lambda: replaced(assembly, "_is_model_eager", lambda *_: True),
    "no merging": lambda: replaced(NodeCapacity, "merge_into_slots", lambda *_: False),
    "no indexes": plain_search,
}


class FlagCase(NamedTuple):
    scene: Case
    names: tuple[str, ...]

    def __str__(self):
        return f"{self.scene}\n# with the cautious {' and '.join(self.names)}"


def draw_case(seed):
    rng = Random(f"flags {seed}")
    scene = draw_scene(seed)
    if queue_of(scene) is None:
        scene.options["queue"] = rng.choice(["fifo", "backfill", "conservative", "srtf"])
    return FlagCase(scene, tuple(rng.sample(list(FLAGS), FLAGS_PER_SCENE)))


def smaller_cases(case):
    if len(case.names) > 1:
        yield from (case._replace(names=(name,)) for name in case.names)
    yield from (case._replace(scene=scene) for scene in smaller_scenes(case.scene))


def check_case(case):
    expected = runs_of(case.scene)
    for name in case.names:
        with FLAGS[name]():
            found = runs_of(case.scene)
        for before, after in zip_longest(expected, found):
            if before != after:
                raise Difference(name, f"the run {before} becomes {after}")
