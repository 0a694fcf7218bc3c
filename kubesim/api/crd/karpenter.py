"""Permissive CRDs for Karpenter's kinds, which accept any spec and status.

They are used when a cluster or a cluster dump has Karpenter's objects but lacks the real CRDs.
"""

from kubesim.api.crd.build import ANY_OBJECT, definition

KINDS = (  # (kind, group, version)
    ("NodePool", "karpenter.sh", "v1"),
    ("EC2NodeClass", "karpenter.k8s.aws", "v1"),
    ("NodeClass", "eks.amazonaws.com", "v1"),
    ("AKSNodeClass", "karpenter.azure.com", "v1beta1"),
)
DEFINITIONS = [definition(*each, {"spec": ANY_OBJECT, "status": ANY_OBJECT}, namespaced=False) for each in KINDS]
NODE_POOL = DEFINITIONS[0]
