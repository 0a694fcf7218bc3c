"""Which addresses the server connects to. Connector and resolver are mocks, so a failing guard sends nothing."""

import asyncio

import pytest

from kubesim import Cluster
from kubesim.server.apiserver.outbound.dialer import Dialer, DialRefused
from kubesim.server.apiserver.outbound.hooks import HttpOutboundClient
from tests.server.test_hooks import CONFIGURATIONS, MAPS, RULE

NAMES = {"localhost": ["::1", "127.0.0.1"], "real.example": ["203.0.113.9"], "pod.example": ["203.0.113.9", "10.244.0.2"]}
SIMULATED = ["10.244.0.2", "::ffff:10.244.0.2", "172.16.0.1", "10.96.3.4", "198.18.0.1", "hook.default.svc", "a.b.svc.cluster.local."]


@pytest.fixture(autouse=True)
def calls(monkeypatch):
    seen = []

    async def connect(host, port, **options):
        seen.append(host)
        raise ConnectionRefusedError

    async def resolve(self, host, port, **options):
        seen.append(f"lookup {host}")
        return [(0, 0, 0, "", (address, port)) for address in NAMES[host]]

    monkeypatch.setattr(asyncio, "open_connection", connect)
    monkeypatch.setattr(asyncio.BaseEventLoop, "getaddrinfo", resolve)
    return seen


@pytest.fixture(scope="module")
def objects():
    with Cluster(nodes=1) as cluster:
        cluster.run_for("1m")
        yield cluster.apiserver.peek_all


@pytest.mark.parametrize("runs_kubelets", [True, False])
@pytest.mark.parametrize("host", [*SIMULATED, "pod.example"])
def test_simulated_addresses_are_not_dialled(objects, calls, host, runs_kubelets):
    with pytest.raises(DialRefused, match="simulated"):
        asyncio.run(Dialer(objects, runs_kubelets, reserved=["10.96.0.0/16"])(host, 443, None, None))
    assert calls == ([f"lookup {host}"] if host in NAMES else [])


@pytest.mark.parametrize("host", ["203.0.113.9", "real.example", "0.0.0.0", "127.0.0.1.example"])
def test_loopback_only_neither_dials_nor_resolves_anything_else(objects, calls, host):
    with pytest.raises(DialRefused, match="--outbound-loopback-only"):
        asyncio.run(Dialer(objects, True, loopback_only=True)(host, 443, None, None))
    assert calls == []


@pytest.mark.parametrize(("host", "loopback_only"), [("localhost", True), ("real.example", False)])
def test_the_checked_addresses_are_tried_in_order(objects, calls, host, loopback_only):
    with pytest.raises(ConnectionRefusedError):
        asyncio.run(Dialer(objects, True, loopback_only)(host, 443, None, None))
    assert calls == [f"lookup {host}", *NAMES[host]]


def test_the_client_is_told_why_a_webhook_was_not_called(door, calls):
    door.server.outbound_client = HttpOutboundClient(door.server, lambda: None)
    hook = {"name": "a.b.example", "clientConfig": {"url": "https://198.18.0.1/"}, "rules": [RULE], "sideEffects": "None"}
    door.ask("POST", CONFIGURATIONS, {"metadata": {"name": "w"}, "webhooks": [hook | {"admissionReviewVersions": ["v1"]}]})
    assert "this address is simulated" in door.ask("POST", MAPS, {"metadata": {"name": "x"}}).json["message"]
    assert calls == []
