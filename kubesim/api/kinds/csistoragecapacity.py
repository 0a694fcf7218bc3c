"""The CSIStorageCapacity kind: its validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

Upstream: pkg/apis/storage/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.types import Object


def _validate(capacity: Object) -> Sequence[FieldError]:
    errs = metadata_errors(capacity)
    errs += label_selector_errors(capacity.get("nodeTopology"), "nodeTopology")
    errs += syntax_errors(capacity.get("storageClassName", ""), "storageClassName", names.check_dns_subdomain)
    if quantity.compare(capacity.get("capacity", "0"), "0") < 0:
        errs.append(field.invalid("capacity", capacity["capacity"], names.NOT_NEGATIVE))
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    for name in ("nodeTopology", "storageClassName"):
        errs += immutable_errors(new.get(name), old.get(name), name)
    return errs


KIND = Kind(
    group="storage.k8s.io",
    kind="CSIStorageCapacity",
    plural="csistoragecapacities",
    schema="io.k8s.api.storage.v1.CSIStorageCapacity",
    validate=_validate,
    validate_update=_validate_update,
    columns=NAME_AND_AGE,
    has_generation=False,
    allow_unconditional_update=False,
)
