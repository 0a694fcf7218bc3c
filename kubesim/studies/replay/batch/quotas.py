"""Read the quotas of a trace replay, and convert them to the arrays that the compiled ``Quota`` uses. The model follows Kueue.

Each job has an owner (a user or team). A job waits until its whole request fits its owner's quota or, with borrowing, the unused
quota of the cohort, the group of all owners that have a quota. Jobs that need not borrow go first. In a queue that suspends, they
thereby reclaim borrowed quota.

An array's suffix gives its shape: J jobs, O owners, K resources that some quota limits. So ``demand_JK`` has one row per job.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from kubesim._core.batch.quota import Quota
from kubesim.api import quantity
from kubesim.api.gpus import GPU
from kubesim.api.reading import files
from kubesim.api.reading.checker import check, mapping_of
from kubesim.api.resources import CPU, PODS
from kubesim.errors import CodedText
from kubesim.report.units import format_count
from kubesim.scheduler.state import Ints, is_resource_name
from kubesim.studies.replay.batch.intake import ALL_GPUS
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.workload.traces.tables.cells import text_of_cell
from kubesim.workload.traces.trace import Trace

WILDCARD_OWNER = "*"  # the key of the quota that each owner without an entry gets
UNLIMITED = -1
AMOUNT_MAX = 2**62  # quotas and their sums are capped here, to stay within int64
Quotas = dict[str, dict[str, int]]  # owner -> resource -> thousandths
QuotaSource = Mapping[str, Mapping[str, Any]] | str | Path


def read_quotas(source: QuotaSource) -> Quotas:
    """Read the quotas from a file, or from a dict of owner to amounts. Raises ManifestError if they are invalid."""
    schema = mapping_of(mapping_of(_thousandths))
    if isinstance(source, str | Path):
        document = files.load_document(source)
        found = check(document.value, schema, files.source_name(source), document)
    else:
        by_owner = {text_of_cell(owner): amounts for owner, amounts in source.items()} if isinstance(source, Mapping) else source
        found = check(by_owner, schema, "quotas")
    quotas = {}
    for owner, amounts in found.items():
        _check_resources(owner, amounts)
        quotas[text_of_cell(owner)] = {GPU if name == "gpu" else name: amount for name, amount in amounts.items()}
    return quotas


def _check_resources(owner: str, names: Iterable[str]) -> None:
    """Raise ValueError for a name that no Pod can request, whose quota would limit nothing."""
    for name in names:
        is_from_resource_quota = name.startswith(("requests.", "limits.", "count/"))
        if name not in ("gpu", PODS) and (is_from_resource_quota or not is_resource_name(name)):
            expected = "cpu, memory, gpu, pods, or an extended resource such as example.com/fpga"
            raise ValueError(f"quotas: {owner} has a quota on {name!r}, which no Pod can request; expected {expected}")


def _thousandths(value: Any) -> int:
    value = value.item() if isinstance(value, np.generic) else value
    try:
        amount = -1 if isinstance(value, bool) else quantity.milli_value(quantity.as_text(value))
    except ValueError, TypeError:
        amount = -1
    if amount < 0:
        raise ValueError('expected an amount of 0 or more, such as 64 or "512Gi"')
    return amount


def compile_quotas(quotas: Quotas, borrowing: bool, columns: JobColumns) -> tuple[Quota, list[str]]:
    """Return the ``Quota`` for the jobs of a trace, and warnings about unused quotas and jobs that can never fit."""
    trace = columns.trace
    names, limit_OK = _owner_limits(quotas, trace)
    absent_owners = [owner for owner in quotas if owner != WILDCARD_OWNER and owner not in trace.owners]
    warnings = _mismatch_warnings(quotas, _known_resources(trace), absent_owners, trace)

    lent_limits = [_limits(quotas, owner, names) for owner in absent_owners]  # an owner without jobs still lends its quota to the cohort
    cohort_quota_K = _cohort_quota(limit_OK.tolist() + lent_limits)

    # ``Quota`` does not know ``UNLIMITED``. Where an owner has no limit, it gets a quota of 0, and the owner's jobs demand 0 of that.
    owner_quota_OK = np.maximum(limit_OK, 0)
    owner_J = columns.owner_J
    demand_JK = columns.derived.job_requests([ALL_GPUS if name == GPU else name for name in names], limit_OK != UNLIMITED)

    is_too_large_J = (demand_JK > (cohort_quota_K if borrowing else owner_quota_OK[owner_J])).any(axis=1)
    if count := int(is_too_large_J.sum()):
        first = trace.location(int(is_too_large_J.argmax()))
        warnings.append(
            CodedText("jobs-over-quota", f"quotas: {format_count(count, 'job')} can never run within the quota, the first at {first}")
        )
    return Quota(owner_J, demand_JK, owner_quota_OK, cohort_quota_K, borrowing), warnings


def _owner_limits(quotas: Quotas, trace: Trace) -> tuple[list[str], Ints]:
    """Return the limited resources, and each owner's limits."""
    limited_resources = set().union(*quotas.values())
    names = [name for name in _known_resources(trace) if name in limited_resources] or [PODS]  # the arrays need at least one column
    return names, np.array([_limits(quotas, owner, names) for owner in trace.owners], np.int64)


def _known_resources(trace: Trace) -> tuple[str, ...]:
    return tuple(dict.fromkeys((*trace.resources, GPU, PODS)))


def _cohort_quota(limits: list[list[int]]) -> Ints:
    """Return the sum of all owners' limits for each resource. ``UNLIMITED`` is negative, and adds nothing."""
    totals = [sum(max(each, 0) for each in column) for column in zip(*limits)]
    return np.array([min(total, AMOUNT_MAX) for total in totals], np.int64)


def _limits(quotas: Quotas, owner: str, names: list[str]) -> list[int]:
    """Return an owner's limit for each resource in ``names``: thousandths for CPUs and GPUs, and whole units for the others."""
    quota = quotas.get(owner, quotas.get(WILDCARD_OWNER, {}))
    limits = dict.fromkeys(names, UNLIMITED)
    for name in limits.keys() & quota.keys():
        unit = 1 if name in (CPU, GPU) else 1000
        limits[name] = min(quota[name] // unit, AMOUNT_MAX)
    return list(limits.values())


def _mismatch_warnings(quotas: Quotas, known_resources: tuple[str, ...], absent: list[str], trace: Trace) -> list[str]:
    """Return warnings about resources and owners that the trace lacks, and about owners without a quota."""
    found: list[str] = []
    if unknown := sorted(set().union(*quotas.values()) - set(known_resources)):
        found.append(
            CodedText("unused-quota-resources", f"quotas: no job requests {', '.join(unknown)}; the trace has {', '.join(known_resources)}")
        )
    if absent:
        found.append(CodedText("unused-quotas", f"quotas: the trace has no jobs of {', '.join(absent)}"))
    unlimited = [owner or "(none)" for owner in trace.owners if owner not in quotas]
    if unlimited and WILDCARD_OWNER not in quotas:
        owners = f"{format_count(len(unlimited), 'owner')} without a quota, such as {unlimited[0]}"
        found.append(CodedText("unlimited-owners", f'quotas: {owners}, run unlimited; "*" gives each one'))
    return found
