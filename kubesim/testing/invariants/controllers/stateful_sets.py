"""The invariants of StatefulSets: order, identity, storage and updates."""

from kubesim.api import meta
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems, wrong_fields
from kubesim.testing.invariants.controllers.revisions import hash_of, newest_hash, template_of
from kubesim.testing.invariants.state import CLAIMS, REVISIONS, STATEFUL_SETS, State, Unknown, Write
from kubesim.testing.invariants.terms import count, describe, field, has, images, is_active, is_available
from kubesim.testing.invariants.watchdog import is_terminal, resolve_percent
from kubesim.types import Object

checks = Checks("statefulset-controller", STATEFUL_SETS)
NAME_LABEL = "statefulset.kubernetes.io/pod-name"


def _ordinal(pod: Object) -> int:
    suffix = meta.name_of(pod).rpartition("-")[2]
    if not suffix.isdecimal():
        raise Unknown
    return int(suffix)


class _Set:
    """A StatefulSet with its Pods by ordinal."""

    def __init__(self, state: State, owner: Object) -> None:
        spec = owner["spec"]
        start = field(spec, "ordinals", "start", default=0)
        self.wanted = range(start, start + spec["replicas"])
        self.pods = {_ordinal(pod): pod for pod in state.children(owner)}
        ready = {ordinal: pod for ordinal, pod in self.pods.items() if is_active(pod) and _is_ready(pod)}
        available = {ordinal for ordinal, pod in ready.items() if is_available(state, owner, pod)}
        self.unavailable = [each for each in self.wanted if each not in available]
        self.condemned = sorted(each for each in self.pods if each not in self.wanted)
        self.is_ordered = spec.get("podManagementPolicy") != "Parallel"
        self.is_recreated = field(spec, "updateStrategy", "type") == "Recreate"
        self.is_rolling = field(spec, "updateStrategy", "type") != "OnDelete" and not self.is_recreated
        self.partition = start + field(spec, "updateStrategy", "rollingUpdate", "partition", default=0)
        self.available = available

    def awaited(self, state: State, owner: Object) -> list[int]:
        """Return the ordinals of the outdated Pods, if the strategy Recreate waits for them to go."""
        return [each for each, pod in self.pods.items() if self.is_recreated and hash_of(pod) != newest_hash(state, owner)]

    def has_turn(self, ordinal: int) -> bool:
        """Whether no lower ordinal holds this one up."""
        return not (self.is_ordered and self.unavailable and self.unavailable[0] < ordinal)

    def due_for_removal(self) -> list[int]:
        """Return the unwanted ordinals that need not wait. In order, the highest goes first, unless it and a lower one are unavailable."""
        if not self.is_ordered or not self.condemned:
            return self.condemned
        *lower, highest = self.condemned
        return [highest] if highest in self.available or self.available.issuperset(lower) else []

    def outdated(self, update_hash: str) -> list[int]:
        """Return the ordinals that a rolling update has yet to replace."""
        if not self.is_rolling:
            return []
        updatable = [each for each in self.wanted if each >= self.partition and each in self.pods]
        return [each for each in updatable if is_active(self.pods[each]) and hash_of(self.pods[each]) != update_hash]


def _is_ready(pod: Object) -> bool:
    return meta.phase_of(pod) == "Running" and has(pod, "Ready")


def _claim_names(owner: Object, ordinal: int) -> list[str]:
    return [f"{meta.name_of(each)}-{meta.name_of(owner)}-{ordinal}" for each in owner["spec"].get("volumeClaimTemplates") or ()]


def _deletes_claims(owner: Object, when: str) -> bool:
    return field(owner, "spec", "persistentVolumeClaimRetentionPolicy", when) == "Delete"


@checks.at_child(rules.ORDER, "create")
def _creates_in_order(state: State, owner: Object, pod: Object) -> Problems:
    """A new Pod has a wanted ordinal, waits for the lower ones if they are ordered, and has the revision of its side of the partition."""
    members, ordinal = _Set(state, owner), _ordinal(pod)
    if ordinal not in members.wanted:
        yield "has an ordinal that is not wanted"
    if not members.has_turn(ordinal):
        yield f"must wait until ordinal {members.unavailable[0]} is available"
    if awaited := members.awaited(state, owner):
        yield f"must wait until the outdated Pod of ordinal {awaited[0]} is gone"
    if members.is_rolling and field(owner, "spec", "updateStrategy", "rollingUpdate") is None:
        return  # the revision then depends on the status
    current = state.get(REVISIONS, field(owner, "status", "currentRevision", default=""), owner)
    is_held = ordinal < members.partition and current is not None
    expected = owner["status"]["currentRevision"] if is_held else newest_hash(state, owner)
    if hash_of(pod) != expected or images(pod) != images(template_of(state.get(REVISIONS, expected, owner))):
        yield f"is not made from revision {expected}"


@checks.at_child(rules.IDENTITY, "create")
def _gives_an_identity(state: State, owner: Object, pod: Object) -> Problems:
    """A new Pod has the labels, the host name and the claims of its ordinal."""
    name, ordinal = meta.name_of(pod), _ordinal(pod)
    yield from wrong_fields(pod["metadata"]["labels"], {NAME_LABEL: name, "apps.kubernetes.io/pod-index": str(ordinal)})
    subdomain = owner["spec"].get("serviceName") or pod["spec"].get("subdomain")
    yield from wrong_fields(pod["spec"], {"hostname": name, "subdomain": subdomain})
    mounted = [field(each, "persistentVolumeClaim", "claimName") for each in pod["spec"].get("volumes") or ()]
    for claim_name in _claim_names(owner, ordinal):
        claim = state.get(CLAIMS, claim_name, owner)
        if claim is None or meta.is_terminating(claim) or claim_name not in mounted:
            yield f"lacks its claim {claim_name}"
        elif _deletes_claims(owner, "whenScaled") and field(meta.controller_of(claim), "name") == name:
            yield f"gets the claim {claim_name}, which is about to be deleted with an earlier Pod"


@checks.at_child(rules.ORDER, "delete")
def _deletes_in_order(state: State, owner: Object, pod: Object) -> Problems:
    """Pods are scaled down and updated from the highest ordinal, and only while the others are available enough."""
    members, ordinal = _Set(state, owner), _ordinal(pod)
    if (ordinal in members.wanted and is_terminal(pod)) or ordinal in members.awaited(state, owner):
        return
    if members.is_ordered and members.unavailable and not state.earlier:
        yield f"must stay until ordinal {members.unavailable[0]} is available"
    if members.is_ordered and members.condemned and ordinal != members.condemned[-1]:
        yield f"must stay until ordinal {members.condemned[-1]} is gone"
    if ordinal in members.wanted:
        yield from _update_problems(state, owner, members, ordinal)


def _update_problems(state: State, owner: Object, members: _Set, ordinal: int) -> Problems:
    outdated = members.outdated(newest_hash(state, owner))
    if ordinal not in outdated:
        yield "is wanted, and not due for an update"
    elif not state.release.has("MaxUnavailableStatefulSet"):
        if ordinal < max(outdated + members.unavailable):
            yield "must stay until all higher ordinals are updated and available"
    elif ordinal in members.available:
        limit = field(owner, "spec", "updateStrategy", "rollingUpdate", "maxUnavailable", default=1)
        counted = [each for each in members.wanted if each >= members.partition or not state.release.has("MaxUnavailableAbovePartition")]
        unavailable = [each for each in members.unavailable if each in counted]
        if len(unavailable) >= max(resolve_percent(limit, len(counted), round_up=False), 1):
            yield f"exceeds maxUnavailable, since the ordinals {unavailable} are unavailable"
        if ordinal != outdated[-1]:
            yield f"must be updated after ordinal {outdated[-1]}"


@checks.final(rules.REPLICAS, is_prompt=True)
def _has_gone_as_far_as_it_may(state: State, owner: Object) -> Problems:
    """No Pod is missing, ended, unwanted or outdated, unless the order of the Pods holds the next step up."""
    if meta.is_terminating(owner):
        return
    members = _Set(state, owner)
    if awaited := members.awaited(state, owner):
        yield from (f"keeps the outdated Pod of ordinal {each}" for each in awaited if not meta.is_terminating(members.pods[each]))
        return
    for ordinal in filter(members.has_turn, members.unavailable):
        pod = members.pods.get(ordinal)
        if pod is None and not _may_wait_for_claim(state, owner, ordinal):
            yield f"lacks the Pod of ordinal {ordinal}"
        elif pod is not None and is_terminal(pod) and not meta.is_terminating(pod):
            yield f"has not replaced {describe(pod)}, which has ended"
    if members.is_ordered and members.unavailable:
        return
    for ordinal in members.due_for_removal():
        if not meta.is_terminating(members.pods[ordinal]):
            yield f"keeps the Pod of ordinal {ordinal}, which is not wanted"
    outdated = members.outdated(field(owner, "status", "updateRevision"))
    if outdated and not members.condemned and set(members.unavailable) <= {outdated[-1]}:
        yield f"has not updated the ordinals {outdated}"


def _may_wait_for_claim(state: State, owner: Object, ordinal: int) -> bool:
    """A Pod waits for the claim of its scaled-down predecessor to go. As upstream, no event of a claim wakes the controller."""
    return _deletes_claims(owner, "whenScaled") and bool(_claim_names(owner, ordinal)) and meta.generation_of(owner) > 1


def _claim_owner_problems(owner: Object, pod: Object, claim: Object, is_wanted: bool) -> Problems:
    actual = {each["uid"] for each in meta.owner_references_of(claim)}
    if not is_wanted and _deletes_claims(owner, "whenScaled"):
        expected = {meta.uid_of(pod)}
    else:
        expected = {meta.uid_of(owner)} if _deletes_claims(owner, "whenDeleted") else set()
    if actual != expected and actual <= {meta.uid_of(owner), meta.uid_of(pod)} and not meta.is_terminating(claim):
        yield f"has the claim {meta.name_of(claim)}, whose owners are against the retention policy"


@checks.at_child(rules.IDENTITY, "delete")
def _hands_claims_over_before_scaling_down(state: State, owner: Object, pod: Object) -> Problems:
    """Before a Pod is scaled down, its claims have the owners that the retention policy asks for."""
    members, ordinal = _Set(state, owner), _ordinal(pod)
    if ordinal in members.wanted or ordinal in members.awaited(state, owner):  # as upstream, Recreate deletes a Pod without that step
        return
    for name in _claim_names(owner, ordinal):
        if (claim := state.get(CLAIMS, name, owner)) is not None:
            yield from _claim_owner_problems(owner, pod, claim, is_wanted=False)


@checks.final(rules.IDENTITY)
def _keeps_identities(state: State, owner: Object) -> Problems:
    """Once all Pods are available, each has its name label, and its claims have the owners that the retention policy asks for."""
    members = _Set(state, owner)
    if members.unavailable or members.awaited(state, owner) or meta.is_terminating(owner):
        return
    for ordinal in members.wanted:
        pod = members.pods[ordinal]
        if meta.labels_of(pod).get(NAME_LABEL) != meta.name_of(pod):
            yield f"has not restored the label {NAME_LABEL} of {describe(pod)}"
        for name in _claim_names(owner, ordinal):
            if (claim := state.get(CLAIMS, name, owner)) is not None:
                yield from _claim_owner_problems(owner, pod, claim, is_wanted=True)


@checks.status(rules.REPLICAS)
def _counts(state: State, owner: Object) -> Object:
    """The status counts the Pods by readiness and by revision, and a finished update has made its revision the current one."""
    if meta.is_terminating(owner):
        return {}
    pods, status = state.children(owner), owner.get("status") or {}
    ready = list(filter(_is_ready, pods))
    hashes = [hash_of(pod) for pod in pods if not meta.is_terminating(pod)]
    counts: Object = {
        "observedGeneration": meta.generation_of(owner),
        "replicas": len(pods),
        "readyReplicas": len(ready),
        "availableReplicas": sum(is_available(state, owner, pod) for pod in ready),
        "updatedReplicas": hashes.count(status.get("updateRevision", "")),
        "currentReplicas": hashes.count(status.get("currentRevision", "")),
    }
    if state.get(REVISIONS, status.get("updateRevision", ""), owner) is not None:
        counts["updateRevision"] = newest_hash(state, owner)
    is_updated = owner["spec"]["replicas"] == len(pods) == len(ready) == counts["updatedReplicas"]
    may_complete = field(owner, "spec", "updateStrategy", "type") != "OnDelete" or state.release.has("OnDeleteCompletesUpdate")
    if is_updated and may_complete:
        counts["currentRevision"] = status.get("updateRevision")
    return counts


@checks.at_write(rules.HISTORY, "status")
def _completes_only_a_finished_update(state: State, write: Write) -> Problems:
    """The current revision changes only once all Pods are updated and ready."""
    before = field(write.old, "status", "currentRevision")
    if not before or before == field(write.new, "status", "currentRevision") or state.get(REVISIONS, before, write.new) is None:
        return
    if any(count(write.new, name) != write.new["spec"]["replicas"] for name in ("replicas", "readyReplicas", "updatedReplicas")):
        yield "leaves its current revision before all Pods are updated and ready"
