"""The column ``topology`` keeps a gang, or each of its segments, in one domain."""

from collections import Counter

import pytest

import kubesim
from kubesim import Allocator, SteppedReplay
from kubesim.scheduler import ScalarPlugin

QUEUES = ("kubernetes", "fifo", "sjf", "backfill", "conservative", "srtf", "las", "drf", "fairshare")


def racks(cpu=1, **sizes):
    return [{"name": rack, "count": size, "cpu": cpu, "memory": "4Gi", "labels": f"rack={rack}"} for rack, size in sizes.items()]


def gang(name, arrival, duration, size, **columns):
    return {"name": name, "arrival": arrival, "duration": duration, "instances": size, "cpu": 1, "gang": True, **columns}


def racks_of(results, job):
    """Return the rack of each Pod of a job that has got a node, in the order of the attempts and of the Pods."""
    return "".join(pod["node"][0] for pod in results.pods if pod["job"] == job and pod["node"])


def starts(results):
    return [None if start is None else round(start) for start in results.jobs["started"]]


@pytest.mark.parametrize("queue", QUEUES)
def test_a_gang_waits_for_room_in_one_rack(queue):
    jobs = [
        gang("in-a", 0, 100, 1, node_selector="rack=a"),
        gang("in-b", 0, 300, 1, node_selector="rack=b"),
        gang("pair", 0, 500, 2, topology="rack"),
    ]
    results = kubesim.replay(jobs, racks(a=2, b=2), queue=queue)
    assert racks_of(results, "pair") == "aa"
    assert starts(results)[2] > 0


@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
def test_each_segment_takes_the_rack_with_the_least_room(queue, mode):
    results = kubesim.replay([gang("job", 0, 10, 16, topology="rack:4")], racks(a=13, b=3, c=9, d=5, e=5), queue=queue, mode=mode)
    assert racks_of(results, "job") == "ddddeeeecccccccc"


@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
@pytest.mark.parametrize("size", [1, 2])
def test_room_counts_pods_and_not_nodes(queue, size):
    """A segment that is larger than the job is the whole job."""
    results = kubesim.replay([gang("job", 0, 10, size, topology="rack:16")], racks(cpu=8, a=1) + racks(b=3), queue=queue)
    assert racks_of(results, "job") == "b" * size


class NotOnFirstNode(ScalarPlugin):
    name = "NotOnFirstNode"

    def filter_node(self, pod, node):
        return "it is the first" if node.name == "a-1" else None


@pytest.mark.parametrize("queue", ["kubernetes", "backfill", "srtf"])
def test_room_counts_only_feasible_nodes(queue):
    nodes = [*racks(a=2, b=3), {"name": "loose", "count": 2, "cpu": 1, "memory": "4Gi"}]
    results = kubesim.replay([gang("pair", 0, 10, 2, topology="rack")], nodes, queue=queue, scheduler_plugins=[NotOnFirstNode])
    assert racks_of(results, "pair") == "bb"


@pytest.mark.parametrize("queue", ["kubernetes", "fifo"])
def test_a_policy_chooses_within_the_rack(queue):
    def last_node(decision):
        return decision.feasible.nonzero()[0][-1]

    results = kubesim.replay([gang("pair", 0, 10, 2, topology="rack")], racks(a=3, b=4), queue=queue, policy=last_node)
    assert results.pods["node"] == ["a-3", "a-2"]


@pytest.mark.parametrize("queue", ["backfill", "conservative"])
def test_backfilling_reserves_a_rack(queue):
    jobs = [
        gang("in-a", 0, 100, 1, node_selector="rack=a"),
        gang("in-b", 0, 300, 1, node_selector="rack=b"),
        gang("pair", 1, 50, 2, topology="rack"),
        gang("long", 2, 500, 1),
        gang("later", 3, 500, 1),
        gang("short", 4, 50, 1),
    ]
    assert kubesim.replay(jobs, racks(a=2, b=2), queue=queue).jobs["started"] == [0, 0, 100, 2, 150, 4]


@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("queue", ["kubernetes", "backfill", "srtf"])
def test_a_gang_is_placed_anew_after_a_fault(queue, mode):
    faults = [{"fault": "fail-node", "node": "a-1", "at": "100s"}]
    results = kubesim.replay([gang("pair", 0, 1000, 2, topology="rack")], racks(a=2, b=3), queue=queue, faults=faults, mode=mode)
    assert racks_of(results, "pair") == "aabb"
    assert results.jobs["state"] == ["Completed"]


@pytest.mark.parametrize("queue", ["kubernetes", "fifo", "conservative", "srtf"])
@pytest.mark.parametrize(
    ("topology", "cause"),
    [("rack", "1 segment of 3 Pods, each .* the label rack"), ("rak", "no node has the label rak")],
)
def test_a_job_that_no_rack_holds_is_too_large(queue, topology, cause):
    jobs = [gang("wide", 0, 10, 3, topology=topology), gang("later", 1, 10, 4)]
    with pytest.warns(kubesim.InputWarning, match=f"job wide .* is too large for these nodes.*{cause}"):
        results = kubesim.replay(jobs, racks(a=2, b=2), queue=queue)
    assert starts(results) == [None, 1]
    assert results.jobs["total_wait"][0] is None


@pytest.mark.filterwarnings("ignore::kubesim.InputWarning")
def test_a_job_that_no_rack_holds_does_not_wait_for_a_closed_node():
    jobs = [gang("wide", 10, 10, 3, topology="rack"), gang("later", 11, 10, 1)]
    faults = [{"fault": "cordon-node", "node": "a-1", "at": "5s", "duration": "1h"}]
    assert starts(kubesim.replay(jobs, racks(a=2, b=2), queue="fifo", faults=faults)) == [None, 11]


@pytest.mark.parametrize(
    ("columns", "problem"),
    [
        ({"topology": "rack:3"}, "no whole segments"),
        ({"topology": "rack", "gang": False}, "expected gang to be true"),
        ({"topology": "rack:0"}, "1 or more"),
        ({"topology": "rack:-2"}, "1 or more"),
        ({"topology": "rack:"}, "1 or more"),
        ({"topology": "3d torus"}, "a label of the nodes"),
    ],
)
def test_a_bad_cell_is_refused_with_its_row(columns, problem):
    with pytest.raises(ValueError, match=f":2\\b.*topology.*{problem}"):
        kubesim.read_trace([gang("good", 0, 10, 2), gang("bad", 0, 10, 4) | columns])


def test_unequal_pods_are_refused():
    with pytest.raises(ValueError, match=r"topology.*different requests"):
        kubesim.replay([{"arrival": 0, "duration": 1, "cpu": 3, "split_over_nodes": 2, "topology": "rack"}], racks(cpu=4, a=2))


PAIR = [gang("pair", 0, 10, 2, topology="rack")]
POOLS = [{"name": "more", "price": 1, "max": 2, "allocatable": {"cpu": 4, "memory": "16Gi"}}]


@pytest.mark.parametrize(
    ("options", "name"),
    [
        ({"queue": Allocator(lambda decision: [2])}, "Allocator"),
        ({"autoscaler": "cluster-autoscaler", "pools": POOLS}, "autoscaler"),
        ({"external_scheduler": "true"}, "external scheduler"),
    ],
)
def test_an_option_that_would_ignore_the_column_is_refused(options, name):
    with pytest.raises(ValueError, match=f"topology.*{name}"):
        kubesim.replay(PAIR, racks(a=2), **options)


def submitted(given=(), queue="backfill"):
    return SteppedReplay(list(given), racks(a=2, b=2), decisions=None, queue=queue)


def test_a_submitted_gang_waits_for_room_in_one_rack():
    run = submitted([gang("in-a", 0, 100, 1, node_selector="rack=a"), gang("in-b", 0, 300, 1, node_selector="rack=b")])
    assert run.advance(5) == []
    pair = run.submit(name="pair", duration=10, cpu=1, instances=2, gang=True, topology="rack")
    while run.advance():
        pass
    assert run.job(pair)["started"] == 100
    assert racks_of(run.results(), "pair") == "aa"


@pytest.mark.parametrize(
    ("columns", "problem"),
    [
        ({"gang": False}, "the 2 Pods start one by one"),
        ({"instances": 3, "topology": "rack:2"}, "the 3 Pods make no whole segments"),
        ({"instances": 3}, "the nodes cannot hold"),
        ({"cpu": 2}, "the nodes cannot hold"),
        ({"gpu": 1}, "the nodes cannot hold"),
        ({"topology": "rakc"}, r"the nodes cannot hold \(rakc"),
        ({"topology": "rack:0"}, "expected a label"),
        ({"priority": 5}, "beside priorities"),
        ({"duration": None}, "beside endless jobs"),
    ],
)
def test_a_submitted_job_that_cannot_obey_the_column_leaves_the_run_unchanged(columns, problem):
    run = submitted()
    with pytest.raises(ValueError, match=f"topology.*{problem}"):
        run.submit(**{"duration": 1, "cpu": 1, "instances": 2, "gang": True, "topology": "rack"} | columns)
    assert run.submit(cpu=1, priority=5) == 0


@pytest.mark.parametrize("columns", [{"priority": -5}, {"duration": None}, {"gpu": 0.5}])
def test_a_run_with_a_topology_refuses_what_needs_the_general_loop(columns):
    with pytest.raises(ValueError, match="a topology beside"):
        submitted(PAIR).submit(**{"duration": 1, "cpu": 1} | columns)
    with pytest.raises(ValueError, match="a topology beside"):
        submitted([*PAIR, gang("other", 1, 1, 1) | columns]).advance()


def test_a_run_that_takes_jobs_needs_a_queue_and_room_for_a_topology():
    with pytest.raises(ValueError, match="a topology without a batch queue"):
        submitted(queue="kubernetes").submit(duration=1, cpu=1, topology="rack")
    with pytest.raises(ValueError, match="the nodes cannot hold"):
        submitted([gang("large", 0, 1, 3, topology="rack")]).advance()


def test_only_a_queue_that_suspends_makes_room_for_such_a_job():
    jobs = [gang("low", 0, 100, 3), gang("high", 1, 10, 2, topology="rack", priority=5)]
    with pytest.raises(ValueError, match=r"topology.*priority.*preempt"):
        kubesim.replay(jobs, racks(a=2, b=1), queue="fifo")
    results = kubesim.replay(jobs, racks(a=2, b=1), queue="srtf")
    assert starts(results) == [0, 1]
    assert racks_of(results, "high") == "aa"


def test_a_short_table_of_single_pods_obeys_the_column_after_one_without_it():
    """Such replays share their engine and their plan."""
    nodes = racks(a=3, b=1)
    for queue in ("kubernetes", "fifo"):
        for topology, rack in (("", "a"), ("rack", "b"), ("", "a")):
            results = kubesim.replay([gang("job", 0, 10, 1, topology=topology)], nodes, queue=queue, tie_break="first")
            assert racks_of(results, "job") == rack


def test_the_column_can_be_ignored():
    results = kubesim.replay([gang("four", 0, 10, 4, topology="3d torus")], racks(a=2, b=2), columns={"ignore": "topology"})
    assert Counter(racks_of(results, "four")) == {"a": 2, "b": 2}


def test_rack_size_divides_the_nodes_of_a_row():
    size = {"cpu": 1, "memory": "4Gi"}
    nodes = [{"name": "a", "count": 3, "rack_size": 2, **size}, {"name": "b", **size}, {"name": "c", "count": 2, "rack_size": 18, **size}]
    labels = [node["metadata"]["labels"].get("rack") for node in kubesim.read_trace(PAIR, nodes).nodes]
    assert labels == ["rack-1", "rack-1", "rack-2", None, "rack-3", "rack-3"]


@pytest.mark.slow
def test_the_default_queue_does_not_retry_every_waiting_gang_at_each_end():
    topologies = ("rack", "rack:2", "rack")
    jobs = [gang(f"j{number}", number, 300 + 7 * number, 4, topology=topologies[number % 3]) for number in range(45)]
    results = kubesim.replay(jobs, racks(a=5, b=6))
    assert sum(results.scheduler_routes.python.values()) < 3 * len(results.pods)
    with_all_retries = kubesim.replay(jobs, racks(a=5, b=6), backlog="upstream")
    assert starts(results) == starts(with_all_retries)


def test_a_gang_with_smaller_segments_passes_one_that_waits_for_a_rack():
    jobs = [gang("pinned", 0, 900, 1, node_selector="rack=a"), gang("first", 1, 100, 4, topology="rack")]
    jobs += [gang("held", 2, 900, 1, node_selector="rack=b"), gang("whole", 3, 10, 4, topology="rack")]
    jobs += [gang("pairs", 4, 10, 4, topology="rack:2")]
    *_, whole, pairs = starts(kubesim.replay(jobs, racks(a=4, b=4)))
    assert pairs < 200 < whole
