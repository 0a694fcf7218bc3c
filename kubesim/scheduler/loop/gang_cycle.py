"""One scheduling cycle for a whole gang: the Pods of a PodGroup that must be bound together.

The Pods are placed tentatively inside a ``Trial``, which undoes its changes on exit, so a gang that does not fit reserves no resources.
``engine`` runs the scheduler's plugins on its cache of the nodes, and ``pod.facts`` is a Pod's parsed spec.

Upstream: pkg/scheduler/schedule_one_podgroup.go.
"""

from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.plugins.gang_scheduling import GangScheduling
from kubesim.scheduler.preemption.candidates import Candidate
from kubesim.scheduler.queue.queued_pod import QueuedPod
from kubesim.scheduler.runtime.decision import FAILED, ScheduleResult, refusal_result
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.trial import Trial


def missing_member_count(engine: SchedulingEngine, pod: PodInfo) -> int:
    """Return how many more Pods of this Pod's gang need a node before any may be bound; 0 or less if it is in no gang."""
    for plugin in engine.frameworks[pod.facts.scheduler_name].permit:
        if isinstance(plugin, GangScheduling):
            return (plugin.min_count(pod) or 0) - len(engine.gangs.of(pod).placed)
    return 0


class GangTrial:
    """Tries the members in order, to find whether ``missing`` of them fit together. The engine is left unchanged.

    Attributes:
        placements: For each member that fits, its node and the victims to preempt there. Empty if fewer than ``missing`` fit.
        copies: If the gang does not fit, and its members are identical and have no nominated node, this is ``missing``; otherwise 0.
            ``SchedulingQueue.fail`` then delays the retry until that many identical Pods fit.
    """

    def __init__(self, engine: SchedulingEngine, members: list[QueuedPod], missing: int) -> None:
        self._engine, self._members = engine, members
        self.placements: dict[QueuedPod, Candidate] = {}
        self._rejections: dict[QueuedPod, ScheduleResult] = {}
        # The random number generator is not rewound afterwards, because the nodes that are chosen here are really used.
        with Trial(engine, restores_selection_state=False) as trial:
            for index, queued in enumerate(members):
                untried_count = len(members) - index
                cannot_fit = self._rejections and len(self.placements) + untried_count < missing
                if len(self.placements) == missing or cannot_fit:
                    break
                self._try_member(queued, trial)
        if len(self.placements) < missing:
            self.placements.clear()
        fits_or_is_nominated = bool(self.placements) or any(queued.info.uid in engine.nominator for queued in members)
        waits_as_copies = not fits_or_is_nominated and all(self._is_like_first_member(queued.info) for queued in members)
        self.copies = missing if waits_as_copies else 0

    @property
    def fits_now(self) -> bool:
        """Whether enough Pods fit without preemption."""
        return bool(self.placements) and not any(placement.victims for placement in self.placements.values())

    def rejection(self) -> tuple[QueuedPod, ScheduleResult]:
        """Return the member that waits in the queue on behalf of the gang, and the reason why the gang cannot be bound now."""
        if not self._rejections:  # the other members are gated, or their binds are under way
            first = self._members[0]
            return first, ScheduleResult(first.info, FAILED, message="too few pods of the gang are ready to be scheduled")
        last_rejected = next(reversed(self._rejections))
        representative = self._members[0] if self.copies else last_rejected
        return representative, self._rejections[last_rejected]

    def nomination(self, queued: QueuedPod) -> str | None:
        """Return a member's new nominated node: a name, "" to clear the nomination, or None to leave it unchanged."""
        if self.placements:
            return self.placements[queued].node_name if queued in self.placements else ""
        _, result = self.rejection()
        outcome = result.post_filter
        return None if outcome is not None and not outcome.clears_nomination else ""

    def _is_like_first_member(self, pod: PodInfo) -> bool:
        """Return whether a Pod has the same priority, node constraints and requests as the first member."""
        facts, first = pod.facts, self._members[0].info.facts
        demand = self._engine.table.demand
        if facts is first:
            return True
        return (facts.priority, facts.node_rules, demand(facts).items()) == (first.priority, first.node_rules, demand(first).items())

    def _try_member(self, queued: QueuedPod, trial: Trial) -> None:
        """Tentatively place one member, with preemption if necessary, and record its placement or its rejection."""
        table, pod = self._engine.table, queued.info
        decision = self._engine.decide(pod, brief=True)  # with ``brief``, a rejection may lack the reason for each node
        if decision.node_name:
            placement = Candidate(table.find(decision.node_name), decision.node_name, victims=(), violation_count=0)
        else:
            self._rejections[queued] = decision
            if decision.post_filter is None or decision.post_filter.preemption is None:
                return
            placement = decision.post_filter.preemption.chosen
        if placement.victims:
            table.save_pods(placement.row)  # so that the trial can put the victims back
        for victim in placement.victims:
            table.remove_pod(victim)
        refusal = trial.reserve(pod, placement.node_name)
        if refusal is None:
            self.placements[queued] = placement
        else:
            self._rejections[queued] = refusal_result(pod, *refusal)
