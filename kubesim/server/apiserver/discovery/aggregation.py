"""Auto-registration of local APIServices, for built-in group versions and for those of CRDs.

Upstream: pkg/controlplane/apiserver/aggregator.go, pkg/controlplane/controller/crdregistration and autoregister of kube-aggregator.
"""

from collections.abc import Iterator

from kubesim.apiserver.api_services import RESOURCE
from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer
from kubesim.server.apiserver.discovery.groups import FIRST, Priority, built_in, custom
from kubesim.types import Object

LABEL, ON_START, ALWAYS = "kube-aggregator.kubernetes.io/automanaged", "onstart", "true"


def service_of(group: str, version: str, priority: Priority, managed: str) -> Object:
    """The APIService of a version."""
    spec: Object = {"version": version, "groupPriorityMinimum": priority.group, "versionPriority": priority.version}
    spec |= {"group": group} if group else {}
    metadata = {"name": f"{version}.{group}", "labels": {LABEL: managed}}
    return {"apiVersion": f"{FIRST}/v1", "kind": "APIService", "metadata": metadata, "spec": spec}


def api_service_requests(user: str) -> Iterator[Request]:
    """Create requests for the APIServices of the built-in group versions."""
    for (group, version), priority in built_in().items():
        if group != FIRST:
            body = service_of(group, version, priority, ON_START)
            yield Request("create", RESOURCE, "", body["metadata"]["name"], body, user=user)


class CustomServices:
    """Keeps one APIService for each version of custom resources. One that a client has created is left alone."""

    def __init__(self, server: ApiServer, user: str) -> None:
        self._server = server
        self._user = user
        server.custom_resources.observers.append(self.refresh)
        self.refresh()

    def refresh(self) -> None:
        """Create missing APIServices and delete obsolete ones. O(versions)."""
        wanted = {f"{version}.{group}": (group, version, priority) for (group, version), priority in custom(self._server).items()}
        for name, version in wanted.items():
            if self._server.peek(RESOURCE, "", name) is None:
                self._send(Request("create", RESOURCE, "", name, service_of(*version, ALWAYS), user=self._user))
        for service in self._server.peek_all(RESOURCE):
            metadata = service["metadata"]
            if (metadata.get("labels") or {}).get(LABEL) == ALWAYS and metadata["name"] not in wanted:
                self._send(Request("delete", RESOURCE, "", metadata["name"], user=self._user))

    def _send(self, request: Request) -> None:
        self._server.submit(request, lambda outcome: None)  # 404, 409: another server was faster
