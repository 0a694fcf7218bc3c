"""Plugins that a profile enables at Filter without PreFilter, or at Score without PreScore.

Most plugins compute their state themselves then. Those listed here fail the cycle, as upstream's do.
"""

from typing import Any

import numpy as np

from kubesim.scheduler.framework.contract import ERROR, CycleError, Plugin, Rejection, Scope
from kubesim.scheduler.state.arrays import Ints, RowsOrAll

FILTER_ERRORS = {
    "DynamicResources": "not found",
    "InterPodAffinity": 'error reading "PreFilterInterPodAffinity" from cycleState: not found',
    "NodePorts": 'reading "PreFilterNodePorts" from cycleState: not found',
    "NodeResourcesFit": 'error reading "PreFilterNodeResourcesFit" from cycleState: not found',
    "PodTopologySpread": 'reading "PreFilterPodTopologySpread" from cycleState: not found',
    "VolumeBinding": "not found",
    "VolumeRestrictions": 'cannot read "PreFilterVolumeRestrictions" from cycleState',
}
SCORE_ERRORS = {
    "InterPodAffinity": 'failed to read "PreScoreInterPodAffinity" from cycleState: not found',
    "PodTopologySpread": 'error reading "PreScorePodTopologySpread" from cycleState: not found',
    "TaintToleration": 'failed to read "PreScoreTaintToleration" from cycleState: not found',
}


class MissingState(Plugin):
    """Stands in for the plugin of its name at the extension point that fails."""

    may_fail = True
    score_scope = Scope.CLUSTER

    def filter(self, state: Any, rows: RowsOrAll) -> Ints:
        return np.ones(len(self.table.index(rows)), np.int64)

    def rejection(self, state: Any, code: int) -> Rejection:
        return Rejection(ERROR, (FILTER_ERRORS[self.name],))

    def score(self, state: Any, rows: RowsOrAll) -> Ints:
        if len(self.table.index(rows)) > 1:  # a single feasible node is taken without scoring
            raise CycleError(f'running Score plugins: plugin "{self.name}" failed with: {SCORE_ERRORS[self.name]}')
        return np.zeros(1, np.int64)


def with_stand_ins(plugins: list[Plugin], prepared: list[Plugin], errors: dict[str, str]) -> list[Plugin]:
    """The plugins of Filter or Score, with a stand-in for each that fails because it is not among the ``prepared``."""
    return [
        type(each.name, (MissingState,), {"name": each.name})({}, each.handle) if each.name in errors and each not in prepared else each
        for each in plugins
    ]
