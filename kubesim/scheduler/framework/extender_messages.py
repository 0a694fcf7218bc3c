"""The JSON that the scheduler and an extender exchange.

Upstream's Go types have no JSON tags, so their keys are the field names, such as ``NodeNames``. Go reads a key in any case, and writes
``null`` for an empty list or map. The readers here raise one of ``MALFORMED`` for a response of the wrong shape.

Upstream: k8s.io/kube-scheduler/extender/v1/types.go.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

MALFORMED = (AttributeError, LookupError, OverflowError, TypeError, ValueError)


def field(message: Mapping[str, Any] | None, name: str) -> Any:
    """Return the value of a key in any case, or None. As in Go, the last of several matching keys counts."""
    if message is None:
        return None
    values = [value for key, value in message.items() if key.lower() == name.lower()]
    return values[-1] if values else None


class FilterResult(NamedTuple):
    """The response of the filter verb. It lists the nodes that pass either by name or as whole Nodes; the other field is None."""

    node_names: list[str] | None  # from ``NodeNames``
    whole_node_names: list[str] | None  # from ``Nodes``
    failed: dict[str, str]  # the reason, by node name
    unresolvable: dict[str, str]  # likewise, where preemption cannot help


class MetaVictims(NamedTuple):
    """The Pods that the preempt verb wants evicted from one node."""

    uids: list[str]
    violation_count: int  # of PodDisruptionBudgets


def raise_reported_error(response: Any) -> None:
    """Raise OSError if the response of the filter or the bind verb has an ``Error``."""
    if error := field(response or None, "Error"):
        raise OSError(error)


def read_filter_result(response: Any) -> FilterResult:
    """Read an ExtenderFilterResult. Raises OSError if it has an ``Error``."""
    raise_reported_error(response)
    node_names = field(response, "NodeNames")
    nodes = field(response, "Nodes")
    return FilterResult(
        node_names=None if node_names is None else list(map(str, node_names)),
        whole_node_names=None if nodes is None else list(map(_name_of, field(nodes, "items") or ())),
        failed=_reasons(field(response, "FailedNodes")),
        unresolvable=_reasons(field(response, "FailedAndUnresolvableNodes")),
    )


def _name_of(node: Any) -> str:
    return str(field(field(node, "metadata"), "name") or "")


def _reasons(by_node: Any) -> dict[str, str]:
    return {name: str(reason or "") for name, reason in (by_node or {}).items()}


def read_scores(response: Any) -> Counter[str]:
    """Read a HostPriorityList, and return the scores by node name. The scores of a node that is listed twice add up."""
    scores: Counter[str] = Counter()
    for entry in response or ():
        scores[field(entry, "Host")] += int(field(entry, "Score") or 0)
    return scores


def read_victims(response: Any) -> dict[str, MetaVictims]:
    """Read an ExtenderPreemptionResult, and return the victims by node name."""
    by_node = {}
    for name, victims in (field(response, "NodeNameToMetaVictims") or {}).items():
        uids = [str(field(pod, "UID") or "") for pod in field(victims, "Pods") or ()]
        by_node[name] = MetaVictims(uids, int(field(victims, "NumPDBViolations") or 0))
    return by_node
