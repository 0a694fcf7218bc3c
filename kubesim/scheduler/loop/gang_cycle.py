"""One scheduling cycle for a whole gang: its Pods are placed on trial, and the trial is undone, so a gang that fails holds no room.

Upstream: pkg/scheduler/schedule_one_podgroup.go.
"""

from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.plugins.gang_scheduling import GangScheduling
from kubesim.scheduler.preemption.candidates import Candidate
from kubesim.scheduler.queue.queued_pod import QueuedPod
from kubesim.scheduler.runtime.decision import FAILED, ScheduleResult, refused
from kubesim.scheduler.state.pod_facts import PodInfo
from kubesim.scheduler.trial import Trial


def missing_count(engine: SchedulingEngine, pod: PodInfo) -> int:
    """How many more Pods of this one's group need a node before any may be bound; at most 0 if it is in no gang."""
    for plugin in engine.frameworks[pod.facts.scheduler_name].permit:
        if isinstance(plugin, GangScheduling):
            return (plugin.min_count(pod) or 0) - len(engine.gangs.of(pod).placed)
    return 0


class GangTrial:
    """Whether ``missing`` of the members fit together, tried in order. The engine is left as it was.

    Attributes:
        places: The node of each of those Pods, and the victims that must leave it. Empty if they do not fit.
        copies: For ``SchedulingQueue.fail``: ``missing`` if the members are equal and none is nominated, else 0.
    """

    def __init__(self, engine: SchedulingEngine, members: list[QueuedPod], missing: int) -> None:
        self._engine, self._members = engine, members
        self.places: dict[QueuedPod, Candidate] = {}
        self._rejections: dict[QueuedPod, ScheduleResult] = {}
        with Trial(engine, restores_draws=False) as trial:  # its choices become the real ones
            for index, queued in enumerate(members):
                if len(self.places) == missing or (self._rejections and len(self.places) + len(members) - index < missing):
                    break
                self._try(queued, trial)
        if len(self.places) < missing:
            self.places.clear()
        is_nominated = bool(self.places) or any(queued.info.uid in engine.nominator for queued in members)
        self.copies = missing if not is_nominated and all(self._is_equal(queued.info) for queued in members) else 0

    @property
    def fits_now(self) -> bool:
        """Whether enough Pods fit without preemption."""
        return bool(self.places) and not any(place.victims for place in self.places.values())

    def rejection(self) -> tuple[QueuedPod, ScheduleResult]:
        """The Pod that waits for the gang, and why the gang cannot be bound now."""
        if not self._rejections:  # the other members are gated, or their binds are under way
            first = self._members[0]
            return first, ScheduleResult(first.info, FAILED, message="too few pods of the gang are ready to be scheduled")
        queued = next(reversed(self._rejections))
        return self._members[0] if self.copies else queued, self._rejections[queued]

    def nomination(self, queued: QueuedPod) -> str | None:
        """A member's new nominated node: "" for none any more, None for no change."""
        if self.places:
            return self.places[queued].node_name if queued in self.places else ""
        outcome = self.rejection()[1].post_filter
        return None if outcome is not None and not outcome.clears_nomination else ""

    def _is_equal(self, pod: PodInfo) -> bool:
        facts, first, demand = pod.facts, self._members[0].info.facts, self._engine.table.demand
        if facts is first:
            return True
        return (facts.priority, facts.node_rules, demand(facts).items()) == (first.priority, first.node_rules, demand(first).items())

    def _try(self, queued: QueuedPod, trial: Trial) -> None:
        table, pod = self._engine.table, queued.info
        decision = self._engine.decide(pod, brief=True)
        if decision.node_name:
            place = Candidate(table.find(decision.node_name), decision.node_name, (), 0)
        else:
            self._rejections[queued] = decision
            if decision.post_filter is None or decision.post_filter.preemption is None:
                return
            place = decision.post_filter.preemption.chosen
        if place.victims:
            table.save_pods(place.row)
        for victim in place.victims:
            table.remove_pod(victim)
        refusal = trial.reserve(pod, place.node_name)
        if refusal is None:
            self.places[queued] = place
        else:
            self._rejections[queued] = refused(pod, *refusal)
