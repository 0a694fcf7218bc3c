"""Each binding in a cluster keeps the promise of every Filter and Permit plugin, checked against the API objects alone.

That holds while groups lose and gain members, objects are replaced by others of their names, and the controllers are paused.
``scheduler/promises.py`` has the promises, and ``scheduler/binding_checks.py`` says at which moments they must hold.
"""

import pytest

from bench.growth.loads import WITH_GANGS
from kubesim.scheduler import SchedulingEngine
from tests.property.scheduler.binding_scenes import THEMES, BindingScene
from tests.property.scheduler.promises import PROMISES
from tests.property.seeded import for_seeds


@pytest.mark.parametrize("theme", THEMES)
@for_seeds(6)
def test_each_binding_keeps_the_promises(theme, seed):
    BindingScene(seed, theme).run()


@pytest.mark.parametrize("options", [{}, WITH_GANGS])
def test_each_filter_and_permit_plugin_has_a_promise(options):
    [framework] = SchedulingEngine(**options).frameworks.values()
    names = {plugin.name for plugin in (*framework.filter, *framework.permit)}
    assert names == PROMISES.keys() - (set() if options else {"GangScheduling"})
