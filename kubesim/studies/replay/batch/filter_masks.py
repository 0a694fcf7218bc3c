"""``FilterMasks``: let a batch queue treat a user's filter like a selector, if the filter's answer lasts.

An answer *lasts* if it is a pure function of the Pod and of one node. For example, a filter keeps a job to the nodes with a label. The
queue then counts, reserves and suspends only there, and needs no trial. Any other filter shows in a check (_core/batch/strategy.pyx).

A *mask* is the set of nodes that a job may use, by its selectors and tolerations. The filters *narrow* it: they *remove* the nodes that
they reject both now and when empty. That is wrong for a filter that passes a node because of its Pods, such as one that keeps a client
beside its server. If the filters pass a removed node, the narrowed mask is therefore *disproved*, and the job gets its whole mask back.

The suffixes of arrays are N node rows, and S sample Pods.
"""

from collections.abc import Hashable, Iterable

import numpy as np

from kubesim._core.api.memo import evict_if_full
from kubesim._core.batch.dispatcher import Dispatcher
from kubesim._core.batch.strategy import FitTest
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.trials import SchedulerTrials
from kubesim.studies.replay.player import Player

CACHED_MASKS_MAX = 1024


class FilterMasks:
    """Narrows the mask of each job when it arrives, and again after each change of the nodes."""

    def __init__(self, player: Player, nodes: QueueNodes, fit: FitTest, trials: SchedulerTrials, dispatcher: Dispatcher) -> None:
        assert nodes.model is not None
        self._player = player
        self._filters = player.engine.filters
        self._nodes = nodes
        self._capacity = nodes.capacity
        self._model = nodes.model
        self._fit = fit
        self._trials = trials
        self._dispatcher = dispatcher
        # By job that has not ended, if its filters last: one Pod of each group that the filters cannot tell apart.
        self._samples: dict[int, list[PodInfo]] = {}
        self._narrowed: dict[int, bytes] = {}  # the mask of each of those jobs that has lost a node
        self._shut_out: list[int] = []  # the units that were given up, since the filters leave them too few nodes
        self._cache: dict[Hashable, bytes | None] = {}  # the results of ``_remaining_nodes``
        self._cached_node_version = -1
        self._pod_log_position = 0  # how far ``drop_disproved`` has read the node table's log
        player.on_job_end.append(self._forget)
        nodes.read_filters = self._read_again
        nodes.on_change.append(self._retry_shut_out)

    def add(self, job: int) -> None:
        """Narrow the mask of a job that arrives."""
        trace = self._player.trace
        first_pod = int(trace.first_pod_J[job])
        if not self._trials.has_lasting_filters(first_pod):
            return
        samples = {}
        for pod in range(first_pod, first_pod + int(trace.size_J[job])):
            info = self._trials.parsed_pod(pod)
            self._remaining_nodes(job, info)  # a filter shows which parts of a Pod it reads only when it is called
            samples[self._filters.users_signature(info)] = info
        if not self._trials.has_lasting_filters(first_pod):  # those calls may also have shown that it reads the clock
            return
        self._samples[job] = list(samples.values())
        self._narrow(job)
        if job in self._narrowed and self._filters.may_users_read_pods() and self._disproved([job], self._all_rows()):
            self._cache.clear()  # it was filled while other Pods ran
            self._narrow(job)
        self._model.narrow(job, self._narrowed.get(job))

    def removed_rows(self, job: int) -> Ints:
        """Return the nodes that the filters reject for all Pods of a job. Unlike its mask, this covers those that are closed now."""
        allowed_N = self._capacity.ever_allowed_N(job)
        removed_SN = [self._removed_nodes(info, allowed_N) for info in self._samples.get(job, ())]
        return np.flatnonzero(np.all(removed_SN, axis=0) if removed_SN else [])

    def rows_outside_mask(self, unit: int) -> list[int]:
        """Return the nodes on which the queue does not count for a unit whose mask is narrowed; [] for any other unit."""
        allowed_N = self._narrowed.get(self._job_of(unit), b"")
        return [row for row, is_allowed in enumerate(allowed_N) if not is_allowed]

    def shut_out(self, unit: int) -> bool:
        """Note that a unit is given up as too large. Return whether the filters may be the reason."""
        is_narrowed = self._job_of(unit) in self._narrowed
        if is_narrowed:
            self._shut_out.append(unit)
        return is_narrowed

    def drop_disproved(self) -> None:
        """After a decision, give each job its whole mask back if the Pods that have started or ended disprove the narrowed one."""
        pod_log = self._capacity.table.pod_log
        changed_rows = pod_log.since(self._pod_log_position)
        self._pod_log_position = pod_log.end
        # A ``ScalarPlugin`` may get at the Pods unnoticed, through its table. Even then no job must be shut out for ever.
        jobs = self._narrowed.keys() if self._filters.may_users_read_pods() else set(map(self._job_of, self._shut_out))
        if not jobs or changed_rows == []:
            return
        rows = self._all_rows() if changed_rows is None else np.intersect1d(changed_rows, self._all_rows())
        disproved = self._disproved(self._narrowed.keys() & jobs, rows)
        for job in disproved:
            del self._samples[job]
            del self._narrowed[job]
        if disproved:
            self._nodes.update_model(dict(self._narrowed), touched_rows=())

    def _disproved(self, jobs: Iterable[int], rows: Ints) -> list[int]:
        """Return those of some narrowed jobs for which the filters pass one of these nodes now, although they have removed it."""
        answers: dict[Hashable, bool] = {}

        def passes_removed_node(job: int, info: PodInfo) -> bool:
            mask = self._capacity.mask_J.item(job)
            key = (mask, self._narrowed[job])
            if (key, self._filters.users_signature(info)) not in answers:
                is_removed = self._capacity.allowed_MN[mask, rows] & ~np.frombuffer(self._narrowed[job], bool)[rows]
                removed_rows = rows[is_removed & (self._capacity.table.alive_N[rows] != 0)]
                passes = len(self._filters.rejected_by_users(info, removed_rows)) < len(removed_rows)
                answers[key, self._filters.users_signature(info)] = passes  # the call may have extended the signature
            return answers[key, self._filters.users_signature(info)]

        return [job for job in sorted(jobs) if any(passes_removed_node(job, info) for info in self._samples[job])]

    def _retry_shut_out(self) -> None:
        """Give those units their places back that have enough nodes after all."""
        for unit in list(filter(self._fit.fits_empty, self._shut_out)):
            self._shut_out.remove(unit)
            self._dispatcher.unpark(unit)

    def _read_again(self) -> dict[int, bytes]:
        """After a change of the nodes, return the mask of each job that the filters narrow."""
        self._cache.clear()
        for job in self._samples:
            self._narrow(job)
        return dict(self._narrowed)

    def _forget(self, job: int) -> None:
        self._samples.pop(job, None)
        if self._narrowed.pop(job, None) is not None:
            self._model.narrow(job, None)
        if self._shut_out:
            self._shut_out = [unit for unit in self._shut_out if self._job_of(unit) != job]

    def _job_of(self, unit: int) -> int:
        return int(self._player.trace.job_P[unit])

    def _all_rows(self) -> Ints:
        return np.arange(self._capacity.allowed_MN.shape[1])

    def _narrow(self, job: int) -> None:
        """Update a job's entry in ``_narrowed``. It has none if the filters remove no node, or other ones for each of its Pods."""
        masks = {self._remaining_nodes(job, info) for info in self._samples[job]}
        allowed_N = masks.pop() if len(masks) == 1 else None
        if allowed_N is None:
            self._narrowed.pop(job, None)
        else:
            self._narrowed[job] = allowed_N

    def _remaining_nodes(self, job: int, info: PodInfo) -> bytes | None:
        """Return the nodes of a job's mask that the filters leave to one of its Pods, or None if they remove none."""
        node_version = self._player.engine.node_version
        if node_version != self._cached_node_version:
            self._cached_node_version = node_version
            self._cache.clear()
        mask = self._capacity.mask_J.item(job)
        # The signature is read again after the filters have run, since their calls may extend it.
        if (mask, self._filters.users_signature(info)) not in self._cache:
            mask_N = self._capacity.allowed_MN[mask]
            removed_N = self._removed_nodes(info, mask_N)
            evict_if_full(self._cache, CACHED_MASKS_MAX)
            self._cache[mask, self._filters.users_signature(info)] = (mask_N & ~removed_N).tobytes() if removed_N.any() else None
        return self._cache[mask, self._filters.users_signature(info)]

    def _removed_nodes(self, info: PodInfo, mask_N: Bools) -> Bools:
        """Return the nodes of a mask that the filters reject both now and without the Pods of the trace."""
        rows = self._filters.rejected_by_users(info, np.flatnonzero(mask_N))
        residents = self._player.residents(rows.tolist())
        if residents:
            with self._player.engine.trial() as trial:
                for resident in residents:
                    trial.remove_pod(resident.obj)
                rows = self._filters.rejected_by_users(info, rows)
        removed_N = np.zeros(len(mask_N), bool)
        removed_N[rows] = True
        return removed_N
