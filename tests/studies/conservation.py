"""For every job of a replay, time running = work + costs + lost work. The time running is taken from the Pods and the faults' log."""

from math import ceil, inf

import pytest

from kubesim._core.replay.feed import SETBACKS_MAX

TOLERANCE = 0.02  # in a cluster, a Pod's start and end are reported a watch latency apart from when they happen


def seconds_running(pods, outages, end, restarts):
    """Return how long all these Pods ran at once on nodes with power. Only if it ``restarts`` does a Pod run again after an outage."""
    if any(pod["ready"] is None for pod in pods):
        return 0
    now, end = max(pod["ready"] for pod in pods), min(end if pod["ended"] is None else pod["ended"] for pod in pods)
    gaps = [(off, on if restarts else inf) for pod in pods for off, on in outages.get(pod["node"], ()) if off >= pod["ready"]]
    total = 0
    for off, on in [*sorted(gaps), (end, end)]:
        total += max(min(off, end) - now, 0)
        now = max(now, on)
    return total


def restarts_paid(attempts, outages, end, restarts, has_checkpoints):
    """Return the fewest and the most restarts, of one Pod each, that a job which completes has paid for and not lost again.

    Each suspension costs one. A crash goes back to the position that was saved last, where one restart is then owed, however often that
    happens. A suspension has left one there already, so a crash adds a cost only at the very beginning or at a checkpoint. Without
    checkpoints the two numbers are therefore equal.
    """
    fewest = most = 0
    interrupted = set()
    for (unit, _), pods in sorted(attempts.items(), key=lambda item: item[0][1]):
        is_suspended = any(pod["reason"] == "Suspended" for pod in pods)
        crashes = _crash_count(pods, outages, end, is_suspended) if seconds_running(pods, outages, end, restarts) else 0
        crashes_first = crashes > 0 and unit not in interrupted
        fewest += len(pods) * (is_suspended + crashes_first)
        most += len(pods) * (is_suspended + (crashes if has_checkpoints else crashes_first))
        if is_suspended or crashes:
            interrupted.add(unit)
    return fewest, most


def _crash_count(pods, outages, end, is_suspended):
    """Return how often an attempt lost power or was ended early, other than by a suspension."""
    count = 0
    for pod in pods:
        ended = end if pod["ended"] is None else pod["ended"]
        power_cuts = [off for off, _ in outages.get(pod["node"], ())]
        count += sum(pod["ready"] <= off < ended for off in power_cuts)
        count += is_suspended and ended in power_cuts  # a queue decides after the faults of its instant
    is_cut_short = any(pod["ended"] is not None and pod["phase"] != "Succeeded" for pod in pods)
    return count + (is_cut_short and not is_suspended)


def check_time_is_conserved(results, speed_range=lambda job: (1, 1), checkpoint=inf, checkpoint_cost=0, resume_cost=0):
    """A fault that cuts the power must be named after its node. ``speed_range`` gives a job's lowest and highest speed."""
    outages, attempts = {}, {}
    for fault in results.faults:
        if fault["kind"] == "fail-node":
            outages.setdefault(fault["name"], []).append((fault["start"], inf if fault["end"] is None else fault["end"]))
    is_gang = dict(zip(results.jobs["name"], results.jobs["gang"]))
    for pod in (pod for pod in results.pods if pod["job"]):
        attempts.setdefault(pod["job"], {}).setdefault((is_gang[pod["job"]] or pod["name"], pod["attempt"]), []).append(pod)
    for job in results.jobs:
        runs = attempts.get(job["name"], {}).values()
        restarts = job["duration"] is None  # such a Pod has restartPolicy Always
        running = sum(len(pods) * seconds_running(pods, outages, results.series["time"][-1], restarts) for pods in runs)
        tolerance = TOLERANCE * sum(map(len, runs))
        assert job["running_pod_seconds"] == pytest.approx(running, abs=tolerance), job
        costs, lost = job["overhead_pod_seconds"], job["lost_pod_seconds"]
        assert min(costs, lost) >= 0 and (lost <= tolerance or outages or any(pod["ended"] is not None for pods in runs for pod in pods))
        fewest, most = restarts_paid(attempts.get(job["name"], {}), outages, results.series["time"][-1], restarts, checkpoint < inf)
        restart_costs = (fewest * resume_cost, most * resume_cost)
        _check_work_and_costs(job, running - costs - lost, tolerance, speed_range(job), checkpoint, checkpoint_cost, restart_costs)
        if job["duration"] is not None:
            slowest, fastest = (speed * (running - costs - lost) for speed in (min(speed_range(job)), max(speed_range(job))))
            assert slowest - fastest * 1e-9 - 2 * tolerance <= job["done_pod_seconds"] <= fastest + 2 * tolerance + 1e-9, job
    check_accounts(results)


def check_accounts(results):
    """Each job has one outcome, the metrics count them, and its work is done or left."""
    jobs, end = results.jobs, results.series["time"][-1]
    for job in jobs:
        owed_until = job["ended"] if job["state"] in ("Completed", "TimedOut", "Deleted", "Cancelled") else end
        offered = job["pods"] * (owed_until - job["arrival"] if job["duration"] is None else job["duration"])
        assert min(job["done_pod_seconds"], job["left_pod_seconds"]) >= -1e-9, job
        assert job["done_pod_seconds"] + job["left_pod_seconds"] == pytest.approx(offered, abs=1e-6), job
        is_interrupted_too_often = job["outcome"] == "given up" and job["state"] in ("Pending", "Running")
        assert not is_interrupted_too_often or job["attempts"] >= SETBACKS_MAX, job
        assert (job["outcome"] == "unfinished" or is_interrupted_too_often) == (job["ended"] is None), job
        assert job["outcome"] != "finished" or job["duration"] is None or not job["left_pod_seconds"], job
        assert job["started"] is not None or not job["done_pod_seconds"], job
    assert jobs["outcome"].count("rejected") == results.metrics["jobs_rejected"]
    unfinished = [job for job in jobs if job["duration"] is not None and job["outcome"] in ("given up", "unfinished")]
    assert len(unfinished) <= results.metrics["jobs_unfinished"]  # which also counts those that have not arrived


def _check_work_and_costs(job, working, tolerance, speeds, checkpoint, checkpoint_cost, restart_costs):
    """A completed job has done all its work and paid all its costs, and any other job no more than that."""
    duration = inf if job["duration"] is None else job["duration"]
    checkpoints = max(ceil(min(duration, 1e9) / checkpoint) - 1, 0)
    costs, costs_max = (job["pods"] * checkpoints * checkpoint_cost + each for each in restart_costs)
    share = job["state"] == "Completed"
    assert (share and job["pods"] * duration / max(speeds)) - tolerance <= working <= job["pods"] * duration / min(speeds) + tolerance, job
    assert share * costs - tolerance <= job["overhead_pod_seconds"] <= costs_max + tolerance, job
    if job["time_limit"]:
        allowed = job["pods"] * ceil(job["time_limit"]) + max(restart_costs)  # a Pod's deadline is in whole seconds
        assert working + job["overhead_pod_seconds"] <= allowed + tolerance, job
