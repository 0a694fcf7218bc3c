"""Edit a scene of ``edited_scenes.py``, and compare it with a new cluster of the final settings and with its own saved copy."""

from itertools import permutations

from kubesim import Cluster
from kubesim.api.meta import name_of
from tests.property.clusters.edited_scenes import SCENES
from tests.property.seeded import Counterexample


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


def check_all_at_once(save_delay, path):
    """The settings of the workloads are independent, so one case changes them all. The cases go to each other value, and back."""
    scene = SCENES["workloads"]
    variants = [{key: values[index % len(values)] for key, values in scene.settings.items()} for index in range(3)]
    for number, (old, new) in enumerate(permutations(variants, 2)):
        same_selector = {"selected-tier": old["selected-tier"]}  # a new one would hide the new label
        check(scene, old, new | same_selector, save_delay, number % 2, path)


def check_one_setting(name, setting, path):
    scene = SCENES[name]
    old = first_values(scene)
    check(scene, old, old | {setting: scene.settings[setting][1]}, "0s", True, path)
