"""Convert between a ``Trace`` and the tables of an open run, whose fields _core/array_loop/open_run.pxi lists.

The *given* trace is the one that the run began with. Array suffixes: S jobs by number, J jobs in order of arrival, K kinds, P Pods,
R resources, F fields.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from kubesim._core.array_loop import loop as fields
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.api.resources import CPU, MEMORY
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.batch.gangs import unordered_gang_warnings
from kubesim.studies.replay.submissions.cells import Kind
from kubesim.workload.traces.tables import Cells, Frame, combinations
from kubesim.workload.traces.trace import NEVER, Trace


def resources_with(names: Iterable[str]) -> tuple[str, ...]:
    """Return cpu, memory and these resources, in the order that a trace has."""
    others = set(names) - {CPU, MEMORY}
    gpus = [name for name in (GPU, SHARE_RESOURCE) if name in others]
    return (CPU, MEMORY, *sorted(others.difference(gpus)), *gpus)


def amounts_in_order(requests: Mapping[str, Any], resources: Sequence[str]) -> list[Any]:
    """Return the requests of some resources, as numbers or as arrays. The thousandths of GPUs include the whole ones."""
    amounts = {SHARE_RESOURCE: requests.get(GPU, 0) * WHOLE, **requests}
    return [amounts.get(name, 0) for name in resources]


def given_requests(given: Trace, resources: Sequence[str]) -> Ints:
    """Return the requests of the given Pods, with a column for each of these resources."""
    columns = amounts_in_order(dict(zip(given.resources, given.requests_PR.T)), resources)
    return np.column_stack(np.broadcast_arrays(*columns)).astype(np.int64, order="C")


def check_given(given: Trace) -> None:
    """Raise ValueError for a trace that a run which takes jobs cannot begin with."""
    obstacles = {
        "Pods that are given as objects, or with times of deletion": given.objects is not None or given.deletion_ns_P is not None,
        "warm_start": given.done_ns_J.any(),
        "a gang whose Pods are not sorted by size": any(unordered_gang_warnings(given)),
    }
    for name, is_present in obstacles.items():
        if is_present:
            raise refusal(name)


def refusal(cause: str) -> ValueError:
    """Return the error for something that only an ordinary replay can have."""
    return ValueError(f"a replay that takes jobs (decisions=None) cannot have {cause}")


def given_kinds(given: Trace) -> tuple[list[Kind], Ints]:
    """Return the kinds of the given jobs, without their requests, and each job's index among them."""
    kind_S, first_jobs = combinations([given.template_J, given.gang_J], given.job_count)
    return [Kind(given.templates[given.template_J[job]], bool(given.gang_J[job]), {}) for job in first_jobs], kind_S


def write_given(job_SF: Ints, given: Trace, kind_S: Ints, owner_S: Ints) -> None:
    """Make the given jobs the first of a table."""
    columns = {
        fields.JOB_ARRIVAL_NS: given.arrival_ns_J,
        fields.JOB_DURATION_NS: given.duration_ns_J,
        fields.JOB_LIMIT_NS: given.time_limit_ns_J,
        fields.JOB_CANCEL_NS: NEVER if given.cancel_after_ns_J is None else given.cancel_after_ns_J,
        fields.JOB_KIND: kind_S,
        fields.JOB_SIZE: given.size_J,
        fields.JOB_OWNER: owner_S,
        fields.JOB_GIVEN_POD: given.first_pod_J,
    }
    for field, value_S in columns.items():
        job_SF[: given.job_count, field] = value_S


def job_columns(job_FJ: Ints, kinds: Sequence[Kind], kind_KF: Ints, owners: Sequence[str], given_PR: Ints) -> dict[str, Any]:
    """Return the fields of a ``Trace`` that the tables determine."""
    kind_J = job_FJ[fields.JOB_KIND]
    size_J = job_FJ[fields.JOB_SIZE]
    requests_JR = np.column_stack([job_FJ[fields.JOB_CPU], job_FJ[fields.JOB_MEMORY], kind_KF[kind_J, fields.KIND_REQUESTS :]])
    requests_PR = requests_JR.repeat(size_J, axis=0)
    if len(given_PR):  # the given jobs have kept their order
        requests_PR[(job_FJ[fields.JOB_GIVEN_POD] != NEVER).repeat(size_J)] = given_PR
    templates, template_J = _used([kind.template for kind in kinds], kind_J)
    used_owners, owner_J = _used(owners, job_FJ[fields.JOB_OWNER])
    return {
        "arrival_ns_J": job_FJ[fields.JOB_ARRIVAL_NS],
        "duration_ns_J": job_FJ[fields.JOB_DURATION_NS],
        "time_limit_ns_J": job_FJ[fields.JOB_LIMIT_NS],
        "cancel_after_ns_J": cancellations(job_FJ[fields.JOB_CANCEL_NS]),
        "size_J": size_J,
        "gang_J": kind_KF[kind_J, fields.KIND_GANG] != 0,
        "requests_PR": requests_PR,
        "templates": templates,
        "template_J": template_J,
        "owners": used_owners,
        "owner_J": owner_J,
    }


def cancellations(after_ns_J: Ints) -> Ints | None:
    """Return the ``cancel_after_ns_J`` of a trace."""
    return after_ns_J if (after_ns_J != NEVER).any() else None


def _used(values: Sequence[Any], value_J: Ints) -> tuple[list[Any], Ints]:
    """Return the distinct values that some job has, and each job's index among them."""
    new_indexes = np.zeros(len(values), np.int64)
    index_by_text: dict[str, int] = {}  # templates cannot be hashed
    distinct: list[Any] = []
    for index in np.flatnonzero(np.bincount(value_J)).tolist():
        text = repr(values[index])
        if text not in index_by_text:
            index_by_text[text] = len(distinct)
            distinct.append(values[index])
        new_indexes[index] = index_by_text[text]
    return distinct, new_indexes[value_J]


def extra_columns(given: Trace, job_count: int) -> tuple[Frame, Ints]:
    """Return the given trace's ``others`` with a further, empty row, and the row of each job by number. Submitted jobs have that one."""
    assert given.others is not None
    empty_row = len(given.others)
    cells = {header: Cells.concatenated([column, Cells.of([None])]) for header, column in given.others.cells.items()}
    row_S = np.full(job_count, empty_row)
    row_S[: given.job_count] = given.row_J
    return replace(given.others, cells=cells, lines=np.broadcast_to(0, empty_row + 1)), row_S
