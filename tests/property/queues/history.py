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

    def __init__(self, index, given, row, nodes, options):
        self.index = index
        self.row = row
        self.name = given["name"]
        self.owner = given["owner"]
        self.priority = given.get("priority", 0)
        self.arrival = nanoseconds(given["arrival"])
        self.duration = nanoseconds(given["duration"])
        self.limit = nanoseconds(given.get("time_limit"))
        self.speed = options["speed"].speeds[self.owner] if "speed" in options else 1
        self.restart_cost = _option_ns(options, "restart_cost")
        self.checkpoint_time = _checkpoint_time(self.duration, options)
        self.run_time = self.duration / self.speed + self.checkpoint_time  # without an interruption or a limit
        # Backfilling expects a job to run for its limit, or else until its work is done: at speed 1 while it waits.
        self.estimate = self.duration + self.checkpoint_time if self.limit == NEVER else self.limit
        self.running_estimate = self.run_time if self.limit == NEVER else self.limit
        self.outlasts_estimate = self.running_estimate > self.estimate
        self.is_gang = given.get("gang", True)
        self.needs = _needs_of(given)
        self.rows = [number for number, node in enumerate(nodes) if given.get("node_selector") in (None, node["labels"])]
        self.demand = _demand_of(given, options.get("quotas", {}))  # of the resource that has a quota; 0 if its owner has none


@dataclass(eq=False)
class Unit:
    job: Job
    number: int
    needs: list  # of its Pods
    runs: list = field(default_factory=list)

    def __str__(self):
        return self.job.name if self.number == 0 else f"Pod {self.number} of {self.job.name}"

    def is_running(self, now):
        return any(run.start <= now < run.end for run in self.runs)

    def overtakers(self, runs, now):
        """Return those of some runs that have a lower priority, and have started while the unit waited."""
        since = max([self.job.arrival, *(run.end for run in self.runs if run.end <= now)])
        return [run for run in runs if run.unit.job.priority < self.job.priority and run.start >= since]

    def progress(self, until):
        """With suspension, return the time that the unit has worked, and what it still owes of its restart costs."""
        worked = owed = 0
        for run in self.runs:
            length = max(min(run.end, until) - run.start, 0)
            worked += max(length - owed, 0)
            owed = max(owed - length, 0)
            if run.end < until and not run.is_final:
                owed += self.job.restart_cost
        return worked, owed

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


def _option_ns(options, name):
    return nanoseconds(int(options.get(name, "0s")[:-1]))


def _checkpoint_time(duration, options):
    """A checkpoint follows each stretch of work but the last."""
    if "checkpoint" not in options or duration == NEVER:
        return 0
    return (duration - 1) // _option_ns(options, "checkpoint") * _option_ns(options, "checkpoint_cost")


class History:
    """The units of a case with their runs, the sizes of its nodes, and its quotas."""

    def __init__(self, case, results):
        nodes = [node for node in case.nodes if "count" not in node]
        self.has_shares = any(job["gpu"] % 1 for job in case.jobs)
        self.sizes = [self._size_of(node) for node in nodes]
        self._nodes = case.nodes
        self._jobs = case.jobs
        self.borrowing = case.options.get("borrowing", False)
        self.quotas = {owner: amount for owner, quota in case.options.get("quotas", {}).items() for amount in quota.values()}
        self._row_of = {node["name"]: row for row, node in enumerate(nodes)}
        pods_by_job = defaultdict(list)
        for sequence, pod in enumerate(results.pods):  # the Pods are in the order of their creation
            if pod["node"]:
                pods_by_job[pod["job"]].append(pod | {"sequence": sequence})
        self.units = []
        for index, (given, row) in enumerate(zip(case.jobs, results.jobs, strict=True)):
            job = Job(index, given, row, nodes, case.options)
            self.units += self._units_of(job, pods_by_job[job.name])

    def totals(self, now):
        """Return the cores, bytes and GPUs of the nodes that some job that has arrived may use."""
        selectors = {job.get("node_selector") for job in self._jobs if nanoseconds(job["arrival"]) <= now}
        nodes = [node for node in self._nodes if selectors & {None, node["labels"]}]
        cores = sum(node.get("count", 1) * (0.1 if node["cpu"] == "100m" else node["cpu"]) for node in nodes)
        return cores, sum(node.get("count", 1) * node["memory_gib"] * 2**30 for node in nodes), sum(node["gpu"] for node in nodes)

    def is_coarse(self, now):
        """Return whether a queue may still count slots in place of nodes, or whole GPUs in place of single ones."""
        units = [unit for unit in self.units if unit.job.arrival <= now]
        needs = {need for unit in units for need in unit.needs}
        if self.has_shares and not any(gpu % WHOLE_GPU for _, _, gpu in needs):
            return True
        sizes = [(cpu, memory, sum(gpus)) for cpu, memory, *gpus in (self.sizes[row] for row in units[0].job.rows)]
        counts = {tuple(min(free // amount for free, amount in zip(size, need) if amount) for size in sizes) for need in needs}
        return len(counts) == 1 and len(sizes) > 1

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
