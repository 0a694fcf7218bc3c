"""The Node kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/core/node/strategy.go, ValidateNode in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Sequence

from kubesim.api import conditions, field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column, Strategy
from kubesim.api.kinds.parts.cells import field_cell, text_cell
from kubesim.api.kinds.parts.checks import duplicate_key_errors, each_item_errors, enum_errors, items_with_paths, syntax_errors
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.containers import canonical_amounts
from kubesim.api.kinds.parts.copy_on_write import get_in, keep_all_but_status, keep_status, map_field, with_defaults, without_key
from kubesim.api.kinds.parts.metadata import metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.resource_validation import amount_errors
from kubesim.api.kinds.parts.table import NONE, UNKNOWN
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

POLICY_OWNERS_MAX = 20
EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_NODE_INFO_FIELDS = (
    "machineID",
    "systemUUID",
    "bootID",
    "kernelVersion",
    "osImage",
    "containerRuntimeVersion",
    "kubeletVersion",
    "kubeProxyVersion",
    "operatingSystem",
    "architecture",
)
_STATUS_DEFAULTS = {"daemonEndpoints": {"kubeletEndpoint": {"Port": 0}}, "nodeInfo": dict.fromkeys(_NODE_INFO_FIELDS, "")}
_EMPTY_SPEC_AND_STATUS: Object = {"spec": {}, "status": {}}
_ROLE_LABEL_PREFIX = "node-role.kubernetes.io/"


def _default(node: Object) -> Object:
    defaulted = with_defaults(node, _EMPTY_SPEC_AND_STATUS)
    spec, status = _default_spec(defaulted["spec"]), _default_status(defaulted["status"])
    return defaulted if spec is defaulted["spec"] and status is defaulted["status"] else {**defaulted, "spec": spec, "status": status}


def _default_spec(spec: Object) -> Object:
    """Default ``podCIDR`` and ``podCIDRs`` from each other. ``podCIDR`` is the first entry of ``podCIDRs``."""
    if spec.get("podCIDR") and spec.get("podCIDRs", ())[:1] != [spec["podCIDR"]]:  # if they differ, podCIDR wins
        return {**spec, "podCIDRs": [spec["podCIDR"]]}
    if spec.get("podCIDRs") and not spec.get("podCIDR"):
        return {**spec, "podCIDR": spec["podCIDRs"][0]}
    return spec


def _default_status(status: Object) -> Object:
    defaulted = with_defaults(status, _STATUS_DEFAULTS)
    defaulted = map_field(map_field(defaulted, "capacity", _cached_canonical_amounts), "allocatable", _cached_canonical_amounts)
    if defaulted.get("capacity") and defaulted.get("allocatable") is None:
        defaulted = {**defaulted, "allocatable": defaulted["capacity"]}
    return defaulted


def _prepare_status(new: Object, old: Object) -> Object:
    """Prepare a status update: default ``allocatable`` to the capacity, and drop ``config``, which belongs to a removed feature."""
    status = new.get("status")
    return keep_all_but_status({**new, "status": without_key(_default_status(status), "config")} if status else new, old)


def _validate(node: Object) -> Sequence[FieldError]:
    errs = metadata_errors(node, namespaced=False)
    spec = node.get("spec") or {}
    if taints := spec.get("taints"):
        errs += _cached_taint_errors(taints)
    if policy := spec.get("podPreemptionPolicy"):
        errs += _preemption_policy_errors(policy.get("disableResizePreemption") or ())
    return errs + _cidr_errors(spec.get("podCIDRs") or ()) + _status_errors(node)


def _preemption_policy_errors(owners: Sequence[str]) -> list[FieldError]:
    path = "spec.podPreemptionPolicy.disableResizePreemption"
    if len(owners) > POLICY_OWNERS_MAX:
        return [field.too_many(path, len(owners), POLICY_OWNERS_MAX)]
    return duplicate_key_errors(owners, path) + each_item_errors(owners, path, syntax_errors, names.check_qualified_name)


def _cidr_errors(cidrs: Sequence[str]) -> list[FieldError]:
    errs = each_item_errors(cidrs, "spec.podCIDRs", syntax_errors, names.check_cidr)
    if not errs and len({":" in cidr for cidr in cidrs}) < len(cidrs):  # fewer IP families than CIDRs; only IPv6 has colons
        errs.append(field.invalid("spec.podCIDRs", list(cidrs), "may specify no more than one CIDR for each IP family"))
    return errs


def taint_errors(taints: Sequence[Object], path: str) -> list[FieldError]:
    """Validate that a Node's taints are well formed, and unique by key and effect."""
    errs: list[FieldError] = []
    seen: set[tuple[str, str]] = set()
    for taint, at in items_with_paths(taints, path):
        key = taint.get("key", "")
        value = taint.get("value", "")
        effect = taint.get("effect", "")
        errs += syntax_errors(key, f"{at}.key", names.check_qualified_name)
        errs += syntax_errors(value, f"{at}.value", names.check_label_value)
        errs += enum_errors(effect, f"{at}.effect", EFFECTS, is_required=True)
        if effect and (key, effect) in seen:
            error_value = {"Key": key, "Value": value, "Effect": effect, "TimeAdded": taint.get("timeAdded")}
            duplicate = field.duplicate(at, error_value)
            errs.append(duplicate._replace(message=f"{duplicate.message}: taints must be unique by key and effect pair"))
        seen.add((key, effect))
    return errs


# ``IdentityMemo`` caches a function by the id() of its argument. That helps here because new Nodes share one not-ready taint.
# Taints are in the spec, but the path "metadata.taints" is the one that upstream reports.
_cached_taint_errors: IdentityMemo[list[FieldError]] = IdentityMemo(lambda taints: taint_errors(taints, "metadata.taints"))


def _invalid_amounts(amounts: Object) -> list[str]:
    return [name for name, amount in amounts.items() if amount_errors(name, quantity.as_text(amount), "")]


# Cached by identity, because Nodes from one template share their resource lists.
_cached_canonical_amounts: IdentityMemo[Object] = IdentityMemo(canonical_amounts)
_cached_invalid_amounts: IdentityMemo[list[str]] = IdentityMemo(_invalid_amounts)


def _status_errors(node: Object) -> list[FieldError]:
    status = node.get("status") or {}
    errs: list[FieldError] = []
    for section in ("capacity", "allocatable"):
        if amounts := status.get(section):
            for name in _cached_invalid_amounts(amounts):
                errs += amount_errors(name, quantity.as_text(amounts[name]), f"status.{section}.{name}")
    return errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    before, after = old.get("spec") or {}, new.get("spec") or {}
    if before is after:
        return errs
    changed = before.get("podCIDR") != after.get("podCIDR") or before.get("podCIDRs") != after.get("podCIDRs")
    if before.get("podCIDRs") and changed:
        errs.append(field.forbidden("spec.podCIDRs", 'node updates may not change podCIDR except from "" to valid'))
    if before.get("providerID") and before.get("providerID") != after.get("providerID"):
        errs.append(field.forbidden("spec.providerID", 'node updates may not change providerID except from "" to valid'))
    if before.get("externalID") != after.get("externalID"):
        errs.append(field.forbidden("spec.externalID", "may not be updated"))
    return errs


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    if new.get("status") is old.get("status"):
        return errs
    return errs + _status_errors(new) + _repeated_address_errors((new.get("status") or {}).get("addresses") or ())


def _repeated_address_errors(addresses: Sequence[Object]) -> list[FieldError]:
    return [
        field.duplicate(f"status.addresses[{index}]", {"Type": address.get("type", ""), "Address": address.get("address", "")})
        for index, address in enumerate(addresses)
        if address in addresses[:index]
    ]


def _status_cell(node: Object, now_ns: int) -> str:
    ready = conditions.get_condition(node, "Ready")
    if ready is None:
        words = ["Unknown"]
    else:
        words = ["Ready" if ready["status"] == "True" else "NotReady"]
    if get_in(node, "spec", "unschedulable"):
        words.append("SchedulingDisabled")
    return ",".join(words)


def _roles_cell(node: Object, now_ns: int) -> str:
    labels = node["metadata"].get("labels") or {}
    roles = {key.removeprefix(_ROLE_LABEL_PREFIX) for key in labels if key.startswith(_ROLE_LABEL_PREFIX) and key != _ROLE_LABEL_PREFIX}
    if labels.get("kubernetes.io/role"):
        roles.add(labels["kubernetes.io/role"])
    return ",".join(sorted(roles)) or NONE


def _address(node: Object, type_: str) -> str:
    for address in get_in(node, "status", "addresses") or ():
        if address["type"] == type_:
            found: str = address["address"]
            return found
    return NONE


def _kernel_cell(node: Object, now_ns: int) -> str:
    """Format the kernel version, with the architecture in parentheses if the Node reports it."""
    info = get_in(node, "status", "nodeInfo") or {}
    version = info.get("kernelVersion") or UNKNOWN
    return f"{version} ({info['architecture']})" if info.get("architecture") else version


def _unschedulable(node: Object) -> str:
    return "true" if get_in(node, "spec", "unschedulable") else "false"


STRATEGY = Strategy(
    default=_default,
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_update=_validate_update,
    validate_status=_validate_status,
    columns=(
        NAME,
        Column("Status", _status_cell),
        Column("Roles", _roles_cell),
        AGE,
        Column("Version", field_cell("status", "nodeInfo", "kubeletVersion")),
        Column("Internal-IP", lambda node, now_ns: _address(node, "InternalIP"), priority=1),
        Column("External-IP", lambda node, now_ns: _address(node, "ExternalIP"), priority=1),
        Column("OS-Image", text_cell("status", "nodeInfo", "osImage", missing=UNKNOWN), priority=1),
        Column("Kernel-Version", _kernel_cell, priority=1),
        Column("Container-Runtime", text_cell("status", "nodeInfo", "containerRuntimeVersion", missing=UNKNOWN), priority=1),
    ),
    selectable_fields={"spec.unschedulable": _unschedulable},
    has_generation=False,
)
