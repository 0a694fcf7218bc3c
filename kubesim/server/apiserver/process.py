"""The lifecycle of ``kubesim serve``: build a simulated cluster from the flags, serve it over HTTPS, and shut it down.

The cluster's components run on the kernel. ``Process.clock`` runs the kernel on the server's asyncio loop, either in real time or paused
until a client advances it.
"""

import asyncio
import contextlib
import gc
import json
import socket
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from kubesim.api.errors import ApiError
from kubesim.api.problems import deduplicate_warnings
from kubesim.apiserver.outbound import FunctionWebhooks
from kubesim.apiserver.server import ApiServer
from kubesim.cluster.applying.apply import Applier
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.config import ClusterConfig, configure
from kubesim.cluster.copies import configure_copy
from kubesim.cluster.plane import metrics_api
from kubesim.cluster.plane.assemble import LocalControlPlane
from kubesim.cluster.plane.bundled_crds import DEFINITIONS
from kubesim.cluster.programs.supervisor import Supervisor
from kubesim.drive.session import GC_THRESHOLDS
from kubesim.faults.interceptor import Faults
from kubesim.kubelet.kubelets import Kubelets
from kubesim.server.apiserver.app import App
from kubesim.server.apiserver.audit import Audit, Policy, read_policy
from kubesim.server.apiserver.auth import certificates
from kubesim.server.apiserver.auth.expression_authorizer import cel_authorizer
from kubesim.server.apiserver.auth.issuer import Issuer
from kubesim.server.apiserver.auth.rbac import Rbac
from kubesim.server.apiserver.auth.users import Authenticator, User, read_token_file
from kubesim.server.apiserver.auto_time import AutoTime
from kubesim.server.apiserver.bootstrap import USER
from kubesim.server.apiserver.clock import Clock, Driver
from kubesim.server.apiserver.control import Control
from kubesim.server.apiserver.discovery.aggregation import CrdApiServices
from kubesim.server.apiserver.discovery.custom_routes import CustomRoutes
from kubesim.server.apiserver.discovery.groups import Groups
from kubesim.server.apiserver.discovery.routes import Routes
from kubesim.server.apiserver.files import CannotStart, ServerFiles, file_errors
from kubesim.server.apiserver.flags import BadFlags, Flags
from kubesim.server.apiserver.flow_control import FlowSchemaStatus
from kubesim.server.apiserver.ha import ServedFront
from kubesim.server.apiserver.listener import BACKLOG, Listener, bound_socket
from kubesim.server.apiserver.outbound.dialer import Dialer
from kubesim.server.apiserver.outbound.hooks import HttpOutboundClient
from kubesim.server.apiserver.served_faults import ServedFaults
from kubesim.server.apiserver.startup import RESUME_NS, Authorizer, Plane, Show, Startup, warn
from kubesim.server.apiserver.storage.remote import ExternalEtcd, ReplicaServer
from kubesim.server.apiserver.ui.history import History
from kubesim.server.apiserver.ui.page import Page
from kubesim.server.event_loop import loop_factory
from kubesim.snapshot import read_snapshot
from kubesim.workload.hooks import as_installed
from kubesim.workload.manifests import from_objects
from kubesim.workload.render import render
from kubesim.workload.sources import load, missing_release_namespaces

ETCD_WRITE_SECONDS = 0.02  # the pause between a deletion's two writes under envtest, whose test suites rely on seeing the state in between
Progress = contextlib.AbstractContextManager[Show]  # open while the cluster starts
NO_PROGRESS: Progress = contextlib.nullcontext(lambda text: None)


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
        self._plane: Plane | None = None  # set only if all components and etcd run here
        self.kubeconfig_path: Path
        self._files: ServerFiles
        self._issuer: Issuer
        self._cleanup = contextlib.ExitStack()
        self.progress: Progress = NO_PROGRESS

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
        if self._plane is None:
            raise RuntimeError("--components omits a component; the Cluster API needs all of them")
        cluster = Cluster(config=self._plane.config, parts=self._plane)
        cluster.supervisor = self.supervisor
        return cluster

    @cached_property
    def supervisor(self) -> Supervisor:
        """The supervisor that runs the user's controllers. If the cluster lacks components, it has access only to the apiserver."""
        server = self.app.server
        apiserver_only: Any = SimpleNamespace(kernel=server.kernel, apiserver=server, controller_names=(), hosts=None)
        return Supervisor(self._plane or apiserver_only, self.app.faults)

    def listen(self) -> None:
        """Bind the ports. This is the first step of startup, so that a port in use is reported early. Raises CannotStart."""
        self.socket = self._cleanup.enter_context(bound_socket(self.flags.bind_address, self.flags.port))
        if self.flags.ui:
            self._page_socket = self._cleanup.enter_context(bound_socket("127.0.0.1", self.flags.ui_port))

    async def build(self, loop: asyncio.AbstractEventLoop, show: Show = lambda text: None) -> None:
        """Build the cluster and the application, and ``show`` each step. Raises CannotStart, BadFlags."""
        flags = self.flags
        show("reading the input")
        try:
            tokens = read_token_file(flags.token_auth_file) if flags.token_auth_file else {}
            policy = read_policy(flags.audit_policy_file) if flags.audit_policy_file else None
            config = self._configure()
            flags = self.flags
            definitions = config.snapshot.all(DEFINITIONS) if config.snapshot else ()
            render_for_cluster = partial(render, release=config.release, definitions=definitions)
            manifest = as_installed(load(*self._sources, render=render_for_cluster, recursive=flags.recursive))
        except ValueError as error:
            raise BadFlags(str(error)) from None
        if flags.ui:
            config = replace(config, keep_decisions=True)
        brings_storage_classes = any(item.object.get("kind") == "StorageClass" for item in manifest.items)
        brings_storage_classes |= config.snapshot is not None and not config.snapshot.may_omit_kind("StorageClass")
        needs_storage = flags.default_storage_class and not brings_storage_classes
        if flags.etcd_servers and self._sources:
            raise BadFlags("MANIFESTS are given; expected none with --etcd-servers: apply them with kubectl")
        startup = Startup(flags, self._files, self.socket.getsockname()[1], self._cleanup, self._exit_after_compaction, show)
        try:
            server, authorizer, kubelets, is_restored = await startup.start(config, loop, needs_storage)
        finally:
            self._remote = startup.remote  # ``run`` closes it, also after a failed start
        self.clock, self._issuer = startup.clock, startup.issuer
        plane = self._plane = startup.plane
        history = History(plane) if flags.ui and plane is not None else None
        try:
            show(f"applying {len(manifest.items):,} objects")
            warnings = [each for each in config.all_warnings() if each.source != "feature_gates"]  # the flags warn of those
            applier = Applier(plane.apiserver if plane else server, kubelets, snapshot=config.snapshot)
            if manifest.releases and (namespaces := missing_release_namespaces(manifest, server.peek_all("namespaces"))):
                applier.apply(from_objects(namespaces), warnings)
            applier.apply(manifest, warnings)
            warn(deduplicate_warnings(warnings))
        except (ApiError, ValueError) as error:
            raise CannotStart(error.message if isinstance(error, ApiError) else str(error)) from None
        self._start_outbound(server, kubelets is not None)
        self._start_app(server, authorizer, kubelets, tokens, policy)
        if history is not None and self.app.control is not None:
            self.page = Page(self.app, self.cluster, self.clock, self._outbound, history, self._page_socket)
            self.app.control.page = self.page.respond
        # Resume a stored cluster last, because the components' writes may call webhooks, which needs the outbound client.
        if plane is not None and config.snapshot is not None and config.snapshot.faults:
            self.cluster._resume_faults()
        if is_restored:
            show("resuming the stored cluster")
            await self.clock.advance(RESUME_NS)

    def _configure(self) -> ClusterConfig:
        """Return the cluster's configuration. With ``--from``, the flags take over what the dumps say. Raises ValueError."""
        flags = self.flags
        nodes = int(flags.nodes) if flags.nodes.removeprefix("-").isdecimal() else flags.nodes
        options: dict[str, Any] = {"nodes": nodes, "control_planes": flags.control_planes, "etcd_members": flags.etcd_members}
        options |= {"feature_gates": flags.feature_gates, "zones": flags.zones, **flags.cluster}
        if "seed" not in flags.omitted:
            options["seed"] = flags.seed
        if not flags.dumps:
            return configure(**options)
        snapshot = read_snapshot(*flags.dumps)
        config, warnings = configure_copy(snapshot, {**options, "autoscaler": None, "debug": False})
        if "autoscaler" in snapshot.options:
            warnings.append("a served cluster runs no node autoscaler, so that of the saved cluster is left out")
        if snapshot.options.get("debug"):
            warnings.append("a served cluster has no debug mode, so that of the saved cluster is left out")
        warn([*snapshot.warnings, *warnings])
        controllers = config.controllers if "controllers" in flags.omitted else flags.controllers
        self.flags = replace(flags, service_cluster_ip_range=snapshot.service_cidr, controllers=controllers)
        return config

    def _start_outbound(self, server: ApiServer, runs_kubelets: bool) -> None:
        """Give the apiserver an HTTP client for webhooks and aggregated APIs."""
        flags = self.flags
        pod_functions = None  # Python functions that respond in place of simulated Pods, such as metrics-server
        if runs_kubelets:
            pod_functions = FunctionWebhooks(server.kernel)
            usage = self._plane.usage if self._plane else None
            pod_functions.register(metrics_api.PATH, metrics_api.MetricsApi(server, usage))
        client_certificate = self.certificates.pair_files(certificates.FRONT_PROXY)
        client = self._outbound = server.outbound_client = HttpOutboundClient(server, self.clock.wake, client_certificate, pod_functions)
        reserved = (flags.service_cluster_ip_range, Flags().advertise_address)  # addresses that exist only in the simulation
        client.dialer = Dialer(server.peek_all, runs_kubelets, flags.outbound_loopback_only, reserved)

    def _start_app(
        self, server: ApiServer, authorizer: Authorizer, kubelets: Kubelets | None, tokens: dict[str, User], policy: Policy | None
    ) -> None:
        flags, kernel = self.flags, server.kernel
        routes = Routes(server.release)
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
        if isinstance(server, ServedFront):
            app.refresh = server.refresh
            app.failing_host_checks = server.failing_checks
        elif isinstance(plane := self._plane, LocalControlPlane):
            app.has_outage = lambda: plane.has_outage
        if flags.for_envtest:
            app.startup_warnings = [f"kubesim: {each}" for each in flags.warnings()]  # envtest hides the server's output
            app.watches.deletion_gap_seconds = ETCD_WRITE_SECONDS
        if policy is not None and flags.audit_log_path:
            try:
                app.audit = Audit(policy, flags.audit_log_path, lambda: server.kernel.now_ns, kernel.rng("kube-apiserver/audit").uuid)
            except OSError as error:
                raise CannotStart(f"--audit-log-path {flags.audit_log_path}: {error.strerror}") from None
            self._cleanup.callback(app.audit.close)
        app.faults = Faults(kernel.rng, server.store, lambda: kernel.now_ns)
        served_faults = ServedFaults(kernel, app.faults, (lambda: self.cluster.faults) if self._plane else None, warn)
        app.auto_time = AutoTime(self.clock, server, self._outbound, lambda: self._plane.is_settled if self._plane else kernel.is_idle)
        app.control = Control(server, self._plane, self.clock, served_faults)
        app.control.are_programs_idle = lambda: "supervisor" not in vars(self) or self.supervisor.is_idle  # without creating one
        try:
            served_faults.add_file(flags.api_faults)
        except ValueError as error:
            raise BadFlags(f"--api-faults {error}") from None
        self.clock.is_watched = lambda: bool(app.streams)
        app.operations.components = flags.chosen_components()
        app.operations.writes.disabled_plugins = flags.disabled_plugins()
        app.add_handlers(issuer, kubelets, f"{flags.advertise_address}:{flags.advertise_port}")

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
        release_file = files.release_file
        if release_file and release_file.stored:
            self.flags = self.flags.with_defaults_of(release_file.stored)
        warn(self.flags.warnings(has_manifests=bool(self._sources)))
        with self.progress as show:
            await self.build(loop, show)
        if release_file:  # only now, so that a failed start does not change the version
            warn(release_file.warnings(self.flags.release()))
            with file_errors():
                release_file.write(self.flags.release())
        files.write_kubeconfig(self.url)
        listener = self.server = Listener(self.app, files.context)
        if on_ready is None:  # before the address is printed, since a script may answer that with a signal
            listener.stop_on_signals()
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


def run(flags: Flags, sources: Sequence[str] = (), as_json: bool = False, progress: Progress = NO_PROGRESS) -> None:
    """Run a standalone server until it stops. Raises CannotStart, BadFlags."""
    process = Process(flags, sources, as_json)
    process.progress = progress
    try:
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            runner.run(process.run())
    finally:
        process.close()
    if process.has_fallen_behind:
        raise SystemExit(1)
