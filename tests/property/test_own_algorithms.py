"""A user's own algorithm gives the result of a plain loop that calls the same functions, and caches and rehearses nothing.

1. An answer of a user's code is reused only while nothing that it has read has changed.
2. A dry run calls only filters, and what can be undone.
3. These cases reach every place where a user's code steers scheduling.

The algorithms keep state, read what runs, and use their own random numbers. docs/reference/calls.md states the rules for users.
To add a kind of algorithm, subclass ``Case`` in algorithms/, and list it in ``KINDS``.
"""

import random
from dataclasses import replace

import pytest

from kubesim import Allocator, BatchQueue
from kubesim.scheduler.framework.extender import Extender
from kubesim.scheduler.framework.user_members import NUMPY_POINTS, SCALAR_POINTS
from kubesim.studies.replay.dispatch import ReplayConfig
from tests.property.algorithms.attempts import Attempts
from tests.property.algorithms.built_ins import BuiltIns
from tests.property.algorithms.case import points_reached
from tests.property.algorithms.placements import CrowdedQueues, Placements
from tests.property.algorithms.plugin_inputs import ClockAndUsage, Victims
from tests.property.algorithms.progress import Allocators, Speeds
from tests.property.algorithms.queues import HOLDING_KEYS, Orders, Ranks
from tests.property.seeded import Counterexample, check_steps, for_seeds

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")  # every plugin here has the right scope

KINDS = (Ranks, Orders, Placements, CrowdedQueues, Attempts, BuiltIns, Speeds, Allocators, ClockAndUsage, Victims)
NOT_DRAWN = {  # a point that no case reaches -> the reason
    "bind_verb": "It chooses nothing, and no dry run binds a Pod.",
    "preempt_verb": "The plain loops do not preempt. The extenders' own tests check its calls.",
}


def check_and_shrink(case):
    try:
        check_steps(lambda jobs: jobs and replace(case, jobs=jobs).check(), case.jobs)
    except Counterexample as error:
        error.add_note(f"The steps are the jobs of {replace(case, jobs=...)}")
        raise


@pytest.mark.sampled(1 / 3)
@pytest.mark.parametrize("kind", KINDS)
@for_seeds(30)
def test_an_algorithm_gives_the_result_of_a_plain_loop(kind, seed):
    check_and_shrink(kind.draw(random.Random(seed)))


def test_a_pod_starts_on_its_reserved_node_before_a_reservation_that_only_a_trial_can_check():
    check_and_shrink(CrowdedQueues.draw(random.Random(833699810)))


@pytest.mark.parametrize("key", HOLDING_KEYS)
@for_seeds(3)
def test_each_holding_alone_makes_a_rank_see_each_start(key, seed):
    """Among several keys, another holding would hide that this one is not noticed."""
    check_and_shrink(replace(Ranks.draw(random.Random(seed)), keys_by_turn=[[key]]))


def all_points():
    """Return the methods of plugins, the verbs of extenders, and the options that take a function."""
    options = BatchQueue.__annotations__ | Allocator.__annotations__ | ReplayConfig.__annotations__
    functions = [name for name, annotation in options.items() if "Callable" in str(annotation)]
    verbs = [name for name in Extender.__annotations__ if name.endswith("_verb")]
    return {*NUMPY_POINTS, *SCALAR_POINTS, "normalize", *verbs, *functions}


@pytest.mark.slow
def test_the_cases_reach_every_extension_point():
    points_reached.clear()
    wanted = all_points() - NOT_DRAWN.keys()
    for seed in range(30):
        for kind in KINDS:
            check_and_shrink(kind.draw(random.Random(seed)))
        if wanted <= points_reached:
            break
    assert not wanted - points_reached, "draw these in a case, or give the reason in NOT_DRAWN"
    assert NOT_DRAWN.keys() <= all_points() - points_reached
