"""Choose the warnings for the result (``Answer``) of a what-if analysis, such as "what if this node is drained?".

The analysis runs on a dump of a real cluster (``Snapshot``), and loading a dump involves assumptions. Those that concern the objects in the
analysis become warnings. The rest are listed in ``Answer.assumptions``, and summarized in one warning.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from kubesim.api.meta import annotations_of, controller_of, key, key_of, name_of, namespace_of
from kubesim.api.node_labels import ZONE, zone_of
from kubesim.api.problems import SCRIPT_NOT_FOLLOWED
from kubesim.api.reading.documents import value_at
from kubesim.api.storage_driver import CSI_NODES, TOPOLOGY_KEY
from kubesim.api.volume_annotations import PROVISIONED_BY
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.plane.autoscaling import SUGGESTION_SOURCE, suggestions
from kubesim.controllers.volume import CLAIMS, CLASSES, VOLUMES, claims_of_pod
from kubesim.controllers.volume.topology import drivers_shown_by, segments_per_volume, well_known_key
from kubesim.report.units import format_count
from kubesim.snapshot.assumptions import AUTOSCALERS
from kubesim.snapshot.coverage import PARTIAL_DUMP_WARNING
from kubesim.snapshot.model import Snapshot, list_briefly
from kubesim.snapshot.start_ups import DumpedStartUps
from kubesim.types import Object
from kubesim.whatif.answer import Answer
from kubesim.whatif.images import failing_images
from kubesim.whatif.pods import has_scheduler, is_active, node_of, owner_uid, pods_on, single_node_claims, workload_of
from kubesim.whatif.self_check import placement_warnings

# What goes wrong if the cluster has objects of a kind and the dump does not.
MISSING_KIND_EFFECTS = {
    "PodDisruptionBudget": "no eviction is refused, no quorum is known, and the result may look falsely safe",
    "PersistentVolume": "only the volumes of well-known drivers tie Pods to a zone or node, and the result may look falsely safe",
    "PersistentVolumeClaim": "Pods are not tied to their volumes",
    "Pod": "the nodes look empty",
    "CSINode": "nodes attach any number of volumes",
    "Service": "no loss of endpoints can be found",
    "ResourceQuota": "only the nodes limit what fits",
    "LimitRange": "new Pods get no default requests",
}


class DisruptionCaveats:
    """The warnings for a drain or an outage of the nodes ``names``. They are collected before the simulation moves any Pod."""

    def __init__(self, cluster: Cluster, names: Sequence[str]) -> None:
        self._cluster = cluster
        self._names = names
        self._competing_pods = competing_pod_keys(cluster)
        self.pods = pods_on(cluster, names)
        self._volume_clause = about_moved_volumes(cluster, self.pods)
        # These name the Pods that the simulated scheduler would not put where they are. Finding them also builds the scheduler's indexes,
        # which all later copies of the cluster then inherit.
        self._model_warnings = placement_warnings(cluster, self.pods)

    def add_to(self, answer: Answer, has_pending_pods: bool, more_kinds: Sequence[str] = ()) -> None:
        """Add the warnings. ``more_kinds`` are needed in the dump besides budgets and volumes."""
        names = list(self._names)
        if has_pending_pods:
            answer.warnings += autoscaler_caveat(self._cluster)
            names += self._competing_pods
        answer.warnings += self._model_warnings
        answer.volume_clause = self._volume_clause
        add_warnings(answer, self._cluster, self.pods, (*more_kinds, "PodDisruptionBudget", "PersistentVolume"), names)


def about_moved_volumes(cluster: Cluster, pods: Iterable[Object]) -> str:
    """Return a clause for ``Answer.assumes`` if these Pods take volumes along only because nothing says where those can be used."""
    peek = cluster.apiserver.peek
    entries = (each for csi_node in filter(drivers_shown_by, cluster.objects(CSI_NODES)) for each in csi_node["spec"]["drivers"])
    without_topology = {each["name"] for each in entries if not each.get("topologyKeys")}
    names: set[str] = set()
    cloud_disks: set[str] = set()  # well-known ones, which are free only since the nodes have no zones
    zones = set(map(zone_of, cluster.objects("nodes")))
    for claim_key in {each for pod in pods for each in single_node_claims(cluster, pod)}:
        volume = peek(VOLUMES, "", value_at(peek(CLAIMS, *claim_key.split("/", 1)), "spec.volumeName") or "")
        storage_class = peek(CLASSES, "", value_at(volume, "spec.storageClassName") or "")
        if volume is None or storage_class is None or "nodeAffinity" in volume["spec"]:
            continue
        driver = storage_class["provisioner"]
        is_stated = TOPOLOGY_KEY in annotations_of(storage_class) or driver in without_topology or not segments_per_volume(storage_class)
        if annotations_of(volume).get(PROVISIONED_BY) == driver and not is_stated:
            group = cloud_disks if well_known_key(storage_class) == ZONE and not any(zones) else names
            group.add(f"{name_of(storage_class)} ({driver})")
    clauses = []
    if cloud_disks:
        disk = f"a volume of the StorageClass {list_briefly(sorted(cloud_disks))}"
        clauses.append(f"all nodes are in one zone, which {disk} cannot leave (give the nodes their zones)")
    if names:
        place = "any node in any zone, unlike a cloud disk or a local one" if len(zones) > 1 else "any node, unlike a local disk"
        disk = f"a volume of the StorageClass {list_briefly(sorted(names))}"
        clauses.append(f"{disk} can move to {place} (annotate the class with {TOPOLOGY_KEY})")
    return "; that ".join(clauses)


def add_warnings(
    answer: Answer, cluster: Cluster, pods: Collection[Object], needed_kinds: Iterable[str], names: Iterable[str] = ()
) -> None:
    """Set the Kubernetes version, the warnings and the assumptions of an answer.

    The warnings are those that concern ``pods`` or the objects in ``names``, and one for each of ``needed_kinds`` that the dump lacks.
    If listing such a kind was forbidden, the answer gets a harmful finding.
    """
    snapshot = cluster.config.snapshot or Snapshot("")
    involved = {*names, *_involved_keys(cluster, pods)}
    specific, general, answer.assumptions = _classify_assumptions(cluster, snapshot, involved)
    kinds = list(needed_kinds)
    if any(map(claims_of_pod, pods)):
        kinds.append("CSINode")
    forbidden = _fail_for_forbidden_kinds(answer, snapshot, pods, kinds)
    lacking = [kind for kind in kinds if snapshot.may_omit_kind(kind) and kind not in forbidden]
    # The most important come first. The warning about a partial dump is among the general ones too, but is kept only once.
    warnings = [f"the {name}: {what}" for name, what in answer.unchecked.items()]  # what was not simulated, such as a webhook
    warnings += answer.warnings
    warnings += [text for text in general if text.startswith(PARTIAL_DUMP_WARNING)]
    warnings += [f"the dump has no {kind}s; if the cluster has, {MISSING_KIND_EFFECTS[kind]}" for kind in lacking]
    warnings += [*_pod_warnings(cluster, snapshot, pods), *specific, *general]
    answer.kubernetes_version = cluster.config.release.version
    answer.warnings = list(dict.fromkeys(warnings))
    answer.assumptions = [text for text in answer.assumptions if text not in answer.warnings]
    if answer.assumptions:
        others = format_count(len(answer.assumptions), "other assumption")
        origin = "dump" if cluster.config.snapshot else "manifests"
        answer.warnings.append(f"{others} about the {origin} should not affect this answer; see --json or --report")


def _fail_for_forbidden_kinds(answer: Answer, snapshot: Snapshot, pods: Collection[Object], kinds: Iterable[str]) -> list[str]:
    """Add a harmful finding for each needed kind that could not be listed, and return those kinds."""
    needed = [kind for kind in kinds if kind != "PersistentVolume"] + ["Pod"]
    if any(map(claims_of_pod, pods)):
        needed += ["PersistentVolume", "PersistentVolumeClaim"]
    forbidden = list(filter(snapshot.was_forbidden, needed))
    for kind in forbidden:
        answer.add_forbidden(f"{kind}s", f"listing them was forbidden, so {MISSING_KIND_EFFECTS[kind]}")
    return forbidden


def _classify_assumptions(cluster: Cluster, snapshot: Snapshot, involved: set[str]) -> tuple[list[str], list[str], list[str]]:
    """Return the cluster's warnings about the ``involved`` objects, those about the whole cluster, and the others."""
    specific = []
    general = []
    others = []
    for problem in cluster.warnings:
        if problem.source == SUGGESTION_SOURCE:  # ``autoscaler_caveat`` reports those
            continue
        text = problem.message if problem.source == snapshot.source else str(problem)
        if problem.code == SCRIPT_NOT_FOLLOWED:  # harmless here: the dump shows that Pods with this container script run
            others.append(text)
            continue
        if text not in snapshot.warning_subjects:
            general.append(text)
            continue
        assumption, subjects = snapshot.warning_subjects[text]
        relevant = [each for each in subjects if each.rpartition(" ")[2] in involved]  # a subject is "KEY" or "KIND KEY"
        if relevant:
            specific.append(f"{assumption}: {list_briefly(relevant)}")
        else:
            others.append(text)
    return specific, general, others


def _pod_warnings(cluster: Cluster, snapshot: Snapshot, pods: Collection[Object]) -> Iterator[str]:
    """Yield what the simulation cannot know about the replacements of these Pods."""
    schedulers = sorted({pod["spec"]["schedulerName"] for pod in pods if not has_scheduler(cluster, pod)})
    if schedulers:
        yield f"Pods of other schedulers stay pending unless the scheduler configuration has such a profile: {list_briefly(schedulers)}"
    yield from _image_warnings(cluster, pods)
    if not snapshot.kinds:  # the cluster is not from a dump
        return
    # ``DumpedStartUps`` has the start-up times that the dump's Pods show. ``derived`` builds it once for each snapshot.
    unknown = filter(snapshot.derived(DumpedStartUps).is_unknown, filter(node_of, pods))
    workloads = sorted({workload_of(cluster, pod) for pod in unknown})
    if workloads:
        yield f"no dumped Pod shows how long these take to start, so their first probe succeeds: {list_briefly(workloads)}"


def _image_warnings(cluster: Cluster, pods: Collection[Object]) -> list[str]:
    """Name the failing images of these Pods' workloads. A healthy Pod may be replaced from a template that has such an image."""
    images = failing_images(cluster)
    if not images:
        return []
    workloads = {workload_of(cluster, pod) for pod in pods}
    failing = filter(images.of, (*pods, *cluster.objects("pods")))
    names = {image for pod in failing if workload_of(cluster, pod) in workloads for image in images.of(pod)}
    return list_warnings({"no replacement becomes ready with an image that fails in the dump": sorted(names)})


def _involved_keys(cluster: Cluster, pods: Collection[Object]) -> Iterator[str]:
    """Yield the keys of the Pods, their siblings, owners and HorizontalPodAutoscalers, and their claims, volumes and StorageClasses."""
    one_per_owner = {owner_uid(pod): pod for pod in pods}
    workloads = {workload_of(cluster, pod) for pod in one_per_owner.values()}  # each is "namespace/Kind/name"
    yield from map(key_of, pods)
    for workload in workloads:
        namespace, _, name = workload.split("/", 2)
        yield key(namespace, name)
    for pod in one_per_owner.values():
        if owner := controller_of(pod):  # such as the ReplicaSet between a Pod and its Deployment
            yield key(namespace_of(pod), owner["name"])
    yield from (key_of(pod) for pod in cluster.objects("pods") if owner_uid(pod) in one_per_owner)
    for scaler in cluster.objects(AUTOSCALERS):
        target = scaler["spec"].get("scaleTargetRef", {})
        if f"{namespace_of(scaler)}/{target.get('kind')}/{target.get('name')}" in workloads:
            yield key_of(scaler)
    for claim_key in chain.from_iterable(map(claims_of_pod, pods)):
        claim = cluster.apiserver.peek(CLAIMS, *claim_key.split("/", 1))
        yield claim_key
        yield value_at(claim, "spec.volumeName") or ""
        yield value_at(claim, "spec.storageClassName") or ""


def list_warnings(subjects_by_text: Mapping[str, Collection[str]]) -> list[str]:
    """Return a warning for each text that has subjects, and name the first few."""
    return [f"{text}: {list_briefly(subjects)}" for text, subjects in subjects_by_text.items() if subjects]


def competing_pod_keys(cluster: Cluster) -> list[str]:
    """Return the keys of pending, terminating and finished Pods. Assumptions about them affect any shortage of capacity."""
    return [key_of(pod) for pod in cluster.objects("pods") if not node_of(pod) or not is_active(pod)]


def autoscaler_caveat(cluster: Cluster) -> list[str]:
    """Return warnings for an answer with pending Pods, if the cluster seems to have a node autoscaler that is not simulated."""
    return [] if cluster.autoscaler else suggestions(cluster.objects)
