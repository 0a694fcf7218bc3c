"""Gives a function started with ``Cluster.spawn`` an HTTP API server, so that it can use ordinary Kubernetes client libraries."""

import selectors
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from kubesim._base.extras import advice, package_of
from kubesim.cluster.programs.supervisor import Supervisor
from kubesim.hosting.threads import Process, ProcessError
from kubesim.hosting.threads.current import outside_process
from kubesim.hosting.threads.server_loop import ServerLoop
from kubesim.server.programs import cluster_dns
from kubesim.server.programs.endpoint import reused_endpoint
from kubesim.server.programs.login import Login

if TYPE_CHECKING:
    from kubesim.server.programs.gateway import Gateway


class FunctionApi:
    """A port and a kubeconfig for one run of a spawned function.

    The HTTP server starts at the first connection, so functions that use no client library do not pay for it.
    """

    def __init__(self, supervisor: Supervisor, process: Process) -> None:
        self._supervisor = supervisor
        self._process = process
        self._gateway: Gateway | None = None
        self._resources = ExitStack()
        self._resources.enter_context(cluster_dns.patched())  # resolves the names of the ``kubernetes`` Service to the loopback address
        self._endpoint = self._resources.enter_context(reused_endpoint())
        self._login = Login(self._endpoint, variables={})
        self.kubeconfig = str(self._endpoint.kubeconfig)

    @property
    def has_started(self) -> bool:
        """Whether the function has connected to the server."""
        return self._gateway is not None

    @contextmanager
    def activated(self) -> Iterator[None]:
        """Point the client libraries at this API while the function runs. Afterwards the caller's configuration is restored."""
        try:
            with self._login.activated():
                yield
        finally:
            self._login.close()

    def on_connect(self, port: int) -> None:
        """Start the server if the function is about to connect to its port. Raises ProcessError if it cannot be started."""
        if port == self._endpoint.port and self._gateway is None:
            with outside_process():
                self._gateway = self._start()

    def start_if_connection_pending(self) -> None:
        """Start the server if a subprocess or a library's own thread has connected to it."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._endpoint.socket, selectors.EVENT_READ)
            if selector.select(0):
                self.on_connect(self._endpoint.port)

    def _start(self) -> "Gateway":
        name = self._process.name
        try:
            from kubesim.server.programs.gateway import Gateway, application
            from kubesim.server.programs.held_requests import HeldRequests
        except ModuleNotFoundError as error:
            raise ProcessError(f"{name}: HTTP clients need {package_of(error.name)}; {advice('server')}") from None
        loop = ServerLoop(self._supervisor.kernel, self._process.wake)
        if self._process.runtime is not None:
            loop.call_at_wakeup = self._process.runtime.serve_between_rounds
        held = HeldRequests(self._supervisor, self._process)
        if self._process.runtime is not None:
            held.attach(self._process.runtime)
        app = application(self._supervisor, self._process)
        # ``is_open`` makes it serve requests at once
        gateway = Gateway(app, self._endpoint, name, loop, held, is_open=True, get_runtime=lambda: self._process.runtime)
        self._resources.callback(gateway.close)
        self._process.servers.append(loop)
        self._resources.callback(self._process.servers.remove, loop)
        return gateway

    def disconnect(self) -> None:
        """Abort all connections to the server, even those with a request in progress."""
        if self._gateway is not None:
            self._gateway.disconnect()

    def close(self) -> None:
        """Stop the server, and release the port for reuse."""
        with outside_process():
            self._resources.close()
