"""Once an edit has settled, a cluster behaves like one that was created with the final spec, and like its own ``save`` and ``load``.

Each setting of each scene is edited, together with another one now and then. Only the edited cluster also gets an annotation that nothing
reads, again and again.
"""

from itertools import permutations

import pytest

from kubesim import Cluster
from kubesim.api.meta import name_of
from kubesim.kernel import Stream
from tests.property.clusters.edited_scenes import SCENES
from tests.property.seeded import Counterexample, for_seeds

SAVE_DELAYS = ("0s", "500ms", "5s")  # before the kubelet has seen a resize, while it is in progress, and after it


def start(scene, settings):
    cluster = Cluster(**scene.options())
    cluster.apply(*scene.objects(settings))
    scene.add_code(cluster)
    return cluster.run_for(scene.edit_after)


def resize(cluster, name, spec):
    containers = [{"name": each["name"], "resources": each.get("resources", {})} for each in spec["containers"]]
    pod_level = {"resources": spec["resources"]} if "resources" in spec else {}
    cluster.patch("Pod", name, {"spec": {"containers": containers, **pod_level}}, subresource="resize")


def edit(cluster, before, after):
    """Change the objects that differ. A Pod's resources can only be resized, and a StatefulSet's Pods are resized with it."""
    for old, new in zip(before, after):
        if new["kind"] == "Pod" and old["spec"] != new["spec"]:
            resize(cluster, name_of(new), new["spec"])
        if new["kind"] == "Pod" and old["metadata"] != new["metadata"]:
            cluster.patch("Pod", name_of(new), {"metadata": new["metadata"]})
        if new["kind"] != "Pod" and old != new:
            cluster.apply(new)
        if new["kind"] == "StatefulSet" and old != new:
            for ordinal in range(new["spec"]["replicas"]):
                resize(cluster, f"{name_of(new)}-{ordinal}", new["spec"]["template"]["spec"])


def annotate(cluster):
    for pod in cluster.list("Pod"):
        cluster.patch("Pod", name_of(pod), {"metadata": {"annotations": {"example.com/seen": cluster.now}}}, pod["metadata"]["namespace"])


def check(scene, old, new, save_delay, has_noise, path):
    edited = start(scene, old)
    edit(edited, scene.objects(old), scene.objects(new))
    if save_delay != "0s":
        edited.run_for(save_delay)
    edited.save(path)
    loaded = Cluster.load(path, **scene.options())
    scene.add_code(loaded)
    fresh = start(scene, new).run_for(save_delay)
    if has_noise:
        edited.every("4m", annotate)
    seen = scene.go_on(edited)
    for name, other in (("new", fresh), ("loaded", loaded)):
        for number, (ours, theirs) in enumerate(zip(seen, scene.go_on(other))):
            differences = {key: (ours.get(key), theirs.get(key)) for key in ours | theirs if ours.get(key) != theirs.get(key)}
            if differences:
                problem = f"at look {number}, the edited cluster differs from the {name} one"
                raise Counterexample(problem, differences=differences, old=old, new=new, save_delay=save_delay, has_noise=has_noise)


def first_values(scene):
    return {key: values[0] for key, values in scene.settings.items()}


@pytest.mark.parametrize("save_delay", SAVE_DELAYS[:2])
def test_an_edit_of_all_workloads_at_once_takes_effect(save_delay, tmp_path):
    """The settings are independent, so one case checks one change of each. The cases go to each other value, and back."""
    scene = SCENES["workloads"]
    variants = [{key: values[index % len(values)] for key, values in scene.settings.items()} for index in range(3)]
    for number, (old, new) in enumerate(permutations(variants, 2)):
        check(scene, old, new | {"selected-tier": old["selected-tier"]}, save_delay, number % 2, tmp_path / "saved.json")


@pytest.mark.parametrize("autoscaler", ["cluster-autoscaler", "karpenter"])
@pytest.mark.parametrize("setting", SCENES["karpenter"].settings)
def test_an_edit_reaches_a_node_autoscaler(autoscaler, setting, tmp_path):
    scene = SCENES[autoscaler]
    old = first_values(scene)
    check(scene, old, old | {setting: scene.settings[setting][1]}, "0s", True, tmp_path / "saved.json")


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
