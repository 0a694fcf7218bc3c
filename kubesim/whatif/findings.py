"""The findings from which every what-if answer takes its sentence, its JSON and its exit status.

A finding is one thing that goes wrong, such as a Pod that stays pending. Most kinds make the answer harmful, which gives the exit
status 1. The ``MINOR_KINDS``, such as a slow drain, do so only with the option ``strict``. ``outage`` and ``capacity`` are always strict,
and ``preflight`` has a rule of its own.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import InitVar, dataclass
from typing import NamedTuple

from kubesim.kernel.time import SECOND, format_duration
from kubesim.report.units import format_count
from kubesim.whatif.comparison import Readiness
from kubesim.whatif.pods import NO_CONTROLLER


class Harm(NamedTuple):
    """How a sentence counts one kind of finding, as in "2 Pods left pending", and whether it lasts.

    ``plan`` keeps a node whose removal has a finding that ``lasts``. It is also False for two kinds that do not end by themselves: a
    lost Pod, which has no controller and so cannot survive an eviction, and a condition that was not checked.
    """

    noun: str
    effect: str
    lasts: bool


HARMS = {  # by kind, the worst first
    "control-plane": Harm("control plane", "stopped", True),
    "pending": Harm("Pod", "left pending", True),
    "unready": Harm("workload", "short of ready Pods", True),
    "no-endpoint": Harm("Service", "lost for good", True),
    "blocked": Harm("Pod", "not evicted", True),
    "terminating": Harm("Pod", "stuck terminating", True),
    "returned": Harm("Pod", "back on a drained node", True),
    "refused": Harm("object", "refused", True),
    "rollout": Harm("rollout", "stuck", True),
    "no-room": Harm("requirement", "without room", True),
    "quorum": Harm("workload", "below a budget or a majority", False),
    "lost": Harm("Pod", "lost for good", False),
    "interrupted": Harm("Service", "interrupted", False),
    "down": Harm("workload", "down for a while", False),
    "colocated": Harm("workload", "down if its replicas share a node", False),
    "slow": Harm("node", "slower than the timeout", False),
    "stop-first": Harm("rollout", "with the only replica stopped first", False),
    "single": Harm("single replica", "unavailable until it is replaced", False),
    "brief": Harm("single replica", "unavailable for under a minute", False),
    "unchecked": Harm("condition", "unchecked", False),
}
MINOR_KINDS = frozenset(("colocated", "slow", "stop-first", "single", "brief", "unchecked"))
RANKS = {kind: rank for rank, kind in enumerate(HARMS)}


@dataclass
class Finding:
    """One thing that goes wrong.

    Attributes:
        kind: What goes wrong, such as ``pending``, ``blocked`` or ``interrupted``.
        subject: The workload, Pod, Service, budget or node that it happens to.
        message: What happens, and why.
        seconds: How long it takes to pass; None if it does not.
        count: The number of Pods, for ``pending``.
        step: The part of the answer in which it happens, if there are several: one outage, one drain, or a step of ``preflight``.
        harmful: Whether it makes the answer harmful.
        diagnosis: If Pods fit no node: what they ask for, and what the nodes offer.
    """

    kind: str
    subject: str
    message: str
    seconds: float | None = None
    count: int = 1
    step: str = ""
    harmful: bool = True
    diagnosis: str = ""
    quote: InitVar[str] = ""  # the end of the message, as in ``Reason``. It is no field, and so not in the JSON

    def __post_init__(self, quote: str) -> None:
        self.quote = quote  # type: ignore[attr-defined]  # kept under this name, so that ``replace`` copies it

    def why(self) -> str:
        """Return the message, followed by the diagnosis if there is one."""
        return f"{self.message} {self.diagnosis}".rstrip()


def severity(finding: Finding) -> tuple[int, float, int]:
    """The key that sorts findings, the worst first."""
    return RANKS[finding.kind], -(finding.seconds or 0), -finding.count


def marked(findings: Iterable[Finding], strict: bool, step: str = "") -> list[Finding]:
    """Return the findings of one step, the worst first, each marked as harmful or not."""
    ranked = sorted(findings, key=severity)
    for finding in ranked:
        finding.harmful = strict or finding.kind not in MINOR_KINDS
        finding.step = step
    return ranked


def shortfalls(readiness: Mapping[str, Readiness]) -> Iterator[Finding]:
    """Yield a finding for each workload that has fewer ready Pods at the end than it should."""
    for name, each in readiness.items():
        if not each.missing:
            continue
        reason = each.why.after(f"{each.after:,} of {format_count(each.wanted, 'Pod')} ready")
        # ``before`` and ``after`` count its ready Pods at the start and at the end.
        if each.is_rolling_out and each.after >= each.before:  # it has lost no ready Pod, and only the rollout does not end
            yield Finding("rollout", name, f"its rollout is stuck with {reason.text}", diagnosis=each.diagnosis, quote=reason.quote)
        elif each.pending:
            yield Finding("pending", name, reason.text, count=each.pending, diagnosis=each.diagnosis, quote=reason.quote)
        elif each.why.code == NO_CONTROLLER:
            yield Finding("lost", name, each.reason)
        else:
            yield Finding("unready", name, reason.text, quote=reason.quote)


def counted(findings: Iterable[Finding]) -> list[str]:
    """Return a phrase for each kind of finding, such as "2 Services interrupted"."""
    counts: Counter[str] = Counter()
    for finding in findings:
        counts[finding.kind] += finding.count
    return [f"{format_count(count, HARMS[kind].noun)} {HARMS[kind].effect}" for kind, count in counts.items()]


def kept_by(finalizers: Sequence[str]) -> str:
    """Return the words that follow "terminating", as in " on the finalizer example.com/hold", or "" without finalizers."""
    noun = "finalizer" if len(finalizers) == 1 else "finalizers"
    return f" on the {noun} {', '.join(finalizers)}" if finalizers else ""


def downtime(seconds: float | None) -> str:
    """Format a duration for a table. None means that there was no recovery."""
    return "never recovers" if seconds is None else format_duration(max(round(seconds), 1) * SECOND)
