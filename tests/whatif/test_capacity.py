"""How many more fit. Each cluster has two nodes of 8 CPUs."""

import pytest

from kubesim import Cluster, whatif
from tests.snapshot.objects import daemon_set, deployment, dump, job, obj, pod, service, stateful_set
from tests.whatif.small_clusters import WEB, running, tables

pytestmark = pytest.mark.slow


def cluster_with(*objects):
    cluster = Cluster(2)
    cluster.apply(objects)
    return cluster.run_until_converged()


@pytest.mark.parametrize("workload", [pod("a", cpu="3"), deployment("a", 2, cpu="3"), stateful_set("a", 2, cpu="3"), job("a", cpu="3")])
def test_one_workload_is_counted_in_pods_and_the_cluster_stays_unchanged(workload):
    cluster = cluster_with()
    digest, answer = cluster.digest, whatif.capacity(cluster, workload)
    assert (answer.fits, answer.nodes, answer.runs_out, answer.harmful) == (4, {"node-1": 2, "node-2": 2}, {"Insufficient cpu": 2}, False)
    assert cluster.digest == digest


def test_a_mix_is_counted_in_complete_sets_beside_its_daemon_sets():
    mix = deployment("a", 3, cpu="1"), pod("b", cpu="1"), daemon_set("c", cpu="1")
    answer = whatif.capacity(cluster_with(), *mix, at_least=4)
    assert (answer.fits, answer.workloads, answer.harmful) == (3, {"default/Deployment/a": 9, "default/Pod/b": 3}, True)


def test_copies_of_a_running_pod_are_not_adopted_by_its_replica_set():
    cluster = cluster_with(deployment("web", 2, cpu="2"))
    assert whatif.capacity(cluster, cluster.list("Pod")[0]).fits == 6


def test_a_dumped_quota_limits_the_count():
    cluster = Cluster.from_snapshot(dump(cluster_with(obj("v1", "ResourceQuota", "q", spec={"hard": {"pods": "5"}}), deployment("a", 2))))
    answer = whatif.capacity(cluster, pod("b"))
    assert answer.fits == 3 and "exceeded quota" in answer.message


def test_preemption_is_told_apart():
    answer = whatif.capacity(cluster_with(deployment("low", 3, cpu="4")), pod("high", cpu="4", priorityClassName="system-node-critical"))
    assert (answer.fits, answer.fits_without_preemption, len(answer.preempted)) == (4, 1, 3)


def test_the_limit_and_bad_manifests():
    cluster = cluster_with()
    assert str(whatif.capacity(cluster, pod("a"), limit=3)) == "There is room for at least 3 more Pods."
    for source, words in ((service("a"), "nothing to count"), (pod("a", colour=1), "colour"), (pod("a", priorityClassName="x"), "name x")):
        with pytest.raises(ValueError, match=words):
            whatif.capacity(cluster, source)


def test_capacity_counts_whole_sets_of_workloads():
    answer = whatif.capacity(running("a"), deployment("web", 2, cpu="1"), deployment("db", 3, cpu="1"))
    assert (answer.unit, answer.fits, answer.required, answer.harmful) == ("set", 0, 1, True)
    answer = whatif.capacity(running("a"), deployment("web", 1, cpu="1"), deployment("db", 1, cpu="1"))
    assert tables(answer)["What fits"] == [("default/Deployment/db", 2), (WEB, 2)]


def test_capacity_keeps_a_pod_on_the_node_that_it_names():
    assert whatif.capacity(running("ab"), deployment("web", 1, cpu="1", nodeName="b")).nodes == {"b": 4}
