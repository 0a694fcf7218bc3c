"""The timed runs behind ``workloads.py``. Each checks its work, and counts CPU time from handing over its objects to the end.

A *run* is called as ``run(seed, count, node_count)``, and returns a dict with the number of "pods" and the "seconds" that they took.
A *target* is called as ``target(nodes, objects)``, and returns the same. It is ``on_engine``, ``on_cluster``, or the real control plane.
For example, ``placing(on_cluster, applications)`` is the run that applies ``count`` applications to a ``Cluster``.
"""

import json
import os
import resource
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import Any

from bench import shapes
from bench.cluster.backlog import run_queue, schedule_of
from bench.cluster.inputs import EXAMPLE_REPLICAS, applications
from bench.peers import control_plane
from bench.shapes import Object
from kubesim import Cluster, ManifestError
from kubesim.scheduler import SchedulingEngine
from kubesim.workload import manifests

Run = Callable[[int, int, int], Object]
Target = Callable[..., Object]

DEFINITIONS = "KUBESIM_BENCH_DEFINITIONS"  # the environment variable that hands ``--definitions`` to a child process
FIRST_CLUSTER = """
import json, sys, kubesim
cluster = kubesim.Cluster(int(sys.argv[1]))
cluster.apply(json.loads(sys.argv[2]))
print(cluster.run_until_converged().get("Deployment", "web")["status"]["availableReplicas"])
"""

ENGINE_RESOURCES = {"ReplicaSet": "replicasets", "DeviceClass": "deviceclasses"}
ENGINE_RESOURCES |= {"ResourceSlice": "resourceslices", "ResourceClaim": "resourceclaims"}


def on_engine(nodes: list[Object], objects: list[Object], config: Object | None = None) -> Object:
    """Place the Pods among ``objects`` with ``SchedulingEngine``. The other objects are their ReplicaSets and devices."""
    engine = SchedulingEngine(config)
    for node in nodes:
        engine.add_node(node)
    for each in objects:
        if each["kind"] in ENGINE_RESOURCES:
            engine.set_object(ENGINE_RESOURCES[each["kind"]], each)
    pods = [each for each in objects if each["kind"] == "Pod"]
    start = time.process_time()
    placed = sum(bool(decision.node_name) for decision in engine.schedule_all(pods))
    seconds = time.process_time() - start
    assert placed == len(pods) and not engine.overcommitted(), placed
    return {"pods": placed, "seconds": seconds}


def on_cluster(
    nodes: list[Object], objects: list[Object], updates: Sequence[Object] = (), extensions: Sequence[Object] = (), **options: Any
) -> Object:
    """Apply Pods, Deployments or Services to a ``Cluster`` and run until all Pods are Running; then the same with ``updates``.

    ``extensions`` are installed first. They are CustomResourceDefinitions, and an admission policy that limits replicas.
    """
    cluster = Cluster(nodes, **options)
    seconds = _install(cluster, list(extensions)) if extensions else 0
    seconds += _converge(cluster, objects)
    if updates:
        seconds += _converge(cluster, list(updates))
        assert shapes.is_rolled_out(objects, cluster.objects("deployments"), cluster.objects("endpointslices"))
    phases = Counter(pod["status"]["phase"] for pod in cluster.objects("pods"))
    assert phases == {"Running": shapes.pod_count(objects)}, phases
    return {"pods": phases["Running"], "seconds": seconds}


def _install(cluster: Cluster, extensions: list[Object]) -> float:
    """Return the seconds that applying the extensions takes, and check that their policy then refuses a Deployment."""
    seconds = _converge(cluster, extensions)
    try:
        cluster.apply(shapes.too_large_deployment())
    except ManifestError:
        return seconds
    raise AssertionError("the policy is not enforced")


def _converge(cluster: Cluster, objects: list[Object]) -> float:
    """Apply objects, and return the seconds until the cluster has converged."""
    start = time.process_time()
    cluster.apply(objects)
    cluster.run_until_converged()
    return time.process_time() - start


def placing(target: Target, make: Callable[[int, Random], list[Object]]) -> Run:
    """Return the run that hands the objects of ``make``, a function of ``inputs.py``, to ``target``."""

    def run(seed: int, count: int, node_count: int) -> Object:
        nodes = shapes.unshared(shapes.nodes(node_count, Random(seed)))
        objects = shapes.unshared(make(count, Random(seed)))
        return target(nodes, objects)

    return run


def rolling_out(target: Target) -> Run:
    """Return the run that hands applications with Services to ``target``, and a new image for each."""

    def roll_out(nodes: list[Object], deployments: list[Object]) -> Object:
        services = shapes.unshared([shapes.service(each) for each in deployments])
        updates = [shapes.with_next_image(each) for each in deployments]
        return target(nodes, deployments + services, updates)

    return placing(roll_out, applications)


def with_extensions(target: Target) -> Run:
    """Return the run that hands applications to ``target``, after a policy and the CustomResourceDefinitions of ``--definitions``."""

    def extend_and_place(nodes: list[Object], deployments: list[Object]) -> Object:
        objects = [item.object for path in manifests.sources(os.environ[DEFINITIONS]) for item in manifests.read(path).items]
        definitions = [each for each in objects if each["kind"] == "CustomResourceDefinition"]
        assert definitions, "--definitions holds no CustomResourceDefinition"
        return target(nodes, deployments, extensions=[*definitions, *shapes.replica_policy()])

    return placing(extend_and_place, applications)


def new_clusters(seed: int, count: int, node_count: int) -> Object:
    """Time the loop of a property test, in which each example is a new cluster with one Deployment."""

    def example(number: int) -> None:
        cluster = Cluster(node_count, seed=seed + number)
        cluster.apply(_small_deployment(seed + number))
        cluster.run_until_converged()
        assert cluster.get("Deployment", "web")["status"]["availableReplicas"] == EXAMPLE_REPLICAS

    example(count)  # an extra one loads the modules before the timing
    start = time.process_time()
    for number in range(count):
        example(number)
    return {"pods": EXAMPLE_REPLICAS * count, "seconds": time.process_time() - start}


def first_cluster(seed: int, _count: int, node_count: int) -> Object:
    """Time one example of ``new_clusters`` in a new Python, including its start and the imports."""
    command = [sys.executable, "-P", "-c", FIRST_CLUSTER, str(node_count), json.dumps(_small_deployment(seed))]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    available = int(subprocess.check_output(command))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    assert available == EXAMPLE_REPLICAS
    seconds = (after.ru_utime + after.ru_stime) - (before.ru_utime + before.ru_stime)
    return {"pods": available, "seconds": seconds, "peak_memory_bytes": after.ru_maxrss * 1024}


def new_real_cluster(seed: int, _count: int, node_count: int) -> Object:
    """Time one example of ``new_clusters`` on the real control plane, including its start."""
    return control_plane.run(shapes.nodes(node_count, Random(seed)), [_small_deployment(seed)], with_start=True)


def _small_deployment(seed: int) -> Object:
    return shapes.deployment(shapes.template("web", Random(seed)), EXAMPLE_REPLICAS)


def queue(seed: int, count: int, node_count: int, features: Collection[str] = (), **options: Any) -> Object:
    """Run queued Jobs to completion. The time includes making the cluster and the Jobs."""
    start = time.process_time()
    cluster = run_queue(count, node_count, features, seed, **options)
    return {"pods": count, "seconds": time.process_time() - start, **schedule_of(cluster)._asdict()}


def preemption(seed: int, count: int, node_count: int, **options: Any) -> Object:
    """Fill nodes of 8 cores with four Pods each, then submit ``count`` different Pods of higher priority at once."""
    rng = Random(seed)
    cluster = Cluster(node_count, **options)

    def pods(priority: str, number: int, cpu_millicores: tuple[int, int]) -> list[Object]:
        made = [shapes.pod(f"{priority}-{each}", shapes.template(priority, rng, cpu_millicores)) for each in range(number)]
        return [pod | {"spec": pod["spec"] | {"priorityClassName": priority}} for pod in made]

    _converge(cluster, shapes.priority_classes() + pods("low", 4 * node_count, (1800, 1950)))
    seconds = _converge(cluster, pods("high", count, (2000, 7000)))
    left = Counter((pod["spec"]["priorityClassName"], pod["status"]["phase"]) for pod in cluster.objects("pods"))
    assert left["high", "Running"] == count and left["low", "Running"] <= 4 * node_count - count, left
    return {"pods": count, "seconds": seconds}
