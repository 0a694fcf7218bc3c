"""Checks of what must hold once a cluster's controllers have finished their work: ``assert not invariants.broken(cluster.objects)``.

Each check returns one message per violation. Calling a rule, such as ``REPLICAS(text)``, adds the rule's code and name to the text.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable

from kubesim.api import meta
from kubesim.testing.rules import CAPACITY, ENDPOINTS, OWNERS, REPLICAS
from kubesim.testing.watchdog import is_owned, is_terminal, overcommitted
from kubesim.types import Object

Lister = Callable[[str], Iterable[Object]]  # resource -> its objects, in all namespaces


def broken(objects: Lister) -> list[str]:
    """Run all checks of this module, and return the messages of the violations."""
    return [*replica_sets(objects), *deployments(objects), *dangling(objects), *endpoints(objects), *overcommits(objects)]


def replica_sets(objects: Lister) -> list[str]:
    """Check that a ReplicaSet's active Pods, status and spec agree, and all its Pods are available."""
    active_pods = filter(_is_active, objects("pods"))
    active_counts = Counter(reference["uid"] for pod in active_pods for reference in meta.owner_references_of(pod))
    result = []
    for each in objects("replicasets.apps"):
        wanted = each["spec"]["replicas"]
        status = each.get("status") or {}
        counts = (active_counts[meta.uid_of(each)], status.get("replicas", 0), status.get("availableReplicas", 0))
        if counts != (wanted, wanted, wanted):
            result.append(REPLICAS(f"{_name(each)} wants {wanted} Pods and has {counts} (active, in its status, available)"))
    return result


def deployments(objects: Lister) -> list[str]:
    """Check that only the ReplicaSet of a Deployment's current template has Pods, and the Deployment's status agrees."""
    replica_set_list = list(objects("replicasets.apps"))
    result = []
    for each in objects("deployments.apps"):
        if each["spec"].get("paused"):
            continue
        wanted = each["spec"]["replicas"]
        status = each.get("status") or {}
        owned = [candidate for candidate in replica_set_list if is_owned(candidate, each)]
        sizes = sorted((candidate["spec"]["replicas"] for candidate in owned), reverse=True)
        if sum(sizes) != wanted or sizes[:1] != [wanted]:  # one ReplicaSet must have all the replicas, and the others none
            result.append(REPLICAS(f"{_name(each)} wants {wanted} Pods; its ReplicaSets want {sizes}"))
        images = _images(each["spec"]["template"])
        for candidate in owned:
            if candidate["spec"]["replicas"] and _images(candidate["spec"]["template"]) != images:
                result.append(REPLICAS(f"{_name(candidate)} has Pods but not the images of {_name(each)}"))
        status_counts = [status.get(key, 0) for key in ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")]
        if status_counts != [wanted] * 4 or status.get("observedGeneration") != each["metadata"]["generation"]:
            result.append(REPLICAS(f"{_name(each)} wants {wanted} Pods; its status says {status_counts} (all, updated, ready, available)"))
    return result


def dangling(objects: Lister) -> list[str]:
    """Check that every Deployment or ReplicaSet that a ReplicaSet or Pod names as its owner exists."""
    uids = {each["metadata"]["uid"] for resource in ("deployments.apps", "replicasets.apps") for each in objects(resource)}
    problems = []
    for obj in (*objects("replicasets.apps"), *objects("pods")):
        for reference in meta.owner_references_of(obj):
            if reference["kind"] in ("Deployment", "ReplicaSet") and reference["uid"] not in uids:
                problems.append(OWNERS(f"{_name(obj)} belongs to {reference['kind']} {reference['name']}, which is gone"))
    return problems


def endpoints(objects: Lister) -> list[str]:
    """Check that the ready addresses of a Service are those of the ready Pods that it selects, each once."""
    addresses = defaultdict(list)  # by the namespace and the name of their Service
    for endpoint_slice in objects("endpointslices.discovery.k8s.io"):
        key = meta.namespace_of(endpoint_slice), meta.labels_of(endpoint_slice).get("kubernetes.io/service-name", "")
        for endpoint in endpoint_slice.get("endpoints") or ():
            if (endpoint.get("conditions") or {}).get("ready", True):
                addresses[key].extend(endpoint["addresses"])
    pods = [*filter(_is_ready, objects("pods"))]
    result = []
    for service in objects("services"):
        selector = service["spec"].get("selector")
        if not selector:
            continue
        namespace = meta.namespace_of(service)
        expected = sorted(pod["status"]["podIP"] for pod in pods if pod["metadata"]["namespace"] == namespace and _selects(selector, pod))
        actual = sorted(addresses[namespace, meta.name_of(service)])
        if actual != expected:
            result.append(ENDPOINTS(f"{_name(service)} has the endpoints {actual}; its ready Pods are {expected}"))
    return result


def overcommits(objects: Lister) -> list[str]:
    """Check that the Pods on a node request no more than it can allocate."""
    by_node = defaultdict(list)
    for pod in objects("pods"):
        if pod["spec"].get("nodeName") and not is_terminal(pod):
            by_node[pod["spec"]["nodeName"]].append(pod)
    results = ((node, overcommitted(node, by_node[meta.name_of(node)])) for node in objects("nodes"))
    return [CAPACITY(f"{_name(node)} is overcommitted: {excess}") for node, excess in results if excess]


def _is_active(pod: Object) -> bool:
    return not is_terminal(pod) and not meta.is_terminating(pod)


def _is_ready(pod: Object) -> bool:
    conditions = (pod.get("status") or {}).get("conditions") or ()
    return _is_active(pod) and any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def _selects(selector: Object, pod: Object) -> bool:
    return selector.items() <= meta.labels_of(pod).items()


def _images(template: Object) -> list[str]:
    return [container["image"] for container in template["spec"]["containers"]]


def _name(obj: Object) -> str:
    return f"{obj.get('kind', 'object')} {meta.key_of(obj)}"
