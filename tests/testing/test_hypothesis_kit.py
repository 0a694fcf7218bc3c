"""The strategies draw valid objects, and the state machine finds bugs of controllers and scheduler plugins."""

import numpy as np
import pytest
import yaml
from hypothesis import HealthCheck, Phase, find, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import rule, run_state_machine_as_test

from kubesim import Cluster
from kubesim.errors import PluginError
from kubesim.scheduler import Plugin
from kubesim.testing import ClusterMachine, builders, strategies
from tests.testing.controllers import kit

pytestmark = pytest.mark.slow

FEW = settings(max_examples=8, stateful_step_count=10, suppress_health_check=list(HealthCheck), phases=[Phase.generate])
UNTIL_FOUND = settings(FEW, max_examples=300, report_multiple_bugs=False)
SPEC = """
type: object
required: [low, high, host, ports, port, at, ratio]
x-kubernetes-validations: [{rule: self.low <= self.high}]
properties:
  low: {type: integer, format: int32, minimum: 0}
  high: {type: integer, minimum: 0}
  ratio: {type: number, minimum: 0, exclusiveMinimum: true, maximum: 1}
  host: {type: string, pattern: '^[a-z]+\\d$', maxLength: 20}
  port: {x-kubernetes-int-or-string: true}
  at: {type: string, format: date-time}
  tier: {type: string, enum: [gold, silver]}
  labels: {type: object, additionalProperties: {type: string}}
  ports: {type: array, minItems: 2, x-kubernetes-list-type: set, items: {type: integer}}
"""
DEFINITION = kit.definition()
DEFINITION["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = {"type": "object", "properties": {"spec": yaml.safe_load(SPEC)}}


@settings(FEW, max_examples=30)
@given(strategies.nodes(), strategies.pods(constraints=True), strategies.workloads(constraints=True), strategies.custom_objects(DEFINITION))
def test_drawn_objects_are_accepted(node, pod, workload, site):
    cluster = Cluster(nodes=[node])
    cluster.apply(pod, workload, DEFINITION, site)
    assert cluster.list("Site")[0]["spec"] == site["spec"]


@pytest.mark.parametrize("control_planes", [1, 3])
def test_the_machine_tells_a_buggy_controller_from_its_fix(control_planes):
    class Sites(ClusterMachine):
        nodes, changes_nodes, secret = 1, False, "{}"
        cluster_options = {"control_planes": control_planes}  # noqa: RUF012
        fault_kinds = ("lost-answer", "crash-after", "lose-quorum")

        @rule(duration=st.sampled_from(["1ms", "2s"]))
        def pass_time(self, duration):
            self.cluster.run_for(duration)

        def setup(self):
            self.cluster.apply(kit.definition())
            self.cluster.add_controller("Site", kit.for_site(self.reconcile))

        def reconcile(self, client, site):
            if "status" not in site:
                with kit.tolerating(409):
                    client.create(kit.make("Secret", self.secret.format(kit.name_of(site)), site))
                kit.set_status(client, site, done=True)

        @rule(name=st.sampled_from("abc"))
        def create(self, name):
            self.cluster.apply(kit.site(name))
            self.cluster.run_for("100ms")

        def check_converged(self):
            assert len(self.cluster.list("Secret")) == len(self.cluster.list("Site")), "one each"

    run_state_machine_as_test(Sites, settings=FEW)
    Sites.secret = "{}-"
    Sites.fault_kinds = ("lost-answer",)
    with pytest.raises(AssertionError, match="one each"):
        run_state_machine_as_test(Sites, settings=UNTIL_FOUND)


def test_the_machine_finds_a_scheduler_plugin_that_misses_new_nodes():
    class Cached(Plugin):
        name, extends = "Cached", frozenset({"score"})
        points = np.array([10, 20, 30])

        def score(self, state, rows):
            return self.points if rows is None else self.points[rows]

        def score_row(self, state, row):
            return int(self.points[row])

    class Pods(ClusterMachine):
        cluster_options = {"scheduler_plugins": [Cached]}  # noqa: RUF012
        fault_kinds, changes_nodes = ("crash",), False

        @rule(deployment=strategies.replica_sets())
        def create(self, deployment):
            self.cluster.apply(deployment)

    run_state_machine_as_test(Pods, settings=FEW)
    Pods.changes_nodes = True
    with pytest.raises((IndexError, PluginError), match="out of bounds|one value for each"):
        run_state_machine_as_test(Pods, settings=UNTIL_FOUND)


@settings(max_examples=3)
@given(value=st.text("ab"))
def test_each_example_gets_a_new_served_cluster(kubesim, value):
    assert kubesim.client.post("/api/v1/namespaces/default/configmaps", builders.config_map(x=value))["data"] == {"x": value}


def test_the_fixture_takes_node_objects(kubesim_factory):
    assert kubesim_factory(nodes=[builders.node("big", cpu="64")]).cluster.get("Node", "big")["status"]["capacity"]["cpu"] == "64"


def test_the_machine_finds_a_duplicate_from_a_stale_cache_with_its_defaults():
    class Sites(ClusterMachine):
        def setup(self):
            self.cluster.apply(kit.definition())
            self.cluster.add_controller("Site", kit.for_site(self.reconcile))

        def reconcile(self, client, site):
            if not client.list("ConfigMap", "default", f"site={kit.name_of(site)}"):
                client.create(kit.make("ConfigMap", "copy-", site))

        @rule(name=st.sampled_from("abc"))
        def create(self, name):
            self.cluster.apply(kit.site(name))

        def check_converged(self):
            assert len(self.cluster.list("ConfigMap", selector="site")) == len(self.cluster.list("Site")), "one each"

    with pytest.raises(AssertionError, match="one each"):
        run_state_machine_as_test(Sites, settings=settings(phases=[Phase.generate], report_multiple_bugs=False))
    state = Sites()
    state.choose_seed(0, False, [strategies.RequestFault("lost-answer", stale_cache=True)])
    state.create("a")
    with pytest.raises(AssertionError, match="one each"):
        state.teardown()


def drawn_specs(strategy):
    specs = []
    settings(FEW, max_examples=25)(given(strategy)(lambda obj: specs.append(obj["spec"])))()
    return specs


def test_an_open_schema_gives_varied_objects():
    assert len({repr(each) for each in drawn_specs(strategies.custom_objects(kit.definition()))}) > 5


def test_an_open_schema_gives_variations_of_examples(tmp_path):
    (tmp_path / "blog.yaml").write_text(yaml.safe_dump(kit.site(image="web:1", replicas=2, tls=True)))
    specs = drawn_specs(strategies.custom_objects(kit.definition(), examples=[tmp_path / "blog.yaml", kit.site(image="web:2", replicas=2)]))
    assert {each["image"] for each in specs} == {"web:1", "web:2"} and {each.get("tls") for each in specs} == {True, False, None}
    assert len({each["replicas"] for each in specs}) > 1
    with pytest.raises(ValueError, match="examples has no Site"):
        strategies.custom_objects(kit.definition(), examples=builders.pod())


@pytest.mark.parametrize("kind", ["kill-pods", "crash-loop", "oom"])
def test_a_drawn_fault_hits_a_pod_outside_the_default_namespace(kind):
    web = builders.deployment("web", 1)
    web["metadata"]["namespace"] = "shop"
    cluster = Cluster(nodes=1)
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}, web)
    [before] = cluster.run_until_converged().list("Pod", "shop")
    cluster.inject(**find(strategies.faults(cluster, [kind]), lambda _: True, settings=settings(FEW, database=None)))
    [after] = cluster.run_for("10m").list("Pod", "shop")
    assert after["metadata"]["uid"] != before["metadata"]["uid"] or after["status"]["containerStatuses"][0]["restartCount"]
