"""kube-scheduler in a cluster: informers feed the ``SchedulingLoop``, whose outcomes become API requests, Events and Pod conditions.

The base class owns the scheduling ``queue`` and the ``engine``, which has the cache, the plugins and the parsed Pod specs (``memo``).
``link`` is the API client.

Upstream: pkg/scheduler (schedule_one.go, eventhandlers.go).
"""

from collections.abc import Iterable
from functools import cached_property, partial, reduce
from operator import or_
from typing import TYPE_CHECKING

from kubesim._core.scheduler.pod_refresher import PodRefresher
from kubesim._core.scheduler.waiting import PARKED
from kubesim.api.release import Release
from kubesim.api.resizes import effective_pod_spec
from kubesim.api.resource_metrics import METRICS_KINDS
from kubesim.client.contract import Link
from kubesim.client.events import SeriesRecorder
from kubesim.client.informer import ADDED, DELETED, FIRST_SIGNAL, Informer, InformerFactory, reads_fields, triggered_by
from kubesim.kernel.loop import Kernel
from kubesim.scheduler.config.profile import SchedulerConfig
from kubesim.scheduler.config.settings import with_release
from kubesim.scheduler.framework.contract import ASSIGNED_POD_ADD, ASSIGNED_POD_DELETE, POD_ADD, ClusterEvent, Plugin, always
from kubesim.scheduler.framework.extender import Transport, no_transport
from kubesim.scheduler.framework.score_function import Score
from kubesim.scheduler.loop.changes import assigned_pod_changes, pending_pod_changes
from kubesim.scheduler.loop.eviction import PreemptionLog
from kubesim.scheduler.loop.extender_retries import forget_deleted_pod, retry_after_node_update, retry_after_pod_update
from kubesim.scheduler.loop.metrics_feed import MetricsChange, MetricsFeed, MetricsSource
from kubesim.scheduler.loop.publisher import ApiPublisher
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop
from kubesim.scheduler.state import SIGNATURE_RESOURCES, PodInfo, is_terminal, key_of
from kubesim.scheduler.state.resource_claims import store_update
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.scheduler.loop.deferred_resizes import DeferredResizes
    from kubesim.scheduler.loop.kept_decisions import KeptDecisions

# The resources other than nodes and Pods that plugins read: the apiserver's name -> the short name that the engine uses.
WATCHED = {
    "namespaces": "namespaces",
    "services": "services",
    "replicationcontrollers": "replicationcontrollers",
    "replicasets.apps": "replicasets",
    "statefulsets.apps": "statefulsets",
    "persistentvolumes": "persistentvolumes",
    "persistentvolumeclaims": "persistentvolumeclaims",
    "storageclasses.storage.k8s.io": "storageclasses",
    "csinodes.storage.k8s.io": "csinodes",
    "csidrivers.storage.k8s.io": "csidrivers",
    "csistoragecapacities.storage.k8s.io": "csistoragecapacities",
    "volumeattachments.storage.k8s.io": "volumeattachments",
    "deviceclasses.resource.k8s.io": "deviceclasses",
    "resourceslices.resource.k8s.io": "resourceslices",
    "resourceclaims.resource.k8s.io": "resourceclaims",
    "poddisruptionbudgets.policy": "poddisruptionbudgets",
}
# The fields of a bound Pod that affect the scheduling of other Pods. Most updates change only other status fields, and are skipped.
RELEVANT_POD_FIELDS = ("spec", "metadata.labels", "metadata.deletionTimestamp", "status.phase=Succeeded|Failed")
RELEVANT_POD_CHANGE = FIRST_SIGNAL  # a custom bit in the informer's change mask; ``_on_pod`` is called only if it is set
WATCHED_BY_GATE = {"GenericWorkload": "podgroups.scheduling.k8s.io", "DRADeviceTaintRules": "devicetaintrules.resource.k8s.io"}


def watched_resources(release: Release) -> dict[str, str]:
    """Return ``WATCHED`` with the resources that the release's feature gates add."""
    gated = [resource for gate, resource in WATCHED_BY_GATE.items() if release.has(gate)]
    return WATCHED | {resource: resource.partition(".")[0] for resource in gated}


class Scheduler(SchedulingLoop):
    """One scheduler process. ``plugins`` are custom plugin classes, and ``engine`` can explain its decisions.

    ``extender_transport`` carries the calls to scheduler extenders.
    ``preemptions`` is the log of an earlier process, which this one continues.
    """

    decisions: "KeptDecisions | None" = None
    _resizes: "DeferredResizes | None" = None

    def __init__(
        self,
        kernel: Kernel,
        link: Link,
        config: SchedulerConfig | None = None,
        *,
        plugins: Iterable[type[Plugin]] = (),
        name: str = "kube-scheduler",
        extender_transport: Transport | None = None,
        preemptions: PreemptionLog | None = None,
        score: Score | None = None,
    ) -> None:
        plugins = tuple(plugins)
        self._was_given_plugins = bool(plugins)
        config = config and with_release(config, config.release)  # the plugin GangScheduling needs its gate
        self.preemptions = preemptions or PreemptionLog()
        publisher = self._api_publisher = ApiPublisher(kernel, link, self._on_eviction_failed, self.preemptions)
        super().__init__(
            kernel, link, publisher, config, plugins=plugins, score=score, transport=extender_transport or no_transport, name=name
        )
        self.link: Link = link
        self.ceded_name: str | None = None  # a profile whose Pods another scheduler places
        self._factory = InformerFactory(link)
        self._watched = watched_resources(self.config.release) | self.engine.plugin_resources
        self._pods = self._factory.informer("pods")
        self._resizing: dict[str, Object] = {}  # by uid: the spec with the effective requests of a Pod that is being resized
        publisher.recorders = {scheduler_name: SeriesRecorder(link, scheduler_name) for scheduler_name in self.engine.frameworks}

    def keep_decisions(self, earlier: "KeptDecisions | None") -> "KeptDecisions":
        """Keep each decision in ``decisions``, together with those of an earlier process. Call this before ``start``."""
        from kubesim.scheduler.loop.kept_decisions import KeepingCalls, KeptDecisions  # most runs keep none

        decisions = self.decisions = earlier or KeptDecisions()
        self.engine.loop_calls = KeepingCalls(self, decisions)
        self._api_publisher.on_preempted.append(decisions.add_victim)

        @triggered_by(DELETED)
        def drop(old: Object | None, new: Object | None) -> None:
            if old is not None and new is None:
                decisions.drop(old["metadata"]["uid"])

        self._pods.add_handler(drop)
        return decisions

    def sample_from(self, source: MetricsSource) -> None:
        """Poll a source for the NodeMetrics and PodMetrics that plugins watch, if any. Call this before ``start``."""
        resources = [resource for resource in METRICS_KINDS if resource in self._watched]
        for resource in resources:
            del self._watched[resource]
        if resources:
            self.metrics_feed = MetricsFeed(self.kernel, source, resources, self._factory, self._on_sample)
            self.metrics_feed.start()

    def stop(self) -> None:
        """Try and bind no more Pods, and cancel the plugins' timers, because the process has ended."""
        self.batches.stop()
        self.retries.cancel_all()
        if self.metrics_feed is not None:
            self.metrics_feed.stop()

    def start(self) -> None:
        """List and watch; scheduling begins when everything is listed."""
        self._factory.informer("nodes").add_handler(self.node_changed)
        # The informer reports each change as a bit mask, with one bit for each field of interest.
        relevant_bits = reduce(or_, map(self._pods.field_bit, RELEVANT_POD_FIELDS), ADDED | DELETED)
        start_time_bit = self._pods.field_bit("status.startTime")
        cache = self.engine.cache
        # This compiled handler updates cached Pods itself, and sets RELEVANT_POD_CHANGE for the changes that need ``_on_pod``.
        # It also adds the Pod's node to ``start_log`` when the Pod's start time changes, which matters to preemption.
        start_log = self.engine.table.start_log
        cache_updater = PodRefresher(self._pods, cache.pods, relevant_bits, RELEVANT_POD_CHANGE, start_time_bit, start_log)
        self._pods.add_keyed_handler(cache_updater.on_change)
        self._pods.add_handler(self._on_pod)
        self._pods.add_handler(self._on_resizing_pod, while_any=self._resizing)  # called only while that dict is not empty
        if self.config.extenders:
            self._factory.informer("nodes").add_handler(partial(retry_after_node_update, self))
            self._pods.add_handler(partial(retry_after_pod_update, self))
            self._pods.add_handler(partial(forget_deleted_pod, self))
        if self.config.release.has("InPlacePodVerticalScalingSchedulerPreemption"):
            from kubesim.scheduler.loop.deferred_resizes import DeferredResizes

            self._resizes = DeferredResizes(self, self._api_publisher)
            self._pods.add_handler(self._resizes.on_pod)
            self._factory.informer("nodes").add_handler(self._resizes.on_node)
        self._factory.when_needed(self._watched, self._watch_objects)  # called for each of these resources once it has an informer
        self._factory.start()
        self._factory.when_synced(self.begin)

    def begin(self) -> None:
        """Start scheduling."""
        if self.decisions is not None:
            self.decisions.drop_all_but({pod["metadata"]["uid"] for pod in self._pods.objects.values()})
        if self._resizes is not None:
            self._resizes.begin()
        super().begin()

    def _watch_objects(self, informer: Informer) -> None:
        short_name = self._watched[informer.resource]
        handler = partial(self._on_object, short_name)
        # ``SIGNATURE_RESOURCES`` are Namespaces, Services and workloads. The built-in plugins ignore their status, so status updates are
        # skipped. A custom plugin may read the status.
        if short_name in SIGNATURE_RESOURCES and not self._was_given_plugins:
            handler = reads_fields("metadata.labels", "spec")(handler)
        informer.add_handler(handler)

    def _on_eviction_failed(self, preemptor: PodInfo) -> None:
        """Retry a preemptor. Upstream does so at once, which here would never let time pass while the apiserver fails."""
        self.kernel.after(self.config.backoff_initial_ns, self._activate, preemptor.uid)
        if self._resizes is not None:
            self.kernel.after(self.config.backoff_initial_ns, self._resizes.retry, preemptor)

    def _activate(self, uid: str) -> None:
        if not self.batches.is_stopped:  # an activation runs PreEnqueue
            self.queue.activate((uid,))
            self.wakeup.set()

    # ---- informer handlers ---------------------------------------------------------------------------------------------------

    def _on_object(self, resource: str, old: Object | None, new: Object | None) -> None:
        if resource == "resourceclaims" and old is not None and new is not None:
            store_update(self.engine.objects, old, new)
        elif new is not None:
            self.engine.set_object(resource, new)
        elif old is not None:
            self.engine.remove_object(resource, old)
        if resource == "deviceclasses":
            self._retry_pods_with_extended_resources()
        self.on_cluster_event(_event_of(resource, old, new), old, new)
        if resource == "podgroups" and old is not None:
            self.retry_gang(old["metadata"]["namespace"], old["metadata"]["name"])
        key = key_of(resource, new or old or {})
        self.bindings.on_object_changed(resource, key)
        if "." in resource:  # an ``Until`` condition may name a plugin's resource by its plural alone
            self.bindings.on_object_changed(resource.partition(".")[0], key)

    def _on_sample(self, changes: list[MetricsChange]) -> None:
        """Store a whole sample of the usage, and only then retry the Pods that wait for it."""
        for resource, old, new in changes:
            if new is not None:
                self.engine.objects.set(resource, new)
            elif old is not None:
                self.engine.objects.remove(resource, old)
        reported: set[ClusterEvent] = set()
        if len(self.queue):
            for resource, old, new in changes:
                event = _event_of(resource, old, new)
                # Each event runs PreEnqueue for all gated Pods, so one stands for the whole sample unless a hint reads the objects.
                if event not in reported or event in self._events_with_own_hints:
                    reported.add(event)
                    self.on_cluster_event(event, old, new)
                key = key_of(resource, new or old or {})
                self.bindings.on_object_changed(resource, key)
                self.bindings.on_object_changed(METRICS_KINDS[resource], key)

    @cached_property
    def _events_with_own_hints(self) -> set[ClusterEvent]:
        of_profiles = self._hints().values()
        return {event for events in of_profiles for event, hints in events.items() if any(hint is not always for _, hint in hints)}

    def _retry_pods_with_extended_resources(self) -> None:
        served = [uid for uid, queued in self.queue.pods.items() if self.engine.note_devices(queued.info)]
        if served:
            self.queue.activate(served)
            self.wakeup.set()

    @triggered_by(RELEVANT_POD_CHANGE)
    def _on_pod(self, old: Object | None, new: Object | None) -> None:
        """Dispatch a Pod change by whether the Pod occupied a node before it, and whether it does after it."""
        if new is not None and _occupies_node(new):
            if old is not None and _occupies_node(old):
                self._update_bound(old, new)
            else:
                self._add_bound(new)
        elif old is not None and _occupies_node(old):
            self._remove_bound(old)
        elif old is None or not old["spec"].get("nodeName"):  # otherwise it has ended on its node, and was removed then
            self._on_pending_pod(old, new)

    def _add_bound(self, pod: Object) -> None:
        engine, uid = self.engine, pod["metadata"]["uid"]
        if not engine.cache.confirm(pod):  # the Pod was not already assumed on this node with this spec
            engine.cache.add(self._bound_info(pod))
        if "schedulingGroup" in pod["spec"]:
            self._add_bound_member(engine.memo.info(pod))
        if len(engine.nominator):
            engine.nominator.remove(uid)
        if self._may_have_retries:
            self.retries.cancel(uid)
        self.bindings.drop(uid)  # unreserve the Pod if its binding cycle here is still waiting
        if len(self.queue):
            self.queue.remove(uid)  # another scheduler bound it, or the response to the binding is slower than the watch
            self.on_cluster_event(ASSIGNED_POD_ADD, None, pod)

    def _add_bound_member(self, info: PodInfo) -> None:
        _, was_placed = self.engine.gangs.membership(info)
        self.engine.gangs.add_member(info)
        if info.facts.group and not was_placed and self.failed_count:  # another component has bound it, so its gang needs one node less
            self.queue.activate(self.engine.gangs.of(info).unplaced())
            self.wakeup.set()

    def _bound_info(self, pod: Object) -> PodInfo:
        spec = effective_pod_spec(pod)  # differs from the Pod's spec only while a resize changes its effective requests
        if spec is not pod["spec"]:
            self._resizing[pod["metadata"]["uid"]] = spec
        return PodInfo(pod, self.engine.memo.facts(spec))

    def _on_resizing_pod(self, old: Object | None, new: Object | None) -> None:
        """Update a Pod that is being resized. The end of a resize changes only the status, for which ``_on_pod`` is not called."""
        if old is not None and new is not None and new["metadata"]["uid"] in self._resizing:
            self._update_bound(new, new)

    def _update_bound(self, old: Object, new: Object) -> None:
        previous_spec = self._resizing.pop(new["metadata"]["uid"], None)
        info = self._bound_info(new)
        self.engine.cache.update(info)
        if self.screen is not None:  # the ``BacklogScreen`` skips those retries of unschedulable Pods that are certain to fail
            self.screen.pod_changed(info)
        if previous_spec is not None or info.uid in self._resizing:
            # During a resize, compare the effective requests.
            old = {**old, "spec": previous_spec or old["spec"]}
            new = {**new, "spec": self._resizing.get(info.uid, new["spec"])}
        for event in assigned_pod_changes(old, new):
            self.on_cluster_event(event, old, new)

    def _remove_bound(self, pod: Object) -> None:
        self._resizing.pop(pod["metadata"]["uid"], None)
        if "schedulingGroup" in pod["spec"]:
            self.engine.gangs.remove_member(self.engine.memo.info(pod))
        self.engine.cache.remove(pod["metadata"]["uid"])
        self.on_cluster_event(ASSIGNED_POD_DELETE, pod, None)

    def _on_pending_pod(self, old: Object | None, new: Object | None) -> None:
        """Handle the creation, update or deletion of a Pod that occupies no node."""
        if new is None or is_terminal(new):
            if old is None:  # it had ended before this scheduler started
                return
            self.on_pending_pod_removed(self.engine.memo.info(old))
            return
        info = self.engine.memo.info(new)
        if info.facts.scheduler_name not in self.engine.frameworks or info.facts.scheduler_name == self.ceded_name:
            return
        if self.engine.objects.device_classes:
            self.engine.note_devices(info)
        self.outcomes.adopt_nomination(info)  # take over its ``status.nominatedNodeName``
        if (queued := self.queue.get(info.uid)) is not None:
            before = queued.info
            changes = pending_pod_changes(old, new) if old is not None else []
            is_parked = queued.place == PARKED
            self.queue.update(info, changes, old, self.kernel.now_ns)
            if changes and is_parked:  # it has no queueing hints
                self.queue.activate((info.uid,))
            if info.uid in self.engine.nominator:
                self._update_nominated(info)
            if before.nominated_node not in ("", info.nominated_node):
                self.on_nomination_changed(before, info)
        elif not self.engine.cache.is_assumed(info.uid):
            self.engine.gangs.add_member(info)
            self.queue.add(info, self.kernel.now_ns)
            self.queue.event(POD_ADD, None, new, self.kernel.now_ns)
        self.wakeup.set()  # run the scheduling loop

    def _update_nominated(self, info: PodInfo) -> None:
        """Other Pods must fit beside a nominated Pod as it is now. Most updates change only its status, which they do not read."""
        known, node_name = self.engine.nominator.nomination(info.uid) or (info, "")
        if _inputs_of_filters(known) != _inputs_of_filters(info):
            self.engine.nominator.add(info, node_name)


def _event_of(resource: str, old: Object | None, new: Object | None) -> ClusterEvent:
    if old is None:
        return ClusterEvent(resource, "Add")
    return ClusterEvent(resource, "Delete" if new is None else "Update")


def _inputs_of_filters(info: PodInfo) -> tuple[object, ...]:
    return info.obj["spec"], info.labels, info.obj["metadata"].get("annotations"), info.is_terminating


def _occupies_node(pod: Object) -> bool:
    """Whether a Pod has a node and has not ended."""
    return bool(pod["spec"].get("nodeName")) and not is_terminal(pod)
