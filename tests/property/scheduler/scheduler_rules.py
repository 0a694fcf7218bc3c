"""What users, kubelets and other components do to the cluster of a ``Scheduler``. component_machine.py has the checks."""

from contextlib import ExitStack
from functools import wraps
from unittest.mock import patch

from hypothesis.stateful import RuleBasedStateMachine

from kubesim.api.meta import name_of, uid_of
from kubesim.apiserver import requests
from kubesim.apiserver.server import ApiServer
from kubesim.drive import virtual
from kubesim.etcd.local import LocalEtcd
from kubesim.kernel import MILLISECOND, SECOND, Kernel
from kubesim.kernel.time import format_time
from kubesim.scheduler.backlog import screen
from kubesim.scheduler.state import is_terminal
from tests.property.scheduler.checked_scheduler import ANY_PLUGIN, BALLAST, CheckedScheduler, UnreliableLink
from tests.property.scheduler.machine_inputs import (
    CLUSTER_CHOICES,
    NODE_NAMES,
    NODE_VALUES,
    OBJECT_STATES,
    ZONES,
    NodeShape,
    Template,
    changed_shape,
    exclusive_storage,
    first_pods,
    scheduler_config,
    smallest_sample,
    spare_nodes,
)
from tests.property.scheduler.machine_steps import BOOLEANS, CHOICES, TEMPLATE_NUMBERS, first_step, pick, step, subtle

CYCLE_MS = 20
QUEUES = {
    "upstream": {"backlog": "upstream"},
    "screened": {},
    "long": {},  # so many Pods wait that the screen skips hopeless retries from the start
    "slow cycles": {"cycle_ns": CYCLE_MS * MILLISECOND},
}
# The time after each step. With 0, the watch delivers several changes together. After 1 ms a cycle has begun, and its writes are not seen.
PAUSES_MS = (700, 700, 700, 0, 1, CYCLE_MS // 2)
PENDING_MAX = 6  # each of them is compared at every retry
# The plugins that read an object, but have no queueing hint for it.
UNHINTED_READERS = {"services": ("PodTopologySpread",), "namespaces": ("InterPodAffinity",)}
FULL_NAMES = {"poddisruptionbudgets": "poddisruptionbudgets.policy"}


def change(weight, **choices):
    """Make a method a rule after which some time passes."""

    def decorate(method):
        @wraps(method)
        def change_and_pause(self, **arguments):
            method(self, **arguments)
            self.changed_ns = self.kernel.now_ns
            self.run(self.pause_ms * MILLISECOND)

        return step(weight, **choices)(change_and_pause)

    return decorate


class SchedulerRules(RuleBasedStateMachine):
    """An apiserver without admission, and a scheduler. There are no controllers, and Pods start and end only by these rules."""

    def __init__(self):
        super().__init__()
        self.patches = ExitStack()
        self.kernel = Kernel(seed=1)
        self.server = ApiServer(self.kernel, LocalEtcd(self.kernel), profile=())
        self.shapes = {}  # of the named nodes that exist
        self.object_changes = dict.fromkeys(OBJECT_STATES, 0)
        self.changed_ns = 0

    @first_step(**CLUSTER_CHOICES, queue=(*QUEUES, "long"), pause_ms=PAUSES_MS)
    def begin(self, templates, spare_count, is_full, percentages, other_profile, queue, pause_ms):
        self.patches.enter_context(smallest_sample(spare_count))
        self.config, self.plugins = scheduler_config(percentages, other_profile, **QUEUES[queue])
        self.templates = [template.pod(f"template{number}") for number, template in enumerate(templates)]
        self.pause_ms = pause_ms
        for resource, obj in exclusive_storage().items():
            self.create(resource, obj)
        self.shapes = {name: NodeShape(zone=zone) for name, zone in zip(NODE_NAMES[:3], ZONES * 2)}
        for node in (*spare_nodes(spare_count), *(shape.node(name) for name, shape in self.shapes.items())):
            self.create("nodes", node)
        for pod in first_pods() if is_full else ():
            self.create("pods", pod)
        if queue == "long":
            self.patches.enter_context(patch.object(screen, "REPORTED_PODS_MAX", 0))
            for number in range(8):
                self.create("pods", Template("99", 0, "c", ()).pod(f"{BALLAST}{number}"))
        self.start_scheduler()

    def teardown(self):
        self.patches.close()

    # -- time, and the scheduler's process

    @step(3, pause_ms=PAUSES_MS)
    def set_pause(self, pause_ms):
        self.pause_ms = pause_ms

    @step(3, seconds=(1, 1, 3, 11))
    def wait(self, seconds):
        self.run(seconds * SECOND)

    @step(0.5)
    def wait_for_flush(self):
        if not self.scheduler.link.trouble:  # a refused request would be repeated many times
            self.run(340 * SECOND)

    @change(4, trouble=("", "", *UnreliableLink.TROUBLES))
    def set_trouble(self, trouble):
        self.scheduler.link.set_trouble(trouble)

    @change(0.4)
    def restart_scheduler(self):
        self.scheduler.link.cut()
        self.scheduler.stop()
        self.start_scheduler()

    # -- nodes and other objects

    @change(4, name=NODE_NAMES, zone=ZONES)
    def add_node(self, name, zone):
        """A node that returns under its name finds its Pods and nominations."""
        if name not in self.shapes:
            self.shapes[name] = NodeShape(zone=zone)
            self.create("nodes", self.shapes[name].node(name))

    @change(6, name=NODE_NAMES, field=tuple(NODE_VALUES))
    def change_node(self, name, field):
        if name in self.shapes:
            self.shapes[name] = changed_shape(self.shapes[name], field)
            self.replace("nodes", self.shapes[name].node(name))

    @change(2, name=NODE_NAMES)
    def remove_node(self, name):
        if self.shapes.pop(name, None):
            self.server.call(requests.delete("nodes", "", name))

    @change(3, resource=tuple(OBJECT_STATES))
    def change_object(self, resource):
        states = OBJECT_STATES[resource]
        new = states[self.object_changes[resource] % len(states)]
        self.object_changes[resource] += 1
        self.scheduler.note_unhinted_change(*UNHINTED_READERS.get(resource, ()))
        resource = FULL_NAMES.get(resource, resource)
        if new is None:
            self.server.call(requests.delete(resource, "default", name_of(states[0])))
            return
        if not self.server.peek(resource, new["metadata"].get("namespace", ""), name_of(new)):
            self.create(resource, new)
        self.replace(resource, new)

    # -- pending Pods

    @change(14, template=TEMPLATE_NUMBERS, count=(1, 1, 2, 3), is_gated=(*[False] * 7, True))
    def create_pods(self, template, count, is_gated):
        for _ in range(min(count, PENDING_MAX - len(self.pods(is_bound=False)))):
            self.create_pod(template, {"schedulingGates": [{"name": "quota"}]} if is_gated else {})

    @change(2)
    def open_gates(self):
        for pod in [pod for pod in self.pods(is_bound=False) if pod["spec"].get("schedulingGates")][:1]:
            self.patch_pod(pod, {"spec": {"schedulingGates": None}})

    @change(4, choice=CHOICES, is_nominated=BOOLEANS)
    def delete_pending_pod(self, choice, is_nominated):
        for pod in pick(self.pending_pods(is_nominated), choice):
            self.delete_pod(pod, grace_seconds=0)

    @change(1, choice=CHOICES)
    def tolerate(self, choice):
        for pod in pick(self.pods(is_bound=False), choice):
            self.patch_pod(pod, {"spec": {"tolerations": [{"key": "team", "operator": "Exists"}]}})

    @change(1.5, choice=CHOICES, name=(None, *NODE_NAMES))
    def set_nomination(self, choice, name):
        """Another component, such as an autoscaler, may do so."""
        for pod in pick(self.pending_pods(is_nominated=name is None), choice):
            self.patch_pod(pod, {"status": {"nominatedNodeName": name}}, "status")

    @change(1, choice=CHOICES, is_nominated=BOOLEANS, name=NODE_NAMES)
    def bind_by_other_scheduler(self, choice, is_nominated, name):
        for pod in pick([pod for pod in self.pending_pods(is_nominated) if not pod["spec"].get("schedulingGates")], choice):
            self.note_change_of_unbound(pod)
            self.server.call(requests.bind("default", name_of(pod), uid_of(pod), name))

    # -- bound Pods

    @change(6, template=TEMPLATE_NUMBERS, name=NODE_NAMES, priority=(0, 0, 3, 7))
    def create_bound_pod(self, template, name, priority):
        self.create_pod(template, {"nodeName": name, "priority": priority})

    @subtle
    @change(3, choice=CHOICES)
    def report_running(self, choice):
        """The kubelet starts a Pod, or completes its resize."""
        for pod in pick(self.pods(is_bound=True), choice):
            self.report_as_running(pod)

    @change(6, choice=CHOICES, how=("deleted", "deleted", "terminating", "succeeded"))
    def end_pod(self, choice, how):
        for pod in pick(self.pods(is_bound=True), choice):
            if how == "succeeded":
                self.patch_pod(pod, {"status": {"phase": "Succeeded"}}, "status")
            else:
                self.delete_pod(pod, grace_seconds=30 if how == "terminating" else 0)

    @change(3, choice=CHOICES)
    def end_termination(self, choice):
        ending = [pod for pod in self.server.peek_all("pods") if "deletionTimestamp" in pod["metadata"] or is_terminal(pod)]
        for pod in pick(ending, choice):
            self.delete_pod(pod, grace_seconds=0)

    # -- any Pod

    @subtle
    @change(3, choice=CHOICES, is_bound=BOOLEANS)
    def relabel_pod(self, choice, is_bound):
        for pod in pick(self.pods(is_bound), choice):
            self.note_change_of_unbound(pod)
            self.patch_pod(pod, {"metadata": {"labels": {"app": "b" if pod["metadata"]["labels"]["app"] == "a" else "a"}}})

    @change(3, choice=CHOICES, is_bound=BOOLEANS, cpu=("100m", "100m", "2"))
    def resize_pod(self, choice, is_bound, cpu):
        for pod in pick(self.pods(is_bound), choice):
            self.resize(pod, cpu)

    # -- helpers

    def start_scheduler(self):
        self.scheduler = CheckedScheduler(self.kernel, self.server, self.config, self.plugins)
        self.scheduler.start()

    def note_change_of_unbound(self, pod):
        """Upstream wakes no other Pod when one that is nominated or assumed changes, or is bound by another scheduler."""
        holds_room = pod["status"].get("nominatedNodeName") or uid_of(pod) in self.scheduler.assumed
        if holds_room and "nodeName" not in pod["spec"]:
            self.scheduler.note_unhinted_change(ANY_PLUGIN)

    def run(self, duration_ns):
        if duration_ns:
            virtual.run(self.kernel, until_ns=self.kernel.now_ns + duration_ns)

    def pods(self, is_bound):
        alive = [pod for pod in self.server.peek_all("pods") if not is_terminal(pod) and not name_of(pod).startswith(BALLAST)]
        return [pod for pod in alive if ("nodeName" in pod["spec"]) == is_bound]

    def pending_pods(self, is_nominated):
        return [pod for pod in self.pods(is_bound=False) if pod["status"].get("nominatedNodeName") or not is_nominated]

    def create(self, resource, obj):
        metadata = {key: value for key, value in obj["metadata"].items() if key != "uid"}
        self.server.call(requests.create(resource, metadata.get("namespace", ""), obj | {"metadata": metadata}))

    def replace(self, resource, obj):
        stored = self.server.peek(resource, obj["metadata"].get("namespace", ""), name_of(obj))
        metadata = stored["metadata"] | obj["metadata"]
        stored = self.server.call(requests.update(resource, obj | {"metadata": metadata}))
        if "status" in obj:
            self.server.call(requests.update_status(resource, stored, obj["status"]))

    def create_pod(self, template, fields):
        """A Pod takes the lowest free name, so names return with a new uid."""
        taken = set(map(name_of, self.server.peek_all("pods")))
        name = next(name for number in range(len(taken) + 1) if (name := f"p{number}") not in taken)
        pod = self.templates[template]
        self.create("pods", pod | {"metadata": pod["metadata"] | {"name": name}, "spec": pod["spec"] | fields})

    def patch_pod(self, pod, body, subresource=""):
        self.server.call(requests.patch("pods", "default", name_of(pod), body, "strategic", subresource))

    def resize(self, pod, cpu):
        self.note_change_of_unbound(pod)
        self.patch_pod(pod, {"spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": cpu}}}]}}, "resize")

    def report_as_running(self, pod):
        (container,) = pod["spec"]["containers"]
        state = {"name": container["name"], "image": container["image"], "ready": True, "resources": container["resources"]}
        start_time = pod["status"].get("startTime") or format_time(self.kernel.now_ns)
        self.patch_pod(pod, {"status": {"phase": "Running", "startTime": start_time, "containerStatuses": [state]}}, "status")

    def delete_pod(self, pod, grace_seconds):
        self.server.call(requests.delete("pods", "default", name_of(pod), gracePeriodSeconds=grace_seconds))
