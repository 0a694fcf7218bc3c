"""A test may wait for the fixture's kopf operator in real time."""

import math
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

kopf = pytest.importorskip("kopf")
from kubesim.server.kopf.served import GRACE_NS  # noqa: E402

pytestmark = [pytest.mark.waits, pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")]
SITE = {"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "blog"}, "spec": {"image": "builder:1"}}


@pytest.fixture
def operator(kubesim, tmp_path, monkeypatch):
    @contextmanager
    def run(declare):
        monkeypatch.setitem(sys.modules, "declared", SimpleNamespace(declare=declare))
        (tmp_path / "main.py").write_text("import declared\ndeclared.declare()")
        kubesim.cluster.apply(Path(__file__).parents[3] / "examples/operator/site.yaml")
        with kubesim.kopf(tmp_path / "main.py"):
            kubesim.cluster.apply(SITE)
            yield

    return run


def poll(condition):
    for _ in range(1000):
        if condition():
            return
        time.sleep(0.02)
    pytest.fail("the operator made no progress in real time")


def is_handled(cluster):
    return "last-handled" in str(cluster.get("Site", "blog")["metadata"].get("annotations"))


@pytest.mark.slow
def test_a_timer_ticks_while_the_clusters_clock_is_paused(kubesim, operator):
    ticks, before = [], kubesim.cluster.now
    with operator(lambda: kopf.timer("sites", id="a", interval=0.3)(lambda **_: ticks.append(1))):
        poll(lambda: len(ticks) > 4)
    assert kubesim.cluster.now == before


@pytest.mark.slow
@pytest.mark.parametrize("error", [ValueError(), kopf.TemporaryError(delay=0.1)], ids=["default back-off", "delay"])
def test_handlers_and_requests_are_retried(kubesim, operator, error):
    def create(retry, body, **_):
        time.sleep(0.05)
        if retry < 2:
            raise error
        kopf.info(body, reason="Done")

    refused = kubesim.faults.add("internal-error", verb="patch", user="operator", times=7)
    with operator(lambda: kopf.on.create("sites", id="a")(create)):
        poll(lambda: is_handled(kubesim.cluster))
    assert refused.hits == 7
    assert "Done" not in [each["reason"] for each in kubesim.cluster.list("Event")]


def test_the_block_begins_after_a_slow_startup(operator):
    started = []
    with operator(lambda: kopf.on.startup(id="a")(lambda **_: started.append(time.sleep(0.2)))):
        assert started


@pytest.mark.slow
def test_a_startup_that_fails_late_is_reported(operator):
    def startup(**_):
        time.sleep(0.05)
        raise kopf.PermanentError("no")

    with pytest.raises(RuntimeError), operator(lambda: kopf.on.startup()(startup)):
        pass


@pytest.mark.slow
def test_a_handler_may_wait_for_the_test(kubesim, operator):
    gate = threading.Event()
    with operator(lambda: kopf.on.create("sites", id="a")(lambda **_: gate.wait(60) and None)):
        assert not is_handled(kubesim.cluster)
        gate.set()
        kubesim.wait_for(is_handled)


@pytest.mark.slow
def test_short_back_offs_slow_down_in_virtual_time(kubesim, operator, monkeypatch):
    attempts, ticks, is_fixed = [], [], False

    def declare():
        kopf.timer("sites", id="a", interval=60)(lambda **_: ticks.append(1))

        @kopf.on.create("sites", id="b")
        async def create(**_):
            attempts.append(1)
            if not is_fixed:
                raise kopf.TemporaryError(delay=0.05)

    # On a busy machine, a slow step would count as a pause, in which the operator's timers run in real time.
    monkeypatch.setattr("kubesim.server.kopf.served.GRACE_NS", math.inf)
    with operator(declare):
        kubesim.cluster.advance("4m30s")
        assert len(ticks) == 5
        assert 100 < len(attempts) < 150
        is_fixed = True
        monkeypatch.setattr("kubesim.server.kopf.served.GRACE_NS", GRACE_NS)
        poll(lambda: is_handled(kubesim.cluster))
