"""Draw a small replay with a batch queue: nodes, jobs and options.

A *feature* is something that only some cases have, such as quotas. Amounts often lie at a limit: a Pod asks for one less than a node has,
as much, or one more, and likewise a job for its quota, and for the time until another job ends.

After a change to the draws, find a new ``showing_seed`` for each theme of test_queue_guarantees.py.
"""

import random
from typing import NamedTuple

import kubesim
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import builders

QUEUES = ("backfill", "backfill", "conservative", "conservative", "fifo", "sjf", "srtf", "srtf", "las", "drf", "fairshare")
CHANCES = {
    "crowded": 0.3,  # many jobs meet on one or two nodes, and most of them are small
    "unequal": 0.4,
    "shares": 0.2,
    "selectors": 0.3,
    "limits": 0.3,
    "independent": 0.2,
    "endless": 0.15,
    "quotas": 0.4,
    "borrowing": 0.3,  # if there are quotas
    "priorities": 0.2,
    "indexed": 0.15,
    "filter": 0.08,
    "outage": 0.08,
    "failure": 0.05,
    "deployment": 0.04,
}
# These are drawn from a stream of their own, so that each seed of ``CHANCES`` keeps its case.
OPTION_CHANCES = {
    "speeds": 0.25,
    "checkpoints": 0.3,  # if nothing can interrupt a job
    "restarts": 0.4,  # if the queue suspends jobs
    "score": 0.15,
}
OWNERS = "aaabc"  # jobs of one owner must often meet
# A queue indexes 48 nodes or more. No job fits on these.
SPARE_NODES = {"name": "spare", "count": 48, "cpu": "100m", "memory_gib": 1, "gpu": 0, "labels": "pool=spare"}


class Anywhere(ScalarPlugin):
    """Refuses nothing, but makes the queue ask the scheduler about every job."""

    name = "Anywhere"

    def filter_node(self, pod, node):
        return None


class OwnerSpeeds:
    """A constant speed for each owner."""

    def __init__(self, speeds):
        self.speeds = speeds

    def __call__(self, job, placement):
        return self.speeds[job.owner]

    def __repr__(self):
        return f"OwnerSpeeds({self.speeds})"


def emptiest(pod, nodes):
    """A queue reserves the fullest nodes, so this score disagrees with it."""
    return nodes.free("cpu")


class Case(NamedTuple):
    """The arguments of a replay."""

    jobs: list
    nodes: list
    options: dict

    def replay(self):
        return kubesim.replay(self.jobs, self.nodes, **self.options)

    def faults(self, *kinds):
        """Return the (start, end) in seconds of each fault of these kinds."""
        faults = [fault for fault in self.options.get("faults", ()) if fault["fault"] in kinds]
        return [(int(fault["at"][:-1]), int(fault["at"][:-1]) + int(fault["duration"][:-1])) for fault in faults]


def draw_case(seed, always=(), never=(), queue=None):
    rng = random.Random(seed)
    features = {name for name, chance in CHANCES.items() if rng.random() < chance}
    features = features - set(never) | set(always)
    nodes = draw_nodes(rng, features)
    jobs = []
    for _ in range(rng.randint(8, 12) if "crowded" in features else rng.randint(4, 10)):
        jobs.append(draw_job(rng, features, nodes, jobs))
    if "early end" in features:  # this is too narrow for ``CHANCES``
        jobs = with_early_end(rng, nodes[0], jobs)
    options = {"queue": queue or rng.choice(QUEUES), "seed": seed}
    if "quotas" in features:
        options["quotas"] = draw_quotas(rng, jobs)
        options["borrowing"] = "borrowing" in features
    if "filter" in features:
        options["scheduler_plugins"] = [Anywhere]
    if faults := draw_faults(rng, features, nodes, jobs):
        options["faults"] = faults
    if "deployment" in features:
        options["manifests"] = [builders.deployment("web", rng.randint(1, 3), cpu="1")]
    options |= draw_options(random.Random(f"options {seed}"), options, features, never)
    return Case(jobs, [*nodes, SPARE_NODES] if "indexed" in features else nodes, options)


def draw_options(rng, options, features, never):
    """Return the options that change how long a job runs, or who places its Pods."""
    features = features | {name for name, chance in OPTION_CHANCES.items() if rng.random() < chance and name not in never}
    suspends = options["queue"] in ("srtf", "las")
    drawn = {}
    if "speeds" in features:
        drawn["speed"] = OwnerSpeeds({owner: rng.choice([0.5, 1, 2, 2, 4]) for owner in sorted(set(OWNERS))})
    if "checkpoints" in features and not suspends and features.isdisjoint(("priorities", "failure", "deployment")):
        drawn |= {"checkpoint": rng.choice(["50s", "100s", "150s"]), "checkpoint_cost": rng.choice(["1s", "25s", "50s"])}
    if "restarts" in features and suspends:
        drawn["restart_cost"] = rng.choice(["1s", "50s", "100s"])
    if "score" in features:
        drawn["score"] = emptiest
    return drawn


def near(rng, limit):
    return max(limit + rng.choice([-1, 0, 0, 1]), 1)


def draw_nodes(rng, features):
    gpu_counts = (0, 1, 2, 2) if "shares" in features else rng.choice([(0,), (2, 3, 4), (4,)])
    kinds = [{"cpu": rng.choice([4, 6, 8]), "memory_gib": rng.choice([8, 16]), "gpu": rng.choice(gpu_counts)} for _ in range(2)]
    count = rng.randint(1, 2 if "crowded" in features else 4)
    return [{"name": f"n{row}", "labels": f"pool={rng.choice('ab')}", **rng.choice(kinds)} for row in range(count)]


def draw_job(rng, features, nodes, earlier_jobs):
    job = {"name": f"j{len(earlier_jobs)}", "owner": rng.choice(OWNERS)}
    job |= draw_times(rng, features, earlier_jobs)
    job |= draw_requests(rng, features, nodes)
    if "selectors" in features and rng.random() < 0.4:
        job["node_selector"] = rng.choice(nodes)["labels"]
    if "priorities" in features or "deployment" in features:
        job["priority"] = rng.choice([1, 1, 5] if "priorities" in features else [1])  # the Deployment has 0
    return job


def draw_times(rng, features, earlier_jobs):
    gaps = [0, 1, 10] if "crowded" in features else [0, 0, 1, 10, 50, 200]
    arrival = earlier_jobs[-1]["arrival"] + rng.choice(gaps) if earlier_jobs else 0
    duration = rng.choice([50, 100, 200, 300, 500, 1000])
    ends = [job["arrival"] + job["duration"] for job in earlier_jobs if job["duration"] and job["arrival"] + job["duration"] > arrival]
    if ends and rng.random() < 0.3:  # a reservation may begin there
        duration = near(rng, rng.choice(ends) - arrival)
    times = {"arrival": arrival, "duration": duration}
    if "limits" in features and rng.random() < 0.7:
        times["time_limit"] = rng.choice([near(rng, duration), duration // 2 + 1, 3 * duration])
    if "endless" in features and rng.random() < 0.25:
        times["duration"] = None
    return times


def draw_requests(rng, features, nodes):
    """Return a job's total requests, which its Pods share."""
    node = rng.choice(nodes)
    pod_count = rng.choice([1, 1, 2, 2, 3, 4])
    cpu = near(rng, node["cpu"] // rng.choice([1, 2, 2, 3, 4]))
    if "crowded" in features and rng.random() < 0.7:
        pod_count = 1
        cpu = rng.choice([1, 1, 2, cpu])
    memory_gib = rng.choice([1, 1, 1, near(rng, node["memory_gib"] // 2)])
    gpu = rng.choice([0, 0, 1, 1, near(rng, node["gpu"])]) if node["gpu"] else 0
    totals = {"cpu": cpu * pod_count, "memory_gib": memory_gib * pod_count, "gpu": gpu * pod_count, "split_over_nodes": pod_count}
    if "unequal" in features and pod_count > 1 and rng.random() < 0.7:
        for resource in rng.choice([["cpu"], ["gpu"], ["cpu", "gpu"]]) if gpu else ["cpu"]:
            totals[resource] += rng.randrange(1, pod_count)
        if rng.random() < 0.25:  # at the limit of the whole cluster, it matters most which Pod goes where
            totals["cpu"] = max(near(rng, sum(each["cpu"] for each in nodes)), pod_count)
    elif "shares" in features and pod_count == 1 and rng.random() < 0.7:
        totals["gpu"] = rng.choice([0.25, 0.499, 0.5, 0.501, 0.75])
    elif "independent" in features and rng.random() < 0.5:
        totals["gang"] = False
    return totals


def with_early_end(rng, node, jobs):
    """Put four jobs of high priority in front. After an early end, the third has room on the node, which the fourth has reserved."""
    end = rng.choice([20, 50, 100])
    front = [
        {"duration": end, "time_limit": 1000, "cpu": 1, "memory_gib": node["memory_gib"] - 2},
        {"duration": end + rng.choice([60, 120, 250]), "cpu": 2, "memory_gib": 1},
        {"duration": rng.choice([100, 300, 500]), "cpu": node["cpu"] - 2, "memory_gib": 3},
        {"duration": rng.choice([50, 300]), "cpu": node["cpu"] - 1, "memory_gib": 1},
    ]
    common = {"arrival": 0, "priority": 5, "gpu": 0, "split_over_nodes": 1, "node_selector": node["labels"]}
    front = [{"name": f"front{number}", "owner": rng.choice(OWNERS), **common, **job} for number, job in enumerate(front)]
    delay = rng.choice([1, end, end + 10])
    return front + [job | {"arrival": job["arrival"] + delay, "priority": rng.choice([1, 1, 1, 5])} for job in jobs[:5]]


def draw_quotas(rng, jobs):
    """Return each owner's quota: about as much as one, two or three of its jobs request, or as its largest."""
    resource = rng.choice(["cpu", "cpu", "cpu", "pods"])
    column = "split_over_nodes" if resource == "pods" else resource
    quotas = {}
    for owner in sorted(set(OWNERS)):
        demands = [job[column] for job in jobs if job["owner"] == owner]
        if demands and rng.random() < 0.9:
            chosen = rng.sample(demands, min(rng.choice([1, 2, 2, 3]), len(demands)))
            quotas[owner] = {resource: near(rng, max(sum(chosen), rng.choice([0, max(demands) + 1])))}
    return quotas or {jobs[0]["owner"]: {resource: jobs[0][column]}}


def draw_faults(rng, features, nodes, jobs):
    faults = []
    if "outage" in features:
        at = near(rng, rng.choice(jobs)["arrival"] + rng.choice([0, 20, 100]))
        seconds = rng.choice([10, 100, 400])
        faults.append({"fault": rng.choice(["crash", "pause"]), "component": "kube-scheduler", "at": f"{at}s", "duration": f"{seconds}s"})
        if rng.random() < 0.5:  # the node opens again while the scheduler cannot see that
            faults.append({"fault": "cordon-node", "node": rng.choice(nodes)["name"], "at": f"{max(at - 5, 0)}s", "duration": "9s"})
    if "failure" in features:
        at = rng.randrange(1, 600)
        faults.append({"fault": "fail-node", "node": rng.choice(nodes)["name"], "at": f"{at}s", "duration": f"{rng.choice([10, 500])}s"})
    return faults
