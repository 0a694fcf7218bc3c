"""The protocol that ``LocalControlPlane`` (one process) and ``HAControlPlane`` (several hosts) implement."""

from collections.abc import Callable, Collection
from typing import Protocol

from kubesim._core.store.revision_store import RevisionStore
from kubesim.apiserver.requests import Request
from kubesim.client.contract import Link
from kubesim.cluster.api_client import ApiClient
from kubesim.cluster.usage import KubeletUsage
from kubesim.controllers.runner import ControllerManager
from kubesim.faults.contract import End
from kubesim.faults.hosts import Hosts
from kubesim.kernel.loop import Kernel
from kubesim.kubelet.kubelets import Kubelets
from kubesim.scheduler import Scheduler


class ControlPlane(Protocol):
    """The running components of a cluster."""

    kernel: Kernel
    kubelets: Kubelets
    usage: KubeletUsage

    @property
    def apiserver(self) -> ApiClient:
        """The synchronous API."""

    @property
    def store(self) -> RevisionStore:
        """The most recent state of etcd."""

    @property
    def controllers(self) -> ControllerManager:
        """The active controller manager; a restart replaces it."""

    @property
    def controller_names(self) -> Collection[str]:
        """The names of its controllers."""

    @property
    def scheduler(self) -> Scheduler:
        """The active scheduler; a restart replaces it."""

    @property
    def hosts(self) -> Hosts | None:
        """The control plane's machines, or None without a simulated network."""

    @property
    def is_serving(self) -> bool:
        """Whether the API is up."""

    @property
    def is_settled(self) -> bool:
        """Whether the cluster is idle."""

    @property
    def link(self) -> Callable[[str], Link]:
        """Create an API client for the named user."""

    def via(self) -> str:
        """The network hops of the request being handled."""

    def wait(self, is_answered: Callable[[], bool]) -> None:
        """Let requests in flight complete until ``is_answered()``."""

    def send(self, request: Request) -> None:
        """Send a request from inside the simulation and ignore the response."""

    def crash(self, component: str, host: str) -> End:
        """Kill a component on ``host`` (empty: everywhere); return the function that restarts it."""

    def pause(self, component: str, host: str) -> End:
        """Freeze a component on ``host`` (empty: everywhere); return the function that resumes it."""

    def slow_disk(self, host: str, latency_ns: int) -> End:
        """Set the fsync latency of the etcd member on ``host``; return the function that restores it."""
