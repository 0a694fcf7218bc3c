"""Checks each binding of a cluster against the promises of the scheduler's plugins, from the apiserver's writes alone.

The scheduler decides on objects that are a little old, and a Pod that waits for its gang or its volumes is bound much later. Such a Pod
is nominated when it gets its node. So a promise must hold at some moment from just before that nomination, or else the binding, until the
binding. Going back in time undoes no binding and no allocation: of two Pods that compete, the scheduler knew one when it placed the other.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from kubesim.kernel import MILLISECOND
from kubesim.observe.listener import WriteListener
from tests.property.scheduler.plain_allocator import allocation_of
from tests.property.scheduler.plain_verdicts import name_of
from tests.property.scheduler.promises import PROMISES, Moment, uid_of, with_node
from tests.property.seeded import Counterexample

RESOURCES = (
    "pods", "nodes", "namespaces", "persistentvolumes", "persistentvolumeclaims", "podgroups.scheduling.k8s.io",
    *(f"{name}.storage.k8s.io" for name in ("storageclasses", "csinodes", "csidrivers", "csistoragecapacities", "volumeattachments")),
    *(f"{name}.resource.k8s.io" for name in ("deviceclasses", "resourceslices", "resourceclaims", "devicetaintrules")),
)  # fmt: skip
WATCH_LAG_NS = MILLISECOND


class Write(NamedTuple):
    time_ns: int
    resource: str  # the plural name
    uid: str
    old: dict | None
    new: dict | None


@dataclass
class Binding:
    pod: dict  # as it was bound
    earlier_node_name: str | None
    stored: dict  # the objects at that time, by plural name and uid
    start_ns: int  # the scheduler had seen the writes before this time when it decided
    time_ns: int
    write_count: int  # how many writes came before it
    # The uids of what has happened in the time of its binding cycle:
    bound_meanwhile: set = field(default_factory=set)  # the Pods that were bound before this one
    placed_meanwhile: set = field(default_factory=set)  # the Pods that were bound or nominated, or whose binding has failed
    new_allocations: set = field(default_factory=set)  # the claims that were allocated for this Pod

    @property
    def objects(self):
        return as_lists(self.stored)


def as_lists(stored):
    return defaultdict(list, {resource: list(by_uid.values()) for resource, by_uid in stored.items()})


def nomination_of(pod):
    return pod and pod["status"].get("nominatedNodeName")


def is_placed(pod):
    has_failed = pod and any(each.get("reason") == "SchedulerError" for each in pod["status"].get("conditions", []))
    return pod and ("nodeName" in pod["spec"] or nomination_of(pod) or has_failed)


class BindingChecks:
    """Follows the writes of a cluster. ``lag_ns`` is how old the scheduler's view may be when its decision is written."""

    def __init__(self, cluster, lag_ns=WATCH_LAG_NS):
        self._cluster = cluster
        self._lag_ns = lag_ns
        self._stored = {each.partition(".")[0]: {uid_of(obj): obj for obj in cluster.objects(each)} for each in RESOURCES}
        self._writes = []
        self._nominated_ns = {}  # by the Pod's uid
        self._unchecked = []
        self.checked_count = 0
        cluster.apiserver.audit.append(WriteListener(self._note_write, *RESOURCES))

    def _note_write(self, time_ns, request, obj, revision):
        resource, uid = request.resource.partition(".")[0], uid_of(obj)
        current = self._cluster.parts.apiserver.peek(request.resource, request.namespace, name_of(obj))
        is_deleted = request.verb != "create" and (current is None or uid_of(current) != uid) and _may_delete(request, obj)
        old = self._stored[resource].get(uid)
        if is_deleted:
            self._stored[resource].pop(uid, None)
        else:
            self._stored[resource][uid] = obj
        if request.subresource == "binding":
            start_ns = (self._nominated_ns[uid] if nomination_of(old) else time_ns) - self._lag_ns
            stored = {name: dict(by_uid) for name, by_uid in self._stored.items()}
            self._unchecked.append(Binding(obj, old["spec"].get("nodeName"), stored, start_ns, time_ns, len(self._writes)))
        elif resource == "pods" and nomination_of(obj) != nomination_of(old):
            self._nominated_ns[uid] = time_ns
        self._writes.append(Write(time_ns, resource, uid, old, None if is_deleted else obj))

    def check(self, history):
        """Check the bindings whose cycle has ended. The other Pods of a gang may follow just after one."""
        now_ns = self._cluster.parts.kernel.now_ns
        while self._unchecked and self._unchecked[0].time_ns + self._lag_ns < now_ns:
            binding = self._unchecked.pop(0)
            self._note_cycle(binding)
            broken = list(PROMISES)
            for moment in self._moments(binding):
                broken = [plugin for plugin in broken if not PROMISES[plugin](moment)]
                if not broken:
                    break
            if broken:
                raise _counterexample(binding, broken, history)
            self.checked_count += 1

    def _note_cycle(self, binding):
        binding.placed_meanwhile |= {uid for uid, pod in binding.stored["pods"].items() if nomination_of(pod)}
        for index in reversed(range(len(self._writes))):
            time_ns, resource, uid, old, new = self._writes[index]
            if time_ns < binding.start_ns:
                break
            if resource == "pods" and time_ns <= binding.time_ns + self._lag_ns and (is_placed(new) or nomination_of(old)):
                binding.placed_meanwhile.add(uid)
            if index >= binding.write_count or not (old and new):
                continue
            if resource == "pods" and "nodeName" in new["spec"] and "nodeName" not in old["spec"]:
                binding.bound_meanwhile.add(uid)
            if resource == "resourceclaims" and allocation_of(new) and not allocation_of(old):
                consumers = [each["uid"] for each in new["status"].get("reservedFor", [])]
                binding.new_allocations |= {uid} if consumers == [uid_of(binding.pod)] else set()

    def _moments(self, binding):
        """Yield the moments of a binding cycle at which the Pod and its node existed, from the last to the first."""
        stored = {resource: dict(by_uid) for resource, by_uid in binding.stored.items()}
        yield from _moment(stored, binding)
        for index in reversed(range(binding.write_count)):
            time_ns, resource, uid, old, new = self._writes[index]
            if time_ns < binding.start_ns:
                break
            if resource == "resourceclaims":
                continue
            if old is None:
                stored[resource].pop(uid, None)
            elif resource == "pods" and (node_name := (stored[resource].get(uid) or new or old)["spec"].get("nodeName")):
                stored[resource][uid] = with_node(old, node_name)
            else:
                stored[resource][uid] = old
            yield from _moment(stored, binding)


def _may_delete(request, obj):
    return request.verb == "delete" or "deletionTimestamp" in obj["metadata"]


def _moment(stored, binding):
    pod = stored["pods"].get(uid_of(binding.pod))
    nodes = [each for each in stored["nodes"].values() if name_of(each) == binding.pod["spec"]["nodeName"]]
    return [Moment(as_lists(stored), binding, pod, node) for node in nodes if pod]


def _counterexample(binding, plugins, history):
    objects = {
        f"{resource}/{name_of(obj)}": obj
        | {"metadata": {name: value for name, value in obj["metadata"].items() if name != "managedFields"}}
        for resource, by_uid in binding.stored.items()
        for obj in by_uid.values()
        if resource != "namespaces"
    }
    problem = f"{name_of(binding.pod)} is bound to {binding.pod['spec']['nodeName']} against the promise of {', '.join(plugins)}"
    return Counterexample(problem, **objects, changes="\n".join(history))
