"""An apiserver's access to etcd: cached reads, and the one compare-and-put through which API objects are written.

``put``, ``read`` and ``dry_run`` are generators: they yield etcd requests and calls of a conversion webhook, and the apiserver resumes them
with each response. They take and return a custom resource in the version of ``resource``, whichever version it is stored in.
A ``Resource`` is the registry's descriptor of a resource type, and builds its etcd keys.

Upstream: apiserver/pkg/storage.
"""

from collections.abc import Generator
from contextlib import suppress
from typing import Any, NamedTuple

from kubesim._core.apiserver.commit import CommitRecorder, untrack_record
from kubesim._core.store.revision_store import RevisionStore
from kubesim.api.errors import ApiError
from kubesim.apiserver.frozen import freeze
from kubesim.apiserver.metadata import all_as_read, as_read, equal_except_version, has_type_change, stored_objects
from kubesim.apiserver.registry import Registry, Resource
from kubesim.apiserver.requests import Request
from kubesim.apiserver.store_index import StoreIndexes
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import format_time
from kubesim.types import Object


class ReadRecord(NamedTuple):
    """An etcd record whose value is in the version of a request."""

    key: bytes
    value: Object
    mod_revision: int
    version: int
    lease: int


class Storage:
    """The storage of the apiserver called ``name``.

    ``store`` is the key-value store of an in-process etcd, or a replica of a remote one. ``log`` is notified of every committed write. With
    ``debug``, stored objects are made immutable, to catch code that modifies them.
    """

    def __init__(self, kernel: Kernel, name: str, registry: Registry, store: RevisionStore, log: CommitRecorder, debug: bool) -> None:
        self.kernel = kernel
        self.name = name
        self.registry = registry
        self.store = store
        self.indexes = StoreIndexes(lambda: store)
        self.log = log
        self.debug = debug
        self.uid_stream = kernel.identity_rng(f"{name}/uid")  # the seeded random numbers for the uids of new objects

    def now_text(self) -> str:
        """The present time as a ``metav1.Time``."""
        return format_time(self.kernel.now_ns)

    def peek(self, resource: str, namespace: str, name: str) -> Object | None:
        """Return an object from the local store, or None. This sends no request to etcd, so a replica's result may be stale."""
        descriptor = self.registry.by_name.get(resource)
        record = None if descriptor is None else self.store.get(descriptor.key(namespace, name))
        return None if descriptor is None or record is None else as_read(descriptor, record)

    def peek_all(self, resource: str, namespace: str = "") -> list[Object]:
        """Return all objects of a resource from the local store, in key order. An empty ``namespace`` means all namespaces."""
        descriptor = self.registry.by_name.get(resource)
        if descriptor is None:
            return []
        start, end = descriptor.range(namespace) if namespace else descriptor.whole_range
        records = self.store.range(start, end).kvs
        return all_as_read(descriptor, records) if records else []

    def peek_converted(self, resource: Resource, namespace: str = "") -> list[Object]:
        """``peek_all`` in the version of ``resource``. It calls a conversion webhook, but neither waits for it nor fails with it."""
        if resource.codec is not None:
            with suppress(ApiError):
                return resource.codec.read_now(stored_objects(self.store.range(*resource.range(namespace)).kvs), resource.api_version)
        return self.peek_all(resource.name, namespace)

    def read(self, request: Request, resource: Resource, records: list[Any]) -> Generator[Any, Any, list[Object]]:
        """Return the objects in etcd records as the request sees them. Raises ApiError 500."""
        if resource.codec is None:
            return stored_objects(records)
        return (yield from resource.codec.read(stored_objects(records), resource.api_version, request.options))

    def read_record(self, request: Request, resource: Resource, record: Any) -> Generator[Any, Any, ReadRecord]:
        """``read`` for one record that is about to be replaced or deleted."""
        (obj,) = yield from self.read(request, resource, [record])
        return ReadRecord(record.key, obj, record.mod_revision, record.version, record.lease)

    def dry_run(self, request: Request, resource: Resource, obj: Object) -> Generator[Any, Any, Object]:
        """Return an object as it would be read if it were stored."""
        if resource.codec is not None:
            stored = yield from resource.codec.write(obj, request.options)
            (obj,) = yield from resource.codec.read([stored], resource.api_version, request.options)
        return obj

    def put(
        self, request: Request, resource: Resource, key: bytes, obj: Object, mod_revision: int, lease: int = 0
    ) -> Generator[Any, Any, Object | None]:
        """Store ``obj`` if ``key`` is still at ``mod_revision``, where 0 means absent. Return it as stored, or None on a conflict.

        ``obj["metadata"]`` must be a fresh dict, because the new resourceVersion is written into it. ``lease`` is the ID of the etcd lease
        with which the key expires, or 0 for none.
        """
        codec = resource.codec
        if codec is not None:
            obj = yield from codec.write(obj, request.options)
            current = self.store.get(key)
            if current is not None and current.mod_revision == mod_revision and _is_same(resource, obj, current.value):
                return (yield from self.read(request, resource, [current]))[0]
        if self.debug:
            obj = freeze(obj)
        revision = yield ("put_if", key, obj, mod_revision, lease)
        if not revision:
            return None
        untrack_record(self.store.get(key))
        self.log.committed(request, resource, key, obj, revision, is_deleted=False)
        return obj if codec is None else (yield from codec.read([obj], resource.api_version, request.options))[0]


def _is_same(resource: Resource, obj: Object, stored: Object) -> bool:
    """Whether a custom resource needs no write. As upstream, an update without changes still stores a new version or new defaults."""
    return equal_except_version(obj, stored) and not has_type_change(resource, obj, stored)
