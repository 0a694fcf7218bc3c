"""Call the scheduler extenders during preemption. Each extender with a ``preemptVerb`` may drop candidate nodes or name other victims.

Upstream: pkg/scheduler/framework/preemption/preemption.go (callExtenders), pkg/scheduler/extender.go (ProcessPreemption).
"""

from collections.abc import Iterable, Sequence
from typing import Any

from kubesim.api.plain import copy
from kubesim.scheduler.framework.extender import ExtenderClient, ExtenderError
from kubesim.scheduler.framework.extender_messages import MetaVictims, read_victims
from kubesim.scheduler.preemption.candidates import Candidate, importance
from kubesim.scheduler.state import NodeTable, PodInfo


def preempting_extenders(pod: PodInfo, extenders: Iterable[ExtenderClient]) -> list[ExtenderClient]:
    """Return the extenders that have a ``preemptVerb`` and are interested in this Pod."""
    return [extender for extender in extenders if extender.config.preempt_verb and extender.is_interested(pod)]


def call_extenders(pod: PodInfo, candidates: Iterable[Candidate], extenders: Sequence[ExtenderClient], table: NodeTable) -> list[Candidate]:
    """Pass the candidates through each extender; return the remaining ones in node table order. Raises ExtenderError."""
    remaining = list(candidates)
    for extender in extenders:
        try:
            remaining = _call_preempt_verb(pod, remaining, extender, table)
        except ExtenderError:
            if not extender.config.is_ignorable:
                raise
        if not remaining:
            break
    return sorted(remaining, key=lambda candidate: candidate.row)


def _call_preempt_verb(pod: PodInfo, candidates: list[Candidate], extender: ExtenderClient, table: NodeTable) -> list[Candidate]:
    body = _arguments(pod, candidates, sends_uids=extender.config.is_node_cache_capable)
    victims_by_node = extender.call(extender.config.preempt_verb, body, read_victims)
    kept = (_parse_candidate(name, victims, extender, table) for name, victims in victims_by_node.items())
    return [candidate for candidate in kept if candidate is not None]


def _arguments(pod: PodInfo, candidates: list[Candidate], sends_uids: bool) -> dict[str, Any]:
    """Return upstream's ExtenderPreemptionArgs, with the victims' uids or with the whole Pods."""
    by_node = {}
    for candidate in candidates:
        pods = [{"UID": victim.uid} if sends_uids else copy(victim.obj) for victim in candidate.victims]
        by_node[candidate.node_name] = {"Pods": pods, "NumPDBViolations": candidate.violation_count}
    if sends_uids:
        return {"Pod": copy(pod.obj), "NodeNameToVictims": None, "NodeNameToMetaVictims": by_node}
    return {"Pod": copy(pod.obj), "NodeNameToVictims": by_node, "NodeNameToMetaVictims": None}


def _parse_candidate(name: str, victims: MetaVictims, extender: ExtenderClient, table: NodeTable) -> Candidate | None:
    """Parse one node of an extender's response. Return None if it has no victims and the extender is ignorable."""
    row = table.find(name)
    if row < 0:
        raise ExtenderError(f'node "{name}" not found')
    pods: list[PodInfo] = []
    for uid in victims.uids:
        info = table.pods[row].get(uid)
        if info is None:
            claim = f"extender: {extender.config.url} claims to preempt pod (UID: {uid}) on node: {name}"
            raise ExtenderError(f"{claim}, but the pod is not found on that node")
        pods.append(info)
    if not pods:
        if extender.config.is_ignorable:
            return None
        raise ExtenderError(f'expected at least one victim pod on node "{name}"')
    return Candidate(row, name, tuple(sorted(pods, key=importance)), victims.violation_count)
