"""The ConfigMap kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

A ConfigMap holds at most 1 MiB of strings and bytes, and can be made immutable.

Upstream: ValidateConfigMap.
"""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import CHANGES_FIRST, Column, Strategy
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.metadata import immutable_data_errors, metadata_errors, metadata_update_errors
from kubesim.types import Object

SIZE_MAX = 1024 * 1024


def _validate(config: Object) -> Sequence[FieldError]:
    data, binary = config.get("data") or {}, config.get("binaryData") or {}
    errs = metadata_errors(config)
    size = 0
    for key, value in data.items():
        errs += syntax_errors(key, f"data[{key}]", names.check_config_key)
        if key in binary:
            errs.append(field.invalid(f"data[{key}]", key, "duplicate of key present in binaryData"))
        size += len(value.encode())
    for key, value in binary.items():
        errs += syntax_errors(key, f"binaryData[{key}]", names.check_config_key)
        size += len(value) * 3 // 4  # the size after base64 decoding
    if size > SIZE_MAX:
        errs.append(field.too_long("[]", SIZE_MAX))  # "[]" is how upstream prints the empty field path, which means the whole object
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    return metadata_update_errors(new, old) + immutable_data_errors(new, old, "data", "binaryData")


STRATEGY = Strategy(
    update_error_order=CHANGES_FIRST,
    validate=_validate,
    validate_update=_validate_update,
    columns=(
        NAME,
        Column("Data", lambda config, now_ns: len(config.get("data") or {}) + len(config.get("binaryData") or {})),
        AGE,
    ),
    has_generation=False,
)
