"""Aggregated APIs: group versions that another server serves behind a Service, as an APIService says.

The apiserver follows APIServices like anybody else. It asks each backend for its discovery document, which is also the check whether it is
available; the condition ``Available`` says what came of it, and only a backend that has it gets requests. It is asked again when the
APIService, its Service or the endpoints change, and every 30 seconds. ``observers`` are told when something else is served than before.

Requests in process are handed on by ``aggregated_requests``, those over HTTP by the door (``server/apiserver/forwarding.py``).

Upstream: kube-aggregator/pkg/controllers/status/{local,remote}.
"""

from base64 import b64decode
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from kubesim.api import conditions
from kubesim.api.crd.custom_kind import version_rank
from kubesim.api.kinds.apiservice import LOCAL
from kubesim.api.kinds.contract import Kind
from kubesim.apiserver.api_service_checks import SERVICE_LABEL, failure, obstacle, resources_of, routed
from kubesim.apiserver.outside import Question, Reply
from kubesim.apiserver.reflector import Loopback, Reflector
from kubesim.apiserver.registry import Resource
from kubesim.apiserver.requests import Request
from kubesim.kernel.loop import PRIORITY_STANDING
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.types import Object

RESOURCE = "apiservices.apiregistration.k8s.io"
OWN_GROUP = "apiregistration.k8s.io"
SERVICES, SLICES = "services", "endpointslices.discovery.k8s.io"
USER = "system:apiserver"
CHECKER = {"username": "system:kube-aggregator", "groups": ["system:masters"]}
CHECK_NS_MAX = 5 * SECOND
AGAIN_NS, AGAIN_NS_MAX = 5 * MILLISECOND, 30 * SECOND  # between two checks of a backend that fails: doubled each time
RESYNC_NS = 30 * SECOND


class Backend:
    """Who serves one group version. ``resources`` are the entries of its discovery document, None as long as it has not told them."""

    __slots__ = ("failure_count", "is_asked", "is_due", "resources", "service")

    def __init__(self, service: Object) -> None:
        self.service = service  # the APIService
        self.resources: list[Object] | None = None
        self.failure_count = 0
        self.is_asked = False
        self.is_due = False  # something has changed since it was asked

    @property
    def is_available(self) -> bool:
        """Whether it gets requests."""
        return conditions.is_true(self.service, "Available")

    @property
    def place(self) -> tuple[str, str, int]:
        """Namespace, name and port of its Service."""
        reference = self.service["spec"]["service"]
        return reference["namespace"], reference["name"], reference.get("port", 443)

    def question(self, url: str, user: Mapping[str, Any], method: str, body: Any = None, **rest: Any) -> Question:
        """A request to its Service."""
        spec = self.service["spec"]
        authority, is_insecure = b64decode(spec.get("caBundle") or ""), bool(spec.get("insecureSkipTLSVerify"))
        return Question(url, body, self.place, authority, user=user, method=method, is_insecure=is_insecure, **rest)


class ApiServices:
    """The APIServices of one apiserver. ``backends`` are those that somebody else serves, by group and version."""

    def __init__(self, server: Loopback) -> None:
        self._server = server
        self._followers = (
            Reflector(server, RESOURCE, self._take, self._forget),
            Reflector(server, SERVICES, self._moved, self._moved),
            Reflector(server, SLICES, self._moved, self._moved),
        )
        self.known: Mapping[str, Object] = self._followers[0].objects
        self.backends: dict[tuple[str, str], Backend] = {}
        self.observers: list[Callable[[], object]] = []
        self._is_following = False  # Services and their endpoints
        self._is_stopped = False

    def start(self) -> None:
        """Take in what is there and go on from there."""
        self._followers[0].start()

    def stop(self) -> None:
        """Check nothing any more."""
        self._is_stopped = True

    # -- what is registered --

    def _take(self, service: Object) -> None:
        spec = service["spec"]
        key = spec.get("group") or "", spec["version"]
        if key[0] == OWN_GROUP:
            return  # whoever registers somebody else for it could not take that back
        if spec.get("service") is None:
            self.backends.pop(key, None)
            self._conclude(service, LOCAL)
        else:
            old = self.backends.get(key)
            if old is not None and old.service["spec"] == spec:
                old.service = service
            else:
                self.backends[key] = Backend(service)
                self._follow()
                self._server.kernel.soon(self._check, key)
        self._tell()

    def _forget(self, service: Object) -> None:
        spec = service["spec"]
        self.backends.pop((spec.get("group") or "", spec["version"]), None)
        self._tell()

    def _tell(self) -> None:
        found = {}
        for (group, version), backend in sorted(self.backends.items()):
            for entry in backend.resources or ():
                if "/" not in entry["name"]:
                    kind = Kind(
                        group, version, entry.get("kind", ""), entry["name"], entry.get("singularName", ""), entry.get("namespaced", False),
                        tuple(entry.get("shortNames", ())),
                    )  # fmt: skip
                    found[kind.resource] = Resource(kind, "")
        self._server.storage.registry.elsewhere = found
        for observer in self.observers:
            observer()

    # -- whether a backend is available --

    def _follow(self) -> None:
        if not self._is_following:
            self._is_following = True
            for follower in self._followers[1:]:
                follower.start()
            self._server.kernel.after(RESYNC_NS, self._resync, priority=PRIORITY_STANDING)

    def _resync(self) -> None:
        if not self._is_stopped:
            for key in self.backends:
                self._check(key)
            self._server.kernel.after(RESYNC_NS, self._resync, priority=PRIORITY_STANDING)

    def _moved(self, obj: Object) -> None:
        """A Service or a slice of endpoints has changed."""
        name = (obj["metadata"].get("labels") or {}).get(SERVICE_LABEL) if obj["kind"] == "EndpointSlice" else obj["metadata"]["name"]
        for key, backend in self.backends.items():
            if backend.place[:2] == (obj["metadata"]["namespace"], name):
                self._server.kernel.soon(self._check, key)

    def _check(self, key: tuple[str, str]) -> None:
        backend = self.backends.get(key)
        if backend is None or self._is_stopped:
            return
        if backend.is_asked:
            backend.is_due = True
            return
        namespace, name, port = backend.place
        service = self._server.storage.peek(SERVICES, namespace, name)
        found = obstacle(backend.place, service, self._server.storage.peek_all(SLICES, namespace))
        if found is not None:
            self._conclude(backend.service, {"type": "Available", "status": "False", "reason": found[0], "message": found[1]})
            return
        assert service is not None
        where, problem = routed(service, port)
        if problem:
            self._failed(key, backend, problem)
            return
        url = f"https://{where}/apis/{key[0]}/{key[1]}"
        backend.is_asked = True
        question = backend.question(url, CHECKER, "GET", timeout_ns=CHECK_NS_MAX)
        self._server.outside.ask_later(question, partial(self._checked, key, backend, question))

    def _checked(self, key: tuple[str, str], backend: Backend, question: Question, reply: Reply) -> None:
        backend.is_asked = False
        if self.backends.get(key) is not backend or self._is_stopped:
            return
        problem = failure(question.url, reply)
        if problem:
            self._failed(key, backend, f"failing or missing response from {question.url}: {problem}")
        else:
            backend.failure_count = 0
            listed = resources_of(reply)
            if listed != backend.resources:
                backend.resources = listed
                self._tell()
            self._conclude(backend.service, {"type": "Available", "status": "True", "reason": "Passed", "message": "all checks passed"})
        if backend.is_due:
            backend.is_due = False
            self._check(key)

    def _failed(self, key: tuple[str, str], backend: Backend, why: str) -> None:
        self._conclude(backend.service, {"type": "Available", "status": "False", "reason": "FailedDiscoveryCheck", "message": why})
        wait_ns = min(AGAIN_NS << backend.failure_count, AGAIN_NS_MAX)
        if wait_ns < AGAIN_NS_MAX:  # else the next round comes as soon
            backend.failure_count += 1
            self._server.kernel.after(wait_ns, self._check, key, priority=PRIORITY_STANDING)

    def _conclude(self, service: Object, condition: Object) -> None:
        """Write the condition if it says something else than before. Who was faster (404, 409) is heard of by the watch."""
        status = service.get("status") or {}
        old = status.get("conditions") or []
        found = conditions.set_condition(old, condition, self._server.storage.now_text())
        if found is not old:
            wish = {**service, "status": {**status, "conditions": found}}
            request = Request("update", RESOURCE, "", service["metadata"]["name"], obj=wish, subresource="status", user=USER)
            self._server.submit(request, lambda outcome: None)

    def backend_at(self, path: str) -> Backend | None:
        """Who serves a path below /apis, if it is somebody else. O(1)."""
        parts = path.split("/", 4)
        return self.backends.get((parts[2], parts[3])) if len(parts) > 3 and parts[1] == "apis" else None

    def find(self, group: str, plural: str) -> tuple[str, Backend] | None:
        """The version in which somebody else serves a resource, the preferred one of several, and who does."""
        found = [
            (-backend.service["spec"]["versionPriority"], version_rank(version), version)
            for (name, version), backend in self.backends.items()
            if name == group and any(each["name"] == plural for each in backend.resources or ())
        ]
        if not found:
            return None
        version = min(found)[2]
        return version, self.backends[group, version]
