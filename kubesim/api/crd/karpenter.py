"""CRDs for Karpenter's kinds that accept any spec and status. They serve clusters and cluster dumps that have Karpenter's objects but not
its CRDs.
"""

from kubesim.api.crd.build import ANYTHING, definition

KINDS = (  # (kind, group, version)
    ("NodePool", "karpenter.sh", "v1"),
    ("EC2NodeClass", "karpenter.k8s.aws", "v1"),
    ("NodeClass", "eks.amazonaws.com", "v1"),
    ("AKSNodeClass", "karpenter.azure.com", "v1beta1"),
)
DEFINITIONS = [definition(*each, {"spec": ANYTHING, "status": ANYTHING}, namespaced=False) for each in KINDS]
NODE_POOL = DEFINITIONS[0]
