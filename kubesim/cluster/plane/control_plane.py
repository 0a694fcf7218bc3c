"""The protocol through which ``Cluster`` reaches its running components, as ``Cluster.parts``.

``LocalControlPlane`` implements it in one process, and ``HAControlPlane`` on several simulated hosts.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Protocol

from kubesim._core.store.revision_store import RevisionStore
from kubesim.apiserver.driver import Done
from kubesim.apiserver.requests import Request
from kubesim.apiserver.routes import WriteRoutes
from kubesim.client.contract import Link
from kubesim.cluster.plane.api_client import ApiClient
from kubesim.cluster.plane.usage import KubeletUsage
from kubesim.controllers.manager.runner import ControllerManager
from kubesim.faults.effects import Undo
from kubesim.kernel.loop import Kernel
from kubesim.kubelet.kubelets import Kubelets
from kubesim.scheduler import Scheduler

if TYPE_CHECKING:
    from kubesim.cluster.config import ClusterConfig
    from kubesim.faults.hosts import Hosts


class ControlPlane(Protocol):
    """The running components of a cluster."""

    config: ClusterConfig
    kernel: Kernel  # the simulation's event loop and clock
    kubelets: Kubelets
    usage: KubeletUsage
    horizon_ns: int | None  # the deadline of ``run_until_converged``, which does not wait for a Lease that expires later

    @property
    def apiserver(self) -> ApiClient:
        """The synchronous API client."""

    @property
    def store(self) -> RevisionStore:
        """The most recent state of etcd."""

    @property
    def controllers(self) -> ControllerManager:
        """The active controller manager; a restart replaces it."""

    @property
    def controller_names(self) -> Collection[str]:
        """The names of the controllers that the controller manager runs."""

    @property
    def scheduler(self) -> Scheduler:
        """The active scheduler; a restart replaces it."""

    @property
    def is_scheduler_down(self) -> bool:
        """Whether no scheduler leads, or the leader is paused."""

    @property
    def hosts(self) -> Hosts | None:
        """The control plane's machines, or None without a simulated network."""

    @property
    def is_serving(self) -> bool:
        """Whether the API is up."""

    @property
    def has_running_apiserver(self) -> bool:
        """Whether an apiserver accepts connections, which needs neither a quorum nor a load balancer."""

    @property
    def is_cut_off_from_nodes(self) -> bool:
        """Whether a partition of the control plane's hosts separates every running apiserver from the nodes."""

    @property
    def is_settled(self) -> bool:
        """Whether the cluster is idle."""

    @property
    def link(self) -> Callable[[str], Link]:
        """A function that creates an API client (a ``Link``) for the named user."""

    def request_route(self) -> str:
        """Return the network hops of the request being handled, for display, such as ``"apiserver → etcd"``."""

    def write_routes(self) -> WriteRoutes:
        """Return the routes of the writes that the running apiservers have handled."""

    def wait(self, is_answered: Callable[[], bool]) -> None:
        """Run the simulation until ``is_answered()`` is true, so that requests in flight can complete."""

    def send(self, request: Request, done: Done | None = None) -> None:
        """Send a request from inside the simulation. ``done`` gets the object or the ApiError."""

    def interpose(self, requests: Sequence[Request]) -> None:
        """Send a fault's requests one after another, before the request that the fault has hit."""

    @property
    def is_interposing(self) -> bool:
        """Whether that request still has to wait."""

    def crash(self, component: str, host: str) -> Undo:
        """Kill a component on ``host`` (empty: everywhere); return the function that restarts it."""

    def pause(self, component: str, host: str) -> Undo:
        """Freeze a component on ``host`` (empty: everywhere); return the function that resumes it."""

    def slow_disk(self, host: str, latency_ns: int) -> Undo:
        """Set the fsync latency of the etcd member on ``host``; return the function that restores it."""
