"""The scheduler places Pods with volumes as the plain filters do, while volumes, claims, classes, limits, capacities and nodes change:

- The filters pass the same nodes, so a Pod is refused only if it fits on none.
- Each unbound claim of a placed Pod gets the same volume, or is to be provisioned on the Pod's node.

``scheduler/volume_inputs.py`` draws the fields of these objects that the filters read.
"""

import pytest

from tests.property.scheduler.volume_scenes import THEMES, VolumeScene
from tests.property.seeded import for_seeds

SEED_COUNT = 12  # of each theme


@pytest.mark.parametrize("theme", THEMES)
@for_seeds(SEED_COUNT)
def test_each_decision_is_that_of_the_plain_filters(theme, seed):
    VolumeScene(seed, theme).run()
