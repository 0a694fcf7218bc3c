"""Faults for ``ClusterMachine`` that are triggered by the next requests of the user's controllers, instead of lasting for a span of time.

``request_faults`` is the hypothesis strategy that draws them, and ``RequestFaults`` installs them in a cluster.
"""

from collections.abc import Collection
from typing import NamedTuple

from hypothesis import strategies as st

from kubesim.cluster.custom.progress import NOISE
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.faults import api
from kubesim.faults.interceptor import RequestInfo
from kubesim.kernel.time import SECOND
from kubesim.testing.exploration.candidates import LONG_SECONDS, SHORT_SECONDS
from kubesim.testing.exploration.frameworks import KOPF_AGENT

VERBS = {"write": api.WRITES, "update": ("update",), "get": ("get",), "event": ("watch",)}
SKIP_COUNTS = (0, 0, 0, 0, 0, 0, 1, 1, 2, 3, 4, 6, 9)  # values of ``after``; mostly small, since most examples have few requests


class RequestFault(NamedTuple):
    """A fault at the next write, update, get or watch event of the controllers, after skipping ``after`` of them.

    With ``stale_cache``, the controller retries or restarts with a cache that lacks the write. It hits ``times`` requests in a row.
    """

    kind: str
    at: str = "write"
    after: int = 0
    stale_cache: bool = False
    times: int = 1


TEMPLATES = (
    RequestFault(api.INTERNAL), RequestFault(api.LOST_ANSWER), RequestFault(api.LOST_ANSWER, stale_cache=True),
    RequestFault(api.CRASH_BEFORE), RequestFault(api.CRASH_AFTER), RequestFault(api.CRASH_AFTER, stale_cache=True),
    RequestFault(api.CONCURRENT, "update"), RequestFault(api.INTERNAL, "get"),
    RequestFault(api.DELAY_EVENT, "event"), RequestFault(api.COALESCE, "event"),
    RequestFault(api.INTERNAL, times=2), RequestFault(api.INTERNAL, times=4),  # a later reconcile often repairs a single swallowed error
)  # fmt: skip


def request_faults(kinds: Collection[str] | None = None) -> st.SearchStrategy[RequestFault]:
    """Faults of these kinds; the strategy is empty if none of them applies to requests."""
    templates = [each for each in TEMPLATES if kinds is None or (each.kind in kinds and (not each.stale_cache or api.DELAY_EVENT in kinds))]
    if not templates:
        return st.nothing()
    return st.builds(lambda template, after: template._replace(after=after), st.sampled_from(templates), st.sampled_from(SKIP_COUNTS))


class _ControllerRequestFault(api.Fault):
    """A fault that mostly skips Events, Leases and kopf's own requests, where it would test only the framework."""

    __slots__ = ()

    def matches(self, verb: str, resource: str, user: str, agent: str) -> bool:
        is_exempt = resource in NOISE or (verb != "watch" and agent.startswith(KOPF_AGENT) and self.kind != api.INTERNAL)
        return not is_exempt and super().matches(verb, resource, user, agent)


class RequestFaults:
    """Installs request faults in one cluster, and removes them again."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._faults = supervisor.faults
        self._armed: list[api.Fault] = []
        self._stale_cache_faults: list[api.Fault] = []  # armed faults that also delay the controller's watch when they hit

    def arm(self, wanted: RequestFault) -> None:
        """Install a fault, to be triggered by a later request."""
        seconds = LONG_SECONDS if wanted.kind == api.COALESCE else SHORT_SECONDS
        fault = _ControllerRequestFault(wanted.kind, VERBS[wanted.at], after=wanted.after, times=wanted.times, delay_ns=seconds * SECOND)
        if wanted.stale_cache and wanted.kind == api.CRASH_AFTER:
            fault.lag, fault.delay_ns = 1, 0  # the restarted controller's cache lacks the last write
        elif wanted.stale_cache:
            self._stale_cache_faults.append(fault)
            if self._on_attempt not in self._faults.observers:
                self._faults.observers.append(self._on_attempt)
        self._armed += self._faults.add([fault])

    def _on_attempt(self, attempt: RequestInfo, kind: str) -> None:
        """After a ``stale_cache`` fault has hit, delay the controller's next watch event for the same resource."""
        for fault in [each for each in self._stale_cache_faults if each.hits]:
            self._stale_cache_faults.remove(fault)
            delay = api.Fault(api.DELAY_EVENT, ("watch",), (attempt.resource,), users=(attempt.user,), times=1, delay_ns=fault.delay_ns)
            self._armed += self._faults.add([delay])

    @property
    def is_waiting(self) -> bool:
        """Whether a fault has not hit yet."""
        return any(not fault.hits for fault in self._armed)

    def disarm(self) -> None:
        """Remove all installed faults."""
        while self._armed:
            self._faults.remove(self._armed.pop().id)
