"""``timeline`` and ``events`` select before they build, and give what a filter of the whole result gives."""

from itertools import product

import pytest

from kubesim import Cluster
from kubesim.testing import builders

pytestmark = pytest.mark.slow
NAMESPACES = ("", "default", "shop", "absent")


@pytest.fixture(params=[1, 3], ids=["one control plane", "three"])
def cluster(request):
    cluster = Cluster(nodes=2, control_planes=request.param)
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}})
    for namespace in ("default", "shop"):
        deployment = builders.deployment("web", 10)
        deployment["metadata"]["namespace"] = namespace
        cluster.apply(deployment)
    return cluster.run_until_converged()


def test_a_timeline_has_the_selected_writes(cluster):
    entries = cluster.timeline()
    event_name = next(each.name for each in entries if each.resource == "events")
    for resource, name, namespace in product(("", "pods", "events", "deployments.apps"), ("", "web", event_name), NAMESPACES):
        expected = [each for each in entries if resource in ("", each.resource) and name in ("", each.name)]
        assert cluster.timeline(resource, name, namespace) == [each for each in expected if namespace in ("", each.namespace)]


def test_events_are_selected_by_their_reason_whether_they_are_built_or_not(cluster):
    queries = list(product(("Scheduled", "Started", "Absent"), NAMESPACES))
    unbuilt = [cluster.events(namespace=namespace, reason=reason) for reason, namespace in queries]
    expected = [[each for each in cluster.events(namespace=namespace) if each["reason"] == reason] for reason, namespace in queries]
    assert len(expected[0]) == 20
    assert unbuilt == expected
    assert [cluster.events(namespace=namespace, reason=reason) for reason, namespace in queries] == expected


def test_events_of_a_reason_are_found_while_only_a_lagging_etcd_member_runs():
    cluster = Cluster(nodes=2, control_planes=3)
    cluster.inject("partition-hosts", groups=[["master-1"]])
    cluster.run_for("1m").apply(builders.deployment("web", 3))
    cluster.run_for("1m")
    for host in ("master-2", "master-3"):
        cluster.inject("crash", component="etcd", host=host, duration="10m")
    assert len(cluster.run_for("1s").events(reason="Scheduled")) == 3
