"""Remove from dumped objects the values that may be secret and that no simulation needs."""

from typing import Any

from kubesim.types import Object

# Annotations in which tools keep a copy of the whole object, env values included.
COPIES = ("last-applied", "objectset.rio.cattle.io/applied", "kapp.k14s.io/original", "last-handled-configuration")
NAMED_VALUES: dict[Any, Object] = {"env": {}, "httpHeaders": {"value": ""}}  # with how a server stores an empty value


def redact(obj: Object, keep_values: bool = False) -> None:
    """Blank, in place, ConfigMap values, env values, probe headers and last-applied annotations; of a Secret even with ``keep_values``."""
    obj["metadata"].pop("managedFields", None)
    if obj["kind"] == "Secret":
        obj["metadata"].pop("annotations", None)
    elif keep_values:
        return
    if obj["kind"] in ("ConfigMap", "Secret"):
        obj.update({field: dict.fromkeys(obj[field], "") for field in ("data", "binaryData", "stringData") if obj.get(field)})
    _blank(obj["metadata"] if obj["kind"] == "CustomResourceDefinition" else obj)


def _blank(value: Any) -> None:
    """Pod templates can be anywhere: in a CronJob, a ControllerRevision's data, or a custom resource."""
    for key, item in value.items() if isinstance(value, dict) else enumerate(value):
        if key in NAMED_VALUES and isinstance(item, list):
            value[key] = [_without_value(entry) | NAMED_VALUES[key] if isinstance(entry, dict) else "" for entry in item]
        elif key == "annotations" and isinstance(item, dict):
            value[key] = {name: text for name, text in item.items() if not any(part in name for part in COPIES)}
        elif isinstance(item, dict | list):
            _blank(item)


def _without_value(entry: Object) -> Object:
    return {key: item for key, item in entry.items() if key != "value"}
