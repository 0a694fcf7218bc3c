"""The CSIStorageCapacity kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/apis/storage/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import metadata_errors, update_with_immutable
from kubesim.types import Object


def _validate(capacity: Object) -> Sequence[FieldError]:
    errs = metadata_errors(capacity)
    errs += label_selector_errors(capacity.get("nodeTopology"), "nodeTopology")
    errs += syntax_errors(capacity.get("storageClassName", ""), "storageClassName", names.check_dns_subdomain)
    if quantity.compare(capacity.get("capacity", "0"), "0") < 0:
        errs.append(field.invalid("capacity", capacity["capacity"], names.NOT_NEGATIVE))
    return errs


STRATEGY = Strategy(
    validate=_validate,
    validate_update=update_with_immutable("nodeTopology", "storageClassName"),
    columns=NAME_AND_AGE,
    has_generation=False,
    allow_unconditional_update=False,
)
