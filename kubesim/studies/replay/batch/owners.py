"""Sum the requests of the jobs of each owner (a user or team) in a batch queue, for fair share.

An owner's *holdings* are the requests of its Pods that have a node. Its *usage* is its requests times the seconds that they have run.
Resources are named as in ``QueuedJobs.request``. Nothing is summed until it is first read, and later reads add only what has changed.

The suffix of an array's name gives its dimensions: J jobs, P Pods, O owners, R resources, Q the jobs that a caller asks about.
"""

from collections.abc import Callable
from functools import cache, cached_property, partial
from typing import NamedTuple, Protocol

import numpy as np

from kubesim._core.batch.jobs import ENDED, RUN_TIME, Jobs
from kubesim._core.batch.nodes.node_resources import NodeResources
from kubesim._core.batch.orders.holdings import HeldResource, Holdings
from kubesim._core.batch.orders.shares import FairShares
from kubesim._core.batch.orders.usage import ChargeLog, DecayedUsage, OwnerUsage
from kubesim.api.resources import PODS
from kubesim.kernel.durations import Duration, duration_ns
from kubesim.kernel.time import SECOND
from kubesim.scheduler.state import Floats, Ints
from kubesim.studies.replay.amounts import check_resource
from kubesim.studies.replay.batch.intake import ALL_GPUS, unit_of
from kubesim.studies.replay.batch.jobs import JobColumns
from kubesim.studies.replay.player import Player


class ResourceSums(Protocol):
    """The present holdings, or the usage, of one resource."""

    def of_owners(self) -> Floats:
        """Return the sum of each owner."""

    def of_jobs(self, jobs: Ints) -> Floats:
        """Return the sum of each job's owner."""


class _Computed(NamedTuple):
    """``ResourceSums`` that a function computes for all owners."""

    of_owners: Callable[[], Floats]
    owner_J: Ints

    def of_jobs(self, jobs: Ints) -> Floats:
        return self.of_owners()[self.owner_J[jobs]]


class _SumsOfReplay:
    """The parts of a replay from which the sums are taken."""

    def __init__(self, player: Player, columns: JobColumns, jobs: Jobs, node_resources: NodeResources, charges: ChargeLog) -> None:
        self._player = player
        self._trace = player.trace
        self._columns = columns
        self._jobs = jobs
        self._node_resources = node_resources
        self._charges = charges


class OwnerSums(_SumsOfReplay):
    """Creates the ``ResourceSums`` of each resource. Its methods raise KeyError for an unknown one."""

    @cached_property
    def _resources(self) -> list[str]:
        """The resources of ``_all_holdings``, each once."""
        return list(dict.fromkeys((*self._trace.resources, ALL_GPUS, PODS)))

    def holdings(self, resource: str) -> ResourceSums:
        if resource in self._resources:
            return HeldResource(self._all_holdings, self._resources.index(resource), unit_of(resource))
        check_resource(resource, self._trace)  # no job requests it
        return _Computed(partial(np.zeros, len(self._trace.owners)), self._columns.owner_J)

    def usage(self, resource: str, half_life: Duration | None) -> ResourceSums:
        """Return a new counter of the usage. Raises ValueError for an invalid half-life."""
        if half_life is not None:
            return _Computed(self._decayed_usage(resource, half_life).of_owners, self._columns.owner_J)
        amount_P = self._columns.derived.pod_requests([resource]).ravel()
        owner_P = self._columns.derived.pod_owners()
        usage = OwnerUsage(self._node_resources, self._columns.owner_J, owner_P, amount_P, len(self._trace.owners), unit_of(resource))
        self._player.on_bind.append(usage.on_bind)
        return usage

    def _decayed_usage(self, resource: str, half_life: Duration) -> DecayedUsage:
        half_life_ns = duration_ns("half_life", half_life)
        if not half_life_ns:
            raise ValueError(f"half_life is {half_life!r}; expected a time above 0, or None for usage that never decays")
        # Usage is the fair share of a cluster that has one unit of the resource.
        unit = partial(np.full, 1, float(unit_of(resource)))
        shares = FairShares(empty_holdings(self._columns, [resource]), unit, np.ones(len(self._trace.owners)), half_life_ns / SECOND)
        return DecayedUsage(self._charges, shares, self._player.kernel, self._player.origin_ns)

    @cached_property
    def _all_holdings(self) -> Holdings:
        """The sums of all resources, which the queue keeps up to date from the first read on."""
        holdings = self._jobs.holdings = empty_holdings(self._columns, self._resources)
        for pod in self._node_resources.placed_pods():
            holdings.add(pod, 1)
        return holdings


class ElasticOwnerSums(_SumsOfReplay):
    """Like ``OwnerSums``, for an allocator. There the same Pod index serves one job after another, so a Pod has no fixed owner."""

    def __init__(self, player: Player, columns: JobColumns, jobs: Jobs, node_resources: NodeResources, charges: ChargeLog) -> None:
        super().__init__(player, columns, jobs, node_resources, charges)
        self._ended_usages: dict[str, tuple[int, Floats]] = {}  # the number of ended jobs that are summed, and each owner's sum
        self._unfinished_jobs: Ints = np.zeros(0, np.int64)  # as of the last read
        self._arrived_count = 0  # as of the last read
        self._nominal_requests_P = cache(lambda resource: columns.derived.pod_requests([resource]).ravel())

    def holdings(self, resource: str) -> ResourceSums:
        return _Computed(partial(self._holdings_O, resource), self._columns.owner_J)

    def usage(self, resource: str, half_life: Duration | None) -> ResourceSums:
        """Return a reader of the usage. Raises ValueError for a half-life."""
        if half_life is not None:
            raise ValueError("an Allocator cannot read usage with a half_life; decay the usage between its calls yourself")
        return _Computed(partial(self._usage_O, resource), self._columns.owner_J)

    def _holdings_O(self, resource: str) -> Floats:
        pods = np.array(self._node_resources.placed_pods(), np.int64)
        requests = self._nominal_requests_P(resource)[self._nominal_pods(pods)]
        return self._sum_by_owner(self._trace.job_P[pods], requests) / unit_of(resource)

    def _nominal_pods(self, pods: Ints) -> Ints:
        """Return for each Pod one of the user's trace with the same requests. A spare Pod is like the first of the job that has it."""
        nominal = self._columns.trace
        return np.where(pods < nominal.pod_count, pods, nominal.first_pod_J[self._trace.job_P[pods]])

    def _usage_O(self, resource: str) -> Floats:
        """Return what each owner has used. The usage of a job that has ended is final, and is added only once."""
        ended_jobs = self._jobs.ended()
        summed_count, ended_O = self._ended_usages.get(resource) or (0, np.zeros(len(self._trace.owners)))
        newly_ended = ended_jobs[summed_count:]
        np.add.at(ended_O, self._columns.owner_J[newly_ended], self._job_usages(resource, newly_ended))
        self._ended_usages[resource] = (len(ended_jobs), ended_O)
        unfinished_jobs = self._list_unfinished_jobs()
        return ended_O + self._sum_by_owner(unfinished_jobs, self._job_usages(resource, unfinished_jobs))

    def _list_unfinished_jobs(self) -> Ints:
        """Return the jobs that have arrived and not ended."""
        newly_arrived = np.arange(self._arrived_count, self._player.arrived_count)
        jobs = np.concatenate([self._unfinished_jobs, newly_arrived])
        self._arrived_count = self._player.arrived_count
        self._unfinished_jobs = jobs[np.isnan(self._jobs.seconds(jobs, ENDED))]
        return self._unfinished_jobs

    def _job_usages(self, resource: str, jobs_Q: Ints) -> Floats:
        return np.asarray(self._columns.requests_J[resource][jobs_Q] * self._jobs.seconds(jobs_Q, RUN_TIME))

    def _sum_by_owner(self, jobs_Q: Ints, amount_Q: Ints | Floats) -> Floats:
        return np.bincount(self._columns.owner_J[jobs_Q], amount_Q, len(self._trace.owners)).astype(float)


def empty_holdings(columns: JobColumns, resources: list[str]) -> Holdings:
    """Return the compiled sums of some resources, before any Pod is added."""
    request_PR = columns.derived.pod_requests(resources, float)
    return Holdings(columns.owner_J, columns.derived.pod_owners(), request_PR, len(columns.trace.owners))
