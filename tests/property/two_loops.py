"""Play a scene in the array loop and in the general loop, and report the first thing that differs."""

from collections import Counter, defaultdict
from dataclasses import fields
from itertools import zip_longest
from math import inf
from typing import Any, NamedTuple

import numpy as np
import pytest

import kubesim
from kubesim._core.array_loop.loop import CLASS_COUNT
from kubesim.scheduler import SchedulerConfig
from kubesim.studies import workload
from kubesim.studies.configuration import configure_run
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.start import start_run
from tests.property.replay_scenes import draw_scene
from tests.studies.modes import general_loop, plain_search, queue_shortcuts

SHOWN_MAX = 8  # of the nodes, and of the neighbouring jobs
TIMES = ("created", "bound", "ready", "ended")
# With 300, searches cost about as much as a full pass, so the loop often changes its way. None keeps the true number.
PRETENDED_NODE_COUNTS = (None, 300, 100_000)
JOB_INPUTS = ("arrival", "duration", "time_limit", "pods", "gang", "priority", "cpu", "memory", "gpu")


class Played(NamedTuple):
    """One run of a scene."""

    results: kubesim.Results
    seen: list[Any]  # what else both loops must show: the digest, or each decision
    player: Any
    slice_count: int = 0  # how often the loop has stopped to check for signals
    queue_counts: Counter[str] | None = None  # how often its batch queue has taken each shortcut


def options_of(scene):
    """Return the options of one run. A scene has ``new_score`` in place of ``score``, since a score may keep state."""
    options = dict(scene.options)
    if "new_score" in options:
        options["score"] = options.pop("new_score")()
    return options


def play(scene, seed):
    """Run to the end. With an odd seed, the array loop is interrupted every few events. Most seeds make it use its indexes."""
    options = options_of(scene)
    jobs = workload.read_workload(scene.jobs, until=options.pop("until", None), faults=options.pop("faults", None))
    slices = []
    with queue_shortcuts(indexed_nodes_min=1 if seed % 4 else 1000) as queue_counts:
        run = start_run(jobs, configure_run(jobs, {"nodes": scene.nodes, **options}), seed)
        if isinstance(run.player, ArrayPlayer) and seed % 2:
            run.player.work_per_slice = seed % 20
        pretend_a_size(run.player, seed)
        results = run.finish(lambda: slices.append(run.player.now_ns))
    return Played(results, [{"digest": run.digest}], run.player, len(slices), queue_counts)


def pretend_a_size(player, seed):
    """Let the array loop use its index of the best nodes as on a large cluster, which the general loop would take long to play."""
    node_count = PRETENDED_NODE_COUNTS[seed % len(PRETENDED_NODE_COUNTS)]
    if isinstance(player, ArrayPlayer) and node_count:
        player.assume_node_count(node_count)


def step_through(scene, seed):
    """Choose half of the nodes at random, and leave the others to the scheduler."""
    rng = np.random.default_rng(seed)
    seen = []
    stepped = kubesim.SteppedReplay(scene.jobs, scene.nodes, seed, **options_of(scene))
    decision = stepped.reset()
    pretend_a_size(stepped._run.player, seed)
    while decision is not None:
        rows = decision.feasible.nonzero()[0].tolist()
        waits = (stepped.total_wait_seconds, stepped.wait_seconds)
        shown = {"Pod": decision.index, "time": decision.time, "feasible rows": rows, "waits": waits}
        if rng.random() < 0.1:
            arrays = decision.free("cpu"), decision.used("gpu"), decision.pod_count, decision.gpu_free, decision.pod_rows
            shown |= {"object": decision.pod, "nodes": decision.node_names, "arrays": [each.tolist() for each in arrays]}
        if rng.random() < 0.01:
            shown["results"] = stepped.results()
        seen.append(shown)
        decision = stepped.step(rng.choice(rows) if rng.random() < 0.5 else None)
    seen.append({"truncated": stepped.truncated, "time": stepped.time, "total wait": stepped.total_wait_seconds})
    return Played(stepped.results(), seen, stepped._run.player)


def check_drawn_scene(seed, theme):
    """Like ``check_scene``, for the scene of a seed."""
    __tracebackhide__ = True
    call = f"from tests.property.two_loops import check_drawn_scene; check_drawn_scene({seed}, {theme!r})"
    return check_scene(draw_scene(seed, theme), seed, theme, f'To repeat: python -c "{call}"')


def check_scene(scene, seed=0, theme="plain", how_to_repeat=""):
    """Fail unless both loops give the same. Return the run of the array loop."""
    __tracebackhide__ = True
    run = step_through if theme == "choices" else play
    try:
        array = run(scene, seed)
        with general_loop(), plain_search():
            general = run(scene, seed)
    except Exception as error:
        error.add_note(how_to_repeat)
        raise
    assert array.results.scheduler_routes.loop == "array", how_to_repeat
    assert general.results.scheduler_routes.loop == "general", how_to_repeat
    if theme in ("plain", "priorities", "shares", "fifo", "faults"):  # for other queues and for gangs, the general loop makes more trials
        for played in (array, general):
            played.seen.append({"attempts": played.results.scheduler_routes})
    if array.results != general.results or array.seen != general.seen:
        difference = describe_first_pod(array, general) or describe_first_value(array, general)
        pytest.fail("\n".join([*difference, *describe_setting(scene, seed), how_to_repeat]))
    return array


# ---- what a run has reached ------------------------------------------------------------------------------------------------------


def features_of(played):
    """Return for each feature of a replay whether a run has shown it."""
    trace = played.player.trace
    pods = played.results.pods
    routes = played.results.scheduler_routes
    last_pod_J = trace.first_pod_J + trace.size_J - 1
    is_uneven_J = (trace.requests_PR[trace.first_pod_J] != trace.requests_PR[last_pod_J]).any(axis=1)
    plan = played.player.shared_plan
    gangs = {job["name"] for job in played.results.jobs if job["gang"]}
    wait_reasons = " ".join(set(pods["wait_reason"]))
    return {
        "retries": routes.rejected > len(pods),
        "preemption": routes.preempting,
        "preemption among more than 64 priorities": routes.preempting and plan.priority_count > 64,
        "more masks than classes": len(plan.allowed_MB) > CLASS_COUNT,
        "a gang that waits for single GPUs": any("GPU" in pod["wait_reason"] and pod["job"] in gangs for pod in pods),
        "a gang that is preempted": any(pod["reason"] == "PreemptionByScheduler" and pod["job"] in gangs for pod in pods),
        "dependencies": trace.after_E2 is not None,
        "a checkpoint that saves a preempted Pod's work": routes.preempting and played.player.gate is None and played.player.progress,
        "more than 64 nodes": len(played.results.nodes) > 64,
        "gangs of unequal Pods": is_uneven_J.sum() > 1 and routes.rejected,
        "a GPU that is split up": "GPU" in wait_reasons,
        "a full node": "Too many pods" in wait_reasons,
        "a batch queue": "held" in wait_reasons,
        "a suspension": "Suspended" in pods["reason"],
        "a Pod that is evicted from a failed node": "DeletionByTaintManager" in pods["reason"],
        "a gang that a failed node takes down": any(pod["reason"] == "DeletionByTaintManager" and pod["job"] in gangs for pod in pods),
        "a failed node beside a batch queue": "DeletionByTaintManager" in pods["reason"] and "held" in wait_reasons,
        "a Pod that a drain evicts": "EvictionByEvictionAPI" in pods["reason"],
        "a Pod that waits for a tainted node": "taint" in wait_reasons and played.player.faults,
        "a time limit": "DeadlineExceeded" in pods["reason"],
        "a Pod that never starts": played.results.metrics["pods_unscheduled"],
    }


def shortcuts_of(played):
    """Return for each shortcut of the array loop, and each way out of one, whether a run has taken it."""
    player = played.player
    pods = played.results.pods
    counts = player.shortcut_counts()
    index = Counter(player.index_counts())
    queue = Counter(played.queue_counts)
    is_fifo = player.keeps_arrival_order
    is_sampled = player.shared_plan.sample_size < player.shared_plan.row_count
    has_zones = is_sampled and len(player.shared_plan.piece_blocks) >= len(player.shared_plan.first_pieces)
    has_logged_waits = player.has_completed_all and len(pods) == player.trace.job_count
    other_exit_count = np.isfinite(pods.array("ended")).sum() - counts["isolated_exit"]
    timeout_count = pods["reason"].count("DeadlineExceeded")
    return {
        "an isolated arrival": counts["isolated_arrival"],
        "an isolated start": counts["isolated_start"],
        "an isolated exit": counts["isolated_exit"],
        "an isolated exit at a time limit": timeout_count > other_exit_count,
        "isolated events that are interrupted": counts["isolated_exit"] and played.slice_count > len(pods),
        "isolated events beside preemptions": counts["isolated_exit"] and player.preempting_count,
        "an event that overlaps another": counts["overlaps_event"],
        "an event that overlaps a retry": counts["overlaps_retry"],
        "an event that overlaps the end of the run": counts["overlaps_horizon"],
        "an exit that overlaps another": counts["overlaps_other_exit"],
        "a start that overlaps its own exit": counts["overlaps_own_exit"],
        "fifo: a start on the only free node": counts["fifo_only_row"],
        "fifo: exits at equal times": counts["fifo_overlaps_exit"],
        "fifo: a duration of zero": is_fifo and player.done and 0 in player.trace.duration_ns_J,
        "fifo: a time limit": is_fifo and timeout_count,
        "fifo: the end of the run": is_fifo and not player.done,
        "fifo: interrupted": is_fifo and played.slice_count > len(pods),
        "a query that is kept": 0 < counts["built_query"] < player.placed_count,
        "a query that is built again": counts["built_query"] > 1,
        "a sample that leaves nodes unscored": is_sampled and player.shared_plan.row_count > 128,
        "a sample in another order than the rows": has_zones,
        "a sample that finds no node": is_sampled and player.rejected_count,
        "index: a best node": index["found_row"],
        "index: no node": index["found_no_row"],
        "index: beside nominated Pods": index["found_row"] and player.preempting_count,
        "index: shared GPUs": index["found_row"] and player.shared_plan.shares_gpus,
        "index: a search that gives up": index["gave_up"],
        "index: dearer than the cache or a full pass": index["too_costly"] and index["found_row"],
        "index: a score for another resource": index["other_resource"],
        "index: a score that is not linear": index["no_linear_score"],
        "index: too many kinds of node": index["too_many_kinds"],
        "index: a node without memory": index["missing_resource"],
        "batch queue: a group of nodes without room": queue["skipped_groups"],
        "batch queue: a job that stays blocked": queue["kept_blocked_jobs"],
        "batch queue: a blocked job that fits again": queue["unblocked_jobs"],
        "batch queue: a search of the nodes that gained room": queue["searched_gains"],
        "batch queue: a node that is too dear by its old keys": queue["unread_nodes"],
        "waits from the log": has_logged_waits,
        "waits from a log in another order": has_logged_waits and pods["job"] != played.results.jobs["name"],
    }


def never_true(findings):
    """Return the keys whose value is false in all of some dicts."""
    return [name for name in findings[0] if not any(each[name] for each in findings)]


# ---- the report of a failure -----------------------------------------------------------------------------------------------------


def describe_first_pod(array, general):
    """Return lines about the attempt that differs at the earliest time, or none if all are equal."""
    found, expected = ({(pod["name"], pod["attempt"]): pod for pod in each.results.pods} for each in (array, general))
    pairs = [(found.get(key, {}), expected.get(key, {})) for key in expected | found if found.get(key) != expected.get(key)]
    if not pairs:
        return []
    pair = min(pairs, key=time_of_difference)
    pod = pair[1] or pair[0]
    time = time_of_difference(pair)
    jobs = {job["name"]: job for each in (array, general) for job in each.results.jobs}
    neighbours = [other for other in expected.values() if other is not pod and is_near(other, time)]
    trace = array.player.trace
    template = trace.templates[trace.template_J[list(jobs).index(pod["job"])]]
    return [
        f"The loops first differ in attempt {pod['attempt']} of Pod {pod['name']}:",
        *describe_values(*pair),
        f"Its job: {text_of(jobs[pod['job']], JOB_INPUTS)}, spec={template.spec}",
        f"That attempt in the general loop: {text_of(pair[1], (*TIMES, 'node'))}",
        f"Other Pods with an event within 3 ms of {time} s, in the general loop: {len(neighbours)}",
        *(f"  {text_of(other, ('name', *TIMES, 'node', 'cpu', 'memory', 'gpu'))}" for other in neighbours[:SHOWN_MAX]),
    ]


def time_of_difference(pair):
    """Return the earliest time that two versions of an attempt disagree on. One that differs only in a reason counts as the last."""
    found, expected = pair
    names = [name for name in TIMES if found.get(name) != expected.get(name)]
    if found.get("node") != expected.get("node"):
        names.append("bound")
    if not found or not expected:  # behind a batch queue, "created" is the arrival, which may be long before the difference
        names.remove("created")
    return min((pod[name] for pod in pair for name in names if pod.get(name) is not None), default=inf)


def is_near(pod, time):
    return any(pod[name] is not None and abs(pod[name] - time) <= 0.003 for name in TIMES)


def describe_first_value(array, general):
    """Return lines about the first row of any other table, or the first decision, that differs."""
    found_parts = parts_of(array)
    for part, expected_rows in parts_of(general).items():
        for index, (found, expected) in enumerate(zip_longest(found_parts.get(part, ()), expected_rows, fillvalue={})):
            if found != expected:
                return [f"The loops first differ in row {index} of {part}:", *describe_values(found, expected), f"That row: {expected}"]
    return ["The results of the loops differ outside their tables, metrics and warnings."]


def parts_of(played):
    results = played.results
    return results.tables | {"metrics": [results.metrics], "warnings": [{"texts": results.warnings}], "what the caller sees": played.seen}


def describe_values(found, expected):
    names = [name for name in expected | found if found.get(name) != expected.get(name)]
    return [f"  array loop:   {text_of(found, names)}", f"  general loop: {text_of(expected, names)}"]


def describe_setting(scene, seed):
    """Yield lines about the nodes and the options."""
    if isinstance(scene.nodes, list) and "status" in scene.nodes[0]:
        names_by_kind = defaultdict(list)
        for node in scene.nodes:
            names_by_kind[str(node["status"]["allocatable"] | node["spec"])].append(node["metadata"]["name"])
        for kind, names in names_by_kind.items():
            yield f"Nodes {', '.join(names[:SHOWN_MAX])} ({len(names)} in all): {kind}"
    else:
        yield f"Nodes: {scene.nodes}"
    options = dict(scene.options, seed=seed)
    scheduler = options.pop("scheduler_config", SchedulerConfig())
    yield f"Options: {options}"
    yield from describe_scheduler(scheduler)


def describe_scheduler(config):
    """Yield a line for each setting and each plugin that differs from the default."""
    default = SchedulerConfig()
    for name in (field.name for field in fields(config)):
        if name != "profiles" and getattr(config, name) != getattr(default, name):
            yield f"Scheduler: {name}={getattr(config, name)!r}"
    for point, names in (config.profiles[0].points or {}).items():
        if point in ("score", "postFilter"):  # the extension points at which scenes disable plugins
            yield f"Plugins at {point}: {', '.join(names) or 'none'}"
    plugins = {plugin.name: plugin for plugin in config.profiles[0].plugins}
    for plugin in default.profiles[0].plugins:
        if plugins.get(plugin.name) != plugin:
            yield f"Plugin {plugin.name}: {plugins.get(plugin.name, 'disabled')}"


def text_of(row, names):
    return ", ".join(f"{name}={row[name]!r}" for name in names if name in row) or "absent"
