"""Checks each write of a built-in controller against the stored objects. Only kubesim can break these rules, so users do not pay for them.

A controller decides from its caches, which may lag. So a violation counts only if the caches had every change by others to the
objects that the check has read. Since Kubernetes 1.36, a controller must wait for its own earlier writes, so those exempt it from nothing.
"""

from collections import defaultdict, deque
from typing import NamedTuple

from kubesim._core.observe.tally import WriteObserver
from kubesim.api import meta
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster
from kubesim.testing import ClusterMachine
from kubesim.testing.invariants.admission import may_mutate
from kubesim.testing.invariants.contract import AT_WRITES, Check
from kubesim.testing.invariants.final_checks import is_from_dump
from kubesim.testing.invariants.job_terms import spoils_count
from kubesim.testing.invariants.state import RESOURCES, State, Write, controller_uid
from kubesim.testing.invariants.terms import describe, taints
from kubesim.types import Object

OBJECTS_MAX = 100  # in one read of a check; without a limit, the cost of a workload would grow with the square of its Pods
REMEMBERED_WRITES = 1_000  # of each resource
VERBS = {"create": "creates", "update": "updates", "status": "writes the status of", "delete": "deletes"}
Reconcile = tuple[str, str, str, int, int]  # controller, resource, key, time in ns, number of the kernel's event


class _Logged(NamedTuple):
    revision: int
    write: Write
    reconcile: Reconcile | None  # None if no built-in controller has made the write, or long after its decision


class WriteChecks(WriteObserver):
    """Raises AssertionError at the first write that violates an invariant. The cluster must have a single apiserver."""

    def __init__(self, cluster: Cluster) -> None:
        self.resources = frozenset(RESOURCES.values())
        self._plane = cluster.parts
        self._manager = cluster.parts.controllers
        self._state = State(cluster.apiserver.peek_all, release=cluster.config.release)
        self._state.objects_max = OBJECTS_MAX
        self._state.started_ns = cluster.kernel.now_ns
        self._tables = {resource: self._state.table(resource) for resource in RESOURCES.values()}
        self._log: dict[str, deque[_Logged]] = defaultdict(lambda: deque(maxlen=REMEMBERED_WRITES))
        self._reconcile: Reconcile = ("", "", "", 0, 0)

    def attach(self) -> None:
        self._plane.apiserver.audit.append(self)
        self._manager.observers.append(self._on_reconcile)

    def allow_lost_responses(self) -> None:
        """Do not expect a controller to learn of each of its writes."""
        self._state.gets_responses = False

    def _on_reconcile(self, time_ns: int, controller: str, resource: str, key: str) -> None:
        if getattr(self._plane.controllers.link, "is_halted", False):  # its requests are sent later
            controller = ""
        self._reconcile = (controller, resource, key, time_ns, self._plane.kernel.dispatched_count)
        self._state.earlier.clear()

    def on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Check one write, and apply it to the state."""
        resource, key, metadata = request.resource, meta.key_of(obj), obj["metadata"]
        stored = self._plane.apiserver.peek(resource, metadata.get("namespace", ""), metadata["name"])
        old = self._tables[resource].get(key) or {}
        write = Write(resource, _action(request) if old else "create", old, stored or _finalized(obj))
        controller, _, _, decided_ns, event = self._reconcile
        is_reconcile = request.user == controller and (decided_ns, event) == (time_ns, self._plane.kernel.dispatched_count)
        try:
            if is_reconcile and not self._ends_a_deletion(write):
                self._check(write)
        finally:
            if resource == "nodes":
                self._follow_taints(key, write, time_ns)
            self._state.put(resource, key, stored)
            self._log[resource].append(_Logged(revision, write, self._reconcile if is_reconcile else None))

    def _ends_a_deletion(self, write: Write) -> bool:
        """The apiserver deletes a Pod without a grace period in two writes."""
        earlier = self._state.earlier
        return bool(earlier) and write.action == earlier[-1].action == "delete" and meta.uid_of(earlier[-1].old) == meta.uid_of(write.old)

    def _check(self, write: Write) -> None:
        state = self._state
        controller, resource, key, time_ns, _ = self._reconcile
        if self._manager is not self._plane.controllers:
            self._manager, state.started_ns = self._plane.controllers, time_ns
        state.subject = self._tables[resource].get(key) if resource in self._tables else None
        for check in AT_WRITES.get((controller, write.resource, write.action), ()):
            state.now_ns = time_ns
            try:
                problems = check.problems(state, write)
            except LookupError, ValueError:
                # A check may take for granted what the controller saw, such as that a deleted Pod is among its owner's children.
                if self._had_current_caches(write):
                    raise
                continue
            if problems and self._is_to_blame(check, write):
                raise AssertionError(check.rule(f"{controller} {VERBS[write.action]} {describe(write.new)}, which {problems[0]}"))
        state.earlier.append(write)
        if controller == "job-controller" and write.resource == "pods" and write.action == "update":
            cached_pod = self._cached_version("pods", write.old)  # a surplus Pod may have ended before the controller could see that
            if spoils_count(write.old, write.new) or spoils_count(cached_pod, write.new):
                state.miscounted_jobs.add(controller_uid(write.new))
        if controller == "horizontal-pod-autoscaler-controller" and write.action == "update":
            state.scaled_ns[key] = time_ns

    def _had_current_caches(self, write: Write) -> bool:
        """Whether the controller knew the written object, the reconciled one, and all that the last check has read."""
        _, resource, key, _, _ = self._reconcile
        reads = {*self._state.reads, (write.resource, meta.key_of(write.new)), (resource, key)}
        return all(self._has_seen(*each) for each in reads)

    def _is_excused_by_lag(self, check: Check, write: Write) -> bool:
        """Any check may be, here. ``strict.py`` narrows this."""
        return not self._had_current_caches(write)

    def _is_to_blame(self, check: Check, write: Write) -> bool:
        state = self._state
        if self._is_excused_by_lag(check, write):
            return False
        namespace = self._tables["namespaces"].get(meta.namespace_of(write.new))
        if write.action == "status" and namespace is not None and meta.is_terminating(namespace):
            return False  # as upstream, a creation that is refused there counts as done
        if may_mutate(self._plane.apiserver.peek_all, [each.resource for each in (*state.earlier, write)]):
            return False
        return check.fails_an_instant_earlier(state, write)

    @property
    def is_quiet(self) -> bool:
        """Whether the controllers have seen every write, and wait only for their timers."""
        manager = self._plane.controllers
        if getattr(manager.link, "is_halted", False) or any(worker.is_busy for worker in manager.workers):
            return False
        return all(log[-1].revision <= manager.informers.revision_of(resource) for resource, log in self._log.items() if log)

    def _has_seen(self, resource: str, scope: str) -> bool:
        """Whether the reconcile had to know all writes to some objects. ``scope`` is as in ``State.reads``."""
        log = self._log[resource]
        cached_revision = self._plane.controllers.informers.revision_of(resource)
        for revision, write, reconcile in reversed(log):
            if revision <= cached_revision:
                return True
            scopes = ("", meta.key_of(write.new), controller_uid(write.new), controller_uid(write.old or write.new))
            if scope in scopes and not self._is_own(write, reconcile):
                return False
        return len(log) < REMEMBERED_WRITES

    def _cached_version(self, resource: str, obj: Object) -> Object:
        """Return a stored object as it was before the writes that the controllers' cache lacks."""
        cached_revision = self._plane.controllers.informers.revision_of(resource)
        for revision, write, _ in reversed(self._log[resource]):
            if revision <= cached_revision:
                break
            if write.old and meta.uid_of(write.old) == meta.uid_of(obj):
                obj = write.old
        return obj

    def _is_own(self, write: Write, reconcile: Reconcile | None) -> bool:
        if reconcile is None or not self._state.gets_responses:
            return False
        is_removal = write.action == "delete" and meta.is_terminating(write.old)  # the controller waits only for the deletionTimestamp
        is_same_key = reconcile[:3] == self._reconcile[:3]
        return reconcile is self._reconcile or (is_same_key and not is_removal and self._manager.reads_own_writes)

    def _follow_taints(self, name: str, write: Write, time_ns: int) -> None:
        """A toleration begins again only if the controller could see the node without taints."""
        if not taints(write.new, "NoExecute") or taints(write.old, "NoExecute"):
            return
        if self._has_seen("nodes", name):
            self._state.tainted_since_ns[name] = time_ns


class CheckedMachine(ClusterMachine):
    """The base of kubesim's own properties: a ``ClusterMachine`` that also checks the writes of the built-in controllers."""

    checks_type = WriteChecks

    def _kubesim_observe_writes(self, cluster):
        super()._kubesim_observe_writes(cluster)
        if not is_from_dump(cluster):
            self.checks = self.checks_type(cluster)
            self.checks.attach()


def _finalized(obj: Object) -> Object:
    """The apiserver reports an object that goes with its last finalizer as it was before."""
    obj = meta.with_metadata(obj, finalizers=[])
    return {**obj, "spec": {}} if obj.get("kind") == "Namespace" else obj


def _action(request: Request) -> str:
    if request.verb.startswith("delete"):
        return "delete"
    return "status" if request.subresource == "status" else "update"
