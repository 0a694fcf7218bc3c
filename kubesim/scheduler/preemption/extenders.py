"""Call the scheduler extenders during preemption. Each extender with a ``preemptVerb`` may drop candidate nodes or name other victims.

Upstream: pkg/scheduler/framework/preemption/preemption.go (callExtenders), pkg/scheduler/extender.go (ProcessPreemption).
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.scheduler.framework.extender import ExtenderPlugin
from kubesim.scheduler.preemption.candidates import Candidate, importance
from kubesim.scheduler.state import NodeTable, PodInfo
from kubesim.types import Object


class ExtenderFailed(Exception):
    """An extender that is not ignorable failed or returned an invalid response."""


def preempting_extenders(pod: PodInfo, extenders: Iterable[ExtenderPlugin]) -> list[ExtenderPlugin]:
    """Return the extenders that have a ``preemptVerb`` and are interested in this Pod."""
    return [plugin for plugin in extenders if plugin.extender.preempt_verb and plugin.is_interested(pod)]


def call_extenders(pod: PodInfo, candidates: Iterable[Candidate], extenders: Sequence[ExtenderPlugin], table: NodeTable) -> list[Candidate]:
    """Pass the candidates through each extender; return the remaining ones in node table order. Raises ExtenderFailed."""
    remaining = {candidate.node_name: candidate for candidate in candidates}
    for plugin in extenders:
        try:
            remaining = _call_preempt_verb(pod, remaining, plugin, table)
        except (OSError, ExtenderFailed) as error:
            if not plugin.extender.is_ignorable:
                raise ExtenderFailed(str(error)) from error
        if not remaining:
            break
    return sorted(remaining.values(), key=lambda candidate: candidate.row)


def _call_preempt_verb(pod: PodInfo, remaining: Mapping[str, Candidate], plugin: ExtenderPlugin, table: NodeTable) -> dict[str, Candidate]:
    if plugin.extender.is_node_cache_capable:
        meta_victims = {name: _victims_body(each, [{"uid": info.uid} for info in each.victims]) for name, each in remaining.items()}
        body: Object = {"pod": pod.obj, "nodeNameToMetaVictims": meta_victims}
    else:
        full_victims = {name: _victims_body(candidate, [info.obj for info in candidate.victims]) for name, candidate in remaining.items()}
        body = {"pod": pod.obj, "nodeNameToVictims": full_victims}
    response = plugin.post(plugin.extender.preempt_verb, body) or {}
    kept: dict[str, Candidate] = {}
    for name, victims in (response.get("nodeNameToMetaVictims") or {}).items():
        candidate = _parse_candidate(name, victims or {}, plugin, table)
        if candidate is not None:
            kept[name] = candidate
    return kept


def _victims_body(candidate: Candidate, pods: list[Object]) -> Object:
    return {"pods": pods, "numPDBViolations": candidate.violation_count}


def _parse_candidate(name: str, victims: Object, plugin: ExtenderPlugin, table: NodeTable) -> Candidate | None:
    """Parse one node of an extender's response. Return None if it has no victims and the extender is ignorable."""
    row, url = table.find(name), plugin.extender.url
    if row < 0:
        raise ExtenderFailed(f'node "{name}" not found')
    pods: list[PodInfo] = []
    for victim in victims.get("pods") or ():
        info = table.pods[row].get(victim.get("uid", ""))
        if info is None:
            uid = victim.get("uid", "")
            raise ExtenderFailed(
                f"extender: {url} claims to preempt pod (UID: {uid}) on node: {name}, but the pod is not found on that node"
            )
        pods.append(info)
    if not pods:
        if plugin.extender.is_ignorable:
            return None
        raise ExtenderFailed(f'expected at least one victim pod on node "{name}"')
    return Candidate(row, name, tuple(sorted(pods, key=importance)), int(victims.get("numPDBViolations") or 0))
