"""``PendingCause``: one reason why a Pod is pending.

A *diagnosis* is a list of causes. It begins with all nodes, and each cause rules out some of those that the earlier causes have left.
``describe`` begins with the causes that *block* the Pod on the *eligible* nodes, and prints each as "It {asks}; {offers}.":

    It requests 37Gi of memory; the most that any node has free is 32Gi.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Literal

from kubesim.api.resources import PODS

# The kinds of cause.
NODE_STATE = "node-state"  # the node is cordoned or unhealthy
LABELS = "labels"  # a nodeSelector or node affinity does not match
VOLUME = "volume"  # a claim gets no volume, or the node cannot attach it
VOLUME_IN_USE = "volume-in-use"  # another Pod has a volume that cannot be shared
TAINT = "taint"
HOST_PORT = "host-port"
RESOURCES = "resources"
SPREAD = "spread"  # a topology spread constraint
POD_AFFINITY = "pod-affinity"  # podAffinity or podAntiAffinity

# The limits of a rolling update that stops an old Pod to make room. The second are for a Deployment that its autoscaler may scale to one
# replica: the percentage is rounded down, to 0 for one replica only.
WITHOUT_SURGE = "maxSurge: 0 and maxUnavailable: 1"
AT_ANY_SIZE = "maxSurge: 1 and maxUnavailable: 50%"
UNAVAILABLE_MEANWHILE = "the workload is then unavailable until the new Pod is ready"
OTHER_NODES = "Other nodes are not eligible: It"


@dataclass(frozen=True, kw_only=True)
class PendingCause:
    """A requirement of a Pod that some nodes do not meet.

    Attributes:
        kind: ``resources``, ``labels``, ``taint``, ``host-port``, ``pod-affinity``, ``spread``, ``volume``, ``volume-in-use`` or
            ``node-state``.
        asks: What the Pod asks for, such as "requests 37Gi of memory".
        asks_without_name: If ``asks`` names a claim, the same without that name, and otherwise empty.
        offers: What the nodes offer, such as "the most that any node has free is 32Gi".
        field: The field of the Pod that differs, such as ``spec.nodeSelector``.
        key: The entry of that field: a resource, a label, a taint's key, a port, a topology key or a claim. It may be empty.
        hint: What to change: the field, the cluster or the strategy of a rollout. It is empty if no remedy is certain.
        hint_kind: ``priority`` if the hint advises a higher one, ``strategy`` if it is about the rollout, and otherwise empty.
        workload: ``namespace/Kind/name`` if the field is in the Pods of another workload, and otherwise empty.
        is_contention: Whether other Pods are in the way, so that the cause can end when they leave.
        nodes: How many nodes it rules out, of those that the earlier causes leave.
        blocks: Whether it leaves no node, and so must change. The last cause does. The hint of any other cause may not suffice.
    """

    kind: str
    asks: str
    asks_without_name: str = ""
    offers: str
    field: str
    key: str = ""
    hint: str
    hint_kind: Literal["priority", "strategy", ""] = ""
    workload: str = ""
    is_contention: bool = False
    nodes: int = 0
    blocks: bool = False


def describe(causes: Iterable[PendingCause], subject: str = "It") -> str:
    """Return a sentence for each cause. The first begins with ``subject``, and the others with "It"."""
    sentences = []
    follows_blocking = False
    by_wording = {(each.asks, each.offers, each.blocks): each for each in causes}  # several host ports can share a sentence
    for cause in blocking_first(by_wording.values()):
        if follows_blocking and not cause.blocks:
            subject = OTHER_NODES
        sentences.append(f"{subject} {cause.asks}; {cause.offers}.")
        subject = "It"
        follows_blocking = cause.blocks
    return " ".join(sentences)


def describe_changes(causes: Iterable[PendingCause]) -> str:
    """Return a sentence of advice for each blocking cause. The nodes of another cause may not take the Pod even if that cause ends."""
    advised = (each for each in blocking_first(causes) if each.blocks and each.hint)
    return " ".join(dict.fromkeys(f"Change {_target(each)}: {each.hint}." for each in advised))


def _target(cause: PendingCause) -> str:
    if cause.hint_kind == "strategy":
        return "the strategy of its rollout"
    is_pod_limit = cause.kind == RESOURCES and cause.key == PODS
    if cause.kind == NODE_STATE or is_pod_limit:
        return "the cluster"
    return f"{cause.field} in the Pods of {cause.workload}" if cause.workload else cause.field


def strategy_hint(is_single: bool, may_be_single: bool) -> str:
    """Say how to have an old Pod stopped first. That depends on whether the workload has one replica, or may be scaled to one."""
    if may_be_single and not is_single:
        return f"set {AT_ANY_SIZE}, so that an old Pod makes room unless it is the only one"
    hint = f"set {WITHOUT_SURGE}, so that an old Pod makes room"
    return f"{hint}; {UNAVAILABLE_MEANWHILE}" if is_single else hint


def describe_with_advice(causes: Sequence[PendingCause], subject: str = "It", separator: str = " ") -> str:
    """Like ``describe``, but each blocking cause is followed by its advice. Neighbours with the same advice share it."""
    blocking = [each for each in blocking_first(causes) if each.blocks]
    parts = []
    for advice, group in groupby(blocking, lambda each: describe_changes([each])):
        parts += [describe(group, subject), advice]
        subject = "It"
    parts.append(describe((each for each in causes if not each.blocks), OTHER_NODES))
    return separator.join(filter(None, parts))


def obstacle_key(causes: Iterable[PendingCause]) -> tuple[object, ...]:
    """Return a value that is equal for Pods that are blocked alike, and get the same advice. The names of their claims may differ."""

    def key(cause: PendingCause) -> tuple[object, ...]:
        if cause.asks_without_name:  # its hint follows from these two, and may name the claim too
            return cause.asks_without_name, cause.offers, bool(cause.hint)
        return cause.asks, cause.offers, cause.field, cause.hint

    return tuple(key(each) for each in causes if each.blocks)


def blocking_first(causes: Iterable[PendingCause]) -> list[PendingCause]:
    """Sort causes for a reader. Contention is last among the blocking ones, since making room does not help while another cause lasts."""
    return sorted(causes, key=lambda each: (not each.blocks, each.blocks and each.is_contention))


def up_to_last_blocking(causes: Sequence[PendingCause]) -> list[PendingCause]:
    """Return the causes that explain why no node is left. The list is empty if some node is left."""
    kept = list(causes)
    while kept and not kept[-1].blocks:
        kept.pop()
    return kept
