"""Empty one node: evict its Pods, try again where a PodDisruptionBudget refuses, and wait until they are gone."""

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
    """How to drain. ``give_up_ns`` and ``force_ns`` count from the first evictions; ``protects`` says until when a Pod must stay."""

    protects: Callable[[Pod], int]
    event: tuple[str, str]  # the reason and the message, on each evicted Pod
    delay_ns: int = 0
    give_up_ns: int = NEVER_NS
    force_ns: int = NEVER_NS
    grace_seconds_max: int | None = None


class Drain:
    """One node's drain. ``done`` is told whether the node is empty now. DaemonSet and static Pods stay, and go with the node."""

    def __init__(self, environment: Environment, node: Node, policy: DrainPolicy, done: Callable[[bool], object]) -> None:
        self._environment, self._node, self._policy, self._done = environment, node, policy, done
        self._start_ns = environment.kernel.now_ns + policy.delay_ns
        self._alarm = Alarm(environment.kernel, self._step)
        self._uids: set[str] | None = None  # a Pod that tolerates the taints may come back; it is not evicted twice
        self._tried_ns = -NEVER_NS
        self.evicted: dict[str, Pod] = {}
        self._alarm.set(self._start_ns)

    def wake(self) -> None:
        """Something changed, so a refused eviction may be accepted now."""
        self._alarm.set(max(self._start_ns, self._tried_ns + RETRY_NS, self._environment.kernel.now_ns + POLL_NS))

    def cancel(self) -> None:
        """Stop."""
        self._alarm.cancel()

    def _step(self) -> None:
        now_ns, policy = self._environment.kernel.now_ns, self._policy
        if self._uids is None:
            self._uids = {pod.uid for pod in self._node.pods.values() if not pod.is_daemon and not pod.is_mirror}
        pods = [pod for pod in self._node.pods.values() if pod.uid in self._uids and not _is_stuck(pod, now_ns)]
        staying = [pod for pod in pods if not pod.info.is_terminating and pod.uid not in self.evicted]
        if not pods or (staying and now_ns > self._start_ns + policy.give_up_ns):
            self._done(not pods)
            return
        ordinary = [pod for pod in pods if pod.facts.priority < CRITICAL_PRIORITY]
        wave = [pod for pod in staying if pod.facts.priority < CRITICAL_PRIORITY or not ordinary]
        if wave and now_ns >= self._tried_ns + RETRY_NS:
            self._evict(wave, now_ns)
        if len(staying) < len(pods):
            self._alarm.set(now_ns + POLL_NS)
        elif (deadline_ns := min(policy.give_up_ns + 1, policy.force_ns)) < NEVER_NS:
            self._alarm.set(max(self._start_ns + deadline_ns, self._tried_ns + RETRY_NS))
        self._alarm.set(self._tried_ns + RETRY_NS if self._tried_ns == now_ns else now_ns + RETRY_NS, is_background=True)

    def _evict(self, pods: list[Pod], now_ns: int) -> None:
        self._tried_ns = now_ns
        forces = now_ns >= self._start_ns + self._policy.force_ns
        for pod in sorted(pods, key=lambda each: each.order[2:]):
            if forces or self._policy.protects(pod) <= now_ns:
                self._environment.evict(pod, self._policy.grace_seconds_max, partial(self._answered, pod), forces)

    def _answered(self, pod: Pod, is_accepted: bool) -> None:
        if is_accepted:
            self.evicted[pod.uid] = pod
            self._environment.event(pod, "Normal", *self._policy.event)
            self._alarm.set(self._environment.kernel.now_ns + POLL_NS)


def _is_stuck(pod: Pod, now_ns: int) -> bool:
    return pod.info.is_terminating and now_ns > parse_time(pod.obj["metadata"]["deletionTimestamp"]) + STUCK_NS
