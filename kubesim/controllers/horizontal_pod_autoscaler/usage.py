"""What Pods use, as their annotations say: ``kubesim.dev/usage-cpu`` and ``kubesim.dev/usage-memory``, which may be curves over time."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress

from kubesim.api.curve import Curve, parse_curve
from kubesim.kernel.time import parse_time
from kubesim.types import Object

USAGE = "kubesim.dev/usage-"
Usage = Callable[[Object, int], Mapping[str, Mapping[str, int]]]  # (Pod, now_ns) -> container -> millicores and bytes by resource


def annotated_usage(pod: Object, now_ns: int) -> Mapping[str, int]:
    """The usage that a Pod's annotations say, of all its containers."""
    found: dict[str, int] = {}
    for usage in used_by_containers(pod, now_ns).values():
        for name, amount in usage.items():
            found[name] = found.get(name, 0) + amount
    return found


def used_by_containers(pod: Object, now_ns: int) -> Mapping[str, Mapping[str, int]]:
    """The same by container; what names none is of the first. A curve (api/curve.py) runs from the Pod's start."""
    offset_ns = _age_ns(pod, now_ns)
    found: dict[str, dict[str, int]] = {}
    for name, container, curve in _curves(pod):
        found.setdefault(container or pod["spec"]["containers"][0]["name"], {})[name] = curve.at(offset_ns)
    return found


def _curves(pod: Object) -> Iterator[tuple[str, str, Curve]]:
    """(resource, container, curve) of a Pod's annotations; what cannot be understood is the kubelet's to complain about."""
    for key, text in (pod["metadata"].get("annotations") or {}).items():
        if key.startswith(USAGE):
            name, _, container = key.removeprefix(USAGE).partition(".")
            with suppress(ValueError):
                yield name, container, parse_curve(text.strip(), name)


def changes_later(pod: Object, now_ns: int) -> bool:
    """Whether a Pod's annotated usage will be another one by itself."""
    offset_ns = _age_ns(pod, now_ns)
    return any(curve.changes_after(offset_ns) for _, _, curve in _curves(pod))


def _age_ns(pod: Object, now_ns: int) -> int:
    start = (pod.get("status") or {}).get("startTime")
    return max(now_ns - parse_time(start), 0) if start else 0
