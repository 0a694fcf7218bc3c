"""Finds the scheduling rules of a node's Pods that keep Karpenter from consolidating it, such as a spread or a host port.

A rule is blamed only if the node could go without it. So the consolidation is simulated again, with the rule *waived*: removed from the
specs of the node's Pods.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from kubesim.api.meta import without_keys
from kubesim.autoscaler.karpenter.preferences import SPREADS, Relaxations, Variant
from kubesim.autoscaler.records import Node, Pod
from kubesim.scheduler.state import HARD, PREFERRED, REQUIRED, SOFT
from kubesim.types import Object

PREFERENCE_NOTE = " (Karpenter enforces preferences, unless preference-policy is Ignore)"


class PodRule(NamedTuple):
    """One kind of rule. ``without`` returns a Pod's spec without it; an equal spec if the Pod has none."""

    name: str
    without: Callable[[Object], Object]
    is_preference: bool = False


def _without_spreads(when_unsatisfiable: str, spec: Object) -> Object:
    if not spec.get(SPREADS):
        return spec
    return {**spec, SPREADS: [each for each in spec[SPREADS] if each["whenUnsatisfiable"] != when_unsatisfiable]}


def _without_affinity(kind: str, strength: str, spec: Object) -> Object:
    affinity = spec.get("affinity") or {}
    if not (affinity.get(kind) or {}).get(strength):
        return spec
    return {**spec, "affinity": {**affinity, kind: without_keys(affinity[kind], strength)}}


def _without_node_selector(spec: Object) -> Object:
    return without_keys(spec, "nodeSelector") if spec.get("nodeSelector") else spec


def _without_host_ports(spec: Object) -> Object:
    def without_ports(container: Object) -> Object:
        has_host_port = any(port.get("hostPort") for port in container.get("ports") or ())
        return without_keys(container, "ports") if has_host_port else container

    return spec | {field: list(map(without_ports, spec[field])) for field in ("containers", "initContainers") if spec.get(field)}


ANTI_AFFINITY = PodRule("required podAntiAffinity", partial(_without_affinity, "podAntiAffinity", REQUIRED))
RULES = (
    PodRule(f"topologySpreadConstraints with {HARD}", partial(_without_spreads, HARD)),
    ANTI_AFFINITY,
    PodRule("required podAffinity", partial(_without_affinity, "podAffinity", REQUIRED)),
    PodRule("required nodeAffinity", partial(_without_affinity, "nodeAffinity", REQUIRED)),
    PodRule("nodeSelector", _without_node_selector),
    PodRule("hostPort", _without_host_ports),
    PodRule(f"topologySpreadConstraints with {SOFT}", partial(_without_spreads, SOFT), is_preference=True),
    PodRule("preferred podAntiAffinity", partial(_without_affinity, "podAntiAffinity", PREFERRED), is_preference=True),
    PodRule("preferred podAffinity", partial(_without_affinity, "podAffinity", PREFERRED), is_preference=True),
    PodRule("preferred nodeAffinity", partial(_without_affinity, "nodeAffinity", PREFERRED), is_preference=True),
)


class _WaivingRelaxations(Relaxations):
    """Gives the Pods of a node the variants that they would have without some rules."""

    waives_rules = True

    def __init__(self, original: Relaxations, node: Node, rules: Sequence[PodRule]) -> None:
        super().__init__(original.view, original.respects_preferences, original.has_soft_taints)
        self.waives_anti_affinity = ANTI_AFFINITY in rules
        self._stand_ins: dict[Pod, Pod] = {}  # for each Pod that has one of the rules, a copy without them
        for pod in node.movable.values():
            obj = pod.unbound_info().obj
            spec = obj["spec"]
            for rule in rules:
                spec = rule.without(spec)
            if spec != obj["spec"]:
                self._stand_ins[pod] = self.view.make_pod({**obj, "spec": spec})

    def of(self, pod: Pod) -> list[Variant]:
        return super().of(self._stand_ins.get(pod, pod))

    def for_filters(self, pod: Pod, variant: Variant) -> Pod:
        return super().for_filters(self._stand_ins.get(pod, pod), variant)


def blamed_rules(node: Node, relaxations: Relaxations, can_go: Callable[[Relaxations], bool]) -> str:
    """Describe the rules that keep a node, or return "" if it would stay without any.

    ``can_go`` simulates the node's consolidation with other ``relaxations`` than Karpenter's own.
    """
    # For each rule that is in play, the text that says whose rule it is.
    sources = {rule: source for rule in RULES if (source := _first_pod_with(rule, node))}
    if relaxations.view.table.index_of_pods.counts_by_term:  # anti-affinity also keeps out the Pods that it selects
        sources.setdefault(ANTI_AFFINITY, "Pods on other nodes")
    blamed = [rule for rule in sources if relaxations.respects_preferences or not rule.is_preference]
    if not blamed or not can_go(_WaivingRelaxations(relaxations, node, blamed)):
        return ""
    # Stop blaming a rule if waiving only the others frees the node too. Preferences are tried last, so they get the blame in a tie.
    for rule in list(blamed):
        others = [each for each in blamed if each != rule]
        if others and can_go(_WaivingRelaxations(relaxations, node, others)):
            blamed = others
    text = " and ".join(f"the {rule.name} of {sources[rule]}" for rule in blamed)
    return text + PREFERENCE_NOTE if any(rule.is_preference for rule in blamed) else text


def _first_pod_with(rule: PodRule, node: Node) -> str:
    """Name the first of a node's Pods that has a rule, or return ""."""
    keys = [pod.info.key for pod in node.movable.values() if rule.without(pod.obj["spec"]) != pod.obj["spec"]]
    return f"Pod {min(keys)}" if keys else ""
