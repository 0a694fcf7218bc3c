"""A request as admission policies and webhooks see it, and the AdmissionRequest that is built from it.

Upstream: apiserver/pkg/admission/plugin/cel/condition.go (CreateAdmissionRequest), webhook/request/admissionreview.go.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from kubesim.api.go.always import complete
from kubesim.api.meta import without_keys
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.types import Object

CREATE, UPDATE, DELETE, CONNECT = "CREATE", "UPDATE", "DELETE", "CONNECT"


class BodyKind(NamedTuple):
    """The kind of a subresource's body, where that is not the object itself. ``schema`` is "" if upstream publishes none."""

    group: str
    kind: str
    schema: str = ""


BODY_KINDS = {
    "scale": BodyKind("autoscaling", "Scale", "io.k8s.api.autoscaling.v1.Scale"),
    "eviction": BodyKind("policy", "Eviction", "io.k8s.api.policy.v1.Eviction"),
    "binding": BodyKind("", "Binding", "io.k8s.api.core.v1.Binding"),
    "token": BodyKind("authentication.k8s.io", "TokenRequest", "io.k8s.api.authentication.v1.TokenRequest"),
    "exec": BodyKind("", "PodExecOptions"),
    "attach": BodyKind("", "PodAttachOptions"),
    "portforward": BodyKind("", "PodPortForwardOptions"),
}
OPTIONS = {CREATE: "CreateOptions", UPDATE: "UpdateOptions", DELETE: "DeleteOptions"}
WRITE_OPTION_NAMES = ("fieldManager", "fieldValidation")  # a patch is shown as a create or an update, which have no ``force``
DELETE_OPTION_NAMES = ("gracePeriodSeconds", "preconditions", "orphanDependents", "propagationPolicy")


class Operation:
    """One request under admission. ``obj`` is None for DELETE and ``old`` for CREATE. Mutating policies and webhooks replace ``obj``.

    Both objects are in the version of ``resource``. A ``version`` argument is an apiVersion, such as ``autoscaling/v1``. The constructor's
    ``name`` is the object's name; it defaults to the one in the request.
    """

    __slots__ = (
        "_external_forms", "annotations", "converted", "name", "namespace", "obj", "old", "operation", "request", "resource", "subresource",
        "user",
    )  # fmt: skip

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
        self.user: Mapping[str, Any] = {}  # the UserInfo, which ``DynamicAdmission`` sets
        self.annotations: dict[str, str] = {}  # the audit annotations that policies and webhooks add
        self._external_forms: dict[int, tuple[Object, Object]] = {}  # id(object) -> (the object, the same with Go's zero values filled in)
        self.converted: dict[tuple[int, str], tuple[Object, Object]] = {}  # (id(object), version) -> (the object, the same in that version)

    @property
    def request_version(self) -> str:
        """The apiVersion that the client has addressed."""
        version: str = self.request.options.get("requestVersion") or self.resource.api_version
        return version

    def needs_conversion(self, version: str) -> bool:
        """Whether the objects differ in ``version``. A body of another kind, such as a Scale, is the same in all versions."""
        return version != self.resource.api_version and self.body_kind is None

    @property
    def body_kind(self) -> BodyKind | None:
        """The kind of the request's body; None if it is the object itself."""
        return BodyKind("", f"{self.resource.kind.kind}ProxyOptions") if self.subresource == "proxy" else BODY_KINDS.get(self.subresource)

    @property
    def is_dry_run(self) -> bool:
        return bool(self.request.options.get("dryRun"))

    @property
    def group(self) -> str:
        """The API group of the resource."""
        return self.resource.kind.group

    @property
    def is_namespace(self) -> bool:
        return self.resource.name == "namespaces"

    def external_form(self, obj: Object | None, version: str) -> Object | None:
        """Return an object as CEL expressions and webhooks see it: in this ``version``, and with the empty fields that Go writes.

        Call ``VersionConverter.prepare`` for that version first.
        """
        if obj is None:
            return None
        if self.needs_conversion(version):
            _, converted = self.converted[id(obj), version]
            return self._with_resource_version(converted)
        cached = self._external_forms.get(id(obj))
        if cached is not None:
            _, filled = cached
        else:
            filled = self._with_resource_version(self._completed(obj))
        self._external_forms[id(obj)] = (obj, filled)  # keeps the object alive, so that its id is not reused
        return filled

    def _completed(self, obj: Object) -> Object:
        body_kind = self.body_kind
        if body_kind is None:
            return complete(obj, self.resource.kind.schema)
        if not body_kind.schema:
            return obj
        # Upstream takes from the URL what a client may leave out of a subresource's body.
        metadata = dict(obj.get("metadata") or {})
        if self.namespace:
            metadata.setdefault("namespace", self.namespace)
        api_version = f"{body_kind.group}/v1".removeprefix("/")
        return complete({**obj, "kind": body_kind.kind, "apiVersion": api_version, "metadata": metadata}, body_kind.schema)

    def _with_resource_version(self, obj: Object) -> Object:
        """Replace the empty ``resourceVersion`` of an object that is about to be written: upstream shows the old one, if there is one."""
        metadata = obj.get("metadata") or {}
        if metadata.get("resourceVersion") != "":
            return obj
        if self.old is None:
            return {**obj, "metadata": without_keys(metadata, "resourceVersion")}
        return {**obj, "metadata": {**metadata, "resourceVersion": self.old["metadata"]["resourceVersion"]}}

    def kind_in(self, version: str) -> Object:
        """The GroupVersionKind of the object in a version of the resource."""
        kind, body_kind = self.resource.kind, self.body_kind
        if body_kind is not None:
            return {"group": body_kind.group, "version": "v1", "kind": body_kind.kind}
        group, _, version_name = version.rpartition("/")
        return {"group": group, "version": version_name, "kind": kind.kind}

    def resource_in(self, version: str) -> Object:
        """The GroupVersionResource of a version of the resource."""
        group, _, version_name = version.rpartition("/")
        return {"group": group, "version": version_name, "resource": self.resource.kind.plural}

    def admission_request(self, version: str, uid: str = "", with_objects: bool = False) -> Object:
        """Build the AdmissionRequest. CEL expressions get it without the objects, and webhooks with them."""
        result: Object = {"uid": uid, "kind": self.kind_in(version), "resource": self.resource_in(version)}
        if self.subresource:
            result["subResource"] = self.subresource
        result |= {"requestKind": self.kind_in(self.request_version), "requestResource": self.resource_in(self.request_version)}
        if self.subresource:
            result["requestSubResource"] = self.subresource
        # Upstream shows the name in the URL, which a deletecollection lacks. A CEL expression would fail without it, so it gets the name.
        if self.name and not (with_objects and "isOfCollection" in self.request.options):
            result["name"] = self.name
        namespace = self.name if self.is_namespace else self.namespace
        if namespace:
            result["namespace"] = namespace
        result |= {"operation": self.operation, "userInfo": self.user}
        if with_objects:
            result |= {"object": self.external_form(self.obj, version), "oldObject": self.external_form(self.old, version)}
        return {**result, "dryRun": self.is_dry_run, "options": self._options()}

    def _options(self) -> Object | None:
        name = OPTIONS.get(self.operation)
        if name is None:
            return None
        options = self.request.options
        result: Object = {"kind": name, "apiVersion": "meta.k8s.io/v1"}
        if self.is_dry_run:
            result["dryRun"] = ["All"]
        names = DELETE_OPTION_NAMES if self.operation == DELETE else WRITE_OPTION_NAMES
        return result | {key: options[key] for key in names if options.get(key) is not None and options[key] != ""}
