"""Draws and runs the scenes of ``test_neutral_clusters.py``: a few nodes, up to five workloads with random times, and timed steps."""

from copy import deepcopy
from dataclasses import dataclass, field
from random import Random

from kubesim import Cluster
from kubesim.testing import builders

NAMESPACE = "shop"
END = 900  # seconds
FORK = "fork"  # the one method whose result replaces the cluster
URGENT = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "urgent"}, "value": 1000}
# As upstream, that score divides by the number of all nodes, so even a useless node changes it.
WITHOUT_IMAGE_LOCALITY = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
    "profiles": [{"plugins": {"score": {"disabled": [{"name": "ImageLocality"}]}}}],
}


@dataclass
class Step:
    second: float
    action: object  # the name of a method of ``Cluster``, or a function of the cluster
    arguments: tuple = ()
    keywords: dict = field(default_factory=dict)


@dataclass
class Scene:
    seed: int
    nodes: list
    objects: list
    steps: list = field(default_factory=list)
    options: dict = field(default_factory=dict)
    pieces: int = 1  # into how many calls each stretch of time is split


def draw_job(name, rng):
    annotations = {}
    if rng.random() < 0.7:
        annotations["kubesim.dev/run-for"] = rng.choice(["40s", "exponential(60s)", "uniform(10s, 90s)"])
    if rng.random() < 0.3:
        annotations["kubesim.dev/exit-code"] = "choice(80%: 0, 20%: 1)"
    pod = builders.pod(cpu=rng.choice(["500m", "1", "2"]), restartPolicy=rng.choice(["Never", "OnFailure"]))
    template = {"metadata": {"labels": {"app": name}, "annotations": annotations}, "spec": pod["spec"]}
    spec = {"completions": rng.randint(2, 8), "parallelism": rng.randint(1, 4), "template": template}
    metadata = {"name": name} if rng.random() < 0.7 else {"generateName": f"{name}-"}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata | {"namespace": NAMESPACE}, "spec": spec}


def _add_step(scene, rng, method, *arguments, **keywords):
    scene.steps.append(Step(rng.randint(5, END - 300) + rng.choice([0, 0, 0.25]), method, arguments, keywords))


def _add_service(scene, rng, kind, name):
    workload = builders.deployment(
        name, rng.randint(1, 7), namespace=NAMESPACE, cpu=rng.choice(["100m", "500m", "1", "2"]), image=f"{name}:1"
    )
    if kind == "StatefulSet":
        workload["kind"] = kind
        workload["spec"]["serviceName"] = name
    if rng.random() < 0.4:
        workload["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/ready-after": "uniform(2s, 20s)"}
    scene.objects += [workload, builders.service(name, namespace=NAMESPACE)]
    if rng.random() < 0.3:
        spec = {"maxUnavailable": 1, "selector": workload["spec"]["selector"]}
        scene.objects.append({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": workload["metadata"], "spec": spec})
    for _ in range(rng.randint(0, 3)):
        _add_step(scene, rng, "scale", kind, name, rng.randint(1, 8), NAMESPACE)
    if rng.random() < 0.5:
        new_image = {"spec": {"template": {"spec": {"containers": [{"name": "main", "image": f"{name}:2"}]}}}}
        _add_step(scene, rng, "patch", kind, name, new_image, NAMESPACE)
    if rng.random() < 0.3:
        _add_step(scene, rng, "inject", "kill-pods", selector=f"app={name}", namespace=NAMESPACE, count=1)


def _add_workload(scene, rng, name):
    kind = rng.choice(["Deployment"] * 3 + ["StatefulSet", "Job", "Job", "CronJob", "Pod"])
    if kind == "Job":
        _add_step(scene, rng, "apply", draw_job(name, rng))
    elif kind == "CronJob":
        spec = {"schedule": "*/4 * * * *", "jobTemplate": {"spec": draw_job(name, rng)["spec"]}}
        scene.objects.append({"apiVersion": "batch/v1", "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
    elif kind == "Pod":
        _add_step(scene, rng, "apply", builders.pod(name, namespace=NAMESPACE, cpu="3", priorityClassName="urgent"))
    else:
        _add_service(scene, rng, kind, name)


def draw_scene(seed):
    rng = Random(seed)
    names = [f"node-{number}" for number in range(1, rng.randint(4, 8))]
    zones = [{"topology.kubernetes.io/zone": f"zone-{number % 2}"} for number in range(len(names))]
    nodes = [builders.node(name, labels=zone, cpu=rng.choice([4, 4, 8])) for name, zone in zip(names, zones)]
    scene = Scene(seed, nodes, [builders.namespace(NAMESPACE), URGENT])
    for number in range(rng.randint(2, 5)):
        _add_workload(scene, rng, f"app{number}")
    for _ in range(rng.randint(0, 2)):
        kind = rng.choice(["fail-node", "drain-node", "partition", "cordon-node", "shutdown-node"])
        _add_step(scene, rng, "inject", kind, node=rng.choice(names), duration=rng.choice(["30s", "2m", "7m"]))
    if rng.random() < 0.15:
        _add_step(scene, rng, "inject", "crash", component=rng.choice(["kube-scheduler", "kube-controller-manager"]), duration="20s")
    scene.options["tie_break"] = rng.choice(["seeded", "seeded", "first"])
    if scene.options["tie_break"] == "first":
        scene.options["scheduler_config"] = WITHOUT_IMAGE_LOCALITY
    if rng.random() < 0.2:
        scene.options["autoscaler"] = rng.choice(["cluster-autoscaler", "karpenter"])
        scene.options["pools"] = {"pools": [{"name": "more", "allocatable": {"cpu": 4, "memory": "16Gi"}, "price": 1}]}
    return scene


def _run_to(cluster, second, pieces):
    left_ns = max(round(second * 1e9) - round(cluster.virtual_seconds * 1e9), 0)
    for piece in range(pieces):
        cluster.run_for(f"{left_ns * (piece + 1) // pieces - left_ns * piece // pieces}ns")


def run_scene(scene):
    """Return the ``digest``, and a line for each of the scene's ``pods``."""
    cluster = Cluster(scene.nodes, scene.seed, **scene.options)
    cluster.apply(scene.objects)
    for step in sorted(scene.steps, key=lambda each: each.second):
        _run_to(cluster, step.second, scene.pieces)
        if step.action == FORK:
            cluster = cluster.fork()
        elif callable(step.action):
            step.action(cluster)
        else:
            getattr(cluster, step.action)(*deepcopy(step.arguments), **step.keywords)
    _run_to(cluster, END, scene.pieces)
    columns = ("name", "node", "phase", "created", "bound", "ready", "ended")
    pods = [repr([pod[name] for name in columns]) for pod in cluster.results().pods if pod["namespace"] == NAMESPACE]
    uids = [f"{pod['metadata']['name']}: {pod['metadata']['uid']}" for pod in cluster.list("Pod", NAMESPACE)]
    return {"digest": [cluster.digest], "pods": sorted(pods) + uids}
