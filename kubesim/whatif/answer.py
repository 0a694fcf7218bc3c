"""What the answers to all questions have in common."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field

from kubesim.cluster.cluster import Cluster
from kubesim.report import Report, Section
from kubesim.scheduler.pod_facts import DEFAULT_SCHEDULER_NAME
from kubesim.snapshot.model import some
from kubesim.types import Object

# What goes wrong if the cluster has objects of a kind and the dump does not.
GAPS = {
    "PodDisruptionBudget": "no eviction is refused and a drain may look falsely safe",
    "PersistentVolume": "Pods are not tied to the zone or node of their volume and the result may look falsely safe",
    "Service": "no loss of endpoints can be found",
    "ResourceQuota": "only the nodes limit what fits",
    "LimitRange": "new Pods get no default requests",
}


@dataclass(kw_only=True)
class Answer(ABC):
    """The answer to a question. ``warnings`` says what the dump lacks for it, and then what was assumed."""

    warnings: list[str] = field(default_factory=list)

    @property
    @abstractmethod
    def harmful(self) -> bool:
        """Whether the result should stop a pipeline; the command then exits with 1."""

    @abstractmethod
    def __str__(self) -> str:
        """The answer in a sentence or two."""

    @abstractmethod
    def sections(self) -> Sequence[Section]:
        """The details, as tables."""

    def as_dict(self) -> Object:
        """The answer as ``--json`` prints it."""
        fields = asdict(self)
        return {"summary": str(self), "harmful": self.harmful, **{key: fields[key] for key in sorted(fields, key="warnings".__eq__)}}

    def report(self) -> Report:
        """The answer as a report; ``report().write("answer.html")`` saves it."""
        title, sections = f"kubesim {type(self).__name__.lower()}", [each for each in self.sections() if each.rows]
        return Report(title, str(self), verdict="bad" if self.harmful else "good", sections=sections, warnings=self.warnings)

    def _repr_html_(self) -> str:
        return self.report()._repr_html_()


def warnings_for(cluster: Cluster, *kinds: str) -> list[str]:
    """What the dump lacks of the kinds that a question depends on, then the cluster's own warnings."""
    snapshot = cluster.config.snapshot
    found = [f"the dump has no {kind}s; if the cluster has, {GAPS[kind]}" for kind in kinds if snapshot and snapshot.lacks(kind)]
    foreign = sorted({pod["spec"]["schedulerName"] for pod in cluster.objects("pods") if not has_scheduler(cluster, pod)})
    if foreign:
        found.append(f"Pods of other schedulers stay pending unless the scheduler configuration has such a profile: {some(foreign)}")
    return found + [each.message if snapshot and each.source == snapshot.source else str(each) for each in cluster.warnings]


def has_scheduler(cluster: Cluster, pod: Object) -> bool:
    """Whether the scheduler that a Pod names is simulated."""
    return pod["spec"].get("schedulerName", DEFAULT_SCHEDULER_NAME) in cluster.parts.scheduler.engine.frameworks


def counted(count: int, noun: str) -> str:
    """``1 node``, ``2 nodes``."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
