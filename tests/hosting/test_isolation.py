"""A simulation and the program around it do not change each other's clocks, random numbers and mocks, and bytes may arrive late."""

import http.client
import json
import logging
import os
import queue
import random
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from multiprocessing import Pipe
from random import gauss, getrandbits
from random import random as imported_random
from unittest.mock import patch

import pytest
import time_machine

from kubesim import Cluster, Quorum
from kubesim.hosting.external import virtual_clock
from kubesim.hosting.threads import ProcessError, links
from kubesim.hosting.threads.patches import clocks
from kubesim.testing import explore
from tests.hosting.hangs import TIMEOUT_SECONDS
from tests.ports import free_port


@contextmanager
def late_loopback(seconds=0.003):
    """What is sent on a TCP socket arrives a little later, complete and in order. It is awaited even if a busy machine delays it more."""
    pending, real_send = queue.SimpleQueue(), socket.socket.send

    def deliver():
        for descriptor, data in iter(pending.get, None):
            time.sleep(seconds)
            with suppress(OSError):
                os.write(descriptor, data)
            os.close(descriptor)

    def send(sock, data, flags=0):
        if sock.family != socket.AF_INET:
            return real_send(sock, data, flags)
        pending.put((os.dup(sock.fileno()), bytes(data)))
        return len(data)

    courier = threading.Thread(target=deliver)
    courier.start()
    try:
        with (
            patch.object(socket.socket, "send", send),
            patch.object(links, "FLIGHT_SECONDS_MAX", TIMEOUT_SECONDS),
            patch.object(virtual_clock, "FLIGHT_SECONDS_MAX", TIMEOUT_SECONDS),
        ):
            yield
    finally:
        pending.put(None)
        courier.join()


def put_twice(quorum):
    endpoint, revisions = quorum.endpoint(quorum.leader), []
    with closing(http.client.HTTPConnection(endpoint.host, endpoint.port, timeout=30)) as connection:
        for _ in range(2):
            connection.request("POST", "/v3/kv/put", json.dumps({"key": "YQ==", "value": "MQ=="}))
            revisions.append(json.load(connection.getresponse())["header"]["revision"])
    return revisions, time.monotonic()


def served_quorum():
    with Quorum(seed=1) as quorum:
        return quorum.serve("virtual").spawn(put_twice, quorum).join()


def kopf_operator():
    pytest.importorskip("kopf")
    with Cluster(nodes=1) as cluster:
        cluster.apply("examples/operator/site.yaml")
        cluster.add_operator("examples/operator/site_operator.py")
        cluster.apply({"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": {"image": "builder:1"}})
        return cluster.run_until("Site blog Built").kernel.now_ns, cluster.digest


@pytest.mark.parametrize("run", [served_quorum, pytest.param(kopf_operator, marks=pytest.mark.slow)])
def test_a_run_is_the_same_when_bytes_arrive_late(run):
    expected = run()
    with late_loopback():
        assert run() == expected


def test_a_client_whose_reads_are_not_counted_is_not_waited_for_again(monkeypatch):
    def read_around_python(quorum):
        endpoint = quorum.endpoint(quorum.leader)
        with socket.create_connection((endpoint.host, endpoint.port)) as sock:
            sock.sendall(b"GET /version HTTP/1.1\r\nHost: etcd\r\n\r\n")
            time.sleep(1)
            response = os.read(sock.fileno(), 10_000)
            time.sleep(1)
            return response, dict(quorum._environment.processes.server_loop.links.by_ports)

    monkeypatch.setattr(links, "FLIGHT_SECONDS_MAX", 0.01)
    with Quorum() as quorum:
        response, counted = quorum.serve("virtual").spawn(read_around_python, quorum).join()
    assert response.startswith(b"HTTP/1.1 200") and not counted


def test_a_function_and_another_thread_draw_their_own_random_numbers():
    def draw():
        return imported_random(), gauss(), getrandbits(9), random.randrange(1000)

    def draws(other_thread_draws):
        here, there = Pipe()

        def other_thread():
            there.recv()
            result = other_thread_draws and draw()
            there.send("done")
            return result

        def function():
            first = draw()
            here.send("now")
            here.recv()
            second = draw()
            random.seed(3)
            return first, second

        random.seed(5)
        with here, there, ThreadPoolExecutor(1) as pool, Cluster(nodes=1, seed=1) as cluster:
            other = pool.submit(other_thread)
            return cluster.spawn(function).join(), [other.result() or draw(), draw()]

    random.seed(5)
    undisturbed = [draw(), draw()]
    assert draws(other_thread_draws=True) == draws(other_thread_draws=False)
    assert draws(other_thread_draws=True)[1] == undisturbed


@pytest.mark.parametrize("begins_first", [True, False])
def test_the_clocks_and_mocks_of_a_test_stay_its_own(begins_first):
    years, originals = [], (socket.socket.connect, time.sleep)

    def function():
        while True:
            years.append(time.gmtime(time.time()).tm_year)
            time.sleep(60)

    @contextmanager
    def mocks():
        with time_machine.travel("2001-02-03 12:00 +0000", tick=False), patch("time.sleep") as sleep, patch("socket.socket.connect"):
            yield
            assert (time.gmtime().tm_year, time.sleep, sleep.call_count) == (2001, sleep, 0)

    with Cluster(nodes=1, start_time="2040-06-01T00:00:00Z") as cluster:
        if not begins_first:
            cluster.spawn(function)
        with mocks():
            if begins_first:
                cluster.spawn(function)
            cluster.run_for("90s")
        assert time.gmtime().tm_year not in (2001, 2040)
        cluster.run_for("1m")
    assert years == [2040] * 3 and (socket.socket.connect, time.sleep) == originals and not time_machine.traveller_stack


def test_a_function_starts_and_ends_while_the_test_mocks_the_wall_clock():
    with Cluster(nodes=0, start_time="2040-06-01T00:00:00Z") as cluster, patch("time.time", return_value=5):
        assert cluster.spawn(lambda: time.gmtime(time.time()).tm_year).join() == 2040
        assert time.time() == 5


def test_a_function_may_travel_without_moving_the_test():
    def function():
        with time_machine.travel("2001-02-03 12:00 +0000", tick=False):
            time.sleep(10)
            return time.gmtime().tm_year

    with Cluster(nodes=1) as cluster:
        process = cluster.spawn(function)
        cluster.run_for("1s")
        assert (time.gmtime().tm_year > 2001, process.join()) == (True, 2001)


@pytest.mark.parametrize("change", ["no stack", "another reader"])
def test_a_time_machine_with_other_private_parts_is_refused_with_the_remedy(monkeypatch, change):
    class Traveller(time_machine.Traveller):
        time_ns = time_machine.Traveller.time_ns

    clocks._check_wall_clock.cache_clear()
    with monkeypatch.context() as changed, Cluster(nodes=0) as cluster:
        if change == "no stack":
            changed.delattr(time_machine, "traveller_stack")
        else:
            start = time_machine.travel.start

            def start_subclass(travel):
                traveller = start(travel)
                traveller.__class__ = Traveller
                return traveller

            changed.setattr(time_machine.travel, "start", start_subclass)
        with pytest.raises(ProcessError, match="virtual clock does not work with time-machine .*; run pip install"):
            cluster.spawn(time.time)
    assert not time_machine.traveller_stack
    with Cluster(nodes=0, start_time="2040-06-01T00:00:00Z") as cluster:
        assert time.gmtime(cluster.spawn(time.time).join()).tm_year == 2040


PORT_OWNERS = {
    "a plain socket": "listener = socket.socket(); listener.bind(('127.0.0.1', PORT)); listener.listen()",
    "a thread": "bound = threading.Event()\ndef serve():\n    listener = socket.create_server(('127.0.0.1', PORT))\n    bound.set()\n"
    "    listener.accept()\nthreading.Thread(target=serve).start(); assert bound.wait(120)",
}


@pytest.mark.slow
@pytest.mark.parametrize("opening", PORT_OWNERS.values(), ids=PORT_OWNERS)
def test_the_port_of_a_kopf_operator_is_free_when_it_has_ended_and_while_a_finding_is_judged(tmp_path, opening):
    pytest.importorskip("kopf")
    from kubesim.testing import Violation

    port = free_port()
    (tmp_path / "main.py").write_text(f"""
import kopf, kubernetes, socket, threading
PORT = {port}
{opening}
@kopf.on.create("sites")
def create(name, **_):
    kubernetes.client.CoreV1Api().create_namespaced_config_map("default", {{"metadata": {{"generateName": name}}}})
""")

    def scenario(cluster):
        cluster.apply("examples/operator/site.yaml")
        cluster.add_operator(tmp_path / "main.py")
        cluster.apply({"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": {"image": "builder:1"}})

    with pytest.raises(Violation, match="ConfigMap.*expected 1, found 2"):
        explore(scenario, faults="crash-after:create:configmaps", budget=0)
    with socket.socket() as again:
        again.bind(("127.0.0.1", port))


@pytest.mark.slow
def test_a_kopf_operators_log_is_captured_without_a_change_to_the_hosts_loggers():
    pytest.importorskip("kopf")

    def operator():
        logging.basicConfig(level=logging.DEBUG)
        logging.getLogger("shop").info("loaded")

    def settings():
        return [(each.level, [*each.handlers], [*each.filters]) for each in (logging.root, logging.getLogger("kopf.objects"))]

    before = settings()
    with Cluster(nodes=0) as cluster:
        program = cluster.add_operator(operator)
        logging.getLogger("shop").error("the host's")
        assert [line for _, line in program.log if "Activity" not in line] == ["loaded"] and settings() == before
