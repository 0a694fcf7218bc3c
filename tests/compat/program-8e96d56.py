"""Programs written against the manual of 0.15.0 (8e96d56). `check_surface.py` runs them; they assert nothing that a seed decides."""

import dataclasses
import subprocess
import sys
import time

import numpy as np
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis.stateful import run_state_machine_as_test
from kubernetes import client, watch
from urllib3.exceptions import HTTPError

import kubesim
from kubesim import BatchQueue, Cluster, SchedulingEngine
from kubesim.scheduler import ClusterEvent, ScalarPlugin
from kubesim.testing import ClusterMachine, InconclusiveWarning, builders, explore, strategies

ONCE = settings(max_examples=1, stateful_step_count=1, deadline=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
DEFINITION = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: reservations.example.com}
spec:
  group: example.com
  names: {kind: Reservation, plural: reservations}
  scope: Cluster
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
"""
# Like kubectl, this program sends its kubeconfig's token only over TLS.
LIKE_KUBECTL = """
import base64, os, ssl, urllib.request
import yaml

with open(os.environ["KUBECONFIG"]) as file:
    config = yaml.safe_load(file)
cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
headers, handlers = {}, [urllib.request.ProxyHandler({})]
if cluster["server"].startswith("https:"):
    headers["Authorization"] = "Bearer " + user["token"]
    authority = base64.b64decode(cluster["certificate-authority-data"]).decode()
    handlers.append(urllib.request.HTTPSHandler(context=ssl.create_default_context(cadata=authority)))
request = urllib.request.Request(cluster["server"] + "/api/v1/pods?watch=1&fieldSelector=status.phase=Running", None, headers)
print(urllib.request.build_opener(*handlers).open(request).readline())
"""
NAMED_KINDS = ("conflict", "too-many-requests", "unavailable", "slow", "lost-request", "stale-read", "drop-event", "cut-watch", "gone")
NAMED_KINDS += ("stale-restart", "partition-hosts", "partition-members", "lossy-links", "drift-clock", "slow-etcd-disk", "cordon-node")
NAMED_KINDS += ("drain-node", "slow-link", "random-failures")


class Reservations(ScalarPlugin):
    name = "Reservations"
    watched_api_resources = ("reservations.example.com",)

    def filter_node(self, pod, node):
        return "node(s) were reserved" if any(each["spec"]["node"] == node.name for each in self.objects.all("reservations")) else None


class Hinted(Reservations):
    def events(self):
        return {ClusterEvent("reservations", "Update"): lambda pod, old, new: old["spec"] != new["spec"]}


def reservation(node):
    return {"apiVersion": "example.com/v1", "kind": "Reservation", "metadata": {"name": "launch"}, "spec": {"node": node}}


def engine_with(plugin):
    engine = SchedulingEngine(scheduler_plugins=[plugin])
    engine.add_node(builders.node("only"))
    return engine


def outcome(method, *arguments, **options):
    with client.ApiClient() as connection:
        try:
            getattr(client.CoreV1Api(connection), method)(*arguments, **options)
        except client.ApiException as error:
            return error.status
        except HTTPError:
            return "network error"
    return 200


def create():
    return outcome("create_namespaced_config_map", "default", builders.config_map())


def child_of(owner, **changes):
    child, metadata = builders.config_map("child"), owner["metadata"]
    reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "name": metadata["name"], "uid": metadata["uid"]}
    child["metadata"]["ownerReferences"] = [reference | changes]
    return child


@pytest.mark.parametrize("plugin", [Reservations, Hinted])
def test_a_plugin_watches_a_custom_resource(plugin):
    cluster = Cluster(nodes=1, scheduler_plugins=[plugin])
    cluster.apply(DEFINITION, reservation("node-1"))
    cluster.run_for("1s").apply(builders.pod())
    assert "nodeName" not in cluster.run_for("30s").get("Pod", "alone")["spec"]
    cluster.apply(reservation("another"))
    cluster.run_until("Pod alone running", "1m")


def test_an_engine_takes_a_watched_object_without_its_definition():
    engine = engine_with(Reservations)
    engine.set_object("reservations", reservation("only"))
    assert engine.schedule(builders.pod()).node_name == ""
    engine.remove_object("reservations", reservation("only"))
    assert engine.schedule(builders.pod()).node_name == "only"


def test_a_plugin_gets_an_object_by_its_key():
    class Switch(ScalarPlugin):
        name = "Switch"
        watched_api_resources = ("configmaps",)

        def filter_node(self, pod, node):
            return None if self.objects.get("configmaps", "default/settings") else "the switch was off"

    engine = engine_with(Switch)
    assert engine.schedule(builders.pod()).node_name == ""
    engine.set_object("configmaps", builders.config_map())
    assert engine.schedule(builders.pod()).node_name == "only"


def test_an_unwatched_resource_is_empty_and_gets_a_warning():
    class Forgetful(Reservations):
        watched_api_resources = ()

    with pytest.warns(RuntimeWarning, match="reservations"):
        assert engine_with(Forgetful).schedule(builders.pod()).node_name == "only"


def test_a_replay_takes_manifests():
    jobs = [{"arrival": 1, "duration": 60, "cpu": 1}] * 4
    results = kubesim.replay(jobs, 2, manifests=[DEFINITION, reservation("node-1")], scheduler_plugins=[Reservations])
    assert results.pods["node"] == ["node-2"] * 4


def test_the_routes_have_the_search_of_a_queue():
    routes = kubesim.replay([{"arrival": 0, "duration": 60, "cpu": cpu} for cpu in (1, 3)], 2, queue="srtf").scheduler_routes
    assert (routes.queue_search, bool(routes.queue_search_reason)) in (("plain", True), ("index", False))
    assert "queue_search" not in dataclasses.asdict(routes) | vars(routes)
    assert routes.to_dict()["queue_search"] == routes.queue_search


def test_a_queue_with_an_interval_ends_behind_a_job_at_speed_zero():
    queue = BatchQueue(rank=lambda jobs, now: jobs.arrival, interval="1d")
    results = kubesim.replay([{"arrival": 0, "duration": 60, "cpu": 8}] * 2, 1, queue=queue, speed=lambda job, placement: 0)
    assert results.jobs["state"] == ["Running", "Pending"]


def test_tables_of_numpy(tmp_path):
    np.savetxt(tmp_path / "jobs.txt", [[0, 60, 12], [10, 30, 12]], header="arrival duration cpu")
    np.savetxt(tmp_path / "nodes.txt", [[1, 16, 64]], header="count cpu memory_gib")
    assert kubesim.replay(tmp_path / "jobs.txt", tmp_path / "nodes.txt", queue="fifo").jobs["ended"] == [60, 90]


@pytest.mark.parametrize(("errors", "wanted"), [("status", (503, 504)), ("upstream", ("network error",))])
def test_a_write_without_an_apiserver(errors, wanted):
    with Cluster(nodes=1, control_planes=3, outage_errors=errors) as cluster:
        cluster.inject("crash", component="kube-apiserver", duration="5m")
        assert cluster.run_for("5s").spawn(create).join() in wanted


def test_upstreams_errors_without_a_quorum():
    with Cluster(nodes=1, control_planes=3, outage_errors="upstream") as cluster:
        cluster.inject("lose-quorum", duration="5m")
        assert cluster.run_for("5s").spawn(create).join() == 500
        assert cluster.spawn(outcome, "list_namespaced_secret", "default").join() == 504


def test_a_watch_from_before_the_start_of_its_apiserver_has_expired():
    def resume():
        with client.ApiClient() as connection, pytest.raises(client.ApiException) as raised:
            list(watch.Watch().stream(client.CoreV1Api(connection).list_node, resource_version=version, timeout_seconds=5))
        return raised.value.status

    with Cluster(nodes=1, control_planes=3) as cluster:
        version = cluster.apply(builders.config_map("a"), builders.config_map("b"))[0]["metadata"]["resourceVersion"]
        cluster.inject("crash", component="kube-apiserver", duration="10s")
        assert cluster.run_for("1m").spawn(resume).join() == 410


def test_a_conflict_only_for_an_update_with_a_precondition():
    def update():
        return [outcome("replace_namespaced_config_map", "settings", "default", body) for body in (stored, builders.config_map())]

    with Cluster(nodes=1) as cluster:
        (stored,) = cluster.apply(builders.config_map())
        cluster.inject("conflict", precondition=True)
        assert cluster.spawn(update).join() == [409, 200]


def test_a_stale_read_only_for_any_version():
    def count():
        with client.ApiClient() as connection:
            return [len(client.CoreV1Api(connection).list_namespaced_pod("default", resource_version=each).items) for each in ("0", None)]

    with Cluster(nodes=1) as cluster:
        cluster.inject("stale-read", resourceVersion="0")
        cluster.run_for("1s").apply(builders.pod())
        assert cluster.spawn(count).join() == [0, 1]


def test_each_named_kind_of_fault_is_drawn():
    cluster, drawn = Cluster(nodes=2, control_planes=3), set()
    cluster.add_controller("Secret", lambda client, namespace, name: None)
    for kind in NAMED_KINDS:

        @ONCE
        @given(strategies.faults(cluster, [kind]))
        def draw(fault):
            drawn.add(fault["kind"])

        draw()
    assert drawn == set(NAMED_KINDS)


def test_a_kind_of_fault_that_cannot_apply_gets_a_warning():
    class Machine(ClusterMachine):
        fault_kinds = ("fail-host",)

    with pytest.warns(InconclusiveWarning, match="fail-host"):
        run_state_machine_as_test(Machine, settings=ONCE)


@pytest.mark.parametrize("kind", ["lose-quorum", "slow-etcd-disk"])
def test_printed_steps_with_an_outage_at_a_write(kind):
    def work():
        while not {200, 409} & set(outcomes):
            time.sleep(5)
            outcomes.append(create())

    class Machine(ClusterMachine):
        control_planes = 3
        cluster_options = {"outage_errors": "upstream"}  # noqa: RUF012

        def setup(self):
            self.cluster.spawn(work)

    state, outcomes = Machine(), []
    state.choose_seed(seed=0, shuffle_ties=False, faults=[strategies.RequestFault(kind=kind)])
    state.pass_time(duration="3m")
    state.teardown()
    assert outcomes[0] != 200 and outcomes[-1] in (200, 409)


def test_a_subprocess_like_kubectl_waits_for_a_pod():
    with Cluster(nodes=1) as cluster:
        cluster.at("20s", lambda cluster: cluster.apply(builders.pod("late")))
        assert b"late" in cluster.spawn(lambda: subprocess.check_output([sys.executable, "-c", LIKE_KUBECTL])).join("30d")


def test_an_owner_whose_kind_is_in_lower_case():
    cluster = Cluster(nodes=1)
    cluster.apply(child_of(cluster.apply(builders.deployment())[0], kind="deployment"))
    cluster.run_for("5s").delete("Deployment", "web")
    cluster.run_until("ConfigMap child deleted", "1m")


def test_a_search_warns_of_an_owner_that_is_not_served():
    def reconcile(client, namespace, name):
        if (owner := client.get("Deployment", name)) and not client.get("ConfigMap", "child"):
            client.create(child_of(owner, apiVersion="apps/v1beta1"))

    def scenario(cluster):
        cluster.add_controller("Deployment", reconcile)
        cluster.apply(builders.deployment())
        cluster.run_until_converged()

    assert "invalid-owner/ConfigMap" in explore(scenario, max_runs=1, budget=0).warnings


def test_a_condition_that_is_written_while_the_kubelet_is_away_stays():
    cluster = Cluster(nodes=2)
    cluster.inject("fail-node", node="node-1", duration="2m")
    conditions = [*cluster.run_for("5s").get("Node", "node-1")["status"]["conditions"], {"type": "Inspected", "status": "True"}]
    cluster.patch("Node", "node-1", {"status": {"conditions": conditions}}, subresource="status")
    found = cluster.run_for("5m").get("Node", "node-1")["status"]["conditions"]
    assert {each["type"] for each in found if each["status"] == "True"} == {"Ready", "Inspected"}
