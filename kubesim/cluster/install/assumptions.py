"""Build the sentence in which a command's answer states what it has assumed about the user's real cluster:

    This assumes that the nodes run no system Pods (...); that no operator makes Pods for Kafka.

It is part of the answer because warnings go to standard error, where they are easily missed. Each ``about_`` function returns the
*clauses* on one topic, and ``as_sentence`` joins them.

A *dump*, or snapshot, has the objects of a real cluster, and leaves less to assume. *Generated* nodes are those of the default size
that kubesim makes up. *System Pods* are those that real nodes run beside the user's, such as kube-proxy.

A ``Manifest`` is all that the user has given to apply: ``items`` has the objects, and ``releases`` an entry for each Helm chart.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from kubesim._base.spelling import spell_option
from kubesim.api.kinds.priorityclass import SYSTEM_CLASSES
from kubesim.api.meta import annotations_of, name_of, owner_references_of, phase_of
from kubesim.api.reading.documents import value_at
from kubesim.api.resources import CPU, MEMORY
from kubesim.api.volume_annotations import PROVISIONED_BY
from kubesim.cluster.applying.applied_storage import CLASSES, built_in_class
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.install.installing import FAILED_HOOK, UNFINISHED_HOOK
from kubesim.cluster.install.least_room import least_room
from kubesim.cluster.plane.assemble import STORAGE_CLASS, STORAGE_DRIVER
from kubesim.report.units import format_count
from kubesim.scheduler.pending import volume_mismatch
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object
from kubesim.workload.exported import without
from kubesim.workload.manifests import ChartRelease, Manifest, pod_specs
from kubesim.workload.nodes import CAPACITY

# A custom resource with one of these fields anywhere in its spec probably creates Pods.
WORKLOAD_FIELD_NAMES = frozenset(("containers", "replicas", "instances", "resources", "podTemplate", "image", "minReplicaCount"))
NO_SYSTEM_PODS = "the nodes run no system Pods"
WITHOUT_GENERATED = f"{spell_option('--nodes 0')} leaves them out"
GENERATED_SIZE = f"{CAPACITY[CPU]} CPUs and {CAPACITY[MEMORY]}"
EMPTY_GENERATED_NODES = f"the nodes have {GENERATED_SIZE}, and run no system Pods"
_GENERATED_NAME = re.compile(r"node-\d+")


def as_sentence(clauses: list[str]) -> str:
    """Return the sentence with these assumptions, or "" if there are none."""
    return f"This assumes that {'; that '.join(clauses)}." if clauses else ""


def of_run(cluster: Cluster, manifest: Manifest) -> list[str]:
    """Return all clauses for the commands ``run`` and ``explain``, once the manifests have been installed."""
    clauses = [*about_charts(cluster, manifest), *about_nodes(cluster, manifest)]
    clauses += _about_node_count(cluster)
    clauses += about_volumes(cluster, manifest)
    if failed := dict.fromkeys(each.label for each in cluster.warnings if each.code == FAILED_HOOK):
        clauses.append(f"Helm gets past {_name_hooks(failed)}, which failed")
    if hooks := dict.fromkeys(each.label for each in cluster.warnings if each.code == UNFINISHED_HOOK):
        clauses.append(f"Helm gets past {_name_hooks(hooks)}, which did not finish in {'its' if len(hooks) == 1 else 'their'} turn")
    if kinds := sorted({item.object["kind"] for item in manifest.items if _is_custom_workload(item.object)}):
        clauses.append(f"no operator makes Pods for {list_briefly(kinds)}")
    return clauses


def _name_hooks(labels: Collection[str]) -> str:
    noun = "hook" if len(labels) == 1 else "hooks"
    return f"the {noun} {list_briefly(labels)}"


def _about_node_count(cluster: Cluster) -> list[str]:
    """Name the rules that pass on the generated nodes, but might not on fewer or on tainted ones."""
    if cluster.config.snapshot is not None:
        return []
    # A DaemonSet has one Pod for each node, however many nodes there are.
    specs = [pod["spec"] for pod in cluster.objects("pods") if all(each["kind"] != "DaemonSet" for each in owner_references_of(pod))]
    rules = sorted({rule for spec in specs for rule in _separating_rules(spec)})
    if not rules or len(specs) < 2:
        return []
    nodes = list(cluster.objects("nodes"))
    if len(nodes) < 2 or not all(_is_generated(node) and not node["spec"].get("taints") for node in nodes):
        return []
    if not all(spec.get("nodeName") for spec in specs):
        return []  # a Pod is pending even here, and the answer explains why
    count = format_count(len(nodes), "untainted node")
    return [f"you have {count}, which matters for the Pods' {' and '.join(rules)} ({spell_option('--nodes or --nodes-file')} gives yours)"]


def _separating_rules(spec: Object) -> Iterator[str]:
    """Yield the rules of a Pod that keep Pods apart, however large the nodes are."""
    if value_at(spec, "affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution"):
        yield "anti-affinity"
    if any(each["whenUnsatisfiable"] == "DoNotSchedule" for each in spec.get("topologySpreadConstraints") or ()):
        yield "topology spread"
    if any(port.get("hostPort") for container in spec["containers"] for port in container.get("ports") or ()):
        yield "host ports"


def about_volumes(cluster: Cluster, manifest: Manifest) -> list[str]:
    """Name the claims that are bound only thanks to kubesim's own StorageClass. A cluster without such a class leaves them Pending."""
    snapshot = cluster.config.snapshot
    has_dumped_classes = snapshot is not None and snapshot.objects.get(CLASSES)
    if has_dumped_classes or not manifest.items or built_in_class(cluster.apiserver) is None:
        return []
    volumes = list(cluster.objects("persistentvolumes"))
    provisioned = {name_of(each) for each in volumes if _is_from_built_in_class(each)}
    claims = [each for each in cluster.objects("persistentvolumeclaims") if each["spec"].get("volumeName") in provisioned]
    if not claims:
        return []
    clause = f"you have a default StorageClass, here {STORAGE_CLASS}, that provisions the claim {name_of(claims[0])}"
    if len(claims) > 1:
        clause += f" and {len(claims) - 1:,} more"
    # A volume that stays unused was probably meant for the claim. So it is compared with the claim as that was before it was bound.
    unused = [each for each in volumes if phase_of(each) == "Available"]
    if mismatch := volume_mismatch(without(claims[0], "spec", ("volumeName",)), unused):
        clause += f" ({name_of(claims[0])} needs {mismatch.asked}, but {mismatch.offered})"
    return [clause]


def _is_from_built_in_class(volume: Object) -> bool:
    is_of_class = volume["spec"].get("storageClassName") == STORAGE_CLASS
    return is_of_class and annotations_of(volume).get(PROVISIONED_BY) == STORAGE_DRIVER


def _is_custom_workload(obj: Object) -> bool:
    """Whether an object is a custom resource for which an operator, which is not simulated, would probably create Pods."""
    group, _, _ = obj["apiVersion"].rpartition("/")
    # A built-in API group either has no dot, as "apps", or ends with ".k8s.io".
    is_custom = "." in group and not group.endswith((".k8s.io", "kubesim.dev"))
    return is_custom and has_workload_field(obj.get("spec"))


def has_workload_field(value: Any) -> bool:
    """Whether the spec of a custom resource suggests that its operator creates Pods."""
    if isinstance(value, dict):
        return not WORKLOAD_FIELD_NAMES.isdisjoint(value) or any(map(has_workload_field, value.values()))
    return isinstance(value, list) and any(map(has_workload_field, value))


def about_charts(cluster: Cluster, manifest: Manifest) -> list[str]:
    """Say for each Helm chart whether it is a new release or upgrades a release. On an empty cluster, that goes without saying."""
    has_dump = cluster.config.snapshot is not None
    return [_release_clause(each) for each in manifest.releases if has_dump or each.is_upgrade or each.others]


def _release_clause(release: ChartRelease) -> str:
    """Return the clause for one chart. ``release.others`` are the cluster's existing releases of the same chart."""
    if release.is_upgrade:
        dropped = list_briefly([f"{kind} {name}" for _, kind, name in release.dropped])
        effect = f", which deletes {dropped}" if dropped else ""
        return f"the chart upgrades the release {release.namespace}/{release.name} with its default values{effect}"
    clause = f"the chart is a new release in the namespace {release.namespace}"
    if release.is_ambiguous:
        return f"{clause}, since the release to upgrade is ambiguous: {' or '.join(release.others)}"
    return f"{clause}, beside {list_briefly(release.others)}" if release.others else clause


def has_dumped_pods(cluster: Cluster) -> bool:
    """Whether the Pods of a real cluster were loaded, so that its system Pods are known."""
    snapshot = cluster.config.snapshot
    if snapshot is None or not snapshot.objects.get("pods"):
        return False
    # A snapshot may also be of a simulated cluster. That of a real one lists the dumped kinds, or holds objects in their dumped state.
    return bool(snapshot.kinds or snapshot.held)


def about_nodes(cluster: Cluster, manifest: Manifest, moment: str = "") -> Iterator[str]:
    """Yield what is assumed of the nodes, with the room that they have left, from which the user can tell if system Pods would fit too.

    The room is the least up to now. ``moment`` tells the user when that is, as in " before an outage".
    """
    manifest_nodes = {name_of(item.object) for item in manifest.items if item.object["kind"] == "Node"}
    generated = {name_of(node) for node in cluster.config.nodes if _is_generated(node)} - manifest_nodes
    if has_dumped_pods(cluster):
        if generated:
            yield f"you have {format_count(len(generated), 'generated node')} of {GENERATED_SIZE} beside those of the dump"
        return
    nodes = {name_of(node): node for node in cluster.objects("nodes")}
    pods = [pod for pod in cluster.objects("pods") if pod["spec"].get("nodeName") in nodes]
    # A rolling upgrade gives the nodes new names, so below they are told apart by their size.
    of_generated_size = {name for name, node in nodes.items() if _has_generated_size(node)} - manifest_nodes
    subject = NO_SYSTEM_PODS
    if generated and manifest_nodes:
        count = sum(pod["spec"]["nodeName"] in of_generated_size for pod in pods)
        extra = f"you have {format_count(len(generated), 'generated node')} of {GENERATED_SIZE} beside those of the manifests"
        yield f"{extra} ({format_count(count, 'Pod')} landed there; {WITHOUT_GENERATED})"
    elif generated and len(of_generated_size) < len(nodes):  # the others come from a node pool, for example
        yield f"the generated nodes have {GENERATED_SIZE}"
    elif generated and not pods:
        yield f"the nodes have {GENERATED_SIZE}, the size of generated nodes ({spell_option('--nodes-file')} can give another)"
    elif generated:
        subject = EMPTY_GENERATED_NODES
    if pods:
        yield f"{subject}{_given_system_pods(manifest)} (the least room left on a node{moment}: {least_room(nodes, pods)})"


def about_new_nodes(nodes: Iterable[Object], manifest: Manifest) -> list[str]:
    """Like ``about_nodes``, but for nodes on which nothing has run yet. The clauses hold wherever the Pods will land."""
    has_own = any(item.object["kind"] == "Node" for item in manifest.items)
    are_generated = list(map(_is_generated, nodes))
    exception = _given_system_pods(manifest)
    if has_own and any(are_generated):
        return [
            f"you have the generated nodes of {GENERATED_SIZE} beside those of the manifests ({WITHOUT_GENERATED})",
            NO_SYSTEM_PODS + exception,
        ]
    clause = EMPTY_GENERATED_NODES if are_generated and all(are_generated) else NO_SYSTEM_PODS
    return [clause + exception]


def _given_system_pods(manifest: Manifest) -> str:
    """Return the words that follow "no system Pods" if the manifests have some, or else ""."""
    for namespace, spec in pod_specs(manifest):
        class_name = str(spec.get("priorityClassName"))  # the spec may not have been validated yet
        if namespace == "kube-system" or class_name in SYSTEM_CLASSES:
            return " other than those of the manifests"
    return ""


def _has_generated_size(node: Object) -> bool:
    return bool(node.get("status", {}).get("allocatable") == CAPACITY)


def _is_generated(node: Object) -> bool:
    return bool(_GENERATED_NAME.fullmatch(name_of(node))) and _has_generated_size(node)
