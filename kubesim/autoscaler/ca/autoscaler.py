"""Cluster Autoscaler's loop: it keeps the timers, asks for the decisions, and acts on them. Upstream: core/static_autoscaler.go."""

from collections import Counter
from collections.abc import Mapping
from functools import partial

import numpy as np

from kubesim.api.gpus import GPU
from kubesim.api.problems import Problem
from kubesim.autoscaler.base import Autoscaler, pods_text
from kubesim.autoscaler.ca.expanders import Option, narrow
from kubesim.autoscaler.ca.groups import Group, make_groups
from kubesim.autoscaler.ca.scale_up import ScaleUp, is_healthy, unhelped_pods
from kubesim.autoscaler.ca.shrinking import Shrinking
from kubesim.autoscaler.cloud import Cloud
from kubesim.autoscaler.drain_rules import Stay
from kubesim.autoscaler.environment import TICK_NS, Alarm, Environment, next_period, whole_tick
from kubesim.autoscaler.options import CLUSTER_AUTOSCALER, CaOptions
from kubesim.autoscaler.records import UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial, summed
from kubesim.autoscaler.view import View
from kubesim.kernel.time import SECOND, format_duration
from kubesim.snapshot.model import some

POD_AGE_NS_MIN, GPU_POD_AGE_NS_MIN = 2 * SECOND, 30 * SECOND
UNHEALTHY = "too many nodes are unready, so Cluster Autoscaler does nothing"


class ClusterAutoscaler(Autoscaler):
    """Loops run every ``scan-interval``, but only those that can decide anything new. ``priorities`` is the expander's table."""

    name = CLUSTER_AUTOSCALER

    def __init__(self, view: View, cloud: Cloud, environment: Environment, warnings: list[Problem], options: CaOptions) -> None:
        super().__init__(view, cloud, environment, warnings)
        self.options = options
        self.priorities: Mapping[int, list[str]] = options.priorities or {}
        self.groups = make_groups(cloud)
        self.shrinking = Shrinking(self, options, self.groups, self.wake_at)
        self._alarm = Alarm(self.kernel, self.loop)
        self._loop_ns = whole_tick(self.kernel.now_ns)
        self._alarm.set(self._loop_ns)

    def group_of(self, node: Node) -> int:
        """The group of its pool and zone."""
        offering = node.offering
        of_pool = [group for group in self.groups if offering is not None and group.offering.pool is offering.pool]
        return next((group.index for group in of_pool if offering and group.offering.zone == offering.zone), -1)

    def wake(self, has_new_pod: bool) -> None:
        """A new unschedulable Pod starts a loop at once; any other change waits for the next one."""
        if has_new_pod:
            self._alarm.set(self.kernel.now_ns)
        else:
            self.wake_at(self.kernel.now_ns)

    def wake_at(self, time_ns: int, is_background: bool = False) -> None:
        """Run the first regular loop that is not before this time."""
        self._alarm.set(next_period(self._loop_ns, self.options.scan_interval_ns, max(time_ns, self.kernel.now_ns)), is_background)

    def _is_healthy(self) -> bool:
        return is_healthy(self.options, len(self.view.rows(UNREADY)), len(self.view.nodes))

    def loop(self) -> None:
        """Scale up if that helps any Pod; otherwise look for nodes to remove."""
        self._loop_ns, self.is_awake = self.kernel.now_ns, False
        if not self._is_healthy():
            self.warn(UNHEALTHY)
            self.shrinking.reset()
            return
        self.check_pools(())
        with Trial(self.view) as trial:
            pods = unhelped_pods(trial)
            chosen = (self._choose(trial, pods) or self._below_min()) if self.adds_nodes and self.may_act() else None
            if chosen is None:
                self.shrinking.plan(trial)
        if chosen is not None:
            self._scale_up(chosen)
        if chosen is not None or self.shrinking.act():
            self._alarm.set(self._loop_ns + TICK_NS)

    # ---- scale-up ------------------------------------------------------------------------------------------------------------

    def _limits(self) -> ScaleUp:
        return ScaleUp(self.view, self.groups, self.options, self.fleet.sizes, self.kernel.now_ns)

    def _old_enough(self, pods: list[Pod]) -> list[Pod]:
        """The Pods to help now. More may be on their way, so very new ones wait for the next loop."""
        now_ns, delay_ns = self.kernel.now_ns, self.options.new_pod_scale_up_delay_ns
        old = [pod for pod in pods if now_ns - pod.created_ns >= delay_ns]
        with_gpu = [pod.created_ns for pod in old if pod.facts.requests.real.get(GPU)]
        awaits_gpu_pods = bool(with_gpu) and now_ns < min(with_gpu) + GPU_POD_AGE_NS_MIN
        if awaits_gpu_pods or all(now_ns < pod.created_ns + POD_AGE_NS_MIN for pod in old):
            old = []
        if len(old) < len(pods):
            self.wake_at(now_ns)
        return old

    def _choose(self, trial: Trial, pods: list[Pod]) -> Option | None:
        pods = pods and self._old_enough(pods)
        if not pods:
            return None
        limits = self._limits()
        if options := limits.options(trial, pods):
            if "priority" in self.options.expander and not self.priorities:
                self.warn("the priority expander has no effect without its ConfigMap or the option priorities")
            best: Option = self.stream.choice(narrow(options, self.options.expander, len(self.view.nodes), self.priorities))
            return best
        self.check_pools(pods)
        untold = [pod for pod in pods if self.environment.records_events and pod.uid not in self.told and pod.node is None]
        for pod, reasons in zip(untold, limits.reasons(trial, untold) if untold else ()):
            counted = summed(Counter(reason for each in reasons.values() for reason in each))
            self.tell(pod.uid, pod, "Normal", "NotTriggerScaleUp", f"pod didn't trigger scale-up: {counted}")
        self._await_backoffs()
        return None

    def _await_backoffs(self) -> None:
        """A retry that is bound to fail does not keep the cluster busy."""
        for group in self.groups:
            if group.backoff_until_ns > self.kernel.now_ns:
                is_too_slow = group.offering.provision_time_ns > self.options.max_node_provision_time_ns
                self.wake_at(group.backoff_until_ns, is_too_slow or group.offering.stock_outs > 0)

    def _below_min(self) -> Option | None:
        sizes = self.fleet.sizes
        for group in self.groups if self.options.enforce_node_group_min_size else ():
            if (missing := group.offering.pool.min - sizes[group.offering.pool.name]) > 0:
                limits = self._limits()
                if not limits.obstacle(group):
                    zones = [other for other in self.groups if other.offering.pool is group.offering.pool and not limits.obstacle(other)]
                    return Option(group, missing, [], zones)
                self._await_backoffs()
        return None

    def _scale_up(self, option: Option) -> None:
        reason = f"for {pods_text(option.pods)}" if option.pods else "to reach the pool's min"
        steps = []
        for group, count in self._limits().deal(option).items():
            size = int(np.count_nonzero(self.view.columns.group_N == group.index))
            if group.offering.stock_outs:
                self.fleet.failed(group.offering, "sold out")
                self._failed(group, "FailedToScaleUpGroup", f"Scale-up failed for group {group.name}: out of resources")
                continue
            self._launch(group, count, reason, len(option.pods))
            message = f"Scale-up: group {group.name} size set to {size + count} instead of {size} (max: {group.offering.pool.max})"
            self.environment.event(None, "Normal", "ScaledUpGroup", message)
            steps.append(f"{{{group.name} {size}->{size + count} (max: {group.offering.pool.max})}}")
        for pod in option.pods if steps else ():
            self.environment.event(pod, "Normal", "TriggeredScaleUp", f"pod triggered scale-up: [{' '.join(steps)}]")

    def _launch(self, group: Group, count: int, reason: str, pod_count: int) -> None:
        timeout_ns = self.options.max_node_provision_time_ns
        message = f"Nodes added to group {group.name} failed to register within {format_duration(timeout_ns)}"
        timed_out = partial(self._failed, group, "ScaleUpTimedOut", message)
        for _ in range(count):
            node = self.fleet.launch(group.offering, group.offering.template, reason, pod_count, timeout_ns, timed_out)
            self.view.columns.group_N[node.row] = group.index
        self.shrinking.pause(self.options.scale_down_delay_after_add_ns)

    def _failed(self, group: Group, reason: str, message: str) -> None:
        group.back_off(self.options, self.kernel.now_ns)
        self.environment.event(None, "Warning", reason, message)
        self.wake(False)

    # ---- explanations --------------------------------------------------------------------------------------------------------

    def managed_stay(self, node: Node) -> Stay:
        """See ``Shrinking.why_stays``."""
        return self.shrinking.why_stays(node) if self._is_healthy() else Stay("ClusterUnhealthy", UNHEALTHY)

    def why_no_node(self, pod: Pod) -> str:
        """The upcoming node that the Pod waits for, or what speaks against each group."""
        if not self._is_healthy():
            return UNHEALTHY
        with Trial(self.view) as trial:
            hints = {each: each.hint for each in self.view.pods.values()}
            is_helped, row = pod not in unhelped_pods(trial), pod.hint
            for each, hint in hints.items():  # a question must not change the next decision
                each.hint = hint
            if is_helped:
                return self.planned_on(self.view.at[row])
            reasons = self._limits().reasons(trial, [pod])[0]
        if able := [name for name, each in reasons.items() if not each]:
            return f"a scale-up is due: it fits a new node of {', '.join(able)}"
        groups: dict[str, list[str]] = {}
        for name, against in reasons.items():
            groups.setdefault(", ".join(against), []).append(name)
        return "no pool can give it a node: " + "; ".join(f"{some(names)}: {reason}" for reason, names in groups.items())
