"""A subprocess of a program needs no token, since kubectl and helm send none without TLS. Any other process is refused.

The clock stays close to such a subprocess, whether it watches or polls.
"""

import asyncio
import os
import shlex
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from types import SimpleNamespace

import pytest

from kubesim import Cluster
from kubesim.hosting.external import procfs
from kubesim.hosting.threads.current import outside_process
from kubesim.hosting.threads.runtime import Runtime
from kubesim.testing import builders

pytestmark = pytest.mark.slow
kopf = pytest.importorskip("kopf")
pacing = pytest.importorskip("kubesim.server.programs.pacing")
# Lists the namespaces without a token. Its exit status is 0 for 200, and 41 for 401.
SCRIPT = r"""
import os, socket, sys
port = open(os.environ["KUBECONFIG"]).read().partition("http://127.0.0.1:")[2].partition('"')[0]
connection = socket.create_connection(("127.0.0.1", int(port)))
connection.sendall(b"GET /api/v1/namespaces HTTP/1.1\r\nHost: localhost\r\n\r\n")
sys.exit({b"200": 0, b"401": 41}[connection.recv(12)[9:]])
"""
COMMAND = [sys.executable, "-IS", "-c", SCRIPT]
IN_SHELL = f"{shlex.join(COMMAND)}; exit $?"  # the second command keeps the shell from replacing itself


def in_pool():
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(subprocess.call, COMMAND).result()


async def in_task():
    process = await asyncio.create_subprocess_exec(*COMMAND)
    return await process.wait()


def result_in(program, function, control_planes=1):
    """Call a function as a spawned one or in a handler."""

    async def handle_in_task(**_):
        results.append(await function())

    results = []
    with Cluster(nodes=0, control_planes=control_planes) as cluster:
        if program == "function":
            return cluster.spawn(function, timeout="2m").join()
        handler = handle_in_task if function is in_task else lambda **_: results.append(function())
        cluster.add_operator(lambda: kopf.on.create("secrets", id="run")(handler), timeout="2m")
        cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}})
        cluster.run_until(lambda _: bool(results))
    return results[0]


@pytest.fixture(params=["procfs", "lsof"])
def system(request, monkeypatch):
    """Look for the sender as on Linux, or as on other systems."""
    if request.param == "procfs" and not procfs.IS_AVAILABLE:
        pytest.skip("there is no /proc")
    if request.param == "lsof" and not (shutil.which("lsof") and shutil.which("ps")):
        pytest.skip("lsof or ps is not installed")
    monkeypatch.setattr(procfs, "IS_AVAILABLE", request.param == "procfs")


@pytest.mark.parametrize("program", ["function", "handler"])
def test_a_descendant_needs_no_token(system, program):
    assert result_in(program, lambda: subprocess.call(IN_SHELL, shell=True)) == 0


@pytest.mark.skipif(not procfs.IS_AVAILABLE, reason="there is no /proc")
@pytest.mark.parametrize("start", [lambda: os.system(IN_SHELL), in_pool, in_task], ids=["system", "pool", "task"])
def test_a_handler_may_start_it_in_any_way(start):
    assert result_in("handler", start) == 0


def test_a_subprocess_of_the_test_is_refused(system):
    def wait_for_stranger():
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE):  # the function has a subprocess too
            with outside_process():
                stranger = test_thread.submit(subprocess.Popen, COMMAND).result()
            return stranger.wait()

    with ThreadPoolExecutor(1) as test_thread:
        test_thread.submit(bool).result()  # starts the thread, outside the function
        assert result_in("function", wait_for_stranger) == 41


@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
@pytest.mark.parametrize(("program", "control_planes"), [("function", 1), ("handler", 3)])
def test_kubectl_acts_as_the_program(program, control_planes, tmp_path):
    def create():
        return subprocess.check_output(["kubectl", f"--cache-dir={tmp_path}", "create", "configmap", "a"], text=True)

    assert result_in(program, create, control_planes) == "configmap/a created\n"


# Sends each of its arguments as a GET on one connection, without a token.
READER = r"""
import os, socket, sys
port = open(os.environ["KUBECONFIG"]).read().partition("http://127.0.0.1:")[2].partition('"')[0]
connection = socket.create_connection(("127.0.0.1", int(port)))
for path in sys.argv[1:]:
    connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
    response = b""
    while b"kube-system" not in response:
        response += connection.recv(65536) or sys.exit(1)
"""
NAMESPACE = "/api/v1/namespaces/kube-system"


def seconds_to_read(*paths):
    start = time.monotonic()
    subprocess.check_call([sys.executable, "-IS", "-c", READER, *paths])
    return time.monotonic() - start


@pytest.fixture
def long_pauses(monkeypatch):
    """Let each request seem to follow a pause of 2 real seconds."""
    readings = count(step=2)
    monkeypatch.setattr(pacing, "real_seconds", lambda: next(readings))


@pytest.mark.parametrize("program", ["function", "handler"])
def test_the_pause_of_a_polling_subprocess_passes_in_the_cluster(program, long_pauses):
    assert result_in(program, lambda: seconds_to_read(NAMESPACE, NAMESPACE)) >= 2


def test_a_subprocess_that_is_only_slow_does_not_move_the_clock(long_pauses):
    assert result_in("function", lambda: seconds_to_read(NAMESPACE, "/api/v1/namespaces")) == 0


@pytest.mark.parametrize(
    ("first", "second", "pause_seconds", "delay_seconds"),
    [
        (("GET", b""), ("GET", b""), 0.95, 1),  # kubectl drain
        (("GET", b""), ("GET", b""), 0.45, 0.5),  # kubectl wait --for=create
        (("GET", b""), ("GET", b""), 0.19, 0.25),  # kubectl drain at its rate limit
        (("GET", b""), ("GET", b""), 0.1, 0),
        (("POST", b"a"), ("POST", b"a"), 5.05, 5),  # an eviction that a PodDisruptionBudget has refused
        (("POST", b"a"), ("POST", b"b"), 5.1, 0),
        (("GET", b""), ("DELETE", b""), 5.1, 0),
    ],
)
def test_only_a_repeated_request_is_delayed_by_its_rounded_pause(first, second, pause_seconds, delay_seconds, monkeypatch):
    def send(method, body):
        delay = detector.on_request({"method": method, "path": NAMESPACE, "query_string": b""}, body)
        detector.on_response()
        return delay

    monkeypatch.setattr(pacing, "real_seconds", lambda: 0)
    detector = pacing._PollDetector()
    assert send(*first) == 0
    monkeypatch.setattr(pacing, "real_seconds", lambda: pause_seconds)
    assert send(*second) == delay_seconds


def run_kubectl(cluster, cache, *arguments):
    """Run kubectl in a spawned function. Its timeout is far longer than it needs, even on an overloaded machine."""
    command = ["kubectl", f"--cache-dir={cache}", *arguments, "--timeout=3m"]
    cluster.spawn(lambda: subprocess.check_call(command), timeout="5m").join("1000h")


@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
def test_kubectl_waits_for_an_object_to_be_created(tmp_path):
    def create_later():
        time.sleep(1)
        cluster.apply(builders.config_map("late"))

    with Cluster(nodes=0) as cluster:
        cluster.spawn(create_later)
        run_kubectl(cluster, tmp_path, "wait", "--for=create", "configmap/late")
        assert cluster.get("ConfigMap", "late")


@pytest.mark.waits
@pytest.mark.skipif(shutil.which("kubectl") is None, reason="kubectl is not installed")
def test_kubectl_drains_a_node_despite_a_budget(tmp_path):
    web = builders.deployment("web", 4)
    web["spec"]["template"]["metadata"]["annotations"] = {"kubesim.dev/stop-delay": "2s"}
    spec = {"selector": web["spec"]["selector"], "maxUnavailable": 1}
    budget = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "web"}, "spec": spec}
    with Cluster(nodes=2) as cluster:
        cluster.apply([web, budget])
        cluster.run_until_converged()
        assert [pod["spec"]["nodeName"] for pod in cluster.list("Pod")].count("node-1") == 2
        available_counts = []
        cluster.watch("Deployment", lambda change: available_counts.append(change.object["status"]["availableReplicas"]))
        run_kubectl(cluster, tmp_path, "drain", "node-1")
        assert "node-1" not in [pod["spec"].get("nodeName") for pod in cluster.list("Pod")]
        assert min(available_counts) == 3  # without the budget, both Pods of the node would be evicted at once


def test_a_poll_is_served_while_the_fixture_keeps_the_clock_paused(kubesim, long_pauses, tmp_path, monkeypatch):
    has_read = threading.Event()
    monkeypatch.setitem(
        sys.modules, "shared_with_test", SimpleNamespace(read=partial(seconds_to_read, NAMESPACE, NAMESPACE), done=has_read)
    )
    path = tmp_path / "handlers.py"
    path.write_text("import kopf, shared_with_test as t\nkopf.on.create('secrets', id='run')(lambda **_: (t.read(), t.done.set())[1])")
    with kubesim.kopf(path):
        kubesim.cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "key"}})
        assert has_read.wait(60)


def test_a_function_gets_frequent_turns_while_its_subprocess_watches(monkeypatch):
    def watch():
        script = f"{READER}sys.stdin.read()"  # keeps the watch open
        command = [sys.executable, "-IS", "-c", script, "/api/v1/namespaces?watch=1"]
        with subprocess.Popen(command, stdin=subprocess.PIPE) as child:
            child.wait()

    def note_round(runtime, timeout):
        round_times_ns.add(runtime.kernel.now_ns)
        run_round(runtime, timeout)

    round_times_ns = set()
    run_round = Runtime.run_round
    monkeypatch.setattr(Runtime, "run_round", note_round)
    with Cluster(nodes=0) as cluster:
        cluster.spawn(watch, timeout="2m")
        cluster.run_for("3s")
    assert len(round_times_ns) >= 3 / pacing.STEP_SECONDS_MIN
