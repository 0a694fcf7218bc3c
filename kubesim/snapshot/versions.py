"""Decide which version of Kubernetes a dump is from, and which feature gates its objects show to be on.

A ``Release`` is a version with its gates. The version is the one that ``kubesim snapshot`` recorded, or else that of the newest kubelet. A
gate that is off by default is turned on if the dump has a kind or a field that exists only with that gate. PodGroups are a special case:
their API version differs between releases, so it can overrule the kubelets' version.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache

from kubesim.api import gates
from kubesim.api.gated_fields import gated_fields
from kubesim.api.kinds import kinds_of
from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.registry import served_resources
from kubesim.api.meta import key_of, namespace_of
from kubesim.api.reading.documents import value_at
from kubesim.api.release import DEFAULT_RELEASE, NEWEST, PATCHES, Release, parse_release
from kubesim.scheduler.state import is_terminal
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object

GROUPS = "podgroups.scheduling.k8s.io"
WITH_GROUPS = {"GenericWorkload": True}
# Together, these releases have every kind. The default comes last, so that a dump gets its defaults where they differ.
_RELEASES = (Release(NEWEST, PATCHES[NEWEST]), DEFAULT_RELEASE)
# For each apiVersion of PodGroup, the release that a dump with it gets if the kubelets' version lacks it.
_RELEASE_BY_GROUP_API = {
    kinds_of(each.with_gates(WITH_GROUPS)).by_resource(GROUPS).api_version: each for each in (Release(37, PATCHES[37]), DEFAULT_RELEASE)
}


@cache
def known_kinds() -> dict[tuple[str, str], Kind]:
    """Return the built-in kinds of all releases, by (apiVersion, kind) and by (group, kind)."""
    kinds = [kind for release in _RELEASES for kind in kinds_of(release.with_gates(WITH_GROUPS))]
    return {(prefix, kind.kind): kind for kind in kinds for prefix in (kind.group, kind.api_version)}


def known_kind(api_version: str, name: str) -> Kind | None:
    """Return a built-in kind in this API version if some release has that, and else in another."""
    group = api_version.rpartition("/")[0]
    return known_kinds().get((api_version, name)) or known_kinds().get((group, name))


def decide_release(snapshot: Snapshot, headers: Sequence[Object]) -> None:
    """Set ``snapshot.release``. The ``headers`` of ``kubesim snapshot`` have the apiserver's version, which the kubelets' may lag."""
    recorded = [header.get("kubernetes_version") for header in headers]
    of_kubelets = [value_at(node, "status.nodeInfo.kubeletVersion") for node in snapshot.all("nodes")]
    release = _newest(recorded) or _newest(of_kubelets) or DEFAULT_RELEASE

    # If the cluster serves PodGroups, turn them on. If the release has them in another API version, take the release that has this one.
    api_versions = [name for header in headers for name in header.get("api_versions", ())]
    api_versions += [group["apiVersion"] for group in snapshot.all(GROUPS)]
    group_apis = [name for name in api_versions if name in _RELEASE_BY_GROUP_API]
    if group_apis:
        with_group_api = _RELEASE_BY_GROUP_API[group_apis[-1]]  # that of a dumped PodGroup, if there is one
        # ``WorkloadsV1beta1`` tells the two API versions of PodGroup apart, so releases that agree on it serve the same one.
        is_compatible = release.has("WorkloadsV1beta1") == with_group_api.has("WorkloadsV1beta1")
        release = (release if is_compatible else with_group_api).with_gates(WITH_GROUPS)

    # Turn on the gates that the dumped objects need.
    release = release.with_gates(dict.fromkeys(_gates_in_use(snapshot, release), True))
    if release.has("GenericWorkload") and not release.has("WorkloadsV1beta1"):
        release = release.with_gates({"GangScheduling": True})  # before v1beta1, PodGroups have no effect without this second gate
    snapshot.release = replace(release, is_inferred=True)


def _newest(texts: Sequence[object]) -> Release | None:
    """Return the newest of the versions among ``texts``, or None if none is a version."""
    releases = filter(None, map(parse_release, dict.fromkeys(texts)))
    return max(releases, key=_minor_and_patch, default=None)


def _minor_and_patch(release: Release) -> tuple[int, int]:
    version = release.replaces or release.version  # ``replaces`` has the real version, if that is not simulated
    return int(version.removeprefix("1.")), release.patch


def _gates_in_use(snapshot: Snapshot, release: Release) -> Iterator[str]:
    """Yield the gates that are off in a release, although the dump has a kind or a field that needs them.

    If a field needs a gate that kubesim does not model, add a warning instead.
    """
    for row in served_resources(_RELEASES[0]):  # each resource of the newest release, with the gates that it ``needs``
        if snapshot.objects.get(f"{row['plural']}.{row['group']}"):
            yield from (gate for gate in row.get("needs", ()) if not release.has(gate))
    has_recreate = any(value_at(each, "spec.updateStrategy.type") == "Recreate" for each in snapshot.all("statefulsets.apps"))
    if has_recreate and not release.has("StatefulSetRecreateStrategy"):
        yield "StatefulSetRecreateStrategy"
    fields = gated_fields(release)
    warnings = []
    for obj in snapshot.every_object():
        kind = known_kind(obj["apiVersion"], obj["kind"])
        if kind is None:
            continue
        for use in fields.uses(obj, kind.schema):  # each use of a field that the release would drop
            # ``gate_warning`` explains why turning a gate on would not work as upstream. It is empty if kubesim models the gate.
            is_modelled = not gates.gate_warning(use.rule.feature)
            if is_modelled:
                yield use.rule.feature
            elif use.path[0] != "status":
                warnings.append((f"the field {use.path[-1]} is not simulated", f"{obj['kind']} {key_of(obj)}"))
    snapshot.warn_of_each(warnings, general=True)


def add_missing_groups(snapshot: Snapshot) -> None:
    """Add a placeholder for each PodGroup that Pods name, if the dump left out that kind. They would otherwise never be scheduled."""
    if not snapshot.may_omit_kind("PodGroup") or not snapshot.release.has("GenericWorkload"):
        return
    members: dict[tuple[str, str], list[Object]] = defaultdict(list)
    for pod in snapshot.all("pods"):
        if name := value_at(pod, "spec.schedulingGroup.podGroupName"):
            members[namespace_of(pod), name].append(pod)
    for (namespace, name), pods in members.items():
        active = [pod for pod in pods if not is_terminal(pod)]
        policy = {"gang": {"minCount": max(len(active), 1)}}
        snapshot.get_or_add_placeholder(GROUPS, namespace, name, spec={"schedulingPolicy": policy})
    snapshot.warn("the dump lacks these PodGroups, so each is taken for a gang of all its Pods", map("/".join, members), general=True)


def unserved_kinds(snapshot: Snapshot, release: Release) -> list[str]:
    """Return the dump's built-in kinds that a release does not serve. Raises ValueError if it serves one in another version."""
    unserved = []
    for resource, objects in snapshot.objects.items():
        first = next(iter(objects.values()), None)
        if first is None or known_kind(first["apiVersion"], first["kind"]) is None:
            continue
        served = kinds_of(release).get(resource)
        if served is None:
            unserved.append(first["kind"])
        elif served.api_version != first["apiVersion"]:
            found = f"{snapshot.source} has {resource} of {first['apiVersion']}"
            raise ValueError(f"kubernetes_version is {release.version}, but {found}; expected {snapshot.release.version}")
    return unserved
