"""Edits of running Pods and nodes that ``tests/property/clusters/test_live_edits.py`` cannot compare, and users' models."""

import numpy as np
import pytest

from kubesim import Cluster
from kubesim.api.conditions import is_true
from kubesim.kernel import SECOND
from kubesim.kubelet.models.contract import Image
from kubesim.kubelet.models.default import DefaultModel
from kubesim.kubelet.models.distribution import Distribution
from kubesim.testing import builders
from tests.snapshot.objects import obj


def with_settings(pod, **settings):
    pod["metadata"]["annotations"] = {f"kubesim.dev/{key.replace('_', '-')}": value for key, value in settings.items()}
    return pod


def started(*objects, **options):
    cluster = Cluster(**{"nodes": 1, **options})
    cluster.apply(*objects)
    return cluster.run_for("10s")


def patch_metadata(cluster, name, **metadata):
    cluster.patch("Pod", name, {"metadata": metadata})


def restarts(cluster, name):
    return cluster.get("Pod", name)["status"]["containerStatuses"][0]["restartCount"]


def ready_times(edit):
    cluster = started([with_settings(builders.pod(f"web-{index}"), ready_after="uniform(1m, 5m)") for index in range(4)])
    for index in range(4):
        edit(cluster, f"web-{index}")
    pods = cluster.run_until_converged().list("Pod")
    return [each["lastTransitionTime"] for pod in pods for each in pod["status"]["conditions"] if each["type"] == "Ready"]


def test_only_a_new_distribution_is_drawn_again():
    def annotating(key, value):
        return lambda cluster, name: patch_metadata(cluster, name, annotations={key: value})

    unedited = ready_times(lambda cluster, name: None)
    assert ready_times(annotating("example.com/owner", "shop")) == unedited
    assert ready_times(annotating("kubesim.dev/usage-cpu", "1")) == unedited  # it gives the container a behaviour of its own
    assert ready_times(annotating("kubesim.dev/ready-after", "uniform(1m, 6m)")) != unedited


def test_a_ready_after_that_changes_during_the_pull_counts():
    cluster = started(with_settings(builders.pod("web"), ready_after="never"), model=DefaultModel(images={"*": Image(2**32)}))
    assert cluster.get("Pod", "web")["status"]["phase"] == "Pending"
    patch_metadata(cluster, "web", annotations=None)
    assert is_true(cluster.run_until_converged().get("Pod", "web"), "Ready")


def test_a_replaced_ready_after_does_not_keep_the_cluster_busy():
    cluster = started(with_settings(builders.pod("web"), ready_after="1h"))
    patch_metadata(cluster, "web", annotations={"kubesim.dev/ready-after": "20s"})
    assert cluster.run_until_converged().virtual_seconds < 60


@pytest.mark.parametrize(("policy", "phase"), [("Always", "Running"), ("Never", "Succeeded")])
def test_without_its_run_for_only_a_container_that_is_meant_to_finish_exits_as_planned(policy, phase):
    cluster = started(with_settings(builders.pod("work", restartPolicy=policy), run_for="1m"))
    patch_metadata(cluster, "work", annotations=None)
    assert cluster.run_for("30s").get("Pod", "work")["status"]["phase"] == "Running"
    assert cluster.run_for("1m").get("Pod", "work")["status"]["phase"] == phase
    assert restarts(cluster, "work") == 0


def test_a_crash_loop_hits_the_pods_that_had_its_labels_until_it_ends():
    cluster = started(builders.pod("old", labels={"role": "replica"}), builders.pod("new", labels={"role": "replica"}))
    patch_metadata(cluster, "old", labels={"role": "primary"})  # the kubelet has not seen this when the fault begins
    cluster.inject("crash-loop", selector="role=primary", duration="3m")
    cluster.run_for("20s")
    patch_metadata(cluster, "old", labels={"role": "replica"}, annotations={"example.com/demoted": "yes"})
    patch_metadata(cluster, "new", labels={"role": "primary"}, annotations={"example.com/promoted": "yes"})
    count = restarts(cluster.run_for("10m"), "old")
    assert count > 3
    assert restarts(cluster.run_for("20m"), "old") == count
    assert restarts(cluster, "new") == 0


def test_random_failures_group_the_nodes_by_labels_that_were_just_set():
    cluster = Cluster(nodes=2)
    for name in ("node-1", "node-2"):
        cluster.patch("Node", name, {"metadata": {"labels": {"rack": name}}})
    cluster.inject("random-failures", each="rack", mtbf="10m", mttr="10s")
    assert cluster.run_for("1h").faults.counts()["fail-node"] > 3
    assert not cluster.warnings


class Crashing(DefaultModel):
    def run(self, stream, behaviour, container, restarts, stays):
        return 1200 * SECOND, 1


def test_a_model_is_asked_how_each_container_runs():
    assert restarts(started(builders.pod("web"), model=Crashing()).run_for("50m"), "web") == 2


def never_ready(model, pod, original=DefaultModel.behaviour):
    behaviour = original(model, pod)
    behaviour.default.ready_after_ns = None
    return behaviour


def test_a_patched_default_model_is_asked_while_the_patch_lasts(monkeypatch):
    cluster = Cluster(nodes=1)
    monkeypatch.setattr(DefaultModel, "run", Crashing.run)
    monkeypatch.setattr(DefaultModel, "behaviour", never_ready)
    cluster.apply(builders.pod("web"))
    assert restarts(cluster.run_for("50m"), "web") == 2
    assert not is_true(cluster.get("Pod", "web"), "Ready")
    monkeypatch.undo()
    cluster.apply(builders.pod("later"))
    assert is_true(cluster.run_for("10s").get("Pod", "later"), "Ready")


def test_a_model_is_asked_again_only_when_a_label_changes_the_pods_settings():
    asked = []

    class ByLabel(DefaultModel):
        def behaviour(self, pod):
            asked.append(pod["metadata"]["labels"]["tier"])
            return super().behaviour(pod)

    behavior = obj("kubesim.dev/v1alpha1", "Behavior", "busy", spec={"selector": {"matchLabels": {"tier": "c"}}, "usageCpu": "1"})
    cluster = started(behavior, model=ByLabel())
    cluster.apply(builders.pod("web", labels={"tier": "a"}))
    for tier in ("b", None, "c"):
        patch_metadata(cluster.run_for("10s"), "web", labels={"tier": tier})
    cluster.run_for("10s")
    assert asked == ["a", "c"]


def test_a_model_can_tell_the_pods_without_settings():
    class Fallback(DefaultModel):
        def behaviour(self, pod):
            behaviour = super().behaviour(pod)
            if behaviour.is_default:
                behaviour.default.ready_after_ns = None
            return behaviour

    cluster = started(builders.pod("plain"), with_settings(builders.pod("set"), usage_cpu="1"), model=Fallback())
    assert [is_true(pod, "Ready") for pod in cluster.list("Pod")] == [False, True]


@pytest.mark.parametrize("sequence", [list, np.array])
def test_a_models_distribution_may_have_any_sequence_of_parameters(sequence):
    class Slow(DefaultModel):
        def behaviour(self, pod):
            behaviour = super().behaviour(pod)
            behaviour.default.ready_after_ns = Distribution("normal", sequence([60 * SECOND, SECOND]))
            return behaviour

    assert 50 < started(builders.pod("web"), model=Slow()).run_until_converged().virtual_seconds < 70


@pytest.mark.parametrize("settings", [{}, {"usage_cpu": "1"}])
def test_an_edit_of_a_parsed_behaviour_reaches_no_other(settings):
    pod = with_settings(builders.pod("web"), **settings)
    edited = DefaultModel().behaviour(pod).of("main")
    edited.start_delay_ns = SECOND
    edited.usage["memory"] = None
    other = DefaultModel().behaviour(pod).of("main")
    assert other.start_delay_ns == 0
    assert "memory" not in other.usage
