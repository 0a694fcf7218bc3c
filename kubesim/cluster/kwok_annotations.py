"""Warn of kwok's annotations that no Stage reads, such as ``pod-complete.stage.kwok.x-k8s.io/delay``.

kwok's own installation has Stages that read them, so manifests that were written for it often come without those.
"""

from collections.abc import Iterator, Sequence

from kubesim.api.documents import value_at
from kubesim.api.node_labels import KWOK_ANNOTATION
from kubesim.api.problems import Problem
from kubesim.cluster.api_client import ApiClient
from kubesim.cluster.applied_nodes import stages_of
from kubesim.cluster.decode import Decoded
from kubesim.cluster.workload_checks import TEMPLATES

DOMAIN = "kwok.x-k8s.io/"


def unread_annotation_warnings(apiserver: ApiClient, objects: Sequence[Decoded]) -> Iterator[Problem]:
    """Yield a warning for each such annotation, at the first of ``objects`` that has it."""
    first_by_key: dict[str, Decoded] = {}
    for each in objects:
        for key in _kwok_keys(each):
            first_by_key.setdefault(key, each)
    if not first_by_key:
        return
    stage_specs = str([stage.get("spec") for stage in stages_of(apiserver, objects)])
    for key, each in first_by_key.items():
        if key not in stage_specs:
            remedy = "apply kwok's Stages too, from pod-ready on, or use a kubesim.dev/ annotation, such as kubesim.dev/run-for"
            yield each.item.warning(f"annotation {key} has no effect, since no Stage names it; {remedy}")


def _kwok_keys(decoded: Decoded) -> list[str]:
    """Return the keys of kwok's annotations on a Node, a Pod or a Pod template."""
    resource = decoded.key[0]
    if resource != "nodes" and resource not in TEMPLATES:
        return []
    annotated = value_at(decoded.object, TEMPLATES.get(resource, "")) or {}
    annotations = (annotated.get("metadata") or {}).get("annotations") or ()
    return [key for key in annotations if DOMAIN in key and key != KWOK_ANNOTATION]
