"""Karpenter's kinds without schemas, for clusters and dumps that have its objects but not its definitions."""

from kubesim.api.crd.build import ANYTHING, definition

KINDS = (
    ("NodePool", "karpenter.sh", "v1"),
    ("EC2NodeClass", "karpenter.k8s.aws", "v1"),
    ("NodeClass", "eks.amazonaws.com", "v1"),
    ("AKSNodeClass", "karpenter.azure.com", "v1beta1"),
)
DEFINITIONS = [definition(*each, {"spec": ANYTHING, "status": ANYTHING}, namespaced=False) for each in KINDS]
NODE_POOL = DEFINITIONS[0]
