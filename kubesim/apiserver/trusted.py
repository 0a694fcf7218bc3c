"""Commits the writes of built-in components without the stages of the pipeline that cannot change them.

With ``Request.trusted``, a component promises that the result of its write has all defaults, is valid, and is as the kind's ``prepare``
functions would leave it. So a status update changes nothing outside the status and the metadata, and any other update leaves the status
alone. A component must not promise this for a write that unchecked input can make invalid, such as the creation of a Pod.

What remains is to track ``managedFields``, compare, put and commit. Everything else is left to the pipeline: every error, and every write
that a webhook, a policy, an admission plugin or a quota could affect. With ``debug=True`` or a remote etcd, the pipeline gets all
writes. ``tests/property/apiserver/test_trusted_writes.py`` requires the same history and objects both ways.
"""

from kubesim._core.api.revised import equal_except
from kubesim._core.apiserver.commit import TrustedCommits
from kubesim.api.equality import unchanged_from
from kubesim.api.meta import with_field
from kubesim.apiserver.deletion import is_removable
from kubesim.apiserver.event_leases import LEASE_TTL_SECONDS
from kubesim.apiserver.metadata import for_update, is_next_generation
from kubesim.apiserver.pipeline import FILLED_WHEN_READ, Pipeline
from kubesim.apiserver.quota import CHARGED_UPDATES
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.subresources.binding import SUCCESS, Binder
from kubesim.apiserver.subresources.status import TIMESTAMP_SETTERS
from kubesim.apiserver.verbs.patch import apply_patch
from kubesim.etcd.local import LocalEtcd
from kubesim.etcd.requests import Grant
from kubesim.types import Object


class TrustedWrites(TrustedCommits):
    """Commits trusted updates, patches and bindings to an etcd in the same process."""

    def __init__(self, pipeline: Pipeline, etcd: LocalEtcd, binder: Binder) -> None:
        resources = dict(pipeline.storage.registry.built_in)
        for with_own_stages in (*FILLED_WHEN_READ, *TIMESTAMP_SETTERS, *CHARGED_UPDATES, *pipeline.extensions):
            resources.pop(with_own_stages, None)
        super().__init__(resources, pipeline.dynamic, etcd, pipeline.storage.log, SUCCESS)
        self._pipeline = pipeline
        self._binder = binder
        self._etcd = etcd

    def result_of(self, resource: Resource, request: Request, old: Object) -> Object | None:
        """Return the object that a write stores: ``old`` itself if nothing changes, and None if it needs the pipeline."""
        if request.subresource == "binding":
            return self._binder.bound_pod(old, request.obj, resource.key(request.namespace, request.name))
        new = request.obj
        if request.verb == "patch":
            new = apply_patch(request, old, resource.kind.schema)
            if request.subresource:  # a patched condition loses its null fields, which is no change
                new = unchanged_from(_without_null_in_last_condition(new), old, resource.kind.schema)
        sent, stored = new["metadata"], old["metadata"]
        if sent.get("resourceVersion") != stored["resourceVersion"] or sent.get("uid") != stored["uid"]:
            return None
        metadata = for_update(sent, stored)
        new = {**new, "metadata": metadata}
        if "deletionTimestamp" in metadata and is_removable(new):
            return None
        if "managedFields" in stored:
            new = self.tracked(resource, request, new, old)
            metadata = new["metadata"]
        if not request.subresource:
            if not self._pipeline.admission.leaves_update_alone(resource, request, new, old):
                return None
            if resource.kind.has_generation and is_next_generation(resource, new, old):
                metadata["generation"] = stored.get("generation", 0) + 1
        return old if equal_except(new, old, "metadata") and equal_except(metadata, stored, "resourceVersion") else new

    def event_lease(self) -> int:
        """Return the ID of an etcd lease that outlives an Event written now."""
        leases = self._pipeline.event_leases
        return leases.current() or leases.use_granted(self._etcd.execute(Grant(LEASE_TTL_SECONDS)))

    def tracked(self, resource: Resource, request: Request, new: Object, old: Object) -> Object:
        """Return ``new`` with its ``managedFields`` adjusted for the write."""
        fields = self._pipeline.fields
        return fields.without_timestamp_changes(fields.track_update(resource, request, new, old), old)


def _without_null_in_last_condition(obj: Object) -> Object:
    """Drop ``lastProbeTime: null`` from the last condition, as the pipeline drops every null from a patched list.

    ``unchanged_from`` then restores the nulls by position. A patch that adds a condition moves the last one to a position that the old
    list lacks, so only that one can lose its null.
    """
    conditions = obj.get("status", {}).get("conditions")
    if not conditions or conditions[-1].get("lastProbeTime", "") is not None:
        return obj
    last = {name: value for name, value in conditions[-1].items() if name != "lastProbeTime"}
    return with_field(obj, ("status", "conditions"), [*conditions[:-1], last])
