"""From the arguments of a variant to a ``ClusterConfig``: its nodes in any form, and its scheduler."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from kubesim.api.files import load_documents
from kubesim.api.gpus import GPU, SHARE_LABEL, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import amounts_of
from kubesim.cluster.config import ClusterConfig
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel, Latencies
from kubesim.scheduler.pod_facts import DEFAULT_SCHEDULER_NAME
from kubesim.studies.gpu_devices import GpuDevices
from kubesim.studies.plugins import with_plugins
from kubesim.types import Object
from kubesim.workload.csv_rows import Warn
from kubesim.workload.pools import pool_nodes, read_pools
from kubesim.workload.trace_rows import IMAGE
from kubesim.workload.traces import Trace, is_trace, read_node_csv

INSTANT = Latencies(sandbox_ns=(0, 0), start_ns=(0, 0), resolve_ns=(0, 0), stop_ns=(0, 0))  # a recorded duration includes these


def read_any_nodes(nodes: Any, warn: Warn) -> Any:
    """Return the Nodes of a CSV file, of rows or of node pools. Anything else is left for ``Cluster`` to read."""
    is_rows = hasattr(nodes, "columns") or (isinstance(nodes, list) and any(isinstance(row, dict) and "cpu" in row for row in nodes))
    if is_rows or is_trace(nodes):
        return read_node_csv(nodes, warn)
    is_file = isinstance(nodes, str | Path) and Path(nodes).is_file()
    values = [document.value for document in load_documents(nodes)] if is_file else [nodes]
    if not any(isinstance(value, Mapping) and "pools" in value for value in values):
        return nodes
    if not (made := pool_nodes(read_pools(nodes))):
        raise ValueError(f"{nodes if is_file else 'nodes'}: no pool has nodes; expected a count in each pool")
    return made


def part_of(nodes: Sequence[Object], count: int | None) -> list[Object]:
    """Return ``count`` of the nodes, with about the same mix of sizes; all of them for None."""
    if count is None:
        return list(nodes)
    if not 1 <= count <= len(nodes):
        raise ValueError(f"nodes is {count}; expected 1 to {len(nodes):,}, a part of the workload's own nodes, or a file of nodes")
    by_size = sorted(range(len(nodes)), key=lambda index: sorted(nodes[index]["status"].get("capacity", {}).items(), reverse=True))
    return [nodes[index] for index in sorted(by_size[(2 * step + 1) * len(nodes) // (2 * count)] for step in range(count))]


def for_trace(config: ClusterConfig, trace: Trace) -> ClusterConfig:
    """Return the configuration with containers that start at once, and with GPUs that can be shared."""
    plugins = config.scheduler_plugins
    has_shares = any(SHARE_LABEL in stay.pod["metadata"].get("labels", ()) for stay in trace.stays)
    if has_shares and not any(issubclass(plugin, GpuDevices) for plugin in plugins):
        plugins = (GpuDevices, *plugins)
    model = config.model or (config.kubelet.model if config.kubelet else None) or DefaultModel(latencies=INSTANT, images={IMAGE: Image(0)})
    return replace(config, nodes=tuple(map(_with_share_resource, config.nodes)), scheduler_plugins=plugins, model=model)


def _with_share_resource(node: Object) -> Object:
    status = dict(node["status"])
    for field in ("capacity", "allocatable"):
        if gpus := amounts_of(status.get(field)).get(GPU):
            status[field] = {**status[field], SHARE_RESOURCE: str(gpus * WHOLE)}
    return {**node, "status": status}


def with_scheduler(config: ClusterConfig, tie_break: str | None, warn: Warn) -> ClusterConfig:
    """Return the configuration with all its plugins enabled, and with a profile for Pods that name no scheduler."""
    scheduler = with_plugins(config.scheduler, config.scheduler_plugins)
    profiles, names = scheduler.profiles, [profile.scheduler_name for profile in scheduler.profiles]
    if len(names) > 1:
        used = DEFAULT_SCHEDULER_NAME if DEFAULT_SCHEDULER_NAME in names else names[0]
        warn(f"of the profiles {', '.join(names)}, Pods that name no scheduler use {used}")
    if DEFAULT_SCHEDULER_NAME not in names:
        profiles = (*profiles, replace(profiles[0], scheduler_name=DEFAULT_SCHEDULER_NAME))
    return replace(config, scheduler=replace(scheduler, profiles=profiles, tie_break=tie_break or scheduler.tie_break))
