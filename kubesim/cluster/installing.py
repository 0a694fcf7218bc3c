"""Install manifests in a simulated cluster, in the order in which Helm would.

A *hook* is an object, usually a Job, that Helm creates at an *event* such as pre-install or post-upgrade. ``install`` takes these steps:

1. Apply the *early* objects, which a hook may need, such as Nodes and Secrets.
2. Run the pre-install or pre-upgrade hooks, one after another.
3. Apply the other objects.
4. Delete the *dropped* objects: those of an upgraded release that its chart no longer has.
5. Run the post-install or post-upgrade hooks.

Without hooks, all objects are applied at once. Helm waits only for a hook that is a Job or a Pod, and ``is_hook`` is true only for
those.

The commands ``run``, ``explain`` and ``compare`` call ``install``. The what-if questions call the steps, with their checks between.

A ``Manifest`` has all the user's objects as ``items``. An ``Item`` is an object with the file or chart that it came from.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial

from kubesim.api.conditions import is_true
from kubesim.api.documents import value_at
from kubesim.api.meta import annotations_of, name_of, namespace_of, owner_references_of, phase_of, uid_of, with_annotations, with_field
from kubesim.api.problems import Problem
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.inputs import undefined_warnings, unknown_items
from kubesim.kubelet.adoption import RUN_FOREVER_ANNOTATION
from kubesim.types import Object
from kubesim.workload.exported import without
from kubesim.workload.helm_releases import RESOURCES
from kubesim.workload.hooks import WORKLOAD_KINDS, Stages, events_of, is_deleted_on_success, is_hook, is_workload, stages_of
from kubesim.workload.manifests import Item, Manifest

HOOK_SECONDS_MAX = 300  # the default of Helm's --timeout
UNFINISHED_HOOK = "unfinished-hook"  # the code of a warning
FAILED_HOOK = "failed-hook"  # likewise
CONCURRENT_HOOKS = "the hooks start together with the other objects, because the run has a length, faults, demand or changes"
# These kinds are not early, because they make Pods, depend on Pods, or could refuse a hook.
LATE_KINDS = frozenset((
    *WORKLOAD_KINDS, "ReplicationController", "APIService", "HorizontalPodAutoscaler", "LimitRange", "MutatingWebhookConfiguration",
    "PodDisruptionBudget", "ResourceQuota", "Service", "ValidatingWebhookConfiguration",
))  # fmt: skip
# An unknown kind of these groups is the user's mistake, for which ``apply`` has advice.
CONFIGURATION_GROUPS = ("kustomize.config.k8s.io/", "kubescheduler.config.k8s.io/", "kubesim.dev/")


def install(cluster: Cluster, manifest: Manifest, stop_at: Item | None = None, waits: bool = True) -> None:
    """Install a manifest. Raises ManifestError.

    Args:
        cluster: The cluster to change.
        manifest: The objects, with all hooks.
        stop_at: A hook that the user wants explained. The installation ends once it is created. If Helm would not run it now, as with a
            test hook, it is created last.
        waits: Whether to run the cluster until each hook has ended. Otherwise no virtual time passes.
    """
    manifest = _without_undefined(cluster, manifest)
    # ``before`` and ``after`` list the hooks of steps 2 and 5, and ``main`` is a manifest of the rest. ``peek`` reads a stored object,
    # which shows whether this is an installation or an upgrade.
    stages = stages_of(manifest, cluster.apiserver.peek)
    main = stages.main
    if not waits and (stages.before or stages.after):
        cluster.warnings.append(Problem("", CONCURRENT_HOOKS))
    if stages.before:
        cluster.apply(early_objects(main))
        main = replace(main, items=tuple(item for item in main.items if not _is_early(item.object)))
        _run_hooks(cluster, stages.before, stop_at, waits)
        if stop_at in stages.before:
            return
    if stop_at is not None:
        # ``stages_of`` has added a warning about the hooks that are left out. It is dropped, because ``stop_at`` runs in any case.
        main = replace(main, warnings=manifest.warnings)
    cluster.apply(main)
    delete_dropped(cluster, manifest)
    after = stages.after
    if stop_at is not None and stop_at not in (*after, *stages.main.items):
        # Helm would not run this hook now, so the objects that come with it have been left out too.
        cluster.apply(_companions(manifest, stages, stop_at))
        after = [*after, stop_at]
    if after and waits:
        cluster.run_for("1s")  # the workloads come first, so their Pods are scheduled first
    _run_hooks(cluster, after, stop_at, waits)


def _without_undefined(cluster: Cluster, manifest: Manifest) -> Manifest:
    """Leave out the custom resources that have no CustomResourceDefinition, and add a warning to the cluster."""
    undefined, _ = unknown_items(cluster, manifest)
    left_out = [item.object for item in undefined if not item.object["apiVersion"].startswith(CONFIGURATION_GROUPS)]
    if not left_out:
        return manifest
    cluster.warnings += [Problem("", text) for text in undefined_warnings(left_out)]
    identities = set(map(id, left_out))
    return replace(manifest, items=tuple(item for item in manifest.items if id(item.object) not in identities))


def _companions(manifest: Manifest, stages: Stages, hook: Item) -> Manifest:
    """Return the left-out objects that Helm creates together with a hook, such as its ServiceAccount."""
    of_same_event = (item for item in manifest.items if events_of(item.object) & events_of(hook.object))
    return Manifest(hook.source, tuple(item for item in of_same_event if not is_workload(item.object) and item not in stages.main.items))


def early_objects(main: Manifest) -> Manifest:
    """Return what is applied before the first hook.

    This is more than Helm applies by then, because the input may also describe what the cluster already has: nodes, classes or Secrets.
    """
    return Manifest(main.source, tuple(item for item in main.items if _is_early(item.object)))


def _is_early(obj: Object) -> bool:
    return obj["kind"] not in LATE_KINDS or any(event.startswith("pre-") for event in events_of(obj))


def dropped_keys(manifest: Manifest) -> list[str]:
    """Return ``namespace/Kind/name`` of the objects that the upgraded charts no longer have."""
    return ["/".join(key) for release in manifest.releases for key in release.dropped]


def delete_dropped(cluster: Cluster, manifest: Manifest, except_kinds: Collection[str] = ()) -> bool:
    """Delete the objects that the upgraded charts no longer have. Return whether there are any."""
    dropped = [key for release in manifest.releases for key in release.dropped]
    for namespace, kind, name in dropped:
        if kind not in except_kinds and cluster.apiserver.peek(RESOURCES[kind], namespace, name):
            cluster.delete(kind, name, namespace)
    return bool(dropped)


def _run_hooks(cluster: Cluster, hooks: Sequence[Item], stop_at: Item | None, waits: bool) -> None:
    """Run the hooks of one stage. A finished Job or Pod takes no room, and stays to be seen in the result."""
    to_delete = []
    for item in hooks:
        if item == stop_at:
            create_hook(cluster, item.with_object(_kept_running(item.object)))
            return
        hook = create_hook(cluster, item)
        if hook is None:
            continue
        has_ended = not waits or wait_for(cluster, partial(_has_ended, cluster, hook))
        if not has_ended:
            problem = f"does not end within {HOOK_SECONDS_MAX // 60} minutes" if has_room(cluster, hook) else "cannot place its Pods"
            message = f"this hook {problem} in the simulation; the rest is applied nevertheless"
            cluster.warnings.append(Problem(item.source, message, label=item.label, code=UNFINISHED_HOOK))
        elif _has_failed(_live(cluster, hook)):
            message = "this hook fails in the simulation, and Helm would stop there; the rest is applied nevertheless"
            cluster.warnings.append(Problem(item.source, message, label=item.label, code=FAILED_HOOK))
        # A hook still occupies nodes if its kind never ends, as a DaemonSet, or if it is a Job or Pod that still runs.
        takes_room = not is_hook(hook) or (not has_ended and has_room(cluster, hook))
        if takes_room and is_deleted_on_success(hook):
            to_delete.append(hook)
    for hook in to_delete:
        delete_hook(cluster, hook)


def _kept_running(hook: Object) -> Object:
    """Return a hook whose Pods stay on their nodes, so that they can be explained there."""
    template = value_at(hook, "spec.template")
    if isinstance(template, dict):
        hook = with_field(hook, ("spec", "template"), never_finishing(template))
    elif hook["kind"] == "Pod":
        hook = never_finishing(hook)
    return without(hook, "spec", ("activeDeadlineSeconds",))


def never_finishing(pod: Object) -> Object:
    """Annotate a Pod or template so that its simulated containers never exit. Malformed metadata is left as it is."""
    pod = {**pod, "metadata": pod.get("metadata") or {}}
    is_well_formed = isinstance(pod["metadata"], dict) and hasattr(annotations_of(pod), "keys")  # both are mappings
    return with_annotations(pod, RUN_FOREVER_ANNOTATION) if is_well_formed else pod


def _has_ended(cluster: Cluster, hook: Object) -> bool:
    """Whether the next hook may start. A hook that is neither a Job nor a Pod only has to get its room."""
    if not is_hook(hook):
        return has_room(cluster, hook)
    live = _live(cluster, hook)
    return live is None or is_true(live, "Complete") or phase_of(live) == "Succeeded" or _has_failed(live)


def _has_failed(live: Object | None) -> bool:
    return live is not None and (is_true(live, "Failed") or phase_of(live) == "Failed")


def wait_for(cluster: Cluster, condition: Callable[[], bool], seconds_max: int = HOOK_SECONDS_MAX) -> bool:
    """Run until a condition holds, the cluster is idle or the time is up. Return whether the condition holds."""
    for _ in range(seconds_max):
        cluster.run_for("1s")
        if condition():
            return True
        if cluster.converged:
            break
    return False


def create_hook(cluster: Cluster, item: Item) -> Object | None:
    """Create a hook in place of what its last run has left. Return it as stored, or None for an exported one that has finished."""
    delete_hook(cluster, item.object)
    applied = cluster.apply(Manifest(item.source, (item,)))
    return next(iter(applied), None)


def delete_hook(cluster: Cluster, hook: Object) -> None:
    """Delete a hook if it exists, and free the room of its Pods at once."""
    live = _live(cluster, hook)
    if live is None:
        return
    pods = pods_of(cluster, live)
    for obj in (live, *pods):
        if _live(cluster, obj):
            cluster.delete(obj["kind"], name_of(obj), namespace_of(obj), gracePeriodSeconds=0)


def pods_of(cluster: Cluster, hook: Object) -> list[Object]:
    """Return the Pods of a stored hook."""
    uids = {uid_of(hook)}

    def belongs(obj: Object) -> bool:
        return uid_of(obj) in uids or any(owner["uid"] in uids for owner in owner_references_of(obj))

    # A Deployment owns its Pods through ReplicaSets.
    replica_sets = list(filter(belongs, cluster.apiserver.peek_all("replicasets.apps", namespace_of(hook))))
    uids.update(map(uid_of, replica_sets))
    return list(filter(belongs, cluster.apiserver.peek_all("pods", namespace_of(hook))))


def is_admitted(pod: Object) -> bool:
    """Whether a Pod has a node, whose kubelet has accepted it. A rejected Pod has a reason, such as OutOfcpu."""
    return "startTime" in pod["status"] and "reason" not in pod["status"]


def has_room(cluster: Cluster, hook: Object) -> bool:
    """Whether the Pods of a stored hook have got nodes. For a Job one is enough, since its Pods can take turns."""
    admitted = map(is_admitted, pods_of(cluster, hook))
    return any(admitted) if is_hook(hook) else all(admitted)


def _live(cluster: Cluster, obj: Object) -> Object | None:
    """Return the object of this kind and name that the cluster has now, or None."""
    name = name_of(obj)
    return cluster.apiserver.peek(RESOURCES[obj["kind"]], namespace_of(obj) or "default", name) if name else None


def find_hook(manifest: Manifest, pod: str) -> Item | None:
    """Return the hook that the argument POD of ``kubesim explain`` means, or None if it means another workload or none.

    For the Job db-migrate, the user may type "db-migrate", the prefix "db", or a Pod's name such as "db-migrate-x7k2p". Among several
    workloads that match, an exact name wins, then the longest common start, and then one that is no hook.
    """
    namespace, _, name = pod.rpartition("/")
    matches = []
    for item in manifest.items:
        obj = item.object
        if not is_workload(obj) or namespace not in ("", namespace_of(obj) or "default"):
            continue
        own_name = name_of(obj) or obj["metadata"]["generateName"].rstrip("-")
        if own_name == name or own_name.startswith(f"{name}-") or name.startswith(f"{own_name}-"):
            # The name of a Pod begins with that of its workload, so the longest common start is the best match.
            common_length = min(len(own_name), len(name))
            is_exact = own_name == name
            is_ordinary = not events_of(obj)
            rank = (is_exact, common_length, is_ordinary)
            matches.append((rank, item))
    if not matches:
        return None
    _, best = max(matches, key=lambda match: match[0])
    return best if events_of(best.object) else None
