"""The Secret kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

On input, ``stringData`` is merged into ``data``.

Upstream: ValidateSecret.
"""

import base64
import re
from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.go import json_text
from kubesim.api.kinds.contract import CHANGES_FIRST, Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell, length_cell
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import text_at, with_defaults
from kubesim.api.kinds.parts.metadata import (
    immutable_data_errors,
    immutable_fields_errors,
    metadata_errors,
    metadata_update_errors,
)
from kubesim.api.meta import without_keys
from kubesim.api.secret_values import REDACTED
from kubesim.types import Object

SIZE_MAX = 1024 * 1024
_REQUIRED_KEYS_BY_TYPE = {
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/ssh-auth": ("ssh-privatekey",),
    "kubernetes.io/tls": ("tls.crt", "tls.key"),
}
_DOCKER_CONFIG_TYPES = ("kubernetes.io/dockercfg", "kubernetes.io/dockerconfigjson")


def _default(secret: Object) -> Object:
    defaulted = with_defaults(secret, {"type": "Opaque"})
    if "stringData" not in defaulted:
        return defaulted
    encoded = {key: base64.b64encode(text.encode()).decode() for key, text in (defaulted["stringData"] or {}).items()}
    without_string_data = without_keys(defaulted, "stringData")
    return {**without_string_data, "data": {**(defaulted.get("data") or {}), **encoded}} if encoded else without_string_data


def _key_errors(key: str) -> list[FieldError]:
    """Validate a key. YAML reads ``{password:value}`` and ``{password=value}`` as one key, so no error shows the part after the sign."""
    messages = names.check_config_key(key)
    if not messages:
        return []
    shown = re.sub(r"(?<=[:=]).+", REDACTED, key, flags=re.DOTALL)
    return [field.invalid(f"data[{shown}]", shown, message) for message in messages]


def _validate(secret: Object) -> Sequence[FieldError]:
    data = secret.get("data") or {}
    errs = metadata_errors(secret)
    for key in data:
        errs += _key_errors(key)
    if sum(len(value or "") * 3 // 4 for value in data.values()) > SIZE_MAX:  # the size after base64 decoding
        errs.append(field.too_long("data", SIZE_MAX))
    type_ = secret.get("type", "")
    if type_ == "kubernetes.io/service-account-token":
        account = (secret["metadata"].get("annotations") or {}).get("kubernetes.io/service-account.name")
        if not account:
            errs.append(field.required("metadata.annotations[kubernetes.io/service-account.name]"))
    if type_ == "kubernetes.io/basic-auth" and "username" not in data and "password" not in data:
        errs += [field.required("data[username]"), field.required("data[password]")]
    if type_ == "kubernetes.io/ssh-auth":  # an empty private key counts as missing
        data = {key: value for key, value in data.items() if value}
    errs += [field.required(f"data[{key}]") for key in _REQUIRED_KEYS_BY_TYPE.get(type_, ()) if key not in data]
    if type_ in _DOCKER_CONFIG_TYPES:
        errs += _docker_config_errors(data, _REQUIRED_KEYS_BY_TYPE[type_][0])
    return errs


def _docker_config_errors(data: Object, key: str) -> list[FieldError]:
    """Validate that Docker registry credentials are a JSON object. The errors do not reveal the content."""
    if key not in data:
        return []
    try:
        value = json_text.loads(base64.b64decode(data[key] or ""))
    except json_text.JsonError as error:
        return [field.invalid(f"data[{key}]", REDACTED, str(error))]
    if value is None or isinstance(value, dict):
        return []
    json_type = field.json_kind(value)
    detail = f"json: cannot unmarshal {json_type} into Go value of type map[string]interface {{}}"
    return [field.invalid(f"data[{key}]", REDACTED, detail)]


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    errs += immutable_fields_errors(new, old, "type")
    return errs + immutable_data_errors(new, old, "data")


STRATEGY = Strategy(
    update_error_order=CHANGES_FIRST,
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("Type", field_cell("type")),
        Column("Data", length_cell("data")),
        AGE,
    ),
    selectable_fields={"type": text_at("type")},
    has_generation=False,
)
