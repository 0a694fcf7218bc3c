"""The highly available control plane of ``Cluster(control_planes=3)``, whose hosts communicate over a simulated network.

A request takes this path::

    client  ->  virtual IP on lb-1 or lb-2  ->  apiserver on master-N  ->  etcd member  ->  Raft quorum

This module builds those hosts, and tells the cluster how they are doing. Each part's behaviour has its own module:

- ``client/network_link.py``: an API client, called a *link*. All kubelets share one; node faults act on the individual kubelets.
- ``network/balancers/load_balancer.py``: health checks, the choice of an apiserver, and the failover of the virtual IP.
- ``apiserver/process.py``: an apiserver. It uses the etcd member on its own host (stacked topology) or all members (external topology).
- ``cluster/plane/candidates.py``: each host's scheduler and controller manager, which take part in leader election. They are clients of the
  virtual IP or, with ``local_apiserver``, of their own host's apiserver.
- ``cluster/plane/idle.py``: skips heartbeats and Lease renewals while nothing else happens. Stored Leases then look old, so reads pass
  through the hook ``with_skipped_lease_renewals``, which fills in the ``renewTime`` that they would have.

Upstream: kubeadm's two topologies of highly available clusters; its load balancer is haproxy with keepalived.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from kubesim._core.store.revision_store import RevisionStore
from kubesim.apiserver.driver import Done
from kubesim.apiserver.outbound import FunctionWebhooks
from kubesim.apiserver.process import ApiProcess, ConnectionKey, Hops
from kubesim.apiserver.registry import Registry
from kubesim.apiserver.replica import Replica
from kubesim.apiserver.requests import Request
from kubesim.apiserver.routes import WriteRoutes
from kubesim.apiserver.server import ApiServer, Audit
from kubesim.client.leader_election import ElectionSettings
from kubesim.client.network_link import LinkSettings, NetworkLink
from kubesim.cluster.config import ClusterConfig
from kubesim.cluster.plane import metrics_api
from kubesim.cluster.plane.api_client import DirectReader, HAClient
from kubesim.cluster.plane.candidates import ComponentAddress, ElectionCandidate
from kubesim.cluster.plane.ha_outbound import HostOutboundClient, WebhookServers
from kubesim.cluster.plane.idle import IdlePlane
from kubesim.cluster.plane.interposed_writes import InterposedWrites
from kubesim.cluster.plane.kubelets import adopt_nodes, make_kubelets
from kubesim.cluster.plane.node_leases import NodeLeases
from kubesim.cluster.plane.usage import KubeletUsage
from kubesim.controllers.manager.contract import Controller
from kubesim.controllers.manager.runner import ControllerManager
from kubesim.controllers.manager.selection import select_controllers, users_of
from kubesim.etcd.members.member_settings import MemberSettings
from kubesim.etcd.simulated.cluster import EtcdCluster
from kubesim.etcd.state import StateDump
from kubesim.faults.effects import Undo, combine_undos
from kubesim.faults.hosts import Host, Hosts, Process, etcd_process
from kubesim.faults.scenario import ScenarioError
from kubesim.kernel.loop import Kernel
from kubesim.kernel.network import LinkProfile, Network
from kubesim.kernel.time import SECOND
from kubesim.network.balancers.load_balancer import LoadBalancer, VirtualAddress
from kubesim.network.balancers.vrrp import VrrpSettings
from kubesim.scheduler import PreemptionLog, Scheduler
from kubesim.snapshot.model import Snapshot
from kubesim.types import Object

BALANCERS = (("lb-1", 101), ("lb-2", 100))  # hosts and VRRP priorities
WATCH_PROGRESS_NS = 5 * SECOND  # how soon an apiserver notices that its watch on etcd is dead
BOOT_NS = 20 * SECOND  # ample for etcd's election, the start of the apiservers, and the health checks of the load balancers
KUBELETS = "kubelet"  # the network address of all nodes
LEASE_KEYS = b"/registry/leases/"
# Successive links at one address number their connections, requests and watches in separate ranges of this size, so that a late message
# for an old link is never mistaken for a message to the new link.
IDS_PER_LINK = 1 << 40


def _kernel_and_state(config: ClusterConfig) -> tuple[Kernel, StateDump | None]:
    """Return the event loop, and what etcd starts with. A saved cluster starts early enough for its former leaders' Leases to expire."""
    if config.snapshot is None:
        return Kernel(config.seed, config.start_ns, config.shuffle_ties), None
    from kubesim.snapshot.restore import restored_kernel, restored_state

    election = config.election or ElectionSettings()
    boot_ns = config.start_ns - BOOT_NS - 2 * election.duration_ns
    kernel = restored_kernel(config.snapshot, config.seed, boot_ns, config.shuffle_ties)
    return kernel, restored_state(config.snapshot, boot_ns, config.kinds, frozen=config.debug)


class HAControlPlane:
    """A ``ControlPlane`` on several hosts of the simulated network. ``audit`` has the callbacks that see each write."""

    def __init__(self, config: ClusterConfig, audit: list[Audit]) -> None:
        self.config = config
        self.audit = audit
        self.kernel, etcd_state = _kernel_and_state(config)
        self.holds_components = config.snapshot is not None

        # This state outlives the restarts and failovers of the components that use it.
        self.observers: list[Any] = []  # the controller manager calls these on each reconcile
        self.outbound_client = FunctionWebhooks(self.kernel)  # the Python functions that serve webhooks and aggregated APIs
        self.webhook_servers: WebhookServers = {}  # the users' programs that serve webhooks
        self.interposed_writes = InterposedWrites(self.kernel, self._shared_link)
        self.hops: Hops = ()  # the hosts that the current request has passed through
        self.horizon_ns: int | None = None
        self._controller_users: dict[str, str] = {}  # shared by all apiservers
        self._preemptions = PreemptionLog()
        self._decisions: Any = None  # the kept decisions, which each scheduler passes on to the next
        self._last_leaders: dict[str, Any] = {}  # component name -> the instance that was elected last

        control_plane_hosts = [f"master-{number}" for number in range(1, config.control_planes + 1)]
        external_etcd_hosts = [f"etcd-{number}" for number in range(1, config.etcd_members + 1)]
        self._build_network()
        self._build_etcd(external_etcd_hosts or control_plane_hosts, etcd_state)
        self._build_hosts(control_plane_hosts, external_etcd_hosts)
        self._build_clients()
        self._start()

    # -- building

    def _build_network(self) -> None:
        latency_ns = self.config.watch_latency_ns
        # Messages arrive at multiples of ``quantum_ns``, so that a receiver handles many of them in one instant.
        self.link_profile = LinkProfile(latency_ns=latency_ns // 2, quantum_ns=2 * latency_ns)
        self.network = Network(self.kernel, self.link_profile)
        first_balancer, _ = BALANCERS[0]
        self.address = VirtualAddress(self.kernel, holder=first_balancer)  # the virtual IP

    def _build_etcd(self, hosts: list[str], state: StateDump | None) -> None:
        self.etcd_cluster = EtcdCluster(
            self.kernel,
            self.network,
            hosts=[f"{host}/etcd" for host in hosts],
            settings=MemberSettings(progress_ns=WATCH_PROGRESS_NS),
            link=replace(self.link_profile, is_background=True),  # Raft's heartbeats must not keep the cluster from being idle
            in_turns=True,  # a member batches all input of one instant into a single Raft step
            state=state,
        )

    def _build_hosts(self, control_plane_hosts: list[str], external_etcd_hosts: list[str]) -> None:
        """Put each process on its host, where faults can find it."""
        self.hosts = Hosts(self.network, self.link_profile)
        self.idle = IdlePlane(self)
        self.apiservers: dict[str, ApiProcess] = {}  # by host
        self.candidates: list[ElectionCandidate] = []
        for host in control_plane_hosts:
            self._add_control_plane_host(host, stacked=not external_etcd_hosts)
        for host in external_etcd_hosts:
            self.hosts.add(host, [etcd_process(self.etcd_cluster, host)])
        self.balancers = [self._add_balancer(host, priority) for host, priority in BALANCERS]

    def _build_clients(self) -> None:
        """Connect the user and the kubelets to the virtual IP."""
        self.links: list[NetworkLink] = []
        self._client_addresses: dict[str, ComponentAddress] = {}
        # The methods of ``Cluster`` call ``apiserver``. Here that is a client with the interface of an apiserver.
        user_link = self.link("kubectl")
        self.apiserver = HAClient(
            self.kernel, user_link, self._newest_store, self.audit, self._newest_registry, self.outbound_client, self.config.release
        )
        self.apiserver.with_skipped_lease_renewals = self._current_lease
        self.wait = self.apiserver.wait  # runs the simulation until a request has been answered

        kubelet_link = self.link(KUBELETS)
        self.kubelets = make_kubelets(self.config, self.kernel, kubelet_link)
        self.kubelets.objects = self.apiserver  # what containers see of the API
        self.node_leases = NodeLeases(self, kubelet_link)
        self.usage = KubeletUsage(self.kubelets)
        self.outbound_client.register(metrics_api.PATH, metrics_api.MetricsApi(self.apiserver, self.usage))

    def _start(self) -> None:
        for process in self.apiservers.values():
            process.start()
        for balancer in self.balancers:
            balancer.start()
        for candidate in self.candidates:
            candidate.start()
        if self.config.snapshot is None:
            self.idle.start()
            self.kubelets.start()
        else:
            self._resume(self.config.snapshot)
        for node in self.config.nodes:
            self.kubelets.add_node(node)

    def _resume(self, saved: Snapshot) -> None:
        """Hold the elections before the time of a saved cluster, and start its controllers, scheduler and kubelets at that time."""
        self.kubelets.start()
        if saved.has_active_faults:  # they may stop the API at once, and the user should still be able to read what was saved
            self.apiserver.direct_reader = DirectReader(self._detached_server(), self.config.start_ns)
        self.kernel.run_due(self.config.start_ns)
        self.holds_components = False
        self.idle.start()
        for candidate in self.candidates:
            if candidate.is_leader:
                candidate.component.start()
        adopt_nodes(self.kubelets, saved)

    def _detached_server(self) -> ApiServer:
        """Return an apiserver on a copy of the present store, for reads."""
        replica = Replica(forward=lambda request: None)
        replica.store.load(self.store.dump(), self.store.revision, self.store.compact_revision)
        server = self._make_server(replica, "reader")
        server.custom_resources.start()
        return server

    def _add_control_plane_host(self, host: str, stacked: bool) -> None:
        etcd_endpoints = [f"{host}/etcd"] if stacked else self.etcd_cluster.hosts
        processes = [etcd_process(self.etcd_cluster, host)] if stacked else []
        processes.append(self._add_apiserver(host, etcd_endpoints))
        processes.append(self._add_candidate(host, "kube-controller-manager", self._make_controllers))
        processes.append(self._add_candidate(host, "kube-scheduler", self._make_scheduler))
        self.hosts.add(host, processes)

    def _add_apiserver(self, host: str, etcd_endpoints: list[str]) -> Process:
        address = f"{host}/kube-apiserver"
        etcd_client = self.etcd_cluster.client(f"{address}/etcd-client", etcd_endpoints)
        apiserver = ApiProcess(self.kernel, self.network, address, etcd_client, partial(self._start_server, address), self._record_hops)
        apiserver.with_skipped_lease_renewals = self.idle.with_skipped_renewals
        self.apiservers[host] = apiserver
        return Process("kube-apiserver", (address, etcd_client.host), apiserver.start, apiserver.stop, apiserver.pause, apiserver.resume)

    def _add_candidate(self, host: str, component: str, make: Callable[[NetworkLink], Any]) -> Process:
        candidate = ElectionCandidate(self, host, component, make)
        self.candidates.append(candidate)
        return Process(component, (f"{host}/{component}",), candidate.start, candidate.stop, candidate.pause, candidate.resume)

    def _add_balancer(self, host: str, priority: int) -> LoadBalancer:
        balancer = LoadBalancer(
            self.kernel,
            self.network,
            host,
            [process.host for process in self.apiservers.values()],
            self.address,
            peers=[other for other, _ in BALANCERS if other != host],
            vrrp=VrrpSettings(priority),
            algorithm=self.config.balancing,
        )
        process = Process("haproxy", (host,), balancer.restart, balancer.stop, balancer.pause, balancer.resume)
        self.hosts.add(host, [process])
        return balancer

    # -- what a process builds again after each start or election

    def _start_server(self, address: str, replica: Replica, name: str) -> ApiServer:
        server = self._make_server(replica, name)
        server.outbound_client = HostOutboundClient(self.apiserver, self.network, address, self.webhook_servers)
        server.dynamic.controller_users = self._controller_users
        return server

    def _make_server(self, replica: Replica, name: str) -> ApiServer:
        config = self.config
        return ApiServer(
            self.kernel, replica, name=name, kinds=config.kinds, release=config.release, bootstrap=False, debug=config.debug,
            audit=self.audit,
        )  # fmt: skip

    def _make_scheduler(self, link: NetworkLink) -> Scheduler:
        config = self.config
        scheduler = Scheduler(
            self.kernel,
            link,
            config.scheduler,
            plugins=config.scheduler_plugins,
            score=config.score,
            extender_transport=config.scheduler_door,
            preemptions=self._preemptions,
        )
        if config.keep_decisions:
            self._decisions = scheduler.keep_decisions(self._decisions)
        scheduler.sample_from(metrics_api.MetricsApi(self.apiserver, self.usage))
        return scheduler

    def _select_controllers(self) -> list[Controller]:
        return select_controllers(self.config.controllers)

    def _make_controllers(self, link: NetworkLink) -> ControllerManager:
        controllers = self._select_controllers()
        self._controller_users.update(users_of(controllers))
        manager = ControllerManager(self.kernel, link, controllers, release=self.config.release)
        manager.observers = self.observers
        self.usage.connect(manager)
        return manager

    # -- API clients

    def new_link(
        self,
        address: ComponentAddress,
        user: str,
        apiserver: ApiProcess | None = None,
        settings: LinkSettings | None = None,
        link_class: type[NetworkLink] = NetworkLink,
    ) -> NetworkLink:
        """Connect a client at ``address`` to ``apiserver``, or else to the virtual IP. It replaces any earlier client at ``address``."""

        def resolve() -> str:
            return self.address.holder if apiserver is None else apiserver.host

        first_id = address.link_count * IDS_PER_LINK
        link = link_class(self.kernel, self.network, address.name, user, resolve, settings, number=first_id)
        address.link_count += 1
        address.receiver = link.receive
        self.links = [*(each for each in self.links if not each.is_closed), link]
        return link

    def link(self, user: str) -> NetworkLink:
        """Open an API client outside the control plane's hosts. Its address is its user name."""
        return self.new_link(self.address_of(user), user)

    def address_of(self, name: str) -> ComponentAddress:
        """Return a client's address outside the control plane's hosts. A program that starts again has the same one."""
        if name not in self._client_addresses:
            self._client_addresses[name] = ComponentAddress(self.network, name)
        return self._client_addresses[name]

    def _shared_link(self, user: str) -> NetworkLink:
        for link in self.links:
            if link.host == user and not link.is_closed:
                return link
        return self.link(user)

    def request_route(self) -> str:
        """Return the network hops of the request being handled, as ``Cluster.follow`` displays them."""
        leader = self.etcd_cluster.leader
        hops = [hop.removesuffix("/kube-apiserver") for hop in self.hops[1:]]  # without the first hop, which is the client
        return " → ".join([*hops, "etcd" if leader is None else f"etcd {leader.name.removesuffix('/etcd')}"])

    # -- callbacks of the components

    def _current_lease(self, lease: Object) -> Object:
        """Return a stored Lease as it would be if every renewal were a request."""
        return self.node_leases.as_last_renewed(self.idle.with_skipped_renewals(lease))

    def _record_hops(self, hops: Hops) -> None:
        self.hops = hops

    def record_leader(self, candidate: ElectionCandidate) -> None:
        """Record the component that a new leader runs."""
        self._last_leaders[candidate.name] = candidate.component

    # -- finding the components

    @property
    def etcd(self) -> "HAControlPlane":
        """This object, so that ``etcd.store`` works as on a local control plane."""
        return self

    @property
    def store(self) -> RevisionStore:
        """The store of the most current etcd member."""
        return self._store()

    @property
    def active_balancer(self) -> LoadBalancer:
        """The load balancer that has claimed the virtual IP last."""
        return next(each for each in self.balancers if each.host == self.address.holder)

    def server_end(self, link: NetworkLink) -> tuple[ApiProcess | None, ConnectionKey]:
        """Return the apiserver that a client's connection leads to, if any, and that apiserver's key for the connection.

        The key is (sender, id). For a direct connection, that is (client's host, number). Through a load balancer, the sender is the
        balancer, and the id is that whole pair.
        """
        balancer = self.active_balancer
        connection = link.connection
        if connection is None:
            return None, (link.host, None)
        processes = {process.host: process for process in self.apiservers.values()}
        if link.peer != balancer.host:  # it is connected directly to an apiserver
            return processes[link.peer], connection
        backend = balancer.connections.get(connection, "") if balancer.is_running else ""
        return processes.get(backend), (balancer.host, connection)

    def write_routes(self) -> WriteRoutes:
        """Return how many writes of the running apiservers took each fast path, or the general one."""
        return sum((server.routes() for server in self._ready_servers()), WriteRoutes())

    def _ready_servers(self) -> Iterator[ApiServer]:
        return (process.server for process in self.apiservers.values() if process.server is not None)

    def _newest_registry(self) -> Registry | None:
        """Return the resources of the apiserver that has seen the most of etcd. It may have stopped, but its kinds' objects still exist."""
        started = [process for process in self.apiservers.values() if process.registry is not None]
        if not started:
            return None
        return max(started, key=lambda process: (process.revision, process.is_serving)).registry

    def _store(self) -> RevisionStore:
        """Return the store of the most current running member. The digest and the detection of idleness read this one."""
        members = [machine.member for machine in self.etcd_cluster.machines.values()]
        most_current = max(members, key=lambda member: (member.is_running, member.state.store.revision))
        return most_current.state.store

    def _newest_store(self) -> RevisionStore:
        """Return a store with each acknowledged write. Without a quorum, only a stopped member may have the last of them."""
        members = [machine.member for machine in self.etcd_cluster.machines.values()]
        # The leader applies a write first. Preferring it among equals keeps the choice steady, and so the indexes over that store.
        newest = max(members, key=lambda member: (member.state.store.revision, member.is_running, member.is_leader))
        return newest.state.store

    @property
    def controllers(self) -> ControllerManager:
        """The controller manager that leads, or has led last."""
        return self._leading_component("kube-controller-manager")

    @property
    def scheduler(self) -> Scheduler:
        """The scheduler that leads, or has led last."""
        return self._leading_component("kube-scheduler")

    @property
    def is_scheduler_down(self) -> bool:
        """Whether no scheduler leads, or the leader is paused."""
        return not any(each.name == "kube-scheduler" and each.is_leader and each.is_working for each in self.candidates)

    def _leading_component(self, name: str) -> Any:
        leading = (candidate.component for candidate in self.candidates if candidate.name == name and candidate.component is not None)
        found = next(leading, None) or self._last_leaders.get(name)
        if found is None:
            raise RuntimeError(f"no {name} has been elected yet; let the cluster run")
        return found

    @property
    def controller_names(self) -> Collection[str]:
        return [worker.controller.name for worker in self.controllers.workers]

    # -- faults

    def send(self, request: Request, done: Done | None = None) -> None:
        """Send a request over its user's connection. ``done`` gets the object or the ApiError."""
        self._shared_link(request.user).send(request, done)

    def interpose(self, requests: Sequence[Request]) -> None:
        """Send requests one after another. The requests of users' programs and HTTP clients wait for them."""
        self.interposed_writes.send(requests)

    @property
    def is_interposing(self) -> bool:
        """Whether requests have to wait for those of ``interpose``."""
        return not self.interposed_writes.is_done

    def crash(self, component: str, host: str) -> Undo:
        """Kill a component; return the function that restarts it on the hosts that are up."""
        return combine_undos(self.hosts.states.kill(each.name, component) for each in self._hosts_with(component, host))

    def pause(self, component: str, host: str) -> Undo:
        """Freeze a component; return the function that resumes it."""
        return combine_undos(self.hosts.states.pause(each.name, component) for each in self._hosts_with(component, host))

    def slow_disk(self, host: str, latency_ns: int) -> Undo:
        """Set an etcd member's fsync latency; return the function that restores it."""
        member = self._hosts_with("etcd", host)[0].processes["etcd"].member
        assert member is not None
        return member.slow_disk(latency_ns)

    def _hosts_with(self, component: str, host: str) -> list[Host]:
        """Return the hosts that run ``component``: all of them if ``host`` is empty, or else the one of that name."""
        found = [each for name, each in self.hosts.items() if component in each.processes and host in ("", name)]
        if not found:
            raise ScenarioError(f'host: "{host}": there is no {component} on it')
        return found

    # -- health

    @property
    def has_quorum(self) -> bool:
        """Whether an etcd member reaches a majority of working members. They may have yet to elect a leader."""
        members = {host: machine.member for host, machine in self.etcd_cluster.machines.items()}
        working = {host: member.node.raft for host, member in members.items() if member.is_running and not member.is_paused}
        for host, raft in working.items():
            reached_ids = [peer.id for peer_host, peer in working.items() if self.network.connects(host, peer_host)]
            # ``progress`` has an entry for each present member, so this rules out a removed one.
            if raft.id in raft.tracker.progress and raft.tracker.quorum_of(reached_ids):
                return True
        return False

    @property
    def is_serving(self) -> bool:
        """Whether etcd has a leader, and a load balancer and an apiserver run."""
        has_running_balancer = any(balancer.is_running for balancer in self.balancers)
        return self.etcd_cluster.leader is not None and has_running_balancer and self.has_running_apiserver

    @property
    def has_running_apiserver(self) -> bool:
        """Whether an apiserver accepts connections, which needs neither a quorum nor a load balancer."""
        return any(process.is_running for process in self.apiservers.values())

    @property
    def is_cut_off_from_nodes(self) -> bool:
        """Whether a partition of the control plane's hosts separates every running apiserver from the nodes."""
        return not any(each.is_running and self.network.connects(KUBELETS, each.host) for each in self.apiservers.values())

    # -- idle detection

    @property
    def is_settled(self) -> bool:
        """Whether the cluster is idle: etcd and each Lease have a leader, no request is in flight, and every watch is current.

        As with one control plane, a component that is paused is not waited for.
        """
        # ``is_interrupted`` means that an outage has made the nodes miss a renewal of their Leases.
        if not self.kernel.is_idle or self.etcd_cluster.leader is None or self.node_leases.is_interrupted:
            return False
        frozen_links = [candidate.link for candidate in self.candidates if not candidate.is_working]
        working_links = (link for link in self.links if not link.is_closed and link not in frozen_links)
        if any(link.is_waiting or not self._is_watch_current(link) for link in working_links):
            return False
        awaited = [candidate for candidate in self.candidates if candidate.may_lead]
        return {candidate.name for candidate in awaited if candidate.is_leader} == {candidate.name for candidate in awaited}

    def is_connection_intact(self, link: NetworkLink) -> bool:
        """Return whether both ends of a client's connection, if it has one, have counted the same messages.

        After a lost message or a restart of the apiserver they have not. The client may notice that only at its next ping.
        """
        if link.connection is None:
            return True
        process, key = self.server_end(link)
        return process is not None and process.message_counts(key) == link.message_counts and self.network.is_up(link.host)

    def _is_watch_current(self, link: NetworkLink) -> bool:
        """Return whether a client has no watch, or has received all that an up-to-date apiserver has sent."""
        if link.watch_connection is None:
            return True
        process, _ = self.server_end(link)
        return process is not None and self.is_connection_intact(link) and self._is_current(process)

    def _is_current(self, process: ApiProcess) -> bool:
        """Return whether an apiserver has seen every write except Lease renewals.

        ``kernel.is_idle`` does not prove this, because it ignores Raft messages that are still in flight.
        """
        store = self._store()
        if process.server is None or process.revision < store.compact_revision:
            return False
        return process.revision >= store.revision or all(each.key.startswith(LEASE_KEYS) for each in store.changes(process.revision))
