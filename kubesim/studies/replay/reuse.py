"""What one call of ``replay`` leaves for the next: its configuration, and its engine without Pods.

Building these takes several times as long as a short replay. They are found again by the content of the options, so an option that the
caller has changed in place is read again. No file's content, no function and no custom plugin is kept.
"""

import io
import pickle
from collections.abc import Mapping, Sized
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import numpy as np

from kubesim.api.memo import module_cache
from kubesim.api.release import configure_release
from kubesim.cluster.config import ClusterConfig
from kubesim.scheduler import configure_scheduler
from kubesim.studies import variant
from kubesim.studies.prepared_run import Run
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.studies.replay.modes import ConfigChecks
from kubesim.studies.workload import Workload

NODES_MAX = 1000  # an engine of this size takes about 2 MB
PODS_MAX = 20_000  # a longer run gains nothing, and leaves larger caches
SCHEDULER = "scheduler_config"
# The options of a cluster whose whole meaning is in their value, unless ``nodes`` names a file.
COMPARABLE_OPTIONS = frozenset(
    ("nodes", "zones", "overcommit", "tie_break", "backlog", "watch_latency", "start_time", "kubernetes_version", "feature_gates")
)

_last: dict[None, "Setup"] = module_cache()  # at most one. A run takes it out, so nested calls and threads share nothing


@dataclass
class Setup:
    """A cluster's configuration, and the fingerprints of the options that it was built from. A fingerprint of None equals no other."""

    config: ClusterConfig
    cluster_key: bytes | None
    scheduler_key: bytes | None
    spare: FixedNodes | None = None

    @cached_property
    def checks(self) -> ConfigChecks:
        """Those of ``config``. The options of a replay change none of them."""
        return ConfigChecks.of(self.config)

    def keep(self, run: Run) -> None:
        """Offer this setup to the next call, with the engine of a run that has ended."""
        if self.cluster_key is not None and run.cluster is None and len(self.config.nodes) <= NODES_MAX:
            self.spare = run.give_up_engine()
            _last[None] = self


def take_setup(workload: Workload, options: Mapping[str, Any]) -> Setup:
    """Return the setup for the options of ``Workload.configure_cluster``, with all of the last one that still applies."""
    cluster_key = _cluster_key(workload, options)
    scheduler = options.get(SCHEDULER)
    scheduler_key = None if isinstance(scheduler, str) else _fingerprint(scheduler)
    last = _last.pop(None, None)
    warning_count = len(workload.warnings)
    if last is None or last.cluster_key != cluster_key:
        setup = Setup(workload.configure_cluster(options), cluster_key, scheduler_key)
    elif scheduler_key is None or last.scheduler_key != scheduler_key:
        setup = Setup(_with_scheduler(last.config, workload, options), cluster_key, scheduler_key, last.spare)
    else:
        return last
    if len(workload.warnings) > warning_count:  # about the scheduler's profiles; reading them again repeats the warnings
        setup.scheduler_key = None
    return setup


def _with_scheduler(config: ClusterConfig, workload: Workload, options: Mapping[str, Any]) -> ClusterConfig:
    """Return the configuration with the two fields that ``configure`` derives from the scheduler's."""
    source = variant.scheduler_arguments(options, workload.trace, workload.warnings.append)[SCHEDULER]
    scheduler = configure_scheduler(source, tie_break=options.get("tie_break"), backlog=options.get("backlog"))
    release = configure_release(options.get("kubernetes_version"), options.get("feature_gates"), scheduler.release)
    return replace(config, scheduler=scheduler, release=release)


def _cluster_key(workload: Workload, options: Mapping[str, Any]) -> bytes | None:
    """Return the fingerprint of all but the scheduler's configuration, or None if the run is to keep nothing."""
    trace, nodes = workload.trace, options["nodes"]
    others = {name: value for name, value in options.items() if name != SCHEDULER}
    if trace is None or trace.pod_count > PODS_MAX or isinstance(nodes, str) or not others.keys() <= COMPARABLE_OPTIONS:
        return None
    if len(trace.nodes) > NODES_MAX or (isinstance(nodes, Sized) and len(nodes) > NODES_MAX):
        return None
    return _fingerprint((others, workload.trace_needs()))


class _ValuePickler(pickle.Pickler):
    """Writes built-in values and containers, numpy's, and DataFrames. It refuses any other object."""

    def reducer_override(self, value: Any) -> Any:
        if value is tuple:
            return NotImplemented
        if type(value) is np.ndarray or isinstance(value, np.generic):
            return tuple, ([repr(value.dtype.descr), value.tolist()],)
        if hasattr(value, "iloc") and hasattr(value, "columns"):
            columns = [(name, column.to_numpy()) for name, column in value.items()]
            return tuple, ([value.index.name, value.index.tolist(), columns],)
        raise pickle.PicklingError


def _fingerprint(value: object) -> bytes | None:
    """Return bytes that are equal only for equal values of equal types, or None if the value is not plain data."""
    stream = io.BytesIO()
    pickler = _ValuePickler(stream)
    pickler.fast = True  # so that it does not matter which equal parts are one object
    try:
        pickler.dump(value)
    except (pickle.PicklingError, ValueError, RecursionError):
        return None
    return stream.getvalue()
