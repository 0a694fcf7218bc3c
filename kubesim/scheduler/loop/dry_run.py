"""Dry runs: place one Pod, or the Pods of a gang one after another, in a ``Trial`` that is always undone.

A replay makes one to learn whether a job fits, and to let a policy or a batch queue choose nodes. This module decides which methods of a
user's plugin run in it; docs/reference/calls.md describes that for users. An array with the suffix ``_N`` has one item per row.
"""

from collections.abc import Sequence
from contextlib import ExitStack, nullcontext

import numpy as np

from kubesim._core.scheduler.waiting import QueuedPod
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.loop.gang_cycle import GangTrial
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.user_code import CHOOSING_NODES, FINAL_RESERVES, ONE_POD, ONE_PREEMPTOR, RESERVING_NODES, UserCode
from kubesim.scheduler.state import Bools, Ints, PodInfo
from kubesim.scheduler.trial import Trial

# Where the Pods of a dry run may go: an array with how many of them each node may take, or a list with the row of each Pod.
Limits = Ints | list[int]

# The filters whose answers follow from a Pod's requests, selectors, tolerations and topology.
AMOUNT_FILTERS = frozenset(
    ("NodeResourcesFit", "GpuDevices", "GangTopology", "NodeAffinity", "NodeName", "NodeUnschedulable", "TaintToleration")
)


class DryRun(ExitStack):
    """A tentative placement in progress. Each Pod sees the earlier ones on their nodes. ``close``, or leaving a ``with`` block, undoes it.

    Args:
        engine: The scheduler's engine.
        infos: The parsed Pods, in the order in which they are placed.
        limits: Where the Pods may go; None for anywhere.
        precedes_binding: Whether the Pods are to be bound after ``finish``.

    Attributes:
        rows: The node row of each Pod that has been placed so far.
        overrides_scheduler: Whether there is a limit, or the caller has chosen a node. If not, ``rows`` are the scheduler's own choices.
        is_reserved: Whether Reserve also runs for the plugins that cannot undo it, so that the binding must not repeat it.
    """

    def __init__(self, engine: SchedulingEngine, infos: Sequence[PodInfo], limits: Limits | None, precedes_binding: bool = False) -> None:
        super().__init__()
        self._engine = engine
        self.infos = infos
        self._limits = limits
        self.rows: list[int] = []
        framework = _framework(engine, infos[0])
        self._user_code = framework.user_code
        if framework.gang_topology is not None:
            self.enter_context(framework.gang_topology.within(limits))
        is_gang = len(infos) > 1
        self.is_reserved = is_gang and precedes_binding and self._user_code.has_final_reserves
        if self.is_reserved:
            self._skips = RESERVING_NODES
        else:
            self._skips = CHOOSING_NODES if is_gang or precedes_binding else ONE_POD
        self.overrides_scheduler = limits is not None
        self.trial = self._tie_trial = self.enter_context(engine.trial())  # the scheduler transaction
        self._inner = self.enter_context(ExitStack())
        if self.is_reserved:  # an inner one undoes the Pods, so that ``finish`` can keep the random state that breaks ties
            self.trial = self._inner.enter_context(Trial(engine, restores_selection_state=False))

    @property
    def is_complete(self) -> bool:
        """Whether every Pod has been placed."""
        return len(self.rows) == len(self.infos)

    @property
    def next_info(self) -> PodInfo:
        """The next Pod to place."""
        return self.infos[len(self.rows)]

    def feasible(self) -> Bools:
        """Return which nodes can take the next Pod."""
        if self._limits is None:
            return self._engine.feasible_N(self.next_info)
        return self._engine.filters.feasible_N(self.next_info, allowed_N=self._allowed_N(self._limits))

    def _allowed_N(self, limits: Limits) -> Bools:
        """Return which nodes the limits leave to the next Pod."""
        count = self._engine.row_count
        if isinstance(limits, list):
            return np.asarray(np.arange(count) == limits[len(self.rows)])
        limit_N = _resized(limits, count)  # the number of nodes may have changed
        return limit_N > (np.bincount(self.rows, minlength=count) if self.rows else 0)

    def place_next(self, row: int | None) -> bool:
        """Choose the next Pod's node and place the Pod there. Return whether that worked.

        ``row`` is a feasible node, or None to let the scheduler choose.
        """
        self.overrides_scheduler |= row is not None
        with self._user_code.skipping(self._skips):
            row = self._best_row() if row is None else row
            if row < 0:
                return False
            rejection = self.trial.reserve(self.next_info, self._engine.node_name_at(row))
        if rejection is not None:
            return False
        self.rows.append(row)
        return True

    def place_rest(self) -> bool:
        """Let the scheduler choose nodes for the remaining Pods. Return whether every Pod has been placed."""
        while not self.is_complete and self.place_next(None):
            pass
        return self.is_complete

    def fits(self) -> bool:
        """Like ``place_rest``, but for a caller that needs no nodes. For a single Pod, the users' scores are left out if possible."""
        user_code = self._user_code
        # The scheduler tries Reserve only on its best node. Pure scores can tell which that is, and leave no trace.
        tries_best_node = user_code.has_refused and not user_code.has_stateful_scores
        if len(self.infos) == 1 and user_code.has_scores and not tries_best_node:
            return any(map(self.place_next, self.feasible().nonzero()[0].tolist()))
        return self.place_rest()

    def is_refused(self, ignored_rows: Sequence[int]) -> bool:
        """After a failure, return whether anything besides ``AMOUNT_FILTERS`` and nominated Pods has kept the next Pod off a node."""
        filters = self._engine.filters
        named_N = self._engine.node_table().named_N(None)
        allowed_N = named_N & ~np.isin(np.arange(len(named_N)), ignored_rows)
        if self._limits is not None:
            allowed_N = allowed_N & self._allowed_N(self._limits)
        if filters.feasible_N(self.next_info, allowed_N, asks_extenders=False).any():  # so it was an extender, or Reserve
            return True
        amount_filters = AMOUNT_FILTERS.difference(plugin.name for plugin in self._user_code.plugins)
        rejections = map(filters.diagnosis(self.next_info).rejection, np.flatnonzero(allowed_N).tolist())
        return any(rejection is not None and rejection[0] not in amount_filters for rejection in rejections)

    def finish(self) -> bool:
        """Undo the placement, and return whether to bind the Pods to ``rows``. Otherwise the scheduler must make its own attempt.

        If nothing has overridden the scheduler, the run goes on as it would without this placement.
        """
        replaces_attempt = self.is_complete and self.is_reserved and not self.overrides_scheduler
        self._inner.close()
        if replaces_attempt:  # another attempt would call Reserve again
            self._tie_trial.keep()
        self.close()
        return replaces_attempt or (self.is_complete and self.overrides_scheduler)

    def _best_row(self) -> int:
        """Return the scheduler's choice if the limits allow it, or else the allowed node with the highest score; -1 if none fits."""
        if self._limits is None:
            return self._schedulers_row()
        allowed_N = self.feasible()
        allowed_rows = allowed_N.nonzero()[0]
        if len(allowed_rows) <= 1:
            return int(allowed_rows[0]) if len(allowed_rows) else -1
        info = self.next_info
        placer = self._engine.profile_set.placers[info.facts.scheduler_name]
        # A whole cycle would call an extender's filter verb again, and offer it the nodes that the limits forbid.
        if self._engine.filters.has_extenders:
            nominated_row = self._engine.table.find(info.nominated_node)
            return nominated_row if nominated_row in allowed_rows else placer.choose_among(info, allowed_rows)
        if self._user_code.has_stateful_scores and not info.nominated_node:  # the lines below may score twice
            return placer.choose_among(info, allowed_rows)
        row = self._schedulers_row()
        if row >= 0 and allowed_N[row]:
            return row
        return placer.best_among(info, allowed_rows)

    def _schedulers_row(self) -> int:
        """Return the node that the scheduler would choose for the next Pod without any limit; -1 if none fits."""
        node_name = self._engine.loop_calls.decide(self.next_info, brief=True).node_name  # ``brief`` omits why each node was rejected
        return self._engine.row_of(node_name) if node_name else -1


def try_with_preemption(engine: SchedulingEngine, members: list[QueuedPod], preempts_as_group: bool) -> GangTrial:
    """Return the nodes and victims that the scheduler would choose for one Pod, or for a gang. No random number is used up."""
    skips = ONE_PREEMPTOR if len(members) == 1 else FINAL_RESERVES
    with engine.trial(), _user_code(engine, members[0].info).skipping(skips):
        return GangTrial(engine, members, len(members), preempts_as_group)


def gang_fits_by_preemption(engine: SchedulingEngine, infos: Sequence[PodInfo], preempts_as_group: bool) -> bool:
    """Return whether the scheduler would find a node for each Pod of a gang that is not in its queue, if need be by preemption."""
    members = [QueuedPod() for _ in infos]
    for member, info in zip(members, infos):
        member.info = info
    return bool(try_with_preemption(engine, members, preempts_as_group).placements)


def foretells_nodes(engine: SchedulingEngine, infos: Sequence[PodInfo]) -> bool:
    """Return whether a dry run of these Pods calls every score, so that it chooses the nodes that the scheduler would."""
    return len(infos) > 1 or not _user_code(engine, infos[0]).has_stateful_scores


def are_filters_node_local(engine: SchedulingEngine, infos: Sequence[PodInfo]) -> bool:
    """Return whether the filter plugins decide about each node by that node alone. A *feature* is affinity, a volume and so on."""
    return not (_user_code(engine, infos[0]).has_cluster_filters or any(info.facts.features for info in infos))


def are_filters_pure(engine: SchedulingEngine, info: PodInfo) -> bool:
    """Return whether the filter plugins give a Pod the same answer in each dry run on the same cluster, so that it may be cached."""
    return not _user_code(engine, info).has_stateful_filters


def feasible_in_any_domain_N(engine: SchedulingEngine, info: PodInfo) -> Bools:
    """Return which nodes pass the filter plugins, before a topology narrows them to one domain."""
    gang_topology = _framework(engine, info).gang_topology
    with nullcontext() if gang_topology is None else gang_topology.within([]):
        return engine.filters.feasible_N(info, asks_extenders=False)


def _user_code(engine: SchedulingEngine, info: PodInfo) -> UserCode:
    return _framework(engine, info).user_code


def _framework(engine: SchedulingEngine, info: PodInfo) -> Framework:
    """Return a Pod's profile. As in ``engine.filters``, the first profile stands in for an unknown one."""
    return engine.frameworks.get(info.facts.scheduler_name) or next(iter(engine.frameworks.values()))


def _resized(values: Ints, count: int) -> Ints:
    return values[:count] if len(values) >= count else np.pad(values, (0, count - len(values)))
