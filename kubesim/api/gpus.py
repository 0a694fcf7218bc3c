"""GPU requests of Pods: whole GPUs as an extended resource, a fraction of one with a label."""

from collections.abc import Iterable, Mapping

from kubesim.types import Object

GPU = "nvidia.com/gpu"
WHOLE = 1000  # thousandths of a GPU
SHARE_LABEL = "gpu-share/milli"  # on a Pod: thousandths of one GPU
SHARE_RESOURCE = "gpu-share/milli"  # whole GPUs and shares together, in thousandths: what NodeResourcesFit can filter and score
MODEL_LABEL = "gpu-share/model"  # on a Node
DEVICES_ANNOTATION = "gpu-share/devices"  # on a bound Pod: the indices of its GPUs


def share_of(labels: Mapping[str, str]) -> int:
    """Return the thousandths of one GPU that a Pod's labels ask for."""
    text = labels.get(SHARE_LABEL, "")
    return int(text) if text.isdecimal() else 0


def devices_of(pod: Object) -> tuple[int, ...]:
    """Return the indices of the GPUs that a Pod was given."""
    text = (pod["metadata"].get("annotations") or {}).get(DEVICES_ANNOTATION, "")
    return tuple(int(index) for index in text.split(",") if index.isdecimal())


def devices_annotation(devices: Iterable[int]) -> dict[str, str]:
    """Return the annotation that ``devices_of`` reads."""
    return {DEVICES_ANNOTATION: ",".join(map(str, devices))}
