"""The plain cases of the most frequent requests, answered without a generator.

Each function does what its verb does, in the order in which the verb does it, where nothing else is asked of etcd, no plugin has to be
called and nothing is wrong; for any other case it has done nothing and returns None, and the verb is asked. So the verbs are the
twins of what stands here, and say what it means. Events are half of all writes of a cluster, reports of a status a third.

A write is first made (``WRITES``), then put: by a local etcd at once, by a quorum later (``apiserver/task.py``). Events of components in
the process of a local etcd have a shorter way (``event_forms.py``).
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from kubesim._core.support.ledger import Ledger, Write
from kubesim.api.kinds.event import is_plain
from kubesim.apiserver.admission.contract import UPDATE
from kubesim.apiserver.metadata import stamped
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.subresources.binding import SUCCESS, check_binding
from kubesim.kernel.time import format_time
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.apiserver.server import ApiServer

EVENTS, NODES, PODS = "events", "nodes", "pods"
COUNTED = {"count", "lastTimestamp", "message"}  # what a recorder changes of an Event that comes again
COUNT_MAX = 2**31 - 1
MERGE, STRATEGIC, RELEASE = {"patchType": "merge"}, {"patchType": "strategic"}, "$deleteFromPrimitiveList/finalizers"


def new(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make one more object of a body that comes again and again, or an Event."""
    if resource.name == EVENTS:
        return event(server, resource, request)
    made = None if request.name else server.repeats.next(resource, request)
    return None if made is None else (*made, 0, 0)


def event(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make an Event as recorders send them: complete, named, without any other metadata."""
    event, namespace = request.obj, request.namespace
    admitted = server.admission.known(EVENTS, namespace, event) if is_plain(event, namespace) else None
    if admitted is None:
        return None
    name = event["metadata"]["name"]
    key = f"{resource.prefix}{namespace}/{name}".encode()
    if server.get_record(key) is not None:
        return None
    lease = server.event_leases.current()
    if not lease:
        return None
    uid, now = server.uid_stream.uuid(), format_time(server.kernel.now_ns)
    fresh = {"name": name, "namespace": namespace, "uid": uid, "resourceVersion": "", "creationTimestamp": now}
    event = {**admitted, "metadata": fresh}
    return key, event, 0, lease


def patched(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make an Event that came again, a Pod that its Job has counted, or a Node that is well."""
    make = PATCHES.get(resource.name)
    return None if make is None else make(server, resource, request)


def untainted(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make a Node without any taints. What is left of it is valid as it was; its spec goes to the end, as after any patch."""
    found = server.get_record(resource.key("", request.name))
    if found is None or request.options != MERGE or not server.admission.is_silent(UPDATE, NODES):
        return None
    node = stamped(found)
    metadata, spec = node["metadata"], node["spec"]
    wish = {"metadata": {"resourceVersion": metadata["resourceVersion"]}, "spec": {"taints": None}}
    if request.obj != wish or "taints" not in spec or len(spec) == 1 or "deletionTimestamp" in metadata or "managedFields" in metadata:
        return None
    obj = {name: value for name, value in node.items() if name != "spec"}
    obj["metadata"] = {**metadata, "resourceVersion": ""}
    obj["spec"] = {name: value for name, value in spec.items() if name != "taints"}
    return found.key, obj, found.mod_revision, found.lease


def released(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make a living Pod without some of its finalizers. Nobody has a say in it: its spec is the one that was admitted."""
    given = request.obj["metadata"] if isinstance(request.obj, dict) and request.obj.keys() == {"metadata"} else None
    if request.options != STRATEGIC or server.has_quotas or not isinstance(given, dict) or given.keys() != {"uid", RELEASE}:
        return None
    key = resource.key(request.namespace, request.name)
    found = server.get_record(key)
    metadata = stamped(found)["metadata"] if found is not None else {}
    has_more = "deletionTimestamp" in metadata or "managedFields" in metadata
    if has_more or given["uid"] != metadata.get("uid") or type(given[RELEASE]) is not list:
        return None
    before = metadata.get("finalizers", ())
    left = [name for name in before if name not in given[RELEASE]]
    if len(left) == len(before):
        return None
    fresh = {**metadata, "resourceVersion": "", "finalizers": left}
    if not left:
        del fresh["finalizers"]
    return key, {**found.value, "metadata": fresh}, found.mod_revision, found.lease


def counted(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make the Event that came again just now. What changes goes to the end, as after any patch."""
    given = request.obj
    if (
        request.options or not isinstance(given, dict) or given.keys() != COUNTED
        or type(given["count"]) is not int or not 0 < given["count"] <= COUNT_MAX or type(given["message"]) is not str
        or given["lastTimestamp"] != format_time(server.kernel.now_ns) or not server.admission.is_silent(UPDATE, EVENTS)
    ):  # fmt: skip
        return None
    key = resource.key(request.namespace, request.name)
    found = server.get_record(key)
    if found is None:
        return None
    old = found.value
    metadata = old["metadata"]
    changed = {name: given[name] for name, value in old.items() if name in COUNTED and value != given[name]}
    if "count" not in changed or not metadata["resourceVersion"] or "deletionTimestamp" in metadata or "managedFields" in metadata:
        return None
    obj = {name: value for name, value in old.items() if name not in changed}
    obj["metadata"] = {**metadata, "resourceVersion": ""}
    obj.update(changed)
    return key, obj, found.mod_revision, found.lease


Make = Callable[["ApiServer", Resource, Request], Write | None]
PATCHES: Mapping[str, Make] = {EVENTS: counted, NODES: untainted, PODS: released}
WRITES: Mapping[tuple[str, str], Make] = {
    ("create", ""): new,
    ("update", "status"): Ledger.report,
    ("patch", ""): patched,
}


def bind(server: "ApiServer", resource: Resource, request: Request) -> Write | None:
    """Make the Pod on its node."""
    if resource.name != PODS:
        return None
    binding = request.obj
    check_binding(request, binding)
    key = resource.key(request.namespace, request.name)
    found = server.get_record(key)
    if found is None:
        return None
    pod = server.binder.bound(stamped(found), binding, key)
    return key, pod, found.mod_revision, 0


# With what the sender of a request is told; None: the object.
AT_ONCE: dict[tuple[str, str], tuple[Make, Object | None]] = {
    ("create", "binding"): (bind, SUCCESS),
    **{way: (make, None) for way, make in WRITES.items()},
}
