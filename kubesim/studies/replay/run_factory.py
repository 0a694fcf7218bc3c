"""``RunFactory``: the options of a ``SteppedReplay``, read once, from which it reads any trace and finds its setup."""

from collections.abc import Iterator, Mapping
from copy import copy, deepcopy
from pathlib import Path
from typing import Any

import numpy as np

from kubesim.api.reading.files import load_documents
from kubesim.cluster.config import ClusterConfig
from kubesim.studies.configuration import check_option_names, configure_run, trace_needs
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.modes import ConfigChecks
from kubesim.studies.replay.reuse import Setup
from kubesim.studies.workload import Workload, read_workload
from kubesim.workload.node_sources import GeneratedNodes, make_nodes, node_problem
from kubesim.workload.pools import describes_pools
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.trace import Trace

# The options that apply to reading each trace, and the other ones of ``read_workload``. All the rest configure the cluster.
TRACE_OPTIONS = ("trace_format", "columns", "machine", "window", "warm_start", "load", "limit", "saturate")
WORKLOAD_OPTIONS = ("faults", "until", "mode", "manifests", "pods", "recursive", "create_namespaces", "snapshot", "reschedule")
DOCUMENT_OPTIONS = ("scheduler_config", "quotas", "pools", "nodes")  # each takes a file, or that file's content
SETUPS_MAX = 4  # with and without gangs, and fractions of a GPU


class RunFactory:
    """Keeps its own copy of the options, since a later trace may need another configuration. Several replays can share one factory."""

    def __init__(self, options: Mapping[str, Any]) -> None:
        check_option_names(options, "a stepped replay", (*WORKLOAD_OPTIONS, *TRACE_OPTIONS, *dispatch.OPTIONS))
        settings = dict(options)
        given = {name: settings.pop(name) for name in WORKLOAD_OPTIONS if name in settings}
        self._workload_options = _copied(given)
        self._without_trace = read_workload(**self._workload_options)
        self._followed = _with_lists(given)
        self._followed_text = repr(self._followed)
        self._trace_options = {name: _copied(settings.pop(name)) for name in TRACE_OPTIONS if name in settings}
        self.has_queue = settings.get("queue") is not None
        self._node_warnings: list[str] = []
        nodes = self._read_nodes(settings.pop("nodes"), settings.get("autoscaler") is not None and settings.get("pools") is None)
        self._settings = {"nodes": nodes, **_copied(settings)}
        self._setups: list[Setup] = []  # each has the ``trace_needs`` of its traces as key

    def _read_nodes(self, nodes: Any, may_be_pools: bool) -> Any:
        def warn(text: str) -> None:
            self._node_warnings.append(str(node_problem(text)))

        if nodes is None or isinstance(nodes, int) or (may_be_pools and describes_pools(nodes)):
            return _copied(nodes)
        return GeneratedNodes(make_nodes(nodes, warn))

    def read(self, trace: Trace | Source) -> Workload:
        """Return the workload of a trace. Raises ValueError."""
        if trace is None:
            raise ValueError("trace is None; expected a file, a table or a Trace")
        self._follow_changes()
        workload = self.without_trace()
        workload.read_trace(trace, self._settings["nodes"], self._settings, **self._trace_options)
        return workload

    def without_trace(self) -> Workload:
        """Return a workload that has no jobs yet."""
        return self._without_trace.with_trace(None, is_shared=False)

    def _follow_changes(self) -> None:
        """Read the faults, manifests and Pods again if the caller has changed their list in place. Raises ValueError."""
        if self._followed and (text := repr(self._followed)) != self._followed_text:
            self._without_trace = read_workload(**self._workload_options | self._followed)
            self._followed_text = text

    def setup(self, workload: Workload) -> Setup:
        """Return the setup that a workload needs. Raises ValueError."""
        needs = trace_needs(workload)
        for each in self._setups:
            if each.key == needs:
                return each
        scratch = copy(workload)
        scratch.warnings = []
        config = configure_run(scratch, self._settings)
        self._keep_contents_of_files(config)
        checks = ConfigChecks.of(config, [*scratch.warnings, *self._node_warnings])
        self._setups.insert(0, Setup(needs, config, checks))
        del self._setups[SETUPS_MAX:]
        return self._setups[0]

    def _keep_contents_of_files(self, config: ClusterConfig) -> None:
        """Replace the files among the options. The first configuration reads the files themselves, so that its errors name their lines."""
        for name in DOCUMENT_OPTIONS:
            if isinstance(path := self._settings.get(name), str | Path) and Path(path).expanduser().is_file():
                documents = load_documents(path)
                self._settings[name] = documents[0].value if len(documents) == 1 else path
        self._settings["images"] = config.images


def _with_lists(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options that hold one of the caller's own lists: directly, or in a document such as a FaultScenario."""
    lists = {name: value for name, value in options.items() if isinstance(value, list)}
    documents = {name: dict(value) for name, value in options.items() if isinstance(value, dict)}
    return lists | documents


def _copied(value: Any) -> Any:
    """Copy the containers in an option. Functions, classes and other objects stay the caller's."""
    if isinstance(value, Mapping):
        return {name: _copied(item) for name, item in value.items()}
    if isinstance(value, list | Iterator):
        return list(map(_copied, value))
    if type(value) is tuple:
        return tuple(map(_copied, value))
    return deepcopy(value) if isinstance(value, np.ndarray | set) else value
