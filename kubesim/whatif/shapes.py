"""Derive a sample Pod from each workload in the manifests of a what-if command.

The command ``capacity`` then creates copies of that Pod in a simulated cluster, to count how many fit.

Manifests often refer to objects that they do not contain, such as a Secret. ``add_prerequisites`` creates a *stand-in* for each: an empty
object of that name, with which the Pods can start.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.api.errors import ApiError, PolicyDenied
from kubesim.api.meta import key_of, name_of, namespace_of, with_annotations, with_field, with_metadata
from kubesim.api.problems import ManifestError, Problem, refusal
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.dynamic.dispatcher import VALIDATING_POLICIES
from kubesim.apiserver.requests import create
from kubesim.cluster.applying.decode import Decoded, Decoder
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.install.installing import apply_objects
from kubesim.controllers.daemonset.template import pinned_to
from kubesim.kubelet.adoption import RUN_FOREVER_ANNOTATION
from kubesim.snapshot.admission import ADMIT_AS
from kubesim.snapshot.model import Snapshot, list_briefly
from kubesim.snapshot.owners import is_placeholder
from kubesim.snapshot.references import PRIORITIES, RUNTIMES, add_for_spec, has_listed
from kubesim.snapshot.replacer import template_from
from kubesim.snapshot.versions import known_kind
from kubesim.types import Object
from kubesim.whatif.demand import workload_key
from kubesim.workload.exported import SERVER_FIELDS, without
from kubesim.workload.manifests import Item, Manifest, from_objects, pod_specs
from kubesim.workload.sources import missing_namespaces

COUNTABLE_KINDS = frozenset((
    ("v1", "Pod"), ("v1", "ReplicationController"), ("apps/v1", "Deployment"), ("apps/v1", "ReplicaSet"), ("apps/v1", "StatefulSet"),
    ("batch/v1", "Job"), ("batch/v1", "CronJob"),
))  # fmt: skip
# The copies have a controller in this fictitious group. Without one, a ReplicaSet that selects their labels would adopt them.
# The reference has the kind and name of the workload, so the copies still count as that workload's Pods.
PROBE_API_VERSION = "kubesim.dev/v1"
SELDOM_GIVEN = ("secrets", "configmaps", "serviceaccounts")  # what Pods need, and manifests often leave to others
CLASSES = (PRIORITIES, RUNTIMES)


class WorkloadTemplate(NamedTuple):
    """What ``capacity`` needs to copy a workload: a sample Pod, the number of replicas, and the volume claim templates."""

    workload: str  # "namespace/Kind/name"
    pod: Object
    replicas: int
    claims: Sequence[Object]


def add_prerequisites(cluster: Cluster, manifest: Manifest, resources: Sequence[str] = SELDOM_GIVEN) -> None:
    """Create the namespaces that a manifest uses and the cluster lacks, and stand-ins of ``resources`` for what its Pods refer to.

    Without a dump, the StorageClasses are created too. Nothing stands in for an object that the cluster's dump shows to be absent.
    """
    if cluster.config.snapshot:
        cluster.warnings.extend(_copy_warnings(cluster.config.snapshot, manifest))
    for namespace in cluster.apply(missing_namespaces(manifest, cluster.objects("namespaces"))):
        cluster.warnings.append(manifest.warning(f"the namespace {name_of(namespace)} does not exist, and is created"))
    needed = _referenced_objects(cluster, manifest)
    given = {workload_key(item.object) for item in manifest.items}
    stand_ins = [] if cluster.config.snapshot else _missing_storage_classes(cluster, manifest)
    for resource in resources:
        for obj in needed.all(resource):
            existing = cluster.apiserver.peek(resource, namespace_of(obj), name_of(obj))
            is_real = existing is not None and not is_placeholder(existing)  # a placeholder was made up when the dump was loaded
            if not is_real and workload_key(obj) not in given:
                stand_ins.append(without(obj, "metadata", SERVER_FIELDS))
    if stand_ins:
        # Their namespace may be one that the manifest has yet to create.
        cluster.apply(missing_namespaces(from_objects(stand_ins), cluster.objects("namespaces")), stand_ins)
        names = list_briefly([f"{obj['kind']} {key_of(obj)}" for obj in stand_ins])
        cluster.warnings.append(manifest.warning(f"objects that the Pods need are taken to exist: {names}"))


def _referenced_objects(cluster: Cluster, manifest: Manifest) -> Snapshot:
    """Return a placeholder for each object that the manifest's Pods refer to, unless the dump has listed all objects of its kind."""
    dump = cluster.config.snapshot
    is_listed = partial(has_listed, dump) if dump and dump.kinds else None  # only a real cluster's dump has ``kinds``
    needed = Snapshot("")  # an empty container, which ``add_for_spec`` fills
    for namespace, spec in pod_specs(manifest):
        with suppress(LookupError, TypeError, AttributeError):  # ``apply`` will reject a malformed spec
            add_for_spec(needed, namespace, spec, is_listed)
    return needed


def _missing_storage_classes(cluster: Cluster, manifest: Manifest) -> list[Object]:
    """Return a StorageClass for each one that the manifest's claims name, and that neither it nor the cluster has."""
    objects = [item.object for item in manifest.items]
    claims = [obj for obj in objects if obj["kind"] == "PersistentVolumeClaim"]
    for obj in objects:
        templates = value_at(obj, "spec.volumeClaimTemplates")
        claims += templates if isinstance(templates, list) else ()
    names = {name for claim in claims if isinstance(name := value_at(claim, "spec.storageClassName"), str) and name}
    names -= {name_of(obj) for obj in (*objects, *cluster.objects("StorageClass")) if obj["kind"] == "StorageClass"}
    fields = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "csi.kubesim.dev"}
    return [fields | {"metadata": {"name": name}, "volumeBindingMode": "WaitForFirstConsumer"} for name in sorted(names)]


def prepare_templates(cluster: Cluster, manifest: Manifest) -> list[WorkloadTemplate]:
    """Apply the objects of a manifest that are not workloads, and return a template for each workload. Raises ManifestError."""
    workloads = [_without_server_fields(item) for item in manifest.items if _type_of(item) in COUNTABLE_KINDS]
    if not workloads:
        raise refusal(manifest.source, f"has nothing to count; expected one of {', '.join(sorted(kind for _, kind in COUNTABLE_KINDS))}")
    add_prerequisites(cluster, manifest)
    apply_objects(cluster, replace(manifest, items=tuple(item for item in manifest.items if _type_of(item) not in COUNTABLE_KINDS)))
    # The workloads are not applied, but only decoded and checked, since ``capacity`` creates their Pods itself.
    decoded_workloads = Decoder(cluster.apiserver, workloads).decode(range(len(workloads)), cluster.warnings)
    _check_policies(cluster, decoded_workloads)
    return list(map(_workload_template, decoded_workloads))


def _check_policies(cluster: Cluster, workloads: Sequence[Decoded]) -> None:
    """Raise ManifestError if a validating policy denies a dry run of creating a workload. A Pod's copies show that by themselves."""
    if not any(cluster.objects(VALIDATING_POLICIES)):
        return
    for workload in workloads:
        resource, namespace, _ = workload.key
        if resource == "pods" or cluster.apiserver.peek(*workload.key):
            continue
        try:
            cluster.apiserver.call(create(resource, namespace, workload.object, dryRun=True))
        except ApiError as error:
            if isinstance(error, PolicyDenied):  # the count explains any other refusal, such as that of a quota
                raise ManifestError([workload.item.problem("", error.message)]) from None


def _type_of(item: Item) -> tuple[str, str]:
    return item.object["apiVersion"], item.object["kind"]


def _without_server_fields(item: Item) -> Item:
    """Remove the metadata that a server sets. An object that was exported from a cluster also loses its ``nodeName``."""
    obj = without(item.object, "spec", ("nodeName",)) if "uid" in item.object["metadata"] else item.object
    return item.with_object(without(obj, "metadata", {*SERVER_FIELDS, "ownerReferences"}))


def _workload_template(decoded: Decoded) -> WorkloadTemplate:
    """Build the sample Pod of a validated workload, a CronJob's Job or a bare Pod.

    The Pod never finishes, so that it keeps its room while further copies are placed.
    """
    obj = decoded.object
    _, namespace, name = decoded.key
    # ``spec`` is that of the workload, or of a CronJob's Job. A bare Pod has no ``template``, and serves as its own.
    spec = value_at(obj, "spec.jobTemplate.spec") or obj.get("spec", {})
    template = {"metadata": {}, "spec": {}, **spec.get("template", obj)}
    name = name or obj["metadata"]["generateName"]
    # If the cluster was restored from a dump, the annotation ``ADMIT_AS`` makes admission mutate this Pod like the workload's dumped Pods.
    annotations = {**RUN_FOREVER_ANNOTATION, ADMIT_AS: f"{obj['kind']}/{name}"}
    pod = with_annotations({"apiVersion": "v1", "kind": "Pod", **template_from(template)}, annotations)
    workload = f"{namespace}/{obj['kind']}/{name}"
    owner = {"apiVersion": PROBE_API_VERSION, "kind": obj["kind"], "name": name, "uid": workload, "controller": True}
    pod = with_metadata(pod, name=name, namespace=namespace, ownerReferences=[owner])
    # ``template_from`` has dropped any nodeName. Restore it as a node affinity, so that the scheduler checks whether the Pod fits.
    if node := template["spec"].get("nodeName"):
        pod = with_field(pod, ("spec", "affinity", "nodeAffinity"), pinned_to(node)["nodeAffinity"])
    replicas = spec.get("replicas", spec.get("parallelism", 1))
    replicas = min(replicas, spec.get("completions", replicas))  # a Job runs no more Pods at once than it needs to complete
    return WorkloadTemplate(workload, pod, replicas, spec.get("volumeClaimTemplates", ()))


def _copy_warnings(dump: Snapshot, manifest: Manifest) -> list[Problem]:
    """Warn if objects without a namespace would be new in ``default``, while the dump has them in another.

    Many charts leave the namespace to ``helm install -n``, and ``helm template`` omits it.
    """
    new_names = defaultdict(set)  # by resource
    for obj in (item.object for item in manifest.items):
        kind = known_kind(obj["apiVersion"], obj["kind"])
        if kind and kind.namespaced and not namespace_of(obj) and dump.get(kind.resource, "default", name_of(obj)) is None:
            new_names[kind.resource].add(name_of(obj))
    dumped = [obj for resource, names in new_names.items() for obj in dump.all(resource) if name_of(obj) in names]
    if not dumped:
        return []
    objects = list_briefly(sorted({f"{obj['kind']}/{name_of(obj)}" for obj in dumped}))
    namespaces = sorted(set(map(namespace_of, dumped)))
    choice = namespaces[0] if len(namespaces) == 1 else "NAME"
    message = f"objects without a namespace become copies in default of those in {list_briefly(namespaces)}: {objects}"
    return [manifest.warning(f"{message}; to change those, add {spell_option(f'--namespace {choice}')}")]
