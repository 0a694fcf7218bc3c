"""Turn the options of a study into the configuration of a cluster that suits its ``Workload``."""

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any

import numpy as np

from kubesim._base.long_call import long_call
from kubesim.api.meta import name_of
from kubesim.cluster.config import DEFAULT_NODES, ClusterConfig, check_names, configure
from kubesim.studies import variant
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.studies.workload import Workload
from kubesim.types import Object
from kubesim.workload.manifests import pod_specs
from kubesim.workload.node_pool import price_of
from kubesim.workload.node_sources import GeneratedNodes
from kubesim.workload.traces.topologies import may_have_topology

if TYPE_CHECKING:  # it imports half of all modules, and direct mode needs none of them
    from kubesim.snapshot import Snapshot

NUMPY_TYPES = (np.generic, np.ndarray)


@long_call
def configure_run(workload: Workload, options: Mapping[str, Any]) -> ClusterConfig:
    """Return the configuration for running a workload with these ``Cluster`` and replay options. Raises ValueError if invalid."""
    options = plain_numbers(options)
    replay_options = {name: options[name] for name in dispatch.OPTIONS if name in options}
    if replay_options and workload.trace is None:
        raise ValueError(f"{' and '.join(replay_options)} can only be used with a trace, and there is none")
    config = configure_cluster(workload, options)
    return ReplayConfig.of(config, options) if replay_options else config


def trace_needs(workload: Workload) -> tuple[object, ...]:
    """Return the properties of the trace that a configuration depends on. Callers use them as a cache key."""
    assert workload.trace is not None
    if workload.is_trace_plain:
        return [], False, False, False, False
    has_gangs = bool(np.count_nonzero(workload.trace.gang_J))
    return (
        workload.trace.nodes,
        workload.trace.is_pod_per_core,
        has_gangs,
        variant.shares_gpus(workload.trace),
        may_have_topology(workload.trace),
    )


def configure_cluster(workload: Workload, options: Mapping[str, Any]) -> ClusterConfig:
    """Like ``configure_run``, but ignore all replay options except ``overcommit``."""
    # Collect the arguments of ``Cluster``. Later lines override earlier ones. The cluster's timeline of writes is off by default.
    arguments = {"timeline_entries_max": 0, **(workload.snapshot.arguments if workload.snapshot else {}), **workload.cluster_arguments()}
    arguments |= {name: value for name, value in options.items() if name not in dispatch.OPTIONS}
    arguments |= _node_arguments(workload, options.get("nodes"), options.get("pools") is not None)
    arguments |= variant.scheduler_arguments(options, workload.trace, workload.warnings.append, _scheduler_names(workload))
    if workload.snapshot:
        from kubesim.cluster.copies import lost_option_warnings

        workload.warnings += lost_option_warnings(workload.snapshot, options)
    try:
        config = configure(**arguments)
    except TypeError as error:
        raise ValueError(f"expected arguments of Cluster: {error}") from error
    for node in config.all_nodes:
        price_of(node)  # raises ValueError for an invalid price annotation
    if workload.trace:  # make containers start at once and GPUs shareable, and overcommit the nodes if asked
        config = variant.for_trace(config, workload.trace, options.get("overcommit", 1))
    return config


def _scheduler_names(workload: Workload) -> set[str]:
    """Return the schedulers that the Pods of the manifests and the dump name, except the dump's profiles of a cloud provider."""
    specs = [spec for _, spec in pod_specs(workload.manifest)] if workload.manifest else []
    with_profile: list[str] = []
    if workload.snapshot:
        from kubesim.snapshot.profiles import provider_names

        specs += (pod["spec"] for pod in workload.snapshot.all("pods"))
        with_profile = provider_names(workload.snapshot)
    return {str(spec["schedulerName"]) for spec in specs if spec.get("schedulerName")}.difference(with_profile)


def _node_arguments(workload: Workload, nodes: Any, has_pools: bool) -> dict[str, Any]:
    """Return the ``Cluster`` arguments that determine the nodes.

    If the trace or snapshot supplies nodes, ``nodes=None`` selects all of them, and a number selects that many.
    """
    if workload.snapshot is not None:
        return _snapshot_node_arguments(workload, workload.snapshot, nodes)
    uses_input_nodes = nodes is None or isinstance(nodes, int)
    if has_pools and uses_input_nodes and not nodes:  # the node pools define the initial nodes
        return {"nodes": 0}
    if workload.trace and workload.trace.nodes and uses_input_nodes:
        subset = variant.node_subset(workload.trace.nodes, nodes)
        return {"nodes": GeneratedNodes(subset) if workload.has_generated_nodes else subset}
    if workload.trace and nodes is None:
        raise ValueError(
            "the trace has no nodes; expected --nodes-file FILE, --nodes N, or nodes that fit its Pods (nodes= or machine= in Python): "
            "--machine size=fit"
        )
    if nodes is None:
        workload.warn_of_default_nodes(DEFAULT_NODES)
    return {"nodes": DEFAULT_NODES if nodes is None else nodes}


def _snapshot_node_arguments(workload: Workload, snapshot: "Snapshot", nodes: Any) -> dict[str, Any]:
    """Like ``_node_arguments``, for a snapshot. In the result, "nodes" are those to create in addition to the snapshot's."""
    if workload.recording is not None and nodes is not None:
        from kubesim.studies.recording.resizing import with_nodes

        snapshot, nodes = with_nodes(snapshot, workload.recording, nodes)
    elif workload.reschedule:  # given nodes replace those of the dump
        from kubesim.studies import rescheduling

        kept_nodes: list[Object] = []
        if nodes is None or isinstance(nodes, int):
            kept_nodes = variant.node_subset(snapshot.all("nodes"), nodes)
            nodes = 0
        snapshot = rescheduling.with_pods_pending(snapshot, set(map(name_of, kept_nodes)))
    return {"nodes": 0 if nodes is None else nodes, "snapshot": snapshot, "start_ns": snapshot.now_ns}


def check_option_names(options: Mapping[str, Any], caller: str, own: Collection[str]) -> None:
    """Raise ValueError for an option that is neither an argument of ``Cluster`` nor one of the ``own`` arguments of ``caller``."""
    try:
        check_names(options, caller, own)
    except TypeError as error:
        raise ValueError(str(error)) from error


def plain_number(value: Any) -> Any:
    """Convert a numpy scalar to Python's number, bool or string. Return any other value unchanged."""
    is_scalar = isinstance(value, NUMPY_TYPES) and not value.ndim
    return value.item() if is_scalar and value.dtype.kind in "biufU" else value


def plain_numbers(options: Mapping[str, Any]) -> dict[str, Any]:
    """Apply ``plain_number`` to each option."""
    return {name: plain_number(value) for name, value in options.items()}
