"""The write pipeline of every create, update and patch: prepare, admit, validate, commit.

Request handlers call ``Pipeline.write``. It is a generator: it yields webhook calls and etcd requests, such as ``("get", key)``, and is
resumed with each response. *Dynamic* admission means webhooks and admission policies, as opposed to the built-in plugins.

Defaulting, validation (``api/kinds``) and admission (``admission/chain.py``) cache their results by the identity of the spec dict, which
the Pods of one template share. A create that is sent again, after its dry run or for a sibling Pod, is not prepared, mutated or validated
again: its request remembers the accepted body. Validating admission and quotas see every write.

Cached admission results are dropped when an object that plugins read, such as a LimitRange, changes. Unless ``debug=True``, a built-in
component's update skips the stages that cannot affect it. A policy or webhook slows only the writes that it matches.

A subresource such as ``status``, ``scale`` or ``resize`` supplies a strategy that picks the fields it may change. A patch is applied to
the newest state and then treated as an update. If that update conflicts, the apiserver applies the patch again, up to five times in
all, unless the patch names a ``resourceVersion``. An update that changes nothing writes nothing. Bindings, evictions and deletes have
their own rules and share admission and the commit.

Upstream: endpoints/handlers, registry/rest and registry/generic/registry/store.go.
"""

from collections import Counter
from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

from kubesim.api.errors import ApiError, already_exists, invalid
from kubesim.api.gated_fields import Use, gated_fields, without
from kubesim.api.kinds import kinds_of
from kubesim.api.kinds.event import size_limits, strict_errors
from kubesim.api.kinds.parts.validation import create_errors
from kubesim.api.limits import POD_COUNTS, check_pod_count, check_size
from kubesim.api.meta import controller_of
from kubesim.api.release import Release
from kubesim.apiserver import routes
from kubesim.apiserver.admission.chain import AdmissionChain
from kubesim.apiserver.admission.contract import CREATE, UPDATE, Attributes, Plugin
from kubesim.apiserver.admission.namespace_lifecycle import PLUGIN as NAMESPACE_LIFECYCLE
from kubesim.apiserver.admission.namespace_lifecycle import is_terminating
from kubesim.apiserver.decoding import IGNORE, report
from kubesim.apiserver.deletion import is_removable
from kubesim.apiserver.dynamic.dispatcher import DynamicAdmission
from kubesim.apiserver.dynamic.operation import Operation
from kubesim.apiserver.dynamic.versions import VersionConverter
from kubesim.apiserver.event_leases import EventLeases
from kubesim.apiserver.identities import Identities
from kubesim.apiserver.managed_fields import FieldTracker
from kubesim.apiserver.metadata import equal_except_version
from kubesim.apiserver.quota import RESOURCE as QUOTAS
from kubesim.apiserver.quota import charge, is_charged_update
from kubesim.apiserver.registry import ADMISSION_CONFIG, EVENTS, Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.services import ServiceExtension
from kubesim.apiserver.storage import Storage
from kubesim.apiserver.warnings import warn
from kubesim.etcd.requests import DeleteIf
from kubesim.types import Object

GENERATED_NAME_TRIES_MAX = 8
# Upstream stores a new object of these resources with an empty status, and fills in the default phase when it is read. The first update
# therefore always differs from what is stored, and is written even if the client changed nothing.
FILLED_WHEN_READ = ("persistentvolumeclaims",)


class View(NamedTuple):
    """How webhooks see an object through a subresource such as Scale, and how their change is merged back."""

    project: Callable[[Object], Object]  # the object -> what webhooks get
    merge: Callable[[Object, Object], Object]  # (the object, what webhooks returned) -> the changed object


IDENTITY_VIEW = View(lambda obj: obj, lambda obj, changed: changed)


@dataclass(frozen=True, slots=True)
class Strategy:
    """The part of a write that depends on its type: a create, an update, or an update of a subresource.

    ``complete(api, resource, request, new, old)`` is upstream's BeforeCreate or BeforeUpdate: it returns the object to store or raises 422.
    Built-in admission plugins and warnings apply only if ``is_main_resource``, which is false for subresources such as status.
    ``without_validation`` is the strategy for a body that is known to be valid.
    """

    complete: Callable[["Pipeline", Resource, Request, Object, Any], Object]
    is_main_resource: bool = False
    view: View = IDENTITY_VIEW
    without_validation: "Strategy | None" = None


class Pipeline:
    """The stages of a write, and the state that they need. Request handlers get this as ``api``, and reach storage through it.

    ``plugins`` are the built-in admission plugins, and ``converter`` converts objects between API versions for dynamic admission. With
    ``track_fields``, every object gets ``managedFields``; otherwise they are maintained only in the objects that already have them.
    """

    def __init__(
        self,
        storage: Storage,
        plugins: Sequence[Plugin],
        converter: VersionConverter,
        service_cidr: str,
        track_fields: bool,
        release: Release,
    ) -> None:
        kernel = storage.kernel
        self.storage = storage
        self.release = release
        self._gated_fields = gated_fields(release)
        self.fields = FieldTracker(storage.now_text, track_fields)
        self.admission = AdmissionChain(plugins, storage)
        self.identities = Identities(storage)
        self.dynamic = DynamicAdmission(storage, converter, self.admission, self.identities.forget_denials)
        # By resource, the hooks that run around a commit. Those of Services allocate and release cluster IPs and node ports.
        self.extensions = {"services": ServiceExtension(storage, kernel.rng(f"{storage.name}/service"), service_cidr)}
        self.event_leases = EventLeases(kernel)  # the etcd leases that make Events expire
        self.has_quotas = bool(storage.peek_all(QUOTAS))
        self.reasons: Counter[str] = Counter()  # why writes have run the pipeline

    def write(
        self, resource: Resource, request: Request, strategy: Strategy, obj: Object, record: Any = None
    ) -> Generator[Any, Any, Object | None]:
        """Create ``obj``, or replace the object in etcd's ``record``. Return the stored object, or None if ``record`` is stale."""
        old = None if record is None else record.value
        operation = UPDATE if old else CREATE
        is_exempt = "skipsWebhooks" in request.options  # an internal option, for writes by the simulator itself
        is_reviewed = not is_exempt and self.dynamic.concerns(operation, resource, request)
        basis = None if old or is_reviewed else self._basis_of_create(resource)
        accepted = request.recall(basis) if basis else None
        if accepted or (basis and request.is_known_valid):
            strategy = strategy.without_validation or strategy
        obj = accepted or self._prepare(resource, request, obj, old)
        name = request.name if old else (obj["metadata"].get("name") or obj["metadata"].get("generateName") or "")
        write = Attributes(operation, resource, request, name, obj, old)  # describes this write to all later stages
        admitted = self.admission.mutate(write) if strategy.is_main_resource and not accepted else obj
        review = None  # the request as dynamic admission sees it
        self.count_route(request, is_reviewed)
        if is_reviewed:
            admitted, review = yield from self._admit_dynamic(write, strategy)
        tries = 1 if old or admitted["metadata"].get("name") else GENERATED_NAME_TRIES_MAX  # only a generated name is retried
        for _ in range(tries):
            incomplete, is_in_review = write.obj, False
            try:
                self._validate(write, strategy, admitted)
                if basis and not accepted and self.admission.is_cacheable(write):
                    request.remember(basis, admitted)
                if review is not None:
                    review.obj, review.name = strategy.view.project(write.obj), write.name
                    is_in_review = True
                    yield from self.dynamic.validate(review)
                    is_in_review = False
                if self.has_quotas and _is_charged(write) and "ResourceQuota" not in self.admission.disabled:
                    yield from charge(self.storage, self.release, resource, request, write.obj, old)
            except ApiError as error:
                if old is None and write.obj is not incomplete:  # it has got a uid
                    self.identities.refuse(request, write.obj, is_denied=is_in_review and error.code < 500)
                raise
            stored = yield from (self._replace(write, record) if old else self._insert(write))
            if stored is not None or old:
                return stored
        # Only a create gets here, when the name was taken on every try.
        existing = yield ("get", resource.key(write.namespace, write.name))
        # The object may be this one, if a commit was sent twice.
        if tries == 1 and existing is not None and existing.value["metadata"].get("uid") != write.obj["metadata"]["uid"]:
            self.identities.refuse(request, write.obj)
        raise _already_exists_error(write, existing)

    def _basis_of_create(self, resource: Resource) -> tuple[object, ...] | None:
        """Return all that the accepted body of a create depends on besides its request, or None if it must be checked each time."""
        if self.storage.debug or resource.codec is not None:  # a CRD can change, and its rules can read a generated name
            return None
        managed_time = self.fields.is_on and self.storage.now_text()
        return self.admission, self.admission.policy_revision, managed_time

    def count_route(self, request: Request, is_reviewed: bool) -> None:
        """Count a write that runs the pipeline. ``is_reviewed``: dynamic admission sees it."""
        if not request.options.get("dryRun"):
            self.reasons[routes.REVIEWED if is_reviewed else routes.DECLINED if request.is_trusted else routes.NOT_TRUSTED] += 1

    def _prepare(self, resource: Resource, request: Request, obj: Object, old: Object | None) -> Object:
        """Drop gated fields, and set defaults and managed fields. A status update by a simulated component needs only the last."""
        if old is None or request.subresource != "status" or is_from_client(request, obj, old):
            obj = resource.kind.default(obj if request.is_trusted else self._without_gated_fields(resource, request, obj, old))
        is_tracked = "managedFields" in obj["metadata"]
        if old is None:
            return self.fields.track_create(resource, request, obj) if is_tracked or self.fields.is_on else obj
        return self.fields.track_update(resource, request, obj, old) if is_tracked or "managedFields" in old["metadata"] else obj

    def _without_gated_fields(self, resource: Resource, request: Request, obj: Object, old: Object | None) -> Object:
        """Drop the fields that the release does not store, and warn of each. Raises ApiError 400 for an unknown one under Strict."""
        kind = resource.kind
        uses = self._gated_fields.new_uses(obj, old, kind.schema)
        if uses and old is None and resource.name == "replicasets.apps":
            uses = self._uses_beyond_deployment(uses, request.namespace, obj)
        if not uses:
            return obj
        validation = request.options.get("fieldValidation", "")
        if validation != IGNORE:
            unknown = [f'unknown field "{use.field}"' for use in uses if use.rule.is_unknown]
            report(kind.kind, kind.version, unknown, validation, request.warn)
        for use in uses:
            if not use.rule.is_unknown and "warnsOfGates" in request.options:  # upstream's clients get no such warning
                request.warn(f"{use.field}: {use.rule.warning}")
            if use.rule.is_dropped:
                obj = without(obj, use.path)
        return obj

    def _uses_beyond_deployment(self, uses: list[Use], namespace: str, replica_set: Object) -> list[Use]:
        """Leave out the features that a new ReplicaSet's Deployment uses, as a dumped one may although their gates are off.

        If the templates differed, the controller would see a hash collision, and create ReplicaSets without end.
        """
        owner = controller_of(replica_set) or {}
        deployment = self.storage.peek("deployments.apps", namespace, owner.get("name", ""))
        in_use = {use.rule.feature for use in self._gated_fields.uses(deployment, "io.k8s.api.apps.v1.Deployment")}
        return [use for use in uses if use.rule.feature not in in_use]

    def _admit_dynamic(self, write: Attributes, strategy: Strategy) -> Generator[Any, Any, tuple[Object, Operation]]:
        """Run mutating policies and webhooks. Return the mutated object, and the review to pass to the validating ones."""
        obj, view = write.obj, strategy.view
        metadata = obj["metadata"]
        if write.resource.namespaced and not metadata.get("namespace"):
            obj = {**obj, "metadata": {**metadata, "namespace": write.namespace}}
        old = write.old and view.project(write.old)
        review = Operation(write.operation, write.resource, write.request, view.project(obj), old, metadata.get("name") or "")
        reinvoke = partial(self._reinvoke, write) if strategy.is_main_resource and view is IDENTITY_VIEW else None
        mutated = yield from self.dynamic.mutate(review, reinvoke)
        return self._without_gated_fields(write.resource, write.request, view.merge(obj, mutated), write.old), review

    def _reinvoke(self, write: Attributes, obj: Object) -> Object:
        """Run the built-in mutating plugins again, on an object that dynamic admission has changed."""
        write.obj = obj
        return self.admission.mutate(write)

    def _validate(self, write: Attributes, strategy: Strategy, admitted: Object) -> None:
        """Run the strategy and the built-in validation. Store the resulting object and its name in ``write``."""
        obj = write.obj = strategy.complete(self, write.resource, write.request, admitted, write.old)
        write.name = obj["metadata"]["name"]
        if strategy.is_main_resource:
            if write.resource.name in POD_COUNTS:
                check_pod_count(write.resource.name, obj, write.old)
            if "warnings" in write.request.options:
                warn(write.resource, write.request, obj, write.old)
                if self.release.is_inferred and write.old is None:
                    self._warn_if_refused_upstream(write)
            if write.request.options.get("requestVersion") == "events.k8s.io/v1" and (errors := strict_errors(obj, write.old)):
                raise invalid("Event", write.name, errors, "events.k8s.io")
            extension = self.extensions.get(write.resource.name)
            # A dry run over HTTP skips this check, as upstream's does. That of ``Cluster.apply`` must find every error.
            if extension is not None and not (write.request.options.get("dryRun") and "userInfo" in write.request.options):
                extension.check_port_range(obj, write.old)
            self.admission.validate(write)
        if "userInfo" in write.request.options:  # from an HTTP client
            check_size(obj, write.old)
        if write.old and "managedFields" in obj["metadata"]:
            write.obj = self.fields.without_timestamp_changes(obj, write.old)

    def _warn_if_refused_upstream(self, write: Attributes) -> None:
        """Warn of a new object that is accepted only because the version was inferred."""
        kind = kinds_of(replace(self.release, is_inferred=False)).get(write.resource.name)
        if kind is None and not write.resource.kind.is_custom:
            write.request.warn(f"{self.release} does not serve this kind")
        if kind:
            for error in create_errors(kind, write.obj):
                write.request.warn(f"{self.release} refuses {error.field}: {error.message}")

    def _insert(self, write: Attributes) -> Generator[Any, Any, Object | None]:
        """Commit a new object; None if its name is taken."""
        resource, obj = write.resource, write.obj
        is_dry_run = bool(write.request.options.get("dryRun"))
        key = resource.key(write.namespace, write.name)
        has_version = bool(obj["metadata"]["resourceVersion"])
        if has_version and not is_dry_run:
            obj = _without_sent_version(obj)
        extension = self.extensions.get(resource.name)
        if extension is not None:
            allocation = yield from extension.before_write(obj, None, is_dry_run)
            obj = allocation.service
        if is_dry_run:
            obj = yield from self.storage.dry_run(write.request, resource, obj)
            if not has_version:
                del obj["metadata"]["resourceVersion"]
            return obj if (yield ("get", key)) is None else None
        lease = 0
        if resource.name == EVENTS:
            lease = self.event_leases.current() or (yield from self.event_leases.grant())
        stored = yield from self.storage.put(write.request, resource, key, obj, mod_revision=0, lease=lease)  # 0: the key must not exist
        if stored is None and extension is not None:
            yield from extension.after_failure(allocation)
        return stored

    def _replace(self, write: Attributes, record: Any) -> Generator[Any, Any, Object | None]:
        """Commit an update, or remove an object that loses its last finalizer; None if ``record`` is stale."""
        resource, obj, old = write.resource, write.obj, write.old
        is_same = resource.codec is None and equal_except_version(obj, old)  # ``Storage.put`` compares a custom resource, once converted
        if is_same and not (record.version == 1 and resource.name in FILLED_WHEN_READ):  # etcd's version 1: never updated
            return old
        extension = self.extensions.get(resource.name)
        if write.request.options.get("dryRun"):
            if extension is not None:
                obj = (yield from extension.before_write(obj, old, is_dry_run=True)).service
            return with_version_of((yield from self.storage.dry_run(write.request, resource, obj)), old)
        if "deletionTimestamp" in obj["metadata"] and is_removable(obj) and not is_removable(old):
            revision = yield DeleteIf(record.key, record.mod_revision)
            if revision:
                yield from self.finish_deletion(write.request, resource, record.key, old, revision)
            return with_version_of(obj, old) if revision else None
        if extension is not None:
            allocation = yield from extension.before_write(obj, old, is_dry_run=False)
            obj = allocation.service
        lease = record.lease
        if lease:  # each update of an Event starts its hour again
            lease = self.event_leases.current() or (yield from self.event_leases.grant())
        stored = yield from self.storage.put(write.request, resource, record.key, obj, record.mod_revision, lease)
        if extension is not None:
            yield from (extension.after_failure(allocation) if stored is None else extension.after_update(stored, old))
        return stored

    def finish_deletion(self, request: Request, resource: Resource, key: bytes, obj: Object, revision: int) -> Generator[Any, Any]:
        """Record a removal that etcd has accepted, and release what the object had allocated."""
        self.storage.log.committed(request, resource, key, obj, revision, is_deleted=True)
        if resource.name in self.extensions:
            yield from self.extensions[resource.name].after_delete(obj, revision)

    def policy_changed(self, resource: Resource, revision: int) -> None:
        """Invalidate the admission caches after a change to a resource that admission reads, such as a LimitRange."""
        if resource.name == QUOTAS:
            self.has_quotas = True
        elif resource.name in ADMISSION_CONFIG:
            self.dynamic.mark_stale()
        else:
            self.admission.policy_revision = max(self.admission.policy_revision, revision)

    def is_closed(self, namespace: str) -> bool:
        """Whether admission refuses every create in a namespace, because it is terminating."""
        found = self.storage.peek("namespaces", "", namespace)
        return found is not None and is_terminating(found) and NAMESPACE_LIFECYCLE in self.admission.plugins

    def admit_event_template(self, request: Request) -> tuple[Mapping[str, int], Object | None] | None:
        """Check whether Events like the one that ``request`` creates may skip ``write``. The event recorder then stores them directly.

        Return the size limits within which ``write`` would store them unchanged, and the entry that it would add to their
        ``managedFields``, if any. Return None if they must go through ``write``.
        """
        resource, event = self.storage.registry.resource(EVENTS), request.obj
        assert event is not None
        admitted = self.admission.cached_result(EVENTS, request.namespace, event)
        if self.dynamic.concerns(CREATE, resource, request) or admitted is not request.obj:
            return None
        if resource.kind.validate(event):
            return None
        (entry,) = self.fields.track_create(resource, request, event)["metadata"].get("managedFields") or (None,)
        return size_limits(event), entry


def is_from_client(request: Request, new: Object, old: Object) -> bool:
    """Whether a status write comes from an external client, and so may be incomplete.

    Simulated components are recognized by sending the stored spec object itself. Their status is always valid.
    """
    return request.verb == "patch" or new.get("spec") is not old.get("spec") or "userInfo" in request.options


def with_version_of(obj: Object, old: Object) -> Object:
    """Return ``obj`` with the resourceVersion of ``old``, as the response to a write that was not stored."""
    return {**obj, "metadata": {**obj["metadata"], "resourceVersion": old["metadata"]["resourceVersion"]}}


def _without_sent_version(obj: Object) -> Object:
    """Clear the resourceVersion that a client has sent with a new object. Raise ApiError 500 if it is a revision, a uint64 above 0.

    Upstream: apiserver/pkg/storage/etcd3/store.go (Create), which a dry run does not reach.
    """
    digits = str(obj["metadata"]["resourceVersion"]).lstrip("0")
    if digits.isascii() and digits.isdigit() and len(digits) <= 20 and int(digits) < 1 << 64:
        raise ApiError(500, "", "resourceVersion should not be set on objects to be created")
    return {**obj, "metadata": {**obj["metadata"], "resourceVersion": ""}}


def _is_charged(write: Attributes) -> bool:
    """Whether the write can change the usage of a ResourceQuota."""
    if write.old is None:
        return write.resource.namespaced and write.resource.name != EVENTS
    return is_charged_update(write.resource, write.request.subresource, write.obj, write.old)


def _already_exists_error(write: Attributes, record: Any) -> ApiError:
    error = already_exists(write.resource.name, write.name)
    if record is not None and "deletionTimestamp" in record.value["metadata"]:
        return ApiError(error.code, error.reason, f"object is being deleted: {error.message}", error.details)
    return error
