"""Match tolerations against taints. A taint is (key, value, effect); a toleration is an entry of ``spec.tolerations``.

Upstream: k8s.io/component-helpers/scheduling/corev1/helpers.go.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import repeat
from typing import Any

from kubesim.api.tolerations import Taint
from kubesim.api.tolerations import tolerates_parsed as tolerates

Toleration = Mapping[str, Any]

NO_SCHEDULE, NO_EXECUTE, PREFER_NO_SCHEDULE = "NoSchedule", "NoExecute", "PreferNoSchedule"
UNSCHEDULABLE_TAINT: Taint = ("node.kubernetes.io/unschedulable", "", NO_SCHEDULE)


def tolerated(taint: Taint, tolerations: Iterable[Toleration]) -> bool:
    """Whether any toleration matches."""
    return any(map(tolerates, tolerations, repeat(taint)))


def first_untolerated(taints: Iterable[Taint], tolerations: Sequence[Toleration], effects: tuple[str, ...]) -> Taint | None:
    """The first taint with one of the effects that nothing tolerates."""
    for taint in taints:
        if taint[2] in effects and not tolerated(taint, tolerations):
            return taint
    return None


def as_signature(tolerations: Iterable[Toleration]) -> tuple[tuple[str, str, str, str], ...]:
    """Return the tolerations in hashable form, without tolerationSeconds, which scheduling ignores."""
    return tuple((t.get("key") or "", t.get("operator") or "", t.get("value") or "", t.get("effect") or "") for t in tolerations)
