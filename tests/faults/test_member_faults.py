"""The faults of etcd's members, on a cluster with three control planes."""

import pytest

from kubesim import Cluster, ScenarioError
from kubesim.kernel.time import MILLISECOND


@pytest.fixture
def cluster():
    return Cluster(nodes=1, control_planes=3)


def test_members_are_partitioned_and_other_hosts_reach_all(cluster):
    def reached():
        return [cluster.parts.network.reaches("master-1/etcd", place) for place in ("master-2/etcd", "master-3/etcd", "lb-1")]

    number = cluster.inject("partition-members", groups=[["master-1"]])
    cluster.run_for("1s")
    assert reached() == [False, False, True]
    cluster.faults.end(number)
    assert reached() == [True, True, True]


def test_overlapping_faults_of_a_clock_and_a_disk_combine(cluster):
    member = cluster.parts.etcd_cluster.member("master-1/etcd")
    usual = member.disk.profile
    for duration, rate, latency in (("2s", 0.1, "9ms"), ("4s", -0.02, "3ms")):
        cluster.inject("drift-clock", host="master-1", rate=rate, duration=duration)
        cluster.inject("slow-etcd-disk", host="master-1", latency=latency, duration=duration)
    seen = []
    for duration in ("1s", "2s", "2s"):
        cluster.run_for(duration)
        seen.append((member.clock.rate_ppm, member.disk.profile.fsync_ns))
    assert seen == [(80_000, 9 * MILLISECOND), (-20_000, 3 * MILLISECOND), (0, usual.fsync_ns)]


def test_a_lossy_link_outlasts_a_slow_one_and_then_ends(cluster):
    counts = cluster.parts.network.counts
    cluster.inject("lossy-links", host="master-1", loss=0.5, duration="6s")
    cluster.inject("slow-host", host="master-1", latency="5ms", duration="1s")
    lost = []
    for duration in ("2s", "5s", "5s"):
        cluster.run_for(duration)
        lost.append(counts.lost)
    assert lost[0] < lost[1] == lost[2]


def test_a_host_without_a_member_and_a_host_in_two_groups_are_refused(cluster):
    with pytest.raises(ScenarioError, match="lb-1 runs no etcd member"):
        cluster.inject("drift-clock", host="lb-1", rate=0.1)
    with pytest.raises(ScenarioError, match="master-1 is listed twice"):
        cluster.inject("partition-members", groups=[["master-1"], ["master-1"]])
