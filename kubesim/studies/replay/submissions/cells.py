"""Read the values of a submitted job by the rules of a table. The functions raise ValueError.

The reader of tables takes half a millisecond for a row. So plain numbers and names bypass it, and its other results are cached.
"""

import re
from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from functools import cache, lru_cache
from typing import Any, NamedTuple

import numpy as np

from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import is_resource_name
from kubesim.studies.configuration import plain_number
from kubesim.studies.replay.arrays.plan import AMOUNT_MAX
from kubesim.workload.traces import rows
from kubesim.workload.traces.builder import requests_by_resource
from kubesim.workload.traces.cells import integer
from kubesim.workload.traces.csv_rows import Row, TableError
from kubesim.workload.traces.job_columns import GPU_MILLI, LATE_CANCELLATION, with_share
from kubesim.workload.traces.reading import read_trace
from kubesim.workload.traces.tables.values import SPAN_NS_MAX, to_nanoseconds
from kubesim.workload.traces.trace import NEVER, Template, Trace

KIND_COLUMNS = ("gpu", "gpu_model", "gang", "priority", "labels", "node_selector", "namespace", "topology")
COLUMNS = ("arrival", "duration", "cpu", "memory", "instances", "time_limit", "cancel_after", "owner", "name", *KIND_COLUMNS)
SPAN_COLUMNS = ("duration", "time_limit", "cancel_after")
TOO_LATE = NEVER - 1  # a ``cancel_after`` that a table takes as never, with a warning
CELLS_CACHED = 4096  # shrinks to 1
PLAIN_NAME = re.compile(r"[a-z][a-z0-9-]{0,30}[0-9]")  # the reader would leave such a name or owner as it is


class Kind(NamedTuple):
    """All of a job but its times, cpu, memory, size, owner and name."""

    template: Template
    is_gang: bool
    requests: Mapping[str, int]  # of the resources after cpu and memory


def read_number(column: str, value: object) -> int:
    """Return a time in nanoseconds, an amount, a number of instances, or TOO_LATE."""
    if isinstance(value, np.timedelta64) and column in SPAN_COLUMNS:
        value = value / np.timedelta64(1, "s")
    if isinstance(value, float) and column in SPAN_COLUMNS and 1 <= value < SPAN_NS_MAX / SECOND:
        return int(to_nanoseconds(np.array([value]), SECOND)[0])
    try:
        return _cached_number(column, value)
    except TypeError:  # it cannot be hashed
        raise ValueError(f"{column} is {value!r}; expected a number or a string") from None


@lru_cache(CELLS_CACHED, typed=True)
def _cached_number(column: str, value: object) -> int:
    warnings: list[str] = []
    row = _read_row({column: value}, warnings.append)
    if any(LATE_CANCELLATION in warning for warning in warnings):
        return TOO_LATE
    if column == "cancel_after":
        return NEVER if row.cancel_after_ns_J is None else int(row.cancel_after_ns_J[0])
    arrays = {"duration": row.duration_ns_J, "time_limit": row.time_limit_ns_J, "instances": row.size_J}
    return int(arrays[column][0] if column in arrays else row.requests_PR[0, row.resources.index(column)])


def read_name(name: object) -> str:
    """Return the name of a job, or "" for an empty cell."""
    if isinstance(name, str) and PLAIN_NAME.fullmatch(name):
        return str(name)
    read = _read_row({"name": name}).job_name(0)
    is_default = read == "pod-1" and str(name).strip().lower() not in ("pod-1", "pod_1")  # the reader's name for a first row without one
    return "" if is_default else read


def read_owner(owner: object) -> str:
    if type(plain_number(owner)) is int or (isinstance(owner, str) and PLAIN_NAME.fullmatch(owner)):
        return str(owner)
    row = _read_row({"owner": owner})
    return row.owners[row.owner_J[0]]


@cache
def plain_kind() -> Kind:
    """Return the kind of a job that ends, and has no further columns."""
    return _cached_kind(False, False)


def read_kind(is_endless: bool, has_several_pods: bool, columns: Mapping[str, Any]) -> Kind:
    """Return the kind of a job with these further columns."""
    numbers = _plain_numbers(columns)
    others = {name: value for name, value in columns.items() if name not in numbers}
    is_hashable = all(isinstance(value, Hashable) and not isinstance(value, tuple) for value in others.values())
    read = _cached_kind if is_hashable else _cached_kind.__wrapped__
    kind = read(is_endless, has_several_pods, **others)
    if numbers:
        with suppress(ValueError):
            return _with_numbers(kind, numbers)
        return _cached_kind.__wrapped__(is_endless, has_several_pods, **columns)  # the reader puts the error into words
    return kind


def _plain_numbers(columns: Mapping[str, Any]) -> dict[str, str]:
    """Return the cells of the priority, the GPUs and the extended resources, as far as they are plain numbers."""
    if GPU in columns or SHARE_RESOURCE in columns:  # the reader combines these with "gpu"
        return {}
    values = {name: plain_number(value) for name, value in columns.items() if name in ("priority", "gpu") or _is_resource_column(name)}
    return {name: str(value) for name, value in values.items() if type(value) in (int, float)}


def _with_numbers(kind: Kind, numbers: dict[str, str]) -> Kind:
    """Add the cells of ``_plain_numbers`` to a kind, with the functions that the reader calls for each distinct cell."""
    row = Row(location="", cells=numbers, headers={}, decimal_mark=".", point_may_group=False)
    gpu_milli = rows.gpu_milli(row)
    amounts = {name: integer(row, name, 0, AMOUNT_MAX - 1) for name in numbers if name not in KIND_COLUMNS}
    requests = requests_by_resource({name: np.int64(amount) for name, amount in (amounts | {GPU_MILLI: gpu_milli}).items()})
    template = kind.template._replace(spec=rows.pod_template(row).spec | kind.template.spec)
    return Kind(with_share(template, gpu_milli % WHOLE), kind.is_gang, {**kind.requests, **requests})


@lru_cache(CELLS_CACHED, typed=True)  # a table tells 1 from 1.0 and True
def _cached_kind(is_endless: bool, has_several_pods: bool, /, **columns: Any) -> Kind:
    for name in columns:
        if name not in KIND_COLUMNS and not _is_resource_column(name):
            raise ValueError(f"a submitted job has no column {name}; expected {', '.join(COLUMNS)}, or an extended resource")
    row = _read_row({**columns, "duration": None if is_endless else 1, "instances": 1 + has_several_pods})
    return Kind(row.templates[row.template_J[0]], bool(row.gang_J[0]), dict(zip(row.resources[2:], row.requests_PR[0, 2:].tolist())))


@lru_cache(CELLS_CACHED)
def _is_resource_column(name: str) -> bool:
    """Return whether a table would read this column as a request, and not ignore it."""
    return "/" in name and is_resource_name(name) and name in _read_row({name: 1}).resources


def _read_row(columns: Mapping[str, Any], warn: Callable[[str], object] = lambda text: None) -> Trace:
    # A float32 counts as the number that it prints as.
    cells = {name: float(str(value)) if isinstance(value, np.float32) else plain_number(value) for name, value in columns.items()}
    try:
        row = read_trace([{"arrival": 0, "duration": 1, "cpu": 1} | cells], warn=warn)
    except TableError as error:  # its location and its advice apply only to a table
        raise ValueError(f"{error.column}: {error.problem}" if error.column else error.problem) from None
    if row.requests_PR.max() >= AMOUNT_MAX:
        raise ValueError(f"{row.resources[row.requests_PR[0].argmax()]}: a replay that takes jobs cannot have a request of 2^46 or more")
    return row
