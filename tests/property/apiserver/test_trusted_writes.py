"""``debug=True`` runs every stage of every write, and reading changes nothing: history and objects equal those of a plain run."""

import random
from collections import Counter
from functools import partial

import pytest

from kubesim import Cluster, ManifestError
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import patch
from kubesim.apiserver.trusted import TrustedWrites
from kubesim.controllers.deployment import DeploymentController
from kubesim.testing import builders
from tests.api.specimens import WEBHOOK
from tests.apiserver.test_routes import GROUP
from tests.apiserver.test_routes import policy as admission_policy
from tests.cluster.test_devices import typed
from tests.cluster.test_devices import workload as with_claims
from tests.cluster.test_storage import claim, driver, user
from tests.controllers.refusal_scenarios import make
from tests.property.ha.writes import whole
from tests.scheduler.test_dynamic_resources import A, B, request, slice_of

pytestmark = pytest.mark.slow

KINDS = ("Pod", "Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "PodDisruptionBudget", "Endpoints", "EndpointSlice", "Event")
KINDS += ("Node", "VolumeAttachment")
RULES = [("", "pods/status"), ("", "pods/binding"), ("", "pods/*"), ("apps", "*/status"), ("events.k8s.io", "events"), ("*", "*")]


def workload(kind, name, replicas, **spec):
    obj = builders.deployment(name, replicas) | {"kind": kind}
    obj["spec"] |= spec
    obj["spec"]["template"]["spec"]["containers"][0]["readinessProbe"] = {"tcpSocket": {"port": 80}, "initialDelaySeconds": 2}
    if kind == "DaemonSet":
        del obj["spec"]["replicas"]
    return obj


def job(rng):
    template = builders.deployment("batch")["spec"]["template"]
    template["metadata"]["annotations"] = {"kubesim.dev/run-for": "5s", "kubesim.dev/exit-code": rng.choice("001")}
    template["spec"]["restartPolicy"] = rng.choice(["Never", "OnFailure"])
    spec = {"template": template, "completions": 3, "parallelism": 2, "backoffLimit": 2}
    spec["completionMode"] = rng.choice(["Indexed", "NonIndexed"])
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "batch-"}, "spec": spec}


def policy(kind, spec, api_version="v1"):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "policy"}, "spec": spec}


def start(rng):
    claim = {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    optional = [
        workload("StatefulSet", "db", 3, volumeClaimTemplates=[claim], minReadySeconds=rng.choice([0, 3])),
        workload("DaemonSet", "agent", 0),
        policy("PodDisruptionBudget", {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "web"}}}, "policy/v1"),
        policy("ResourceQuota", {"hard": {"pods": "9"}}),
        policy("LimitRange", {"limits": [{"type": "Container", "default": {"cpu": "8"}}]}),
        builders.service("db", clusterIP="None"),
        builders.pod("large", cpu="7950m"),
        job(rng),
    ]
    web = workload("Deployment", "web", 4, minReadySeconds=rng.choice([0, 2]), progressDeadlineSeconds=20, revisionHistoryLimit=1)
    return [web, builders.service("web"), *rng.sample(optional, 5)]


def devices(rng):
    """More Pods than devices: those of a Deployment and of a Job with claims of their own, and two that share a claim."""
    slices = [typed("ResourceSlice", slice_of(node, A, B)) for node in ("node-1", "node-2")]
    batch, shared = job(rng), {"metadata": {"name": "shared"}, "spec": {"devices": {"requests": [request()]}}}
    batch["spec"]["template"]["spec"]["resourceClaims"] = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
    sharers = workload("Deployment", "sharer", 2)
    sharers["spec"]["template"]["spec"]["resourceClaims"] = [{"name": "gpu", "resourceClaimName": "shared"}]
    return [*slices, *with_claims(request(), replicas=rng.randint(1, 3)), batch, typed("ResourceClaim", shared), sharers]


def admission_rule(rng):
    """A policy that refuses some of the writes that it matches, or a webhook that sees all of them."""
    group, resource = rng.choice(RULES)
    operation = rng.choice(["CREATE", "UPDATE", "DELETE", "*", "*"])
    objects = admission_policy(resource, group, operation, "size(request.name) % 3 != 0")
    selected = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": rng.choice(["default", "default", "other"])}}}
    objects[1]["spec"]["matchResources"] = selected
    hook = {**WEBHOOK, **selected, "rules": objects[0]["spec"]["matchConstraints"]["resourceRules"]}
    hooks = {"apiVersion": GROUP, "kind": "MutatingWebhookConfiguration", "metadata": {"name": "rule"}, "webhooks": [hook]}
    return rng.choice([objects, [hooks]])


def change(cluster, rng):
    name = rng.choice([pod["metadata"]["name"] for pod in cluster.objects("pods")] or ["none"])
    node, image = f"node-{rng.randint(1, 3)}", {"name": "main", "image": f"nginx:1.{rng.randrange(3)}"}
    rollout = {"spec": {"template": {"spec": {"containers": [image]}}}}
    status = {"metadata": {"annotations": {"touched": str(rng.random())}}}
    rng.choice([
        lambda: cluster.patch("Deployment", "web", rollout),
        lambda: cluster.patch("Deployment", "web", rollout),
        lambda: cluster.patch("Deployment", "web", {"spec": {"paused": rng.random() < 0.5}}),
        lambda: cluster.patch(*rng.choice([("StatefulSet", "db"), ("DaemonSet", "agent")]), rollout),
        lambda: cluster.scale(*rng.choice([("Deployment", "web"), ("StatefulSet", "db")]), rng.randrange(7)),
        lambda: cluster.patch("Service", "web", {"spec": {"publishNotReadyAddresses": rng.random() < 0.5}}),
        lambda: cluster.patch("Pod", name, status),
        lambda: cluster.patch("Pod", name, {"metadata": {"labels": {"app": "other"}}}),
        lambda: cluster.delete("Pod", name),
        lambda: cluster.evict(name),
        lambda: cluster.apply(job(rng)),
        lambda: cluster.inject("fail-node", node=node, duration=rng.choice(["30s", "7m"])),
        lambda: cluster.inject("crash", component=rng.choice(["kube-controller-manager", "kube-apiserver"]), duration="2s", at="1ms"),
    ])()  # fmt: skip


def preempt(cluster, rng):
    """Add large Pods of rising priority to one node. A later one that needs further victims takes an earlier one's nomination."""
    selector = {"kubernetes.io/hostname": f"node-{rng.randint(1, 3)}"}
    sizes = rng.choice([["7950m"], ["7950m", "7950m"], ["3", "3", "3", "7950m"]])
    for cpu in sizes:
        priority = len(list(cluster.objects("PriorityClass")))
        name = f"priority-{priority}"
        cluster.apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": priority})
        pod = builders.pod(f"urgent-{rng.getrandbits(24)}", cpu=cpu, priorityClassName=name, nodeSelector=selector)
        pod["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "20s"}
        cluster.apply(pod)
        cluster.run_for(rng.choice(["3ms", "2s", "2s", "2s"]))


def allow(reviews, review):
    reviews.append(review)
    return {**review, "response": {"uid": review["request"]["uid"], "allowed": True}}


def run(seed, control_planes, debug=False, reads=False, has_rules=False, preempts=False, has_devices=False):
    rng = random.Random(seed)
    cluster = Cluster(nodes=3, seed=seed, control_planes=control_planes, shuffle_ties=rng.random() < 0.5, debug=debug)
    reviews = []
    if has_rules:
        cluster.apiserver.fields.is_on = seed % 3 > 0  # as behind a server
        cluster.webhooks.register(WEBHOOK["clientConfig"]["url"], partial(allow, reviews))
    if reads:
        for kind in KINDS:
            cluster.watch(kind, lambda change: None)
    cluster.apply(start(rng) + (devices(rng) if has_devices else []))
    for _ in range(6):
        cluster.run_for(rng.choice(["3ms", "1s", "4s", "1m"]))
        if reads:
            assert cluster.summary() and cluster.timeline() and cluster.results().metrics
            list(cluster.objects("events"))
        try:
            if has_rules and rng.random() < 0.5:
                cluster.apply(admission_rule(rng))
            change(cluster, rng)
            if preempts:
                preempt(cluster, rng)
        except ApiError as error:
            assert error.code != 500
        except ManifestError:
            assert has_rules or preempts  # a quota may refuse the preemptor
    cluster.run_for("8m")
    return cluster.digest, reviews, list(map(whole, cluster.parts.store.range(b"/registry/", b"/registry0").kvs))


@pytest.mark.parametrize(("seed", "control_planes"), [(seed, 3 if seed % 4 == 3 else 1) for seed in range(8)])
def test_every_stage_and_every_reader_leaves_a_run_as_it_is(seed, control_planes):
    plain = run(seed, control_planes)
    assert run(seed, control_planes, debug=True) == plain
    assert run(seed, control_planes, reads=True) == plain


@pytest.mark.parametrize("seed", range(8, 17))
def test_every_stage_leaves_a_run_with_policies_webhooks_and_managed_fields_as_it_is(seed):
    assert run(seed, 1, debug=True, has_rules=True) == run(seed, 1, has_rules=True)


@pytest.mark.parametrize("seed", range(23, 27))
def test_every_stage_leaves_a_run_with_devices_as_it_is(seed):
    options = {"control_planes": 3 if seed % 4 == 3 else 1, "has_rules": seed % 2 == 0, "has_devices": True}
    assert run(seed, debug=True, **options) == run(seed, **options)


def test_every_stage_leaves_a_run_with_preemption_as_it_is(monkeypatch):
    write = TrustedWrites.write
    patched_fields = Counter()

    def counted(self, request):
        response = write(self, request)
        if response is not None and request.verb == "patch" and request.subresource == "status":
            status = request.obj["status"]
            patched_fields.update(each.get("reason") for each in status.get("conditions", ()))
            patched_fields["cleared nomination"] += status == {"nominatedNodeName": None}
        return response

    monkeypatch.setattr(TrustedWrites, "write", counted)
    for seed in range(17, 23):
        options = {"has_rules": seed % 2 == 0, "preempts": True}
        assert run(seed, 1, debug=True, **options) == run(seed, 1, **options), seed
    assert patched_fields["PreemptionByScheduler"]
    assert patched_fields["cleared nomination"]


@pytest.mark.parametrize("seed", range(4))
def test_a_continued_rollout_equals_one_that_repeats_every_check(seed, monkeypatch):
    plain = run(seed, 1)
    monkeypatch.setattr(DeploymentController, "_continued_rollout", lambda *arguments: None)
    assert run(seed, 1) == plain


@pytest.mark.parametrize("debug", [False, True])
def test_trusted_writes_skip_stages_unless_debugging(monkeypatch, debug):
    write, skipped = TrustedWrites.write, Counter()

    def counted(self, request):
        response = write(self, request)
        skipped[request.verb, request.resource, request.subresource] += response is not None
        return response

    monkeypatch.setattr(TrustedWrites, "write", counted)
    cluster = Cluster(nodes=2, debug=debug)
    cluster.apply([workload("Deployment", "web", 2), builders.service("web"), job(random.Random(1)), *devices(random.Random(1))])
    cluster.run_for("1m").scale("Deployment", "web", 3)
    cluster.run_for("1m")
    expected = {
        ("update", "pods", "status"), ("create", "pods", "binding"), ("patch", "pods", ""), ("update", "replicasets.apps", ""),
        ("update", "replicasets.apps", "status"), ("update", "deployments.apps", "status"), ("update", "jobs.batch", "status"),
        ("update", "endpoints", ""), ("update", "endpointslices.discovery.k8s.io", ""),
        ("update", "resourceclaims.resource.k8s.io", ""), ("update", "resourceclaims.resource.k8s.io", "status"),
    }  # fmt: skip
    assert not skipped if debug else expected <= set(+skipped)


@pytest.mark.parametrize(
    ("resource", "name", "subresource", "body"),
    [
        ("persistentvolumes", "disk", "status", {"status": {"phase": "Failed"}}),  # the apiserver stamps the change of phase
        ("services", "web", "", {"spec": {"type": "NodePort"}}),  # it allocates a port
        ("persistentvolumeclaims", "data", "", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}}),  # it charges the quota
    ],
)
def test_a_trusted_write_gets_the_stages_of_its_own_resource(resource, name, subresource, body):
    def write(debug):
        cluster = Cluster(nodes=1, debug=debug)
        volume = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/disk"}}
        cluster.apply(driver(), claim(), user(), builders.service("web"), make("v1", "PersistentVolume", "disk", spec=volume))
        cluster.apply(policy("ResourceQuota", {"hard": {"requests.storage": "5Gi"}}))
        namespace = "" if resource == "persistentvolumes" else "default"
        stored = cluster.run_for("1m").apiserver.call(patch(resource, namespace, name, body, "merge", subresource).trusted())
        return stored, cluster.list("ResourceQuota")

    assert write(debug=False) == write(debug=True)


def test_a_loopback_address_is_refused_in_endpoints():
    cluster = Cluster(nodes=1)
    cluster.apply(builders.service("web"), builders.deployment("web", 1, pod={"nodeName": "elsewhere"}))
    cluster.patch("Service", "web", {"spec": {"publishNotReadyAddresses": True}})
    (pod,) = cluster.run_for("1s").list("Pod")
    cluster.apiserver.call(patch("pods", "default", pod["metadata"]["name"], {"status": {"podIP": "10.1.1.1"}}, "merge", "status"))
    assert "10.1.1.1" in str(cluster.run_for("1s").list("EndpointSlice")) and "10.1.1.1" in str(cluster.get("Endpoints", "web"))
    cluster.apiserver.call(patch("pods", "default", pod["metadata"]["name"], {"status": {"podIP": "127.0.0.9"}}, "merge", "status"))
    assert "127.0.0.9" not in str([cluster.run_for("1s").list("EndpointSlice"), cluster.get("Endpoints", "web")])


def test_an_event_from_another_host_is_read_only_when_debugging():
    cluster = Cluster(nodes=1, control_planes=3, debug=True)
    cluster.apply(builders.deployment("web", 2))
    events = list(cluster.run_for("10s").objects("events"))
    assert len(events) > 8
    for event in events:
        with pytest.raises(TypeError, match="read-only"):
            event["count"] = 0


@pytest.mark.parametrize("control_planes", [1, 3])
def test_emptying_a_namespace_equals_deleting_through_every_stage(control_planes):
    def run(debug):
        cluster = Cluster(nodes=1, control_planes=control_planes, debug=debug)
        maps = [{"name": "free", "namespace": "shop"}, {"name": "held", "namespace": "shop", "finalizers": ["example.com/hold"]}]
        cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
        cluster.apply([{"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata} for metadata in maps])
        cluster.delete("Namespace", "shop")
        cluster.run_for("20s")
        assert [each["metadata"]["name"] for each in cluster.list("ConfigMap", "shop")] == ["held"]
        return cluster.digest

    assert run(debug=False) == run(debug=True)
