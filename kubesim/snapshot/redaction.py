"""Redact the objects that ``kubesim snapshot`` dumps from a real cluster, leaving only what a simulation needs.

Only the string fields listed in ``allowed.py`` are kept, so an unknown field cannot leak data.

An object of a built-in kind is walked along its schema: numbers and booleans stay, and other strings are dropped, or replaced by a
placeholder if the field is required. A value without a schema, such as a custom resource, is *untyped*, and keeps only a few known parts. A
container's command is replaced by one that takes as long and exits with the same code.
"""

import re
from typing import Any

from kubesim.api import schema
from kubesim.api.schema import Field
from kubesim.controllers.volume.topology import segments_by_parameter
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.commands import predict_exit
from kubesim.snapshot import allowed
from kubesim.snapshot.collecting import OBJECT_META
from kubesim.snapshot.versions import known_kind
from kubesim.types import Object
from kubesim.workload.helm_releases import RELEASE_ANNOTATION, annotated_release

PLACEHOLDER = "redacted"  # replaces a string without which the object would be invalid
URL_PLACEHOLDER = "https://redacted.invalid/"
POD_SPEC = "io.k8s.api.core.v1.PodSpec"
COMMAND_TYPES = ("Container", "EphemeralContainer", "ExecAction")
# Values of ``Field.code``, which says what type a field has.
NAMED_TYPE = "@"
UNTYPED_OBJECT = "o"
MAP = "m"
TEXT_CODES = ("s", "y")  # a string, and bytes


def redact(obj: Object, keep_values: bool = False) -> None:
    """Blank all strings that are not on the allowlist, in place. With ``keep_values``, redact only Secrets."""
    obj["metadata"].pop("managedFields", None)
    if keep_values and obj["kind"] != "Secret":
        return
    group = obj["apiVersion"].rpartition("/")[0]
    kind = known_kind(obj["apiVersion"], obj["kind"])
    if obj["kind"] == "CustomResourceDefinition":
        kept = {**obj, "spec": _redact_crd_spec(obj.get("spec") or {})}
    elif kind is not None:
        kept = _redact_struct(obj, kind.schema)
    elif group in allowed.UNREDACTED_GROUPS:  # custom resources that are kept whole, except for their metadata and annotations
        kept = {key: _with_allowed_annotations(value) for key, value in obj.items()}
    else:
        kept = {**_redact_untyped(obj), "apiVersion": obj["apiVersion"], "kind": obj["kind"]}
    kept["metadata"] = _redact_struct(obj["metadata"], OBJECT_META)
    if (group, obj["kind"]) == ("storage.k8s.io", "StorageClass") and obj.get("parameters"):
        # A few fixed words say that its volumes span zones.
        kept["parameters"] |= {name: value for name, value in obj["parameters"].items() if segments_by_parameter(value) != 1}
    if (group, obj["kind"]) == ("kubesim.dev", "Behavior") and "listens" in kept.get("spec", {}):
        kept["spec"]["listens"] = _bare_ports(kept["spec"]["listens"])
    if release := annotated_release(obj):
        kept["metadata"].setdefault("annotations", {})[RELEASE_ANNOTATION] = release
    obj.clear()
    obj.update(kept)


def _redact_struct(value: Object, name: str) -> Object:
    """Return the allowed parts of a value of a built-in type. Of an unknown field only the name is kept, for the reader to warn of."""
    definition = schema.definition(name)
    type_name = name.rpartition(".")[2]  # such as "Container"
    if definition is None or not isinstance(value, dict):
        return {}
    kept: Object = {}
    for key, item in value.items():
        field = definition.fields.get(key)
        if field is None:
            kept[key] = None
            continue
        redacted = _redact_field(item, field, type_name, key)
        if redacted is not None:
            kept[key] = redacted
        elif item is None or key in definition.required or (type_name, key) == ("WebhookClientConfig", "url"):
            # Keep an explicit null, and replace a value without which the object would be invalid.
            kept[key] = _placeholder(item, key)
    if type_name in COMMAND_TYPES:
        words = [*(value.get("command") or ()), *(value.get("args") or ())]
        if words:
            kept["command"] = _redact_command(words, value)
    return kept


def _redact_field(value: Any, field: Field, type_name: str, key: str) -> Any:
    """Return the allowed parts of the field ``key`` of a type, or None to drop it. The items of a list or map are judged as that field."""
    if value is None:
        return None
    if key == "annotations":
        return _allowed_annotations(value)
    definition = schema.definition(field.ref) if field.code == NAMED_TYPE else None
    if definition and definition.fields:
        return _redact_struct(value, field.ref)
    if field.code in (NAMED_TYPE, UNTYPED_OBJECT):
        return _redact_untyped(value) if isinstance(value, dict) else None  # such as a ControllerRevision's data, or a driver's parameters
    if field.item is None:  # a scalar; lists and maps have an item type
        return value if field.code not in TEXT_CODES or _is_allowed(type_name, key) else None
    if field.item.code in TEXT_CODES and not _is_allowed(type_name, key):
        return dict.fromkeys(value, "") if field.code == MAP else None  # a map keeps its keys, to which Pods may refer
    if field.code == MAP:
        return {name: _redact_field(each, field.item, type_name, key) for name, each in value.items()}
    return [_redact_field(each, field.item, type_name, key) for each in value]


def _is_allowed(type_name: str, key: str) -> bool:
    """Whether a string field is on the allowlist: either for this type alone, or for all types with no exception for this one."""
    return (type_name, key) in allowed.KEPT_TYPE_FIELDS or (key in allowed.FIELDS and (type_name, key) not in allowed.REDACTED_TYPE_FIELDS)


def _placeholder(value: Any, key: str) -> Any:
    """Return a valid value without information, for a required field."""
    if isinstance(value, str):
        if key == "url":
            return URL_PLACEHOLDER
        return "" if key in ("value", "message") else PLACEHOLDER
    return [PLACEHOLDER] if isinstance(value, list) else None


def _allowed_annotations(values: Any) -> Object:
    kept = {name: text for name, text in values.items() if name.startswith(allowed.ANNOTATION_PREFIXES)}
    return kept | {name: _bare_ports(text) for name, text in kept.items() if f"{name}.".startswith("kubesim.dev/listens.")}


def _bare_ports(listens: Any) -> str:
    """Drop the paths from the setting ``listens``. The probes lose theirs, and would no longer match."""
    return re.sub(r"/[^\s,]*", "", str(listens))


def _redact_command(words: list[str], container: Object) -> list[str]:
    """Return a harmless command that exits like the original in a simulation."""
    ending = predict_exit(words, container)  # when and with which code the command exits; None if the shell cannot tell
    if ending is None:
        return [PLACEHOLDER]
    if len(words) == 1 or (len(words) == 2 and words[0].endswith("sleep")):  # "true", "false" or "sleep N", which hold no secret
        return words
    return ["sh", "-c", f"sleep {ending.after_ns // MILLISECOND / 1000:.3f}; exit {ending.code}"]


def _redact_untyped(value: Any) -> Any:
    """Redact a value without a schema. Only Pod templates, conditions and ``allowed.CUSTOM_FIELDS`` are kept."""
    if isinstance(value, list):
        return [kept for kept in map(_redact_untyped, value) if kept]
    if not isinstance(value, dict):
        return None
    if isinstance(value.get("containers"), list):
        return _redact_pod_spec(value)
    kept: Object = {}
    for key, item in value.items():
        if key == "metadata" and isinstance(item, dict):
            kept[key] = _redact_struct(item, OBJECT_META)
        elif key == "conditions" and isinstance(item, list):
            conditions = [each for each in item if isinstance(each, dict)]
            kept[key] = [{name: each[name] for name in ("type", "status") if name in each} for each in conditions]
        elif (key in allowed.CUSTOM_FIELDS and not isinstance(item, str)) or (key, item) == ("$patch", "replace"):
            kept[key] = item  # the directive "$patch" is part of a ControllerRevision's template
        elif found := _redact_untyped(item):
            kept[key] = found
    return kept


def _redact_pod_spec(value: Object) -> Object:
    """Redact a PodSpec. A value that only resembles one is dropped, since its fields may mean anything."""
    has_wrong_types = any(problem.kind == "type" for problem in schema.check(value, POD_SPEC))
    return {} if has_wrong_types else _redact_struct(value, POD_SPEC)


def _with_allowed_annotations(value: Any) -> Any:
    """Return a value with only the allowed annotations, at any depth of nested mappings."""
    if not isinstance(value, dict):
        return value
    return {
        key: _allowed_annotations(item) if key == "annotations" and item else _with_allowed_annotations(item) for key, item in value.items()
    }


def _redact_crd_spec(spec: Object) -> Object:
    """Keep a CRD's spec, which is public, except for the address of its conversion webhook."""
    webhook = (spec.get("conversion") or {}).get("webhook")
    if not webhook:
        return spec
    address = _redact_struct(webhook.get("clientConfig") or {}, "io.k8s.api.admissionregistration.v1.WebhookClientConfig")
    return {**spec, "conversion": {**spec["conversion"], "webhook": {**webhook, "clientConfig": address}}}
