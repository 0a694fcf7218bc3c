"""The control loops converge: after any changes and faults, the cluster reaches the desired state and stays there.

For example, a Deployment is scaled to five replicas while a node fails. In the end it must have five ready Pods. The invariants:

1. No write on the way breaks a rule of docs/reference/rules.md. For example, no node is overcommitted.
   No condition's ``lastTransitionTime`` runs backwards, except where it does in Kubernetes.
2. Once the faults have ended, each workload has the Pods that its spec asks for. A Pod is ready or finished, unless it fits no node.
   Each node is ready, and no Pod stays terminating.
3. A converged cluster is idle: neither an hour nor a restart of the controllers leads to a write.
4. Crashes and pauses of components leave no trace: the same objects are created as without them, and end in the same state.
5. A rolling update keeps ``maxSurge`` and ``maxUnavailable`` at every write.
6. As many Pods run as fit, and the others wait with their cause.
7. Failed nodes are tainted for eviction, unless so much of their zone has failed that the network is the likelier cause.
8. The Pods of a lost node are evicted when their toleration ends, and not later.
9. A restart changes nothing. In a converged cluster, neither a restart of the kubelets nor ``save`` and ``load`` changes a Node or a Pod.
   Whenever they happen, and whichever of a kubelet's writes fail, each Node's status ends as its Pods and its disk demand.

Each class below is a Hypothesis state *machine*, whose rules are the steps of one theme. Its base class adds faults and the passing of
time, and checks each write. At the end of an example, ``teardown`` heals the faults, waits for convergence, and calls ``check_converged``.
``ClusterMachine`` is the public base class. ``CheckedMachine`` also checks the built-in controllers' writes, and ``StrictMachine`` narrows
the exemptions.
"""

from functools import partial
from random import Random

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import rule

from kubesim.controllers.common.owned_pods import is_ready
from kubesim.faults.registry import all_kinds
from kubesim.selftest.lab import job, workload
from kubesim.testing import strategies
from kubesim.testing.builders import deployment, namespace, node, service
from kubesim.testing.generate.lifecycles import lifecycle, lifecycles_of
from kubesim.testing.generate.specs import manifest
from kubesim.testing.generate.steps import NAMESPACE, Step, perform
from kubesim.testing.generate.themes import THEMES
from kubesim.testing.invariants.watchdog import RollingUpdateBounds
from kubesim.testing.strategies import histories, play, rollouts
from tests import tally
from tests.property.controllers.convergence_inputs import (
    FAULT_KINDS,
    SEEDS,
    component_faults,
    has_changes,
    lifecycle_count,
    lifecycle_share,
    nodes_in,
    trip_count,
    with_recreate,
)
from tests.property.controllers.end_states import Outcome, assert_desired_and_idle, assert_idle, resume_stalled_rollouts
from tests.property.controllers.further_themes import BRIEF_JOB, EXTENDED_THEMES
from tests.property.controllers.lifecycle import assert_kept, check_lifecycle, check_with_broken_watches
from tests.property.controllers.obstacles import NODE_CHANGES, OBSTACLES
from tests.property.controllers.resizes import check_resizes
from tests.property.controllers.round_trips import TRIP_THEMES, UndoneEdits, round_trips
from tests.property.controllers.strict import StrictMachine
from tests.property.controllers.templates import with_a_named_container, with_drawn_template, with_drawn_templates
from tests.property.controllers.write_checks import CheckedMachine
from tests.property.controllers.zones import are_evictions_stopped, evicting_taint
from tests.property.kubelet import node_histories
from tests.property.seeded import check_steps, drawing, for_seeds, repeats_one_seed
from tests.samples import sample_size

NODE_COUNT = StrictMachine.nodes
EXAMPLES = settings().max_examples  # ``make soak`` has ten times as many
SETTINGS = settings(deadline=None, suppress_health_check=list(HealthCheck), stateful_step_count=8)
NO_FAULTS = ()
ALL_FAULTS = None  # as ``fault_kinds``, None sets no restriction


# -- invariants 1 to 3


class Rollouts(StrictMachine):
    """Deployments are created, scaled, updated and deleted while nodes fail, come and go."""

    fault_kinds = NO_FAULTS  # a *history*, a list of the changes above, fails nodes itself

    @rule(history=histories(NODE_COUNT, steps_max=5))
    def change(self, history):
        for step in history:
            play(self.cluster, step)

    def check_converged(self):
        tally.record(self.cluster)  # for the count of faults that pytest prints at the end
        # A badly timed scaling stalls a rollout in Kubernetes too. Another scaling must then end it.
        resume_stalled_rollouts(self.cluster)
        assert_desired_and_idle(self.cluster)


class Faults(Rollouts):
    """The changes of ``Rollouts`` beside other workloads, under every fault."""

    fault_kinds = ALL_FAULTS

    def setup(self):
        super().setup()
        database = workload("StatefulSet", "db", replicas=2, serviceName="db")
        draw = drawing(self.cluster.config.seed)
        self.cluster.apply([with_drawn_template(each, draw) for each in (deployment("web", 3), database, workload("DaemonSet", "agent"))])


class Applications(StrictMachine):
    """Workloads with priorities, GPUs, volumes, probes and budgets, in two namespaces, compete for small nodes under every fault."""

    nodes = (node("small", cpu="2"), node("gpu", cpu="4", **{"nvidia.com/gpu": "2"}))

    @rule(objects=strategies.applications())
    def apply(self, objects):
        self.cluster.apply(objects)

    def check_converged(self):
        super().check_converged()
        tally.record(self.cluster)
        for pod in self.cluster.objects("pods"):
            reasons = [each.get("reason") for each in pod["status"].get("conditions", ())]
            has_ended = pod["status"]["phase"] in ("Succeeded", "Failed")
            assert is_ready(pod) or has_ended or "Unschedulable" in reasons, pod["status"]
        self.cluster.run_for("15m")  # the scheduler retries its unschedulable Pods, and updates their messages
        assert_idle(self.cluster)


class Workloads(CheckedMachine):
    """Any workload or Pod that the public strategies draw, with the exemptions that a user's machine gets."""

    @rule(obj=strategies.workloads(constraints=True) | strategies.pods(constraints=True))
    def apply(self, obj):
        self.cluster.apply(obj)


# pytest collects the machines under these names.
TestWorkloads = pytest.mark.sampled(1 / 2)(Workloads.TestCase)
TestWorkloads.settings = settings(SETTINGS, max_examples=EXAMPLES // 10, stateful_step_count=30)
TestRollouts = pytest.mark.sampled(1 / 2)(Rollouts.TestCase)
TestRollouts.settings = settings(SETTINGS, max_examples=EXAMPLES // 4)
TestFaults = pytest.mark.sampled(1 / 2)(Faults.TestCase)
TestFaults.settings = settings(SETTINGS, max_examples=EXAMPLES // 5, stateful_step_count=40)
TestApplications = pytest.mark.sampled(1 / 2)(Applications.TestCase)
TestApplications.settings = settings(SETTINGS, max_examples=EXAMPLES // 5, stateful_step_count=30)


@pytest.mark.parametrize("theme", [pytest.param(theme, marks=pytest.mark.sampled(lifecycle_share(theme))) for theme in EXTENDED_THEMES])
def test_every_controller_keeps_its_invariants(theme):
    """A *lifecycle* creates the objects of one *theme*, such as Jobs, and then edits and disturbs them.

    The machines above spread their steps over too many kinds to reach each controller's rare branches.
    ``EXTENDED_THEMES`` adds more kinds, refused writes, races and resizes to the public ``THEMES``, and ``templates.py`` more containers.
    """

    @settings(SETTINGS, max_examples=lifecycle_count(theme) * EXAMPLES // 100)
    @given(lifecycles_of(EXTENDED_THEMES, theme, steps_max=30).filter(has_changes).map(with_drawn_templates))
    def check(steps):
        check_lifecycle(steps)

    check()


@pytest.mark.sampled(1 / 4)
@pytest.mark.parametrize("name", TRIP_THEMES)
def test_no_controller_keeps_anything_of_an_undone_edit(name):
    """Each mutable field makes round trips while its object is at work. An edit that changes nothing tests nothing, so they are counted."""
    theme = TRIP_THEMES[name]
    edits = UndoneEdits(theme)

    @for_seeds(count=trip_count(name))
    def check(seed):
        check_steps(partial(check_lifecycle, observers=[edits], options=theme.options), round_trips(theme, seed))

    check()
    # Each of the fixed examples undoes every edit. Under a new seed, an example may miss one.
    minimum = sample_size(trip_count(name)) if settings().derandomize else 1
    assert repeats_one_seed() or edits.rarer_than(minimum) == {}


@for_seeds(count=6)
def test_the_controllers_of_1_38_keep_their_invariants(seed):
    """Most lifecycles are of StatefulSets, and most of those have the strategy Recreate."""
    rng = Random(seed)
    theme = rng.choice(["StatefulSet"] * 3 + ["PodDisruptionBudget", rng.choice(list(EXTENDED_THEMES))])
    steps = with_drawn_templates(lifecycle(theme, seed, themes=EXTENDED_THEMES))
    is_recreated = theme == "StatefulSet" and rng.random() < 0.7
    check_lifecycle(with_recreate(steps, rng) if is_recreated else steps, {"kubernetes_version": "1.38"})


@for_seeds(count=10)
def test_a_resize_stays_deferred_only_if_preemption_cannot_help(seed):
    check_resizes(seed)


@for_seeds(count=10)
def test_jobs_end_as_their_containers_demand(seed):
    """Most Jobs of a lifecycle are edited or deleted before an exit code or a restart can decide them. These are left alone."""
    draw = drawing(seed)
    cluster = checked_cluster(seed)
    cluster.apply(namespace(NAMESPACE))
    for number in range(20):
        spec = with_a_named_container(with_drawn_template(draw(BRIEF_JOB), draw)["spec"], draw)
        perform(cluster, Step("0s", "add", (manifest("batch/v1", "Job", spec, f"job-{number}"),)))
    assert_kept(cluster.run_until_converged())


@pytest.mark.sampled(1 / 2)
@for_seeds(count=6)
def test_the_controllers_keep_their_invariants_while_watches_break(seed):
    """A lifecycle on three control planes, where an apiserver fails just after a change."""
    theme = Random(seed).choice(list(THEMES))
    check_with_broken_watches(with_drawn_templates(lifecycle(theme, seed, step_count=12)), seed)


@pytest.mark.sampled(1 / 3)
@settings(SETTINGS, max_examples=EXAMPLES // 20)
@given(st.permutations(FAULT_KINDS), st.data())
def test_the_cluster_converges_after_one_fault_of_every_kind(kinds, data):
    """A machine may miss a kind by chance. Here only their order, their parameters and the changes between them are drawn."""
    machine = Applications()
    machine.apply([deployment("web", 3)])
    machine.pass_time("1m")
    other_kinds = set(all_kinds()) - set(kinds)
    advice = "add the new kind of fault to FAULT_KINDS in tests/property/controllers/convergence_inputs.py"
    assert strategies.faults(machine.cluster, other_kinds).is_empty, advice
    faults = [data.draw(strategies.faults(machine.cluster, [kind])) for kind in kinds]
    for fault in faults:
        machine.apply(data.draw(strategies.applications()))
        machine.inject(fault)
        machine.pass_time(data.draw(st.sampled_from(strategies.PAUSES)))
    assert set(machine.cluster.faults.counts()) >= set(FAULT_KINDS)
    machine.teardown()


@pytest.mark.parametrize("obstacle", OBSTACLES)
@pytest.mark.parametrize("change", NODE_CHANGES)
def test_the_cluster_converges_when_the_last_change_meets_an_obstacle(change, obstacle):
    """For example, a node is removed (the change) while the controllers are down (the obstacle).

    In a lifecycle, a later step often makes up for a missed event or a dropped retry. Here none follows.
    """
    machine = StrictMachine()
    machine.nodes = 2
    cluster = machine.cluster
    cluster.apply(deployment("web", 1))
    [pod] = cluster.run_until_converged().list("Pod")

    change_node = NODE_CHANGES[change]
    change_node(cluster, pod["spec"]["nodeName"], OBSTACLES[obstacle](cluster))

    cluster.run_for("1m").run_until_converged()
    machine.checks.assert_no_work_is_left(is_healed=True)
    assert_kept(cluster)  # the rules for a converged cluster


# -- invariants 4 to 9, one test for each


@pytest.mark.sampled(1 / 2)
@settings(SETTINGS, max_examples=8)
@given(seed=SEEDS, fault_count=st.integers(1, 5), data=st.data())
def test_faults_of_components_leave_no_trace(seed, fault_count, data):
    def run(fault_count):
        machine = Faults()
        machine.choose_seed(seed, shuffle_ties=False)
        outcome = Outcome(machine.cluster)
        machine.cluster.apply(job("work", completions=3, parallelism=2))
        for _ in range(fault_count):
            machine.inject(data.draw(component_faults(machine.cluster)))
        machine.pass_time("10m")
        machine.teardown()
        return outcome

    disturbed = run(fault_count)
    undisturbed = run(fault_count=0)
    assert undisturbed.differences(disturbed) == []
    # A surplus Pod that was created and deleted again would not show in the end state.
    assert disturbed.creation_counts() == undisturbed.creation_counts()


@pytest.mark.sampled(1 / 3)
@settings(SETTINGS, max_examples=15)
@given(replicas=st.integers(1, 12), strategy=rollouts(), update_count=st.integers(1, 3), seed=SEEDS)
def test_a_rolling_update_keeps_its_bounds_at_every_write(replicas, strategy, update_count, seed):
    cluster = checked_cluster(seed)
    cluster.apply([deployment("web", replicas, strategy=strategy), service("web")])
    cluster.run_until_converged()  # the bounds hold only once the Deployment is available

    bounds = RollingUpdateBounds(cluster.apiserver, "default", "web")
    cluster.apiserver.audit.append(bounds)  # it raises at the first write that breaks them
    for version in range(update_count):
        cluster.apply(deployment("web", replicas, strategy=strategy, image=f"docker.io/library/nginx:1.{version}"))
        cluster.run_until_converged()
    assert bounds.write_count > update_count * replicas, "the check has missed writes"
    assert_desired_and_idle(cluster)


@pytest.mark.sampled(1 / 2)
@settings(SETTINGS, max_examples=15)
@given(replicas=st.integers(1, 60), seed=SEEDS)
def test_what_does_not_fit_waits_and_no_node_is_overcommitted(replicas, seed):
    cluster = checked_cluster(seed)
    cluster.apply(deployment("web", replicas, cpu="1500m"))
    pods_per_node = 5  # of 1.5 cores each, on 8 cores
    cluster.run_until_converged("48h")
    fitting = min(replicas, NODE_COUNT * pods_per_node)
    assert sum(pod["status"]["phase"] == "Running" for pod in cluster.list("Pod")) == fitting
    waiting = [wait for wait in cluster.waits() if "a node:" in wait.waits_for]
    assert sum(wait.count for wait in waiting) == replicas - fitting
    if waiting:
        assert "Insufficient cpu" in waiting[0].waits_for
        cluster.scale("Deployment", "web", fitting)
        cluster.run_until_converged("48h")
    assert_desired_and_idle(cluster)


@settings(SETTINGS, max_examples=10, report_multiple_bugs=False)
@given(failing=st.integers(2, 6), healthy=st.integers(0, 5), in_other_zone=st.integers(0, 3))
@example(failing=6, healthy=5, in_other_zone=0)  # just below 55 %
@example(failing=11, healthy=9, in_other_zone=3)  # exactly 55 %
@example(failing=2, healthy=1, in_other_zone=0)  # too few to stop evictions
@example(failing=3, healthy=1, in_other_zone=0)  # just enough
@example(failing=3, healthy=0, in_other_zone=1)  # a whole zone
def test_failed_nodes_are_tainted_unless_most_of_their_zone_has_failed(failing, healthy, in_other_zone):
    """In a small zone that has partly failed, evictions stop once the failed nodes are at least three, and at least 55 %."""
    cluster = checked_cluster(seed=0, nodes=nodes_in("a", failing + healthy) + nodes_in("b", in_other_zone))
    cluster.run_until_converged()
    for number in range(failing):
        cluster.fail_node(f"a-{number}")

    # Each node that returns may bring the zone back under the limit.
    for failed_count in range(failing, 0, -1):
        nodes = cluster.run_for("5m").list("Node")
        tainted_count = sum(evicting_taint(each) is not None for each in nodes)
        if not are_evictions_stopped("a", nodes):
            assert tainted_count == failed_count
        elif failed_count == failing:
            assert tainted_count <= 1  # the first may be tainted before the others are noticed
        cluster.restore_node(f"a-{failed_count - 1}")
    assert_desired_and_idle(cluster.run_until_converged())


@settings(SETTINGS, max_examples=10)
@given(kind=st.sampled_from(["fail-node", "partition"]), toleration_seconds=st.integers(0, 600), seed=SEEDS)
def test_the_pods_of_a_lost_node_are_evicted_on_time(kind, toleration_seconds, seed):
    """A late timer would still let the cluster converge. An early one fails the check at the write."""
    cluster = checked_cluster(seed)
    web = deployment("web", 1)
    toleration = {"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": toleration_seconds}
    web["spec"]["template"]["spec"]["tolerations"] = [toleration]
    cluster.apply(web)
    [pod] = cluster.run_until_converged().list("Pod")

    fault = cluster.inject(kind, node=pod["spec"]["nodeName"])
    cluster.run_for("61s")  # the grace period of 50 s, between two of the controller's 5 s ticks
    cluster.run_for(f"{toleration_seconds}s")
    assert "deletionTimestamp" in cluster.get("Pod", pod["metadata"]["name"])["metadata"], "the Pod is not evicted"

    cluster.heal(fault)
    assert_desired_and_idle(cluster.run_until_converged())


@for_seeds(count=10)
def test_the_status_of_a_node_is_stored_after_any_failed_write_restart_or_load(seed):
    draw = drawing(seed)
    options = draw(node_histories.OPTIONS)
    steps = draw([node_histories.STEP] * node_histories.STEP_COUNT)
    check_steps(partial(node_histories.check_node_history, options), steps)


@for_seeds(count=3)
def test_an_allocatable_amount_follows_its_capacity_whichever_writes_are_lost(seed):
    draw = drawing(seed)
    options = draw(node_histories.OPTIONS)
    check_steps(partial(node_histories.check_node_history, options), draw([*node_histories.CAPACITY_STEPS] * 4))


@pytest.mark.slow
def test_a_loaded_node_that_removes_its_last_image_lists_none():
    steps = [["12s", ["add_pod", "small", "plain"]], ["12s", ["reload"]], ["4s", ["inject", "disk-pressure", "80s"]]]
    node_histories.check_node_history({"watch_latency": "1ms", "is_json": False, "images_max": 1}, steps)


def checked_cluster(seed, nodes=NODE_COUNT):
    """Return a cluster in which each write is checked, as in the machines."""
    machine = StrictMachine()
    machine.nodes = nodes
    machine.choose_seed(seed, shuffle_ties=False)
    return machine.cluster
