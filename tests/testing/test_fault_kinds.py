"""Each kind in ``fault_kinds`` is drawn or fails the test, and an outage can begin at a program's write."""

import time
import warnings
from contextlib import suppress

import pytest
from hypothesis import Phase, find, settings
from hypothesis.stateful import rule, run_state_machine_as_test
from hypothesis.statistics import collector, describe_statistics

from kubesim import ApiError, Cluster
from kubesim.faults.registry import all_kinds
from kubesim.testing import ClusterMachine, QuorumMachine, builders, strategies
from kubesim.testing.generate import quorum_faults
from kubesim.testing.generate.fault_kinds import DEFAULT_KINDS, ROWS
from kubesim.testing.generate.requests import initial_faults, request_faults
from kubesim.testing.strategies import RequestFault

FEW = settings(max_examples=8, stateful_step_count=5, phases=[Phase.generate], deadline=None, database=None)


class Copies(ClusterMachine):
    """A reconcile function makes a ConfigMap for each Secret, and records how each create ends."""

    nodes = 1
    changes_nodes = False

    def setup(self):
        self.outcomes = []
        self.cluster.add_controller("Secret", self.reconcile, name="copier")
        self.cluster.run_for("1s").apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}})

    def reconcile(self, api, namespace, name):
        try:
            api.create(builders.config_map(name))
            self.outcomes.append(201)
        except ApiError as error:
            self.outcomes.append(error.code)
            if error.code != 409:
                raise

    def check_converged(self):
        assert self.cluster.get("ConfigMap", "a")


def machine_with(base=Copies, **attributes):
    return type("Machine", (base,), attributes)


def test_the_table_has_every_kind():
    assert ROWS.keys() == all_kinds().keys(), "add each kind to ROWS in kubesim/testing/generate/fault_kinds.py"
    assert set(quorum_faults.KINDS) <= ROWS.keys()


@pytest.mark.slow
def test_the_default_is_every_kind_that_a_real_cluster_has():
    cluster = machine_with(control_planes=3)().cluster
    many = settings(database=None, derandomize=True, max_examples=2000, phases=[Phase.generate])
    for kind in ("too-many-requests", "unavailable", "cut-watch", "stale-restart", "partition-hosts", "drain-node"):
        find(strategies.faults(cluster), lambda fault, kind=kind: fault["kind"] == kind, settings=many)
    find(strategies.faults(cluster), lambda fault: (fault["kind"], fault.get("component")) == ("pause", "copier"), settings=many)
    find(request_faults(), lambda fault: fault.kind == "too-many-requests", settings=many)
    assert ROWS.keys() - DEFAULT_KINDS == {"drop-event"}


def test_outages_at_a_write_need_several_hosts_and_their_kind():
    for kinds in (["lose-quorum"], ["slow-etcd-disk"]):
        assert request_faults(kinds, has_hosts=False).is_empty
        assert find(request_faults(kinds, has_hosts=True), bool, settings=FEW).kind == kinds[0]
        assert find(initial_faults(kinds, has_hosts=True), bool, settings=settings(FEW, max_examples=50))[0].kind == kinds[0]
    assert request_faults(["fail-host"], has_hosts=True).is_empty


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "control_planes"), [("partition-hosts", 3), ("gone", 1), ("cordon-node", 1)])
def test_a_named_kind_is_drawn(kind, control_planes):
    begun = set()

    def check_converged(self):
        begun.update(self.cluster.faults.counts())

    machine = machine_with(fault_kinds=(kind,), control_planes=control_planes, check_converged=check_converged)
    run_state_machine_as_test(machine, settings=settings(FEW, max_examples=15))
    assert begun == {kind}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machine", "message"),
    [
        (machine_with(fault_kinds=("crash", "fail-host")), "'fail-host', which is never drawn: it needs a control plane on several hosts"),
        (machine_with(fault_kinds=("stock-out",)), "'stock-out', which is never drawn: it needs a node autoscaler"),
        (machine_with(fault_kinds=("oom",)), "'oom', which is never drawn: it needs a Pod"),
        (machine_with(ClusterMachine, fault_kinds=("gone",)), "'gone', which is never drawn: it needs a program"),
        (machine_with(QuorumMachine, fault_kinds=("partition-members",), members=1), "'partition-members', .* needs several members"),
        (machine_with(QuorumMachine, fault_kinds=("late-request",)), "'late-request', .* needs a spawned function that uses one of"),
    ],
)
def test_a_kind_that_cannot_apply_fails(machine, message):
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "no example so far has spawned")
        with pytest.raises(AssertionError, match=message):
            run_state_machine_as_test(machine, settings=FEW)


@pytest.mark.slow
def test_the_kinds_that_a_rule_has_named_are_drawn():
    begun = set()

    class CalmAtFirst(ClusterMachine):
        nodes = 1
        changes_nodes = False
        fault_kinds = ()

        @rule()
        def allow_faults(self):
            self.fault_kinds = ("fail-node",)

        def check_converged(self):
            begun.update(self.cluster.faults.counts())

    run_state_machine_as_test(CalmAtFirst, settings=settings(FEW, max_examples=25, stateful_step_count=15, derandomize=True))
    assert begun == {"fail-node"}


def test_the_pods_of_a_new_deployment_are_a_target_even_in_one_short_example():
    machine = machine_with(ClusterMachine, fault_kinds=("kill-pods",), setup=lambda self: self.cluster.apply(builders.deployment()))
    run_state_machine_as_test(machine, settings=settings(FEW, max_examples=1))


def outcomes_under(fault, **options):
    machine = machine_with(control_planes=3, cluster_options=options)()
    machine.choose_seed(seed=1, shuffle_ties=False, faults=[fault])
    machine.pass_time("20s")
    is_stored = machine.cluster.apiserver.peek("configmaps", "default", "a") is not None
    machine.teardown()
    return machine.outcomes, is_stored


@pytest.mark.slow
def test_a_write_fails_in_the_lost_quorum_that_it_begins():
    outcomes, is_stored = outcomes_under(RequestFault("lose-quorum"))
    assert outcomes[0] == 504
    assert not is_stored
    assert outcomes_under(RequestFault("lose-quorum", after=1)) == ([201], True)


@pytest.mark.slow
@pytest.mark.parametrize("etcd_members", [0, 3])
def test_a_write_to_a_slow_etcd_times_out_and_is_committed(etcd_members):
    outcomes, is_stored = outcomes_under(RequestFault("slow-etcd-disk"), etcd_members=etcd_members)
    assert (outcomes[0], outcomes[-1]) == (504, 409)
    assert is_stored


@pytest.mark.slow
@pytest.mark.parametrize("is_in_flight", [True, False])
def test_a_slow_etcd_does_not_repeat_a_write_of_the_test(is_in_flight):
    machine = machine_with(control_planes=3)()
    machine.choose_seed(seed=1, shuffle_ties=False)
    machine.cluster.apply({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "a"}, "secrets": [{"name": "first"}]})
    machine.pass_time("1s")
    machine.fail_request(RequestFault("slow-etcd-disk"))

    def write():
        with suppress(ApiError):
            machine.cluster.patch("Namespace", "default", {"metadata": {"labels": {"seen": "yes"}}})

    machine.cluster.spawn(write)
    if not is_in_flight:
        machine.pass_time("50ms")
    machine.cluster.patch("ServiceAccount", "a", [{"op": "add", "path": "/secrets/-", "value": {"name": "second"}}], patch_type="json")
    machine.teardown()
    assert len(machine.cluster.apiserver.peek("serviceaccounts", "default", "a")["secrets"]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["conflict", "stale-read"])
def test_a_plain_patch_and_a_consistent_read_are_spared(kind):
    def count(cluster):
        for number in map(str, range(10)):
            cluster.patch("ConfigMap", "a", {"data": {"count": number}})
            [listed] = cluster.list("ConfigMap", selector="app=count")
            assert listed["data"]["count"] == number
            time.sleep(1)

    def setup(self):
        self.cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a", "labels": {"app": "count"}}})
        self.cluster.spawn(count, self.cluster)

    run_state_machine_as_test(machine_with(fault_kinds=(kind,), setup=setup), settings=FEW)


@pytest.mark.parametrize("has_precondition", [False, True])
def test_a_drawn_conflict_hits_an_update_only_if_it_has_a_resource_version(has_precondition):
    def reconcile(api, namespace, name):
        stored = api.get("ConfigMap", name, namespace)
        api.update({**(stored if has_precondition else builders.config_map(name)), "data": {"done": "yes"}})

    cluster = Cluster(nodes=0)
    cluster.add_controller("ConfigMap", reconcile, name="writer")
    fault = find(strategies.faults(cluster, ["conflict"]), lambda fault: True, settings=FEW)
    cluster.inject(**fault | {"after": 0, "duration": "1m"})
    cluster.apply(builders.config_map("a"))
    assert bool(cluster.run_for("1s").supervisor.faults.log) == has_precondition


def test_a_cluster_loses_its_quorum_with_any_of_ten_seeds():
    faults = strategies.faults(Cluster(nodes=0), ["lose-quorum"])
    assert find(faults, lambda fault: fault["seed"] >= 9, settings=settings(database=None, derandomize=True))["seed"] == 9


def test_a_stale_read_hits_the_list_that_fills_a_cache():
    machine = machine_with(fault_kinds=())()
    machine.choose_seed(seed=1, shuffle_ties=False, faults=[RequestFault("stale-read", "cached-read")])
    machine.inject({"kind": "crash", "component": "copier", "duration": "1s"})
    machine.teardown()
    assert [(kind, verb) for _, kind, verb, *_ in machine.cluster.supervisor.faults.log] == [("stale-read", "list")]


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [(), ("lose-quorum",)])
def test_the_statistics_count_the_requests_that_met_a_fault(kinds):
    runs = []
    with collector.with_value(runs.append):
        run_state_machine_as_test(machine_with(control_planes=3, fault_kinds=kinds), settings=FEW)
    text = describe_statistics(runs[-1])
    assert "requests of the programs that met a fault: 0" in text
    assert any(f"met a fault: {count}" in text for count in ("1 or 2", "3 to 9", "10 or more")) == bool(kinds)
    assert ("outage that began at a write: lose-quorum" in text) == bool(kinds)


def test_a_program_that_has_lost_an_event_lists_again_before_the_check():
    machine = machine_with(fault_kinds=("drop-event",))()
    machine.choose_seed(seed=1, shuffle_ties=False, faults=[RequestFault("drop-event", "event")])
    machine.pass_time("1m")
    assert machine.outcomes == []
    machine.teardown()
    assert machine.outcomes == [201]


def test_the_shortest_memory_pressure_gives_pressure():
    cluster = Cluster(nodes=1)
    cluster.inject(**find(strategies.faults(cluster, ["memory-pressure"]), bool, settings=settings(database=None)))
    conditions = cluster.run_for("1m").get("Node", "node-1")["status"]["conditions"]
    assert {each["type"] for each in conditions if each["status"] == "True"} == {"MemoryPressure", "Ready"}
