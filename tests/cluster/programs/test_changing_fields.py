"""``NotConverged`` names the fields that a program keeps changing, and no others."""

import pytest

from kubesim import Cluster, NotConverged
from kubesim.testing import Violation, builders, explore


def start_counter(cluster, interval):
    def reconcile(client, namespace, name):
        count = str(int(client.get("ConfigMap", "log")["data"]["visits"]) + 1)
        client.patch("ConfigMap", "log", {"data": {"visits": count, "views": count, "at": client.now, "owner": name}})
        return interval

    cluster.apply(builders.config_map("log", visits="0"), {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}})
    cluster.add_controller("Secret", reconcile, name="counter")
    return cluster


@pytest.mark.parametrize("interval", ["1m", "10m", pytest.param("10ms", marks=pytest.mark.slow)])
def test_counters_are_named_but_no_timestamp_or_constant(interval):
    with pytest.raises(NotConverged) as caught:
        start_counter(Cluster(nodes=0), interval).run_until_converged()
    assert str(caught.value).splitlines()[1:] == ["counter keeps changing data.views, data.visits of ConfigMap default/log"]


def test_a_program_that_has_finished_its_work_is_not_named():
    cluster = start_counter(Cluster(nodes=1), interval=None)
    cluster.inject("fail-node", node="node-1", at="1h")
    with pytest.raises(NotConverged) as caught:
        cluster.run_until_converged("5m")
    assert "keeps changing" not in str(caught.value)


@pytest.mark.slow
def test_a_search_leaves_out_the_fields_that_it_ignores():
    with pytest.raises(Violation, match=r"counter keeps changing data\.visits of ConfigMap default/log"):
        explore(lambda cluster: start_counter(cluster, "5m"), nodes=1, ignore="data.views")
