"""The routes of the page under ``/kubesim/ui/``, and its listener.

- ``GET cluster?search=TEXT&start=N`` returns the cluster's state, with one page of its nodes.
- ``GET pod?namespace=NAMESPACE&name=NAME&node=NODE`` returns a Pod's state, the scheduler plugins' results and its steps.
- ``POST apply`` applies the YAML or JSON in the body, as ``Cluster.apply`` does.
- ``POST delete`` deletes the objects that the body names, as ``kubectl delete -f`` does.
- ``POST scale`` sets the ``spec.replicas`` of the object that the body names.
"""

import asyncio
import contextlib
import secrets
import socket
from collections.abc import AsyncIterator, Callable, Iterator

from kubesim.api.errors import ApiError, bad_request, not_found
from kubesim.api.reading import files
from kubesim.api.reading.documents import value_at
from kubesim.apiserver.requests import Request, Suspended
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.plane.api_client import REQUEST_TIMEOUT_NS, HAClient
from kubesim.kernel.time import SECOND
from kubesim.observe.waits import name_of
from kubesim.server.apiserver.app import App
from kubesim.server.apiserver.auth.users import AUTHENTICATED, MASTERS, User
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.clock import Clock
from kubesim.server.apiserver.listener import BACKLOG, Listener
from kubesim.server.apiserver.ui import views
from kubesim.server.apiserver.ui.gate import Gate
from kubesim.server.apiserver.ui.history import History
from kubesim.types import Object
from kubesim.workload import manifests

USER = User("kubesim-ui", (MASTERS, AUTHENTICATED))
SOURCE = "manifest"  # what error messages call the pasted text
WRITE_TIMEOUT_NS = 10 * SECOND  # enough for the failover of a load balancer or an apiserver
UNSHOWN_RESOURCES = ("leases.coordination.k8s.io", "events", "events.events.k8s.io")


class Page:
    """The live page of one cluster. ``url`` has a new administrator's token, in the part that a browser does not send."""

    def __init__(self, app: App, cluster: Cluster, clock: Clock, history: History, listening: socket.socket) -> None:
        self._app, self._cluster, self._clock, self._history, self._socket = app, cluster, clock, history, listening
        self._census: views.Census | None = None
        token = secrets.token_urlsafe(24)
        app.authenticator.tokens[token] = USER
        self.url = f"http://127.0.0.1:{listening.getsockname()[1]}/#token={token}"
        cluster.apiserver.audit.append(self._on_write)

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        if request.resource not in UNSHOWN_RESOURCES:
            self._census = None

    @contextlib.asynccontextmanager
    async def served(self) -> AsyncIterator[None]:
        """Serve the page during a block."""
        listener = Listener(Gate(self._app), context=None)
        self._socket.listen(BACKLOG)
        serving = asyncio.create_task(listener.serve([self._socket]))
        try:
            yield
        finally:
            listener.end()
            await serving

    async def respond(self, route: str, call: Call) -> Object | None:
        """Return the response of a route, or None if there is no such route. Raises ApiError, ValueError."""
        query = call.query
        if (call.method, route) == ("GET", "cluster"):
            return self._state(query.get("search", ""), query.get("start", "0"))
        if (call.method, route) == ("GET", "pod"):
            pod = self._cluster.apiserver.peek("pods", query.get("namespace", "default"), query.get("name", ""))
            if pod is None:
                raise not_found("pods", query.get("name", ""))
            return views.pod_details(self._cluster, pod, self._history.steps(pod), query.get("node", ""))
        writes = {"apply": self._apply, "delete": self._delete, "scale": self._scale}
        if call.method == "POST" and route in writes:
            try:
                return self._write(writes[route], call.body)
            finally:
                if self._cluster.parts.hosts is not None:  # the writes have taken time, and a running clock continues from there
                    await self._clock.advance(0)
                self._clock.wake()
        return None

    def _state(self, search: str, start: str) -> Object:
        if not start.isdecimal():
            raise ValueError(f"start is {start!r:.60}; expected a node's position, from 0")
        census = self._census = self._census or views.take_census(self._cluster)
        return {
            **census.summary,
            "scale": self._clock.scale,
            "nodes": views.node_page(census, search, int(start)),
            "found_pending": views.found_pending(census, search),
            "outage": views.outage_of(self._cluster.parts),
            "faults": views.active_faults(self._cluster),
            "control_plane": views.control_plane(self._cluster),
        }

    def _write(self, write: Callable[[manifests.Manifest], Object], body: bytes) -> Object:
        cluster = self._cluster
        manifest = manifests.parse(files.decode(body, SOURCE), SOURCE)  # ``Cluster.apply`` would take one line for the name of a file
        known = len(cluster.warnings)
        try:
            with self._waiting_briefly():
                return {**write(manifest), "warnings": list(map(str, cluster.warnings[known:]))}
        except Suspended:
            raise bad_request("an admission webhook has to be called for this manifest; use kubectl for it") from None

    @contextlib.contextmanager
    def _waiting_briefly(self) -> Iterator[None]:
        """Keep the clock from jumping while a write waits for several control planes. In an outage, it is sent and not waited for."""
        client = self._cluster.apiserver
        if not isinstance(client, HAClient):
            yield
            return
        outage = views.outage_of(self._cluster.parts)
        timeout_count = client.timeout_count
        client.timeout_ns = 0 if outage else WRITE_TIMEOUT_NS
        try:
            yield
        except (ApiError, ValueError):
            if client.timeout_count == timeout_count:
                raise
            cause = "the control plane was down" if outage else "no apiserver answered"  # the text stays on the page after the outage
            raise ApiError(504, "Timeout", f"Not confirmed, since {cause}. The change may still take effect.") from None
        finally:
            client.timeout_ns = REQUEST_TIMEOUT_NS

    def _scale(self, manifest: manifests.Manifest) -> Object:
        for item in manifest.items:
            metadata = item.object.get("metadata") or {}
            replicas = value_at(item.object, "spec.replicas")
            self._cluster.scale(item.object["kind"], metadata.get("name") or "?", replicas, metadata.get("namespace") or "default")
        return {}

    def _apply(self, manifest: manifests.Manifest) -> Object:
        return {"applied": [name_of(obj["kind"], obj) for obj in self._cluster.apply(manifest)]}

    def _delete(self, manifest: manifests.Manifest) -> Object:
        """Delete in reverse order, so that a definition or a namespace goes after its objects. What does not exist is named."""
        deleted: list[str] = []
        absent: list[str] = []
        for item in reversed(manifest.items):
            group, metadata = item.object["apiVersion"].rpartition("/")[0], item.object.get("metadata") or {}
            kind = f"{item.object['kind']}.{group}".removesuffix(".")
            try:
                self._cluster.delete(kind, metadata.get("name") or "?", metadata.get("namespace") or "default")
                deleted.insert(0, item.label)
            except (ApiError, ValueError) as error:  # the latter if its definition is gone
                if isinstance(error, ApiError) and error.code != 404:
                    raise
                absent.insert(0, item.label)
        return {"deleted": deleted, "absent": absent}
