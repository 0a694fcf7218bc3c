"""A layer 4 load balancer on the simulated network, modelled on HAProxy with keepalived.

It stands in front of the apiservers of a highly available control plane. Several balancers elect, by VRRP, the one that holds the virtual
IP. Messages are tuples whose first item is their kind; "c" marks data from a client, and "s" data from a server.

A client sends ``("c", connection, payload)`` to the holder of the virtual IP. A payload that starts with "open" opens the connection and
picks a backend, which receives ``("c", (client, connection), payload)`` and replies ``("s", (client, connection), payload)``. The client
ends the connection with ``("close", connection)``.

The client gets ``("closed", connection)`` if this balancer does not know the connection (it was opened on a peer), or if the backend is
down or closed it. It gets ``("refused", connection)`` if no backend is healthy, which guarantees that the request had no effect.

A health check is ``("health", number)``, with the reply ``("healthy", number, is_ready)``. Peers exchange ``("vrrp", priority)``.
"""

from collections.abc import Collection, Sequence
from typing import Any

from kubesim.kernel.loop import Kernel
from kubesim.kernel.network import Network
from kubesim.kernel.timer import Timer, done_until_ns
from kubesim.network.balancers.balancing import ALGORITHMS, ROUND_ROBIN, Health, HealthCheck, choose
from kubesim.network.balancers.vrrp import Vrrp, VrrpSettings

Connection = tuple[str, Any]  # (the client's host, the client's number for the connection)


class VirtualAddress:
    """A virtual IP. ``holder`` is the host that sent the last gratuitous ARP."""

    def __init__(self, kernel: Kernel, holder: str) -> None:
        self._kernel = kernel
        self.holder = holder
        self.moves: list[tuple[int, str]] = []  # (time, the new holder)

    def claim(self, host: str) -> None:
        if host != self.holder:
            self.holder = host
            self.moves.append((self._kernel.now_ns, host))


class LoadBalancer:
    """One load balancer.

    Args:
        kernel: The simulation's event loop.
        network: The simulated network.
        host: The host that it runs on.
        backends: The hosts of the servers.
        address: The virtual IP.
        peers: The other hosts that may hold the virtual IP.
        vrrp: Its priority and timing in the election, or None for the defaults.
        algorithm: How it picks a backend; one of ``ALGORITHMS``.
        check: The settings of the health checks, or None for the defaults.
    """

    def __init__(
        self,
        kernel: Kernel,
        network: Network,
        host: str,
        backends: Sequence[str],
        address: VirtualAddress,
        *,
        peers: Sequence[str] = (),
        vrrp: VrrpSettings | None = None,
        algorithm: str = ROUND_ROBIN,
        check: HealthCheck | None = None,
    ) -> None:
        if algorithm not in ALGORITHMS:
            raise ValueError(f"algorithm is {algorithm!r}; expected one of {', '.join(ALGORITHMS)}")
        if not backends:
            raise ValueError("backends is empty; expected at least one host")
        self.host = host
        self.backends = tuple(backends)
        self.peers = tuple(peers)
        self.algorithm = algorithm
        self.check = check or HealthCheck()
        self.settings = vrrp or VrrpSettings()
        self.address = address
        self.is_running = False
        self.connection_count = 0  # ever opened
        self.health: dict[str, Health] = {}
        self.connections: dict[Connection, str] = {}  # open connection -> its backend
        self.open_counts: dict[str, int] = {}  # backend -> the number of its open connections
        self._kernel = kernel
        self._network = network
        self._vrrp = Vrrp(self.settings, kernel.now_ns)
        self._epoch = 0  # incremented by each start; timers from an earlier epoch are ignored
        self._check_number = 0
        self._queued_while_paused: list[tuple[Any, tuple[Any, ...]]] | None = None  # (function, arguments); None unless paused
        self._pending_checks: dict[str, int] = {}  # backend -> the check that it has not answered
        self._vrrp_timer, self._check_timer, self._check_timeout = Timer(kernel), Timer(kernel), Timer(kernel)
        network.add_host(host, self.receive)

    # -- lifecycle

    def start(self) -> None:
        """Start the balancer. As in HAProxy, backends count as healthy until checks fail."""
        self._network.announce_fault()  # notifies the components that skip periodic messages while nothing changes
        self._epoch += 1
        self.is_running = True
        self.health = {backend: Health(self.check) for backend in self.backends}
        self.connections, self.open_counts, self._pending_checks = {}, {}, {}
        self._vrrp = Vrrp(self.settings, self._kernel.now_ns)
        if self.address.holder == self.host:
            self._vrrp.deadline_ns = self._kernel.now_ns
        self._schedule(self._vrrp_timer, 0, self._on_vrrp_timer)
        self._schedule(self._check_timer, self.check.interval_ns, self._send_health_checks)

    def restart(self) -> None:
        """Start the balancer if it is stopped."""
        if not self.is_running:
            self.start()

    def stop(self, power_lost: bool = False) -> None:
        """Stop at once. Open connections are reset, unless ``power_lost`` makes the stop silent."""
        self._network.announce_fault()
        if self.is_running and not power_lost:
            for connection in list(self.connections):
                self._close(connection)
        self.is_running = False
        self._queued_while_paused = None

    def pause(self) -> None:
        """Freeze the process, like SIGSTOP. Messages and timers are queued."""
        self._network.announce_fault()
        if self.is_running and self._queued_while_paused is None:
            self._queued_while_paused = []

    def resume(self) -> None:
        """Unfreeze the process and handle the queued messages and timers."""
        queued, self._queued_while_paused = self._queued_while_paused or [], None
        for function, arguments in queued:
            function(*arguments)

    @property
    def is_forwarding(self) -> bool:
        """Whether it runs and is not paused."""
        return self.is_running and self._queued_while_paused is None

    def _schedule(self, timer: Timer, delay_ns: int, function: Any, *arguments: Any) -> None:
        timer.start(delay_ns, self._run_timer_callback, self._epoch, function, arguments)

    def _run_timer_callback(self, epoch: int, function: Any, arguments: tuple[Any, ...]) -> None:
        if not self.is_running or epoch != self._epoch:
            return
        if self._queued_while_paused is not None:
            self._queued_while_paused.append((function, arguments))
        else:
            function(*arguments)

    # -- support for fast-forwarding an idle control plane

    def is_steady(self, serving: Collection[str], master: str) -> bool:
        """Whether further health checks and VRRP advertisements would change nothing, so that they can be skipped.

        This assumes that exactly the backends in ``serving`` pass their checks, and that the host ``master`` keeps advertising.
        """
        has_role = self.address.holder == master and self._vrrp.is_master == (self.host == master)
        is_health_current = all(health.is_steady and health.is_up == (backend in serving) for backend, health in self.health.items())
        awaits_response = any(backend in serving for backend in self._pending_checks)
        return self._queued_while_paused is None and has_role and is_health_current and not awaits_response

    def suspend_timers(self) -> None:
        """Skip advertisements and health checks until ``resume_timers``."""
        self._vrrp_timer.suspend()
        self._check_timer.suspend()

    def resume_timers(self) -> None:
        """Go on as if the skipped advertisements and health checks had taken place."""
        self._check_timer.resume(self.check.interval_ns)
        interval_ns, deadline_ns = self.settings.interval_ns, self._vrrp.deadline_ns
        # Find when the first skipped advertisement was due. For a master, that is its deadline. A backup's deadline lies ``down_ns`` after
        # the last advertisement that it received, and the next was due one interval after that one.
        next_ns = deadline_ns if self._vrrp.is_master else deadline_ns - self.settings.down_ns + interval_ns
        skipped_count = len(range(next_ns, done_until_ns(self._kernel) + 1, interval_ns))
        skipped_ns = skipped_count * interval_ns
        self._vrrp.deadline_ns += skipped_ns
        self._vrrp_timer.resume_later(skipped_ns)

    # -- virtual IP

    def _on_vrrp_timer(self) -> None:
        now_ns = self._kernel.now_ns
        should_advertise = self._vrrp.expire(now_ns)  # true once the deadline is reached; a backup then becomes the master
        if should_advertise:
            self._claim()
            self._advertise()
        self._schedule(self._vrrp_timer, max(self._vrrp.deadline_ns - now_ns, 0), self._on_vrrp_timer)

    def _claim(self) -> None:
        """Take the virtual IP, unless this host is isolated and its gratuitous ARP would reach no other."""
        if any(self._network.reaches(self.host, other) for other in (*self.peers, *self.backends)):
            self.address.claim(self.host)

    def _advertise(self) -> None:
        for peer in self.peers:
            self._network.send(self.host, peer, ("vrrp", self.settings.priority))

    def _on_advertisement(self, source: str, priority: int) -> None:
        was_master = self._vrrp.is_master
        sender_has_greater_address = source > self.host  # breaks a tie of priorities; host names stand in for IP addresses
        should_reply = self._vrrp.on_advertisement(priority, sender_has_greater_address, self._kernel.now_ns)
        if should_reply:
            self._advertise()
        if was_master and self._vrrp.is_master:
            self._claim()  # keepalived repeats its ARP after a lower-priority advertisement

    # -- backends

    @property
    def healthy(self) -> list[str]:
        """The backends that get new connections."""
        return [backend for backend in self.backends if self.health[backend].is_up]

    def _send_health_checks(self) -> None:
        self._on_check_timeout(self._check_number)  # its timer may be due at this very time, and is replaced below
        self._check_number += 1
        for backend in self.backends:
            self._pending_checks[backend] = self._check_number
            self._network.send(self.host, backend, ("health", self._check_number))
        timeout_ns = min(self.check.timeout_ns, self.check.interval_ns)
        self._schedule(self._check_timeout, timeout_ns, self._on_check_timeout, self._check_number)
        self._schedule(self._check_timer, self.check.interval_ns, self._send_health_checks)

    def _on_check_timeout(self, number: int) -> None:
        """Count health check ``number`` as failed for every backend that has not responded to it."""
        for backend in [backend for backend, pending in self._pending_checks.items() if pending == number]:
            self._record_check(backend, is_good=False)

    def _record_check(self, backend: str, is_good: bool) -> None:
        self._pending_checks.pop(backend, None)
        has_flipped = self.health[backend].record(is_good)
        if has_flipped and not is_good:  # the backend has just been marked as down
            for connection in [each for each, chosen in self.connections.items() if chosen == backend]:
                self._close(connection)

    # -- messages

    def receive(self, source: str, message: tuple[Any, ...]) -> None:
        """Take a message from a client, a backend or the other balancer."""
        if self._queued_while_paused is not None:
            self._queued_while_paused.append((self.receive, (source, message)))
            return
        if not self.is_running:
            if message[0] == "c":
                self._network.send(self.host, source, ("refused", message[1]))
            return
        # ``key`` is the connection, except in "healthy" (the number of the check) and in "vrrp" (the peer's priority).
        kind, key = message[0], message[1]
        if kind == "c":
            self._from_client((source, key), message[2])
        elif kind == "s":
            if key in self.connections:
                client, number = key
                self._network.send(self.host, client, ("s", number, message[2]))
        elif kind == "healthy":
            if self._pending_checks.get(source) == key:
                self._record_check(source, message[2])
        elif kind == "vrrp":
            self._on_advertisement(source, key)
        elif kind == "close":
            self._forget((source, key))
        elif key in self.connections:  # closed or refused by its backend
            self._close(key)

    def _from_client(self, connection: Connection, payload: Any) -> None:
        backend = self.connections.get(connection)
        if backend is None:
            client, number = connection
            if payload[0] != "open":
                self._network.send(self.host, client, ("closed", number))
                return
            backend = choose(self.algorithm, self.healthy, self.connection_count, client, self.open_counts)
            if backend is None:
                self._network.send(self.host, client, ("refused", number))
                return
            self.connection_count += 1
            self.connections[connection] = backend
            self.open_counts[backend] = self.open_counts.get(backend, 0) + 1
        self._network.send(self.host, backend, ("c", connection, payload))

    def _close(self, connection: Connection) -> None:
        """Close a connection on both the backend's and the client's side."""
        if self._forget(connection):
            client, number = connection
            self._network.send(self.host, client, ("closed", number))

    def _forget(self, connection: Connection) -> bool:
        """Drop a connection and close its backend's side. Return whether it was open."""
        backend = self.connections.pop(connection, None)
        if backend is None:
            return False
        self.open_counts[backend] -= 1
        self._network.send(self.host, backend, ("close", connection))
        return True
