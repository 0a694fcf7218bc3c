"""The scale-down decision: which nodes are little used, and which of them the cluster can do without. Nothing is changed.

Dimension key: N rows of the node table, R resources. Upstream: core/scaledown/{eligibility,planner}, simulator/utilization.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

from kubesim._core.autoscaler.records import Utilization
from kubesim.api.gpus import GPU, SHARE_RESOURCE
from kubesim.autoscaler.drain_rules import Stay, first_blocker, is_left_behind, node_blocker
from kubesim.autoscaler.options import CaOptions
from kubesim.autoscaler.packing import relocate
from kubesim.autoscaler.records import READY, SCALE_DOWN_DISABLED, UNREADY, Node, Pod
from kubesim.autoscaler.trial import Trial
from kubesim.autoscaler.view import View

TO_BE_DELETED = "ToBeDeletedByClusterAutoscaler"
GPUS = (GPU, "amd.com/gpu", SHARE_RESOURCE)
DRAINING = {"key": TO_BE_DELETED, "effect": "NoSchedule"}


def utilization(view: View, options: CaOptions) -> Utilization:
    """The nodes' requests over their allocatable, as they are now."""
    table, uncounted = view.table, list(_uncounted(view, options))
    used_NR, allocatable_NR = (table.used_NR.copy(), table.allocatable_NR.copy()) if uncounted else (table.used_NR, table.allocatable_NR)
    for row, pod, shrinks in uncounted:
        for column, amount in pod.demand.items():
            used_NR[row, column] -= amount
            allocatable_NR[row, column] -= amount * shrinks
    gpus = [column for column in map(table.columns.find, GPUS) if column >= 0]
    thresholds = (options.scale_down_utilization_threshold, options.scale_down_gpu_utilization_threshold)
    return Utilization(used_NR, allocatable_NR, gpus, *thresholds)


def _uncounted(view: View, options: CaOptions) -> Iterator[tuple[int, Pod, bool]]:
    """(row, Pod, whether it is taken from the allocatable too). Pods cannot finish terminating on a node that is down."""
    for row in view.rows(UNREADY):
        yield from ((row, pod, False) for pod in view.at[row].pods.values() if pod.info.is_terminating and not pod.is_daemon)
    daemons, mirrors = options.ignore_daemonsets_utilization, options.ignore_mirror_pods_utilization
    for node in view.nodes.values() if daemons or mirrors else ():
        if len(node.pods) > len(node.movable):
            yield from ((node.row, pod, True) for pod in node.pods.values() if (daemons and pod.is_daemon) or (mirrors and pod.is_mirror))


def eligible_rows(view: View, options: CaOptions, takes_ready: bool = True) -> list[int]:
    """The rows of autoscaled nodes that pass the utilisation test."""
    return utilization(view, options).low_rows(view.columns, takes_ready, options.scale_down_unready_enabled)


class Removals:
    """Removal trials, one node after the other. A successful one stays in the trial, and uses up PodDisruptionBudgets.

    ``risky`` are the unneeded nodes that have more Pods of a budget than it allows to go at once, so that their drain must wait.
    """

    def __init__(self, trial: Trial, options: CaOptions, now_ns: int) -> None:
        self._trial, self._options, self._now_ns = trial, options, now_ns
        self.search = trial.view.search(READY, wraps=True)
        self._spent: Counter[str] = Counter()
        self.risky: set[Node] = set()

    def attempt(self, node: Node, explains: bool = False) -> Stay | None:
        """Why the node is needed; None if it is not."""
        view, pods = self._trial.view, self._trial.movable(node)
        guarded = pods if view.budgets else [pod for pod in pods if not pod.is_unguarded]
        if guarded:
            pods, guarded = ([pod for pod in each if not is_left_behind(pod, node, self._now_ns)] for each in (pods, guarded))
        if node.is_protected and (stay := node_blocker(node.obj, SCALE_DOWN_DISABLED)):
            return stay
        if guarded and (stay := first_blocker(view, guarded, self._options, self._now_ns, self._spent)):
            return stay
        if stuck := relocate(self._trial, node, self.search, explains, DRAINING, pods):
            return Stay("NoPlaceToMovePods", f"Pod {stuck.pod.info.key} fits on no other node" + (stuck.reasons and f": {stuck.reasons}"))
        if view.budgets:
            self._spend(node, pods)
        return None

    def _spend(self, node: Node, pods: list[Pod]) -> None:
        for pod in pods:
            for name, allowed in self._trial.view.budgets_of(pod).items():
                self._spent[name] += 1
                if self._spent[name] > allowed > 0:
                    self.risky.add(node)

    def attempt_all(self, rows: Iterable[int], count_max: int) -> tuple[list[int], dict[int, int]]:
        """Try rows until so many are unneeded. Returns these, and the others that were tried, each with its ``Stay.until_ns``."""
        unneeded: list[int] = []
        needed: dict[int, int] = {}
        for row in rows:
            if len(unneeded) >= count_max:
                break
            if stay := self.attempt(self._trial.view.at[row]):
                needed[row] = stay.until_ns
            else:
                unneeded.append(row)
        return unneeded, needed
