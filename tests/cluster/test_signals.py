"""An exception from a signal handler, as a test's timeout raises, leaves a cluster usable or clearly broken."""

import signal
import time

import pytest

from kubesim import BrokenSimulation, Cluster
from kubesim.drive import signals
from kubesim.testing import builders


@pytest.fixture(autouse=True)
def timeout():
    def handler(number, frame):
        raise TimeoutError

    before = signal.signal(signal.SIGUSR1, handler)
    yield
    assert signal.signal(signal.SIGUSR1, before) is handler


def rollout(control_planes, interrupted_write):
    """Return the Pods after a rollout, and the number of its writes. The signal arrives in the middle of one of them."""
    cluster, writes, timeouts = Cluster(nodes=2, control_planes=control_planes), [], 0

    def on_write(*_):
        writes.append(None)
        if len(writes) == interrupted_write:
            signal.raise_signal(signal.SIGUSR1)

    cluster.apiserver.audit.append(on_write)
    for image in ("web:1", "web:2"):
        try:
            cluster.apply(builders.deployment("web", 2, image=image), builders.service("web"))
        except TimeoutError:
            timeouts += 1
        try:
            cluster.run_for("1m")
        except TimeoutError:
            timeouts += 1
            cluster.run_for("1m")
    assert timeouts == bool(interrupted_write)
    return sorted((pod["spec"]["containers"][0]["image"], pod["status"]["phase"]) for pod in cluster.list("Pod")), len(writes)


@pytest.mark.slow
@pytest.mark.parametrize(("control_planes", "stride"), [(1, 5), (3, 40)])
def test_a_cluster_goes_on_after_a_timeout_in_any_write(control_planes, stride):
    pods, count = rollout(control_planes, interrupted_write=0)
    for write in range(1, count, stride):
        assert rollout(control_planes, write)[0] == pods == [("web:2", "Running")] * 2


def test_a_timeout_changes_nothing_in_the_history():
    plain, cluster = Cluster(nodes=2), Cluster(nodes=2)
    for each in (plain, cluster):
        each.apply(builders.deployment("web", 5))
    cluster.apiserver.audit.append(lambda *_: cluster.apiserver.audit.pop() and signal.raise_signal(signal.SIGUSR1))
    with pytest.raises(TimeoutError):
        cluster.run_until_converged()
    assert cluster.run_until_converged().digest == plain.run_until_converged().digest


def test_code_that_catches_every_exception_does_not_swallow_a_timeout():
    def careless():
        try:
            signal.raise_signal(signal.SIGUSR1)
        except Exception:
            pytest.fail("the event saw the timeout")

    cluster = Cluster(nodes=0)
    cluster.kernel.soon(careless)
    with pytest.raises(TimeoutError):
        cluster.run_for("1s")


def test_a_timeout_ends_an_event_that_hangs_and_the_cluster_says_that_it_is_broken(monkeypatch, tmp_path):
    def hang():
        signal.raise_signal(signal.SIGUSR1)
        time.sleep(60)

    monkeypatch.setattr(signals, "HOLD_SECONDS", 0.01)
    cluster = Cluster(nodes=1)
    cluster.kernel.soon(hang)
    with pytest.raises(TimeoutError):
        cluster.run_for("1s")
    uses = (lambda: cluster.run_for("1s"), lambda: cluster.apply(builders.pod()), cluster.fork, lambda: cluster.branch(id))
    for use in (*uses, lambda: cluster.save(tmp_path / "saved.json")):
        with pytest.raises(BrokenSimulation, match="TimeoutError from a signal handler"):
            use()
    assert "may be inconsistent" in cluster.results().warnings[-1]
