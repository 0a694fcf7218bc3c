"""Names and helpers for the GPU requests of Pods.

A Pod requests whole GPUs as the extended resource ``nvidia.com/gpu``, or a share (a fraction of one GPU) with a label.
"""

from collections.abc import Iterable, Mapping

from kubesim.types import Object

GPU = "nvidia.com/gpu"
WHOLE = 1000  # one whole GPU, in thousandths
SHARE_LABEL = "gpu-share/milli"  # on a Pod: thousandths of one GPU
SHARE_RESOURCE = "gpu-share/milli"  # a resource of the same name, in which NodeResourcesFit counts all GPU use in thousandths
MODEL_LABEL = "gpu-share/model"  # on a Node: the model of its GPUs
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
