"""Pod. A new Pod is Pending and has its QoS class. The spec is mostly immutable, and deletion is graceful.

Upstream: pkg/registry/core/pod/strategy.go, ValidatePod and ValidatePodUpdate in pkg/apis/core/validation/validation.go.
"""

from collections.abc import Sequence
from typing import Any

from kubesim._core.support.revised import others
from kubesim.api import field, names, resources
from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.checks import text_errors
from kubesim.api.kinds.parts.label_keys import SPREAD, with_own_labels
from kubesim.api.kinds.parts.metadata import immutable_errors, metadata_errors, metadata_update_errors
from kubesim.api.kinds.parts.own_fields import joined, shared_part
from kubesim.api.kinds.parts.pod_annotations import mirror_errors, pod_annotation_errors
from kubesim.api.kinds.parts.pod_columns import COLUMNS
from kubesim.api.kinds.parts.pod_spec import default_pod_spec
from kubesim.api.kinds.parts.pod_status import client_status_errors, default_status
from kubesim.api.kinds.parts.pod_update import spec_update_errors
from kubesim.api.kinds.parts.pod_validation import own_field_errors, pod_only_errors, pod_spec_errors
from kubesim.api.kinds.parts.shape import change, get_in, keep_all_but_status, keep_status
from kubesim.api.memo import IdentityMemo
from kubesim.types import Object

_GATED = {
    "type": "PodScheduled",
    "status": "False",
    "lastProbeTime": None,
    "reason": "SchedulingGated",
    "message": "Scheduling is blocked due to non-empty scheduling gates",
}


def _default(pod: Object) -> Object:
    if "status" in pod:
        pod = change(pod, "status", default_status)
    spec = pod.get("spec")
    if spec is None:
        spec = {}
    part = shared_part(spec)
    filled = default_pod_spec(part)
    return pod if filled is part else {**pod, "spec": filled if part is spec else joined(filled, spec)}


_known_qos: IdentityMemo[str] = IdentityMemo(resources.qos_class)


def _prepare_create(pod: Object) -> Object:
    spec = pod.get("spec") or {}
    status: Object = {"phase": "Pending", "qosClass": _known_qos(shared_part(spec))}
    if spec.get("schedulingGates"):
        status = {"phase": "Pending", "conditions": [{**_GATED, "lastTransitionTime": pod["metadata"].get("creationTimestamp")}]} | status
    if "affinity" in spec or SPREAD in spec:
        own = with_own_labels(spec, pod["metadata"].get("labels") or {})
        pod = pod if own is spec else {**pod, "spec": own}
    return {**pod, "status": status}


def _prepare_status(new: Object, old: Object) -> Object:
    """Take status and metadata from ``new``. An omitted QoS class is kept, and ``podIP`` is the first of ``podIPs``."""
    kept = keep_all_but_status(new, old)
    status = kept.get("status") or {}
    if "qosClass" not in status and "qosClass" in (before := old.get("status") or {}):
        kept["status"] = status = {**status, "qosClass": before["qosClass"]}
    if address := status.get("podIP"):
        addresses = status.get("podIPs")
        if not addresses or addresses[0].get("ip") != address:
            kept["status"] = {**status, "podIPs": [{"ip": address}]}
    elif (addresses := status.get("podIPs")) and addresses[0].get("ip"):
        kept["status"] = {**status, "podIP": addresses[0]["ip"]}
    return kept


_JUDGED = ("qosClass", "podIPs", "hostIPs", "nominatedNodeName")  # the validated status fields, besides container states


def _validate_status(new: Object, old: Object) -> Sequence[FieldError]:
    wrong = metadata_update_errors(new, old)
    after, before = new.get("status") or {}, old.get("status") or {}
    for name in others(after, before, _JUDGED):
        value = after.get(name)
        if name == "qosClass":
            wrong += immutable_errors(value, before.get(name), "status.qosClass")
        elif value and name == "nominatedNodeName":
            wrong += text_errors(value, "status.nominatedNodeName", names.check_dns_subdomain) if value != before.get(name) else ()
        elif value:
            wrong += _address_errors(value, name)
    if old["spec"].get("restartPolicy", "Always") != "Always":
        wrong += _revival_errors(after.get("containerStatuses") or (), before.get("containerStatuses") or (), old["spec"])
    return wrong


def _address_errors(addresses: Sequence[Object], name: str) -> list[FieldError]:
    path = f"status.{name}"
    wrong = [error for index, each in enumerate(addresses) for error in text_errors(each["ip"], f"{path}[{index}]", names.check_ip)]
    if len(addresses) > len({":" in each["ip"] for each in addresses}):
        shown = [{"IP": each["ip"]} for each in addresses]
        wrong.append(field.invalid(path, shown, "may specify no more than one IP for each IP family"))
    return wrong


def _revival_errors(after: Sequence[Object], before: Sequence[Object], spec: Object) -> list[FieldError]:
    """Errors for permanently terminated containers that are reported as running or waiting again."""
    lives_on = {container["name"] for container in spec["containers"] if container.get("restartPolicy")}
    living = {status["name"] for status in after if not (status.get("state") or {}).get("terminated")}
    wrong: list[FieldError] = []
    for index, status in enumerate(before):
        ended = (status.get("state") or {}).get("terminated")
        is_restarted = ended and ended.get("exitCode") and spec["restartPolicy"] == "OnFailure"
        if ended and not is_restarted and status["name"] in living - lives_on:
            wrong.append(field.forbidden(f"status.containerStatuses[{index}].state", "may not be transitioned to non-terminated state"))
    return wrong


def _spec_errors(spec: Object) -> tuple[FieldError, ...]:
    return (*pod_spec_errors(spec, "spec", is_pod=True), *pod_only_errors(spec, "spec"))


_known_errors: IdentityMemo[tuple[FieldError, ...]] = IdentityMemo(_spec_errors)


def _validate(pod: Object) -> Sequence[FieldError]:
    wrong = metadata_errors(pod)
    spec = pod.get("spec") or {}
    if annotations := pod["metadata"].get("annotations"):
        wrong += pod_annotation_errors(annotations, spec, "metadata.annotations")
    part = shared_part(spec)
    errors = _known_errors(part)
    if part is not spec and (errors or own_field_errors(spec, "spec")):
        errors = _spec_errors(spec)  # all of them in their order
    return [*wrong, *errors] if errors else wrong


def _validate_update(new: Object, old: Object) -> Sequence[FieldError]:
    wrong = metadata_update_errors(new, old)
    annotations, known = new["metadata"].get("annotations"), old["metadata"].get("annotations")
    if annotations is not known:
        wrong += mirror_errors(annotations or {}, known or {})
    before, after = old["spec"], new["spec"]
    return wrong if before is after or before == after else wrong + spec_update_errors(after, before)


def _grace_seconds(pod: Object) -> int:
    """The default grace period of a deletion. An unscheduled or finished Pod is deleted immediately."""
    seconds = get_in(pod, "spec", "terminationGracePeriodSeconds")
    return 30 if seconds is None else seconds


def _field(*path: str) -> Any:
    return lambda pod: get_in(pod, *path) or ""


def _validate_create(pod: Object) -> Sequence[FieldError]:
    spec = pod["spec"]
    if not (spec.get("ephemeralContainers") or spec.get("schedulingGates")):
        return ()
    wrong = [field.forbidden("spec.ephemeralContainers", "cannot be set on create")] if spec.get("ephemeralContainers") else []
    if spec.get("nodeName") and spec.get("schedulingGates"):
        wrong.append(field.forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared"))
    return wrong


KIND = Kind(
    update_order="mMSu",
    group="",
    version="v1",
    kind="Pod",
    plural="pods",
    short_names=("po",),
    categories=("all",),
    schema="io.k8s.api.core.v1.Pod",
    subresources=("attach", "binding", "ephemeralcontainers", "eviction", "exec", "log", "portforward", "proxy", "resize", "status"),
    default=_default,
    prepare_create=_prepare_create,
    prepare_update=keep_status,
    prepare_status=_prepare_status,
    validate=_validate,
    validate_create=_validate_create,
    validate_update=_validate_update,
    validate_status=_validate_status,
    validate_client_status=client_status_errors,
    columns=COLUMNS,
    selectable_fields={
        "spec.nodeName": _field("spec", "nodeName"),
        "spec.restartPolicy": _field("spec", "restartPolicy"),
        "spec.schedulerName": _field("spec", "schedulerName"),
        "spec.serviceAccountName": _field("spec", "serviceAccountName"),
        "spec.hostNetwork": lambda pod: "true" if get_in(pod, "spec", "hostNetwork") else "false",
        "status.phase": _field("status", "phase"),
        "status.podIP": _field("status", "podIP"),
        "status.podIPs": lambda pod: "",  # selectable but always empty, as in upstream
        "status.nominatedNodeName": _field("status", "nominatedNodeName"),
    },
    default_grace_period_seconds=_grace_seconds,
)
