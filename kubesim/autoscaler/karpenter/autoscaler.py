"""Karpenter's provisioning loop, which launches nodes for unschedulable Pods. ``disruption.py`` removes nodes.

1. ``wake`` collects unschedulable Pods into a *batch*, until no new one has arrived for a while.
2. ``provision`` simulates placing the batch. Each Pod goes to an existing node, or to a *claim*, a planned node (upstream's NodeClaim).
3. ``launch`` starts each claim as its cheapest *offering*, which is an instance type in one zone with one capacity type.

``view`` is the autoscaler's copy of the cluster, in which a node's row indexes ``view.at`` and the ``_N`` arrays. ``fleet`` launches and
removes nodes. A ``Trial`` places Pods tentatively and undoes that on exit. ``state.planned`` has the node that the last batch chose for
each pending Pod. ``pod.node`` is None for a pending Pod, and is set for one that must move off a node that is being removed.

Upstream: pkg/controllers/provisioning/{batcher,provisioner}.go.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial

from kubesim.api.device_claims import CLASS_RESOURCE_PREFIX
from kubesim.api.meta import name_of
from kubesim.api.problems import ManifestError, Problem
from kubesim.api.reading.documents import value_at
from kubesim.autoscaler.base import INTERRUPTED, Autoscaler, Outlook, describe_pods
from kubesim.autoscaler.cloud import Cloud, Offering
from kubesim.autoscaler.drain_rules import DISRUPTED_TAINT, KeepReason
from kubesim.autoscaler.environment import Alarm, Environment, next_period
from kubesim.autoscaler.fleet import Cause
from kubesim.autoscaler.karpenter.batch import Batch
from kubesim.autoscaler.karpenter.catalogue import Choice
from kubesim.autoscaler.karpenter.claims import Claim
from kubesim.autoscaler.karpenter.disruption import NOMINATION_NS, Disruption
from kubesim.autoscaler.karpenter.node_pools import NodePool, read_node_pool
from kubesim.autoscaler.karpenter.reasons import stall_warning, why_chosen, why_failed, why_passed_over
from kubesim.autoscaler.karpenter.state import State
from kubesim.autoscaler.options import KARPENTER, REGISTRATION_NS_MAX, KarpenterOptions
from kubesim.autoscaler.records import DELETING, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.autoscaler.view import View
from kubesim.kernel.time import MINUTE, SECOND, format_duration
from kubesim.scheduler.state import DEVICES, classes_by_resource, pod_uid_of
from kubesim.types import Object

RETRY_NS = 10 * SECOND
UNAVAILABLE_NS = 3 * MINUTE  # a sold-out offering is not tried again for this long
RETRIES_MAX = 30  # retries of a batch that broke a tie at random, while nothing changes and no node starts
# Upstream's option ignore-dra-requests is on by default.
CLAIMS_WARNING = "a Pod with ResourceClaims is ignored, as upstream by default: it gets no new node, and keeps the node that it has"
DEVICES_WARNING = (
    "extended resources that a DeviceClass serves are not counted: their Pods get no new node, and keep the node that they have"
)


class Karpenter(Autoscaler):
    """The Karpenter autoscaler. Pods that remain pending are retried every 10 s, unless the retry is certain to give the same result."""

    name = KARPENTER
    removal_taint = DISRUPTED_TAINT["key"]

    def __init__(self, view: View, cloud: Cloud, environment: Environment, warnings: list[Problem], options: KarpenterOptions) -> None:
        super().__init__(view, cloud, environment, warnings)
        self.options = options
        # ``decision_stream`` returns the random numbers for one decision. ``self.stream`` is the autoscaler's general random generator.
        self.state = State(self.fleet, options, self.warn, self.decision_stream)
        self.disruption = Disruption(self, self.state)
        self._alarm = Alarm(self.kernel, self._close_batch)
        self._last_batch_ns = self.kernel.now_ns
        self._window: tuple[int, int] | None = None  # the arrival times of the first and the last Pod of the open batch
        self._retry_count = 0  # batches since anything changed
        self._failed_uids: set[str] = set()  # the uids of the Pods that the last batch could not place
        self._has_displaced_pods = False  # whether the last batch had Pods from nodes that are being removed
        self._has_warned_stall = False
        for obj in options.node_pools:
            self.node_pool_changed(None, obj)

    def node_pool_changed(self, old: Object | None, new: Object | None) -> None:
        """Handle an added, updated or deleted NodePool. An invalid NodePool causes a warning and is not used."""
        pool = None
        try:
            pool = None if new is None else read_node_pool(new, self.warnings)
        except ManifestError as error:
            for problem in error.problems:
                self.warn(f"{problem.message}; Karpenter does not use this NodePool", problem.source)
        self.state.set_node_pool(name_of(new or old or {}), pool)
        for node in self.view.nodes.values():
            self._remove_startup_taints(node)
        self.history.restart()  # reset the detection of nodes that are launched and removed over and over
        self.occupancy_changed(self.kernel.now_ns)  # count this like a change in which Pods are on which nodes
        self.changed()  # decisions may differ now

    def node_changed(self, obj: Object) -> None:
        """Handle an added or updated Node."""
        was_starting = name_of(obj) in self.fleet.starting
        super().node_changed(obj)
        node = self.view.nodes[name_of(obj)]
        if was_starting and node.name not in self.fleet.starting:
            self.occupancy_changed(self.kernel.now_ns)
        self.state.update_soft_taints(node)
        self._remove_startup_taints(node)

    def object_changed(self, resource: str, old: Object | None, new: Object | None) -> None:
        """Also warn of a DeviceClass that names an extended resource, and of the ResourceClaim for a Pod's extended resources."""
        super().object_changed(resource, old, new)
        if new is not None and resource.startswith("deviceclasses"):
            self.unseen_resources.update(classes_by_resource([new]))
        if new is not None and (value_at(new, "spec.extendedResourceName") or pod_uid_of(new)):
            self.warn(DEVICES_WARNING)

    def warn_of_devices(self, pod: Pod) -> None:
        """Warn of any Pod that needs the devices of a DeviceClass."""
        if pod.facts.features & DEVICES:
            self.warn(CLAIMS_WARNING)
        if any(name.startswith(CLASS_RESOURCE_PREFIX) for name in pod.facts.requests.real):
            self.warn(DEVICES_WARNING)

    def _remove_startup_taints(self, node: Node) -> None:
        """Remove a ready node's startup taints, as its agents would. Nodes that this simulation launches never have any."""
        for pool in self.state.node_pools.values():
            if pool.startup_taints and node.is_ready and (keys := pool.startup_taint_keys(node.obj)):
                self.warn(f"node {node.name} is taken to be starting, so its startup taints are removed", f"NodePool {pool.name}")
                self.environment.update_node(node, remove=keys)

    def group_of(self, node: Node) -> int:
        """Return the index of a node's NodePool, or -1 if it has none."""
        return self.state.group_of(node)

    def wake(self, has_new_pod: bool) -> None:
        """Schedule provisioning and disruption after a change. A new unschedulable Pod opens a batch window, or extends the open one."""
        now_ns = self.kernel.now_ns
        self._retry_count = 0
        if has_new_pod:
            first_ns, _ = self._window or (now_ns, now_ns)
            self._window = (first_ns, now_ns)
            self._alarm.set(self._window_end_ns())
        elif self._window is None and (self.view.pending or self.state.planned or self._has_displaced_pods):
            self._alarm.set(next_period(self._last_batch_ns, RETRY_NS, now_ns))
        self.disruption.wake()

    def _window_end_ns(self) -> int:
        """Return when the batch closes: after a pause without new Pods, or at its maximum duration."""
        first_ns, last_ns = self._window or (0, 0)
        return min(last_ns + self.options.batch_idle_duration_ns, first_ns + self.options.batch_max_duration_ns)

    def _close_batch(self) -> None:
        if self.kernel.now_ns < self._window_end_ns():
            self._alarm.set(self._window_end_ns())
        else:
            self.provision()

    def _solve(self, trial: Trial) -> Batch:
        """Schedule the pending Pods inside ``trial``, onto existing nodes or new claims."""
        batch = self.state.batch(trial, self.view.pending.values())
        existing_node_search = self.state.destinations()  # first fit over the ready nodes, and then the starting ones
        batch.solve(lambda pod: existing_node_search)  # all Pods may use the same existing nodes
        return batch

    def provision(self) -> None:
        """Schedule one batch of pending Pods, and launch its claims."""
        state, now_ns = self.state, self.kernel.now_ns
        self._last_batch_ns = now_ns
        self._window = None
        self.is_run_scheduled = False  # the timer has fired, so the next change must call ``wake`` again
        if not (self.adds_nodes and self.may_act()):
            return
        if not (self.view.pending or state.planned or state.displaced_pods()):
            self._has_displaced_pods = False
            self.disruption.wake()
            return
        state.refresh(now_ns)
        with Trial(self.view) as trial:
            batch = self._solve(trial)
            self._report_failures(batch)
            passed_over = {claim: why_passed_over(batch, claim) for claim in batch.claims}
        self._carry_out(batch, passed_over)
        self._plan_retry(batch)

    def _carry_out(self, batch: Batch, passed_over: Mapping[Claim, Mapping[str, str]]) -> None:
        """Launch a solved batch's claims, and record what became of its Pods.

        ``passed_over`` explains, for each claim, why the NodePools before its own were not used.
        """
        chosen = {pod: self.view.at[row] for pod, row in batch.placed.items()}
        for claim in batch.claims:
            if node := self.launch(claim, f"for {describe_pods(claim.pods)}", passed_over[claim]):
                chosen.update(dict.fromkeys(claim.pods, node))
        self.check_limits(batch.claims)
        self._nominate(chosen)
        # With topology constraints or NodePool limits, a Pod that failed might succeed once another node is removed.
        # ``batch.topology`` tracks the Pods' spread constraints and affinities, and is None if there are none to track.
        failures_are_final = batch.topology is None and not batch.supply.limits
        self.state.unplaceable_uids = {pod.uid for pod in batch.failed} if failures_are_final else set()
        self._has_displaced_pods = any(pod.node is not None for pod in (*chosen, *batch.failed))

    def _plan_retry(self, batch: Batch) -> None:
        """Schedule another batch if it may decide differently: after launches, after a random tie-break, or when a stock-out ends."""
        is_random = batch.topology is not None and batch.topology.has_broken_tie
        self._retry_count += 1
        deserves_another_draw = is_random and (bool(self.fleet.starting) or self._retry_count < RETRIES_MAX)
        if batch.claims or deserves_another_draw:
            self._alarm.set(self.kernel.now_ns + RETRY_NS)
        elif not self._has_warned_stall and not self.fleet.starting:
            message = stall_warning(batch)
            if message:
                self._has_warned_stall = True
                self.warn(message, code="stalled-spread")
        if batch.failed:
            for offering, until_ns in self.state.unavailable_until_ns.items():
                # A retry that is expected to fail again must not keep the cluster from counting as idle.
                will_fail_again = offering.stock_out_count > 0 or offering.provision_time_ns > REGISTRATION_NS_MAX
                self._alarm.set(until_ns, is_background=will_fail_again)

    def _report_failures(self, batch: Batch) -> None:
        """Record a FailedScheduling Event for each pending Pod that failed in this batch but not in the previous one."""
        self.warn_of_unusable_pools(batch.failed)
        if self.environment.records_events:
            for pod in batch.failed:
                if pod.uid not in self._failed_uids and pod.node is None:
                    self.record_event(pod.uid, pod, "Warning", "FailedScheduling", f"Failed to schedule pod, {why_failed(batch, pod)}")
        self._failed_uids = {pod.uid for pod in batch.failed}

    def check_limits(self, claims: Iterable[Claim]) -> None:
        """Warn of each limit that the nodes exceed after these claims were launched."""
        for catalogue in dict.fromkeys(claim.catalogue for claim in claims if claim.catalogue.pool.limits):
            without_deleting = self.state.remaining_limits(catalogue)
            with_deleting = self.state.remaining_limits(catalogue, counts_deleting=True)
            exceeded = [name for name, left in with_deleting.items() if left < 0]
            for name in exceeded:
                if without_deleting[name] < 0:
                    cause = "it is checked only once for each batch"
                else:
                    cause = "nodes that are being removed do not count"
                self.warn(f"spec.limits.{name} was exceeded, as with the real Karpenter: {cause}", f"NodePool {catalogue.pool.name}")

    def _nominate(self, chosen: dict[Pod, Node]) -> None:
        """Record the node chosen for each Pod, and protect those nodes from disruption for ``NOMINATION_NS``."""
        for node in {*self.state.planned.values(), *chosen.values()}:
            if self.view.at.get(node.row) is node:  # it still exists
                self.view.columns.removal_blocked_until_ns_N[node.row] = self.kernel.now_ns + NOMINATION_NS
        self.state.planned = {pod.uid: node for pod, node in chosen.items() if pod.node is None}
        if self.environment.records_events:
            for pod, node in chosen.items():
                if pod.node is None:
                    self.record_event(pod.uid, pod, "Normal", "Nominated", f"Pod should schedule on: node/{node.name}")
        self.disruption.wake()

    def launch(self, claim: Claim, reason: str, passed_over: Mapping[str, str] | None = None) -> Node | None:
        """Launch the cheapest available offering of a claim, in a random one of its equally cheap zones. Return None if none is available.

        ``passed_over`` explains why each earlier NodePool was not used, by name.
        """
        # The catalogue lists the NodePool's (offering, node template) pairs, cheapest first. ``choices_C`` masks those that suit the claim.
        choices = [claim.catalogue.choices[index] for index in claim.choices_C.nonzero()[0].tolist()]
        while choices := [each for each in choices if self.state.is_available(each.offering)]:
            offering, template = self.stream.choice(_cheapest_in_each_zone(choices))
            if not offering.stock_out_count:  # it is not sold out
                timeout_ns, timed_out = self._launch_timeout(offering, claim.catalogue.pool)
                cause = Cause(reason, len(claim.pods), why_chosen(claim, offering, self.state.catalogues, passed_over or {}))
                self.update_template_slices()  # Karpenter does not count on them, but the driver publishes them all the same
                node = self.fleet.launch(offering, replace(template, slices=offering.template.slices), cause, timeout_ns, timed_out)
                self.view.columns.group_N[node.row] = claim.catalogue.index
                return node
            self.fleet.failed(offering, "sold out")
            self.environment.event(None, "Warning", "InsufficientCapacityError", f"{offering} is sold out")
            self._mark_unavailable(offering)
        self.wake(has_new_pod=True)
        return None

    def is_too_slow(self, offering: Offering) -> bool:
        """Return whether the nodes of an offering register too late, or have expired by then in every NodePool."""
        if offering.provision_time_ns > REGISTRATION_NS_MAX:
            return True
        return all(each.pool.expire_after_ns <= offering.provision_time_ns for each in self.state.catalogues)

    def may_give_label(self, offering: Offering, key: str, value: str) -> bool:
        """A NodePool adds its own labels, and Karpenter and the provider add some with a prefix."""
        pools = self.state.node_pools.values()
        is_of_node_pool = any(key in pool.labels or any(each.key == key for each in pool.requirements) for pool in pools)
        return is_of_node_pool or "/" in key or super().may_give_label(offering, key, value)

    def _launch_timeout(self, offering: Offering, pool: NodePool) -> tuple[int, Callable[[], object]]:
        """Return after how long a launch is abandoned, and what to call then. A node's age counts from its launch, as a NodeClaim's."""
        if pool.expire_after_ns >= REGISTRATION_NS_MAX or not self.removes_healthy_nodes:
            return REGISTRATION_NS_MAX, partial(self._mark_unavailable, offering)
        return pool.expire_after_ns, partial(self._expired_early, offering, pool)

    def _expired_early(self, offering: Offering, pool: NodePool) -> None:
        cause = f"its provision_time exceeds expireAfter ({format_duration(pool.expire_after_ns)})"
        self.warn(f"the nodes of {offering.pool.name} expire before they are ready: {cause}", f"NodePool {pool.name}")
        self.changed()

    def _mark_unavailable(self, offering: Offering) -> None:
        self.state.unavailable_until_ns[offering] = self.kernel.now_ns + UNAVAILABLE_NS
        self.changed()

    def interrupt(self, node: Node, notice_ns: int) -> None:
        """Handle a spot interruption: drain the node during the notice period, while a replacement starts."""
        super().interrupt(node, notice_ns)
        if self.view.phase(node) != DELETING and self.view.columns.group_N[node.row] >= 0:
            self.disruption.force(node, INTERRUPTED)

    def saved_timers(self) -> Object:
        """Return the timers of consolidation."""
        return self.disruption.saved_timers()

    def restore_timers(self, timers: Object) -> None:
        """Let consolidation go on from saved timers."""
        self.disruption.restore_timers(timers)

    def managed_keep_reason(self, node: Node) -> KeepReason:
        """Return why a node that belongs to a NodePool has not been removed."""
        return self.disruption.keep_reason_of(node)

    def keep_reason_of(self, name: str) -> KeepReason:
        """Bring the NodePools' state up to date, and return why a node has not been removed."""
        self.state.refresh(self.kernel.now_ns)
        return super().keep_reason_of(name)

    def why_no_node(self, pod: Pod) -> Outlook:
        """Name the starting node that the Pod waits for, or explain why each NodePool cannot give it a node."""
        self.state.refresh(self.kernel.now_ns)
        with Trial(self.view) as trial:
            batch = self._solve(trial)
            if pod in batch.failed:
                return Outlook(f"no NodePool can give it a node: {why_failed(batch, pod)}", is_refusal=True)
        return Outlook(
            self.describe_planned_node(self.view.at[batch.placed[pod]]) if pod in batch.placed else "the next batch launches a node for it"
        )


def _cheapest_in_each_zone(choices: list[Choice]) -> list[Choice]:
    """Return the first of the choices, which are sorted by price, and those that differ from it only in their zone."""
    cheapest = choices[0].offering
    # An offering's ``pool`` is not a NodePool: it stands for the instance type.
    same_type_and_price = [each for each in choices if each.offering.pool is cheapest.pool and each.offering.price == cheapest.price]
    return [each for each in same_type_and_price if each.offering.capacity_type == cheapest.capacity_type]
