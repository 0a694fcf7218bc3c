"""The StorageVersionMigration kind. It is only stored: no controller migrates. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/storagemigration/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.checks import optional_field_errors, required_field_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.condition_list import status_conditions_errors
from kubesim.api.kinds.parts.copy_on_write import (
    get_in,
    keep_all_but_status_and_reset_metadata,
    keep_status,
    without_status,
)
from kubesim.api.kinds.parts.metadata import immutable_spec_errors, metadata_errors
from kubesim.types import Object


def _validate(migration: Object) -> Sequence[FieldError]:
    errs = metadata_errors(migration, namespaced=False)
    target = get_in(migration, "spec", "resource") or {}
    errs += required_field_errors(target, "spec.resource", "resource", names.check_dns_1035_label)
    return errs + optional_field_errors(target, "spec.resource", "group", names.check_dns_subdomain)


STRATEGY = Strategy(
    prepare_create=without_status,
    prepare_update=keep_status,
    prepare_status=keep_all_but_status_and_reset_metadata,
    validate=_validate,
    validate_update=immutable_spec_errors,
    validate_status=status_conditions_errors,
    columns=NAME_AND_AGE,
    has_generation=False,
    allow_unconditional_update=False,
)
