"""Call one scheduler extender: an HTTP service that filters or scores nodes, takes part in preemption, or binds Pods.

Calls go through a *transport*, which is a Python function or real HTTP (hosting/extender_http.py). placement/extended_placer.py decides
when the filter and prioritize verbs are called, and preemption/extenders.py calls the preempt verb. An extender that binds writes to the
apiserver itself.

Upstream: pkg/scheduler/extender.go.
"""

import warnings
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from kubesim.api.plain import copy
from kubesim.errors import QuietText
from kubesim.interruptions import is_alarm_set, raise_if_interruption
from kubesim.kernel.time import SECOND
from kubesim.scheduler.framework import contract
from kubesim.scheduler.framework.contract import UNRESOLVABLE, UNSCHEDULABLE, ClusterEvent, CycleError, Rejection
from kubesim.scheduler.framework.extender_messages import (
    MALFORMED,
    FilterResult,
    raise_reported_error,
    read_filter_result,
    read_scores,
)
from kubesim.scheduler.state import Ints, NodeTable, PodInfo
from kubesim.types import Object

Transport = Callable[[str, Object, int], Any]  # (url, body, timeout_ns) -> the decoded response; raises OSError
TIMEOUT_NS = 5 * SECOND
SCORE_SCALE = 10  # an extender scores from 0 to 10, a plugin from 0 to 100
LEFT_OUT = Rejection(UNRESOLVABLE, ("node(s) didn't pass the extender",))  # for a node that the response does not mention

NODE_OR_POD_UPDATE = ClusterEvent("*", "Update")  # see loop/extender_retries.py
RETRY_RESOURCES = (
    *("persistentvolumes", "persistentvolumeclaims", "storageclasses", "csinodes", "csidrivers", "csistoragecapacities"),
    *("resourceclaims", "deviceclasses", "podgroups"),
)
# The events that retry a Pod which an extender has rejected. Upstream: UnrollWildCardResource.
RETRY_EVENTS = (
    *(contract.NODE_ADD, contract.NODE_DELETE, contract.NODE_ALLOCATABLE, contract.NODE_LABEL, contract.NODE_TAINT),
    *(contract.NODE_CONDITION, contract.ASSIGNED_POD_ADD, contract.ASSIGNED_POD_DELETE, contract.POD_CLAIMS, NODE_OR_POD_UPDATE),
    *(ClusterEvent(resource, action) for resource in RETRY_RESOURCES for action in ("Add", "Update", "Delete")),
)


@dataclass(frozen=True, slots=True)
class Extender:
    """One entry of ``extenders`` in a KubeSchedulerConfiguration."""

    url: str
    filter_verb: str = ""
    prioritize_verb: str = ""
    bind_verb: str = ""
    preempt_verb: str = ""
    weight: int = 1
    timeout_ns: int = TIMEOUT_NS
    is_node_cache_capable: bool = False  # requests carry node names instead of whole Node objects
    is_ignorable: bool = False
    resources: tuple[str, ...] = ()  # managedResources: it is called only for Pods that request one of these


class ExtenderError(CycleError):
    """A call has failed, or its response is invalid."""


class ExtenderClient:
    """The verbs of one extender. ``number`` is its position in the configuration.

    Attributes:
        name: Stands for the extender where results and explanations name plugins.
        filter_error: The message of the filter verb's last failure that has ended an attempt, or None.
        errors_by_pod: By uid, the error of each Pod whose last call of the filter or the bind verb has ended its attempt.
    """

    def __init__(self, number: int, config: Extender, transport: Transport, table: NodeTable) -> None:
        self.name = f"Extender {number} {config.url}"
        self.config = config
        self.filter_error: str | None = None
        self.errors_by_pod: dict[str, str] = {}
        self._transport = transport
        self._table = table
        self._warnings: dict[str, str] = {}  # by topic

    def is_interested(self, pod: PodInfo) -> bool:
        """Return whether a container names a resource that the extender manages. An extender that manages none gets all Pods."""
        if not self.config.resources:
            return True
        spec = pod.facts.spec
        for container in (*(spec.get("containers") or ()), *(spec.get("initContainers") or ())):
            resources = container.get("resources") or {}
            names = (*(resources.get("requests") or ()), *(resources.get("limits") or ()))
            if any(name in self.config.resources for name in names):
                return True
        return False

    def filter(self, pod: PodInfo, rows: list[int]) -> dict[int, Rejection]:
        """Return those of the rows that the filter verb rejects. Raises ExtenderError, unless the extender is ignorable."""
        if not self.config.filter_verb:
            return {}
        try:
            result = self.call(self.config.filter_verb, self._arguments(pod, rows), read_filter_result)
        except ExtenderError as error:
            if self.config.is_ignorable:
                return {}
            self.filter_error = self.errors_by_pod[pod.uid] = str(error)
            raise
        self.errors_by_pod.pop(pod.uid, None)
        names = self._names(rows)
        passed = self._passed_names(result, names)
        return {row: _rejection(result, name) for row, name in zip(rows, names) if name not in passed}

    def _passed_names(self, result: FilterResult, offered: list[str]) -> set[str]:
        """Return the nodes that pass. A mistake in the response gets a warning."""
        if result.node_names is not None and self.config.is_node_cache_capable:
            passed = set(result.node_names)
        elif result.node_names and not result.whole_node_names:
            self.warn_once("names", "responds with NodeNames, which kube-scheduler reads only with nodeCacheCapable: true")
            passed = set(result.node_names)
        else:
            passed = set(result.whole_node_names or ())
        if others := passed.difference(offered):
            finding = f'passes the node "{min(others)}", which it was not offered'
            self.warn_once("others", f"{finding}; kubesim ignores that node, but kube-scheduler does not, so return only offered nodes")
        rejected = {*result.failed, *result.unresolvable}
        if result.node_names:
            rejected |= passed.difference(result.node_names)
        if both := passed & rejected:
            self.warn_once("both", f'both passes and rejects the node "{min(both)}"; as in kube-scheduler, the node passes')
        return passed

    def prioritize(self, pod: PodInfo, rows: list[int]) -> Ints | None:
        """Return the weighted score of each row, or None without the verb. As upstream, a failed call only loses its scores."""
        if not self.config.prioritize_verb:
            return None
        try:
            scores = self.call(self.config.prioritize_verb, self._arguments(pod, rows), read_scores)
        except ExtenderError:
            return None
        return np.array([scores[name] for name in self._names(rows)], np.int64) * (SCORE_SCALE * self.config.weight)

    def bind(self, pod: PodInfo, node_name: str) -> str | None:
        """Return "" if the bind verb has bound the Pod, its error if it has failed, and None if the binding is left to the plugins."""
        if not self.config.bind_verb or not self.is_interested(pod):
            return None
        body = {"PodName": pod.obj["metadata"]["name"], "PodNamespace": pod.namespace, "PodUID": pod.uid, "Node": node_name}
        try:
            self.call(self.config.bind_verb, body, raise_reported_error)
        except ExtenderError as error:
            if self.config.is_ignorable:
                return None
            self.errors_by_pod[pod.uid] = str(error)
            return str(error)
        self.errors_by_pod.pop(pod.uid, None)
        return ""

    def call[Result](self, verb: str, body: dict[str, Any], read: Callable[[Any], Result]) -> Result:
        """Call a verb, and return what ``read`` makes of the response. Raises ExtenderError."""
        url = f"{self.config.url.rstrip('/')}/{verb}"
        has_callers_alarm = is_alarm_set()
        try:
            response = self._transport(url, body, self.config.timeout_ns)
            try:
                return read(response)
            except MALFORMED as error:
                raise OSError(f'Post "{url}": the response does not have the type of that verb: {response!r:.100}') from error
        except OSError as error:
            raise_if_interruption(error, has_own_alarm=not has_callers_alarm)  # a transport may keep to ``timeout_ns`` with an alarm
            raise self._failure(verb, error) from error

    def _failure(self, verb: str, error: OSError) -> ExtenderError:
        message = str(error) or type(error).__name__
        if self._transport is no_transport:
            # A missing transport has its own warning. Naming the extender as the rejecting plugin avoids a retry after each back-off.
            return ExtenderError(message, plugins=(self.name,))
        if self.config.is_ignorable or verb == self.config.prioritize_verb:  # no Pod's status shows such a failure
            self.warn_once(f"verb {verb}", f"has failed, so the scheduler went on without its verb {verb}: {message}")
        elif isinstance(error, TimeoutError):  # the message has a remedy, and each retry takes real time
            self.warn_once(f"verb {verb}", f"has failed: {message}")
        return ExtenderError(message)

    def _names(self, rows: list[int]) -> list[str]:
        return [self._table.names[row] or "" for row in rows]

    def _arguments(self, pod: PodInfo, rows: list[int]) -> dict[str, Any]:
        """Return upstream's ExtenderArgs. The objects are copies, since a transport function may change them."""
        if self.config.is_node_cache_capable:
            return {"Pod": copy(pod.obj), "Nodes": None, "NodeNames": self._names(rows)}
        nodes = {"metadata": {}, "items": [self._table.nodes[row] for row in rows]}
        return {"Pod": copy(pod.obj), "Nodes": copy(nodes), "NodeNames": None}

    def warn_once(self, topic: str, text: str) -> None:
        """Warn about the extender, unless the topic has its warning already."""
        if topic not in self._warnings:
            self._warnings[topic] = f"the extender {self.config.url} {text}"
            warnings.warn(self._warnings[topic], RuntimeWarning, stacklevel=1)

    def all_warnings(self) -> list[str]:
        """Return the warnings about the extender's responses so far."""
        return list(map(QuietText, self._warnings.values()))


def _rejection(result: FilterResult, name: str) -> Rejection:
    if name in result.unresolvable:
        return Rejection(UNRESOLVABLE, (result.unresolvable[name],))
    if name in result.failed:
        return Rejection(UNSCHEDULABLE, (result.failed[name],))
    return LEFT_OUT


def clients_of(extenders: Sequence[Extender], transport: Transport, table: NodeTable) -> list[ExtenderClient]:
    """Return the clients in the order in which they are called. As upstream, the ignorable extenders come last."""
    clients = [ExtenderClient(number, extender, transport, table) for number, extender in enumerate(extenders)]
    return sorted(clients, key=lambda client: client.config.is_ignorable)


def no_transport(url: str, body: Object, timeout_ns: int) -> Any:
    """The default transport, with which every call fails."""
    raise OSError(f'Post "{url}": no extender transport is configured')
