"""The job queue runs on both stores, and the search for growth fails if a job's cost grows."""

import pytest

from bench.etcd import job_queue
from bench.growth.store_queue import judge_store


def test_both_queues_take_the_jobs_in_order():
    ours, theirs = job_queue.queue_seconds(2000, rounds=1)
    assert len(ours) == len(theirs) == 1


def test_a_queue_that_takes_other_jobs_is_refused():
    with pytest.raises(AssertionError):
        job_queue.seconds_per_job(lambda waiting_keys, new_keys: new_keys, 2000)


@pytest.mark.parametrize(("exponent", "has_passed"), [(0, True), (1, False)])
def test_the_queue_fails_if_a_job_costs_more_after_many_others(monkeypatch, exponent, has_passed):
    monkeypatch.setattr(job_queue, "seconds_per_job", lambda run, job_count: job_count**exponent)
    assert [verdict for verdict, _ in judge_store([], 1000, seed=1)] == [has_passed]
