"""Quotas per owner: a job is held until its whole request fits its owner's nominal quota or, with borrowing, the cohort's idle quota.

All owners with a quota form one cohort. Borrowed quota is not reclaimed by preemption; jobs that need not borrow go first.

Dimension key: J jobs, O owners, Q some held jobs, R the trace's resources.
"""

from collections.abc import Callable, Collection, Mapping
from itertools import chain
from pathlib import Path
from typing import Any

import numpy as np

from kubesim.api import files, quantity
from kubesim.api.checker import check, mapping_of
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import CPU, PODS
from kubesim.report.units import counted
from kubesim.studies.replay.batch.waiting import Jobs, Waiting, equal_rows
from kubesim.studies.replay.player import Player

OTHERS = "*"
UNLIMITED = -1
Quotas = dict[str, dict[str, int]]  # owner -> resource -> thousandths
QuotaSource = Mapping[str, Mapping[str, Any]] | str | Path


def read_quotas(source: QuotaSource) -> Quotas:
    """Return the quotas of a file or a dict from owner to amounts. Raises ManifestError."""
    shape = mapping_of(mapping_of(_thousandths))
    if isinstance(source, str | Path):
        document = files.load_document(source)
        found = check(document.value, shape, files.source_name(source), document)
    else:
        found = check(
            {str(owner): amounts for owner, amounts in source.items()} if isinstance(source, Mapping) else source, shape, "quotas"
        )
    return {str(owner): {GPU if name == "gpu" else name: amount for name, amount in each.items()} for owner, each in found.items()}


def _thousandths(value: Any) -> int:
    try:
        amount = -1 if isinstance(value, bool) else quantity.milli_value(quantity.as_text(value))
    except (ValueError, TypeError):
        amount = -1
    if amount < 0:
        raise ValueError('expected an amount of 0 or more, such as 64 or "512Gi"')
    return amount


class QuotaGate:
    """Passes jobs on to ``release``. In a strict queue, a job that does not fit holds back the later jobs of its owner.

    Jobs wait in lanes, of which only the first job is examined. A strict queue has a lane for each owner; any other has one for each
    owner and demand.
    """

    def __init__(
        self, player: Player, jobs: Jobs, quotas: Quotas, borrowing: bool, is_strict: bool, release: Callable[[int], object]
    ) -> None:
        self._trace, self._jobs, self._release = player.trace, jobs, release
        self._borrowing = borrowing
        self._names = (*self._trace.resources, *({GPU} - set(self._trace.resources)), PODS)
        self._demand_JR = self._demands()
        self._nominal_OR = np.array([self._limits(quotas.get(owner, quotas.get(OTHERS, {}))) for owner in self._trace.owners], np.int64)
        self._is_limited_OR = self._nominal_OR != UNLIMITED
        absent = [self._limits(each) for owner, each in quotas.items() if owner != OTHERS and owner not in self._trace.owners]
        self._idle_R = np.maximum(np.array([*self._nominal_OR, *absent]), 0).sum(axis=0)  # of the cohort
        self._left_OR = self._nominal_OR.copy()  # negative while an owner borrows
        owner_J = self._trace.owner_J
        self._lane_J = owner_J if is_strict else equal_rows(owner_J, *(self._demand_JR * self._is_limited_OR[owner_J]).T)
        self._lanes: dict[int, Waiting] = {}
        self._firsts: dict[int, dict[int, int]] = {}  # owner -> lane -> its first job
        self._is_too_large_J = ~self._fits(slice(None), self._trace.owner_J, borrowing)
        self.warnings = self._warnings(quotas)
        player.on_job_end.append(self._job_ended)

    def _demands(self) -> Any:
        """In the units of requests; GPUs in thousandths, with the shares."""
        total = dict(zip(self._trace.resources, self._jobs.total_JR.T))
        zero_J = np.zeros(self._trace.job_count, np.int64)
        total |= {PODS: self._trace.size_J, GPU: np.maximum(total.get(GPU, zero_J) * WHOLE, total.get(SHARE_RESOURCE, zero_J))}
        return np.column_stack([total[name] for name in self._names])

    def _limits(self, quota: Mapping[str, int]) -> list[int]:
        return [quota[name] // (1 if name in (CPU, GPU) else 1000) if name in quota else UNLIMITED for name in self._names]

    def _warnings(self, quotas: Quotas) -> list[str]:
        trace, found = self._trace, []
        if unknown := sorted({name for each in quotas.values() for name in each} - set(self._names)):
            found.append(f"quotas: no job requests {', '.join(unknown)}; the trace has {', '.join(self._names)}")
        if absent := [owner for owner in quotas if owner != OTHERS and owner not in trace.owners]:
            found.append(f"quotas: the trace has no jobs of {', '.join(absent)}")
        if free := [owner or "(none)" for owner in trace.owners if owner not in quotas and OTHERS not in quotas]:
            found.append(f'quotas: {counted(len(free), "owner")} without a quota, such as {free[0]}, run unlimited; "*" gives each one')
        if count := int(self._is_too_large_J.sum()):
            first = trace.place(int(self._is_too_large_J.argmax()))
            found.append(f"quotas: {counted(count, 'job')} can never run within the quota, the first at {first}")
        return found

    def _fits(self, jobs: Any, owner: Any, may_borrow: bool) -> Any:
        demand_QR = self._demand_JR[jobs]
        fits_QR = (demand_QR <= self._idle_R) & (may_borrow | (demand_QR <= self._left_OR[owner]))
        return (fits_QR | (demand_QR == 0) | ~self._is_limited_OR[owner]).all(axis=1)

    def add(self, job: int) -> None:
        """Queue a job, unless no quota can ever hold it."""
        if not self._is_too_large_J[job]:
            lane = int(self._lane_J[job])
            waiting = self._lanes.setdefault(lane, Waiting())
            waiting.add(job, self._jobs.key(job))
            if waiting.jobs[0] == job:  # no other job can have come to fit
                self._firsts.setdefault(int(self._trace.owner_J[job]), {})[lane] = job
                self._admit(lambda: self._lanes[lane].jobs[:1] if lane in self._lanes else ())

    def _job_ended(self, job: int) -> None:
        self._charge(job, -1)
        if self._borrowing:
            self._admit(lambda: list(chain.from_iterable(map(dict.values, self._firsts.values()))))
        else:
            self._admit(self._firsts.get(int(self._trace.owner_J[job]), {}).values)

    def _admit(self, candidates: Callable[[], Collection[int]]) -> None:
        """Release the earliest of the candidates that fits, for as long as one does."""
        for may_borrow in (False, True) if self._borrowing else (False,):
            while jobs := candidates():
                jobs_Q = np.fromiter(jobs, np.int64, len(jobs))
                lanes = self._lane_J[jobs_Q[self._fits(jobs_Q, self._trace.owner_J[jobs_Q], may_borrow)]].tolist()
                if not lanes:
                    break
                job = self._pop(min(lanes, key=lambda lane: self._lanes[lane].keys[0]))
                self._charge(job, 1)
                self._release(job)

    def _pop(self, lane: int) -> int:
        waiting = self._lanes[lane]
        job = waiting.pop(0)
        owner = int(self._trace.owner_J[job])
        if waiting:
            self._firsts[owner][lane] = waiting.jobs[0]
        else:
            del self._lanes[lane], self._firsts[owner][lane]
            if not self._firsts[owner]:
                del self._firsts[owner]
        return job

    def _charge(self, job: int, sign: int) -> None:
        owner = self._trace.owner_J[job]
        demand_R = sign * self._demand_JR[job] * self._is_limited_OR[owner]
        self._left_OR[owner] -= demand_R
        self._idle_R -= demand_R
