"""Play a trace with node faults in the array loop, the compiled fast path of replays.

The faults, the Node objects and the controllers that react to them are those of the general loop, in ``../direct/``. ``_Backend`` gives
them the members of that loop's store, log, watch and kubelets that they use. A *row* is the index of a node, and a *mask* (suffix M) is
the set of the rows that some Pods may use.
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
from kubesim.studies.replay.arrays.plan import mask_of_verdicts, sample_pod, set_masks
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.direct.faults import DirectTarget
from kubesim.studies.replay.direct.fixed_nodes import FixedNodes
from kubesim.studies.replay.direct.nodes import DirectNodes
from kubesim.studies.replay.direct.player import record_node, registered_nodes
from kubesim.types import Object
from kubesim.workload.traces.trace import Trace


class FaultPlayer(ArrayPlayer):
    """Plays a run with faults. It changes ``nodes`` and ``plan``, which therefore serve no other run."""

    @long_creation
    def __init__(self, config: ClusterConfig, seed: int, trace: Trace, nodes: FixedNodes, plan: Plan, faults: Scenario) -> None:
        super().__init__(config, seed, trace, nodes, plan)
        self._tracks_progress = True
        self.use_progress(Progress(Steps(self.kernel), trace), True)
        backend: Any = _Backend(self)
        first_nodes = registered_nodes(config, self.origin_ns)
        direct_nodes = DirectNodes(config, backend, backend, first_nodes)
        self._node_history = {name_of(node): [NodeState(0, node, ready=True)] for node in sorted(first_nodes, key=name_of)}
        direct_nodes.api.nodes.on_write.append(lambda name, node: record_node(self._node_history[name], node, self.now_ns))
        direct_nodes.api.nodes.handlers.append(backend.on_node_changed)
        self._target = DirectTarget(self.pods, backend, direct_nodes, None)
        self.faults = self._target.faults
        self.faults.on_begin.append(self._on_fault)
        faults.schedule(self.faults)
        self.schedule_arrivals()

    def placed_pods(self) -> set[int]:
        """As in ``Player``."""
        return set(np.flatnonzero(self.row_P >= 0).tolist())

    def tabulation(self) -> Callable[[], Results]:
        """As in ``ArrayPlayer``."""
        attempts = Attempts.of(*self.columns(), may_change=not self.done)
        history = NodeVersions(self._node_history)
        outcome = (self.now_ns, list(self._target.warnings), self._target.log_since(self.origin_ns), self.is_played_whole)
        return partial(tabulate_replay, self.trace, attempts, Times.of(self), history, *outcome)


class _Backend(NodeFaults):
    """Adds what needs the scheduler's plugins: the Pods' tolerations, the masks, and the queueing hints."""

    def __init__(self, player: FaultPlayer) -> None:
        super().__init__(player)
        self.log = self.watch = self.steps = self
        self.kernel = player.kernel
        self.node_numbers = {name: number for number, name in enumerate(player.fixed_nodes.versions.names)}
        self._engine = engine = player.engine
        self._trace = trace = player.trace
        self._plan = plan = player.shared_plan
        plan.classes_N = np.full(len(plan.classes_N), 2**CLASS_COUNT - 1, np.uint64)  # any mask may gain a row
        self._sample_of = cache(lambda template: engine.parse(sample_pod(trace.templates[template])))
        _, first_template_M = np.unique(np.asarray(plan.infos)[plan.info_T, 0], return_index=True)
        self._sample_M = list(map(self._sample_of, first_template_M.tolist()))
        self._verdicts_M = [cast(NodeVerdicts, engine.plain_profile().verdicts(pod)) for pod in self._sample_M]
        self._hints = engine.plain_profile().queueing_hints()
        self._exclusions: dict[tuple[int, frozenset[Any]], int] = {}  # numbers each mask with the rejections that it has had
        self._read_masks(row=0)

    def new_attempt(self, number: int, pod: int, node_name: str, is_seen_bound: bool) -> SimpleNamespace:
        """Return the members of the general loop's ``Attempt`` that faults and controllers read."""
        sample = self._sample_of(self._trace.template_J.item(self._trace.job_P[pod]))
        info = SimpleNamespace(namespace=sample.namespace, facts=sample.facts, node_name=node_name)
        return SimpleNamespace(number=number, pod=pod, info=info, is_seen_bound=is_seen_bound)

    def on_node_changed(self, old: Object, new: Object) -> None:
        """Update the masks, and retry the Pods that the change may help."""
        was_empty_M = [not verdicts.open_N.any() for verdicts in self._verdicts_M]
        self._engine.add_node(new)
        self._read_masks(self._engine.row_of(name_of(new)))
        has_opened_M = [was_empty and verdicts.open_N.any() for was_empty, verdicts in zip(was_empty_M, self._verdicts_M)]
        for event in node_changes(old, new):
            if event != NODE_CONDITION:
                self.retry_cohorts(has_opened_M, REPORTED_PODS_MAX)
            self.requeue(cache(partial(self._may_help, self._hints.get(event, []), old, new)), wakes_cohorts=event != NODE_CONDITION)

    def _read_masks(self, row: int) -> None:
        exclusion_M = []
        for mask, verdicts in enumerate(self._verdicts_M):
            verdicts.refresh()
            rejections = frozenset((plugin, rejection.reasons, count) for plugin, rejection, count in verdicts.rejections())
            exclusion_M.append(self._exclusions.setdefault((mask, rejections), len(self._exclusions)))
        set_masks(self._plan, [mask_of_verdicts(self._plan, verdicts) for verdicts in self._verdicts_M], self._trace)
        self.on_masks_changed(row, exclusion_M)

    def _may_help(self, hints: list[tuple[str, Any]], old: Object, new: Object, exclusion: int, reasons: int) -> bool:
        """Ask the queueing hints of the plugins that have rejected a Pod. The last bit of ``reasons`` is that of the single GPUs."""
        mask, rejections = list(self._exclusions)[exclusion]
        has_rejected = {plugin: count for plugin, _, count in rejections}
        has_rejected[GpuDevices.name], has_rejected["NodeResourcesFit"] = divmod(reasons, 2 << len(self._trace.resources))
        return any(has_rejected.get(plugin) and hint(self._sample_M[mask], old, new) for plugin, hint in hints)
