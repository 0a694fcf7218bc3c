"""Set up the fair shares by which the built-in ranks "drf" and "fairshare" order the owners (users or teams) of a trace's jobs.

_core/batch/orders/shares.pyx defines a share. The suffix of an array's name gives its dimensions: O owners.
"""

from collections.abc import Iterator
from math import inf

import numpy as np

from kubesim._core.batch.orders.shares import FairShares
from kubesim.api.gpus import GPU, SHARE_RESOURCE
from kubesim.api.resources import PODS
from kubesim.errors import CodedText
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import Floats
from kubesim.studies.replay.batch.intake import ALL_GPUS, unit_of
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.batch.nodes import QueueNodes
from kubesim.studies.replay.batch.options import DRF, BatchQueue
from kubesim.studies.replay.batch.owners import empty_holdings
from kubesim.studies.replay.batch.quotas import WILDCARD_OWNER
from kubesim.studies.replay.batch.state import QueueState
from kubesim.workload.traces.trace import Trace

WEIGHT_EXPONENT_MAX = 32  # weights between 2**-32 and 2**32 leave float32 enough range for the shares


def fair_shares(queue: BatchQueue, columns: JobColumns, state: QueueState, nodes: QueueNodes) -> FairShares:
    """Return the shares of a validated queue, which follow the changes of the nodes."""
    resources = _counted_resources(nodes.resource_names)

    def read_totals() -> Floats:
        return np.array([state.allocatable(name).sum() * unit_of(name) for name in resources], float)

    weights = queue.weights or {}
    default_weight = weights.get(WILDCARD_OWNER, 1)
    weight_O = np.array([weights.get(owner, default_weight) for owner in columns.trace.owners], float)
    shares = FairShares(empty_holdings(columns, resources), read_totals, _centred(weight_O), _half_life_seconds(queue))
    nodes.on_change.append(shares.on_nodes_change)
    return shares


def share_warnings(queue: BatchQueue, trace: Trace) -> Iterator[str]:
    """Yield warnings about weights without effect, and about a trace whose jobs the shares cannot tell apart."""
    job_count_O = np.bincount(trace.owner_J)
    owners = {trace.owners[owner] for owner in np.flatnonzero(job_count_O).tolist()}  # those that have jobs
    weighted_owners = [owner for owner in queue.weights or () if owner != WILDCARD_OWNER]
    absent_owners = [owner for owner in weighted_owners if owner not in owners]
    if absent_owners:
        yield CodedText("unused-weights", f"weights: the trace has no jobs of {', '.join(absent_owners)}")
    if not any(owners):
        yield f'no job has an owner, so the rank "{queue.rank}" goes by priority and arrival; name the column of the users or teams "owner"'
    elif not np.count_nonzero(trace.requests_PR):
        yield f'no job requests a resource, so all owners have the share 0, and the rank "{queue.rank}" goes by priority and arrival'


def _centred(weight_O: Floats) -> Floats:
    """Scale extreme weights by a power of two to lie around 1, so that the shares stay within the range of float32."""
    _, exponent_O = np.frexp(weight_O)
    middle_exponent = (exponent_O.min() + exponent_O.max()) // 2
    if abs(middle_exponent) <= WEIGHT_EXPONENT_MAX:  # scaling would move the time at which a decayed share rounds to 0, and so change ties
        return weight_O
    return np.asarray(np.ldexp(weight_O, 1 - middle_exponent))


def _counted_resources(requested: list[str]) -> list[str]:
    """Return the resources that a share is taken over. Whole and shared GPUs are one resource."""
    names = (ALL_GPUS if name in (GPU, SHARE_RESOURCE) else name for name in requested if name != PODS)
    return list(dict.fromkeys(names))


def _half_life_seconds(queue: BatchQueue) -> float | None:
    """Return the half-life as ``FairShares`` takes it: None if usage does not count, and infinite if it never decays."""
    if queue.rank == DRF:
        return None
    assert isinstance(queue.half_life, int | None)  # validated, and in nanoseconds
    return inf if queue.half_life is None else queue.half_life / SECOND
