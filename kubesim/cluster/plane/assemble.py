"""Build and start the components of a ``Cluster``: the kernel, etcd, the apiserver, and then its clients.

This module also defines the default, single-process control plane; the multi-host one is in ``ha.py``. Each component has a separate API
client, called a link, so that the audit hook, the trace and the timeline can name the author of every write.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from kubesim._core.store.revision_store import RevisionStore
from kubesim.api.volume_annotations import IS_DEFAULT_CLASS
from kubesim.apiserver.admission import DEFAULT_PROFILE
from kubesim.apiserver.admission.contract import Plugin
from kubesim.apiserver.allocators import SERVICE_CIDR
from kubesim.apiserver.driver import Done
from kubesim.apiserver.requests import Request, create
from kubesim.apiserver.routes import WriteRoutes
from kubesim.apiserver.server import ApiServer, Audit
from kubesim.client.leader_election import ElectionSettings
from kubesim.client.link import DirectLink
from kubesim.cluster.config import ClusterConfig, configure
from kubesim.cluster.plane import metrics_api
from kubesim.cluster.plane.control_plane import ControlPlane
from kubesim.cluster.plane.kubelets import adopt_nodes, make_kubelets
from kubesim.cluster.plane.usage import KubeletUsage
from kubesim.controllers.manager.contract import Controller
from kubesim.controllers.manager.runner import ControllerManager
from kubesim.controllers.manager.selection import select_controllers, users_of
from kubesim.etcd.local import LocalEtcd
from kubesim.faults.effects import ActiveEffects, Undo
from kubesim.kernel.loop import Kernel
from kubesim.kubelet.kubelets import Kubelets
from kubesim.scheduler import Scheduler

CONTROLLER_MANAGER, SCHEDULER = "kube-controller-manager", "kube-scheduler"
SERVERS = ("kube-apiserver", "etcd")  # the components whose outage stops every client
CRASHED, PAUSED = "crashed", "paused"
ELECTION = ElectionSettings()
# A new process has a new identity. It takes its predecessor's Lease at the first retry at which it has seen that unchanged for long enough.
LEASE_WAIT_NS = -(-ELECTION.duration_ns // ELECTION.retry_ns) * ELECTION.retry_ns
STORAGE_CLASS, STORAGE_DRIVER = "standard", "csi.kubesim.dev"


@dataclass(slots=True)
class LocalControlPlane:
    """A ``ControlPlane`` in one process, without a network or Raft.

    A crashed component is disconnected permanently. A new instance replaces it once the former Lease would have expired; no Lease is
    stored. An apiserver or etcd outage is modelled by pausing every client, because real clients retry until the outage ends. A leader
    that cannot renew its Lease in an outage exits, as in a crash. A paused one keeps its Lease, since no other candidate takes it.

    ``new_controllers``, if set, starts the next controller manager. ``crash`` and ``pause`` ignore ``host``, as there are no hosts.
    """

    kernel: Kernel
    etcd: LocalEtcd
    apiserver: ApiServer
    controllers: ControllerManager
    scheduler: Scheduler
    kubelets: Kubelets
    links: list[DirectLink] = field(default_factory=list)
    config: ClusterConfig = field(default_factory=lambda: configure(nodes=0, seed=0))  # for restarted components
    new_controllers: Callable[[], ControllerManager] | None = field(default=None, init=False)
    hosts: None = None  # only a multi-host control plane has hosts
    is_serving: bool = True
    usage: KubeletUsage = field(init=False)
    _active_faults: ActiveEffects = field(default_factory=ActiveEffects)  # keyed by (CRASHED or PAUSED, component)
    # For each component that has exited, when its successor may lead. None until the successor has read the Lease.
    _leads_again_ns: dict[str, int | None] = field(default_factory=dict)
    _is_scheduler_kept: bool = False  # it has exited, but stands in for its successor, and is paused until that may lead
    _outage_since_ns: int | None = None
    after_outage: list[Callable[[], object]] = field(default_factory=list, init=False)  # each is called once, when the outage ends
    is_scheduler_paused: bool = field(default=False, init=False)
    on_scheduler_outage: list[Callable[[], object]] = field(default_factory=list, init=False)  # called when that has changed
    scheduler_survives_crash: Callable[[], bool] | None = field(default=None, init=False)  # if it says so, a crash is a pause
    horizon_ns: int | None = None  # unused, since there are no elections

    def __post_init__(self) -> None:
        self.usage = KubeletUsage(self.kubelets)
        self.usage.connect(self.controllers)
        if self.scheduler.metrics_feed is not None:
            self.scheduler.metrics_feed.use(metrics_api.MetricsApi(self.apiserver, self.usage))

    @property
    def controller_names(self) -> Collection[str]:
        return [worker.controller.name for worker in self.controllers.workers]

    def switch_off(self, names: Collection[str]) -> None:
        """Stop some controllers, and remove them from the option ``controllers``, so that a restart does not bring them back."""
        entries = [self.config.controllers, *(f"-{name}" for name in names if name in self.controller_names)]
        self.config = replace(self.config, controllers=",".join(entries))
        for worker in list(self.controllers.workers):
            if worker.controller.name in names:
                worker.stop()
                self.controllers.workers.remove(worker)
                self.apiserver.dynamic.controller_users.pop(worker.controller.name, None)  # the user's replacement may have this name

    @property
    def store(self) -> RevisionStore:
        """The state of etcd."""
        return self.etcd.store

    @property
    def has_running_apiserver(self) -> bool:
        """Whether an apiserver accepts connections, which needs neither a quorum nor a load balancer."""
        return (PAUSED, "kube-apiserver") not in self._active_faults

    @property
    def is_scheduler_down(self) -> bool:
        """Whether the scheduler is paused, or has exited and has no successor yet."""
        return self.is_scheduler_paused or SCHEDULER in self._leads_again_ns

    @property
    def has_outage(self) -> bool:
        """Whether a fault has stopped the apiserver or etcd."""
        return self._outage_since_ns is not None

    @property
    def is_cut_off_from_nodes(self) -> bool:
        """Whether a partition of the control plane's hosts separates every running apiserver from the nodes."""
        return False

    @property
    def is_settled(self) -> bool:
        """Whether the cluster is idle, which means that only background timers are pending."""
        return self.kernel.is_idle

    def write_routes(self) -> WriteRoutes:
        """Return the routes of the apiserver's writes."""
        return self.apiserver.routes()

    def request_route(self) -> str:
        """Return the route of a request, for display. It has no network hops here."""
        return "apiserver → etcd"

    def wait(self, is_answered: Callable[[], bool]) -> None:
        """Do nothing. There is no response to wait for, because requests are answered synchronously."""

    def send(self, request: Request, done: Done | None = None) -> None:
        """Execute a request. ``done`` gets the object or the ApiError."""
        self.apiserver.submit(request, done or (lambda outcome: None))

    def interpose(self, requests: Sequence[Request]) -> None:
        """Execute a fault's requests."""
        for request in requests:
            self.send(request)

    @property
    def is_interposing(self) -> bool:
        """False, since a request takes no time here."""
        return False

    def crash(self, component: str, host: str) -> Undo:
        """Kill a component; return the function that restarts it."""
        if component in SERVERS:
            return self.pause(component, host)
        # Kill it even if it has crashed already: kubesim's self-tests may have started a replacement in the meantime.
        self._kill(component)
        # ``hold(key, begin, undo)`` marks a fault as active, and returns the function that ends it. Equal faults may overlap.
        return self._active_faults.hold((CRASHED, component), self._sync_with_faults, self._sync_with_faults)

    def _kill(self, component: str) -> None:
        self._leads_again_ns[component] = None
        if component == SCHEDULER and self.scheduler_survives_crash is not None and self.scheduler_survives_crash():
            self._is_scheduler_kept = True
            return
        for link in self.links:
            if link.user == component:
                link.cut()
        if component == CONTROLLER_MANAGER:
            self.controllers.stop()
        elif component == SCHEDULER:
            self.scheduler.stop()
        self.links[:] = [link for link in self.links if not link.is_disconnected]

    def _restart_if_due(self, component: str) -> None:
        """Let the successor of a component that has exited wait for the Lease, and start it when the wait is over."""
        if (CRASHED, component) in self._active_faults or self._is_paused_by_fault(component):
            return
        due_ns = self._leads_again_ns[component]
        if due_ns is None:
            self._leads_again_ns[component] = self.kernel.now_ns + LEASE_WAIT_NS
            self.kernel.after(LEASE_WAIT_NS, self._sync_with_faults)
        elif due_ns <= self.kernel.now_ns:
            del self._leads_again_ns[component]
            self._restart(component)

    def _restart(self, component: str) -> None:
        if component == CONTROLLER_MANAGER:
            observers = self.controllers.observers
            start = self.new_controllers or partial(start_controllers, self.config, self.kernel, self.apiserver, links=self.links)
            self.controllers = start()
            self.controllers.observers.extend(observers)
            self.usage.connect(self.controllers)
        elif self._is_scheduler_kept:
            self._is_scheduler_kept = False
        else:
            former = self.scheduler
            self.scheduler = start_scheduler(self.config, self.kernel, self.apiserver, self.links, former, self.usage)
            self.scheduler.ceded_name = former.ceded_name

    def pause(self, component: str, host: str) -> Undo:
        """Suspend a component's requests and watch events; return the function that resumes them."""
        return self._active_faults.hold((PAUSED, component), self._sync_with_faults, self._sync_with_faults)

    def _is_paused(self, user: str) -> bool:
        return self._is_paused_by_fault(user) or (user == SCHEDULER and self._is_scheduler_kept)

    def _is_paused_by_fault(self, user: str) -> bool:
        return any((PAUSED, component) in self._active_faults for component in (*SERVERS, user))

    def _sync_with_faults(self) -> None:
        """Pause or resume each client to match the active faults, and restart the components that may lead again."""
        self._follow_outage()
        for component in list(self._leads_again_ns):
            self._restart_if_due(component)
        for link in [link for link in self.links if not link.is_disconnected]:
            if self._is_paused(link.user):
                link.pause()
            elif link.is_halted:
                link.resume()
        if self.is_scheduler_paused != self._is_paused(SCHEDULER):
            self.is_scheduler_paused = not self.is_scheduler_paused
            for callback in self.on_scheduler_outage:
                callback()
        while self.after_outage and not self.has_outage:
            self.after_outage.pop(0)()

    def _follow_outage(self) -> None:
        """Kill the leaders at the end of an outage that was too long to renew their Leases. Their timers thus start again."""
        since_ns, now_ns = self._outage_since_ns, self.kernel.now_ns
        if any((PAUSED, server) in self._active_faults for server in SERVERS):
            self._outage_since_ns = now_ns if since_ns is None else since_ns
        elif since_ns is not None:
            self._outage_since_ns = None
            for component in (CONTROLLER_MANAGER, SCHEDULER):
                was_leader = component not in self._leads_again_ns
                if was_leader and now_ns - since_ns > ELECTION.renew_ns:
                    self._kill(component)

    def link(self, user: str) -> DirectLink:
        """Create an API client for the named user. During an outage the client starts paused.

        kube-proxy's client never starts paused. kube-proxy is created only on first use, but must act as if it had run before the outage.
        """
        link = create_link(self.config, self.kernel, self.apiserver, user, self.links)
        if user != "kube-proxy" and self._is_paused(user):
            link.pause()
        return link

    def slow_disk(self, host: str, latency_ns: int) -> Undo:
        """Raise ScenarioError: this etcd has no disk."""
        from kubesim.faults.scenario import ScenarioError

        raise ScenarioError(f'host: "{host}": there is no etcd on it')


def assemble(config: ClusterConfig, audit: Sequence[Audit] = ()) -> ControlPlane:
    """Build and start every component; the nodes register as their kubelets start."""
    if config.is_spread:  # the control plane runs on several hosts
        from kubesim.cluster.plane.ha import HAControlPlane  # imports Raft, which most clusters do not need

        plane = HAControlPlane(config, list(audit))
        if not config.snapshot:
            for request in storage_requests():
                request.user = "kubectl"
                plane.send(request)
        return plane
    snapshot = config.snapshot  # a dump of a real cluster to start from, if any
    profile: Sequence[str | Plugin] = DEFAULT_PROFILE
    if snapshot:
        from kubesim.snapshot import admission, restore

        profile = admission.admission_profile(snapshot)
        kernel, etcd = restore.restored_store(
            snapshot, config.seed, config.start_ns, config.kinds, shuffle_ties=config.shuffle_ties, frozen=config.debug
        )
    else:
        kernel = Kernel(config.seed, config.start_ns, config.shuffle_ties)
        etcd = LocalEtcd(kernel)
    service_cidr = snapshot.service_cidr if snapshot else SERVICE_CIDR
    apiserver = ApiServer(
        kernel, etcd, kinds=config.kinds, release=config.release, profile=profile, debug=config.debug, service_cidr=service_cidr
    )
    apiserver.address_repair.frees_leaks = snapshot is None
    apiserver.audit.extend(audit)
    metrics = metrics_api.MetricsApi(apiserver)
    apiserver.outbound_client.functions.register(metrics_api.PATH, metrics)
    apiserver.api_services.start()
    if snapshot is None or snapshot.may_omit_kind("StorageClass"):
        add_storage(config, kernel, apiserver)
    links: list[DirectLink] = []
    controllers = start_controllers(config, kernel, apiserver, links=links)
    scheduler = start_scheduler(config, kernel, apiserver, links)
    kubelets = start_kubelets(config, kernel, apiserver, links)
    local = LocalControlPlane(kernel, etcd, apiserver, controllers, scheduler, kubelets, links, config)
    metrics.usage = local.usage
    return local


def add_storage(config: ClusterConfig, kernel: Kernel, apiserver: ApiServer) -> None:
    """Create the default storage class and its driver."""
    link = create_link(config, kernel, apiserver, "cluster-admin")
    for request in storage_requests():
        link.send(request)


def storage_requests() -> list[Request]:
    """The requests that create the default storage class and its driver."""
    driver = {"kind": "CSIDriver", "apiVersion": "storage.k8s.io/v1", "metadata": {"name": STORAGE_DRIVER}}
    metadata = {"name": STORAGE_CLASS, "annotations": {IS_DEFAULT_CLASS: "true"}}
    storage_class = {"kind": "StorageClass", "apiVersion": "storage.k8s.io/v1", "metadata": metadata, "provisioner": STORAGE_DRIVER}
    return [
        create("csidrivers.storage.k8s.io", "", {**driver, "spec": {"attachRequired": True}}).known_valid(),
        create("storageclasses.storage.k8s.io", "", storage_class).known_valid(),
    ]


def create_link(
    config: ClusterConfig, kernel: Kernel, apiserver: ApiServer, user: str, links: list[DirectLink] | None = None
) -> DirectLink:
    """Create a component's API client, and add it to ``links``."""
    link = DirectLink(kernel, apiserver, user, config.watch_latency_ns)
    if links is not None:
        links.append(link)
    return link


def start_controllers(
    config: ClusterConfig,
    kernel: Kernel,
    apiserver: ApiServer,
    controllers: list[Controller] | None = None,
    links: list[DirectLink] | None = None,
) -> ControllerManager:
    """Start the controller manager with ``controllers``, by default those that ``config`` selects."""
    if controllers is None:
        controllers = select_controllers(config.controllers)
    apiserver.dynamic.controller_users = users_of(controllers)
    if config.snapshot:
        from kubesim.snapshot import restore

        controllers = restore.adapt_controllers(config.snapshot, controllers)
    link = create_link(config, kernel, apiserver, CONTROLLER_MANAGER, links)
    manager = ControllerManager(kernel, link, controllers, release=config.release)
    # In managedFields, the writes of every controller appear under the name of the controller manager.
    apiserver.fields.managers.update(dict.fromkeys((controller.name for controller in controllers), CONTROLLER_MANAGER))
    manager.start()
    # Keep the objects of a cluster dump as they are by skipping their first reconcile. This applies only before the kernel's first
    # event, because a controller manager that restarts after a crash must catch up on the changes that it missed.
    if config.snapshot and not kernel.dispatched_count:
        restore.hold(config.snapshot, manager)
    return manager


def start_scheduler(
    config: ClusterConfig,
    kernel: Kernel,
    apiserver: ApiServer,
    links: list[DirectLink] | None = None,
    former: Scheduler | None = None,
    usage: KubeletUsage | None = None,
) -> Scheduler:
    """Start the scheduler. After a restart, it continues the preemptions and the kept decisions of the ``former`` one."""
    transport = config.scheduler_door  # the function that calls scheduler extenders
    link = create_link(config, kernel, apiserver, SCHEDULER, links)
    scheduler = Scheduler(
        kernel,
        link,
        config.running_scheduler,
        plugins=config.scheduler_plugins,
        score=config.score,
        extender_transport=transport,
        preemptions=former.preemptions if former else None,
    )
    if config.keep_decisions:
        scheduler.keep_decisions(former.decisions if former else None)
    scheduler.sample_from(metrics_api.MetricsApi(apiserver, usage))
    scheduler.start()
    return scheduler


def start_kubelets(config: ClusterConfig, kernel: Kernel, apiserver: ApiServer, links: list[DirectLink] | None = None) -> Kubelets:
    """Start the kubelets; their nodes register."""
    kubelets = make_kubelets(config, kernel, create_link(config, kernel, apiserver, "kubelet", links))
    kubelets.objects = apiserver
    kubelets.start()
    if config.snapshot:
        adopt_nodes(kubelets, config.snapshot)
    for node in config.nodes:
        kubelets.add_node(node)
    return kubelets
