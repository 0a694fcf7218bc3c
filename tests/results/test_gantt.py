"""The Gantt chart of a replay's report."""

import numpy as np
import pytest

import kubesim
from kubesim.results import gantt


def chart(results):
    (section,) = gantt.jobs_on_nodes(results.pods, results.nodes, results.series)
    return section.charts[0]


def test_a_job_is_a_box_as_high_as_its_share_and_a_gang_on_neighbours_is_one():
    jobs = [{"name": "wide", "duration": 10, "cpu": 4, "instances": 2, "gang": True}, {"name": "a", "duration": 5, "cpu": 1}]
    results = kubesim.replay([{"arrival": 0, **job} for job in jobs], [{"count": 2, "cpu": 4, "memory": "8Gi"}], queue="fifo")
    (bars,) = chart(results).data
    assert (bars["hovertext"], bars["base"], bars["x"], bars["width"]) == (["wide", "a"], [0, 10], [10, 5], [2, 0.25])


@pytest.mark.slow
def test_a_large_run_shows_a_part_and_says_so():
    count = 20_000
    jobs = {"arrival": np.arange(count), "duration": 600 + np.arange(count) % 7, "cpu": np.ones(count)}
    drawn = chart(kubesim.replay(jobs, 300))
    assert 100 < len(drawn.data[0]["x"]) <= gantt.BOXES_MAX
    assert "of 300 used nodes" in drawn.title and "around the longest queue" in drawn.title
