"""The fields of a KubeSchedulerConfiguration and their types, checked as strictly as kube-scheduler decodes them.

The expected type of a value is written as a *shape*, which is one of: a Python type, a dict of shapes by field name, a list that holds the
shape of its items, or the name of a definition in the Kubernetes OpenAPI schema.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from kubesim.api import field, schema

# The extension points of the scheduling framework.
POINTS = (
    "preEnqueue", "queueSort", "preFilter", "filter", "postFilter", "preScore", "score", "reserve", "permit", "preBind", "bind", "postBind",
)  # fmt: skip
_TYPE_META = {"apiVersion": str, "kind": str}
_NAME_WEIGHT_LIST = [{"name": str, "weight": int}]
_SCORE_CURVE = [{"utilization": int, "score": int}]  # the type of upstream's field "shape", which is unrelated to the shapes of this module
# The shape of the ``args`` of each built-in plugin that has arguments.
ARGUMENTS: dict[str, dict[str, Any]] = {
    "DefaultPreemption": {"minCandidateNodesPercentage": int, "minCandidateNodesAbsolute": int},
    "DynamicResources": {"filterTimeout": str, "bindingTimeout": str},
    "InterPodAffinity": {"hardPodAffinityWeight": int, "ignorePreferredTermsOfExistingPods": bool},
    "NodeAffinity": {"addedAffinity": "io.k8s.api.core.v1.NodeAffinity"},
    "NodeResourcesBalancedAllocation": {"resources": _NAME_WEIGHT_LIST},
    "NodeResourcesFit": {
        "ignoredResources": [str],
        "ignoredResourceGroups": [str],
        "scoringStrategy": {"type": str, "resources": _NAME_WEIGHT_LIST, "requestedToCapacityRatio": {"shape": _SCORE_CURVE}},
    },
    "PodTopologySpread": {"defaultConstraints": ["io.k8s.api.core.v1.TopologySpreadConstraint"], "defaultingType": str},
    "VolumeBinding": {"bindTimeoutSeconds": int, "shape": _SCORE_CURVE},
}
_PROFILE = {
    "schedulerName": str,
    "percentageOfNodesToScore": int,
    "plugins": {point: {"enabled": _NAME_WEIGHT_LIST, "disabled": _NAME_WEIGHT_LIST} for point in (*POINTS, "multiPoint")},
    "pluginConfig": [{"name": str, "args": Mapping}],
}
_EXTENDER = {
    **dict.fromkeys(("urlPrefix", "filterVerb", "prioritizeVerb", "bindVerb", "preemptVerb", "httpTimeout"), str),
    **dict.fromkeys(("enableHTTPS", "nodeCacheCapable", "ignorable"), bool),
    "weight": int,
    "tlsConfig": {"insecure": bool, **dict.fromkeys(("serverName", "certFile", "keyFile", "caFile", "certData", "keyData", "caData"), str)},
    "managedResources": [{"name": str, "ignoredByScheduler": bool}],
}
CONFIGURATION = {
    **_TYPE_META,
    **dict.fromkeys(("parallelism", "percentageOfNodesToScore", "podInitialBackoffSeconds", "podMaxBackoffSeconds"), int),
    **dict.fromkeys(("enableProfiling", "enableContentionProfiling", "delayCacheUntilActive"), bool),
    "leaderElection": {
        "leaderElect": bool,
        **dict.fromkeys(("leaseDuration", "renewDeadline", "retryPeriod", "resourceLock", "resourceName", "resourceNamespace"), str),
    },
    "clientConnection": {"kubeconfig": str, "acceptContentTypes": str, "contentType": str, "qps": int | float, "burst": int},
    "profiles": [_PROFILE],
    "extenders": [_EXTENDER],
}
_TYPE_NAMES = {str: "a string", int: "an integer", int | float: "a number", bool: "true or false", Mapping: "a mapping", list: "a list"}


def argument_field_errors(plugin: str, arguments: Any, path: str) -> list[str]:
    """Return an error for each unknown or mistyped argument of a plugin in ``ARGUMENTS``. Other plugins accept any arguments."""
    return list(field_errors(arguments, _TYPE_META | ARGUMENTS[plugin], path)) if plugin in ARGUMENTS else []


def field_errors(value: Any, shape: Any, path: str = "") -> Iterator[str]:
    """Yield a message for each unknown or mistyped field of a value."""
    expected_type: Any = shape
    if isinstance(shape, dict | str):
        expected_type = Mapping
    elif isinstance(shape, list):
        expected_type = list
    # A bool is an int in Python, but must not pass as one.
    if not isinstance(value, expected_type) or isinstance(value, bool) != (expected_type is bool):
        yield f"{path}: Invalid value: {field.show(value)}: expected {_TYPE_NAMES[expected_type]}"
    elif isinstance(shape, str):
        for problem in schema.check(value, shape):
            yield _unknown_field_error(f"{path}.{problem.path}") if problem.kind == "unknown" else f"{path}.{problem}"
    elif isinstance(shape, list):
        for index, item in enumerate(value):
            yield from field_errors(item, shape[0], f"{path}[{index}]")
    elif isinstance(shape, dict):
        if "name" in shape and value.get("name") is None:
            yield f"{path}.name: Required value"
        for name, item in value.items():
            field_path = f"{path}.{name}" if path else name
            if name not in shape:
                yield _unknown_field_error(field_path)
            elif item is not None:
                yield from field_errors(item, shape[name], field_path)


def _unknown_field_error(path: str) -> str:
    return f'strict decoding error: unknown field "{path}"'
