"""Warnings of ``Cluster.apply`` about Dynamic Resource Allocation (DRA) objects that will not act as they do in a real cluster."""

from collections.abc import Iterator, Sequence

from kubesim.api.device_claims import SLICES
from kubesim.api.device_limits import unsimulated_feature_warnings, unsimulated_pod_warnings
from kubesim.api.problems import Problem
from kubesim.api.reading.documents import value_at
from kubesim.cluster.applying.decode import Decoded
from kubesim.cluster.applying.workload_checks import TEMPLATES
from kubesim.cluster.plane.api_client import ApiClient


def device_warnings(apiserver: ApiClient, objects: Sequence[Decoded]) -> Iterator[Problem]:
    """Yield the warnings for the applied objects. Each is reported once, for the first object concerned, and not for every node's slice."""
    objects_by_message: dict[str, list[Decoded]] = {}
    for each in objects:
        for text in dict.fromkeys(_warning_messages(apiserver, each)):
            objects_by_message.setdefault(text, []).append(each)
    for text, (first, *others) in objects_by_message.items():
        yield first.item.warning(f"{text} (and {len(others):,} more like it)" if others else text)


def _warning_messages(apiserver: ApiClient, decoded: Decoded) -> Iterator[str]:
    """Yield a message for each DRA feature of an object that kubesim does not model, and for a ResourceSlice of an unknown node."""
    resource, obj = decoded.key[0], decoded.object
    if resource in TEMPLATES:  # a Pod or a workload; ``TEMPLATES`` gives the path of its Pod template
        template = obj if resource == "pods" else value_at(obj, TEMPLATES[resource]) or {}
        yield from unsimulated_pod_warnings(template.get("spec") or {})
    elif "spec" in obj:
        yield from unsimulated_feature_warnings(resource, obj)
        if resource == SLICES and obj["spec"].get("nodeName") and apiserver.peek("nodes", "", obj["spec"]["nodeName"]) is None:
            yield "nodeName: there is no such node, so no Pod gets these devices; add the Node, or name one that exists"
