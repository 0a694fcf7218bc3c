"""One idea has one name in every call of the Python API."""

import inspect
import io
import math
from datetime import timedelta

import pytest

import kubesim
from kubesim import Cluster
from kubesim.report.progress import progress_display
from kubesim.testing import builders

JOBS = [{"arrival": 0, "duration": 10, "cpu": 1}]
WEB = {"app": "web"}


def names(objects):
    return [each["metadata"]["name"] for each in objects]


def ready_nodes(cluster):
    conditions = {node["metadata"]["name"]: node["status"]["conditions"] for node in cluster.list("Node")}
    return [name for name, found in conditions.items() if any(each["type"] == "Ready" and each["status"] == "True" for each in found)]


@pytest.mark.parametrize(
    "selector", ["app=web", WEB, {"matchLabels": WEB}, {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web"]}]}]
)
def test_a_selector_is_text_or_a_dict(selector):
    cluster, watched, listed = Cluster(nodes=1), set(), []
    cluster.watch("Pod", lambda change: watched.update(names([change.object])), selector=selector)
    cluster.apply(builders.pod("a", labels=WEB), builders.pod("b"))
    cluster.add_controller("Node", lambda client, namespace, name: listed.extend(names(client.list("Pod", selector=selector))))
    cluster.run_until_converged()
    assert names(cluster.list("Pod", selector=selector)) == ["a"]
    assert watched == set(listed) == {"a"}


def test_a_dict_selects_nodes():
    cluster = Cluster(nodes=2)
    cluster.cordon(selector={"kubernetes.io/hostname": "node-2"})
    assert names(node for node in cluster.list("Node") if node["spec"].get("unschedulable")) == ["node-2"]


@pytest.mark.parametrize("arguments", [{"selector": {"replicas": 3}}, {"selector": ["a"]}])
def test_a_bad_selector_is_refused_by_name(arguments):
    with pytest.raises(TypeError, match="selector"):
        Cluster(nodes=1).list("Pod", **arguments)


@pytest.mark.parametrize(("timeout", "seconds"), [("2m", 120), (timedelta(seconds=3), 3), (30, 30), (0.5, 0.5), (math.inf, math.inf)])
def test_a_timeout_in_real_time_takes_a_unit(timeout, seconds):
    with Cluster(nodes=1) as cluster, kubesim.Quorum() as quorum:
        assert cluster.spawn(lambda: 1, timeout=timeout).timeout == quorum.spawn(lambda: 1, timeout=timeout).timeout == seconds
        with pytest.raises(ValueError, match="timeout is 'soon'"):
            cluster.spawn(lambda: 1, timeout="soon")


def test_a_fault_ends_after_its_duration_or_when_it_is_healed():
    cluster = Cluster(nodes=4)
    cluster.fail_node("node-1", duration="2m")
    second = cluster.shutdown_node("node-2")
    cluster.partition("node-3")
    assert ready_nodes(cluster.run_for("100s")) == ["node-4"]
    assert ready_nodes(cluster.run_for("1m")) == ["node-1", "node-4"]
    cluster.heal(second)
    assert ready_nodes(cluster.run_for("1m")) == ["node-1", "node-2", "node-4"]
    cluster.heal()
    assert len(ready_nodes(cluster.run_for("1m"))) == 4
    assert cluster.fork().digest == cluster.digest


@pytest.mark.slow
def test_studies_take_workers():
    variants = {"one": {"nodes": 1}, "two": {"nodes": 2}}
    assert len(kubesim.compare(variants, trace=JOBS, seeds=1, workers="serial").runs) == 2


def test_progress_may_be_true_and_changes_no_result():
    assert kubesim.replay(JOBS, nodes=1, progress=True).mode == "direct"
    assert Cluster(nodes=1).run_for("1s", progress=True).digest == Cluster(nodes=1).run_for("1s", progress=False).digest
    with pytest.raises(ValueError, match="progress is 'yes'"):
        Cluster(nodes=1).run_until_converged(progress="yes")


def test_a_terminal_shows_the_counts_and_the_text(monkeypatch):
    terminal = io.StringIO()
    terminal.isatty = lambda: True
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    with progress_display("jobs", True) as show:
        show(3, 7)
        show("[draining]")
    assert "3/7" in terminal.getvalue() and "[draining]" in terminal.getvalue()


def test_the_advice_for_an_unknown_option_names_a_current_one():
    with pytest.raises(TypeError, match="expected scheduler_config, scheduler_plugins$"):
        Cluster(nodes=1, scheduler={})


def test_the_help_of_a_function_starts_with_a_short_signature():
    assert len(str(inspect.signature(kubesim.replay))) < 1000
