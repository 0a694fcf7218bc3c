"""The StatefulSet controller: manages Pods with stable ordinals and their PVCs, and updates them from the highest ordinal down.

Each reconcile performs only the first of these steps that has work to do:

1. adopt or release Pods and ControllerRevisions;
2. create or renumber the update revision, which has the template of the spec (the "current revision" is the one that it replaces);
3. create, repair and delete Pods and PVCs as ``plan.py`` decides, in the order of ``rounds.py``;
4. trim the revision history.

The last two steps also write the status. The plan depends only on cluster state, so a restarted controller resumes where it stopped.

``reconcile`` sends no requests itself. It reads the informer caches through ``view`` and returns *actions*, such as requests and Events,
for the controller manager to perform.

Upstream: pkg/controller/statefulset (stateful_set.go, stateful_set_control.go, stateful_set_status_updater.go).
"""

from collections.abc import Mapping, Sequence
from functools import partial

from kubesim.api.conditions import get_condition, set_condition
from kubesim.api.errors import ApiError
from kubesim.api.meta import generation_of, is_terminating, key_of
from kubesim.api.release import Release
from kubesim.apiserver.requests import delete, update, update_status
from kubesim.client.owners import adopt_request, release_request
from kubesim.client.owners import claim as plan_ownership
from kubesim.controllers.common.adoption import orphans_by_label, selector_of
from kubesim.controllers.common.owned_pods import OwnedPods
from kubesim.controllers.common.owner_graph import is_waiting_for_dependents
from kubesim.controllers.common.ownership import cached_pods, ownership_actions
from kubesim.controllers.common.revision_history import RESOURCE as REVISIONS
from kubesim.controllers.common.revision_history import (
    CurrentRevisionCache,
    by_revision,
    create_revision,
    new_revision,
    next_number,
    revision_adoptions,
    template_of,
)
from kubesim.controllers.manager.contract import (
    DONE,
    Action,
    Attempt,
    ControllerBase,
    Indexes,
    Mapper,
    RecordEvent,
    Requeue,
    Result,
    View,
    enqueue_nothing,
    enqueue_own_key,
)
from kubesim.controllers.replicaset import by_controller, pod_mapper
from kubesim.controllers.statefulset.claims import (
    CLAIMS,
    ClaimChanges,
    has_stale_claim,
    missing_claims,
    ownership_updates,
    stale_claim_to_set,
    templates_of,
    terminating_claim,
)
from kubesim.controllers.statefulset.plan import Plan, plan
from kubesim.controllers.statefulset.pod_index import PodIndex
from kubesim.controllers.statefulset.pods import (
    Features,
    available_in_ns,
    first_ordinal,
    identity_matches,
    new_pod,
    ordinal_in,
    pod_state_of,
    replicas_of,
    revision_of,
    storage_matches,
)
from kubesim.controllers.statefulset.rounds import Rounds
from kubesim.kernel.time import format_time
from kubesim.types import Object

RESOURCE = "statefulsets.apps"


class StatefulSetController(ControllerBase):
    """Reconciles StatefulSets by ``namespace/name``."""

    name = "statefulset-controller"
    resource = RESOURCE
    activated_by = (resource,)  # the controller gets no events until a StatefulSet exists
    watches: Mapping[str, Mapper] = {
        RESOURCE: enqueue_own_key,
        "pods": pod_mapper("StatefulSet", RESOURCE, selector_of),
        CLAIMS: stale_claim_to_set,
        REVISIONS: enqueue_nothing,
    }
    indexes: Mapping[str, Indexes] = {REVISIONS: {"controller": by_controller, "orphan": orphans_by_label}}
    derived_views = (OwnedPods, ClaimChanges)  # these see each event before ``watches``
    rate_limited_resources = frozenset((RESOURCE,))  # the controller's updates of these are rate-limited

    def __init__(self) -> None:
        self._revision_cache = CurrentRevisionCache()
        self._features = Features()

    def configure(self, release: Release) -> None:
        """Note what differs between the versions."""
        self._features = Features(
            has_max_unavailable=release.has("MaxUnavailableStatefulSet"),
            limits_above_partition=release.has("MaxUnavailableAbovePartition"),
            completes_on_delete=release.has("OnDeleteCompletesUpdate"),
            # Without the gate, only a dump or stored data has such a set. It keeps working, unless the user has turned the gate off.
            has_recreate=dict(release.gates).get("StatefulSetRecreateStrategy", True),
            scales_down_first=release.has("ParallelScalesDownFirst"),
            has_exact_ordinals=release.has("ExactOrdinals"),
        )

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Take the next step of a StatefulSet. O(Pods that have changed or need action)."""
        stateful_set = view.get(RESOURCE, key)
        if stateful_set is None:
            return DONE
        pod_index = _pod_index_of(stateful_set, view, self._features)
        ownership_changes = _adopt_and_release(stateful_set, pod_index, view, self._features)
        if ownership_changes:
            return Result(ownership_changes)
        if is_terminating(stateful_set) and revision_adoptions(stateful_set, view):
            return DONE  # its revisions are being orphaned, and must not be made again; upstream's sync fails here
        # The update revision must exist and be the last in this sorted list. ``_revision_cache.current`` caches the search for it.
        revisions = by_revision(view.indexed(REVISIONS, "controller", stateful_set["metadata"]["uid"]).values())
        update_revision = self._revision_cache.current(stateful_set, revisions)
        if update_revision is None:
            update_revision = _new_update_revision(stateful_set, revisions)
            if not is_waiting_for_dependents(stateful_set):
                status = {"replicas": 0, **(stateful_set.get("status") or {})}
                return Result([create_revision(RESOURCE, stateful_set, update_revision, status)])
            # In a foreground deletion, the garbage collector would delete the revision again. The status needs only its name.
            revisions.append(update_revision)
        elif update_revision is not revisions[-1]:
            return Result([update(REVISIONS, {**update_revision, "revision": next_number(revisions)}), Requeue(delay_ns=0)])
        return _Sync(stateful_set, revisions, pod_index, view, now_ns).result(self._features)


def _new_update_revision(stateful_set: Object, revisions: Sequence[Object]) -> Object:
    collisions = (stateful_set.get("status") or {}).get("collisionCount") or 0
    return new_revision(stateful_set, next_number(revisions), collisions, stateful_set["metadata"].get("annotations"))


def _pod_index_of(stateful_set: Object, view: View, features: Features) -> PodIndex:
    """Return the index of a StatefulSet's Pods, updated with the Pod changes since the last sync."""
    group = view.derived(OwnedPods).group(stateful_set["metadata"]["uid"])
    if group is None:
        return PodIndex(stateful_set)
    pod_index: PodIndex = group.pod_index or PodIndex(stateful_set)
    group.pod_index = pod_index
    pod_index.follow_spec(stateful_set)
    pod_index.update(group.take_changes(), view, features.has_exact_ordinals)
    return pod_index


def _adopt_and_release(stateful_set: Object, pod_index: PodIndex, view: View, features: Features) -> list[Action]:
    """Adopt and release Pods and revisions. Before adopting, check with an uncached GET that the StatefulSet still exists."""
    metadata = stateful_set["metadata"]
    namespace = metadata["namespace"]
    selector = selector_of(stateful_set)
    orphans = view.derived(OwnedPods).orphans_matching(namespace, selector)
    candidates = [pod for pod in orphans if ordinal_in(pod["metadata"]["name"], metadata["name"], features.has_exact_ordinals) >= 0]
    # Add the owned Pods that no longer match the selector, which must be released.
    candidates += cached_pods(view, pod_index.mismatched)
    ownership = plan_ownership(stateful_set, candidates, selector.matches) if candidates else None
    releases = [release_request(stateful_set, "pods", pod) for pod in ownership.release] if ownership is not None else []
    adoptions = [adopt_request(stateful_set, "pods", pod) for pod in ownership.adopt] if ownership is not None else []
    revisions = [] if metadata.get("deletionTimestamp") else revision_adoptions(stateful_set, view)
    follow_up = [Requeue()] if revisions else []  # no watch event of a revision starts the rest of the sync
    return [*ownership_actions(RESOURCE, stateful_set, releases, adoptions + revisions), *follow_up]


class _Sync:
    """One sync of a StatefulSet, after its Pods and revisions have been adopted and its update revision has been created."""

    def __init__(self, stateful_set: Object, revisions: Sequence[Object], pod_index: PodIndex, view: View, now_ns: int) -> None:
        self.stateful_set = stateful_set
        self.pod_index = pod_index
        self.revisions = revisions
        self.view = view
        self.now_ns = now_ns
        self.namespace: str = stateful_set["metadata"]["namespace"]
        current = (stateful_set.get("status") or {}).get("currentRevision")
        self.update_revision = revisions[-1]
        self.current_revision = next((each for each in revisions if each["metadata"]["name"] == current), self.update_revision)
        self.wait_ns: int | None = None  # the delay until the next ready Pod becomes available; set by ``compute_status``
        self.checked: list[int] = []  # the ordinals whose PVCs the plan has found to need nothing

    def result(self, features: Features) -> Result:
        """Return the actions for PVCs, Pods, the status and the revision history."""
        status = self.compute_status()
        strategy = (self.stateful_set["spec"].get("updateStrategy") or {}).get("type")
        is_complete = (features.completes_on_delete or strategy != "OnDelete") and complete_update(self.stateful_set, status)
        if is_terminating(self.stateful_set):
            return Result(self.status_update(status), self.wait_ns)
        if strategy == "Recreate" and not features.has_recreate:
            name = key_of(self.stateful_set)
            text = f"statefulset {name} uses Recreate strategy but feature gate StatefulSetRecreateStrategy is disabled"
            return Result([RecordEvent(self.stateful_set, "Warning", "UnknownStrategy", text), *self.status_update(status)], self.wait_ns)
        revision = self.update_revision["metadata"]["name"]
        pod_plan = plan(self.stateful_set, self.pod_index, revision, self.now_ns, self.is_consistent, self.may_create, features)
        if strategy == "Recreate":
            self.report_recreation(status, pod_plan, is_complete)
        for ordinal in self.checked:
            self.pod_index.set_checked(ordinal)
            self.view.derived(ClaimChanges).listen(self.stateful_set, ordinal, partial(self.pod_index.set_unchecked, ordinal))
        actions = self.plan_requests(pod_plan, status, features)
        if not actions:
            actions = [*self.status_update(status), *self.trim_history(status)]
        waits = [wait for wait in (pod_plan.requeue_ns, self.wait_ns) if wait]
        return Result(actions, min(waits) if waits else None)

    def report_recreation(self, status: Object, pod_plan: Plan, is_complete: bool) -> None:
        """Set the condition Progressing of the strategy Recreate in ``status``. Only a set that has been updated has it."""
        is_updating = pod_plan.is_recreating or self.current_revision is not self.update_revision
        if is_complete and (is_updating or get_condition(self.stateful_set, "Progressing")):
            state = {"status": "False", "reason": "RecreateCompleted", "message": "All pods recreated successfully"}
        elif is_updating:
            message = "Deleting old revision pods" if pod_plan.is_recreating else "Waiting for new-revision pods to be created"
            state = {"status": "True", "reason": "RecreateInProgress", "message": message}
        else:
            return
        status["conditions"] = set_condition(status.get("conditions"), {"type": "Progressing", **state}, format_time(self.now_ns))

    def plan_requests(self, pod_plan: Plan, status: Object, features: Features) -> list[Action]:
        """Return the plan's requests, followed by a status update whether they succeed or fail."""
        if not (pod_plan.create or pod_plan.delete or pod_plan.pending or pod_plan.repair):
            return []
        rounds = Rounds(self.stateful_set, pod_plan, self.view, self.new_pod, features.scales_down_first)

        def after(error: ApiError | None) -> Sequence[Action]:
            if error is not None or rounds.has_failed:
                return [*self.status_update(status), *self.trim_history(status)]
            for pod in rounds.deletes[::-1][: pod_plan.update_count]:
                if revision_of(pod) == status["currentRevision"]:
                    status["currentReplicas"] = status.get("currentReplicas", 0) - 1
            return self.status_update(status)

        actions = rounds.next_round()
        return [Attempt(actions, after)] if actions else []

    def new_pod(self, ordinal: int) -> Object:
        """Build the Pod for an ordinal: from the current revision if it is below the partition, and otherwise from the update revision."""
        revision = self.update_revision
        strategy = self.stateful_set["spec"].get("updateStrategy") or {}
        if strategy.get("type") == "RollingUpdate" and self.current_revision is not self.update_revision:
            rolling = strategy.get("rollingUpdate")
            current_replicas = (self.stateful_set.get("status") or {}).get("currentReplicas", 0)
            partition = current_replicas if rolling is None else rolling.get("partition", 0)
            if ordinal < first_ordinal(self.stateful_set) + partition:
                revision = self.current_revision
        template = self.stateful_set["spec"]["template"] if revision is self.update_revision else template_of(revision)
        return new_pod(self.stateful_set, template, revision["metadata"]["name"], ordinal)

    def is_consistent(self, pod: Object) -> bool:
        """Whether the Pod's identity label, its volumes and its PVCs' owner references are correct."""
        if not identity_matches(pod):
            return False
        if not templates_of(self.stateful_set):
            return True
        if not storage_matches(self.stateful_set, pod) or ownership_updates(self.stateful_set, pod, self.view):
            return False
        pod_state = pod_state_of(pod)
        if pod_state.phase != "Pending" or not (
            missing_claims(self.stateful_set, pod, self.view) or terminating_claim(self.stateful_set, pod_state.ordinal, self.view)
        ):
            self.checked.append(pod_state.ordinal)
        return True

    def may_create(self, ordinal: int) -> bool:
        """Whether the ordinal's Pod may be created: none of its PVCs is still owned by a previous Pod."""
        name = f"{self.stateful_set['metadata']['name']}-{ordinal}"
        return not templates_of(self.stateful_set) or not has_stale_claim(self.stateful_set, ordinal, name, self.view)

    def compute_status(self) -> Object:
        """Compute the status from the Pods. Fields are in upstream's order."""
        current_name, update_name = self.current_revision["metadata"]["name"], self.update_revision["metadata"]["name"]
        pod_index, min_ready_seconds = self.pod_index, self.stateful_set["spec"].get("minReadySeconds", 0)
        ready, available = len(pod_index.ready), pod_index.available_count(min_ready_seconds, self.now_ns)
        if available < ready:
            _, next_available = pod_index.ready_times[available]
            self.wait_ns = available_in_ns(pod_index.pods[next_available], min_ready_seconds, self.now_ns)
        current_count, updated_count = (len(pod_index.by_revision.get(name, ())) for name in (current_name, update_name))
        status: Object = {"observedGeneration": generation_of(self.stateful_set), "replicas": pod_index.created}
        for field, count in (("readyReplicas", ready), ("currentReplicas", current_count), ("updatedReplicas", updated_count)):
            if count:
                status[field] = count
        old = self.stateful_set.get("status") or {}
        status |= {"currentRevision": current_name, "updateRevision": update_name, "collisionCount": old.get("collisionCount") or 0}
        status["availableReplicas"] = available
        if old.get("conditions"):
            status["conditions"] = old["conditions"]
        return status

    def status_update(self, status: Object) -> list[Action]:
        """Return the status update, if the status changed."""
        status = {field: value for field, value in status.items() if value or field not in OMITTED_ZEROS}
        if status == self.stateful_set.get("status"):
            return []
        return [update_status(RESOURCE, self.stateful_set, status).trusted()]

    def trim_history(self, status: Object) -> list[Action]:
        """Delete the oldest unused revisions beyond ``revisionHistoryLimit``. A negative limit keeps all."""
        limit = self.stateful_set["spec"].get("revisionHistoryLimit", 10)
        if not 0 <= limit < len(self.revisions):
            return []
        in_use = {status["currentRevision"], status["updateRevision"], *map(revision_of, self.pod_index.pods.values())}
        unused = [revision for revision in self.revisions if revision["metadata"]["name"] not in in_use]
        surplus = len(unused) - limit
        return [delete(REVISIONS, self.namespace, revision["metadata"]["name"]) for revision in unused[: max(surplus, 0)]]


OMITTED_ZEROS = frozenset(("readyReplicas", "currentReplicas", "updatedReplicas"))  # status fields that are left out when they are 0


def complete_update(stateful_set: Object, status: Object) -> bool:
    """Return whether all Pods are updated and ready. If so, make the update revision the current one in ``status``."""
    desired = replicas_of(stateful_set)
    counts = [status.get(field, 0) for field in ("updatedReplicas", "readyReplicas", "replicas")]
    is_complete = all(count == desired for count in counts)
    if is_complete:
        status["currentReplicas"] = status.get("updatedReplicas", 0)
        status["currentRevision"] = status["updateRevision"]
    return is_complete


CONTROLLER = StatefulSetController
