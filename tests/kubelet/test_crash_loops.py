"""``run_until_converged`` waits for each container of a Pod that will recover, and for none that fails in the same way for ever."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.testing import builders

pytestmark = pytest.mark.slow

LONGEST_BACKOFF = "back-off 5m0s"
SECONDS = st.sampled_from([1, 2, 5, 10, 11, 30, 100])
ENDLESS = st.tuples(st.just("crash-loop"), SECONDS.map("always {}s".format)) | st.just(("pull-error", "unauthorized"))
RECOVERING = st.tuples(st.just("crash-loop"), st.builds("{} {}s".format, st.integers(1, 9), SECONDS))


def failing_pod(failures, has_sidecar=False):
    """Return a Pod with one container for each (setting, value). The first one may be a sidecar."""
    pod = builders.pod("app", labels={"app": "app"})
    containers = [{"name": f"c{index}", "image": f"app:{index}"} for index in range(len(failures))]
    if has_sidecar:
        pod["spec"]["initContainers"] = [{**containers.pop(0), "restartPolicy": "Always"}]
    pod["spec"]["containers"] = containers
    pod["metadata"]["annotations"] = {f"kubesim.dev/{setting}.c{index}": value for index, (setting, value) in enumerate(failures)}
    return pod


def statuses(cluster):
    status = cluster.get("Pod", "app")["status"]
    return [*status.get("initContainerStatuses", ()), *status["containerStatuses"]]


@settings(max_examples=60, deadline=None)
@given(failures=st.lists(ENDLESS | RECOVERING, min_size=2, max_size=4), has_sidecar=st.booleans())
@example(failures=[("crash-loop", "always 1s"), ("crash-loop", "always 10s")], has_sidecar=False)
def test_the_wait_ends_when_only_endless_retries_are_left(failures, has_sidecar):
    has_sidecar = has_sidecar and failures[0][0] == "crash-loop"  # a sidecar that never starts would hold the others back
    cluster = Cluster(nodes=1)
    cluster.apply(failing_pod(failures, has_sidecar))
    for (setting, value), status in zip(failures, statuses(cluster.run_until_converged("2h")), strict=True):
        if setting == "pull-error":
            assert status["state"]["waiting"]["reason"] == "ImagePullBackOff"
        elif value.startswith("always"):
            assert LONGEST_BACKOFF in status["state"]["waiting"]["message"]
        else:
            assert ("running" in status["state"], status["restartCount"]) == (True, int(value.split()[0]))


@pytest.mark.parametrize("seconds_before_retry", [0.5, 100])
def test_a_container_that_ends_beside_an_endless_loop_is_awaited(seconds_before_retry):
    cluster = Cluster(nodes=1)
    cluster.apply(failing_pod([("crash-loop", "always 1s"), ("crash-loop", "4 1s")]))
    cluster.run_until_converged().run_for(f"{299 - seconds_before_retry}s")
    cluster.inject("oom", selector="app=app", container="c1")
    assert "running" in statuses(cluster.run_until_converged())[1]["state"]


def test_an_init_container_that_a_crashing_sidecar_holds_back_is_not_awaited():
    pod = failing_pod([("crash-loop", "always 30s")] * 3, has_sidecar=True)
    pod["spec"]["initContainers"].append(pod["spec"]["containers"].pop())
    cluster = Cluster(nodes=1)
    cluster.apply(pod)
    assert LONGEST_BACKOFF in statuses(cluster.run_until_converged("10m"))[0]["state"]["waiting"]["message"]


def test_a_crash_loop_of_a_dump_gets_its_next_attempt():
    """The dump does not say why the container crashed, so it runs here."""
    source = Cluster(nodes=1)
    source.apply(failing_pod([("crash-loop", "always 1s")]))
    pod = source.run_until_converged().run_for("100s").get("Pod", "app")
    del pod["metadata"]["annotations"]
    cluster = Cluster.from_snapshot([*source.list("Node"), pod], hold=False, start_ns=source.kernel.now_ns)
    assert "running" in statuses(cluster.run_until_converged())[0]["state"]


@pytest.mark.parametrize("exit_code, phase", [("0", "Succeeded"), ("1", "Failed")])
def test_a_sidecar_in_back_off_is_terminated_when_its_pod_completes(exit_code, phase):
    """Upstream's TerminatePod leaves no container waiting that has run."""
    pod = failing_pod([("crash-loop", "always 15s"), ("run-for", "8m")], has_sidecar=True)
    pod["metadata"]["annotations"]["kubesim.dev/exit-code.c1"] = exit_code
    pod["spec"]["restartPolicy"] = "Never"
    cluster = Cluster(nodes=1)
    cluster.apply(pod)
    assert cluster.run_until_converged().get("Pod", "app")["status"]["phase"] == phase
    assert [each["state"]["terminated"]["exitCode"] for each in statuses(cluster)] == [137, int(exit_code)]
