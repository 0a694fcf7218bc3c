"""A replay with an autoscaler ends, and says why, however short or long the durations in its settings are."""

import pytest

from kubesim import BatchQueue, compare, replay
from kubesim.testing import builders
from kubesim.workload.traces.trace import RUN_FOR
from tests.studies.modes import assert_equal_results

pytestmark = pytest.mark.slow

LONGEST = "2562047h"
STOPPED = "node after node expired or was not ready in time"
STAGGERED = [{"arrival": arrival, "duration": 3600, "cpu": 3} for arrival in (0, 400)]
FIXED_NODES = [{"name": "fixed", "cpu": 4, "memory": "16Gi"}]
RARE_FAILURES = {"fault": "random-failures", "mtbf": "300d", "mttr": "10m"}


def pool(name="general", price=1, **more):
    return {"name": name, "price": price, "allocatable": {"cpu": 4, "memory": "16Gi"}, **more}


def node_pool(name, expire_after, consolidate_after, **more):
    spec = {"template": {"spec": {"expireAfter": expire_after}}, "disruption": {"consolidateAfter": consolidate_after}, **more}
    return {"apiVersion": "karpenter.sh/v1", "kind": "NodePool", "metadata": {"name": name}, "spec": spec}


def karpenter(jobs, pools, expire_after="720h", consolidate_after="0s", **options):
    node_pools = [node_pool("main", expire_after, consolidate_after)]
    return replay(jobs, autoscaler="karpenter", pools=pools, autoscaler_options={"node-pools": node_pools}, **options)


def test_overlapping_launches_that_all_time_out_end_the_replay_in_both_modes():
    direct, cluster = (karpenter(STAGGERED, [pool(provision_time="20m")], mode=mode) for mode in ("direct", "cluster"))
    assert STOPPED in str(direct.warnings)
    assert direct.metrics["jobs_unscheduled"] == 2
    assert_equal_results(direct, cluster)


@pytest.mark.parametrize("autoscaler", ["karpenter", "cluster-autoscaler"])
def test_slow_pools_that_take_turns_end_the_replay(autoscaler):
    pools = [pool(name, provision_time="20m") for name in "abcd"]
    assert STOPPED in str(replay(STAGGERED[:1], autoscaler=autoscaler, pools=pools).warnings)


def test_a_run_with_a_length_is_not_stopped():
    results = karpenter(STAGGERED, [pool(provision_time="20m")], until="12h")
    assert results.metrics["duration_seconds"] == 12 * 3600
    assert STOPPED not in str(results.warnings)


def test_a_replay_waits_for_the_fallback_to_a_faster_pool():
    results = karpenter(STAGGERED * 20, [pool(provision_time="20m"), pool("fast", price=2)])
    assert results.metrics["launches_failed"] >= 20
    assert results.metrics["jobs_unfinished"] == 0


@pytest.mark.parametrize(
    "faults",
    [
        [{"fault": "stock-out", "pool": name, "at": "12h"} for name in "ab"],
        [{"fault": "stock-out", "pool": "b"}, {"fault": "stock-out", "pool": "fast", "duration": "12h"}, RARE_FAILURES],
    ],
)
def test_a_replay_waits_for_a_fault_to_begin_or_end(faults):
    pools = [pool("a", provision_time="20m"), pool("b", provision_time="20m"), pool("fast", price=2)]
    results = karpenter(STAGGERED, pools, faults=faults)
    assert results.metrics["duration_seconds"] > 12 * 3600
    assert results.metrics["jobs_unfinished"] == 0


def test_a_replay_waits_for_a_long_repair():
    jobs = [{**job, "duration": 30_000} for job in STAGGERED]
    failures = {"fault": "random-failures", "mtbf": "6h", "mttr": "12h", "repair": "fixed"}
    results = karpenter(jobs, [pool(provision_time="20m")], nodes=FIXED_NODES, checkpoint="10m", faults=[failures])
    assert results.metrics["jobs_unfinished"] == 0


def test_faults_without_an_end_do_not_keep_futile_launches_going():
    faults = [{"fault": "stock-out", "pool": "fast"}, RARE_FAILURES]
    assert STOPPED in str(karpenter(STAGGERED, [pool(provision_time="20m"), pool("fast")], faults=faults).warnings)


def test_a_replay_waits_for_the_next_interval_of_its_queue():
    jobs = [{**job, "duration": 300} for job in STAGGERED]
    queue = BatchQueue(interval="12h")
    assert karpenter(jobs, [pool()], "25m", queue=queue).metrics["jobs_unfinished"] == 0


def test_a_job_whose_pods_end_between_the_timeouts_makes_progress():
    jobs = [{"arrival": 0, "duration": 20, "cpu": 3, "instances": 40}]
    results = karpenter(jobs, [pool(max=1)], "25m", queue=BatchQueue(interval="1h"))
    assert results.metrics["jobs_unfinished"] == 0


def test_a_replay_waits_for_a_pod_of_the_manifests_to_free_its_node():
    jobs = [{**job, "arrival": job["arrival"] + 60} for job in STAGGERED]
    variant = {"autoscaler": "karpenter", "pools": [pool(provision_time="20m")], "nodes": FIXED_NODES}
    other = builders.pod("other", cpu="3")
    other["metadata"]["annotations"] = {RUN_FOR: "10h"}
    other["spec"]["restartPolicy"] = "Never"
    comparison = compare({"one": variant, "two": variant}, trace=jobs, manifests=[other], seeds=1)
    assert list(comparison.runs["jobs_unfinished"]) == [0, 0]


def test_jobs_that_save_their_work_outlast_many_nodes():
    results = karpenter(STAGGERED, [pool()], "4m", checkpoint="30s")
    assert results.metrics["nodes_removed"] > 40
    assert results.metrics["jobs_unfinished"] == 0


@pytest.mark.parametrize("expire_after", ["0s", "1m", "119800ms", "2m", "3m"])
def test_a_node_expires_even_if_it_is_not_ready_by_then(expire_after):
    results = karpenter(STAGGERED, [pool()], expire_after)
    assert results.metrics["jobs_unfinished"] == 2
    assert "expireAfter" in str(results.warnings)


def test_the_longest_wait_for_consolidation_keeps_the_node():
    jobs = [{"arrival": arrival, "duration": 60, "cpu": 1} for arrival in (0, 3600)]
    assert karpenter(jobs, [pool()], consolidate_after=LONGEST).metrics["nodes_removed"] == 0


def test_the_longest_recheck_timeout_keeps_no_replay_running():
    jobs = [{"arrival": 0, "duration": duration, "cpu": 0.5} for duration in (3600, None)]
    options = {"unremovable-node-recheck-timeout": LONGEST}
    results = replay(jobs, autoscaler="cluster-autoscaler", pools=[pool()], autoscaler_options=options)
    assert 3600 < results.metrics["duration_seconds"] < 5000


@pytest.mark.parametrize(
    "options",
    [
        {"autoscaler_options": {"new-pod-scale-up-delay": LONGEST}},
        {"autoscaler_options": {"max-node-provision-time": LONGEST}, "pools": [pool(provision_time=LONGEST)]},
        {"autoscaler": "karpenter", "autoscaler_options": {"batch-idle-duration": LONGEST, "batch-max-duration": LONGEST}},
        {"faults": [{"fault": "stock-out", "duration": LONGEST}]},
        {"faults": [{"fault": "stock-out"}, {"fault": "stock-out", "at": LONGEST}]},
    ],
)
def test_a_replay_does_not_wait_for_a_time_that_no_run_reaches(options):
    results = replay(STAGGERED, **{"autoscaler": "cluster-autoscaler", "pools": [pool()], **options})
    assert results.metrics["duration_seconds"] < 3600
    assert "is pending at the end (2 such Pods)" in str(results.warnings)


def test_a_replay_waits_for_a_long_scale_up_delay():
    jobs = [{"arrival": 0, "duration": 600, "cpu": 3}, {"arrival": "23h", "duration": 600, "cpu": 7}]
    slow_pools = [pool(name, provision_time="20m") for name in "abcd"]
    large_pool = pool("large", allocatable={"cpu": 8, "memory": "16Gi"})
    options = {"new-pod-scale-up-delay": "24h"}
    with pytest.warns(UserWarning, match="the run may never end") as caught:
        results = replay(jobs, autoscaler="cluster-autoscaler", pools=[*slow_pools, large_pool], autoscaler_options=options)
    assert sum("may never end" in str(each.message) for each in caught) == 1
    assert results.metrics["jobs_unfinished"] == 0


def test_a_replay_waits_for_a_late_consolidation_that_frees_a_limit():
    jobs = [
        {"arrival": 0, "duration": None, "cpu": 1, "node_selector": "karpenter.sh/nodepool=web"},
        {"arrival": 0, "duration": 600, "cpu": 3, "node_selector": "karpenter.sh/nodepool=batch"},
        {"arrival": 1000, "duration": 600, "cpu": 7, "node_selector": "karpenter.sh/nodepool=batch"},
    ]
    pools = [pool(), pool("large", price=2, allocatable={"cpu": 8, "memory": "16Gi"})]
    node_pools = [node_pool("web", "1h", "0s"), node_pool("batch", "Never", "24h", limits={"cpu": "8"})]
    with pytest.warns(UserWarning, match="the run may never end"):
        results = replay(jobs, autoscaler="karpenter", pools=pools, autoscaler_options={"node-pools": node_pools})
    assert results.jobs["state"][2] == "Completed"


@pytest.mark.parametrize("duration", [None, 3600])
def test_overlapping_expiries_end_the_replay_if_the_jobs_left_are_endless_or_stalled(duration):
    jobs = [{"arrival": arrival, "duration": duration, "cpu": 3} for arrival in range(0, 600, 100)]
    short_job = {"arrival": 0, "duration": 10, "cpu": 1}
    assert STOPPED in str(karpenter([short_job, *jobs], [pool(provision_time="5m")], "10m").warnings)


@pytest.mark.filterwarnings("ignore::kubesim.InputWarning")
def test_a_reboot_that_leaves_the_node_ready_wakes_karpenter_in_both_modes():
    service = {"arrival": 1, "duration": None, "cpu": 2}
    nodes = [{"name": "n0", "cpu": 2, "memory_gib": 32, "gpu": 1}, {"name": "n1", "cpu": 4, "memory_gib": 8, "gpu": 0}]
    reboot = {"fault": "random-failures", "at": "5s", "mtbf": "60s", "mttr": "10s", "duration": "2m", "of": "fail-node"}
    direct, cluster = (replay([service], nodes, autoscaler="karpenter", faults=[reboot], mode=mode) for mode in ("direct", "cluster"))
    assert_equal_results(direct, cluster)
