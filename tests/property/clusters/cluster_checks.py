"""Runs a tiny cluster and its twin, and checks the claims of test_tiny_clusters.py."""

from collections import Counter
from dataclasses import fields
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest import mock

from kubesim import Cluster
from kubesim.api.conditions import is_true
from kubesim.api.meta import is_terminating, key_of, labels_of, name_of, phase_of
from kubesim.kernel.time import MILLISECOND, parse_duration
from kubesim.scheduler import configure_scheduler
from kubesim.testing.generate.steps import NAMESPACE, Step, _without_nulls, perform
from kubesim.testing.pressure_relief import relieve_flooded_node
from tests.property.clusters.cluster_options import CODE_OPTIONS, arguments_of
from tests.property.clusters.cluster_steps import LOOKS, perform_step
from tests.property.controllers.lifecycle import assert_kept
from tests.property.controllers.other_clients import allow

IDLE_EVENTS_MAX = 10_000  # in two minutes; a compaction on several control planes takes about 600
# A loaded cluster has other values in these fields of its configuration. It runs in one process, and its nodes are among its objects.
NOT_LOADED_FIELDS = frozenset((
    "nodes", "zones", "start_ns", "snapshot", "warnings", "scheduler_overrides",
    "control_planes", "etcd_members", "balancing", "election", "local_apiserver",
))  # fmt: skip


class Outcome(NamedTuple):
    digest: str
    end_state: dict


def check_case(case):
    """Run a case twice, and compare the outcomes."""
    with floods_relieved():
        first = Run(case, is_twin=False).finish()
        twin = Run(case, is_twin=True).finish()
    if case.twin == "quiet":
        assert first.digest == twin.digest, "reading, split runs, a fork or a passive option has changed the digest"
    keys = first.end_state | twin.end_state
    differences = {key: pair for key in keys if (pair := (first.end_state.get(key), twin.end_state.get(key)))[0] != pair[1]}
    assert not differences, f"the twin ends in another state: {differences}"


def floods_relieved():
    """Give each new cluster, also a fork or a loaded one, ``ClusterMachine``'s answer to a loop that Kubernetes has too."""
    initialize = Cluster.__init__

    def initialize_with_relief(cluster, *arguments, **options):
        initialize(cluster, *arguments, **options)
        cluster.parts.kubelets.rejections.observers.append(partial(relieve_flooded_node, cluster))

    return mock.patch.object(Cluster, "__init__", initialize_with_relief)


class Run:
    """One run of a case. A fork or a load replaces ``cluster``."""

    def __init__(self, case, is_twin):
        self.case = case
        self.is_twin = is_twin
        self.options = case.options | case.twin_options if is_twin else case.options
        self.cluster = Cluster(**arguments_of(self.options))
        self.watched_versions = watch_pods(self.cluster) if is_twin else None
        self.patches_since_a_retry = []

    def finish(self):
        for step in self.case.steps:
            if step.operation != "twin":
                self._pause(step.pause)
                self._perform(step)
            elif self.is_twin:
                self._perform_as_twin(*step.arguments)
            check_custom_kinds(self.cluster)
        with self.cluster as cluster:
            recover(cluster, self.patches_since_a_retry)
            if self.case.is_steady:
                check_idle(cluster)
                check_health(cluster)
            if cluster.config.record:
                check_results(cluster)
            if self.is_twin:
                assert self.watched_versions == pod_versions(cluster), "a watch has missed a change"
            return Outcome(cluster.digest, end_state(cluster) if self.case.is_steady else {})

    def _perform(self, step):
        """A paused apiserver still executes a request that was retried elsewhere, which may undo the later patches."""
        retried_count = self._retried_count()
        perform_step(self.cluster, step)
        if step.operation == "patch" and (self.patches_since_a_retry or self._retried_count() > retried_count):
            self.patches_since_a_retry.append(step)

    def _retried_count(self):
        """A loaded cluster runs in one process, and retries nothing."""
        return self.cluster.apiserver.link.retried_count if self.cluster.config.is_spread else 0

    def _pause(self, duration):
        cluster = self.cluster
        whole_ms = parse_duration(duration) // MILLISECOND
        # On several hosts, a run overruns its end while the user's code waits for a response.
        may_overrun = cluster.config.is_spread and any(step.operation in ("add-controller", "add-timer") for step in self.case.steps)
        if self.is_twin and self.case.twin == "quiet" and not may_overrun:
            first_ms = (0, min(1, whole_ms), whole_ms // 3)[cluster.parts.store.revision % 3]
            cluster.run_for(f"{first_ms}ms")
            whole_ms -= first_ms
        cluster.run_for(f"{whole_ms}ms")

    def _perform_as_twin(self, operation, *arguments):
        cluster = self.cluster
        if operation == "look":
            LOOKS[arguments[0]](cluster)
        elif operation == "fork":
            can_fork = not (cluster.config.is_spread and cluster.supervisor.controllers)  # ``fork`` refuses that, and says so
            self.cluster = cluster.fork() if can_fork else cluster
        elif operation == "load":
            self.cluster = reloaded(cluster, self.options)
            self.watched_versions = watch_pods(self.cluster)
        else:
            perform_step(cluster, Step("0s", operation, arguments))


# -- during a run


def pod_versions(cluster):
    return {key_of(pod): pod["metadata"]["resourceVersion"] for pod in cluster.objects("pods")}


def watch_pods(cluster):
    """Return the versions of the Pods, as a watch keeps them up to date."""
    versions = pod_versions(cluster)

    def note(change):
        key = key_of(change.object)
        assert (key in versions) != (change.type == "ADDED"), f"a watch has a change out of order: {change.type} {key}"
        versions[key] = change.object["metadata"]["resourceVersion"]
        if change.type == "DELETED":
            del versions[key]

    cluster.watch("Pod", note)
    return versions


def stored_objects(cluster):
    """Return the objects by their keys in etcd. This bypasses the apiservers, which may have forgotten a kind."""
    store = cluster.apiserver.newest_store() if cluster.config.is_spread else cluster.parts.store
    records = store.range(b"/registry/", b"/registry0").kvs
    # A null means the same as a missing field, and a file leaves it out.
    return {record.key: _without_nulls(record.value) for record in records if isinstance(record.value, dict) and "metadata" in record.value}


def check_custom_kinds(cluster):
    if any(name_of(each) == "kites.example.com" for each in cluster.objects("CustomResourceDefinition")):
        assert list(cluster.objects("kites.example.com")), "a custom object has vanished"


def reloaded(cluster, options):
    """Return the cluster that ``load`` makes of this one. It has the same objects and options."""
    given_again = arguments_of({name: value for name, value in options.items() if name in CODE_OPTIONS})
    if "autoscaler" in options and "pools" not in options and not list(cluster.objects("nodes")):
        return cluster  # the autoscaler would have no node to copy, and ``load`` says so
    with TemporaryDirectory() as folder:
        path = Path(folder, "saved.json")
        cluster.save(path)
        loaded = Cluster.load(path, **given_again)
    check_same_objects(cluster, loaded)
    check_same_options(cluster.config, loaded.config, given_again)
    return loaded


def check_same_objects(saved, loaded):
    before, after = stored_objects(saved), stored_objects(loaded)
    assert not before.keys() - after.keys(), f"loading has lost objects: {before.keys() - after.keys()}"
    for key, obj in before.items():
        # Leases are renewed, and the new kubelet of a Node finishes its registration.
        parts = () if obj["kind"] in ("Lease", "Node") else obj.keys() - {"metadata"}
        assert obj["metadata"]["uid"] == after[key]["metadata"]["uid"] or obj["kind"] == "Lease", f"loading has replaced {key}"
        assert all(obj[part] == after[key].get(part) for part in parts), f"loading has changed {key}: {obj} {after[key]}"


def check_same_options(saved, loaded, given_again):
    schedulers = [configure_scheduler(each.scheduler, each.scheduler_plugins) for each in (saved, loaded)]
    assert schedulers[0] == schedulers[1], "loading has changed the scheduler's settings"
    for name in {each.name for each in fields(saved)} - NOT_LOADED_FIELDS - {"scheduler", *given_again}:
        assert getattr(saved, name) == getattr(loaded, name), f"loading has changed the option {name}"


# -- at the end


def recover(cluster, patches):
    """End all faults and obstacles, send the patches again, and outwait the timers that they have started."""
    cluster.run_for("1ms").heal()
    allow(cluster.run_for("1m"))
    for step in patches:
        perform_step(cluster, step)
    perform(cluster, Step("0s", "release", ()))
    perform(cluster, Step("0s", "patch-all", ("CronJob", {"spec": {"suspend": True}})))
    for node in cluster.list("Node"):
        if name_of(node) in cluster.parts.kubelets.nodes:
            cluster.restore_node(name_of(node))
        if node["spec"].get("unschedulable"):
            cluster.uncordon(name_of(node))
    cluster.run_for("20m")


def check_idle(cluster):
    count = cluster.run_until_converged().kernel.dispatched_count
    assert cluster.run_for("2m").kernel.dispatched_count - count < IDLE_EVENTS_MAX, "an idle cluster stays busy"
    cluster.run_until_converged()


def active_pods(cluster):
    return [pod for pod in cluster.objects("pods") if phase_of(pod) not in ("Succeeded", "Failed")]


def is_large(obj):
    return name_of(obj).startswith("large")


def check_health(cluster):
    assert_kept(cluster)
    for node in cluster.objects("nodes"):
        taints = [taint for taint in node["spec"].get("taints", ()) if taint["effect"] != "PreferNoSchedule"]
        assert is_true(node, "Ready") and not taints, f"a node does not recover: {name_of(node)} {taints}"
        assert node["status"]["nodeInfo"]["kubeletVersion"], f"a node has no version: {name_of(node)}"
    assert not any(map(is_terminating, cluster.objects("pods"))), "a Pod stays terminating"
    for pod in active_pods(cluster):
        may_wait = is_large(pod) and "nodeName" not in pod["spec"] and not cluster.explain(name_of(pod), NAMESPACE)["best"]
        assert is_true(pod, "Ready") or may_wait, f"a Pod does not recover: {name_of(pod)} {list(map(str, cluster.waits()))}"
    addresses = [pod["status"].get("podIP") for pod in active_pods(cluster) if is_true(pod, "Ready")]
    assert all(addresses), "a ready Pod has no address"
    assert len(set(addresses)) == len(addresses), "two Pods have one address"


def check_results(cluster):
    results = cluster.results()
    stored = Counter((name_of(pod), pod["spec"].get("nodeName")) for pod in active_pods(cluster))
    listed = Counter((row["name"], row["node"] or None) for row in results.pods if row["ended"] is None)
    assert stored == listed, f"the results have other Pods: {stored - listed} are missing, and {listed - stored} are not stored"
    node_names = sorted(row["name"] for row in results.nodes if row["removed"] is None)
    assert node_names == sorted(map(name_of, cluster.objects("nodes"))), "the results have other nodes"
    for name, value in results.metrics.items():
        is_share = name.endswith(("utilisation", "availability", "unserved_demand"))
        assert value is None or (value >= -1e-9 and (value <= 1 + 1e-9 or not is_share)), f"the metric {name} is {value}"


def end_state(cluster):
    """Return what depends neither on timing nor on placement."""
    state = {"custom": [each["spec"] for each in cluster.objects("kites.example.com")]}
    for kind in ("Service", "Namespace", "Deployment", "StatefulSet", "DaemonSet"):
        state[kind] = list(map(key_of, cluster.objects(kind)))
    for job in cluster.objects("Job"):
        state["has the Job ended"] = is_true(job, "Complete") or is_true(job, "Failed")
    has_same_nodes = cluster.autoscaler is None
    if has_same_nodes:
        state["nodes"] = [(name_of(node), node["status"]["allocatable"]) for node in cluster.objects("nodes")]
    if has_same_nodes or not list(cluster.objects("DaemonSet")):
        pods = [pod for pod in active_pods(cluster) if labels_of(pod).get("app") == "a"]
        state["versions of the Pods"] = Counter(pod["metadata"]["annotations"].get("version") for pod in pods)
        state["endpoints"] = sum(len(each.get("endpoints") or ()) for each in cluster.list("EndpointSlice", NAMESPACE))
        state["attachments"] = len(cluster.list("VolumeAttachment"))
    state["large Pods"] = sum(map(is_large, active_pods(cluster)))
    return state
