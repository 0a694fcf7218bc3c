"""How the column ``topology`` of a trace is encoded in a job's Pods.

A *segment* is some consecutive Pods of a job. A *domain* is the nodes with one value of a label, such as a rack. The topology "rack:16"
keeps each segment of 16 Pods in one rack.

The job's template has the label ``SEGMENT_LABEL``, and a node affinity that requires the label of the domains to exist. So a node without
that label is ruled out like any node that a selector does not match. A replay also gives each Pod the annotation ``SEGMENT_ANNOTATION``.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple, Self

SEGMENT_LABEL = "gang-topology/segment-size"  # a number of Pods, or WHOLE_JOB
SEGMENT_ANNOTATION = "gang-topology/segment"
WHOLE_JOB = "all"


class Topology(NamedTuple):
    """A cell of the column, such as "rack:16". A ``segment_size`` of None stands for the whole job."""

    label: str
    segment_size: int | None

    def __str__(self) -> str:
        return self.label if self.segment_size is None else f"{self.label}:{self.segment_size}"

    def segment_size_for(self, pod_count: int) -> int:
        """Return the size of the segments of a job with so many Pods."""
        return min(self.segment_size or pod_count, pod_count)


class Segment(NamedTuple):
    """The segment of one Pod."""

    attempt: int  # tells a gang's new Pods from those of its interrupted attempt, which may still be terminating
    number: int  # from 0
    segment_count: int  # of the job
    size: int

    @classmethod
    def of(cls, pod: Mapping[str, Any]) -> Self:
        """Read a Pod's annotation."""
        return cls(*map(int, pod["metadata"]["annotations"][SEGMENT_ANNOTATION].split()))

    def annotation(self) -> dict[str, str]:
        """Return the annotation that ``of`` reads."""
        return {SEGMENT_ANNOTATION: " ".join(map(str, self))}


def required_expressions(spec: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the expressions of the first term of a Pod's required node affinity. A job from a table has no other term."""
    required = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get("requiredDuringSchedulingIgnoredDuringExecution")
    return list(required["nodeSelectorTerms"][0].get("matchExpressions") or ()) if required else []


def topology_of(labels: Mapping[str, str], spec: Mapping[str, Any]) -> Topology | None:
    """Return the topology of a Pod or a template, or None if it has none."""
    if SEGMENT_LABEL not in labels:
        return None
    size = labels[SEGMENT_LABEL]
    keys = (each["key"] for each in required_expressions(spec) if each["operator"] == "Exists")
    return next((Topology(key, int(size) if size.isdecimal() else None) for key in keys), None)
