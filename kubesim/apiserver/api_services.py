"""The aggregation layer: API group versions that an APIService delegates to a backend behind a Service.

The apiserver watches APIServices and fetches each backend's discovery document. That request is also the availability check: its result
becomes the ``Available`` condition, and only available backends get requests. The check is repeated every 30 seconds, and when the
APIService, its Service or its endpoints change.

Forwarding is done elsewhere: by ``aggregated_requests`` for in-process clients, and by ``server/apiserver/outbound`` for HTTP clients.

Upstream: kube-aggregator/pkg/controllers/status/{local,remote}.
"""

from base64 import b64decode
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from kubesim.api import conditions
from kubesim.api.crd.custom_kind import version_rank
from kubesim.api.kinds.apiservice import LOCAL_AVAILABLE_CONDITION
from kubesim.api.kinds.contract import Kind
from kubesim.apiserver.api_service_checks import SERVICE_LABEL, failure, resolve_service, resources_of, unavailable_reason
from kubesim.apiserver.outbound import OutboundRequest, Reply
from kubesim.apiserver.reflector import Loopback, Reflector
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.kernel.loop import PRIORITY_BACKGROUND
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.types import Object

RESOURCE = "apiservices.apiregistration.k8s.io"
API_SERVICE_GROUP = "apiregistration.k8s.io"
SERVICES, SLICES = "services", "endpointslices.discovery.k8s.io"
USER = "system:apiserver"
CHECK_USER = {"username": "system:kube-aggregator", "groups": ["system:masters"]}
CHECK_TIMEOUT_NS = 5 * SECOND  # the timeout of an availability check
RETRY_NS_MIN, RETRY_NS_MAX = 5 * MILLISECOND, 30 * SECOND  # the back-off between failing checks, which doubles
RESYNC_NS = 30 * SECOND


class Backend:
    """The server behind one APIService. ``resources`` are the entries of its discovery document, or None until that was fetched."""

    __slots__ = ("failure_count", "is_checking", "needs_recheck", "resources", "service")

    def __init__(self, service: Object) -> None:
        self.service = service  # the APIService object, not the Service that ``service_reference`` names
        self.resources: list[Object] | None = None
        self.failure_count = 0
        self.is_checking = False
        self.needs_recheck = False  # something has changed during the check in flight

    @property
    def is_available(self) -> bool:
        """Whether the APIService is Available, so that requests are forwarded."""
        return conditions.is_true(self.service, "Available")

    @property
    def service_reference(self) -> tuple[str, str, int]:
        """Namespace, name and port of its Service."""
        reference = self.service["spec"]["service"]
        return reference["namespace"], reference["name"], reference.get("port", 443)

    def build_request(self, url: str, user: Mapping[str, Any], method: str, body: Any = None, **rest: Any) -> OutboundRequest:
        """Build an HTTP request to the backend's Service, on behalf of ``user``."""
        spec = self.service["spec"]
        ca_bundle = b64decode(spec.get("caBundle") or "")
        is_insecure = bool(spec.get("insecureSkipTLSVerify"))
        return OutboundRequest(url, body, self.service_reference, ca_bundle, user=user, method=method, is_insecure=is_insecure, **rest)


class ApiServices:
    """The APIServices of one apiserver. ``server`` is that apiserver's loopback interface, through which this class reads and writes.

    Attributes:
        known: All APIService objects, by name.
        backends: The backends of the APIServices that name a Service, by (group, version).
        observers: Called when the aggregated resources may have changed.
        reports_backends: Whether this apiserver writes the results of its checks. Otherwise another one must.
    """

    def __init__(self, server: Loopback) -> None:
        self._server = server
        self._api_service_reflector = Reflector(server, RESOURCE, self._on_api_service, self._on_api_service_deleted)
        self._service_reflectors = (
            Reflector(server, SERVICES, self._on_service_changed, self._on_service_changed),
            Reflector(server, SLICES, self._on_service_changed, self._on_service_changed),
        )
        self.known: Mapping[str, Object] = self._api_service_reflector.objects
        self.backends: dict[tuple[str, str], Backend] = {}
        self.observers: list[Callable[[], object]] = []
        self.reports_backends = True
        self._watches_services = False  # Services and EndpointSlices are watched from the first backend on
        self._is_stopped = False

    def start(self) -> None:
        """List and watch the APIServices."""
        self._api_service_reflector.start()

    def stop(self) -> None:
        """Stop the availability checks."""
        self._is_stopped = True

    # -- registration --

    def _on_api_service(self, api_service: Object) -> None:
        spec = api_service["spec"]
        key = spec.get("group") or "", spec["version"]
        if key[0] == API_SERVICE_GROUP:
            return  # delegating this group would make it impossible to delete the APIService again
        if spec.get("service") is None:
            self.backends.pop(key, None)
            self._set_condition(api_service, LOCAL_AVAILABLE_CONDITION)
        else:
            old = self.backends.get(key)
            if old is not None and old.service["spec"] == spec:
                old.service = api_service
            else:
                self.backends[key] = Backend(api_service)
                self._watch_services()
                self._server.kernel.soon(self._check, key)
        self._publish()

    def _on_api_service_deleted(self, api_service: Object) -> None:
        spec = api_service["spec"]
        self.backends.pop((spec.get("group") or "", spec["version"]), None)
        self._publish()

    def _publish(self) -> None:
        """Register the resources that the backends have listed, without subresources, and notify the observers."""
        resources = {}
        for (group, version), backend in sorted(self.backends.items()):
            for entry in backend.resources or ():
                if "/" not in entry["name"]:
                    kind = Kind(
                        group=group,
                        version=version,
                        kind=entry.get("kind", ""),
                        plural=entry["name"],
                        singular=entry.get("singularName", ""),
                        namespaced=entry.get("namespaced", False),
                        short_names=tuple(entry.get("shortNames", ())),
                    )
                    resources[kind.resource] = Resource(kind, prefix="")  # it has no keys in etcd
        self._server.storage.registry.aggregated_by_name = resources
        for observer in self.observers:
            observer()

    # -- availability --

    def _watch_services(self) -> None:
        if not self._watches_services:
            self._watches_services = True
            for reflector in self._service_reflectors:
                reflector.start()
            self._server.kernel.after(RESYNC_NS, self._resync, priority=PRIORITY_BACKGROUND)

    def _resync(self) -> None:
        if not self._is_stopped:
            for key in self.backends:
                self._check(key)
            self._server.kernel.after(RESYNC_NS, self._resync, priority=PRIORITY_BACKGROUND)

    def _on_service_changed(self, obj: Object) -> None:
        """Check the backends of a Service again, because it or one of its EndpointSlices has changed."""
        name = (obj["metadata"].get("labels") or {}).get(SERVICE_LABEL) if obj["kind"] == "EndpointSlice" else obj["metadata"]["name"]
        for key, backend in self.backends.items():
            if backend.service_reference[:2] == (obj["metadata"]["namespace"], name):
                self._server.kernel.soon(self._check, key)

    def _check(self, key: tuple[str, str]) -> None:
        """Start the availability check of the backend with this (group, version), or queue another if one is in flight."""
        backend = self.backends.get(key)
        if backend is None or self._is_stopped:
            return
        if backend.is_checking:
            backend.needs_recheck = True
            return
        namespace, name, port = backend.service_reference
        service = self._server.storage.peek(SERVICES, namespace, name)
        unavailable = unavailable_reason(backend.service_reference, service, self._server.storage.peek_all(SLICES, namespace))
        if unavailable is not None:
            reason, message = unavailable
            self._set_condition(backend.service, {"type": "Available", "status": "False", "reason": reason, "message": message})
            return
        assert service is not None
        address, problem = resolve_service(service, port)
        if problem:
            self._on_check_failed(key, backend, problem)
            return
        group, version = key
        url = f"https://{address}/apis/{group}/{version}"
        backend.is_checking = True
        discovery = backend.build_request(url, CHECK_USER, "GET", timeout_ns=CHECK_TIMEOUT_NS)

        self._server.outbound_client.ask_later(discovery, partial(self._on_checked, key, backend, discovery))

    def _on_checked(self, key: tuple[str, str], backend: Backend, discovery: OutboundRequest, reply: Reply) -> None:
        backend.is_checking = False
        if self.backends.get(key) is not backend or self._is_stopped:
            return
        problem = failure(discovery.url, reply)
        if problem:
            self._on_check_failed(key, backend, f"failing or missing response from {discovery.url}: {problem}")
        else:
            backend.failure_count = 0
            resources = resources_of(reply)
            if resources != backend.resources:
                backend.resources = resources
                self._publish()
            passed = {"type": "Available", "status": "True", "reason": "Passed", "message": "all checks passed"}
            self._set_condition(backend.service, passed)
        if backend.needs_recheck:
            backend.needs_recheck = False
            self._check(key)

    def _on_check_failed(self, key: tuple[str, str], backend: Backend, why: str) -> None:
        """Mark a backend unavailable, and check it again after a back-off."""
        self._set_condition(backend.service, {"type": "Available", "status": "False", "reason": "FailedDiscoveryCheck", "message": why})
        wait_ns = min(RETRY_NS_MIN << backend.failure_count, RETRY_NS_MAX)
        if wait_ns < RETRY_NS_MAX:  # otherwise the periodic check comes first
            backend.failure_count += 1
            self._server.kernel.after(wait_ns, self._check, key, priority=PRIORITY_BACKGROUND)

    def _set_condition(self, api_service: Object, condition: Object) -> None:
        """Write the condition if it has changed. A 404 or 409 is ignored, because the watch will deliver the newer state."""
        if api_service["spec"].get("service") is not None and not self.reports_backends:
            return
        status = api_service.get("status") or {}
        old_conditions = status.get("conditions") or []
        new_conditions = conditions.set_condition(old_conditions, condition, self._server.storage.now_text())
        if new_conditions is not old_conditions:
            updated = {**api_service, "status": {**status, "conditions": new_conditions}}
            request = Request("update", RESOURCE, "", api_service["metadata"]["name"], obj=updated, subresource="status", user=USER)
            self._server.submit(request, lambda outcome: None)

    def backend_at(self, path: str) -> Backend | None:
        """Return the backend that serves a path below /apis, or None if the path is not delegated to a backend. O(1)."""
        parts = path.split("/", 4)
        return self.backends.get((parts[2], parts[3])) if len(parts) > 3 and parts[1] == "apis" else None

    def find(self, group: str, plural: str) -> tuple[str, Backend] | None:
        """The preferred version in which a backend serves a resource, and that backend; None if there is none."""
        candidates = [
            (-backend.service["spec"]["versionPriority"], version_rank(version), version)
            for (backend_group, version), backend in self.backends.items()
            if backend_group == group and any(each["name"] == plural for each in backend.resources or ())
        ]
        if not candidates:
            return None
        _, _, version = min(candidates)
        return version, self.backends[group, version]
