"""A batch queue's indexes of the nodes change no result in either loop, nor do its other shortcuts.

The reference is the same queue with the plain search, which visits every node and every running job. Some scenes of the array loop are also
compared with the general loop. Most scenes have few nodes, so the indexes are built from a smaller size than in a user's replay. Each theme
must reach the shortcuts that it names.

Both searches share the rules of backfilling, so one property needs no reference: a job that fits no node changes no other job's times.
"""

from contextlib import nullcontext
from typing import Any, NamedTuple

import numpy as np
import pytest
from hypothesis import Phase, example, given, note, settings
from hypothesis import strategies as st

import kubesim
from kubesim import BatchQueue
from kubesim.scheduler import ScalarPlugin
from tests.property.seeded import for_seeds
from tests.property.studies.binding_quotas import draw_quotas
from tests.property.studies.replay_cases import FPGA
from tests.studies.modes import general_loop, plain_search, queue_shortcuts

SUSPENDING = BatchQueue(suspend=True, blocking=False)
CONSERVATIVE = BatchQueue(backfill="conservative")
RESERVING = {"filtered_by_nodes", "indexed_reservations", "limits_from_bookings", "skipped_groups"}
FALLING_RANKS = ("srtf", "srtf", "sjf")  # no running job falls back in these orders, so a plan keeps its blocked jobs
SUSPENDED = {"indexed_victims", "kept_blocked_jobs", "unblocked_jobs"}
KINDS = ("pods", "gangs", "shares", "uneven", "siblings", "sharing-gangs")
FEW_NODES = (3, 9, 18)  # for the general loop, which is slower
# These keep the index of a queue that suspends. A name that repeats is drawn more often.
DISTURBANCES = ("faults", "faults", "faults", "speeds", "speeds", "checkpoints", "restarts", "policy", "after")


class Theme(NamedTuple):
    queue: BatchQueue
    shortcuts: set[str]
    kinds: tuple[str, ...] = KINDS
    indexed_nodes_min: int = 1
    work_allowance: int = 10**9
    node_counts: tuple[int, ...] = (3, 9, 18, 35, 70)
    ticks_seconds: tuple[float, ...] = (1e-6, 1, 20)  # a scene's times are multiples of one of these
    ranks: tuple[str, ...] = ("srtf", "srtf", "las", "las", "sjf")  # of a queue that suspends jobs
    disturbances: tuple[str, ...] = ()  # each scene has the first, and up to two others
    showing_seed: int = 8  # its scene reaches the shortcuts, whichever other seeds are drawn


THEMES = {
    "strict": Theme(BatchQueue(rank="sjf"), {"bounded_blocks"}),
    "overtaking": Theme(BatchQueue(blocking=False), {"bounded_blocks", "filtered_by_nodes", "skipped_groups"}),
    "backfill": Theme(BatchQueue(backfill=True), RESERVING),
    "conservative": Theme(CONSERVATIVE, {"indexed_reservations", "unmoved_reservations"}),
    "equal-times": Theme(CONSERVATIVE, {"indexed_reservations"}, kinds=("pods", "shares"), node_counts=(4, 8), ticks_seconds=(50,)),
    "no-index": Theme(CONSERVATIVE, {"scanned_reservations"}, kinds=("pods", "shares", "slots"), indexed_nodes_min=1000),
    "suspended-pods": Theme(SUSPENDING, {"indexed_victims", "spared_jobs", "repeated_plans"}, kinds=("pods", "shares")),
    "blocked-pods": Theme(SUSPENDING, SUSPENDED | {"searched_gains", "unread_nodes"}, kinds=("pods", "shares"), ranks=FALLING_RANKS),
    "blocked-gangs": Theme(SUSPENDING, SUSPENDED, kinds=("gangs",), ranks=FALLING_RANKS),
    "suspended-gangs": Theme(SUSPENDING, {"indexed_victims", "displacing_gangs"}, kinds=("gangs",)),
    "unequal-gangs": Theme(SUSPENDING, {"indexed_victims", "packed_gangs"}, kinds=("uneven",)),
    "dropped-index": Theme(SUSPENDING, {"dropped_indexes"}, work_allowance=5),
    "siblings": Theme(SUSPENDING, SUSPENDED | {"planned_siblings"}, ("siblings",), node_counts=FEW_NODES, showing_seed=0),
    "odd-gangs": Theme(SUSPENDING, SUSPENDED | {"repeated_plans"}, ("uneven", "sharing-gangs"), node_counts=FEW_NODES, showing_seed=0),
}


def disturbed(queue, shortcuts, first, others=DISTURBANCES, showing_seed=0, **fields):
    return Theme(queue, shortcuts, node_counts=FEW_NODES, disturbances=(first, *others), showing_seed=showing_seed, **fields)


ALL_DISTURBANCES = (*DISTURBANCES, "latency", "filter", "autoscaler")
DISTURBED_THEMES = {
    "overtaking-faults": disturbed(BatchQueue(blocking=False), {"bounded_blocks"}, "faults", ALL_DISTURBANCES, showing_seed=8),
    "backfill-faults": disturbed(BatchQueue(backfill=True), {"indexed_reservations", "rebuilt_trees"}, "faults", ALL_DISTURBANCES),
    "backfill-speeds": disturbed(BatchQueue(backfill=True), {"indexed_reservations"}, "speeds", ALL_DISTURBANCES),
    "conservative-speeds": disturbed(CONSERVATIVE, {"indexed_reservations"}, "speeds", ALL_DISTURBANCES, showing_seed=8),
    "suspended-faults": disturbed(SUSPENDING, SUSPENDED | {"rebuilt_trees", "set_back_residents"}, "faults", showing_seed=4),
    "suspended-speeds": disturbed(SUSPENDING, SUSPENDED, "speeds", ranks=FALLING_RANKS, showing_seed=8),
    "suspended-checkpoints": disturbed(SUSPENDING, SUSPENDED | {"nearly_fitting_jobs"}, "checkpoints", ranks=("srtf",)),
    "repeated-plans": disturbed(SUSPENDING, {"repeated_plans"}, "restarts", ("after", "policy"), kinds=KINDS[2:], ticks_seconds=(20,)),
}


class Scene(NamedTuple):
    jobs: dict[str, Any]
    nodes: list[dict[str, Any]]
    options: dict[str, Any]


def draw_nodes(rng, count):
    """Return nodes of two sizes, whose pools are interleaved."""
    nodes = []
    for row in range(count):
        cores = int(rng.choice([16, 16, 24]))
        labels = {"pool": f"p{rng.integers(2)}", "cores": str(cores)}
        nodes.append({"name": f"n{row}", "cpu": cores, "memory_gib": 64, "gpu": 4, "labels": labels})
    return nodes


def draw_requests(rng, kind, count):
    if kind == "slots":  # only the number of Pods matters, so the queue merges the nodes
        return {"cpu": np.full(count, 8), "instances": rng.integers(1, 6, count), "gang": np.full(count, True)}
    jobs = {
        "cpu": rng.uniform(1, 17, count).round(rng.choice([0, 2])),
        "memory_gib": rng.choice([0, 4, 5, 16, 18, 40, 64], count),
    }
    if rng.random() < 0.4:
        selectors = ["pool=p0", "pool=p1", "", "cores=16"][: rng.integers(2, 5)]  # the index depends on how much they overlap
        jobs["node_selector"] = rng.choice(selectors, count).tolist()
    if kind == "gangs":
        return jobs | {"instances": rng.choice([1, 1, 2, 3, 5], count), "gang": np.full(count, True)}
    if kind == "uneven":
        gpus = rng.choice([1, 1, 1, 2, 5, 7], count)
        return jobs | {"gpu": gpus, "split_over_nodes": (gpus + 3) // 4}
    if kind in ("shares", "sharing-gangs"):
        jobs["cpu"] /= 2
        jobs["gpu"] = rng.choice([0, 0.3, 0.5, 0.7, 1, 2, 4], count)
    if rng.random() < 0.3:
        jobs["priority"] = rng.choice([-1, 0, 0, 10**9], count)
    if kind in ("siblings", "sharing-gangs"):
        jobs["instances"] = rng.choice([1, 1, 2, 3, 6], count)
        jobs["gang"] = rng.random(count) < (0.2 if kind == "siblings" else 0.8)
    elif rng.random() < 0.15:
        jobs["instances"] = rng.choice([1, 1, 2], count)
    return jobs


def draw_times(rng, count, span_seconds, ticks_seconds):
    """Return times that are often equal, or times that never are. Some jobs take no time, and some never end."""
    tick_seconds = rng.choice(ticks_seconds)
    arrivals = np.sort(rng.uniform(0, span_seconds, count)) // tick_seconds * tick_seconds
    durations = rng.uniform(0, 200, count) // tick_seconds * tick_seconds
    times = {"arrival": arrivals, "duration": durations}
    if rng.random() < 0.15:
        times["duration"] = [None if rng.random() < 0.2 else each for each in durations.tolist()]
    elif rng.random() < 0.3:
        times["time_limit"] = rng.integers(100, 300, count)
    return times


def draw_options(rng, theme):
    queue = theme.queue
    options = {}
    if queue.suspend:
        queue = queue._replace(rank=str(rng.choice(theme.ranks)), blocking=bool(rng.random() < 0.2))
    elif rng.random() < 0.3:
        queue = queue._replace(rank=str(rng.choice(["sjf", "srtf"])))
    if rng.random() < 0.15:
        queue = queue._replace(interval="30s")
    if rng.random() < 0.3:
        options["restart_cost"] = "5s"
    if rng.random() < 0.15:
        options["checkpoint"] = "40s"
        options["checkpoint_cost"] = str(rng.choice(["0s", "9s"]))
    return options | {"queue": queue}


class OnePerNode(ScalarPlugin):
    """Keeps the Pods with a label apart, which the queue can find out only by a trial."""

    name = "OnePerNode"

    def filter_node(self, pod, node):
        is_taken = any(other["metadata"]["labels"].get("alone") for other in node.pods)
        return "taken" if is_taken and pod["metadata"]["labels"].get("alone") else None


def speed_by_pool(job, placement):
    return 0.9 if placement.labels[0]["pool"] == "p0" else 1.3


def speed_by_neighbours(job, placement):
    return 2 / (1 + len(placement.neighbours))


def last_feasible(decision):
    return int(decision.feasible.nonzero()[0][-1])


def draw_faults(rng, nodes):
    """Return faults that end. A node that is down for a minute is closed, and after six minutes its Pods are evicted."""
    faults = []
    for _ in range(rng.integers(1, 7)):
        kind = str(rng.choice(["fail-node", "fail-node", "fail-node", "cordon-node", "drain-node"]))
        target = {"selector": "pool=p0"} if rng.random() < 0.15 else {"node": str(rng.choice([node["name"] for node in nodes]))}
        faults.append({"fault": kind, "at": f"{20 * rng.integers(25)}s", "duration": f"{rng.choice([20, 100, 500])}s"} | target)
    return faults


def disturb(rng, scene, name):
    """Add an option to a scene."""
    jobs, nodes, options = scene
    names = [f"j{index}" for index in range(len(jobs["cpu"]))]
    if name == "faults":
        options["faults"] = draw_faults(rng, nodes)
    elif name == "speeds":
        options["speed"] = speed_by_pool if rng.random() < 0.5 else speed_by_neighbours
    elif name == "checkpoints":
        options |= {"checkpoint": "30s", "checkpoint_cost": str(rng.choice(["2s", "25s"]))}
    elif name == "restarts":
        options["restart_cost"] = str(rng.choice(["1s", "25s"]))
    elif name == "policy":
        options["policy"] = last_feasible
    elif name == "after":  # the follower of a job that takes no time arrives in the middle of a decision
        jobs["name"] = names
        jobs["after"] = [names[index + 1] if index % 3 == 0 else "" for index in range(len(names) - 1)] + [""]
        jobs["duration"] = [0 if index % 6 == 1 else each for index, each in enumerate(jobs["duration"])]
    elif name == "latency":
        options["watch_latency"] = "1ms"
    elif name == "filter":
        jobs["labels"] = rng.choice(["alone=1", "", ""], len(names)).tolist()
        options["scheduler_plugins"] = [OnePerNode]
    elif name == "autoscaler":
        pool = {"name": "more", "max": 6, "price": 1, "labels": {"pool": "p0"}, "allocatable": {"cpu": 24, "memory": "64Gi"}}
        options |= {"autoscaler": "cluster-autoscaler", "pools": [pool]}


def draw_scene(seed, theme):
    rng = np.random.default_rng(seed)
    node_count = int(rng.choice(theme.node_counts))
    kind = rng.choice(theme.kinds)
    job_count = 40 + node_count * (2 if kind in ("gangs", "slots", "siblings", "sharing-gangs") else 4)
    jobs = draw_requests(rng, kind, job_count)
    span_seconds = job_count / node_count * rng.uniform(25, 80)
    jobs |= draw_times(rng, job_count, span_seconds, theme.ticks_seconds)
    jobs["owner"] = rng.choice(["a", "b", "c"], job_count).tolist()
    scene = Scene(jobs, draw_nodes(rng, node_count), draw_options(rng, theme))
    if kind == "uneven" and rng.random() < 0.5:  # a gang of 4 and 3 GPUs is then planned by its smaller Pod, and may be refused
        for node in scene.nodes[1:]:
            node["gpu"] = 3
    if theme.disturbances:
        for name in [theme.disturbances[0], *rng.choice(theme.disturbances, rng.integers(3))]:
            disturb(rng, scene, name)
        if None in list(jobs["duration"]):  # with an interval, jobs without an end could take turns for ever
            scene.options["until"] = "3h"
    if seed % (6 if theme.queue.suspend else 2) == 1:  # a queue that suspends has fewer shortcuts beside quotas
        scene.options.update(draw_quotas(rng, scene.jobs, scene.nodes))
    return scene


def play(scene, theme):
    """Return the results of a scene, and the shortcuts that it has taken."""
    with queue_shortcuts(theme.indexed_nodes_min, theme.work_allowance) as counts:
        results = kubesim.replay(scene.jobs, scene.nodes, **scene.options)
    return results, {name for name, count in counts.items() if count}


def check_scene(scene, theme, reference_loop=general_loop):
    """Compare a replay with its reference, and return the shortcuts that it has taken."""
    found, shortcuts = play(scene, theme)
    with reference_loop(), plain_search():
        expected, reference_shortcuts = play(scene, theme)
    assert not reference_shortcuts
    assert found.pods == expected.pods
    assert found.metrics == expected.metrics
    assert found.warnings == expected.warnings
    return shortcuts


def check_theme(theme, reference_loop, example_count):
    reached = set()

    # A smaller seed is no simpler, so nothing is shrunk.
    @settings(phases=[Phase.explicit, Phase.generate], max_examples=example_count)
    @given(seed=st.integers(0, 2**32))
    @example(seed=theme.showing_seed)
    def check(seed):
        scene = draw_scene(seed, theme)
        note(f"{len(scene.nodes)} nodes, the columns {list(scene.jobs)}, and {scene.options}")
        reached.update(check_scene(scene, theme, reference_loop))

    check()
    assert theme.shortcuts <= reached


@pytest.mark.slow
@pytest.mark.parametrize("name", THEMES)
@pytest.mark.parametrize(("reference_loop", "example_divisor"), [(general_loop, 12), (nullcontext, 2)], ids=["general-loop", "same-loop"])
def test_the_shortcuts_change_no_result(name, reference_loop, example_divisor):
    check_theme(THEMES[name], reference_loop, settings().max_examples // example_divisor + 1)


@pytest.mark.slow
@pytest.mark.parametrize("name", DISTURBED_THEMES)
def test_the_shortcuts_change_no_result_beside_other_options(name):
    check_theme(DISTURBED_THEMES[name], nullcontext, settings().max_examples // 6 + 1)


@pytest.mark.parametrize("name", [*THEMES, "backfill-speeds", "suspended-faults", "suspended-checkpoints"])
def test_one_scene_of_each_theme_takes_its_shortcuts_and_keeps_its_results(name):
    """The short suite's part of the properties above."""
    theme = (THEMES | DISTURBED_THEMES)[name]
    assert theme.shortcuts <= check_scene(draw_scene(theme.showing_seed, theme), theme, nullcontext)


def times_behind_a_blocked_job(scene, fpga_count):
    """Return the times of a scene's jobs behind one that requests FPGAs. The only node with an FPGA is busy, and is then cordoned."""
    rows = [dict(zip(scene.jobs, values)) for values in zip(*scene.jobs.values())]
    # The blocked job keeps its place, and only the first job may preempt. So all jobs get one priority.
    rows = [row | {"arrival": row["arrival"] + 10, "priority": 0, FPGA: 0} for row in rows]
    # One job outlasts the run, since a queue waits for its first job once no running job will end.
    fields = {"cpu": 1, "memory_gib": 0, "gpu": 0, "instances": 1, "split_over_nodes": 1, "node_selector": ""}
    fields |= {"duration": 9000, "time_limit": 9900}
    long_job = rows[0] | {name: value for name, value in fields.items() if name in scene.jobs}
    earlier = [long_job | {"arrival": 0, FPGA: 1}, long_job | {"arrival": 1, FPGA: fpga_count}]
    nodes = [*scene.nodes, {"name": "special", "cpu": 1, "memory_gib": 1, FPGA: 1}]
    cordon = {"fault": "cordon-node", "node": "special", "at": "2s"}
    results = kubesim.replay(earlier + rows, nodes, faults=[cordon], tie_break="first", until="2h", **scene.options)
    return results.jobs["started"], results.jobs["ended"]


@for_seeds(3)
@example(seed=0)  # EASY backfilling
@example(seed=62)  # conservative backfilling, with gangs of unequal Pods
def test_a_job_that_has_become_too_large_delays_no_other(seed):
    """The queue gives up a job that is too large when it arrives. One that loses its nodes later stays, and must get no reservation."""
    theme = THEMES[("backfill", "backfill", "conservative", "overtaking")[seed % 4]]
    scene = draw_scene(seed, theme._replace(node_counts=(2, 3)))
    assert times_behind_a_blocked_job(scene, fpga_count=1) == times_behind_a_blocked_job(scene, fpga_count=2)


def test_an_endless_gang_of_unequal_pods_is_also_limited_on_nodes_without_a_reservation():
    sizes = {"taken": 8, "small": 2, "first": 4, "second": 4}
    nodes = [{"name": name, "cpu": 64 if name == "small" else 8, "memory_gib": 64, "gpu": gpus} for name, gpus in sizes.items()]
    jobs = {"arrival": [0, 1, 2], "duration": [100, 100, None], "cpu": [4] * 3, "gpu": [8, 8, 5], "split_over_nodes": [1, 1, 2]}
    check_scene(Scene(jobs, nodes, {"queue": "backfill"}), THEMES["backfill"])


def test_an_endless_gang_of_unequal_pods_does_not_wait_for_a_job_of_another_pool():
    """The third job needs 3 and 2 GPUs. The second is blocked, but competes for none of its nodes."""
    shapes = {"taken": (8, "a"), "small": (2, "b"), "medium": (4, "b")}
    nodes = [{"name": name, "cpu": 8, "memory_gib": 64, "gpu": gpus, "labels": {"pool": pool}} for name, (gpus, pool) in shapes.items()]
    jobs = {"arrival": [0, 1, 2], "duration": [100, 100, None], "cpu": [4] * 3, "gpu": [8, 8, 5], "split_over_nodes": [1, 1, 2]}
    scene = Scene(jobs | {"node_selector": ["pool=a", "pool=a", "pool=b"]}, nodes, {"queue": "backfill"})
    results, _ = play(scene, THEMES["backfill"])
    assert results.jobs["started"] == [0, 100, 2]
    check_scene(scene, THEMES["backfill"])


def test_a_reservation_fits_into_a_gap_of_exactly_its_length():
    """The fourth job is booked from 50 s to 100 s, when the third starts. That keeps the fifth from starting at once."""
    jobs = {"arrival": [0, 0, 1, 2, 3], "duration": [100, 50, 10, 50, 70], "cpu": [2, 1, 4, 2, 1]}
    scene = Scene(jobs, [{"name": "only", "cpu": 4, "memory_gib": 64}], {"queue": CONSERVATIVE})
    results, _ = play(scene, THEMES["no-index"])
    assert results.jobs["started"] == [0, 0, 100, 50, 110]
