"""A request as admission policies and webhooks see it, and the AdmissionRequest that is built from it.

Upstream: apiserver/pkg/admission/plugin/cel/condition.go (CreateAdmissionRequest), webhook/request/admissionreview.go.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from kubesim.api.always import complete
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.types import Object

CREATE, UPDATE, DELETE, CONNECT = "CREATE", "UPDATE", "DELETE", "CONNECT"


class Part(NamedTuple):
    """The kind of a subresource's body, where that is not the object itself. ``schema`` is "" if upstream publishes none."""

    group: str
    kind: str
    schema: str = ""


PARTS = {
    "scale": Part("autoscaling", "Scale", "io.k8s.api.autoscaling.v1.Scale"),
    "eviction": Part("policy", "Eviction", "io.k8s.api.policy.v1.Eviction"),
    "binding": Part("", "Binding", "io.k8s.api.core.v1.Binding"),
    "token": Part("authentication.k8s.io", "TokenRequest", "io.k8s.api.authentication.v1.TokenRequest"),
    "exec": Part("", "PodExecOptions"),
    "attach": Part("", "PodAttachOptions"),
    "portforward": Part("", "PodPortForwardOptions"),
}
OPTIONS = {CREATE: "CreateOptions", UPDATE: "UpdateOptions", DELETE: "DeleteOptions"}
OPTION_NAMES = ("gracePeriodSeconds", "preconditions", "orphanDependents", "propagationPolicy", "fieldManager", "fieldValidation", "force")


class Operation:
    """One request under admission. ``obj`` is None for DELETE and ``old`` for CREATE. Mutating policies and webhooks replace ``obj``."""

    __slots__ = ("_shown", "annotations", "name", "namespace", "obj", "old", "operation", "request", "resource", "subresource")

    def __init__(
        self, operation: str, resource: Resource, request: Request, obj: Object | None, old: Object | None, name: str | None = None
    ) -> None:
        self.operation = operation
        self.resource = resource
        self.request = request
        self.subresource = request.subresource
        self.namespace = request.namespace
        self.name = request.name if name is None else name
        self.obj: Any = obj
        self.old: Any = old
        self.annotations: dict[str, str] = {}
        self._shown: dict[int, tuple[Object, Object]] = {}

    @property
    def part(self) -> Part | None:
        """The kind of the request's body; None if it is the object itself."""
        return Part("", f"{self.resource.kind.kind}ProxyOptions") if self.subresource == "proxy" else PARTS.get(self.subresource)

    @property
    def is_dry(self) -> bool:
        """Whether nothing will be stored."""
        return bool(self.request.options.get("dryRun"))

    @property
    def group(self) -> str:
        """The API group of the resource."""
        return self.resource.kind.group

    @property
    def is_namespace(self) -> bool:
        """Whether the object is a Namespace."""
        return self.resource.name == "namespaces"

    def shown(self, obj: Object | None, version: str) -> Object | None:
        """An object as expressions and webhooks see it: in the version that they match, with the zero values that Go encodes."""
        if obj is None:
            return None
        kind = self.resource.kind
        known = self._shown.get(id(obj))
        found = known[1] if known is not None else complete(obj, kind.schema) if self.part is None else obj
        self._shown[id(obj)] = (obj, found)  # keeps the object alive, so that its id is not used again
        if version != kind.version and self.part is None:
            return {**found, "apiVersion": f"{kind.group}/{version}"}
        return found

    def kind_in(self, version: str) -> Object:
        """The GroupVersionKind of the object in a version of the resource."""
        kind, part = self.resource.kind, self.part
        if part is not None:
            return {"group": part.group, "version": "v1", "kind": part.kind}
        return {"group": kind.group, "version": version, "kind": kind.kind}

    def admission_request(self, version: str, uid: str = "", with_objects: bool = False) -> Object:
        """The AdmissionRequest; expressions see it without the objects, hooks with them."""
        kind = self.resource.kind
        given = {"group": kind.group, "version": version, "resource": kind.plural}
        requested = {**given, "version": kind.version}
        found: Object = {"uid": uid, "kind": self.kind_in(version), "resource": given}
        if self.subresource:
            found["subResource"] = self.subresource
        found |= {"requestKind": self.kind_in(kind.version), "requestResource": requested}
        if self.subresource:
            found["requestSubResource"] = self.subresource
        if self.name:
            found["name"] = self.name
        if self.namespace:
            found["namespace"] = self.namespace
        found |= {"operation": self.operation, "userInfo": user_of(self.request)}
        if with_objects:
            found |= {"object": self.shown(self.obj, version), "oldObject": self.shown(self.old, version)}
        return {**found, "dryRun": self.is_dry, "options": self._options()}

    def _options(self) -> Object | None:
        name = OPTIONS.get(self.operation)
        if self.operation == UPDATE and self.request.verb == "patch":
            name = "PatchOptions"
        if name is None:
            return None
        given = self.request.options
        found: Object = {"kind": name, "apiVersion": "meta.k8s.io/v1"}
        if self.is_dry:
            found["dryRun"] = ["All"]
        return found | {key: given[key] for key in OPTION_NAMES if given.get(key) is not None and given[key] != ""}


def user_of(request: Request) -> Mapping[str, Any]:
    """The request's UserInfo. For a component in this process it is made from the component's name."""
    return request.options.get("userInfo") or {"username": request.user, "groups": ["system:authenticated"] if request.user else []}

