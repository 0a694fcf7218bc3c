"""Short models of reported bugs of operators. The default settings find each bug, and its fix passes."""

import time
from contextlib import suppress
from datetime import datetime

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule, run_state_machine_as_test

from kubesim import ApiError, Cluster
from kubesim.controllers.common.owned_pods import is_ready
from kubesim.testing import ClusterMachine, builders, explore, strategies
from tests.testing.controllers.kit import (
    definition,
    ensure,
    for_site,
    is_deleted,
    make,
    name_of,
    set_status,
    site,
    story,
    uid_of,
    violation,
)

pytestmark = pytest.mark.slow
EXAMPLES = settings(max_examples=100, phases=[Phase.generate], deadline=None, database=None, derandomize=True, report_multiple_bugs=False)


# Altinity/clickhouse-operator#2078: a roll gives up on a replica that does not stop, and stops the next.

REPLICAS = ("db-a", "db-b")
STOP_TIMEOUT_SECONDS = 300


def is_serving(pod):
    return pod and is_ready(pod) and not is_deleted(pod)


def rolling(is_fixed, on_stop=lambda uid: None):
    @for_site
    def reconcile(client, obj):
        spec = {"containers": [{"name": "db", "image": obj["spec"]["image"]}]}
        pods = [ensure(client, make("Pod", name, obj, spec=spec)) for name in REPLICAS]
        outdated = [pod for pod in pods if pod["spec"]["containers"][0]["image"] != obj["spec"]["image"] and not is_deleted(pod)]
        awaited = [pod for pod in pods if not is_serving(pod) and pod not in outdated and (is_fixed or not has_timed_out(client, pod))]
        if outdated and not awaited:
            client.delete("Pod", name_of(outdated[0]), preconditions={"uid": uid_of(outdated[0])})
            on_stop(uid_of(outdated[0]))
        return "1m" if outdated else None

    return reconcile


def has_timed_out(client, pod):
    deadline = pod["metadata"].get("deletionTimestamp", client.now)
    return (datetime.fromisoformat(client.now) - datetime.fromisoformat(deadline)).total_seconds() > STOP_TIMEOUT_SECONDS


def one_replica_stops_at_a_time(cluster):
    assert sum(map(is_deleted, cluster.list("Pod"))) <= 1, "both replicas are down"


def roll(is_fixed):
    return story(rolling(is_fixed), site(image="db:1"), site(image="db:2"), owns=["Pod"])


def test_explore_finds_a_roll_that_gives_up_on_a_pod():
    found = violation(roll(is_fixed=False), invariants=[one_replica_stops_at_a_time])
    assert [fault.kind for fault in found.faults] == ["stuck-termination"]
    assert "FAULT stuck-termination of Pod default/db-a" in str(found)
    assert violation(roll(is_fixed=False), invariants=[one_replica_stops_at_a_time], replay=found.replay).name == found.name


def test_a_roll_that_waits_for_the_pod_passes():
    coverage = explore(roll(is_fixed=True), invariants=[one_replica_stops_at_a_time], max_runs=19, budget=0)
    assert coverage.faults["stuck-termination"]
    assert not coverage.inconclusive


def test_a_pod_is_held_up_if_its_workload_is_scaled_down_and_an_assertion_waits_for_it():
    @for_site
    def reconcile(client, obj):
        wanted = make("Deployment", "web", obj, "apps/v1", spec=builders.deployment("web", obj["spec"]["replicas"])["spec"])
        client.patch("Deployment", "web", wanted, patch_type="apply")

    def scenario(cluster):
        story(reconcile, site(replicas=2), site(replicas=1), owns=["Deployment"], pause="1m")(cluster)
        assert len(cluster.list("Pod")) == 1

    coverage = explore(scenario, faults="stuck-termination")
    assert coverage.passed == coverage.runs == 1


def test_a_wait_outlasts_the_back_off_that_follows_a_stuck_pod():
    @for_site
    def reconcile(client, obj):
        pod = ensure(client, make("Pod", "db", obj, spec={"containers": [{"name": "db", **obj["spec"]}]}))
        if pod["spec"]["containers"][0]["image"] != obj["spec"]["image"]:
            client.delete("Pod", "db", preconditions={"uid": uid_of(pod)})
            raise RuntimeError("the old Pod is still there")

    def scenario(cluster):
        story(reconcile, site(image="db:1"))(cluster)
        cluster.apply(site(image="db:2"))
        cluster.run_until(lambda _: [pod["spec"]["containers"][0]["image"] for pod in cluster.list("Pod")] == ["db:2"], "1m")
        cluster.run_until_converged()

    assert explore(scenario, faults="stuck-termination").passed == 1


class Roll(ClusterMachine):
    is_fixed = False

    def setup(self):
        self.version = 1
        self.stopped_uids = set()
        story(rolling(self.is_fixed, self.stopped_uids.add), site(image="db:1"), owns=["Pod"])(self.cluster)

    @invariant()
    def one_replica_is_stopped_at_a_time(self):
        """A fault may delete both replicas too, so only the controller's own deletions count."""
        assert sum(uid_of(pod) in self.stopped_uids for pod in self.cluster.list("Pod")) <= 1, "both replicas are down"

    @rule()
    def upgrade(self):
        self.version += 1
        self.cluster.apply(site(image=f"db:{self.version}"))


class PatientRoll(Roll):
    is_fixed = True


def test_a_machine_finds_a_roll_that_gives_up_on_a_pod():
    with pytest.raises(AssertionError, match="both replicas are down"):
        run_state_machine_as_test(Roll, settings=EXAMPLES)


def test_a_machine_passes_a_roll_that_waits():
    run_state_machine_as_test(PatientRoll, settings=settings(EXAMPLES, max_examples=15))


def test_a_drawn_stuck_termination_is_prolonged_at_the_end_of_an_example():
    machine = Roll()
    machine.choose_seed(seed=0, shuffle_ties=False)
    machine.inject({"kind": "stuck-termination", "selector": "site=blog", "duration": "10s"})
    machine.upgrade()
    with pytest.raises(AssertionError, match="both replicas are down"):
        machine.teardown()


@pytest.mark.parametrize("lease_seconds", [300, 3600])
def test_no_drawn_fault_outlasts_a_wait_of_ten_minutes(lease_seconds):
    cluster = Cluster(nodes=1)
    story(rolling(is_fixed=True), site(image="db:1"))(cluster)
    cluster.apply(make("Lease", "lock", version="coordination.k8s.io/v1", spec={"leaseDurationSeconds": lease_seconds}))

    @settings(EXAMPLES, max_examples=5)
    @given(st.lists(strategies.faults(cluster, ["pause", "stuck-termination"]), min_size=10))
    def check(faults):
        assert all(int(each["duration"].removesuffix("s")) <= 400 for each in faults)

    check()


# A leader goes on working after its Lease has expired.


def holds_lease(cluster, identity):
    lease = cluster.get("Lease", "billing")
    spec = lease["spec"]
    has_expired = not spec.get("renewTime") or time.time() > datetime.fromisoformat(spec["renewTime"]).timestamp() + 15
    if spec.get("holderIdentity") != identity and not has_expired:
        return False
    renew_time = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
    patch = {
        "metadata": {"resourceVersion": lease["metadata"]["resourceVersion"]},
        "spec": {"holderIdentity": identity, "renewTime": renew_time},
    }
    return cluster.patch("Lease", "billing", patch)


def bill(cluster, identity, bills, is_fixed):
    while True:
        with suppress(ApiError):
            if holds_lease(cluster, identity):
                for order in cluster.list("ConfigMap", selector="billed=no")[:1]:
                    time.sleep(5)
                    fence = {"resourceVersion": order["metadata"]["resourceVersion"]} if is_fixed else {}
                    cluster.patch("ConfigMap", name_of(order), {"metadata": {"labels": {"billed": "yes"}, **fence}})
                    bills.append(name_of(order))
        time.sleep(2)


class Billing(ClusterMachine):
    is_fixed = False

    def setup(self):
        self.order_count = 0
        self.bills = []
        self.cluster.apply(make("Lease", "billing", version="coordination.k8s.io/v1", spec={"leaseDurationSeconds": 15}))
        for name in ("a", "b"):
            self.cluster.spawn(bill, self.cluster, name, self.bills, self.is_fixed, name=name)

    @rule()
    def order(self):
        self.order_count += 1
        self.cluster.apply(make("ConfigMap", f"order-{self.order_count}", labels={"billed": "no"}))
        self.cluster.run_for("3s")

    def check_converged(self):
        super().check_converged()
        assert len(self.bills) == len(set(self.bills)), "an order was billed twice"


class FencedBilling(Billing):
    is_fixed = True


def test_a_machine_finds_a_leader_that_works_without_its_lease():
    with pytest.raises(AssertionError, match="billed twice"):
        run_state_machine_as_test(Billing, settings=EXAMPLES)


def test_a_leader_with_fenced_writes_passes():
    run_state_machine_as_test(FencedBilling, settings=settings(EXAMPLES, max_examples=10))


@pytest.mark.parametrize(("duration", "bill_count"), [("45s", 2), (None, 1)])
def test_heal_lets_a_short_pause_of_a_program_last(duration, bill_count):
    machine = Billing()
    machine.choose_seed(seed=0, shuffle_ties=False)
    machine.order()
    machine.inject({"kind": "pause", "component": machine.cluster.get("Lease", "billing")["spec"]["holderIdentity"], "duration": duration})
    with machine.cluster:
        machine.heal()
    assert len(machine.bills) == bill_count


# VictoriaMetrics/operator#1588: the operator updates a Deployment, and takes the old one in its cache for the finished rollout.


def is_rolled_out(deployment):
    status = deployment["status"]
    counts = {status.get(field) for field in ("replicas", "updatedReplicas", "availableReplicas")}
    return status.get("observedGeneration") == deployment["metadata"]["generation"] and counts == {deployment["spec"]["replicas"]}


def upgrade(read):
    def scenario(cluster):
        @for_site
        def reconcile(client, obj):
            spec = builders.deployment("web", 1, image=obj["spec"]["image"])["spec"]
            written = client.patch("Deployment", "web", make("Deployment", "web", obj, "apps/v1", spec=spec), patch_type="apply")
            is_done = any(is_rolled_out(each) for each in read(cluster, client, written))
            set_status(client, obj, updateStatus="operational" if is_done else "expanding", image=obj["spec"]["image"])

        cluster.apply(definition())
        cluster.add_controller("Site", reconcile, owns=["Deployment"])
        for image in ("web:1", "web:2"):
            cluster.apply(site(image=image))
            ready = {"updateStatus": "operational", "image": image}
            cluster.run_until(lambda _, ready=ready: cluster.get("Site", "blog").get("status") == ready)
            assert is_rolled_out(cluster.get("Deployment", "web")), "the rollout is not over"

    return scenario


def from_the_cache(cluster, client, written):
    return client.list("Deployment")


def from_a_cache_that_has_the_write(cluster, client, written):
    return [each for each in client.list("Deployment") if each["metadata"]["generation"] >= written["metadata"]["generation"]]


def from_the_apiserver(cluster, client, written):
    return cluster.list("Deployment")


def test_explore_finds_readiness_from_a_stale_cache():
    found = violation(upgrade(from_the_cache))
    assert "the rollout is not over" in str(found)
    assert "already reported the object as ready" in str(found)


@pytest.mark.parametrize("read", [from_a_cache_that_has_the_write, from_the_apiserver])
def test_readiness_from_a_current_read_passes(read):
    coverage = explore(upgrade(read), faults=["coalesce-events", "stuck-termination"], budget=0)
    assert coverage.passed == coverage.runs


@pytest.mark.filterwarnings("ignore::kubesim.testing.InconclusiveWarning")
@pytest.mark.parametrize("late_work", ["another-site", "after-the-report"])
def test_work_that_a_report_of_readiness_does_not_cover_may_be_late(late_work):
    @for_site
    def reconcile(client, obj):
        if late_work == "after-the-report":
            set_status(client, obj, phase="Ready")
        ensure(client, make("ConfigMap", name_of(obj), obj))
        set_status(client, client.get("Site", name_of(obj)), phase="Ready")

    def scenario(cluster):
        cluster.apply(definition())
        cluster.add_controller("Site", reconcile, owns=["ConfigMap"])
        cluster.apply(site("blog"), site("shop"))
        cluster.run_until("Site blog Ready")
        assert cluster.get("ConfigMap", "shop")

    assert explore(scenario, faults="crash-before", budget=0).inconclusive


@pytest.mark.filterwarnings("ignore::kubesim.testing.InconclusiveWarning")
@pytest.mark.parametrize(
    ("fault", "condition", "check"),
    [
        ("stuck-termination", "Site blog Ready", lambda cluster: len(cluster.list("Pod")) <= 4),
        ("crash", "Site blog Ready", lambda cluster: cluster.get("Secret", "image")["metadata"]["labels"]["image"] == "web-2"),
        (
            "coalesce-events",
            lambda cluster: cluster.virtual_seconds > 50,
            lambda cluster: cluster.get("Site", "blog")["status"]["phase"] == "Ready",
        ),
    ],
)
def test_a_report_of_readiness_covers_no_stuck_pod_no_other_controller_and_no_later_wait(fault, condition, check):
    @for_site
    def deploy(client, obj):
        spec = builders.deployment("web", 3, image=obj["spec"]["image"])["spec"]
        written = client.patch("Deployment", "web", make("Deployment", "web", obj, "apps/v1", spec=spec), patch_type="apply")
        set_status(client, obj, phase="Ready" if is_rolled_out(written) else "Running", image=obj["spec"]["image"])

    @for_site
    def label(client, obj):
        client.patch("Secret", "image", make("Secret", "image", obj, labels=obj["spec"]), patch_type="apply")

    def scenario(cluster):
        cluster.apply(definition(), site(image="web-1"))
        cluster.add_controller("Site", deploy, owns=["Deployment"])
        cluster.add_controller("Site", label, name="labels")
        cluster.run_for("20s")
        cluster.apply(site(image="web-2"))
        cluster.run_until(condition)
        assert check(cluster)

    assert explore(scenario, faults=fault, budget=0, max_runs=8).passed
