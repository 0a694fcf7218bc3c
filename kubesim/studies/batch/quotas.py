"""Quotas per owner: a job is held until its whole request fits its owner's nominal quota or, with borrowing, the cohort's idle quota.

All owners with a quota form one cohort. Borrowed quota is not reclaimed by preemption; jobs that need not borrow go first.

Dimension key: J jobs, O owners, Q held jobs of one owner, R the trace's resources.
"""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from kubesim.api import files, quantity
from kubesim.api.checker import check, mapping_of
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import CPU, PODS
from kubesim.report.units import counted
from kubesim.studies.batch.waiting import Jobs, Waiting
from kubesim.studies.player import Player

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
    """Passes jobs on to ``release``. In a strict queue, a job that does not fit holds back the later jobs of its owner."""

    def __init__(
        self, player: Player, jobs: Jobs, quotas: Quotas, borrowing: bool, is_strict: bool, release: Callable[[int], object]
    ) -> None:
        self._trace, self._jobs, self._release = player.trace, jobs, release
        self._borrowing, self._is_strict = borrowing, is_strict
        self._names = (*self._trace.resources, *({GPU} - set(self._trace.resources)), PODS)
        self._demand_JR = self._demands()
        self._nominal_OR = np.array([self._limits(quotas.get(owner, quotas.get(OTHERS, {}))) for owner in self._trace.owners], np.int64)
        self._is_limited_OR = self._nominal_OR != UNLIMITED
        absent = [self._limits(each) for owner, each in quotas.items() if owner != OTHERS and owner not in self._trace.owners]
        self._idle_R = np.maximum(np.array([*self._nominal_OR, *absent]), 0).sum(axis=0)  # of the cohort
        self._left_OR = self._nominal_OR.copy()  # negative while an owner borrows
        self._waiting: dict[int, Waiting] = {}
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
            owner = int(self._trace.owner_J[job])
            self._waiting.setdefault(owner, Waiting()).add(job, self._jobs.key(job))
            self._admit([owner])

    def _job_ended(self, job: int) -> None:
        self._charge(job, -1)
        self._admit(list(self._waiting) if self._borrowing else [int(self._trace.owner_J[job])])

    def _admit(self, owners: list[int]) -> None:
        for may_borrow in (False, True) if self._borrowing else (False,):
            while found := [each for owner in owners if (each := self._first_fitting(owner, may_borrow)) is not None]:
                _, owner, place = min(found)
                job = self._waiting[owner].pop(place)
                if not self._waiting[owner]:
                    del self._waiting[owner]
                self._charge(job, 1)
                self._release(job)

    def _first_fitting(self, owner: int, may_borrow: bool) -> tuple[Any, int, int] | None:
        """The sort key, owner and place of an owner's first job that fits."""
        if (waiting := self._waiting.get(owner)) is None:
            return None
        fits_Q = self._fits([waiting.jobs[0]] if self._is_strict else waiting.array_Q(), owner, may_borrow)
        place = int(fits_Q.argmax())
        return (waiting.keys[place], owner, place) if fits_Q[place] else None

    def _charge(self, job: int, sign: int) -> None:
        owner = self._trace.owner_J[job]
        demand_R = sign * self._demand_JR[job] * self._is_limited_OR[owner]
        self._left_OR[owner] -= demand_R
        self._idle_R -= demand_R
