"""In-place resizes in a whole cluster: what follows the applied resources, Pod-level resources, and resizes that are interrupted."""

from contextlib import nullcontext

import pytest

from kubesim import ApiError, Cluster, ManifestError
from kubesim.testing import builders

RESTARTS = [{"resourceName": "memory", "restartPolicy": "RestartContainer"}]


def both(**amounts):
    return {"requests": amounts, "limits": amounts}


def pod_with(name, resources, usage=None, **fields):
    pod = builders.pod(name)
    pod["spec"]["containers"][0] |= {"resources": resources, **fields}
    pod["metadata"]["annotations"] = {"kubesim.dev/usage-memory": usage} if usage else {}
    return pod


def running(*objects, **options):
    cluster = Cluster(nodes=1, **options)
    cluster.apply(*objects)
    return cluster.run_for("30s")


def resize(cluster, name, resources):
    cluster.patch("Pod", name, {"spec": {"containers": [{"name": "main", "resources": resources}]}}, subresource="resize")


def resize_whole(cluster, name, resources):
    cluster.patch("Pod", name, {"spec": {"resources": resources}}, subresource="resize")


def status_of(cluster, name):
    return cluster.get("Pod", name)["status"]["containerStatuses"][0]


def conditions(cluster, name):
    return {each["type"]: each.get("message", "") for each in cluster.get("Pod", name)["status"]["conditions"] if "Resize" in each["type"]}


def only_name(cluster):
    (pod,) = cluster.list("Pod")
    return pod["metadata"]["name"]


def cpu_by_container(cluster, name):
    return {each["name"]: each["usage"]["cpu"] for each in cluster.get("PodMetrics", name)["containers"]}


def reloaded(cluster, tmp_path):
    cluster.save(tmp_path / "saved.json")
    return Cluster.load(tmp_path / "saved.json")


def rebooted(cluster, tmp_path):
    cluster.inject("fail-node", node="node-1", duration="20s")
    return cluster.run_for("21s")


def test_the_capacity_and_the_throttling_follow_a_resize_once_it_is_applied():
    web = builders.deployment("web", 1)
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = both(cpu="1")
    cluster = running(web, builders.pod("other", cpu="5"))
    name = cluster.list("Pod", selector="app=web")[0]["metadata"]["name"]
    cluster.set_demand("Deployment", "web", cpu=6)
    resize(cluster, name, both(cpu="4"))
    assert cpu_by_container(cluster.run_for("1m"), name) == {"main": "1000000000n"}
    cluster.delete("Pod", "other")
    assert cpu_by_container(cluster.run_for("1m"), name) == {"main": "4000000000n"}
    assert list(cluster.results().demand["capacity"][:2]) == [1, 4]


@pytest.mark.parametrize(("limit", "restarts"), [("1Gi", 0), ("200Mi", 1)])
def test_the_oom_kill_follows_the_new_limit(limit, restarts):
    cluster = running(pod_with("web", {"requests": {"memory": "64Mi"}, "limits": {"memory": "350Mi"}}, "0s=100Mi,10m=400Mi"))
    resize(cluster, "web", {"limits": {"memory": limit}})
    assert status_of(cluster.run_for("4m" if restarts else "15m"), "web")["restartCount"] == restarts


def blocked(usage, **fields):
    cluster = running(pod_with("cache", both(cpu="1", memory="1Gi"), usage, **fields))
    resize(cluster, "cache", both(cpu="2", memory="300Mi"))
    return cluster.run_for("30s")


def test_a_limit_below_the_usage_blocks_the_whole_resize():
    cluster = blocked("500Mi").run_until_converged()
    below = "memory limit (314572800) below current usage (524288000)"
    error = f'cannot decrease memory limits: [attempting to set pod {below}, attempting to set container "main" {below}]'
    assert conditions(cluster, "cache") == {"PodResizeInProgress": error}
    assert status_of(cluster, "cache")["resources"] == both(cpu="1", memory="1Gi")
    assert [each["reason"] for each in cluster.list("Event") if "Resize" in each["reason"]] == ["ResizeStarted", "ResizeError"]


def test_a_blocked_resize_goes_on_when_the_usage_falls_by_itself():
    cluster = blocked("0s=500Mi,5m=100Mi").run_until_converged()
    assert conditions(cluster, "cache") == {}
    assert status_of(cluster, "cache")["restartCount"] == 0


def test_a_blocked_resize_goes_on_when_the_usage_is_changed():
    cluster = blocked("500Mi")
    cluster.patch("Pod", "cache", {"metadata": {"annotations": {"kubesim.dev/usage-memory": "100Mi"}}})
    assert status_of(cluster.run_until_converged(), "cache")["resources"] == both(cpu="2", memory="300Mi")


def test_a_blocked_resize_stays_blocked_after_load(tmp_path):
    cluster = blocked("500Mi")
    loaded = reloaded(cluster, tmp_path).run_for("5m")
    assert loaded.get("Pod", "cache")["status"] == cluster.get("Pod", "cache")["status"]


def test_a_container_that_restarts_gets_the_lower_limit():
    cluster = blocked("500Mi", resizePolicy=RESTARTS).run_for("1m")
    assert status_of(cluster, "cache")["lastState"]["terminated"]["reason"] == "OOMKilled"


def deferred():
    cluster = running(builders.pod("day", cpu="4"), builders.pod("night", cpu="3"))
    resize(cluster, "day", {"requests": {"cpu": "6"}})
    assert list(conditions(cluster.run_for("10s"), "day")) == ["PodResizePending"]
    return cluster


@pytest.mark.parametrize(("night", "day"), [("1", "6"), ("2500m", "4")])
@pytest.mark.parametrize("interrupt", [lambda cluster, tmp_path: cluster, reloaded, rebooted])
def test_a_deferred_resize_goes_on_if_another_pod_shrinks_enough(interrupt, night, day, tmp_path):
    cluster = deferred()
    resize(cluster, "night", {"requests": {"cpu": night}})
    cluster = interrupt(cluster, tmp_path).run_for("1m")
    assert status_of(cluster, "day")["resources"]["requests"]["cpu"] == day
    assert status_of(cluster, "night")["resources"]["requests"]["cpu"] == night


@pytest.mark.slow
def test_hundreds_of_deferred_resizes_go_on_at_once():
    cluster = Cluster(nodes=0)
    cluster.apply(builders.node(cpu=80, memory="100Gi", pods=500), builders.deployment("web", 400), builders.pod("big", cpu="40"))
    for pod in cluster.run_until_converged().list("Pod", selector="app=web"):
        resize(cluster, pod["metadata"]["name"], {"requests": {"cpu": "200m"}})
    cluster.run_for("10s").delete("Pod", "big")
    pods = cluster.run_until_converged().list("Pod")
    assert [pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] for pod in pods] == ["200m"] * 400


def test_a_deferred_resize_gets_the_room_that_a_later_one_frees():
    cluster = running(builders.pod("first", cpu="1"), builders.pod("second", cpu="6"), builders.pod("ballast", memory="20Gi"))
    resize(cluster, "first", {"requests": {"cpu": "4"}})
    resize(cluster.run_for("5s"), "second", {"requests": {"cpu": "1", "memory": "20Gi"}})
    assert all(conditions(cluster.run_for("5s"), name) for name in ("first", "second"))
    cluster.delete("Pod", "ballast")
    assert status_of(cluster.run_for("1m"), "first")["resources"]["requests"]["cpu"] == "4"


@pytest.mark.parametrize("interrupt", [reloaded, rebooted])
def test_a_resize_in_progress_is_completed_after_an_interruption(interrupt, tmp_path):
    cluster = running(pod_with("web", both(cpu="1", memory="1Gi"), resizePolicy=RESTARTS))
    resize(cluster, "web", both(cpu="1", memory="2Gi"))
    cluster = interrupt(cluster.run_for("20ms"), tmp_path).run_for("1m")
    assert conditions(cluster, "web") == {}
    assert status_of(cluster, "web")["resources"] == both(cpu="1", memory="2Gi")
    assert status_of(cluster, "web")["restartCount"] == 1


def pair(limits, **annotations):
    """A Deployment whose only Pod has two containers, and Pod-level resources alone."""
    web = builders.deployment("web", 1, pod={"resources": both(**limits)})
    template = web["spec"]["template"]
    template["spec"]["containers"] = [{"name": name, "image": "web:1"} for name in ("main", "proxy")]
    template["metadata"]["annotations"] = {f"kubesim.dev/{key}": value for key, value in annotations.items()}
    return web


@pytest.mark.parametrize(("limit", "restarts"), [("500Mi", [0, 1]), ("700Mi", [0, 0])])
def test_the_largest_container_is_killed_when_the_sum_exceeds_the_pods_memory(limit, restarts):
    cluster = running(pair({"memory": limit}, **{"usage-memory.main": "200Mi", "usage-memory.proxy": "0s=0,2m=400Mi"})).run_for("2m")
    statuses = cluster.get("Pod", only_name(cluster))["status"]["containerStatuses"]
    assert [each["restartCount"] for each in statuses] == restarts


def test_the_pods_cpu_limit_bounds_the_sum_and_can_be_resized():
    cluster = running(pair({"cpu": "1"}, **{"usage-cpu.proxy": "400m"}))
    name = only_name(cluster)
    cluster.set_demand("Deployment", "web", cpu=4)
    assert cpu_by_container(cluster.run_for("1m"), name) == {"main": "600000000n", "proxy": "400000000n"}
    resize_whole(cluster, name, both(cpu="300m"))
    assert cpu_by_container(cluster.run_for("1m"), name) == {"main": "0", "proxy": "300000000n"}
    assert cluster.get("Pod", name)["status"]["resources"] == both(cpu="300m")
    assert list(cluster.results().demand["capacity"][:2]) == [1, 0.3]


def test_a_pod_level_resize_waits_for_room_also_after_load(tmp_path):
    cluster = running(builders.pod("whole", resources={"requests": {"cpu": "2"}}), builders.pod("other", cpu="4"))
    resize_whole(cluster, "whole", {"requests": {"cpu": "5"}})
    cluster = reloaded(cluster.run_for("1m"), tmp_path).run_for("1m")
    assert cluster.get("Pod", "whole")["status"]["allocatedResources"] == {"cpu": "2"}
    cluster.delete("Pod", "other")
    assert cluster.run_for("1m").get("Pod", "whole")["status"]["resources"] == {"requests": {"cpu": "5"}}


def test_a_pod_level_resize_frees_room_for_a_pending_pod():
    cluster = running(builders.pod("whole", resources={"requests": {"cpu": "6"}}))
    cluster.apply(builders.pod("waits", cpu="4"))
    resize_whole(cluster.run_for("10s"), "whole", {"requests": {"cpu": "2"}})
    assert cluster.run_for("30s").get("Pod", "waits")["status"]["phase"] == "Running"


@pytest.mark.parametrize(
    ("version", "resources", "why"),
    [
        ("1.34", {"requests": {"cpu": "3"}}, "pods with pod-level resources cannot be resized"),
        ("1.35", {"requests": {"cpu": "3"}}, "pods with pod-level resources cannot be resized"),
        ("1.36", None, "pod-level resources cannot be removed"),
        ("1.36", {"requests": {"memory": None}}, "pod-level resource requests cannot be removed"),
        ("1.36", {"requests": {"cpu": "50m"}}, "aggregate container requests"),
        ("1.36", {"requests": {"cpu": "30"}}, "enough allocatable resources"),
    ],
)
def test_pod_level_resizes_that_are_refused(version, resources, why):
    cluster = running(builders.pod("whole", resources={"requests": {"cpu": "2", "memory": "1Gi"}}), kubernetes_version=version)
    assert ("resources" in cluster.get("Pod", "whole")["status"]) == (version == "1.36")
    with pytest.raises(ApiError, match=why):
        resize_whole(cluster, "whole", resources)


@pytest.mark.parametrize(
    ("version", "policy", "why"), [("1.36", [], ""), ("1.35", [], "immutable"), ("1.36", RESTARTS, "RestartContainer")]
)
def test_a_running_init_container_is_resized(version, policy, why):
    pod = pod_with("app", both(cpu="1", memory="1Gi"))
    pod["metadata"]["annotations"] = {"kubesim.dev/run-for.setup": "1h"}
    pod["spec"]["initContainers"] = [{"name": "setup", "image": "app", "resources": both(cpu="1", memory="1Gi"), "resizePolicy": policy}]
    body = {"spec": {"initContainers": [{"name": "setup", "resources": both(cpu="2")}]}}
    with pytest.raises((ApiError, ManifestError), match=why) if why else nullcontext():
        cluster = running(pod, kubernetes_version=version)
        cluster.patch("Pod", "app", body, subresource="resize")
        [status] = cluster.run_for("5s").get("Pod", "app")["status"]["initContainerStatuses"]
        assert status["resources"]["requests"]["cpu"] == "2"
