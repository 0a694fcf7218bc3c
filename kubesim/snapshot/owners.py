"""Handle the Pods in a cluster dump whose owner is missing from the dump, or whose controller is not simulated.

Missing ReplicaSets and DaemonSets are rebuilt from their Pods. Other missing owners are treated as existing, so that the garbage collector
keeps their dependents. When a Pod of such an owner is deleted, ``replacer.py`` creates a copy of it.
"""

from kubesim.api import selectors
from kubesim.api.meta import (
    PLACEHOLDER_ANNOTATION,
    annotations_of,
    controller_of,
    controller_reference,
    is_terminating,
    key_of,
    labels_of,
    name_of,
    namespace_of,
    owner_references_of,
    uid_of,
    with_labels,
)
from kubesim.client.owners import controller_uid_of
from kubesim.controllers.daemonset.template import REQUIRED, TEMPLATE_GENERATION_LABEL, Template, target_node
from kubesim.controllers.deployment.rollout import DEPLOYMENTS, HASH_LABEL, REPLICA_SETS, equal_ignoring_hash
from kubesim.controllers.revision_history import REVISION_HASH_LABEL
from kubesim.scheduler.state import is_terminal
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.replacer import template_from
from kubesim.types import Object

DAEMON_SETS = "daemonsets.apps"
STATEFUL_SETS = "statefulsets.apps"
JOBS = "jobs.batch"
POD_OWNERS = (REPLICA_SETS, "replicationcontrollers", DAEMON_SETS, STATEFUL_SETS, JOBS)
BUDGETS = "poddisruptionbudgets.policy"
PodsByOwner = dict[str, list[Object]]


def pods_by_owner(snapshot: Snapshot) -> PodsByOwner:
    """Group the Pods by their controller's uid, oldest first. Pods without a controller are under the empty string."""
    return by_owner(sorted(snapshot.all("pods"), key=creation_time))


def by_owner(objects: list[Object]) -> dict[str, list[Object]]:
    """Group objects by their controller's uid, in their given order."""
    found: dict[str, list[Object]] = {}
    for obj in objects:
        found.setdefault(controller_uid_of(obj), []).append(obj)
    return found


def creation_time(obj: Object) -> str:
    """The key that sorts objects by age, the oldest first."""
    return str(obj["metadata"]["creationTimestamp"])


def add_owners(snapshot: Snapshot, pods: PodsByOwner, replace_pods: bool) -> None:
    """Give the dumped Pods the owners that they need, and add a warning for each assumption.

    A missing ReplicaSet or DaemonSet is rebuilt. With ``replace_pods``, any other owner that is not simulated is registered, so that its
    deleted Pods are replaced by copies. Owners that are still missing are then recorded as existing.

    Last, the counts in statuses are read: they show Pods that the dump lacks, and how many Pods each PodDisruptionBudget expects.
    """
    simulated_uids = {uid_of(owner) for owner in snapshot.all(*POD_OWNERS)}
    rebuilt = []
    copied = []
    for owner_uid, owned_pods in pods.items():
        owner = controller_of(owned_pods[0])
        if owner is None or owner_uid in simulated_uids or owner["kind"] == "Node":
            continue
        active_pods = filter_active(owned_pods)
        if not active_pods:
            continue
        description = f"{owner['kind']} {namespace_of(owned_pods[0])}/{owner['name']}"
        if owner["apiVersion"] == "apps/v1" and owner["kind"] in _BUILDERS and _common_labels(owned_pods):
            _BUILDERS[owner["kind"]](snapshot, owner, owned_pods, active_pods)
            rebuilt.append(description)
        elif replace_pods:
            snapshot.replaced_owners.add(owner_uid)
            copied.append(description)
    _link_to_deployments(snapshot)
    snapshot.warn("absent ReplicaSets and DaemonSets are rebuilt from their Pods", rebuilt)
    snapshot.warn("deleted Pods of absent or custom controllers are replaced by copies", copied)
    _record_absent_owners(snapshot)
    _warn_of_missing_pods(snapshot, pods)
    # The ``status.expectedPods`` of each PodDisruptionBudget, by its uid.
    snapshot.expected_pods = {uid_of(each): count for each in snapshot.all(BUDGETS) if (count := _expected_pods(each))}


def is_placeholder(obj: Object) -> bool:
    """Whether kubesim has made up an object, because the dump lacks it."""
    return PLACEHOLDER_ANNOTATION in annotations_of(obj)


def filter_active(pods: list[Object]) -> list[Object]:
    """The Pods that have neither ended nor been deleted."""
    return [pod for pod in pods if not is_terminal(pod) and not is_terminating(pod)]


def _warn_of_missing_pods(snapshot: Snapshot, pods: PodsByOwner) -> None:
    """Warn of the workloads whose status counts more Pods than the dump has."""
    names = (key_of(each) for each in snapshot.all(*POD_OWNERS) if _reported_pods(each) > len(pods.get(uid_of(each), ())))
    # A ``general`` warning is shown by every what-if analysis, not only by those that involve the named objects.
    snapshot.warn("workloads report more Pods than the dump has, so nodes may look emptier than they are", names, general=True)


def _reported_pods(owner: Object) -> int:
    """Return the number of Pods that a workload's status reports. The name of that field depends on the workload's kind."""
    return int(max(owner.get("status", {}).get(name, 0) for name in ("replicas", "currentNumberScheduled", "active")))


def _expected_pods(budget: Object) -> int:
    """Return a PodDisruptionBudget's ``status.expectedPods``, or 0 if its controller had failed to compute it."""
    status = budget.get("status", {})
    return 0 if any(each.get("reason") == "SyncFailed" for each in status.get("conditions", ())) else int(status.get("expectedPods", 0))


def _record_absent_owners(snapshot: Snapshot) -> None:
    objects = snapshot.every_object()
    present = set(map(uid_of, objects))
    references = (owner for obj in objects for owner in owner_references_of(obj))
    absent = {owner["uid"]: f"{owner['kind']} {owner['name']}" for owner in references if owner["uid"] not in present}
    snapshot.absent_owners = set(absent)
    snapshot.warn("absent owners count as existing, so their dependents stay", absent.values())


def _common_labels(objects: list[Object]) -> dict[str, str]:
    """Return the labels that all of the objects have, except those that identify the revision of a Pod template."""
    # Each pair is the (key, value) of a label.
    shared = (pair for pair in labels_of(objects[0]).items() if all(pair in labels_of(obj).items() for obj in objects))
    return {key: value for key, value in shared if key not in (REVISION_HASH_LABEL, TEMPLATE_GENERATION_LABEL)}


def _add_placeholder_owner(snapshot: Snapshot, resource: str, owner: Object, pods: list[Object], template: Object, **spec: object) -> None:
    """Add a workload in place of the missing ``owner`` (an owner reference). It selects ``pods`` by the labels that they share."""
    labels = _common_labels(pods)
    metadata = {"uid": owner["uid"], "generation": 1, "creationTimestamp": creation_time(pods[0]), "labels": labels}
    spec |= {"selector": {"matchLabels": labels}, "template": template}
    snapshot.get_or_add_placeholder(resource, namespace_of(pods[0]), owner["name"], metadata, spec=spec)


def _rebuild_replica_set(snapshot: Snapshot, owner: Object, pods: list[Object], active_pods: list[Object]) -> None:
    _add_placeholder_owner(snapshot, REPLICA_SETS, owner, pods, template_from(active_pods[-1]), replicas=len(active_pods))


def _rebuild_daemon_set(snapshot: Snapshot, owner: Object, pods: list[Object], active_pods: list[Object]) -> None:
    """Rebuild a DaemonSet from its Pods. Its update strategy is OnDelete, so that it replaces none of them."""
    template = template_from(active_pods[-1])
    _guess_node_selection(snapshot, owner, pods, template)
    _add_placeholder_owner(snapshot, DAEMON_SETS, owner, pods, template, updateStrategy={"type": "OnDelete"})


def _guess_node_selection(snapshot: Snapshot, owner: Object, pods: list[Object], template: Object) -> None:
    """Change a rebuilt DaemonSet's template so that it selects no node that is without one of its ``pods``.

    The controller overwrites each Pod's node affinity, so the original is guessed from the labels of the nodes that have a Pod.
    """
    spec = template["spec"]
    affinity = {key: value for key, value in spec.pop("affinity", {}).items() if key != "nodeAffinity"}
    # Parse the template as the DaemonSet controller does. The first result of its ``fits`` says whether a node should get a Pod.
    stand_in_daemon_set = {**owner, "metadata": {**owner, "namespace": ""}, "spec": {"template": template}}
    parsed_template = Template(stand_in_daemon_set, hash_="")
    node_names = set(map(target_node, pods))
    # The nodes that have a Pod, and the nodes that have none although the template would put one there.
    with_pod = [node for node in snapshot.all("nodes") if name_of(node) in node_names]
    without_pod = [node for node in snapshot.all("nodes") if name_of(node) not in node_names and parsed_template.fits(node)[0]]
    shared_node_labels = _common_labels(with_pod) if with_pod else {}
    # Prefer one label that separates the two sets of nodes, trying the hostname last. Otherwise exclude nodes by name.
    for key in sorted(shared_node_labels, key=lambda key: key == "kubernetes.io/hostname"):
        if without_pod and all(labels_of(node).get(key) != shared_node_labels[key] for node in without_pod):
            spec["nodeSelector"] = {**spec.get("nodeSelector", {}), key: shared_node_labels[key]}
            without_pod = []
    if without_pod:
        fields = [{"key": "metadata.name", "operator": "NotIn", "values": [name_of(node)]} for node in without_pod]
        affinity["nodeAffinity"] = {REQUIRED: {"nodeSelectorTerms": [{"matchFields": fields}]}}
    if affinity:
        spec["affinity"] = affinity


_BUILDERS = {"ReplicaSet": _rebuild_replica_set, "DaemonSet": _rebuild_daemon_set}


def _link_to_deployments(snapshot: Snapshot) -> None:
    """Make each rebuilt ReplicaSet a dependent of the Deployment that its name implies.

    If a Deployment has no up-to-date ReplicaSet, the newest rebuilt one gets the Deployment's template, so that no rollout starts.
    """
    newest_first = sorted(snapshot.all(REPLICA_SETS), key=creation_time, reverse=True)
    up_to_date = set()  # the uids of the Deployments that have a ReplicaSet with their current template
    # The dump's own ReplicaSets, which have a controller, come first. They only fill ``up_to_date``, which the rebuilt ones then read.
    for replica_set in sorted(newest_first, key=lambda each: controller_of(each) is None):
        metadata = replica_set["metadata"]
        template_hash = labels_of(replica_set).get(HASH_LABEL)  # a Deployment names its ReplicaSets "NAME-HASH"
        is_rebuilt = template_hash is not None and is_placeholder(replica_set) and "ownerReferences" not in metadata
        deployment_name = metadata["name"].removesuffix(f"-{template_hash}")
        deployment = snapshot.get(DEPLOYMENTS, metadata["namespace"], deployment_name)
        if not is_rebuilt:
            if deployment and equal_ignoring_hash(replica_set["spec"]["template"], deployment["spec"]["template"]):
                up_to_date.add(uid_of(deployment))
            continue
        spec = replica_set["spec"]
        if deployment is None or not selectors.from_object(deployment["spec"]["selector"]).matches(metadata["labels"]):
            # The dump has no matching Deployment. Make up one with a uid, only to build the owner reference from it.
            # ``with_identity`` derives the uid from its first argument and the object's key.
            absent_metadata = {"name": deployment_name, "namespace": metadata["namespace"]}
            deployment = snapshot.with_identity("absent", {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": absent_metadata})
        elif uid_of(deployment) not in up_to_date:
            up_to_date.add(uid_of(deployment))
            spec = {**spec, **_selector_and_template_with(deployment["spec"], {HASH_LABEL: template_hash})}
        owned = {**metadata, "ownerReferences": [controller_reference(deployment)]}
        snapshot.put(REPLICA_SETS, {**replica_set, "metadata": owned, "spec": spec})


def _selector_and_template_with(spec: Object, label: Object) -> Object:
    """Return the selector and the Pod template of a Deployment's spec, with ``label`` added to both."""
    selector = spec["selector"]
    template = spec["template"]
    return {
        "selector": {**selector, "matchLabels": {**selector.get("matchLabels", {}), **label}},
        "template": with_labels(template, label),
    }
