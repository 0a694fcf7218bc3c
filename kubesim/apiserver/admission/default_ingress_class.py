"""DefaultIngressClass: an Ingress that names no class gets the one that is marked as the default.

Upstream: plugin/pkg/admission/network/defaultingressclass/admission.go.
"""

from kubesim.api.meta import annotations_of
from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin
from kubesim.types import Object

CLASSES = "ingressclasses.networking.k8s.io"
DEFAULT_ANNOTATION = "ingressclass.kubernetes.io/is-default-class"
LEGACY_ANNOTATION = "kubernetes.io/ingress.class"


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Set the class. Of several defaults the newest wins, and then the first by name."""
    ingress: Object = attributes.obj
    spec = ingress.get("spec") or {}
    if spec.get("ingressClassName") is not None or LEGACY_ANNOTATION in annotations_of(ingress):
        return ingress
    defaults = [each for each in cluster.peek_all(CLASSES) if annotations_of(each).get(DEFAULT_ANNOTATION) == "true"]
    if not defaults:
        return ingress
    defaults.sort(key=lambda each: each["metadata"]["name"])
    chosen = max(defaults, key=lambda each: str(each["metadata"]["creationTimestamp"]))
    return {**ingress, "spec": {**spec, "ingressClassName": chosen["metadata"]["name"]}}


PLUGIN = Plugin("DefaultIngressClass", (CREATE,), ("ingresses.networking.k8s.io",), mutate=mutate)
