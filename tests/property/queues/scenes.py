"""Draw a *scene*: a replay of 8 to 24 jobs that keep a few nodes busy, with any queue and a few features.

Each scene begins with the job "first", which sets the clock and ends after a second. Nothing else happens before ``QUIET_UNTIL``.
"""

from math import ceil
from random import Random

import kubesim
from kubesim import BatchQueue
from tests.property.studies import replay_cases
from tests.property.studies.replay_cases import FPGA, Case

QUIET_UNTIL = 100
CHANCES = {
    "alike": 0.35, "gangs": 0.5, "independent": 0.2, "unequal": 0.1, "priorities": 0.3, "selectors": 0.25, "gpus": 0.25, "shares": 0.15,
    "fpga": 0.05, "limits": 0.4, "zero": 0.1, "endless": 0.15, "too large": 0.1, "after": 0.06, "quotas": 0.3, "borrowing": 0.35,
    "faults": 0.2, "checkpoints": 0.1, "restarts": 0.15, "speed": 0.06, "score": 0.15, "policy": 0.12, "plugin": 0.08, "packing": 0.08,
    "interval": 0.08, "seeded": 0.3,
}  # fmt: skip
LATENCY_CHANCE = 0.08
AUTOSCALER_CHANCE = 0.05
NAMED_QUEUES = {
    "fifo": BatchQueue(),
    "sjf": BatchQueue(rank="sjf"),
    "backfill": BatchQueue(backfill=True),
    "conservative": BatchQueue(backfill="conservative"),
    "srtf": BatchQueue(rank="srtf", blocking=False, suspend=True),
    "las": BatchQueue(rank="las", blocking=False, suspend=True),
    "drf": BatchQueue(rank="drf", blocking=False),
    "fairshare": BatchQueue(rank="fairshare", backfill=True),
}
PACKING = {"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "MostAllocated"}}}]}]}


class Difference(Exception):
    """Two runs that should be equal are not. A search shrinks one case of each ``kind``."""

    def __init__(self, kind, details):
        super().__init__(f"{kind}\n{details}")


def least_allocated(jobs, now):
    return -jobs.priority, jobs.owner_allocated("cpu")


def least_used(jobs, now):
    return -jobs.priority, jobs.owner_usage("cpu")


QUEUES = (
    *NAMED_QUEUES,
    *("kubernetes", "backfill", "conservative") * 2,
    BatchQueue(blocking=False),
    BatchQueue(rank="sjf", backfill=True),
    BatchQueue(rank="sjf", backfill="conservative"),
    BatchQueue(rank="srtf", suspend=True),
    BatchQueue(rank="drf", backfill=True, weights={"a": 3, "*": 1}),
    BatchQueue(rank="drf", backfill="conservative"),
    BatchQueue(rank="fairshare", backfill=True, half_life=100, weights={"b": 2}),
    BatchQueue(rank="fairshare", backfill="conservative", half_life=None),
    BatchQueue(rank=replay_cases.widest, backfill=True),
    BatchQueue(rank=replay_cases.oldest_per_core),
    BatchQueue(rank=least_allocated, backfill="conservative"),
    BatchQueue(rank=least_used, blocking=False),
)


def queue_of(scene):
    """Return a scene's ``BatchQueue``, or None if it has none."""
    queue = scene.options.get("queue", "kubernetes")
    return NAMED_QUEUES.get(queue) if isinstance(queue, str) else queue


def draw_scene(seed):
    """Return the jobs, the nodes and the options of a replay. It prints as the call that repeats it."""
    rng = Random(f"scene {seed}")
    features = {name for name, chance in CHANCES.items() if rng.random() < chance}
    nodes = _draw_nodes(rng, features)
    jobs = _draw_jobs(rng, features, nodes)
    scene = Case(jobs, nodes, {"queue": rng.choice(QUEUES), **_draw_options(rng, features, jobs, nodes)})
    if "interval" in features and queue_of(scene):
        scene.options["queue"] = queue_of(scene)._replace(interval=rng.choice([30, 70]))
    _draw_surroundings(Random(f"surroundings {seed}"), scene)
    if "endless" in features and (features & {"interval", "faults"} or "autoscaler" in scene.options):
        scene.options["until"] = 3000  # the end of the run would otherwise cut off later rounds and faults
    return scene


def _draw_surroundings(rng, scene):
    """Give some queues a watch latency or an autoscaler. These draw numbers of their own, so that named seeds keep their scenes."""
    if queue_of(scene) and rng.random() < LATENCY_CHANCE:
        scene.options["watch_latency"] = rng.choice(["1ms", "1s"])
    elif queue_of(scene) and rng.random() < AUTOSCALER_CHANCE:
        pool = {"name": "more", "price": 1, "max": 2, "allocatable": {"cpu": 4, "memory": "16Gi"}}
        scene.options.update(autoscaler="cluster-autoscaler", pools=[pool])


def runs_of(scene):
    """Replay a scene. Return the start, the name, the end and the node of each Pod that has got a node, except the first job's."""
    pods = kubesim.replay(scene.jobs, scene.nodes, **scene.options).pods
    runs = zip(*(pods[name] for name in ("bound", "name", "ended", "node")), strict=True)
    return [run for run in runs if run[3] and run[1] != "first"]


def smaller_scenes(scene):
    """Yield a scene without one of its parts. What the scene promises stays: its first job, and the names that it refers to."""
    for smaller in replay_cases.smaller_cases(scene):
        names = {row["name"] for row in (*smaller.jobs, *smaller.nodes)}
        needed = {"first", *(job.get("after") for job in smaller.jobs), *(fault["node"] for fault in smaller.options.get("faults", ()))}
        if needed - {None} <= names and smaller.options.get("until") == scene.options.get("until"):
            yield smaller
    for column in dict.fromkeys(name for job in scene.jobs for name in job if name not in scene.jobs[0]):
        yield scene._replace(jobs=[{name: value for name, value in job.items() if name != column} for job in scene.jobs])


def _draw_nodes(rng, features):
    kinds = [{"cpu": rng.choice([4, 6, 8]), "memory_gib": rng.choice([8, 16])} for _ in range(rng.randint(1, 3))]
    for kind in kinds:
        if features & {"gpus", "shares"}:
            kind["gpu"] = rng.choice([1, 2, 4] if kind is kinds[0] else [0, 2])
        if "fpga" in features:
            kind[FPGA] = rng.choice([1, 2])
    count = rng.choice([1, 2, 3, 3, 4, 5])
    return [{"name": f"n{row}", "labels": f"pool={rng.choice('ab')}", **rng.choice(kinds)} for row in range(count)]


def _draw_jobs(rng, features, nodes):
    durations = rng.choice([[10, 20, 50, 100], [10, 30, 70, 200, 500], range(5, 300)])
    jobs = [{"name": f"j{number}", **_draw_job(rng, features, durations)} for number in range(rng.randint(8, 24))]
    work = sum(min(job["cpu"], 8) * job.get("instances", 1) * (job["duration"] or 0) for job in jobs)
    span = work / sum(node["cpu"] for node in nodes) / rng.choice([1, 1.5, 2, 4, 20])
    step = rng.choice([1, 1, 10])
    arrivals = sorted(int(rng.uniform(0, span) / step) * step for _ in jobs)
    for number, job in enumerate(jobs):
        job["arrival"] = QUIET_UNTIL + arrivals[number]
        if "after" in features and number and rng.random() < 0.25:
            job["after"] = f"j{rng.randrange(number)}"
    return [{"name": "first", "owner": "first", "arrival": 0, "duration": 1, "cpu": 2, "memory_gib": 1}, *jobs]


def _draw_job(rng, features, durations):
    def has(feature, chance):
        return feature in features and rng.random() < chance

    job = {"owner": rng.choice("aabc"), "duration": rng.choice(durations), "cpu": 2, "memory_gib": 1}
    if not has("alike", 0.97):
        job |= {"cpu": rng.choice([1, 1, 2, 2, 3, 4]), "memory_gib": rng.choice([1, 1, 1, 3, 5, 8])}
        if has("gpus", 0.4):
            job["gpu"] = rng.choice([1, 1, 2])
        if has("shares", 0.4):
            job["gpu"] = rng.choice([0.25, 0.4, 0.5, 0.75])
        if has("fpga", 0.3):
            job[FPGA] = 1
        if has("selectors", 0.4):
            job["node_selector"] = rng.choice(["pool=a", "pool=b"])
    if "unequal" in features:  # a table has either this column or ``instances``
        if has("unequal", 0.4) and job.get("gpu", 0) % 1 == 0:
            job |= {"cpu": rng.choice([3, 4, 5, 7]), "memory_gib": 2, "split_over_nodes": 2}
    elif has("independent", 0.3):
        job |= {"instances": rng.choice([2, 3]), "gang": False}
    elif has("gangs", 0.45) or has("alike", 0.6):
        job |= {"instances": rng.choice([2, 2, 3, 4, 6]), "gang": True}
    if has("limits", 0.7):
        job["time_limit"] = ceil(job["duration"] * rng.choice([0.5, 1, 1.5, 2, 5]))
    if has("priorities", 0.6):
        job["priority"] = rng.choice([1, 5, -3])
    if has("zero", 0.15):
        job["duration"] = 0
    if has("endless", 0.12):
        job["duration"] = None
    if has("too large", 0.1):
        job["cpu"] = 100
    return job


def _draw_options(rng, features, jobs, nodes):
    options = {"seed": rng.randrange(100)} if "seeded" in features else {"tie_break": "first"}
    if "quotas" in features:
        options |= {"quotas": _draw_quotas(rng, features, nodes), "borrowing": "borrowing" in features}
    if "faults" in features:
        options["faults"] = [_draw_fault(rng, jobs, nodes) for _ in range(rng.randint(1, 3))]
    if "checkpoints" in features:
        options |= {"checkpoint": rng.choice([20, 50]), "checkpoint_cost": rng.choice([0, 5])}
    if "restarts" in features:
        options["restart_cost"] = rng.choice([3, 30])
    if "interval" not in features and len(jobs) % 3 == 0:  # time slices that lose their work take 1,000 turns
        options["keep_progress"] = False
    if "speed" in features:
        options["speed"] = rng.choice([replay_cases.by_owner, replay_cases.by_neighbours])
    if "score" in features:
        options["score"] = rng.choice([replay_cases.tightest, emptiest])
    if "policy" in features:
        options["policy"] = replay_cases.last_node
    if "plugin" in features:
        scores = [] if "score" in features else [replay_cases.Tightest]  # that option refuses other scores
        options["scheduler_plugins"] = [rng.choice([replay_cases.Crowded, *scores])]
    if "packing" in features:
        options["scheduler_config"] = PACKING
    return options


def emptiest(pod, nodes):
    return nodes.free("cpu")


def _draw_quotas(rng, features, nodes):
    resource = rng.choice(["cpu", "cpu", "cpu", "pods", "gpu" if features & {"gpus", "shares"} else "cpu"])
    total = sum(node.get(resource, node["cpu"] // 2) for node in nodes)
    least = 4 if resource == "cpu" else 2
    owners = rng.choice(["abc", "abc", "a", "ab", "*", "a*"])
    return {owner: {resource: max(round(total * rng.choice([0.3, 0.5, 0.75])), least)} for owner in owners}


def _draw_fault(rng, jobs, nodes):
    kind = rng.choice(["fail-node", "fail-node", "cordon-node", "cordon-node", "drain-node", "shutdown-node", "flap-node"])
    at = rng.choice(jobs[1:])["arrival"] + rng.choice([0, 1, 10, 35])
    return {"fault": kind, "node": rng.choice(nodes)["name"], "at": at, "duration": rng.choice([10, 70, 500])}
