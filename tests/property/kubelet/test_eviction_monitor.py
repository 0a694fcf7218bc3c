"""The checks that a kubelet skips change nothing: a node reports the same, at the same times, as one that checks at every tick."""

from functools import partial

import pytest
from hypothesis import example

from kubesim.api import meta
from kubesim.api.conditions import is_true
from kubesim.apiserver.requests import patch
from kubesim.kernel.time import SECOND
from kubesim.kubelet.models.contract import Image
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely
from tests.kubelet.world import World, container, pod
from tests.property.kubelet.plain_monitor import PlainMonitor
from tests.property.seeded import check_steps, drawing, for_seeds

MI = 1 << 20
MEMORY, DISK = "memory", "ephemeral-storage"
NODE = {"status": {"capacity": {"cpu": "4", "pods": "20", MEMORY: "1000Mi", DISK: "1000Mi"}}}
IMAGES = {"*/big:*": Image(300 * MI), "*/small:*": Image(45 * MI), "*": Image(0)}
SIGNALS = ("memory.available", "nodefs.available")
SOFT = {"eviction_soft": dict.fromkeys(SIGNALS, "350Mi"), "eviction_soft_grace": dict.fromkeys(SIGNALS, OneOf("25s", "90s"))}
CONFIG = {
    MERGED: maybe(SOFT),
    "eviction_hard": rarely({}, {"memory.available": "100Mi"}),
    "eviction_reclaim": maybe(dict.fromkeys(SIGNALS, "150Mi")),
    "eviction_pod_grace_ns_max": maybe(5 * SECOND, 45 * SECOND),
    "eviction_transition_ns": maybe(0, 35 * SECOND),
    "eviction_monitor_ns": rarely(7 * SECOND),
    "image_gc_period_ns": maybe(60 * SECOND),
}
CURVE = OneOf("200Mi", "700Mi", "920Mi", "100Mi+3Mi/s", "0s=0,4s=300Mi", "0s=950Mi,150s=0", "0s=800Mi,30s=400Mi,60s=800Mi,200s=920Mi")
SETTINGS = {
    MERGED: maybe({f"kubesim.dev/usage-{MEMORY}": CURVE}, {f"kubesim.dev/usage-{DISK}.app": CURVE}),
    "kubesim.dev/run-for": OneOf("never", "never", "73.3s"),
    "kubesim.dev/stop-delay": rarely("12.3s", "never"),
}
LIMITS = {"resources": rarely({"limits": {DISK: "250Mi"}})}
CONTAINER = container(image=OneOf(*(f"registry.example/{name}" for name in ("app:1", "big:1", "big:2", "small:1"))), **LIMITS)
SPEC = {
    "containers": [CONTAINER, rarely(container("idle", resources={"limits": {DISK: "900Mi"}}))],
    "priorityClassName": maybe("system-node-critical"),
    "restartPolicy": maybe("Never"),
    "tolerations": [{"operator": "Exists"}],
}
NAME, RESOURCE = OneOf(*"abcd"), OneOf(MEMORY, DISK)
STEP = OneOf(
    *[("create", NAME, SETTINGS, SPEC)] * 4,
    *[("fill", RESOURCE, OneOf(0, 0, 500, 700, 800, 950))] * 4,
    OneOf(("delete", NAME), ("delete", NAME), ("stop_kubelet", OneOf(4.137, 75.137, 310.137), OneOf(True, False))),
    OneOf(("switch", OneOf("fail", "disconnect", "restore", "restore", "reconnect")), ("resize", RESOURCE, OneOf("700Mi", "1400Mi"))),
)
PAUSE = OneOf(0.137, 3.137, 24.137, 130.137, 420.137)  # the fraction keeps a step off the ticks, where either order would be right


class Node:
    """A node with a log of the changes of its pressure, Pods and images. Each step is a method."""

    def __init__(self, config, is_plain):
        self.world = World(images=IMAGES, node=NODE, **config)
        self.agent = self.world.kubelets.node("node-0")
        self.agent.monitor = PlainMonitor(self.agent) if is_plain else self.agent.ensure_monitor()
        self.log = []
        self.latest = {"pressure": (False, False)}
        self.world.server.audit.append(self.on_write)
        self.world.run(0.05)
        self.look_at_images()

    def note(self, subject, *state):
        if self.latest.get(subject) != state:
            self.latest[subject] = state
            self.log.append(((self.world.kernel.now_ns - self.agent.registered_ns) / SECOND, subject, *state))

    def on_write(self, time_ns, request, obj, revision):
        if request.resource == "pods":
            self.note(meta.name_of(obj), obj["status"].get("phase"), obj["status"].get("message"))
        elif request.resource == "nodes":
            self.note("pressure", is_true(obj, "MemoryPressure"), is_true(obj, "DiskPressure"))

    def look_at_images(self):
        self.note("images", self.agent.images.total_bytes // MI)
        self.world.kernel.after(10 * SECOND, self.look_at_images)

    def create(self, name, settings, spec):
        self.delete(name)
        self.world.place(pod(name, annotations=settings, **spec))

    def delete(self, name):
        if self.world.has(name):
            self.world.delete(name, gracePeriodSeconds=0)

    def fill(self, resource, mebibytes):
        self.agent.monitor.reserve(resource, mebibytes * MI)

    def switch(self, method):
        getattr(self.world.kubelets, method)("node-0")

    def stop_kubelet(self, seconds, has_crashed):
        self.agent.disconnect()
        self.agent.stop_kubelet(has_crashed)
        self.world.run(seconds)
        self.agent.reconnect()
        self.agent.resume_kubelet()

    def resize(self, resource, capacity):
        self.world.send(patch("nodes", "", "node-0", {"status": {"capacity": {resource: capacity}}}, "merge", "status"))

    def log_of(self, steps):
        for (method, *arguments), pause in steps:
            getattr(self, method)(*arguments)
            self.world.run(pause)
        self.world.run(320)
        return sorted(self.log, key=lambda entry: entry[:2])


def compare(config, steps):
    assert Node(config, is_plain=False).log_of(steps) == Node(config, is_plain=True).log_of(steps), config


@pytest.mark.sampled(1 / 2)
@for_seeds(25)
@example(seed=3)  # images are collected at a usage between 84 and 85 %
@example(seed=32)  # a collection falls on the instant of a check
@example(seed=52)  # an image becomes unused when its Pod ends
@example(seed=88)  # a check is due for another reason while the pressure is steady
@example(seed=132)  # the usage changes while a threshold is met, and another check is pending
@example(seed=90018)  # a reboot moves the ticks
def test_a_monitor_reports_what_one_does_that_checks_at_every_tick(seed):
    config, steps = drawing(seed)([CONFIG, [(STEP, PAUSE)] * 8])
    check_steps(partial(compare, config), steps)


@pytest.mark.parametrize("seconds_before_reconnecting", [0.137, 3.137, 9.137])
def test_pressure_that_ends_just_before_a_reconnect_lasts_as_long(seconds_before_reconnecting):
    steps = [
        (("fill", MEMORY, 950), 47.137),
        (("switch", "disconnect"), 3.137),
        (("fill", MEMORY, 0), seconds_before_reconnecting),
        (("switch", "reconnect"), 3.137),
    ]
    compare({"eviction_transition_ns": 35 * SECOND}, steps)
