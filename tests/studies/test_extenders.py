"""Replays with a scheduler extender, behind each kind of queue."""

import pytest

from kubesim import BatchQueue, replay
from kubesim.testing import builders

CONFIG = {"extenders": [{"urlPrefix": "http://extender", "filterVerb": "filter", "nodeCacheCapable": True}]}
NODES = [builders.node(f"n{number}", cpu=4) for number in range(4)]
JOBS = [{"arrival": 10 * number, "duration": 200 - 30 * number, "cpu": 3} for number in range(6)]
SRTF = BatchQueue(rank="srtf", suspend=True)


def replay_with(keep, queue, jobs=JOBS):
    def transport(url, body, timeout_ns):
        return {"NodeNames": keep(body["NodeNames"])}

    return replay(jobs, NODES, queue=queue, scheduler_config=CONFIG, extender_transport=transport)


@pytest.mark.slow
@pytest.mark.parametrize("queue", ["kubernetes", "fifo", "backfill", SRTF])
@pytest.mark.parametrize(
    ("keep", "usable_nodes"), [(lambda names: names[-1:], NODES), (lambda names: [name for name in names if name >= "n2"], NODES[2:])]
)
def test_jobs_end_as_on_the_nodes_that_the_extender_accepts(keep, usable_nodes, queue):
    assert replay_with(keep, queue).jobs["ended"] == replay(JOBS, usable_nodes, queue=queue).jobs["ended"]


def test_a_suspending_queue_keeps_no_rejection():
    responses = [[]]  # only the first call rejects all nodes
    results = replay_with(lambda names: responses.pop() if responses else names, SRTF)
    assert None not in results.jobs["ended"]


def refuse(names):
    raise OSError("connection refused")


@pytest.mark.slow
def test_a_replay_ends_and_names_an_extender_that_is_down():
    with pytest.warns(RuntimeWarning, match="counted as the rejection of the offered nodes: connection refused"):
        results = replay_with(refuse, SRTF)
    assert any("the run stopped after 3,000 errors" in text for text in results.warnings)
