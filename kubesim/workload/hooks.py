"""Split a manifest into the stages of ``helm upgrade --install``: the hooks before, the release itself, and the hooks after.

A Helm *hook* is an object whose annotation ``helm.sh/hook`` lists the *events* at which Helm creates it. ``helm template`` prints all
hooks, but which of them run depends on the *action*, "install" or "upgrade":

    object            events          install      upgrade
    Job create-db     pre-install     before       left out
    Deployment web    (no hook)       main         main
    Job migrate       post-upgrade    left out     after
    Pod smoke-test    test            left out     left out

Helm creates the hooks of a stage by weight, and waits for each Job and Pod to end. Then it deletes those that ask for it. So their Pods
need room only for a while. Argo CD's hooks are treated alike if they are deleted on success.

An ``Item`` of a manifest is an object together with its *source*, which is the file or chart that it came from.

Upstream: helm's pkg/action/hooks.go.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import NamedTuple

from kubesim.api.meta import name_of, namespace_of
from kubesim.api.problems import Problem
from kubesim.types import Object
from kubesim.workload.helm_releases import RESOURCES, metadata_text
from kubesim.workload.manifests import Item, Manifest, pod_specs
from kubesim.workload.preceding import LIMIT_KINDS, preceding_items

HELM_HOOK = "helm.sh/hook"
# A hook is deleted once it has succeeded if one of these annotations contains the given word.
DELETE_POLICIES = {"helm.sh/hook-delete-policy": "hook-succeeded", "argocd.argoproj.io/hook-delete-policy": "HookSucceeded"}
SYNC_PHASES = {"PreSync", "Sync", "PostSync"}  # those of a successful sync of Argo CD
DELETE_PHASES = {"PreDelete", "PostDelete"}
WORKLOAD_KINDS = ("CronJob", "DaemonSet", "Deployment", "Job", "Pod", "ReplicaSet", "StatefulSet")
Peek = Callable[[str, str, str], Object | None]  # returns a cluster's object by resource, namespace and name


class Stages(NamedTuple):
    """The objects of a manifest, by when they are applied."""

    before: list[Item]  # the temporary hooks that run first, in order
    main: Manifest  # all that stays, and the hooks that have no Pods, such as ConfigMaps
    after: list[Item]  # the temporary hooks that run last, in order
    preceding: tuple[Item, ...] = ()  # the quotas and workloads of ``main`` that are applied before the first hook


def events_of(obj: Object) -> set[str]:
    """Return the events of a Helm hook, such as "pre-install". Any other object has none."""
    return set(metadata_text(obj, "annotations", HELM_HOOK).lower().replace(",", " ").split())


def _phases_of(obj: Object) -> set[str]:
    """Return the phases of a hook of Argo CD, such as "PreSync"."""
    return set(metadata_text(obj, "annotations", "argocd.argoproj.io/hook").replace(",", " ").split())


def is_outside_sync(obj: Object) -> bool:
    """Whether an object is a hook of Argo CD that a successful sync does not run, such as one for the application's deletion."""
    phases = _phases_of(obj)
    if not phases or events_of(obj):
        return False
    return phases <= DELETE_PHASES or (is_hook(obj) and phases.isdisjoint(SYNC_PHASES))


def runs_on(obj: Object, action: str) -> bool:
    """Whether a release's "install" or "upgrade" creates an object. Any that is no hook is created by both."""
    events = events_of(obj)
    return not events or any(event.endswith(action) for event in events)


def is_workload(obj: Object) -> bool:
    """Whether an object is a Pod, or of a built-in kind that makes Pods."""
    return obj["kind"] in WORKLOAD_KINDS and obj["apiVersion"] in ("v1", "apps/v1", "batch/v1")


def is_hook(obj: Object) -> bool:
    """Whether an object is a hook that Helm or Argo CD runs to its end. Only a Job or Pod can be; ``events_of`` finds other hooks."""
    return obj["kind"] in ("Job", "Pod") and bool(events_of(obj) or is_deleted_on_success(obj))


def is_deleted_on_success(hook: Object) -> bool:
    """Whether the deploying tool deletes a hook, with its Pods, once it has succeeded."""
    return any(word in metadata_text(hook, "annotations", name) for name, word in DELETE_POLICIES.items())


def is_recreated(obj: Object) -> bool:
    """Whether an object is a hook, of any kind, whose last run has been deleted by the time that it is created again."""
    if is_hook(obj):
        return True
    if not events_of(obj) or obj["kind"] == "CustomResourceDefinition":  # Helm never deletes a definition
        return False
    policy = metadata_text(obj, "annotations", "helm.sh/hook-delete-policy")
    return not policy or "before-hook-creation" in policy or is_deleted_on_success(obj)


def is_temporary(obj: Object) -> bool:
    """Whether an object is a hook whose Pods need room only for a while.

    That is a Job or Pod, or another workload that Helm deletes after its stage, such as a DaemonSet that pulls images.
    """
    if "annotations" not in obj["metadata"] or not is_workload(obj):
        return False
    return is_hook(obj) or is_outside_sync(obj) or (bool(events_of(obj)) and is_deleted_on_success(obj))


def stages_of(manifest: Manifest, peek: Peek, keeps_lone_hooks: bool = True) -> Stages:
    """Split a manifest for a cluster. The hooks that Helm would not run are left out, with a warning.

    With ``keeps_lone_hooks``, hooks that are the only workloads stay in ``main``, since they are what the user asks about.
    """
    if not any(events_of(item.object) or is_temporary(item.object) for item in manifest.items):
        return Stages([], manifest, [])
    actions = _actions(manifest, peek)
    manifest = _without_skipped_hooks(manifest, actions, keeps_lone_hooks)
    main = replace(manifest, items=tuple(item for item in manifest.items if not is_temporary(item.object)))
    if keeps_lone_hooks and not any(pod_specs(main)):
        return Stages([], manifest, [])
    hooks = sorted((item for item in manifest.items if is_temporary(item.object)), key=_hook_order)
    before = [item for item in hooks if _runs_at(item.object, "pre", actions[item.source])]
    after = [item for item in hooks if _runs_at(item.object, "post", actions[item.source])]
    warnings = [item.warning("left out: a sync of Argo CD does not run this hook") for item in hooks if is_outside_sync(item.object)]
    main = replace(main, warnings=(*main.warnings, *warnings))
    # A workload that the cluster has already serves the hooks with its old Pods.
    candidates = [item for item in main.items if not _is_installed([item], peek)]
    # One that is recreated has lost its old Pods, and the new ones come first, or the hooks would get their room.
    recreated = [item for item in main.items if _is_recreated_first(item.object, actions[item.source], peek)]
    # Argo CD syncs a folder as one application, so the quotas in a hook's folder follow that hook.
    synced_arguments = {item.argument for item in before if not events_of(item.object)}
    candidates = [item for item in candidates if item.argument not in synced_arguments or item.object["kind"] not in LIMIT_KINDS]
    return Stages(before, main, after, (*preceding_items(manifest, before, candidates), *recreated))


def as_installed(manifest: Manifest) -> Manifest:
    """Return a manifest without the hooks that Helm would not run, and with a warning that names them.

    No cluster is consulted, so the action is "install", except for a chart that has been rendered as an upgrade.
    """
    actions = _actions(manifest, peek=lambda resource, namespace, name: None)
    return _without_skipped_hooks(manifest, actions, keeps_lone_hooks=True)


def _actions(manifest: Manifest, peek: Peek) -> dict[str, str]:
    """Return "install" or "upgrade" for each source. All sources that are no charts count as one release, which the user has rendered."""
    charts = {release.source: release for release in manifest.releases}
    plain = [item for item in manifest.items if item.source not in charts]
    plain_action = "upgrade" if _is_installed(plain, peek) else "install"
    actions = {item.source: plain_action for item in plain}
    for source, release in charts.items():
        items = (item for item in manifest.items if item.source == source)
        actions[source] = "upgrade" if release.is_upgrade or _is_installed(items, peek) else "install"
    return actions


def _is_installed(items: Iterable[Item], peek: Peek) -> bool:
    """Whether the cluster already has one of the workloads among these items. Hooks do not count."""
    workloads = (item.object for item in items if is_workload(item.object) and not events_of(item.object))
    return any(_is_stored(obj, peek) for obj in workloads)


def _is_stored(workload: Object, peek: Peek) -> bool:
    name = name_of(workload)
    return bool(name and peek(RESOURCES[workload["kind"]], namespace_of(workload) or "default", name))


def _is_recreated_first(obj: Object, action: str, peek: Peek) -> bool:
    """Whether an object is a workload that replaces its stored copy as a pre-install or pre-upgrade hook."""
    return is_workload(obj) and f"pre-{action}" in events_of(obj) and is_recreated(obj) and _is_stored(obj, peek)


def _without_skipped_hooks(manifest: Manifest, actions: dict[str, str], keeps_lone_hooks: bool) -> Manifest:
    """Drop the hooks that their source's action does not run, with a warning. ``keeps_lone_hooks`` keeps them if nothing would remain."""
    kept: list[Item] = []
    left_out: list[Item] = []
    for item in manifest.items:
        if runs_on(item.object, actions[item.source]):
            kept.append(item)
        else:
            left_out.append(item)
    if not left_out or (keeps_lone_hooks and not kept):
        return manifest
    source = left_out[0].source
    names = ", ".join(item.label for item in left_out)
    warning = Problem(source, f"hooks that `helm {actions[source]}` does not run are left out: {names}")
    return replace(manifest, items=tuple(kept), warnings=(*manifest.warnings, warning))


def _runs_at(hook: Object, stage: str, action: str) -> bool:
    """Whether a hook of Helm or Argo CD runs in the stage "pre" or "post"."""
    if events := events_of(hook):
        return f"{stage}-{action}" in events
    if is_outside_sync(hook):
        return False
    # Argo CD does not tell an installation from an upgrade.
    is_pre_sync = "PreSync" in _phases_of(hook)
    return is_pre_sync if stage == "pre" else not is_pre_sync


def _hook_order(item: Item) -> tuple[int, str]:
    """Sort as Helm does: by weight, and then by name. A missing or malformed weight is 0."""
    try:
        weight = int(metadata_text(item.object, "annotations", "helm.sh/hook-weight"))
    except ValueError:
        weight = 0
    return weight, name_of(item.object) or ""
