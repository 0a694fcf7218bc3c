"""Draw the arguments of a replay from a seed: a few jobs, a few nodes, a queue, and a few of all the other options.

A fault between two options shows only in a case that has both, and often needs odd jobs too. So each case has a few *traits*, such as jobs
that never end, and has much of each. A new option of ``replay`` gets an entry in ``OPTIONS``; test_tiny_replays.py fails without one.
"""

from random import Random
from typing import NamedTuple

import numpy as np

from kubesim import Allocator, BatchQueue, Hold, per_node
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.kubelet.config import KubeletConfig
from kubesim.kubelet.models.default import DefaultModel
from kubesim.scheduler import ScalarPlugin, SchedulerConfig

FPGA = "example.com/fpga"
SEEDS_PER_INPUT = 5  # consecutive seeds share their jobs and nodes, since reading those takes longer than most runs


class Case(NamedTuple):
    """The arguments of ``replay``, and the *peer* that must give the same results: "cluster mode", "the general loop" or none."""

    jobs: list[dict]
    nodes: list[dict]
    options: dict
    peer: str = ""

    def __str__(self):
        lines = ["kubesim.replay(", "    [", *(f"        {job}," for job in self.jobs), "    ],", f"    {self.nodes},"]
        lines += [f"    {name}={source_of(value)}," for name, value in self.options.items()]
        return "\n".join([*lines, f")  # compared with {self.peer}" if self.peer else ")"])


class Size(NamedTuple):
    """How much a case has."""

    job_counts: range
    option_counts: tuple[int, ...]  # beside the queue
    trait_factor: float  # multiplies the chance of each trait


TINY = Size(range(1, 10), (0, 0, 0, 1, 1, 1, 2, 3), 1)
SMALL = Size(range(6, 15), (0, 1, 2, 3, 4, 5, 6), 2)


def source_of(value):
    """Return an argument as Python code that can use the names of this module."""
    if isinstance(value, BatchQueue | Allocator):
        fields = ", ".join(f"{name}={source_of(each)}" for name, each in given_fields(value).items())
        return f"{type(value).__name__}({fields})"
    if isinstance(value, list):
        return f"[{', '.join(map(source_of, value))}]"
    return getattr(value, "__name__", None) or repr(value)


def given_fields(queue):
    """Return the fields of a ``BatchQueue`` or an ``Allocator`` that differ from their defaults."""
    return {name: value for name, value in queue._asdict().items() if value != queue._field_defaults[name]}


# ---- the user's functions and plugins ------------------------------------------------------------------------------------------------


class Crowded(ScalarPlugin):
    name = "Crowded"

    def filter_node(self, pod, node):
        return "node(s) had two Pods" if len(node.pods) >= 2 else None


class Tightest(ScalarPlugin):
    name = "Tightest"
    weight = 10

    def score_node(self, pod, node):
        return 100 - 100 * max(node.free("cpu"), 0) // max(node.allocatable("cpu"), 1)


def tightest(pod, nodes):
    return pod.request("cpu") - nodes.free("cpu") - nodes.free("gpu")


@per_node
def emptiest(pod, nodes):
    return nodes.gpu_free.max(axis=1) - nodes.used("pods")


def shortest(job):
    return job.duration


def earliest(job):
    return job.arrival


def latest(job):
    return (-job.priority, -job.arrival)


def fair_share(jobs, now):
    """This order depends on what runs, so each decision may reverse the last."""
    return (jobs.owner_usage("cpu"), jobs.owner_allocated("cpu"))


def oldest_per_core(jobs, now):
    return (jobs.arrival - now) / np.maximum(jobs.request("cpu"), 1)


def widest(jobs, now):
    return -jobs.request("cpu")


def running_first(jobs, now):
    return (~jobs.running, jobs.estimate)


def waiting_first(jobs, now):
    return jobs.running * 1.0


def last_node(decision):
    return decision.feasible.nonzero()[0][-1]


def every_other_node(decision):
    return None if decision.index % 2 else decision.feasible.argmax()


def by_owner(job, placement):
    return 2 if job.owner == "a" else 0.5


def by_neighbours(job, placement):
    return 1 / min(1 + len(placement.neighbours), 3)


def at_rest_on_first_node(job, placement):
    return 0 if "n0" in placement.nodes else 1


def per_pod(job, pod_count):
    return 0.5 * pod_count


def ignore_progress(cluster):
    pass


def pass_all_nodes(url, body, timeout_ns):
    return {"nodenames": body["NodeNames"]}


def allocate_at_random(decision):
    """Resize, move, suspend, hold and reject jobs for five minutes, and then let them finish. Each answer fits."""
    rng = Random(f"{decision.time} {decision.jobs.index.tolist()}")
    resources = ("cpu", "memory", "pods")
    need_JR = np.array([decision.jobs.request(name) / decision.jobs.pods for name in resources], float).T
    room_NR = np.array([decision.state.free(name) for name in resources], float).T  # which leaves out the Pods of manifests
    for need_R, present_rows in zip(need_JR, decision.nodes):
        np.add.at(room_NR, list(present_rows), need_R)
    room_NR = np.minimum(room_NR, np.transpose([decision.state.allocatable(name) for name in resources]))
    answers = []
    for need_R, allowed_N, present_rows in zip(need_JR, decision.allowed, map(list, decision.nodes)):
        chance = rng.random() if decision.time < 300 else 1
        can_stay = present_rows and all((room_NR[row] >= need_R * present_rows.count(row)).all() for row in present_rows)
        if chance < 0.15:
            answers.append(rng.choice([0, "reject", Hold(decision.time + rng.choice([0.5, 10]))]))
        elif chance > 0.5 and can_stay:
            np.subtract.at(room_NR, present_rows, need_R)
            answers.append(None)
        else:
            answers.append(_take_rows(rng, room_NR, need_R, allowed_N) or 0)
    return answers


def _take_rows(rng, room_NR, need_R, allowed_N):
    rows = []
    for _ in range(rng.choice([1, 1, 2, 3])):
        if fitting := np.flatnonzero(allowed_N & (room_NR >= need_R).all(axis=1)).tolist():
            rows.append(rng.choice(fitting))
            room_NR[rows[-1]] -= need_R
    return rows


def allocate_nothing(decision):
    return None


# ---- jobs and nodes ------------------------------------------------------------------------------------------------------------------

TRAIT_CHANCES = {
    "endless": 0.4, "instant": 0.2, "no requests": 0.15, "too large": 0.12, "memory": 0.2, "gpu": 0.1, "share": 0.1, "fpga": 0.05,
    "instances": 0.15, "gang": 0.25, "split": 0.06, "priority": 0.35, "owner": 0.5, "time limit": 0.15, "after": 0.1, "selector": 0.1,
    "few pods": 0.08, "zones": 0.05, "many nodes": 0.03, "services": 0.15,
}  # fmt: skip
DEVICE_TRAITS = frozenset(("gpu", "share", "fpga", "split"))
ARRIVALS = ([0], [0, 0, 10, 20, 30, 30], [0, 0.001, 0.002, 1, 5, 10], range(40), [5, 10, 100, 400])
DURATIONS = ([10], [10, 20, 100], [0.001, 1, 2.5, 10], [7, 30, 45, 400])
CPUS = ([1, 2, 3, 4], [2, 2, 3, 3, 8], [0.5, 1, 2], [4])


def draw_traits(rng, size):
    return {name for name, chance in TRAIT_CHANCES.items() if rng.random() < chance * size.trait_factor}


def draw_nodes(rng, traits):
    nodes = []
    for number in range(rng.choice([1, 1, 1, 2, 2, 3, 4])):
        node = {"name": f"n{number}", "cpu": rng.choice([2, 4, 4, 8, 8]), "memory_gib": rng.choice([8, 8, 32])}
        if traits & {"gpu", "share"}:
            node["gpu"] = rng.choice([0, 1, 2, 4])
        if "fpga" in traits:
            node[FPGA] = rng.choice([0, 1, 2])
        if "selector" in traits:
            node["labels"] = rng.choice(["rack=a", "rack=b"])
        if "few pods" in traits:
            node["pods"] = rng.choice([1, 2, 110])
        if "zones" in traits:
            node["zone"] = rng.choice("ab")
        nodes.append(node)
    return nodes


def draw_jobs(rng, traits, size):
    arrivals = sorted(rng.choices(rng.choice(ARRIVALS), k=rng.choice(size.job_counts)))
    durations = [*rng.choice(DURATIONS)]
    if "instant" in traits:
        durations.append(0)
    if "endless" in traits:
        durations += [None] * rng.choice([1, len(durations), 2 * len(durations)])
    cpus = [*rng.choice(CPUS)] + [0] * ("no requests" in traits) + [64] * ("too large" in traits)
    jobs = []
    for number, arrival in enumerate(arrivals):
        job = {"name": f"j{number}", "arrival": arrival, "duration": rng.choice(durations), "cpu": rng.choice(cpus)}
        jobs.append(job | _draw_columns(rng, traits, jobs))
    if "services" in traits:  # endless jobs fill the nodes and the queue before the others come
        for job in jobs[: (len(jobs) + 1) // 2]:
            job["duration"] = None
        for job in jobs[(len(jobs) + 1) // 2 :]:
            job["arrival"] = arrivals[-1] + 10
    return jobs


def _draw_columns(rng, traits, earlier_jobs):
    columns = {}
    if "memory" in traits:
        columns["memory_gib"] = rng.choice([0, 1, 5, 8, 20])
    if traits & {"gpu", "share"}:
        columns["gpu"] = rng.choice([0, 0, 1, 2] + [0.25, 0.5, 0.6] * ("share" in traits))
    if "fpga" in traits:
        columns[FPGA] = rng.choice([0, 1])
    if traits & {"instances", "gang"}:
        columns["instances"] = rng.choice([1, 1, 2, 3, 5])
    elif "split" in traits and "share" not in traits:
        columns["split_over_nodes"] = rng.choice([1, 2, 3])
    if "gang" in traits:
        columns["gang"] = rng.random() < 0.7
    if "priority" in traits:
        columns["priority"] = rng.choice([0, 0, 5, 9, -1])
    if "owner" in traits:
        columns["owner"] = rng.choice("abc")
    if "time limit" in traits:
        columns["time_limit"] = rng.choice([None, 0, 1, 5, 60])
    if "after" in traits:
        columns["after"] = [job["name"] for job in earlier_jobs if rng.random() < 0.2]
    if "selector" in traits:
        columns["node_selector"] = rng.choice(["", "", "rack=a", "rack=b", "rack=c"])
    return columns


# ---- options -------------------------------------------------------------------------------------------------------------------------

RANKS = ("fifo", "sjf", "sjf", "srtf", "srtf", "las", "las", fair_share, fair_share, oldest_per_core, widest, running_first, waiting_first)
FAIR_SHARES = (  # they cannot be combined with ``suspend``
    {"rank": "drf"},
    {"rank": "drf", "weights": {"a": 3}},
    {"rank": "fairshare", "half_life": None},
    {"rank": "fairshare", "half_life": "5s", "weights": {"b": 0.5, "*": 2}},
)


def draw_queue(rng):
    """Return any queue but an allocator."""
    if rng.random() < 0.3:
        return rng.choice(["kubernetes"] * 5 + ["fifo", "sjf", "backfill", "conservative", "srtf", "las", "drf", "fairshare", shortest])
    fields = {"blocking": rng.random() < 0.6}
    if rng.random() < 0.2:
        fields["order"] = rng.choice([shortest, earliest, latest])
    elif rng.random() < 0.9:
        fields["rank"] = rng.choice(RANKS)
    if rng.random() < 0.55:
        fields["suspend"] = True
    else:
        fields["backfill"] = rng.choice([False, True, "conservative"])
        if "rank" in fields and rng.random() < 0.25:
            fields |= rng.choice(FAIR_SHARES)
    if rng.random() < 0.25:
        fields["interval"] = rng.choice(["4s", "10s", "60s"])
    return BatchQueue(**fields)


def _draw_allocator(rng):
    return Allocator(
        rng.choice([allocate_at_random] * 5 + [allocate_nothing]),
        interval=rng.choice([None, None, "10s", "60s"]),
        start_cost=rng.choice([0, 0, "2s"]),
        max_pods=rng.choice([3, 8]),
    )


def _draw_fault(rng, nodes):
    kind = rng.choice(["fail-node"] * 4 + ["shutdown-node", "flap-node", "cordon-node", "drain-node", "random-failures"])
    fault = {"fault": kind, "at": rng.choice(["0s", "1ms", "3500ms", "5s", "10s", "30s", "35s"])}
    if kind == "random-failures":
        return fault | {"mtbf": "60s", "mttr": "10s", "duration": "2m", "of": rng.choice(["fail-node", "drain-node", "cordon-node"])}
    node_name = rng.choice(nodes)["name"]
    duration = "70s" if kind == "flap-node" else rng.choice(["4s", "70s", "20m", None, None])
    # The check of each job's time finds a node's outages by the names of the faults.
    return fault | {"name": node_name, "node": node_name} | ({"duration": duration} if duration else {})


def _draw_faults(rng, nodes):
    return {"faults": [_draw_fault(rng, nodes) for _ in range(rng.choice([1, 1, 2, 3]))]}


def _draw_quotas(rng, nodes):
    quotas = [{"*": {"cpu": 4}}, {"a": {"cpu": 2}, "b": {"cpu": 8}}, {"*": {"pods": 2}}, {"a": {"cpu": 0}, "*": {"memory": "8Gi"}}]
    return {"quotas": rng.choice(quotas)} | rng.choice([{}, {"borrowing": True}])


def _draw_autoscaler(rng, nodes):
    allocatable = {"cpu": rng.choice([4, 8]), "memory": "32Gi"}
    pool = {"name": "extra", "price": 1, "max": rng.choice([1, 2]), "allocatable": allocatable, "provision_time": rng.choice(["0s", "30s"])}
    options = {"autoscaler": rng.choice(["cluster-autoscaler", "karpenter"]), "pools": [pool]}
    if options["autoscaler"] == "cluster-autoscaler" and rng.random() < 0.5:
        options["autoscaler_options"] = rng.choice([{"scale-down-unneeded-time": "10s"}, {"max-node-provision-time": "20s"}])
    if rng.random() < 0.3:
        options["faults"] = [rng.choice([{"fault": "stock-out", "duration": "2m"}, {"fault": "spot-interruption", "at": "100s"}])]
    return options


def _draw_scheduler_config(rng, nodes):
    if rng.random() < 0.25:
        return {"scheduler_config": rng.choice([SchedulerConfig(cycle_ns=MILLISECOND), SchedulerConfig(batch_max=1)])}
    strategy = {"type": rng.choice(["MostAllocated", "LeastAllocated", "RequestedToCapacityRatio"])}
    if strategy["type"] == "RequestedToCapacityRatio":
        strategy["requestedToCapacityRatio"] = {"shape": [{"utilization": 0, "score": 0}, {"utilization": 100, "score": 10}]}
    if rng.random() < 0.3:
        strategy["resources"] = [{"name": rng.choice(["cpu", "nvidia.com/gpu", FPGA]), "weight": 1}]
    profile = {"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": strategy}}]}
    if rng.random() < 0.4:
        point, name = rng.choice([("score", "*"), ("postFilter", "DefaultPreemption")])
        profile["plugins"] = {point: {"disabled": [{"name": name}]}}
    return {"scheduler_config": {"profiles": [profile], "percentageOfNodesToScore": rng.choice([0, 1, 100])}}


def _one_of(*choices):
    return lambda rng, nodes: rng.choice(choices)


def _values(name, *values):
    return _one_of(*({name: value} for value in values))


EXTENDER = {"urlPrefix": "http://127.0.0.1/extender", "filterVerb": "filter", "nodeCacheCapable": True}  # only its transport is called
WEB = {"containers": [{"name": "web", "image": "web:1", "resources": {"requests": {"cpu": "1"}}}]}
MANIFESTS = [{
    "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
    "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": {"metadata": {"labels": {"app": "web"}}, "spec": WEB}},
}]  # fmt: skip
# name -> (weight, a function from the random numbers and the nodes to some options). What needs cluster mode is slow, and so is rare.
OPTIONS = {
    "faults": (50, _draw_faults),
    "quotas": (20, _draw_quotas),
    "autoscaler": (5, _draw_autoscaler),
    "scheduler_config": (10, _draw_scheduler_config),
    "window": (5, _values("window", "5..", "3..30", "..20")),
    "warm_start": (8, _one_of({"window": "8..", "warm_start": True}, {"window": "10..30", "warm_start": True})),
    "checkpoint": (10, _one_of({"checkpoint": "3s"}, {"checkpoint": "6s", "checkpoint_cost": "1s", "keep_progress": False})),
    "restart_cost": (10, _values("restart_cost", "1500ms", "1500ms", per_pod)),
    "speed": (15, _values("speed", by_owner, by_neighbours, at_rest_on_first_node)),
    "policy": (8, _values("policy", last_node, every_other_node)),
    "scheduler_plugins": (8, _values("scheduler_plugins", [Crowded], [Crowded], [Tightest])),
    "score": (10, _values("score", tightest, emptiest)),
    "until": (10, _values("until", "0s", "1ms", "10s", "25s", "30s", "1h")),
    "load": (4, _values("load", 0.5, 2)),
    "limit": (4, _values("limit", 1, 4, 9)),
    "saturate": (5, _values("saturate", 50, 120)),
    "overcommit": (6, _values("overcommit", 0.5, 1.5, {"cpu": 2})),
    "tie_break": (5, _values("tie_break", "first")),
    "backlog": (5, _values("backlog", "upstream")),
    "watch_latency": (10, _values("watch_latency", "0s", "0s", "1ms", "1ms", "1ms", "1ms", "1ms", "1s")),
    "version": (8, _values("kubernetes_version", "1.34", "1.35", "1.37")),
    "feature_gates": (4, _values("feature_gates", {"GenericWorkload": True}, {"GangScheduling": False}, {"DRAExtendedResource": False})),
    "start": (3, _one_of({"start_time": "2030-06-01T12:00:00Z"}, {"start_ns": 1_800_000_000 * SECOND + 999 * MILLISECOND})),
    "zones": (2, _values("zones", 1, 3)),
    "reading": (3, _one_of({"trace_format": "table"}, {"columns": {"cpu": "cpu:%"}, "machine": {"cpu": 64}})),
    "mode": (1, _values("mode", "direct", "direct", "cluster")),
    "progress": (1, _values("progress", False, False, ignore_progress)),
    "unused by a direct replay": (2, _one_of(
        {"proxy_mode": "ipvs"}, {"images": ["*"]}, {"timeline_entries_max": 0}, {"balancing": "source-hash"},
        {"keep_decisions": True},
    )),
    "manifests": (1, _values("manifests", MANIFESTS)),
    "cluster": (2, _one_of(
        {"model": DefaultModel()}, {"kubelet": KubeletConfig(shutdown_grace_ns=5 * SECOND)}, {"controllers": "*,-job-controller"},
        {"shuffle_ties": True}, {"debug": True},
        {"scheduler_config": {"extenders": [EXTENDER]}, "extender_transport": pass_all_nodes},
    )),
}  # fmt: skip
NOT_BESIDE_ALLOCATORS = frozenset(("quotas", "policy", "autoscaler", "scheduler_plugins", "watch_latency"))


def draw_options(rng, nodes, size, without=frozenset()):
    """Return a few options other than the queue. ``without`` has names of ``OPTIONS``."""
    entries = [entry for name, entry in OPTIONS.items() if name not in without]
    options = {}
    chosen = rng.choices(entries, [weight for weight, _ in entries], k=rng.choice(size.option_counts))
    for _, draw in dict.fromkeys(chosen):  # a second draw could give one autoscaler the options of the other
        options |= draw(rng, nodes)
    return options


def draw_case(seed, size=TINY, without=frozenset()):
    """Return the case of a seed. ``without`` has names of ``OPTIONS``, or "allocator"."""
    rng = Random(f"inputs {seed // SEEDS_PER_INPUT}")
    traits = draw_traits(rng, size)
    jobs = draw_jobs(rng, traits, size)
    nodes = draw_nodes(rng, traits)
    rng = Random(seed)
    # ``allocate_at_random`` counts no devices.
    if rng.random() < 0.08 and "allocator" not in without and not traits & DEVICE_TRAITS:
        queue = _draw_allocator(rng)
        without = {*without, *NOT_BESIDE_ALLOCATORS}
    elif "services" in traits and rng.random() < 0.4:  # the later jobs then displace the endless ones
        queue = BatchQueue(rank=rng.choice(["sjf", "srtf", "las"]), suspend=True)
    else:
        queue = draw_queue(rng)
    options = {"seed": rng.randrange(3), "queue": queue, **draw_options(rng, nodes, size, without)}
    if isinstance(queue, Allocator) and queue.interval:
        options.setdefault("until", "10m")  # the run would end only after 10,000 idle rounds
    peer = rng.choices(["", "the general loop", "cluster mode"], [70, 26, 4])[0]
    if "many nodes" in traits:  # a batch queue uses its indexes from 48 nodes on
        nodes.append(nodes[0] | {"name": "spare", "count": 48, "cpu": 0.25})
        peer = "the general loop"
    return Case(jobs, nodes, options, peer)


def smaller_cases(case):
    """Yield the case without one of these: its peer, an option, a fault, a field of the queue, a column, a job or a node."""
    options = case.options
    if case.peer:
        yield case._replace(peer="")
    for name in options:
        yield case._replace(options=_without_key(options, name))
    for faults in _without_an_item(options.get("faults", [])):
        yield case._replace(options=options | {"faults": faults})
    queue = options.get("queue")
    for name in given_fields(queue) if isinstance(queue, BatchQueue | Allocator) else ():
        yield case._replace(options=options | {"queue": queue._replace(**{name: queue._field_defaults[name]})})
    for table in ("jobs", "nodes"):
        rows = getattr(case, table)
        for column in [name for name in rows[0] if name not in ("name", "arrival", "duration", "cpu")]:
            yield case._replace(**{table: [_without_key(row, column) for row in rows]})
        for fewer_rows in _without_an_item(rows):
            yield case._replace(**{table: fewer_rows})


def _without_key(mapping, key):
    return {name: value for name, value in mapping.items() if name != key}


def _without_an_item(items):
    """Yield each list that has one item less, unless it would be empty."""
    for index in reversed(range(len(items) if len(items) > 1 else 0)):
        yield items[:index] + items[index + 1 :]
