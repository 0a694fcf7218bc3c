"""Reduce dumped objects to what a simulation reads. Only strings listed in ``allowed.py`` are kept, so unknown fields leak nothing."""

from functools import cache
from typing import Any

from kubesim.api import schema
from kubesim.api.kinds import KINDS
from kubesim.api.kinds.contract import Kind
from kubesim.api.schema import Field
from kubesim.kernel.time import MILLISECOND
from kubesim.kubelet.commands import ending_of
from kubesim.snapshot import allowed
from kubesim.snapshot.collecting import OBJECT_META
from kubesim.types import Object

PLACEHOLDER = "redacted"  # where an object would be invalid without the text
URL_PLACEHOLDER = "https://redacted.invalid/"
POD_SPEC = "io.k8s.api.core.v1.PodSpec"
CONTAINERS = ("Container", "EphemeralContainer")
TEXT = ("s", "y")  # the schema's codes of strings and bytes


def redact(obj: Object, keep_values: bool = False) -> None:
    """Blank all strings that are not on the allowlist, in place. With ``keep_values``, redact only Secrets."""
    obj["metadata"].pop("managedFields", None)
    if keep_values and obj["kind"] != "Secret":
        return
    group = obj["apiVersion"].rpartition("/")[0]
    kind = _built_in().get((group, obj["kind"]))
    if obj["kind"] == "CustomResourceDefinition":
        kept = {**obj, "spec": _definition_spec(obj.get("spec") or {})}
    elif kind is not None:
        kept = _struct(obj, kind.schema)
    elif group in allowed.WHOLE_GROUPS:
        kept = {key: _with_allowed_annotations(value) for key, value in obj.items()}
    else:
        kept = {**_custom(obj), "apiVersion": obj["apiVersion"], "kind": obj["kind"]}
    kept["metadata"] = _struct(obj["metadata"], OBJECT_META)
    obj.clear()
    obj.update(kept)


@cache
def _built_in() -> dict[tuple[str, str], Kind]:
    return {(kind.group, kind.kind): kind for kind in KINDS}


def _struct(value: Object, name: str) -> Object:
    """Return the allowed parts of a value of a built-in type. Fields that v1.36 does not have are dropped."""
    known, type_name = schema.definition(name), name.rpartition(".")[2]
    if known is None or not isinstance(value, dict):
        return {}
    kept = {}
    for key, item in value.items():
        at = known.fields.get(key)
        if at is not None and (found := _field(item, at, type_name, key)) is not None:
            kept[key] = found
        elif at is not None and (item is None or key in known.required or (type_name, key) == ("WebhookClientConfig", "url")):
            kept[key] = _placeholder(item, key)
    if type_name in (*CONTAINERS, "ExecAction") and (value.get("command") or value.get("args")):
        kept["command"] = _command([*(value.get("command") or ()), *(value.get("args") or ())])
    return kept


def _field(value: Any, at: Field, type_name: str, key: str) -> Any:
    """Return the allowed parts of one field, or None to drop it."""
    if value is None:
        return None
    if key == "annotations":
        return _annotations(value)
    if at.code == "@" and (known := schema.definition(at.ref)) is not None and known.fields:
        return _struct(value, at.ref)
    if at.code in ("@", "o"):
        return _custom(value) if isinstance(value, dict) else None  # such as a ControllerRevision's data, or a driver's parameters
    if at.item is None:
        return value if at.code not in TEXT or _is_allowed(type_name, key) else None
    if at.item.code in TEXT and not _is_allowed(type_name, key):
        return dict.fromkeys(value, "") if at.code == "m" else None
    if at.code == "m":
        return {name: _field(each, at.item, type_name, key) for name, each in value.items()}
    return [_field(each, at.item, type_name, key) for each in value]


def _is_allowed(type_name: str, key: str) -> bool:
    return (type_name, key) in allowed.ONLY_IN or (key in allowed.FIELDS and (type_name, key) not in allowed.NOT_IN)


def _placeholder(value: Any, key: str) -> Any:
    if isinstance(value, str):
        return URL_PLACEHOLDER if key == "url" else "" if key in ("value", "message") else PLACEHOLDER
    return [PLACEHOLDER] if isinstance(value, list) else None


def _annotations(values: Any) -> Object:
    return {name: text for name, text in values.items() if name.startswith(allowed.ANNOTATION_PREFIXES)}


def _command(words: list[str]) -> list[str]:
    """Return a harmless command that exits like the original in a simulation."""
    ending = ending_of(words)
    if ending is None:
        return [PLACEHOLDER]
    return ["sh", "-c", f"sleep {ending.after_ns // MILLISECOND / 1000:.3f}; exit {ending.code}"] if len(words) > 2 else words


def _custom(value: Any) -> Any:
    """Redact a value without a schema. Only Pod templates, conditions and ``allowed.CUSTOM_FIELDS`` are kept."""
    if isinstance(value, list):
        return [kept for kept in map(_custom, value) if kept]
    if not isinstance(value, dict):
        return None
    if isinstance(value.get("containers"), list):
        return _pod_spec(value)
    kept: Object = {}
    for key, item in value.items():
        if key == "metadata" and isinstance(item, dict):
            kept[key] = _struct(item, OBJECT_META)
        elif key == "conditions" and isinstance(item, list):
            kept[key] = [{name: each[name] for name in ("type", "status") if name in each} for each in item if isinstance(each, dict)]
        elif (key in allowed.CUSTOM_FIELDS and not isinstance(item, str)) or (key, item) == ("$patch", "replace"):
            kept[key] = item
        elif found := _custom(item):
            kept[key] = found
    return kept


def _pod_spec(value: Object) -> Object:
    """Redact a PodSpec. A value that only resembles one is dropped, since its fields may mean anything."""
    return {} if any(problem.kind == "type" for problem in schema.check(value, POD_SPEC)) else _struct(value, POD_SPEC)


def _with_allowed_annotations(value: Any) -> Any:
    if not isinstance(value, dict):
        return value
    return {key: _annotations(item) if key == "annotations" and item else _with_allowed_annotations(item) for key, item in value.items()}


def _definition_spec(spec: Object) -> Object:
    """Keep a CRD's spec, which is public, except for the address of its conversion webhook."""
    webhook = (spec.get("conversion") or {}).get("webhook")
    if not webhook:
        return spec
    address = _struct(webhook.get("clientConfig") or {}, "io.k8s.api.admissionregistration.v1.WebhookClientConfig")
    return {**spec, "conversion": {**spec["conversion"], "webhook": {**webhook, "clientConfig": address}}}
