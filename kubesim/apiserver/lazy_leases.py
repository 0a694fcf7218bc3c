"""Lazily renewed Leases, which spare an idle cluster a write for each heartbeat.

A Lease with the annotation ``kubesim.dev/standing-renewal: <period>`` counts as renewed every period since its ``renewTime``. When it is
read through the apiserver, the last renewal that was due is written first. The holder sets the annotation; see ``client/link.py``.
"""

from collections.abc import Generator
from typing import Any

from kubesim.apiserver.metadata import stored_object
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import update
from kubesim.apiserver.storage import Storage
from kubesim.kernel.time import format_micro_time, parse_duration, parse_time
from kubesim.types import Object

LAZILY_RENEWED = ("leases.coordination.k8s.io",)  # the resources for which a read can cause a write
ANNOTATION = "kubesim.dev/standing-renewal"


def renewed(lease: Object, now_ns: int) -> Object:
    """The Lease with its last due renewal. Returns the same object if it is up to date, or lacks the annotation."""
    period = (lease["metadata"].get("annotations") or {}).get(ANNOTATION)
    renew_time = (lease.get("spec") or {}).get("renewTime")
    if not period or not renew_time:
        return lease
    last_written_ns, period_ns = parse_time(renew_time), parse_duration(period)
    if now_ns < last_written_ns + period_ns:
        return lease
    last_due_ns = last_written_ns + (now_ns - last_written_ns) // period_ns * period_ns
    metadata = {**lease["metadata"], "resourceVersion": ""}  # a fresh dict, into which the storage writes the new version
    return {**lease, "metadata": metadata, "spec": {**lease["spec"], "renewTime": format_micro_time(last_due_ns)}}


def renew(storage: Storage, resource: Resource, record: Any) -> Generator[Any, Any, Object]:
    """Return the Lease of an etcd record, after writing the renewal that is due, if any.

    Like all request handlers of the apiserver, this is a generator, so that it can wait for etcd. Call it with ``yield from``.
    """
    old = stored_object(record)
    lease = renewed(old, storage.kernel.now_ns)
    if lease is old:
        return old
    request = update(resource.name, lease)
    request.user = lease["spec"].get("holderIdentity") or ""
    stored = yield from storage.put(request, resource, record.key, lease, record.mod_revision, record.lease)
    return stored or old  # ``stored`` is None if another write came first
