"""The Kubernetes client that is passed to a reconcile function registered with ``Cluster.add_controller``."""

import builtins
from typing import Any, Unpack

from kubesim.api import meta, selectors
from kubesim.api.errors import ApiError, bad_request
from kubesim.api.plain import Interner, ListRecycler, copy
from kubesim.api.resource_metrics import metrics_resource
from kubesim.api.selectors import SelectorSource
from kubesim.apiserver.requests import Request
from kubesim.client.selecting import selected
from kubesim.cluster.names import check_namespace, find_resource, resource_of
from kubesim.cluster.options import DeleteOptions, delete_fields
from kubesim.cluster.plane.metrics_api import MetricsApi
from kubesim.cluster.programs.connection import Connection, Crashed
from kubesim.kernel.time import format_time
from kubesim.types import Object


class Client:
    """Reads from caches and writes to the apiserver, like controller-runtime's client.

    A cache may lag, even behind this client's own writes. Results are copies. A failed request raises ``ApiError``.
    PodMetrics and NodeMetrics have no cache: they are measured at the call, as for ``Cluster.list``, and no fault of the API affects them.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._apiserver = connection.plane.apiserver  # ``plane`` is the simulated control plane
        self._intern = Interner()  # copies a request body, so that equal parts become one shared read-only object
        self._recycler = ListRecycler()

    def __repr__(self) -> str:
        return f"<Client at {self.now}>"

    @property
    def now(self) -> str:
        """The cluster's virtual time in RFC 3339 format."""
        return format_time(self._connection.plane.kernel.now_ns)

    def get(self, kind: str, name: str, namespace: str = "default") -> Object | None:
        """The cached object, or None."""
        if self._is_metrics(kind):
            return self._get_sample(kind, name, namespace)
        resource, namespace = self._resolve(kind, namespace)
        return copy(self._connection.informer(resource).objects.get(meta.key(namespace, name)))

    def list(self, kind: str, namespace: str = "", selector: SelectorSource = "") -> builtins.list[Object]:
        """The cached objects of a kind, by namespace and then by name, from all namespaces if ``namespace`` is empty."""
        check_namespace(namespace)
        selector_text = selectors.as_text(selector)
        if self._is_metrics(kind):
            samples: list[Object] = self._metrics_api().read(kind, namespace or "", label_selector=selector_text)["items"]
            return samples
        resource, namespace = self._resolve(kind, namespace)
        parsed = selectors.parse(selector_text)
        objects = selected(self._connection.informer(resource), namespace, parsed)
        return self._recycler.copies([objects[key] for key in sorted(objects)], resource, namespace, selector_text)

    def create(self, obj: Object) -> Object:
        """Create an object and return it as stored."""
        return self._write("create", obj)

    def update(self, obj: Object) -> Object:
        """Replace an object and return it as stored. A stale resourceVersion raises 409."""
        return self._write("update", obj)

    def update_status(self, obj: Object) -> Object:
        """Replace the status subresource of an object and return the object as stored."""
        return self._write("update", obj, "status")

    def patch(
        self, kind: str, name: str, body: Any, namespace: str = "default", patch_type: str = "strategic", *, subresource: str = ""
    ) -> Object:
        """Patch an object as ``Cluster.patch`` does, and return it as stored."""
        options = {"patchType": patch_type, **({"fieldManager": self._connection.user, "force": True} if patch_type == "apply" else {})}
        request = Request("patch", *self._resolve(kind, namespace), name, self._intern(body), subresource, options)
        return copy(self._connection.call(request))

    def delete(self, kind: str, name: str, namespace: str = "default", **options: Unpack[DeleteOptions]) -> None:
        """Delete an object as ``Cluster.delete`` does; ``preconditions={"uid": ...}`` protects a successor of the same name."""
        fields = delete_fields(options)
        self._connection.call(Request("delete", *self._resolve(kind, namespace), name, options=fields))

    def _is_metrics(self, kind: str) -> bool:
        """Whether a kind is NodeMetrics or PodMetrics, and not a custom resource of that name."""
        name = metrics_resource(kind)
        if not name:
            return False
        served = find_resource(self._apiserver, kind)
        return served is None or served is self._apiserver.registry.aggregated_by_name.get(name)

    def _metrics_api(self) -> MetricsApi:
        if self._connection.is_closed:
            raise Crashed
        return MetricsApi(self._apiserver, self._connection.plane.usage)

    def _get_sample(self, kind: str, name: str, namespace: str) -> Object | None:
        try:
            return self._metrics_api().read(kind, namespace or "", name) if name else None
        except ApiError:  # the only error of a get is 404
            return None

    def _resolve(self, kind: str, namespace: str) -> tuple[str, str]:
        """Return the resource name of a kind, and the namespace to use, which is empty for a cluster-scoped kind."""
        resource = resource_of(self._apiserver, kind)
        return resource.name, (namespace or "") if resource.namespaced else ""

    def _write(self, verb: str, obj: Object, subresource: str = "") -> Object:
        body = self._intern(obj)
        resource = self._apiserver.registry.of(body)
        if resource is None or not isinstance(body.get("metadata"), dict):
            raise bad_request(f"cannot {verb} {obj!r:.100}; expected an object with metadata and a served apiVersion and kind")
        if resource.codec is not None:
            body = resource.codec.pruned(body)  # as the apiserver decodes a request over HTTP
        namespace = (body["metadata"].get("namespace") or "default") if resource.namespaced else ""
        return copy(self._connection.call(Request(verb, resource.name, namespace, body["metadata"].get("name", ""), body, subresource)))
