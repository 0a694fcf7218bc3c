"""An outage of one control plane holds the HTTP requests of hosted programs, and breaks neither them nor the test's own calls."""

import json
import multiprocessing
import socket
import subprocess
import sys
import threading
import time
from itertools import product

import pytest

from kubesim import Cluster
from kubesim.server.apiserver.auth import certificates
from kubesim.server.embedded import Embedded
from kubesim.testing import explore
from tests.hosting.hangs import TIMEOUT_SECONDS, time_out_when

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")]

kopf = pytest.importorskip("kopf")
kubernetes = pytest.importorskip("kubernetes")
pytest.importorskip("kubernetes.client.api.core_v1_api")  # slow to import, which inside a program would count towards its timeout
urllib3 = pytest.importorskip("urllib3")
LOCK = threading.Lock()
SEMAPHORE = threading.Semaphore()
# Creates a ConfigMap, and sleeps. Its arguments are the timeout for the response and the length of the sleep.
SCRIPT = """
import http.client, json, os, ssl, sys, time
config = json.load(open(os.environ["KUBECONFIG"]))
scheme, _, address = config["clusters"][0]["cluster"]["server"].partition("://")
connection = http.client.HTTPConnection(address)
if scheme == "https":
    connection = http.client.HTTPSConnection(address, context=ssl._create_unverified_context())
headers = {"Authorization": "Bearer " + config["users"][0]["user"]["token"], "Content-Type": "application/json"}
connection.request("POST", "/api/v1/namespaces/default/configmaps", b'{"metadata": {"name": "a"}}', headers)
connection.sock.settimeout(float(sys.argv[1]))  # only now, since a busy machine may be slow to shake hands
assert connection.getresponse().status == 201
connection.close()
time.sleep(float(sys.argv[2]))
"""
# Goes before a script, which then connects from the port that its last argument names.
FROM_PORT = """
import socket, sys
def connect(address, *_):
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    sock.bind(("127.0.0.1", int(sys.argv[-1])))
    sock.connect(address)
    return sock
socket.create_connection = connect
"""


@pytest.fixture
def cluster():
    with Cluster(nodes=0) as cluster:
        yield cluster.run_until_converged()


def secret(name):
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}}


def names(cluster):
    return [each["metadata"]["name"] for each in cluster.list("ConfigMap", "default") if each["metadata"]["name"] != "kube-root-ca.crt"]


def create(name, **options):
    with kubernetes.client.ApiClient() as connection:
        kubernetes.client.CoreV1Api(connection).create_namespaced_config_map("default", {"metadata": {"name": name}}, **options)


def create_with_kr8s(name):
    from kr8s.objects import ConfigMap

    ConfigMap({"metadata": {"name": name, "namespace": "default"}}).create()


def create_in_subprocess(name):
    subprocess.run([sys.executable, "-c", SCRIPT.replace('"a"', json.dumps(name)), "60", "0"], check=True)


def create_with_lock(name):
    with LOCK:
        create(name)


def create_with_semaphore(name):
    with SEMAPHORE:
        create(name)


def mirror(create=create):
    """Return a kopf operator that makes a ConfigMap for each Secret."""
    return lambda: kopf.on.create("secrets", id="mirror")(lambda name, **_: create(name))


def lose_quorum(cluster, **times):
    cluster.inject("lose-quorum", **times)
    cluster.run_for("1ms")


@pytest.mark.filterwarnings("ignore:Kubernetes version")
@pytest.mark.parametrize(
    ("program", "create"),
    [*product(["kopf", "function"], [create, create_with_kr8s, create_in_subprocess, create_with_semaphore, create_with_lock])],
)
def test_concurrent_requests_are_served_when_the_outage_ends(cluster, program, create):
    def function():
        threads = [threading.Thread(target=create, args=[name]) for name in "abc"]
        for each in threads:
            each.start()
        for each in threads:
            each.join()

    if program == "kopf":
        cluster.add_operator(mirror(create))
    lose_quorum(cluster.run_for("1s"), duration="2m")
    if program == "function":
        cluster.spawn(function)
    cluster.apply(*map(secret, "abc"))
    assert names(cluster.run_for("119s")) == []
    assert names(cluster.run_for("2s")) == ["a", "b", "c"]
    assert cluster.supervisor.errors() == ""


class Creator:
    def __init__(self):
        self.lock = threading.RLock()

    def create(self, name):
        with self.lock:
            create(name)


@pytest.mark.parametrize("create", [create_with_lock, Creator().create])
def test_functions_that_share_a_lock_of_the_test_wait_for_the_end_of_the_outage(cluster, create):
    lose_quorum(cluster, duration="20s")
    for name in "ab":
        cluster.spawn(create, name)
    assert names(cluster.run_for("19s")) == []
    assert names(cluster.run_for("2s")) == ["a", "b"]


@pytest.mark.parametrize("other", ["kopf", "function"])
def test_an_operator_shares_a_lock_with_another_program(cluster, other):
    cluster.add_operator(mirror(create_with_lock))
    if other == "kopf":
        cluster.add_operator(lambda: kopf.on.create("secrets", id="other")(lambda **_: create_with_lock("b")))
    lose_quorum(cluster.run_for("1s"), duration="20s")
    if other == "function":
        cluster.spawn(create_with_lock, "b")
    cluster.apply(secret("a"))
    assert names(cluster.run_for("19s")) == []
    assert names(cluster.run_for("2s")) == ["a", "b"]


@pytest.mark.parametrize("program", ["kopf", "function"])
@pytest.mark.parametrize("waiter", ["test", "reconcile function"])
def test_the_holder_of_a_lock_is_served_while_the_test_waits_for_that_lock(cluster, program, waiter):
    def take_the_lock(*_):
        with LOCK:
            seen.append(names(cluster))

    seen = []
    if program == "kopf":
        cluster.add_operator(mirror(create_with_lock))
    lose_quorum(cluster.run_for("1s"), duration="20s")
    if program == "function":
        cluster.spawn(create_with_lock, "a")
    cluster.apply(secret("a"))
    assert names(cluster.run_for("5s")) == []
    if waiter == "test":
        take_the_lock()
    else:
        cluster.add_controller("Secret", take_the_lock)
        cluster.run_for("1m")
    assert seen[0] == ["a"]


def test_the_lock_of_a_killed_operator_is_free_for_the_test(cluster):
    operator = cluster.add_operator(mirror(create_with_lock))
    lose_quorum(cluster.run_for("1s"))
    cluster.apply(secret("a"))
    cluster.run_for("5s")
    operator.kill()
    with LOCK:
        assert names(cluster) == []


def test_a_wait_that_cannot_be_seen_ends_at_the_timeout_with_a_warning(cluster, monkeypatch):
    """The lock of ``multiprocessing`` is a semaphore of the system."""
    lock, begun = multiprocessing.Lock(), []

    def create_alone(name):
        begun.append(name)
        with lock:
            create(name)

    operator = cluster.add_operator(mirror(create_alone), timeout=TIMEOUT_SECONDS)
    lose_quorum(cluster.run_for("1s"), duration="20s")
    time_out_when(monkeypatch, lambda: len(begun) == 2)
    cluster.apply(*map(secret, "ab"))
    assert names(cluster.run_for("19s")) == []
    assert names(cluster.run_for("2s")) == ["a", "b"]
    assert "in create_alone" in operator.caveats()["slow-call"]


def test_a_pipeline_waits_for_the_held_request_of_its_first_command(cluster):
    def function():
        first = subprocess.Popen([sys.executable, "-c", SCRIPT, "60", "0"], stdout=subprocess.PIPE)
        with first.stdout:
            subprocess.run(["cat"], stdin=first.stdout, check=True)

    lose_quorum(cluster, duration="20s")
    process = cluster.spawn(function)
    assert names(cluster.run_for("19s")) == []
    process.join("2s")
    assert (names(cluster), process.caveats()) == (["a"], {})


def test_a_subprocess_is_awaited_although_another_connection_has_the_same_local_port(cluster):
    """The system gives one local port to connections with different servers now and then."""
    with socket.create_server(("127.0.0.1", 0)) as other_server, socket.socket() as other_client:
        other_client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other_client.bind(("127.0.0.1", 0))
        other_client.connect(other_server.getsockname())
        command = [sys.executable, "-c", FROM_PORT + SCRIPT, "60", "0", str(other_client.getsockname()[1])]
        lose_quorum(cluster, duration="20s")
        process = cluster.spawn(subprocess.check_call, command)
        assert names(cluster.run_for("19s")) == []
        process.join("2s")
    assert (names(cluster), process.caveats()) == (["a"], {})


@pytest.mark.parametrize("program", ["kopf", "function"])
def test_a_request_from_a_clients_thread_pool_is_held(cluster, program):
    def create_in_pool(name):
        with kubernetes.client.ApiClient() as connection:
            api = kubernetes.client.CoreV1Api(connection)
            api.create_namespaced_config_map("default", {"metadata": {"name": name}}, async_req=True).get()

    if program == "kopf":
        cluster.add_operator(mirror(create_in_pool))
    lose_quorum(cluster.run_for("1s"), duration="20s")
    if program == "function":
        cluster.spawn(create_in_pool, "a")
    cluster.apply(secret("a"))
    assert names(cluster.run_for("19s")) == []
    assert names(cluster.run_for("2s")) == ["a"]


@pytest.mark.parametrize("has_bug", [False, True])
def test_a_search_warns_of_a_crash_that_the_outage_of_its_scenario_excuses(has_bug):
    def function():
        if not kubernetes.client.CoreV1Api().list_namespaced_config_map("default", field_selector="metadata.name=a").items:
            create("a")
            if has_bug:
                raise KeyError("planted")

    def scenario(cluster):
        lose_quorum(cluster, duration="5s")
        cluster.spawn(function)
        cluster.run_until_converged()

    warnings = explore(scenario, faults=["lost-answer"], budget=0).warnings
    assert ["KeyError" in text for text in warnings.values()] == ([True] if has_bug else [])


def test_a_request_is_held_after_an_outside_lock_and_inside_the_functions_own(cluster):
    def function():
        with LOCK:
            own_lock = threading.Lock()
        with own_lock:
            create("a")

    lose_quorum(cluster, duration="20s")
    cluster.spawn(function)
    assert names(cluster.run_for("19s")) == []
    assert names(cluster.run_for("2s")) == ["a"]


@pytest.mark.parametrize("second_start", ["10s", "20s"])
def test_a_request_waits_for_the_last_of_several_outages(cluster, second_start):
    cluster.inject("pause", component="kube-apiserver", at=second_start, duration="20s")
    lose_quorum(cluster, duration="20s")
    process = cluster.spawn(create, "a")
    assert names(cluster.run_for("29s")) == []
    process.join("12s")
    assert names(cluster) == ["a"]


def test_a_request_whose_client_has_timed_out_is_never_served(cluster):
    def impatient():
        with pytest.raises(urllib3.exceptions.ReadTimeoutError):
            create("a", _request_timeout=5)
        time.sleep(200)
        create("b")

    lose_quorum(cluster, duration="100s")
    cluster.spawn(impatient)
    assert names(cluster.run_until_converged()) == ["b"]


@pytest.mark.parametrize("program", ["kopf", "function"])
def test_the_request_of_a_killed_program_is_never_served(cluster, program, caplog):
    process = cluster.add_operator(mirror()) if program == "kopf" else cluster.spawn(lambda: (time.sleep(2), create("a")))
    lose_quorum(cluster.run_for("1s"), duration="30s")
    cluster.apply(secret("a"))
    cluster.run_for("5s")
    process.kill()
    assert names(cluster.run_for("1m")) == []
    assert [each.message for each in caplog.records if each.levelname == "ERROR"] == []


@pytest.mark.parametrize(("fault", "created"), [("crash-before", []), ("crash-after", ["a"])])
@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("program", ["kopf", "function"])
def test_a_program_that_crashes_at_a_held_request_restarts(cluster, program, is_paused, fault, created):
    unused_names = ["a", "again"]

    def create_next(*_):
        create(unused_names.pop(0))

    process = cluster.add_operator(mirror(create_next)) if program == "kopf" else cluster.spawn(lambda: create_next(time.sleep(2)))
    lose_quorum(cluster.run_for("1s"), duration="30s")
    cluster.inject(fault, resource="configmaps", times=1)
    if is_paused:
        cluster.inject("pause", component=process.name, at="20s", duration="20s")
    cluster.apply(secret("a"))
    assert names(cluster.run_for("1m")) == [*created, "again"]
    assert process.start_count == 2


def test_a_function_that_has_given_up_its_request_may_wait_for_a_subprocess(cluster):
    def give_up():
        with pytest.raises(urllib3.exceptions.ReadTimeoutError):
            create("a", _request_timeout=5)
        return subprocess.run(["sleep", "0.6"], check=False).returncode

    lose_quorum(cluster)
    assert cluster.spawn(give_up).join("10s") == 0


def test_a_cluster_converges_and_closes_during_an_endless_outage():
    threads = {*threading.enumerate()}
    with Cluster(nodes=0) as cluster:
        cluster.add_operator(mirror())
        lose_quorum(cluster.run_for("1s"))
        cluster.apply(secret("a"))
        cluster.spawn(create, "b")
        assert names(cluster.run_until_converged()) == []
    cluster.faults.end_all()
    assert names(cluster) == []
    assert {*threading.enumerate()} <= threads


def test_a_branch_ends_its_outage_alone(cluster):
    lose_quorum(cluster)
    process = cluster.spawn(create, "a")
    cluster.run_for("1s")
    process.kill()

    def recover(branch):
        branch.faults.end_all()
        branch.spawn(create, "b").join()
        return names(branch)

    assert cluster.branch(recover) == ["b"]
    cluster.spawn(create, "c")
    assert names(cluster.run_for("1m")) == []


@pytest.mark.parametrize("start", ["before", "during", "during, with a request"])
def test_an_operator_outlasts_an_outage_that_is_longer_than_its_timeouts(cluster, start):
    def operator():
        mirror()()
        if start.endswith("request"):
            kopf.on.startup(id="version")(lambda **_: kubernetes.client.VersionApi().get_code())

    cluster.inject("lose-quorum", at="1s" if start == "before" else "0s", duration="2h")
    cluster.add_operator(operator)
    cluster.run_for("2s").apply(secret("a"))
    assert names(cluster.run_for("119m")) == []
    assert names(cluster.run_until_converged()) == ["a"]


def test_a_command_may_start_during_an_outage(cluster):
    lose_quorum(cluster)
    cluster.add_operator([sys.executable, "-c", SCRIPT, "60", "600"], patience="0.2s")
    assert names(cluster.run_until_converged()) == []
    cluster.faults.end_all()
    assert names(cluster.run_until_converged()) == ["a"]


def test_a_command_that_keeps_exiting_during_an_outage_is_restarted(cluster):
    lose_quorum(cluster)
    command = cluster.add_operator([sys.executable, "-c", SCRIPT, "1", "600"], patience="2s")
    cluster.run_until(lambda _: command.start_count == 4, catch_up=False)
    command.command[-2] = str(TIMEOUT_SECONDS)  # the next start has to get its response, however slow the machine is
    cluster.run_until(lambda _: command.start_count == 5, catch_up=False)
    cluster.faults.end_all()
    assert names(cluster.run_until_converged()) == ["a"]


@pytest.fixture
def webhook_server(tmp_path):
    authority = certificates.make_authority(is_always_valid=True)
    server = certificates.make_server(authority, ["127.0.0.1"], is_always_valid=True)
    pem = tmp_path / "server.pem"
    pem.write_bytes(server.certificate + server.key)
    return kopf.WebhookServer(addr="127.0.0.1", cadata=authority.certificate, certfile=pem, pkeyfile=pem)


@pytest.mark.parametrize(("max_workers", "created"), [(2, []), (1, ["a"])])
def test_a_webhook_that_calls_the_api_admits_a_write_of_the_test(cluster, max_workers, created, webhook_server):
    """With one worker, the webhook can run only after the held request of the other handler."""

    def operator():
        mirror()()

        @kopf.on.startup()
        def configure(settings, **_):
            settings.execution.max_workers = max_workers
            settings.admission.server = webhook_server
            settings.admission.managed = "outage.example.com"

        @kopf.on.mutate("secrets", id="label")
        def label(patch, **_):
            patch.metadata.labels["phase"] = kubernetes.client.CoreV1Api().read_namespace("default").status.phase

    cluster.add_operator(operator)
    lose_quorum(cluster.run_for("5s"), duration="30s")
    for name in "ab":
        cluster.apply(secret(name))
        assert cluster.run_for("1s").get("Secret", name)["metadata"]["labels"] == {"phase": "Active"}
    assert names(cluster) == created
    assert names(cluster.run_until_converged()) == ["a", "b"]


def test_a_webhook_gets_the_lock_of_a_function_whose_request_is_held(cluster, webhook_server):
    def operator():
        @kopf.on.startup()
        def configure(settings, **_):
            settings.admission.server = webhook_server
            settings.admission.managed = "outage.example.com"

        @kopf.on.mutate("secrets", id="label")
        def label(patch, **_):
            with LOCK:
                patch.metadata.labels["seen"] = "yes"

    cluster.add_operator(operator)
    lose_quorum(cluster.run_for("5s"), duration="30s")
    cluster.spawn(create_with_lock, "a")
    assert names(cluster.run_for("1s")) == []
    cluster.apply(secret("a"))
    assert cluster.get("Secret", "a")["metadata"]["labels"] == {"seen": "yes"}


def test_the_fixture_holds_its_operator_in_an_outage_and_fails_the_writes_of_startup_and_cleanup():
    statuses = []

    def try_to_create(name):
        with pytest.raises(kubernetes.client.ApiException) as raised:
            create(name)
        statuses.append(raised.value.status)

    def operator():
        mirror()()
        kopf.on.startup(id="start")(lambda **_: try_to_create("start"))
        kopf.on.cleanup(id="stop")(lambda **_: try_to_create("stop"))

    with Embedded(nodes=1) as served:
        served.faults.add("lose-quorum", duration="30s")
        with served.kopf(operator):
            served.cluster.apply(secret("a"))
            served.cluster.advance("29s")
            assert names(served.cluster) == []
            served.cluster.advance("5s")
            assert names(served.cluster) == ["a"]
            served.faults.add("lose-quorum")
        assert names(served.cluster) == ["a"]
    assert statuses == [503, 503]
