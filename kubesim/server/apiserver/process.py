"""The lifecycle of ``kubesim serve``: build a simulated cluster from the flags, serve it over HTTPS, and shut it down.

The cluster's components run on the kernel, which is the simulation's event queue and virtual clock. ``Process.clock`` runs the
kernel on the server's asyncio loop, either in real time or paused until a client advances it.
"""

import asyncio
import contextlib
import gc
import json
import socket
import ssl
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import chain
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

from kubesim.api.errors import ApiError
from kubesim.api.kinds import KindRegistry
from kubesim.api.kinds.parts.privileged import forbid_privileged
from kubesim.api.meta import name_of
from kubesim.api.problems import deduplicate_warnings
from kubesim.apiserver.bootstrap import bootstrap_requests
from kubesim.apiserver.outbound import FunctionWebhooks
from kubesim.apiserver.requests import Request
from kubesim.apiserver.server import ApiServer
from kubesim.client.link import DirectLink
from kubesim.cluster import metrics_api
from kubesim.cluster.apply import Applier
from kubesim.cluster.assemble import LocalControlPlane, add_storage, start_controllers, start_kubelets, start_scheduler, storage_requests
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.config import SEED_MAX, ClusterConfig, configure
from kubesim.cluster.control_plane import ControlPlane
from kubesim.controllers.certificate_requests import set_authority
from kubesim.controllers.root_ca_publisher import RootCaPublisher
from kubesim.controllers.service_account_tokens import TokensController
from kubesim.drive import virtual
from kubesim.drive.render import render
from kubesim.drive.session import GC_THRESHOLDS
from kubesim.etcd.errors import EtcdError
from kubesim.etcd.local import LocalEtcd
from kubesim.hosting.cluster.supervisor import Supervisor
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import EPOCH_NS, SECOND
from kubesim.kubelet.kubelets import Kubelets
from kubesim.report.units import printable
from kubesim.server.apiserver.app import App
from kubesim.server.apiserver.audit import Audit, Policy, read_policy
from kubesim.server.apiserver.auth import certificates
from kubesim.server.apiserver.auth.expression_authorizer import cel_authorizer
from kubesim.server.apiserver.auth.issuer import Issuer
from kubesim.server.apiserver.auth.rbac import AlwaysAllow, AlwaysDeny, Rbac
from kubesim.server.apiserver.auth.reviews import Reviews
from kubesim.server.apiserver.auth.signing import CertificateAuthority
from kubesim.server.apiserver.auth.users import Authenticator, User, read_token_file
from kubesim.server.apiserver.bootstrap import USER, bootstrap, is_missing, maintain_kubernetes_service
from kubesim.server.apiserver.bootstrap import bootstrap_requests as served_bootstrap_requests
from kubesim.server.apiserver.clock import Clock, Driver
from kubesim.server.apiserver.control import Control
from kubesim.server.apiserver.discovery.aggregation import CrdApiServices
from kubesim.server.apiserver.discovery.custom_routes import CustomRoutes
from kubesim.server.apiserver.discovery.groups import Groups
from kubesim.server.apiserver.discovery.openapi import OpenApi
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.apiserver.exec.containers import Containers
from kubesim.server.apiserver.exec.streams import StreamingSubresources
from kubesim.server.apiserver.faults import Faults
from kubesim.server.apiserver.files import CannotStart, ServerFiles, file_errors
from kubesim.server.apiserver.flags import BadFlags, Flags
from kubesim.server.apiserver.flow_control import FlowSchemaStatus
from kubesim.server.apiserver.ha import FrontServer, ServedPlane
from kubesim.server.apiserver.identity import IdentityLease
from kubesim.server.apiserver.listener import BACKLOG, Listener, bound_socket
from kubesim.server.apiserver.outbound.dialer import Dialer
from kubesim.server.apiserver.outbound.hooks import HttpOutboundClient
from kubesim.server.apiserver.pages import NonResourceHandler
from kubesim.server.apiserver.served_faults import ServedFaults
from kubesim.server.apiserver.storage.journal import SavedState
from kubesim.server.apiserver.storage.remote import ExternalEtcd, RemoteServer, ReplicaServer
from kubesim.server.apiserver.storage.resume import simulated_nodes, start_nodes
from kubesim.server.apiserver.ui.history import History
from kubesim.server.apiserver.ui.page import Page
from kubesim.server.etcd.client import RemoteEtcd
from kubesim.snapshot import Snapshot, read_snapshot
from kubesim.snapshot.restore import restored_store
from kubesim.workload.sources import load

HOST = "kubesim"  # the name of the server's simulated host
BOOT_NS_MAX = 60 * SECOND  # the virtual time that a new cluster gets for its nodes to register
READY_DELAY_NS = 2 * SECOND  # a real apiserver runs this long, renewing its Lease, before it is ready
RESUME_NS = SECOND  # the virtual time that the components get to load a stored cluster
ETCD_WRITE_SECONDS = 0.02  # the pause between a deletion's two writes under envtest, whose test suites rely on seeing the state in between
WATCH_HISTORY_EVENTS_MAX = 10_000
Authorizer = Rbac | AlwaysAllow


class Started(NamedTuple):
    """A cluster that runs, but is not served yet."""

    server: ApiServer
    authorizer: Authorizer
    kubelets: Kubelets | None
    is_restored: bool  # from a data directory or a dump


class Process:
    """One API server and the cluster behind it. ``run`` starts it, and ``close`` releases its resources.

    ``sources`` are the manifests to apply at startup. With ``as_json``, the line that announces the server's URL is printed as JSON.
    """

    def __init__(self, flags: Flags, sources: Sequence[str] = (), as_json: bool = False) -> None:
        self.flags = flags
        self._as_json = as_json
        self._sources = sources
        self.socket: socket.socket
        self.app: App
        self.clock: Clock
        self.page: Page | None = None  # set with --ui
        self._page_socket: socket.socket
        self.server: Listener  # the HTTPS server; elsewhere in this class, a local ``server`` is the ApiServer behind it
        self.has_fallen_behind = False  # the external etcd compacted revisions that this server had not read
        self._remote: ExternalEtcd | None = None  # set with --etcd-servers
        self.certificates: certificates.CertificateDirectory
        self._config_and_plane: tuple[ClusterConfig, ControlPlane] | None = None  # set only if all components and etcd run here
        self.kubeconfig_path: Path
        self._files: ServerFiles
        self._issuer: Issuer
        self._cleanup = contextlib.ExitStack()

    @property
    def url(self) -> str:
        """The server's URL."""
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self.flags.bind_address, self.flags.bind_address)
        url_host = f"[{host}]" if ":" in host else host
        return f"https://{url_host}:{self.socket.getsockname()[1]}"

    @property
    def driver(self) -> Driver:
        """What runs the kernel on the asyncio loop at present."""
        return self.clock.driver

    @cached_property
    def cluster(self) -> Cluster:
        """The served cluster as a ``Cluster``. Raises RuntimeError if some of its components do not run here."""
        if self._config_and_plane is None:
            raise RuntimeError("--components omits a component; the Cluster API needs all of them")
        config, plane = self._config_and_plane
        cluster = Cluster(config=config, parts=plane)
        cluster.supervisor = self.supervisor
        return cluster

    @cached_property
    def supervisor(self) -> Supervisor:
        """The supervisor that runs the user's controllers. If the cluster lacks components, it has access only to the apiserver."""
        server = self.app.server
        apiserver_only: Any = SimpleNamespace(kernel=server.kernel, apiserver=server, controller_names=(), hosts=None)
        _, control_plane = self._config_and_plane or (None, apiserver_only)
        return Supervisor(control_plane, self.app.faults)

    def listen(self) -> None:
        """Bind the ports. This is the first step of startup, so that a port in use is reported early. Raises CannotStart."""
        self.socket = self._cleanup.enter_context(bound_socket(self.flags.bind_address, self.flags.port))
        if self.flags.ui:
            self._page_socket = self._cleanup.enter_context(bound_socket("127.0.0.1", self.flags.ui_port))

    async def build(self, loop: asyncio.AbstractEventLoop) -> None:
        """Build the cluster and the application. Raises CannotStart, BadFlags."""
        flags = self.flags
        try:
            tokens = read_token_file(flags.token_auth_file) if flags.token_auth_file else {}
            policy = read_policy(flags.audit_policy_file) if flags.audit_policy_file else None
            nodes = int(flags.nodes) if flags.nodes.removeprefix("-").isdecimal() else flags.nodes
            options = {"nodes": nodes, "control_planes": flags.control_planes, "etcd_members": flags.etcd_members, **flags.cluster}
            config = configure(**options, seed=flags.seed, zones=flags.zones, snapshot=self._read_dumps())
            manifest = load(*self._sources, render=render, recursive=flags.recursive)
        except ValueError as error:
            raise BadFlags(str(error)) from None
        brings_storage_classes = any(item.object.get("kind") == "StorageClass" for item in manifest.items)
        brings_storage_classes |= config.snapshot is not None and not config.snapshot.may_omit_kind("StorageClass")
        needs_storage = flags.default_storage_class and not brings_storage_classes
        if flags.is_on_hosts:
            started = self._start_on_hosts(config, loop, needs_storage)
        else:
            started = await self._start_in_process(config, loop, needs_storage)
        server, authorizer, kubelets, is_restored = started
        _, plane = self._config_and_plane or (None, None)
        history = History(plane) if flags.ui and plane is not None else None
        try:
            warnings = list(config.all_warnings())
            Applier(plane.apiserver if plane else server, kubelets).apply(manifest, warnings)
            _warn(deduplicate_warnings(warnings))
        except (ApiError, ValueError) as error:
            raise CannotStart(error.message if isinstance(error, ApiError) else str(error)) from None
        self._start_outbound(server, kubelets is not None)
        self._start_app(server, authorizer, kubelets, tokens, policy)
        if history is not None and self.app.control is not None:
            self.page = Page(self.app, self.cluster, self.clock, history, self._page_socket)
            self.app.control.page = self.page.respond
        # Resume a stored cluster last, because the components' writes may call webhooks, which needs the outbound client.
        if is_restored:
            await self.clock.advance(RESUME_NS)

    async def _start_in_process(self, config: ClusterConfig, loop: asyncio.AbstractEventLoop, needs_storage: bool) -> Started:
        """Start one apiserver, and the components that ``--components`` selects."""
        flags, snapshot, kinds = self.flags, config.snapshot, config.kinds
        remote = await self._connect_to_etcd() if flags.etcd_servers else None
        with file_errors():
            saved = self._files.journal.read() if self._files.journal is not None else None
            kernel, etcd = self._start_store(saved) if snapshot is None else restored_store(snapshot, flags.seed, snapshot.now_ns, kinds)
        server = await self._start_apiserver(kernel, etcd, loop, kinds)
        authorizer = self._start_authorization(server)
        kubelets = self._start_components(config, etcd, server, authorizer)
        if needs_storage and self._config_and_plane is not None and saved is None:
            add_storage(config, kernel, server)
        is_restored = saved is not None or snapshot is not None
        if remote is None:
            if not is_restored:
                virtual.run(kernel, kernel.now_ns + BOOT_NS_MAX, until_idle=True)
                self._skip_to_serving_time(kernel)
            self._start_clock(kernel, loop)
        return Started(server, authorizer, kubelets, is_restored)

    def _start_on_hosts(self, config: ClusterConfig, loop: asyncio.AbstractEventLoop, needs_storage: bool) -> Started:
        """Start a control plane on simulated hosts, and the server in front of it."""
        flags, options = self.flags, self._server_options(config.kinds)
        config = replace(config, start_ns=self._boot_time_ns())
        plane = ServedPlane(config, flags, options)
        kernel, server = plane.kernel, FrontServer(plane, **options)
        authorizer = self._start_authorization(server)
        plane.on_controllers = lambda controllers: self._give_credentials(controllers, authorizer)
        plane.kubelets.on_warning.append(lambda warning: _warn([str(warning)]))
        plane.outbound_client.simulated.listeners.append(lambda warning: _warn([str(warning)]))
        _warn(bootstrap(plane.apiserver, chain(self._served_bootstrap_requests(server), storage_requests() if needs_storage else ())))
        virtual.run(kernel, kernel.now_ns + BOOT_NS_MAX, lambda: plane.is_settled)
        self._skip_to_serving_time(kernel)
        maintain_kubernetes_service(server, flags.service_cluster_ip_range, flags.advertise_address, flags.advertise_port)
        self._config_and_plane = config, plane
        server.clock = self._start_clock(kernel, loop)
        return Started(server, authorizer, plane.kubelets, is_restored=False)

    def _boot_time_ns(self) -> int:
        """Return when a new cluster boots. In real time, that is in the past, so that it has booted by now."""
        return EPOCH_NS if self.flags.time == "stepped" else time.time_ns() - BOOT_NS_MAX - READY_DELAY_NS

    def _skip_to_serving_time(self, kernel: Kernel) -> None:
        kernel.run_due(max(kernel.now_ns, EPOCH_NS + BOOT_NS_MAX if self.flags.time == "stepped" else time.time_ns()))

    def _start_clock(self, kernel: Kernel, loop: asyncio.AbstractEventLoop) -> Clock:
        self.clock = Clock(kernel, loop, self.flags.time == "stepped", self.flags.time_scale)
        self._cleanup.callback(lambda: self.driver.stop())  # noqa: PLW0108 (the driver can change)
        return self.clock

    def _start_authorization(self, server: ApiServer) -> Authorizer:
        """Create the issuer of tokens, and return the authorizer."""
        modes = self.flags.authorization_mode.split(",")
        authorizer = AlwaysAllow() if "AlwaysAllow" in modes else Rbac(server) if "RBAC" in modes else AlwaysDeny(server)
        self._issuer = Issuer(server, self.flags.service_account_issuer, self._files.token_keys)
        return authorizer

    def _read_dumps(self) -> Snapshot | None:
        """Read the cluster dumps of ``--from``, if any. Their Service CIDR replaces ``--service-cluster-ip-range``."""
        if not self.flags.dumps:
            return None
        snapshot = read_snapshot(*self.flags.dumps)
        self.flags = replace(self.flags, service_cluster_ip_range=snapshot.service_cidr)
        _warn(snapshot.warnings)
        return snapshot

    def _start_store(self, saved: SavedState | None) -> tuple[Kernel, LocalEtcd]:
        """Create the kernel and the in-process etcd, and restore ``saved`` if the data directory has an earlier run.

        The clock never goes back. After a restart, or with an external etcd, a revision is mixed into the seed, because the same seed would
        generate the UIDs of the stored objects again.
        """
        seed, is_stepped = self.flags.seed, self.flags.time == "stepped"
        if saved is not None:
            seed ^= saved.last_revision << 1
            start_ns = max(saved.time_ns, EPOCH_NS if is_stepped else time.time_ns() - RESUME_NS)
        elif self._remote is not None:
            seed ^= self._remote.identity << 1  # ``identity`` is the revision that this server wrote at startup
            start_ns = time.time_ns()
        else:
            start_ns = self._boot_time_ns()
        kernel = Kernel(seed & SEED_MAX, start_ns)
        etcd = LocalEtcd(kernel)
        if self._files.journal is not None:
            if saved is not None:
                self._files.journal.restore(saved, etcd.state, kernel.now_ns)
            self._files.journal.attach(etcd.store, kernel)
        return kernel, etcd

    def _server_options(self, all_kinds: KindRegistry) -> dict[str, Any]:
        flags = self.flags
        kinds = all_kinds if flags.allows_privileged() else forbid_privileged(all_kinds)
        return {
            "kinds": kinds, "profile": flags.profile(), "service_cidr": flags.service_cluster_ip_range,
            "compaction_ns": flags.compaction_ns(), "track_fields": True, "watch_history_events_max": WATCH_HISTORY_EVENTS_MAX,
        }  # fmt: skip

    async def _start_apiserver(self, kernel: Kernel, etcd: LocalEtcd, loop: asyncio.AbstractEventLoop, kinds: KindRegistry) -> ApiServer:
        flags, remote, options = self.flags, self._remote, self._server_options(kinds)
        server = ApiServer(kernel, etcd, **options) if remote is None else await self._start_remote_apiserver(kernel, loop, remote, options)
        server.admission.disabled = flags.disabled_plugins()
        server.dynamic.mark_stale()  # compile the stored admission webhooks and policies before the next request
        if "kubelet" in flags.chosen_components():  # print the warnings about skipped webhooks, whose Pods are only simulated
            server.outbound_client.functions.simulated.listeners.append(lambda warning: _warn([str(warning)]))
        if remote is None:  # admission is configured first, because stored webhooks and policies see these writes
            _warn(bootstrap(server, self._served_bootstrap_requests(server)))
        service_cidr = server.peek("servicecidrs.networking.k8s.io", "", "kubernetes")
        if service_cidr is not None:
            ranges = service_cidr["spec"]["cidrs"]
            if flags.service_cluster_ip_range not in ranges:
                _warn([f"--service-cluster-ip-range is {flags.service_cluster_ip_range}, but existing Services are from {ranges[0]}"])
        IdentityLease(server, HOST if remote is None else f"{HOST}-{self.socket.getsockname()[1]}", USER).renew()
        maintain_kubernetes_service(server, flags.service_cluster_ip_range, flags.advertise_address, flags.advertise_port)
        return server

    def _start_components(self, config: ClusterConfig, etcd: LocalEtcd, server: ApiServer, authorizer: Authorizer) -> Kubelets | None:
        """Start the controllers, scheduler and kubelets that ``--components`` selects. Return the kubelets, if any."""
        flags, kernel, remote = self.flags, server.kernel, self._remote
        chosen = flags.chosen_components()
        links: list[DirectLink] = []  # collects the components' in-process API clients
        controllers = None
        if "controller-manager" in chosen:
            controllers = start_controllers(config, kernel, server, flags.chosen_controllers(), links=links)
            self._give_credentials([worker.controller for worker in controllers.workers], authorizer)
        scheduler = start_scheduler(config, kernel, server, links) if "scheduler" in chosen else None
        kubelets = self._start_kubelets(config, server, links) if "kubelet" in chosen else None
        if kubelets is not None:
            kubelets.on_warning.append(lambda warning: _warn([str(warning)]))
        if controllers is not None and scheduler is not None and kubelets is not None and remote is None:
            plane = LocalControlPlane(kernel, etcd, server, controllers, scheduler, kubelets, links, config)
            self._config_and_plane = config, plane
        return kubelets

    def _give_credentials(self, controllers: Sequence[Any], authorizer: Authorizer) -> None:
        """Use the server's CA and token signer for signed certificates, ``kube-root-ca.crt`` and token Secrets."""
        set_authority(controllers, CertificateAuthority(self.certificates.authority, authorizer))
        root_ca = self.certificates.authority.certificate.decode()
        for controller in controllers:
            if isinstance(controller, RootCaPublisher):
                controller.data = {"ca.crt": root_ca}
                controller.is_only_publisher = self._remote is None
            elif isinstance(controller, TokensController):
                controller.root_ca = root_ca
                controller.sign = self._issuer.encode

    def _start_kubelets(self, config: ClusterConfig, server: ApiServer, links: list[DirectLink]) -> Kubelets:
        if config.snapshot is not None:
            return start_kubelets(config, server.kernel, server, links)
        stored = simulated_nodes(server.peek_all("nodes"), server.peek_all("leases.coordination.k8s.io"))
        if self._remote is not None:  # stored nodes that are not in --nodes may belong to another server
            names = set(map(name_of, config.nodes))
            stored = [node for node in stored if name_of(node) in names]
        kubelets = start_kubelets(replace(config, nodes=()), server.kernel, server, links)
        _warn(start_nodes(kubelets, stored, config.nodes))
        return kubelets

    def _start_outbound(self, server: ApiServer, runs_kubelets: bool) -> None:
        """Give the apiserver an HTTP client for webhooks and aggregated APIs."""
        flags = self.flags
        pod_functions = None  # Python functions that respond in place of simulated Pods, such as metrics-server
        if runs_kubelets:
            pod_functions = FunctionWebhooks(server.kernel)
            _, plane = self._config_and_plane or (None, None)
            usage = plane.usage if plane is not None else None
            pod_functions.register(metrics_api.PATH, metrics_api.MetricsApi(server, usage))
        client_certificate = self.certificates.pair_files(certificates.FRONT_PROXY)
        client = server.outbound_client = HttpOutboundClient(server, self.clock.wake, client_certificate, pod_functions)
        reserved = (flags.service_cluster_ip_range, Flags().advertise_address)  # addresses that exist only in the simulation
        client.dialer = Dialer(server.peek_all, runs_kubelets, flags.outbound_loopback_only, reserved)
        if self._config_and_plane is not None and isinstance(self._config_and_plane[1], ServedPlane):
            self._config_and_plane[1].share_outbound_client()

    def _start_app(
        self, server: ApiServer, authorizer: Authorizer, kubelets: Kubelets | None, tokens: dict[str, User], policy: Policy | None
    ) -> None:
        flags, kernel = self.flags, server.kernel
        routes = Routes()
        # These four objects register callbacks with the server, which keeps them alive.
        CustomRoutes(routes, server.custom_resources)
        Groups(routes, server)
        CrdApiServices(server, USER)
        FlowSchemaStatus(server, USER)
        if isinstance(server, ReplicaServer) and isinstance(authorizer, Rbac):
            authorizer.watch_other_servers()
        issuer = self._issuer
        authenticator = Authenticator(tokens, issuer.user_of, flags.anonymous_auth)
        server.api_services.start()
        server.dynamic.decide = cel_authorizer(authorizer)  # for the variable ``authorizer`` in admission policies
        app = self.app = App(server, self.clock.wake, routes, authenticator, authorizer)
        app.journal = self._files.journal
        app.remote = self._remote
        if flags.for_envtest:
            app.startup_warnings = [f"kubesim: {each}" for each in flags.warnings()]  # envtest hides the server's output
            app.deletion_gap_seconds = ETCD_WRITE_SECONDS
        if policy is not None and flags.audit_log_path:
            try:
                app.audit = Audit(policy, flags.audit_log_path, lambda: server.kernel.now_ns, kernel.rng("kube-apiserver/audit").uuid)
            except OSError as error:
                raise CannotStart(f"--audit-log-path {flags.audit_log_path}: {error.strerror}") from None
            self._cleanup.callback(app.audit.close)
        app.faults = Faults(kernel.rng, server.store, lambda: kernel.now_ns)
        served_faults = ServedFaults(kernel, app.faults, (lambda: self.cluster.faults) if self._config_and_plane else None, _warn)
        app.control = Control(server, self.clock, served_faults)
        try:
            served_faults.add_file(flags.api_faults)
        except ValueError as error:
            raise BadFlags(f"--api-faults {error}") from None
        self.clock.is_watched = lambda: bool(app.streams)
        app.operations.components = flags.chosen_components()
        app.operations.writes.disabled_plugins = flags.disabled_plugins()
        app.streaming = StreamingSubresources(Containers(server, kubelets), self.clock.wake, lambda: app.is_stopping)
        server_address = f"{flags.advertise_address}:{flags.advertise_port}"
        app.pages = NonResourceHandler(routes, app.encoder, server_address, app.failing_checks, app.metrics, OpenApi(routes), issuer)
        app.reviews = Reviews(server, app.encoder, authenticator, authorizer, issuer)

    async def _connect_to_etcd(self) -> ExternalEtcd:
        """Connect to ``--etcd-servers`` and fill the local replica. Raises BadFlags, CannotStart."""
        flags = self.flags
        if self._sources:
            raise BadFlags("MANIFESTS are given; expected none with --etcd-servers: apply them with kubectl")
        try:
            context = ssl.create_default_context(cafile=flags.etcd_cafile or None)
            if flags.etcd_certfile:
                context.load_cert_chain(flags.etcd_certfile, flags.etcd_keyfile)
        except (OSError, ssl.SSLError) as error:
            raise CannotStart(f"the certificates for --etcd-servers: {error.strerror or error}") from None
        context.set_alpn_protocols(["h2"])
        remote = self._remote = ExternalEtcd(RemoteEtcd(flags.endpoints(), context))
        try:
            await remote.start()
        except EtcdError as error:
            raise CannotStart(f"--etcd-servers {flags.etcd_servers}: {error}") from None
        return remote

    async def _start_remote_apiserver(
        self, kernel: Kernel, loop: asyncio.AbstractEventLoop, remote: ExternalEtcd, options: dict[str, Any]
    ) -> RemoteServer:
        """Start an apiserver on an external etcd and ensure that the default objects exist. Raises CannotStart."""
        remote.wake = self._start_clock(kernel, loop).wake
        remote.on_compacted = self._exit_after_compaction
        server = RemoteServer(kernel, remote, **options)
        for request in (*bootstrap_requests(self.flags.service_cluster_ip_range), *self._served_bootstrap_requests(server)):
            if is_missing(server, request):
                outcome = await server.execute_with_retries(request)
                if isinstance(outcome, ApiError) and outcome.code not in (404, 409):
                    raise CannotStart(f"--etcd-servers {self.flags.etcd_servers}: {outcome.message}")
        server.custom_resources.start()
        return server

    def _served_bootstrap_requests(self, server: ApiServer) -> Iterator[Request]:
        """Return the requests that create the additional default objects of a cluster that is served over HTTPS."""
        flags = self.flags
        proxy_authority = self.certificates.proxy_authority.certificate.decode()
        network = (flags.service_cluster_ip_range, flags.advertise_address, flags.advertise_port)
        return served_bootstrap_requests(server.now_text(), self._files.client_ca_pem, proxy_authority, *network)

    def _exit_after_compaction(self) -> None:
        print("kubesim serve: exiting because etcd compacted revisions that this server had not read; restart it", file=sys.stderr)
        self.has_fallen_behind = True
        if hasattr(self, "server"):
            self.server.end()

    async def run(self, on_ready: Callable[[], object] | None = None) -> None:
        """Build the cluster and serve it until the listener stops. Raises CannotStart, BadFlags.

        Without ``on_ready``, the server owns the process: it prints its address, handles signals and tunes Python's garbage collector. An
        embedded server passes ``on_ready``, which is called once the port accepts connections.
        """
        self.flags.check()
        _warn(self.flags.warnings(has_manifests=bool(self._sources)))
        try:
            await self._run(on_ready)
        finally:
            if self._remote is not None:
                self._remote.close()

    async def _run(self, on_ready: Callable[[], object] | None) -> None:
        self.listen()
        loop = asyncio.get_running_loop()
        files = self._files = ServerFiles(self.flags, self._cleanup)
        self.certificates, self.kubeconfig_path = files.certificates, files.kubeconfig
        await self.build(loop)
        files.write_kubeconfig(self.url)
        listener = self.server = Listener(self.app, files.context, handles_signals=on_ready is None)
        self.clock.wake()
        self.socket.listen(BACKLOG)
        async with self.page.served() if self.page else contextlib.nullcontext():
            (on_ready or self._announce)()
            await listener.serve([self.socket])

    def _announce(self) -> None:
        """Tune the garbage collector, and print the server's addresses."""
        gc.collect()
        gc.freeze()
        gc.set_threshold(*GC_THRESHOLDS)
        ready = {"url": self.url, "kubeconfig": str(self.kubeconfig_path)}
        text = "kubesim serve: {url} kubeconfig {kubeconfig}"
        if self.page is not None:
            ready["ui"] = self.page.url
            text += "\nOpen in a browser: {ui}"
        print(json.dumps(ready) if self._as_json else text.format_map(ready), flush=True)

    def close(self) -> None:
        """Stop the clock, close open resources and remove temporary files."""
        self._cleanup.close()


def _warn(messages: Iterable[str]) -> None:
    for message in messages:
        print(f"kubesim serve: warning: {printable(message)}", file=sys.stderr)


def loop_factory() -> Callable[[], asyncio.AbstractEventLoop] | None:
    """Return uvloop's event loop factory, or None (asyncio's default) if uvloop is not installed."""
    try:
        import uvloop
    except ImportError:
        return None
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def run(flags: Flags, sources: Sequence[str] = (), as_json: bool = False) -> None:
    """Run a standalone server until it stops. Raises CannotStart, BadFlags."""
    process = Process(flags, sources, as_json)
    try:
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            runner.run(process.run())
    finally:
        process.close()
    if process.has_fallen_behind:
        raise SystemExit(1)
