"""After any changes to the nodes, the array loop's index of the best nodes gives the best rows of a pass over all nodes.

The index skips each group of nodes whose upper bound is below the best total. An upper bound that is one point too low would lose a winner
or a tie, but only where the scores round in the node's favour. So the amounts are drawn on and beside whole and half percents of a node.
The reference is the kernels' full pass, which test_scheduler_kernels.py compares with the plugins.
"""

from collections import Counter
from random import Random

import numpy as np

from kubesim import read_trace
from kubesim.scheduler import configure_scheduler
from kubesim.studies import workload
from kubesim.studies.configuration import configure_run
from kubesim.studies.replay.start import start_run
from tests.property.seeded import Counterexample, for_seeds, repeats_one_seed

GPU = "nvidia.com/gpu"
POD_COUNT = 60
STEP_COUNT = 250
# Millicores and bytes. A percent of the first nodes is a whole amount. On the last, an amount of 1 is smaller than float32's errors.
SIZES = ((8000, 200 * 2**26), (32_000, 400 * 2**28), (96_000, 2**37), (7910, 31_234_567_891), (200_000_000, 2**42 + 1))
ALWAYS_WORTH_IT = 10**9  # a full pass over this many nodes is dearer than any search


def draw_nodes(rng, sizes):
    """Return groups of nodes in a random order, so that neighbouring rows differ."""
    nodes = []
    for milli, memory in sizes:
        allocatable = {"cpu": f"{milli}m", "memory": str(memory), "pods": rng.choice(["3", "110", "110"]), GPU: rng.choice("048")}
        for _ in range(rng.choice([1, 5, 20, 90])):
            metadata = {"name": f"n{len(nodes)}", "labels": {"pool": rng.choice("aab")}}
            nodes.append({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"allocatable": allocatable}})
    rng.shuffle(nodes)
    return nodes


def draw_amount(rng, size, percent_max, has_any_fraction):
    """Return a request that is on or just beside half a percent of a size, or else any."""
    if rng.random() < 0.05:
        return 0
    percent = rng.uniform(0, percent_max) if has_any_fraction else rng.randint(1, 2 * percent_max) / 2
    return max(round(size * percent / 100) + rng.choice([-1, 0, 0, 0, 1]), 1)


def draw_trace(rng, sizes):
    selectors = rng.choice([[""], ["", "", "pool=a", "pool=b"]])
    gpus = rng.choice([[0], [0, 0, 1, 3]])
    columns = {"node_selector": rng.choices(selectors, k=POD_COUNT), "gpu": rng.choices(gpus, k=POD_COUNT)}
    trace = read_trace({"arrival": [0] * POD_COUNT, "duration": 1, "cpu": 1, **columns})
    percent_max = rng.choice([1, 4, 15, 60])
    has_any_fraction = rng.random() < 0.3
    trace.requests_PR = np.array(trace.requests_PR)
    for requests in trace.requests_PR:
        requests[:2] = [draw_amount(rng, size, percent_max, has_any_fraction) for size in rng.choice(sizes)]
    return trace


def draw_profile(rng):
    weights = rng.choice([{"cpu": 1, "memory": 1}] * 3 + [{"cpu": 1}, {"memory": 2}, {"memory": 3, "cpu": 7}, {"cpu": 1, GPU: 1}])
    resources = [{"name": name, "weight": weight} for name, weight in weights.items()]
    strategy = {"type": rng.choice(["LeastAllocated", "MostAllocated"]), "resources": resources}
    balanced = [{"name": name, "weight": 1} for name in rng.choice([["cpu", "memory"]] * 4 + [["memory", "cpu"], ["cpu"]])]
    fit_weight, balance_weight = rng.choice([(1, 1), (1, 1), (3, 2), (1, 10), (1, 0)])
    enabled = [{"name": "NodeResourcesFit", "weight": fit_weight}]
    if balance_weight:
        enabled.append({"name": "NodeResourcesBalancedAllocation", "weight": balance_weight})
    return {
        "plugins": {"score": {"disabled": [{"name": "*"}], "enabled": enabled}},
        "pluginConfig": [
            {"name": "NodeResourcesFit", "args": {"scoringStrategy": strategy}},
            {"name": "NodeResourcesBalancedAllocation", "args": {"resources": balanced}},
        ],
    }


def start_loop(trace, nodes, profile, version):
    """Return an array loop that has not run, and asks its index about every Pod."""
    config = configure_scheduler({"percentageOfNodesToScore": 100, "profiles": [profile]})
    jobs = workload.read_workload(trace)
    loop = start_run(jobs, configure_run(jobs, {"nodes": nodes, "scheduler_config": config, "kubernetes_version": version}), 0).player
    loop.assume_node_count(ALWAYS_WORTH_IT)
    return loop


def check_changes(rng, loop, **setting):
    """Add and remove Pods, and compare the index with a full pass in between."""
    placed = []
    takes_best_row = rng.random() < 0.5  # as a scheduler does, which brings many nodes close to the best total
    for _ in range(STEP_COUNT):
        pod = rng.randrange(POD_COUNT)
        found, totals = loop.compare_index(pod)
        fitting = np.flatnonzero(totals).tolist()
        best_total = max(totals)
        expected = [row for row in fitting if totals[row] == best_total]
        if found is not None and found != expected:
            rows = {row: (totals[row], loop.used_NC[row].tolist()) for row in {*found} ^ {*expected}}
            requests = loop.trace.requests_PR[pod].tolist()
            raise Counterexample("other rows", requests=requests, best_total=best_total, totals_and_usage=rows, **setting)
        candidates = expected if takes_best_row and rng.random() < 0.8 else fitting
        for row in rng.sample(candidates, min(len(candidates), rng.choice([1, 1, 4]))):
            loop.count_pod(pod, row, 1)
            placed.append((pod, row))
        removed_count = len(placed) if rng.random() < 0.003 else rng.choice([0, 0, 0, 2])
        for _ in range(min(removed_count, len(placed))):
            loop.count_pod(*placed.pop(rng.randrange(len(placed))), -1)


def test_the_index_gives_the_best_rows_of_a_full_pass():
    counts = Counter()

    @for_seeds(60)
    def check(seed):
        rng = Random(seed)
        sizes = rng.sample(SIZES, rng.choice([1, 1, 2, 3]))
        profile = draw_profile(rng)
        version = rng.choice(["1.34", "1.36", "1.36"])  # the older one scores the balance itself, and the newer one its change
        loop = start_loop(draw_trace(rng, sizes), draw_nodes(rng, sizes), profile, version)
        check_changes(rng, loop, sizes=sizes, profile=profile, version=version)
        counts.update(loop.index_counts())

    check()
    # The index answers for all Pods but those that request a scored GPU.
    assert not counts["too_costly"] + counts["gave_up"] + counts["no_linear_score"]
    assert (counts["found_row"] and counts["found_no_row"]) or repeats_one_seed()


def test_the_example_of_the_module():
    """A node has 100 cores and 100 GiB. The first three Pods are those on the nodes a, b and c."""
    trace = read_trace({"arrival": [0] * 4, "duration": 1, "cpu": [24, 32, 33, 15], "memory_gib": [36, 22, 25, 6]})
    loop = start_loop(trace, [{"count": 3, "cpu": 100, "memory_gib": 100}], {}, "1.36")
    for row in range(3):
        loop.count_pod(row, row, 1)
    assert loop.compare_index(3) == ([0], [137, 135, 133])
