"""Scenarios for ``kubesim scenarios`` that reproduce bugs of single controllers and their API clients.

Most define a subclass with the bug, and use it in place of the real class if ``faulty`` is true. Each runs on a ``Lab``, a small test
cluster, and returns the violations that it observed. ``fake/...`` annotations set the timing of a simulated Pod, in seconds.

``@scenario`` takes an id (usually a Kubernetes issue number), a title, the rule that is violated, and whether the cause is a "bug" or lies
in Kubernetes' "design". ``lab.run`` takes seconds, and ``lab.stall_watch`` stalls the controllers' watch of a resource.
``Lab(faulty=[...])`` takes the controllers that replace the built-in ones.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.api.meta import phase_of
from kubesim.apiserver.requests import Request, get, update
from kubesim.controllers.common.confirm import ConfirmedAbsences, Identity
from kubesim.controllers.daemonset import DaemonSetController
from kubesim.controllers.daemonset.template import Template
from kubesim.controllers.disruption import DisruptionController
from kubesim.controllers.garbage_collector import GarbageCollector
from kubesim.controllers.job import ORPHAN, JobController
from kubesim.controllers.manager.contract import DONE, Action, RequestBatch, Result, View
from kubesim.controllers.replicaset import ReplicaSetController
from kubesim.controllers.service_account import ServiceAccountController
from kubesim.controllers.statefulset import StatefulSetController
from kubesim.kernel.time import SECOND
from kubesim.selftest.bugs import scenario
from kubesim.selftest.lab import Lab, job, template, workload
from kubesim.selftest.link import InterceptedLink
from kubesim.testing.invariants.rules import DAEMONS, DISRUPTIONS, IDLE, JOBS, ORDER, OWNERS, REPLICAS, SURPLUS
from kubesim.types import Object


class _TimeoutAsSuccessClient(InterceptedLink):
    """An API client that reports a timed-out request as successful."""

    def on_timeout(self, request: Request) -> Object:
        """Return the requested object with a resourceVersion that no cache will ever reach."""
        return {**request.obj, "metadata": {**request.obj["metadata"], "resourceVersion": str(2**62)}}


@scenario("k8s-67662", "a create that timed out counts as done, and the Pod is never tried again", REPLICAS, "bug")
def swallowed_timeout(faulty: bool) -> list[str]:
    """Lose one request to create a Pod. The faulty client reports that it succeeded."""
    lab = Lab(client=_TimeoutAsSuccessClient if faulty else InterceptedLink)
    lab.inject("lost-request", verb="create", resource="pods", times=1)
    lab.create(workload("StatefulSet", "db", replicas=1, serviceName="db"))
    lab.run(60)
    count = len(lab.active_pods())
    return [f"StatefulSet db wants 1 Pod and has {count} a minute later"] if count != 1 else []


@scenario("k8s-131116", "a kubelet rejects every Pod, so the ReplicaSet creates Pods without bound", REPLICAS, "design")
def rejected_for_ever(faulty: bool) -> list[str]:
    """Create Pods that request more CPU than their node has. They set ``nodeName``, so they bypass the scheduler."""
    lab = Lab()
    resources = {"requests": {"cpu": "64"}} if faulty else {"requests": {"cpu": "10m"}}
    spec = {"containers": [{"name": "main", "image": "registry.example/app:1", "resources": resources}], "nodeName": "node-1"}
    lab.create(workload("ReplicaSet", "web", replicas=1, template={"metadata": {"labels": {"app": "web"}}, "spec": spec}))
    lab.run(3)
    created_count = lab.count_created("pods")
    return [f"ReplicaSet web wants 1 Pod and made {created_count} in 3 s"] if created_count > 5 else []


class _TemplateWithoutAffinity(Template):
    """A DaemonSet Pod template that omits the node affinity which ties a Pod to its node."""

    def pod_for(self, node_name: str) -> Object:
        pod = super().pod_for(node_name)
        return {**pod, "spec": {key: value for key, value in pod["spec"].items() if key != "affinity"}}


class _UnpinnedDaemonSetController(DaemonSetController):
    """Creates Pods that are not tied to their node, so it never finds them there."""

    def template(self, daemon_set: Object, hash_: str) -> Template:
        """Return the template without node affinity, and cache it."""
        pod_template = super().template(daemon_set, hash_)
        if not isinstance(pod_template, _TemplateWithoutAffinity):
            pod_template = _TemplateWithoutAffinity(daemon_set, hash_)
            self._templates[daemon_set["metadata"]["uid"]] = (daemon_set["spec"]["template"], pod_template)
        return pod_template


@scenario("k8s-14528", "daemon Pods without a node: the controller makes more and more of them", DAEMONS, "bug")
def nameless_daemons(faulty: bool) -> list[str]:
    """Create a DaemonSet whose Pods have a scheduling gate, so that they are never bound to a node."""
    lab = Lab(faulty=[_UnpinnedDaemonSetController()] if faulty else [])
    spec = template("agent")["spec"]
    gated = {"metadata": {"labels": {"app": "agent"}}, "spec": {**spec, "schedulingGates": [{"name": "example.com/wait"}]}}
    lab.create(workload("DaemonSet", "agent", template=gated))
    lab.run(2)
    created_count = lab.count_created("pods")
    return [f"DaemonSet agent has 3 nodes and made {created_count} Pods"] if created_count > 3 else []


class _OrphanIgnoringJobController(JobController):
    """Ignores the Pods of a deleted Job."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Skip the keys of orphaned Pods, so that their finalizers are never removed."""
        return DONE if key.startswith(ORPHAN) else super().reconcile(key, view, now_ns)


@scenario("k8s-109429", "the finalizer of a deleted Job's Pods stays, and so do the Pods", OWNERS, "bug")
def leaked_finalizers(faulty: bool) -> list[str]:
    """Delete a running Job, and check that its Pods disappear."""
    lab = Lab(faulty=[_OrphanIgnoringJobController()] if faulty else [])
    lab.create(job("work", {"fake/run-for": "600"}, parallelism=2, completions=2))
    lab.run(5)
    lab.delete("jobs.batch", "work", propagationPolicy="Background")
    lab.run(60)
    left = [pod["metadata"]["name"] for pod in lab.all("pods")]
    return [f"{len(left)} Pods are left of Job work, which is gone"] if left else []


class _AssumedAbsences(ConfirmedAbsences):
    """Takes every object that the cache lacks for gone."""

    def __contains__(self, identity: Identity) -> bool:
        return True


class _CacheTrustingCollector(GarbageCollector):
    """Deletes a dependent without asking the apiserver whether its owner exists."""

    def __init__(self) -> None:
        super().__init__()
        self._absent_owners = _AssumedAbsences()


@scenario("k8s-88097", "a garbage collector that trusts its cache deletes objects whose owner exists", OWNERS, "bug")
def careless_collector(faulty: bool) -> list[str]:
    """Create a Secret whose owner is a ConfigMap that the collector's cache does not show yet."""
    lab = Lab(faulty=[_CacheTrustingCollector()] if faulty else [])
    lab.stall_watch("configmaps")
    owner = lab.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "owner"}})
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": owner["metadata"]["uid"]}
    metadata = {"name": "kept", "ownerReferences": [reference]}
    lab.create({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})
    lab.run(10)
    names = [secret["metadata"]["name"] for secret in lab.all("secrets")]
    return [] if "kept" in names else ["Secret kept was deleted although its owner is there"]


class _OverwritingDisruptionController(DisruptionController):
    """Writes an old count onto the newest PodDisruptionBudget, which undoes the decrement of an eviction."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Reconcile as usual, but write the status without a resourceVersion conflict check."""
        result = super().reconcile(key, view, now_ns)
        return Result([_without_conflict_check(action) for action in result.actions], result.requeue_after_ns)


def _without_conflict_check(action: Action) -> Action:
    """Replace a status update by a get and an update of the latest version, so that it cannot conflict."""
    if not isinstance(action, Request) or action.verb != "update":
        return action
    status, resource, subresource = action.obj["status"], action.resource, action.subresource

    def write(live: Object) -> Sequence[Action]:
        return [update(resource, {**live, "status": status}, subresource)]

    return RequestBatch([get(resource, action.namespace, action.name)], on_success=write)


@scenario("k8s-82149", "the budget's status is written over an eviction, and one Pod too many is evicted", DISRUPTIONS, "bug")
def budget_race(faulty: bool) -> list[str]:
    """Evict a Pod, let the controller recount from a cache that lacks the eviction, and then evict a second Pod."""
    # Before Kubernetes 1.36, controllers do not wait until their caches show their own writes.
    lab = Lab(mode="pre-1.36", faulty=[_OverwritingDisruptionController()] if faulty else [])
    pod = {"apiVersion": "v1", "kind": "Pod", **template("web", {"fake/stop-delay": "30"}, terminationGracePeriodSeconds=60)}
    for name in "abc":
        lab.create({**pod, "metadata": {**pod["metadata"], "name": name}})
    spec = {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}}
    lab.create({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec})
    lab.run(10)
    lab.stop_controllers()
    lab.create({**pod, "metadata": {**pod["metadata"], "name": "pending"}, "spec": {**pod["spec"], "schedulerName": "none"}})
    lab.inject("stale-read", verb="list", resources=["pods", "poddisruptionbudgets"])  # the next lists will lack the eviction below
    evicted = [_evict(lab, "a")]
    lab.restart_controllers()  # the new Pod makes the disruption controller write a status, which ignores the eviction
    lab.run(2)
    evicted.append(_evict(lab, "b"))
    healthy = 3 - sum(evicted)
    return [f"{healthy} Pods are left of a budget of at least 2"] if healthy < 2 else []


def _evict(lab: Lab, name: str) -> bool:
    """Request the eviction of a Pod. Return False if the PodDisruptionBudget refuses it."""
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": "default"}}
    try:
        lab.call(Request("create", "pods", "default", name, body, "eviction"))
    except ApiError as error:
        if error.code != 429:
            raise
        return False
    return True


@scenario("k8s-54368", "the Pod of a StatefulSet on a dead node is not replaced: at-most-one overrides liveness", REPLICAS, "design")
def stuck_on_a_dead_node(faulty: bool) -> list[str]:
    """Fail the Pod's node. The Pod is deleted after five minutes, but stays Terminating, since no kubelet confirms it."""
    lab = Lab()
    lab.create(workload("StatefulSet", "db", replicas=1, serviceName="db"))
    lab.run(10)
    (pod,) = lab.active_pods()
    lab.cluster.fail_node(pod["spec"]["nodeName"])
    lab.run(8 * 60)
    if not faulty:  # fencing: an administrator deletes the node
        lab.kubelets.remove(pod["spec"]["nodeName"])
        lab.run(3 * 60)
    ready = [each for each in lab.active_pods() if each.get("status", {}).get("phase") == "Running"]
    return ["StatefulSet db wants 1 Pod and has none, minutes after its node died"] if not ready else []


@scenario("k8s-75836", "a controller waits for the deletion of a Pod that is gone already", REPLICAS, "bug")
def waits_for_the_gone(faulty: bool) -> list[str]:
    """Delete a Pod and scale down at the same moment. With the bug, the controller never sees the Pod's deletion event."""
    lab = Lab()
    lab.create(workload("ReplicaSet", "web", replicas=2))
    lab.run(10)
    if faulty:
        lab.stall_watch("pods")  # the event of the deletion never comes
    for pod in lab.active_pods()[:1]:
        lab.delete("pods", pod["metadata"]["name"], gracePeriodSeconds=0)
    lab.merge("replicasets.apps", "web", {"spec": {"replicas": 1}})
    lab.run(60)
    lab.merge("replicasets.apps", "web", {"spec": {"replicas": 3}})
    lab.run(60)
    count = len(lab.active_pods())
    return [f"ReplicaSet web wants 3 Pods and has {count}"] if count != 3 else []


class _UnorderedStatefulSetController(StatefulSetController):
    """Treats every StatefulSet as if its podManagementPolicy were Parallel."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Reconcile against a view of the cache in which the policy is replaced."""
        return super().reconcile(key, _ParallelPolicyView(view), now_ns)


class _ParallelPolicyView:
    """A view that shows every StatefulSet with podManagementPolicy Parallel."""

    def __init__(self, view: View) -> None:
        self._view = view

    def __getattr__(self, name: str) -> Any:
        return getattr(self._view, name)

    def get(self, resource: str, key: str) -> Object | None:
        """Return the cached object, with the policy replaced if it is a StatefulSet."""
        found = self._view.get(resource, key)
        if found is None or resource != "statefulsets.apps":
            return found
        return {**found, "spec": {**found["spec"], "podManagementPolicy": "Parallel"}}


@scenario("sts-order", "an ordered StatefulSet starts its Pods before the one before them is ready", ORDER, "bug")
def out_of_order(faulty: bool) -> list[str]:
    """Create a StatefulSet whose Pods take two seconds to become ready, and check that each waits for its predecessor."""
    lab = Lab(faulty=[_UnorderedStatefulSetController()] if faulty else [])
    lab.create(workload("StatefulSet", "db", replicas=3, serviceName="db", template=template("db", {"fake/ready-after": "2"})))
    violations: list[str] = []
    for _ in range(12):
        lab.run(0.5)
        pods = {pod["metadata"]["name"]: pod for pod in lab.active_pods()}
        for ordinal in (1, 2):
            predecessor = pods.get(f"db-{ordinal - 1}")
            if f"db-{ordinal}" in pods and not (predecessor is not None and _is_ready(predecessor)):
                violations.append(f"db-{ordinal} is there while db-{ordinal - 1} is not ready")
    return violations[:1]


def _is_ready(pod: Object) -> bool:
    return any(each["type"] == "Ready" and each["status"] == "True" for each in (pod.get("status") or {}).get("conditions") or ())


class _DoubleCreatingReplicaSetController(ReplicaSetController):
    """Creates twice as many Pods as are missing, like a controller that forgets its creations in flight."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Reconcile as usual, but send each batch of create requests twice."""
        result = super().reconcile(key, view, now_ns)
        doubled: list[Action] = []
        for action in result.actions:
            doubled += [action, action] if isinstance(action, RequestBatch) and action.requests[0].verb == "create" else [action]
        return Result(doubled, result.requeue_after_ns)


@scenario("rs-overshoot", "a ReplicaSet makes more Pods than it wants and deletes them again", SURPLUS, "bug")
def overshoot(faulty: bool) -> list[str]:
    """Create a ReplicaSet, and count its Pods after every write to find the peak."""
    lab = Lab(faulty=[_DoubleCreatingReplicaSetController()] if faulty else [])
    peak_count = 0

    def count_pods(*_: object) -> None:
        nonlocal peak_count
        peak_count = max(peak_count, len(lab.server.peek_all("pods", "default")))

    lab.server.audit.append(count_pods)
    lab.create(workload("ReplicaSet", "web", replicas=3))
    lab.run(10)
    return [f"ReplicaSet web wants 3 Pods and had {peak_count}"] if peak_count > 3 else []


class _RewritingServiceAccountController(ServiceAccountController):
    """Writes although everything is as it should be."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Update the default ServiceAccount, and requeue after one second."""
        account = view.get("serviceaccounts", f"{key}/default")
        if account is None:
            return Result(super().reconcile(key, view, now_ns).actions, requeue_after_ns=SECOND)
        request = Request("update", "serviceaccounts", key, "default", {**account, "imagePullSecrets": [{"name": str(now_ns)}]})
        return Result([request], requeue_after_ns=SECOND)


@scenario("restless", "a controller that writes although nothing is to be done", IDLE, "bug")
def restless(faulty: bool) -> list[str]:
    """Count the writes of an idle cluster for a minute, apart from Lease renewals."""
    lab = Lab(faulty=[_RewritingServiceAccountController()] if faulty else [])
    before = len(lab.writes)
    lab.run(60)
    count = sum(1 for _, resource, _ in lab.writes[before:] if resource != "leases.coordination.k8s.io")
    return [f"{count} writes in an idle cluster within a minute"] if count else []


class _RecountingJobController(JobController):
    """Counts only the succeeded Pods that still exist, so a Job's completions fall when its Pods are deleted."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Once the Job is in sync, overwrite ``status.succeeded`` with the number of existing succeeded Pods."""
        result = super().reconcile(key, view, now_ns)
        job_ = view.get("jobs.batch", key)
        if key.startswith(ORPHAN) or job_ is None:
            return result
        pods = [pod for pod in view.list("pods", job_["metadata"]["namespace"]) if phase_of(pod) == "Succeeded"]
        succeeded = (job_.get("status") or {}).get("succeeded", 0)
        if succeeded <= len(pods) or result.actions:
            return result
        status = {**job_["status"], "succeeded": len(pods)}
        return Result([Request("update", "jobs.batch", "default", job_["metadata"]["name"], {**job_, "status": status}, "status")])


@scenario("k8s-81227", "the completions of a Job fall when its Pods vanish", JOBS, "bug")
def falling_completions(faulty: bool) -> list[str]:
    """Delete the succeeded Pods of a Job after they were counted, and check that the count never falls."""
    lab = Lab(faulty=[_RecountingJobController()] if faulty else [])
    lab.create(job("work", {"fake/run-for": "2"}, completions=4, parallelism=1))
    lab.run_until(lambda: lab.get("jobs.batch", "work").get("status", {}).get("succeeded", 0) >= 2)
    for pod in lab.all("pods"):
        if phase_of(pod) == "Succeeded":
            lab.delete("pods", pod["metadata"]["name"])
    lab.run(30)
    # Inspect the controller's requests instead of the stored Job, because the apiserver refuses a count that falls.
    updates = [request for request in lab.link.requests if (request.resource, request.subresource) == ("jobs.batch", "status")]
    counts = [request.obj["status"].get("succeeded", 0) for request in updates]
    falls = [(earlier, later) for earlier, later in pairwise(counts) if later < earlier]
    return [f"the completions of Job work fell from {falls[0][0]} to {falls[0][1]}"] if falls else []
