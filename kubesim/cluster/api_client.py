"""How ``Cluster`` reaches the API: it calls a local apiserver directly, and an HA control plane through its load balancer."""

from collections.abc import Callable
from typing import Any

from kubesim._core.store.revision_store import RevisionStore
from kubesim.api.errors import ApiError
from kubesim.api.kinds import KINDS
from kubesim.apiserver.metadata import all_as_read, as_read
from kubesim.apiserver.outside import Outside
from kubesim.apiserver.registry import Registry
from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer, Audit
from kubesim.apiserver.standing import STANDING
from kubesim.client.network_link import NetworkLink
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MINUTE
from kubesim.process import in_process, wait_until
from kubesim.types import Object

PATIENCE_NS = 5 * MINUTE


class HAClient:
    """The interface of ``ApiServer`` over the network. Requests take virtual time; ``peek`` reads the most current etcd member."""

    def __init__(
        self,
        kernel: Kernel,
        link: NetworkLink,
        store: Callable[[], RevisionStore],
        audit: list[Audit],
        registry: Callable[[], Registry | None],
        outside: Outside,
    ) -> None:
        self.kernel = kernel
        self.link = link
        self.audit = audit
        self.outside = outside
        self.read_leases: Callable[[Object], Object] = lambda lease: lease  # adds the renewals that were skipped
        self._built_in = Registry(KINDS)
        self._registry = registry
        self._store = store

    @property
    def registry(self) -> Registry:
        """The resources of a running apiserver, custom ones included; the built-in ones if none runs."""
        return self._registry() or self._built_in

    def call(self, request: Request) -> Any:
        """Send a request and run until its response arrives. Raises ApiError; 504 after five minutes."""
        answers: list[Any] = []
        self.link.send(request, answers.append)
        self.wait(lambda: bool(answers))
        if isinstance(answers[0], ApiError):
            raise answers[0]
        return answers[0]

    def wait(self, is_answered: Callable[[], bool]) -> None:
        """Run until ``is_answered()`` is true. Raises ApiError 504 after five minutes."""
        deadline_ns = self.kernel.now_ns + PATIENCE_NS
        is_waiting = in_process(self.kernel)
        if is_waiting:
            wait_until(self.kernel, is_answered, PATIENCE_NS)
        while not is_answered():
            next_ns = self.kernel.next_time()
            if is_waiting or not 0 <= next_ns <= deadline_ns:
                raise ApiError(504, "Timeout", "no apiserver has answered in five minutes")
            self.kernel.run_due(next_ns)

    def get(self, resource: str, namespace: str, name: str) -> Object:
        """Read one object. Raises ApiError 404."""
        obj: Object = self.call(Request("get", resource, namespace, name))
        return obj

    def peek(self, resource: str, namespace: str, name: str) -> Object | None:
        """An object as etcd has it, or None."""
        found = self.registry.by_name.get(resource)
        kv = None if found is None else self._store().get(found.key(namespace, name))
        if found is None or kv is None:
            return None
        return self.read_leases(as_read(found, kv)) if resource in STANDING else as_read(found, kv)

    def peek_all(self, resource: str, namespace: str = "") -> list[Object]:
        """All objects of a resource as etcd has them, in key order."""
        found = self.registry.by_name.get(resource)
        objects = [] if found is None else all_as_read(found, self._store().range(*found.range(namespace)).kvs)
        return list(map(self.read_leases, objects)) if resource in STANDING else objects


ApiClient = ApiServer | HAClient
FrontDoor, Door = HAClient, ApiClient  # their names in 0.1.0
