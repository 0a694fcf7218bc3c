"""``Trial``: make tentative changes to a ``SchedulingEngine`` (the scheduler without an apiserver), look at the result, and undo them.

A trial is a mark in the node table's ``_core/scheduler/undo.pyx:UndoLog``. While it is open, the engine records how to revert each change,
so its cost is proportional to its changes. Gangs, ``kubesim plan``, the autoscalers and users open trials. A preemption dry run and an
explanation use the same log to restore a single node.

The autoscalers undo most of the moves that they try, so a tried move at first changes only the nodes' resource totals. The other updates,
such as the counts for Pod affinity, are made only if a filter needs them.
"""

from collections import Counter
from collections.abc import Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Self

import numpy as np

from kubesim.api.gpus import DEVICES_ANNOTATION
from kubesim.api.meta import annotations_of, with_annotations, with_field
from kubesim.scheduler.framework.contract import Rejection
from kubesim.scheduler.runtime.decision import IGNORED, UNSCHEDULABLE, ScheduleResult
from kubesim.scheduler.state import PodInfo, without_node
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.scheduler.engine import SchedulingEngine

COPIES_MAX = 1_000_000
COPIES_PER_BATCH = 256


class Trial:
    """The changes to an engine within a ``with engine.trial()`` block. They are undone at its end, unless ``keep`` was called.

    The engine's own methods, such as ``schedule_all`` and ``set_object``, are part of the trial too. Trials nest, and undoing an outer
    one also undoes what an inner one kept. A Pod is identified by its uid, or without one by its namespace and name.

    An exception undoes a trial even after ``keep``. Ctrl-C inside a call of the engine or the trial can leave the engine inconsistent.

    A Pod that was placed before the trial counts as bound. If the trial removes that Pod or its node, the Pod's volumes and claims are not
    released, so the Pod still has them when you place it again.

    >>> from kubesim.testing import builders
    >>> from kubesim import SchedulingEngine
    >>> engine = SchedulingEngine()
    >>> with engine.trial() as trial:
    ...     trial.add_node(builders.node("extra", cpu="4", memory="16Gi", pods="110"))
    ...     trial.place(builders.pod("web", cpu="1")).node_name
    'extra'
    >>> engine.nodes()
    []
    """

    def __init__(self, engine: "SchedulingEngine", *, restores_selection_state: bool = True) -> None:
        # With ``restores_selection_state``, the undo also restores the state of the engine's choices between nodes: the random number
        # generator that breaks ties, and the node at which the next search for feasible nodes starts.
        self._engine = engine
        # The log holds the calls that revert each change. ``engine.recorder`` adds those that restore Pods and other objects.
        self._undo_log = engine.table.undo_log
        self._restores_selection_state = restores_selection_state
        self._undo_mark = 0
        self._is_kept = False

    def __enter__(self) -> Self:
        if self in self._engine.open_trials:
            raise RuntimeError("this trial is open already; call engine.trial() again to nest another")
        self._undo_mark = self._undo_log.mark()
        self._is_kept = False
        self._engine.open_trials.append(self)
        if self._restores_selection_state:
            self._engine._kubesim_save_selection_state()
        # An undo also restores the set of Pods that wait in Permit.
        self._undo_log.record(self._engine.waiting.restore, self._engine.waiting.snapshot())
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self._check_innermost()
        self._engine.open_trials.pop()
        if kind is not None or not self._is_kept:
            self._undo()
        elif not self._engine.open_trials:
            self._engine.recorder.keep_all()  # the outermost trial is kept, so empty the undo log

    def _undo(self) -> None:
        """Undo every change, even if a plugin's Unreserve raises an exception. The first such exception is raised afterwards."""
        errors = []
        while True:
            try:
                self._undo_log.undo(self._undo_mark)
                break
            except Exception as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def _check_innermost(self) -> None:
        trials = self._engine.open_trials
        if self not in trials:
            raise RuntimeError("this trial is not open; use it inside `with engine.trial() as trial:`")
        if trials[-1] is not self:
            raise RuntimeError("another trial is open inside this one; use the inner trial until its block ends")

    def keep(self) -> None:
        """Keep the changes when the block ends. An exception still undoes them."""
        self._check_innermost()
        self._is_kept = True

    # ---- nodes ---------------------------------------------------------------------------------------------------------------

    def add_node(self, node: Object) -> None:
        """Add a node, or replace the one of its name."""
        self._check_innermost()
        self._engine.add_node(node)

    def cordon(self, name: str, is_cordoned: bool = True) -> None:
        """Set a node's ``spec.unschedulable``. Raises KeyError for an unknown node."""
        self.add_node(with_field(self._engine.node(name), ("spec", "unschedulable"), is_cordoned))

    def remove_node(self, name: str) -> list[Object]:
        """Remove a node with its Pods, and return those Pods. Raises KeyError for an unknown node."""
        self._check_innermost()
        pods = self._engine.pods(name)
        for pod in pods:
            self._engine.remove_pod(pod)
        self._engine.remove_node(name)
        return pods

    # ---- Pods ----------------------------------------------------------------------------------------------------------------

    def add_pod(self, pod: Object, node_name: str) -> None:
        """Put a Pod on a node without filters or Reserve, as if it had that ``spec.nodeName``. It leaves any other node.

        Raises KeyError for an unknown node.
        """
        self._check_innermost()
        self._engine.existing_row(node_name)  # raises KeyError for an unknown node
        self._engine.parse(pod)  # raises ValueError for a malformed Pod, while it still has its place
        self._engine.remove_pod(pod)
        is_bound_there = pod["spec"].get("nodeName") == node_name
        self._engine.add_pod(pod if is_bound_there else with_field(as_pending(pod), ("spec", "nodeName"), node_name))

    def remove_pod(self, pod: Object) -> None:
        """Take a Pod off its node. Raises KeyError if it is on none."""
        self._check_innermost()
        info = self._engine.parse(pod)
        if self._engine.cache.get(info.uid) is None:
            raise KeyError(f"pod {info.key} is on no node")
        self._engine.remove_pod(pod)

    def place(self, pod: Object, first_fit: Iterable[str] | None = None) -> ScheduleResult:
        """Schedule a Pod, without preemption.

        A Pod that is already on a node is taken off it and scheduled again. If it then fits nowhere, it stays where it was.

        Args:
            pod: The Pod. Its ``spec.nodeName`` is ignored.
            first_fit: Node names. The Pod takes the first of these that passes the filters, and no scores are computed.
        """
        self._check_innermost()
        if first_fit is None and self._engine.cache.get(self._engine.parse(pod).uid) is None:
            return self._engine.schedule(as_pending(pod))
        with Trial(self._engine, restores_selection_state=False) as move:
            self._engine.remove_pod(pod)
            outcome = self._engine.schedule(as_pending(pod)) if first_fit is None else self._first_fit(as_pending(pod), first_fit)
            if outcome.node_name:
                move.keep()
        return outcome

    def _first_fit(self, pod: Object, names: Iterable[str]) -> ScheduleResult:
        if isinstance(names, str):
            raise TypeError(f"first_fit is the string {names!r}; expected a list of node names")
        names = [self._engine.node_name_at(self._engine.existing_row(name)) for name in names]
        info = self._engine.parse(pod)
        if info.facts.scheduler_name not in self._engine.frameworks:
            return ScheduleResult(info, IGNORED)
        feasible = set(self._feasible(info))
        node_name = next((name for name in names if name in feasible), "")
        if node_name:
            return self._engine.schedule(pod, node_name=node_name)
        return ScheduleResult(info, UNSCHEDULABLE, message=f"none of the {len(names)} nodes of first_fit passes the filters")

    def reserve(self, pod: PodInfo, node_name: str) -> tuple[str, Rejection] | None:
        """Run the Reserve plugins for a Pod, undoably. Return (plugin name, rejection) if one refuses. For the scheduler's own use."""
        self._engine.recorder.save_pod(pod)  # an undo returns the Pod to its current state
        refusal = self._engine.loop_calls.reserve(pod, node_name)
        if refusal is None:
            self._engine.recorder.after_reserve(pod)  # an undo runs Unreserve
        return refusal

    # ---- queries -------------------------------------------------------------------------------------------------------------

    def feasible(self, pod: Object) -> list[str]:
        """Return the names of the nodes that pass all filters. A Pod that is on a node does not count against itself.

        Raises ValueError if no profile has the Pod's ``schedulerName``.
        """
        self._check_innermost()
        with Trial(self._engine):
            self._engine.remove_pod(pod)
            return self._feasible(self._engine.parse(as_pending(pod)))

    def _feasible(self, info: PodInfo) -> list[str]:
        names = self._engine.table.names
        return [str(names[row]) for row in np.flatnonzero(self._engine.feasible_N(info))]

    def copies(self, pod: Object, limit: int = COPIES_MAX) -> Counter[str]:
        """Return how many more copies of a Pod each node would get, if they were scheduled until one fails or ``limit`` are placed.

        The Pod's ``spec.nodeName`` is ignored. Raises ValueError if no profile has its ``schedulerName``.
        """
        self._check_innermost()
        if limit < 0:
            raise ValueError(f"limit is {limit}; expected at least 0")
        info = self._engine.parse(pod)
        if info.facts.scheduler_name not in self._engine.frameworks:
            raise ValueError(f"pod {info.key}: there is no profile {info.facts.scheduler_name!r}")
        pod = as_pending(info.obj)
        counts: Counter[str] = Counter()
        with Trial(self._engine):
            for start in range(0, limit, COPIES_PER_BATCH):
                numbers = range(start, min(start + COPIES_PER_BATCH, limit))
                outcomes = self._engine.schedule_all(_copy_of(pod, number) for number in numbers)
                counts.update(outcome.node_name for outcome in outcomes if outcome.node_name)
                if counts.total() < numbers.stop:
                    break
        return counts


def as_pending(pod: Object) -> Object:
    """Return a Pod as its replacement would be created: without a node, GPU devices or status, but with its generated claims."""
    if not pod["spec"].get("nodeName"):
        return pod
    claims = (pod.get("status") or {}).get("resourceClaimStatuses")
    pod = without_node(pod)
    if DEVICES_ANNOTATION in annotations_of(pod):
        pod = with_annotations(pod, {DEVICES_ANNOTATION: None})
    return {**pod, "status": {"resourceClaimStatuses": claims} if claims else {}}


def _copy_of(pod: Object, number: int) -> Object:
    name = f"{pod['metadata']['name']}/copy-{number}"  # no real name has a slash
    return {**pod, "metadata": {**pod["metadata"], "name": name, "uid": name}}
