"""The resources that NodeResourcesFit and NodeResourcesBalancedAllocation score for one Pod, and their usage on each node.

The node table has one row per node and one column per resource. *Real* requests are those in the spec. *Nonzero* requests (upstream's
NonZeroRequested) add a default for containers without a cpu or memory request. On a node without an extended resource, the devices of its
DeviceClass stand in for it.

In the table's arrays, the suffix ``_NR`` means the shape (nodes, resources), and ``_N2`` the shape (nodes, 2) for cpu and memory.

Upstream: plugins/noderesources/resource_allocation.go.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from kubesim.api.resources import CPU, EPHEMERAL_STORAGE, MEMORY
from kubesim.scheduler.state.arrays import Ints, RowsOrAll
from kubesim.scheduler.state.pod_facts import PodInfo

if TYPE_CHECKING:
    from kubesim.scheduler.state.node_table import NodeTable

NONZERO_COLUMNS = {CPU: 0, MEMORY: 1}  # the columns of ``nonzero_used_N2``
USE_REAL_REQUESTS = -1  # in place of a column of ``nonzero_used_N2``: score the resource by its real requests
FACTOR_MAX = 2**50
DEFAULT_RESOURCES = ((CPU, 1), (MEMORY, 1))


class ResourceColumns(NamedTuple):
    """The resources to score for one Pod, as parallel lists with one entry per resource."""

    columns: list[int]  # its column in the node table
    requests: list[int]  # the Pod's request
    weights: list[int]
    nonzero_columns: list[int]  # its column in ``nonzero_used_N2``, or ``USE_REAL_REQUESTS`` to read the usage from ``used_NR``


def weighted_resources(specs: Iterable[Mapping[str, Any]] | None) -> tuple[tuple[str, int], ...]:
    """Return (name, weight) for each entry of a plugin's ``resources`` argument. The default is cpu and memory with weight 1."""
    weights = tuple((spec["name"], checked_factor("resources.weight", spec.get("weight") or 1)) for spec in specs or ())
    return weights or DEFAULT_RESOURCES


def checked_factor(argument: str, value: int) -> int:
    """Return a plugin's argument by which scores are multiplied. Raises ValueError if the products could overflow.

    Only a ``Profile`` that was built in Python can have such a value, since a configuration file gets upstream's narrower checks.
    """
    if abs(value) > FACTOR_MAX:
        raise ValueError(f"{argument} is {value}; expected at most {FACTOR_MAX}")
    return value


def columns_for(pod: PodInfo, resources: Iterable[tuple[str, int]], table: "NodeTable", uses_nonzero: bool) -> ResourceColumns:
    """Return the columns, requests and weights to score for a Pod. Extended resources that the Pod does not request are left out.

    With ``uses_nonzero``, as for NodeResourcesFit, cpu and memory use the nonzero requests instead of the real ones.
    """
    requests = pod.facts.requests
    found = ResourceColumns([], [], [], [])
    for name, weight in resources:
        nonzero_column = NONZERO_COLUMNS.get(name, USE_REAL_REQUESTS) if uses_nonzero else USE_REAL_REQUESTS
        request = requests.nonzero_scored[nonzero_column] if nonzero_column != USE_REAL_REQUESTS else requests.real.get(name, 0)
        if not request and name not in (CPU, MEMORY, EPHEMERAL_STORAGE):
            continue
        found.columns.append(table.column(name))
        found.requests.append(request)
        found.weights.append(weight)
        found.nonzero_columns.append(nonzero_column)
    return found


def usage_of_rows(scored: ResourceColumns, table: "NodeTable", rows: RowsOrAll, with_request: bool = True) -> list[tuple[Ints, Ints, int]]:
    """Return (used, allocatable, weight) per resource, with int64 arrays over ``rows``. ``with_request`` adds the Pod's request."""
    found = []
    for column, request, weight, nonzero_column in zip(*scored):
        used_N = table.used_NR[:, column] if nonzero_column == USE_REAL_REQUESTS else table.nonzero_used_N2[:, nonzero_column]
        allocatable, used = table.take(table.allocatable_NR[:, column], rows), table.take(used_N, rows)
        if table.devices is not None and table.columns[column] in table.devices.classes:
            allocatable, used = table.amounts(table.columns[column], rows)
        found.append((used + (request if with_request else 0), allocatable, weight))
    return found


def usage_of_row(scored: ResourceColumns, table: "NodeTable", row: int, with_request: bool = True) -> list[tuple[int, int, int]]:
    """Like ``usage_of_rows`` for one row, without the resources that the node lacks. The plugins' per-node scoring code uses it."""
    found = []
    for column, request, weight, nonzero_column in zip(*scored):
        allocatable = int(table.allocatable_NR[row, column])
        used = int(table.used_NR[row, column] if nonzero_column == USE_REAL_REQUESTS else table.nonzero_used_N2[row, nonzero_column])
        if not allocatable and table.devices is not None:
            allocatable, used = table.devices.counts_at(table.columns[column], row)
        if allocatable:
            found.append((used + (request if with_request else 0), allocatable, weight))
    return found
