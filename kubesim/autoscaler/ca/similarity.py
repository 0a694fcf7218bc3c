"""Decide whether two node groups are similar enough for Cluster Autoscaler's ``balance-similar-node-groups`` to split a scale-up.

Upstream: processors/nodegroupset.
"""

from collections.abc import Mapping, Sequence

from kubesim.api.meta import labels_of
from kubesim.api.node_labels import HOSTNAME, OLD_ZONE, ZONE
from kubesim.api.resources import node_amounts
from kubesim.autoscaler.ca.groups import Group
from kubesim.autoscaler.cloud import capacity_of
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.view import View
from kubesim.types import Labels
from kubesim.workload.node_pool import POOL_LABEL

MEMORY_TOLERANCE = 0.015  # the relative difference that is allowed in memory capacity
TOLERANCE = 0.05  # the relative difference that is allowed in allocatable and free resources
AZURE_POOL_LABELS = ("kubernetes.azure.com/agentpool", "agentpool")
ALWAYS_IGNORED_LABELS = frozenset((
    HOSTNAME, ZONE, OLD_ZONE, "topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region",
    "beta.kubernetes.io/fluentd-ds-ready", "kops.k8s.io/instancegroup", POOL_LABEL, "pool",
))  # fmt: skip
IGNORED_LABELS_BY_PROVIDER = {
    "aws": frozenset((
        "alpha.eksctl.io/instance-id", "alpha.eksctl.io/nodegroup-name", "eks.amazonaws.com/nodegroup", "k8s.amazonaws.com/eniConfig",
        "lifecycle", "topology.ebs.csi.aws.com/zone", "topology.k8s.aws/zone-id",
    )),
    "azure": frozenset((
        *AZURE_POOL_LABELS, "topology.disk.csi.azure.com/zone", "aksEngineVersion", "creationSource", "poolName", "resourceNameSuffix",
        "kubernetes.azure.com/node-image-version", "kubernetes.azure.com/consolidated-additional-properties",
    )),
    "gce": frozenset(("topology.gke.io/zone", "cloud.google.com/gke-nodepool")),
}  # fmt: skip


def difference(view: View, one: Group, other: Group, options: CaOptions) -> str:
    """Describe the first difference that makes two groups dissimilar, or return "" if they are similar.

    Similar groups have the same capacity, nearly the same allocatable and free resources, and the same labels apart from those that name a
    location or a group. With ``balancing-label``, only the labels that it lists are compared.
    """
    templates = [one.offering.template, other.offering.template]
    nodes = [each.node for each in templates]
    labels, other_labels = map(labels_of, nodes)
    if options.balancing_label:
        unequal = (key for key in options.balancing_label if key not in labels or labels[key] != other_labels.get(key))
        return _label_difference(next(unequal, ""), labels, other_labels)
    provider = options.cloud_provider or _provider_of(labels)
    if provider == "azure" and any(key in labels and labels[key] == other_labels.get(key) for key in AZURE_POOL_LABELS):
        return ""
    ignored_keys = ALWAYS_IGNORED_LABELS.union(IGNORED_LABELS_BY_PROVIDER.get(provider, ()), options.balancing_ignore_label)
    compared_keys = {*labels, *other_labels} - ignored_keys
    allocatable = [node_amounts(node["status"]["allocatable"]) for node in nodes]
    return (
        _amount_difference("capacity", list(map(capacity_of, nodes)), tolerance=0, memory_tolerance=MEMORY_TOLERANCE)
        or _amount_difference("that is allocatable", allocatable, TOLERANCE, TOLERANCE)
        or _amount_difference("that DaemonSets leave free", list(map(view.daemons.free_resources_on, templates)), TOLERANCE, TOLERANCE)
        or _label_difference(
            min((key for key in compared_keys if labels.get(key) != other_labels.get(key)), default=""), labels, other_labels
        )
    )


def _provider_of(labels: Labels) -> str:
    """Infer the cloud provider from a node's labels, or return "". Keys without a prefix, such as ``lifecycle``, are too generic."""
    return next((name for name, keys in IGNORED_LABELS_BY_PROVIDER.items() if any("/" in key and key in labels for key in keys)), "")


def _label_difference(key: str, labels: Labels, other_labels: Labels) -> str:
    """Describe how the label ``key`` differs, or return "" if ``key`` is empty."""
    return key and f"the label {key} ({labels.get(key, 'none')} and {other_labels.get(key, 'none')})"


def _amount_difference(what: str, pair: Sequence[Mapping[str, int]], tolerance: float, memory_tolerance: float) -> str:
    """Describe the first resource whose two amounts differ beyond the tolerance, or return "". ``what`` ends the description."""
    one, other = pair
    for name in sorted({*one, *other}):
        allowed = memory_tolerance if name == "memory" else tolerance
        if name not in one or name not in other or abs(one[name] - other[name]) > max(one[name], other[name]) * allowed:
            return f"the {name} {what}"
    return ""
