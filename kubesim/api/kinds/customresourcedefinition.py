"""CustomResourceDefinition. Upstream: apiextensions-apiserver/pkg/apis/apiextensions (v1/defaults.go, validation/validation.go), its
registry strategy and storage (which turns a first delete into a mark and a finalizer).
"""

from collections.abc import Iterator, Sequence
from typing import Any

import orjson

from kubesim.api import conditions, field, names
from kubesim.api.crd.definitions import FINALIZER
from kubesim.api.crd.field_paths import follow
from kubesim.api.crd.structure import schema_errors
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.shape import keep_all_but_status
from kubesim.api.kinds.parts.webhook_clients import client_errors
from kubesim.types import Object

APPROVED = "api-approved.kubernetes.io"
APPROVAL_TEXT = f'protected groups must have approval annotation "{APPROVED}", see https://github.com/kubernetes/enhancements/pull/1111'
COLUMN_TYPES = ("boolean", "date", "integer", "number", "string")
COLUMN_FORMATS = ("binary", "byte", "date", "date-time", "double", "float", "int32", "int64", "password")
SCALE_PATHS = {"specReplicasPath": (".spec.",), "statusReplicasPath": (".status.",), "labelSelectorPath": (".spec.", ".status.")}
NO_DOT = "must be a simple json path starting with ."
WARNING_BYTES_MAX, SELECTABLE_FIELDS_MAX = 256, 8
HOISTED = ("schema", "subresources", "additionalPrinterColumns", "selectableFields")
PENDING = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon"


def _default(definition: Object) -> Object:
    spec = definition.get("spec") or {}
    given = spec.get("names") or {}
    filled = dict(given)
    if not given.get("singular") and given.get("kind"):
        filled["singular"] = given["kind"].lower()
    if not given.get("listKind") and given.get("kind"):
        filled["listKind"] = f"{given['kind']}List"
    conversion = spec.get("conversion") or {"strategy": "None"}
    if filled == given and conversion is spec.get("conversion"):
        return definition
    return {**definition, "spec": {**spec, "names": filled, "conversion": conversion}}


def _prepare_create(definition: Object) -> Object:
    """A new CRD has no accepted names, and ``storedVersions`` holds its storage version."""
    status: Object = {"conditions": None, "acceptedNames": {"plural": "", "kind": ""}}
    stored = [version.get("name", "") for version in definition.get("spec", {}).get("versions") or () if version.get("storage")]
    return {**definition, "status": {**status, "storedVersions": stored[:1] or None}}


def _prepare_update(new: Object, old: Object) -> Object:
    """Keep the status, and add a new storage version to ``storedVersions``."""
    status = old.get("status") or {}
    stored = list(status.get("storedVersions") or ())
    current = [each.get("name", "") for each in new["spec"].get("versions") or () if each.get("storage")]
    stored += [name for name in current if name not in stored]
    return {**new, "status": {**status, "storedVersions": stored}}


def _prepare_status(new: Object, old: Object) -> Object:
    """Without stored versions, the storage version is the only one."""
    status = new.get("status") or {}
    if not status.get("storedVersions"):
        new = {**new, "status": {**status, "storedVersions": _prepare_create(old)["status"]["storedVersions"]}}
    return keep_all_but_status(new, old)


def prepare_delete(definition: Object, now: str) -> Object:
    """The first delete marks the CRD as terminating. It stays until its custom resources are deleted."""
    metadata = {**definition["metadata"], "deletionTimestamp": now, "resourceVersion": ""}
    finalizers = list(metadata.get("finalizers") or ())
    metadata["finalizers"] = finalizers if FINALIZER in finalizers else [*finalizers, FINALIZER]
    status = definition.get("status") or {}
    pending = {"type": "Terminating", "status": "True", "reason": "InstanceDeletionPending", "message": PENDING}
    found = conditions.set_condition(status.get("conditions"), pending, now)
    return {**definition, "metadata": metadata, "status": {**status, "conditions": found}}


# -- validation --


def hoisted(spec: Object) -> tuple[Object, list[Object]]:
    """The spec in upstream's internal form: settings that are identical in all versions move to the top level."""
    versions = [dict(version) for version in spec.get("versions") or ()]
    top: Object = {}
    for name in HOISTED if versions else ():
        first = versions[0].get(name)
        if all(version.get(name) == first for version in versions):
            if first is not None:
                top[name] = first
            for version in versions:
                version.pop(name, None)
    return top, versions


def _validate(definition: Object) -> Sequence[FieldError]:
    spec = definition.get("spec") or {}
    group = spec.get("group", "")
    wrong = [*metadata_errors(definition, namespaced=False), *_own_name_errors(definition)]
    wrong += _spec_errors(spec)
    wrong += _stored_errors(spec, (definition.get("status") or {}).get("storedVersions"))
    if (group in ("k8s.io", "kubernetes.io") or group.endswith((".k8s.io", ".kubernetes.io"))) and not (
        (definition["metadata"].get("annotations") or {}).get(APPROVED)
    ):
        wrong.append(field.required(f"metadata.annotations[{APPROVED}]", APPROVAL_TEXT))
    if spec.get("preserveUnknownFields"):
        if any(_has_default(version.get("schema")) for version in spec.get("versions") or ()):
            wrong.append(field.invalid("spec.preserveUnknownFields", True, "must be false in order to use defaults in the schema"))
        why = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead"
        wrong.append(field.invalid("spec.preserveUnknownFields", True, why))
    return wrong


def _own_name_errors(definition: Object) -> Sequence[FieldError]:
    """A CRD must be named ``<plural>.<group>``. On update the plural is immutable."""
    spec, name = definition.get("spec") or {}, definition["metadata"].get("name", "")
    is_new = (definition.get("status") or {}).get("conditions") is None
    if not is_new or name == f"{(spec.get('names') or {}).get('plural', '')}.{spec.get('group', '')}":
        return ()
    return [field.invalid("metadata.name", name, 'must be spec.names.plural+"."+spec.group')]


def _has_default(given: Any) -> bool:
    if isinstance(given, dict):
        return "default" in given or any(_has_default(each) for each in given.values())
    return isinstance(given, list) and any(_has_default(each) for each in given)


def _spec_errors(spec: Object) -> Iterator[FieldError]:
    group, scope, given = spec.get("group", ""), spec.get("scope", ""), spec.get("names") or {}
    if not group:
        yield field.required("spec.group")
    elif messages := names.check_dns_subdomain(group):
        yield field.invalid("spec.group", group, ",".join(messages))
    elif "." not in group:
        yield field.invalid("spec.group", group, "should be a domain with at least one dot")
    if not scope:
        yield field.required("spec.scope")
    elif scope not in ("Cluster", "Namespaced"):
        yield field.not_supported("spec.scope", scope, ("Cluster", "Namespaced"))
    top, versions = hoisted(spec)
    yield from _versions_errors(top, versions)
    for key in ("plural", "singular", "kind", "listKind"):
        if not given.get(key):
            yield field.required(f"spec.names.{key}")
    yield from _name_errors(given)
    if _schema(top) is not None:
        has_status = any((each.get("subresources") or {}).get("status") is not None for each in (top, *versions))
        yield from schema_errors(_schema(top), "spec.validation.openAPIV3Schema", has_status)
    yield from _part_errors(top, "spec", "may only be set when validations.schema is included")
    yield from _conversion_errors(spec.get("conversion") or {}, "spec.conversion")


def _schema(given: Object) -> Any:
    return (given.get("schema") or {}).get("openAPIV3Schema")


def _versions_errors(top: Object, versions: list[Object]) -> Iterator[FieldError]:
    """Validate each version and the list as a whole."""
    for index, version in enumerate(versions):
        if _schema(top) is None and _schema(version) is None:
            yield field.required(f"spec.versions[{index}].schema.openAPIV3Schema")
    for index, version in enumerate(versions):
        path, name = f"spec.versions[{index}]", version.get("name", "")
        if messages := names.check_dns_1035_label(name):
            yield field.invalid(f"{path}.name", name, ",".join(messages))
        yield from _deprecation_errors(version, f"{path}.deprecationWarning")
        if _schema(version) is not None:
            own = version.get("subresources") or top.get("subresources") or {}
            yield from schema_errors(_schema(version), f"{path}.schema.openAPIV3Schema", own.get("status") is not None)
        yield from _part_errors(version, path, "may only be set when `version.schema.openAPIV3Schema` is not included")
    if len({version.get("name", "") for version in versions}) < len(versions):
        yield _versions_error(versions, "must contain unique version names")
    if sum(bool(version.get("storage")) for version in versions) != 1:
        yield _versions_error(versions, "must have exactly one version marked as storage version")


def _deprecation_errors(version: Object, path: str) -> Iterator[FieldError]:
    text = version.get("deprecationWarning")
    if text is None:
        return
    if not version.get("deprecated"):
        yield field.invalid(path, text, "can only be set for deprecated versions")
        return
    if len(text.encode()) > WARNING_BYTES_MAX:
        yield field.invalid(path, text, f"must be <= {WARNING_BYTES_MAX} characters long")
    if not text:
        yield field.invalid(path, text, "must not be an empty string")
    for index, letter in enumerate(text):
        if not letter.isprintable():
            place = len(text[:index].encode())
            why = f"must only contain printable UTF-8 characters; non-printable character found at index {place}"
            yield field.invalid(path, text, why)
            return


def _conversion_errors(conversion: Object, path: str) -> Iterator[FieldError]:
    """Validate ``spec.conversion``. Error paths follow the internal type, which has no ``webhook`` level."""
    strategy, webhook = conversion.get("strategy", ""), conversion.get("webhook") or {}
    if not strategy:
        yield field.required(f"{path}.strategy")
    elif strategy not in ("None", "Webhook"):
        yield field.not_supported(f"{path}.strategy", strategy, ("None", "Webhook"))
    client, versions = webhook.get("clientConfig"), webhook.get("conversionReviewVersions") or []
    if strategy != "Webhook":
        for name, given in (("webhookClientConfig", client is not None), ("conversionReviewVersions", bool(versions))):
            if given:
                yield field.forbidden(f"{path}.{name}", "should not be set when strategy is not set to Webhook")
        return
    if client is None:
        yield field.required(f"{path}.webhookClientConfig", "required when strategy is set to Webhook")
    else:
        yield from client_errors(client, f"{path}.webhookClientConfig")
    yield from _review_version_errors(versions, f"{path}.conversionReviewVersions")


def _review_version_errors(versions: list[str], path: str) -> Iterator[FieldError]:
    if not versions:
        yield field.required(path)
        return
    for index, version in enumerate(versions):
        if version in versions[:index]:
            yield field.invalid(f"{path}[{index}]", version, "duplicate version")
            continue
        for message in names.check_dns_1035_label(version):
            yield field.invalid(f"{path}[{index}]", version, message)
    if not {"v1", "v1beta1"} & set(versions):
        yield field.invalid(path, versions, "must include at least one of v1, v1beta1")


def _versions_error(versions: list[Object], why: str) -> FieldError:
    """Upstream shows its internal type, with Go's names."""
    shown = [
        {
            "Name": version.get("name", ""), "Served": bool(version.get("served")), "Storage": bool(version.get("storage")),
            "Deprecated": bool(version.get("deprecated")), "DeprecationWarning": version.get("deprecationWarning"),
            "Schema": version.get("schema"), "Subresources": version.get("subresources"),
            "AdditionalPrinterColumns": version.get("additionalPrinterColumns"), "SelectableFields": version.get("selectableFields"),
        }
        for version in versions
    ]  # fmt: skip
    return FieldError("spec.versions", "FieldValueInvalid", f"Invalid value: {orjson.dumps(shown).decode()}: {why}")


def _name_errors(given: Object, path: str = "spec.names") -> Iterator[FieldError]:
    check = names.check_dns_1035_label
    for key in ("plural", "singular"):
        if given.get(key) and (messages := check(given[key])):
            yield field.invalid(f"{path}.{key}", given[key], ",".join(messages))
    for key in ("kind", "listKind"):
        if given.get(key) and (messages := check(given[key].lower())):
            yield field.invalid(f"{path}.{key}", given[key], "may have mixed case, but should otherwise match: " + ",".join(messages))
    for index, short in enumerate(given.get("shortNames") or ()):
        if messages := check(short):
            yield field.invalid(f"{path}.shortNames[{index}]", short, ",".join(messages))
    if given.get("kind") and given["kind"] == given.get("listKind"):
        yield field.invalid(f"{path}.listKind", given["listKind"], "kind and listKind may not be the same")
    for index, category in enumerate(given.get("categories") or ()):
        if messages := check(category):
            yield field.invalid(f"{path}.categories[{index}]", category, ",".join(messages))


def _part_errors(given: Object, path: str, no_schema: str) -> Iterator[FieldError]:
    """Validate subresources, printer columns and selectable fields, at the top level or in one version."""
    scale = (given.get("subresources") or {}).get("scale")
    if scale is not None:
        for name, roots in SCALE_PATHS.items():
            yield from _scale_path_errors(scale.get(name, ""), f"{path}.subresources.scale.{name}", roots)
    for index, column in enumerate(given.get("additionalPrinterColumns") or ()):
        yield from _column_errors(column, f"{path}.additionalPrinterColumns[{index}]")
    selectable = given.get("selectableFields")
    if selectable and _schema(given) is None:
        yield field.invalid(f"{path}.selectableFields", "", no_schema)
    elif selectable:
        yield from _selectable_errors(selectable, _schema(given), f"{path}.selectableFields")


def _selectable_errors(fields: list[Object], schema: Object, path: str) -> Iterator[FieldError]:
    seen: set[tuple[str, ...]] = set()
    for index, each in enumerate(fields):
        place, text = f"{path}[{index}].jsonPath", each.get("jsonPath", "")
        if not text:
            yield field.required(place)
            continue
        try:
            steps, found = follow(schema, text, brackets=False)
        except ValueError as error:
            yield field.invalid(place, text, f"is an invalid path: {error}")
            continue
        if steps[0] == "metadata":
            yield field.invalid(place, text, "must not point to fields in metadata")
        if (found or {}).get("type") not in ("string", "boolean", "integer"):
            why = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats are allowed."
            yield field.invalid(place, text, why)
        if steps in seen:
            yield field.duplicate(place, text)
        seen.add(steps)
    if len(seen) > SELECTABLE_FIELDS_MAX:
        yield field.too_many(path, len(seen), SELECTABLE_FIELDS_MAX)


def _scale_path_errors(text: str, path: str, roots: tuple[str, ...]) -> Iterator[FieldError]:
    if not text:
        if len(roots) == 1:
            yield field.required(path)
    elif not text.startswith("."):
        yield field.invalid(path, text, NO_DOT)
    elif not text.startswith(roots):
        where = roots[0][:-1] if len(roots) == 1 else "either .spec or .status"
        yield field.invalid(path, text, f"should be a json path under {where}")


def _column_errors(column: Object, path: str) -> Iterator[FieldError]:
    if not column.get("name"):
        yield field.required(f"{path}.name")
    type_, form = column.get("type", ""), column.get("format", "")
    if not type_:
        yield field.required(f"{path}.type", f"must be one of {','.join(COLUMN_TYPES)}")
    elif type_ not in COLUMN_TYPES:
        yield field.invalid(f"{path}.type", type_, f"must be one of {','.join(COLUMN_TYPES)}")
    if form and form not in COLUMN_FORMATS:
        yield field.invalid(f"{path}.format", form, f"must be one of {','.join(COLUMN_FORMATS)}")
    text = column.get("jsonPath", "")
    if not text:
        yield field.required(f"{path}.JSONPath")
    elif not text.startswith("."):
        yield field.invalid(f"{path}.JSONPath", text, NO_DOT)


def _stored_errors(spec: Object, stored: list[str] | None) -> Iterator[FieldError]:
    if not stored:
        yield field.invalid("status.storedVersions", stored, "must have at least one stored version")
        return
    known = [version.get("name") for version in spec.get("versions") or ()]
    for index, name in enumerate(stored):
        if name not in known:
            why = f"and must remain in spec.versions until a storage migration ensures no data remains persisted in {name}"
            why = f"{name} was previously a storage version, {why} and removes {name} from status.storedVersions"
            yield field.invalid(f"status.storedVersions[{index}]", name, f"missing from spec.versions; {why}")
    for version in reversed(spec.get("versions") or ()):
        if version.get("storage"):
            if version.get("name") not in stored:
                yield field.invalid("status.storedVersions", stored, f"must have the storage version {version.get('name')}")
            return


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    accepted = new["status"].get("acceptedNames") or {}
    return [*metadata_update_errors(new, old), *_name_errors(accepted, "status.acceptedNames")]


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    after, before = new.get("spec") or {}, old.get("spec") or {}
    wrong = list(metadata_update_errors(new, old))
    if conditions.is_true(old, "Established"):
        wrong += immutable_errors(after.get("scope"), before.get("scope"), "spec.scope")
        wrong += immutable_errors(after.get("names", {}).get("kind"), before.get("names", {}).get("kind"), "spec.names.kind")
    wrong += immutable_errors(after.get("group"), before.get("group"), "spec.group")
    wrong += immutable_errors(after.get("names", {}).get("plural"), before.get("names", {}).get("plural"), "spec.names.plural")
    return wrong


KIND = Kind(
    group="apiextensions.k8s.io",
    version="v1",
    kind="CustomResourceDefinition",
    plural="customresourcedefinitions",
    namespaced=False,
    short_names=("crd", "crds"),
    categories=("api-extensions",),
    schema="io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinition",
    subresources=("status",),
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=_prepare_update,
    prepare_status=_prepare_status,
    prepare_delete=prepare_delete,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=NAME_AND_AGE,
)
