"""A kopf operator gets what its own process would give it, and leaves nothing behind."""

import asyncio
import builtins
import gc
import logging
import os
import random
import secrets
import sys
import textwrap
import threading
import time
import uuid
from datetime import UTC, datetime
from importlib import import_module, invalidate_caches
from types import SimpleNamespace

import pytest

from tests.ports import free_port

kopf = pytest.importorskip("kopf")
import kubernetes  # noqa: E402

from kubesim import ApiError, Cluster, ManifestError  # noqa: E402
from kubesim.server.apiserver.auth import certificates  # noqa: E402
from kubesim.testing import OperatorError  # noqa: E402
from tests.hosting.hangs import TIMEOUT_SECONDS, time_out_when  # noqa: E402
from tests.testing.controllers import kit  # noqa: E402

pytestmark = pytest.mark.slow

HANDLER = "import kopf\n@kopf.on.create('sites')\ndef seen(**_): return {}"


def interpreter():
    patched = time.sleep, time.monotonic, builtins.print, uuid.os, threading.Thread.start, kubernetes.client.Configuration._default
    own = [name for name in sys.modules if name.startswith(("__kopf_script", "shop"))]
    return patched, own, {**os.environ, "PYTEST_CURRENT_TEST": ""}, [*sys.path], [*sys.meta_path], random.getstate()


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    monkeypatch.setattr(kopf._core.intents.registries, "_default_registry", kopf.OperatorRegistry())
    with Cluster(nodes=0) as first:  # imports what the host needs
        first.add_operator(bool)
    before = interpreter()
    threads = set(threading.enumerate())
    with Cluster(nodes=0) as cluster:
        cluster.apply(kit.definition(), kit.site())
        yield cluster
    assert interpreter() == before
    assert set(threading.enumerate()) <= threads  # those of earlier tests may have ended meanwhile
    assert time.time() != pytest.approx(cluster.kernel.now_ns / 1e9, abs=1)


@pytest.fixture
def write(tmp_path):
    def write(name, text=""):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(textwrap.dedent(text))
        invalidate_caches()
        return tmp_path / name

    return write


def status(cluster, name="blog"):
    return cluster.run_for("1s").get("Site", name).get("status")


def restart(cluster):
    cluster.inject("crash", component="operator", duration="1s")
    cluster.run_for("2s").apply(kit.site("shop"))


@pytest.mark.parametrize("is_imported", [False, True])
def test_an_installed_module_declares_its_handlers_at_every_start(cluster, write, monkeypatch, is_imported):
    write("site-packages/shop/__init__.py", "calls = []")
    write("site-packages/shop/handlers.py", "from shop import calls\n" + HANDLER.format("calls.append(1) or len(calls)"))
    if is_imported:
        import_module("shop.handlers")
    cluster.add_operator("shop.handlers")
    assert status(cluster) == {"seen": 1}
    restart(cluster)
    assert status(cluster, "shop") == {"seen": 1}
    cluster.supervisor.close()
    assert [bool(sys.modules.pop(name, None)) for name in ("shop", "shop.handlers")] == [is_imported] * 2


def test_two_operators_keep_their_own_modules_and_variables(cluster, write):
    for color in ("red", "blue"):
        write(f"{color}/shop_color.py", f"import os\nNAME = '{color}' + os.environ['SHADE']")
        path = write(
            f"{color}/main.py", f"import kopf\n@kopf.on.event('sites')\ndef {color}(**_):\n  import shop_color\n  return shop_color.NAME"
        )
        cluster.add_operator(path, env={"SHADE": len(color)})
    assert status(cluster) == {"red": "red3", "blue": "blue4"}


def test_a_helper_that_the_test_has_imported_can_be_mocked(cluster, write):
    helper = sys.modules["shop_cloud"] = type(sys)("shop_cloud")
    helper.__file__, helper.PRICE = str(write("shop_cloud.py", "PRICE = 1")), 2
    cluster.add_operator(write("main.py", "import shop_cloud\n" + HANDLER.format("shop_cloud.PRICE")))
    assert status(cluster) == {"seen": 2}
    del sys.modules["shop_cloud"]


def test_several_files_and_namespaces(cluster, write):
    cluster.apply({**kit.site(), "metadata": {"name": "news", "namespace": "kube-public"}})
    cluster.add_operator(write("a.py", HANDLER.format(1)), write("b.py", HANDLER.format(2).replace("seen", "too")), namespaces=["*-public"])
    assert status(cluster) is None
    assert cluster.get("Site", "news", "kube-public")["status"] == {"seen": 1, "too": 2}


@pytest.mark.parametrize("login", ["", "config.load_kube_config()", "config.load_incluster_config()"])
def test_the_official_client_is_logged_in(cluster, write, login):
    head = f"from kubernetes import client, config\n{login}\napi = client.CoreV1Api()\n"
    head += "assert '//127.0.0.1:' in api.api_client.configuration.host\n"
    operator = write("main.py", head + HANDLER.format("api.read_namespace('default').status.phase"))
    cluster.add_operator(operator, timeout="10m")  # on a busy machine, importing the client can outlast the default
    assert status(cluster) == {"seen": "Active"}


def test_clocks_and_random_values_follow_the_cluster(monkeypatch):
    monkeypatch.setattr("kubesim.server.kopf.discovery._resources", {})  # so that only the second run has this cache

    def run(seed):
        seen = []

        async def create(**_):
            start = time.monotonic()
            time.sleep(90)
            clocks = round(time.monotonic() - start), int(time.time()), f"{datetime.now(UTC):%F %R}"
            seen.append((clocks, random.random(), uuid.uuid4(), secrets.token_hex(), os.urandom(8)))

        with Cluster(nodes=0, seed=seed) as cluster:
            cluster.apply(kit.definition(), kit.site())
            cluster.add_operator(lambda: kopf.on.create("sites", id="a")(create))
            cluster.run_for("2m")
            assert time.time() != pytest.approx(cluster.kernel.now_ns / 1e9, abs=1)
        return seen[0]

    first, other = run(1), run(2)
    assert first[0] == other[0] == (90, 1767225690, "2026-01-01 00:01")
    assert run(1) == first
    assert all(a != b for a, b in zip(first[1:], other[1:], strict=True))


def test_only_the_operators_own_code_gets_seeded_bytes(cluster, write):
    write("site-packages/keys_library.py", "import os\ndef key(): return os.urandom(8).hex()")
    write("shop_keys.py", "from os import urandom\ndef key(): return urandom(8).hex()")
    path = write("main.py", "import keys_library, shop_keys\n" + HANDLER.format("[shop_keys.key(), keys_library.key()]"))

    def keys():
        with Cluster(nodes=0) as other:
            other.apply(kit.definition(), kit.site())
            other.add_operator(path)
            return status(other)["seen"]

    own_keys, library_keys = zip(keys(), keys(), strict=True)
    assert len(set(own_keys)) == 1
    assert len(set(library_keys)) == 2


THREAD_WITH_POOLED_CONNECTION = """
import kubernetes, logging, threading
api = kubernetes.client.CoreV1Api()
api.read_namespace("default")
logger = logging.Logger("without handlers")
def look():
    logger.warning("the namespace is %s", api.read_namespace("default").status.phase)
thread = threading.Thread(target=look)
thread.start()
thread.join()
"""


def test_an_own_thread_is_named_and_logged_and_its_connection_is_not_awaited(cluster, write, capsys):
    operator = cluster.add_operator(write("main.py", THREAD_WITH_POOLED_CONNECTION))
    assert "own-thread/look" in operator.caveats()
    assert "the namespace is Active" in [line for _, line in operator.log]
    assert not capsys.readouterr().err
    links = operator.gateway.loop.links.by_ports.values()  # a link that was awaited in vain is dropped
    assert any(link.client.sent and not link.client.is_attached for link in links)


def test_a_finding_names_an_own_thread(write):
    def scenario(cluster):
        cluster.add_operator(write("main.py", THREAD_WITH_POOLED_CONNECTION))
        assert cluster.list("Secret")

    assert "runs look in a thread on the real clock" in str(kit.violation(scenario))


def test_servers_metrics_threads_and_processes_end_with_each_life(cluster, write):
    port = free_port()
    head = f"""
import prometheus_client, signal, subprocess, sys, threading, time
signal.signal(signal.SIGTERM, print)
prometheus_client.Counter("shop_sites", "Sites")
prometheus_client.start_http_server({port}, "127.0.0.1")
child = subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"])
def poll():
    while True:
        time.sleep(600)
threading.Thread(target=poll).start()
"""
    cluster.add_operator(write("main.py", head + HANDLER.format("child.pid")))
    restart(cluster)
    pids = {status(cluster, name)["seen"] for name in ("blog", "shop")}
    cluster.supervisor.close()
    assert len(pids) == 2
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.parametrize(
    ("ending", "message"),
    [
        ("import shop_missing", "did not start.*shop_missing"),
        ("def broken(:", "did not start.*SyntaxError"),
        ("sys.exit(3)", "did not start.*SystemExit: 3"),
        ("time.sleep(10**6)", "did not start"),
        ("open(__file__ + '.stuck', 'w').close(); threading.Event().wait()", "hangs.*main.py"),
        (HANDLER.format("sys.exit(4)"), "has exited.*SystemExit: 4"),
        (HANDLER.format("os._exit(5)"), "has exited.*SystemExit: 5"),
        (HANDLER.format("os.kill(os.getpid(), 15)"), "has exited.*SIGTERM"),
    ],
)
def test_a_failure_shows_the_output(cluster, write, tmp_path, monkeypatch, ending, message):
    time_out_when(monkeypatch, (tmp_path / "main.py.stuck").exists)
    with pytest.raises(OperatorError, match=f"(?s){message}") as caught:
        path = write("main.py", f"import os, sys, threading, time\nprint('no', 'licence')\n{ending}")
        cluster.add_operator(path, timeout=TIMEOUT_SECONDS)
        cluster.run_until_converged()
    assert "no licence" in str(caught.value) or "Syntax" in message


def test_an_unsupported_kopf_is_one_error(cluster, monkeypatch):
    monkeypatch.setattr(kopf, "__version__", "1.37.2")
    with pytest.raises(OperatorError, match=r"kopf 1\.37\.2 is not supported; run pip install"):
        cluster.add_operator(bool)


def test_webhooks_see_the_writes_of_the_test_and_of_the_operator(cluster, write):
    authority = certificates.make_authority()
    pair = certificates.make_server(authority, ["hooks.shop.example"])
    pem = write("hook.pem", (pair.certificate + pair.key).decode())

    def declare():
        @kopf.on.startup()
        def configure(settings, **_):
            settings.admission.server = kopf.WebhookServer(
                host="hooks.shop.example", cadata=authority.certificate, certfile=pem, pkeyfile=pem
            )
            settings.admission.managed = "shop.example"

        @kopf.on.validate("sites", id="check")
        async def check(name, **_):
            await asyncio.sleep(60 if name == "slow" else 0.5)
            if name == "bad":
                raise kopf.AdmissionError("not this one")

        @kopf.on.mutate("secrets", id="mark")
        def mark(patch, **_):
            patch.metadata.labels["phase"] = kubernetes.client.CoreV1Api().read_namespace("default").status.phase

        @kopf.on.create("sites", id="key", when=lambda name, **_: name == "shop")
        def key(body, **_):
            kubernetes.client.CoreV1Api().create_namespaced_secret("default", kit.make("Secret", "key", body))

    cluster.add_operator(declare)
    cluster.run_for("1s").apply(kit.site("shop"), {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mine"}})
    assert [each["metadata"]["labels"]["phase"] for each in cluster.run_for("5s").list("Secret")] == ["Active"] * 2
    for name, message in (("bad", "not this one"), ("slow", "context deadline exceeded")):
        with pytest.raises((ApiError, ManifestError), match=message):
            cluster.apply(kit.site(name))


@pytest.mark.parametrize("flags", [{"time": "real"}, {"data_dir": "data"}, {"components": "scheduler"}])
def test_every_served_cluster_hosts_it_the_same_way(kubesim_factory, write, tmp_path, monkeypatch, flags):
    monkeypatch.chdir(tmp_path)
    served, maps = kubesim_factory(**flags), "/api/v1/namespaces/default/configmaps"
    program = """
        import kopf, kubernetes
        @kopf.on.create("configmaps", labels={"copy": "yes"})
        def copy(**_):
            kubernetes.client.CoreV1Api().create_namespaced_config_map("default", {"metadata": {"name": "copied"}})
    """
    with served.kopf(write("main.py", program)):
        served.client.post(maps, {"metadata": {"name": "a", "labels": {"copy": "yes"}}})
        assert any(time.sleep(0.02) or "last-handled" in str(served.client.get(f"{maps}/a")) for _ in range(1000))
        assert served.client.get(f"{maps}/copied")


def test_a_finalizer_without_a_slash_is_a_warning_on_a_custom_resource():
    cluster = Cluster(nodes=0)
    cluster.apply(kit.definition())
    cluster.apply({**kit.site(), "metadata": {"name": "blog", "finalizers": ["shop.example", "cleanup", "shop.example/ok"]}})
    assert ["including a path" in str(each) for each in cluster.warnings if "prefer a domain-qualified" in str(each)] == [False, True]
    with pytest.raises(ManifestError, match="fully qualified"):
        cluster.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "finalizers": ["cleanup"]}})


@pytest.mark.parametrize("clock", ["stepped", "real"])
def test_the_exit_of_a_served_operator_reaches_the_test(kubesim_factory, write, clock):
    served = kubesim_factory(time=clock)
    path = write("main.py", "import kopf, sys\n@kopf.on.create('secrets')\ndef leave(**_): sys.exit(7)")
    with pytest.raises(OperatorError, match=r"(?s)has exited.*SystemExit: 7"), served.kopf(path):
        served.client.post("/api/v1/namespaces/default/secrets", {"metadata": {"name": "a"}})
        served.wait_for(lambda _: False)


def test_log_handlers_and_filters_end_with_the_operator(cluster, write):
    head = "import logging\nlog = logging.getLogger('shop')\nlog.addHandler(logging.StreamHandler())\nlog.addFilter(lambda _: True)\n"
    cluster.add_operator(write("main.py", head + HANDLER.format("[len(log.handlers), len(log.filters)]")))
    restart(cluster)
    assert status(cluster, "shop") == {"seen": [1, 1]}
    cluster.supervisor.close()
    assert logging.getLogger("shop").handlers == []


def test_pykube_gets_the_kubeconfig_for_a_service_account(cluster, write, monkeypatch):
    config = type("KubeConfig", (), {"from_service_account": None, "from_file": str})
    monkeypatch.setitem(sys.modules, "pykube", SimpleNamespace(KubeConfig=config))
    head = "import os, pykube\nconfig = pykube.KubeConfig.from_service_account()\n"
    cluster.add_operator(write("main.py", head + HANDLER.format("config == os.environ['KUBECONFIG']")))
    assert status(cluster) == {"seen": True}
    cluster.supervisor.close()
    assert config.from_service_account is None


def test_the_operators_own_loggers_start_at_info(cluster, write):
    calls = "[logging.getLogger(name).info(name) for name in ('shop', 'quiet')], logging.getLogger('shop').debug('detail')"
    cluster.add_operator(write("main.py", f"import logging\nlogging.getLogger('quiet').setLevel('WARNING')\n{calls}\n" + HANDLER.format(1)))
    assert {line for _, line in cluster.supervisor.controllers["operator"].log} & {"shop", "quiet", "detail"} == {"shop"}
    assert not logging.getLogger("shop").isEnabledFor(logging.INFO)


@pytest.mark.parametrize(("seconds", "is_awaited"), [(0.2, True), (600, False)])
def test_the_clock_waits_for_an_async_subprocess_unless_it_goes_on(cluster, write, monkeypatch, seconds, is_awaited):
    if not is_awaited:
        monkeypatch.setattr("kubesim.hosting.threads.process_loop.SUBPROCESS_SECONDS", 0.1)
    handlers = f"""
        import asyncio, kopf
        @kopf.on.create('sites')
        async def seen(**_):
            process = await asyncio.create_subprocess_shell('echo key; exec sleep {seconds}', stdout=asyncio.subprocess.PIPE)
            output, _ = await process.communicate()
            return [output.decode(), process.returncode]
    """
    operator = cluster.add_operator(write("handlers.py", handlers))
    cluster.run_for("1s")
    assert ("slow-call" in operator.caveats()) != is_awaited
    assert cluster.get("Site", "blog").get("status") == ({"seen": ["key\n", 0]} if is_awaited else None)
    cluster.supervisor.close()
    assert all(each.is_closing() for each in gc.get_objects() if issubclass(type(each), asyncio.SubprocessTransport))


@pytest.mark.parametrize("seconds", [5, 200])
def test_convergence_waits_for_a_slow_start_and_not_for_its_deadline(cluster, write, seconds):
    handlers = f"""
        import asyncio, kopf
        @kopf.on.startup()
        async def start(**_):
            for _ in range({seconds}):
                await asyncio.sleep(1)
        @kopf.on.create('sites')
        def seen(**_):
            return True
    """
    cluster.add_operator(write("handlers.py", handlers))
    cluster.run_until_converged()
    assert cluster.get("Site", "blog")["status"] == {"seen": True}
    assert cluster.kernel.now_ns - cluster.start_ns < (seconds + 150) * 10**9
