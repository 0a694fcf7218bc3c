"""Changes of lifecycles that come while a controller's cache lags, or while a kubelet cannot write.

Independent draws seldom put a change into such a window, and the code that copes with it runs nowhere else.
"""

from kubesim.testing.generate import specs
from kubesim.testing.generate.choices import OneOf, maybe
from kubesim.testing.generate.themes import ANY, DELETE_POD, NODE_FAILURE, POD_LOSS, _edit, _fault, _mark, _remove, _then
from kubesim.testing.invariants.state import RESOURCES

WORKLOADS = ("Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job")
# The time-outs of each kubelet's next requests, in order.
TIME_OUTS = [OneOf("none", "before the write", "before the write", "after the write")] * 4
KUBELET_OBSTACLE = OneOf(
    ("refuse", OneOf("DELETE pods", "DELETE pods", "UPDATE pods/status", "UPDATE nodes/status")),
    ("time-out-kubelets", TIME_OUTS),
    _fault("partition", node=ANY, duration=maybe("20s", "100s")),
)


def lag(kind, delay="10s"):
    """The controllers get the next event of a kind late, and so all that follow it."""
    return _fault("delay-event", resource=RESOURCES[kind], delay=delay, duration="3s")


def in_a_row(*changes, first_after="1s"):
    """Return the arguments of ``_then`` for changes that are 2 ms apart, after a first pause."""
    pauses = [first_after] + ["2ms"] * (len(changes) - 1)
    return [part for timed_change in zip(pauses, changes, strict=True) for part in timed_change]


def orphan_of_a_deleted_owner(owner):
    """The cache still has an owner that is deleted, or replaced by a namesake, when one of its children becomes an orphan."""
    kind = owner["kind"]
    disown = _mark("ReplicaSet" if kind == "Deployment" else "Pod", ownerReferences=None)
    add_owner = ("add", owner)
    while_the_cache_lags = in_a_row(lag(kind), _remove(kind), add_owner, disown)
    return _then(*while_the_cache_lags, *in_a_row(add_owner, first_after="40s"))


def late_extension():
    """A Job's time to live grows just before it ends."""
    spec = {"ttlSecondsAfterFinished": 30, "backoffLimit": 0, "template": specs._job_template("Never", "5s")}
    job = specs.manifest("batch/v1", "Job", spec, "brief")
    extend = _edit("Job", "brief", ttlSecondsAfterFinished=300)
    unseen_extension = in_a_row(lag("Job", delay="40s"), extend, first_after="25s")
    return _then(*in_a_row(("add", job)), *unseen_extension)


def races(name, theme):
    """Return the changes for one theme."""
    found = [_then(*in_a_row(KUBELET_OBSTACLE, OneOf(DELETE_POD, POD_LOSS, NODE_FAILURE, theme.changes)))] * 2
    if name in RESOURCES:
        unseen_change = in_a_row(OneOf(lag(name), lag("Pod")), theme.changes)
        found.append(_then(*unseen_change, *in_a_row(theme.changes)))
    if name in WORKLOADS:
        found.append(OneOf(orphan_of_a_deleted_owner(theme.objects[0]), late_extension() if name == "Job" else found[-1]))
    if name == "Node":  # a Pod runs on a node that the controllers do not know yet
        found.append(_then(*in_a_row(lag("Node", delay="90s"), ("add-node-with-pod",))))
    if name == "Secret":  # a dependent gets an owner that the controllers do not know yet
        own_by_newest_pod = ("own", ANY, "Pod", -1, False)
        found.append(_then(*in_a_row(lag("Pod"), ("add", specs.pod()), own_by_newest_pod)))
    return OneOf(*found)
