"""The ResourceQuota controller: recalculates each quota's ``status.used`` from the caches.

Quota admission (``apiserver/quota.py``) charges each create request by adding its usage to ``status.used``. This controller recalculates:

- when a quota is created or changed;
- when a counted object is deleted, finishes or changes its spec;
- when a DeviceClass changes its extended resource;
- five minutes after a charge, since the charged request may have failed;
- every five minutes while a counted Pod is terminating, since one on a dead node stops counting some time after its grace period.

A recalculation costs O(changed objects); see ``quota_usage.py``. Without quotas the controller does no work.

Upstream: pkg/controller/resourcequota (resource_quota_controller.go, resource_quota_monitor.go).
"""

from __future__ import annotations  # avoids evaluating and storing annotations for every closure

from collections.abc import Iterable, Sequence
from functools import lru_cache

from kubesim.api import quantity
from kubesim.api.device_claims import CLASSES
from kubesim.api.kinds import kinds_of
from kubesim.api.meta import is_terminating, key_of
from kubesim.api.release import Release
from kubesim.apiserver.quota import (
    CLAIM_CLASS_FIELDS,
    COUNTED_WITHOUT_PREFIX,
    DEVICE_CLAIMS,
    DEVICES_SUFFIX,
    RESOURCE,
    attributes_classes,
    count_name,
)
from kubesim.apiserver.requests import update_status
from kubesim.client.informer import only_while_any, reads_fields
from kubesim.controllers.common.owned_pods import TERMINAL_PHASES
from kubesim.controllers.common.quota_usage import QuotaUsage
from kubesim.controllers.manager.contract import DONE, ControllerBase, Mapper, Requeue, Result, View, enqueue_own_key
from kubesim.controllers.manager.discovery import Discovery
from kubesim.kernel.time import MINUTE
from kubesim.types import Object

UNCOUNTED_RESOURCES = frozenset(("events",))
CLAIMS, SERVICES = "persistentvolumeclaims", "services"
USAGE_FIELDS = {"pods": ("status.phase", "spec.activeDeadlineSeconds", "metadata.deletionTimestamp"), CLAIMS: ("spec", *CLAIM_CLASS_FIELDS)}
CACHE_SIZE = 256
RESYNC_NS = 5 * MINUTE
DELAYED_PREFIX = "charged "  # marks a work queue key whose recalculation is delayed


@lru_cache(CACHE_SIZE)
def mapper_of(resource: str) -> Mapper:
    """Return the event handler for a resource that quotas count. It enqueues the namespace's quotas when their usage may have changed."""

    @only_while_any(RESOURCE)  # skip this handler while there are no ResourceQuotas
    @reads_fields(*USAGE_FIELDS.get(resource, ("spec",)))  # skip updates that leave these fields unchanged
    def to_quotas(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        if old is None or "namespace" not in old["metadata"]:  # admission has already charged for a new object
            return ()
        prefix = ""
        if new is not None and not _changes_usage(resource, old, new):
            if resource != "pods" or not is_terminating(new):
                return ()
            prefix = DELAYED_PREFIX
        return [prefix + key_of(quota) for quota in view.list(RESOURCE, old["metadata"]["namespace"])]

    return to_quotas


def _changes_usage(resource: str, old: Object, new: Object) -> bool:
    if resource == "pods":
        old_phase, new_phase = [(pod.get("status") or {}).get("phase") for pod in (old, new)]
        has_new_scope = ("activeDeadlineSeconds" in old["spec"]) != ("activeDeadlineSeconds" in new["spec"])
        return has_new_scope or (new_phase in TERMINAL_PHASES and old_phase not in TERMINAL_PHASES)
    if resource == CLAIMS and attributes_classes(old) != attributes_classes(new):
        return True
    return resource in (CLAIMS, SERVICES) and old.get("spec") is not new.get("spec") and old.get("spec") != new.get("spec")


def on_quota(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a quota at once if it was created, deleted or its limits changed, and with a delay otherwise.

    Recalculating right after an admission charge would undo it, because the cache does not have the new object yet.
    """
    if old is not None and new is not None and old["spec"].get("hard") == new["spec"].get("hard"):
        return [f"{DELAYED_PREFIX}{key}" for key in enqueue_own_key(view, old, new)]
    return enqueue_own_key(view, old, new)


@reads_fields("spec.extendedResourceName")
def class_to_quotas(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue all quotas when a DeviceClass gains or loses an extended resource, toward which its claims count."""
    has_resource = any((each.get("spec") or {}).get("extendedResourceName") for each in (old, new) if each is not None)
    return map(key_of, view.list(RESOURCE)) if has_resource else ()


class ResourceQuotaController(ControllerBase):
    """Reconciles ResourceQuotas by ``namespace/name``."""

    name = "resourcequota-controller"
    resource = RESOURCE
    activated_by = (resource,)  # the controller gets no events until a quota exists
    rate_limited_resources = frozenset((RESOURCE,))  # its updates of quotas are rate-limited
    # A derived view is data computed from the caches, and read with ``view.derived``. These see each event before the handlers do.
    derived_views = (Discovery,)
    built_in_resources: Sequence[str] = ()

    def __init__(self) -> None:
        self._due_ns: dict[str, int] = {}  # key -> time of its delayed recalculation

    def configure(self, release: Release) -> None:
        """Watch every namespaced resource that a quota may count."""
        namespaced = [kind.resource for kind in kinds_of(release) if kind.namespaced]
        self.built_in_resources = sorted(name for name in namespaced if name not in UNCOUNTED_RESOURCES)
        self.watches = {name: mapper_of(name) for name in self.built_in_resources} | {RESOURCE: on_quota}
        if release.has("DRAExtendedResource"):
            self.watches[CLASSES] = class_to_quotas

    def custom_resource_mapper(self, resource: str) -> Mapper:
        """Watch every custom resource, since a quota can count it as ``count/<plural>.<group>``."""
        return mapper_of(resource)

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Recalculate the usage and update the status if it changed. A key with ``DELAYED_PREFIX`` first waits for ``RESYNC_NS``."""
        if key.startswith(DELAYED_PREFIX):
            due_ns = self._due_ns.setdefault(key, now_ns + RESYNC_NS)
            if now_ns < due_ns:
                return Result([Requeue(due_ns - now_ns, is_background=True)])
            del self._due_ns[key]
        quota = view.get(RESOURCE, key.removeprefix(DELAYED_PREFIX))
        if quota is None:
            return DONE
        hard = {name: quantity.canonical(quantity.as_text(amount)) for name, amount in (quota["spec"].get("hard") or {}).items()}
        resources = (*self.built_in_resources, *(custom_kind.resource for custom_kind in view.derived(Discovery).namespaced()))
        used = view.derived(QuotaUsage).used(quota, _limited_resources(resources, tuple(hard)), now_ns)
        status = quota.get("status") or {}
        if status.get("hard", {}) != hard or status.get("used", {}) != used:
            return Result([update_status(RESOURCE, quota, {"hard": hard, "used": used})])
        if key.startswith(DELAYED_PREFIX) and view.derived(QuotaUsage).has_terminating_pods(quota):
            self._due_ns[key] = now_ns + RESYNC_NS
            return Result((), RESYNC_NS, is_background=True)
        return DONE


@lru_cache(CACHE_SIZE)
def _limited_resources(resources: tuple[str, ...], names: tuple[str, ...]) -> list[str]:
    """Return the resources whose objects may count towards these quota names."""
    return [resource for resource in resources if any(_may_count(name, resource) for name in names)]


def _may_count(name: str, resource: str) -> bool:
    """Whether an entry of ``spec.hard``, such as "requests.cpu" or "count/jobs.batch", may count objects of a resource."""
    if name == count_name(resource) or name == resource:
        return True
    if name.endswith(DEVICES_SUFFIX):
        return resource == DEVICE_CLAIMS
    if resource == DEVICE_CLAIMS:
        return name.startswith("requests.") and "/" in name  # an extended resource, which a DeviceClass may serve
    if resource == "pods":
        # Any name that is not an object count, a Service limit or a storage class limit may be a compute resource.
        return (
            not name.startswith("count/")
            and name not in COUNTED_WITHOUT_PREFIX
            and not name.startswith("services.")
            and "storageclass" not in name
        )
    if resource == SERVICES:
        return name.startswith("services.")
    return resource == CLAIMS and (name == "requests.storage" or "storageclass" in name)


CONTROLLER = ResourceQuotaController
