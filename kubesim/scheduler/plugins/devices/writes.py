"""The API writes with which the PreBind of DynamicResources allocates a claim and reserves it for a Pod.

Upstream: plugins/dynamicresources/dynamicresources.go (bindClaim).
"""

from collections.abc import Generator
from typing import Any, NamedTuple

from kubesim.api.errors import ApiError
from kubesim.api.meta import finalizers_of, is_terminating, with_metadata
from kubesim.apiserver.requests import Request, get, update, update_status
from kubesim.scheduler.state import Objects, PodInfo, key_of
from kubesim.scheduler.state.resource_claims import CLAIMS, allocation_of, consumers_of, is_reserved_for, store_update
from kubesim.types import Object

RESOURCE = "resourceclaims.resource.k8s.io"
FINALIZER = "resource.kubernetes.io/delete-protection"
TRIES_MAX = 5  # client-go's retry.DefaultRetry


class WriteError(NamedTuple):
    """Why a claim could not be written."""

    message: str
    is_conflict: bool = False


Writes = Generator[Request, Any, WriteError | None]


def bind_claim(objects: Objects, pod: PodInfo, claim: Object, allocation: Object) -> Writes:
    """Reserve a claim for a Pod. Of the Pods that share a new ``allocation``, the first to get through writes it."""
    key = key_of(CLAIMS, claim)
    is_new = not allocation_of(claim)
    error = yield from _write(objects, pod, claim, allocation, is_new)
    for _ in range(TRIES_MAX - 1):
        if error is None or not error.is_conflict:
            break
        latest = yield get(RESOURCE, pod.namespace, claim["metadata"]["name"])
        if isinstance(latest, ApiError):
            return WriteError(f"get updated claim {key} after conflict: {latest.message}")
        if is_terminating(latest) or latest["metadata"].get("uid") != claim["metadata"].get("uid"):
            return WriteError(f"claim {key} got deleted in the meantime")
        error = yield from _write(objects, pod, latest, allocation, is_new)
    return error


def _write(objects: Objects, pod: PodInfo, claim: Object, allocation: Object, is_new: bool) -> Writes:
    """Write a claim's finalizer, and then its status."""
    key, stored = key_of(CLAIMS, claim), allocation_of(claim)
    if stored is None and not is_new:
        return WriteError(f"claim {key} got deallocated elsewhere in the meantime")
    if stored is not None and _devices_of(stored) != _devices_of(allocation):
        return WriteError(f"claim {key} got allocated elsewhere in the meantime")
    if is_reserved_for(claim, pod.uid):
        return None
    if stored is None and FINALIZER not in finalizers_of(claim):
        outcome = yield update(RESOURCE, with_metadata(claim, finalizers=[*finalizers_of(claim), FINALIZER])).trusted()
        if isinstance(outcome, ApiError):
            return WriteError(f"add finalizer to claim {key}: {outcome.message}", outcome.reason == "Conflict")
        claim = outcome
    consumer = {"resource": "pods", "name": pod.name, "uid": pod.uid}
    status = {**(claim.get("status") or {}), "allocation": stored or allocation, "reservedFor": [*consumers_of(claim), consumer]}
    outcome = yield update_status(RESOURCE, claim, status).trusted()
    if isinstance(outcome, ApiError):
        what = "reservation" if stored else "allocation and reservation"
        return WriteError(f"add {what} to claim {key}: {outcome.message}", outcome.reason == "Conflict")
    store_update(objects, claim, outcome)
    return None


def _devices_of(allocation: Object) -> list[tuple[str, str, str]]:
    results = (allocation.get("devices") or {}).get("results") or ()
    return [(each["driver"], each["pool"], each["device"]) for each in results]
