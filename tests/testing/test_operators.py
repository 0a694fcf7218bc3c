"""kopf operators follow the cluster's clock, replay to the same digest, and can be explored."""

import asyncio
import os
import threading
import time
from functools import partial

import pytest

kopf = pytest.importorskip("kopf")
from kubesim import Cluster, NotConverged  # noqa: E402
from kubesim.testing import OperatorError, Violation, builders, explore  # noqa: E402
from tests.hosting.hangs import TIMEOUT_SECONDS, time_out_when  # noqa: E402
from tests.testing.controllers import kit, operators  # noqa: E402

pytestmark = pytest.mark.slow

BUGS = {
    operators.generated_name: "lost-answer",
    operators.progress_in_memory: "crash-after",
    operators.cleanup_without_a_finalizer: "internal-error",
}


@pytest.fixture
def cluster():
    before = threading.enumerate(), os.environ.get("KUBECONFIG"), time.sleep
    with Cluster(nodes=1) as cluster:
        cluster.apply(kit.definition(), kit.site())
        yield cluster
    assert [each for each in threading.enumerate() if each.name.startswith("kubesim") and each not in before[0]] == []
    assert (os.environ.get("KUBECONFIG"), time.sleep) == before[1:]


def scenario(handlers, fixed, cluster):
    cluster.apply(kit.definition())
    cluster.add_operator(partial(handlers, fixed))
    cluster.apply(kit.site())
    if handlers is operators.cleanup_without_a_finalizer:
        kit.delete(cluster.run_until_converged())


@pytest.mark.parametrize("handlers", BUGS)
def test_a_bug_is_found_and_replayed_and_its_fix_passes(handlers):
    with pytest.raises(Violation) as found:
        explore(partial(scenario, handlers, False), faults=BUGS[handlers])
    assert [each.kind for each in found.value.faults] == [BUGS[handlers]]
    with pytest.raises(Violation) as again:
        explore(partial(scenario, handlers, False), replay=found.value.replay)
    assert again.value.timeline == found.value.timeline
    assert explore(partial(scenario, handlers, True), **kit.SAMPLE).unreached == 0


def test_timers_sleeps_and_daemons_follow_the_clock(cluster):
    ticks = []

    def handlers():
        @kopf.timer("sites", interval=60)
        async def timer(**_):
            ticks.append("timer")

        @kopf.daemon("sites")
        def daemon(stopped, **_):
            while not stopped.wait(300):
                ticks.append("daemon")
                time.sleep(300)

    cluster.add_operator(handlers)
    cluster.run_for("59m30s")
    assert (ticks.count("timer"), ticks.count("daemon")) == (60, 6)
    kit.delete(cluster)
    assert cluster.run_until_converged().list("Site") == []


@pytest.mark.filterwarnings("ignore:Kubernetes version")
def test_concurrent_async_handlers_replay_to_the_same_digest():
    objects = pytest.importorskip("kr8s.asyncio.objects")

    def handlers():
        @kopf.on.create("sites")
        async def create(body, retry, **_):
            if not retry:
                raise kopf.TemporaryError("later", delay=30)
            await (await objects.Secret(kit.make("Secret", "key-", body))).create()
            kopf.info(body, reason="Done", message="done")

    digests = set()
    for _ in range(3):
        with Cluster(nodes=1) as cluster:
            cluster.apply(kit.definition(), [kit.site(name) for name in "abc"])
            operator = cluster.add_operator(handlers)
            assert len(cluster.run_for("31s").list("Secret")) == 3, operator.last_error
            digests.add(cluster.digest)
    assert len(digests) == 1


@pytest.mark.parametrize("handlers", [operators.generated_name, operators.cleanup_without_a_finalizer], ids=["thread", "event loop"])
def test_the_clock_moves_while_a_blocking_client_waits_for_it(cluster, handlers):
    cluster.inject("slow", verb="create", resources=["secrets", "configmaps"], delay="20s")
    cluster.add_operator(partial(handlers, True))
    cluster.run_until(lambda cluster: "last-handled" in str(cluster.get("Site", "blog")))
    assert 20 <= cluster.virtual_seconds < 21


def test_modules_beside_the_operator_are_loaded_anew_after_a_crash(cluster, tmp_path):
    (tmp_path / "main.py").write_text("import site_handlers")
    (tmp_path / "site_handlers.py").write_text("import kopf\n@kopf.on.create('sites')\ndef seen(**_): return 1")
    cluster.add_operator(tmp_path / "main.py")
    cluster.inject("crash", component="operator", duration="1s")
    cluster.run_for("2s").apply(kit.site("shop"))
    assert cluster.run_for("1s").get("Site", "shop")["status"] == {"seen": 1}


def test_a_sleep_until_a_time_between_two_ticks_ends(cluster):
    async def wait(**_):
        loop = asyncio.get_running_loop()
        end = loop.time() + 1.0000001
        while loop.time() < end:
            await asyncio.sleep(end - loop.time())
        return 1

    cluster.add_operator(lambda: kopf.on.create("sites", id="wait")(wait))
    assert cluster.run_for("2s").get("Site", "blog")["status"] == {"wait": 1}


spinning = []


def spin(**_):
    spinning.append(True)
    while True:
        time.monotonic()


async def spin_in_the_loop(**_):
    spin()


async def never(**_):
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("handlers", "message"),
    [
        (lambda: 1 / 0, "did not start.*ZeroDivisionError"),
        (lambda: kopf.on.startup(id="a")(lambda **_: 1 / 0), "did not start.*ZeroDivisionError"),
        (lambda: kopf.on.startup()(never), "did not start"),
        (lambda: kopf.on.create("sites")(spin), "hangs.*in spin"),
        (lambda: kopf.on.create("sites")(spin_in_the_loop), "hangs.*in spin"),
    ],
)
def test_an_operator_that_does_not_start_or_hangs(cluster, monkeypatch, handlers, message):
    spinning.clear()
    time_out_when(monkeypatch, lambda: spinning)
    with pytest.raises(OperatorError, match=f"(?s){message}"):
        cluster.add_operator(handlers, timeout=TIMEOUT_SECONDS)
        cluster.run_until_converged()


def test_a_handler_that_always_fails_does_not_converge(cluster):
    cluster.add_operator(lambda: kopf.on.create("sites", id="a")(lambda **_: 1 / 0))
    with pytest.raises(NotConverged, match="ZeroDivisionError"):
        cluster.run_until_converged("10m")


OPERATOR = """
import kopf, pathlib
@kopf.timer("sites", interval=60)
def tick(patch, status, **_):
    patch.status["ticks"] = status.get("ticks", 0) + 1
@kopf.on.cleanup()
def cleanup(**_):
    pathlib.Path(__file__).unlink()
"""


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize(("clock", "ticks"), [("stepped", 30), ("real", 1)])
def test_the_fixture_runs_an_operator_in_all_namespaces(kubesim_factory, tmp_path, clock, ticks):
    served, path = kubesim_factory(time=clock), tmp_path / "ticks.py"
    path.write_text(OPERATOR)
    served.cluster.apply(kit.definition(), {**kit.site(), "metadata": {"name": "blog", "namespace": "kube-public"}})
    with served.kopf(path):
        served.wait_for(lambda _: served.cluster.list("Site")[0].get("status") == {"ticks": ticks})
    assert not path.exists()


def test_a_timer_that_waits_for_an_idle_object_fires_whenever_the_last_change_was():
    def handlers():
        @kopf.timer("sites", interval=600, idle=15)
        async def settle(name, **_):
            fired.add(name)

    fired = set()
    with Cluster(nodes=1) as cluster:
        cluster.apply(kit.definition())
        cluster.add_operator(handlers, timeout=TIMEOUT_SECONDS)
        for number in range(20):
            cluster.apply(kit.site(f"site-{number}"))
            cluster.run_for("3007ms")
        cluster.run_for("20s")
    assert len(fired) == 20


@pytest.mark.filterwarnings("ignore:Kubernetes version")
def test_an_exec_of_a_handler_takes_none_of_the_clusters_time():
    objects = pytest.importorskip("kr8s.asyncio.objects")

    def handlers():
        @kopf.timer("pods", interval=60)
        async def probe(name, **_):
            pod, start = await objects.Pod.get(name, namespace="default"), time.time()
            results.append(((await pod.exec(["echo", "hello"])).stdout, time.time() - start))

    results = []
    with Cluster(nodes=1) as cluster:
        cluster.apply(builders.pod("db"))
        cluster.run_until("Pod db Running")
        cluster.add_operator(handlers)
        cluster.run_for("570s")
    assert results == [(b"hello\n", 0)] * 10
