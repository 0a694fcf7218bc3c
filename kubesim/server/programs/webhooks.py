"""Sends the simulated apiserver's admission and conversion webhook calls to an external program.

Calls go over loopback, and only to ports on which the program listens. All other calls are passed on to ``next_client``.
"""

import asyncio
import ssl
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from kubesim.api.crd.conversion import webhook_client_config
from kubesim.api.problems import WEBHOOKS_NOT_CALLED, Problem
from kubesim.apiserver.dynamic.simulated import ADDRESS
from kubesim.apiserver.dynamic.webhooks import webhook_request
from kubesim.apiserver.outbound import DEADLINE, Done, OutboundRequest, Reply
from kubesim.cluster.plane.api_client import ApiClient
from kubesim.hosting.contract import SILENT_WEBHOOK
from kubesim.hosting.external.program import ExternalProgram
from kubesim.hosting.threads.variables import LOOPBACK
from kubesim.kernel.time import SECOND
from kubesim.server.apiserver.outbound.chain import OutboundInterceptor
from kubesim.server.apiserver.outbound.dialer import Connection, DialRefused, is_loopback
from kubesim.server.apiserver.outbound.hooks import post, prepare
from kubesim.server.programs.gateway import Gateway

DEFAULT_PORT = 9443  # the default port of controller-runtime's webhook server
CERT_DIR = Path("k8s-webhook-server", "serving-certs")  # controller-runtime's default, relative to the temporary directory
WEBHOOK_CONFIGURATIONS = tuple(f"{kind}webhookconfigurations.admissionregistration.k8s.io" for kind in ("mutating", "validating"))


def configured_webhooks(server: ApiClient) -> Iterator[OutboundRequest]:
    """Yield a request without a body for each admission and conversion webhook in the cluster that no Python function handles."""
    return (request for _, request in _named_webhooks(server))


def _named_webhooks(server: ApiClient) -> Iterator[tuple[str, OutboundRequest]]:
    """Yield the ``configured_webhooks`` with their names. A conversion webhook has that of its CRD."""
    configurations = (each for resource in WEBHOOK_CONFIGURATIONS for each in server.peek_all(resource))
    clients = [(hook["name"], hook["clientConfig"]) for each in configurations for hook in each.get("webhooks") or ()]
    for definition in server.peek_all("customresourcedefinitions.apiextensions.k8s.io"):
        if client := webhook_client_config(definition):
            clients.append((definition["metadata"]["name"], client))
    for name, client in clients:
        request = webhook_request(client, document={}, timeout_seconds=0)
        if not server.outbound_client.functions.knows(request):
            yield name, request


def silent_webhook_problems(server: ApiClient, operator_name: str, listens_on: Callable[[int], bool]) -> Iterator[Problem]:
    """Yield a warning for each webhook that leads to a local port on which neither this operator nor a command has listened."""
    for name, request in _named_webhooks(server):
        port = local_port(server, request)
        if port and not listens_on(port) and not server.outbound_client.functions.simulated.has_program(request):
            message = f"the webhook {name} leads to port {port}, on which {operator_name} has never listened"
            yield Problem(operator_name, f"{message}; start its webhook server, or leave the webhook out", label=name, code=SILENT_WEBHOOK)


def local_port(server: ApiClient, request: OutboundRequest) -> int | None:
    """The port on this machine that a call is meant for; None if it is for another machine."""
    if request.service is None:
        url = urlsplit(request.url)
        return url.port or 443 if is_loopback(url.hostname or "") else None
    namespace, name, port = request.service
    service = server.peek("services", namespace, name)
    if service is None:  # as in the manifests that controller-gen writes
        return DEFAULT_PORT
    # With this annotation, the user gives the host and port at which the Service is really served.
    if address := (service["metadata"].get("annotations") or {}).get(ADDRESS):
        host, _, number = address.rpartition(":")
        is_local = is_loopback(host.strip("[]") or address)
        return (int(number) if host and number.isdecimal() else port) if is_local else None
    target = next((each.get("targetPort") for each in service["spec"].get("ports") or () if each["port"] == port), None)
    return _named_port(server, namespace, target) if isinstance(target, str) else target


def _named_port(server: ApiClient, namespace: str, name: str) -> int:
    for deployment in server.peek_all("deployments.apps", namespace):
        for container in deployment["spec"]["template"]["spec"]["containers"]:
            for port in container.get("ports") or ():
                if port.get("name") == name:
                    return int(port["containerPort"])
    return DEFAULT_PORT


class ProgramWebhooks(OutboundInterceptor):
    """The apiserver's webhook client for the calls that lead to a port of the program."""

    def __init__(self, server: ApiClient, gateway: Gateway, operator: ExternalProgram) -> None:
        super().__init__(server)
        self._gateway = gateway
        self._operator = operator
        # A webhook that leads to simulated Pods gets no answer, because they run no code. ``programs`` lists predicates for the calls that
        # a real program serves instead.
        self.functions.simulated.programs.append(self.serves)
        if gateway.front is not None:
            gateway.front.serve_webhooks(self.serves)

    def serves(self, request: OutboundRequest) -> bool:
        """Whether a call is for the program, also while that is down."""
        # A request with a ``user`` is forwarded to an aggregated API, and is not a webhook call.
        port = None if request.user is not None or self.next_client.knows(request) else local_port(self._server, request)
        return port is not None and self._operator.listens_on(port)

    def ask(self, request: OutboundRequest) -> Reply | None:
        """Call a webhook, and run the program until it has responded.

        Return None while a request of the program is being handled, since blocking would stall its other requests. The apiserver then uses
        ``ask_later``.
        """
        operator = self._operator
        if not self.serves(request):
            return self.next_client.ask(request)
        if self._gateway.loop.is_running():
            return None
        if not operator.is_alive:
            return Reply(failure=f"dial tcp {LOOPBACK}:{local_port(self._server, request)}: connect: connection refused")
        replies: list[Reply] = []
        operator.clock.catch_up()  # set the program's clock to the cluster's time
        end_seconds = operator.clock.seconds() + request.timeout_ns / SECOND
        task = self._send(request, replies.append)
        operator.serve_until_idle()
        while not replies and operator.is_alive and operator.clock.seconds() < end_seconds:
            self._gateway.held.release()  # the handler may be waiting for a request that an outage holds
            operator.clock.wait(end_seconds)
        task.cancel()
        operator.wakeup.set()  # schedule the program's next turn to run
        return replies[0] if replies else Reply(failure=DEADLINE)

    def ask_later(self, request: OutboundRequest, done: Done) -> None:
        """Start a webhook call. ``done`` is called with the response, or with a failure when the call times out."""
        operator = self._operator
        if not self.serves(request):
            self.next_client.ask_later(request, done)
            return
        task = self._send(request, done)

        def time_out() -> None:
            if not task.done():
                task.cancel()
                done(Reply(failure=DEADLINE))

        if operator.wall_clock_ns is None:  # otherwise the call times out in real time
            timer = operator.kernel.after(request.timeout_ns, time_out)
            task.add_done_callback(lambda _: task.cancelled() or operator.kernel.cancel(timer))

    def is_ready(self) -> bool:
        """Whether the program listens on one of the local ports to which the cluster's webhooks lead, if there are any."""
        wanted = {port for request in configured_webhooks(self._server) if (port := local_port(self._server, request))}
        return not wanted or any(map(self._operator.listens_on, wanted))

    def certificate_environment(self) -> dict[str, str]:
        """Write a serving certificate, and return the environment variables that point to it.

        If a webhook has no caBundle and controller-runtime's default folder has no certificate, TMPDIR is set so that controller-runtime
        finds this one.
        """
        endpoint = self._gateway.endpoint
        is_needed = any(not each.ca_bundle.strip() for each in configured_webhooks(self._server))
        moves_default = is_needed and not Path(tempfile.gettempdir(), CERT_DIR, "tls.crt").exists()
        folder = endpoint.home / "tmp" / CERT_DIR if moves_default else endpoint.home / "certs"
        folder.mkdir(parents=True, exist_ok=True)
        for name in ("tls.crt", "tls.key"):
            (folder / name).write_bytes(endpoint.server_pem)
        return {"KUBESIM_CERT_DIR": str(folder)} | ({"TMPDIR": str(endpoint.home / "tmp")} if moves_default else {})

    def problems(self) -> list[Problem]:
        """Warn of each webhook that the program does not serve, and of a webhook server that nothing calls."""
        name = self._operator.name
        problems = [*silent_webhook_problems(self._server, name, self._operator.listens_on)]
        if DEFAULT_PORT in self._operator.listening_ports() and not any(map(self.serves, configured_webhooks(self._server))):
            message = f"{name} listens on port {DEFAULT_PORT}, but no webhook of the scenario leads there"
            problems.append(Problem(name, message, code=WEBHOOKS_NOT_CALLED, subject=name))
        return problems

    def _send(self, request: OutboundRequest, done: Done) -> asyncio.Task[None]:
        port = local_port(self._server, request) or 0
        if not request.ca_bundle.strip():  # in a real cluster, cert-manager or the program itself would fill in the caBundle
            request = request._replace(is_insecure=True)
        task = self._gateway.loop.create_task(call_webhook(request, port, partial(asyncio.open_connection, LOOPBACK, port), done))
        self._operator.traffic.webhook_count += 1
        task.add_done_callback(self._on_done)
        return task

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._operator.traffic.webhook_count -= 1

    def close(self) -> None:
        """Stop routing calls to the program."""
        self.functions.simulated.programs.remove(self.serves)
        super().close()


async def call_webhook(request: OutboundRequest, own_port: int, connect: Callable[..., Awaitable[Connection]], done: Done) -> None:
    """Send a call to a program over ``connect(ssl=, server_hostname=)``, and ignore the validity period of its certificate."""

    async def dial(host: str, port: int, context: ssl.SSLContext | None, name: str | None) -> Connection:
        if host or port != own_port:  # the empty host stands for the program; any other address comes from a redirect
            raise DialRefused(f"dial tcp {host}:{port}: an operator's webhook may redirect only to itself")
        return await connect(ssl=context, server_hostname=name)

    done(await post(request, lambda: prepare(request, ("", own_port), dial, checks_time=False)))
