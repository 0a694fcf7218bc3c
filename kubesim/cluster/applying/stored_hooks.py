"""Find and delete what a Helm hook has left in a cluster. Helm creates a hook again each time, so it may change immutable fields.

Upstream: helm's pkg/action/hooks.go (deleteHookByPolicy).
"""

from collections.abc import Iterable
from typing import Any, Protocol, Unpack

from kubesim.api.meta import key_of, name_of, namespace_of, owner_references_of, phase_of, uid_of
from kubesim.api.problems import Problem
from kubesim.cluster.applying.versions import Versions
from kubesim.cluster.options import DeleteOptions
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.controllers.volume import claims_of_pod
from kubesim.types import Object
from kubesim.workload.hooks import is_recreated, is_workload
from kubesim.workload.manifests import Item

CLAIM_PROTECTION = "kubernetes.io/pvc-protection"


class HookCluster(Protocol):
    """The part of ``Cluster`` that is needed here. ``Cluster.apply`` itself uses this module."""

    parts: ControlPlane
    warnings: list[Problem]

    def delete(self, kind: str, name: str, namespace: str = ..., **options: Unpack[DeleteOptions]) -> None:
        """Delete an object."""

    def patch(self, kind: str, name: str, body: Any, namespace: str = ..., patch_type: str = ...) -> Object:
        """Patch an object."""


def delete_last_runs(cluster: HookCluster, items: Iterable[Item]) -> None:
    """Delete the stored copies of the hooks among these items. No time passes, so one whose deletion would have to wait stays."""
    for item in items:
        # An exported object, which has a uid, describes the stored one and is no new run.
        if "annotations" not in item.object["metadata"] or uid_of(item.object) or not is_recreated(item.object):
            continue
        stored = stored_copy(cluster, item.object)
        if stored is None or stored["kind"] == "Namespace":  # the commands create namespaces ahead of the hooks
            continue
        finalizers = stored["metadata"].get("finalizers")
        if finalizers == [CLAIM_PROTECTION] and not _is_mounted(cluster, stored):
            cluster.patch(stored["kind"], name_of(stored), {"metadata": {"finalizers": None}}, namespace_of(stored), "merge")
        elif finalizers:
            warning = item.warning(f"this hook is updated in place; Helm would delete it, and wait for the finalizer {finalizers[0]}")
            if warning not in cluster.warnings:
                cluster.warnings.append(warning)
            continue
        delete_hook(cluster, stored)


def _is_mounted(cluster: HookCluster, claim: Object) -> bool:
    pods = cluster.parts.apiserver.peek_all("pods", namespace_of(claim))
    return any(key_of(claim) in claims_of_pod(pod) for pod in pods if phase_of(pod) not in ("Succeeded", "Failed"))


def delete_hook(cluster: HookCluster, hook: Object) -> None:
    """Delete a hook if it exists, and free the room of its Pods at once."""
    stored = stored_copy(cluster, hook)
    if stored is None:
        return
    pods = pods_of(cluster, stored) if is_workload(stored) else []
    for obj in (stored, *pods):
        resource = cluster.parts.apiserver.registry.of(obj)
        if resource and stored_copy(cluster, obj):
            cluster.delete(resource.name, name_of(obj), namespace_of(obj), gracePeriodSeconds=0)


def pods_of(cluster: HookCluster, hook: Object) -> list[Object]:
    peek_all = cluster.parts.apiserver.peek_all
    uids = {uid_of(hook)}

    def belongs(obj: Object) -> bool:
        return uid_of(obj) in uids or any(owner["uid"] in uids for owner in owner_references_of(obj))

    # A Deployment owns its Pods through ReplicaSets.
    replica_sets = list(filter(belongs, peek_all("replicasets.apps", namespace_of(hook))))
    uids.update(map(uid_of, replica_sets))
    return list(filter(belongs, peek_all("pods", namespace_of(hook))))


def stored_copy(cluster: HookCluster, obj: Object) -> Object | None:
    """Return the object of this kind and name that the cluster has now, or None."""
    return Versions(cluster.parts.apiserver).find(obj["apiVersion"], obj["kind"], namespace_of(obj) or "default", name_of(obj))
