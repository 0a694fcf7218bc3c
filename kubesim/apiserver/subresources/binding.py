"""The binding subresource: give a Pod its node, once.

Upstream: pkg/registry/core/pod/storage/storage.go (BindingREST, assignPod, setPodNodeAndMetadata). The Pod gets ``spec.nodeName``, the
condition PodScheduled=True, the annotations and labels of the Binding, and the zone and region of its node as labels
(plugin/pkg/admission/podtopologylabels); its nomination goes, its generation stays.
"""

from collections.abc import Generator
from typing import Any

from kubesim.api.conditions import set_condition
from kubesim.api.errors import ApiError, bad_request, conflict, not_found
from kubesim.api.memo import make_room
from kubesim.apiserver.admission.contract import CREATE
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.metadata import check_namespace, stamped
from kubesim.apiserver.pipeline import Pipeline
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.storage import Storage
from kubesim.apiserver.verbs.update import MODIFIED, TRIES_MAX, other_uid
from kubesim.kernel.time import format_time
from kubesim.types import Object

ZONE, REGION = "topology.kubernetes.io/zone", "topology.kubernetes.io/region"
NO_LABELS: Object = {}
LABELS_MAX = 4096  # label sets with a topology that are remembered
SUCCESS = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201}


def bind(binder: "Binder", api: Pipeline, resource: Resource, request: Request) -> Generator[Any, Any, Object]:
    """Bind the Pod to the target of the Binding; the answer is a Status. Raises ApiError 400, 404, 409 or 500."""
    binding, operation = request.obj, None
    if api.dynamic.is_on:
        operation = Operation(CREATE, resource, request, binding, None)
        binding = yield from api.dynamic.mutate(operation)
    check_binding(request, binding)
    if operation is not None:
        yield from api.dynamic.validate(operation)
    key = resource.key(request.namespace, request.name)
    for _ in range(TRIES_MAX):
        found = yield ("get", key)
        if found is None:
            raise not_found(resource.name, request.name)
        pod = binder.bound(stamped(found), binding, key)
        if request.options.get("dryRun") or (yield from api.storage.put(request, resource, key, pod, found.mod_revision)):
            return SUCCESS
    raise conflict(resource.name, request.name, MODIFIED)


def check_binding(request: Request, binding: Object) -> None:
    """Raise ApiError 400 or 500 for a Binding that says nothing, or something of another Pod."""
    target, metadata = binding.get("target") or {}, binding.get("metadata") or {}
    check_namespace(request.namespace, metadata.get("namespace"))
    if metadata.get("name") not in ("", None, request.name):
        raise bad_request("name in URL does not match name in Binding object")
    if target.get("kind") not in ("", None, "Node"):
        raise ApiError(500, "", f'target.kind: Unsupported value: "{target["kind"]}": supported values: "Node", "<empty>"')
    if not target.get("name"):
        raise ApiError(500, "", "target.name: Required value")


class Binder:
    """Makes bound Pods. Those that shared their labels share them again at one place, those of equal status share it in one second."""

    def __init__(self, storage: Storage) -> None:
        self._kernel, self._store, self._nodes = storage.kernel, storage.store, storage.registry.resource("nodes")
        # By the id of a Pod's labels and the topology of its node; the labels are kept, so that their id is not used again.
        self._labels: dict[tuple[int, str | None, str | None], tuple[Object, Object]] = {}
        self._last: tuple[Object, str, Object] = ({}, "", {})  # a status, when a Pod with it was bound, and what became of it

    def bound(self, pod: Object, binding: Object, key: bytes) -> Object:
        """The Pod on its node. Raises 409 when it cannot be bound."""
        metadata, spec, node_name = pod["metadata"], pod["spec"], binding["target"]["name"]
        given = binding.get("metadata") or NO_LABELS
        check_pod(metadata, spec, given, key)
        fresh = {**metadata, "resourceVersion": ""}
        labels = metadata.get("labels") or NO_LABELS
        there = self._labels_at(labels, node_name)
        if there is not labels:
            fresh["labels"] = there
        for field in ("annotations", "labels"):
            if given.get(field):
                fresh[field] = {**fresh.get(field, {}), **given[field]}
        status = self._scheduled(pod.get("status") or {})
        return {**pod, "metadata": fresh, "spec": {**spec, "nodeName": node_name}, "status": status}

    def _labels_at(self, labels: Object, node_name: str) -> Object:
        """A Pod's labels with the topology of a node: the very same ones when that is nothing new."""
        node = self._store.get(self._nodes.key("", node_name))
        there = None if node is None else node.value["metadata"].get("labels")
        if not there:
            return labels
        zone, region = there.get(ZONE), there.get(REGION)
        known = self._labels.get((id(labels), zone, region))
        if known is None:
            make_room(self._labels, LABELS_MAX)
            topology = {label: there[label] for label in (ZONE, REGION) if label in there}
            known = (labels, labels if topology.items() <= labels.items() else {**labels, **topology})
            self._labels[id(labels), zone, region] = known
        return known[1]

    def _scheduled(self, status: Object) -> Object:
        """The status of a Pod that is bound now: it waits for no node any more."""
        now = format_time(self._kernel.now_ns)
        before, then, after = self._last
        if then != now or (before is not status and before != status):
            condition = {"type": "PodScheduled", "status": "True", "lastProbeTime": None, "lastTransitionTime": now}
            after = {name: value for name, value in status.items() if name != "nominatedNodeName"}
            after["conditions"] = set_condition(status.get("conditions"), condition, now)
            self._last = (status, now, after)
        return after


def check_pod(metadata: Object, spec: Object, given: Object, key: bytes) -> None:
    """Raise 409 for a Pod that cannot be bound, or is not the one that the Binding (its metadata are ``given``) means."""
    name, uid = metadata["name"], given.get("uid")
    if uid and uid != metadata["uid"]:
        raise conflict("pods", name, other_uid(key, uid, metadata["uid"]))
    version = given.get("resourceVersion")
    if version and version != metadata["resourceVersion"]:
        raise conflict("pods", name, MODIFIED)
    if "deletionTimestamp" in metadata:
        raise conflict("pods/binding", name, f"pod {name} is being deleted, cannot be assigned to a host")
    if spec.get("nodeName"):
        raise conflict("pods/binding", name, f'pod {name} is already assigned to node "{spec["nodeName"]}"')
    if spec.get("schedulingGates"):
        raise conflict("pods/binding", name, f"pod {name} has non-empty .spec.schedulingGates")
