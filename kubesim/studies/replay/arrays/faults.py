"""Replay a trace with node faults in the array loop, the compiled fast path of replays.

The faults, the Node objects and the controllers that react to them are those of the general loop, in ``../direct/``. They expect that
loop's store, log, watch and kubelets, and ``_Backend`` stands in for all four. A *row* is the index of a node, and a *mask* (suffix M) is
the set of rows that some Pods may use.
"""

from collections.abc import Callable
from functools import cache, partial
from types import SimpleNamespace
from typing import Any, cast

import numpy as np

from kubesim._base.long_call import long_creation
from kubesim._core.array_loop.loop import CLASS_COUNT, NodeFaults, Plan
from kubesim._core.replay.progress import Progress
from kubesim._core.replay.steps import Steps
from kubesim.api.meta import name_of
from kubesim.cluster.config import ClusterConfig
from kubesim.observe.recorder import NodeState
from kubesim.results import Results
from kubesim.results.attempts import Attempts, Times
from kubesim.results.node_history import NodeVersions
from kubesim.results.tabulate import tabulate_replay
from kubesim.scheduler import NODE_CONDITION, GpuDevices
from kubesim.scheduler.backlog import REPORTED_PODS_MAX
from kubesim.scheduler.loop import node_changes
from kubesim.scheduler.runtime import NodeVerdicts
from kubesim.studies.fault_source import Scenario
from kubesim.studies.replay.arrays.plan import replace_reasons, sample_pod
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.direct.faults import DirectTarget
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.studies.replay.direct.nodes import DirectNodes
from kubesim.studies.replay.direct.player import record_node, registered_nodes
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.types import Object
from kubesim.workload.traces.trace import Trace


class FaultPlayer(ArrayPlayer):
    """Replays a trace with faults. It modifies ``nodes`` and ``plan``, so no other run may share them."""

    has_indexed_infos = True  # the engine has only the nodes, so its log of them is complete
    _tracks_progress = True

    @long_creation
    def __init__(self, config: ClusterConfig, seed: int, trace: Trace, nodes: FixedNodes, plan: Plan, faults: Scenario) -> None:
        super().__init__(config, seed, trace, nodes, plan)
        self.use_progress(Progress(Steps(self.kernel), trace), is_tracked=True)
        backend: Any = _Backend(self)
        first_nodes = registered_nodes(config, self.origin_ns)
        direct_nodes = DirectNodes(config, backend, backend, first_nodes)
        self._node_history = {name_of(node): [NodeState(0, node, ready=True)] for node in sorted(first_nodes, key=name_of)}
        direct_nodes.api.nodes.on_write.append(self._record_node)
        direct_nodes.api.nodes.handlers.append(backend.on_node_changed)
        self._target = DirectTarget(self.pods, backend, direct_nodes, None)
        self.faults = self._target.faults
        self.faults.on_begin.append(self._on_fault)
        faults.schedule(self.faults)
        self.schedule_arrivals()

    def _prepare_options(self, config: ReplayConfig) -> None:
        """Do nothing: the progress is tracked anyway, and neither the shortcut for fifo nor another run's reading of the nodes holds."""

    def _record_node(self, name: str, node: Object | None) -> None:
        record_node(self._node_history[name], node, self.now_ns)
        self._nodes_changed()

    def placed_pods(self) -> set[int]:
        """As in ``Player``."""
        return set(np.flatnonzero(self.row_P >= 0).tolist())

    def tabulation(self) -> Callable[[], Results]:
        """As in ``ArrayPlayer``."""
        attempts = Attempts.of(*self.columns(), may_change=not self.done)
        history = NodeVersions(self._node_history)
        warnings = list(self._target.warnings)
        fault_log = self._target.log_since(self.origin_ns)
        times = Times.of(self, self.idle_ns)
        end_ns = self.now_ns - self.idle_ns
        return partial(tabulate_replay, self.trace, attempts, times, history, end_ns, warnings, fault_log, self.is_played_whole)


class _Backend(NodeFaults):
    """Adds the parts that need the scheduler's Python plugins: the Pods' tolerations, the masks, and the queueing hints."""

    def __init__(self, player: FaultPlayer) -> None:
        super().__init__(player)
        self.log = self.watch = self.steps = self
        self.kernel = player.kernel
        self.node_numbers = {name: number for number, name in enumerate(player.fixed_nodes.versions.names)}
        self._engine = engine = player.engine
        self._table = engine.node_table()
        self._trace = trace = player.trace
        self._plan = plan = player.shared_plan
        # Any mask may gain a row later, so mark each row as allowed for all classes of masks (cohorts.pxi).
        plan.classes_N = np.full(len(plan.classes_N), 2**CLASS_COUNT - 1, np.uint64)
        self._sample_of = cache(lambda template: engine.parse(sample_pod(trace.templates[template])))
        mask_T = np.asarray(plan.infos)[plan.info_T, 0]  # the mask of each template
        _, first_template_M = np.unique(mask_T, return_index=True)
        self._sample_M = list(map(self._sample_of, first_template_M.tolist()))
        self._verdicts_M = [cast(NodeVerdicts, engine.profile_set.plain_profile().verdicts(pod)) for pod in self._sample_M]
        self._hints = engine.profile_set.plain_profile().queueing_hints()
        self._exclusions: dict[tuple[int, frozenset[Any]], int] = {}  # (a mask, why it excludes nodes) -> a serial number
        self._read_masks(row=0)

    def new_attempt(self, number: int, pod: int, node_name: str, is_seen_bound: bool) -> SimpleNamespace:
        """Return the members of the general loop's ``Attempt`` that faults and controllers read."""
        sample = self._sample_of(self._trace.template_J.item(self._trace.job_P.item(pod)))
        info = SimpleNamespace(namespace=sample.namespace, facts=sample.facts, node_name=node_name)
        return SimpleNamespace(number=number, pod=pod, info=info, is_seen_bound=is_seen_bound)

    def on_node_changed(self, old: Object, new: Object) -> None:
        """Update the masks, and retry the Pods that the change may help."""
        has_opened_M = [False] * len(self._verdicts_M)
        if new["spec"] is not old["spec"]:  # otherwise only its conditions have changed, which no filter reads
            self._engine.add_node(new)
            has_opened_M = self._read_masks(self._table.find(name_of(new)))
        if not self.has_queued_units:
            return
        for event in node_changes(old, new):
            wakes_cohorts = event != NODE_CONDITION  # as in ``BacklogScreen.wakes``
            if wakes_cohorts:
                self.retry_cohorts(has_opened_M, REPORTED_PODS_MAX)
            hints = self._hints.get(event, [])
            may_help = cache(partial(self._may_help, hints, old, new))
            self.requeue(may_help, wakes_cohorts)

    def _read_masks(self, row: int) -> list[bool]:
        """Update the array loop's masks after the node in ``row`` has changed. Return for each whether it has got its first node."""
        has_opened_M = []
        for mask, verdicts in enumerate(self._verdicts_M):
            was_empty = verdicts.rejected_count == self._plan.row_count
            verdicts.refresh()
            has_node = verdicts.open_N.item(row)
            has_opened_M.append(was_empty and has_node)
            rejections = frozenset((plugin, rejection.reasons, count) for plugin, rejection, count in verdicts.rejections())
            replace_reasons(self._plan, mask, [text for _, reasons, _ in rejections for text in reasons])
            self.update_mask(mask, row, has_node, self._exclusions.setdefault((mask, rejections), len(self._exclusions)))
        return has_opened_M

    def _may_help(self, hints: list[tuple[str, Any]], old: Object, new: Object, exclusion: int, reasons: int) -> bool:
        """Return whether a plugin that has rejected a Pod wants it retried after this change of a node."""
        mask, rejections = list(self._exclusions)[exclusion]
        has_rejected = {plugin: count for plugin, _, count in rejections}
        # ``reasons`` has a bit for each resource, then one for the number of Pods, and last one for the individual GPUs.
        gpu_bit = 1 << (len(self._trace.resources) + 1)
        has_rejected["NodeResourcesFit"] = reasons & (gpu_bit - 1)
        has_rejected[GpuDevices.name] = reasons & gpu_bit
        return any(has_rejected.get(plugin) and hint(self._sample_M[mask], old, new) for plugin, hint in hints)
