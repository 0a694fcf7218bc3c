"""Read a Node's pool (its node group at the cloud provider) from its labels, and its hourly price from its annotations."""

from math import isfinite

from kubesim.types import Object

POOL_LABEL = "kubesim.dev/pool"
PRICE_ANNOTATION = "kubesim.dev/price-per-hour"
POOL_LABELS = (
    POOL_LABEL,
    "karpenter.sh/nodepool",
    "eks.amazonaws.com/nodegroup",
    "cloud.google.com/gke-nodepool",
    "kubernetes.azure.com/agentpool",
    "pool",
    "node.kubernetes.io/instance-type",
)


def pool_of(node: Object) -> str:
    """Return the value of the first of ``POOL_LABELS`` that the node has, or ""."""
    labels = node["metadata"].get("labels") or {}
    return next((labels[key] for key in POOL_LABELS if key in labels), "")


def price_of(node: Object) -> float | None:
    """Return the node's hourly price, or None. Raises ValueError for one that is not a number."""
    annotations = node["metadata"].get("annotations")
    if not annotations or (text := annotations.get(PRICE_ANNOTATION)) is None:
        return None
    try:
        if isfinite(price := float(text)) and price >= 0:
            return price
    except ValueError:
        pass
    raise ValueError(f"node {node['metadata']['name']}: {PRICE_ANNOTATION} is {text!r}; expected a number such as 0.38")
