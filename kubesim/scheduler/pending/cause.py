"""``PendingCause``: one reason why a Pod is pending.

A *diagnosis* is a list of causes. It begins with all nodes, and each cause rules out some of those that the earlier causes have left.
``describe`` begins with the causes that *block* the Pod on the *eligible* nodes, and prints each as "It {asks}; {offers}.":

    It requests 37Gi of memory; the most that any node has free is 32Gi.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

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

HIGHER_PRIORITY = "set a higher priority"  # a hint has these words only if preemption could free enough


@dataclass(frozen=True, kw_only=True)
class PendingCause:
    """A requirement of a Pod that some nodes do not meet.

    Attributes:
        kind: ``resources``, ``labels``, ``taint``, ``host-port``, ``pod-affinity``, ``spread``, ``volume``, ``volume-in-use`` or
            ``node-state``.
        asks: What the Pod asks for, such as "requests 37Gi of memory".
        offers: What the nodes offer, such as "the most that any node has free is 32Gi".
        field: The field of the Pod that differs, such as ``spec.nodeSelector``.
        key: The entry of that field: a resource, a label, a taint's key, a port, a topology key or a claim. It may be empty.
        hint: How to change the field.
        workload: ``namespace/Kind/name`` if the field is in the Pods of another workload, and otherwise empty.
        is_contention: Whether other Pods are in the way, so that the cause can end when they leave.
        nodes: How many nodes it rules out, of those that the earlier causes leave.
        blocks: Whether it leaves no node, and so must change. The last cause does. The hint of any other cause may not suffice.
    """

    kind: str
    asks: str
    offers: str
    field: str
    key: str = ""
    hint: str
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
            subject = "Other nodes are not eligible: It"
        sentences.append(f"{subject} {cause.asks}; {cause.offers}.")
        subject = "It"
        follows_blocking = cause.blocks
    return " ".join(sentences)


def describe_changes(causes: Iterable[PendingCause]) -> str:
    """Return a sentence of advice for each blocking cause. The nodes of another cause may not take the Pod even if that cause ends."""
    sentences = []
    for cause in blocking_first(causes):
        if not cause.blocks:
            continue
        owner = f" in the Pods of {cause.workload}" if cause.workload else ""
        is_pod_limit = cause.kind == RESOURCES and cause.key == PODS
        target = "the cluster" if cause.kind == NODE_STATE or is_pod_limit else f"{cause.field}{owner}"
        sentences.append(f"Change {target}: {cause.hint}.")
    return " ".join(dict.fromkeys(sentences))


def blocking_first(causes: Iterable[PendingCause]) -> list[PendingCause]:
    """Sort causes for a reader. Contention is last among the blocking ones, since making room does not help while another cause lasts."""
    return sorted(causes, key=lambda each: (not each.blocks, each.blocks and each.is_contention))


def up_to_last_blocking(causes: Sequence[PendingCause]) -> list[PendingCause]:
    """Return the causes that explain why no node is left. The list is empty if some node is left."""
    kept = list(causes)
    while kept and not kept[-1].blocks:
        kept.pop()
    return kept
