"""A replay of jobs gives the same result in the fast *array loop*, on C structs, as in the *general loop*, on Python objects.

1. In any drawn *scene* (jobs, nodes and options), both have the same tables, metrics, warnings and digest, and offer the same decisions.
2. The scenes reach each feature and option of a replay.
3. They reach each *shortcut* of the array loop, and each case in which it must fall back from one. For example, it handles a Pod's exit
   without its list of events, unless another Pod exits at the same time. Its index of the best nodes is one too, as are those of
   its batch queues. The general loop has no shortcuts.

replay_scenes.py draws a scene from a seed and a *theme*, a feature that it is sure to have, such as gangs. two_loops.py plays it in both
loops. A failure shows the first job that differs, the nodes, the options, and a command that repeats it.
"""

import numpy as np
import pytest
from hypothesis import assume

import kubesim
from kubesim.scheduler import SchedulerConfig, configure_scheduler
from tests.property.replay_scenes import THEMES, Scene, draw_scene
from tests.property.seeded import for_seeds
from tests.property.two_loops import check_drawn_scene, check_scene, features_of, never_true, shortcuts_of

pytestmark = pytest.mark.filterwarnings("ignore:.*no duration")
EXAMPLES_PER_THEME = 25
# The general loop takes seconds for a large scene of these themes, so the short suite has only their small scenes.
COSTLY_THEMES = ("gangs", "progress")
SMALL_SCENE_PODS = 300
SLOW_THEMES = (*COSTLY_THEMES, "large", "backlog", "faults", "outages")  # the short suite plays the last four with the fixed seeds
# Claims 2 and 3 use fixed seeds, so that they cannot fail by chance.
FIXED_SEEDS = range(6)
MORE_FIXED_SEEDS = range(6, 24)
SUSPENDING_SEED = 15  # its backlog reaches each shortcut of a queue that suspends jobs
CHECKPOINTED_SEED = 20  # its Pods of several priorities have checkpoints, and no batch queue
UNINDEXED_SEEDS = (16, 43)  # their large scenes have a node without memory, and too many kinds of node for the index


@pytest.mark.parametrize("theme", [pytest.param(each, marks=pytest.mark.slow) if each in SLOW_THEMES else each for each in THEMES])
@for_seeds(EXAMPLES_PER_THEME)
def test_the_two_loops_are_equal(theme, seed):
    check_drawn_scene(seed, theme)


@pytest.mark.parametrize("theme", COSTLY_THEMES)
@for_seeds(EXAMPLES_PER_THEME)
def test_the_two_loops_are_equal_in_small_scenes(theme, seed):
    assume(draw_scene(seed, theme).jobs.pod_count <= SMALL_SCENE_PODS)
    check_drawn_scene(seed, theme)


def test_the_scenes_reach_each_feature_and_shortcut():
    runs = [check_drawn_scene(seed, theme) for seed in FIXED_SEEDS for theme in THEMES]
    # These two themes are cheap, and have the rarest fallbacks.
    runs += [check_drawn_scene(seed, theme) for seed in MORE_FIXED_SEEDS for theme in ("plain", "fifo")]
    runs += [check_drawn_scene(seed, "large") for seed in UNINDEXED_SEEDS]
    runs.append(check_drawn_scene(SUSPENDING_SEED, "backlog"))
    runs.append(check_drawn_scene(CHECKPOINTED_SEED, "priorities"))
    assert never_true([features_of(run) for run in runs]) == []
    assert never_true([shortcuts_of(run) for run in runs]) == []


def test_the_scenes_have_each_option():
    drawn = {option for seed in FIXED_SEEDS for theme in THEMES for option in draw_scene(seed, theme).options}
    assert drawn >= {"until", "tie_break", "watch_latency", "kubernetes_version", "scheduler_config"}
    assert drawn >= {"queue", "quotas", "borrowing", "checkpoint", "checkpoint_cost", "restart_cost", "faults"}


@pytest.mark.slow
def test_a_failure_shows_its_case(monkeypatch):
    """Plant a bug: the array loop takes shortest-job-first for fifo. It then starts "short" at 5 + 9 = 14 s instead of 5 s."""
    monkeypatch.setattr("kubesim.studies.replay.arrays.player.FIFO_QUEUES", [kubesim.BatchQueue(rank="sjf")])
    jobs = {"name": ["first", "long", "short"], "arrival": [0, 1, 2], "duration": [5, 9, 1], "cpu": 8}
    with pytest.raises(pytest.fail.Exception, match=r"(?s)Pod short.*bound=14.*bound=5.*arrival=2.*Nodes: 1.*'queue': 'sjf'"):
        check_scene(Scene(jobs, nodes=1, options={"queue": "sjf"}))


# ---- cases that few scenes have --------------------------------------------------------------------------------------------------
# ``check_scene`` compares the loops, and each ``assert`` shows that the case was reached. ``jobs`` is a table by columns, in seconds.
# A default node has 8 cores. The watch delivers a write after 1 ms, so a Pod is bound 1 ms after it arrives, and starts 1 ms later.


def test_an_unschedulable_status_is_rewritten_when_only_its_node_counts_change():
    """The third Pod never fits. The fourth shows that the third's status is written again, since the watch delivers both together.

    1.003 s   The scheduler hears of the first Pod's end. It writes that one node lacks memory for the third Pod, instead of two.
    1.0035 s  The fourth Pod is created, and joins that write in transit.
    1.004 s   Both are delivered, so the fourth Pod has waited 0.5 ms instead of 1 ms.
    """
    jobs = {"arrival": [0, 0, 0.5, 1.0035], "duration": [1, 9, 1, 1], "cpu": [1, 1, 99, 1], "memory_gib": [5, 5, 6, 1]}
    run = check_scene(Scene(jobs, nodes=[{"count": 2, "cpu": 8, "memory_gib": 8}], options={}))
    assert run.results.pods["wait"][3] == 0.0005


@pytest.mark.parametrize(("batch_max", "is_last_pod_rejected"), [(1, False), (256, True)])
def test_the_end_of_a_victim_is_seen_between_two_batches(batch_max, is_last_pod_rejected):
    """The second Pod evicts the first, which fills the node. Six more Pods arrive with the second.

    The scheduler tries up to ``batch_max`` Pods before it reads the watch. In one large batch, the last Pod still finds the node full.
    """
    jobs = {"arrival": [0] + [1] * 7, "duration": 9, "cpu": [8] + [1] * 7, "priority": [0, 9] + [0] * 6}
    options = {"watch_latency": "0s", "scheduler_config": SchedulerConfig(batch_max=batch_max)}
    run = check_scene(Scene(jobs, nodes=1, options=options))
    assert bool(run.results.pods["wait_reason"][7]) == is_last_pod_rejected


def test_a_periodic_retry_follows_the_other_events_of_its_instant():
    """The second Pod's retry is due just as the scheduler hears of the first Pod's end. The end comes first, so the retry succeeds."""
    # Every 30 s, the scheduler retries the Pods that have waited for 300 s. It starts 11 ms before the trace.
    retry_ms = 330_000 - 11
    delays_ms = 3  # the watch delivers the first Pod's creation, binding and end
    first_duration = (retry_ms - delays_ms) / 1000
    jobs = {"arrival": [0, 1], "duration": [first_duration, 1], "cpu": 8}
    run = check_scene(Scene(jobs, nodes=1, options={}))
    assert run.results.scheduler_routes.rejected == 1


@pytest.mark.parametrize(
    ("columns", "options"),
    [
        pytest.param({"cpu": [8, 99, 8]}, {}, id="a job that fits nowhere"),
        pytest.param({"duration": [None, 5, 5]}, {}, id="a job without an end"),
        pytest.param({"priority": [0, 0, 1]}, {}, id="priorities"),
        pytest.param({"instances": [1, 2, 1]}, {}, id="several Pods"),
        pytest.param({"name": list("abc"), "after": ["", "c", ""]}, {}, id="dependencies"),
        pytest.param({}, {"checkpoint": "2s", "checkpoint_cost": "1s"}, id="checkpoints"),
    ],
)
def test_fifo_takes_no_shortcut_with(columns, options):
    """``keeps_arrival_order`` is the shortcut that starts fifo jobs without a batch queue."""
    jobs = {"arrival": [0, 1, 2], "duration": 5, "cpu": 8} | columns
    run = check_scene(Scene(jobs, nodes=1, options={"queue": "fifo", **options}))
    assert not run.player.keeps_arrival_order


def test_fifo_first_starts_the_job_that_was_running_before_the_trace():
    trace = kubesim.read_trace({"arrival": [0, 0], "duration": 5, "cpu": 8})
    trace.done_ns_J = np.array([0, 10**9])  # the second job has already done 1 s of its work
    run = check_scene(Scene(trace, nodes=1, options={"queue": "fifo"}))
    assert run.results.jobs["wait"] == [5, 0]


def test_fifo_without_score_plugins_searches_on_after_the_only_free_node():
    """The fourth job waits for the second node. When the fifth arrives, the other two are free, and the search resumes at the third."""
    jobs = {"arrival": [0, 0, 0, 1, 6], "duration": [5, 2, 5, 9, 1], "cpu": 8}
    without_scores = configure_scheduler({"profiles": [{"plugins": {"score": {"disabled": [{"name": "*"}]}}}]})
    run = check_scene(Scene(jobs, nodes=3, options={"queue": "fifo", "scheduler_config": without_scores}))
    assert run.player.keeps_arrival_order
    assert run.results.pods["node"][3:] == run.results.pods["node"][1:3]


@pytest.mark.parametrize("seed", [100439, 100774])
def test_the_trial_of_a_job_that_may_not_be_placed_counts_as_an_attempt(seed):
    run = check_drawn_scene(seed, "fifo")
    assert draw_scene(seed, "fifo").options["borrowing"]
    assert run.results.scheduler_routes.rejected


def test_a_fault_at_the_start_precedes_the_first_arrivals():
    """The node's taint arrives after the Pods have failed, and so has them retried."""
    faults = [{"fault": "cordon-node", "node": "node-1", "duration": "1m"}]
    run = check_scene(Scene({"arrival": [0, 0], "duration": 5, "cpu": 8}, 2, {"faults": faults, "watch_latency": "0s"}), theme="faults")
    assert run.results.scheduler_routes.rejected == 2


def test_a_node_that_boots_again_fails_its_jobs_and_restarts_its_services():
    faults = [{"fault": "fail-node", "node": "node-1", "at": "10s", "duration": "2m"}]
    options = {"faults": faults, "until": "1h", "score": lambda pod, nodes: nodes.free("cpu")}
    run = check_scene(Scene({"arrival": [0, 0], "duration": [60, None], "cpu": 1}, 1, options), theme="faults")
    assert run.results.pods["phase"] == ["Failed", "Running", "Succeeded"]


def test_a_job_that_always_fails_is_given_up(monkeypatch):
    monkeypatch.setattr("kubesim._core.replay.feed.SETBACKS_MAX", 3)
    faults = [{"fault": "flap-node", "node": "node-1", "duration": "1h", "down": "10s", "up": "20s"}]
    jobs = {"name": ["a", "b"], "after": ["", "a"], "arrival": [0, 0], "duration": 60, "cpu": 1, "instances": [2, 1]}
    run = check_scene(Scene(jobs, 1, {"faults": faults}), theme="faults")
    assert any("given up" in warning for warning in run.results.warnings)


def test_endless_failures_stop_a_run_in_which_no_job_can_end(monkeypatch):
    monkeypatch.setattr("kubesim.studies.replay.player.FUTILE_FAILURES_MAX", 10)
    faults = [{"fault": "random-failures", "mtbf": "10m", "mttr": "10h"}]
    run = check_scene(Scene({"arrival": [0, 600], "duration": [5, 5], "cpu": [1, 99]}, 8, {"faults": faults}), theme="faults")
    assert any("10 failures" in warning for warning in run.results.warnings)


def test_a_job_stays_on_a_node_that_never_boots_again():
    trace = kubesim.read_trace({"arrival": [0], "duration": 60, "cpu": 1})
    trace.templates = [template._replace(spec=template.spec | {"tolerations": [{"operator": "Exists"}]}) for template in trace.templates]
    run = check_scene(Scene(trace, 1, {"faults": [{"fault": "fail-node", "node": "node-1", "at": "10s"}]}), theme="faults")
    assert any("has no power" in warning for warning in run.results.warnings)


@pytest.mark.slow
def test_a_sample_of_nodes_in_many_zones():
    """The search alternates between 20 zones of 64 nodes. The jobs fill the nodes, so the last searches go round and find too few."""
    nodes = [{"name": f"z{zone:02}", "zone": f"z{zone:02}", "count": 64, "cpu": 8, "memory_gib": 32} for zone in range(20)]
    jobs = {"arrival": np.arange(1500) / 10, "duration": 135, "cpu": [5, 6, 7] * 500}
    run = check_scene(Scene(jobs, nodes, options={"scheduler_config": configure_scheduler({"percentageOfNodesToScore": 10})}))
    assert run.results.scheduler_routes.rejected


def test_fifo_stops_after_100_years():
    nine_years = 9 * 365 * 86_400
    jobs = {"arrival": range(40), "duration": nine_years, "cpu": 8}
    run = check_scene(Scene(jobs, nodes=1, options={"queue": "fifo"}))
    assert run.player.keeps_arrival_order
    assert any("limit of 100 years" in warning for warning in run.results.warnings)
