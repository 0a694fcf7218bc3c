"""The HPA controller's metrics source.

The base class reads Pods' ``kubesim.dev/usage-*`` annotations. A cluster replaces it with one that queries the kubelets and includes the
simulated demand.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from kubesim.api.curve import Curve, parse_curve
from kubesim.kernel.time import parse_time
from kubesim.types import Object

USAGE = "kubesim.dev/usage-"
UNLIMITED = 2**127


class Sample(NamedTuple):
    """What a container uses, in thousandths: its own ``base``, plus a ``share`` of a demand that may change, up to a ``limit``."""

    base: int
    share: Callable[[], int] | None = None
    limit: int = UNLIMITED

    def value(self) -> int:
        """The amount now."""
        return self.base if self.share is None else min(self.base + self.share(), self.limit)


def in_thousandths(resource: str, amount: int) -> int:
    """Convert millicores, or whole units of any other resource."""
    return amount if resource == "cpu" else amount * 1000


class Usage:
    """A source of usage. ``listener`` is called with a Pod whose usage has changed without a write, or with None for any."""

    def __init__(self) -> None:
        self.listener: Callable[[Object | None], object] | None = None

    def changed(self, pod: Object | None) -> None:
        """Notify the listener."""
        if self.listener is not None:
            self.listener(pod)

    def samples(self, pod: Object, metric: str, now_ns: int) -> Mapping[str, Sample]:
        """What each container of a Pod reports of a resource or a custom metric."""
        first, age_ns = pod["spec"]["containers"][0]["name"], _age_ns(pod, now_ns)
        curves = ((container, curve) for name, container, curve in _curves(pod) if name == metric)
        return {container or first: Sample(in_thousandths(metric, curve.at(age_ns))) for container, curve in curves}

    def changes_later(self, pod: Object, now_ns: int) -> bool:
        """Whether the ``base`` of a Pod's samples changes by time alone."""
        return any(curve.changes_after(_age_ns(pod, now_ns)) for _, _, curve in _curves(pod))

    def total(self, namespace: str, reference: Object, metric: str) -> Callable[[], int] | None:
        """Return a reader of an Object or External metric in milli-units: the referenced workload's, else any in the namespace."""
        return None

    def varies(self, namespace: str) -> bool:
        """Whether a demand in the namespace changes by time alone."""
        return False


def _curves(pod: Object) -> Iterator[tuple[str, str, Curve]]:
    """(resource, container, curve) of a Pod's annotations. The kubelet reports the invalid ones."""
    for key, text in (pod["metadata"].get("annotations") or {}).items():
        if key.startswith(USAGE):
            name, _, container = key.removeprefix(USAGE).partition(".")
            with suppress(ValueError):
                yield name, container, parse_curve(text.strip(), name)


def _age_ns(pod: Object, now_ns: int) -> int:
    start = (pod.get("status") or {}).get("startTime")
    return max(now_ns - parse_time(start), 0) if start else 0
