"""One GPU on node-1, and Pods that claim it through a template."""

from typing import Any

from kubesim.api.kinds import KINDS
from tests.apiserver import builders

CLASS = {"kind": "DeviceClass", "metadata": {"name": "gpu"}, "spec": {}}


def manifests(**device: Any) -> list[dict[str, Any]]:
    version = KINDS.get("resourceclaims.resource.k8s.io").api_version
    request = {"name": "one", "exactly": {"deviceClassName": "gpu"}}
    template = {
        "kind": "ResourceClaimTemplate",
        "metadata": {"name": "gpu", "namespace": "default"},
        "spec": {"spec": {"devices": {"requests": [request]}}},
    }
    devices = {"driver": "gpu.example.com", "nodeName": "node-1", "pool": {"name": "node-1", "generation": 1, "resourceSliceCount": 1}}
    slices = {"kind": "ResourceSlice", "metadata": {"name": "node-1"}, "spec": {**devices, "devices": [{"name": "gpu-0", **device}]}}
    return [{"apiVersion": version, **each} for each in (CLASS, template, slices)]


def pod(name: str, seconds: str) -> dict[str, Any]:
    container = {"name": "main", "image": "registry.example/train:1", "resources": {"claims": [{"name": "gpu"}]}}
    claims = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
    spec = {"restartPolicy": "Never", "containers": [container], "resourceClaims": claims}
    return builders.pod(name, spec, annotations={"kubesim.dev/run-for": seconds})
