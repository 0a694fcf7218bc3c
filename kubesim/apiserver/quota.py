"""The ResourceQuota admission plugin: an object's usage, and charging it to the quotas of its namespace.

Charging is the last step of admission. It raises ``status.used`` of each matching quota by compare-and-put, so concurrent creates cannot
exceed a quota. If the create then fails, the charge stays until the quota controller recalculates. As upstream, an apiserver charges the
concurrent requests of a namespace in order, with one write for each quota. After a conflict with another apiserver, a later quota may
refuse what an earlier one has counted; upstream does not undo that charge either.

The generators here yield etcd requests, such as ``("get", key)``, and the apiserver resumes them with each response.

Upstream: plugin/pkg/admission/resourcequota (controller.go: checkQuotas, CheckRequest), pkg/quota/v1/evaluator/core. Not modelled:
limitedResources.
"""

from collections import Counter
from collections.abc import Generator, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from kubesim.api import quantity, resources
from kubesim.api.device_claims import CLAIM_ANNOTATION, CLASS_RESOURCE_PREFIX, CLASSES
from kubesim.api.errors import ApiError, forbidden
from kubesim.api.meta import annotations_of, controller_of, name_of, uid_of
from kubesim.api.release import Release
from kubesim.api.volume_annotations import BETA_CLASS
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.storage import Storage
from kubesim.etcd.requests import Range
from kubesim.kernel.time import SECOND, parse_time
from kubesim.types import Object

Usage = dict[str, str]  # name of a quota resource -> quantity
RESOURCE = "resourcequotas"
# Core resources whose count can also be limited by their plain name, besides "count/...".
COUNTED_WITHOUT_PREFIX = frozenset((
    "configmaps", "persistentvolumeclaims", "pods", "replicationcontrollers", "resourcequotas", "secrets", "services"
))  # fmt: skip
COMPUTE_RESOURCES = ("cpu", "memory", "ephemeral-storage")
# If a quota limits one of these, every container must specify it.
MUST_BE_SPECIFIED = frozenset(("cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"))
STORAGE_CLASS_SUFFIX = ".storageclass.storage.k8s.io/"
DEVICE_CLAIMS, DEVICES_SUFFIX = "resourceclaims.resource.k8s.io", ".deviceclass.resource.k8s.io/devices"
CLAIM_DEVICES_MAX = 32  # the most devices that one claim can get; a request for all devices is charged this many
CLAIM_CLASS_FIELDS = ("status.currentVolumeAttributesClassName", "status.modifyVolumeStatus")  # read by ``attributes_classes``
CHARGE_TRIES_MAX = 10
CHARGED_UPDATES = frozenset(("services", "persistentvolumeclaims"))  # the resources, besides Pods, whose usage an update can raise


def count_name(resource: str) -> str:
    """The name under which objects of a resource are counted: "count/deployments.apps"."""
    return f"count/{resource}"


def usage_of(resource: str, obj: Object, now_ns: int) -> Usage:
    """An object's usage, by the resource names that a quota can limit."""
    usage: Usage = {count_name(resource): "1"}
    if resource == "pods":
        if _uses_quota(obj, now_ns):
            usage |= _pod_usage(obj)
    elif resource in COUNTED_WITHOUT_PREFIX:
        usage[resource] = "1"
    if resource == "services":
        usage |= _service_usage(obj)
    elif resource == "persistentvolumeclaims":
        usage |= _claim_usage(obj)
    elif resource == DEVICE_CLAIMS:
        usage |= _device_usage(obj)
    return usage


def _uses_quota(pod: Object, now_ns: int) -> bool:
    """Whether a Pod uses quota: it has not finished, and is not past its deletion grace period."""
    end_ns = counted_until_ns(pod)
    return (pod.get("status") or {}).get("phase") not in ("Succeeded", "Failed") and (end_ns is None or now_ns <= end_ns)


def counted_until_ns(pod: Object) -> int | None:
    """The time until which a terminating Pod uses quota; None if it is not terminating."""
    deletion_time, grace_seconds = pod["metadata"].get("deletionTimestamp"), pod["metadata"].get("deletionGracePeriodSeconds")
    return parse_time(deletion_time) + grace_seconds * SECOND if deletion_time and grace_seconds is not None else None


def _pod_usage(pod: Object) -> Usage:
    spec = pod["spec"]
    usage: Usage = {"pods": "1"}
    for prefix, amounts in (("requests.", resources.pod_requests(spec)), ("limits.", resources.pod_limits(spec))):
        for name, amount in amounts.items():
            format_ = _format_of(spec, section=prefix[:-1], name=name)  # the prefix without its dot
            text = quantity.from_milli(amount, format_) if name == "cpu" else quantity.from_value(amount, format_)
            if name in COMPUTE_RESOURCES or name.startswith("hugepages-"):
                usage[f"{prefix}{name}"] = text
                if prefix == "requests.":
                    usage[name] = text
            elif prefix == "requests." and "/" in name:
                usage[f"{prefix}{name}"] = text
    return usage


def _format_of(spec: Object, section: str, name: str) -> str:
    """The quantity format (binary or decimal) of the first container that specifies this resource."""
    for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
        requested = resources.quantities_of(container, section).get(name)
        if requested is not None:
            return quantity.parse(quantity.as_text(requested)).format
    return quantity.DECIMAL


def _service_usage(service: Object) -> Usage:
    spec = service["spec"]
    ports = spec.get("ports") or ()
    if spec.get("type") == "NodePort":
        return {"services.nodeports": str(len(ports))}
    if spec.get("type") == "LoadBalancer":
        allocates_node_ports = spec.get("allocateLoadBalancerNodePorts") is not False
        count = len(ports) if allocates_node_ports else sum(1 for port in ports if port.get("nodePort"))
        return {"services.loadbalancers": "1", "services.nodeports": str(count)}
    return {}


def _claim_usage(claim: Object) -> Usage:
    spec = claim["spec"]
    requested = resources.quantities_of(spec, "requests").get("storage")
    class_name = (claim["metadata"].get("annotations") or {}).get(BETA_CLASS) or spec.get("storageClassName")
    usage: Usage = {"requests.storage": quantity.as_text(requested)} if requested is not None else {}
    if class_name:
        usage[f"{class_name}{STORAGE_CLASS_SUFFIX}persistentvolumeclaims"] = "1"
        if requested is not None:
            usage[f"{class_name}{STORAGE_CLASS_SUFFIX}requests.storage"] = quantity.as_text(requested)
    return usage


def _device_usage(claim: Object) -> Usage:
    """Devices by class. A request with alternatives counts the largest one of each class."""
    total: Counter[str] = Counter()
    for request in ((claim.get("spec") or {}).get("devices") or {}).get("requests") or ():
        largest: Counter[str] = Counter()
        for each in request.get("firstAvailable") or [request["exactly"]]:
            largest |= Counter({each["deviceClassName"]: CLAIM_DEVICES_MAX if each["allocationMode"] == "All" else each["count"]})
        total += largest
    return {f"{name}{DEVICES_SUFFIX}": str(count) for name, count in total.items()}


def paying_pod_name(claim: Object) -> str:
    """The name of the Pod for whose extended resources the scheduler made a claim, or "" for any other claim."""
    owner = controller_of(claim) if annotations_of(claim).get(CLAIM_ANNOTATION) == "true" else None
    return owner["name"] if owner and owner["kind"] == "Pod" else ""


def extended_usage(claim: Object, classes: Iterable[Object], pod: Object | None, now_ns: int) -> Usage:
    """A claim's usage of the extended resources that its classes serve, less what ``pod``, its ``paying_pod_name``, has been charged."""
    devices = _device_usage(claim)
    is_owner = pod is not None and uid_of(pod) == (controller_of(claim) or {}).get("uid")
    paid = usage_of("pods", pod, now_ns) if pod and is_owner else {}
    counts: Counter[str] = Counter()
    for each in classes:
        if resource := (each.get("spec") or {}).get("extendedResourceName"):
            for name in (resource, CLASS_RESOURCE_PREFIX + name_of(each)):
                counts[f"requests.{name}"] += int(devices.get(name_of(each) + DEVICES_SUFFIX, 0))
    unpaid = {name: count - quantity.value(paid.get(name, "0")) for name, count in counts.items()}
    return {name: str(count) for name, count in unpaid.items() if count > 0}


def covers(quota: Object, resource: str, obj: Object) -> bool:
    """Whether an object matches the scopes of a quota. A quota with scopes covers only Pods or PersistentVolumeClaims."""
    spec = quota["spec"]
    scopes = [(scope, "Exists", ()) for scope in spec.get("scopes") or ()]
    for term in (spec.get("scopeSelector") or {}).get("matchExpressions") or ():
        scopes.append((term["scopeName"], term["operator"], term.get("values") or ()))
    if resource == "persistentvolumeclaims":
        classes = attributes_classes(obj)
        return all(scope == "VolumeAttributesClass" and _selects(operator, values, classes) for scope, operator, values in scopes)
    return not scopes or (resource == "pods" and all(_in_scope(obj["spec"], *scope) for scope in scopes))


def _in_scope(spec: Object, scope: str, operator: str, values: Iterable[str]) -> bool:
    if scope in ("Terminating", "NotTerminating"):
        return (spec.get("activeDeadlineSeconds") is not None) == (scope == "Terminating")
    if scope in ("BestEffort", "NotBestEffort"):
        return (resources.qos_class(spec) == resources.BEST_EFFORT) == (scope == "BestEffort")
    if scope == "PriorityClass":
        return _selects(operator, values, {spec.get("priorityClassName") or ""})
    if scope == "CrossNamespacePodAffinity":
        return any(term.get("namespaces") or term.get("namespaceSelector") is not None for term in _affinity_terms(spec))
    return False


def _selects(operator: str, values: Iterable[str], names: set[str]) -> bool:
    """Whether a scope selector matches one of an object's class names. An object without a class has the name ""."""
    if operator in ("In", "NotIn"):
        return any((name in values) == (operator == "In") for name in names)
    return any(names) == (operator == "Exists")


def attributes_classes(claim: Object) -> set[str]:
    """The VolumeAttributesClasses that a claim wants, has or is changing to; {""} if there is none."""
    status = claim.get("status") or {}
    target = (status.get("modifyVolumeStatus") or {}).get("targetVolumeAttributesClassName")
    names = (claim["spec"].get("volumeAttributesClassName"), status.get("currentVolumeAttributesClassName"), target)
    return set(filter(None, names)) or {""}


def _affinity_terms(spec: Object) -> Iterable[Object]:
    for kind in ("podAffinity", "podAntiAffinity"):
        rules = (spec.get("affinity") or {}).get(kind) or {}
        yield from rules.get("requiredDuringSchedulingIgnoredDuringExecution") or ()
        for weighted in rules.get("preferredDuringSchedulingIgnoredDuringExecution") or ():
            yield weighted["podAffinityTerm"]


def is_charged_update(resource: Resource, subresource: str, obj: Object, old: Object) -> bool:
    """Whether an update can change quota usage. For a Pod, that is a resize, or setting or clearing activeDeadlineSeconds."""
    if resource.name == "persistentvolumeclaims" and subresource:
        return attributes_classes(obj) != attributes_classes(old)
    if resource.name != "pods":
        return resource.name in CHARGED_UPDATES and not subresource
    has_deadline = obj["spec"].get("activeDeadlineSeconds") is not None
    had_deadline = old["spec"].get("activeDeadlineSeconds") is not None
    return subresource == "resize" or (not subresource and has_deadline != had_deadline)


@dataclass(slots=True)
class Charge:
    """One write whose usage is being added to the quotas."""

    resource: Resource
    obj: Object
    old: Object | None
    extended: Usage = field(default_factory=dict)  # of a ResourceClaim: its ``extended_usage``
    charged_keys: set[bytes] = field(default_factory=set)  # the quotas that have it already
    error: ApiError | None = None


def charge(
    storage: Storage, release: Release, resource: Resource, request: Request, obj: Object, old: Object | None
) -> Generator[Any, Any]:
    """Add the usage of ``obj``, minus that of ``old``, to the quotas of its namespace. Raises ApiError 403."""
    page = yield Range(*storage.registry.by_name[RESOURCE].range(request.namespace))
    if not page.kvs:
        return
    write = Charge(resource, obj, old)
    if resource.name == DEVICE_CLAIMS and release.has("DRAExtendedResource"):
        classes = yield Range(*storage.registry.by_name[CLASSES].range(""))
        pod_name = paying_pod_name(obj)
        pod = (yield ("get", storage.registry.by_name["pods"].key(request.namespace, pod_name))) if pod_name else None
        write.extended = extended_usage(obj, (each.value for each in classes.kvs), pod and pod.value, storage.kernel.now_ns)
    if request.options.get("dryRun"):
        for record in page.kvs:
            _new_usage(write, record.value, storage.kernel.now_ns)
    else:
        yield ("batch", (RESOURCE, request.namespace), partial(_charge_all, storage, request.namespace), write)


def _charge_all(storage: Storage, namespace: str, charges: list[Charge]) -> Generator[Any, Any, list[ApiError | bool]]:
    """Charge some writes in order. Return, for each, its error or whether a quota has counted it."""
    resource = storage.registry.by_name[RESOURCE]
    for _ in range(CHARGE_TRIES_MAX):
        page = yield Range(*resource.range(namespace))
        quotas = {record.key: record.value for record in page.kvs}
        keys_by_charge = [_add_charge(each, quotas, storage.kernel.now_ns) for each in charges]
        for record in page.kvs:
            updated = quotas[record.key]
            if updated is record.value:
                continue
            write = Request("update", RESOURCE, namespace, updated["metadata"]["name"], updated, "status", user="system:apiserver")
            if not (yield from storage.put(write, resource, record.key, updated, record.mod_revision)):
                break  # the quota has changed since it was read, so start again
            for each, keys in zip(charges, keys_by_charge):
                each.charged_keys |= keys & {record.key}
        else:
            return [each.error or bool(each.charged_keys) for each in charges]
    raise ApiError(409, "Conflict", f"the quotas of namespace {namespace} keep changing")


def _add_charge(charge: Charge, quotas: dict[bytes, Object], now_ns: int) -> set[bytes]:
    """Replace the ``quotas`` that a write still has to change, and return their keys. If one refuses, only set ``charge.error``."""
    uncharged_keys = [key for key in quotas if key not in charge.charged_keys]
    try:
        usages = {key: _new_usage(charge, quotas[key], now_ns) for key in uncharged_keys}
    except ApiError as error:
        charge.error = error.with_traceback(None)
        return set()
    charge.error = None
    changed = {key: _with_usage(quotas[key], used) for key, used in usages.items() if used is not None}
    quotas.update(changed)
    return set(changed)


def _with_usage(quota: Object, used: Usage) -> Object:
    status = {**quota["status"], "used": {**(quota["status"].get("used") or {}), **used}}
    return {**quota, "metadata": {**quota["metadata"], "resourceVersion": ""}, "status": status}


def _usage_delta(resource: Resource, obj: Object, old: Object | None, now_ns: int) -> Usage:
    """The usage that a write adds; negative where it frees some."""
    requested = usage_of(resource.name, obj, now_ns)
    if old is None:
        return requested
    before = usage_of(resource.name, old, now_ns)
    names = [*requested, *(key for key in before if key not in requested)]
    return {key: quantity.subtract(requested.get(key, "0"), before.get(key, "0")) for key in names}


def _new_usage(charge: Charge, quota: Object, now_ns: int) -> Usage | None:
    """The quota's usage after the write; None if it is unaffected. Raises 403 if the quota would be exceeded."""
    resource, obj, old = charge.resource, charge.obj, charge.old
    name = quota["metadata"]["name"]
    if not covers(quota, resource.name, obj):
        return None
    if old is not None and not covers(quota, resource.name, old):
        old = None  # the object enters the quota's scope, so all of its usage is new
    status_hard = (quota.get("status") or {}).get("hard") or {}  # ``spec.hard`` as far as the quota controller has processed it
    spec_hard = {**(quota["spec"].get("hard") or {})}
    usage = _usage_delta(resource, obj, old, now_ns) | charge.extended
    requested = {key: amount for key, amount in usage.items() if key in spec_hard}
    requested = {key: amount for key, amount in requested.items() if quantity.compare(amount, "0") != 0}
    if resource.name == "pods":
        _check_specified(resource, obj, name, spec_hard)
    if not requested:
        return None
    unknown = sorted(key for key in requested if key not in status_hard)
    if unknown:
        raise _forbidden_error(resource, obj, f"status unknown for quota: {name}, resources: {','.join(unknown)}")
    used = (quota["status"].get("used")) or {}
    new = {key: quantity.add(used.get(key, "0"), amount) for key, amount in requested.items()}
    growing = [key for key in new if quantity.compare(requested[key], "0") > 0]
    exceeded = sorted(key for key in growing if quantity.compare(new[key], status_hard[key]) > 0)
    if exceeded:
        requested_text, used_text, limit_text = (
            ",".join(f"{key}={values.get(key, '0')}" for key in exceeded) for values in (requested, used, status_hard)
        )
        message = f"exceeded quota: {name}, requested: {requested_text}, used: {used_text}, limited: {limit_text}"
        raise _forbidden_error(resource, obj, message)
    return new


def _check_specified(resource: Resource, pod: Object, name: str, hard: Mapping[str, Any]) -> None:
    """Raise 403 unless every container, or the Pod as a whole, specifies each compute resource that the quota limits."""
    pod_level = pod["spec"].get("resources") or {}
    if any(resources.is_pod_level(key) for section in ("requests", "limits") for key in pod_level.get(section) or ()):
        return
    missing: dict[str, list[str]] = {}
    for container in (*(pod["spec"].get("containers") or ()), *(pod["spec"].get("initContainers") or ())):
        container_resources = container.get("resources") or {}
        for key in MUST_BE_SPECIFIED & hard.keys():
            section, _, resource_name = key.rpartition(".")
            if resource_name not in (container_resources.get(section or "requests") or {}):
                missing.setdefault(key, []).append(container["name"])
    if missing:
        texts = [f"{key} for: {','.join(sorted(containers))}" for key, containers in sorted(missing.items())]
        raise _forbidden_error(resource, pod, f"failed quota: {name}: must specify {'; '.join(texts)}")


def _forbidden_error(resource: Resource, obj: Object, why: str) -> ApiError:
    return forbidden(resource.name, obj["metadata"].get("name") or "Unknown", why)
