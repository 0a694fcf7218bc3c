"""Checks of what must hold once a cluster's controllers have finished their work: ``assert not invariants.broken(cluster.objects)``.

Each check returns one message per violation. Calling a rule, such as ``REPLICAS(text)``, adds the rule's code and name to the text.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial

from kubesim.api import meta
from kubesim.observe.stalled_rollouts import stall_of
from kubesim.testing.invariants.admission import may_refuse
from kubesim.testing.invariants.final_checks import cluster_of, violations
from kubesim.testing.invariants.held_back import runs, without_held_back
from kubesim.testing.invariants.rules import CAPACITY, ENDPOINTS, OWNERS, REPLICAS
from kubesim.testing.invariants.state import REPLICA_SETS, SLICES, Lister
from kubesim.testing.invariants.terms import describe, field, has, images, is_active, is_same_template
from kubesim.testing.invariants.watchdog import ignored_resources, is_admitted, is_owned, is_terminal, overcommitted
from kubesim.types import Object

SLICE_MANAGER_LABEL = "endpointslice.kubernetes.io/managed-by"
_REPLICA_OWNERS = (REPLICA_SETS, "statefulsets.apps", "daemonsets.apps", "replicationcontrollers")


def broken(objects: Lister) -> list[str]:
    """Run all checks of this module, and return the messages of the violations.

    Pass ``cluster.objects`` itself. The checks then also know the time and the controllers that run, and leave out what a webhook, a gate,
    a finalizer or a missing controller holds back. With any other lister, a controller's check is skipped if it reads a kind for which the
    lister has no object.
    """
    _check_lister(objects)
    return list(dict.fromkeys([*_availability(objects), *_consistency(objects), *promises(objects)]))


def promises(objects: Lister) -> list[str]:
    """Run the final checks of each built-in controller on a converged cluster. They hold even if nodes are down or Pods cannot run."""
    _check_lister(objects)
    return list(violations(objects))


def _check_lister(objects: object) -> None:
    if not callable(objects):
        raise TypeError(f"pass the method `cluster.objects`, without calling it; this {type(objects).__name__} is not callable")


def _availability(objects: Lister, exempts_unschedulable: bool = False) -> list[str]:
    if not replica_sets(objects) and not deployments(objects):
        return []
    checked = without_held_back(objects, exempts_unschedulable)
    return [*replica_sets(checked), *deployments(checked)]


def _consistency(objects: Lister) -> list[str]:
    """These checks also apply to a dump, and to a controller of the user that replaces a built-in one."""
    problems = overcommits(objects)
    if runs(objects, "garbage-collector-controller") and not may_refuse(objects, ("pods", REPLICA_SETS), "DELETE"):
        problems += dangling(objects)
    if runs(objects, "endpointslice-controller") and not may_refuse(objects, (SLICES,), "CREATE", "UPDATE"):
        problems += endpoints(objects)
    return problems


def replica_sets(objects: Lister) -> list[str]:
    """Check that a ReplicaSet's active Pods, status and spec agree, and all its Pods are available."""
    active_pods = filter(is_active, objects("pods"))
    active_counts = Counter(reference["uid"] for pod in active_pods for reference in meta.owner_references_of(pod))
    result = []
    for each in objects("replicasets.apps"):
        wanted = each["spec"]["replicas"]
        status = each.get("status") or {}
        counts = (active_counts[meta.uid_of(each)], status.get("replicas", 0), status.get("availableReplicas", 0))
        if counts != (wanted, wanted, wanted):
            found = "{} active, {} in its status and {} available".format(*counts)
            result.append(REPLICAS(f"{describe(each)} wants {wanted} Pods and has {found}"))
    return result


def deployments(objects: Lister) -> list[str]:
    """Check that only the ReplicaSet of a Deployment's current template has Pods, and the Deployment's status agrees.

    A rollout that stalls in Kubernetes too needs only a true status. ``Cluster.waits`` names such a rollout.
    """
    replica_set_list = list(objects("replicasets.apps"))
    result: list[str] = []
    for each in objects("deployments.apps"):
        if each["spec"].get("paused"):
            continue
        wanted = each["spec"]["replicas"]
        owned = [candidate for candidate in replica_set_list if is_owned(candidate, each)]
        if stall_of(each, owned):
            expected_counts = _counts_in_stall(each, owned)
        else:
            expected_counts = [wanted] * 4
            result += _unfinished_rollout(each, owned)
        status = each.get("status") or {}
        status_counts = [status.get(key, 0) for key in ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")]
        if status_counts != expected_counts or status.get("observedGeneration") != each["metadata"]["generation"]:
            found = "{} in all, {} updated, {} ready and {} available".format(*status_counts)
            result.append(REPLICAS(f"{describe(each)} wants {wanted} Pods; its status says {found}"))
    return result


def _counts_in_stall(deployment: Object, owned: list[Object]) -> list[int]:
    """Return the counts of all, updated, ready and available Pods, if each ReplicaSet keeps its size."""
    specs = [each["spec"] for each in owned]
    total = sum(spec["replicas"] for spec in specs)
    updated = sum(spec["replicas"] for spec in specs if is_same_template(spec["template"], deployment["spec"]["template"]))
    return [total, updated, total, total]


def _unfinished_rollout(deployment: Object, owned: list[Object]) -> Iterator[str]:
    wanted = deployment["spec"]["replicas"]
    sizes = sorted((each["spec"]["replicas"] for each in owned), reverse=True)
    if sum(sizes) != wanted or sizes[:1] != [wanted]:  # one ReplicaSet must have all the replicas, and the others none
        yield REPLICAS(f"{describe(deployment)} wants {wanted} Pods; its ReplicaSets want {sizes}")
    wanted_images = images(deployment["spec"]["template"])
    for each in owned:
        if each["spec"]["replicas"] and images(each["spec"]["template"]) != wanted_images:
            yield REPLICAS(f"{describe(each)} has Pods but not the images of {describe(deployment)}")


def dangling(objects: Lister) -> list[str]:
    """Check that every Deployment or ReplicaSet that a ReplicaSet or Pod names as its owner exists."""
    uids = {each["metadata"]["uid"] for resource in ("deployments.apps", "replicasets.apps") for each in objects(resource)}
    problems = []
    for obj in (*objects("replicasets.apps"), *objects("pods")):
        for reference in meta.owner_references_of(obj):
            # A custom kind may have the name of a built-in one.
            is_built_in = reference.get("apiVersion", "apps/v1").startswith("apps/") and reference["kind"] in ("Deployment", "ReplicaSet")
            if is_built_in and reference["uid"] not in uids and not meta.is_terminating(obj):
                problems.append(OWNERS(f"{describe(obj)} belongs to {reference['kind']} {reference['name']}, which is gone"))
    return problems


def endpoints(objects: Lister) -> list[str]:
    """Check that the ready addresses of a Service are those of the ready Pods that it selects, each once."""
    slices = defaultdict(list)  # by the namespace and the name of their Service
    for each in objects("endpointslices.discovery.k8s.io"):
        slices[meta.namespace_of(each), meta.labels_of(each).get("kubernetes.io/service-name", "")].append(each)
    pods = [pod for pod in objects("pods") if is_active(pod) and has(pod, "Ready")]
    result = []
    for service in objects("services"):
        selector = service["spec"].get("selector")
        if not selector or service["spec"].get("publishNotReadyAddresses") or service["spec"].get("type") == "ExternalName":
            continue
        namespace = meta.namespace_of(service)
        expected = sorted(pod["status"]["podIP"] for pod in pods if pod["metadata"]["namespace"] == namespace and _selects(selector, pod))
        actual = sorted(_ready_addresses(slices[namespace, meta.name_of(service)]))
        if actual != expected:
            result.append(ENDPOINTS(f"{describe(service)} has the endpoints {actual}; its ready Pods are {expected}"))
    return result


def _ready_addresses(slices: list[Object]) -> Iterator[str]:
    """The slices of other managers count only if the built-in controller has none, because the user's own may replace it."""
    built_in = [each for each in slices if meta.labels_of(each).get(SLICE_MANAGER_LABEL) == "endpointslice-controller.k8s.io"]
    for each in built_in or slices:
        for endpoint in each.get("endpoints") or ():
            if field(endpoint, "conditions", "ready", default=True):
                yield from endpoint["addresses"]


def overcommits(objects: Lister) -> list[str]:
    """Check that the Pods on a node request no more than it can allocate."""
    by_node = defaultdict(list)
    for pod in objects("pods"):
        if pod["spec"].get("nodeName") and not is_terminal(pod):
            by_node[pod["spec"]["nodeName"]].append(pod)
    cluster = cluster_of(objects)
    ignored = () if cluster is None else ignored_resources(cluster.config.scheduler)
    is_excused = partial(_may_use_unlisted_resources, objects)
    results = ((node, overcommitted(node, by_node[meta.name_of(node)], ignored, is_excused)) for node in objects("nodes"))
    return [CAPACITY(f"{describe(node)} is overcommitted: {excess}") for node, excess in results if excess]


def _may_use_unlisted_resources(objects: Lister, pod: Object) -> bool:
    """Whether a Pod is admitted, and is no replica that a scheduler has placed. Only its owner's template shows who chose the node."""
    owners = (each for resource in _REPLICA_OWNERS for each in objects(resource) if is_owned(pod, each))
    return is_admitted(pod) and all(field(owner, "spec", "template", "spec", "nodeName") for owner in owners)


def _selects(selector: Object, pod: Object) -> bool:
    return selector.items() <= meta.labels_of(pod).items()
