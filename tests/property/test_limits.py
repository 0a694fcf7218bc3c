"""Each limit admits exactly its own amount, and not one unit more.

Other properties draw round amounts, which seldom add up to a limit. Here the limit is drawn first. An amount is then one unit less,
equal to it, or one unit more, and is split over Pods and over their containers. The unit is the smallest that the limit sees.
"""

from itertools import product
from random import Random

import pytest

from kubesim import Cluster, Store
from kubesim.api import meta
from kubesim.api.conditions import get_condition, is_true
from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import create, patch
from kubesim.etcd import EtcdError, Put
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel
from kubesim.testing import builders
from kubesim.testing.generate.specs import manifest
from tests.property.seeded import for_seeds, note_draw

GPU, DISK = "example.com/gpu", "ephemeral-storage"
RESOURCES = ("cpu", "memory", DISK, GPU)
EXCESSES = (-1, 0, 1)
DRIVER = "disks.example.com"
GI = 1 << 30
PAGE = 4096  # the unit of a container's usage
KI = 1024  # the unit of a driver's published capacity
WITHOUT_IMAGES = DefaultModel(images={"*": Image(0)})  # they would take room on the disk


def quantity(resource, amount):
    return f"{amount}m" if resource == "cpu" else str(amount)


def draw_limit(rng, resource):
    return note_draw(rng.randrange(12, 64) if resource == GPU else rng.randrange(500, 4000) * (1 if resource == "cpu" else 1 << 20))


def split(rng, total, unit=1):
    first = rng.randrange(total // 3, 2 * total // 3) // unit * unit
    return first, total - first


def pod_needing(rng, name, resource, amount, **spec):
    """Return a Pod whose containers need ``amount`` at their peak. Requests equal limits."""

    def container(name, share, **fields):
        amounts = {resource: quantity(resource, share)}
        return {"name": name, "image": "app:1", "resources": {"requests": amounts, "limits": amounts}, **fields}

    first, second = split(rng, amount)
    sidecar = container("proxy", second, restartPolicy="Always")
    shapes = (
        {"containers": [container("main", amount)]},
        {"containers": [container("main", first), container("second", second)]},
        {"containers": [container("main", first)], "initContainers": [container("init", amount), sidecar]},
        {"containers": [container("main", 1)], "initContainers": [sidecar, container("init", first)]},
    )
    return note_draw(manifest("v1", "Pod", rng.choice(shapes) | spec, name))


def claim_of(name, amount, **spec):
    return manifest(
        "v1", "PersistentVolumeClaim", {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": str(amount)}}} | spec, name
    )


def user_of(claim_name):
    return builders.pod(f"user-of-{claim_name}", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": claim_name}}])


def is_allowed(cluster, request):
    try:
        cluster.apiserver.call(request)
    except ApiError as error:
        assert error.code == 403, error
        return False
    return True


def all_run(cluster):
    return all(meta.phase_of(pod) == "Running" for pod in cluster.run_for("90s").objects("pods"))


def resize_of(resource, amount):
    amounts = {resource: quantity(resource, amount)}
    body = {"spec": {"containers": [{"name": "main", "resources": {"requests": amounts, "limits": amounts}}]}}
    return patch("pods", "default", "b", body, "strategic", "resize")


def plain_pod(name, resource, amount, **spec):
    amounts = {resource: quantity(resource, amount)}
    return manifest("v1", "Pod", {"containers": [{"name": "main", "image": "app:1", "resources": {"limits": amounts}}], **spec}, name)


def node_with(resource, limit):
    node = builders.node("node-1")
    amounts = node["status"]["capacity"] | {resource: quantity(resource, limit)}
    return node | {"status": {"allocatable": amounts, "capacity": amounts | {"memory": "64Gi", DISK: "64Gi"}}}


# Each of these functions asks for ``excess`` more than a limit, and returns whether that was granted.
# -- admission


def quota_of_pods(rng, excess, name):
    _, _, resource = name.partition(".")
    limit = draw_limit(rng, resource)
    cluster = Cluster(nodes=0)
    cluster.apply(manifest("v1", "ResourceQuota", {"hard": {name: quantity(resource, limit)}}))
    first, second = split(rng, limit + excess)
    cluster.run_for("1s").apply(pod_needing(rng, "a", resource, first))
    cluster.run_for(rng.choice(("0s", "1s")))  # the usage is the apiserver's charge, or the controller's count
    return is_allowed(cluster, create("pods", "default", pod_needing(rng, "b", resource, second)))


def quota_of_a_resize(rng, excess, resource):
    limit = draw_limit(rng, resource)
    cluster = Cluster(nodes=1)
    cluster.apply(manifest("v1", "ResourceQuota", {"hard": {f"requests.{resource}": quantity(resource, limit)}}))
    first, second = split(rng, limit + excess)
    cluster.run_for("1s").apply(pod_needing(rng, "a", resource, first), plain_pod("b", resource, second // 2))
    return is_allowed(cluster.run_for("20s"), resize_of(resource, second))


def quota_of_claims(rng, excess, name):
    limit = draw_limit(rng, "storage")
    cluster = Cluster(nodes=0)
    cluster.apply(manifest("v1", "ResourceQuota", {"hard": {name: str(limit)}}))
    first, second = split(rng, limit + excess)
    cluster.run_for("1s").apply(claim_of("a", first, storageClassName="fast"))
    return is_allowed(cluster, create("persistentvolumeclaims", "default", claim_of("b", second, storageClassName="fast")))


def limit_range(rng, excess, kind, bound):
    resource = "storage" if kind == "PersistentVolumeClaim" else rng.choice(("cpu", "memory"))
    limit = draw_limit(rng, resource)
    amount = limit + excess if bound == "max" else limit - excess
    cluster = Cluster(nodes=0)
    limit_type = "Container" if kind == "init container" else kind
    cluster.apply(manifest("v1", "LimitRange", {"limits": [{"type": limit_type, bound: {resource: quantity(resource, limit)}}]}))
    if kind == "PersistentVolumeClaim":
        return is_allowed(cluster.run_for("1s"), create("persistentvolumeclaims", "default", claim_of("a", amount)))
    pod = pod_needing(rng, "a", resource, amount) if kind == "Pod" else plain_pod("a", resource, amount)
    if kind == "init container":
        [init_container] = pod["spec"]["containers"]
        pod = plain_pod("a", resource, limit, initContainers=[init_container | {"name": "init"}])
    return is_allowed(cluster.run_for("1s"), create("pods", "default", pod))


# -- nodes


def node_of_new_pods(rng, excess, resource, node_name):
    """The kubelet alone decides on a Pod that names its node."""
    limit = draw_limit(rng, resource)
    cluster = Cluster([node_with(resource, limit)])
    placement = {"nodeName": node_name} if node_name else {}
    first, second = split(rng, limit + excess)
    cluster.run_for("1s").apply(pod_needing(rng, "a", resource, first, **placement), pod_needing(rng, "b", resource, second, **placement))
    return all_run(cluster)


def node_of_a_resize(rng, excess, resource, is_alone):
    """A Pod that is alone may have the whole node."""
    limit = draw_limit(rng, resource)
    cluster = Cluster([node_with(resource, limit)])
    first, second = (0, limit + excess) if is_alone else split(rng, limit + excess)
    cluster.apply(plain_pod("b", resource, second // 2), *([pod_needing(rng, "a", resource, first)] if first else []))
    is_accepted = is_allowed(cluster.run_for("20s"), resize_of(resource, second))
    return is_accepted and not is_true(cluster.run_for("20s").get("Pod", "b"), "PodResizePending")


def usage_of_a_pod(rng, excess, usage):
    resource = DISK if usage == "volume" else usage
    limit = draw_limit(rng, resource)
    pod = plain_pod("a", resource, limit, restartPolicy="Never")
    annotations = {"kubesim.dev/run-for": "never", f"kubesim.dev/usage-{usage}": str(limit + excess * PAGE)}
    if usage == "volume":
        pod = builders.pod("a", restartPolicy="Never", volumes=[{"name": "cache", "emptyDir": {"sizeLimit": str(limit)}}])
        annotations["kubesim.dev/usage-volume"] = f"cache {limit + excess * PAGE}"
    cluster = Cluster(nodes=1)
    cluster.apply(meta.with_metadata(pod, annotations=annotations))
    return all_run(cluster)


def eviction_threshold(rng, excess, resource):
    signal = "memory.available" if resource == "memory" else "nodefs.available"
    threshold = draw_limit(rng, resource)
    node = builders.node("node-1")
    node["status"] = {"capacity": node["status"]["capacity"] | {resource: str(8 * GI)}}
    kubelet = KubeletConfig(eviction_hard={signal: str(threshold)})
    cluster = Cluster([node], kubelet=kubelet, model=WITHOUT_IMAGES)
    for name, usage in zip("ab", split(rng, 8 * GI - threshold + excess * PAGE, PAGE), strict=True):
        cluster.apply(meta.with_metadata(builders.pod(name), annotations={f"kubesim.dev/usage-{resource}": str(usage)}))
    return all_run(cluster)


# -- storage


def capacity_of_a_volume(rng, excess, mode, volume_name):
    """The binder decides for an immediate claim, and the scheduler for one that waits for its Pod."""
    limit = draw_limit(rng, "storage")
    storage_class = manifest("storage.k8s.io/v1", "StorageClass", None, provisioner="kubernetes.io/no-provisioner", volumeBindingMode=mode)
    spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": str(limit)}, "hostPath": {"path": "/data"}, "storageClassName": "a"}
    named = {"volumeName": volume_name} if volume_name else {}
    cluster = Cluster(nodes=1)
    cluster.apply(storage_class, manifest("v1", "PersistentVolume", spec), claim_of("a", limit + excess, storageClassName="a", **named))
    cluster.apply(user_of("a"))
    return all_run(cluster)


def cluster_with_driver(is_tracked, **settings):
    annotations = {f"kubesim.dev/{name.replace('_', '-')}": str(value) for name, value in settings.items()}
    driver = manifest("storage.k8s.io/v1", "CSIDriver", {"storageCapacity": is_tracked}, DRIVER, metadata={"annotations": annotations})
    storage_class = manifest("storage.k8s.io/v1", "StorageClass", None, provisioner=DRIVER, volumeBindingMode="WaitForFirstConsumer")
    cluster = Cluster(nodes=1)
    cluster.apply(driver, storage_class)
    return cluster.run_for("5s")


def capacity_of_a_driver(rng, excess, is_tracked):
    """The scheduler decides if the driver tracks its capacity, and otherwise the provisioner."""
    limit = draw_limit(rng, "storage")
    cluster = cluster_with_driver(is_tracked, capacity=limit)
    for name, amount in zip("ab", split(rng, limit + excess * KI, KI), strict=True):
        cluster.run_for("30s").apply(claim_of(name, amount, storageClassName="a"), user_of(name))
    return all_run(cluster)


def volumes_of_a_node(rng, excess):
    limit = note_draw(rng.randrange(2, 5))
    cluster = cluster_with_driver(is_tracked=False, volumes_per_node=limit)
    for name in "abcde"[: limit + excess]:
        cluster.apply(claim_of(name, GI, storageClassName="a"), user_of(name))
    return all_run(cluster)


# -- others


def failures_of_a_job(rng, excess):
    """With ``restartPolicy: OnFailure``, the restart that reaches ``backoffLimit`` ends the Job, in whichever container it happens."""
    limit = note_draw(rng.randrange(3, 6))
    total = limit - 1 + excess
    init_restarts = rng.randint(1, total)
    restarts = {"init": init_restarts, "main": total - init_restarts}
    annotations = {f"kubesim.dev/exit-code.{name}": ",".join("1" * count + "0") for name, count in restarts.items()}
    spec = builders.pod(restartPolicy="OnFailure", initContainers=[{"name": "init", "image": "app:1"}])["spec"]
    template = {"metadata": {"annotations": annotations | {"kubesim.dev/run-for": "5s"}}, "spec": spec}
    cluster = Cluster(nodes=1)
    cluster.apply(manifest("batch/v1", "Job", {"backoffLimit": limit, "template": template}))
    return get_condition(cluster.run_for("20m").get("Job", "a"), "Failed") is None


def operations_of_a_transaction(rng, excess, branch):
    puts = [Put(f"key/{number}", "") for number in range(128 + excess)]
    try:
        Store().txn(**{branch: puts})
    except EtcdError:
        return False
    return True


# Each function with the values of its further arguments.
LIMITS = {
    quota_of_pods: [[*(f"requests.{each}" for each in RESOURCES), "limits.cpu", "limits.memory"]],
    quota_of_a_resize: [["cpu", "memory"]],
    quota_of_claims: [["requests.storage", "fast.storageclass.storage.k8s.io/requests.storage"]],
    limit_range: [["Container", "init container", "Pod", "PersistentVolumeClaim"], ["min", "max"]],
    node_of_new_pods: [RESOURCES, ["", "node-1"]],
    node_of_a_resize: [["cpu", "memory"], [False, True]],
    usage_of_a_pod: [["memory", DISK, "volume"]],
    eviction_threshold: [["memory", DISK]],
    capacity_of_a_volume: [["Immediate", "WaitForFirstConsumer"], ["", "a"]],
    capacity_of_a_driver: [[False, True]],
    volumes_of_a_node: [],
    failures_of_a_job: [],
    operations_of_a_transaction: [["success", "failure"]],
}
CASES = [
    pytest.param(ask, arguments, id="-".join(map(str, (ask.__name__, *arguments))))
    for ask, values in LIMITS.items()
    for arguments in product(*values)
]


@pytest.mark.parametrize(("ask", "arguments"), CASES)
@for_seeds(2)
def test_a_limit_admits_its_own_amount_and_no_more(ask, arguments, seed):
    for excess in EXCESSES:
        assert ask(Random(seed), excess, *arguments) == (excess <= 0), f"the limit {excess:+d}"
