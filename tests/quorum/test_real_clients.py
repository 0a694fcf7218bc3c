"""Real etcd clients, unchanged, against simulated members with faults in force."""

import asyncio
import http.client
import os
import socket
import time
from contextlib import suppress

import pytest

from kubesim import Cluster, ForkError, Quorum
from kubesim.etcd import Put
from kubesim.etcd.api.context import Context
from kubesim.etcd.api.server import RANGE_STREAM
from kubesim.etcd.wire.codec import encode
from kubesim.etcd.wire.schema import MESSAGES
from kubesim.hosting.threads.current import current
from kubesim.quorum import Broken

etcd3gw = pytest.importorskip("etcd3gw", reason="etcd3gw is not installed")
from etcd3gw.exceptions import ConnectionFailedError, ConnectionTimeoutError, Etcd3Exception  # noqa: E402

pytestmark = pytest.mark.slow

virtual = pytest.mark.kubesim_etcd(time="virtual")


def gateway(endpoint, timeout=30):
    client = etcd3gw.client(host=endpoint.host, port=endpoint.port, timeout=timeout, api_path="/v3/")
    client.session.trust_env = False  # no proxy
    return client


def follower_of(quorum):
    return next(name for name in quorum.members if name != quorum.leader)


def test_etcd3gw_reaches_each_member_in_real_time(kubesim_etcd):
    quorum = kubesim_etcd
    clients = {endpoint.member: gateway(endpoint) for endpoint in quorum.endpoints}
    for name, client in clients.items():
        client.put(name, "up")
    assert len(quorum.client().range(prefix="etcd-")) == 3
    assert sorted(url for each in clients["etcd-1"].members() for url in each["clientURLs"]) == sorted(e.url for e in quorum.endpoints)
    follower = follower_of(quorum)
    quorum.kill(follower)
    with pytest.raises(ConnectionFailedError):
        clients[follower].get("etcd-1")
    clients[quorum.leader].put("short", "lived", lease=clients[quorum.leader].lease(ttl=600))
    quorum.restart(follower)
    quorum.skip("5s")
    assert clients[follower].get("short") == [b"lived"]
    quorum.skip("10m")
    assert clients[follower].get("short") == []
    assert {each.client for each in quorum.history} >= {"external"}
    for client in clients.values():
        client.session.close()


def test_aetcd_watches_across_a_partition_in_real_time(kubesim_etcd):
    aetcd = pytest.importorskip("aetcd", reason="aetcd is not installed")
    quorum = kubesim_etcd
    follower = follower_of(quorum)

    def connect(member):
        endpoint = quorum.endpoint(member)
        return aetcd.Client(endpoint.host, endpoint.port, options={"grpc.enable_http_proxy": 0})

    async def run():
        async with connect(quorum.leader) as writer, connect(follower) as reader:
            watch = await reader.watch(b"a")
            event = asyncio.ensure_future(anext(aiter(watch)))
            quorum.partition(follower)
            await writer.put(b"a", b"1")
            await asyncio.sleep(0.1)
            assert not event.done()
            quorum.heal()
            assert (await event).kv.value == b"1"
            await watch.cancel()

    asyncio.run(asyncio.wait_for(run(), 60))


def count_chunks(endpoint):
    """Stream the keys that begin with "k". Return the number of chunks, or the name of the status if the call fails."""
    grpc = pytest.importorskip("grpc", reason="grpcio is not installed")
    request = encode(MESSAGES["RangeRequest"], {"key": b"k", "range_end": b"l"})
    with grpc.insecure_channel(f"{endpoint.host}:{endpoint.port}", [("grpc.enable_http_proxy", 0)]) as channel:
        try:
            return len(list(channel.unary_stream(RANGE_STREAM)(request, timeout=30)))
        except grpc.RpcError as error:
            return error.code().name


@pytest.mark.parametrize(
    ("kind", "outcome", "read_count"), [("delay", 3, 1), ("lost-answer", "UNAVAILABLE", 1), ("lost-request", "UNAVAILABLE", 0)]
)
def test_a_range_stream_is_one_get_for_faults_and_for_the_history(kubesim_etcd, kind, outcome, read_count):
    quorum = kubesim_etcd
    quorum.client().txn(success=[Put(f"k{number}", "") for number in range(35)])
    endpoint = quorum.endpoint(quorum.leader, client="alice")
    fault = quorum.aim(kind, "alice", "get", prefix="k", duration="10ms")
    assert count_chunks(endpoint) == outcome
    assert fault.has_hit
    assert [each.revision for each in quorum.history if each.client == "alice"] == [2] * read_count


def test_a_stale_range_stream_fails_the_check(monkeypatch):
    async def skip_barrier(context):
        pass

    monkeypatch.setattr(Context, "read_barrier", skip_barrier)
    with Quorum().serve() as quorum:
        follower = follower_of(quorum)
        quorum.partition(follower)
        quorum.client().put("k", "")
        assert count_chunks(quorum.endpoint(follower)) == 1
        with pytest.raises(Broken, match="K1"):
            quorum.check()


def test_a_functions_exception_reaches_the_caller_in_real_time(kubesim_etcd):
    def failing():
        kubesim_etcd.client().put("a", "1")
        raise KeyError("mine")

    kubesim_etcd.spawn(failing)
    with pytest.raises(KeyError, match="mine"):
        kubesim_etcd.run_for("1m")
    assert kubesim_etcd.client().get("a").value == b"1"


def test_etcd3gw_in_spawned_functions_is_deterministic():
    def writer(quorum, member):
        client = gateway(quorum.endpoint(member), timeout=2)
        with client.session:
            for number in range(6):
                with suppress(Etcd3Exception):
                    client.put(member, str(number))
                time.sleep(1)

    def run(seed):
        with Quorum(seed=seed).serve("virtual") as quorum:
            processes = [quorum.spawn(writer, quorum, member) for member in quorum.members]
            quorum.run_for("1500ms").isolate(quorum.leader, "4s")
            for process in processes:
                process.join()
            quorum.check()
            return [str(each) for each in quorum.history]

    first = run(1)
    assert first == run(1) != run(2)
    assert 9 < sum("-> revision" in line for line in first) < 18


@virtual
@pytest.mark.parametrize(
    ("fault", "error"), [("kill", ConnectionFailedError), *((each, ConnectionTimeoutError) for each in ("power_off", "pause", "isolate"))]
)
def test_a_fault_of_a_member_shows_as_on_a_real_connection(kubesim_etcd, fault, error):
    quorum = kubesim_etcd
    follower = follower_of(quorum)

    def run():
        client = gateway(quorum.endpoint(follower), timeout=60)
        with client.session:
            client.put("a", "1")
            getattr(quorum, fault)(follower, "90s")
            with pytest.raises(error):
                client.get("a")
            time.sleep(100)
            return client.get("a")

    assert quorum.spawn(run).join() == [b"1"]


@virtual
def test_each_function_has_its_own_links_and_new_members_are_served(kubesim_etcd):
    quorum = kubesim_etcd
    added = quorum.add_member()
    quorum.run_for("1s")

    def seconds_of_a_put():
        client, start = gateway(quorum.endpoint(added)), time.monotonic()
        with client.session:
            client.put("a", "1")
        return round(time.monotonic() - start)

    near, far = quorum.spawn(seconds_of_a_put), quorum.spawn(seconds_of_a_put)
    quorum.slow_link(far, "2s")
    assert (near.join(), far.join()) == (0, 4)


def test_what_cannot_be_served_is_refused():
    quorum = Quorum()
    with pytest.raises(RuntimeError, match="not served"):
        _ = quorum.endpoints
    with pytest.raises(ValueError, match='expected "real" or "virtual"'):
        quorum.serve("stepped")
    with quorum.serve():
        with pytest.raises(RuntimeError, match="served before"):
            quorum.serve()
        with pytest.raises(ForkError, match="it is served"):
            quorum.branch(repr)
    with pytest.raises(RuntimeError, match="closed"):
        quorum.endpoint("etcd-1")
    assert quorum.run_for("1h").client().put("a", "1") == 2
    with pytest.raises(RuntimeError, match="cannot be served"):
        Cluster(nodes=1, control_planes=3).quorum.serve()


@virtual
def test_a_client_that_leaves_nagles_algorithm_on_does_not_time_out(kubesim_etcd):
    def run():
        endpoint = kubesim_etcd.endpoint("etcd-1")
        connection = http.client.HTTPConnection(endpoint.host, endpoint.port)
        with socket.create_connection((endpoint.host, endpoint.port), timeout=3) as connection.sock:
            for _ in range(20):
                connection.request("POST", "/v3/kv/put", b'{"key": "YQ=="}')  # one write for the headers, one for the body
                connection.getresponse().read()

    kubesim_etcd.spawn(run).join("1s")
    assert kubesim_etcd.client().get("a").version == 20


@virtual
def test_the_member_list_has_the_ports_of_the_callers_host(kubesim_etcd):
    quorum = kubesim_etcd
    first = quorum.endpoint("etcd-1", client="alice")
    quorum.add_member()
    quorum.run_for("2s")

    def discover():
        client = gateway(first)
        with client.session:
            return {url for each in client.members() for url in each["clientURLs"]}

    assert quorum.spawn(discover, name="alice").join() == {quorum.endpoint(name, client="alice").url for name in quorum.members}


@virtual
def test_the_member_list_has_the_names_that_faults_take(kubesim_etcd):
    quorum = kubesim_etcd

    def names():
        client = gateway(quorum.endpoint("etcd-1"))
        with client.session:
            return sorted(each["name"] for each in client.members())

    assert quorum.spawn(names).join() == quorum.members


@virtual
def test_a_function_gets_an_endpoint_after_it_has_run_for_long(kubesim_etcd):
    """The servers' loop then runs in the scheduler's thread, as it does during a slow import."""
    loop = kubesim_etcd._environment.processes.server_loop

    def put():
        while not loop.is_running():
            os.sched_yield()
        gateway(kubesim_etcd.endpoint("etcd-1")).put("a", "1")

    kubesim_etcd.spawn(put).join()
    assert kubesim_etcd.client().get("a").value == b"1"


@virtual
def test_a_function_gets_an_endpoint_if_the_machine_stalls_just_before_it_listens(kubesim_etcd, monkeypatch):
    environment = kubesim_etcd._environment
    loop, client_host = environment.processes.server_loop, environment.client_host

    def stalled_client_host(name):
        while current.thread is not None and not loop.is_running():  # the scheduler runs the loop beside a thread that is slow
            os.sched_yield()
        return client_host(name)

    monkeypatch.setattr(environment, "client_host", stalled_client_host)
    kubesim_etcd.spawn(lambda: gateway(kubesim_etcd.endpoint("etcd-1")).put("a", "1")).join()
    assert kubesim_etcd.client().get("a").value == b"1"


@virtual
def test_a_function_gets_the_error_for_a_client_with_the_name_of_a_member(kubesim_etcd):
    def ask():
        with pytest.raises(ValueError, match="not the name of a member"):
            kubesim_etcd.endpoint("etcd-1", client="etcd-2")
        return "caught"

    assert kubesim_etcd.spawn(ask).join() == "caught"
