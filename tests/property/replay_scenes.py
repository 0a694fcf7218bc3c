"""Random replays that the array loop covers. Times lie on a grid, so that events meet, also within the watch's latency of 1 ms."""

from typing import Any, NamedTuple

import numpy as np

from kubesim import BatchQueue, read_trace
from kubesim.scheduler import SchedulerConfig, configure_scheduler
from kubesim.studies.replay.arrays.supported import REFUSED_ARGUMENTS
from tests.scheduler import random_clusters

GPU = "nvidia.com/gpu"
RACK_COUNT = 70
# What a scene is sure to have. It draws the other features that the array loop plays beside that one.
THEMES = ("plain", "priorities", "shares", "gangs", "queue", "progress", "choices", "fifo", "large", "backlog", "faults", "outages")
FAULT_THEMES = ("faults", "outages")  # the second has gangs, a batch queue or quotas too
FAULTS = ("fail-node", "fail-node", "fail-node", "shutdown-node", "flap-node", "cordon-node", "drain-node", "random-failures")
QUEUES = (
    "fifo",
    "sjf",
    "backfill",
    "backfill",
    "conservative",
    BatchQueue(blocking=False),
    BatchQueue(backfill=True, interval="2s"),
    BatchQueue(order=lambda job: (job.duration > 1, -job.arrival), backfill=True),
)


def fair_share(jobs, now):
    return jobs.owner_usage("cpu"), jobs.owner_allocated("gpu")


def by_progress(jobs, now):
    return ~jobs.running, np.minimum(jobs.remaining, 1e6) - jobs.elapsed + jobs.usage("pods")


def fitting_first(jobs, now):
    state = jobs.state
    is_too_large = (jobs.request("cpu") > state.free("cpu").max()) | (jobs.request("gpu") > state.free("gpu").max())
    return is_too_large, (jobs.index + len(state.running) + len(state.ended)) % 3


RANKS = ("las", "las", "srtf", "srtf", "sjf", "fifo", fair_share, by_progress, fitting_first)


def covered_arguments(seed):
    """Draw from ``PLUGIN_ARGUMENTS``, and remove the values that are known to need the general loop."""
    arguments = random_clusters.plugin_arguments(seed)
    for plugin, names in REFUSED_ARGUMENTS.items():
        for name in names:
            arguments[plugin].pop(name, None)
    balance = arguments["NodeResourcesBalancedAllocation"]
    balance["resources"] = [each for each in balance["resources"] if each["name"] in ("cpu", "memory")]
    strategy = arguments["NodeResourcesFit"]["scoringStrategy"]
    scored = [each for each in strategy["resources"] if each["name"] != "ephemeral-storage"]
    strategy["resources"] = [each | {"name": GPU} if each["name"] == random_clusters.GPU else each for each in scored]
    return arguments


class Scene(NamedTuple):
    """The arguments of one replay."""

    jobs: Any  # columns by name, or a ``Trace``
    nodes: list[dict[str, Any]]
    options: dict[str, Any]


class Draws:
    def __init__(self, seed, theme):
        self.rng, self.theme = np.random.default_rng(seed), theme
        self.node_count = int(self.one_of([1, 2, 3, 5, 8, 20, 70, 130, 330], p=[0.1, 0.15, 0.2, 0.2, 0.15, 0.1, 0.05, 0.03, 0.02]))
        self.job_count = int(self.one_of([20, 60, 150, 400])) if self.node_count < 70 else 3 * self.node_count + 100
        if theme == "large":  # enough nodes for a sample of several blocks, but few jobs, since the general loop is slow
            self.node_count = int(self.one_of([101, 128, 200, 270]))
            self.job_count = 260
        if theme == "backlog":  # a long batch queue, whose jobs overtake each other
            self.node_count = int(self.one_of([5, 9, 12]))
            self.job_count = 10 * self.node_count
        self.has_gangs = theme == "gangs" or (theme in ("queue", "progress", "outages") and self.chance(0.5))
        is_plain = theme in ("plain", "fifo")
        self.has_priorities = not self.has_gangs and (theme == "priorities" or (not is_plain and self.chance(0.4)))
        self.has_shares = not self.has_gangs and (theme == "shares" or (not is_plain and self.chance(0.3)))
        self.has_gpus = self.has_shares or self.chance(0.3)
        self.mean_seconds = self.one_of([0.004, 0.004, 1, 30, 900])
        if theme in FAULT_THEMES:  # a failed node is tainted after a minute, and loses its Pods five minutes later
            self.mean_seconds = self.one_of([1, 30, 900, 900])
        self.cores_N = np.resize([8, 16, 32] if self.chance(0.5) else [16], self.node_count)
        if theme == "large" and self.chance(0.5):  # so that those jobs fill the nodes
            self.cores_N //= 8
        # The features that most themes can have come from other random numbers, so that a new one leaves the rest of each scene as it is.
        self.extras = np.random.default_rng([seed, 2, *theme.encode()])
        if self.has_gangs and self.has_extra(0.5):
            self.has_shares = True
            self.has_gpus = True
        if self.has_gangs and self.has_extra(0.5):
            self.has_priorities = True

    def has_extra(self, probability):
        return self.extras.random() < probability and self.theme not in ("large", "backlog", "fifo")  # these are for shortcuts

    def add_extras(self, jobs, options):
        """Add many priorities, many selectors, dependencies, and checkpoints beside any queue or none."""
        count = self.job_count
        if self.has_priorities and self.has_extra(0.4):
            jobs["priority"] = self.extras.integers(0, self.extras.choice([12, 1000]), count)
        if self.has_gangs and self.has_shares and self.has_extra(0.6):  # GPUs run out first, and their parts seldom add up
            jobs["gpu"] = self.extras.choice([0.3, 0.6, 0.7, 0.7, 1, 2], count)
            jobs["cpu_milli"] = jobs["cpu_milli"] // 4
            jobs["memory_mib"] = jobs["memory_mib"] // 4
        if self.has_extra(0.1) and self.theme not in FAULT_THEMES:  # more masks than the 63 classes. No node has the label "spare"
            racks = self.extras.integers(0, min(self.node_count, RACK_COUNT), count)
            selectors = [f"rack=r{rack}" if job % 4 else f"spare=s{job}" for job, rack in enumerate(racks)]
            jobs["node_selector"] = np.where(self.extras.random(count) < 0.7, selectors, "").tolist()
        if self.has_extra(0.2):
            self.add_dependencies(jobs)
        if self.theme == "outages" and self.has_extra(0.3):  # a batch queue then counts slots, as long as the present jobs are alike
            for name in ("cpu_milli", "memory_mib", "gpu", "node_selector"):
                if name in jobs:
                    jobs[name] = np.where(self.extras.random(count) < 0.02, jobs[name], jobs[name][0]).tolist()
        if self.theme == "outages" and "queue" in options and "owner" in jobs and self.has_extra(0.2):
            options["queue"] = self.extras.choice(["fairshare", "drf"]).item()
        if self.theme != "progress" and self.has_extra(0.2) and "restart_cost" not in options:
            costs = {"checkpoint": 0.25, "checkpoint_cost": 0.0625, "restart_cost": 0.125}
            for names in (["checkpoint", "checkpoint_cost"], ["restart_cost"]):
                if self.has_extra(0.7):
                    options |= {name: f"{round(costs[name] * self.mean_seconds * 1e6)}us" for name in names}

    def add_dependencies(self, jobs):
        """Let some jobs wait for one or two others, which may arrive later. Waiting only for lower keys avoids cycles."""
        key_J = np.arange(self.job_count) + self.extras.uniform(0, 5, self.job_count)
        order = key_J.argsort().tolist()
        jobs["name"] = [f"j{job}" for job in range(self.job_count)]
        jobs["after"] = [""] * self.job_count
        for position, job in enumerate(order[1:], start=1):
            awaited = self.extras.choice(order[max(position - 8, 0) : position], self.extras.choice([0, 0, 0, 1, 2]))
            jobs["after"][job] = " ".join(f"j{other}" for other in np.unique(awaited))

    def chance(self, probability):
        return self.rng.random() < probability

    def one_of(self, values, p=None):
        return values[self.rng.choice(len(values), p=p)]

    def each_of(self, values):
        return self.rng.choice(values, self.job_count)

    def nodes(self):
        pods_max, has_taints = 4 if self.chance(0.15) else 110, self.chance(0.1)
        numbers = self.rng.permutation(self.node_count)  # the log sorts the names, and the scheduler does not
        nodes = []
        for row, cores in enumerate(self.cores_N.tolist()):
            allocatable = {"cpu": str(cores), "memory": f"{min(4 * cores, 64)}Gi", "pods": str(pods_max)}
            if self.has_gpus and row % 4 != 1:
                allocatable[GPU] = str((4, 0, 2, 8)[row % 4])
            labels = {"size": f"c{cores}", "rack": f"r{row % RACK_COUNT}", "topology.kubernetes.io/zone": f"z{row % 3}"}
            metadata = {"name": f"n{numbers[row]}", "labels": labels}
            spec = {"taints": [{"key": "kept", "effect": "NoSchedule"}]} if has_taints and row % 5 == 2 else {}
            nodes.append({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec, "status": {"allocatable": allocatable}})
        if self.theme == "large":
            self.vary(nodes)
        return nodes

    def vary(self, nodes):
        """Draw what decides the order of a sample, and what the index of the best nodes cannot serve."""
        if self.chance(0.6):  # a sample takes a node of each zone in turn
            zones = np.sort(self.rng.integers(0, self.one_of([2, 3, 40]), len(nodes)))
            for node, zone in zip(nodes, zones):
                node["metadata"]["labels"]["topology.kubernetes.io/zone"] = f"z{zone}"
        if self.chance(0.2):
            for row, node in enumerate(nodes):
                node["status"]["allocatable"]["memory"] = f"{60_000 + row}Mi"
        elif self.chance(0.2):
            nodes[-1]["status"]["allocatable"]["memory"] = "0"

    def times(self, size_J):
        grain = self.one_of([1e-6, 0.0005, 0.0005, 0.001, 1 if self.mean_seconds >= 1 else 0.002])
        load = self.one_of([0.5, 0.9, 1.3, 3]) * (1 if self.node_count < 70 else 3)
        if self.theme == "backlog":
            load = 3
        gap = self.mean_seconds * 4 * size_J.mean() / (load * self.cores_N.sum()) if self.chance(0.9) else 0
        arrival_J = self.rng.exponential(gap, self.job_count).cumsum()
        duration_J = self.rng.exponential(self.mean_seconds, self.job_count)
        if self.chance(0.3):  # bursts, within which Pods are a fraction of a millisecond apart
            arrival_J = np.sort(np.round(arrival_J / (8 * gap or 1)) * np.round(8 * gap, 3) + self.each_of(np.arange(8) * 0.0005))
            return {"arrival": arrival_J, "duration": np.round(duration_J / grain) * grain}
        return {"arrival": np.round(arrival_J / grain) * grain, "duration": np.round(duration_J / grain) * grain}

    def jobs(self):
        count = self.job_count
        size_J = self.each_of([1, 1, 1, 2, 3, 7] if self.has_gangs or self.chance(0.2) else [1])
        jobs = self.times(size_J) | {"instances": size_J}
        jobs["cpu_milli"] = self.each_of([1000, 2000, 4000, 8000]) if self.chance(0.5) else self.rng.integers(100, 8000, count)
        jobs["memory_mib"] = jobs["cpu_milli"] * self.each_of([4] if self.chance(0.6) else [0, 1, 4, 8])
        if self.has_gangs:
            jobs["gang"] = self.rng.random(count) < 0.7
        if self.has_gpus:
            jobs["gpu"] = self.each_of([0, 0, 1, 2, 4, *([0.25, 0.3, 0.5, 0.7] if self.has_shares else [])])
        if self.has_priorities:
            jobs["priority"] = self.each_of([0, 0, 10, 100, 1000] if self.chance(0.8) else [-5, 0])
        if self.chance(0.3):
            jobs["node_selector"] = self.each_of(["", "", "", "size=c16", "size=c32"]).tolist()
        if self.chance(0.2):
            jobs["time_limit"] = np.round(self.rng.exponential(2 * self.mean_seconds, count), 1) + 0.1
        if self.chance(0.1):
            jobs["duration"] = [None if self.chance(0.03) else each for each in jobs["duration"].tolist()]
        if self.chance(0.1):
            jobs["cpu_milli"] = np.where(self.rng.random(count) < 0.02, 70_000, jobs["cpu_milli"])
        return jobs

    def scheduler(self):
        """Return a configuration, which samples the nodes of a large cluster."""
        arguments = covered_arguments(int(self.rng.integers(2**32)))
        if self.chance(0.3):  # the table seldom has a search for victims that ends early
            arguments["DefaultPreemption"] |= {"minCandidateNodesPercentage": 20, "minCandidateNodesAbsolute": 2}
        profile = {"pluginConfig": [{"name": name, "args": values} for name, values in arguments.items()]}
        if self.chance(0.2):
            point, name = self.one_of([("score", "NodeResourcesBalancedAllocation"), ("score", "*"), ("postFilter", "DefaultPreemption")])
            profile["plugins"] = {point: {"disabled": [{"name": name}]}}
        backoff = {"podInitialBackoffSeconds": 2, "podMaxBackoffSeconds": 60} if self.chance(0.3) else {}
        percentage = self.one_of([0, 0, 70, 100]) if self.theme == "large" else 0  # 0 lets the size of the cluster decide
        return configure_scheduler({"profiles": [profile], "percentageOfNodesToScore": percentage, **backoff})

    def short_periods(self):
        """Return a configuration with small batches. Beside short jobs, its flushes are on the grid, and so meet other events."""
        wait_ns, flush_ns = (5 * 10**6, 10**6) if self.mean_seconds < 1 else (20 * 10**9, 30 * 10**9)
        return SchedulerConfig(batch_max=int(self.one_of([1, 3])), unschedulable_max_ns=wait_ns, unschedulable_flush_ns=flush_ns)

    def share_of_a_job(self, shares):
        """Return a duration that is one of these shares of a job's mean duration."""
        return f"{round(self.one_of(shares) * self.mean_seconds * 1e6)}us"

    def progress_options(self, jobs):
        """Return a queue that ranks or suspends jobs, or any queue with checkpoints. A time slice is longer than a restart."""
        jobs["owner"] = self.each_of(["a", "b", "c"]).tolist()
        interval = self.share_of_a_job([1, 2]) if self.chance(0.25) else None
        queue = BatchQueue(rank=self.one_of(RANKS), blocking=self.chance(0.3), interval=interval, suspend=self.chance(0.7))
        if not queue.suspend:
            queue = queue._replace(backfill=self.one_of([False, True, "conservative"]))
        options = {"queue": queue}
        if self.chance(0.4):
            options["checkpoint"] = self.share_of_a_job([0.25, 1])
            options["checkpoint_cost"] = self.share_of_a_job([0, 0.125])
        if self.chance(0.4):
            options["restart_cost"] = self.share_of_a_job([0.125, 0.25])
        elif self.chance(0.3):
            options["restart_cost"] = lambda job, pods: self.mean_seconds * pods / 32
        return options

    def until(self, arrival_J):
        """Return the length of a run. Most end at an arrival, or while the writes that follow it are in transit."""
        if self.chance(0.3):
            return f"{int(700 * arrival_J[-1] + 1000 * self.mean_seconds) + 1}ms"
        arrival_us = round(1e6 * self.one_of(arrival_J[len(arrival_J) // 2 :]))
        return f"{max(arrival_us + self.one_of([0, 0, 500, 1000, 2000, 2500]), 1)}us"

    def fault(self, arrival_J):
        """Return a fault. Most begin at an arrival or during the writes that follow it, and end as long after."""
        kind = self.one_of(FAULTS)
        at_us = round(1e6 * self.one_of(arrival_J)) + self.one_of([0, 0, 500, 1000, 2000, 3000]) if self.chance(0.9) else 0
        seconds = self.one_of([0.001, 5, 70, 200, 400, 2000, 3 * self.mean_seconds])
        fault = {"fault": kind, "at": f"{at_us}us", "duration": f"{round(1e3 * seconds)}ms"}
        if kind == "random-failures":
            return fault | {"mtbf": f"{self.node_count * 200}s", "mttr": self.one_of(["20s", "400s"])}
        if kind == "flap-node":
            fault |= {"down": self.one_of(["10s", "60s"]), "up": "100s"}
        elif self.chance(0.1):
            del fault["duration"]
        return fault | self.one_of([{"zone": "z0"}, {"nodes": [f"n{self.rng.integers(self.node_count)}"]}])

    def options(self, jobs):
        options = {}
        # The theme whose queue the scene has.
        theme = (
            self.one_of(["queue", "queue", "progress", "gangs" if self.has_gangs else "fifo"]) if self.theme == "outages" else self.theme
        )
        if theme == "queue":
            options["queue"] = self.one_of(QUEUES)
        elif theme == "backlog":
            options["queue"] = self.one_of(["srtf", "srtf", "backfill"])
        elif theme == "fifo":
            options["queue"] = "fifo"
        elif theme == "progress":
            options = self.progress_options(jobs)
        elif self.chance(0.2):
            options["watch_latency"] = "0s"
        if self.theme in FAULT_THEMES:
            options["faults"] = [self.fault(jobs["arrival"]) for _ in range(self.one_of([1, 3, 6]))]
        if self.theme not in ("faults", "choices") and self.chance(0.1):
            options["quotas"], options["borrowing"] = {"*": {"cpu": int(self.cores_N.sum()) // 2 + 8}}, self.chance(0.5)
            jobs["owner"] = self.each_of(["a", "b", "c"]).tolist()
        if self.chance(0.3):
            options["tie_break"] = "first"
        if self.chance(0.25):
            options["until"] = self.until(jobs["arrival"])
        if self.chance(0.2):
            options["kubernetes_version"] = self.one_of(["1.34", "1.35", "1.36" if self.has_gangs and self.has_priorities else "1.37"])
        if self.chance(0.6 if self.theme == "large" else 0.4):
            options["scheduler_config"] = self.scheduler()
        elif self.chance(0.5):
            options["scheduler_config"] = self.short_periods()
        return options


def forbid_some_preemptions(trace, rng):
    templates = []
    for template in trace.templates:
        policy = {"preemptionPolicy": "Never"} if rng.random() < 0.4 else {}
        templates.append(template._replace(spec=template.spec | policy))
    trace.templates = templates


def tolerate_some_taints(trace, rng):
    """Let Pods use a failed or cordoned node, or stay on it for another time than by default."""
    briefly = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 7}
    kinds = [{"operator": "Exists"}, {"operator": "Exists", "effect": "NoSchedule"}, briefly]
    specs = [{"tolerations": [kinds[rng.integers(3)]]} if rng.random() < 0.5 else {} for _ in trace.templates]
    trace.templates = [template._replace(spec=template.spec | spec) for template, spec in zip(trace.templates, specs)]


def enlarge_first_pods_of_gangs(trace, rng):
    trace.requests_PR = trace.requests_PR.copy()
    for job in np.flatnonzero(trace.gang_J & (rng.random(trace.job_count) < 0.8)):
        first_pod = trace.first_pod_J[job]
        larger_count = min(rng.integers(1, 3), trace.size_J[job])
        cpu_and_memory = trace.requests_PR[first_pod : first_pod + larger_count, :2]
        cpu_and_memory[:] = np.maximum(cpu_and_memory, [8000, 2**35])


def add_a_byte_to_some_jobs(trace, rng):
    """Round the memory up to fill nodes exactly. A job with one more byte then misses by less than float32 estimates can tell."""
    step_bytes = 8 * 2**30
    step_count_P = (trace.requests_PR[:, 1] + step_bytes - 1) // step_bytes
    is_larger_J = rng.random(trace.job_count) < 0.3
    trace.requests_PR = trace.requests_PR.copy()
    trace.requests_PR[:, 1] = step_count_P * step_bytes + is_larger_J[trace.job_P]


def draw_scene(seed, theme):
    """Return a scene whose jobs are a ``Trace``, with what a table cannot say: Pods that never preempt, and gangs of unequal Pods."""
    draws = Draws(seed, theme)
    jobs = draws.jobs()
    nodes = draws.nodes()
    options = draws.options(jobs)  # which may add a column of owners
    draws.add_extras(jobs, options)
    trace = read_trace(jobs)
    rng = np.random.default_rng([seed, 1])
    if rng.random() < 0.2:
        forbid_some_preemptions(trace, rng)
    if trace.gang_J.any() and rng.random() < 0.6:
        enlarge_first_pods_of_gangs(trace, rng)
    if rng.random() < 0.25:
        add_a_byte_to_some_jobs(trace, rng)
    if theme in FAULT_THEMES and rng.random() < 0.3:
        tolerate_some_taints(trace, rng)
    return Scene(trace, nodes, options)
