"""Defaults and checks of a Pod status that a client wrote. Upstream: ValidatePodStatusUpdate in pkg/apis/core/validation."""

from collections.abc import Iterator

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import duplicate_errors, each_item_errors, items_with_paths, syntax_errors, user_or_group_id_errors
from kubesim.api.kinds.parts.containers import canonical_amounts, canonical_resources
from kubesim.api.kinds.parts.copy_on_write import get_in, map_field, map_field_items
from kubesim.types import Object

CONTAINER_LISTS = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
NEGATIVE_GENERATION = "must be a non-negative integer"


def default_status(status: Object) -> Object:
    """Round the resource quantities in the container statuses up to multiples of 0.001."""
    for name in CONTAINER_LISTS:
        status = map_field_items(status, name, _default_container)
    return status


def _default_container(container: Object) -> Object:
    return map_field(map_field(container, "allocatedResources", canonical_amounts), "resources", canonical_resources)


def client_status_errors(new: Object, old: Object) -> list[FieldError]:
    """Run the status checks that apply only to API clients. Simulated kubelets cannot make these errors and skip them.

    ``old`` is unused, and is there because this is the Pod kind's ``validate_client_status`` hook.
    """
    status = new.get("status") or {}
    errs = [*_condition_errors(status), *_claim_errors(status, new["spec"]), *_user_errors(status)]
    if (status.get("observedGeneration") or 0) < 0:
        errs.append(field.invalid("status.observedGeneration", status["observedGeneration"], NEGATIVE_GENERATION))
    hosts = status.get("hostIPs")
    if hosts and hosts[0].get("ip", "") != status.get("hostIP", ""):
        errs.append(field.invalid("status.hostIPs[0].ip", hosts[0].get("ip", ""), "must be equal to `hostIP`"))
    return errs


def _condition_errors(status: Object) -> Iterator[FieldError]:
    for condition, path in items_with_paths(status.get("conditions"), "status.conditions"):
        if (condition.get("observedGeneration") or 0) < 0:
            yield field.invalid(f"{path}.observedGeneration", condition["observedGeneration"], NEGATIVE_GENERATION)
        yield from syntax_errors(condition.get("type", ""), f"{path}.Type", names.check_qualified_name)


def _claim_errors(status: Object, spec: Object) -> Iterator[FieldError]:
    declared = {claim.get("name") for claim in spec.get("resourceClaims") or ()}
    seen: set[str] = set()
    for index, claim in enumerate(status.get("resourceClaimStatuses") or ()):
        name = claim.get("name", "")
        path = f"status.resourceClaimStatuses[{index}].name"
        if name not in declared:
            yield field.invalid(path, name, "must match the name of an entry in `spec.resourceClaims`")
        yield from duplicate_errors(name, path, seen)
        if claim.get("resourceClaimName") is not None:
            yield from syntax_errors(claim["resourceClaimName"], path, names.check_dns_subdomain)


def _user_errors(status: Object) -> Iterator[FieldError]:
    for name in CONTAINER_LISTS:
        for index, container in enumerate(status.get(name) or ()):
            user = get_in(container, "user", "linux") or {}
            path = f"status.{name}[{index}].user.linux"
            if not 0 <= (user.get("uid") or 0) < 2**32:
                yield field.invalid(f"{path}.uid", user["uid"], "must be between 0 and 4294967295, inclusive")
            yield from user_or_group_id_errors(user.get("gid"), f"{path}.gid")
            yield from each_item_errors(user.get("supplementalGroups"), f"{path}.supplementalGroups", user_or_group_id_errors)
