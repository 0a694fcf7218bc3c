"""Runs a lifecycle with every check: at each write, whenever the cluster is idle, and after all faults have ended."""

from random import Random
from zlib import crc32

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import patch
from kubesim.controllers.manager.runner import ControllerManager
from kubesim.controllers.manager.selection import select_controllers
from kubesim.kernel.time import MINUTE, SECOND, parse_duration
from kubesim.kubelet.config import KubeletConfig
from kubesim.testing import ClusterMachine, builders
from kubesim.testing.generate.steps import NAMESPACE, Step, perform
from kubesim.testing.invariants.final_checks import violations
from tests import tally
from tests.property.controllers.other_clients import ContestedLink, TimingOutLink, allow, create_child_after_its_owner, refuse
from tests.property.controllers.restarts import assert_loading_changes_nothing, assert_restarted_kubelets_change_nothing, store_as_json
from tests.property.controllers.strict import StrictMachine
from tests.property.faults.test_masters_faults import Reader
from tests.property.seeded import note_draw
from tests.resync import resync_cluster

MANAGER = "kube-controller-manager"
GRACEFUL = KubeletConfig(shutdown_grace_ns=30 * SECOND)  # a shutdown then ends Pods that are not deleted
# One lifecycle in so many gets each of these costly checks. ``make seeds`` varies which.
JSON_STORAGE_PERIOD = 59
RESTART_PERIOD = 29
VARIANTS = (
    {},
    {"shuffle_ties": True},
    {"watch_latency": "300ms"},
    {"feature_gates": {"MaxUnavailableStatefulSet": True}},
    {"kubernetes_version": "1.37", "shuffle_ties": True},
    {"kubernetes_version": "1.34"},
)


def expose_to_api_faults(cluster):
    """API faults spare the built-in controllers, unless these get another client."""

    def start():
        link = ContestedLink(cluster.parts.link(MANAGER), cluster.supervisor.faults)
        manager = ControllerManager(cluster.kernel, link, select_controllers("*"), release=cluster.config.release)
        manager.start()
        return manager

    cluster.parts.new_controllers = start
    cluster.heal(cluster.crash(MANAGER))
    cluster.run_for("16s")  # the new one waits for the Lease


def assert_kept(cluster, has_timers=False):
    problems = list(violations(cluster.objects, has_timers))
    assert not problems, "\n".join(problems)


def resize(cluster, number, container_name, cpu):
    """Change the request of a container or a sidecar, if the Pod has it and no quota forbids that."""
    pods = cluster.list("Pod", NAMESPACE)
    pod = pods[number % len(pods)] if pods else {"spec": {}}
    for field in ("containers", "initContainers"):
        if container_name in [each["name"] for each in pod["spec"].get(field, ())]:
            body = {"spec": {field: [{"name": container_name, "resources": {"requests": {"cpu": cpu}}}]}}
            try:
                cluster.apiserver.call(patch("pods", NAMESPACE, pod["metadata"]["name"], body, "strategic", "resize"))
            except ApiError as error:
                if error.reason != "Forbidden":
                    raise


def perform_any(cluster, step):
    """Also perform the operations of ``further_themes.py`` and ``races.py``."""
    match step.operation, *step.arguments:
        case "refuse", write:
            refuse(cluster, write, refuses_kubelets=True)
        case ("allow",):
            allow(cluster)
        case ("wait",):  # only the pause of a step that shrinking has dropped
            pass
        case ("interfere",):
            cluster.parts.controllers.link.contested_count = 8
        case "time-out-kubelets", time_outs:
            for kubelet in cluster.parts.kubelets.nodes.values():
                kubelet.link = TimingOutLink(cluster.parts.kubelets.link, time_outs)
        case ("add-node-with-pod",):
            [name] = cluster.add_nodes(1)
            pod = builders.pod(f"on-{name}", namespace=NAMESPACE)
            pod["spec"]["nodeName"] = name
            perform(cluster, Step("0s", "add", (pod,)))
        case "outlive", policy:
            create_child_after_its_owner(cluster, policy)
        case "tolerate", number, seconds:
            pods = cluster.list("Pod", NAMESPACE)
            if pods:
                tolerations = [each | {"tolerationSeconds": seconds} for each in pods[number % len(pods)]["spec"]["tolerations"]]
                perform(cluster, Step("0s", "patch", ("Pod", number, {"spec": {"tolerations": tolerations}})))
        case "resize", number, container_name, cpu:
            resize(cluster, number, container_name, cpu)
        case "add", {"kind": "VolumeSnapshotClass"} as obj:
            cluster.apply(obj)  # which installs the definitions
        case _:
            perform(cluster, step)


def with_timed_refusals(steps, refuses_at_once):
    """Repeat the first refusal before any object exists, and end each after three minutes of a longer pause, since retries are costly."""
    refusals = [step for step in steps if step.operation == "refuse"]
    is_refusing = False
    for step in refusals[:1] + steps if refuses_at_once else steps:
        if is_refusing and parse_duration(step.pause) >= 3 * MINUTE:
            is_refusing = False
            yield Step("3m", "allow", ())
        is_refusing |= step.operation == "refuse"
        yield step


def recover(machine):
    allow(machine.cluster)
    perform(machine.cluster, Step("0s", "release", ()))
    perform(machine.cluster, Step("0s", "remove", ("ResourceQuota", 0, {})))
    machine.heal()
    assert_kept(machine.cluster)
    assert not machine._ClusterMachine__placeable
    tally.record(machine.cluster)


def check_with_broken_watches(steps, seed):
    """On three control planes, an apiserver fails just after some steps. Its watchers must resume on another without missing a change."""
    rng, reader, machine = Random(seed), Reader(), ClusterMachine()
    machine.cluster_options = {"seed": seed, "control_planes": 3}
    cluster = machine.cluster
    cluster.parts.link("reader").subscribe("pods", reader)
    for step in steps:
        if step.operation != "inject":
            perform_any(cluster.run_for(rng.choice(["0s", "3s"])), note_draw(step))
        if rng.random() < 0.4:
            cluster.run_for(rng.choice(["0s", "3ms", "10ms"]))
            fault = {"kind": rng.choice(["crash", "pause"]), "component": "kube-apiserver", "host": f"master-{rng.randint(1, 3)}"}
            cluster.inject(**note_draw(fault), duration="5s")
            cluster.run_for("8s")
    recover(machine)
    pods = cluster.run_for("1m").objects("pods")
    assert reader.known == {pod["metadata"]["name"]: int(pod["metadata"]["resourceVersion"]) for pod in pods}


def check_lifecycle(steps, options=None, observers=()):
    """The cluster's options follow from the objects, so that hypothesis need draw nothing else, and they stay while it drops steps."""
    seed = crc32(repr(steps[1]).encode())
    machine = StrictMachine()
    machine._kubesim_timeouts = ["2h"]  # nothing that is drawn takes longer, so more time would only hide a late timer
    is_json = seed % JSON_STORAGE_PERIOD == 0
    variant = VARIANTS[seed % len(VARIANTS)] | (options or {})
    machine.cluster_options = {"seed": seed, "record": False, "kubelet": GRACEFUL, "debug": is_json, **variant}
    cluster = machine.cluster
    if is_json:
        store_as_json(cluster)
    expose_to_api_faults(cluster)
    for observer in observers:
        cluster.apiserver.audit.append(observer)
    checks = machine.checks
    writes = 0
    for step in with_timed_refusals(steps, refuses_at_once=seed % 5 < 2):
        cluster.run_for(step.pause)
        # Check now, since the step may make up for a lost or late wake-up.
        if cluster.converged and cluster.metrics.write_count > writes:
            writes = cluster.metrics.write_count
            checks.assert_no_work_is_left()
            assert_kept(cluster)
        elif step.pause != "0s" and checks.is_quiet:
            checks.assert_no_work_is_left()
            assert_kept(cluster, has_timers=True)
        if step.operation == "inject" and step.arguments[0]["kind"] == "lost-answer":
            checks.allow_lost_responses()
        perform_any(cluster, step)
    cluster.parts.controllers.link.contested_count = 0
    recover(machine)
    if cluster.run_for("15m").converged:  # timers in the background, such as a Job's expiry
        cluster.parts.new_controllers = None
        resync_cluster(cluster)
        if seed % RESTART_PERIOD == 0:
            assert_loading_changes_nothing(cluster)
            assert_restarted_kubelets_change_nothing(cluster)
