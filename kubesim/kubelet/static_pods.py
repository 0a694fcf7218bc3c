"""Static Pods, which a kubelet runs from a local manifest, and the mirror Pods that represent them in the API.

A static Pod runs even while the apiserver is unreachable. The kubelet creates its mirror Pod, writes the status there, and recreates it if
it is deleted; the containers are not affected. A mirror Pod without a static Pod is deleted.

Upstream: pkg/kubelet/pod/mirror_client.go, kubelet.go (SyncPod, tryReconcileMirrorPods), config/common.go (applyDefaults).
"""

from hashlib import blake2b
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.api.kinds.parts.pod_spec import default_pod_spec
from kubesim.apiserver.requests import Request
from kubesim.kernel.time import format_time
from kubesim.kubelet.models.contract import PodBehaviour
from kubesim.kubelet.pod_worker import PodWorker
from kubesim.kubelet.worker.context import PodHost
from kubesim.kubelet.worker.status_writer import WRITE_RETRY_NS
from kubesim.types import Object

HASH_ANNOTATION, MIRROR_ANNOTATION = "kubernetes.io/config.hash", "kubernetes.io/config.mirror"
SEEN_ANNOTATION, SOURCE_ANNOTATION = "kubernetes.io/config.seen", "kubernetes.io/config.source"
NO_EXECUTE_TOLERATION = {"operator": "Exists", "effect": "NoExecute"}


def is_mirror(pod: Object) -> bool:
    return MIRROR_ANNOTATION in (pod["metadata"].get("annotations") or {})


def static_pod(pod: Object, node_name: str, now_ns: int) -> Object:
    """Complete a static Pod's manifest as the kubelet does: append the node's name, and tolerate NoExecute taints. Raises ValueError."""
    metadata = pod.get("metadata") or {}
    if not metadata.get("name"):
        raise ValueError("static Pod: metadata.name: missing: expected a name")
    if not (pod.get("spec") or {}).get("containers"):
        raise ValueError(f"static Pod {metadata['name']!r}: spec.containers: missing: expected at least one container")
    digest = blake2b(f"{node_name}/{metadata}/{pod['spec']}".encode(), digest_size=16).hexdigest()
    config_annotations = {HASH_ANNOTATION: digest, SEEN_ANNOTATION: format_time(now_ns), SOURCE_ANNOTATION: "file"}
    annotations = {**(metadata.get("annotations") or {}), **config_annotations}
    spec = {**pod["spec"], "nodeName": node_name, "tolerations": [*(pod["spec"].get("tolerations") or ()), NO_EXECUTE_TOLERATION]}
    copied_metadata = {key: metadata[key] for key in ("labels", "finalizers") if key in metadata}
    name, namespace = f"{metadata['name']}-{node_name}", metadata.get("namespace") or "default"
    full_metadata = {**copied_metadata, "name": name, "namespace": namespace, "uid": digest, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": full_metadata, "spec": default_pod_spec(spec)}


def mirror_of(pod: Object, node: Object) -> Object:
    """The mirror Pod to create for a static Pod. The Node is its controller."""
    metadata = {key: value for key, value in pod["metadata"].items() if key != "uid"}
    metadata["annotations"] = {**metadata["annotations"], MIRROR_ANNOTATION: metadata["annotations"][HASH_ANNOTATION]}
    owner = {"apiVersion": "v1", "kind": "Node", "name": node["metadata"]["name"], "uid": node["metadata"]["uid"], "controller": True}
    return {**pod, "metadata": {**metadata, "ownerReferences": [owner]}}


class StaticPodWorker(PodWorker):
    """The kubelet's Pod worker for a static Pod. ``self.pod`` is the mirror Pod while that exists.

    ``self.state.dirty`` means that the status has changed. Nothing removes a static Pod, so its worker lives as long as its node.

    Args:
        node: The kubelet. ``node.node`` is its Node object, and ``node.link`` is its connection to the apiserver.
        pod: The static Pod.
        parsed: The Pod's parsed spec.
        behaviour: How the Pod's simulated containers behave, such as when they exit.
        mirrors: The node's static Pod workers, by the uid of their mirror Pods.
    """

    __slots__ = ("mirrors", "source")

    def __init__(self, node: PodHost, pod: Object, parsed: Any, behaviour: PodBehaviour, mirrors: dict[str, "StaticPodWorker"]) -> None:
        super().__init__(node, pod, parsed, behaviour)
        self.is_static = True
        self.source = pod  # the static Pod from the manifest
        self.mirrors = mirrors
        self.api_uid = ""  # the uid of the mirror Pod; empty while there is none

    def write(self) -> None:
        """Write the status to the mirror Pod, or create that if it does not exist."""
        if self.api_uid:
            super().write()
            return
        self.is_status_queued = False  # creating the mirror Pod replaces the queued status write
        if self.is_status_in_flight or not self.node.connected:
            return
        if "uid" not in self.node.node["metadata"]:  # the kubelet has not registered its Node object yet
            self.node.kernel.after(WRITE_RETRY_NS, self.queue_status)
            return
        self.is_status_in_flight = True
        body = mirror_of(self.source, self.node.node)
        self.node.link.send(Request("create", "pods", self.namespace, self.name, body, user=self.node.user), self._on_mirror_created)

    def _on_mirror_created(self, outcome: Any) -> None:
        self.is_status_in_flight = False
        if not isinstance(outcome, ApiError):
            self.adopt_mirror(outcome)
        elif self.api_uid:  # the informer has delivered the mirror meanwhile, and its status has waited for this response
            self._report_again()
        elif outcome.reason != "AlreadyExists":  # after AlreadyExists, the informer will deliver the mirror
            self.node.kernel.after(WRITE_RETRY_NS, self.queue_status)

    def adopt_mirror(self, mirror: Object) -> None:
        """Adopt a mirror Pod. One that is terminating, or belongs to another version of the manifest, is deleted."""
        metadata = mirror["metadata"]
        self.mirrors.pop(self.api_uid, None)  # forget the previous mirror, which may be the newer one, so that its next event adopts it
        self.api_uid = metadata["uid"]
        self.mirrors[self.api_uid] = self
        self.pod = mirror
        if "deletionTimestamp" in metadata or metadata["annotations"].get(MIRROR_ANNOTATION) != self.uid:
            delete_mirror(self.node, mirror)
        else:
            self._report_again()

    def observe_mirror(self, new: Object | None) -> None:
        """Handle a watch event of the mirror Pod; ``new`` is None if it was deleted."""
        if new is None:
            self.mirrors.pop(self.api_uid, None)
            self.api_uid = ""
            self.pod = self.source
            self._report_again()
        elif int(new["metadata"]["resourceVersion"]) > int(self.pod["metadata"].get("resourceVersion", "0")):
            if "deletionTimestamp" in new["metadata"]:
                delete_mirror(self.node, new)
            self.pod = new
            self._reconcile(new)  # the node lifecycle controller marks the Pods of a silent node as not ready
            if self.state.dirty:
                self.queue_status()

    def observe(self, new: Object) -> None:
        """Handle a newer version of the mirror Pod, which was read after a conflict."""
        self.observe_mirror(new)

    def _report_again(self) -> None:
        """Queue a write of the Pod's status, which also recreates a missing mirror Pod."""
        self.state.dirty = True
        self.queue_status()


def delete_mirror(node: PodHost, mirror: Object) -> None:
    metadata = mirror["metadata"]
    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
    node.link.send(Request("delete", "pods", metadata["namespace"], metadata["name"], options=options, user=node.user))
