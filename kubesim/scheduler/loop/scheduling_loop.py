"""The scheduling loop that a cluster and a direct replay share: pop a Pod, decide, bind it or requeue it.

A cycle takes ``cycle_ns`` of virtual time: with 0 a batch is decided in one instant, else one Pod after the other. A bind that fails
takes the assumption back and the Pod waits for its back-off. A subclass feeds the loop with changes and publishes its outcomes.

Upstream: pkg/scheduler (schedule_one.go, eventhandlers.go).
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from kubesim._core.scheduler.batches import Batches
from kubesim.kernel.loop import Kernel
from kubesim.scheduler.backlog import Screen
from kubesim.scheduler.config.profile import SCREENED, SchedulerConfig
from kubesim.scheduler.engine import FAILED, SCHEDULED, Decision, SchedulingEngine
from kubesim.scheduler.framework.contract import ASSIGNED_POD_DELETE, NODE_ADD, NODE_DELETE, ClusterEvent, Plugin
from kubesim.scheduler.framework.extender import Door, nobody
from kubesim.scheduler.loop.binding_cycle import BindingCycles, Sender
from kubesim.scheduler.loop.changes import node_changes
from kubesim.scheduler.loop.gang_cycle import GangTrial, missing_count
from kubesim.scheduler.plugins.priority_sort import PrioritySort
from kubesim.scheduler.preemption.candidates import Candidate
from kubesim.scheduler.queue.hints import Hints
from kubesim.scheduler.queue.queued_pod import GONE, QueuedPod
from kubesim.scheduler.queue.scheduling_queue import SchedulingQueue
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.types import Object

REASON_UNSCHEDULABLE, REASON_ERROR = "Unschedulable", "SchedulerError"


class SchedulingLoop(Batches):
    """The engine, its queue and its timers.

    Attributes:
        pauses: Hold each Pod that leaves the queue, with its gang, until ``resume``.
        on_hold: Called when a Pod has become ``held``. By default it stops the kernel.
    """

    def __init__(
        self,
        kernel: Kernel,
        link: Sender,
        config: SchedulerConfig | None = None,
        *,
        plugins: Iterable[type[Plugin]] = (),
        door: Door = nobody,
        name: str = "kube-scheduler",
    ) -> None:
        self.link = link
        self.engine = SchedulingEngine(config, stream=kernel.rng(f"{name}/ties"), plugins=plugins, door=door, copies_input=False)
        self.config = self.engine.config
        frameworks = self.engine.frameworks
        hints = self._hints() if any(framework.custom for framework in frameworks.values()) else self._hints  # a bad plugin fails now
        sort = next(iter(frameworks.values())).queue_sort  # all profiles have the same
        # When a cycle takes time, futile attempts delay other Pods, so none can be skipped.
        self.screen = Screen(self.engine) if self.config.backlog == SCREENED and not self.config.cycle_ns else None
        sort_key = None if sort is None or type(sort) is PrioritySort else sort.sort_key
        queue = SchedulingQueue(self.config, self._gate, hints, kernel.now_ns, sort_key, self.screen)
        super().__init__(kernel, queue, self.engine.table, self.config.batch_max)
        self.engine.gangs.activate = self.queue.activate
        self.bindings = BindingCycles(kernel, link, self.engine, self._bound, self._unbound)
        self.scheduled_count = 0
        self.failed_count = 0
        self.held: QueuedPod | None = None
        self.on_hold: Callable[[], object] = kernel.stop

    def begin(self) -> None:
        """Start scheduling."""
        self.is_busy = False
        self.wakeup.set()

    def _hints(self) -> Hints:
        return {scheduler_name: framework.hints() for scheduler_name, framework in self.engine.frameworks.items()}

    def _gate(self, info: PodInfo) -> tuple[str, str] | None:
        return self.engine.frameworks[info.facts.scheduler_name].gate(info)

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def node_changed(self, old: Object | None, new: Object | None) -> None:
        """A node came, changed or went."""
        if new is None:
            assert old is not None
            self.engine.remove_node(old["metadata"]["name"])
            self.happened(NODE_DELETE, old, None)
            return
        self.engine.add_node(new)
        for event in (NODE_ADD,) if old is None else node_changes(old, new):
            self.happened(event, old, new)
        if old is None and self.engine.table.node_count == 1:  # the back-off without nodes was a background timer
            self.set_timer()

    def adopt_nomination(self, info: PodInfo) -> None:
        """Honour the node that a pending Pod's status names, unless the Pod has a nomination or a node already."""
        if info.nominated_node and not self.engine.nominator.node_of(info.uid) and not self.engine.cache.is_assumed(info.uid):
            self.engine.nominator.add(info, info.nominated_node)

    def pending_removed(self, info: PodInfo) -> None:
        """A Pod without a node is gone."""
        engine = self.engine
        self.bindings.drop(info.uid)
        self.queue.remove(info.uid)
        engine.nominator.remove(info.uid)
        if info.facts.group:  # its gang may have been parked behind it
            engine.gangs.lost(info)
            self.queue.activate(engine.gangs.members(info.namespace, info.facts.group))
            self.wakeup.set()
        if (known := engine.cache.remove(info.uid)) is not None:  # it was deleted while its bind was on its way
            self.happened(ASSIGNED_POD_DELETE, known.obj, None)

    def happened(self, event: ClusterEvent, old: Any, new: Any) -> None:
        """Pass an event to the queue; wake up when that moved a Pod."""
        if self.queue.event(event, old, new, self.kernel.now_ns):
            self.wakeup.set()

    # ---- cycles --------------------------------------------------------------------------------------------------------------

    def _attempt(self, queued: QueuedPod, count_max: int) -> int:
        """Decide about a popped Pod, and about those that go with it; how many."""
        if self.pauses:
            self.held, self.is_busy = queued, True
            self.on_hold()
        elif missing := self._gang_size(queued.info):
            return self._attempt_gang(queued, missing)
        elif self.config.cycle_ns:
            self.is_busy = True
            self.kernel.after(self.config.cycle_ns, self._end_cycle, queued, self._decide(queued))
        elif self.queue.has_active() and (alike := self.queue.pop_alike(self.engine.alike(queued.info), count_max - 1)):
            self._decide_run([queued, *alike])
            return 1 + len(alike)
        else:
            self._apply(queued, self._decide(queued))
        return 1

    def held_pods(self) -> list[PodInfo]:
        """Return the held Pod, or all Pods of its gang that are in the queue."""
        assert self.held is not None
        info = self.held.info
        if not self._gang_size(info):
            return [info]
        members = map(self.queue.get, self.engine.gangs.members(info.namespace, info.facts.group))
        return [queued.info for queued in members if queued is not None]

    def resume(self, node_names: Sequence[str] | None) -> None:
        """Bind each of the ``held_pods`` to its node, which can take it, or with None decide as usual. Then go on."""
        queued = self.held
        assert queued is not None
        if missing := self._gang_size(queued.info):
            self._resume_gang(queued, missing, node_names)
            return
        self.held = None
        node_name = None if node_names is None else node_names[0]
        if node_name is not None and self.shortcut is not None and self.shortcut.bind_at(queued, self.engine.table.find(node_name)):
            self.is_busy = False
            self.run_batch()
            return
        decision = self._decide(queued) if node_name is None else Decision(queued.info, SCHEDULED, node_name)
        if self.config.cycle_ns:
            self.kernel.after(self.config.cycle_ns, self._end_cycle, queued, decision)
            return
        self.is_busy = False
        self._apply(queued, decision)
        self.run_batch()

    def _decide_run(self, run: list[QueuedPod]) -> None:
        """Decide about Pods that nothing in a cycle can tell apart, many at once where the engine can."""
        while run:
            infos = [queued.info for queued in run]
            count = self.engine.place_run(infos)
            if count:
                self.bindings.bind_run(run[:count])
            else:
                decisions = self.engine.decide_first(infos, brief=True)
                count = len(decisions)
                for queued, decision in zip(run, decisions):
                    self._apply(queued, decision)
            run = run[count:]

    def _decide(self, queued: QueuedPod) -> Decision | None:
        """The engine's decision; None for a Pod that is being deleted."""
        if queued.info.is_terminating:
            return None
        return self.engine.decide(queued.info, brief=True)

    def _end_cycle(self, queued: QueuedPod, decision: Decision | None) -> None:
        self.is_busy = False
        self._apply(queued, decision)
        self.wakeup.set()

    def _apply(self, queued: QueuedPod, decision: Decision | None) -> None:
        """Assume and bind, or say why not. A Pod that went away during its cycle is dropped."""
        info = queued.info
        if queued.place == GONE:
            self.engine.cache.forget(info)
            return
        if decision is None:
            self._report_skipped(info)
            self.queue.done(info.uid)
        elif decision.node_name:
            self._bind(queued, decision.node_name)
        else:
            self._reject(queued, decision)

    def _bind(self, queued: QueuedPod, node_name: str) -> None:
        info = queued.info
        self.bindings.begin(queued, node_name)
        if self.screen is not None:
            self.screen.pod_changed(info)

    def _reject(self, queued: QueuedPod, decision: Decision) -> None:
        """The Pod fits nowhere: tell, and make room for it where preemption found some."""
        if decision.result == FAILED:
            self._fail(queued, decision.message, REASON_ERROR, decision.awaits if self.config.backlog == SCREENED else (), "")
            return
        outcome = decision.post_filter
        nominated: str | None = None  # no change
        if outcome is not None and outcome.preemption is not None:
            nominated = outcome.node_name
        elif outcome is not None and outcome.clears_nomination:
            nominated = ""
            self.engine.nominator.remove(queued.info.uid)
        self._fail(queued, decision.message, REASON_UNSCHEDULABLE, decision.unschedulable_plugins, nominated)
        for request in outcome.requests if outcome is not None else ():
            self.link.send(request)
        if outcome is not None and outcome.preemption is not None:
            self._preempt(queued.info, outcome.preemption.chosen)

    def _preempt(self, info: PodInfo, chosen: Candidate) -> None:
        """Nominate the Pod in place of those of lower priority, and evict the victims; the Pod waits for them to go."""
        nominator = self.engine.nominator
        for other in nominator.on(chosen.node_name):
            if other.facts.priority < info.facts.priority and other.uid != info.uid:
                nominator.remove(other.uid)
                self._clear_nomination(other)
        nominator.add(info, chosen.node_name)
        for victim in chosen.victims:
            self._evict(info, victim, chosen.node_name)

    def _bound(self, queued: QueuedPod, node_name: str) -> None:
        self.scheduled_count += 1
        self.queue.done(queued.info.uid)
        self._report_bound(queued.info, node_name)

    def _unbound(self, queued: QueuedPod, message: str, is_error: bool, plugins: tuple[str, ...]) -> None:
        """A placement was taken back. The room it had is free again, for everybody but itself."""
        self._fail(queued, message, REASON_ERROR if is_error else REASON_UNSCHEDULABLE, plugins, "")
        if self.queue.event(ASSIGNED_POD_DELETE, queued.info.obj, None, self.kernel.now_ns, but=queued.info.uid):
            self.wakeup.set()
        self.set_timer()

    def _fail(self, queued: QueuedPod, message: str, reason: str, plugins: tuple[str, ...], nominated: str | None = None) -> None:
        """Requeue and report. ``nominated``: a new nominated node, "" for none any more, None for no change."""
        self.failed_count += 1
        self.queue.fail(queued, plugins, self.kernel.now_ns)
        self._report_failure(queued, message, reason, nominated)

    # ---- gangs ---------------------------------------------------------------------------------------------------------------

    def _gang_size(self, info: PodInfo) -> int:
        """How many Pods must be placed together with this one, itself included; 0 if it is placed alone."""
        missing = self._missing_count(info) if info.facts.group and not info.is_terminating else 0
        return missing if missing > 1 else 0

    def _resume_gang(self, popped: QueuedPod, missing: int, node_names: Sequence[str] | None) -> None:
        infos = self.held_pods()
        self.held, self.is_busy = None, False
        if node_names is None:
            self._attempt_gang(popped, missing)
        for info, node_name in zip(infos, node_names or ()):
            if (queued := popped if info.uid == popped.info.uid else self.queue.take(info.uid)) is not None:
                self._bind(queued, node_name)
        self.run_batch()

    def _missing_count(self, info: PodInfo) -> int:
        return missing_count(self.engine, info)

    def _attempt_gang(self, popped: QueuedPod, missing: int) -> int:
        """Decide about all pending Pods of a gang in one cycle: ``missing`` of them get a node, or none does."""
        uids = self.engine.gangs.members(popped.info.namespace, popped.info.facts.group)
        members = [each for uid in uids if (each := popped if uid == popped.info.uid else self.queue.take(uid)) is not None]
        trial = GangTrial(self.engine, members, missing)
        if trial.fits_now:
            for queued, place in trial.places.items():
                self._bind(queued, place.node_name)
            for queued in members:
                if queued not in trial.places:
                    self._apply(queued, self._decide(queued))
        else:
            self._reject_gang(members, trial)
        return len(members)

    def _reject_gang(self, members: list[QueuedPod], trial: GangTrial) -> None:
        """One Pod waits in the queue for the whole gang. If preemption makes room for enough of them, those are nominated."""
        leader, decision = trial.rejection()
        reason = REASON_ERROR if decision.result == FAILED else REASON_UNSCHEDULABLE
        self.failed_count += len(members)
        self.queue.fail(leader, decision.unschedulable_plugins, self.kernel.now_ns, trial.copies)
        for queued in members:
            if queued is not leader:
                self.queue.park(queued)
            nominated = trial.nomination(queued)
            if nominated == "":
                self.engine.nominator.remove(queued.info.uid)
            self._report_failure(queued, decision.message, reason, nominated)
        for queued, place in trial.places.items():
            self._preempt(queued.info, place)

    # ---- what a subclass publishes -------------------------------------------------------------------------------------------

    def _report_bound(self, info: PodInfo, node_name: str) -> None:
        """A Pod was bound."""

    def _report_skipped(self, info: PodInfo) -> None:
        """A terminating Pod was dropped from the queue."""

    def _report_failure(self, queued: QueuedPod, message: str, reason: str, nominated: str | None) -> None:
        raise NotImplementedError

    def _clear_nomination(self, info: PodInfo) -> None:
        raise NotImplementedError

    def _evict(self, preemptor: PodInfo, victim: PodInfo, node_name: str) -> None:
        raise NotImplementedError
