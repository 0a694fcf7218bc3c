"""The plain invariants of a replay's results, for any case of replay_cases.py, and the refusals that such a case may meet."""

import json
from collections import Counter, defaultdict
from functools import lru_cache, partial
from itertools import pairwise
from math import inf
from types import SimpleNamespace

import pytest

import kubesim
from kubesim import Allocator, BatchQueue
from kubesim._core.replay.feed import SETBACKS_MAX
from tests.property.studies.replay_cases import FPGA, by_neighbours, by_owner
from tests.studies.conservation import TOLERANCE, check_accounts, check_time_is_conserved
from tests.studies.modes import assert_equal_results, assert_equal_tables, general_loop

# A part of the message of each error that rightly refuses a drawn combination.
REFUSALS = (
    "no job arrives in the window",
    "are the same cost",
    "a cluster is needed for",
    "needs a batch queue without suspend",
    "offers no decision",
    "episode_jobs is",
    "score replaces all other scores",
)
READING_OPTIONS = frozenset(("trace_format", "columns", "machine"))  # they need the rows, and not a ``Trace``
SPEED_RANGES = {None: lambda job: [1], by_owner: lambda job: [2 if job["owner"] == "a" else 0.5], by_neighbours: lambda job: [1 / 3, 1]}
# With these options, a Pod's times in the tables lag behind its work by more than ``check_time_is_conserved`` allows.
LAGGING_OPTIONS = frozenset(("model", "kubelet"))
UNLOGGED_OUTAGES = frozenset(("shutdown-node", "flap-node", "spot-interruption"))  # that check does not see them


def unless_refused(function, *arguments, **options):
    """Return the result, or None if the error names a cause that a drawn combination can have."""
    try:
        return function(*arguments, **options)
    except ValueError as error:
        if not any(cause in str(error) for cause in REFUSALS):
            raise
        return None


def check_case(case):
    """Replay a case, check its results, and compare them with those of its peer."""
    trace = case.jobs if case.options.keys() & READING_OPTIONS else unless_refused(_trace_of, json.dumps(case.jobs))
    if trace is None:
        return
    replay = partial(kubesim.replay, trace, case.nodes, **case.options)
    results = unless_refused(replay)
    if results is None:
        return
    check_invariants(results, case)
    if case.peer == "the general loop" and results.scheduler_routes.loop == "array":
        with general_loop():
            assert_equal_tables(results, replay())
    if case.peer == "cluster mode" and results.mode == "direct":
        assert_equal_results(results, replay(mode="cluster"))


@lru_cache(maxsize=1)
def _trace_of(jobs_json):
    return kubesim.read_trace(json.loads(jobs_json), warn=lambda warning: None)


def check_invariants(results, case):
    """Check all that holds for every replay."""
    options = case.options
    jobs = list(results.jobs)
    bound_pods = [pod for pod in results.pods if pod["bound"] is not None]
    check_capacity(results, bound_pods)
    check_starts(jobs, bound_pods, case)
    check_time(results, options)
    check_jobs_end(jobs, case, results.warnings)
    # With a latency or a cycle time, room may go between the queue's choice and the scheduler's. And a job may preempt a manifest's Pods.
    has_cycle_time = getattr(options.get("scheduler_config"), "cycle_ns", 0)
    if suspends(options.get("queue")) and not has_cycle_time and not options.keys() & {"watch_latency", "manifests"}:
        assert not any(pod["preempted"] for pod in bound_pods), "the scheduler preempts behind a queue that suspends"
    if not any(job["gang"] for job in jobs) and not isinstance(options.get("queue"), Allocator):
        assert not any("first Pods of a gang" in warning for warning in results.warnings), "a warning is about a gang, but there is none"
    if options.get("quotas") == {"*": {"cpu": 4}} and "manifests" not in options:
        owner_count = len(set(results.jobs["owner"])) if "borrowing" not in options else len({job.get("owner") for job in case.jobs})
        assert max(results.series["cpu_allocated"]) <= 4 * owner_count, "the quotas are exceeded"
    if "saturate" not in options:
        read, *parts = results.accounting
        for name in ("rows", "core_hours", "gpu_hours"):
            assert read[name] == pytest.approx(sum(part[name] for part in parts), abs=1e-5), "the accounting does not add up"


def suspends(queue):
    return queue in ("srtf", "las") or (isinstance(queue, BatchQueue) and queue.suspend)


def check_capacity(results, bound_pods):
    """No node ever has Pods that request more than it can allocate."""
    for resource in ("cpu", "memory", "gpu", FPGA):
        if resource not in results.pods.names or resource not in results.nodes.names:
            continue
        changes = defaultdict(list)
        for pod in bound_pods:
            if pod["bound"] != pod["ended"]:
                changes[pod["node"]] += [(pod["bound"], pod[resource]), (inf if pod["ended"] is None else pod["ended"], -pod[resource])]
        for node_name, allocatable in zip(results.nodes["name"], results.nodes[resource]):
            used = 0
            for _, amount in sorted(changes[node_name]):
                used += amount
                assert used <= allocatable + 1e-6, f"a node is over its capacity: {node_name} has {used} of {resource}"


def check_starts(jobs, bound_pods, case):
    """A job starts after it has arrived and the jobs that it comes after have ended. The Pods of a gang are bound together."""
    bind_times = defaultdict(list)
    for pod in bound_pods:
        bind_times[pod["job"]].append(pod["bound"])
    ended = {job["name"]: inf if job["ended"] is None else job["ended"] for job in jobs}
    after = {} if "saturate" in case.options else {row["name"]: row.get("after", ()) for row in case.jobs}
    has_fixed_gangs = not isinstance(case.options.get("queue"), Allocator) and "control_planes" not in case.options
    for job in jobs:
        times = bind_times[job["name"]]
        assert job["started"] is None or job["started"] >= job["arrival"], f"a job starts before it arrives: {job}"
        for other in after.get(job["name"], ()):
            assert min(times, default=inf) >= ended.get(other, 0), f"a job starts before one that it comes after has ended: {job}"
        if job["gang"] and has_fixed_gangs:
            assert all(count % job["pods"] == 0 for count in Counter(times).values()), f"a part of a gang is bound: {job}"


def check_time(results, options):
    """Each job's time is accounted for. Where the tables show when it worked, that equals its work, its costs and its lost work."""
    queue = options.get("queue")
    has_lag = options.keys() & LAGGING_OPTIONS or options.get("watch_latency") == "1s"
    has_unlogged_outage = any(fault["fault"] in UNLOGGED_OUTAGES for fault in options.get("faults") or ())
    has_known_rates = options.get("speed") in SPEED_RANGES and not callable(options.get("restart_cost"))
    if isinstance(queue, Allocator) or has_lag or has_unlogged_outage or not has_known_rates:
        check_accounts(results)
        return
    seconds = {name: float(options[name].removesuffix("s")) for name in ("checkpoint", "checkpoint_cost") if name in options}
    check_time_is_conserved(results, SPEED_RANGES[options.get("speed")], **seconds, resume_cost=1.5 if "restart_cost" in options else 0)
    if options.get("speed") is by_neighbours and not options.get("faults"):
        check_speed_follows_neighbours(results)


def check_speed_follows_neighbours(results):
    """A job without costs or lost work has done the integral of its speed, which changes whenever a neighbour starts or stops."""
    is_gang = dict(zip(results.jobs["name"], results.jobs["gang"]))
    end = results.series["time"][-1]
    units = defaultdict(list)  # a unit is one attempt of a gang, or of a Pod of any other job
    for pod in results.pods:
        if pod["job"] and pod["ready"] is not None:
            units[pod["job"], is_gang[pod["job"]] or pod["name"], pod["attempt"]].append(pod)
    times = {time for pods in units.values() for pod in pods for time in (pod["ready"], pod["ended"]) if time is not None}
    work = Counter()
    for begin, until in pairwise(sorted({*times, end})):
        nodes = {unit: [pod["node"] for pod in pods if _runs_at(pod, begin)] for unit, pods in units.items()}
        for unit, pods in units.items():
            if len(nodes[unit]) == len(pods):
                neighbours = [other for other in units if other != unit and set(nodes[other]) & set(nodes[unit])]
                speed = by_neighbours(None, SimpleNamespace(neighbours=neighbours))
                work[pods[0]["job"]] += len(pods) * (until - begin) * speed
    for job in results.jobs:
        if job["duration"] is not None and not job["overhead_pod_seconds"] and not job["lost_pod_seconds"]:
            expected = pytest.approx(work[job["name"]], abs=TOLERANCE * job["pods"] * len(units))
            assert job["done_pod_seconds"] == expected, f"a job's speed does not follow its neighbours: {job}"


def _runs_at(pod, time):
    return pod["ready"] <= time and (pod["ended"] is None or time < pod["ended"])


def check_jobs_end(jobs, case, warnings):
    """With nothing in its way for good, a job of one Pod that fits an empty node ends."""
    options = case.options
    has_obstacle = options.keys() & {"until", "saturate", "quotas", "overcommit", "columns"}
    if "manifests" in options:
        has_obstacle = has_obstacle or not _may_preempt_manifests(options, warnings)
        jobs = [job for job in jobs if job["priority"] > 0 or job["duration"] is None]
    loses_nodes = any("duration" not in fault for fault in options.get("faults") or ())
    may_never_end = any(job["duration"] is None for job in jobs) or options.get("speed") not in SPEED_RANGES
    if isinstance(options.get("queue"), Allocator) or has_obstacle or loses_nodes or may_never_end:
        return
    rows = {row["name"]: row for row in case.jobs}
    for job in jobs:
        row = rows[job["name"]]
        if options.get("keep_progress") is False and job["outcome"] == "given up" and job["suspensions"] >= SETBACKS_MAX:
            continue  # its time slices end before its next checkpoint
        if job["ended"] is None and job["pods"] == 1 and not row.get("after") and not row.get("node_selector"):
            assert not any(_fits(row, node) for node in case.nodes), f"a job that fits never ends: {job}"


def _may_preempt_manifests(options, warnings):
    """Whether a job with a priority gets past the Pods of the manifests. A queue that suspends and does not block never releases it."""
    queue = options.get("queue")
    never_releases = suspends(queue) and not getattr(queue, "blocking", False)
    return not (never_releases or "scheduler_config" in options or any("has set aside" in warning for warning in warnings))


def _fits(row, node):
    return all(row.get(name, 0) <= node.get(name, 0) for name in ("cpu", "memory_gib", "gpu", FPGA))
