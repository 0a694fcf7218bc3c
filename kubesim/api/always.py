"""Add the fields that Go serializes even when empty: those without ``omitempty``, and non-pointer structs and times.

Stored objects omit these fields. Encoders call ``complete`` to add them (``""``, 0, false, null or ``{}``), so that responses match
kube-apiserver's. The fields are those that the OpenAPI schema requires, plus ``BY_VALUE``, which comes from the Go types
(k8s.io/api/*/types.go). Map keys are sorted, as in Go.
"""

from functools import cache
from typing import Any, NamedTuple

from kubesim.api.pointers import omitted_zeros, text_pointers, written_pointers
from kubesim.api.schema import Field, definition
from kubesim.types import Object

_CORE = "io.k8s.api.core.v1."
_ZEROS: dict[str, Any] = {"s": "", "y": None, "i": 0, "l": 0, "n": 0, "b": False, "t": None, "u": None, "q": "0", "x": 0}
_SPEC_AND_STATUS = (
    "apps.v1.DaemonSet", "apps.v1.Deployment", "apps.v1.ReplicaSet", "apps.v1.StatefulSet", "authentication.v1.TokenRequest",
    "authorization.v1.SelfSubjectAccessReview", "authorization.v1.SelfSubjectRulesReview", "authorization.v1.SubjectAccessReview",
    "authorization.v1.LocalSubjectAccessReview", "authentication.v1.TokenReview",
    "autoscaling.v1.HorizontalPodAutoscaler", "autoscaling.v1.Scale", "autoscaling.v2.HorizontalPodAutoscaler", "batch.v1.CronJob",
    "batch.v1.Job", "certificates.v1.CertificateSigningRequest", "core.v1.Namespace", "core.v1.Node", "core.v1.PersistentVolume",
    "core.v1.PersistentVolumeClaim", "core.v1.Pod", "core.v1.ReplicationController", "core.v1.ResourceQuota", "core.v1.Service",
    "flowcontrol.v1.FlowSchema", "flowcontrol.v1.PriorityLevelConfiguration", "networking.v1.Ingress", "networking.v1.ServiceCIDR",
    "policy.v1.PodDisruptionBudget", "resource.v1.ResourceClaim", "storage.v1.VolumeAttachment",
)  # fmt: skip
_SPEC = (
    "coordination.v1.Lease", "core.v1.LimitRange", "networking.v1.IngressClass", "networking.v1.IPAddress", "networking.v1.NetworkPolicy",
    "admissionregistration.v1.MutatingAdmissionPolicy", "admissionregistration.v1.MutatingAdmissionPolicyBinding",
    "admissionregistration.v1.ValidatingAdmissionPolicyBinding", "batch.v1.JobTemplateSpec", "core.v1.PodTemplateSpec",
)  # fmt: skip
_REVIEWS = (
    "authentication.v1.SelfSubjectReview", "authentication.v1.TokenRequest", "authentication.v1.TokenReview",
    "authorization.v1.LocalSubjectAccessReview", "authorization.v1.SelfSubjectAccessReview",
    "authorization.v1.SelfSubjectRulesReview", "authorization.v1.SubjectAccessReview", "batch.v1.JobTemplateSpec",
    "core.v1.PersistentVolumeClaim", "core.v1.PersistentVolumeClaimTemplate", "core.v1.PodTemplateSpec", "core.v1.Binding",
    "resource.v1.ResourceClaimTemplateSpec", "policy.v1.Eviction", "autoscaling.v1.Scale",
)  # fmt: skip
# Fields by value, by the short name of their type.
BY_VALUE: dict[str, tuple[str, ...]] = {
    "admissionregistration.v1.ValidatingAdmissionPolicy": ("spec", "status"),
    "apps.v1.DaemonSetCondition": ("lastTransitionTime",),
    "apps.v1.DaemonSetSpec": ("updateStrategy",),
    "apps.v1.DeploymentCondition": ("lastTransitionTime", "lastUpdateTime"),
    "apps.v1.DeploymentSpec": ("strategy",),
    "apps.v1.ReplicaSetCondition": ("lastTransitionTime",),
    "apps.v1.ReplicaSetSpec": ("template",),
    "apps.v1.StatefulSetCondition": ("lastTransitionTime",),
    "apps.v1.StatefulSetOrdinals": ("start",),
    "apps.v1.StatefulSetSpec": ("serviceName", "updateStrategy"),
    "apps.v1.StatefulSetStatus": ("availableReplicas",),
    "authentication.v1.SelfSubjectReview": ("status",),
    "authentication.v1.SelfSubjectReviewStatus": ("userInfo",),
    "authentication.v1.TokenRequestSpec": ("boundObjectRef",),
    "authentication.v1.TokenReviewStatus": ("user",),
    "autoscaling.v1.HorizontalPodAutoscalerSpec": ("scaleTargetRef",),
    "autoscaling.v2.HorizontalPodAutoscalerCondition": ("lastTransitionTime",),
    "autoscaling.v2.HorizontalPodAutoscalerStatus": ("currentMetrics",),
    "batch.v1.JobCondition": ("lastProbeTime", "lastTransitionTime"),
    "certificates.v1.CertificateSigningRequestCondition": ("lastTransitionTime", "lastUpdateTime"),
    "core.v1.AzureFilePersistentVolumeSource": ("secretNamespace",),
    "core.v1.Container": ("resources",),
    "core.v1.ContainerImage": ("names",),
    "core.v1.ContainerStateRunning": ("startedAt",),
    "core.v1.ContainerStateTerminated": ("finishedAt", "startedAt"),
    "core.v1.ContainerStatus": ("lastState", "state"),
    "core.v1.EphemeralContainer": ("resources",),
    "core.v1.Event": ("eventTime", "firstTimestamp", "lastTimestamp", "reportingComponent", "reportingInstance", "source"),
    "core.v1.EventSeries": ("lastObservedTime",),
    "core.v1.NamespaceCondition": ("lastTransitionTime",),
    "core.v1.NodeCondition": ("lastHeartbeatTime", "lastTransitionTime"),
    "core.v1.NodeDaemonEndpoints": ("kubeletEndpoint",),
    "core.v1.NodeRuntimeHandler": ("name",),
    "core.v1.NodeStatus": ("daemonEndpoints", "nodeInfo"),
    "core.v1.PersistentVolumeClaimCondition": ("lastProbeTime", "lastTransitionTime"),
    "core.v1.PersistentVolumeClaimSpec": ("resources",),
    "core.v1.PodCondition": ("lastProbeTime", "lastTransitionTime"),
    "core.v1.PodTemplate": ("template",),
    "core.v1.ProjectedVolumeSource": ("sources",),
    "core.v1.ReplicationControllerCondition": ("lastTransitionTime",),
    "core.v1.ResourceFieldSelector": ("divisor",),
    "core.v1.ServicePort": ("targetPort",),
    "core.v1.ServiceStatus": ("loadBalancer",),
    "core.v1.TypedLocalObjectReference": ("apiGroup",),
    "core.v1.TypedObjectReference": ("apiGroup",),
    "discovery.v1.Endpoint": ("conditions",),
    "discovery.v1.EndpointSlice": ("endpoints", "ports"),
    "events.v1.Event": ("deprecatedFirstTimestamp", "deprecatedLastTimestamp", "deprecatedSource", "regarding"),
    "flowcontrol.v1.FlowSchemaCondition": ("lastTransitionTime",),
    "flowcontrol.v1.LimitedPriorityLevelConfiguration": ("limitResponse",),
    "flowcontrol.v1.PriorityLevelConfigurationCondition": ("lastTransitionTime",),
    "flowcontrol.v1.ResourcePolicyRule": ("namespaces",),
    "networking.v1.IngressServiceBackend": ("port",),
    "networking.v1.IngressStatus": ("loadBalancer",),
    "networking.v1.NetworkPolicySpec": ("podSelector",),
    "policy.v1.PodDisruptionBudgetStatus": ("currentHealthy", "desiredHealthy", "disruptionsAllowed", "expectedPods"),
    "rbac.v1.ClusterRole": ("rules",),
    "rbac.v1.Role": ("rules",),
    "resource.v1.AllocatedDeviceStatus": ("conditions",),
    "resource.v1.AllocationResult": ("devices",),
    "resource.v1.CapacityRequestPolicy": ("default",),
    "resource.v1.DeviceClaim": ("requests",),
    "resource.v1.ResourceClaimSpec": ("devices",),
    "scheduling.v1.PriorityClass": ("value",),
    "storage.v1.CSINodeDriver": ("topologyKeys",),
    "storage.v1.VolumeError": ("time",),
    "pkg.apis.apiextensions.v1.CustomResourceDefinition": ("status",),
    "pkg.apis.apiextensions.v1.CustomResourceDefinitionCondition": ("lastTransitionTime",),
    "pkg.apis.apiextensions.v1.CustomResourceDefinitionStatus": ("acceptedNames", "conditions", "storedVersions"),
    "pkg.apis.apiregistration.v1.APIService": ("spec", "status"),
    "pkg.apis.apiregistration.v1.APIServiceCondition": ("lastTransitionTime",),
}


class Step(NamedTuple):
    """How to complete one field: the zero value to add if it is missing (``has_zero``), and the plan for its contents."""

    field: str
    has_zero: bool
    zero: Any
    code: str  # "@", "a" or "m": where ``ref`` is; "k": a map of plain values; "y": bytes, left out when empty; "": nothing to do
    ref: str


def _short(name: str) -> str:
    for prefix in ("io.k8s.api.", "io.k8s.apiextensions-apiserver.", "io.k8s.kube-aggregator."):
        if name.startswith(prefix):
            return name.removeprefix(prefix)
    return name


@cache
def by_value(name: str) -> frozenset[str]:
    """The fields of a definition that are non-pointer structs or times in Go."""
    short = _short(name)
    fields = set(BY_VALUE.get(short, ()))
    if short in _SPEC_AND_STATUS:
        fields |= {"spec", "status"}
    if short in _SPEC:
        fields.add("spec")
    if short in _REVIEWS:
        fields.add("metadata")
    return frozenset(fields)


@cache
def is_pointer(name: str, field: str) -> bool:
    """Whether a field of a definition is a pointer in Go, so that its zero value differs from its absence."""
    known = definition(name)
    if known is None or field not in known.fields or known.fields[field].code in "amy":
        return False
    if known.fields[field].code == "s":
        return field in text_pointers(name)
    if field in known.required or field in by_value(name):
        return field in written_pointers(name)
    return field not in omitted_zeros(name)


def _inner(at: Field) -> tuple[str, str]:
    """Locate a field's nested definition: the field itself, its list items or its map values."""
    if at.code == "@":
        return "@", at.ref
    if at.code in "am" and at.item is not None and at.item.code == "@":
        return at.code, at.item.ref
    return "", ""


def _needs_work(name: str, above: frozenset[str]) -> bool:
    """Whether a definition has nested fields to complete. A recursive reference counts as no."""
    known = definition(name)
    if known is None or not known.fields or name in above:
        return False
    if (set(known.required) | by_value(name)) & set(known.fields) or any(at.code in "ym" for at in known.fields.values()):
        return True
    return any(_needs_work(_inner(at)[1], above | {name}) for at in known.fields.values() if _inner(at)[1])


@cache
def plan(name: str) -> tuple[Step, ...]:
    """The completion steps for a definition; empty if it needs none."""
    known = definition(name)
    if known is None or known.is_custom:  # a custom resource has no Go type
        return ()
    steps = []
    wanted = set(known.required) | by_value(name)
    for field_name, at in known.fields.items():
        code, ref = _inner(at)
        if ref and not _needs_work(ref, frozenset()):
            code = ""
        if at.code == "m" and not code:
            code = "k"
        has_zero = field_name in wanted
        if at.code == "y" and not has_zero:
            code = "y"
        if has_zero or code:
            zero = _zero(at) if has_zero and field_name not in written_pointers(name) else None
            steps.append(Step(field_name, has_zero, zero, code, ref))
    return tuple(steps)


def _zero(at: Field) -> Any:
    if at.code != "@":
        return _ZEROS.get(at.code)
    known = definition(at.ref)
    if known is None or not known.fields:
        return _ZEROS.get(known.code) if known is not None else None
    return complete({}, at.ref)


def complete(obj: Object, name: str) -> Object:
    """Return ``obj`` with all always-serialized fields, or ``obj`` itself if none is missing. O(fields).

    >>> complete({"name": "c", "image": "i"}, "io.k8s.api.core.v1.Container")
    {'name': 'c', 'image': 'i', 'resources': {}}
    """
    copy: Object | None = None
    for field, has_zero, zero, code, ref in plan(name):
        item = obj.get(field)
        if item is None:
            if has_zero and (zero is not None or field not in obj):
                copy = dict(obj) if copy is None else copy
                copy[field] = zero
            continue
        if code == "y" and item == "":
            copy = dict(obj) if copy is None else copy
            del copy[field]
        if code in ("", "y"):
            continue
        new = _inside(item, code, ref)
        if new is not item:
            copy = dict(obj) if copy is None else copy
            copy[field] = new
    return obj if copy is None else copy


def _inside(item: Any, code: str, ref: str) -> Any:
    if code == "@":
        return complete(item, ref) if isinstance(item, dict) else item
    if code == "a":
        if not isinstance(item, list):
            return item
        items = [complete(each, ref) if isinstance(each, dict) else each for each in item]
        return items if any(new is not old for new, old in zip(items, item)) else item
    if not isinstance(item, dict):
        return item
    keys = sorted(item)
    if code == "k":
        return item if keys == [*item] else {key: item[key] for key in keys}
    values = {key: complete(item[key], ref) if isinstance(item[key], dict) else item[key] for key in keys}
    return values if keys != [*item] or any(values[key] is not item[key] for key in item) else item
