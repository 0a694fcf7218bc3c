"""Cluster Autoscaler's loop: it keeps the timers, asks for the decisions, and acts on them. Upstream: core/static_autoscaler.go."""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial

import numpy as np

from kubesim.api.gpus import GPU
from kubesim.api.problems import Problem
from kubesim.autoscaler.base import Autoscaler, pods_text
from kubesim.autoscaler.ca.expanders import Option, choose
from kubesim.autoscaler.ca.groups import Group, make_groups
from kubesim.autoscaler.ca.scale_up import ScaleUp, is_healthy, unhelped_pods
from kubesim.autoscaler.ca.shrinking import Shrinking
from kubesim.autoscaler.cloud import Cloud
from kubesim.autoscaler.drain_rules import Stay
from kubesim.autoscaler.environment import TICK_NS, Alarm, Environment, next_period, whole_tick
from kubesim.autoscaler.fleet import Cause
from kubesim.autoscaler.options import CLUSTER_AUTOSCALER, CaOptions
from kubesim.autoscaler.records import CA_PREFIX, UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial, summed
from kubesim.autoscaler.view import View
from kubesim.kernel.time import SECOND, format_duration, parse_go_duration
from kubesim.snapshot.model import some

POD_AGE_NS_MIN, GPU_POD_AGE_NS_MIN = 2 * SECOND, 30 * SECOND
SCALE_UP_DELAY = f"{CA_PREFIX}pod-scale-up-delay"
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
        """Scale up if that helps any Pod, and look for nodes to remove."""
        self._loop_ns, self.is_awake = self.kernel.now_ns, False
        if not self._is_healthy():
            self.warn(UNHEALTHY)
            self.shrinking.reset()
            return
        self.check_pools(())
        may_add = self.adds_nodes and self.may_act()
        with Trial(self.view) as trial:
            unhelped, placed = unhelped_pods(trial, self.draws)
            pods = self._old_enough(unhelped) if unhelped and may_add else []
            is_settling = bool(pods) and self._are_all_new(pods)
            chosen = self._choose(trial, pods) if pods and not is_settling else None
            self.shrinking.plan(trial)
        if is_settling or (self.fleet.starting and len(placed) > 1):  # the next loop may pack them worse
            self.wake_at(self._loop_ns)
        has_grown = chosen is not None and self._scale_up(*chosen)
        has_shrunk = self.shrinking.act(may_remove=not is_settling)
        if (may_add and self._grow_to_min()) or has_grown or has_shrunk:
            self._alarm.set(self._loop_ns + TICK_NS)

    # ---- scale-up ------------------------------------------------------------------------------------------------------------

    def _limits(self) -> ScaleUp:
        return ScaleUp(self.view, self.groups, self.options, self.fleet.sizes, self.kernel.now_ns)

    def _due_ns(self, pod: Pod) -> int:
        """From when a Pod may cause a scale-up. Its annotation can only lengthen the delay."""
        delay_ns = self.options.new_pod_scale_up_delay_ns
        if (text := pod.annotations.get(SCALE_UP_DELAY)) is not None:
            try:
                delay_ns = max(delay_ns, parse_go_duration(text))
            except ValueError:
                self.warn(f"{SCALE_UP_DELAY} is {text!r}, which is no duration such as 90s or 24h, so it is ignored")
        return pod.created_ns + delay_ns + bool(delay_ns)

    def _old_enough(self, pods: list[Pod]) -> list[Pod]:
        now_ns, due_ns = self.kernel.now_ns, list(map(self._due_ns, pods))
        if later_ns := [time_ns for time_ns in due_ns if time_ns > now_ns]:
            self.wake_at(min(later_ns))
        return [pod for pod, time_ns in zip(pods, due_ns) if time_ns <= now_ns]

    def _are_all_new(self, pods: list[Pod]) -> bool:
        """More Pods may be on their way then, so the loop neither adds nor removes nodes."""
        now_ns, with_gpu = self.kernel.now_ns, [pod.created_ns for pod in pods if pod.facts.requests.real.get(GPU)]
        awaits_gpu_pods = bool(with_gpu) and now_ns < min(with_gpu) + GPU_POD_AGE_NS_MIN
        return awaits_gpu_pods or all(now_ns < pod.created_ns + POD_AGE_NS_MIN for pod in pods)

    def _best(self, limits: ScaleUp, trial: Trial, pods: list[Pod]) -> tuple[Option, str] | None:
        """The option that wins, and why."""
        stream = self.draws("estimate")
        if not (options := limits.options(trial, pods, stream)):
            return None
        best, steps = choose(options, self.options.expander, len(self.view.nodes), self.priorities, stream)
        return best, limits.describe(best, options, steps)

    def _choose(self, trial: Trial, pods: list[Pod]) -> tuple[Option, str] | None:
        limits = self._limits()
        if chosen := self._best(limits, trial, pods):
            if "priority" in self.options.expander and not self.priorities:
                self.warn("the priority expander has no effect without its ConfigMap or the option priorities")
            return chosen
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

    def _grow_to_min(self) -> bool:
        """Returns whether any pool has grown."""
        has_grown = False
        for group in self.groups if self.options.enforce_node_group_min_size else ():
            pool = group.offering.pool
            if (missing := pool.min - self.fleet.sizes[pool.name]) > 0:
                limits = self._limits()
                if limits.obstacle(group):
                    self._await_backoffs()
                    continue
                zones = [each for each in self.groups if each.offering.pool is pool and each is not group and not limits.obstacle(each)]
                has_grown |= self._scale_up(Option(group, missing, [], zones), "enforce-node-group-min-size is set")
        return has_grown

    def _scale_up(self, option: Option, choice: str) -> bool:
        """Resize the groups one after the other, until one fails. Returns whether none did."""
        cause = Cause(f"for {pods_text(option.pods)}" if option.pods else "to reach the pool's min", len(option.pods), choice)
        steps = []
        for group, count in self._limits().deal(option, self.stream).items():
            size = int(np.count_nonzero(self.view.columns.group_N == group.index))
            if group.offering.stock_outs:
                self.fleet.failed(group.offering, "sold out")
                self._failed(group, "FailedToScaleUpGroup", f"Scale-up failed for group {group.name}: out of resources")
                return False
            self._launch(group, count, cause)
            message = f"Scale-up: group {group.name} size set to {size + count} instead of {size} (max: {group.offering.pool.max})"
            self.environment.event(None, "Normal", "ScaledUpGroup", message)
            steps.append(f"{{{group.name} {size}->{size + count} (max: {group.offering.pool.max})}}")
        for pod in option.pods if steps and self.environment.records_events else ():
            self.environment.event(pod, "Normal", "TriggeredScaleUp", f"pod triggered scale-up: [{' '.join(steps)}]")
        return bool(steps)

    def _launch(self, group: Group, count: int, cause: Cause) -> None:
        timeout_ns = self.options.max_node_provision_time_ns
        message = f"Nodes added to group {group.name} failed to register within {format_duration(timeout_ns)}"
        timed_out = partial(self._failed, group, "ScaleUpTimedOut", message)
        for _ in range(count):
            node = self.fleet.launch(group.offering, group.offering.template, cause, timeout_ns, timed_out)
            self.view.columns.group_N[node.row] = group.index
        self.shrinking.pause(self.options.scale_down_delay_after_add_ns, "scale-down-delay-after-add")

    def _failed(self, group: Group, reason: str, message: str) -> None:
        group.back_off(self.options, self.kernel.now_ns)
        self.environment.event(None, "Warning", reason, message)
        self.wake(False)

    # ---- explanations --------------------------------------------------------------------------------------------------------

    @contextmanager
    def _question(self) -> Iterator[Trial]:
        """A trial after which the Pods have their hints back, so that a question does not change the next decision."""
        hints = {pod: pod.hint for pod in self.view.pods.values()}
        with Trial(self.view) as trial:
            yield trial
        for pod, hint in hints.items():
            pod.hint = hint

    def managed_stay(self, node: Node) -> Stay:
        """See ``Shrinking.why_stays``."""
        return self.shrinking.why_stays(node) if self._is_healthy() else Stay("ClusterUnhealthy", UNHEALTHY)

    def why_no_node(self, pod: Pod) -> str:
        """The upcoming node that the Pod waits for, or what speaks against each group."""
        if not self._is_healthy():
            return UNHEALTHY
        with self._question() as trial:
            unhelped, placed = unhelped_pods(trial, self.draws)
            if pod in placed:
                return self.planned_on(self.view.at[placed[pod]])
            limits = self._limits()
            reasons, best = limits.reasons(trial, [pod])[0], self._best(limits, trial, unhelped)
        if able := [name for name, each in reasons.items() if not each]:
            if (wait_ns := self._due_ns(pod) - self.kernel.now_ns) > 0:
                setting = SCALE_UP_DELAY if SCALE_UP_DELAY in pod.annotations else "new-pod-scale-up-delay"
                return f"{setting} delays its scale-up for another {format_duration(round(wait_ns, -9))}"
            return f"a scale-up is due: it fits a new node of {', '.join(able)}" + (f". Next, {best[1]}" if best else "")
        groups: dict[str, list[str]] = {}
        for name, against in reasons.items():
            groups.setdefault(", ".join(against), []).append(name)
        return "no pool can give it a node: " + "; ".join(f"{some(names)}: {reason}" for reason, names in groups.items())
