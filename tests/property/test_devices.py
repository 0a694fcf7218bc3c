"""The scheduler allocates devices as the plain allocator does, while slices, classes, taint rules, claims and nodes change:

- A Pod is refused only if its claims fit on no node, and gets an error exactly if the search of some node ends in one.
- The filter passes the same nodes, and gives them the same scores.
- A placed Pod's claims get the same devices, shares, configuration and node selector.

``scheduler/device_inputs.py`` draws each field of these objects that the scheduler reads.
"""

import pytest

from tests.property.scheduler.device_scenes import THEMES, DeviceScene
from tests.property.seeded import for_seeds

SEED_COUNT = 9  # of each theme


@pytest.mark.parametrize("theme", THEMES)
@for_seeds(SEED_COUNT)
def test_each_decision_is_that_of_the_plain_allocator(theme, seed):
    DeviceScene(seed, theme).run()


def test_a_claim_over_the_device_limit_fails_before_a_later_claim_for_all_devices():
    DeviceScene(50814, "counters").run()


def test_a_selector_reads_the_full_name_of_an_attribute_that_a_device_has_twice():
    DeviceScene(710031, "alternatives").run()


def test_a_selector_error_in_one_pool_comes_before_a_later_incomplete_pool():
    DeviceScene(50930, "selectors").run()
