"""A scheduler that has crashed tries and binds no Pod. It only ends the binding cycles that were waiting."""

from dataclasses import replace

import pytest

from kubesim import Cluster
from kubesim.kernel import MINUTE, SECOND
from kubesim.scheduler import Rejection, ScalarPlugin, SchedulerConfig, Until, Wait, read_configuration, with_plugin
from kubesim.scheduler.framework.contract import ERROR
from kubesim.testing import builders
from tests.property.controllers.other_clients import allow, refuse

CONTROL_PLANES = [1, pytest.param(3, marks=pytest.mark.slow)]


def recording_plugin(calls):
    """Return a plugin that appends (instance, method) to ``calls``. A Pod's name says what the plugin does to it."""

    class Recording(ScalarPlugin):
        name = "Recording"

        def pre_enqueue(self, pod):
            calls.append((self, "pre_enqueue"))

        def filter_node(self, pod, node):
            return "it is closed" if pod["metadata"]["name"] == "rejected" else None

        def reserve(self, pod, row):
            calls.append((self, "reserve"))
            return Rejection(ERROR, ("it is broken",)) if pod.name == "error" else None

        def unreserve(self, pod, row):
            calls.append((self, "unreserve"))

        def permit(self, pod, row):
            return Wait(2 * MINUTE) if pod.name == "permit" else None

        def pre_bind(self, pod, row):
            if pod.name == "pre-bind":
                yield Until(lambda: False, 2 * MINUTE)

        def bind(self, pod, row):
            calls.append((self, "bind"))

    return Recording


def crash_and_list_its_later_calls(cluster, calls):
    crashed, _ = calls[-1]
    cluster.crash("kube-scheduler", "1m")
    calls.clear()
    cluster.run_for("7m")  # a rejected Pod is retried after five minutes
    assert any(plugin is not crashed for plugin, _ in calls), "no new scheduler has run"
    return [method for plugin, method in calls if plugin is crashed]


@pytest.mark.parametrize("control_planes", CONTROL_PLANES)
@pytest.mark.parametrize(
    ("pod_name", "cycle_ns", "expected"),
    [("plain", 20 * SECOND, []), ("error", 0, []), ("rejected", 0, []), ("permit", 0, ["unreserve"]), ("pre-bind", 0, [])],
)
def test_a_crashed_scheduler_only_unreserves_a_pod_whose_wait_fails(pod_name, cycle_ns, expected, control_planes):
    calls = []
    plugin = recording_plugin(calls)
    config = with_plugin(SchedulerConfig(cycle_ns=cycle_ns), plugin)
    cluster = Cluster(nodes=2, scheduler_plugins=[plugin], scheduler_config=config, control_planes=control_planes)
    cluster.run_for("30s").apply(builders.pod(pod_name), builders.pod("next"))
    assert crash_and_list_its_later_calls(cluster.run_for("5s"), calls) == expected


def test_a_crashed_scheduler_does_not_retry_a_preemptor_whose_eviction_has_failed():
    calls = []
    cluster = Cluster(nodes=[builders.node("small", cpu="1")], scheduler_plugins=[recording_plugin(calls)])
    cluster.apply({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 10})
    cluster.apply(builders.pod("victim", cpu="1"))
    refuse(cluster.run_for("10s"), "DELETE pods")
    preemptor = builders.pod("preemptor", cpu="1")
    preemptor["spec"]["priorityClassName"] = "high"
    cluster.apply(preemptor)
    allow(cluster.run_for("500ms"))
    assert crash_and_list_its_later_calls(cluster, calls) == []
    assert [pod["metadata"]["name"] for pod in cluster.list("Pod")] == ["preemptor"]


def test_an_extender_binds_no_pod_while_the_scheduler_is_down():
    bound = []

    def bind(url, body, timeout):
        bound.append(body["PodName"])
        return {}

    config = read_configuration({"extenders": [{"urlPrefix": "http://extender", "bindVerb": "bind"}]})
    cluster = Cluster(nodes=2, scheduler_config=replace(config, cycle_ns=SECOND), extender_transport=bind)
    cluster.apply([builders.pod(f"p{number}") for number in range(5)])
    cluster.run_for("1500ms").crash("kube-scheduler")
    cluster.run_for("1m")
    assert bound == ["p0"]
