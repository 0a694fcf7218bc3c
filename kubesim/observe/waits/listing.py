"""List what waits in a whole cluster, or say what one Pod waits for."""

from collections.abc import Collection, Iterable, Mapping

from kubesim.api.problems import ONLY_CLAIMS
from kubesim.errors import CodedText, code_of
from kubesim.observe.waits.claims import claim_names, claim_waits
from kubesim.observe.waits.pods import pod_waits, reason_of
from kubesim.observe.waits.wait import Diagnoser, Lister, Wait, name_of
from kubesim.observe.waits.workloads import Workloads
from kubesim.types import Object

# The controller that each workload resource needs, by upstream's name.
CONTROLLERS = {
    "cronjobs.batch": "cronjob-controller",
    "daemonsets.apps": "daemonset-controller",
    "deployments.apps": "deployment-controller",
    "horizontalpodautoscalers.autoscaling": "horizontal-pod-autoscaler-controller",
    "jobs.batch": "job-controller",
    "replicasets.apps": "replicaset-controller",
    "replicationcontrollers": "replicationcontroller-controller",
    "statefulsets.apps": "statefulset-controller",
}


def waits(
    objects: Lister,
    kinds: Mapping[str, str],
    controllers: Collection[str],
    drivers: Collection[str] = (),
    schedulers: Collection[str] = (),
    kubelet_messages: Iterable[tuple[str, str]] = (),
    rejections: Mapping[str, str] | None = None,
    diagnose: Diagnoser | None = None,
) -> list[Wait]:
    """Return everything that waits, in a fixed order: claims, Pods, workloads, Services. O(objects).

    Args:
        objects: Lists the objects of a resource.
        kinds: The kind of each resource that the cluster stores.
        controllers: The names of the controllers that run.
        drivers: The volume types beyond ``LOCAL_VOLUMES`` that nodes can mount.
        schedulers: The names of the scheduler's profiles; empty if they are not known.
        kubelet_messages: Reasons that the kubelets report and the API does not show, as (``namespace/name`` of a Pod, message).
        rejections: For each workload, such as ``StatefulSet default/db``, why a kubelet last rejected one of its Pods.
        diagnose: Finds the ``causes`` of a Pod that the scheduler has rejected.
    """
    result = list(_disabled_controller_waits(objects, kinds, controllers))
    if "persistentvolumeclaims" in kinds:
        result.extend(claim_waits(objects, controllers))
    disabled = [resource for resource, controller in CONTROLLERS.items() if controller not in controllers]
    waiting_pods, failures = pod_waits(objects, drivers, schedulers, _kubelet_reasons(kubelet_messages), diagnose)
    failures = {**(rejections or {}), **failures}
    result.extend(waiting_pods)
    result.extend(Workloads(objects, failures).waits({name: kind for name, kind in kinds.items() if name not in disabled}))
    result.extend(_service_waits(objects, has_endpoints="endpointslice-controller" in controllers))
    return result


def pod_cause(
    pod: Object, objects: Lister, controllers: Collection[str], drivers: Collection[str], kubelet_messages: Iterable[tuple[str, str]]
) -> str:
    """Return what one Pod and its claims wait for, without the scheduler's own message. The arguments are those of ``waits``."""
    reason = reason_of(pod, drivers)
    if not reason.text:
        return ""
    waits_for = pod_waits_for(pod, objects, drivers, (), kubelet_messages)
    is_schedulers_message = reason.kind in ("scheduler", "node") and waits_for == reason.text
    causes = [] if is_schedulers_message else [waits_for]
    code = "" if causes else ONLY_CLAIMS
    if claims := claim_names(pod):
        causes += [
            f"{each.object}, which waits for {each.waits_for}" for each in claim_waits(objects, controllers) if each.object in claims
        ]
    return CodedText(code, "; and for ".join(causes))


def pod_waits_for(
    pod: Object, objects: Lister, drivers: Collection[str], schedulers: Collection[str], kubelet_messages: Iterable[tuple[str, str]]
) -> str:
    """Return what ``waits`` says of one Pod; "" if that is ready or has ended."""
    if not reason_of(pod, drivers).text:
        return ""

    def objects_with_one_pod(resource: str) -> Iterable[Object]:
        return [pod] if resource == "pods" else objects(resource)

    (wait,), _ = pod_waits(objects_with_one_pod, drivers, schedulers, _kubelet_reasons(kubelet_messages))
    return wait.waits_for


def _kubelet_reasons(kubelet_messages: Iterable[tuple[str, str]]) -> dict[str, str]:
    reasons: dict[str, str] = {}
    for pod, message in kubelet_messages:
        if code_of(message) == "probe":  # a Pod's only message, which follows the reason from its status
            reasons[pod] = message
        else:
            reasons[pod] = f"{reasons[pod]}; {message}" if pod in reasons else f"its kubelet: {message}"
    return reasons


def _disabled_controller_waits(objects: Lister, kinds: Mapping[str, str], controllers: Collection[str]) -> Iterable[Wait]:
    for resource, controller in CONTROLLERS.items():
        if controller in controllers or resource not in kinds:
            continue
        for obj in objects(resource):
            yield Wait(name_of(kinds[resource], obj), f"the {controller}, which is switched off")


def _service_waits(objects: Lister, has_endpoints: bool) -> Iterable[Wait]:
    endpoints = endpoint_counts(objects)
    for service in objects("services"):
        spec = service["spec"]
        key = (service["metadata"]["namespace"], service["metadata"]["name"])
        name = name_of("Service", service)
        if has_endpoints and spec.get("selector") and not endpoints.get(key):
            selector = ",".join(f"{label}={value}" for label, value in spec["selector"].items())
            yield Wait(name, f"a ready Pod that matches its selector {selector}")
        if spec.get("type") == "LoadBalancer" and not ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress"):
            yield Wait(name, "an external address from the service-lb-controller")


def endpoint_counts(objects: Lister) -> dict[tuple[str, str], int]:
    """The number of ready addresses of each Service, by (namespace, name), from its EndpointSlices."""
    addresses: dict[tuple[str, str], set[str]] = {}
    for endpoint_slice in objects("endpointslices.discovery.k8s.io"):
        service = (endpoint_slice["metadata"].get("labels") or {}).get("kubernetes.io/service-name")
        if service is None:
            continue
        found = addresses.setdefault((endpoint_slice["metadata"]["namespace"], service), set())
        for endpoint in endpoint_slice.get("endpoints") or ():
            if (endpoint.get("conditions") or {}).get("ready", True):
                found.update(endpoint.get("addresses") or ())
    return {key: len(found) for key, found in addresses.items()}
