"""Import aliases for modules and names that have moved since a release. Each warns and names its successor."""

import sys
import warnings
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec
from types import CodeType, ModuleType
from typing import Any

MOVED = {
    "kubesim.server.operators.loop": "kubesim.process.loop",
    "kubesim.kubelet.doors": "kubesim.kubelet.interfaces",
    "kubesim.drive.collector": "kubesim.collector",
    "kubesim.drive.http_door": "kubesim.drive.extender_http",
    "kubesim.testing.bugs": "kubesim.selftest.bugs",
    "kubesim.testing.bugs.lab": "kubesim.selftest.lab",
    "kubesim.testing.etcd": "kubesim.selftest.etcd",
    "kubesim.selftest.etcd.raft_rules": "kubesim.quorum.checks.raft_rules",
    "kubesim.selftest.etcd.reference": "kubesim.quorum.checks.reference",
    "kubesim.testing.linearizability": "kubesim.selftest.linearizability",
    "kubesim.testing.masters": "kubesim.selftest.failover",
    "kubesim.cli.study_options": "kubesim.cli.options",
    "kubesim.studies.gpu_devices": "kubesim.scheduler.plugins.gpu_devices",
    "kubesim.cluster.scheduling": "kubesim.scheduler.config.settings",
    "kubesim.apiserver.follower": "kubesim.apiserver.reflector",
    "kubesim.cluster.front_door": "kubesim.cluster.api_client",
    "kubesim.apiserver.task": "kubesim.apiserver.driver",
    "kubesim.cluster.hosts": "kubesim.faults.hosts",
    "kubesim.cluster.masters": "kubesim.cluster.ha",
    "kubesim.server.etcd.door": "kubesim.filesystem",
    "kubesim.server.datadir.filesystem": "kubesim.filesystem",
    "kubesim.server.apiserver.access_checks": "kubesim.server.apiserver.auth.access_checks",
    "kubesim.server.apiserver.aggregated_openapi": "kubesim.server.apiserver.discovery.aggregated_openapi",
    "kubesim.server.apiserver.aggregation": "kubesim.server.apiserver.discovery.aggregation",
    "kubesim.server.apiserver.bodies": "kubesim.server.apiserver.encoding.bodies",
    "kubesim.server.apiserver.certificates": "kubesim.server.apiserver.auth.certificates",
    "kubesim.server.apiserver.connections": "kubesim.server.apiserver.outbound.connections",
    "kubesim.server.apiserver.container_files": "kubesim.server.apiserver.exec.container_files",
    "kubesim.server.apiserver.container_shell": "kubesim.server.apiserver.exec.container_shell",
    "kubesim.server.apiserver.containers": "kubesim.server.apiserver.exec.containers",
    "kubesim.server.apiserver.converting": "kubesim.server.apiserver.outbound.converting",
    "kubesim.server.apiserver.custom_routes": "kubesim.server.apiserver.discovery.custom_routes",
    "kubesim.server.apiserver.encoding_schemas": "kubesim.server.apiserver.encoding.schemas",
    "kubesim.server.apiserver.escalation": "kubesim.server.apiserver.auth.escalation",
    "kubesim.server.apiserver.expression_authorizer": "kubesim.server.apiserver.auth.expression_authorizer",
    "kubesim.server.apiserver.forms": "kubesim.server.apiserver.encoding.representations",
    "kubesim.server.apiserver.forwarding": "kubesim.server.apiserver.outbound.forwarding",
    "kubesim.server.apiserver.groups": "kubesim.server.apiserver.discovery.groups",
    "kubesim.server.apiserver.hooks": "kubesim.server.apiserver.outbound.hooks",
    "kubesim.server.apiserver.issuer": "kubesim.server.apiserver.auth.issuer",
    "kubesim.server.apiserver.journal": "kubesim.server.apiserver.storage.journal",
    "kubesim.server.apiserver.kubeconfig": "kubesim.server.apiserver.auth.kubeconfig",
    "kubesim.server.apiserver.media": "kubesim.server.apiserver.encoding.media",
    "kubesim.server.apiserver.openapi": "kubesim.server.apiserver.discovery.openapi",
    "kubesim.server.apiserver.openapi_protobuf": "kubesim.server.apiserver.discovery.openapi_protobuf",
    "kubesim.server.apiserver.policy": "kubesim.server.apiserver.auth.policy",
    "kubesim.server.apiserver.programs": "kubesim.server.apiserver.exec.programs",
    "kubesim.server.apiserver.protobuf": "kubesim.server.apiserver.encoding.protobuf",
    "kubesim.server.apiserver.rbac": "kubesim.server.apiserver.auth.rbac",
    "kubesim.server.apiserver.remote": "kubesim.server.apiserver.storage.remote",
    "kubesim.server.apiserver.reviews": "kubesim.server.apiserver.auth.reviews",
    "kubesim.server.apiserver.routes": "kubesim.server.apiserver.discovery.routes",
    "kubesim.server.apiserver.signing": "kubesim.server.apiserver.auth.signing",
    "kubesim.server.apiserver.spdy_session": "kubesim.server.apiserver.exec.spdy_session",
    "kubesim.server.apiserver.streams": "kubesim.server.apiserver.exec.streams",
    "kubesim.server.apiserver.terminal": "kubesim.server.apiserver.exec.terminal",
    "kubesim.server.apiserver.tunnel": "kubesim.server.apiserver.outbound.tunnel",
    "kubesim.server.apiserver.users": "kubesim.server.apiserver.auth.users",
    "kubesim.server.apiserver.views": "kubesim.api.views",
    "kubesim.server.apiserver.warning_headers": "kubesim.server.apiserver.encoding.warning_headers",
    "kubesim.server.apiserver.yaml_text": "kubesim.server.apiserver.encoding.yaml_text",
    "kubesim.scheduler.device_allocation": "kubesim.scheduler.plugins.devices.allocation",
    "kubesim.scheduler.device_capacity": "kubesim.scheduler.plugins.devices.capacity",
    "kubesim.scheduler.device_counters": "kubesim.scheduler.plugins.devices.counters",
    "kubesim.scheduler.device_inventory": "kubesim.scheduler.plugins.devices.inventory",
    "kubesim.scheduler.devices": "kubesim.scheduler.plugins.devices.slices",
    "kubesim.scheduler.volumes": "kubesim.scheduler.plugins.volumes.claims",
    "kubesim.scheduler.volume_writes": "kubesim.scheduler.plugins.volumes.writes",
    "kubesim.scheduler.configuration_fields": "kubesim.scheduler.config.fields",
    "kubesim.scheduler.extender_preemption": "kubesim.scheduler.preemption.extenders",
    "kubesim.scheduler.queueing_hints": "kubesim.scheduler.queue.hints",
    "kubesim.scheduler.scenario_checks": "kubesim.scheduler.scenarios.checks",
    "kubesim.scheduler.scenario_volumes": "kubesim.scheduler.scenarios.volumes",
    "kubesim.studies.direct_autoscaling": "kubesim.studies.replay.direct.autoscaling",
    "kubesim.studies.direct_player": "kubesim.studies.replay.direct.player",
    "kubesim.studies.direct_scheduler": "kubesim.studies.replay.direct.scheduler",
    "kubesim.studies.comparison_report": "kubesim.studies.compare.report",
    "kubesim.workload.trace_builder": "kubesim.workload.traces.builder",
    "kubesim.workload.trace_cells": "kubesim.workload.traces.cells",
    "kubesim.workload.trace_folder": "kubesim.workload.traces.folder",
    "kubesim.workload.trace_nodes": "kubesim.workload.traces.nodes",
    "kubesim.workload.trace_options": "kubesim.workload.traces.options",
    "kubesim.workload.trace_rows": "kubesim.workload.traces.rows",
    "kubesim.workload.scheduling": "kubesim.workload.scheduler_perf",
}
# Modules that went from a top-level package into one of its subpackages: the subpackage, and the modules.
_GROUPED = (
    ("scheduler.state", "affinity_terms arrays cache change_log domains gangs intern node_columns node_rules node_selector"),
    ("scheduler.state", "node_table nominator objects pod_facts pod_index requests resource_columns spread_constraints"),
    ("scheduler.state", "spread_steps toleration waiting_pods"),
    ("scheduler.framework", "contract diagnosis extender missing_state plugin_checks row_answers scalar_plugin scored"),
    ("scheduler.config", "configuration plugin_arguments profile settings"),
    ("scheduler.runtime", "cycle decision explanation node_verdicts profile_filters"),
    ("scheduler.preemption", "dry_runs nominations"),
    ("scheduler.placement", "plan placer runs sampling"),
    ("scheduler.queue", "queued_pod"),
    ("scheduler.loop", "binding_cycle gang_cycle changes eviction"),
    ("studies.replay", "batch decisions dispatch modes player saturation stalled stepping synthetic trace_player"),
    ("studies.replay", "trace_pods"),
    ("studies.sweep", "executors grid inputs journal packing task"),
    ("studies.compare", "comparison intervals"),
    ("workload.traces", "formats tables csv_rows trace"),
)
MOVED |= {
    f"kubesim.{package.partition('.')[0]}.{module}": f"kubesim.{package}.{module}"
    for package, modules in _GROUPED
    for module in modules.split()
}
# Names that have left a module that still exists: old module, new module, names.
MOVED_NAMES = (
    ("api.fields.paths", "api.plain", "DEPTH_MAX"),
    ("api.go_order", "types", "Object"),
    ("apiserver.admission.service_account_rules", "apiserver.admission.service_account", "ENFORCE"),
    ("apiserver.verbs.create", "apiserver.pipeline", "GENERATED_NAME_TRIES_MAX"),
    ("apiserver.verbs.update", "apiserver.pipeline", "FILLED_WHEN_READ"),
    ("kubelet.pod_worker", "kubelet.worker.context", "STDOUT"),
    ("kubelet.pod_worker", "kubelet.worker.mounting", "MOUNT_RETRY_FIRST_NS MOUNT_RETRY_NS_MAX MOUNT_TIMEOUT_NS"),
    ("kubelet.pod_worker", "kubelet.worker.starting", "CONFIG_RETRY_NS CREATED INVALID_NAME NEVER_PULLED NOT_CONFIGURED STARTED"),
    ("kubelet.pod_worker", "kubelet.worker.status_writer", "WRITE_RETRY_NS"),
    ("network.dns", "types", "Object"),
    ("network.policy", "types", "Object"),
    ("observe.report", "report.document", "FORMATS"),
    ("scheduler.state.affinity_terms", "types", "Object"),
    ("scheduler.config.configuration", "types", "Object"),
    ("scheduler.framework.contract", "types", "Object"),
    ("scheduler.plugins.devices.capacity", "types", "Object"),
    ("scheduler.engine", "scheduler.runtime.cycle", "STATES_MAX"),
    ("scheduler.state.node_table", "scheduler.state.change_log", "LOG_ENTRIES_MAX"),
    ("scheduler.scheduler", "scheduler.loop.publisher", "ELLIPSIS EVENT_MESSAGE_BYTES_MAX truncated"),
    ("scheduler.config.plugin_arguments", "types", "Object"),
    ("scheduler.plugins.inter_pod_affinity", "types", "Object"),
    ("scheduler.plugins.node_affinity", "scheduler.state.node_rules", "PREFERRED"),
    ("scheduler.queue.scheduling_queue", "scheduler.queue.hints", "Group"),
    ("server.apiserver.discovery.custom_routes", "server.apiserver.discovery.custom_schemas", "DESCRIBED"),
    ("server.apiserver.encoding.bodies", "api.limits", "BODY_BYTES_MAX"),
    ("server.apiserver.faults", "faults.api", "CONFLICT CUT_WATCH DELAY_EVENT DROP_EVENT GONE INTERNAL LISTS LOST_ANSWER"),
    ("server.apiserver.faults", "faults.api", "LOST_REQUEST ON_EVENTS RANDOM_KINDS RANDOM_LAG READS REQUESTS SINGLE SLOW STALE"),
    ("server.apiserver.faults", "faults.api", "TOO_MANY UNAVAILABLE WRITES"),
    ("server.apiserver.faults", "faults.interceptor", "FAULTS_MAX HITS_MAX Hit"),
    ("server.apiserver.outbound.hooks", "types", "Object"),
    ("server.apiserver.process", "server.apiserver.listener", "KEEP_ALIVE_SECONDS STOP_SECONDS_MAX TICK_SECONDS"),
    ("server.etcd.files", "server.datadir.directory", "RELEASE_LOOK_SECONDS RELEASE_SECONDS_MAX SNAPSHOTS_KEPT SNAPSHOT_MAGIC"),
    ("server.etcd.front", "server.etcd.http1", "AHEAD_BYTES_MAX"),
    ("workload.nodes", "workload.node_sources", "from_entries parse_nodes read_nodes"),
    ("workload.scheduler_perf.cases", "workload.scheduler_perf.fields", "COUNT_MAX"),
    ("workload.scheduler_perf.run", "workload.scheduler_perf.metrics", "PERCENTS"),
    ("workload.traces.reading", "workload.traces.rows", "NODE_COLUMNS POD_COLUMNS"),
)
_OLD_HOMES = frozenset(f"kubesim.{old}" for old, _, _ in MOVED_NAMES)


class MovedModules:
    """An import finder and loader that resolves an old module name to the module at its new place."""

    def find_spec(self: Any, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return a spec for a name in or below ``MOVED``, and None for any other."""
        return ModuleSpec(name, self) if name.startswith("kubesim.") and _successor(name) else None

    def get_code(self, name: str) -> CodeType:
        """Return the code that ``python -m`` runs."""
        return compile(f"import runpy; runpy.run_module({_successor(name)!r}, run_name='__main__')", name, "exec")

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create the placeholder that ``exec_module`` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Make both names refer to one module object."""
        sys.modules[module.__name__] = import_module(_successor(module.__name__))
        _warn(module.__name__, _successor(module.__name__))


def _successor(name: str) -> str:
    package, _, last = name.rpartition(".")
    return MOVED.get(name) or (package and (moved := _successor(package)) and f"{moved}.{last}") or ""


def _warn(old: str, new: str) -> None:
    warnings.warn(f"{old} has moved to {new}", DeprecationWarning, stacklevel=3)


class MovedNames:
    """An import finder that gives the old modules of ``MOVED_NAMES`` a ``__getattr__``, so that their source needs no aliases."""

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        """Return a spec for such a module, and None for any other."""
        spec = PathFinder.find_spec(name, path) if name in _OLD_HOMES else None
        if spec is None or not isinstance(spec.loader, SourceFileLoader):
            return None
        spec.loader = _AliasingLoader(name, spec.loader.path)
        return spec


class _AliasingLoader(SourceFileLoader):
    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = partial(_moved_name, module.__name__)
        super().exec_module(module)


def _moved_name(module: str, name: str) -> Any:
    for old, new, names in MOVED_NAMES:
        if f"kubesim.{old}" == module and name in names.split():
            _warn(f"{module}.{name}", f"kubesim.{new}.{name}")
            return getattr(import_module(f"kubesim.{new}"), name)
    raise AttributeError(f"module {module!r} has no attribute {name!r}")


def forward(module: str, name: str) -> Any:
    """Return ``name`` from ``module``: the ``__getattr__`` of a package that took the place of that module."""
    if name.startswith("_") or find_spec(f"{module.rpartition('.')[0]}.{name}"):  # a submodule is left to the import system
        raise AttributeError(name)
    return getattr(import_module(module), name)
