"""The StatefulSet controller: manages Pods with stable ordinals and their PVCs, and updates them from the highest ordinal down.

Each reconcile performs only the first of these steps that has work to do:

1. adopt or release Pods and ControllerRevisions;
2. create or renumber the current template's revision;
3. create, repair and delete Pods and PVCs as ``plan.py`` decides;
4. trim the revision history.

The last two steps also write the status. The plan depends only on cluster state, so a restarted controller resumes where it stopped.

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
    new_revision,
    next_number,
    orphans_by_namespace,
    patch_of,
    template_of,
    with_equal_data,
)
from kubesim.controllers.statefulset.claims import (
    CLAIMS,
    has_stale_claim,
    in_range,
    missing_claims,
    ownership_updates,
    templates_of,
    terminating_claim,
)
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
        self._revision_cache = PatchMemo()

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Take the next step of a StatefulSet. O(changed or unhealthy Pods), or O(its Pods) with PVCs or ``minReadySeconds``."""
        stateful_set = view.get(RESOURCE, key)
        if stateful_set is None:
            return DONE
        roster = _pod_index_of(stateful_set, view)
        ownership_changes = _adopt_and_release(stateful_set, roster, view)
        if ownership_changes:
            return Result(ownership_changes)
        revisions = by_revision(view.indexed(REVISIONS, "controller", stateful_set["metadata"]["uid"]).values())
        current_revision = self._revision_cache.current(stateful_set, revisions, lambda: _newest_matching_revision(stateful_set, revisions))
        if current_revision is None or current_revision is not revisions[-1]:
            intent = _revision_action(stateful_set, revisions, current_revision)
            # No requeue for a terminating set: the garbage collector would delete the revision again.
            return Result([intent] if stateful_set["metadata"].get("deletionTimestamp") else [intent, Again(0)])
        return _Sync(stateful_set, revisions, roster, view, now_ns).result()


def _newest_matching_revision(stateful_set: Object, revisions: Sequence[Object]) -> Object | None:
    """Return the newest revision that has the StatefulSet's current template, or None."""
    matching = with_equal_data(revisions, patch_of(stateful_set))
    return matching[-1] if matching else None


def _revision_action(stateful_set: Object, revisions: Sequence[Object], equal_revision: Object | None) -> Intent:
    """Create the current template's revision, or renumber an equal older one. A name conflict increments ``collisionCount``."""
    number = next_number(revisions)
    if equal_revision is not None:
        return update(REVISIONS, {**equal_revision, "revision": number})
    collisions = (stateful_set.get("status") or {}).get("collisionCount") or 0
    revision = new_revision(stateful_set, number, collisions, stateful_set["metadata"].get("annotations"))

    def on_error(error: ApiError) -> Sequence[Intent]:
        if error.reason != "AlreadyExists":
            return ()
        status = {"replicas": 0, **(stateful_set.get("status") or {}), "collisionCount": collisions + 1}
        return [update(RESOURCE, {**stateful_set, "status": status}, "status")]

    return Burst([create(REVISIONS, stateful_set["metadata"]["namespace"], revision)], on_failure=on_error, expected=("AlreadyExists",))


def _pod_index_of(stateful_set: Object, view: View) -> Roster:
    """Return the index of a StatefulSet's Pods, updated with the Pod changes since the last sync."""
    group = view.derived(OwnedPods).group(stateful_set["metadata"]["uid"])
    if group is None:
        return Roster(stateful_set)
    roster: Roster = group.roster or Roster(stateful_set)
    group.roster = roster
    roster.update(group.take_changes(), view)
    return roster


def _adopt_and_release(stateful_set: Object, roster: Roster, view: View) -> list[Intent]:
    """Adopt and release Pods and revisions. Before adopting, check with an uncached GET that the StatefulSet still exists."""
    metadata = stateful_set["metadata"]
    uid, namespace = metadata["uid"], metadata["namespace"]
    selector = selector_of(stateful_set)
    orphans = view.derived(OwnedPods).orphans_matching(namespace, selector.matches)
    candidates = [pod for pod in orphans if ordinal_of(stateful_set, pod) >= 0]
    candidates += [pod for key in roster.mismatched if (pod := view.get("pods", key)) is not None]
    claim_result = claim(stateful_set, candidates, selector.matches) if candidates else None
    intents: list[Intent] = [release_request(stateful_set, "pods", pod) for pod in claim_result.release] if claim_result is not None else []
    adoptions = [adopt_request(stateful_set, "pods", pod) for pod in claim_result.adopt] if claim_result is not None else []
    if not metadata.get("deletionTimestamp"):
        for revision in view.indexed(REVISIONS, "orphan", namespace).values():
            if selector.matches(revision["metadata"].get("labels") or {}) and not revision["metadata"].get("deletionTimestamp"):
                adoptions.append(adopt_request(stateful_set, REVISIONS, revision))

    def adopt_if_still_live(live: Object) -> Sequence[Intent]:
        if live["metadata"]["uid"] != uid or live["metadata"].get("deletionTimestamp"):
            return ()
        return adoptions

    if adoptions:
        intents.append(Burst([get(RESOURCE, namespace, metadata["name"])], on_success=adopt_if_still_live))
    return intents


class _Sync:
    """One sync of a StatefulSet, after its Pods and revisions have been adopted and its update revision has been created."""

    def __init__(self, stateful_set: Object, revisions: Sequence[Object], roster: Roster, view: View, now_ns: int) -> None:
        self.stateful_set = stateful_set
        self.roster = roster
        self.revisions = revisions
        self.view = view
        self.now_ns = now_ns
        self.namespace: str = stateful_set["metadata"]["namespace"]
        current = (stateful_set.get("status") or {}).get("currentRevision")
        self.update_revision = revisions[-1]
        self.current_revision = next((each for each in revisions if each["metadata"]["name"] == current), self.update_revision)
        self.wait_ns: int | None = None

    def result(self) -> Result:
        """Return the actions for PVCs, Pods, the status and the revision history."""
        status = self.compute_status()
        if self.stateful_set["metadata"].get("deletionTimestamp"):
            return Result(self.status_update(status), self.wait_ns)
        pod_plan = plan(
            self.stateful_set, self.roster, self.update_revision["metadata"]["name"], self.now_ns, self.is_consistent, self.may_create
        )
        if pod_plan.is_update and revision_of(pod_plan.delete[-1]) == status["currentRevision"]:
            status["currentReplicas"] = status.get("currentReplicas", 0) - 1
        complete_rolling_update(self.stateful_set, status)
        intents = self.plan_requests(pod_plan, status)
        if not intents:
            intents = [*self.status_update(status), *self.trim_history(status)]
        waits = [wait for wait in (pod_plan.requeue_ns, self.wait_ns) if wait]
        return Result(intents, min(waits) if waits else None)

    def plan_requests(self, pod_plan: Plan, status: Object) -> list[Intent]:
        """Return the plan's requests, followed by a status update whether they succeed or fail."""
        claim_creates, pod_creates, blocked_events = self.create_requests(pod_plan)
        repairs = [intent for pod in pod_plan.mend for intent in self.repair_pod(pod)]
        if templates_of(self.stateful_set):
            repairs += [request for pod in pod_plan.pending for request in ownership_updates(self.stateful_set, pod, self.view)]
        deletes = [
            delete("pods", self.namespace, pod["metadata"]["name"], preconditions={"uid": pod["metadata"]["uid"]})
            for pod in pod_plan.delete
        ]
        if not (claim_creates or pod_creates or repairs or deletes or blocked_events):
            return []
        intents: list[Intent] = [*blocked_events, Again()] if blocked_events else []

        def after(error: ApiError | None) -> Sequence[Intent]:
            return self.status_update(status)

        if claim_creates:
            intents.append(Burst(claim_creates, self.on_claim_created, self.on_claim_failed, lambda error: after(error) if error else ()))
        intents += repairs
        if pod_creates:
            intents.append(
                Burst(
                    pod_creates, self.success_callback("Create"), self.failure_callback("Create", pod_creates), None if deletes else after
                )
            )
        if deletes:
            intents.append(Burst(deletes, self.success_callback("Delete"), self.failure_callback("Delete", deletes), after))
        elif not pod_creates:
            intents += self.status_update(status)
        return intents

    def create_requests(self, pod_plan: Plan) -> tuple[list[Request], list[Request], list[Intent]]:
        """Return the PVC creates, the Pod creates, and Events for Pods that are blocked by a terminating PVC."""
        claims: list[Request] = []
        pods: list[Request] = []
        blocked_events: list[Intent] = []
        if templates_of(self.stateful_set):
            for pod in pod_plan.pending:
                claims += missing_claims(self.stateful_set, pod, self.view)
        for ordinal in pod_plan.create:
            pod = self.new_pod(ordinal)
            claims += missing_claims(self.stateful_set, pod, self.view)
            blocking_claim = terminating_claim(self.stateful_set, ordinal, self.view)
            if blocking_claim:
                blocked_events.append(
                    self.event("Warning", "Create", pod["metadata"]["name"], f"failed error: pvc {blocking_claim} is being deleted")
                )
            else:
                pods.append(create("pods", self.namespace, pod))
        return claims, pods, blocked_events

    def new_pod(self, ordinal: int) -> Object:
        """Build the Pod for an ordinal: from the current revision if it is below the partition, and otherwise from the update revision."""
        revision = self.update_revision
        strategy = self.stateful_set["spec"].get("updateStrategy") or {}
        if strategy.get("type") == "RollingUpdate" and self.current_revision is not self.update_revision:
            rolling = strategy.get("rollingUpdate")
            current_replicas = (self.stateful_set.get("status") or {}).get("currentReplicas", 0)
            limit = current_replicas if rolling is None else rolling.get("partition", 0)
            if ordinal < start_of(self.stateful_set) + limit:
                revision = self.current_revision
        template = self.stateful_set["spec"]["template"] if revision is self.update_revision else template_of(revision)
        return new_pod(self.stateful_set, template, revision["metadata"]["name"], ordinal)

    def is_consistent(self, pod: Object) -> bool:
        """Whether the Pod's identity label and its PVCs' owner references are correct."""
        if not identity_matches(pod):
            return False
        return not templates_of(self.stateful_set) or not ownership_updates(self.stateful_set, pod, self.view)

    def may_create(self, ordinal: int) -> bool:
        """Whether the ordinal's Pod may be created: none of its PVCs is still owned by a previous Pod."""
        name = f"{self.stateful_set['metadata']['name']}-{ordinal}"
        return not templates_of(self.stateful_set) or not has_stale_claim(self.stateful_set, ordinal, name, self.view)

    def repair_pod(self, pod: Object) -> list[Intent]:
        """Repair a Pod's identity labels and the owner references of its PVCs, with an Event if its ordinal is in the desired range.

        The PVCs of a Pending Pod are skipped, because the caller updates those.
        """
        is_pending = member_of(pod).phase == "Pending"
        intents: list[Intent] = [] if is_pending else [*ownership_updates(self.stateful_set, pod, self.view)]
        ordinal = ordinal_of(self.stateful_set, pod)
        if not in_range(self.stateful_set, ordinal):
            return intents
        if not identity_matches(pod):
            name = pod["metadata"]["name"]
            body = {"metadata": {"labels": {NAME_LABEL: name, INDEX_LABEL: str(ordinal)}, "uid": pod["metadata"]["uid"]}}
            intents.append(patch("pods", self.namespace, name, body, "strategic"))
        return [*intents, self.event("Normal", "Update", pod["metadata"]["name"], "successful")] if intents else []

    def event(self, type_: str, verb: str, pod: str, outcome: str, claim: str = "") -> EventIntent:
        """Build upstream's Event about a Pod. For an Event about one of its PVCs, ``claim`` is the text that names the PVC."""
        text = f"{verb} {claim}Pod {pod} in StatefulSet {self.stateful_set['metadata']['name']} {outcome}"
        return EventIntent(self.stateful_set, type_, f"{'Successful' if type_ == 'Normal' else 'Failed'}{verb}", text)

    def pod_name_of_claim(self, claim: str) -> str:
        """Return the name of the Pod that the named PVC belongs to, or ""."""
        names = (template["metadata"]["name"] for template in templates_of(self.stateful_set))
        return next(
            (claim.removeprefix(f"{name}-") for name in names if claim.startswith(f"{name}-{self.stateful_set['metadata']['name']}-")), ""
        )

    def on_claim_created(self, claim: Object) -> Sequence[Intent]:
        """Return the Event for a created PVC."""
        name = claim["metadata"]["name"]
        return [self.event("Normal", "Create", self.pod_name_of_claim(name), "success", f"Claim {name} ")]

    def on_claim_failed(self, error: ApiError) -> Sequence[Intent]:
        """Return the Events for a failed PVC creation and for the Pod that it blocks."""
        if error.reason == "AlreadyExists":
            return ()
        name = (error.details or {}).get("name", "")
        pod = self.pod_name_of_claim(name)
        events = [self.event("Warning", "Create", pod, f"failed error: {error.message}", f"Claim {name} for ")]
        if self.view.get("pods", f"{self.namespace}/{pod}") is None:
            events.append(self.event("Warning", "Create", pod, f"failed error: failed to create PVC {name}: {error.message}"))
        return events

    def success_callback(self, verb: str) -> Callable[[Object], Sequence[Intent]]:
        """Return the callback that records the Event for a created or deleted Pod."""

        def on_success(outcome: Object) -> Sequence[Intent]:
            name = outcome["metadata"].get("name") or outcome.get("details", {}).get("name", "")
            return [self.event("Normal", verb, name, "successful")]

        return on_success

    def failure_callback(self, verb: str, requests: Sequence[Request]) -> Callable[[ApiError], Sequence[Intent]]:
        """Return the callback that records the Event for a failed Pod request. AlreadyExists is retried without an Event."""

        def on_failure(error: ApiError) -> Sequence[Intent]:
            if error.reason == "AlreadyExists":
                return ()
            name = (error.details or {}).get("name") or requests[0].name
            return [self.event("Warning", verb, name, f"failed error: {error.message}")]

        return on_failure

    def compute_status(self) -> Object:
        """Compute the status from the Pods. Fields are in upstream's order."""
        current, target = self.current_revision["metadata"]["name"], self.update_revision["metadata"]["name"]
        roster, min_ready_seconds = self.roster, self.stateful_set["spec"].get("minReadySeconds", 0)
        ready = available = len(roster.ready)
        if min_ready_seconds:
            waits = [available_in_ns(roster.pods[ordinal], min_ready_seconds, self.now_ns) for ordinal in roster.ready]
            available = waits.count(0)
            self.wait_ns = min(filter(None, waits), default=None)
        on_current, on_target = (len(roster.by_revision.get(name, ())) for name in (current, target))
        status: Object = {"observedGeneration": self.stateful_set["metadata"].get("generation", 0), "replicas": roster.created}
        for field, count in (("readyReplicas", ready), ("currentReplicas", on_current), ("updatedReplicas", on_target)):
            if count:
                status[field] = count
        old = self.stateful_set.get("status") or {}
        status |= {"currentRevision": current, "updateRevision": target, "collisionCount": old.get("collisionCount") or 0}
        status["availableReplicas"] = available
        if old.get("conditions"):
            status["conditions"] = old["conditions"]
        return status

    def status_update(self, status: Object) -> list[Intent]:
        """Return the status update, if the status changed."""
        status = {field: value for field, value in status.items() if value or field not in OMITTED_ZEROS}
        if status == self.stateful_set.get("status"):
            return []
        return [update(RESOURCE, {**self.stateful_set, "status": status}, "status")]

    def trim_history(self, status: Object) -> list[Intent]:
        """Delete the oldest unused revisions beyond ``revisionHistoryLimit``."""
        limit = self.stateful_set["spec"].get("revisionHistoryLimit", 10)
        if len(self.revisions) <= limit:
            return []
        in_use = {status["currentRevision"], status["updateRevision"], *map(revision_of, self.roster.pods.values())}
        unused = [revision for revision in self.revisions if revision["metadata"]["name"] not in in_use]
        surplus = len(unused) - limit
        return [delete(REVISIONS, self.namespace, revision["metadata"]["name"]) for revision in unused[: max(surplus, 0)]]


OMITTED_ZEROS = frozenset(("readyReplicas", "currentReplicas", "updatedReplicas"))


def complete_rolling_update(stateful_set: Object, status: Object) -> None:
    """If a rolling update has left all Pods updated and ready, make the update revision the current one. Modifies ``status``."""
    desired = replicas_of(stateful_set)
    rolling = (stateful_set["spec"].get("updateStrategy") or {}).get("type") == "RollingUpdate"
    counts = [status.get(field, 0) for field in ("updatedReplicas", "readyReplicas", "replicas")]
    if rolling and counts == [desired] * 3:
        status["currentReplicas"] = status.get("updatedReplicas", 0)
        status["currentRevision"] = status["updateRevision"]


CONTROLLER = StatefulSetController
