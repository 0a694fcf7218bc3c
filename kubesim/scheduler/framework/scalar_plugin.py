"""``ScalarPlugin``: the base class for scheduler plugins in plain Python, which are called with one Pod and one node at a time.

It adapts them to the vectorised ``Plugin`` interface. There, a node is a row, and a filter returns an integer code for each row: 0 if the
Pod fits, and otherwise a number that stands for the reason.
"""

from collections.abc import Callable, Hashable, Mapping
from functools import partial
from typing import Any, ClassVar

import numpy as np
import orjson

from kubesim._core.scheduler.node_calls import NodeCalls, NodeReader, allocatable_amount, free_amount
from kubesim._core.scheduler.row_results import int_array, score_array
from kubesim.api.gpus import GPU
from kubesim.errors import PluginError
from kubesim.scheduler.framework.contract import UNSCHEDULABLE, Handle, Normalization, Plugin, Prepared, Rejection, Scores, Skip
from kubesim.scheduler.framework.node_rule import ROWS_MIN, NodeRule, Results
from kubesim.scheduler.framework.pod_reads import Reads, View
from kubesim.scheduler.framework.user_members import SCALAR_POINTS, has_own_method
from kubesim.scheduler.state import Ints, NodeTable, PodInfo, RowsOrAll, is_resource_name
from kubesim.types import Object


class NodeView(NodeReader):
    """A read-only view of one node."""

    __slots__ = ()
    _table: NodeTable
    _FULL_NAMES: ClassVar[Mapping[str, str]] = {"gpu": GPU}

    def __init__(self, table: NodeTable, row: int) -> None:
        self._table = table
        self._row = row

    def __repr__(self) -> str:
        return f"<NodeView {self.name}>"

    @property
    def object(self) -> Object:
        """A copy of the Node."""
        return self._table.copies.node(self._row) or {}

    # These two are Python functions, because ``unittest.mock``'s autospec does not treat a compiled one as a method.

    def allocatable(self, resource: str) -> int:
        """Return the allocatable amount: millicores of cpu, bytes of memory and storage, units of others, "gpu" and "pods" too."""
        return allocatable_amount(self, resource)

    def free(self, resource: str) -> int:
        """Return the allocatable amount minus the requests of the node's Pods, in the same units."""
        return free_amount(self, resource)

    _AMOUNT_METHODS: ClassVar[Mapping[str, Any]] = {"allocatable": allocatable, "free": free}  # a formula stands for these, if unpatched

    def _column(self, resource: str) -> int:
        """Add a resource's column to the node table. Raise PluginError for an impossible name, which would otherwise read as 0."""
        if resource != "gpu" and not is_resource_name(resource):
            raise PluginError(
                f"a plugin reads the resource {resource!r}; expected cpu, memory, gpu, pods, or a full name such as nvidia.com/gpu"
            )
        return self._table.column(resource)


class ScalarPlugin(Plugin):
    """Base class of a plugin in plain Python: set ``name``, and define ``filter_node``, ``score_node`` or other methods of ``Plugin``.

    Results are cached. If they depend on other nodes, set ``filter_scope`` or ``score_scope`` to ``Scope.CLUSTER``.
    """

    _kubesim_points = SCALAR_POINTS

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self.__reads = Reads()  # of Pods, by ``filter_node`` and ``score_node``
        self.__calls = NodeCalls(NodeView, self.__reads)
        self.__filter_rule = NodeRule(NodeView)
        self.__score_rule = NodeRule(NodeView)
        self.__last_view: tuple[Object | None, Object] = (None, {})  # a Pod, and the view of it
        if type(self).pre_filter is not ScalarPlugin.pre_filter or type(self).pre_score is not ScalarPlugin.pre_score:
            # These methods get the Pod itself, so what they read is unknown.
            for reads in (self.__reads["spec"], *(self.__reads["metadata"][key] for key in ("namespace", "labels", "ownerReferences"))):
                reads.is_whole = True

    def filter_node(self, pod: Object, node: NodeView) -> str | Rejection | None:
        """Return None if the Pod fits, else the reason. A string counts as a rejection that preemption may resolve."""
        raise NotImplementedError(f"{self.name}: filter_node")

    def score_node(self, pod: Object, node: NodeView) -> float:
        """Return a score from 0 to 100, or any non-negative number if ``normalization`` is ``BY_MAX`` or ``REVERSED``."""
        raise NotImplementedError(f"{self.name}: score_node")

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the key under which the plugin's results for a Pod are cached.

        It has the parts of the Pod that ``filter_node`` and ``score_node`` have looked up so far, at any depth.
        """
        return orjson.dumps(self.__reads.part_of(pod.obj), default=repr)

    def __with_read_tracking(self, pod: PodInfo) -> Object:
        """Return a view of the Pod object. Each part of it that the plugin reads is added to the signature."""
        if self.__last_view[0] is not pod.obj:
            self.__last_view = (pod.obj, self.__reads.view(pod.obj))
        return self.__last_view[1]

    def _kubesim_work(self) -> tuple[int, int, list[str]]:
        """Return the nodes that were filtered and scored so far, and the paths of what was read of Pods. "" is the whole Pod."""
        paths = self.__reads.paths() if self.__reads or self.__reads.is_whole else []
        filtered_count = self.__calls.filtered_count + self.__filter_rule.replaced_count
        return filtered_count, self.__calls.scored_count + self.__score_rule.replaced_count, paths

    def _kubesim_rules(self) -> tuple[NodeRule, NodeRule]:
        return self.__filter_rule, self.__score_rule

    def __by_formula(self, rule: NodeRule, loop: Callable[..., list[Any]], method: Any, state: Any, rows_K: Ints) -> Results | None:
        """Return what a loop of plain calls would give, or None if there is no formula."""
        pod, view = self.__last_view
        if pod is None or state is not view:  # a subclass's ``pre_filter`` or ``pre_score`` has prepared something else
            return None
        return rule.results(method, partial(loop, self.table, method, state), pod, self.table, np.asarray(rows_K, np.int64))

    def _kubesim_has_ignored_pods(self) -> bool:
        """Return whether all results of the filter so far have come from ``filter_node``, without a look at the Pods on a node."""
        has_own_filter = has_own_method(type(self), "filter") or has_own_method(type(self), "filter_row")
        return not has_own_filter and not self.__calls.has_filtered_by_pods

    # -- the ``Plugin`` interface. Its ``state`` argument is what ``pre_filter`` or ``pre_score`` prepared: here, the Pod object.

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        return Prepared(self.__with_read_tracking(pod))

    def state_for(self, state: Any, pod: PodInfo) -> Any:
        return self.__with_read_tracking(pod) if isinstance(state, View) else state

    def filter(self, state: Object, rows: RowsOrAll) -> Ints:
        rows_K = self.table.index(rows)
        if getattr(self.filter_row, "__func__", None) is not ScalarPlugin.filter_row:  # a subclass has its own
            return np.array([self.filter_row(state, row) for row in rows_K.tolist()], np.int64)
        if len(rows_K) >= ROWS_MIN and (
            found := self.__by_formula(self.__filter_rule, self.__calls.codes, self.filter_node, state, rows_K)
        ):
            return found[0]
        return int_array(self.__calls.codes(self.table, self.filter_node, state, rows_K.tolist()))

    def filter_row(self, state: Object, row: int) -> int:
        return self.__calls.codes(self.table, self.filter_node, state, [row])[0]

    def rejection(self, state: Object, code: int) -> Rejection:
        reason = self.__calls.reasons[code - 1]
        return reason if isinstance(reason, Rejection) else Rejection(UNSCHEDULABLE, (reason,))

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Any:
        return self.__with_read_tracking(pod)

    def score(self, state: Object, rows: RowsOrAll) -> Scores:
        rows_K = self.table.index(rows)
        if len(rows_K) >= ROWS_MIN and (found := self.__by_formula(self.__score_rule, self.__calls.scores, self.score_node, state, rows_K)):
            scores_K, scores = found
        else:
            scores = self.__calls.scores(self.table, self.score_node, state, rows_K.tolist())
            scores_K = score_array(scores)
        if self.normalization is not Normalization.NONE and self.checks is not None:
            self.checks.note_ints(scores)
        return scores_K

    def score_row(self, state: Object, row: int) -> float:
        return self.__calls.scores(self.table, self.score_node, state, [row])[0]
