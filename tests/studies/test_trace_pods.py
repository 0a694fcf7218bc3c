"""What plugins and policies see of a job in its Pod."""

import pytest

import kubesim

JOBS = [
    {"arrival": 0, "duration": 70, "time_limit": 900, "cpu": 1, "owner": "ann"},
    {"arrival": 1, "duration": 70, "time_limit": 9.5, "cpu": 1},
    {"arrival": 2, "duration": 70, "cpu": 1},
]


@pytest.mark.parametrize("mode", ["direct", "cluster"])
def test_a_pod_shows_its_time_limit_even_if_the_job_ends_in_time(mode):
    seen = []
    results = kubesim.replay(JOBS, 1, policy=lambda decision: seen.append(decision.pod["metadata"]["annotations"]), mode=mode)
    assert [each.get("kubesim.dev/time-limit") for each in seen] == ["900s", "10s", None]
    assert seen[0] == {"kubesim.dev/owner": "ann", "kubesim.dev/time-limit": "900s", "kubesim.dev/run-for": "1m10s"}
    assert results.jobs["state"] == ["Completed", "TimedOut", "Completed"]
