"""The fields of a scheduler_perf file, with their types.

Beside upstream's ``...TemplatePath`` fields, a template may stand in the file itself (``podTemplate``, ``nodeTemplate``, ``templates``).

Upstream: test/integration/scheduler_perf (scheduler_perf.go, operations.go, update.go, dra.go).
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

COUNT_MAX = 1_000_000
DURATION = "duration"


class Record(NamedTuple):
    """A mapping with known fields. A type is a class, ``list[T]``, ``dict[str, T]``, a tuple of allowed strings, DURATION or a Record.

    An ``int`` is from 0 to COUNT_MAX. In an operation, a scalar field ``x`` may be given as ``xParam: $name`` instead.
    """

    fields: Mapping[str, Any]
    required: tuple[str, ...] = ()


LABELS = dict[str, str]
TEMPLATED = {"count": int, "countMultiplier": int, "templateParams": dict}
ANY_OBJECT = {**TEMPLATED, "namespace": str, "templatePath": str}
OPERATIONS = {
    "createNodes": Record(
        {
            **TEMPLATED,
            "nodeTemplate": dict,
            "nodeTemplatePath": str,
            "labelNodePrepareStrategy": Record({"labelKey": str, "labelValues": list[str]}, ("labelKey", "labelValues")),
            "uniqueNodeLabelStrategy": Record({"labelKey": str}, ("labelKey",)),
            "nodeAllocatableStrategy": Record(
                {"nodeAllocatable": dict, "csiNodeAllocatable": dict[str, dict[str, int]], "migratedPlugins": list[str]}
            ),
        },
        ("count",),
    ),
    "createNamespaces": Record({"count": int, "prefix": str, "labels": LABELS, "namespaceTemplatePath": str}, ("count",)),
    "createPods": Record(
        {
            **TEMPLATED,
            "podTemplate": dict,
            "podTemplatePath": str,
            "namespace": str,
            "collectMetrics": bool,
            "skipWaitToCompletion": bool,
            "steadyState": bool,
            "duration": DURATION,
            "signatureBatchSize": int,
            "persistentVolumeTemplatePath": str,
            "persistentVolumeClaimTemplatePath": str,
        },
        ("count",),
    ),
    "createPodSets": Record({"count": int, "namespacePrefix": str, "createPodsOp": dict}, ("count", "namespacePrefix", "createPodsOp")),
    "deletePods": Record({"namespace": str, "labelSelector": LABELS, "skipWaitToCompletion": bool, "deletePodsPerSecond": int}),
    "createAny": Record(ANY_OBJECT, ("templatePath",)),
    "updateAny": Record({**ANY_OBJECT, "updatePerSecond": int, "subresources": list[str]}, ("templatePath",)),
    "createResourceClaims": Record(ANY_OBJECT, ("count", "namespace", "templatePath")),
    "createResourceDriver": Record(
        {"driverName": str, "nodes": str, "maxClaimsPerNode": int, "structuredParameters": bool},
        ("driverName", "nodes", "maxClaimsPerNode"),
    ),
    "allocResourceClaims": Record({"namespace": str}),
    "waitForPodGroups": Record({"count": int, "namespace": str}, ("count", "namespace")),
    "churn": Record(
        {
            "mode": ("create", "recreate"),
            "number": int,
            "intervalMilliseconds": int,
            "intervalPods": int,
            "namespace": str,
            "templatePaths": list[str],
            "templates": list[dict],
        },
        ("mode",),
    ),
    "barrier": Record({"namespaces": list[str], "labelSelector": LABELS, "stageRequirement": ("Scheduled", "Attempted")}),
    "sleep": Record({"duration": DURATION}, ("duration",)),
    "startCollectingMetrics": Record({"name": str, "namespaces": list[str], "labelSelector": LABELS}, ("namespaces",)),
    "stopCollectingMetrics": Record({}),
}
# The kind that each template field holds; "" is any.
TEMPLATE_KINDS = {
    "podTemplate": "Pod",
    "nodeTemplate": "Node",
    "namespaceTemplate": "Namespace",
    "persistentVolumeTemplate": "PersistentVolume",
    "persistentVolumeClaimTemplate": "PersistentVolumeClaim",
    "template": "",
}
WORKLOAD = Record(
    {
        "name": str,
        "params": dict,
        "labels": list[str],
        "featureGates": dict[str, bool],
        "threshold": object,
        "thresholdMetricSelector": dict,
        "upstream": dict,
        "expect": Record({"scheduled": int, "unschedulable": int}),
    },
    ("name",),
)
CASE = Record(
    {
        "name": str,
        "defaultPodTemplate": dict,
        "defaultPodTemplatePath": str,
        "workloadTemplate": list,
        "workloads": list,
        "labels": list[str],
        "featureGates": dict[str, bool],
        "schedulerConfigPath": str,
        "metricsCollectorConfig": dict,
        "defaultThresholdMetricSelector": dict,
    },
    ("name", "workloadTemplate", "workloads"),
)
