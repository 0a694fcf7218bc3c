"""The backlog screen skips only attempts that would fail, and leaves the schedule as upstream's retries make it."""

from random import Random

import pytest

from bench import shapes
from bench.cluster.backlog import FEATURES, run_queue, schedule_of
from kubesim import Cluster
from kubesim.scheduler import ScalarPlugin
from kubesim.scheduler.queue.scheduling_queue import SchedulingQueue
from tests.scheduler.builders import node, pod


class TwoPerTeam(ScalarPlugin):
    name = "TwoPerTeam"

    def filter_node(self, pod, node):
        team = pod["metadata"]["labels"]["team"]
        return "node(s) had two of the team" if sum(other["metadata"]["labels"]["team"] == team for other in node.pods) > 1 else None


def failures(cluster):
    return cluster.parts.scheduler.failed_count


def message(cluster, name):
    return cluster.get("Pod", name)["status"]["conditions"][0]["message"]


def random_pod(name, rng):
    of = shapes.job(name, rng, [feature for feature in FEATURES if rng.random() < 0.7])["spec"]["template"]
    term = {"topologyKey": rng.choice([shapes.ZONE, shapes.HOST]), "labelSelector": {"matchLabels": {"team": rng.choice("abc")}}}
    if rng.random() < 0.3:
        of["spec"]["affinity"] = {rng.choice(["podAffinity", "podAntiAffinity"]): {shapes.REQUIRED: [term]}}
    if rng.random() < 0.15:
        of["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    resources = of["spec"]["containers"][0]["resources"]
    resources["requests"] |= resources.get("limits", {})
    return shapes.pod(name, of)


def disturb(cluster, rng, step):
    name, node_name = (rng.choice(list(cluster.objects(resource)))["metadata"]["name"] for resource in ("pods", "nodes"))
    rng.choice([
        lambda: cluster.apply([random_pod(f"late-{step}-{number}", rng) for number in range(3)]),
        lambda: cluster.apply([random_pod(f"late-{step}", rng)]),
        lambda: cluster.delete("Pod", name),
        lambda: cluster.patch("Pod", name, {"metadata": {"labels": {"team": rng.choice("abc")}}}),
        lambda: cluster.patch("Node", node_name, {"spec": {"unschedulable": rng.random() < 0.3}}),
        lambda: cluster.patch("Node", node_name, {"metadata": {"labels": {shapes.ZONE: f"zone-{rng.randrange(3)}"}}}),
    ])()  # fmt: skip


def check_skipped_attempts(cluster, monkeypatch):
    """Have each attempt that the screen skips made after all, and require that it fails. Return the list that counts them."""
    pop, skipped, scheduler = SchedulingQueue.pop, [], cluster.parts.scheduler

    def waiting_cohorts(queue):
        return {slot: cohort for cohort in queue.waiting.cohorts for slot in scheduler.screen.backlog.slots(cohort.sequence)}

    def checked(queue, now_ns):
        """A skipped Pod goes to a new waiting cohort."""
        before, popped = waiting_cohorts(queue), pop(queue, now_ns)
        for slot, cohort in waiting_cohorts(queue).items():
            if before.get(slot) is not cohort and slot in queue.waiting.members:
                decision = scheduler.engine.loop_calls.decide(queue.waiting.members[slot].info)
                assert not decision.node_name and not decision.post_filter.node_name, decision
                skipped.append(slot)
        return popped

    monkeypatch.setattr(SchedulingQueue, "pop", checked)
    monkeypatch.setattr("kubesim.scheduler.backlog.screen.REPORTED_PODS_MAX", 0)
    return skipped


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_skipped_attempt_would_have_failed(seed, monkeypatch):
    rng = Random(seed)
    cluster = Cluster(shapes.nodes(5, rng), scheduler_plugins=[TwoPerTeam] * (seed % 2))
    skipped, scheduler = check_skipped_attempts(cluster, monkeypatch), cluster.parts.scheduler
    cluster.apply([*shapes.priority_classes(), *(random_pod(f"pod-{number}", rng) for number in range(35))])
    for step in range(30):
        cluster.run_for(rng.choice(["1ms", "1s", "20s", "100s"]))
        scheduler.queue.check()
        disturb(cluster, rng, step)
    assert len(skipped) > 100


def device_object(kind, name, spec):
    return {"apiVersion": "resource.k8s.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def gpus(count):
    return {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu", "count": count}}]}}


def gpu_slice(node_name, count):
    pool, devices = {"name": node_name, "generation": 1, "resourceSliceCount": 1}, [{"name": f"gpu-{index}"} for index in range(count)]
    return device_object("ResourceSlice", node_name, {"driver": "gpu.example.com", "nodeName": node_name, "pool": pool, "devices": devices})


def device_queue(rng, count, shared_count):
    """Return a cluster in which Pods wait for GPUs. Some share a claim, and some wait for cpu too."""
    cluster = Cluster(3)
    cluster.apply(device_object("DeviceClass", "gpu", {}), gpu_slice("node-1", 2), gpu_slice("node-2", 3))
    cluster.apply(device_object("ResourceClaimTemplate", f"gpus-{size}", {"spec": gpus(size)}) for size in (1, 2))
    cluster.apply([device_object("ResourceClaim", f"shared-{number}", gpus(1)) for number in range(3)])
    sources = [{"resourceClaimTemplateName": f"gpus-{size}"} for size in (1, 1, 2)] * 3
    sources += [{"resourceClaimName": f"shared-{number}"} for number in range(shared_count)]
    for number in range(count):
        each = pod(f"pod-{number}", rng.choice(["1", "1", "5"]), resourceClaims=[{"name": "gpu", **rng.choice(sources)}])
        each["metadata"]["annotations"], each["spec"]["restartPolicy"] = {"kubesim.dev/run-for": f"{rng.randrange(10, 100)}s"}, "Never"
        cluster.apply(each)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
def test_no_pod_waits_for_devices_that_it_could_have(seed, monkeypatch):
    rng = Random(seed)
    cluster = device_queue(rng, 40, shared_count=3)
    skipped, scheduler = check_skipped_attempts(cluster, monkeypatch), cluster.parts.scheduler
    for _ in range(25):
        cluster.run_for("20500ms")
        assert not any(scheduler.engine.loop_calls.decide(each.info).node_name for each in scheduler.queue if each.place == "waiting")
        rng.choice([
            lambda: cluster.apply(gpu_slice("node-3", rng.randrange(1, 4))),
            lambda: cluster.patch("Node", f"node-{rng.randint(1, 3)}", {"spec": {"unschedulable": rng.random() < 0.3}}),
            lambda: cluster.delete("Pod", rng.choice(cluster.list("Pod"))["metadata"]["name"]),
        ])()  # fmt: skip
    assert len(skipped) > 100


@pytest.mark.slow
def test_failed_attempts_grow_with_the_pods_that_wait_for_devices():
    cluster = device_queue(Random(1), 100, shared_count=0).run_until_converged("10h")
    assert {each["status"]["phase"] for each in cluster.list("Pod")} == {"Succeeded"} and failures(cluster) < 3 * 100


@pytest.mark.slow
@pytest.mark.parametrize(("features", "waves"), [((), 1), (("priorities", "gpus", "selectors"), 20)])
def test_makespan_and_mean_wait_agree_with_upstreams_retries(features, waves):
    screened, upstream = (run_queue(90, 5, features, waves=waves, backlog=mode) for mode in ("screened", "upstream"))
    assert schedule_of(screened) == pytest.approx(schedule_of(upstream), rel=0.02)
    assert failures(screened) * 5 < failures(upstream)


@pytest.mark.slow
def test_failed_attempts_grow_with_the_jobs_and_not_with_their_square():
    assert failures(run_queue(300, 6, FEATURES, waves=10)) < 3 * 300


def test_pods_that_never_fit_are_not_retried_every_five_minutes():
    cluster = Cluster([node("small")])
    cluster.apply([pod(f"large-{number}", str(5 + number)) for number in range(30)])
    after_an_hour = failures(cluster.run_for("1h"))
    assert failures(cluster.run_for("24h")) == after_an_hour < 60


@pytest.mark.parametrize("count", [20, 120])
def test_the_reported_reason_follows_a_change_of_the_nodes(count):
    cluster = Cluster([node("small")])
    cluster.apply([pod(f"large-{number}", "5", nodeSelector={"pool": "a"}) for number in range(count)])
    assert "didn't match Pod's node affinity" in message(cluster.run_until_converged(), "large-19")
    cluster.patch("Node", "small", {"metadata": {"labels": {"pool": "a"}}})
    assert "1 Insufficient cpu" in message(cluster.run_until_converged(), "large-19")


def test_an_unknown_mode_is_refused():
    with pytest.raises(ValueError, match="backlog: must be 'screened' or 'upstream', got 'fast'"):
        Cluster(backlog="fast")
