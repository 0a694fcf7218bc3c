"""A run does not end while a retry may still start a Pod that a user's plugin has refused or held after its node was chosen."""

import pytest

import kubesim
from kubesim import Cluster
from kubesim.kernel.time import MINUTE, SECOND
from kubesim.scheduler import UNSCHEDULABLE, Rejection, ScalarPlugin, Until, Wait
from kubesim.testing import builders

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::kubesim.InputWarning")]
JOB = {"arrival": 0, "duration": 100, "cpu": 8}
REFUSAL = Rejection(UNSCHEDULABLE, ("no licence",))


class RefusesFirstNode(ScalarPlugin):
    name = "RefusesFirstNode"

    def reserve(self, pod, row):
        return REFUSAL if row == 0 else None

    def unreserve(self, pod, row):
        pass


def permit(outcome, times):
    class Permit(ScalarPlugin):
        name = "Permit"
        count = 0

        def permit(self, pod, row):
            self.count += 1
            return outcome if self.count <= times else None

    return Permit


class HoldsInPreBind(ScalarPlugin):
    name = "HoldsInPreBind"

    def pre_bind(self, pod, row):
        yield Until(lambda: False, 10 * SECOND)


def waits(jobs, plugin, seed=0, **options):
    return list(kubesim.replay(jobs, 3, seed, scheduler_plugins=[plugin], **options).jobs["wait"])


@pytest.mark.parametrize("queue", ["kubernetes", "backfill", "srtf"])
@pytest.mark.parametrize("jobs", [[JOB], [JOB | {"instances": 2, "gang": True}], [JOB] * 3], ids=["one", "gang", "three"])
def test_a_job_that_reserve_refuses_on_one_node_starts_on_another(queue, jobs):
    for seed in (3, 6, 11):
        found = waits(jobs, RefusesFirstNode, seed, queue=queue)
        assert None not in found
        assert found == waits(jobs, RefusesFirstNode, seed, queue=queue, until="10h")


@pytest.mark.parametrize("queue", ["kubernetes", "las"])
def test_jobs_that_are_refused_on_the_only_free_node_wait_for_another(queue):
    for seed in range(6):
        assert None not in waits([JOB] * 10, RefusesFirstNode, seed, queue=queue)


def test_pods_that_are_refused_for_ever_wake_each_other_only_once():
    class Counts(RefusesFirstNode):
        count = 0

        def reserve(self, pod, row):
            Counts.count += 1
            return super().reserve(pod, row)

    kubesim.replay([JOB] * 3, 1, scheduler_plugins=[Counts], until="2h")
    assert Counts.count < 1000  # one burst of about 500, and then three for each flush of the queue


@pytest.mark.parametrize("mode", ["direct", "cluster"])
@pytest.mark.parametrize("plugin", [permit(REFUSAL, 2), permit(Wait(10 * SECOND), 5)], ids=["rejects", "waits"])
def test_a_time_limit_does_not_change_when_permit_lets_a_job_start(plugin, mode):
    [wait] = waits([JOB], plugin, mode=mode)
    assert wait >= 50
    assert [wait] == waits([JOB], plugin, mode=mode, until="10h")


def test_a_replay_waits_for_the_timeout_of_a_pre_bind():
    assert waits([JOB], HoldsInPreBind) == [pytest.approx(10, abs=0.1)]


@pytest.mark.parametrize(
    ("plugin", "cause"), [(RefusesFirstNode, "rejected it for 8 days"), (permit(Wait(MINUTE), 10**9), "held it for 1 hour")]
)
@pytest.mark.parametrize("queue", ["kubernetes", "srtf"])
def test_a_replay_gives_up_on_a_plugin_that_never_accepts(plugin, cause, queue):
    results = kubesim.replay([JOB], 1, scheduler_plugins=[plugin], queue=queue)
    assert results.jobs[0]["outcome"] == "unfinished"
    assert any(cause in warning for warning in results.warnings)


def test_a_filter_that_reads_no_clock_defers_nothing_beside_a_refusal():
    class AlsoFilters(permit(REFUSAL, 1)):
        def filter_node(self, pod, node):
            return "barred" if pod["metadata"]["namespace"] == "barred" else None

    results = kubesim.replay([JOB | {"namespace": "late"}, JOB | {"namespace": "barred", "arrival": 1}], 3, scheduler_plugins=[AlsoFilters])
    assert list(results.jobs["outcome"]) == ["finished", "unfinished"]
    assert not any("8 days" in warning for warning in results.warnings)


@pytest.mark.parametrize(("times", "is_bound"), [(1, True), (3, True), (10**9, False)])
def test_a_cluster_converges_only_after_three_timeouts_of_permit(times, is_bound):
    cluster = Cluster(nodes=1, scheduler_plugins=[permit(Wait(15 * MINUTE), times)])
    cluster.apply(builders.pod("held"))
    assert ("nodeName" in cluster.run_until_converged().get("Pod", "held")["spec"]) == is_bound


class HoldsForHours(ScalarPlugin):
    name = "HoldsForHours"

    def pre_bind(self, pod, row):
        yield Until(lambda: False, 120 * MINUTE)


@pytest.mark.parametrize("plugin", [permit(Wait(15 * MINUTE), 10**9), HoldsForHours], ids=["permit", "pre_bind"])
def test_a_cluster_converges_within_its_hour_if_held_pods_take_turns_on_a_node(plugin):
    cluster = Cluster(nodes=1, scheduler_plugins=[plugin])
    cluster.apply([builders.pod(f"held-{number}", cpu="5") for number in range(4)])
    assert [pod["status"]["phase"] for pod in cluster.run_until_converged().list("Pod")] == ["Pending"] * 4


def test_a_cluster_waits_for_a_new_pod_beside_one_that_is_held_for_ever():
    class Holds(ScalarPlugin):
        name = "Holds"

        def pre_bind(self, pod, row):
            yield Until(lambda: False, MINUTE if pod.key == "default/new" else 600 * MINUTE)

    cluster = Cluster(nodes=1, scheduler_plugins=[Holds])
    cluster.apply(builders.pod("old"))
    cluster.run_for("2h").apply(builders.pod("new"))
    assert cluster.run_until_converged().get("Pod", "new")["status"]["phase"] == "Running"
