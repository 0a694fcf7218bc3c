"""The RuntimeClass kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/node/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell
from kubesim.api.kinds.parts.checks import duplicate_key_errors, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import get_in, without_key
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.placement_validation import toleration_errors
from kubesim.api.kinds.parts.resource_validation import requirements_errors
from kubesim.types import Object


def _validate(runtime_class: Object) -> Sequence[FieldError]:
    errs = metadata_errors(runtime_class, namespaced=False, allows_bare_finalizers=True)
    errs += syntax_errors(runtime_class.get("handler", ""), "handler", names.check_dns_label)
    errs += requirements_errors({"limits": get_in(runtime_class, "overhead", "podFixed")}, "overhead")
    if scheduling := runtime_class.get("scheduling"):
        errs += names.label_errors(scheduling.get("nodeSelector"), "scheduling.nodeSelector")
        tolerations = scheduling.get("tolerations") or ()
        errs += toleration_errors(tolerations, "scheduling.tolerations")
        keys = [without_key(each, "tolerationSeconds") for each in tolerations]
        errs += duplicate_key_errors(keys, "scheduling.tolerations")
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    return [*metadata_update_errors(new, old), *immutable_errors(new.get("handler", ""), old.get("handler", ""), "handler")]


STRATEGY = Strategy(
    validate=_validate,
    validate_update=_validate_update,
    columns=(NAME, Column("Handler", field_cell("handler")), AGE),
    has_generation=False,
    allow_create_on_update=True,
    allow_unconditional_update=False,
)
