"""The errors that programs get during an outage, and the watches of a restarted apiserver.

The statuses and times were recorded on kube-apiserver 1.34.3 with three members of etcd, without a load balancer.
"""

import json
import time

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.testing import builders, strategies
from tests.cluster.programs.test_control_planes import CONTROL_PLANE, TOPOLOGIES, core, create, kubernetes, mirror, names, secret, status_of
from tests.property.ha.cases import topologies

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")]

NO_STATUS = 0
UNREACHABLE = {
    "crash": {"kind": "crash", "component": "kube-apiserver"},
    "partition": {"kind": "partition-hosts", "groups": [CONTROL_PLANE]},
}
REQUESTS = {
    "write": lambda: create("during"),
    "get": lambda: core().read_namespace("default"),
    "watch": lambda: next(kubernetes.watch.Watch().stream(core().list_namespace)),
    "version": lambda: kubernetes.client.VersionApi().get_code(),
}


def upstream_cluster(topology="stacked"):
    return Cluster(nodes=1, seed=1, **TOPOLOGIES[topology])


def timed(request):
    start = time.monotonic()
    status = status_of(request)
    return status, round(time.monotonic() - start)


def send_all(cluster):
    """Send each of ``REQUESTS`` now, and return its status and its seconds."""
    processes = {name: cluster.spawn(timed, request, name=name) for name, request in REQUESTS.items()}
    return {name: process.join("3m") for name, process in processes.items()}


@pytest.mark.parametrize("fault", UNREACHABLE)
def test_a_request_has_no_status_if_no_apiserver_can_be_reached(fault):
    with upstream_cluster() as cluster:
        cluster.inject(**UNREACHABLE[fault])
        outcomes = send_all(cluster.run_for("1s"))
        assert {status for status, _ in outcomes.values()} == {NO_STATUS}


def test_a_refused_request_fails_at_once_however_long_the_outage_has_lasted():
    """The official client tries a read four times without a pause. Slow refusals would carry it over the end of an outage."""

    def read_late():
        REQUESTS["get"]()
        time.sleep(20)
        return timed(REQUESTS["get"])

    with upstream_cluster() as cluster:
        cluster.inject(**UNREACHABLE["crash"], at="1s")
        assert cluster.spawn(read_late).join("1m") == (NO_STATUS, 0)


@pytest.mark.parametrize("topology", TOPOLOGIES)
@pytest.mark.parametrize("delay", ["1ms", "3s", "30s"])
def test_without_a_quorum_a_write_gets_500_and_a_read_times_out(topology, delay):
    """After about 6 s the load balancer drops all apiservers, which must not show."""
    with upstream_cluster(topology) as cluster:
        cluster.inject("lose-quorum")
        outcomes = send_all(cluster.run_for(delay))
    assert outcomes == {"write": (500, 7), "get": (504, 60), "watch": (504, 60), "version": (200, 0)}


def test_a_read_is_answered_when_the_quorum_returns():
    with upstream_cluster() as cluster:
        cluster.inject("lose-quorum", duration="30s")
        status, seconds = cluster.run_for("1ms").spawn(timed, REQUESTS["get"]).join("2m")
    assert status == 200
    assert 30 <= seconds < 45


def test_a_write_has_no_status_if_its_apiserver_crashes_before_the_response():
    with upstream_cluster() as cluster:
        for number in (1, 2, 3):
            cluster.inject("slow-etcd-disk", host=f"master-{number}", latency="700ms", duration="1s")
        cluster.inject("crash", component="kube-apiserver", at="300ms", duration="1s")
        assert cluster.spawn(status_of, REQUESTS["write"]).join("1m") == NO_STATUS
        assert names(cluster.run_for("10s")) == ["during"]


def test_kopf_outlasts_two_minutes_without_an_apiserver():
    with upstream_cluster() as cluster:
        operator = cluster.add_operator(mirror)
        cluster.run_for("10s").inject("crash", component="kube-apiserver", duration="2m")
        cluster.run_for("3m").apply(secret("a"))
        assert names(cluster.run_until_converged()) == ["a"]
        assert operator.start_count == 1


@pytest.mark.parametrize("value", ["status", "upstream"])
def test_a_saved_cluster_opens_with_either_value_of_the_former_option(tmp_path, value):
    path = tmp_path / "cluster.json"
    Cluster(nodes=1).save(path)
    saved = json.loads(path.read_text())
    saved["kubesim"]["options"]["outage_errors"] = value
    path.write_text(json.dumps(saved))
    assert Cluster.load(path).config.outage_errors == "upstream"


def test_a_watch_from_before_the_start_of_its_apiserver_gets_410():
    def codes(version, **options):
        options |= {"watch": True, "resource_version": version, "timeout_seconds": 2, "_preload_content": False}
        lines = core().list_namespaced_config_map("default", **options).data.splitlines()
        return [json.loads(line)["object"].get("code") for line in lines]

    def list_and_watch():
        return codes(core().list_namespaced_config_map("default").metadata.resource_version)

    with Cluster(nodes=1, control_planes=3) as cluster:
        [last] = cluster.apply(builders.config_map("last"))
        version = last["metadata"]["resourceVersion"]
        cluster.apply(secret("later"))
        assert cluster.spawn(codes, version).join("1m") == []
        cluster.inject("crash", component="kube-apiserver", duration="5s")
        assert cluster.run_for("30s").spawn(codes, version).join("1m") == [410]
        assert cluster.spawn(list_and_watch).join("1m") == []
        assert cluster.spawn(codes, "0").join("1m") == [None, None]


HOST_KINDS = [
    "crash", "pause", "lose-quorum", "fail-host", "pause-host", "isolate-host", "slow-host", "cut-link", "partition-hosts",
    "partition-members", "slow-etcd-disk", "lossy-links",
]  # fmt: skip


@settings(max_examples=settings().max_examples // 10, deadline=None)
@given(topologies(), st.data())
def test_a_program_gets_only_a_real_clients_errors_under_any_faults(topology, data):
    """Also, an acknowledged write is stored, a read that times out has waited for a minute, and all works again after the faults."""
    writes = {}
    reads = []

    def write():
        while True:
            name = f"page-{len(writes)}"
            writes[name] = status_of(lambda name=name: create(name))
            time.sleep(2)

    def read():
        while True:
            reads.append(timed(REQUESTS["get"]))
            time.sleep(2)

    with Cluster(nodes=1, **topology._asdict()) as cluster:
        faults = data.draw(st.lists(strategies.faults(cluster, HOST_KINDS), min_size=2, max_size=4))
        for fault in faults:
            cluster.inject(**fault, at=f"{data.draw(st.integers(0, 10_000))}ms")
        cluster.spawn(write)
        cluster.spawn(read)
        stored = names(cluster.run_for("100s"))
    assert set(writes.values()) <= {200, 500, NO_STATUS}
    assert {status for status, _ in reads} <= {200, 504, NO_STATUS}
    assert {name for name, status in writes.items() if status == 200} <= set(stored)
    assert ([*writes.values()][-1], reads[-1][0]) == (200, 200)
    assert all(seconds >= 60 for status, seconds in reads if status == 504)
