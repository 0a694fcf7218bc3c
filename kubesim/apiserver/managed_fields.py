"""Maintains ``metadata.managedFields``, the record of which client (field manager) owns which field, and implements server-side apply.

A write decodes ``managedFields`` into a ``ManagedFields``, adjusts the ownership, and encodes it again. ``ManagedFields.claims`` maps each
manager to the paths of the fields that it owns, such as ``("f:spec", "f:replicas")``, and ``ManagedFields.times`` to the time of its last
change. Their keys (``manager`` in the code) come from ``entries.identity``, which combines the manager's name with the operation, the API
version and the subresource.

- A create or update makes its manager the owner of every field that it changes.
- An apply makes its manager the owner of every field in its body. It fails with 409 if it would change another manager's field.

Tracking compares the whole object on each write, so it is a server option (``track_fields``). Without it, an object is tracked only after
its first apply.

Upstream: apimachinery/pkg/util/managedfields/internal and apiserver/pkg/endpoints/handlers/{create,update,patch}.go.
"""

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import orjson

from kubesim._core.api.revised import equal_except
from kubesim.api import schema
from kubesim.api.errors import ApiError, bad_request
from kubesim.api.fields import entries, typed
from kubesim.api.fields.entries import APPLY, UPDATE, ManagedFields
from kubesim.api.fields.ownership import Claim, Conflicts, applied, updated
from kubesim.api.fields.paths import Path, Paths, without
from kubesim.api.go.always import complete
from kubesim.api.go.equality import unchanged_from
from kubesim.api.kinds.contract import Kind
from kubesim.api.meta import without_keys
from kubesim.api.patch.restoring import restore_message
from kubesim.api.secret_values import REDACTED, is_secret
from kubesim.apiserver import metadata as meta
from kubesim.apiserver.admission.node_restriction import PREFIX as NODE_USER_PREFIX
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.types import Object

MANAGED_FIELDS_KEY = "managedFields"
BEFORE_FIRST_APPLY = "before-first-apply"
KUBECTL = "kubectl"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
UNOWNED_METADATA = (  # the fields of ``metadata`` that no manager can own
    "name", "namespace", "creationTimestamp", "selfLink", "uid", "clusterName", "generation", "managedFields", "resourceVersion",
)  # fmt: skip
UNOWNED_SUBTREES: tuple[Path, ...] = tuple(("f:metadata", f"f:{name}") for name in UNOWNED_METADATA)
UNOWNED_PATHS: Paths = frozenset((("f:apiVersion",), ("f:kind",), ("f:metadata",)))  # only these paths, not their children
REPLICAS: Paths = frozenset((("f:spec", "f:replicas"),))
_SCALE = "io.k8s.api.autoscaling.v1.Scale"
# A stand-in resource for Scale objects, which the /scale subresource reads and writes, but which are never stored.
SCALE = Resource(Kind(group="autoscaling", version="v1", kind="Scale", plural="scales", schema=_SCALE, subresources=("status",)), prefix="")
STATUS: tuple[Path, ...] = (("f:status",),)
SPEC: tuple[Path, ...] = (("f:spec",),)
IGNORED_BY_STATUS_WRITES: Mapping[str, tuple[Path, ...]] = {  # by resource: the fields besides ``spec`` that a status write ignores
    "deployments.apps": (("f:metadata", "f:labels"),),
    "pods": (("f:metadata", "f:deletionTimestamp"), ("f:metadata", "f:ownerReferences")),
    **dict.fromkeys(
        (
            "flowschemas.flowcontrol.apiserver.k8s.io",
            "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io",
            "resourceclaims.resource.k8s.io",
            "validatingadmissionpolicies.admissionregistration.k8s.io",
            "servicecidrs.networking.k8s.io",
            "volumeattachments.storage.k8s.io",
        ),
        (("f:metadata",),),
    ),
}


def ignored_paths(resource: Resource, subresource: str) -> tuple[Path, ...]:
    """The fields that a write to this subresource cannot change, and so does not own (upstream's GetResetFields)."""
    if subresource == "status":
        return SPEC + IGNORED_BY_STATUS_WRITES.get(resource.name, ())
    return STATUS if "status" in resource.kind.subresources else ()


def version_of(resource: Resource, request: Request) -> str:
    """The API version of a write, which is recorded in its manager's entry. A custom resource can be written in several."""
    version: str = request.options.get("apiVersion") or resource.api_version
    return version


def clears_managers(managed_fields: Any) -> bool:
    """Whether a client's ``managedFields`` asks to clear all managers: it is ``[]`` or ``[{}]``."""
    return isinstance(managed_fields, list) and (not managed_fields or managed_fields == [{}])


def _decode_managers(managed_fields: Any) -> ManagedFields:
    try:
        return entries.decode(managed_fields)
    except ValueError, AttributeError, TypeError:
        return ManagedFields({}, {})  # as upstream, invalid entries are ignored


def _initial_managers(new: Object, old: Object | None, subresource: str) -> ManagedFields:
    """Return the managers that a write starts from: those that the client has sent, or else those of the stored object."""
    live = old["metadata"].get(MANAGED_FIELDS_KEY) if old is not None else None
    if subresource:
        return _decode_managers(live)
    sent = new["metadata"].get(MANAGED_FIELDS_KEY)
    if MANAGED_FIELDS_KEY in new["metadata"] and clears_managers(sent):
        return ManagedFields({}, {})
    managed = _decode_managers(sent)
    return managed if managed.claims else _decode_managers(live)


def _with_managers(obj: Object, managed: ManagedFields) -> Object:
    """A copy with ``managedFields`` set, or removed if there are no managers."""
    metadata = dict(obj["metadata"])
    metadata.pop(MANAGED_FIELDS_KEY, None)
    if managed.claims:
        metadata[MANAGED_FIELDS_KEY] = entries.encode(managed)
    return {**obj, "metadata": metadata}


def _normalized(obj: Object, resource: Resource) -> Object:
    """Return the object in the form in which it is compared: with Go's zero values filled in, and without ``managedFields``."""
    full = complete(obj, resource.kind.schema)
    if MANAGED_FIELDS_KEY in full.get("metadata", ()):
        full = {**full, "metadata": without_keys(full["metadata"], MANAGED_FIELDS_KEY)}
    return full


def _differing_parts(old: Object, new: Object) -> tuple[Object, Object]:
    """Return both objects without the top-level fields that they share, so that a status write pays nothing for the spec."""
    before, after = dict(old), dict(new)
    for name, value in new.items():
        if name in old and (value is old[name] or (name == "metadata" and equal_except(value, old[name], "resourceVersion"))):
            del before[name], after[name]
    return before, after


def _ownable(paths: Paths) -> Paths:
    return without(paths, UNOWNED_SUBTREES) - UNOWNED_PATHS


def _without_unowned(managed: ManagedFields, manager: str) -> ManagedFields:
    """Remove the fields that no manager can own from the claim of ``manager``, and drop the claim if it becomes empty."""
    claim = managed.claims.get(manager)
    if claim is None:
        return managed
    paths = _ownable(claim.paths)
    claims = without_keys(managed.claims, manager)
    if paths:
        claims[manager] = claim._replace(paths=paths)
    return ManagedFields(claims, managed.times)


class FieldTracker:
    """Maintains ``managedFields`` for one server. With ``is_on`` every object is tracked, and otherwise only those that have the field."""

    def __init__(self, now_text: Callable[[], str], is_on: bool) -> None:
        self._now_text = now_text  # returns the current time in RFC 3339
        self.is_on = is_on  # the server option ``track_fields``
        self.managers = {"system:apiserver": "kube-apiserver"}  # user -> field manager, where the two differ

    # -- writes --

    def track_create(self, resource: Resource, request: Request, obj: Object) -> Object:
        """The new object, with its creator as the manager of all its fields."""
        if request.options.get("patchType") == "apply":
            return obj  # ``apply`` has set the managers
        if not self.is_on and MANAGED_FIELDS_KEY not in obj["metadata"]:
            return obj
        if clears_managers(obj["metadata"].get(MANAGED_FIELDS_KEY)) or not self.is_on:
            return _with_managers(obj, ManagedFields({}, {}))
        try:
            managed = self._updated(resource, request, obj, old=None, managed=_initial_managers(obj, old=None, subresource=""))
        except ApiError, ValueError:
            return obj  # A list item lacks its key fields. As upstream, leave the object untracked; validation may still reject it.
        return _with_managers(obj, managed)

    def track_update(self, resource: Resource, request: Request, new: Object, old: Object) -> Object:
        """The updated object, with ``managedFields`` adjusted for what the request changes."""
        if request.options.get("patchType") == "apply" or request.subresource == "scale":
            return new  # ``apply`` or ``track_scale`` has set the managers
        if MANAGED_FIELDS_KEY not in old["metadata"] and MANAGED_FIELDS_KEY not in new["metadata"]:
            return new  # as upstream, an update does not start tracking an object
        managed = _initial_managers(new, old, request.subresource)
        if managed.claims:
            with suppress(ApiError, ValueError):  # as in ``track_create``
                managed = self._updated(resource, request, new, old, managed)
        return _with_managers(new, managed)

    def without_timestamp_changes(self, obj: Object, old: Object) -> Object:
        """Restore the old ``managedFields`` if an update changes nothing but their timestamps, so that it stays a no-op."""
        new_entries, old_entries = obj["metadata"].get(MANAGED_FIELDS_KEY), old["metadata"].get(MANAGED_FIELDS_KEY)
        if not new_entries or not old_entries or new_entries is old_entries or len(new_entries) != len(old_entries):
            return obj
        candidate = {**obj, "metadata": {**obj["metadata"], MANAGED_FIELDS_KEY: old_entries}}
        if not meta.equal_except_version(candidate, old):
            return obj
        return candidate if sorted(map(_json_without_time, new_entries)) == sorted(map(_json_without_time, old_entries)) else obj

    def _manager_name(self, request: Request) -> str:
        name = request.options.get("fieldManager") or request.options.get("defaultManager")
        if not name and request.user.startswith(NODE_USER_PREFIX):
            return "kubelet"
        return name or self.managers.get(request.user, request.user) or "unknown"

    def _updated(self, resource: Resource, request: Request, new: Object, old: Object | None, managed: ManagedFields) -> ManagedFields:
        """Return ``managed`` after the request's manager has taken ownership of the fields that differ between ``old`` and ``new``.

        ``old`` is None for a create. This prepares the arguments of ``_transfer_changed_fields``, which does the work.
        """
        manager_name = self._manager_name(request)
        manager = entries.identity(manager_name, UPDATE, version_of(resource, request), request.subresource)
        old, new = ({}, new) if old is None else _differing_parts(old, new)
        before = _normalized(old, resource)
        return self._transfer_changed_fields(resource, request, new, before, managed, manager)

    def _transfer_changed_fields(
        self, resource: Resource, request: Request, new: Object, before: Object, managed: ManagedFields, manager: str
    ) -> ManagedFields:
        """Take the changed fields from their managers, and add them to ``manager``'s entry."""
        shape, ignored = typed.shape_named(resource.kind.schema), ignored_paths(resource, request.subresource)
        changed, claims = updated(before, _normalized(new, resource), shape, managed.claims, ignored)
        paths = _ownable(changed)
        if not paths:
            return entries.cap_update_managers(ManagedFields(claims, managed.times))
        if manager in claims:
            paths |= claims[manager].paths
        claims[manager] = Claim(paths, version_of(resource, request), applied=False)
        result = ManagedFields(claims, {**managed.times, manager: self._now_text()})
        return entries.cap_update_managers(result)  # merges the oldest Update entries if there are too many

    # -- apply --

    def apply(self, resource: Resource, request: Request, old: Object | None) -> Object:
        """Return the result of applying the request's body to ``old``, which is None for a create. Raises ApiError 400, 409 or 500."""
        config: Object = request.obj if request.obj is not None else {}  # the "applied configuration"
        check_config(resource, request, config)
        try:
            typed.check(config, typed.shape_named(resource.kind.schema))
        except typed.Invalid as error:
            raise _typed_patch_error(config, error) from None

        # Find the current owners. The fields of an object that was not tracked go to the manager "before-first-apply".
        live: Object = old if old is not None else {"apiVersion": resource.api_version, "kind": resource.kind.kind, "metadata": {}}
        managed = _decode_managers(live["metadata"].get(MANAGED_FIELDS_KEY))
        before = _normalized(live, resource)
        version = version_of(resource, request)
        if not managed.claims:
            placeholder_manager = entries.identity(BEFORE_FIRST_APPLY, UPDATE, version, request.subresource)
            managed = self._transfer_changed_fields(resource, request, before, _normalized({}, resource), managed, placeholder_manager)

        # Merge the configuration into the object.
        manager_name = request.options.get("fieldManager", "")
        manager = entries.identity(manager_name, APPLY, version, request.subresource)
        if old is None:
            config = {**config, "metadata": without_keys(_metadata_of(config), "resourceVersion")}
        merged, managed = self._merge_config(resource, request, before, config, managed, manager)
        if merged is None:  # no value has changed, but the owners may have
            return _with_managers(live, managed)

        # Bring the result into its stored form.
        check_types(resource, config)
        cleaned = schema.clean(merged, resource.kind.schema)  # drops unknown fields and nulls
        new = unchanged_from(cleaned, live, resource.kind.schema)  # reuses each part of ``live`` that is semantically equal
        result = _with_managers(new, managed)
        result.setdefault("metadata", {})
        return _with_last_applied(result, config) if manager_name == KUBECTL else result

    def _merge_config(
        self, resource: Resource, request: Request, before: Object, config: Object, managed: ManagedFields, manager: str
    ) -> tuple[Object | None, ManagedFields]:
        """Merge ``config`` into ``before``. Return the object, or None if it is unchanged, and its managers. Raises 409."""
        shape = typed.shape_named(resource.kind.schema)
        version = version_of(resource, request)
        force = bool(request.options.get("force"))
        ignored = ignored_paths(resource, request.subresource)
        try:
            new, claims = applied(before, config, shape, managed.claims, manager, version, force, ignored)
        except Conflicts as found:
            conflicts = found.conflicts
            if request.options.get("fieldManager") == KUBECTL:
                conflicts = _without_last_applied_conflicts(conflicts, before, shape)
            if conflicts:
                raise entries.conflict_error(conflicts) from None
            force = True  # kubectl conflicts only with its own client-side applies
            new, claims = applied(before, config, shape, managed.claims, manager, version, force, ignored)
        result = _without_unowned(ManagedFields(claims, dict(managed.times)), manager)
        if new is not None:
            result.times[manager] = self._now_text()
        return new, result

    # -- scale --

    def track_scale(self, request: Request, old: Object, scale: Object, change: Callable[[Object], Object]) -> tuple[Object, list[Object]]:
        """Track a write to the /scale subresource of ``old``. Return ``change(scale)`` and the new ``managedFields`` of ``old``.

        ``scale`` is the Scale of ``old``, and ``change`` applies the client's update or patch to it. The ownership of ``spec.replicas`` is
        copied from the object to its Scale, updated there by the write, and copied back.
        Upstream: managedfields/scalehandler.go.
        """
        object_managers = _decode_managers(old["metadata"].get(MANAGED_FIELDS_KEY))
        scale_claims = {
            name: claim._replace(paths=REPLICAS, version=SCALE.api_version)
            for name, claim in object_managers.claims.items()
            if _owns_replicas(claim)
        }
        old_scale = _with_managers(scale, ManagedFields(scale_claims, object_managers.times))
        new_scale = change(old_scale)
        if MANAGED_FIELDS_KEY in old["metadata"] and request.options.get("patchType") != "apply":
            managed = _initial_managers(new_scale, old_scale, request.subresource)
            new_scale = _with_managers(new_scale, self._updated(SCALE, request, new_scale, old_scale, managed))
        new_scale_claims = _decode_managers(new_scale["metadata"].get(MANAGED_FIELDS_KEY)).claims
        claims = _with_replica_owners(object_managers.claims, new_scale_claims, old["apiVersion"])
        return new_scale, entries.encode(ManagedFields(claims, object_managers.times))


def _with_replica_owners(object_claims: Mapping[str, Claim], scale_claims: Mapping[str, Claim], version: str) -> dict[str, Claim]:
    """Return an object's claims after a write to its Scale. Managers that the Scale has dropped lose ``spec.replicas``; new ones get it."""
    claims = {}
    for name, claim in object_claims.items():
        paths = claim.paths if name in scale_claims else claim.paths - REPLICAS
        if paths:
            claims[name] = claim._replace(paths=paths)
    for name, claim in scale_claims.items():
        if name not in object_claims and claim.paths == REPLICAS:
            claims[name] = Claim(REPLICAS, version, claim.applied)
    return claims


def _owns_replicas(claim: Claim) -> bool:
    return claim.paths >= REPLICAS


def _json_without_time(entry: Object) -> str:
    return orjson.dumps(without_keys(entry, "time"), option=orjson.OPT_SORT_KEYS).decode()


def _without_last_applied_conflicts(conflicts: list[tuple[str, Path]], live: Object, shape: typed.Shape) -> list[tuple[str, Path]]:
    """Return ``conflicts`` without those on fields that still have their value from the last-applied-configuration annotation.

    This lets kubectl move from client-side to server-side apply without conflicting with its own earlier writes.
    """
    text = (live["metadata"].get("annotations") or {}).get(LAST_APPLIED, "")
    try:
        last = orjson.loads(text)
        typed.check(last, shape)
    except ValueError:
        return conflicts
    difference = typed.Comparison(last, live, shape)
    allowed = typed.field_set(last, shape) - difference.modified - difference.added - difference.removed
    return [(manager, path) for manager, path in conflicts if path not in allowed]


def _with_last_applied(obj: Object, config: Object) -> Object:
    """Update the last-applied-configuration annotation of client-side apply, if the object has one."""
    annotations = obj["metadata"].get("annotations") or {}
    if LAST_APPLIED not in annotations:
        return obj
    metadata = without_keys(_metadata_of(config), MANAGED_FIELDS_KEY)
    if LAST_APPLIED in (metadata.get("annotations") or {}):
        metadata["annotations"] = without_keys(metadata["annotations"], LAST_APPLIED)
    text = orjson.dumps({**config, "metadata": metadata}, option=orjson.OPT_SORT_KEYS | orjson.OPT_APPEND_NEWLINE).decode()
    return {**obj, "metadata": {**obj["metadata"], "annotations": {**annotations, LAST_APPLIED: text}}}


def check_config(resource: Resource, request: Request, config: Object) -> None:
    """Raise 400 when the body cannot be applied to this resource at all."""
    version, kind = config.get("apiVersion") or "", config.get("kind") or ""
    if (version, kind) != (resource.api_version, resource.kind.kind):
        group_version = version if "/" in version else f"/{version}"
        raise bad_request(f"invalid object type: {group_version}, Kind={kind}")
    metadata = _metadata_of(config)
    if metadata.get(MANAGED_FIELDS_KEY) is not None:
        raise bad_request("metadata.managedFields must be nil")


def check_types(resource: Resource, config: Object) -> None:
    """Raise 500, as upstream does, if an applied number, quantity or time cannot be parsed."""
    if resource.kind.is_custom:
        return
    for problem in schema.check(config, resource.kind.schema):
        if problem.kind == "type":
            why = f"unable to convert unstructured object to {_type_text(config)}: {restore_message(problem)}"
            raise ApiError(500, "", f"failed to convert new object ({_object_text(config)}) to proper version: {why}")


def _metadata_of(config: Object) -> Object:
    return config["metadata"] if isinstance(config.get("metadata"), dict) else {}


def _typed_patch_error(config: Object, error: typed.Invalid) -> ApiError:
    why = re.sub(r", got .*", f", got {REDACTED}", str(error)) if is_secret(config) else error
    return ApiError(500, "", f"failed to create typed patch object ({_object_text(config)}): {why}")


def _object_text(config: Object) -> str:
    metadata = _metadata_of(config)
    return f"{metadata.get('namespace', '')}/{metadata.get('name', '')}; {_type_text(config)}"


def _type_text(config: Object) -> str:
    version = config["apiVersion"] if "/" in config["apiVersion"] else f"/{config['apiVersion']}"
    return f"{version}, Kind={config['kind']}"
