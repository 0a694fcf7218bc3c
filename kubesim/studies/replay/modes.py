"""Choose the mode of a trace replay, which runs a recorded list of jobs through the simulated scheduler.

Direct mode runs only the scheduler and a clock, and is fast. Cluster mode simulates the apiserver, the controllers and the kubelets
too. Mode "auto" selects direct mode unless the input uses something that only a cluster models.

A trace's arrays with the suffix ``_J`` have one value per job. If the trace was given as Pod manifests, ``trace.objects`` has them.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, Self

from kubesim.api.resource_metrics import METRICS_KINDS
from kubesim.cluster.config import ClusterConfig
from kubesim.scheduler import GpuDevices, Plugin, watched_by
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME
from kubesim.studies.fault_source import Scenario
from kubesim.studies.replay.direct.player import LATENCIES_NS
from kubesim.studies.variant import InstantModel
from kubesim.types import Object
from kubesim.workload.nodes import not_ready_warnings
from kubesim.workload.traces.trace import IMAGE, NEVER, OWNER_ANNOTATION, RUN_FOR, Trace

AUTO, DIRECT, CLUSTER = MODES = ("auto", "direct", "cluster")
DIRECT_FAULTS = frozenset((
    "fail-node", "shutdown-node", "flap-node", "cordon-node", "drain-node", "random-failures", "stock-out", "spot-interruption",
))  # fmt: skip
# The fields that direct mode supports in a Pod that is given as an object.
SPEC_FIELDS = frozenset((
    "affinity", "containers", "nodeSelector", "preemptionPolicy", "priority", "priorityClassName", "restartPolicy", "schedulerName",
    "terminationGracePeriodSeconds", "tolerations", "topologySpreadConstraints",
))  # fmt: skip
CONTAINER_FIELDS = frozenset(("name", "image", "resources", "ports"))
METADATA_FIELDS = frozenset(("name", "namespace", "labels", "annotations"))


def choose_mode(mode: str, cluster_requirement: str) -> tuple[str, str]:
    """Return the mode to run in, and the reason for it. Raises ValueError if ``mode`` is unknown or cannot be honoured.

    ``cluster_requirement`` names a feature of the input that requires a cluster, or is empty if none does.
    """
    if mode not in MODES:
        raise ValueError(f"mode is {mode!r}; expected one of {', '.join(MODES)}")
    if mode == DIRECT and cluster_requirement:
        raise ValueError(f"mode is direct, but a cluster is needed for {cluster_requirement}; expected mode auto or cluster")
    if mode != AUTO:
        return mode, "it was requested"
    if cluster_requirement:
        return CLUSTER, f"a cluster is needed for {cluster_requirement}"
    return DIRECT, "nothing needs a cluster"


class ConfigChecks(NamedTuple):
    """What follows from a configuration alone. Finding it takes O(nodes), so many short runs share it."""

    requirements: list[str]  # its features that direct mode does not model
    read_warnings: Sequence[str]  # from reading the options, unless the configuration or the workload has them
    warnings: list[str]  # the configuration's own

    @classmethod
    def of(cls, config: ClusterConfig, read_warnings: Sequence[str] = ()) -> Self:
        return cls(_config_requirements(config), read_warnings, list(map(str, config.all_warnings())))


def _config_requirements(config: ClusterConfig) -> list[str]:
    is_used_by_feature = {  # description of a feature -> whether it is used
        "a kubelet model": not isinstance(config.model, InstantModel) or config.kubelet is not None,
        "control_planes and etcd_members": config.is_spread,  # the control plane has several hosts
        "watch_latency": config.watch_latency_ns not in LATENCIES_NS,  # direct mode supports only these latencies
        "shuffle_ties": config.shuffle_ties,  # simultaneous events run in random order
        "debug": config.debug,
        "controllers": config.controllers != "*",
        "record": not config.record,  # only a cluster can turn off the recording of results
        "scheduler extenders": config.scheduler is not None and config.scheduler.extenders,
        "nodes that are given as unhealthy": not_ready_warnings(config.nodes),
    }
    return [feature for feature, is_used in is_used_by_feature.items() if is_used]


def cluster_requirements(config: ClusterConfig, checks: ConfigChecks, trace: Trace, faults: Scenario | None = None) -> Iterator[str]:
    """Yield a description of each feature of the configuration, the trace and the faults that direct mode does not model."""
    yield from checks.requirements
    if config.autoscaler is not None and trace.objects is not None:
        yield "an autoscaler with Pods that are given as objects"
    if config.images and trace.objects is not None:
        yield "images with Pods that are given as objects"
    if faults:
        yield from (f"faults of the kind {kind}" for kind in faults.kinds() if kind not in DIRECT_FAULTS)
    for plugin in config.scheduler_plugins:
        if _sends_requests(plugin):
            yield f"the plugin {plugin.name}, which may send requests"
        if any(resource.api_name in METRICS_KINDS for resource in watched_by(plugin, config.release)):
            yield f"the plugin {plugin.name}, which reads the measured usage"
        if "permit" in plugin.extends and trace.gang_J.any():
            yield f"gangs with the Permit plugin {plugin.name}"
    for pod, duration_ns in zip(trace.objects or (), trace.duration_ns_J):
        field = next(_unsupported_fields(pod, duration_ns == NEVER), "")
        if field:
            yield f"{field} of the Pod {pod['metadata'].get('name')}"


def _sends_requests(plugin: type[Plugin]) -> bool:
    """Return whether a scheduler plugin may send API requests: it has PreBind, PostFilter, or a Bind other than that of GpuDevices."""
    has_own_bind = "bind" in plugin.extends and plugin.bind is not GpuDevices.bind
    return has_own_bind or not plugin.extends.isdisjoint(("preBind", "postFilter"))


def _unsupported_fields(pod: Object, is_endless: bool) -> Iterator[str]:
    """Yield the fields of a Pod that a component other than the scheduler acts on. ``is_endless`` means that it has no duration."""
    metadata = pod["metadata"]
    spec = pod["spec"]
    yield from (f"metadata.{field}" for field in metadata if field not in METADATA_FIELDS)
    yield from (f"spec.{field}" for field in spec if field not in SPEC_FIELDS)
    supported_annotations = (OWNER_ANNOTATION,) if is_endless else (OWNER_ANNOTATION, RUN_FOR)
    for key in metadata.get("annotations") or ():
        if key.startswith("kubesim.dev/") and key not in supported_annotations:
            yield f"the annotation {key}"
    for container in spec.get("containers") or ():
        yield from (f"the container's {field}" for field in container if field not in CONTAINER_FIELDS)
        resources = container.get("resources") or {}
        if not (resources.get("limits") or {}).keys() <= (resources.get("requests") or {}).keys():
            yield "a limit without a request"
    # Direct mode needs one container with the traces' placeholder image, and restartPolicy Always exactly if the Pod never ends.
    is_unsupported = {
        "the containers": [container.get("image") for container in spec.get("containers") or ()] != [IMAGE],
        "spec.restartPolicy": (spec.get("restartPolicy", "Always") == "Always") != is_endless,
        "spec.terminationGracePeriodSeconds": spec.get("terminationGracePeriodSeconds") != 0,
        "spec.schedulerName": spec.get("schedulerName", DEFAULT_SCHEDULER_NAME) != DEFAULT_SCHEDULER_NAME,
        "tolerationSeconds": any("tolerationSeconds" in each for each in spec.get("tolerations") or ()),
    }
    yield from (field for field, applies in is_unsupported.items() if applies)
