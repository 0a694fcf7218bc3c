"""Replay a trace with node faults in the array loop, the compiled fast path of replays.

The faults, the Node objects and the controllers that react to them are those of the general loop, in ``../direct/``. They expect that
loop's store, log, watch and kubelets, and ``_Backend`` stands in for all four. A *row* is the index of a node, and a *mask* (suffix M) is
the set of rows that some Pods may use.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import Any, cast

import numpy as np

from kubesim._base.long_call import long_creation
from kubesim._core.array_loop.loop import CLASS_COUNT, NodeFaults, Plan
from kubesim._core.replay.progress import Progress
from kubesim._core.replay.steps import Steps
from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import labels_of, name_of
from kubesim.api.node_labels import HOSTNAME, registered_labels
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.time import format_time
from kubesim.kubelet.node_conditions import healthy_conditions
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
from kubesim.studies.replay.direct.player import record_node
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.types import Object
from kubesim.workload.traces.trace import Trace

NO_SPEC: Object = {}


class FaultPlayer(ArrayPlayer):
    """Replays a trace with faults. It modifies ``nodes`` and ``plan``, so no other run may share them."""

    has_indexed_infos = True  # the engine has only the nodes, so its log of them is complete
    _tracks_progress = True

    @long_creation
    def __init__(self, config: ClusterConfig, seed: int, trace: Trace, nodes: FixedNodes, plan: Plan, faults: Scenario) -> None:
        super().__init__(config, seed, trace, nodes, plan)
        self.use_progress(Progress(Steps(self.kernel), trace), is_tracked=True)
        backend: Any = _Backend(self)
        conditions = healthy_conditions(format_time(self.origin_ns))
        with_conditions = IdentityMemo(lambda status: {**status, "conditions": conditions})  # the nodes of a group share their status
        first_nodes = [_registered(node, with_conditions(node["status"])) for node in config.nodes]
        direct_nodes = DirectNodes(config, backend, backend, first_nodes)
        stored = direct_nodes.api.nodes.stored
        self._node_history = {name: [NodeState(0, stored[name], ready=True)] for name in sorted(stored)}
        self._specs = {name: node["spec"] for name, node in stored.items()}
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
        assert node is not None  # only an autoscaler deletes nodes
        record_node(self._node_history[name], node, self.now_ns)
        if node["spec"] is not self._specs[name]:  # otherwise only its conditions have changed, which no batch queue reads
            self._specs[name] = node["spec"]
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


def _registered(node: Object, status: Object) -> Object:
    """Return a node with this status and its kubelet's labels. The array loop needs no other field of a kubelet, such as addresses."""
    labels = registered_labels({HOSTNAME: name_of(node), **labels_of(node)})
    return {"metadata": {**node["metadata"], "labels": labels}, "spec": node.get("spec") or NO_SPEC, "status": status}


class _Backend(NodeFaults):
    """Adds the parts that need the scheduler's Python plugins: the Pods' tolerations, the masks, and the queueing hints."""

    def __init__(self, player: FaultPlayer) -> None:
        super().__init__(player)
        self.log = self.watch = self.steps = self
        self.kernel = player.kernel
        self.node_numbers = {name: number for number, name in enumerate(player.fixed_nodes.versions.names)}
        engine = player.engine
        self._table = engine.node_table()
        self._trace = trace = player.trace
        self._plan = plan = player.shared_plan
        # Any mask may gain a row later, so mark each row as allowed for all classes of masks (cohorts.pxi).
        plan.classes_N = np.full(len(plan.classes_N), 2**CLASS_COUNT - 1, np.uint64)
        self.sample_of = cache(lambda template: engine.parse(sample_pod(trace.templates[template])))
        mask_T = np.asarray(plan.infos)[plan.info_T, 0]  # the mask of each template
        _, first_template_M = np.unique(mask_T, return_index=True)
        self._sample_M = list(map(self.sample_of, first_template_M.tolist()))
        self._verdicts_M = [cast(NodeVerdicts, engine.profile_set.plain_profile().verdicts(pod)) for pod in self._sample_M]
        self._hints = engine.profile_set.plain_profile().queueing_hints()
        self._exclusions: list[tuple[int, frozenset[Any]]] = []  # pairs of a mask, and why it excludes nodes
        self._number_of_exclusion = cache(self._add_exclusion)
        self._read_masks(row=0)

    def on_node_changed(self, old: Object, new: Object) -> None:
        """Update the masks, and retry the Pods that the change may help."""
        has_opened_M = [False] * len(self._verdicts_M)
        if new["spec"] is not old["spec"]:  # otherwise only its conditions have changed, which no filter reads
            row = self._table.find(name_of(new))
            self._table.set_node({**cast(Object, self._table.nodes[row]), "spec": new["spec"]})
            has_opened_M = self._read_masks(row)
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
            rejections = frozenset([(plugin, rejection.reasons, count) for plugin, rejection, count in verdicts.rejections()])
            replace_reasons(self._plan, mask, [text for _, reasons, _ in rejections for text in reasons])
            self.update_mask(mask, row, has_node, self._number_of_exclusion(mask, rejections))
        return has_opened_M

    def _add_exclusion(self, mask: int, rejections: frozenset[Any]) -> int:
        self._exclusions.append((mask, rejections))
        return len(self._exclusions) - 1

    def _may_help(self, hints: list[tuple[str, Any]], old: Object, new: Object, exclusion: int, reasons: int) -> bool:
        """Return whether a plugin that has rejected a Pod wants it retried after this change of a node."""
        mask, rejections = self._exclusions[exclusion]
        has_rejected = {plugin: count for plugin, _, count in rejections}
        # ``reasons`` has a bit for each resource, then one for the number of Pods, and last one for the individual GPUs.
        gpu_bit = 1 << (len(self._trace.resources) + 1)
        has_rejected["NodeResourcesFit"] = reasons & (gpu_bit - 1)
        has_rejected[GpuDevices.name] = reasons & gpu_bit
        return any(has_rejected.get(plugin) and hint(self._sample_M[mask], old, new) for plugin, hint in hints)
