"""A workload's ready replicas share a demand. The HPA, the metrics API and eviction see the same usage."""

import gzip
import random
from datetime import timedelta

import pandas as pd
import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import ApiError, Cluster, Table
from kubesim.controllers.horizontal_pod_autoscaler.steady import SteadyState
from kubesim.testing import builders
from tests.cluster.plane.test_metrics_api import SERVER
from tests.cluster.test_behaviors import behavior


def shop(replicas=2, limits=None, **options):
    cluster, web = Cluster(**{"nodes": 4, **options}), builders.deployment("web", replicas, cpu="500m")
    if limits:
        web["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"] = limits
    cluster.apply(web)
    return cluster.run_until_converged()


def replicas(cluster):
    return cluster.get("Deployment", "web")["spec"]["replicas"]


def usage(cluster, resource):
    return [each["containers"][0]["usage"][resource] for each in cluster.list("PodMetrics", "default")]


def with_metrics_server(cluster):
    cluster.apply(SERVER)
    return cluster.run_until("APIService v1beta1.metrics.k8s.io Available")


@pytest.mark.slow
@pytest.mark.parametrize("control_planes", [1, 3])
def test_an_hpa_follows_a_demand_also_after_its_controller_restarts(control_planes):
    cluster = shop(control_planes=control_planes)
    cluster.apply(builders.autoscaler("web", 30, cpu=50))
    cluster.set_demand("Deployment", "web", cpu=lambda seconds: 1 if seconds < 100 else 3)
    assert replicas(cluster.run_for("1m")) == 4
    cluster.inject("crash", component="kube-controller-manager", duration="5s")
    assert replicas(cluster.run_for("3m")) == 12


def test_an_hpa_notices_a_new_constant_and_a_cluster_with_a_demand_converges():
    cluster = shop()
    cluster.apply(builders.autoscaler("web", 30, cpu=50))
    for cpu, expected in (("1500m", 6), (0.5, 2), (lambda seconds: 2 + seconds / 1e6, 8)):
        cluster.set_demand("Deployment", "web", cpu=cpu)
        assert replicas(cluster.run_until_converged()) in (expected, expected + 1)


def test_an_hpa_follows_the_usage_of_a_behavior():
    cluster = shop()
    cluster.apply(behavior(usageCpu="100m"), builders.autoscaler("web", 6, cpu=50, minReplicas=2))
    assert replicas(cluster.run_for("10m")) == 2
    cluster.apply(behavior(usageCpu="500m"))
    assert replicas(cluster.run_for("10m")) == 6


OBJECT = {"describedObject": {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "name": "shop"}}
AVERAGE, VALUE = {"type": "AverageValue", "averageValue": "100"}, {"type": "Value", "value": "300"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "source", "expected"),
    [
        ("Pods", {"target": AVERAGE}, 9),
        ("External", {"target": AVERAGE}, 9),
        ("Object", {"target": AVERAGE, **OBJECT}, 9),
        ("External", {"target": VALUE}, 20),  # more replicas do not lower it
    ],
)
def test_an_hpa_reads_custom_and_external_metrics(kind, source, expected):
    cluster = shop()
    cluster.apply(builders.autoscaler("web", 20, metrics=[{"type": kind, kind.lower(): {"metric": {"name": "requests"}, **source}}]))
    cluster.set_demand("Deployment", "web", metrics={"requests": [(0, 200), ("5m", 900)], "typo": 1})
    assert replicas(cluster.run_for("15m")) == expected
    assert cluster.get("hpa", "web")["status"]["currentMetrics"][0][kind.lower()]["metric"] == {"name": "requests"}
    assert cluster.results().warnings == ["demand: no HorizontalPodAutoscaler reads the metric 'typo' of Deployment web"]


def test_a_warning_names_an_hpa_that_cannot_get_its_metric():
    cluster = shop()
    metric = {"type": "Resource", "resource": {"name": "memory", "target": {"type": "Utilization", "averageUtilization": 50}}}
    web = builders.deployment("web", 2)
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "1"}}
    cluster.apply(web, builders.autoscaler("web", 20, metrics=[metric]))
    cluster.set_demand("Deployment", "web", memory="1Gi")
    (warning,) = cluster.run_for("5m").results().warnings
    assert warning.startswith("demand: HorizontalPodAutoscaler web cannot scale: ") and "missing request for memory" in warning


def test_shares_add_to_a_behavior_stop_at_the_limit_and_leave_a_failed_node():
    cluster = with_metrics_server(shop(3, limits={"cpu": "1"}))
    cluster.apply(behavior(selector={"matchLabels": {"app": "web"}}, usageCpu="100m"))
    cluster.set_demand("Deployment", "web", cpu=1.5, memory="300Mi")
    assert (usage(cluster.run_for("1s"), "cpu"), usage(cluster, "memory")) == (["600000000n"] * 3, ["102400Ki"] * 3)
    taken = cluster.get("Pod", "metrics-server", "kube-system")["spec"]["nodeName"]
    cluster.fail_node(next(pod["spec"]["nodeName"] for pod in cluster.list("Pod", "default") if pod["spec"]["nodeName"] != taken))
    assert sorted(usage(cluster.run_for("1s"), "cpu")) == ["850000000n", "850000000n"]
    cluster.set_demand("Deployment", "web", cpu=9)
    assert max(usage(cluster, "cpu")) == "1000000000n"


@pytest.mark.parametrize(("limits", "memory", "reason"), [({"memory": "1Gi"}, "3Gi", "OOMKilled"), (None, "65400Mi", "Evicted")])
def test_a_demand_for_memory_kills_and_evicts(limits, memory, reason):
    cluster = shop(limits=limits, nodes=2)
    cluster.set_demand("Deployment", "web", memory=[(0, "1Gi"), ("10m", memory)])
    assert reason not in str(cluster.run_for("9m").list("Pod"))
    assert reason in str(cluster.run_for("2m").list("Pod"))


def scalings(load, spec):
    cluster = shop()
    cluster.apply(builders.autoscaler("web", 12, cpu=60, **spec))
    cluster.set_demand("Deployment", "web", cpu=load)
    cluster.inject("fail-node", node="node-1", at="20m", duration="3m")
    rows = cluster.run_for("1h").results().replicas
    return [(round(row["time"]), row["desired"]) for row, before in zip(list(rows)[1:], rows) if row["desired"] != before["desired"]]


SLOW = {"stabilizationWindowSeconds": 90, "policies": [{"type": "Pods", "value": 1, "periodSeconds": 120}]}


@pytest.mark.slow
@settings(max_examples=4, phases=[Phase.generate])
@given(st.integers(0, 2**32), st.sampled_from([{}, {"behavior": {"scaleUp": SLOW, "scaleDown": SLOW}}]))
def test_following_a_demand_between_evaluations_scales_as_full_evaluations_do(seed, spec):
    rng = random.Random(seed)
    load = [(seconds, rng.choice([0.5, 2, 2.2, 5]) * rng.uniform(0.9, 1.1)) for seconds in sorted(rng.sample(range(7, 3600, 15), 12))]
    fast = scalings(load, spec)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SteadyState, "result", lambda *arguments: None)
        assert scalings(load, spec) == fast


@pytest.mark.slow
def test_a_fork_and_a_branch_keep_the_demand_and_a_saved_cluster_names_it(tmp_path):
    cluster = shop()
    cluster.apply(builders.autoscaler("web", 30, cpu=50))
    cluster.set_demand("Deployment", "web", cpu=lambda seconds: seconds / 200)
    fork = cluster.run_for("3m").fork()
    assert cluster.branch(lambda own: own.run_for("5m").digest) == fork.run_for("5m").digest == cluster.run_for("5m").digest
    cluster.save(tmp_path / "saved.json")
    assert "demand" in str(cluster.warnings[-1])


TIMES = pd.to_datetime(["2025-06-01 08:00", "2025-06-01 09:00"])
SERIES = {
    "pairs": [("1h", "2500m"), (0, 1)],
    "a mapping": {timedelta(0): 1, timedelta(hours=1): 2.5},
    "columns": {"time": [0, 3600], "cpu": [1, 2.5], "memory": [5, 6]},
    "rows": [{"seconds": 0, "load": 1}, {"seconds": 3600, "load": 2.5}],
    "a Table": Table({"time": [0, 3600], "cpu": [1, 2.5]}),
    "a Series": pd.Series([1, 2.5], TIMES),
    "a DataFrame": pd.DataFrame({"cores": [1, 2.5]}, TIMES),
    "CSV": b"time,cpu\n0,1\n1800,\n3600,2.5\n",
    "a spreadsheet's CSV": "Zeit;CPU\r\n00:00;1\r\n01:00;2,5\r\n".encode("utf-16"),
    "an export of Grafana": gzip.compress(b'"Time","web"\n1748764800000,1\n1748768400000,2.5\n'),
}


@pytest.mark.slow
@pytest.mark.parametrize("series", SERIES.values(), ids=SERIES)
def test_a_time_series_in_any_form(series, tmp_path):
    if isinstance(series, bytes):
        (tmp_path / "load.csv").write_bytes(series)
        series = str(tmp_path / "load.csv")
    cluster = shop()
    cluster.set_demand("Deployment", "web", cpu=series)
    demand = cluster.run_for("2h").results().demand
    assert (demand["demand"], demand["time"][1]) == ([1, 2.5, 2.5], 3600)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({}, "no demand"),
        ({"cpu": -1}, "cpu is -1; expected a number from 0"),
        ({"cpu": "no.csv"}, "no.csv: cannot be read"),
        ({"cpu": [1, 2, 3]}, "pairs of a time and a value"),
        ({"cpu": [(0, 1), (0, 2)]}, "the same time"),
        ({"cpu": [(0, "much")]}, "<rows>:1: value: 'much'"),
        ({"cpu": {"time": [0], "a": [1], "b": [2]}}, "expected one called cpu"),
        ({"cpu": lambda seconds: None}, "at .* s is None"),
        ({"cpu": 1, "capacity": {"gpu": 1}}, "has no demand here"),
        ({"cpu": 1, "capacity": 3}, "such as {'cpu': 3}"),
        ({"cpu": 1, "container": "side"}, "container is 'side'"),
    ],
)
def test_a_wrong_demand_is_refused(arguments, message):
    with pytest.raises(ValueError, match=message):
        shop(0, nodes=0).set_demand("Deployment", "web", **arguments)


def test_a_point_that_may_group_thousands_is_refused(tmp_path):
    (tmp_path / "load.csv").write_text("time;cpu\n0;1\n3.600;2\n")
    with pytest.raises(ValueError, match=r"load\.csv:3: time: '3\.600'; expected an unambiguous number"):
        shop(0, nodes=0).set_demand("Deployment", "web", cpu=tmp_path / "load.csv")


def test_a_demand_needs_a_workload():
    with pytest.raises(ApiError, match="not found"):
        Cluster(nodes=0).set_demand("Deployment", "web", cpu=1)


def test_a_series_whose_changes_have_all_passed_is_refused():
    cluster = Cluster(nodes=1)
    cluster.apply(builders.deployment("web", 1))
    cluster.run_for("30m")
    with pytest.raises(ValueError, match="last changes at 15m"):
        cluster.set_demand("Deployment", "web", cpu=[(0, 0.5), ("5m", 10), ("15m", 0.5), ("1h", 0.5)])
    cluster.set_demand("Deployment", "web", cpu=[(0, 1), ("5m", 1)], memory=[(0, "1Gi"), ("31m", "2Gi")])
