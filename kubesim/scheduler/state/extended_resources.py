"""Extended resources that devices serve: a container asks for ``example.com/gpu``, and the scheduler makes a ResourceClaim for its Pod.

A node that has the resource in its ``allocatable``, from a device plugin, serves it from there instead.

Upstream: plugins/dynamicresources/extendeddynamicresources.go, k8s.io/dynamic-resource-allocation/deviceclass/extendedresourcecache.
"""

from collections.abc import Iterable, Mapping

from kubesim.api import quantity
from kubesim.api.device_claims import CLAIM_ANNOTATION, CLASS_RESOURCE_PREFIX
from kubesim.api.meta import annotations_of, name_of
from kubesim.api.resources import quantities_of
from kubesim.scheduler.state.requests import is_sidecar
from kubesim.types import Object


def classes_by_resource(classes: Iterable[Object]) -> dict[str, str]:
    """Return the name of the DeviceClass that serves each resource. Of several, the newest wins, and then the first by name."""
    by_name = sorted(classes, key=name_of, reverse=True)
    found = {}
    for each in sorted(by_name, key=lambda each: each["metadata"].get("creationTimestamp") or ""):
        found[CLASS_RESOURCE_PREFIX + name_of(each)] = name_of(each)
        if resource := (each.get("spec") or {}).get("extendedResourceName"):
            found[resource] = name_of(each)
    return found


def requests_and_mappings(spec: Object, classes: Mapping[str, str]) -> tuple[list[Object], list[Object]]:
    """Return a Pod's device requests for the resources in ``classes``, and the container of each, as in its status.

    An init container that is no sidecar uses the devices of the containers that start after it, and requests only what they lack.
    """
    init_containers = spec.get("initContainers") or []
    containers = list(enumerate((*init_containers, *spec["containers"])))
    requests, mappings = [], []
    for resource, class_name in classes.items():
        counts: dict[int, int] = {}  # by the index of the container
        lacking, lacking_index = 0, 0
        for index, container in reversed(containers):
            wanted = quantity.value(quantities_of(container, "requests").get(resource, "0"))
            if index >= len(init_containers) or is_sidecar(container):
                counts[index] = wanted
            elif wanted - sum(counts.values()) >= lacking:  # of equally needy ones, the first has the request
                lacking, lacking_index = wanted - sum(counts.values()), index
        if lacking:
            counts[lacking_index] = lacking
        for index, container in containers:
            if counts.get(index):
                name = f"container-{index}-request-{sorted(quantities_of(container, 'requests')).index(resource)}"
                exactly = {"deviceClassName": class_name, "allocationMode": "ExactCount", "count": counts[index]}
                requests.append({"name": name, "exactly": exactly})
                mappings.append({"containerName": container.get("name"), "resourceName": resource, "requestName": name})
    return sorted(requests, key=lambda request: request["name"]), mappings


def new_claim(pod: Object, uid: str, requests: list[Object]) -> Object:
    """Return the claim for a Pod's extended resources. Until it is created, it has a name that no other claim can have."""
    pod_name = pod["metadata"]["name"]
    metadata = {
        "name": f"{pod_name}/extended-resources",
        "generateName": f"{pod_name}-extended-resources-",
        "namespace": pod["metadata"].get("namespace") or "default",
        "annotations": {CLAIM_ANNOTATION: "true"},
        "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": pod_name, "uid": uid, "controller": True}],
    }
    return {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": metadata, "spec": {"devices": {"requests": requests}}}


def pod_uid_of(claim: Object) -> str:
    """Return the uid of the Pod for whose extended resources a claim was made, or "" for any other claim."""
    owners = claim["metadata"].get("ownerReferences")
    return owners[0]["uid"] if owners and CLAIM_ANNOTATION in annotations_of(claim) else ""
