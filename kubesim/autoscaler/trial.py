"""Changes to a view that are taken back: move Pods, add nodes, hide nodes, and ask where a Pod would fit then.

A move first changes only the amounts of its row, which is all that plain Pods can see. The rest is done when a filter needs it.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from kubesim._core.autoscaler.moves import DONE, HIDE, PLACE, Moves
from kubesim._core.autoscaler.search import Search
from kubesim._core.scheduler.verdicts import Mask
from kubesim.api.node_template import NodeTemplate
from kubesim.autoscaler.records import Pod
from kubesim.autoscaler.view import View
from kubesim.scheduler.scheduler import WATCHED
from kubesim.types import Object


class Trial(Moves):
    """Use it in a ``with`` block, whose end takes everything back. The view must not be updated meanwhile."""

    def __init__(self, view: View) -> None:
        super().__init__(view.table)
        self.view, self._table = view, view.table
        self._added_count = 0

    # ---- changes -------------------------------------------------------------------------------------------------------------

    def add_node(self, template: NodeTemplate) -> int:
        """Add a fresh node with its DaemonSet and static Pods; return its row."""
        self._added_count += 1
        name = f"trial/{self._added_count}"
        engine, node = self.view.engine, template.named(name)
        engine.add_node(node)
        self.view.columns.grow(self._table.capacity)
        row = self._table.find(name)
        self._steps.append((DONE, partial(engine.remove_node, name), row))
        for resource, obj in template.companions(node):
            engine.set_object(WATCHED[resource], obj)
            self._steps.append((DONE, partial(engine.remove_object, WATCHED[resource], obj), row))
        for pod in self.view.daemons.on(template):
            self.place(pod, row)
        return row

    def replace_node(self, row: int, template: NodeTemplate) -> None:
        """Give a node of ``add_node`` the labels, taints and size of another template."""
        self._complete()
        self._steps.append((DONE, self._set_node(row, template.named(str(self._table.names[row]))), row))

    def _set_node(self, row: int, node: Object) -> Callable[[], object]:
        before = self._table.nodes[row]
        assert before is not None
        self._table.set_node(node)
        return partial(self._table.set_node, before)

    def _complete(self) -> None:
        """Make the table show all steps in full."""
        for step, subject, row in self._steps[len(self._undos) :]:
            if step == DONE:
                self._undos.append(subject)
            elif step == HIDE:
                self._undos.append(self._set_node(row, _hidden(self.view.at[row].obj, subject)))
            else:
                self._table.rows.add(row, subject.demand, -step)
                self._undos.append(self._move(step, subject, row))

    def _move(self, step: int, pod: Pod, row: int) -> Callable[[], object]:
        table, name = self._table, str(self._table.names[row])
        if step == PLACE:
            info = pod.elsewhere()
            table.add_pod(info, name)
            return partial(table.remove_pod, info)
        info = table.pods[row][pod.uid]
        table.remove_pod(info)
        return partial(table.add_pod, info, name)

    # ---- questions -----------------------------------------------------------------------------------------------------------

    def search(self, rows: Sequence[int], wraps: bool = False, cursor: int = 0) -> Search:
        """A first-fit search over these rows, for ``find``."""
        return Search(self._table.rows, rows, wraps, cursor)

    def _find(self, pod: Pod, search: Search) -> int:
        filters = self.view.filters
        if (mask := filters.plain_mask(pod)) is not None:
            return search.find(pod, mask)
        if filters.amounts_must_fit and not search.has_room(pod):
            return -1
        return search.find(pod, Mask(self.feasible_N(pod)), False)

    def feasible_N(self, pod: Pod) -> Any:
        """The rows where a Pod passes all filters: a bool array (row_count,)."""
        self._complete()
        return self.view.filters.feasible_N(pod)

    def rejections(self, pod: Pod, rows: Iterable[int]) -> Counter[str]:
        """The filters' reasons against a Pod, each with the number of these rows that it rejects."""
        self._complete()
        diagnosis = self.view.filters.diagnosis(pod)
        return Counter(reason for row in rows if (found := diagnosis.rejection(row)) for reason in found[1].reasons)


def _hidden(node: Object, taint: Object | None) -> Object:
    if taint is None:
        return {"metadata": {"name": node["metadata"]["name"]}, "spec": {"unschedulable": True}, "status": node.get("status")}
    return {**node, "spec": {"taints": [*((node.get("spec") or {}).get("taints") or ()), taint]}}


def summed(reasons: Counter[str]) -> str:
    """Counted reasons as upstream lists them: ``2 Insufficient cpu, 1 node(s) had untolerated taint(s)``."""
    return ", ".join(f"{count} {reason}" for reason, count in sorted(reasons.items()))
