"""Each kind of fault, as it is drawn, has an effect that a program can see, and that does not occur without a fault."""

import time
from contextlib import suppress
from functools import cache

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from kubesim import Cluster, Quorum
from kubesim.faults.registry import all_kinds
from kubesim.testing import builders, strategies
from tests.cluster.programs.test_control_planes import ApiException, kubernetes, status_of, urllib3
from tests.property.machines.named_kinds import SPOT_POOL

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")]

DRAWS = settings(max_examples=40, phases=[Phase.generate], deadline=None, database=None, report_multiple_bugs=False)


class Seen(Exception):
    """Ends the draws, since one has had the effect."""


def effects_on_client(fault, **options):
    """A client updates a ConfigMap every second, reads it back, and watches it."""
    seen = set()
    written = []
    watched = []

    def core():
        configuration = kubernetes.client.Configuration.get_default_copy()
        configuration.retries = False
        return kubernetes.client.CoreV1Api(kubernetes.client.ApiClient(configuration))

    def update(api):
        [cached] = api.list_namespaced_config_map("default", field_selector="metadata.name=page", resource_version="0").items
        if written and int(cached.data["count"]) < written[-1]:
            seen.add("stale read")
        page = api.read_namespaced_config_map("page", "default")
        page.data = {"count": str(int(page.data["count"]) + 1)}
        api.replace_namespaced_config_map("page", "default", page)
        written.append(int(page.data["count"]))

    def write():
        api = core()
        if written:
            seen.add("restart")
        while True:
            start = time.monotonic()
            status = status_of(lambda: update(api))
            seen.add(status)
            if status != 200 or time.monotonic() - start > 0.1:
                seen.add("delay")
            time.sleep(1)

    def watch():
        with suppress(ApiException, urllib3.exceptions.HTTPError):
            options = {"field_selector": "metadata.name=page", "timeout_seconds": 600}
            for event in kubernetes.watch.Watch().stream(core().list_namespaced_config_map, "default", **options):
                count = int(event["object"].data["count"])
                if watched and count > watched[-1] + 1:
                    seen.add("lost event")
                if written and count < written[-1]:
                    seen.add("late event")
                watched.append(count)
        seen.add("end of watch")

    with Cluster(nodes=1, **options) as cluster:
        cluster.apply(builders.config_map("page", count="0"))
        cluster.spawn(write, name="writer")
        cluster.spawn(watch, name="watcher")
        fault(cluster.run_for("1500ms"))
        cluster.run_for("12s")
    return seen


def effects_on_hosts(fault):
    return effects_on_client(fault, control_planes=3)


def effects_on_workload(fault):
    """Collect what the Nodes and the Pods show while a Deployment outgrows its nodes."""
    seen = set()
    cluster = Cluster(autoscaler="cluster-autoscaler", pools=[SPOT_POOL])
    cluster.apply(builders.deployment("web", 4, cpu="1500m"))
    pod_names = {pod["metadata"]["name"] for pod in cluster.run_until_converged().list("Pod")}
    node_names = [node["metadata"]["name"] for node in cluster.list("Node")]
    fault(cluster)
    cluster.apply(builders.deployment("more", 1, cpu="1500m", image="more:1"), builders.deployment("small", 2, image="small:1"))
    for second in range(0, 150, 5):
        nodes = [node for node in cluster.run_for("5s").list("Node") if node["metadata"]["name"] in node_names]
        pods = cluster.list("Pod")
        for node in nodes:
            seen.update(f"{each['type']} {each['status']}" for each in node["status"]["conditions"])
            seen.update(["cordon"] if node["spec"].get("unschedulable") else [])
        for pod in pods:
            for status in pod["status"].get("containerStatuses", ()):
                seen.update(state.get("reason") for state in (*status["state"].values(), *status["lastState"].values()))
            if pod["metadata"]["name"].startswith("small") and pod["status"]["phase"] == "Pending" and second == 5:
                seen.add("slow start")
        if not pod_names <= {pod["metadata"]["name"] for pod in pods}:
            seen.add("lost Pod")
    seen.update(event["reason"] for event in cluster.objects("events"))
    return seen


def effects_on_deletion(fault):
    cluster = Cluster(nodes=1)
    cluster.apply(builders.deployment("web", 1))
    fault(cluster.run_until_converged())
    cluster.delete("Deployment", "web")
    return {event["reason"] for event in cluster.run_for("1m").objects("events")}


def effects_on_traffic(fault):
    cluster = Cluster(nodes=2)
    cluster.apply(builders.pod("a", nodeName="node-1"), builders.pod("b", nodeName="node-2"))
    fault(cluster.run_until_converged())
    connection = cluster.run_for("1ms").connect("a", f"http://{cluster.get('Pod', 'b')['status']['podIP']}:80")
    return {"latency"} if connection.latency_ns >= 20_000_000 else set()


def effects_on_leases(fault):
    """Kubernetes has etcd's leases only for Events, which last an hour. So this takes a lease of a quorum."""
    with Quorum() as quorum:
        etcd = quorum.client()
        etcd.put("key", "", lease=etcd.lease(20))
        fault(quorum)
        return set() if quorum.run_for("19500ms").client().get("key") else {"early expiry"}


# What each kind shows in its scene: a status code, a condition, or the reason of an Event or of a container's state.
EFFECTS = {
    effects_on_client: {
        "crash": "delay", "pause": "delay", "lose-quorum": "delay", "stale-restart": "restart", "crash-before": "restart",
        "crash-after": "restart", "conflict": 409, "concurrent-write": 409, "too-many-requests": 429, "internal-error": 500,
        "unavailable": 503, "slow": "delay", "lost-request": 0, "lost-answer": 0, "stale-read": "stale read", "drop-event": "lost event",
        "delay-event": "late event", "coalesce-events": "end of watch", "cut-watch": "end of watch", "gone": "end of watch",
    },
    effects_on_hosts: dict.fromkeys(
        ["fail-host", "pause-host", "isolate-host", "slow-host", "cut-link", "partition-hosts", "partition-members", "slow-etcd-disk",
         "lossy-links"],
        "delay",
    ),
    effects_on_workload: {
        "fail-node": "Ready Unknown", "shutdown-node": "Ready Unknown", "flap-node": "Unknown", "partition": "Ready Unknown",
        "lose-lease": "Ready Unknown", "random-failures": "Ready Unknown", "disk-pressure": "DiskPressure True",
        "memory-pressure": "MemoryPressure True", "slow-disk": "slow start", "image-pull-error": "ImagePullBackOff",
        "crash-loop": "Error", "oom": "OOMKilled", "kill-pods": "lost Pod", "cordon-node": "cordon", "drain-node": "lost Pod",
        "stock-out": "FailedToScaleUpGroup", "spot-interruption": "lost Pod",
    },
    effects_on_deletion: {"stuck-termination": "FailedKillPod"},
    effects_on_traffic: {"slow-link": "latency"},
    effects_on_leases: {"drift-clock": "early expiry"},
}  # fmt: skip


@cache
def effects_without_fault(scene):
    return scene(lambda cluster: None)


@pytest.mark.parametrize("kind", all_kinds())
def test_a_drawn_fault_has_its_effect(kind):
    listed = [(scene, effects[kind]) for scene, effects in EFFECTS.items() if kind in effects]
    assert listed, f"add {kind!r} to EFFECTS in this file, under the scene that shows its effect"
    [(scene, effect)] = listed
    assert effect not in effects_without_fault(scene)

    @DRAWS
    @given(st.data())
    def try_faults(data):
        def inject(target):
            strategy = strategies.quorum_faults if isinstance(target, Quorum) else strategies.faults
            target.inject(**data.draw(strategy(target, [kind])))

        if effect in scene(inject):
            raise Seen

    with pytest.raises(Seen):
        try_faults()
