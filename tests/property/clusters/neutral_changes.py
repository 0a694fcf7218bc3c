"""Changes without effect on a whole cluster. Each edits a scene of ``neutral_scenes.py``, and names the part of the outcome that it keeps.

A change that writes an object changes the ``digest``, but must keep the name, uid, node and times of all ``pods`` of the scene.
"""

import tempfile
from contextlib import suppress
from pathlib import Path

from kubesim import ApiError, ManifestError, whatif
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import builders
from tests.property.clusters.neutral_scenes import END, FORK, NAMESPACE, Step

ONLY_HERE = {"key": "reserved", "value": "other", "effect": "NoSchedule"}
CHANGES = {}


def change(kept):
    def add(function):
        CHANGES[function.__name__] = (kept, function)
        return function

    return add


def sometimes(scene, rng, action, count=3):
    """Call ``action(cluster)`` at a few drawn times, some of them just after a step."""
    for _ in range(count):
        base = rng.choice([0, *(each.second for each in scene.steps)])
        scene.steps.append(Step(base + rng.choice([0.0025, 0.3, 1.7, 13.1]), action))


def first(scene, action):
    scene.steps.insert(0, Step(0, action))


@change("digest")
def ten_pieces(scene, rng):
    scene.pieces = 10


@change("digest")
def reads(scene, rng):
    def read(cluster):
        for kind in ("Pod", "Node", "Lease", "Event", "PodMetrics", "NodeMetrics", "EndpointSlice"):
            cluster.list(kind)
        return cluster.results().metrics, cluster.summary(), cluster.waits(), cluster.timeline(), cluster.events(), cluster.converged

    sometimes(scene, rng, read)


@change("digest")
def explain(scene, rng):
    def read(cluster):
        for pod in cluster.list("Pod", NAMESPACE):
            cluster.explain(pod["metadata"]["name"], NAMESPACE)
            with suppress(ApiError, ValueError):
                cluster.logs(pod["metadata"]["name"], NAMESPACE)

    sometimes(scene, rng, read)


@change("pods")
def connect(scene, rng):
    def call(cluster):
        for pod in cluster.list("Pod", NAMESPACE)[:2]:
            with suppress(ValueError):
                cluster.connect(f"{NAMESPACE}/{pod['metadata']['name']}", f"http://app0.{NAMESPACE}")

    sometimes(scene, rng, call)


@change("digest")
def watches(scene, rng):
    first(scene, lambda cluster: [cluster.watch(kind, lambda change: None) for kind in ("Pod", "Node", "Lease", "Event")])


@change("pods")
def timer(scene, rng):
    first(scene, lambda cluster: cluster.every("7s", lambda cluster: None))


@change("digest")
def save(scene, rng):
    def write(cluster):
        with tempfile.TemporaryDirectory() as folder:
            cluster.save(Path(folder, "saved.json"))

    sometimes(scene, rng, write, 2)


@change("digest")
def fork(scene, rng):
    scene.steps.append(Step(rng.randint(1, END - 200), FORK))


@change("digest")
def what_if(scene, rng):
    sometimes(scene, rng, lambda cluster: whatif.capacity(cluster, builders.deployment("more", cpu="3")), 1)


@change("digest")
def options(scene, rng):
    scene.options |= rng.choice([{"debug": True}, {"timeline_entries_max": 0}])


@change("pods")
def idle_controller(scene, rng):
    first(scene, lambda cluster: cluster.add_controller("Pod", lambda client, namespace, name: None))


@change("pods")
def config_map(scene, rng):
    scene.objects.append(builders.config_map("unrelated"))


@change("pods")
def generated_config_map(scene, rng):
    scene.objects.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "unrelated-", "namespace": "default"}})


@change("pods")
def namespace(scene, rng):
    scene.objects.append(builders.namespace("unrelated"))


@change("pods")
def service(scene, rng):
    scene.objects.append(builders.service("unrelated"))


@change("pods")
def definition(scene, rng):
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": "example.com", "scope": "Namespaced", "names": {"plural": "things", "kind": "Thing"}, "versions": [version]}
    made = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "things.example.com"}}
    scene.objects.append({**made, "spec": spec})


@change("pods")
def refused_apply(scene, rng):
    def apply(cluster):
        with suppress(ManifestError):
            cluster.apply(builders.config_map("fine"), builders.deployment("bad", -1))

    sometimes(scene, rng, apply, 1)


@change("pods")
def dry_run(scene, rng):
    """``apply`` checks each object with a dry run. The second one is refused, so the first is never created."""

    def apply(cluster):
        for pod in cluster.list("Pod", NAMESPACE)[:1]:
            sibling = builders.pod(namespace=NAMESPACE)
            sibling["metadata"] = {"namespace": NAMESPACE, "generateName": pod["metadata"].get("generateName", "lone-")}
            with suppress(ManifestError):
                cluster.apply(sibling, builders.deployment("bad", -1))

    sometimes(scene, rng, apply)


@change("pods")
def same_apply(scene, rng):
    named = [each for each in scene.objects if "name" in each["metadata"]]
    scene.steps.append(Step(1.7, "apply", (named,)))


@change("pods")
def pass_all_webhook(scene, rng):
    rules = [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE", "UPDATE"], "resources": ["pods", "deployments"]}]
    hook = {"name": "all.example.com", "rules": rules, "sideEffects": "None", "admissionReviewVersions": ["v1"]}
    hook["clientConfig"] = {"service": {"namespace": "default", "name": "hook"}}
    kind = rng.choice(["Validating", "Mutating"]) + "WebhookConfiguration"
    made = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": "all"}, "webhooks": [hook]}

    def allow(review):
        return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": {"uid": review["request"]["uid"], "allowed": True}}

    first(scene, lambda cluster: (cluster.webhooks.register("default/hook", allow), cluster.apply(made)))


@change("pods")
def ample_quota(scene, rng):
    metadata = {"name": "ample", "namespace": NAMESPACE}
    scene.objects.append({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": {"pods": "10000"}}})


class PassAll(ScalarPlugin):
    name = "PassAll"

    def filter_node(self, pod, node):
        return None


class ScoreZero(ScalarPlugin):
    name = "ScoreZero"

    def score_node(self, pod, node):
        return 0


@change("digest")
def pass_all_filter(scene, rng):
    scene.options.setdefault("scheduler_plugins", []).append(PassAll)


@change("digest")
def score_of_zero(scene, rng):
    scene.options.setdefault("scheduler_plugins", []).append(ScoreZero)


@change("pods")
def useless_node(scene, rng):
    if "scheduler_config" in scene.options:
        scene.nodes.append(builders.node("spare", taints=[ONLY_HERE]))


@change("pods")
def pending_pod(scene, rng):
    if "autoscaler" not in scene.options:  # a pending Pod wakes an autoscaler, and so moves its loops
        scene.objects.append(builders.pod("huge", cpu="1000"))


@change("pods")
def pending_deployment(scene, rng):
    if "autoscaler" not in scene.options:
        scene.objects.insert(0, builders.deployment("huge", 2, cpu="1000"))


@change("pods")
def own_pool(scene, rng):
    """Another team's Deployment, on nodes that only it may use. All Pods share the scheduler's random ties, so those are left out."""
    if scene.options["tie_break"] == "seeded":
        return
    scene.nodes += [builders.node(f"spare-{n}", labels={"pool": "other"}, taints=[ONLY_HERE]) for n in range(2)]
    pod = {"nodeSelector": {"pool": "other"}, "tolerations": [ONLY_HERE]}
    scene.objects.insert(0, builders.deployment("other", 3, pod=pod))


@change("pods")
def late_fault(scene, rng):
    first(scene, lambda cluster: cluster.inject("fail-node", node="node-1", at="10h"))


@change("pods")
def fault_without_target(scene, rng):
    kind, parameters = rng.choice([("kill-pods", {}), ("oom", {}), ("crash-loop", {})])
    sometimes(scene, rng, lambda cluster: cluster.inject(kind, selector="app=nobody", duration="1m", **parameters), 1)


@change("pods")
def rare_failures(scene, rng):
    first(scene, lambda cluster: cluster.inject("random-failures", mtbf="30000d", mttr="1m"))


@change("pods")
def pull_error_without_target(scene, rng):
    sometimes(scene, rng, lambda cluster: cluster.inject("image-pull-error", image="nobody:*", duration="1m"), 1)


@change("pods")
def annotated_pods(scene, rng):
    def annotate(cluster):
        for pod in cluster.list("Pod", NAMESPACE):
            cluster.patch("Pod", pod["metadata"]["name"], {"metadata": {"annotations": {"note": cluster.now}}}, NAMESPACE)

    sometimes(scene, rng, annotate)


@change("pods")
def annotated_nodes(scene, rng):
    def annotate(cluster):
        for node in cluster.list("Node"):
            cluster.patch("Node", node["metadata"]["name"], {"metadata": {"annotations": {"note": cluster.now}}})

    sometimes(scene, rng, annotate)


@change("pods")
def behavior_without_target(scene, rng):
    spec = {"selector": {"matchLabels": {"app": "nobody"}}, "readyAfter": "uniform(2s, 6s)"}
    made = {"apiVersion": "kubesim.dev/v1alpha1", "kind": "Behavior", "metadata": {"name": "nobody"}, "spec": spec}
    sometimes(scene, rng, lambda cluster: cluster.apply(made), 1)


@change("pods")
def services_first(scene, rng):
    scene.objects.sort(key=lambda each: each["kind"] != "Service")
