"""The MutatingAdmissionPolicyBinding kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from
here.

Upstream: pkg/apis/admissionregistration/validation/validation.go and its defaults.
"""

from collections.abc import Sequence

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import WITHOUT_CHANGES, Strategy
from kubesim.api.kinds.parts.admission_policies import BINDING_COLUMNS, binding_errors, default_binding, operation_errors
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.types import Object


def _validate(binding: Object) -> Sequence[FieldError]:
    """Validate a binding, and that its resource rules match only operations that a mutating policy supports."""
    return binding_errors(binding) + operation_errors(get_in(binding, "spec", "matchResources"), "spec.matchResources")


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGES,
    default=default_binding,
    validate=_validate,
    columns=BINDING_COLUMNS,
    allow_unconditional_update=False,
)
