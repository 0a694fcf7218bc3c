"""The routes of the page under ``/kubesim/ui/``, and its listener.

- ``GET cluster?search=TEXT&start=N&workload_start=N`` returns the cluster's state, with one page of its nodes and of its workloads.
- ``GET pod?namespace=NAMESPACE&name=NAME&node=NODE`` returns a Pod's state, the scheduler plugins' results and its steps.
- ``POST apply`` applies the YAML or JSON in the body, as ``Cluster.apply`` does.
- ``POST delete`` deletes the objects that the body names, as ``kubectl delete -f`` does.
- ``POST scale`` sets the ``spec.replicas`` of the object that the body names.

The last three return a line for each object, and the warnings.
"""

import asyncio
import contextlib
import secrets
import socket
from collections.abc import AsyncIterator, Mapping

from kubesim.api.errors import not_found
from kubesim.api.reading import files
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster
from kubesim.server.apiserver.app import App
from kubesim.server.apiserver.auth.users import AUTHENTICATED, MASTERS, User
from kubesim.server.apiserver.call import Call
from kubesim.server.apiserver.clock import Clock
from kubesim.server.apiserver.listener import BACKLOG, Listener
from kubesim.server.apiserver.outbound.hooks import HttpOutboundClient
from kubesim.server.apiserver.ui import views
from kubesim.server.apiserver.ui.gate import Gate
from kubesim.server.apiserver.ui.history import History
from kubesim.server.apiserver.ui.writes import Writer
from kubesim.types import Object
from kubesim.workload import manifests

USER = User("kubesim-ui", (MASTERS, AUTHENTICATED))
SOURCE = "manifest"  # what error messages call the pasted text
WRITES = {"apply": Writer.apply, "delete": Writer.delete, "scale": Writer.scale}
UNSHOWN_RESOURCES = ("leases.coordination.k8s.io", "events", "events.events.k8s.io")


class Page:
    """The live page of one cluster. ``url`` has a new administrator's token, in the part that a browser does not send."""

    def __init__(
        self, app: App, cluster: Cluster, clock: Clock, outbound: HttpOutboundClient, history: History, listening: socket.socket
    ) -> None:
        self._app = app
        self._cluster = cluster
        self._clock = clock
        self._outbound = outbound
        self._history = history
        self._socket = listening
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
            return self._state(query.get("search", ""), _position(query, "start"), _position(query, "workload_start"))
        if (call.method, route) == ("GET", "pod"):
            pod = self._cluster.apiserver.peek("pods", query.get("namespace", "default"), query.get("name", ""))
            if pod is None:
                raise not_found("pods", query.get("name", ""))
            return views.pod_details(self._cluster, pod, self._history.steps(pod), query.get("node", ""))
        if call.method == "POST" and route in WRITES:
            return await self._write(route, call.body)
        return None

    def _state(self, search: str, start: int, workload_start: int) -> Object:
        census = self._census = self._census or views.take_census(self._cluster)
        return {
            **census.summary,
            "scale": self._clock.scale,
            "nodes": views.node_page(census, search, start),
            **views.workload_page(census, workload_start),
            "found_without_node": views.found_without_node(census, search),
            "outage": views.outage_of(self._cluster.parts),
            "faults": views.active_faults(self._cluster, census),
            "control_plane": views.control_plane(self._cluster),
        }

    async def _write(self, route: str, body: bytes) -> Object:
        manifest = manifests.parse(files.decode(body, SOURCE), SOURCE)
        writer = Writer(self._cluster, self._clock, self._app.server, self._outbound)
        try:
            outcomes = await WRITES[route](writer, manifest)
        finally:
            if self._cluster.parts.hosts is not None:  # the writes have taken time, and a running clock continues from there
                await self._clock.advance(0)
            self._clock.wake()
        return {"outcomes": [each._asdict() for each in outcomes], "warnings": list(map(str, writer.warnings))}


def _position(query: Mapping[str, str], name: str) -> int:
    text = query.get(name, "0")
    if not text.isdecimal():
        raise ValueError(f"{name} is {text!r:.60}; expected a position, from 0")
    return int(text)
