"""The series, the means of nodes and the outcomes of jobs by their definitions: the reference for the passes of ``_core/tables``."""

from math import fsum
from statistics import fmean


def total(values):
    """Add up 256 partial sums and the remaining values exactly."""
    full = len(values) - len(values) % 256
    return fsum([*values[:full].reshape(-1, 256).sum(axis=0), *values[full:]])


def statistics(values):
    ordered = sorted(value for value in values if value is not None)
    if not ordered:
        return [None] * 5
    return [fmean(ordered), *(ordered[(rank * len(ordered) - 1) // 100] for rank in (50, 90, 99, 100))]


def stranded(size, free_cpu, free_memory, free_gpus, shapes):
    """Return the stranded cpu, memory and GPUs of a node, one Pod and one GPU at a time."""
    lost_cpu, lost_memory, lost_gpu = [], [], []
    for cpu, memory, gpu in shapes:
        if cpu > size[0] or memory > size[1] or gpu > size[2]:
            continue
        has_gpus = free_gpus.count(1000) >= gpu // 1000 if gpu % 1000 == 0 else max(free_gpus) >= gpu
        fits = has_gpus and cpu <= free_cpu and memory <= free_memory
        lost_cpu.append(0 if fits else free_cpu)
        if memory:
            lost_memory.append(0 if fits else free_memory)
        if gpu:
            lost_gpu.append(sum(free for free in free_gpus if not fits or free < min(gpu, 1000)))
    return [fmean(lost or [0]) for lost in (lost_cpu, lost_memory, lost_gpu)]


def has_happened(time, now):
    return time is not None and time <= now


def cpu_by_node(pods, nodes, now):
    """Return the requested cpu of each node that exists, from the rows of the tables."""
    cpus = {node["name"]: 0 for node in nodes if node["added"] <= now and not has_happened(node["removed"], now)}
    for pod in pods:
        if pod["node"] in cpus and has_happened(pod["bound"], now) and not has_happened(pod["ended"], now):
            cpus[pod["node"]] += pod["cpu"]
    return cpus


def series_row(pods, nodes, now):
    cpus = cpu_by_node(pods, nodes, now)
    present = [node for node in nodes if node["name"] in cpus]
    unbound = [pod for pod in pods if pod["created"] <= now and not has_happened(pod["bound"], now)]
    return {
        "pending_pods": sum(not has_happened(pod["ended"], now) for pod in unbound),
        "nodes": len(present),
        "nodes_in_use": sum(map(bool, cpus.values())),
        "cpu_allocatable": sum(node["cpu"] for node in present),
        "cpu_allocated": sum(cpus.values()),
        "cost_in_use_per_hour": sum(node["price_per_hour"] for node in present if cpus[node["name"]]),
    }


def integral(times, values):
    return fsum((end - start) * value for start, end, value in zip(times, times[1:], values))


def job_row(job, pods):
    attempts = [pod for pod in pods if pod["job"] == job["name"]]
    last_attempts = {pod["name"]: pod for pod in attempts}.values()
    started = min((pod["bound"] for pod in attempts if pod["bound"] is not None), default=None)
    row = {"wait": None if started is None else started - job["arrival"], "completion": None, "slowdown": None}
    if sum(pod["finished"] for pod in last_attempts) < job["pods"]:
        is_running = any(pod["bound"] is not None and pod["ended"] is None for pod in last_attempts)
        return row | {"state": "Running" if is_running else "Pending"}
    completion = max(pod["ended"] for pod in last_attempts) - job["arrival"]
    runtime = min(job["duration"], job["time_limit"])
    state = "TimedOut" if any(pod["phase"] == "Failed" for pod in last_attempts) else "Completed"
    return row | {"state": state, "completion": completion, "slowdown": max(completion / max(runtime, 10), 1)}
