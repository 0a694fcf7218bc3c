"""Drain a node for an autoscaler: evict its Pods, retry the evictions that a PodDisruptionBudget refuses, and wait for the Pods to end.

The ``Environment`` sends the evictions and Events. ``Node`` and ``Pod`` are the autoscaler's records of those objects. ``pod.obj`` is a
Pod's API object, ``pod.info`` the scheduler's record of it, and ``pod.facts`` its parsed spec.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from kubesim.autoscaler.environment import Alarm, Environment
from kubesim.autoscaler.records import Node, Pod
from kubesim.kernel.time import MINUTE, SECOND, parse_time

POLL_NS, RETRY_NS = SECOND, 10 * SECOND
STUCK_NS = MINUTE  # a Pod that is still there this long after its grace period is not waited for
CRITICAL_PRIORITY = 2_000_000_000
NEVER_NS = 2**62


class DrainPolicy(NamedTuple):
    """The settings of a drain.

    Attributes:
        protected_until_ns: A function that returns the time until which a Pod must not be evicted.
        event: The reason and the message of the Event that is recorded on each evicted Pod.
        delay_ns: The wait before the first evictions.
        give_up_ns: How long after the end of the delay the drain fails if a Pod is still not evicted.
        force_ns: How long after the end of the delay the remaining Pods are deleted, bypassing ``protected_until_ns`` and
            PodDisruptionBudgets.
        grace_seconds_max: A cap on the Pods' termination grace periods.
    """

    protected_until_ns: Callable[[Pod], int]
    event: tuple[str, str]
    delay_ns: int = 0
    give_up_ns: int = NEVER_NS
    force_ns: int = NEVER_NS
    grace_seconds_max: int | None = None


class Drain:
    """The drain of one node. ``done`` is called with True when the node is empty, or with False if the drain gives up.

    DaemonSet Pods and static Pods are not evicted. Critical Pods are evicted after all others are gone.
    """

    def __init__(self, environment: Environment, node: Node, policy: DrainPolicy, done: Callable[[bool], object]) -> None:
        self._environment, self._node, self._policy, self._done = environment, node, policy, done
        self._start_ns = environment.kernel.now_ns + policy.delay_ns
        self._alarm = Alarm(environment.kernel, self._poll)  # calls ``_poll`` at the earliest of the times that are set
        self._uids: set[str] | None = None  # the Pods at the start; replacements that land on this node are not evicted
        self._last_attempt_ns = -NEVER_NS
        self._is_woken = False  # a further change cannot bring the next poll forward
        self.evicted: dict[str, Pod] = {}
        self._alarm.set(self._start_ns)

    def wake(self) -> None:
        """Schedule a retry after a change in the cluster, since a refused eviction may be accepted now."""
        if not self._is_woken:
            self._is_woken = True
            self._alarm.set(max(self._start_ns, self._last_attempt_ns + RETRY_NS, self._environment.kernel.now_ns + POLL_NS))

    def cancel(self) -> None:
        """Stop the drain without calling ``done``."""
        self._alarm.cancel()

    def _poll(self) -> None:
        """Finish the drain if the node is empty or the time is up. Otherwise evict what can be evicted, and schedule the next poll."""
        now_ns, policy = self._environment.kernel.now_ns, self._policy
        self._is_woken = False
        if self._uids is None:
            self._uids = {pod.uid for pod in self._node.pods.values() if not pod.is_daemon and not pod.is_mirror}
        pods = [pod for pod in self._node.pods.values() if pod.uid in self._uids and not _is_stuck(pod, now_ns)]
        not_evicted = [pod for pod in pods if not pod.info.is_terminating and pod.uid not in self.evicted]
        if not pods or (not_evicted and now_ns > self._start_ns + policy.give_up_ns):
            is_drained = not pods
            self._done(is_drained)
            return
        non_critical = [pod for pod in pods if pod.facts.priority < CRITICAL_PRIORITY]
        to_evict = [pod for pod in not_evicted if pod.facts.priority < CRITICAL_PRIORITY or not non_critical]
        if to_evict and now_ns >= self._last_attempt_ns + RETRY_NS:
            self._evict(to_evict, now_ns)
        deadline_ns = min(policy.give_up_ns + 1, policy.force_ns)  # counted from ``_start_ns``
        if len(not_evicted) < len(pods):  # some Pods are terminating
            self._alarm.set(now_ns + POLL_NS)
        elif deadline_ns < NEVER_NS:
            self._alarm.set(max(self._start_ns + deadline_ns, self._last_attempt_ns + RETRY_NS))
        # Retry refused evictions with a background timer, so that a blocked drain does not keep the cluster from counting as idle.
        self._alarm.set(now_ns + RETRY_NS, is_background=True)

    def _evict(self, pods: list[Pod], now_ns: int) -> None:
        self._last_attempt_ns = now_ns
        is_forced = now_ns >= self._start_ns + self._policy.force_ns
        for pod in sorted(pods, key=_oldest_first):
            if is_forced or self._policy.protected_until_ns(pod) <= now_ns:
                self._environment.evict(pod, self._policy.grace_seconds_max, partial(self._on_eviction_response, pod), is_forced)

    def _on_eviction_response(self, pod: Pod, is_accepted: bool) -> None:
        if is_accepted:
            self.evicted[pod.uid] = pod
            self._environment.event(pod, "Normal", *self._policy.event)
            self._alarm.set(self._environment.kernel.now_ns + POLL_NS)


def _oldest_first(pod: Pod) -> tuple[int, int]:
    _, _, created_ns, sequence_number = pod.order
    return created_ns, sequence_number


def _is_stuck(pod: Pod, now_ns: int) -> bool:
    return pod.info.is_terminating and now_ns > parse_time(pod.obj["metadata"]["deletionTimestamp"]) + STUCK_NS
