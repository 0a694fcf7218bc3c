"""Validation of LabelSelector objects. Upstream: apimachinery/pkg/apis/meta/v1/validation."""

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import each_item_errors, syntax_errors
from kubesim.types import Object


def label_selector_errors(selector: Object | None, path: str, allow_invalid_values: bool = False) -> list[FieldError]:
    """Validate a LabelSelector object (apimachinery's ValidateLabelSelector)."""
    if selector is None:
        return []
    errs = names.label_errors(selector.get("matchLabels"), f"{path}.matchLabels")
    return errs + each_item_errors(selector.get("matchExpressions"), f"{path}.matchExpressions", expression_errors, allow_invalid_values)


def expression_errors(expression: Object, path: str, allow_invalid_values: bool) -> list[FieldError]:
    """Validate one entry of ``matchExpressions``."""
    errs: list[FieldError] = []
    operator, values = expression.get("operator", ""), expression.get("values") or []
    if operator in ("In", "NotIn"):
        if not values:
            errs.append(field.required(f"{path}.values", "must be specified when `operator` is 'In' or 'NotIn'"))
    elif operator in ("Exists", "DoesNotExist"):
        if values:
            errs.append(field.forbidden(f"{path}.values", "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"))
    else:
        errs.append(field.invalid(f"{path}.operator", operator, "not a valid selector operator"))
    key = expression.get("key", "")
    errs += syntax_errors(key, f"{path}.key", names.check_qualified_name)
    if not allow_invalid_values:
        errs += each_item_errors(values, f"{path}.values", syntax_errors, names.check_label_value)
    return errs
