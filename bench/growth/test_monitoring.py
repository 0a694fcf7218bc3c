"""The monitoring loop at a small size."""

import pytest

from bench.growth import monitoring


@pytest.mark.slow
@pytest.mark.parametrize(("list_seconds", "has_passed"), [(1, True), (3, False)])
def test_a_list_fails_if_it_costs_over_half_of_a_new_copy(monkeypatch, list_seconds, has_passed):
    def cpu_seconds(function, *arguments):
        function(*arguments)
        return list_seconds if function is monitoring.check_running else 4

    monkeypatch.setattr(monitoring, "cpu_seconds", cpu_seconds)
    assert [verdict for verdict, _ in monitoring.judge_monitoring([], 40, seed=1)] == [has_passed] * 2
