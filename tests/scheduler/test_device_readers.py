"""Scores and plugins see the devices of a DeviceClass as they see the GPUs of a device plugin, whatever has changed since the last Pod."""

from random import Random

import numpy as np
import pytest

import kubesim
from kubesim.scheduler import Plugin, ScalarPlugin, SchedulingEngine, Scope
from kubesim.testing import builders
from tests.scheduler.builders import node, pod
from tests.scheduler.test_dynamic_resources import CLASS, claim, device, request, slice_of, user

GPU = "nvidia.com/gpu"
SERVING = {**CLASS, "spec": {**CLASS["spec"], "extendedResourceName": GPU}}
IMPLICIT = "deviceclass.resource.kubernetes.io/gpu"


def profile(strategy="LeastAllocated", scored=("cpu",), balanced=("cpu", "memory")):
    fit = {"scoringStrategy": {"type": strategy, "resources": [{"name": name, "weight": 1} for name in scored]}}
    balance = {"resources": [{"name": name, "weight": 1} for name in balanced]}
    plugins = [{"name": "NodeResourcesFit", "args": fit}, {"name": "NodeResourcesBalancedAllocation", "args": balance}]
    return {"profiles": [{"pluginConfig": plugins}]}


def best_fit(pod, nodes):
    return (pod.request("gpu") - nodes.free("gpu")) / nodes.allocatable("gpu")


class Fullest(ScalarPlugin):
    name, weight = "Fullest", 50

    def score_node(self, pod, node):
        return 100 - 100 * node.free("gpu") // max(node.allocatable(GPU), 1)


class Largest(ScalarPlugin):
    name, weight, score_scope = "Largest", 50, Scope.NODE

    def score_node(self, pod, node):
        return 10 * node.allocatable("gpu")


class FullestInNumpy(Plugin):
    name, weight, score_scope = "FullestInNumpy", 50, Scope.ROW

    def score(self, state, rows):
        allocatable, used = self.table.amounts("gpu", rows)
        return 100 * used // np.maximum(allocatable, 1)


RULES = {
    "MostAllocated": {"scheduler_config": profile("MostAllocated", [GPU])},
    "LeastAllocated": {"scheduler_config": profile(scored=["cpu", GPU])},
    "balance": {"scheduler_config": profile(balanced=["cpu", "memory", GPU])},
    "score": {"score": best_fit},
    "marked score": {"score": kubesim.per_node(best_fit)},
    "single GPUs": {"score": lambda pod, nodes: -nodes.gpu_free.sum(axis=1) - nodes.used(GPU)},
    "ScalarPlugin": {"scheduler_plugins": [Fullest]},
    "ScalarPlugin of a node alone": {"scheduler_plugins": [Largest]},
    "Plugin": {"scheduler_plugins": [FullestInNumpy]},
}


def set_gpus(engine, name, count, has_devices):
    """With devices, only the slice changes."""
    if not has_devices:
        engine.add_node(node(name, cpu="64", extra={GPU: str(count)}))
        return
    if engine.table.find(name) < 0:
        engine.add_node(node(name, cpu="64"))
    engine.set_object("resourceslices", slice_of(name, *(device(f"d{index}") for index in range(count))))


def history(options, seed, device_share, steps):
    """Place and remove Pods, and give nodes more GPUs. Return each Pod's node."""
    rng, engine = Random(seed), SchedulingEngine(tie_break="first", **options)
    sizes = {f"n{number}": rng.choice([2, 4, 8]) for number in range(24)}
    with_devices = list(sizes)[: round(device_share * len(sizes))]
    if with_devices:
        engine.set_object("deviceclasses", SERVING)
    for name, count in sizes.items():
        set_gpus(engine, name, count, name in with_devices)
    running, chosen = [], []
    for number in range(steps):
        running.append(pod(f"p{number}", rng.choice(["1", "8"]), extra={GPU: rng.choice("11124")}))
        chosen.append(engine.schedule(running[-1]).node_name)
        if len(running) > 30 or rng.random() < 0.2:
            engine.remove_pod(running.pop(rng.randrange(len(running))))
        if rng.random() < 0.05:
            name = rng.choice(list(sizes))
            sizes[name] = min(sizes[name] + 2, 10)
            set_gpus(engine, name, sizes[name], name in with_devices)
    engine.check()
    return chosen, engine


@pytest.mark.parametrize("rule", RULES)
@pytest.mark.parametrize("device_share", [1, pytest.param(0.5, marks=pytest.mark.slow)])
def test_a_rule_chooses_the_same_nodes_as_with_a_device_plugin(rule, device_share):
    expected, _ = history(RULES[rule], seed=1, device_share=0, steps=40)
    assert history(RULES[rule], 1, device_share, steps=40)[0] == expected
    assert expected != history({}, seed=1, device_share=0, steps=40)[0]


@pytest.mark.slow
def test_a_recorded_formula_counts_devices():
    chosen, engine = history({"score": best_fit}, seed=2, device_share=1, steps=500)
    assert chosen == history({"score": best_fit}, seed=2, device_share=0, steps=500)[0]
    assert engine.routes().plugins["score"].formula_choices > 100


def test_a_score_sees_claims_as_requests_and_a_class_that_comes_later():
    seen = []

    def score(pod, nodes):
        seen.append((pod.request(IMPLICIT), nodes.free(IMPLICIT).tolist()))
        return -nodes.free(IMPLICIT)

    engine = SchedulingEngine(score=score, tie_break="first")
    for name in ("n1", "n2"):
        set_gpus(engine, name, 4, has_devices=True)
    engine.schedule(pod("early"))
    engine.set_object("deviceclasses", CLASS)
    engine.set_object("resourceclaims", claim("c", request(count=3)))
    engine.schedule(user("p", "c"))
    engine.schedule(pod("plain"))
    engine.remove_object("resourceclaims", claim("c"))
    engine.schedule(pod("late"))
    assert seen == [(0, [0, 0]), (3, [4, 4]), (0, [1, 4]), (0, [4, 4])]


def test_a_device_plugin_wins_and_a_failing_selector_counts_nothing():
    engine = SchedulingEngine()
    engine.add_node(node("n1", extra={GPU: "2"}))
    for name in ("n1", "n2"):
        set_gpus(engine, name, 4, has_devices=True)
    engine.set_object("deviceclasses", SERVING)
    assert engine.table.amounts("gpu")[0].tolist() == [2, 4]
    failing = [{"cel": {"expression": 'device.attributes["x.y"].missing'}}]
    engine.set_object("deviceclasses", {**SERVING, "spec": {**SERVING["spec"], "selectors": failing}})
    assert engine.table.amounts("gpu")[0].tolist() == [2, 0]


class NeedsFreeGpus(ScalarPlugin):
    name = "NeedsFreeGpus"

    def filter_node(self, pod, node):
        return "the GPUs are busy" if pod["metadata"]["name"] == "waiting" and node.free("gpu") < 2 else None


@pytest.mark.slow
@pytest.mark.parametrize("relief", ["a Pod ends", "a slice grows"])
def test_a_pod_that_a_plugin_refuses_for_lack_of_devices_starts_when_there_are_enough(relief):
    def gpus(count):
        devices = [device(f"d{each}") for each in range(count)]
        return {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice"} | slice_of("n1", *devices)

    cluster = kubesim.Cluster([builders.node("n1")], scheduler_plugins=[NeedsFreeGpus])
    holder = builders.pod("holder")
    holder["spec"]["containers"][0]["resources"]["limits"] = {GPU: "1"}
    cluster.apply({"apiVersion": "resource.k8s.io/v1", "kind": "DeviceClass"} | SERVING, gpus(2), holder)
    cluster.run_for("10s").apply(builders.pod("waiting"))
    assert "nodeName" not in cluster.run_for("20s").get("Pod", "waiting")["spec"]
    if relief == "a Pod ends":
        cluster.delete("Pod", "holder")
    else:
        cluster.apply(gpus(3))
    assert cluster.run_for("1m").get("Pod", "waiting")["spec"].get("nodeName") == "n1"
