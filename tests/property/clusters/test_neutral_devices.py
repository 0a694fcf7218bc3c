"""Whole GPUs that a DeviceClass serves as an extended resource give the results of a device plugin.

- The same Pods get the same nodes under ``MostAllocated``, whichever of the nodes have a plugin, and however the pools are sliced.
- The GPU metrics and columns are equal, except for the milliseconds that the writes of a claim take.
"""

import pytest

from kubesim import Cluster
from kubesim.kernel import Stream
from kubesim.testing import builders
from tests.gpu_fleets import GPU, device_class, gpu_pod, gpu_slice
from tests.property.seeded import Counterexample, for_seeds

pytestmark = pytest.mark.slow

STEP_SECONDS = 600


def scheduler_config(draw):
    resources = [{"name": GPU, "weight": 1 + draw.below(3)}] + [{"name": "cpu", "weight": 1}] * draw.below(2)
    scores = {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit"}]}
    arguments = {"scoringStrategy": {"type": "MostAllocated", "resources": resources}}
    return {"profiles": [{"plugins": {"score": scores}, "pluginConfig": [{"name": "NodeResourcesFit", "args": arguments}]}]}


def published(name, count, slice_count):
    """Return the slices of a node's pool."""
    slices = [gpu_slice(name, count, name=f"{name}-{number}") for number in range(slice_count)]
    for number, each in enumerate(slices):
        each["spec"]["pool"]["resourceSliceCount"] = slice_count
        each["spec"]["devices"] = each["spec"]["devices"][number::slice_count]
    return slices


def play(seed, uses_devices):
    """Play drawn steps, and return the results. A Pod that finds no node goes at once, since retries differ in their order."""
    draw = Stream(seed, "steps")
    cluster = Cluster(nodes=0, scheduler_config=scheduler_config(draw), tie_break="first")
    if uses_devices:
        cluster.apply(device_class())
    for step in range(30):
        kind = draw.below(10) if step > 1 else 0
        running = [pod["metadata"]["name"] for pod in cluster.list("Pod")]
        if kind == 0:
            name, count, slice_count = f"node-{step:02}", draw.choice([0, 2, 4, 8, 8]), 1 + draw.below(2)
            has_plugin = draw.below(4) == 0 or not uses_devices
            cluster.apply(builders.node(name, cpu="16", **{GPU: str(count if has_plugin else 0)}))
            if not has_plugin:
                cluster.apply(published(name, count, slice_count))
        elif kind < 3 and running:
            cluster.delete("Pod", draw.choice(running))
        else:
            run_for = f"{(1 + draw.below(12)) * STEP_SECONDS - 100}s" if draw.below(2) else None
            cluster.apply(gpu_pod(f"pod-{step:02}", "extended", draw.choice([1, 1, 2, 3, 4, 8]), run_for, cpu=str(1 + draw.below(4))))
            if "nodeName" not in cluster.run_for("10s").get("Pod", f"pod-{step:02}")["spec"]:
                cluster.delete("Pod", f"pod-{step:02}")
        cluster.run_for(STEP_SECONDS)
    return cluster.results()


@for_seeds(8)
def test_a_device_class_gives_the_results_of_a_device_plugin(seed):
    expected, found = play(seed, uses_devices=False), play(seed, uses_devices=True)
    for table, column in (("pods", "node"), ("pods", "gpu"), ("nodes", "gpu"), ("nodes", "gpu_peak")):
        columns = [list(getattr(each, table)[column]) for each in (expected, found)]
        if columns[0] != columns[1]:
            raise Counterexample(f"{table}.{column} differs", plugin=columns[0], devices=columns[1])
    for name in ("gpu_utilisation", "gpu_peak", "gpu_fragmentation", "nodes_in_use"):
        assert found.metrics[name] == pytest.approx(expected.metrics[name], abs=1e-4), name
