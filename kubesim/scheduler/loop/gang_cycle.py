"""One scheduling cycle for a whole gang: the Pods of a PodGroup that must be bound together.

The Pods are placed tentatively inside a ``Trial``, which undoes its changes on exit, so a gang that does not fit reserves no resources.
``engine`` runs the scheduler's plugins on its cache of the nodes, and ``pod.facts`` is a Pod's parsed spec.

Upstream: pkg/scheduler/schedule_one_podgroup.go.
"""

from kubesim._core.scheduler.backlog import WHOLE_GANG
from kubesim._core.scheduler.waiting import QueuedPod
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.loop.gang_preemption import Nodes, preempt_for_group
from kubesim.scheduler.plugins.default_preemption import may_preempt
from kubesim.scheduler.plugins.gang_scheduling import GangScheduling
from kubesim.scheduler.preemption.candidates import Candidate
from kubesim.scheduler.runtime.decision import FAILED, ScheduleResult, refusal_result
from kubesim.scheduler.state import PodInfo
from kubesim.scheduler.trial import Trial


def missing_member_count(engine: SchedulingEngine, pod: PodInfo) -> int:
    """Return how many more Pods of this Pod's gang need a node before any may be bound; 0 or less if it is in no gang."""
    for plugin in engine.frameworks[pod.facts.scheduler_name].permit:
        if isinstance(plugin, GangScheduling):
            return (plugin.min_count(pod) or 0) - len(engine.gangs.of(pod).placed)
    return 0


def priority_conflict(engine: SchedulingEngine, members: list[QueuedPod]) -> str:
    """Return upstream's message if a member has another priority than its PodGroup, and otherwise ""."""
    first = members[0].info
    group = engine.get_object("podgroups", f"{first.namespace}/{first.facts.group}")
    expected = group and group["spec"].get("priority")
    for priority in (queued.info.facts.priority for queued in members):
        if expected is not None and priority != expected:
            rule = "all pods in a single pod group should have the same priority as the pod group's priority"
            return f"{rule}, got {priority} and {expected}"
    return ""


class GangTrial:
    """Tries the members in order, to find whether ``missing`` of them fit together. There must be as many. The engine is left unchanged.

    With ``preempts_as_group``, all members are tried, and victims are chosen once for the gang and not for each member.

    Attributes:
        fits_now: Whether enough Pods fit without preemption.
        has_failed_reserve: Whether Reserve has refused a member's node. Other ties may then let the gang fit.
        placements: For each member that fits, its node and the victims to preempt there. Empty if fewer than ``missing`` fit.
    """

    def __init__(self, engine: SchedulingEngine, members: list[QueuedPod], missing: int, preempts_as_group: bool) -> None:
        self._engine, self._members, self._missing, self._preempts_as_group = engine, members, missing, preempts_as_group
        self.placements: dict[QueuedPod, Candidate] = {}
        self._rejections: dict[QueuedPod, ScheduleResult] = {}
        self.has_failed_reserve = False
        self._try_members()
        self.fits_now = bool(self.placements) and not any(placement.victims for placement in self.placements.values())
        if preempts_as_group and not self.fits_now and self._may_preempt():
            self._preempt_as_group()

    def _try_members(self) -> Nodes:
        """Fill ``placements``, and return the nodes in it."""
        placements, missing = self.placements, self._missing
        # The random number generator is not rewound afterwards, because the nodes that are chosen here are really used.
        with Trial(self._engine, restores_selection_state=False) as trial:
            for index, queued in enumerate(self._members):
                untried_count = len(self._members) - index
                cannot_fit = self._rejections and len(placements) + untried_count < missing
                has_enough = len(placements) == missing and not self._preempts_as_group
                if has_enough or cannot_fit:
                    break
                self._try_member(queued, trial)
        if len(placements) < missing:
            placements.clear()
        return {queued.info: placement.node_name for queued, placement in placements.items()}

    def _may_preempt(self) -> bool:
        framework = self._engine.frameworks[self._members[0].info.facts.scheduler_name]
        members = (queued.info.facts for queued in self._members)
        return all(may_preempt(framework.post_filter, facts.priority, facts.preemption_policy) for facts in members)

    def _preempt_as_group(self) -> None:
        rejections = dict(self._rejections)  # the reasons in the cluster as it is, and not without the victims
        nodes, victims = preempt_for_group(self._engine, [queued.info for queued in self._members], self._try_members)
        self._rejections = rejections
        for queued in self._members:
            if name := nodes.get(queued.info):
                self.placements[queued] = Candidate(self._engine.table.find(name), name, tuple(victims), violation_count=0)
                victims = []  # the first member evicts them all

    def refused(self) -> list[QueuedPod]:
        """Return the members that wait in the queue on behalf of a gang that cannot be bound now."""
        return list(reversed(self._rejections)) if self.copies() <= 0 else self._members[:1]

    def reason(self) -> ScheduleResult:
        """Return why the gang cannot be bound now."""
        return next(reversed(self._rejections.values()))

    def rejecting_plugins(self) -> tuple[str, ...]:
        """Return the plugins that have refused a member. There are none after an error."""
        if self.reason().result == FAILED:
            return ()
        return tuple(dict.fromkeys(name for result in self._rejections.values() for name in result.unschedulable_plugins))

    def copies(self) -> int:
        """Return what the gang waits for, as ``SchedulingQueue.fail`` takes it: room for so many equal Pods, WHOLE_GANG, or 0."""
        if self.placements or any(queued.info.uid in self._engine.nominator for queued in self._members):
            return 0
        return self._missing if all(self._is_plain_copy(queued.info) for queued in self._members) else WHOLE_GANG

    def nomination(self, queued: QueuedPod) -> str | None:
        """Return a member's new nominated node: a name, "" to clear the nomination, or None to leave it unchanged."""
        if self.placements or self._preempts_as_group:
            return self.placements[queued].node_name if queued in self.placements else ""
        outcome = self.reason().post_filter
        return None if outcome is not None and not outcome.clears_nomination else ""

    def _is_plain_copy(self, pod: PodInfo) -> bool:
        """Return whether a Pod has the same priority, node constraints and requests as the first member, and needs nothing else."""
        facts, first = pod.facts, self._members[0].info.facts
        demand = self._engine.table.demand
        if facts.features or facts is first:
            return not facts.features
        return (facts.priority, facts.node_rules, demand(facts).items()) == (first.priority, first.node_rules, demand(first).items())

    def _try_member(self, queued: QueuedPod, trial: Trial) -> None:
        """Tentatively place one member, with preemption if necessary, and record its placement or its rejection."""
        table, pod = self._engine.table, queued.info
        decision = self._engine.loop_calls.decide(pod, brief=True)  # with ``brief``, a rejection may lack the reason for each node
        if decision.node_name:
            placement = Candidate(table.find(decision.node_name), decision.node_name, victims=(), violation_count=0)
        else:
            self._rejections[queued] = decision
            if self._preempts_as_group or decision.post_filter is None or decision.post_filter.preemption is None:
                return
            placement = decision.post_filter.preemption.chosen
            if not placement.victims:  # a user's plugin has only nominated the Pod, which still does not fit
                return
        if placement.victims:
            for row in dict.fromkeys(victim.row for victim in placement.victims):
                table.save_pods(row)  # so that the trial can put the victims back
        for victim in placement.victims:
            table.remove_pod(victim)
        refusal = trial.reserve(pod, placement.node_name)
        if refusal is None:
            self.placements[queued] = placement
        else:
            self.has_failed_reserve = True
            self._rejections[queued] = refusal_result(pod, *refusal)
