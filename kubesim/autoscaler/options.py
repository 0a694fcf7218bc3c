"""The autoscalers' options, with the names and defaults of upstream's flags: ``scan_interval_ns`` is ``scan-interval``."""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import Field, dataclass, fields
from typing import Any

from kubesim.api.checker import Checker, Reader, Record, choices, number, whole
from kubesim.kernel.time import HOUR, MINUTE, SECOND, read_duration
from kubesim.types import Object

CLUSTER_AUTOSCALER, KARPENTER = "cluster-autoscaler", "karpenter"
EXPANDERS = ("least-waste", "least-nodes", "most-pods", "price", "priority", "random")
SPOT_TO_SPOT = "SpotToSpotConsolidation"
GATES = (SPOT_TO_SPOT, "ReservedCapacity", "NodeRepair", "NodeOverlay", "StaticCapacity", "CapacityBuffer")
UNLIMITED = 2**62
REGISTRATION_NS_MAX = 15 * MINUTE  # after which Karpenter gives a node up
# Upstream's flags about the process itself, and about steps that decide nothing. Most deployments set some.
IDLE_FLAGS = frozenset((
    "v", "vmodule", "logtostderr", "alsologtostderr", "stderrthreshold", "logging-format", "address", "profiling", "namespace",
    "kubeconfig", "cluster-name", "cloud-config", "node-group-auto-discovery", "aws-use-static-instance-list",
    "write-status-configmap", "status-config-map-name", "max-inactivity", "max-failing-time", "emit-per-nodegroup-metrics",
    "record-duplicated-events", "debugging-snapshot-enabled", "cordon-node-before-terminating", "daemonset-eviction-for-empty-nodes",
    "daemonset-eviction-for-occupied-nodes", "cluster-endpoint", "metrics-port", "health-probe-port", "enable-profiling",
    "disable-leader-election",
))  # fmt: skip
IDLE_PREFIXES = ("log-", "leader-elect", "kube-client-")


@dataclass(frozen=True)
class DrainOptions:
    """Cluster Autoscaler's flags that decide which Pods keep their node."""

    skip_nodes_with_system_pods: bool = True
    skip_nodes_with_local_storage: bool = True
    skip_nodes_with_custom_controller_pods: bool = True
    blocking_system_pod_distruption_timeout_ns: int = HOUR  # upstream's spelling


@dataclass(frozen=True)
class CaOptions(DrainOptions):
    """Cluster Autoscaler's flags. ``memory_total`` is in GiB. ``priorities`` stands in for the priority expander's ConfigMap."""

    scan_interval_ns: int = 10 * SECOND
    max_total_unready_percentage: int = 45
    ok_total_unready_count: int = 3
    expendable_pods_priority_cutoff: int = -10
    new_pod_scale_up_delay_ns: int = 0
    expander: tuple[str, ...] = ("least-waste",)
    priorities: Mapping[int, list[str]] | None = None
    balance_similar_node_groups: bool = False
    cloud_provider: str = ""  # decides which labels balancing ignores; by default the nodes' labels tell
    balancing_label: tuple[str, ...] = ()
    balancing_ignore_label: tuple[str, ...] = ()
    enforce_node_group_min_size: bool = False
    max_nodes_total: int = 0
    max_nodes_per_scaleup: int = 1000
    cores_total: tuple[int, int] = (0, UNLIMITED)
    memory_total: tuple[int, int] = (0, UNLIMITED)
    max_node_provision_time_ns: int = 15 * MINUTE
    initial_node_group_backoff_duration_ns: int = 5 * MINUTE
    max_node_group_backoff_duration_ns: int = 30 * MINUTE
    node_group_backoff_reset_timeout_ns: int = 3 * HOUR
    scale_down_enabled: bool = True
    scale_down_unready_enabled: bool = True
    scale_down_utilization_threshold: float = 0.5
    scale_down_gpu_utilization_threshold: float = 0.5
    ignore_daemonsets_utilization: bool = False
    ignore_mirror_pods_utilization: bool = False
    scale_down_unneeded_time_ns: int = 10 * MINUTE
    scale_down_unready_time_ns: int = 20 * MINUTE
    scale_down_delay_after_add_ns: int = 10 * MINUTE
    scale_down_delay_after_delete_ns: int = 0
    scale_down_delay_after_failure_ns: int = 3 * MINUTE
    unremovable_node_recheck_timeout_ns: int = 5 * MINUTE
    max_scale_down_parallelism: int = 10
    max_drain_parallelism: int = 1
    max_bulk_soft_taint_count: int = 10
    node_delete_delay_after_taint_ns: int = 5 * SECOND
    max_pod_eviction_time_ns: int = 2 * MINUTE
    max_graceful_termination_sec: int = 600


@dataclass(frozen=True)
class KarpenterOptions:
    """Karpenter's settings. ``node_pools`` are NodePools that are not objects of the cluster, as in a replay."""

    batch_idle_duration_ns: int = SECOND
    batch_max_duration_ns: int = 10 * SECOND
    preference_policy: str = "Respect"
    feature_gates: frozenset[str] = frozenset()
    node_pools: tuple[Object, ...] = ()


KINDS: dict[str, type[CaOptions] | type[KarpenterOptions]] = {CLUSTER_AUTOSCALER: CaOptions, KARPENTER: KarpenterOptions}


def _typed(shape: Any) -> Reader:
    """The shape, also written as a string, as on a command line."""

    def read(value: Any) -> Any:
        if isinstance(value, str):
            with suppress(ValueError):
                value = json.loads(value.lower())
        if shape is bool and not isinstance(value, bool):
            raise ValueError("expected true or false")
        return value if shape is bool else shape(value)

    return read


def _range(value: Any) -> tuple[int, int]:
    low, _, high = str(value).partition(":")
    if not (low.isdecimal() and high.isdecimal() and int(low) <= int(high)):
        raise ValueError('expected "MIN:MAX", two whole numbers of which the first is not the larger')
    return int(low), int(high)


def _words(value: Any) -> list[str]:
    return [str(word).strip() for word in (value if isinstance(value, list | tuple) else str(value).split(","))]


def _expanders(value: Any) -> tuple[str, ...]:
    for name in _words(value):
        if name not in EXPANDERS:
            raise ValueError(f"expected {choices(name, list(EXPANDERS))}")
    return tuple(_words(value))


def _gates(value: Any) -> frozenset[str]:
    """Karpenter's chart lists every gate. Reserved capacity is on by default, and changes nothing where no pool is reserved."""
    allowed = {f"{SPOT_TO_SPOT}=true", "ReservedCapacity=true", *(f"{gate}=false" for gate in GATES)}
    if not set(_words(value)) <= allowed:
        raise ValueError(f'expected "{SPOT_TO_SPOT}=true" or "{SPOT_TO_SPOT}=false"; no other gate is modelled')
    return frozenset(word.removesuffix("=true") for word in _words(value) if word.endswith("=true"))


def _interval(value: Any) -> int:
    if (span_ns := read_duration(value)) < SECOND:
        raise ValueError("expected at least 1s")
    return span_ns


def read_priorities(value: Any) -> dict[int, list[str]]:
    """The priority expander's table, as a mapping or as YAML. Raises ValueError."""
    import re2  # type: ignore[import-untyped]
    import yaml

    try:
        table = yaml.safe_load(value) if isinstance(value, str) else value
        if all(isinstance(patterns, list) and all(map(re2.compile, patterns)) for patterns in table.values()):
            return {int(priority): list(patterns) for priority, patterns in table.items()}
    except (yaml.YAMLError, re2.error, AttributeError, TypeError, ValueError):
        pass
    raise ValueError('expected lists of regular expressions by priority, such as {50: [".*spot.*"], 10: [".*"]}')


BY_TYPE: dict[Any, Reader] = {bool: _typed(bool), int: _typed(whole(0, 2**31)), float: _typed(number(0, 1))}
BY_NAME: dict[str, Any] = {
    "scan_interval_ns": _interval,
    "initial_node_group_backoff_duration_ns": _interval,
    "max_node_group_backoff_duration_ns": _interval,
    "expendable_pods_priority_cutoff": _typed(whole(-(2**31), 2**31)),
    "max_scale_down_parallelism": _typed(whole(1, 2**31)),
    "expander": _expanders,
    "cloud_provider": str,
    "balancing_label": lambda value: tuple(_words(value)),
    "balancing_ignore_label": lambda value: tuple(_words(value)),
    "priorities": read_priorities,
    "cores_total": _range,
    "memory_total": _range,
    "preference_policy": ("Respect", "Ignore"),
    "feature_gates": _gates,
}


def _by_flag(name: str) -> dict[str, Field[Any]]:
    return {each.name.removesuffix("_ns").replace("_", "-"): each for each in fields(KINDS[name])}


def _flag(name: object) -> str:
    return str(name).lstrip("-").replace("_", "-")


def idle_flags(given: Mapping[str, Any]) -> tuple[str, ...]:
    """Those of these flags that upstream has and that change no decision."""
    return tuple(flag for flag in map(_flag, given) if flag in IDLE_FLAGS or flag.startswith(IDLE_PREFIXES))


def share_out(given: Mapping[str, Any], names: Sequence[str]) -> dict[str, dict[str, Any]]:
    """Give each of these autoscalers the flags that it knows. A flag that none knows goes to all, which refuse it."""
    known = {flag for name in names for flag in _by_flag(name)}
    return {name: {flag: given[flag] for flag in given if _flag(flag) in _by_flag(name) or _flag(flag) not in known} for name in names}


def read_options(name: str, given: Mapping[str, Any], read_objects: Callable[[Any], tuple[Object, ...]]) -> CaOptions | KarpenterOptions:
    """The options of an autoscaler from flag names and values. Raises ManifestError with every unknown name and wrong value."""
    by_flag, by_name = _by_flag(name), {**BY_NAME, "node_pools": read_objects}
    shapes = {
        flag: by_name.get(each.name) or (read_duration if each.name.endswith("_ns") else BY_TYPE[each.type])
        for flag, each in by_flag.items()
    }
    checker = Checker(f"the options of {name}")
    flags = {_flag(flag): value for flag, value in given.items() if _flag(flag) not in idle_flags(given)}
    found = checker.value("", flags, Record(shapes))
    checker.finish()
    return KINDS[name](**{by_flag[flag].name: value for flag, value in found.items()})
