"""The StatefulSet controller: manages Pods with stable ordinals and their PVCs, and updates them from the highest ordinal down.

Each reconcile performs the first step that is needed: adopt or release Pods and ControllerRevisions; sync the current template's revision;
carry out the plan (``plan.py``) and write the status; trim the history. The plan depends only on cluster state, so a restarted controller
resumes where it stopped.

Upstream: pkg/controller/statefulset (stateful_set.go, stateful_set_control.go, stateful_set_status_updater.go).
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.api.selectors import Selector, from_object
from kubesim.apiserver.requests import Request, create, delete, get, patch, update
from kubesim.client.informer import IndexFunction
from kubesim.client.owners import adopt_request, claim, release_request
from kubesim.controllers.contract import DONE, Again, Burst, ControllerBase, EventIntent, Intent, Mapper, Result, View, nobody, own_key
from kubesim.controllers.owned_pods import OwnedPods
from kubesim.controllers.replicaset import by_controller, pod_mapper
from kubesim.controllers.revision_history import RESOURCE as REVISIONS
from kubesim.controllers.revision_history import (
    PatchMemo,
    by_revision,
    equal,
    new_revision,
    next_number,
    orphans_by_namespace,
    patch_of,
    template_of,
)
from kubesim.controllers.statefulset.claims import CLAIMS, dying_claim, in_range, is_stale, missing_claims, ownership_updates, templates_of
from kubesim.controllers.statefulset.plan import Plan, plan
from kubesim.controllers.statefulset.pods import (
    INDEX_LABEL,
    NAME_LABEL,
    available_in_ns,
    identity_matches,
    member_of,
    new_pod,
    ordinal_of,
    replicas_of,
    revision_of,
    start_of,
)
from kubesim.controllers.statefulset.roster import Roster
from kubesim.types import Object

RESOURCE = "statefulsets.apps"


def selector_of(stateful_set: Object) -> Selector:
    """The selector of a StatefulSet."""
    return from_object(stateful_set["spec"]["selector"])


class StatefulSetController(ControllerBase):
    """Reconciles StatefulSets by ``namespace/name``."""

    name = "statefulset-controller"
    resource = RESOURCE
    dormant_without = (resource,)
    watches: Mapping[str, Mapper] = {
        RESOURCE: own_key,
        "pods": pod_mapper("StatefulSet", RESOURCE, selector_of),
        CLAIMS: nobody,
        REVISIONS: nobody,
    }
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {REVISIONS: {"controller": by_controller, "orphan": orphans_by_namespace}}
    derives: Sequence[Callable[[Any], Any]] = (OwnedPods,)
    rationed = frozenset((RESOURCE,))

    def __init__(self) -> None:
        self._memo = PatchMemo()

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Take the next step of a StatefulSet. O(changed or unhealthy Pods), or O(its Pods) with PVCs or ``minReadySeconds``."""
        stateful_set = view.get(RESOURCE, key)
        if stateful_set is None:
            return DONE
        roster = _roster(stateful_set, view)
        claims = _claims(stateful_set, roster, view)
        if claims:
            return Result(claims)
        revisions = by_revision(view.indexed(REVISIONS, "controller", stateful_set["metadata"]["uid"]).values())
        data = self._memo.current(stateful_set, revisions, lambda: _newest_equal(stateful_set, revisions))
        if data is None or data is not revisions[-1]:
            intent = _revision_intent(stateful_set, revisions, data)
            # No requeue for a terminating set: the garbage collector would delete the revision again.
            return Result([intent] if stateful_set["metadata"].get("deletionTimestamp") else [intent, Again(0)])
        return _Sync(stateful_set, revisions, roster, view, now_ns).result()


def _newest_equal(stateful_set: Object, revisions: Sequence[Object]) -> Object | None:
    """The newest revision with the present template."""
    found = equal(revisions, patch_of(stateful_set))
    return found[-1] if found else None


def _revision_intent(stateful_set: Object, revisions: Sequence[Object], known: Object | None) -> Intent:
    """Create the current template's revision, or renumber an equal older one. A name conflict increments ``collisionCount``."""
    number = next_number(revisions)
    if known is not None:
        return update(REVISIONS, {**known, "revision": number})
    collisions = (stateful_set.get("status") or {}).get("collisionCount") or 0
    revision = new_revision(stateful_set, number, collisions, stateful_set["metadata"].get("annotations"))

    def failed(error: ApiError) -> Sequence[Intent]:
        if error.reason != "AlreadyExists":
            return ()
        status = {"replicas": 0, **(stateful_set.get("status") or {}), "collisionCount": collisions + 1}
        return [update(RESOURCE, {**stateful_set, "status": status}, "status")]

    return Burst([create(REVISIONS, stateful_set["metadata"]["namespace"], revision)], on_failure=failed, expected=("AlreadyExists",))


def _roster(stateful_set: Object, view: View) -> Roster:
    """The Pods of a set as they are now."""
    group = view.derived(OwnedPods).group(stateful_set["metadata"]["uid"])
    if group is None:
        return Roster(stateful_set)
    roster: Roster = group.roster or Roster(stateful_set)
    group.roster = roster
    roster.update(group.take_changes(), view)
    return roster


def _claims(stateful_set: Object, roster: Roster, view: View) -> list[Intent]:
    """Adopt and release Pods and revisions. Adoption first checks with a live GET that the StatefulSet still exists."""
    metadata = stateful_set["metadata"]
    uid, namespace = metadata["uid"], metadata["namespace"]
    selector = selector_of(stateful_set)
    orphans = view.derived(OwnedPods).orphans_matching(namespace, selector.matches)
    candidates = [pod for pod in orphans if ordinal_of(stateful_set, pod) >= 0]
    candidates += [pod for key in roster.strangers if (pod := view.get("pods", key)) is not None]
    found = claim(stateful_set, candidates, selector.matches) if candidates else None
    intents: list[Intent] = [release_request(stateful_set, "pods", pod) for pod in found.release] if found is not None else []
    adopt = [adopt_request(stateful_set, "pods", pod) for pod in found.adopt] if found is not None else []
    if not metadata.get("deletionTimestamp"):
        for revision in view.indexed(REVISIONS, "orphan", namespace).values():
            if selector.matches(revision["metadata"].get("labels") or {}) and not revision["metadata"].get("deletionTimestamp"):
                adopt.append(adopt_request(stateful_set, REVISIONS, revision))

    def adopted(live: Object) -> Sequence[Intent]:
        if live["metadata"]["uid"] != uid or live["metadata"].get("deletionTimestamp"):
            return ()
        return adopt

    if adopt:
        intents.append(Burst([get(RESOURCE, namespace, metadata["name"])], on_success=adopted))
    return intents


class _Sync:
    """One sync of a StatefulSet whose Pods and revisions are claimed and whose update revision exists."""

    def __init__(self, stateful_set: Object, revisions: Sequence[Object], roster: Roster, view: View, now_ns: int) -> None:
        self.set = stateful_set
        self.roster = roster
        self.revisions = revisions
        self.view = view
        self.now_ns = now_ns
        self.namespace: str = stateful_set["metadata"]["namespace"]
        current = (stateful_set.get("status") or {}).get("currentRevision")
        self.update_revision = revisions[-1]
        self.current_revision = next((found for found in revisions if found["metadata"]["name"] == current), self.update_revision)
        self.wait_ns: int | None = None

    def result(self) -> Result:
        """Return the actions for PVCs, Pods, the status and the revision history."""
        status = self.counted_status()
        if self.set["metadata"].get("deletionTimestamp"):
            return Result(self.status_intents(status), self.wait_ns)
        found = plan(self.set, self.roster, self.update_revision["metadata"]["name"], self.now_ns, self.is_mended, self.may_create)
        if found.is_update and revision_of(found.delete[-1]) == status["currentRevision"]:
            status["currentReplicas"] = status.get("currentReplicas", 0) - 1
        complete(self.set, status)
        intents = self.actions(found, status)
        if not intents:
            intents = [*self.status_intents(status), *self.superfluous_history(status)]
        waits = [wait for wait in (found.requeue_ns, self.wait_ns) if wait]
        return Result(intents, min(waits) if waits else None)

    def actions(self, found: Plan, status: Object) -> list[Intent]:
        """Return the plan's requests, followed by a status update whether they succeed or fail."""
        claims, pods, refused = self.creations(found)
        mend = [intent for pod in found.mend for intent in self.mending(pod)]
        if templates_of(self.set):
            mend += [request for pod in found.unclaimed for request in ownership_updates(self.set, pod, self.view)]
        deletes = [
            delete("pods", self.namespace, pod["metadata"]["name"], preconditions={"uid": pod["metadata"]["uid"]}) for pod in found.delete
        ]
        if not (claims or pods or mend or deletes or refused):
            return []
        intents: list[Intent] = [*refused, Again()] if refused else []

        def after(error: ApiError | None) -> Sequence[Intent]:
            return self.status_intents(status)

        if claims:
            intents.append(Burst(claims, self.claimed, self.not_claimed, lambda error: after(error) if error else ()))
        intents += mend
        if pods:
            intents.append(Burst(pods, self.said("Create"), self.failed("Create", pods), None if deletes else after))
        if deletes:
            intents.append(Burst(deletes, self.said("Delete"), self.failed("Delete", deletes), after))
        elif not pods:
            intents += self.status_intents(status)
        return intents

    def creations(self, found: Plan) -> tuple[list[Request], list[Request], list[Intent]]:
        """Return the PVC creates, the Pod creates, and Events for Pods that are blocked by a terminating PVC."""
        claims: list[Request] = []
        pods: list[Request] = []
        refused: list[Intent] = []
        for pod in found.unclaimed if templates_of(self.set) else ():
            claims += missing_claims(self.set, pod, self.view)
        for ordinal in found.create:
            pod = self.new_pod(ordinal)
            claims += missing_claims(self.set, pod, self.view)
            dying = dying_claim(self.set, ordinal, self.view)
            if dying:
                refused.append(self.event("Warning", "Create", pod["metadata"]["name"], f"failed error: pvc {dying} is being deleted"))
            else:
                pods.append(create("pods", self.namespace, pod))
        return claims, pods, refused

    def new_pod(self, ordinal: int) -> Object:
        """The Pod of an ordinal: below the partition from the current revision, else from the one to update to."""
        revision = self.update_revision
        strategy = self.set["spec"].get("updateStrategy") or {}
        if strategy.get("type") == "RollingUpdate" and self.current_revision is not self.update_revision:
            rolling = strategy.get("rollingUpdate")
            counted = (self.set.get("status") or {}).get("currentReplicas", 0)
            limit = counted if rolling is None else rolling.get("partition", 0)
            if ordinal < start_of(self.set) + limit:
                revision = self.current_revision
        template = self.set["spec"]["template"] if revision is self.update_revision else template_of(revision)
        return new_pod(self.set, template, revision["metadata"]["name"], ordinal)

    def is_mended(self, pod: Object) -> bool:
        """Whether the Pod's identity label and its PVCs' owner references are correct."""
        if not identity_matches(pod):
            return False
        return not templates_of(self.set) or not ownership_updates(self.set, pod, self.view)

    def may_create(self, ordinal: int) -> bool:
        """Whether the ordinal's Pod may be created: none of its PVCs is still owned by a previous Pod."""
        name = f"{self.set['metadata']['name']}-{ordinal}"
        return not templates_of(self.set) or not is_stale(self.set, ordinal, name, self.view)

    def mending(self, pod: Object) -> list[Intent]:
        """Repair a Pod's identity labels and PVC owners, with an Event if it is in range. ``actions`` handles a Pending Pod's PVCs."""
        is_pending = member_of(pod).phase == "Pending"
        intents: list[Intent] = [] if is_pending else [*ownership_updates(self.set, pod, self.view)]
        ordinal = ordinal_of(self.set, pod)
        if not in_range(self.set, ordinal):
            return intents
        if not identity_matches(pod):
            name = pod["metadata"]["name"]
            body = {"metadata": {"labels": {NAME_LABEL: name, INDEX_LABEL: str(ordinal)}, "uid": pod["metadata"]["uid"]}}
            intents.append(patch("pods", self.namespace, name, body, "strategic"))
        return [*intents, self.event("Normal", "Update", pod["metadata"]["name"], "successful")] if intents else []

    def event(self, type_: str, verb: str, pod: str, outcome: str, claim: str = "") -> EventIntent:
        """Upstream's event about a Pod, or about one of its claims."""
        text = f"{verb} {claim}Pod {pod} in StatefulSet {self.set['metadata']['name']} {outcome}"
        return EventIntent(self.set, type_, f"{'Successful' if type_ == 'Normal' else 'Failed'}{verb}", text)

    def pod_of(self, claim: str) -> str:
        """The name of the Pod that a claim is for."""
        names = (template["metadata"]["name"] for template in templates_of(self.set))
        return next((claim.removeprefix(f"{name}-") for name in names if claim.startswith(f"{name}-{self.set['metadata']['name']}-")), "")

    def claimed(self, claim: Object) -> Sequence[Intent]:
        """Return the Event for a created PVC."""
        name = claim["metadata"]["name"]
        return [self.event("Normal", "Create", self.pod_of(name), "success", f"Claim {name} ")]

    def not_claimed(self, error: ApiError) -> Sequence[Intent]:
        """Return the Events for a failed PVC creation and for the Pod that it blocks."""
        if error.reason == "AlreadyExists":
            return ()
        name = (error.details or {}).get("name", "")
        pod = self.pod_of(name)
        events = [self.event("Warning", "Create", pod, f"failed error: {error.message}", f"Claim {name} for ")]
        if self.view.get("pods", f"{self.namespace}/{pod}") is None:
            events.append(self.event("Warning", "Create", pod, f"failed error: failed to create PVC {name}: {error.message}"))
        return events

    def said(self, verb: str) -> Callable[[Object], Sequence[Intent]]:
        """Return the callback that records the Event for a created or deleted Pod."""

        def on_success(outcome: Object) -> Sequence[Intent]:
            name = outcome["metadata"].get("name") or outcome.get("details", {}).get("name", "")
            return [self.event("Normal", verb, name, "successful")]

        return on_success

    def failed(self, verb: str, requests: Sequence[Request]) -> Callable[[ApiError], Sequence[Intent]]:
        """Return the callback that records the Event for a failed Pod request. AlreadyExists is retried without an Event."""

        def on_failure(error: ApiError) -> Sequence[Intent]:
            if error.reason == "AlreadyExists":
                return ()
            name = (error.details or {}).get("name") or requests[0].name
            return [self.event("Warning", verb, name, f"failed error: {error.message}")]

        return on_failure

    def counted_status(self) -> Object:
        """Compute the status from the Pods. Fields are in upstream's order."""
        current, target = self.current_revision["metadata"]["name"], self.update_revision["metadata"]["name"]
        roster, min_ready_seconds = self.roster, self.set["spec"].get("minReadySeconds", 0)
        ready = available = len(roster.ready)
        if min_ready_seconds:
            waits = [available_in_ns(roster.pods[ordinal], min_ready_seconds, self.now_ns) for ordinal in roster.ready]
            available = waits.count(0)
            self.wait_ns = min(filter(None, waits), default=None)
        on_current, on_target = (len(roster.by_revision.get(name, ())) for name in (current, target))
        status: Object = {"observedGeneration": self.set["metadata"].get("generation", 0), "replicas": roster.created}
        for field, count in (("readyReplicas", ready), ("currentReplicas", on_current), ("updatedReplicas", on_target)):
            if count:
                status[field] = count
        old = self.set.get("status") or {}
        status |= {"currentRevision": current, "updateRevision": target, "collisionCount": old.get("collisionCount") or 0}
        status["availableReplicas"] = available
        if old.get("conditions"):
            status["conditions"] = old["conditions"]
        return status

    def status_intents(self, status: Object) -> list[Intent]:
        """Write the status if it differs."""
        status = {field: value for field, value in status.items() if value or field not in OMITTED_ZEROS}
        if status == self.set.get("status"):
            return []
        return [update(RESOURCE, {**self.set, "status": status}, "status")]

    def superfluous_history(self, status: Object) -> list[Intent]:
        """Delete the oldest unused revisions beyond ``revisionHistoryLimit``."""
        limit = self.set["spec"].get("revisionHistoryLimit", 10)
        if len(self.revisions) <= limit:
            return []
        live = {status["currentRevision"], status["updateRevision"], *map(revision_of, self.roster.pods.values())}
        dead = [revision for revision in self.revisions if revision["metadata"]["name"] not in live]
        surplus = len(dead) - limit
        return [delete(REVISIONS, self.namespace, revision["metadata"]["name"]) for revision in dead[: max(surplus, 0)]]


OMITTED_ZEROS = frozenset(("readyReplicas", "currentReplicas", "updatedReplicas"))


def complete(stateful_set: Object, status: Object) -> None:
    """A rolling update is complete when all Pods are updated and ready: the current revision is the new one."""
    wanted = replicas_of(stateful_set)
    rolling = (stateful_set["spec"].get("updateStrategy") or {}).get("type") == "RollingUpdate"
    counts = [status.get(field, 0) for field in ("updatedReplicas", "readyReplicas", "replicas")]
    if rolling and counts == [wanted] * 3:
        status["currentReplicas"] = status.get("updatedReplicas", 0)
        status["currentRevision"] = status["updateRevision"]


CONTROLLER = StatefulSetController
