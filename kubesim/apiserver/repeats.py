"""Bodies that are created again and again: a ReplicaSet sends one body, the very same dict, for each of its Pods.

What such a body becomes is known after three: another name, uid and time of birth is all that is new about one more. An entry holds as
long as no policy object has changed. The verb (``verbs/create.py``) is the twin, and fills this memo. A DaemonSet sends a body
for each node, with an affinity of its own (``own_fields.py``) around the same parts: those are known by their metadata.
"""

from typing import TYPE_CHECKING, Any

from kubesim.api.kinds.parts.own_fields import joined, shared_part
from kubesim.api.kinds.parts.pod_validation import own_field_errors
from kubesim.apiserver.metadata import GENERATED_BASE_SIZE_MAX
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.kernel.time import format_time
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.apiserver.server import ApiServer

BODIES_MAX = 4096
POD_FIELDS = {"kind", "apiVersion", "metadata", "spec"}


class Repeats:
    """A bounded memo by the identity of bodies that ask for a generated name; the oldest entry goes first."""

    __slots__ = ("_entries", "_last", "_server")

    def __init__(self, server: "ApiServer") -> None:
        self._server = server
        self._last: tuple[Object | None, Object | None] = None, None  # a body, and its spec: one that comes once is not worth an entry
        # By the id of the body, or of its metadata: policy revision, resource, namespace, an object that came of it, its metadata, and the
        # body itself, which is kept alive so that the id is not used again.
        self._entries: dict[int, tuple[int, Resource, str, Object, Object, Object]] = {}

    def created(self, resource: Resource, request: Request, obj: Object) -> None:
        """Learn what came of a body in whose admission nothing but its template had a say."""
        body: Object = request.obj
        if self._server.has_quotas or self._server.has_others:
            return
        known, part = body, obj.get("spec")
        if _has_own_fields(resource, body):
            known, part = body["metadata"], shared_part(part)
        last, self._last = self._last, (known, part)
        if last[0] is not known or last[1] is not self._last[1]:  # a Job's spec names it: there is no other that is equal
            return
        other = {**obj["metadata"], "name": "", "uid": "", "creationTimestamp": ""}
        if not resource.kind.generates_names or resource.kind.prepare_create({**obj, "metadata": other}) != {**obj, "metadata": other}:
            return  # the second: there is more that depends on the metadata, as the status of a gated Pod does
        entries = self._entries
        if id(known) not in entries and len(entries) >= BODIES_MAX:
            del entries[next(iter(entries))]
        blank = {**obj["metadata"], "resourceVersion": ""}
        entries[id(known)] = (self._server.admission.policy_revision, resource, request.namespace, dict(obj), blank, body)

    def next(self, resource: Resource, request: Request) -> tuple[bytes, Object] | None:
        """One more object of a body, with its key; None: ask the verb. O(1)."""
        server, body = self._server, request.obj
        entry = self._entries.get(id(body))
        is_own = entry is None and _has_own_fields(resource, body)
        if is_own:
            entry = self._entries.get(id(body["metadata"]))
        if entry is None or entry[0] != server.admission.policy_revision or entry[1] is not resource or entry[2] != request.namespace:
            return None
        if server.has_quotas or (is_own and not _is_like(body, entry[5])):
            return None
        obj, metadata = entry[3].copy(), entry[4].copy()
        name = metadata["name"] = metadata["generateName"][:GENERATED_BASE_SIZE_MAX] + server.name_stream.suffix()
        metadata["uid"] = server.uid_stream.uuid()
        metadata["creationTimestamp"] = format_time(server.kernel.now_ns)
        obj["metadata"] = metadata
        if is_own:
            obj["spec"] = joined(shared_part(obj["spec"]), body["spec"])
        return resource.key(request.namespace, name), obj


def _has_own_fields(resource: Resource, body: Any) -> bool:
    """Whether a body is that of a Pod with fields of its own, and complete."""
    is_whole = resource.name == "pods" and isinstance(body, dict) and body.keys() == POD_FIELDS and isinstance(body["spec"], dict)
    return is_whole and shared_part(body["spec"]) is not body["spec"]


def _is_like(body: Object, other: Object) -> bool:
    """Whether bodies with the same metadata differ in fields of their own only, which are right."""
    is_same = body["kind"] == other["kind"] and body["apiVersion"] == other["apiVersion"]
    return is_same and shared_part(body["spec"]) is shared_part(other["spec"]) and not own_field_errors(body["spec"], "spec")
