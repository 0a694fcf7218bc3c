"""A plugin sees the resources that it names in ``watched_api_resources``, and is warned if it reads one that nobody watches."""

import json
import warnings

import pytest

import kubesim
from kubesim import Cluster, SchedulingEngine
from kubesim.cli.main import main
from kubesim.scheduler import ClusterEvent, Plugin, Prepared, Rejection, ScalarPlugin
from kubesim.scheduler.framework.contract import UNRESOLVABLE
from kubesim.testing import builders

GROUP = "scheduling.x-k8s.io"
RESOURCE = f"podgroups.{GROUP}"  # the CRD of Coscheduling, whose plural is also that of a built-in resource


def definition(scope="Namespaced"):
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
    spec = {"group": GROUP, "names": {"kind": "PodGroup", "plural": "podgroups"}, "scope": scope, "versions": versions}
    return {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": RESOURCE}, "spec": spec}


def allowing(node_name):
    """The node is in the status, which the scheduler and the autoscalers ignore of many resources."""
    return {"apiVersion": f"{GROUP}/v1", "kind": "PodGroup", "metadata": {"name": "shop"}, "status": {"node": node_name}}


class Allowed(ScalarPlugin):
    name = "Allowed"
    watched_api_resources = (RESOURCE,)

    def filter_node(self, pod, node):
        allowed = [group["status"]["node"] for group in self.objects.all("podgroups")]
        return None if node.name in allowed or "*" in allowed else "not allowed"


class AllowedInNumpy(Plugin):
    """It reads the object at PreFilter, whose state is cached too."""

    name = "AllowedInNumpy"
    extends = frozenset({"preFilter", "filter"})
    watched_api_resources = (RESOURCE,)

    def signature(self, pod):
        return None

    def pre_filter(self, pod):
        group = self.objects.get(RESOURCE, "default/shop")
        return Prepared(group["status"]["node"]) if group else self.rejection(None, 1)

    def filter(self, state, rows):
        return self.table.index(rows) != self.table.find(state)

    def rejection(self, state, code):
        return Rejection(UNRESOLVABLE, ("not allowed",))


def reader(read, **attributes):
    def score_node(self, pod, node):
        read(self.objects)
        return 0

    return type("Reader", (ScalarPlugin,), {"name": "Reader", "score_node": score_node, "__module__": __name__, **attributes})


def engine_with(*plugins):
    engine = SchedulingEngine(scheduler_plugins=plugins)
    for name in "ab":
        engine.add_node(builders.node(name, cpu="4", memory="8Gi", pods="10"))
    return engine


def test_an_engine_tells_resources_with_one_plural_apart_by_the_group_of_the_object():
    other = reader(lambda objects: None, watched_api_resources=("podgroups.scheduling.volcano.sh",))
    engine = engine_with(other, Allowed)
    engine.set_object("podgroups", allowing("b"))
    for api_version in ("scheduling.k8s.io/v1alpha2", "scheduling.volcano.sh/v1beta1"):
        engine.set_object("podgroups", {**allowing("a"), "apiVersion": api_version})
    assert engine.schedule(builders.pod("first")).node_name == "b"

    engine.remove_object("podgroups", allowing("b"))
    assert engine.schedule(builders.pod("second")).node_name == ""


def test_the_advice_for_a_kind_shows_a_name_that_a_crd_can_have():
    with pytest.warns(UserWarning, match="as in 'appgroups.example.com'"):
        engine_with(reader(lambda objects: None, watched_api_resources=("ElasticQuota",)))


def node_of(cluster, name):
    return cluster.get("Pod", name)["spec"].get("nodeName")


# ---- in an engine


@pytest.mark.parametrize("plugin", [Allowed, AllowedInNumpy])
def test_no_cached_result_outlives_a_change_a_trial_or_a_copy(plugin):
    engine = engine_with(plugin)
    assert not engine.schedule(builders.pod("first")).node_name
    for name in "aba":
        engine.set_object(RESOURCE, allowing(name))
        assert engine.explanation(builders.pod("next")).best() == [name]
    with engine.trial():
        engine.set_object(RESOURCE, allowing("b"))
        assert engine.schedule(builders.pod("tried")).node_name == "b"
    assert engine.copy().schedule(builders.pod("copied")).node_name == "a"
    assert engine.schedule(builders.pod("second")).node_name == "a"
    assert engine.get_object(RESOURCE, "default/shop") == allowing("a")
    assert engine.get_object("podgroups", "default/shop") is None
    engine.remove_object(RESOURCE, allowing("a"))
    assert not engine.schedule(builders.pod("third")).node_name
    assert engine.profile_set.plugin_warnings() == []


@pytest.mark.parametrize("declared", [("deployments",), "deployments.apps", {"Deployment"}])
@pytest.mark.parametrize("name", ["deployments", "deployments.apps"])
def test_a_resource_has_its_plural_and_its_full_name(declared, name):
    seen = []
    engine = engine_with(reader(lambda objects: seen.extend(objects.all(name)), watched_api_resources=declared))
    engine.set_object("deployments", builders.deployment("web", 1))
    engine.schedule(builders.pod("web"))
    assert seen[0]["metadata"]["name"] == "web"


def test_an_engine_refuses_an_object_that_no_plugin_watches():
    with pytest.raises(ValueError, match="watched_api_resources"):
        engine_with().set_object("configmaps", {"metadata": {"name": "settings"}})


# ---- warnings


@pytest.mark.parametrize("read", [lambda objects, name: objects.all(name), lambda objects, name: objects.get(name, "default/x")])
@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("configmaps", "add 'configmaps' to the class attribute `watched_api_resources`"),
        ("deployments", "add 'deployments.apps' to"),
        ("appgroups", "the name of their CRD"),
        ("podgroups", "the name of their CRD"),
        ("pods", "`node.pods`"),
        ("nodes", "`node.object`"),
    ],
)
def test_an_unwatched_read_is_warned_of_once(read, name, remedy):
    engine = engine_with(reader(lambda objects: read(objects, name)))
    with pytest.warns(RuntimeWarning, match=f"the plugin Reader reads {name} .*{remedy}") as caught:
        assert engine.schedule(builders.pod("web")).node_name
    assert [str(each.message) for each in caught] == engine.profile_set.plugin_warnings()
    assert len(caught) == 1


def test_an_unwatched_read_does_not_raise_where_warnings_are_errors():
    engine = engine_with(reader(lambda objects: objects.all("configmaps")))
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("error")
        assert engine.schedule(builders.pod("web")).node_name
    assert len(caught) == 1


@pytest.mark.parametrize("name", ["persistentvolumeclaims", "storageclasses.storage.k8s.io", "devicetaintrules", RESOURCE])
def test_a_read_of_what_the_scheduler_or_another_plugin_watches_is_not_warned_of(name):
    engine = engine_with(reader(lambda objects: objects.all(name)), Allowed)
    engine.set_object(RESOURCE, allowing("*"))
    assert engine.schedule(builders.pod("web")).node_name
    assert engine.profile_set.plugin_warnings() == []


@pytest.mark.parametrize(
    ("declared", "text"),
    [({"cpu": 1}, "is ignored; expected a tuple"), (("pods",), "`node.pods`"), (("appgroups",), "the name of its CRD")],
)
def test_what_cannot_be_watched_is_named_and_the_plugin_runs(declared, text):
    with Cluster(nodes=1, scheduler_plugins=[reader(id, watched_api_resources=declared)]) as cluster:
        cluster.apply(builders.pod("web"))
        assert node_of(cluster.run_until_converged(), "web")
        assert any(text in str(each) for each in cluster.warnings)


def test_a_replay_names_a_watched_resource_without_objects():
    plugin = reader(id, watched_api_resources=("configmaps",))
    results = kubesim.replay([{"arrival": 0, "duration": 1, "cpu": 1}], 1, scheduler_plugins=[plugin])
    assert "the plugin Reader watches configmaps, but there were none" in results.warnings


# ---- in a cluster


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"backlog": "upstream"}, {"control_planes": 3}])
@pytest.mark.parametrize("plugin", [Allowed, AllowedInNumpy])
def test_waiting_pods_are_retried_when_the_crd_comes_late_and_when_it_returns(plugin, options):
    with Cluster(nodes=2, scheduler_plugins=[plugin], **options) as cluster:
        for node_name in ("node-1", "node-2"):
            # So many Pods wait that the default backlog skips hopeless retries.
            names = [f"for-{node_name}-{number}" for number in range(12)]
            cluster.apply([builders.pod(name) for name in names])
            cluster.run_for("30s")
            cluster.apply(definition(), allowing("none"))
            cluster.run_for("20s")
            assert {node_of(cluster, name) for name in names} == {None}
            cluster.apply(allowing(node_name))
            cluster.run_for("20s")
            assert {node_of(cluster, name) for name in names} == {node_name}
            cluster.delete("CustomResourceDefinition", RESOURCE)
            cluster.run_for("20s")


def test_a_cluster_scoped_object_has_its_name_as_key_and_opens_a_gate():
    class Gate(ScalarPlugin):
        name = "Gate"
        watched_api_resources = (RESOURCE,)

        def pre_enqueue(self, pod):
            return None if self.objects.get("podgroups", "shop") else "no group"

    with Cluster(nodes=1, scheduler_plugins=[Gate]) as cluster:
        cluster.apply(definition("Cluster"), builders.pod("web"))
        assert not node_of(cluster.run_until_converged(), "web")
        cluster.apply(allowing("*"))
        assert node_of(cluster.run_until_converged(), "web")


def test_a_plugins_own_hint_decides_about_a_retry():
    class NeverAfterUpdate(Allowed):
        def events(self):
            return {ClusterEvent("podgroups", "Update"): lambda pod, old, new: False}

    with Cluster(nodes=1, scheduler_plugins=[NeverAfterUpdate], backlog="upstream") as cluster:
        cluster.apply(definition(), allowing("none"), builders.pod("web"))
        cluster.run_until_converged().apply(allowing("*"))
        assert not node_of(cluster.run_until_converged(), "web")


@pytest.mark.slow
def test_an_autoscaler_adds_a_node_once_the_object_allows_it():
    pool = {"name": "more", "price": 1, "allocatable": {"cpu": "8", "memory": "16Gi", "pods": "110"}, "max": 3}
    with Cluster(nodes=1, scheduler_plugins=[Allowed], autoscaler="cluster-autoscaler", pools=[pool]) as cluster:
        cluster.apply(definition(), allowing("none"), builders.pod("first", cpu="6"), builders.pod("second", cpu="6"))
        cluster.run_for("2m")
        assert len(cluster.list("Node")) == 1
        cluster.apply(allowing("*"))
        cluster.run_for("10m")
        assert node_of(cluster, "first") and node_of(cluster, "second")


@pytest.mark.slow
def test_each_replay_has_its_own_manifests():
    jobs = [{"arrival": 0, "duration": 10, "cpu": 8}] * 2
    for node_name, makespan_seconds in (("node-1", 20), ("*", 10)):
        results = kubesim.replay(jobs, 2, manifests=[definition(), allowing(node_name)], scheduler_plugins=[Allowed])
        assert results.metrics["makespan_seconds"] == pytest.approx(makespan_seconds, abs=0.1)
    assert kubesim.replay(jobs, 2, scheduler_plugins=[Allowed], until="1m").mode == "direct"


# ---- in commands

PLUGIN_FILE = f"""
from kubesim.scheduler import ScalarPlugin

class Blind(ScalarPlugin):
    name = "Blind"

    def filter_node(self, pod, node):
        allowed = [group["status"]["node"] for group in self.objects.all("{RESOURCE}")]
        return "not allowed" if allowed and node.name not in allowed else None

class Seeing(Blind):
    name = "Seeing"
    watched_api_resources = ("{RESOURCE}",)
"""


@pytest.fixture
def answer_of(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "watching.py").write_text(PLUGIN_FILE)
    (tmp_path / "jobs.csv").write_text("arrival,duration,cpu\n0,10,8\n0,10,8\n")
    for name, more in (("group.json", []), ("app.json", [builders.deployment("web", 3)])):
        (tmp_path / name).write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": [definition(), allowing("node-1"), *more]}))

    def run(command):
        main([*command.split(), "--nodes", "3", "--json"])
        return json.loads(capsys.readouterr().out)

    return run


@pytest.mark.slow
def test_run_prints_that_a_watched_resource_had_no_objects(answer_of, capsys):
    main(["run", "--pods=1", "--nodes=1", "--plugin=watching.py:Seeing"])
    assert f"the plugin Seeing watches {RESOURCE}, but there were none" in capsys.readouterr().err


def test_manifests_cannot_be_varied_since_they_would_replace_those_among_the_arguments(answer_of, capsys):
    assert main(["compare", "jobs.csv", "app.json", "--vary=manifests=group.json,none"]) == 2
    assert "--vary has manifests; expected one of" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the plugin Blind reads")
def test_commands_show_the_objects_to_a_plugin_or_say_that_it_is_blind(answer_of):
    answer = answer_of("compare app.json --plugin watching.py:Blind --plugin watching.py:Seeing --seeds 1 --workers 1")
    assert {run["variant"]: round(run["nodes_in_use"]) for run in answer["runs"]} == {"Blind": 3, "Seeing": 1}
    assert [text.partition(" from")[0] for text in answer["warnings"] if RESOURCE in text] == [f"Blind: the plugin Blind reads {RESOURCE}"]

    assert any(RESOURCE in text for text in answer_of("run app.json --plugin watching.py:Blind")["warnings"])
    assert not answer_of("run app.json --plugin watching.py:Seeing")["warnings"]

    metrics = answer_of("replay jobs.csv --manifests group.json --plugin watching.py:Seeing")["metrics"]
    assert metrics["job_completion_mean_seconds"] == pytest.approx(15, abs=0.1)


def test_plugins_that_watch_nothing_share_their_handle_and_objects():
    """Plugins have always been able to use either as the key of state that they share."""
    created = []

    class First(ScalarPlugin):
        name = "First"

        def __init__(self, arguments, handle):
            super().__init__(arguments, handle)
            created.append(self)

        def filter_node(self, pod, node):
            return None

    class Second(First):
        name = "Second"

    SchedulingEngine(scheduler_plugins=[First, Second])
    first, second = created[-2:]
    first.objects.watched = "mine"
    assert first.handle is second.handle
    assert first.objects is second.objects is second.handle.objects
    assert second.objects.watched == "mine"
    with pytest.warns(RuntimeWarning, match="the plugin First or Second reads configmaps"):
        assert not list(second.handle.objects.all("configmaps"))
