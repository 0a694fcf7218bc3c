"""Plays a sequence on kubesim, with its own kubelets and provisioner.

Upstream leaves some ties to chance that kubesim decides in a fixed order. So that a seed can decide them too, nodes are added in a drawn
order, and the seed chooses one of the ``TIMINGS``.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Any

from kubesim import ApiError, Cluster
from tools.record_sequences.families import Family
from tools.record_sequences.objects import COMPARED_KINDS, Object, make
from tools.record_sequences.states import State
from tools.record_sequences.user import RefusedError, Step

SETTLE_SECONDS = 60
POD_GC_SECONDS = 80
# The stand-in kubelets report no images, so images must not change a score here either.
SCHEDULER_CONFIG = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
    "profiles": [{"plugins": {"multiPoint": {"disabled": [{"name": "ImageLocality"}]}}}],
}
TIMINGS = (
    None,
    {"startDelay": "uniform(0s, 2s)"},  # a ReplicaSet ranks its Pods by the second in which they became ready
    {"stopDelay": "2s", "selector": {"images": ["app:*-ok"]}},  # as with the stand-ins, Pods end together, and after a preemptor's back-off
)


def simulate(family: Family, steps: list[Step], version: str, seed: int) -> Iterator[State]:
    """Yield the state after each step. ``seed`` is that of the cluster."""
    with Cluster(nodes=0, seed=seed, kubernetes_version=version, scheduler_config=SCHEDULER_CONFIG, record=False) as cluster:
        client = SimulatedClient(cluster, Random(seed))
        cluster.apply([make("Namespace", client.namespace), *family.cluster_objects()])
        if timing := TIMINGS[seed % len(TIMINGS)]:
            cluster.apply(make("Behavior", "timing", spec=timing))
        cluster.run_for("5s")
        yield from family.user(client).play(steps)


@contextmanager
def _as_refusal() -> Iterator[None]:
    try:
        yield
    except ApiError as error:
        raise RefusedError(error.code, error.message) from None


class SimulatedClient:
    """A ``Client`` for a cluster that runs only one sequence."""

    namespace = "sequence"

    def __init__(self, cluster: Cluster, random: Random) -> None:
        self._cluster = cluster
        self._random = random
        self._new_nodes: list[Object] = []  # added by the next ``settle``

    def objects(self) -> list[Object]:
        return [obj for kind in COMPARED_KINDS for obj in self._cluster.list(kind, self.namespace)]

    @_as_refusal()
    def create(self, obj: Object) -> None:
        if obj["kind"] == "Node":
            self._new_nodes.append(obj)
            return
        if obj["kind"] == "Job":  # its Pods would otherwise end by themselves
            expressions = [{"key": "exit", "operator": "DoesNotExist"}, {"key": "job-name", "operator": "Exists"}]
            self._set_behavior("running", selector={"matchExpressions": expressions}, runFor="never")
        self._cluster._call("create", obj["kind"], self.namespace, obj["metadata"]["name"], obj=obj)  # ``apply`` would also update

    @_as_refusal()
    def patch(self, obj: Object, body: Any, patch_type: str = "merge", subresource: str = "") -> None:
        self._cluster.patch(obj["kind"], obj["metadata"]["name"], body, self.namespace, patch_type, subresource=subresource)

    @_as_refusal()
    def delete(self, obj: Object, **options: Any) -> None:
        if obj["kind"] == "Node":
            self._cluster.remove_node(obj["metadata"]["name"])
            self.settle(POD_GC_SECONDS)
        else:
            self._cluster.delete(obj["kind"], obj["metadata"]["name"], self.namespace, **options)

    @_as_refusal()
    def evict(self, pod: Object) -> None:
        self._cluster.evict(pod["metadata"]["name"], self.namespace)

    def end_container(self, pod: Object, exit_code: str) -> None:
        self.patch(pod, {"metadata": {"labels": {"exit": exit_code}}})
        self._cluster.run_for("10ms")
        selector = {"matchLabels": {"exit": exit_code}}
        self._set_behavior(f"exit-{exit_code}", selector=selector, runFor="1ms", exitCode=exit_code)

    def _set_behavior(self, name: str, **spec: Any) -> None:
        self._cluster.apply(make("Behavior", name, spec=spec))
        self._cluster.run_for("10ms")

    def settle(self, seconds_min: int = 0) -> None:
        self._random.shuffle(self._new_nodes)
        for node in self._new_nodes:
            self._cluster.add_nodes([node])
            self.patch(node, {"spec": {"taints": None}})  # the real apiserver runs without the plugin that taints a new node
        self._new_nodes.clear()
        self._cluster.run_for(f"{max(seconds_min, SETTLE_SECONDS)}s")
