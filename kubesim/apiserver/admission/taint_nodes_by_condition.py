"""The admission plugin TaintNodesByCondition, which taints a new Node so that nothing is scheduled there before it reports Ready.

Upstream: plugin/pkg/admission/nodetaint/admission.go.
"""

from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin
from kubesim.types import Object

NOT_READY = {"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"}
ONLY_NOT_READY = [NOT_READY]  # shared by all nodes that have no other taint


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Add the not-ready taint, unless the Node has it already."""
    node: Object = attributes.obj
    spec = node.get("spec") or {}
    taints = spec.get("taints")
    if not taints:
        return {**node, "spec": {**spec, "taints": ONLY_NOT_READY}}
    if any(taint.get("key") == NOT_READY["key"] and taint.get("effect") == NOT_READY["effect"] for taint in taints):
        return node
    return {**node, "spec": {**spec, "taints": [*taints, NOT_READY]}}


PLUGIN = Plugin("TaintNodesByCondition", (CREATE,), ("nodes",), mutate=mutate)
