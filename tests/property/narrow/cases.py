"""Draws a *narrow case*: one small workload, and ten steps that repeat only two obstacles, two faults and two changes.

A rare failure needs three things at once: an *obstacle* to a write, a *fault* of a node, and a *change* of a Pod or of its owner.
A lifecycle draws from hundreds of steps, and seldom brings a given three together. Leaving most of them out is known as swarm testing.
"""

from functools import partial
from typing import NamedTuple

from kubesim.kernel import Stream
from kubesim.testing import builders
from kubesim.testing.generate import specs
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely, resolve
from kubesim.testing.generate.specs import FLAG, manifest
from kubesim.testing.generate.steps import NAMESPACE, Step
from kubesim.testing.generate.themes import ANY, _edit, _fault, _mark, _remove
from tests.property.controllers.races import TIME_OUTS, lag
from tests.property.controllers.templates import with_drawn_template

STEP_COUNT = 10
PAUSES = OneOf("0s", "2ms", "1s", "1s", "3s", "6s", "20s", "60s", "100s")
LOCAL = {"control_planes": 1, "watch_latency": OneOf("1ms", "1ms", "700ms")}
# Here the latency is that of the whole network. At 700 ms, a round trip would outlast etcd's election timeout.
HA = {"control_planes": 3, "watch_latency": OneOf("1ms", "1ms", "20ms")}
OPTIONS = {
    "nodes": 2,
    "shuffle_ties": FLAG,
    "kubernetes_version": OneOf("1.34", "1.36", "1.37"),
    MERGED: OneOf(*[LOCAL] * 7, HA),  # an HA case costs several times as much
}


class Case(NamedTuple):
    options: dict  # the arguments of ``Cluster``
    objects: list[dict]  # the workload, and then what it needs or what refers to it
    steps: list[Step]  # for ``perform_any``


# -- objects


def template(annotations=None, **spec):
    delays = {"kubesim.dev/stop-delay": OneOf("0s", "10s"), "kubesim.dev/ready-after": OneOf("0s", "5s")}
    return {"metadata": {"labels": specs.LABELS, "annotations": delays | (annotations or {})}, "spec": builders.pod(**spec)["spec"]}


def workload(kind, **spec):
    return manifest("apps/v1", kind, {"selector": specs.SELECTOR, "template": template(), **spec})


def job():
    ending = {"kubesim.dev/run-for": "uniform(5s, 90s)", "kubesim.dev/exit-code": "choice(60%: 0, 40%: 1)"}
    modes = OneOf({}, {"podReplacementPolicy": "Failed"}, {"completionMode": "Indexed", "backoffLimitPerIndex": 1})
    spec = {"template": template(ending, restartPolicy="Never"), "completions": 3, "parallelism": 2, MERGED: modes}
    return manifest("batch/v1", "Job", spec)


SURGE_OR_GAP = (builders.rolling(surge=1, unavailable=0), builders.rolling(surge=0, unavailable=1))
RECREATE = {"type": "Recreate"}
MOUNTING_TEMPLATE = template(volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "a"}}])
DEPLOYMENT = [workload("Deployment", replicas=OneOf(1, 2), strategy=OneOf(RECREATE, *SURGE_OR_GAP))]
# A second Pod, or a surge, would rightly wait for ever for the volume.
DEPLOYMENT_WITH_CLAIM = [
    workload("Deployment", replicas=1, strategy=RECREATE, template=MOUNTING_TEMPLATE),
    manifest("v1", "PersistentVolumeClaim", specs.CLAIM_SPEC),
]
STATEFUL_SET = workload(
    "StatefulSet",
    replicas=OneOf(1, 2),
    podManagementPolicy=maybe("Parallel"),
    volumeClaimTemplates=[{"metadata": {"name": "data"}, "spec": specs.CLAIM_SPEC}],
    persistentVolumeClaimRetentionPolicy={"whenScaled": specs.RETENTION, "whenDeleted": specs.RETENTION},
)
DAEMON_SET = workload("DaemonSet", updateStrategy=OneOf(*SURGE_OR_GAP))
OBJECTS = OneOf(DEPLOYMENT, OneOf(DEPLOYMENT, DEPLOYMENT_WITH_CLAIM), [STATEFUL_SET], [STATEFUL_SET], [DAEMON_SET], [job()])

# -- steps; each item of these lists is drawn anew for each step that repeats it

WRITES = (
    "CREATE pods", "DELETE pods", "UPDATE pods", "CREATE pods/binding", "UPDATE pods/status", "UPDATE pods/status", "UPDATE nodes",
    "UPDATE nodes/status", "UPDATE nodes/status",
)  # fmt: skip
STORAGE_WRITES = (
    "CREATE volumeattachments", "DELETE volumeattachments", "UPDATE volumeattachments/status", "CREATE persistentvolumes",
    "UPDATE persistentvolumeclaims",
)  # fmt: skip
OUTAGE = OneOf("5s", "70s")
COMPONENTS = ("kube-controller-manager", "kube-scheduler", "kube-apiserver")
HOST = OneOf("master-1", "master-2", "master-3")
HA_OBSTACLES = [
    *(_fault("crash", "pause", component=each, host=HOST, duration=OUTAGE) for each in (*COMPONENTS, "etcd")),
    *(_fault(kind, host=HOST, duration=OUTAGE) for kind in ("fail-host", "pause-host", "isolate-host")),
    _fault("lose-quorum", duration=OUTAGE),
]
SOME_NODE = {"node": ANY, "duration": OneOf("5s", "40s", "100s", "400s", None)}
FAULTS = [
    *(_fault(kind, **SOME_NODE) for kind in ("fail-node", "shutdown-node", "partition") * 2),
    *(_fault(kind, **SOME_NODE) for kind in ("lose-lease", "disk-pressure", "drain-node")),
    *(_fault(kind, component="kubelet", **SOME_NODE) for kind in ("crash", "pause")),
]


def obstacles_for(objects, options):
    has_storage = "ReadWriteOnce" in repr(objects)
    writes = WRITES + STORAGE_WRITES if has_storage else WRITES
    obstacles = [("refuse", each) for each in writes]
    obstacles += [_fault("crash", "pause", component=each, duration=OUTAGE) for each in COMPONENTS]
    if options["control_planes"] > 1:
        return obstacles + HA_OBSTACLES * 2
    # Only a local control plane lets a test get between the apiserver and the built-in controllers or the kubelets.
    kinds = ["Pod", "Node", objects[0]["kind"]]
    if has_storage:
        kinds += ["VolumeAttachment", "PersistentVolumeClaim"]
    lost_responses = _fault("lost-answer", verbs=["create", "update", "patch", "delete"], probability=0.5, duration=OUTAGE)
    return [*obstacles, *map(lag, kinds), lost_responses, ("time-out-kubelets", TIME_OUTS)]


def changes_for(main):
    kind = main["kind"]
    if kind == "Job":
        update = _edit(kind, suspend=FLAG)
        scale = _edit(kind, parallelism=OneOf(0, 1, 2))
    else:
        update = _edit(kind, template={"metadata": {"annotations": {"version": OneOf("0", "1", "2")}}})
        scale = update if kind == "DaemonSet" else _edit(kind, replicas=OneOf(*range(main["spec"]["replicas"] + 1)))
    replace = OneOf(_remove(kind), ("add", main))
    delete = OneOf(("remove", "Pod", ANY, {}), ("evict", ANY))
    force = ("remove", "Pod", ANY, {"gracePeriodSeconds": 0})
    disown = _mark("Pod", ownerReferences=None)
    hold = OneOf(("hold", "Pod", ANY), ("hold", "Pod", ANY), ("release",))
    common = [update, scale, replace, delete, force, disown, hold]
    return [*common, *common, _edit("Pod", activeDeadlineSeconds=1), ("remove", "Namespace", NAMESPACE, {})]


def any_two(stream, values):
    shuffled = list(values)
    stream.shuffle(shuffled)
    return OneOf(*shuffled[:2])


def draw_case(seed):
    stream = Stream(seed, "narrow case")
    draw = partial(resolve, stream)
    options = draw(OPTIONS) | {"seed": seed}
    objects = draw(OBJECTS) + draw([rarely(builders.service("a", namespace=NAMESPACE))])
    objects[0] = with_drawn_template(objects[0], partial(resolve, Stream(seed, "template")))
    obstacle = any_two(stream, obstacles_for(objects, options))
    fault = any_two(stream, FAULTS)
    change = any_two(stream, changes_for(objects[0]))
    # An obstacle at the very beginning meets the creation of the first Pods.
    timed_changes = [maybe(("0s", obstacle))]
    timed_changes += [(PAUSES, OneOf(obstacle, obstacle, ("allow",), fault, fault, change, change, change))] * STEP_COUNT
    steps = [Step(pause, operation, tuple(arguments)) for pause, (operation, *arguments) in draw(timed_changes)]
    return Case(options, objects, steps[:STEP_COUNT])
