"""ResourceClaims count toward the quota of the extended resource that their class serves."""

import pytest

from kubesim import ManifestError
from tests.gpu_fleets import GPU, claim_spec, device_class, gpu_pod, started, typed

pytestmark = pytest.mark.slow

NAMES = (f"requests.{GPU}", "requests.deviceclass.resource.kubernetes.io/gpu")
QUOTA = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "gpus"}, "spec": {"hard": dict.fromkeys(NAMES, "4")}}


def used(cluster, time="10m"):
    amounts = cluster.run_for(time).get("ResourceQuota", "gpus")["status"]["used"]
    return [int(amounts[name]) for name in NAMES]


@pytest.mark.parametrize("way", ["extended", "claims"])
def test_devices_are_charged_once_under_both_names(way):
    cluster = started(way, [8], QUOTA, gpu_pod("a", way, 3))
    assert used(cluster, "10s") == used(cluster) == [3, 3]  # as admission charges, and as the controller counts
    assert cluster.get("Pod", "a")["status"]["phase"] == "Running"
    with pytest.raises(ManifestError, match="exceeded quota"):
        cluster.apply(typed("ResourceClaim", "more", claim_spec(2)))
    cluster.delete("Pod", "a")
    assert used(cluster, "1m") == [0, 0]


def test_a_change_of_the_class_is_counted_at_once():
    cluster = started("claims", [8], QUOTA, typed("ResourceClaim", "three", claim_spec(3)))
    assert used(cluster) == [3, 3]
    cluster.apply(device_class(resource="example.com/other"))
    assert used(cluster, "1s") == [0, 3]
    cluster.delete("DeviceClass", "gpu")
    assert used(cluster, "1s") == [0, 0]
    cluster.apply(device_class())
    assert used(cluster, "1s") == [3, 3]


def test_a_version_without_the_feature_charges_nothing():
    cluster = started("claims", [8], QUOTA, typed("ResourceClaim", "six", claim_spec(6)), kubernetes_version="1.35")
    assert used(cluster) == [0, 0]
