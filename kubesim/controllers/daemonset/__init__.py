"""The DaemonSet controller: runs one Pod on every eligible node.

Each reconcile performs the first step that is needed: adopt or release Pods and ControllerRevisions; sync the current template's revision;
create and delete Pods (at most 250); advance the rolling update; write the status; trim the history. Failed Pods are deleted with a
per-node back-off of one second to fifteen minutes.

Upstream: pkg/controller/daemon (daemon_controller.go, update.go).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of
from kubesim.api.selectors import Selector, from_object
from kubesim.apiserver.requests import Request, create, delete, get, update
from kubesim.client.informer import IndexFunction, only_while_any, told_by
from kubesim.client.owners import adopt_request, claim, release_request
from kubesim.controllers.contract import DONE, Again, Burst, ControllerBase, EventIntent, Intent, Mapper, Result, View, nobody, own_key
from kubesim.controllers.daemonset.state import (
    CANDIDATE,
    FORCED,
    MISPLACED,
    NONE,
    NOTHING,
    READY,
    REPLACED,
    STARTING,
    SURGED,
    UNAVAILABLE,
    DaemonPods,
    DaemonState,
    Standing,
)
from kubesim.controllers.daemonset.template import Template
from kubesim.controllers.owned_pods import OwnedPods, is_ready, ready_since_ns
from kubesim.controllers.replicaset import by_controller, pod_mapper
from kubesim.controllers.revision_history import POD_LABEL, PatchMemo, by_revision, equal, next_number, orphans_by_namespace, patch_of
from kubesim.controllers.revision_history import RESOURCE as REVISIONS
from kubesim.controllers.template_hash import template_hash
from kubesim.controllers.view import DAEMON_NODES
from kubesim.kernel.time import MINUTE, SECOND, parse_time
from kubesim.types import Object

RESOURCE = "daemonsets.apps"
BURST_REPLICAS = 250
BACKOFF_NS, BACKOFF_NS_MAX = SECOND, 15 * MINUTE


def selector_of(daemon_set: Object) -> Selector:
    """The selector of a DaemonSet."""
    return from_object(daemon_set["spec"]["selector"])


@only_while_any(RESOURCE)
@told_by(DAEMON_NODES)
def node_to_sets(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue every DaemonSet when a node is added, deleted, or changes its labels or taints."""
    return [key_of(daemon_set) for daemon_set in view.list(RESOURCE)]


class DaemonSetController(ControllerBase):
    """Reconciles DaemonSets by ``namespace/name``."""

    name = "daemonset-controller"
    resource = RESOURCE
    dormant_without = (resource,)
    watches: Mapping[str, Mapper] = {
        RESOURCE: own_key,
        "pods": pod_mapper("DaemonSet", RESOURCE, selector_of),
        "nodes": node_to_sets,
        REVISIONS: nobody,
    }
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {REVISIONS: {"controller": by_controller, "orphan": orphans_by_namespace}}
    derives: Sequence[Callable[[Any], Any]] = (OwnedPods, DaemonPods)
    rationed = frozenset((RESOURCE,))

    def __init__(self) -> None:
        self._memo = PatchMemo()
        self._templates: dict[str, tuple[Object, Template]] = {}  # DaemonSet uid -> (spec.template, its parsed form)
        self.backoff: dict[tuple[str, str], tuple[int, int]] = {}  # (uid, node) -> (ns to wait, since when)
        self._uids: dict[str, str] = {}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Take the next step of a DaemonSet. O(nodes that changed), O(nodes) after a change of the template."""
        daemon_set = view.get(RESOURCE, key)
        if daemon_set is None:
            view.derived(DaemonPods).forget(self._uids.pop(key, ""))
            return DONE
        metadata = daemon_set["metadata"]
        self._uids[key] = metadata["uid"]
        if not daemon_set["spec"]["selector"]:
            message = "This daemon set is selecting all pods. A non-empty selector is required."
            return Result([EventIntent(daemon_set, "Warning", "SelectingAll", message)])
        if metadata.get("deletionTimestamp"):
            return DONE
        claims = _claims(daemon_set, view)
        if claims:
            return Result(claims)
        revisions = by_revision(view.indexed(REVISIONS, "controller", metadata["uid"]).values())
        current = self._memo.current(daemon_set, revisions, lambda: _newest_equal(daemon_set, revisions))
        if current is None or current is not revisions[-1]:
            return Result([_revision_intent(daemon_set, revisions, current, view), Again(0)])
        return _Sync(self, daemon_set, revisions, view, now_ns).result()

    def template(self, daemon_set: Object, hash_: str) -> Template:
        """Return the parsed current template, cached per DaemonSet."""
        uid, template = daemon_set["metadata"]["uid"], daemon_set["spec"]["template"]
        known = self._templates.get(uid)
        if known is None or known[0] is not template or known[1].hash != hash_:
            known = self._templates[uid] = (template, Template(daemon_set, hash_))
            if len(self._templates) > 1024:
                del self._templates[next(iter(self._templates))]
        return known[1]

    def may_retry(self, uid: str, node: str, now_ns: int) -> int:
        """Return 0 and increase the back-off if a failed Pod on the node may be deleted now; else return when it may."""
        wait_ns, since_ns = self.backoff.get((uid, node), (0, 0))
        if wait_ns and now_ns - since_ns > 2 * BACKOFF_NS_MAX:
            wait_ns = 0
        if wait_ns and now_ns - since_ns < wait_ns:
            return since_ns + wait_ns
        self.backoff[uid, node] = (min(wait_ns * 2, BACKOFF_NS_MAX) if wait_ns else BACKOFF_NS, now_ns)
        return 0


def _newest_equal(daemon_set: Object, revisions: Sequence[Object]) -> Object | None:
    found = equal(revisions, patch_of(daemon_set))
    return found[-1] if found else None


def _revision_intent(daemon_set: Object, revisions: Sequence[Object], known: Object | None, view: View) -> Intent:
    """Create the current template's revision, or renumber an equal older one. A name conflict increments ``collisionCount``."""
    metadata, number = daemon_set["metadata"], next_number(revisions)
    if known is not None:
        return update(REVISIONS, {**known, "revision": number})
    status = daemon_set.get("status") or {}
    hash_ = template_hash(daemon_set["spec"]["template"], status.get("collisionCount"))
    labels = {**((daemon_set["spec"]["template"].get("metadata") or {}).get("labels") or {}), POD_LABEL: hash_}
    own: Object = {"name": f"{metadata['name']}-{hash_}", "namespace": metadata["namespace"], "labels": labels}
    if metadata.get("annotations"):
        own["annotations"] = metadata["annotations"]
    reference = {"apiVersion": daemon_set["apiVersion"], "kind": daemon_set["kind"], "name": metadata["name"], "uid": metadata["uid"]}
    own["ownerReferences"] = [{**reference, "controller": True, "blockOwnerDeletion": True}]
    revision = {"kind": "ControllerRevision", "apiVersion": "apps/v1", "metadata": own, "data": patch_of(daemon_set), "revision": number}

    def failed(error: ApiError) -> Sequence[Intent]:
        if error.reason != "AlreadyExists" or view.get(REVISIONS, key_of(revision)) is None:
            return ()
        fresh = {**status, "collisionCount": (status.get("collisionCount") or 0) + 1}
        return [update(RESOURCE, {**daemon_set, "status": fresh}, "status")]

    return Burst([create(REVISIONS, metadata["namespace"], revision)], on_failure=failed, expected=("AlreadyExists",))


def _claims(daemon_set: Object, view: View) -> list[Intent]:
    """Adopt and release Pods and revisions. Adoption first checks with a live GET that the DaemonSet still exists."""
    metadata = daemon_set["metadata"]
    uid, namespace = metadata["uid"], metadata["namespace"]
    selector = selector_of(daemon_set)
    owned = view.derived(OwnedPods)
    group = owned.group(uid)
    candidates = owned.orphans_matching(namespace, selector.matches)
    if group is not None and any(not selector.matches(dict(labels)) for labels in group.labels_all):
        candidates += [pod for key in group.states if (pod := view.get("pods", key)) is not None]
    found = claim(daemon_set, candidates, selector.matches) if candidates else None
    intents: list[Intent] = [release_request(daemon_set, "pods", pod) for pod in found.release] if found is not None else []
    adopt = [adopt_request(daemon_set, "pods", pod) for pod in found.adopt] if found is not None else []
    for revision in view.indexed(REVISIONS, "orphan", namespace).values():
        if selector.matches(revision["metadata"].get("labels") or {}) and not revision["metadata"].get("deletionTimestamp"):
            adopt.append(adopt_request(daemon_set, REVISIONS, revision))

    def adopted(live: Object) -> Sequence[Intent]:
        return adopt if live["metadata"]["uid"] == uid and not live["metadata"].get("deletionTimestamp") else ()

    if adopt:
        intents.append(Burst([get(RESOURCE, namespace, metadata["name"])], on_success=adopted))
    return intents


class _Sync:
    """One sync of a DaemonSet whose Pods and revisions are claimed and whose current revision exists."""

    def __init__(self, controller: DaemonSetController, daemon_set: Object, revisions: Sequence[Object], view: View, now_ns: int) -> None:
        self.controller = controller
        self.set = daemon_set
        self.revisions = revisions
        self.view = view
        self.now_ns = now_ns
        self.uid: str = daemon_set["metadata"]["uid"]
        self.namespace: str = daemon_set["metadata"]["namespace"]
        self.hash: str = (revisions[-1]["metadata"].get("labels") or {}).get(POD_LABEL) or revisions[-1]["metadata"]["name"]
        self.template = controller.template(daemon_set, self.hash)
        self.min_ready_seconds = daemon_set["spec"].get("minReadySeconds", 0)
        self.events: list[Intent] = []
        self.state: DaemonState = view.derived(DaemonPods).of(self.uid)
        strategy = daemon_set["spec"].get("updateStrategy") or {}
        self.rolling = strategy.get("rollingUpdate") or {} if strategy.get("type", "RollingUpdate") == "RollingUpdate" else None
        self.surges = bool(self.rolling) and _scaled((self.rolling or {}).get("maxSurge", 0), 100) > 0

    def result(self) -> Result:
        """Refresh the per-node states and return the actions that they require."""
        self.refresh()
        state = self.state
        nodes = list(islice(state.create, BURST_REPLICAS))
        doomed = [key for keys in state.delete.values() for key in keys][:BURST_REPLICAS]
        if not nodes and not doomed and self.rolling is not None:
            nodes, doomed = self.rolled()
        requeue_ns = min(state.look_again.values(), default=0) - self.now_ns if state.look_again else None
        if nodes or doomed:
            return Result([*self.events, *self.actions(nodes, doomed)], requeue_ns)
        status = self.status_intents()
        return Result([*self.events, *(status or self.superfluous_history())], requeue_ns)

    def refresh(self) -> None:
        """Recompute the state of each dirty node, or of all nodes if the template or strategy changed."""
        state = self.state
        signature = (self.template, self.min_ready_seconds, self.surges)
        if state.signature is None or state.signature != signature:
            state.signature = signature
            state.dirty.update(dict.fromkeys(state.standing))
            state.dirty.update(dict.fromkeys(state.pods_on))
            state.dirty.update((node["metadata"]["name"], None) for node in self.view.list("nodes"))
        due = [node for node, time_ns in state.look_again.items() if time_ns <= self.now_ns]
        dirty, state.dirty = {**state.dirty, **dict.fromkeys(due)}, {}
        for node in dirty:
            state.set(node, self.standing(node))

    def standing(self, name: str) -> Standing:
        """Compute the DaemonSet's state on one node."""
        node = self.view.get("nodes", name) if name else None
        pods = [pod for key in self.state.pods_on.get(name, ()) if (pod := self.view.get("pods", key)) is not None]
        pods = [pod for pod in pods if not (_phase(pod) in ("Succeeded", "Failed") and pod["metadata"].get("deletionTimestamp"))]
        if node is None:
            stranded = tuple(
                key_of(pod) for pod in pods if not pod["spec"].get("nodeName") and not pod["metadata"].get("deletionTimestamp")
            )
            return Standing(delete=stranded) if stranded else NOTHING
        should_run, should_stay = self.template.fits(node)
        if not pods:
            return Standing(desired=True, create=True, rolling=UNAVAILABLE if not self.surges else NONE) if should_run else NOTHING
        if len(pods) == 1 and should_run and self.is_settled(pods[0]):
            return READY if is_ready(pods[0]) else STARTING
        pods.sort(key=_age)
        doomed, look_again_ns = self.doomed(name, pods, should_stay)
        rolling, old_pod, again_ns = self.rolling_standing(pods, should_run)
        if not should_run:
            again_ns = min(filter(None, (look_again_ns, again_ns)), default=0)
            return Standing(misscheduled=True, delete=doomed, rolling=rolling, old_pod=old_pod, look_again_ns=again_ns)
        first = pods[0]
        ready, available_ns = is_ready(first), self.available_ns(first)
        waits = [wait for wait in (look_again_ns, again_ns, available_ns if available_ns > self.now_ns else 0) if wait]
        return Standing(
            desired=True,
            scheduled=True,
            ready=ready,
            available=0 <= available_ns <= self.now_ns,
            updated=self.is_updated(first),
            create=self.surges and not any(map(_is_running, pods)),
            delete=doomed,
            rolling=rolling,
            old_pod=old_pod,
            look_again_ns=min(waits, default=0),
        )

    def is_settled(self, pod: Object) -> bool:
        """Whether a node's only Pod is up to date and its readiness alone decides the node's state. This is the common case."""
        is_plain = not self.min_ready_seconds and not self.surges and not pod["metadata"].get("deletionTimestamp")
        return is_plain and self.is_updated(pod) and _phase(pod) not in ("Succeeded", "Failed")

    def doomed(self, node: str, pods: Sequence[Object], should_stay: bool) -> tuple[tuple[str, ...], int]:
        """Return the keys of the node's Pods to delete, and when to recheck the node."""
        alive = [pod for pod in pods if not pod["metadata"].get("deletionTimestamp")]
        if not should_stay:
            return tuple(key_of(pod) for pod in alive), 0
        doomed: list[str] = []
        running: list[Object] = []
        look_again_ns = 0
        for pod in alive:
            phase, name = _phase(pod), f"{self.namespace}/{pod['metadata']['name']}"
            if phase == "Failed":
                retry_ns = self.controller.may_retry(self.uid, node, self.now_ns)
                if retry_ns:
                    look_again_ns = retry_ns
                    continue
                text = f"Found failed daemon pod {name} on node {node}, will try to kill it"
                self.events.append(EventIntent(self.set, "Warning", "FailedDaemonPod", text))
                doomed.append(key_of(pod))
            elif phase == "Succeeded":
                text = f"Found succeeded daemon pod {name} on node {node}, will try to delete it"
                self.events.append(EventIntent(self.set, "Normal", "SucceededDaemonPod", text))
                doomed.append(key_of(pod))
            else:
                running.append(pod)
        if len(running) > 1:
            doomed += [key_of(pod) for pod in (self.surplus_of_surge(running) if self.surges else running[1:])]
        return tuple(doomed), look_again_ns

    def surplus_of_surge(self, running: Sequence[Object]) -> list[Object]:
        """Return the excess Pods during a surge. One new and one old Pod may coexist until the new one is available."""
        new = next((pod for pod in running if self.is_updated(pod)), None)
        old = next((pod for pod in running if not self.is_updated(pod)), None)
        surplus = [pod for pod in running if pod is not new and pod is not old]
        if new is not None and old is not None and (not is_ready(old) or 0 <= self.available_ns(new) <= self.now_ns):
            surplus.append(old)
        return surplus

    def rolling_standing(self, pods: Sequence[Object], should_run: bool) -> tuple[int, str, int]:
        """Return (the node's rolling update state, the old Pod's key, when to recheck)."""
        alive = [pod for pod in pods if not pod["metadata"].get("deletionTimestamp")]
        new = [pod for pod in alive if self.is_updated(pod)]
        old = [pod for pod in alive if not self.is_updated(pod)]
        if len(new) > 1 or len(old) > 1:
            return (SURGED if self.surges else UNAVAILABLE), "", 0
        again_ns = next((time_ns for pod in alive if (time_ns := self.available_ns(pod)) > self.now_ns), 0)
        new_available = bool(new) and 0 <= self.available_ns(new[0]) <= self.now_ns
        old_available = bool(old) and 0 <= self.available_ns(old[0]) <= self.now_ns
        old_key = key_of(old[0]) if old else ""
        if self.surges:
            if not old:
                return NONE, "", again_ns
            if new:
                return (REPLACED if new_available else SURGED), old_key, again_ns
            if not should_run:
                return (MISPLACED if old_available else REPLACED), old_key, again_ns
            return (CANDIDATE if old_available else FORCED), old_key, again_ns
        if bool(old) == bool(new):
            return UNAVAILABLE, "", again_ns
        if new:
            return (NONE if new_available else UNAVAILABLE), "", again_ns
        return (CANDIDATE if old_available else FORCED), old_key, again_ns

    def rolled(self) -> tuple[list[str], list[str]]:
        """A step of the rolling update: (nodes that get a Pod, Pods to delete)."""
        assert self.rolling is not None
        state = self.state
        desired = state.counts[0]
        surge = _scaled(self.rolling.get("maxSurge", 0), desired)
        unavailable = _scaled(self.rolling.get("maxUnavailable", 1), desired)
        if not surge and not unavailable:
            unavailable = 1
        forced, candidates = list(state.by_rolling[FORCED]), list(state.by_rolling[CANDIDATE])
        if not surge:
            room = max(unavailable - len(state.by_rolling[UNAVAILABLE]) - len(forced), 0)
            nodes = forced + candidates[:room]
            return [], [state.standing[node].old_pod for node in nodes][:BURST_REPLICAS]
        room = max(surge - len(state.by_rolling[SURGED]), 0)
        misplaced = list(state.by_rolling[MISPLACED])
        spare = max(state.counts[4] + len(misplaced) - desired, 0)
        doomed = [state.standing[node].old_pod for node in (*state.by_rolling[REPLACED], *misplaced[:spare])]
        return (forced + candidates[:room])[:BURST_REPLICAS], doomed

    def is_updated(self, pod: Object) -> bool:
        """Whether a Pod has the current revision hash."""
        return (pod["metadata"].get("labels") or {}).get(POD_LABEL) == self.hash

    def available_ns(self, pod: Object) -> int:
        """Return when a Pod became or will become available, or -1 if it is not ready."""
        if not is_ready(pod):
            return -1
        if not self.min_ready_seconds:
            return 0
        since_ns = ready_since_ns(pod)
        return since_ns + self.min_ready_seconds * SECOND if since_ns else -1

    def actions(self, nodes: Sequence[str], doomed: Sequence[str]) -> list[Intent]:
        """Create and delete Pods. The status is written now on a failure, else by the reconcile that observes the changes."""
        intents: list[Intent] = []

        def after(error: ApiError | None) -> Sequence[Intent]:
            return self.status_intents() if error is not None else ()

        if nodes:
            requests = [create("pods", self.namespace, self.template.pod_for(node)) for node in nodes]
            intents.append(Burst(requests, None, self.failed("Create", "creating"), after, event=self.said("Create", "Created")))
        if doomed:
            deletes: list[Request] = []
            for key in doomed:
                namespace, _, name = key.partition("/")
                pod = self.view.get("pods", key)
                options = {"preconditions": {"uid": pod["metadata"]["uid"]}} if pod is not None else {}
                deletes.append(delete("pods", namespace, name, **options))
            intents.append(Burst(deletes, None, self.failed("Delete", "deleting"), after, event=self.said("Delete", "Deleted")))
        return intents

    def said(self, verb: str, done: str) -> EventIntent:
        """Return the Event for a successful request. The Pod's name is appended later."""
        return EventIntent(self.set, "Normal", f"Successful{verb}", f"{done} pod: ")

    def failed(self, verb: str, doing: str) -> Callable[[ApiError], Sequence[Intent]]:
        """Return the callback that records the Event for a failed request."""
        return lambda error: [EventIntent(self.set, "Warning", f"Failed{verb}", f"Error {doing}: {error.message}")]

    def status_intents(self) -> list[Intent]:
        """Write the status if it differs; fields in upstream's order, zeros left out where upstream does."""
        desired, scheduled, misscheduled, ready, available, updated = self.state.counts
        old = self.set.get("status") or {}
        status: Object = {"currentNumberScheduled": scheduled, "numberMisscheduled": misscheduled, "desiredNumberScheduled": desired}
        status |= {"numberReady": ready, "observedGeneration": self.set["metadata"].get("generation", 0)}
        optional = (("updatedNumberScheduled", updated), ("numberAvailable", available), ("numberUnavailable", desired - available))
        status |= {field: count for field, count in optional if count}
        for field in ("collisionCount", "conditions"):
            if old.get(field) is not None:
                status[field] = old[field]
        return [] if status == old else [update(RESOURCE, {**self.set, "status": status}, "status")]

    def superfluous_history(self) -> list[Intent]:
        """Delete the oldest revisions beyond ``revisionHistoryLimit`` that no Pod uses."""
        old = self.revisions[:-1]
        surplus = len(old) - self.set["spec"].get("revisionHistoryLimit", 10)
        if surplus <= 0:
            return []
        group = self.view.derived(OwnedPods).group(self.uid)
        live = {dict(labels).get(POD_LABEL) for labels in group.labels_all} if group is not None else set()
        dead = [revision for revision in old if (revision["metadata"].get("labels") or {}).get(POD_LABEL) not in live]
        return [delete(REVISIONS, self.namespace, revision["metadata"]["name"]) for revision in dead[:surplus]]


def _phase(pod: Object) -> str:
    phase: str = (pod.get("status") or {}).get("phase", "")
    return phase


def _is_running(pod: Object) -> bool:
    """Whether a Pod neither has ended nor is being deleted."""
    return not pod["metadata"].get("deletionTimestamp") and _phase(pod) not in ("Succeeded", "Failed")


def _age(pod: Object) -> tuple[bool, int, str]:
    """Sort key: bound Pods first, then the oldest."""
    created = pod["metadata"].get("creationTimestamp")
    return not pod["spec"].get("nodeName"), parse_time(created) if created else 0, pod["metadata"]["name"]


def _scaled(value: Any, total: int) -> int:
    """A number, or a percentage of ``total`` rounded up."""
    return value if isinstance(value, int) else -(-int(value.rstrip("%")) * total // 100)


CONTROLLER = DaemonSetController
