"""What makes the runs of a kopf operator cheap must not change what the operator sees."""

import asyncio
import threading
import time

import pytest

from kubesim import Cluster
from tests.testing.controllers import kit

kopf = pytest.importorskip("kopf")
from kopf._cogs.clients import scanning  # noqa: E402

from kubesim.server.kopf import discovery  # noqa: E402

pytestmark = pytest.mark.slow


def run_handler(handler, **options):
    """Return the number of requests of an operator that has called ``handler``."""
    with Cluster(nodes=0, **options) as cluster:
        cluster.apply(kit.definition(), kit.site())
        operator = cluster.add_operator(lambda: kopf.on.create("sites", id="create")(handler))
        cluster.run_until_converged()
        return operator.gateway.app.requests.completed_count


@pytest.mark.parametrize("version", ["1.35", "1.36"])
def test_discovery_gives_the_same_resources_as_over_http(version, monkeypatch):
    scans = []

    async def scan(logger, **_):
        resources = await scanning.scan_resources(settings=kopf.OperatorSettings(), logger=logger)
        scans.append({repr(each): vars(each) for each in resources})

    request_count = run_handler(scan, kubernetes_version=version)
    monkeypatch.setattr(discovery, "replacements", list)
    assert run_handler(scan, kubernetes_version=version) > request_count + 30
    short, over_http = scans
    assert short == over_http
    assert "sites.v1.example.com" in short


def test_blocking_calls_share_a_thread_but_overlap_and_start_in_order():
    threads = []
    starts = []

    def work(seconds):
        starts.append((seconds, int(time.monotonic())))
        time.sleep(seconds)

    async def create(**_):
        for _ in range(3):
            threads.append(await asyncio.to_thread(threading.current_thread))
        first, second = (asyncio.create_task(asyncio.to_thread(work, seconds)) for seconds in (1, 9))
        await first
        await asyncio.gather(second, asyncio.to_thread(work, 3), asyncio.to_thread(work, 2))
        threads.append(await asyncio.to_thread(threading.current_thread))

    run_handler(create)
    assert threads[0] is threads[1] is threads[2]
    assert starts == [(1, 0), (9, 0), (3, 1), (2, 1)]
    assert [each.is_alive() for each in threads] == [False] * 4
