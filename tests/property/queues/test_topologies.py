"""With any queue, each segment of a job stays in one domain, and the shortcuts change no result.

The general loop places such jobs with the plugin GangTopology, which is the reference for the array loop. The plain search is the
reference for the queue's indexes. test_plain_queue.py has the times and the nodes that the rules give.
"""

from collections import defaultdict
from random import Random

import pytest

import kubesim
from tests.property.queues.scenes import QUEUES, emptiest
from tests.property.seeded import for_seeds
from tests.property.studies import replay_cases
from tests.property.studies.replay_cases import Case
from tests.studies.modes import assert_equal_tables, general_loop, plain_search, queue_shortcuts

pytestmark = pytest.mark.filterwarnings("ignore::kubesim.InputWarning")


def draw_case(seed):
    """Racks of unequal nodes lie in two rows. The nodes of a rack are not consecutive, and may be in several blocks of 64."""
    rng = Random(seed)
    rack_count = rng.randint(2, 5)
    nodes = []
    for number in range(rng.choice([6, 9, 14, 14, 70])):
        rack = rng.randrange(rack_count)
        labels = f"rack=r{rack} row=w{rack % 2} pool={rng.choice('aab')}" if number < 2 or rng.random() < 0.95 else ""
        nodes.append({"name": f"n{number:02}", "cpu": rng.choice([4, 4, 8]), "memory_gib": 16, "labels": labels})
    scale = 4 if len(nodes) > 64 else 1
    jobs = [_draw_job(rng, number, scale) for number in range(rng.randint(6, 16))]
    options = {"queue": rng.choice(QUEUES), "seed": rng.randrange(100)}
    if rng.random() < 0.15:
        options["score"] = emptiest
    if rng.random() < 0.15:
        options |= {"quotas": {"*": {"cpu": 3 * len(nodes)}}, "borrowing": rng.random() < 0.5}
    if rng.random() < 0.2:
        kinds = rng.choices(["fail-node", "cordon-node", "drain-node"], k=2)
        options["faults"] = [{"fault": kind, "node": rng.choice(nodes)["name"], "at": rng.randrange(150), "duration": 90} for kind in kinds]
    return Case(jobs, nodes, options)


def _draw_job(rng, number, scale):
    segment_size = rng.choice([1, 1, 2, 2, 3]) * rng.choice([1, scale])
    duration = rng.choice([10, 30, 70, 200])
    job = {"name": f"j{number}", "arrival": 5 * number, "duration": duration, "time_limit": duration * rng.choice([1, 1, 3])}
    job |= {"instances": segment_size * rng.choice([1, 1, 2]), "gang": True, "cpu": rng.choice([2, 3, 4, 4]), "owner": rng.choice("ab")}
    topology = rng.choice([f"rack:{segment_size}", f"rack:{segment_size}", f"row:{segment_size}", "row", ""])
    return job | {"topology": topology, "node_selector": rng.choice(["", "", "", "pool=a"])}


def replay(case):
    return kubesim.replay(case.jobs, case.nodes, **case.options)


def check_segments(case, results):
    labels = {node["name"]: dict(pair.split("=") for pair in node["labels"].split()) for node in case.nodes}
    jobs = {job["name"]: job for job in case.jobs}
    domains = defaultdict(set)
    for pod in results.pods:
        job = jobs[pod["job"]]
        label, _, size = job["topology"].partition(":")
        if label and pod["node"]:
            segment = int(pod["name"].partition(".")[2] or 0) // int(size or job["instances"])
            domains[job["name"], pod["bound"], segment].add(labels[pod["node"]][label])
    assert all(len(each) == 1 for each in domains.values()), case


@for_seeds(12)
def test_segments_stay_in_their_domains_on_each_route(seed):
    case = draw_case(seed)
    with general_loop(), plain_search():
        expected = replay(case)
    check_segments(case, expected)
    with queue_shortcuts(indexed_nodes_min=1):
        assert_equal_tables(replay(case), expected)


def draw_backlog(seed):
    """Return a case with a long queue, in which reservations overlap in the domains, and Pods of several sizes share the nodes."""
    rng = Random(seed)
    case = draw_case(seed)
    scale = 4 if len(case.nodes) > 64 else 1
    jobs = [_draw_job(rng, number, scale) for number in range(rng.choice([25, 50]))]
    nodes = [node | {"gpu": 2} for node in case.nodes]
    options = case.options | {"queue": rng.choice(["backfill", "conservative", case.options["queue"]])}
    if rng.random() < 0.5:  # all jobs compete for the same domains
        jobs = [job | {"topology": job["topology"].replace("row:", "rack:").removeprefix("row"), "node_selector": ""} for job in jobs]
    if rng.random() < 0.2:
        jobs = [job | {"gpu": rng.choice([0, 0.3, 0.5, 1])} for job in jobs]
    if rng.random() < 0.3:
        jobs = [job | {"cancel_after": rng.choice([None, None, 20, 100])} for job in jobs]
    if rng.random() < 0.15:  # the speeds move the expected ends of the jobs without a time limit
        jobs = [job | {"time_limit": None} for job in jobs]
        options["speed"] = replay_cases.by_neighbours
    return Case(jobs, nodes, options)


def check_backlog(seed):
    """Return the shortcuts that the queue has taken."""
    case = draw_backlog(seed)
    with plain_search():
        expected = replay(case)
    with queue_shortcuts(indexed_nodes_min=1) as counts:
        assert_equal_tables(replay(case), expected)
    return counts


@for_seeds(10)
def test_the_cached_rooms_change_no_result(seed):
    check_backlog(seed)


def test_the_cases_reach_the_cached_rooms():
    counts = check_backlog(seed=0) + check_backlog(seed=5)
    assert {"counted_domains", "searched_domains", "confirmed_domains", "refused_by_preview"} <= counts.keys()


def test_many_cases_take_the_array_loop():
    assert sum(replay(draw_case(seed)).scheduler_routes.loop == "array" for seed in range(10)) >= 4
