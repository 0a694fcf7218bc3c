"""Limits in the scheduler's configuration and plugins, at their edges and one past them."""

import numpy as np
import pytest

from kubesim.scheduler.config.configuration import ConfigurationError, read_configuration
from kubesim.scheduler.framework.pod_reads import Reads
from kubesim.scheduler.plugins.devices.capacity import _is_allowed, _rounded
from kubesim.scheduler.plugins.node_resources_balanced_allocation import _balance
from kubesim.scheduler.plugins.node_volume_limits import _has_higher_limit
from kubesim.scheduler.plugins.volumes.scores import _mean_score
from kubesim.scheduler.state.node_selector import as_int64

NANO = 10**9
STEPS = {"validRange": {"min": "2", "max": "8", "step": "3"}}
VALUES = {"validValues": ["2", "5"]}


def weighted(weight):
    return {"profiles": [{"plugins": {"score": {"enabled": [{"name": "NodeAffinity", "weight": weight}]}}}]}


@pytest.mark.parametrize(
    ("accepted", "refused"),
    [
        ({"percentageOfNodesToScore": 0}, {"percentageOfNodesToScore": -1}),
        ({"percentageOfNodesToScore": 100}, {"percentageOfNodesToScore": 101}),
        ({"podInitialBackoffSeconds": 1}, {"podInitialBackoffSeconds": 0}),
        ({"podInitialBackoffSeconds": 5, "podMaxBackoffSeconds": 5}, {"podInitialBackoffSeconds": 5, "podMaxBackoffSeconds": 4}),
        (weighted(0), weighted(-1)),
        (weighted(2**31 - 1), weighted(2**31)),
    ],
)
def test_a_setting_is_accepted_up_to_its_limit(accepted, refused):
    read_configuration(accepted)
    with pytest.raises(ConfigurationError):
        read_configuration(refused)


@pytest.mark.parametrize(
    ("text", "number"),
    [(str(2**63 - 1), 2**63 - 1), (str(2**63), None), (str(-(2**63)), -(2**63)), (str(-(2**63) - 1), None), ("+1", 1), ("--1", None)],
)
def test_gt_and_lt_compare_int64(text, number):
    assert as_int64(text) == number


@pytest.mark.parametrize(
    ("policy", "asked", "rounded", "is_allowed"),
    [
        *((STEPS, asked, rounded, rounded <= 8) for asked, rounded in ((1, 2), (2, 2), (3, 5), (5, 5), (8, 8), (9, 11))),
        *((VALUES, asked, rounded, rounded <= 5) for asked, rounded in ((1, 2), (2, 2), (3, 5), (5, 5), (6, 6))),
    ],
)
def test_a_share_of_a_device_is_rounded_up_to_its_policy(policy, asked, rounded, is_allowed):
    assert _rounded(asked * NANO, policy) == rounded * NANO
    assert _is_allowed(rounded * NANO, policy) == is_allowed


@pytest.mark.parametrize(("used", "score"), [((5,), 100), ((0, 10), 50), ((5, 5, 5), 100), ((0, 5, 10), 59), ((0, 0, 10, 20), 50)])
def test_balance_is_one_minus_the_standard_deviation(used, score):
    assert _balance([(each, 10, 1) for each in used]) == score


@pytest.mark.parametrize(("count", "wakes"), [(4, False), (5, False), (6, True)])
def test_only_a_higher_volume_limit_wakes_a_pod(count, wakes):
    old, new = ({"spec": {"drivers": [{"name": "disks", "allocatable": {"count": each}}]}} for each in (5, count))
    assert _has_higher_limit(old, new) == wakes


def test_a_value_of_which_over_64_keys_are_read_counts_as_a_whole():
    reads = Reads()
    for key in range(64):
        reads[key]
    assert not reads.is_whole
    reads[64]
    assert reads.part_of({"a": 1}) == [{"a": 1}]


def test_an_index_beyond_a_list_reads_nothing():
    reads = Reads()
    for index in (-3, -2, 1, 2):
        reads[index]
    assert reads.part_of(["a", "b"]) == {"-3": None, "-2": ["a"], "1": ["b"], "2": None}


def test_only_the_classes_of_which_a_node_has_a_request_count_in_its_volume_score():
    """Each row pair is requested and capacity, on two nodes. The score is 10 more than the percentage in use."""
    by_class = {"a": np.array([[1, 1], [2, 2]]), "b": np.array([[0, 1], [0, 5]])}
    assert _mean_score(by_class, range(10, 111)).tolist() == [60, 45]
