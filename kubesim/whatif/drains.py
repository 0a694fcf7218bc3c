"""What happens if nodes are drained, at once or as a rolling upgrade."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from kubesim.cluster.cluster import Cluster
from kubesim.cluster.config import Duration, duration_ns
from kubesim.cluster.draining import Drained
from kubesim.cluster.selecting import select_nodes
from kubesim.report import Section
from kubesim.types import Object
from kubesim.whatif.answer import Answer, counted, warnings_for
from kubesim.whatif.impact import Impact, Observer
from kubesim.whatif.isolation import Progress, on_copy, settle
from kubesim.whatif.new_nodes import join, models_of

RECOVERY = "30m"


@dataclass(kw_only=True)
class Drain(Impact, Answer):
    """The result of a drain, with the attributes of its ``Impact``.

    Attributes:
        nodes: The nodes to drain.
        blocked_by: The PodDisruptionBudgets that still refuse an eviction, as ``namespace/name``.
        blocked: The Pods that could not be evicted, each with its budgets.
        terminating: Pods that stay terminating, so that kubectl would keep waiting.
        steps: The batches of a rolling upgrade: ``nodes``, ``replacements``, ``evicted``, ``seconds`` and ``completed``.
        strict: Whether every loss counts as harmful.
    """

    nodes: list[str]
    blocked_by: list[str]
    blocked: dict[str, list[str]]
    terminating: list[str]
    steps: list[Object] = field(default_factory=list)
    strict: bool = False

    @property
    def harmful(self) -> bool:
        """Whether an eviction is refused or a Pod stays pending; if strict, also whether anything is lost or interrupted."""
        return bool(self.blocked or self.pending or (self.strict and (self.lost or self.degraded or self.services or self.terminating)))

    def __str__(self) -> str:
        what = f"{'Replacing' if self.steps else 'Draining'} {counted(len(self.nodes), 'node')}"
        end = f"is blocked by {', '.join(self.blocked_by or self.blocked)}" if self.blocked else "is not blocked"
        effects = [
            (sum(self.pending.values()), "Pod", "left pending"),
            (len(self.lost), "Pod", "lost for good"),
            (len(self.terminating), "Pod", "stuck terminating"),
            (len(self.degraded.keys() - self.pending.keys()), "workload", "not recovered"),
            (len(self.services), "Service", "interrupted"),
        ]
        parts = [f"{counted(len(self.moved), 'Pod')} moved", *(f"{counted(count, noun)} {how}" for count, noun, how in effects if count)]
        return f"{what} {end}: {', '.join(parts)}."

    def sections(self) -> Sequence[Section]:
        """What blocks, what breaks, and what moves."""
        steps = [(", ".join(s["nodes"]), s["evicted"], s["seconds"], "replaced" if s["completed"] else "blocked") for s in self.steps]
        return [
            Section("Refused evictions", ("Pod", "PodDisruptionBudget"), [(pod, ", ".join(by)) for pod, by in self.blocked.items()]),
            *self.harm_sections(),
            Section("Lost for good: emptyDir data", ("Pod",), [(pod,) for pod in self.lost_data]),
            Section("Stuck terminating", ("Pod",), [(pod,) for pod in self.terminating]),
            Section("Batches", ("Nodes", "Evicted", "Seconds", "Result"), steps),
            Section("Moved", ("Pod", "From", "To"), [(move["pod"], move["from"], move["to"]) for move in self.moved]),
        ]


def drain(
    cluster: Cluster,
    *nodes: str,
    selector: str = "",
    rolling: int | None = None,
    timeout: Duration = "10m",
    strict: bool = False,
    progress: Progress | None = None,
) -> Drain:
    """Drain nodes on a copy of the cluster, as ``Cluster.drain`` does, and let the controllers react.

    Args:
        cluster: It stays unchanged.
        nodes: Node names.
        selector: A label selector, in place of names.
        rolling: Rehearse an upgrade: add this many nodes like the old ones, drain and remove those, and repeat until one is blocked.
        timeout: The virtual time after which one node is given up.
        strict: Count lost Pods, interrupted Services and workloads that do not recover as harmful too.
        progress: Called with a line of text from time to time.

    Raises:
        ValueError: A node is unknown, or none is selected.
    """
    names, timeout_ns = select_nodes(cluster.apiserver, nodes, selector), duration_ns("timeout", timeout)
    if rolling is not None and rolling < 1:
        raise ValueError(f"rolling is {rolling}; expected 1 or more nodes at a time")

    def experiment(show: Progress) -> Drain:
        observer = Observer(cluster)
        show(f"draining {counted(len(names), 'node')}")
        last, steps = _roll(cluster, names, rolling, timeout_ns, show) if rolling else (cluster.drain(*names, timeout=timeout_ns), [])
        settle(cluster, RECOVERY)
        stuck = [key for key in last.terminating if _is_terminating(cluster, key)]
        return Drain(
            nodes=names, blocked_by=last.blocked_by, blocked=last.blocked, terminating=stuck, steps=steps, strict=strict,
            warnings=warnings_for(cluster, "PodDisruptionBudget", "PersistentVolume"), **vars(observer.impact()),
        )  # fmt: skip

    return on_copy(cluster, experiment, progress)


def _is_terminating(cluster: Cluster, key: str) -> bool:
    pod = cluster.apiserver.peek("pods", *key.split("/"))
    return pod is not None and "deletionTimestamp" in pod["metadata"]


def _roll(cluster: Cluster, names: list[str], size: int, timeout_ns: int, show: Progress) -> tuple[Drained, list[Object]]:
    models, steps = models_of(cluster), []
    for start in range(0, len(names), size):
        show(f"replacing node {start + 1} of {len(names)}")
        batch = names[start : start + size]
        replacements = join(cluster, [(models[name], 1) for name in batch])
        started = cluster.virtual_seconds
        drained = cluster.drain(*batch, timeout=timeout_ns)
        outcome = {"evicted": len(drained.evicted), "seconds": round(cluster.virtual_seconds - started), "completed": not drained.blocked}
        steps.append({"nodes": batch, "replacements": replacements, **outcome})
        if drained.blocked:
            break
        for name in batch:
            cluster.remove_node(name)
    return drained, steps
