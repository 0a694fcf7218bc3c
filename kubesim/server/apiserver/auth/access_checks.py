"""Validation of SubjectAccessReviews and their variants.

Upstream: pkg/apis/authorization/validation/validation.go.
"""

from kubesim.api import field, names
from kubesim.api.errors import FieldError, invalid
from kubesim.api.go_order import in_go_order
from kubesim.api.schema import Field
from kubesim.types import Object

GROUP = "authorization.k8s.io"
METADATA = Field("@", ref="io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
UNHEARD = ("managedFields", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink")
NEEDS_VALUES, TAKES_NONE = ("In", "NotIn"), ("Exists", "DoesNotExist")


def check_review(body: Object, has_user: bool, namespace: str = "") -> None:
    """Raise 422 if a review has missing or conflicting attributes, or no subject. ``namespace`` is that of a local review."""
    spec = body.get("spec") or {}
    resource, path = spec.get("resourceAttributes"), spec.get("nonResourceAttributes")
    errors: list[FieldError] = []
    if resource is not None and path is not None:
        why = "cannot be specified in combination with resourceAttributes"
        errors.append(field.invalid("spec.nonResourceAttributes", _shown(path), why))
    if resource is None and path is None:
        why = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
        errors.append(field.invalid("spec.resourceAttributes", None, why))
    if has_user and not spec.get("user") and not spec.get("groups"):
        errors.append(field.invalid("spec.user", "", "at least one of user or group must be specified"))
    for name in ("fieldSelector", "labelSelector"):
        if resource and resource.get(name) is not None:
            errors += _selector_errors(resource[name], f"spec.resourceAttributes.{name}", name == "labelSelector")
    errors += _metadata_errors(body.get("metadata") or {}, namespace)
    if namespace and resource is not None and resource.get("namespace", "") != namespace:
        place = "spec.resourceAttributes.namespace"
        errors.append(field.invalid(place, resource.get("namespace", ""), "must match metadata.namespace"))
    if namespace and path is not None:
        errors.append(field.invalid("spec.nonResourceAttributes", _shown(path), "disallowed on this kind of request"))
    if errors:
        raise invalid("", "", errors, GROUP)


def _shown(path: Object) -> Object:
    return {key.capitalize(): path.get(key, "") for key in ("path", "verb")}


def _metadata_errors(metadata: Object, namespace: str) -> list[FieldError]:
    given = {key: value for key, value in metadata.items() if key not in UNHEARD and value}
    if not given:
        return []
    shown = in_go_order(given | ({"namespace": namespace} if namespace else {}), METADATA)
    return [field.invalid("metadata", shown, "must be empty except for namespace" if namespace else "must be empty")]


def _selector_errors(selector: Object, path: str, of_labels: bool) -> list[FieldError]:
    raw, requirements = selector.get("rawSelector", ""), selector.get("requirements") or []
    wrong: list[FieldError] = []
    if raw and requirements:
        wrong.append(field.invalid(f"{path}.rawSelector", raw, "may not specified at the same time as requirements"))
    if not raw and not requirements:
        why = f"when {path} is specified, requirements or rawSelector is required"
        wrong.append(field.required(f"{path}.requirements", why))
    for index, requirement in enumerate(requirements):
        wrong += _requirement_errors(requirement, f"{path}.requirements[{index}]", of_labels)
    return wrong


def _requirement_errors(requirement: Object, path: str, of_labels: bool) -> list[FieldError]:
    """Validate a selector requirement. Unknown operators are allowed, because a newer client may send them."""
    key, operator, values = requirement.get("key", ""), requirement.get("operator", ""), requirement.get("values") or []
    wrong: list[FieldError] = []
    if operator in NEEDS_VALUES and not values:
        wrong.append(field.required(f"{path}.values", "must be specified when `operator` is 'In' or 'NotIn'"))
    if operator in TAKES_NONE and values:
        wrong.append(field.forbidden(f"{path}.values", "may not be specified when `operator` is 'Exists' or 'DoesNotExist'"))
    if not of_labels:
        return [*([] if key else [field.required(f"{path}.key", "must be specified")]), *wrong]
    wrong += [field.invalid(f"{path}.key", key, message) for message in names.check_qualified_name(key)]
    for index, value in enumerate(values):
        wrong += [field.invalid(f"{path}.values[{index}]", value, message) for message in names.check_label_value(value)]
    return wrong
