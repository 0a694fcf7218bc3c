"""A failed assertion counts wherever the user's code runs, and a fault lasts as it would in a real cluster."""

import asyncio
import logging
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import kopf
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from kubesim import Cluster
from kubesim.faults.api import COALESCE, Fault
from kubesim.faults.interceptor import RequestInfo
from kubesim.testing import ClusterMachine, InconclusiveWarning, QuorumMachine, explore
from tests.testing.controllers import kit
from tests.testing.controllers.kit import ensure, for_site, make, set_finalizers, set_status, site, story, tolerating, violation

pytestmark = pytest.mark.slow


def spawned(start):
    """A place in a spawned function, which goes on whatever becomes of what it has started."""

    def add(cluster, check):
        async def main():
            started = start(check)
            await asyncio.sleep(5)
            return started

        cluster.spawn(main)

    return add


def in_kopf(decorator):
    def add(cluster, check):
        def operator():
            decorator(check)(lambda **_: check())

        cluster.add_operator(operator)

    return add


async def call(check):
    check()


def logged(check):
    try:
        check()
    except BaseException:
        logging.getLogger("planted").exception("carrying on")


def wrapped(check):
    try:
        check()
    except AssertionError as error:
        raise RuntimeError("try again") from error


PLACES = {
    "reconcile": lambda cluster, check: cluster.add_controller("Site", lambda *_: check()),
    "wrapped in a reconcile": lambda cluster, check: cluster.add_controller("Site", lambda *_: wrapped(check)),
    "mapper": lambda cluster, check: cluster.add_controller("Secret", lambda *_: None, watches={"Site": lambda *_: check() or []}),
    "function": lambda cluster, check: cluster.spawn(check),
    "thread": spawned(lambda check: threading.Thread(target=check).start()),
    "timer": spawned(lambda check: threading.Timer(1, check).start()),
    "pool": spawned(lambda check: ThreadPoolExecutor().submit(check)),
    "task": spawned(lambda check: asyncio.create_task(call(check))),
    "gather": spawned(lambda check: asyncio.gather(call(check), return_exceptions=True)),
    "executor": spawned(lambda check: asyncio.get_running_loop().run_in_executor(None, func=check)),
    "callback": spawned(lambda check: asyncio.get_running_loop().call_later(1, check)),
    "log": spawned(logged),
    "kopf handler": in_kopf(lambda check: kopf.on.create("sites", errors=kopf.ErrorsMode.IGNORED)),
    "kopf event": in_kopf(lambda check: kopf.on.event("sites")),
    "kopf timer": in_kopf(lambda check: kopf.timer("sites", interval=30)),
    "kopf filter": in_kopf(lambda check: kopf.on.create("sites", when=lambda **_: check())),
}


def fail_by_assert():
    raise AssertionError("planted")


def fail_by_pytest():
    pytest.fail("planted")


@pytest.mark.parametrize("place", PLACES)
@settings(max_examples=2, deadline=None)
@given(check=st.sampled_from([fail_by_assert, fail_by_pytest]))
def test_an_assertion_fails_the_search_wherever_it_is_planted(place, check):
    def scenario(cluster):
        cluster.apply(kit.definition())
        PLACES[place](cluster, check)
        cluster.apply(site())
        cluster.run_for("10s")

    found = violation(scenario)
    assert found.oracle == "scenario" and "planted" in found.summary


@pytest.mark.parametrize("place", PLACES)
def test_an_assertion_fails_the_cluster_machine_wherever_it_is_planted(place):
    class Machine(ClusterMachine):
        def setup(self):
            self.cluster.apply(kit.definition())
            PLACES[place](self.cluster, fail_by_assert)
            self.cluster.apply(site())

    machine = Machine()
    with pytest.raises(Exception, match="planted"), machine.cluster:
        machine.pass_time("10s")


@pytest.mark.parametrize("place", ["function", "thread", "timer", "pool", "task", "gather", "executor", "callback", "log"])
def test_an_assertion_fails_the_quorum_machine_wherever_it_is_planted(place):
    class Machine(QuorumMachine):
        def setup(self):
            PLACES[place](self.quorum, fail_by_assert)

    machine = Machine()
    with pytest.raises(Exception, match="planted"), machine.quorum:
        machine.pass_time("10s")


def test_an_assertion_of_a_handler_fails_the_fixture(kubesim):
    def operator():
        kopf.on.event("namespaces")(lambda **_: fail_by_assert())

    with pytest.raises(AssertionError, match="planted"), kubesim.kopf(operator):
        kubesim.advance("1s")


def test_no_fault_excuses_an_assertion_of_the_controller():
    def scenario(cluster):
        orders = []

        @for_site
        def reconcile(client, owner):
            if not owner.get("status"):
                orders.append(owner)
                assert len(orders) != 2, "ordered twice"
                set_status(client, owner, ready=True)

        story(reconcile)(cluster)

    assert "ordered twice" in violation(scenario, faults="internal-error").summary


@pytest.mark.parametrize("leaks", [True, False])
def test_the_checks_go_on_after_an_assertion_that_is_set_aside(leaks):
    @for_site
    def reconcile(client, owner):
        if kit.is_deleted(owner):
            with tolerating(404):
                client.delete("ConfigMap", "space")
            return set_finalizers(client, owner)
        if not leaks:
            owner = set_finalizers(client, owner, kit.FINALIZER)
        ensure(client, make("ConfigMap", "space"))
        return set_status(client, set_finalizers(client, owner, kit.FINALIZER), ready=True)

    def scenario(cluster):
        story(reconcile)(cluster)
        assert cluster.get("Site", "blog").get("status")
        kit.delete(cluster)
        cluster.run_until_converged()

    if leaks:
        assert violation(scenario, faults="crash-after", budget=0).name == "end-state/ConfigMap/default/space/extra"
    else:
        with pytest.warns(InconclusiveWarning, match="AssertionError"):
            explore(scenario, faults="crash-after", budget=0)


def test_a_scenario_that_changes_a_mock_after_such_an_assertion_gets_no_false_alarm():
    def scenario(cluster):
        quota = ["1"]
        story(for_site(lambda client, owner: ensure(client, make("ConfigMap", f"quota-{quota[0]}", owner))))(cluster)
        assert cluster.get("Site", "blog") and cluster.list("ConfigMap", "default", "site")
        quota[0] = "2"
        cluster.apply(site(size=2))
        cluster.run_until_converged()

    assert kit.without_verdict(scenario, faults="pause", budget=0).inconclusive == 1


def test_work_that_fails_for_ever_after_a_fault_is_found():
    class Forgetful:
        token = None

        def reconcile(self, client, namespace, name):
            if not client.get("Site", name, namespace).get("status"):
                self.token = "token"
                set_status(client, client.get("Site", name, namespace), ready=True)
            return self.token.upper() and "5m"

    assert "AttributeError" in str(violation(story(Forgetful), faults="restart"))


@pytest.mark.parametrize(("kind", "status", "is_refusal"), [("Ready", "False", 1), ("Failed", "True", 1), ("Degraded", "False", 0)])
def test_a_controller_that_only_refuses_its_sample_has_not_passed(kind, status, is_refusal):
    condition = {"type": kind, "status": status, "reason": "NotAllowed"}
    scenario = story(for_site(lambda client, owner: set_status(client, owner, conditions=[condition])))
    if is_refusal:
        assert "NotAllowed" in violation(scenario).summary
    assert explore(scenario, accept=["idle/refused"] * is_refusal, max_runs=1, budget=0).passed


def test_after_a_fault_an_exception_ends_only_its_thread():
    def scenario(cluster):
        def main():
            threading.Thread(target=cluster.apply, args=[make("ConfigMap", "work")]).start()
            time.sleep(10**6)

        cluster.spawn(main)

    assert violation(scenario, faults="internal-error").name == "end-state/ConfigMap/default/work/missing"


def test_an_expired_version_stays_expired():
    with Cluster(nodes=0) as cluster:
        faults = cluster.supervisor.faults
        watch = RequestInfo("watch", "secrets", "", "", "operator")
        faults.add([Fault(COALESCE, times=1)])
        faults.on_watch(watch)({"resourceVersion": "20"})
        assert [faults.hit(watch._replace(version=each)).is_expired for each in ("19", "19", "20", "")] == [True, True, False, False]


@pytest.mark.parametrize("during_the_fault", [True, False])
def test_a_program_that_the_scenario_has_stopped_stays_stopped(during_the_fault):
    with Cluster(nodes=0) as cluster:
        program = cluster.add_controller("Secret", lambda *_: None)
        if not during_the_fault:
            program.kill()
        cluster.inject("crash", component=program.name, duration="5s")
        if during_the_fault:
            program.kill()
        assert not cluster.run_for("10s").supervisor.controllers[program.name].is_alive


@pytest.mark.parametrize("steps_down", [True, False])
def test_a_leader_that_cannot_renew_its_lease_has_to_step_down(steps_down):
    def elect(cluster, name, leaders):
        while True:
            with suppress(Exception):
                lease = cluster.get("Lease", "lock")
                notes = lease["metadata"].get("annotations", {})
                if notes.get("holder") == name or time.time() - float(notes.get("renewed", 0)) > 15:
                    cluster.patch("Lease", "lock", {"metadata": {"annotations": {"holder": name, "renewed": str(time.time())}}})
                    leaders.add(name)
                    cluster.apply(make("ConfigMap", "work"))
                elif steps_down:
                    leaders.discard(name)
            time.sleep(5)

    def scenario(cluster):
        leaders = set()
        cluster.apply(make("Lease", "lock", version="coordination.k8s.io/v1"))
        for name in "ab":
            cluster.spawn(elect, cluster, name, leaders, name=name)
        cluster.run_for("2m")
        assert len(leaders) == 1, "two leaders"

    if steps_down:
        assert explore(scenario, faults="lose-lease", budget=0).passed == 2
    else:
        assert "two leaders" in violation(scenario, replay=violation(scenario, faults="lose-lease").replay).summary


def test_a_report_says_over_which_field_two_programs_fight():
    def write(value, client, namespace, name):
        client.patch("ConfigMap", "shared", {"data": {"x": value}})

    def scenario(cluster):
        cluster.apply(make("ConfigMap", "shared"))
        for name in ("one", "two"):
            cluster.add_controller("ConfigMap", partial(write, name), name=name)

    assert "one and two fight over data.x of ConfigMap default/shared" in violation(scenario, max_writes=40).summary
