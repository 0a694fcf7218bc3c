"""Once an edit has settled, a cluster behaves like one that was created with the final spec, and like its own ``save`` and ``load``.

Each setting of each scene is edited, and then drawn combinations of them. In half of the cases, only the edited cluster also gets an
annotation that nothing reads, again and again.
"""

import pytest

from kubesim.kernel import Stream
from tests.property.clusters.edited_scenes import SCENES
from tests.property.clusters.live_edits import check, check_all_at_once, check_one_setting, first_values, start
from tests.property.seeded import for_seeds

SAVE_DELAYS = ("0s", "500ms", "5s")  # before the kubelet has seen a resize, while it is in progress, and after it


@pytest.mark.parametrize("save_delay", SAVE_DELAYS[:2])
def test_an_edit_of_all_workloads_at_once_takes_effect(save_delay, tmp_path):
    check_all_at_once(save_delay, tmp_path / "saved.json")


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
@pytest.mark.parametrize("setting", SCENES["karpenter"].settings)
def test_an_edit_reaches_a_node_autoscaler(autoscaler, setting, tmp_path):
    check_one_setting(autoscaler, setting, tmp_path / "saved.json")


@pytest.mark.sampled(1 / 2)
@pytest.mark.parametrize("name", SCENES)
@for_seeds(5)
def test_drawn_edits_take_effect(name, tmp_path_factory, seed):
    scene, stream = SCENES[name], Stream(seed, "edits")
    old = {key: stream.choice(values) for key, values in scene.settings.items()}
    new = dict(old)
    for _ in range(1 + stream.below(3)):
        key = stream.choice(list(scene.settings))
        new[key] = stream.choice([each for each in scene.settings[key] if each != old[key]])
    check(scene, old, new, stream.choice(SAVE_DELAYS), stream.below(2), tmp_path_factory.getbasetemp() / "edited.json")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["workloads", "karpenter"])
def test_each_setting_shows(name):
    """Otherwise the property could not see that its edit is lost."""
    scene = SCENES[name]
    first = first_values(scene)
    usual = scene.go_on(start(scene, first))
    for key, values in scene.settings.items():
        assert scene.go_on(start(scene, first | {key: values[1]})) != usual, key
