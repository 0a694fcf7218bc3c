"""Read from the results of a replay when each Pod had which node. Nothing else of kubesim's goes into the checks.

A *unit* is a gang, or one Pod of any other job. A *run* is one stay of a unit on its nodes. Times are whole nanoseconds.
"""

import math
from collections import defaultdict
from dataclasses import dataclass, field

from tests.property.queues.rooms import WHOLE_GPU, fits_anyhow, placements

NEVER = math.inf
SECOND = 10**9


class Violation(AssertionError):
    """A broken guarantee. ``claim`` is its name in test_queue_guarantees.py."""

    def __init__(self, claim, time_ns, problem):
        super().__init__(f"{claim}, at {time_ns / SECOND:g} s: {problem}")
        self.claim = claim


class Job:
    """``given`` is the job as the case has it, and ``row`` as the results have it."""

    def __init__(self, index, given, row, nodes, quotas):
        self.index = index
        self.row = row
        self.name = given["name"]
        self.owner = given["owner"]
        self.priority = given.get("priority", 0)
        self.arrival = nanoseconds(given["arrival"])
        self.duration = nanoseconds(given["duration"])
        self.limit = nanoseconds(given.get("time_limit"))
        self.estimate = self.duration if self.limit == NEVER else self.limit
        self.is_gang = given.get("gang", True)
        self.needs = _needs_of(given)
        self.rows = [number for number, node in enumerate(nodes) if given.get("node_selector") in (None, node["labels"])]
        self.demand = _demand_of(given, quotas)  # of the resource that has a quota; 0 if its owner has none


@dataclass(eq=False)
class Unit:
    job: Job
    number: int
    needs: list  # of its Pods
    runs: list = field(default_factory=list)

    def __str__(self):
        return self.job.name if self.number == 0 else f"Pod {self.number} of {self.job.name}"

    def time_run(self, until):
        return sum(min(run.end, until) - run.start for run in self.runs if run.start < until)

    def next_start(self, after):
        return next((run.start for run in self.runs if run.start > after), NEVER)


@dataclass(eq=False)
class Run:
    unit: Unit
    start: int
    end: int
    rows: list  # the node of each Pod
    sequence: int  # orders the runs that start at one instant
    is_final: bool  # whether the unit was not interrupted
    uses: list = field(default_factory=list)  # the (row, use) of each Pod, which ``Checker`` works out


def nanoseconds(seconds):
    return NEVER if seconds is None else round(seconds * SECOND)


class History:
    """The units of a case with their runs, the sizes of its nodes, and its quotas."""

    def __init__(self, case, results):
        nodes = [node for node in case.nodes if "count" not in node]
        self.has_shares = any(job["gpu"] % 1 for job in case.jobs)
        self.sizes = [self._size_of(node) for node in nodes]
        self.totals = [sum(results.nodes[name]) if name in results.nodes.columns else 0 for name in ("cpu", "memory", "gpu")]
        self.borrowing = case.options.get("borrowing", False)
        self.quotas = {owner: amount for owner, quota in case.options.get("quotas", {}).items() for amount in quota.values()}
        self._row_of = {node["name"]: row for row, node in enumerate(nodes)}
        pods_by_job = defaultdict(list)
        for sequence, pod in enumerate(results.pods):  # the Pods are in the order of their creation
            if pod["node"]:
                pods_by_job[pod["job"]].append(pod | {"sequence": sequence})
        self.units = []
        for index, (given, row) in enumerate(zip(case.jobs, results.jobs, strict=True)):
            job = Job(index, given, row, nodes, case.options.get("quotas", {}))
            self.units += self._units_of(job, pods_by_job[job.name])

    def _size_of(self, node):
        gpus = [WHOLE_GPU] * node["gpu"] if self.has_shares else [WHOLE_GPU * node["gpu"]]
        return (node["cpu"] * 1000, node["memory_gib"] * 2**30, *gpus)

    def _units_of(self, job, bound_pods):
        attempts = defaultdict(list)  # by the number of the Pod
        for pod in bound_pods:
            suffix = pod["name"].partition("-attempt-")[0].removeprefix(job.name)
            attempts[int(suffix[1:] or 0)].append(pod)
        groups = [range(len(job.needs))] if job.is_gang else [[number] for number in range(len(job.needs))]
        for number, group in enumerate(groups):
            unit = Unit(job, number, [job.needs[member] for member in group])
            if len({len(attempts[member]) for member in group}) > 1:
                raise Violation("capacity", job.arrival, f"only a part of {unit} has run")
            unit.runs = [self._run_of(unit, pods) for pods in zip(*(attempts[member] for member in group))]
            yield unit

    def _run_of(self, unit, pods):
        start = nanoseconds(pods[0]["bound"])
        rows = [self._row_of.get(pod["node"]) for pod in pods]
        if any(nanoseconds(pod["bound"]) != start for pod in pods):
            raise Violation("capacity", start, f"{unit} starts in parts")
        if start < unit.job.arrival or not set(rows) <= set(unit.job.rows):
            raise Violation("capacity", start, f"{unit} starts before its arrival, or on a node that it may not use")
        end = max(nanoseconds(pod["ended"]) for pod in pods)
        is_final = all(pod["phase"] == "Succeeded" or pod["reason"] == "DeadlineExceeded" for pod in pods)
        return Run(unit, start, end, rows, pods[0]["sequence"], is_final)

    def placements(self, unit, rooms):
        return placements(unit.needs, unit.job.rows, rooms, self.has_shares)

    def fits(self, unit, rooms):
        return next(self.placements(unit, rooms), None) is not None

    def fits_anyhow(self, unit, rooms):
        return fits_anyhow(unit.needs, unit.job.rows, rooms, self.has_shares)

    def admits(self, job, charged_jobs, may_borrow):
        """Return whether a job stays within the quota next to these jobs."""
        others = set(charged_jobs) - {job}
        if job in charged_jobs or not job.demand:
            return True
        if job.demand + sum(other.demand for other in others) > sum(self.quotas.values()):
            return False
        return may_borrow or job.demand + sum(other.demand for other in others if other.owner == job.owner) <= self.quotas[job.owner]

    def is_possible(self, unit):
        """Return whether a unit could start if nothing else ran."""
        return self.fits(unit, self.sizes) and self.admits(unit.job, (), self.borrowing)


def _demand_of(job, quotas):
    resource = next(iter(quotas.get(job["owner"], ())), None)
    return {None: 0, "cpu": job["cpu"], "pods": job["split_over_nodes"]}[resource]


def _needs_of(job):
    """Return what each Pod of a job needs. The first Pods take the cores and the GPUs that do not divide evenly."""
    count = job["split_over_nodes"]

    def part(total, number):
        return total if count == 1 else total // count + (number < total % count)

    parts = [(part(job["cpu"], number), part(job["memory_gib"], number), part(job["gpu"], number)) for number in range(count)]
    return [(cpu * 1000, memory_gib * 2**30, round(gpu * WHOLE_GPU)) for cpu, memory_gib, gpu in parts]
