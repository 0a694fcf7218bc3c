"""Cluster IPs and node ports after a restart from a data directory."""

import pytest

from kubesim import ApiError
from kubesim.server.embedded import Embedded
from kubesim.testing import builders

SERVICES = "/api/v1/namespaces/default/services"
IP_ADDRESS = "/apis/networking.k8s.io/v1/ipaddresses/10.96.0.7"


def test_the_numbers_of_a_service_stay_taken_until_it_is_deleted(tmp_path):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}
    with Embedded(0, data_dir=str(tmp_path)) as served:
        served.client.post(SERVICES, builders.service("first", clusterIP="10.96.0.7", **spec))
        served.client.delete(IP_ADDRESS)
    with Embedded(0, data_dir=str(tmp_path)) as served:
        assert served.client.get(IP_ADDRESS)["spec"]["parentRef"]["name"] == "first"
        with pytest.raises(ApiError, match="provided port is already allocated"):
            served.client.post(SERVICES, builders.service("second", **spec))
        served.client.delete(f"{SERVICES}/first")
        served.client.post(SERVICES, builders.service("second", clusterIP="10.96.0.7", **spec))
