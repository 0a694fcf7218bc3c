"""The main loop of Cluster Autoscaler: it keeps the timers, computes scale-up and scale-down decisions, and carries them out.

``view`` is the autoscaler's copy of the cluster state. Decisions are computed in a ``Trial``: tentative changes to that copy, which are
undone afterwards. A *pool* is a configured type of machine, and has one node group per zone. A group's *offering* is the cloud's
description of that machine in that zone, with its price and boot time. The ``fleet`` launches and removes the machines. A ``stream`` is a
random number generator: ``decision_stream`` makes one for a single decision, and ``self.stream`` lasts for the whole run. ``view.at`` maps
a row to its node.

Upstream: core/static_autoscaler.go.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial

import numpy as np

from kubesim.api.gpus import GPU
from kubesim.api.problems import Problem
from kubesim.autoscaler.base import Autoscaler, Outlook, describe_pods, has_taint
from kubesim.autoscaler.ca.expanders import Option, choose
from kubesim.autoscaler.ca.groups import Group, make_groups
from kubesim.autoscaler.ca.scale_down import TO_BE_DELETED
from kubesim.autoscaler.ca.scale_up import ScaleUpPlanner, filter_out_schedulable, is_healthy
from kubesim.autoscaler.ca.shrinking import CANDIDATE_TAINT, ScaleDownController
from kubesim.autoscaler.cloud import Cloud, Offering
from kubesim.autoscaler.drain_rules import KeepReason
from kubesim.autoscaler.environment import TICK_NS, Alarm, Environment, next_period, round_up_to_tick
from kubesim.autoscaler.fleet import Cause
from kubesim.autoscaler.options import CLUSTER_AUTOSCALER, CaOptions
from kubesim.autoscaler.records import CA_PREFIX, UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial, format_reason_counts
from kubesim.autoscaler.view import View
from kubesim.kernel.time import SECOND, format_duration, parse_go_duration
from kubesim.scheduler.state import DEVICES
from kubesim.snapshot.model import list_briefly

# A scale-up waits until the oldest pending Pod, and the oldest one that requests GPUs, have these ages.
POD_AGE_NS_MIN, GPU_POD_AGE_NS_MIN = 2 * SECOND, 30 * SECOND
SCALE_UP_DELAY = f"{CA_PREFIX}pod-scale-up-delay"
UNHEALTHY = "too many nodes are unready, so Cluster Autoscaler does nothing"
NO_SLICES = "a new node has no ResourceSlices if its pool has no nodes to copy them from, and cannot help a Pod that claims its devices"


class ClusterAutoscaler(Autoscaler):
    """Runs the loop every ``scan-interval``, but skips the iterations that cannot decide anything new.

    ``priorities`` is the table of the priority expander: patterns of group names by priority.
    """

    name = CLUSTER_AUTOSCALER
    removal_taint = TO_BE_DELETED
    cordons_for_removal = True

    def __init__(self, view: View, cloud: Cloud, environment: Environment, warnings: list[Problem], options: CaOptions) -> None:
        super().__init__(view, cloud, environment, warnings)
        self.options = options
        self.priorities: Mapping[int, list[str]] = options.priorities or {}
        self.groups = make_groups(cloud)
        self.scale_down = ScaleDownController(self, options, self.groups, self.wake_at)
        self._alarm = Alarm(self.kernel, self.loop)  # the timer that runs ``loop``
        self._loop_ns = round_up_to_tick(self.kernel.now_ns)  # the time of the last loop; the first one runs at the next multiple of 100 ms
        self._alarm.set(self._loop_ns)

    def abandon_earlier_removals(self) -> None:
        """Also remove the soft taint from the nodes that the earlier run had found unneeded."""
        super().abandon_earlier_removals()
        for node in self.view.nodes.values():
            if has_taint(node, CANDIDATE_TAINT):
                self.environment.update_node(node, remove=[CANDIDATE_TAINT])

    def group_of(self, node: Node) -> int:
        """Return the index of the group with the node's pool and zone, or -1."""
        offering = node.offering
        of_pool = [group for group in self.groups if offering is not None and group.offering.pool is offering.pool]
        return next((group.index for group in of_pool if offering and group.offering.zone == offering.zone), -1)

    def wake(self, has_new_pod: bool) -> None:
        """Schedule the loop: immediately for a new unschedulable Pod, and at the next scan interval for any other change."""
        if has_new_pod:
            self._alarm.set(self.kernel.now_ns)
        else:
            self.wake_at(self.kernel.now_ns)

    def wake_at(self, time_ns: int, is_background: bool = False) -> None:
        """Schedule the loop for the first scan interval at or after ``time_ns``. Idle detection ignores a background timer."""
        self._alarm.set(next_period(self._loop_ns, self.options.scan_interval_ns, max(time_ns, self.kernel.now_ns)), is_background)

    def _is_healthy(self) -> bool:
        return is_healthy(self.options, len(self.view.rows(UNREADY)), len(self.view.nodes))

    def loop(self) -> None:
        """Scale up if that helps any Pod, and look for nodes to remove."""
        self._loop_ns = self.kernel.now_ns
        self.is_run_scheduled = False  # no further loop is scheduled, so the next change must call ``wake``
        if not self._is_healthy():
            self.warn(UNHEALTHY)
            self.scale_down.reset()
            return
        self.update_template_slices()
        self.warn_of_unusable_pools(pending_pods=())
        may_add = self.adds_nodes and self.may_act()  # ``may_act`` is false while the autoscaler is paused for flapping
        with Trial(self.view) as trial:
            unplaced, placed = filter_out_schedulable(trial, self.decision_stream)
            pods = self._pods_past_delay(unplaced) if unplaced and may_add else []
            awaits_more_pods = bool(pods) and self._are_all_new(pods)
            chosen = self._choose_or_report(trial, pods) if pods and not awaits_more_pods else None
            self.scale_down.plan(trial)
        # Pods that fit on the starting nodes now may not fit when the next loop packs them in another order, so that loop must run.
        if awaits_more_pods or (len(placed) > 1 and self.fleet.awaits_launch):
            self.wake_at(self._loop_ns)
        has_grown = chosen is not None and self._scale_up(*chosen)
        has_shrunk = self.scale_down.act(may_remove=not awaits_more_pods)
        if (may_add and self._grow_to_min()) or has_grown or has_shrunk:
            self._alarm.set(self._loop_ns + TICK_NS)  # after a change of size, run again in 100 ms without waiting for the scan interval

    # ---- scale-up ------------------------------------------------------------------------------------------------------------

    def _scale_up_planner(self) -> ScaleUpPlanner:
        return ScaleUpPlanner(self.view, self.groups, self.options, self.fleet.sizes, self.kernel.now_ns)

    def _scale_up_due_ns(self, pod: Pod) -> int:
        """Return the time from which a Pod may trigger a scale-up. The Pod's annotation can only lengthen the delay."""
        delay_ns = self.options.new_pod_scale_up_delay_ns
        if (text := pod.annotations.get(SCALE_UP_DELAY)) is not None:
            try:
                delay_ns = max(delay_ns, parse_go_duration(text))
            except ValueError:
                self.warn(f"{SCALE_UP_DELAY} is {text!r}, which is no duration such as 90s or 24h, so it is ignored")
        return pod.created_ns + (delay_ns + 1 if delay_ns else 0)  # the Pod must be strictly older than a delay

    def _pods_past_delay(self, pods: list[Pod]) -> list[Pod]:
        """Return the Pods whose scale-up delay has passed, and schedule the loop for the earliest of the others."""
        now_ns, due_ns = self.kernel.now_ns, list(map(self._scale_up_due_ns, pods))
        if later_ns := [time_ns for time_ns in due_ns if time_ns > now_ns]:
            self.wake_at(min(later_ns))
        return [pod for pod, time_ns in zip(pods, due_ns) if time_ns <= now_ns]

    def _are_all_new(self, pods: list[Pod]) -> bool:
        """Return whether the Pods are so new that more may follow. In that case the loop neither adds nor removes nodes."""
        now_ns = self.kernel.now_ns
        gpu_pods_created_ns = [pod.created_ns for pod in pods if pod.facts.requests.real.get(GPU)]  # ``facts`` is the parsed spec
        awaits_gpu_pods = bool(gpu_pods_created_ns) and now_ns < min(gpu_pods_created_ns) + GPU_POD_AGE_NS_MIN
        return awaits_gpu_pods or all(now_ns < pod.created_ns + POD_AGE_NS_MIN for pod in pods)

    def _best_option(self, planner: ScaleUpPlanner, trial: Trial, pods: list[Pod]) -> tuple[Option, str] | None:
        """Return the scale-up option that the expanders choose and an explanation, or None if no group can help."""
        stream = self.decision_stream("estimate")
        if not (options := planner.options(trial, pods, stream)):
            return None
        best, expander_steps = choose(options, self.options.expander, len(self.view.nodes), self.priorities, stream)
        return best, planner.describe(best, options, expander_steps)

    def _choose_or_report(self, trial: Trial, pods: list[Pod]) -> tuple[Option, str] | None:
        """Return the result of ``_best_option``. If no group can help, record a NotTriggerScaleUp Event on the Pods."""
        planner = self._scale_up_planner()
        if chosen := self._best_option(planner, trial, pods):
            if "priority" in self.options.expander and not self.priorities:
                self.warn("the priority expander has no effect without its ConfigMap or the option priorities")
            return chosen
        self.warn_of_unusable_pools(pods)
        unreported = [
            pod for pod in pods if self.environment.records_events and pod.uid not in self.last_event_messages and pod.node is None
        ]
        if unreported:
            for pod, reasons in zip(unreported, planner.reasons(trial, unreported)):
                summary = format_reason_counts(Counter(reason for each in reasons.values() for reason in each))
                self.record_event(pod.uid, pod, "Normal", "NotTriggerScaleUp", f"pod didn't trigger scale-up: {summary}")
        self._wake_after_backoffs()
        return None

    def warn_of_devices(self, pod: Pod) -> None:
        """Warn if no pool has devices, or if a pool has no node that could show them."""
        if pod.facts.features & DEVICES:
            without = [each for each in self.cloud.offerings if not any(spec.get("devices") for spec in each.template.slices)]
            if len(without) == len(self.cloud.offerings) or not all(self.fleet.sizes[each.pool.name] for each in without):
                self.warn(NO_SLICES, "pools")

    def _wake_after_backoffs(self) -> None:
        """Schedule the loop for the end of each backoff. A retry that is certain to fail gets a background timer."""
        for group in self.groups:
            if group.backoff_until_ns > self.kernel.now_ns:
                self.wake_at(group.backoff_until_ns, is_background=self.is_too_slow(group.offering) or group.offering.stock_out_count > 0)

    def is_too_slow(self, offering: Offering) -> bool:
        """Return whether the nodes of an offering take longer to start than ``max-node-provision-time``."""
        return offering.provision_time_ns > self.options.max_node_provision_time_ns

    def _grow_to_min(self) -> bool:
        """With ``enforce-node-group-min-size``, grow the pools that are below their minimum. Return whether any has grown."""
        has_grown = False
        if self.options.enforce_node_group_min_size:
            for group in self.groups:
                pool = group.offering.pool
                if (missing := pool.min - self.fleet.sizes[pool.name]) > 0:
                    planner = self._scale_up_planner()
                    if planner.why_cannot_grow(group):
                        self._wake_after_backoffs()
                        continue
                    other_zones = [
                        each
                        for each in self.groups
                        if each.offering.pool is pool and each is not group and not planner.why_cannot_grow(each)
                    ]
                    option = Option(group, node_count=missing, pods=[], similar=other_zones)
                    has_grown |= self._scale_up(option, "enforce-node-group-min-size is set")
        return has_grown

    def _scale_up(self, option: Option, explanation: str) -> bool:
        """Resize the option's groups one after the other. Return True if at least one was resized and none failed."""
        cause = Cause(f"for {describe_pods(option.pods)}" if option.pods else "to reach the pool's min", len(option.pods), explanation)
        resizes = []
        for group, count in self._scale_up_planner().distribute_nodes(option, self.stream).items():
            size = int(np.count_nonzero(self.view.columns.group_N == group.index))
            if group.offering.stock_out_count:  # an injected fault has made this machine type sold out
                self.fleet.failed(group.offering, "sold out")
                self._scale_up_failed(group, "FailedToScaleUpGroup", f"Scale-up failed for group {group.name}: out of resources")
                return False
            self._launch(group, count, cause)
            message = f"Scale-up: group {group.name} size set to {size + count} instead of {size} (max: {group.offering.pool.max})"
            self.environment.event(None, "Normal", "ScaledUpGroup", message)  # None: the Event is about the autoscaler itself
            resizes.append(f"{{{group.name} {size}->{size + count} (max: {group.offering.pool.max})}}")
        if resizes and self.environment.records_events:
            for pod in option.pods:
                self.environment.event(pod, "Normal", "TriggeredScaleUp", f"pod triggered scale-up: [{' '.join(resizes)}]")
        return bool(resizes)

    def _launch(self, group: Group, count: int, cause: Cause) -> None:
        timeout_ns = self.options.max_node_provision_time_ns
        message = f"Nodes added to group {group.name} failed to register within {format_duration(timeout_ns)}"
        timed_out = partial(self._scale_up_failed, group, "ScaleUpTimedOut", message)
        for _ in range(count):
            node = self.fleet.launch(group.offering, group.offering.template, cause, timeout_ns, timed_out)
            self.view.columns.group_N[node.row] = group.index
        self.scale_down.pause(self.options.scale_down_delay_after_add_ns, "scale-down-delay-after-add")

    def _scale_up_failed(self, group: Group, reason: str, message: str) -> None:
        group.back_off(self.options, self.kernel.now_ns)
        self.environment.event(None, "Warning", reason, message)
        self.wake(has_new_pod=False)

    # ---- explanations --------------------------------------------------------------------------------------------------------

    @contextmanager
    def _explanation_trial(self) -> Iterator[Trial]:
        """Yield a trial that also restores each Pod's ``last_fit_row`` (the node that it last fitted on), so the next decision is
        unaffected.
        """
        saved_rows = {pod: pod.last_fit_row for pod in self.view.pods.values()}
        with Trial(self.view) as trial:
            yield trial
        for pod, row in saved_rows.items():
            pod.last_fit_row = row

    def managed_keep_reason(self, node: Node) -> KeepReason:
        """Return why a node that this autoscaler manages has not been removed."""
        return self.scale_down.keep_reason_of(node) if self._is_healthy() else KeepReason("ClusterUnhealthy", UNHEALTHY)

    def why_no_node(self, pod: Pod) -> Outlook:
        """Name the starting node that the Pod waits for, or explain why each group cannot give it a node."""
        if not self._is_healthy():
            return Outlook(UNHEALTHY)
        self.update_template_slices()
        with self._explanation_trial() as trial:
            unplaced, placed = filter_out_schedulable(trial, self.decision_stream)
            if pod in placed:  # ``placed`` maps a Pod to the row of the node that it fits on
                return Outlook(self.describe_planned_node(self.view.at[placed[pod]]))
            planner = self._scale_up_planner()
            reasons = planner.reasons(trial, [pod])[0]
            best = self._best_option(planner, trial, unplaced)
        if fitting_groups := [name for name, each in reasons.items() if not each]:
            if (wait_ns := self._scale_up_due_ns(pod) - self.kernel.now_ns) > 0:
                setting = SCALE_UP_DELAY if SCALE_UP_DELAY in pod.annotations else "new-pod-scale-up-delay"
                return Outlook(f"{setting} delays its scale-up for another {format_duration(round(wait_ns, -9))}")  # in whole seconds
            message = f"a scale-up is due: it fits a new node of {', '.join(fitting_groups)}"
            if best is None:
                return Outlook(message)
            _, explanation = best
            return Outlook(f"{message}. Next, {explanation}")
        groups_by_reason: dict[str, list[str]] = {}
        for name, objections in reasons.items():
            groups_by_reason.setdefault(_join_objections(objections), []).append(name)
        by_pool = "; ".join(f"{list_briefly(names)}: {reason}" for reason, names in groups_by_reason.items())
        return Outlook(f"no pool can give it a node: {by_pool}", is_refusal=True)


def _join_objections(objections: list[str]) -> str:
    """Sort the objections with a slash, such as missing extended resources, to the end. A direct replay orders requests differently."""
    extended = sorted(each for each in objections if "/" in each)
    others = [each for each in objections if "/" not in each]
    return ", ".join([*others, *extended])
