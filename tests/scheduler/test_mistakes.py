"""An ordinary mistake in a plugin or a Pod gives the right answer or a clear complaint."""

import asyncio

import numpy as np
import pytest

from kubesim import BrokenSimulation, Cluster, SchedulingEngine
from kubesim._core.scheduler.score_range import are_in_range, are_scores
from kubesim.drive.stepped import run_ahead
from kubesim.kernel.time import MINUTE
from kubesim.scheduler import Plugin, Prepared, Rejection, ScalarPlugin, Scope
from kubesim.testing import builders


def engine_of(count, *plugins):
    engine = SchedulingEngine(tie_break="first", scheduler_plugins=plugins)
    for number in range(count):
        engine.add_node(builders.node(f"n{number}", cpu="64", memory="16Gi", pods="110"))
    return engine


def nodes_of(engine, count):
    return [engine.schedule(builders.pod(f"web-{number}", cpu="100m")).node_name for number in range(count)]


class Pinned(Plugin):
    name = "Pinned"
    extends = frozenset({"preFilter", "filter"})

    def pre_filter(self, pod):
        return Prepared(self.table.find(pod.labels["home"]))

    def filter(self, home, rows):
        return self.table.index(rows) != home

    def rejection(self, state, code):
        return Rejection("Unschedulable", ("node(s) were not its home",))


def check_homes(plugin, homes):
    pods = [builders.pod(f"web-{number}", labels={"home": home}) for number, home in enumerate(homes)]
    assert [each.node_name for each in engine_of(3, plugin).schedule_all(pods)] == homes


def test_a_plugin_that_gets_pods_and_has_no_signature_shares_nothing():
    check_homes(Pinned, ["n0"] * 50 + ["n1", "n2"])


def test_a_signature_that_lacks_a_field_is_found():
    class ByNamespace(Pinned):
        def signature(self, pod):
            return pod.namespace

    with pytest.warns(RuntimeWarning, match="Pinned: its cached filter result"):
        check_homes(ByNamespace, ["n0", "n1", "n2", "n1"])


@pytest.mark.parametrize("count", [3, 170])
def test_a_plugin_that_counts_by_itself_is_asked_again_despite_its_scope(count):
    class Licences(ScalarPlugin):
        name = "Licences"
        filter_scope = Scope.ROW
        taken = 0

        def filter_node(self, pod, node):
            return "no licence was free" if self.taken >= count else None

        def reserve(self, pod, row):
            self.taken += 1

    engine = engine_of(20, Licences)
    with pytest.warns(RuntimeWarning, match="Licences.*Scope.CLUSTER"):
        assert nodes_of(engine, count + 10).count("") == 10
    assert len(engine.profile_set.plugin_warnings()) == 1


def test_a_score_is_computed_once_for_each_pod_and_audited_rarely():
    class OutOfRangeWhereFull(Plugin):
        name, extends, score_scope = "OutOfRangeWhereFull", frozenset({"score"}), Scope.ROW
        call_count = 0

        def score(self, state, rows):
            type(self).call_count += 1
            return 500 * (self.table.take(self.table.pod_count_N, rows) == 110)

    engine = engine_of(20, OutOfRangeWhereFull)
    engine.add_node(builders.node("large", cpu="6400", memory="1600Gi", pods="110"))
    assert all(nodes_of(engine, 2000))
    assert 2000 < OutOfRangeWhereFull.call_count < 2040


def test_arithmetic_in_place_cannot_shrink_the_nodes():
    class MostFree(Plugin):
        name, extends = "MostFree", frozenset({"score"})

        def score(self, state, rows):
            free = self.table.allocatable_NR[:, 0]
            free -= 1

    with pytest.raises(ValueError, match="read-only"):
        nodes_of(engine_of(2, MostFree), 1)


def scalar_plugin(**members):
    return type("Mine", (ScalarPlugin,), {"name": "Mine", "score_node": lambda self, pod, node: 7, **members})


def test_a_plugin_cannot_change_a_node():
    engine = engine_of(2, scalar_plugin(filter_node=lambda self, pod, node: node.object["status"].clear()))
    before = engine.nodes()
    assert all(nodes_of(engine, 2))
    assert engine.nodes() == before
    with pytest.raises(ValueError, match="read-only"):
        engine.table.label_column("zone").ids_N[0] = 1


def stamp(objects):
    for each in objects:
        each["seen"] = True


@pytest.mark.parametrize(
    ("name", "method"),
    [
        ("filter_node", lambda self, pod, node: stamp(node.pods)),
        ("filter_node", lambda self, pod, node: stamp(pod["spec"]["containers"])),
        ("reserve", lambda self, pod, row: stamp([pod.obj])),
    ],
)
def test_a_plugin_that_changes_a_pod_is_told_so(name, method):
    engine = engine_of(30, scalar_plugin(**{name: method}))
    with pytest.warns(RuntimeWarning, match=f"Mine: {name} changed a Pod"):
        nodes_of(engine, 10)
    assert len(engine.profile_set.plugin_warnings()) == 1


@pytest.mark.parametrize(("name", "text"), [("normalization", "reversed"), ("score_scope", "cluster"), ("filter_scope", "row")])
def test_a_string_is_refused_in_place_of_an_enum(name, text):
    with pytest.raises(ValueError, match=f"Mine: {name} is '{text}'.*{text.upper()}"):
        engine_of(1, scalar_plugin(**{name: text}))


def test_a_weight_of_zero_is_named():
    with pytest.warns(UserWarning, match="weight of 0 counts as 1"):
        engine_of(1, scalar_plugin(weight=0))


@pytest.mark.parametrize(("entry", "weight"), [({}, 10), ({"weight": 3}, 3)])
def test_a_plugin_keeps_its_weight_unless_the_configuration_gives_one(entry, weight):
    config = {"profiles": [{"plugins": {"multiPoint": {"enabled": [{"name": "Mine", **entry}]}}}]}
    engine = SchedulingEngine(config, scheduler_plugins=[scalar_plugin(weight=10)])
    assert engine.frameworks["default-scheduler"].weights["Mine"] == weight


def test_the_compiled_check_of_scores_agrees_with_numpy():
    for square in np.random.default_rng(0).integers(-1, 7, (100, 3, 3)):
        for values in (square, square[0], square[::-1, 1], square[0, :2], square[0] * 0.9, square[0] * np.nan, square[0].astype(">i8")):
            assert are_scores(values, 3) == (values.shape == (3,) and values.dtype in (np.int64, np.float64))
            if are_scores(values, 3):
                assert are_in_range(values, 0, 5) == (values.min() >= 0 and values.max() <= 5)


def test_a_cluster_is_also_broken_if_a_server_has_run_it():
    cluster = Cluster(nodes=2, scheduler_plugins=[scalar_plugin(score_node=lambda self, pod, node: node.labels["price"])])
    cluster.apply(builders.pod("web"))
    with pytest.raises(KeyError):
        asyncio.run(run_ahead(cluster.kernel, cluster.kernel.now_ns + MINUTE, None, lambda: False))
    with pytest.raises(BrokenSimulation, match="interrupted the scheduler"):
        cluster.run_for("1m")


def test_a_plugin_that_forgets_its_base_is_told_so():
    class Counting(Pinned):
        def __init__(self, arguments, handle):
            self.count = 0

    with pytest.raises(ValueError, match=r"Pinned: .*super\(\).__init__"):
        engine_of(1, Counting)


def test_compiled_code_refuses_none_as_a_pod():
    engine = engine_of(1)
    for method in (engine.table.gpus.need, engine.table.gpus.share, engine.table.gpus.reserve, engine.cache.forget):
        with pytest.raises(TypeError, match="None"):
            method(None)
    for method in (engine.loop_calls.reserve, engine.nominator.add, engine.cache.assume):
        with pytest.raises(TypeError, match="None"):
            method(None, "n0")


def test_a_trial_is_undone_although_unreserve_raises():
    class Forgetful(ScalarPlugin):
        name = "Forgetful"

        def reserve(self, pod, row):
            pass

        def unreserve(self, pod, row):
            raise KeyError(pod.uid)

    engine = engine_of(1, Forgetful)
    with pytest.raises(KeyError), engine.trial():
        nodes_of(engine, 3)
    assert engine.pods("n0") == []


@pytest.mark.parametrize(
    ("spec", "text"),
    [
        ({"containers": [{"resources": {"request": {"cpu": "1"}}}]}, "did you mean requests"),
        ({"node_selector": {"disk": "ssd"}}, "did you mean nodeSelector"),
        ({"priorityClassName": "high"}, "set spec.priority"),
        ({"runtimeClassName": "kata"}, "set spec.overhead"),
        ({"containers": []}, "no containers"),
    ],
)
def test_what_the_engine_ignores_in_a_pod_is_named_once(spec, text):
    engine = engine_of(1)
    pods = [{"metadata": {"name": name}, "spec": {"containers": [{"name": name}], **spec}} for name in ("first", "second")]
    with pytest.warns(UserWarning, match=f"pod first: .*{text}") as caught:
        engine.schedule_all(pods)
    assert len(caught) == len(engine.warnings) == 1


@pytest.mark.parametrize("copies_input", [True, False])
@pytest.mark.parametrize(
    "spec",
    [
        {"containers": [{"resources": {"limits": {"cpu": 3}}}]},
        {"initContainers": [{"resources": {"limits": {"cpu": "3"}, "requests": {"memory": "1Mi"}}}]},
        {"resources": {"limits": {"cpu": "3"}}},
        {"containers": [{"ports": [{"containerPort": 80}]}], "hostNetwork": True},
    ],
)
def test_the_engine_gives_a_pod_the_defaults_that_take_room(spec, copies_input):
    engine = SchedulingEngine(copies_input=copies_input)
    engine.add_node(builders.node("n0", cpu="4", memory="8Gi", pods="110"))
    shared_spec = {"containers": [{"name": "main"}], **spec}
    pods = [{"metadata": {"name": name}, "spec": shared_spec} for name in ("first", "second")]
    assert [each.node_name for each in engine.schedule_all(pods)] == ["n0", ""]
    assert not engine.warnings


def test_a_scored_resource_that_cannot_exist_is_named():
    arguments = {"scoringStrategy": {"type": "MostAllocated", "resources": [{"name": "gpu", "weight": 5}]}}
    with pytest.warns(UserWarning, match="'gpu' has no effect"):
        SchedulingEngine({"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": arguments}]}]})


@pytest.mark.parametrize("method", ["pre_enqueue", "sort_key", "score_node", "reserve", "permit", "pre_bind", "post_bind"])
def test_a_cluster_is_broken_after_its_plugin_has_raised(method):
    def fail(*arguments):
        raise KeyError("price")

    cluster = Cluster(nodes=2, scheduler_plugins=[type("Failing", (ScalarPlugin,), {"name": "Failing", method: fail})])
    cluster.apply(builders.pod("web"))
    with pytest.raises(KeyError):
        cluster.run_for("1m")
    with pytest.raises(BrokenSimulation, match=r"KeyError .* interrupted the scheduler"):
        cluster.run_for("1m")


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        ({"schedulingGates": [{"name": "example.com/quota"}]}, "example.com/quota"),
        ({"volumes": [{"name": "files", "configMap": {"name": "settings"}}]}, "settings"),
        ({"volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "uploads"}}]}, "absent-class"),
        ({"volumes": [{"name": "files", "persistentVolumeClaim": {"claimName": "uploads"}}], "nodeName": "node-1"}, "uploads"),
    ],
)
def test_an_explanation_names_what_holds_the_pod(spec, cause):
    wanted = {"accessModes": ["ReadWriteOnce"], "storageClassName": "absent-class", "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "uploads"}, "spec": wanted}
    pod = builders.pod("web", **spec)
    pod["spec"]["containers"][0]["volumeMounts"] = [{"name": each["name"], "mountPath": "/files"} for each in spec.get("volumes", ())]
    cluster = Cluster(nodes=1)
    cluster.apply(claim, pod, builders.pod("free"))
    cluster.run_for("1m")
    assert cause in cluster.explain("web")["waits_for"]
    assert cause in cluster.explanation("web").report().answer
    assert "waits_for" not in cluster.explain("free")
