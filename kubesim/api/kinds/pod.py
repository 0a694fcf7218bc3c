"""The Pod kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

A new Pod is Pending and has its QoS class. The spec is mostly immutable, and deletion is graceful.

``shared_part(spec)`` is the spec without its per-Pod fields, such as the node name, and is the same dict for all Pods of a template.
Defaults, validation errors and the QoS class are cached by the identity of that dict, so they are computed once per template.

Upstream: pkg/registry/core/pod/strategy.go, ValidatePod and ValidatePodUpdate in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from kubesim._core.api.revised import fields_to_validate
from kubesim.api import field, names, resources
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import METADATA_FIRST, Strategy
from kubesim.api.kinds.parts.checks import syntax_errors
from kubesim.api.kinds.parts.copy_on_write import (
    Transform,
    get_in,
    keep_all_but_status,
    keep_status,
    map_field,
    map_spec,
    text_at,
    with_defaults,
)
from kubesim.api.kinds.parts.label_keys import SPREAD_CONSTRAINTS, merge_label_keys
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.per_pod_fields import shared_part, with_per_pod_fields
from kubesim.api.kinds.parts.pod_annotations import mirror_annotation_errors, pod_annotation_errors
from kubesim.api.kinds.parts.pod_columns import COLUMNS
from kubesim.api.kinds.parts.pod_spec import default_before_admission, default_pod_resources, default_pod_spec
from kubesim.api.kinds.parts.pod_status import client_status_errors, default_status
from kubesim.api.kinds.parts.pod_update import spec_update_errors
from kubesim.api.kinds.parts.pod_validation import per_pod_field_errors, pod_only_errors, pod_spec_errors
from kubesim.api.memo import IdentityMemo
from kubesim.api.release import Release
from kubesim.types import Object

_SCHEDULING_GATED_CONDITION = {
    "type": "PodScheduled",
    "status": "False",
    "lastProbeTime": None,
    "reason": "SchedulingGated",
    "message": "Scheduling is blocked due to non-empty scheduling gates",
}


def _default(pod: Object, default_spec: Transform = default_pod_spec) -> Object:
    if "status" in pod:
        pod = map_field(pod, "status", default_status)
    spec = pod.get("spec")
    if spec is None:
        spec = {}
    shared_spec = shared_part(spec)
    defaulted = default_spec(shared_spec)
    if defaulted is shared_spec:
        return pod
    return {**pod, "spec": defaulted if shared_spec is spec else with_per_pod_fields(defaulted, spec)}


_cached_qos_class: IdentityMemo[str] = IdentityMemo(resources.qos_class)


def _prepare_create(pod: Object) -> Object:
    spec = pod.get("spec") or {}
    status: Object = {"phase": "Pending", "qosClass": _cached_qos_class(shared_part(spec))}
    if spec.get("schedulingGates"):
        condition = {**_SCHEDULING_GATED_CONDITION, "lastTransitionTime": pod["metadata"].get("creationTimestamp")}
        status = {"phase": "Pending", "conditions": [condition]} | status
    if "affinity" in spec or SPREAD_CONSTRAINTS in spec:
        # Turn matchLabelKeys and mismatchLabelKeys into selector requirements, using the values of the Pod's labels.
        merged_spec = merge_label_keys(spec, pod["metadata"].get("labels") or {})
        pod = pod if merged_spec is spec else {**pod, "spec": merged_spec}
    return {**pod, "status": status}


def _prepare_status(new: Object, old: Object) -> Object:
    """Take status and metadata from ``new``. An omitted QoS class is kept, and ``podIP`` is the first of ``podIPs``."""
    prepared = keep_all_but_status(new, old)
    status = prepared.get("status") or {}
    if "qosClass" not in status:
        before = old.get("status") or {}
        if "qosClass" in before:
            prepared["status"] = status = {**status, "qosClass": before["qosClass"]}
    address = status.get("podIP")
    addresses = status.get("podIPs")
    if address:
        if not addresses or addresses[0].get("ip") != address:
            prepared["status"] = {**status, "podIPs": [{"ip": address}]}
    elif addresses and addresses[0].get("ip"):
        prepared["status"] = {**status, "podIP": addresses[0]["ip"]}
    return prepared


_VALIDATED_STATUS_FIELDS = ("qosClass", "podIPs", "hostIPs", "nominatedNodeName")  # besides the container states


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    after, before = new.get("status") or {}, old.get("status") or {}
    # ``fields_to_validate`` leaves out the unchanged fields, and address lists that consist of one valid IPv4 address.
    for name in fields_to_validate(after, before, _VALIDATED_STATUS_FIELDS, names.is_plain_ipv4):
        value = after.get(name)
        if name == "qosClass":
            errs += immutable_errors(value, before.get(name), "status.qosClass")
        elif value and name == "nominatedNodeName":
            if value != before.get(name):
                errs += syntax_errors(value, "status.nominatedNodeName", names.check_dns_subdomain)
        elif value:
            errs += _address_errors(value, name)
    if old["spec"].get("restartPolicy", "Always") != "Always":
        errs += _terminated_container_errors(after.get("containerStatuses") or (), before.get("containerStatuses") or (), old["spec"])
    return errs


def _address_errors(addresses: Sequence[Object], name: str) -> list[FieldError]:
    path = f"status.{name}"
    errs = [error for index, entry in enumerate(addresses) for error in syntax_errors(entry["ip"], f"{path}[{index}]", names.check_ip)]
    families = {"IPv6" if ":" in entry["ip"] else "IPv4" for entry in addresses}
    if len(addresses) > len(families):
        error_value = [{"IP": entry["ip"]} for entry in addresses]
        errs.append(field.invalid(path, error_value, "may specify no more than one IP for each IP family"))
    return errs


def _terminated_container_errors(after: Sequence[Object], before: Sequence[Object], spec: Object) -> list[FieldError]:
    """Return errors for permanently terminated containers that are reported as running or waiting again."""
    # A container with its own restartPolicy overrides that of the Pod, and is exempt from this check.
    names_with_restart_policy = {container["name"] for container in spec["containers"] if container.get("restartPolicy")}
    not_terminated = {status["name"] for status in after if not (status.get("state") or {}).get("terminated")}
    errs: list[FieldError] = []
    for index, status in enumerate(before):
        terminated = (status.get("state") or {}).get("terminated")
        may_restart = terminated and terminated.get("exitCode") and spec["restartPolicy"] == "OnFailure"
        if terminated and not may_restart and status["name"] in not_terminated - names_with_restart_policy:
            errs.append(field.forbidden(f"status.containerStatuses[{index}].state", "may not be transitioned to non-terminated state"))
    return errs


def _spec_errors(spec: Object) -> tuple[FieldError, ...]:
    return (*pod_spec_errors(spec, "spec", is_pod=True), *pod_only_errors(spec, "spec"))


_cached_spec_errors: IdentityMemo[tuple[FieldError, ...]] = IdentityMemo(_spec_errors)


def _validate(pod: Object) -> Sequence[FieldError]:
    errs = metadata_errors(pod)
    spec = pod.get("spec") or {}
    if annotations := pod["metadata"].get("annotations"):
        errs += pod_annotation_errors(annotations, spec, "metadata.annotations")
    shared_spec = shared_part(spec)
    spec_errs = _cached_spec_errors(shared_spec)
    if shared_spec is not spec and (spec_errs or per_pod_field_errors(spec, "spec")):
        spec_errs = _spec_errors(spec)  # validate the whole spec, to get all errors in upstream's order
    return [*errs, *spec_errs] if spec_errs else errs


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    errs = metadata_update_errors(new, old)
    annotations, old_annotations = new["metadata"].get("annotations"), old["metadata"].get("annotations")
    if annotations is not old_annotations:
        errs += mirror_annotation_errors(annotations or {}, old_annotations or {})
    before, after = old["spec"], new["spec"]
    if before is after or before == after:
        return errs
    return errs + spec_update_errors(after, before)


def _grace_seconds(pod: Object) -> int:
    """Return the default grace period for deleting the Pod: ``terminationGracePeriodSeconds``, or 30."""
    seconds = get_in(pod, "spec", "terminationGracePeriodSeconds")
    return 30 if seconds is None else seconds


def _validate_create(pod: Object) -> Sequence[FieldError]:
    spec = pod["spec"]
    if not (spec.get("ephemeralContainers") or spec.get("schedulingGates")):
        return ()
    errs = [field.forbidden("spec.ephemeralContainers", "cannot be set on create")] if spec.get("ephemeralContainers") else []
    if spec.get("nodeName") and spec.get("schedulingGates"):
        errs.append(field.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared"))
    return errs


STRATEGY = Strategy(
    update_error_order=METADATA_FIRST,
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_create=_validate_create,
    validate_update=_validate_update,
    validate_status=_validate_status,
    validate_client_status=client_status_errors,  # extra checks for API clients; the simulated components skip them
    columns=COLUMNS,
    selectable_fields={
        "spec.nodeName": text_at("spec", "nodeName"),
        "spec.restartPolicy": text_at("spec", "restartPolicy"),
        "spec.schedulerName": text_at("spec", "schedulerName"),
        "spec.serviceAccountName": text_at("spec", "serviceAccountName"),
        "spec.hostNetwork": lambda pod: "true" if get_in(pod, "spec", "hostNetwork") else "false",
        "status.phase": text_at("status", "phase"),
        "status.podIP": text_at("status", "podIP"),
        "status.podIPs": lambda pod: "",  # selectable but always empty, as in upstream
        "status.nominatedNodeName": text_at("status", "nominatedNodeName"),
    },
    default_grace_period_seconds=_grace_seconds,
)


def _with_pod_resources(pod: Object) -> Object:
    pod_resources = pod["spec"].get("resources")
    has_amounts = pod_resources and (pod_resources.get("requests") or pod_resources.get("limits"))
    return _default(pod, default_pod_resources) if has_amounts else pod


def _prepare_update_with_pod_resources(new: Object, old: Object) -> Object:
    """An update may leave out the Pod-level resources."""
    if "resources" in old["spec"]:
        new = map_spec(new, lambda spec: with_defaults(spec, {"resources": old["spec"]["resources"]}))
    return keep_status(new, old)


def strategy_in(release: Release) -> Strategy:
    if not release.has("PodLevelResourcesFixDefaulting"):
        return STRATEGY
    return replace(
        STRATEGY,
        default=partial(_default, default_spec=default_before_admission),
        prepare_create=lambda pod: _prepare_create(_with_pod_resources(pod)),
        prepare_update=_prepare_update_with_pod_resources,
    )
