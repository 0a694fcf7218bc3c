"""The results and the table of nodes count the devices of ResourceSlices."""

import pytest

from kubesim import Cluster, InputWarning
from kubesim.cluster.reports.placement_report import Placement
from tests.gpu_fleets import GPU, claim_spec, device_class, fleet, gpu_pod, gpu_slice, started, typed

pytestmark = pytest.mark.slow

IMPLICIT = "deviceclass.resource.kubernetes.io/gpu"


def at_half_hours(cluster, resource="gpu"):
    """Return (allocated, allocatable) in the middle of each hour."""
    series = cluster.results().series
    rows = list(zip(series["time"], series[f"{resource}_allocated"], series[f"{resource}_allocatable"]))
    return [max(row for row in rows if row[0] <= seconds)[1:] for seconds in range(1800, int(rows[-1][0]), 3600)]


def shown(cluster, node="gpu-0"):
    amounts = Placement(cluster.objects).as_dict()[node]
    return amounts["requested"][GPU], amounts["allocatable"].get(GPU, 0)


@pytest.mark.parametrize("way", ["extended", "claims"])
def test_slices_come_and_go(way):
    cluster = started(way, [8], gpu_pod("a", way, 3)).run_for("1h")
    assert shown(cluster) == (3, 8)
    cluster.apply(gpu_slice("gpu-0", 2, generation=2, name="newer"))
    assert shown(cluster.run_for("1h")) == (2, 2)
    cluster.delete("ResourceSlice", "gpu-0")
    cluster.delete("ResourceSlice", "newer")
    assert shown(cluster.run_for("1h")) == (0, 0)
    cluster.apply(gpu_slice("gpu-0", 4))
    cluster.run_for("1h").delete("Pod", "a")
    assert at_half_hours(cluster.run_for("1h")) == [(3, 8), (2, 2), (0, 0), (3, 4), (0, 4)]
    assert list(cluster.results().pods["gpu"]) == [3]


def test_a_shared_claim_counts_once_while_any_pod_has_it():
    pods = [gpu_pod("a", "shared", run_for="1h"), gpu_pod("b", "shared", run_for="2h")]
    cluster = started("claims", [8], typed("ResourceClaim", "shared", claim_spec(2)), *pods).run_for("90m")
    cluster.apply(gpu_pod("c", "shared", run_for="90m"))
    assert shown(cluster.run_for("1m")) == (2, 8)
    assert at_half_hours(cluster.run_for("149m")) == [(2, 8), (2, 8), (2, 8), (0, 8)]
    assert cluster.results().metrics["gpu_peak"] == 0.25


def test_admin_access_holds_no_device():
    cluster = started("claims", [8], typed("ResourceClaim", "admin", claim_spec(8, adminAccess=True)), gpu_pod("a", "admin"))
    cluster.apply(gpu_pod("b", "claims"))
    assert at_half_hours(cluster.run_for("1h")) == [(1, 8)]


def test_a_device_plugin_wins_on_its_node():
    nodes = [fleet("plugin", [4])[0][0], fleet("claims", [8, 8])[0][1]]
    cluster = Cluster(nodes=nodes)
    cluster.apply(fleet("claims", [8, 8])[1], gpu_pod("a", "extended", 8), gpu_pod("b", "extended", 2))
    assert at_half_hours(cluster.run_for("1h")) == [(10, 12)]
    assert (shown(cluster), shown(cluster, "gpu-1")) == ((2, 4), (8, 8))


def test_a_class_has_one_resource_at_a_time():
    pods = [gpu_pod(name, "extended") for name in "ab"]
    for pod, count in zip(pods, "29"):
        pod["spec"]["containers"][0]["resources"]["limits"] = {IMPLICIT: count}
    cluster = started("extended", [8], *pods).run_for("1h")
    assert (list(cluster.results().pods["gpu"]), shown(cluster)) == ([2, 9], (2, 8))
    cluster.apply(device_class(resource=None))
    assert at_half_hours(cluster.run_for("1h"), IMPLICIT) == [(0, 0), (2, 8)]
    assert at_half_hours(cluster) == [(2, 8), (0, 0)]


def test_a_selector_that_fails_counts_no_device():
    cluster = started("claims", [8], gpu_pod("a", "claims"), device_class("odd", "example.com/odd", 'device.attributes["x"].y'))
    assert [name for name in cluster.run_for("1m").results().metrics if name.endswith("_peak")] == ["cpu_peak", "memory_peak", "gpu_peak"]


def test_shared_devices_are_left_out_with_one_warning():
    cluster = started("extended", [8, 8], gpu_pod("a", "extended", 8, nodeSelector={"kubernetes.io/hostname": "gpu-0"}))
    cluster.apply(gpu_slice("gpu-1", allowMultipleAllocations=True))
    cluster.run_for("1m").apply(gpu_pod("b", "extended"))
    with pytest.warns(InputWarning, match="leave out the devices") as caught:
        assert at_half_hours(cluster.run_for("1h")) == [(8, 8)]
    assert len(caught) == 1


def test_a_dump_starts_with_its_devices_and_removed_pods_keep_theirs(tmp_path):
    started("claims", [8], gpu_pod("old", "claims", 2)).run_for("1m").save(tmp_path / "saved.json")
    cluster = Cluster.load(tmp_path / "saved.json")
    for number in range(520):  # enough for the recorder to compress the first ones
        cluster.apply(gpu_pod(f"new-{number}", "claims", run_for="1s"))
        cluster.run_for("10s").delete("Pod", f"new-{number}")
    assert list(cluster.results().pods["gpu"]) == [2] + [1] * 520
