"""Nodes whose GPUs are served by a device plugin or by a DeviceClass, and Pods that ask for them in each ``way``."""

from kubesim import Cluster
from kubesim.testing import builders

GPU, DRIVER = "nvidia.com/gpu", "gpu.nvidia.com"
WAYS = ("plugin", "extended", "claims")


def typed(kind, name, spec):
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def device_class(name="gpu", resource=GPU, selector=f'device.driver == "{DRIVER}"'):
    return typed(
        "DeviceClass", name, {"selectors": [{"cel": {"expression": selector}}]} | ({"extendedResourceName": resource} if resource else {})
    )


def gpu_slice(node, count=8, generation=1, name=None, **device):
    pool = {"name": node, "generation": generation, "resourceSliceCount": 1}
    devices = [{"name": f"gpu-{number}", **device} for number in range(count)]
    return typed("ResourceSlice", name or node, {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": devices})


def claim_spec(count=1, **request):
    return {"devices": {"requests": [{"name": "gpus", "exactly": {"deviceClassName": "gpu", "count": count, **request}}]}}


def fleet(way, sizes):
    """Return nodes with these numbers of GPUs, and the objects that publish and claim the GPUs."""
    counts = {f"gpu-{number}": count for number, count in enumerate(sizes)}
    if way == "plugin":
        return [builders.node(name, cpu="64", **{GPU: str(count)}) for name, count in counts.items()], []
    templates = [typed("ResourceClaimTemplate", f"gpus-{count}", {"spec": claim_spec(count)}) for count in range(1, 10)]
    slices = [gpu_slice(name, count) for name, count in counts.items()]
    return [builders.node(name, cpu="64") for name in counts], [device_class(), *slices, *templates]


def started(way, sizes, *objects, **options):
    nodes, published = fleet(way, sizes)
    cluster = Cluster(nodes=nodes, **options)
    if published or objects:
        cluster.apply([*published, *objects])
    return cluster


def asking(obj, way, count=1):
    """Let a Pod or a workload ask for GPUs. A ``way`` that is none of ``WAYS`` names a shared claim."""
    spec = obj["spec"].get("template", obj)["spec"]
    resources = spec["containers"][0].setdefault("resources", {})
    if way in ("plugin", "extended"):
        resources["limits"] = {GPU: str(count)}
    else:
        source = {"resourceClaimTemplateName": f"gpus-{count}"} if way == "claims" else {"resourceClaimName": way}
        spec["resourceClaims"] = [{"name": "gpus", **source}]
        resources["claims"] = [{"name": "gpus"}]
    return obj


def gpu_pod(name, way, count=1, run_for=None, **options):
    pod = asking(builders.pod(name, **options), way, count)
    if run_for:
        pod["metadata"]["annotations"] = {"kubesim.dev/run-for": run_for}
        pod["spec"]["restartPolicy"] = "Never"
    return pod
