"""Draw a case for the plain queue, and compare the model's starts with kubesim's."""

from collections import Counter
from math import inf
from random import Random
from typing import NamedTuple

import kubesim
from kubesim.scheduler import ScalarPlugin, Scope
from tests.property.queues.plain_queue import QUEUES, Outage, Srtf
from tests.property.queues.plain_room import WHOLE, Job, Node, Quotas
from tests.property.queues.scenes import Difference

# The chance of a job to be unlike the others. In a mixed trace, the queue goes from slots to nodes and back.
ODD_CHANCES = {"alike": 0, "unlike": 0.7, "mixed": 0.1}
CHANCES = {
    "cordons": 0.2, "drains": 0.2, "selectors": 0.2, "filters": 0.2, "pass-all": 0.15, "policy": 0.15, "too large": 0.2, "spare": 0.15,
    "priorities": 0.3, "quotas": 0.35, "borrowing": 0.5, "gpus": 0.25, "shares": 0.3, "endless": 0.25, "cancelling": 0.3,
}  # fmt: skip
RACKS_CHANCE = 0.3
NEAR = frozenset(range(2))  # the nodes to which a selector or a filter confines a job
ANYWHERE = frozenset(range(8))
EQUAL_SCORES = {"profiles": [{"plugins": {"score": {"disabled": [{"name": "*"}], "enabled": [{"name": "TaintToleration"}]}}}]}


class Case(NamedTuple):
    queue: str
    nodes: list[Node]
    jobs: list[Job]
    outages: list[Outage]
    quotas: Quotas
    user_code: tuple[str, ...]  # some of "filters", "lasting filters", "pass-all" and "policy"

    def __str__(self):
        rows, nodes, options = arguments_of(self)
        lines = ["kubesim.replay(", "    [", *(f"        {row}," for row in rows), "    ],", f"    {nodes},"]
        lines += [f"    {name}={'EQUAL_SCORES' if value is EQUAL_SCORES else source_of(value)}," for name, value in options.items()]
        return "\n".join([*lines, ")"])


# ---- drawing -------------------------------------------------------------------------------------------------------------------------


def draw_case(seed, queue=None, kind=None, features=None):
    rng = Random(seed)
    queue = queue or _draw_queue(rng, seed)
    kind = kind or rng.choice(list(ODD_CHANCES))
    if features is None:
        features = {name for name, chance in CHANCES.items() if rng.random() < chance}
        if Random(f"racks {seed}").random() < RACKS_CHANCE:  # with numbers of its own, so that named seeds keep their cases
            features.add("racks")
    if queue not in ("fifo", "sjf"):  # the manual does not say which GPU the other queues plan for a share
        features = features - {"shares"}
    has_gpus = bool(features & {"gpus", "shares"})
    nodes = [Node(rng.choice([8, 8, 12]), has_gpus * rng.choice([2, 4, 4])) for _ in range(rng.randint(3, 5))]
    jobs = _draw_jobs(rng, kind, features)
    outages = _draw_outages(rng, features, len(nodes))
    quotas = _draw_quotas(rng, features, nodes) if "quotas" in features else Quotas()
    if "cancelling" in features:
        jobs = [job._replace(cancel_after=10 * rng.randint(0, 40)) if rng.random() < 0.4 else job for job in jobs]
    user_code = sorted(features & {"pass-all", "policy"})
    if "filters" in features:
        user_code.append(rng.choice(["filters", "lasting filters"]))
    if "racks" in features:
        nodes, jobs = _with_racks(rng, nodes, jobs, may_preempt=not issubclass(QUEUES[queue], Srtf))
    return Case(queue, nodes + [Node(1)] * ("spare" in features), jobs, outages, quotas, tuple(user_code))


def _draw_queue(rng, seed):
    """The unnamed queue draws numbers of its own, so that named seeds keep their cases."""
    queue = rng.choice(["fifo", "sjf", "backfill", "conservative", "srtf", "backfill", "conservative"])
    return "suspending fifo" if queue == "srtf" and Random(f"blocking {seed}").random() < 0.5 else queue


def _draw_jobs(rng, kind, features):
    jobs = []
    arrival = 0
    usual_gpu = WHOLE * ("gpus" in features and rng.random() < 0.5)
    for number in range(rng.randint(8, 24)):
        duration = inf if "endless" in features and rng.random() < 0.15 else 10 * rng.randint(1, 30)
        limit = duration * rng.choice([1, 1, 2, 3])
        job = Job(arrival, number, duration, limit, rng.choice([1, 1, 2, 3, 5, 8]), 2, ANYWHERE, usual_gpu)
        if rng.random() < ODD_CHANCES[kind]:
            gpus = [0] + [0, WHOLE, 2 * WHOLE] * ("gpus" in features) + [250, 400, 500, 750] * ("shares" in features)
            job = job._replace(cpu=rng.choice([3, 4, 6]), pods=rng.randint(1, 3), gpu=rng.choice(gpus))
        if features & {"selectors", "filters"} and rng.random() < 0.15:
            job = job._replace(nodes=NEAR, pods=min(job.pods, 2))
        if "too large" in features and rng.random() < 0.1:
            job = job._replace(cpu=64)
        if "priorities" in features:
            job = job._replace(priority=rng.choice([0, 0, 0, 1, 5]))
        if "quotas" in features:
            job = job._replace(owner=rng.choice("aabc"))
        jobs.append(job)
        arrival += 10 * rng.choice([0, 1, 2, 5, 12])
    return jobs


def _with_racks(rng, nodes, jobs, may_preempt):
    """A job that could preempt cannot have a topology."""
    racks = rng.choice([[0], [0, 1], [0, 1], [0, 1, 2], [0, 0, 1, None]])
    lowest = min(job.priority for job in jobs)
    chance = rng.choice([0.15, 0.7])

    def with_segment(job):
        if rng.random() > chance or (may_preempt and job.priority > lowest):
            return job
        return job._replace(segment=rng.choice([job.pods, *(size for size in range(1, job.pods) if job.pods % size == 0)]))

    return [node._replace(rack=rng.choice(racks)) for node in nodes], list(map(with_segment, jobs))


def _draw_outages(rng, features, node_count):
    """One node is out at a time. A spare node, which is too small for any Pod, gets all the cordons."""
    outages = []
    start = 5
    for evicts in [False] * 2 * bool(features & {"cordons", "spare"}) + [True] * 2 * ("drains" in features):
        start += 10 * rng.randint(0, 20)
        node = node_count if "spare" in features and not evicts else rng.randrange(node_count)
        outages.append(Outage(node, start, start + 10 * rng.randint(1, 30), evicts))
        start = outages[-1].end + 10
    return outages


def _draw_quotas(rng, features, nodes):
    cores = sum(node.cpu for node in nodes)
    totals = {"cpu": cores, "pods": cores // 2, "gpu": sum(node.gpus for node in nodes)}
    resource = rng.choice(["cpu", "cpu", "pods", "gpu" if totals["gpu"] else "cpu"])
    limits = {owner: round(totals[resource] * rng.choice([0.2, 0.3, 0.5, 0.75])) for owner in rng.choice(["abc", "abc", "ab", "a"])}
    return Quotas(resource, limits, "borrowing" in features)


def smaller_cases(case):
    """Yield a case without one of its parts. The first arrival stays at 0, since it sets the clock."""
    for name in ("user_code", "outages", "jobs"):
        items = getattr(case, name)
        for index in reversed(range(len(items))):
            smaller = case._replace(**{name: items[:index] + items[index + 1 :]})
            if smaller.jobs and smaller.jobs[0].arrival == 0:
                yield smaller
    if case.quotas.limits:
        yield case._replace(quotas=Quotas())
    if case.quotas.borrowing:
        yield case._replace(quotas=case.quotas._replace(borrowing=False))
    if len(case.nodes) > 1 and all(outage.node < len(case.nodes) - 1 for outage in case.outages):
        yield case._replace(nodes=case.nodes[:-1])
    for index, job in enumerate(case.jobs):
        for name, value in {"nodes": ANYWHERE, "gpu": 0, "priority": 0, "limit": job.duration, "cancel_after": inf, "segment": 0}.items():
            if getattr(job, name) != value:
                yield case._replace(jobs=[*case.jobs[:index], job._replace(**{name: value}), *case.jobs[index + 1 :]])


# ---- the same case in kubesim --------------------------------------------------------------------------------------------------------


class PassAll(ScalarPlugin):
    name = "PassAll"

    def filter_node(self, pod, node):
        return None


class Near(ScalarPlugin):
    name = "Near"

    def filter_node(self, pod, node):
        is_confined = pod["metadata"]["name"].startswith("near")
        return "it is too far" if is_confined and int(node.name[1:]) not in NEAR else None


class LastingNear(Near):
    """Its scope tells the queue that no Pod changes its answers."""

    name = "LastingNear"
    filter_scope = Scope.NODE


PLUGINS = {"pass-all": PassAll, "filters": Near, "lasting filters": LastingNear}


def no_choice(decision):
    return None


def source_of(value):
    if isinstance(value, list):
        return f"[{', '.join(map(source_of, value))}]"
    return getattr(value, "__name__", None) or repr(value)


def _row_of(job, has_filter):
    is_near = job.nodes == NEAR
    row = {"name": f"{'near' if is_near else 'job'}-{job.number}", "arrival": job.arrival, "instances": job.pods, "cpu": job.cpu}
    row |= {"gang": True, "duration": None if job.duration == inf else job.duration, "owner": job.owner}
    if job.cancel_after < inf:
        row["cancel_after"] = job.cancel_after
    optional = {
        "time_limit": job.limit > job.duration and job.limit,
        "gpu": job.gpu / WHOLE,
        "priority": job.priority,
        "node_selector": is_near and not has_filter and "place=near",
        "topology": job.segment and f"rack:{job.segment}",
    }
    return row | {name: value for name, value in optional.items() if value}


def _labels_of(row, node):
    place = f"place={'near' if row in NEAR else 'far'}"
    return place if node.rack is None else f"{place} rack=r{node.rack}"


def _fault_of(outage):
    kind = "drain-node" if outage.evicts else "cordon-node"
    return {"fault": kind, "node": f"n{outage.node}", "at": outage.start, "duration": outage.end - outage.start}


def arguments_of(case):
    """Return the jobs, the nodes and the options of ``replay``."""
    rows = [_row_of(job, any("filters" in name for name in case.user_code)) for job in case.jobs]
    nodes = [
        {"name": f"n{row}", "cpu": node.cpu, "memory": "64Gi", "gpu": node.gpus, "labels": _labels_of(row, node)}
        for row, node in enumerate(case.nodes)
    ]
    optional = {
        "faults": [*map(_fault_of, case.outages)],
        "quotas": {owner: {case.quotas.resource: limit} for owner, limit in case.quotas.limits.items()},
        "borrowing": case.quotas.borrowing,
        "scheduler_plugins": [PLUGINS[name] for name in case.user_code if name in PLUGINS],
        "policy": "policy" in case.user_code and no_choice,
    }
    queue = kubesim.BatchQueue(suspend=True) if case.queue == "suspending fifo" else case.queue
    options = {"queue": queue, "tie_break": "first", "scheduler_config": EQUAL_SCORES}
    return rows, nodes, options | {name: value for name, value in optional.items() if value}


def replayed(case):
    rows, nodes, options = arguments_of(case)
    pods = kubesim.replay(rows, nodes, **options).pods
    starts = zip(pods["job"], pods["bound"], pods["node"], strict=True)
    return sorted((int(job.split("-")[1]), time, int(node[1:])) for job, time, node in starts if node)


def modelled(case):
    return QUEUES[case.queue](case.nodes, case.quotas).play(case.jobs, case.outages)


def check_case(case):
    """Check that each Pod starts at the model's time, on the model's node."""
    expected = Counter(modelled(case))
    found = Counter(replayed(case))
    if found != expected:
        raise Difference(case.queue, f"only the model starts {_first(expected - found)}; only kubesim starts {_first(found - expected)}")


def _first(starts):
    if not starts:
        return "nothing"
    job, time, _ = min(starts, key=lambda start: (start[1], start))
    nodes = [f"n{node}" for *start, node in sorted(starts.elements()) if start == [job, time]]
    return f"job {job} at {time:g} s on {' '.join(nodes)}"
