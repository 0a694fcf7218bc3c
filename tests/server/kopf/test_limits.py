"""kubesim names the limits of its kopf: a thread pool that it does not simulate, and private names that have gone."""

from concurrent.futures import ThreadPoolExecutor

import kopf
import pytest

from kubesim import Cluster
from kubesim.hosting.contract import OperatorError
from kubesim.server.kopf.internals import Internal
from kubesim.server.kopf.runtime import check_kopf

pytestmark = pytest.mark.slow


def blocking(stopped, **_):
    stopped.wait()


async def awaiting(stopped, **_):
    await stopped.wait()


@pytest.mark.parametrize(
    ("daemon", "count", "execution", "is_full"),
    [
        (blocking, 5, {}, True),
        (blocking, 4, {}, False),
        (awaiting, 5, {}, False),
        (blocking, 5, {"max_workers": 20}, False),
        (blocking, 5, {"executor": ThreadPoolExecutor(6)}, False),
        (blocking, 6, {"executor": ThreadPoolExecutor(6)}, True),
    ],
)
def test_daemons_that_would_use_up_the_thread_pool_give_a_warning(daemon, count, execution, is_full):
    def configure(settings, **_):
        for name, value in execution.items():
            setattr(settings.execution, name, value)

    with Cluster(nodes=0) as cluster:
        cluster.add_operator(lambda: [kopf.on.startup()(configure), kopf.daemon("secrets")(daemon)])
        cluster.apply([{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"key-{index}"}} for index in range(count)])
        assert [each.code for each in cluster.run_for("1s").warnings] == ["thread-pool"] * is_full


@pytest.mark.parametrize("internal", Internal)
def test_a_kopf_without_a_patched_name_is_refused(internal, monkeypatch):
    owner, name, _ = internal.replaced_by(None)
    monkeypatch.delattr(owner, name)
    with pytest.raises(OperatorError, match="is not supported"):
        check_kopf()
