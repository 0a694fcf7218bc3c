"""Each timer of the controllers fires neither early nor late, whatever happens while it runs.

The checks at each write reject an early action. A late one still lets a cluster converge, so only a plain model of its time notices it.
Times are virtual seconds. The pauses have a fraction, so that no change falls on the instant at which a timer is due.
"""

from itertools import pairwise
from math import inf

import pytest

from kubesim import Cluster
from kubesim.api import meta
from kubesim.api.conditions import get_condition, is_true
from kubesim.kernel.time import SECOND, parse_time
from kubesim.observe.listener import WriteListener
from kubesim.selftest.lab import job, workload
from kubesim.testing import builders
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely
from kubesim.testing.generate.objects import ZONE
from kubesim.testing.generate.specs import CLAIM_SPEC, FLAG, manifest
from tests.property.controllers.templates import with_drawn_template
from tests.property.controllers.zones import evicting_taint
from tests.property.seeded import drawing, for_seeds

PAUSE = OneOf(0.313, 4.313, 11.313, 37.313)
REACTION = 0.1  # the time for a few events and requests
RESOURCES = ("pods", "nodes", "jobs.batch", "deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps")


class Timeline:
    """A cluster with the times of its writes."""

    def __init__(self, seed, resources=RESOURCES, **options):
        self.cluster = Cluster(seed=seed, **options)
        self.draw = drawing(seed)
        self.writes = []
        self.cluster.apiserver.audit.append(WriteListener(self._on_write, *resources))

    def _on_write(self, time_ns, request, obj, revision):
        self.writes.append((self.seconds(time_ns), request.subresource or request.verb, obj))

    def seconds(self, time):
        return ((parse_time(time) if isinstance(time, str) else time) - self.cluster.start_ns) / SECOND

    @property
    def now(self):
        return self.seconds(self.cluster.kernel.now_ns)

    def run(self, seconds):
        self.cluster.run_for(f"{seconds}s")

    def run_with_edits(self, seconds, *targets):
        """Meanwhile annotate the targets, each a kind and a name. That wakes their controllers, and must move no timer."""
        end = self.now + seconds
        for _ in range(self.draw(OneOf(0, 2, 5))):
            self.run(min(self.draw(PAUSE), max(end - self.now, 0)))
            kind, name = self.draw(OneOf(*targets))
            if name in map(meta.name_of, self.cluster.list(kind)):
                self.cluster.patch(kind, name, {"metadata": {"annotations": {"example.com/edited": str(self.now)}}})
        self.run(max(end - self.now, 0))

    def first(self, kind, condition=bool, name=None, verb=None):
        """Return the time of the first such write, or infinity."""
        matching = (
            time
            for time, each_verb, obj in self.writes
            if obj["kind"] == kind and name in (None, meta.name_of(obj)) and verb in (None, each_verb) and condition(obj)
        )
        return next(matching, inf)

    def times(self, kind, verb):
        return [time for time, each_verb, obj in self.writes if (obj["kind"], each_verb) == (kind, verb)]


def assert_between(time, earliest, latest, what):
    assert earliest - 1e-6 <= time <= latest + REACTION, f"{what} at {time:.3f} s; expected {earliest:.3f} to {latest:.3f} s"


# -- nodes

TAINTS = [
    maybe({"key": "a", "effect": "NoExecute"}),
    maybe({"key": "b", "effect": "NoExecute"}),
    rarely({"key": "c", "effect": "NoSchedule"}),
]
LIMIT = {"operator": "Exists", "tolerationSeconds": OneOf(maybe(0), 10, 30, 30, 100), "effect": "NoExecute"}
TOLERATIONS = [{"key": "a", **LIMIT}, maybe({"key": "b", **LIMIT}), maybe(LIMIT)]


def eviction_time(tolerations, taint_changes):
    """The first toleration of each taint counts, and of those the shortest. A timer that runs is kept while some limit applies."""
    due = inf
    for time, taints in taint_changes:
        if due < time:
            break
        keys = [each["key"] for each in taints if each["effect"] == "NoExecute"]
        matching = [next((each for each in tolerations if each.get("key", key) == key), None) for key in keys]
        if None in matching:
            return time
        seconds = min((each.get("tolerationSeconds", inf) for each in matching), default=inf)
        due = inf if seconds == inf else due if due < inf else time + seconds
    return due


@for_seeds(25)
def test_a_pod_is_evicted_when_its_toleration_ends(seed):
    """Taints come and go, Pods arrive on the tainted node, and their specs are edited."""
    timeline = Timeline(seed, nodes=1)
    cluster, draw = timeline.cluster, timeline.draw
    tolerations, taint_changes = {}, {}
    taints = []
    for number in range(6):
        name = f"p{number}"
        tolerations[name] = draw(TOLERATIONS)
        cluster.apply(
            builders.pod(name, nodeName="node-1", tolerations=[*tolerations[name], {"operator": "Exists", "effect": "NoSchedule"}])
        )
        taint_changes[name] = [(timeline.now, taints)]
        timeline.run(draw(PAUSE))

        taints = draw(TAINTS)
        cluster.patch("Node", "node-1", {"spec": {"taints": taints}})
        for changes in taint_changes.values():
            changes.append((timeline.now, taints))
        timeline.run(draw(PAUSE))

        for pod in cluster.list("Pod") if draw(FLAG) else ():
            cluster.patch("Pod", meta.name_of(pod), {"spec": {"activeDeadlineSeconds": 9000 - number}})
    timeline.run(200)

    for name, changes in taint_changes.items():
        due = eviction_time(tolerations[name], changes)
        if timeline.first("Pod", lambda pod: meta.phase_of(pod) == "Failed" and not meta.is_terminating(pod), name) > due:
            assert_between(timeline.first("Pod", name=name, verb="delete"), due, due, f"{name} is evicted")
        else:
            assert due < inf or timeline.first("Pod", name=name, verb="delete") == inf, f"{name} is evicted"


@for_seeds(10)
def test_silent_nodes_are_marked_after_the_grace_period_and_tainted_at_the_rate_of_their_zone(seed):
    """A zone of more than 50 nodes that has mostly failed is tainted at a tenth of the rate, and a smaller one not at all."""
    size, failed_count, interval = drawing(seed)(OneOf((8, 4, 10), (8, 4, 10), (3, 3, 10), (50, 28, inf), (51, 29, 100), (51, 28, 10)))
    nodes = [builders.node(f"n{number}", labels={ZONE: "a" if number < size else "b"}) for number in range(size + 1)]
    timeline = Timeline(seed, nodes=nodes)
    timeline.run(60 + timeline.draw(PAUSE))
    failed = [f"n{number}" for number in range(failed_count)]
    renewals = {name: timeline.cluster.get("Lease", name, "kube-node-lease")["spec"]["renewTime"] for name in failed}
    for name in failed:
        timeline.cluster.fail_node(name)
    timeline.run_with_edits(350, *(("Node", name) for name in failed))

    # The controller sees a renewal at its next tick of 5 s, and the end of the 50 s at another.
    marked = [timeline.first("Node", lambda node: get_condition(node, "Ready")["status"] == "Unknown", name) for name in failed]
    for name, time in zip(failed, marked, strict=True):
        renewed = timeline.seconds(renewals[name])
        assert_between(time, renewed + 50, renewed + 60, f"{name} is marked unreachable")

    tainted = sorted(time for name in failed if (time := timeline.first("Node", evicting_taint, name)) < inf)
    assert_between(tainted[0] if interval == 10 else min(marked), min(marked), min(marked) + 5, "the first node is tainted")
    settled = [time for time in tainted if time > max(marked) + 10]  # the rate changes while the nodes are marked
    assert len(settled) >= 2 or len(tainted) == failed_count or interval == inf
    assert not settled or interval < inf
    for earlier, later in pairwise(settled if interval > 10 else tainted):
        assert_between(later, earlier + interval - REACTION, max(earlier + interval, *marked), "the next node is tainted")


@for_seeds(6)
def test_the_pods_of_a_removed_node_are_collected_after_its_quarantine(seed):
    """The collector looks every 20 s, and waits 40 s for a missing node."""
    timeline = Timeline(seed, nodes=1)
    timeline.run(timeline.draw(PAUSE))
    timeline.cluster.apply(builders.pod("a", nodeName="absent"))
    start = timeline.now
    timeline.run_with_edits(100, ("Pod", "a"), ("Node", "node-1"))
    assert_between(timeline.first("Pod", verb="delete"), start + 40, start + 60, "the Pod is collected")


@for_seeds(4)
def test_a_volume_is_taken_from_a_lost_node_after_six_minutes(seed):
    timeline = Timeline(seed, ("volumeattachments.storage.k8s.io",), nodes=2)
    cluster = timeline.cluster
    pod = builders.pod("a", volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "a"}}])
    cluster.apply(timeline.draw(manifest("v1", "PersistentVolumeClaim", CLAIM_SPEC)), pod)
    node_name = cluster.run_for("2m").get("Pod", "a")["spec"]["nodeName"]
    cluster.fail_node(node_name)
    timeline.run(timeline.draw(OneOf(1, 70)))
    cluster.delete("Pod", "a", gracePeriodSeconds=0)
    start = timeline.now
    timeline.run_with_edits(400, ("Node", node_name), ("PersistentVolumeClaim", "a"))
    assert_between(timeline.first("VolumeAttachment", verb="delete"), start + 360, start + 360, "the volume is detached")


# -- Jobs; a stored time has whole seconds, and the controller collects the changes of Pods for a second


def finish_time(timeline, pod):
    """Return when the last container or sidecar has exited."""
    sidecars = [each for each in pod["status"].get("initContainerStatuses", ()) if each["name"] == "proxy"]
    return max(timeline.seconds(each["state"]["terminated"]["finishedAt"]) for each in pod["status"]["containerStatuses"] + sidecars)


@for_seeds(12)
def test_a_job_replaces_a_failed_pod_when_its_back_off_ends(seed):
    """The back-off doubles from 10 s up to 10 minutes."""
    timeline = Timeline(seed, nodes=1)
    draw = timeline.draw
    limit = draw(OneOf(2, 3, 8))
    mode = draw(OneOf({"backoffLimit": limit}, {"backoffLimitPerIndex": limit, "completionMode": "Indexed", "completions": 1}))
    failing = with_drawn_template(job("a", {"kubesim.dev/run-for": draw(OneOf("2s", "20s")), "kubesim.dev/exit-code": "1"}, **mode), draw)
    annotations = failing["spec"]["template"]["metadata"]["annotations"]
    annotations |= {name: "0" for name in annotations if name.endswith(("exit-code.init", "exit-code.setup"))}
    timeline.cluster.apply(failing)
    timeline.run_with_edits(3600, ("Job", "a"))

    pods = sorted(timeline.cluster.list("Pod"), key=lambda pod: pod["metadata"]["creationTimestamp"])
    assert len(pods) == limit + 1
    for failures, (pod, replaced) in enumerate(zip(pods, timeline.times("Pod", "create")[1:], strict=False)):
        due = finish_time(timeline, pod) + min(10 * 2**failures, 600)
        assert_between(replaced, due, due + 1, f"Pod {failures + 2} is created")


@for_seeds(10)
def test_a_job_ends_at_its_deadline_and_is_deleted_after_its_time_to_live(seed):
    """Each may be edited while its timer runs."""
    timeline = Timeline(seed, nodes=1)
    cluster, draw = timeline.cluster, timeline.draw
    cluster.apply(
        job("a", {"kubesim.dev/run-for": "never"}, **draw({"activeDeadlineSeconds": OneOf(50, 90), "ttlSecondsAfterFinished": 300}))
    )
    timeline.run(draw(PAUSE))
    cluster.patch("Job", "a", {"spec": draw({"activeDeadlineSeconds": maybe(45, 120)})})
    started = cluster.get("Job", "a")
    due = timeline.seconds(started["status"]["startTime"]) + started["spec"]["activeDeadlineSeconds"]
    timeline.run_with_edits(130, ("Job", "a"))
    assert_between(timeline.first("Pod", verb="delete"), due, due + 1, "the Job's Pod is stopped")

    cluster.patch("Job", "a", {"spec": draw({"ttlSecondsAfterFinished": maybe(200, 400)})})
    ended = cluster.get("Job", "a")
    due = timeline.seconds(get_condition(ended, "Failed")["lastTransitionTime"]) + ended["spec"]["ttlSecondsAfterFinished"]
    timeline.run_with_edits(500, ("Job", "a"))
    assert_between(timeline.first("Job", verb="delete"), due, due, "the Job is deleted")


@for_seeds(6)
def test_a_cron_job_starts_each_job_at_its_time(seed):
    timeline = Timeline(seed, nodes=1)
    minutes = timeline.draw(OneOf(1, 2, 5))
    timeline.run(timeline.draw(PAUSE))
    spec = {"schedule": f"*/{minutes} * * * *", "jobTemplate": {"spec": job("a", {"kubesim.dev/run-for": "5s"})["spec"]}}
    timeline.cluster.apply(manifest("batch/v1", "CronJob", spec))
    timeline.run_with_edits(3 * 60 * minutes + 1 - timeline.now, ("CronJob", "a"))
    times = timeline.times("Job", "create")
    assert len(times) == 3
    for number, time in enumerate(times, start=1):
        assert_between(time, number * minutes * 60, number * minutes * 60 + 0.1, "a Job is created")  # as upstream, 100 ms late


# -- other workloads


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
@for_seeds(5)
def test_each_pod_becomes_available_after_min_ready_seconds(kind, seed):
    timeline = Timeline(seed, nodes=3)
    draw = timeline.draw
    spec = draw({"minReadySeconds": OneOf(5, 30), MERGED: {} if kind == "DaemonSet" else {"replicas": 3}})
    obj = workload(kind, "a", **spec, **({"serviceName": "a", "podManagementPolicy": "Parallel"} if kind == "StatefulSet" else {}))
    obj["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/ready-after": "uniform(1s, 40s)"}
    timeline.cluster.apply(obj)
    timeline.run_with_edits(120, (kind, "a"))

    ready_times = sorted(timeline.seconds(get_condition(pod, "Ready")["lastTransitionTime"]) for pod in timeline.cluster.list("Pod"))
    field = "numberAvailable" if kind == "DaemonSet" else "availableReplicas"
    assert len(ready_times) == 3
    for count, ready in enumerate(ready_times, start=1):
        available = timeline.first(kind, lambda each, count=count: each.get("status", {}).get(field, 0) >= count)
        assert_between(available, ready + spec["minReadySeconds"], ready + spec["minReadySeconds"] + 1, f"Pod {count} is available")


@for_seeds(6)
def test_a_rollout_times_out_at_its_progress_deadline(seed):
    timeline = Timeline(seed, nodes=1)
    deadline = timeline.draw(OneOf(40, 100))
    obj = builders.deployment("a", 2)
    obj["spec"]["progressDeadlineSeconds"] = deadline
    obj["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/ready-after": "choice(30%: 9s, 70%: 1h)"}
    timeline.cluster.apply(obj)
    progress = get_condition(timeline.cluster.run_for("30s").get("Deployment", "a"), "Progressing")
    timeline.run_with_edits(150, *(("Pod", meta.name_of(pod)) for pod in timeline.cluster.list("Pod")))

    is_complete = progress["reason"] == "NewReplicaSetAvailable"
    due = inf if is_complete else timeline.seconds(progress["lastUpdateTime"]) + deadline
    timed_out = timeline.first("Deployment", lambda each: get_condition(each, "Progressing") and not is_true(each, "Progressing"))
    assert_between(timed_out, due, due + 2, "the rollout times out")  # upstream adds a second


@for_seeds(3)
def test_a_daemon_set_replaces_a_failed_pod_when_its_back_off_ends(seed):
    """The back-off doubles from 1 s, and counts from the last deletion. Here the kubelet evicts each Pod for its use of the disk."""
    timeline = Timeline(seed, nodes=1)
    obj = workload("DaemonSet", "a")
    obj["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/usage-ephemeral-storage": "2Gi"}
    obj["spec"]["template"]["spec"]["containers"][0]["resources"] = {"limits": {"ephemeral-storage": "1Gi"}}
    timeline.cluster.apply(obj)
    timeline.run_with_edits(400, ("DaemonSet", "a"))

    names = list(dict.fromkeys(meta.name_of(obj) for _, _, obj in timeline.writes if obj["kind"] == "Pod"))[:-1]
    assert len(names) >= 8
    back_off_end = 0
    for failures, name in enumerate(names):
        due = max(timeline.first("Pod", lambda pod: meta.phase_of(pod) == "Failed", name), back_off_end)
        deleted = timeline.first("Pod", name=name, verb="delete")
        assert_between(deleted, due - REACTION, due, f"Pod {failures + 1} is deleted")
        back_off_end = deleted + 2**failures


@for_seeds(3)
def test_a_deleted_namespace_is_emptied_after_five_seconds(seed):
    timeline = Timeline(seed, ("configmaps",), nodes=0)
    timeline.cluster.apply(builders.namespace("a"), builders.config_map("settings", namespace="a"))
    timeline.run(timeline.draw(PAUSE))
    timeline.cluster.delete("Namespace", "a")
    start = timeline.now
    timeline.run_with_edits(30, ("Namespace", "a"))
    emptied = timeline.first("ConfigMap", name="settings", verb="deletecollection")
    assert_between(min(emptied, timeline.first("ConfigMap", name="settings", verb="delete")), start + 5, start + 5, "it is emptied")
