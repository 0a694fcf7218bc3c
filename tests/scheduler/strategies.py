"""Small clusters with everything that plugins look at, from few values so that things collide.

A Pod has a hundred choices. Hypothesis would spend five times as long on drawing them as the scheduler on deciding, so they come from
a seed. ``draw`` is a function that makes the choices in a value.
"""

from hypothesis import strategies as st

from kubesim.testing.generate.choices import MERGED, OneOf, maybe, rarely
from tests.property.seeded import SEEDS, drawing
from tests.scheduler.builders import node, pod
from tests.scheduler.random_clusters import HOST, PREFERRED, REQUIRED

KEYS = ("zone", "disk", "size")
VALUES = ("a", "b", "3", "12", "")
EFFECTS = ("NoSchedule", "NoExecute", "PreferNoSchedule")
IMAGES = ("app:1", "db:2", "web:latest")
EXTRA = ("ephemeral-storage", "example.com/gpu", "hugepages-2Mi")
NAMES = tuple(f"n{index}" for index in range(6))

KEY = OneOf(*KEYS)
VALUE = OneOf(*VALUES)
TAINT = OneOf(*(f"{key}={value}:{effect}" for key in KEYS for value in VALUES for effect in EFFECTS))
NODE = {
    "cpu": OneOf("3500m", OneOf("0", "1", "2", "16")),
    "memory": OneOf("8Gi", OneOf("0", "1Gi", "2Gi", "32Gi")),
    "pods": OneOf("110", "110", OneOf("0", "1", "3")),
    "labels": dict.fromkeys(KEYS, OneOf(VALUE, maybe("a"))),
    "taints": [rarely(TAINT)] * 2,
    "unschedulable": rarely(False, True),
    "images": dict.fromkeys(IMAGES, maybe(1, 10_000_000, 40_000_000, 500_000_000, 2_000_000_000)),
    "extra": dict.fromkeys(EXTRA, maybe("1", "2", "1Gi")),
}

TOLERATION = {
    "key": maybe("", *KEYS, "node.kubernetes.io/unschedulable"),
    "operator": maybe("", "Exists", "Equal"),
    "value": maybe(VALUE),
    "effect": maybe("", *EFFECTS),
}
SET_EXPRESSION = {"key": KEY, "operator": OneOf("In", "NotIn", "Exists", "DoesNotExist"), "values": [VALUE, maybe(VALUE)]}
EXPRESSION = OneOf(SET_EXPRESSION, SET_EXPRESSION, {"key": KEY, "operator": OneOf("Gt", "Lt"), "values": [VALUE]})
FIELD = {"key": "metadata.name", "operator": OneOf("In", "NotIn"), "values": [OneOf(*NAMES, "ghost")]}
NODE_TERM = {"matchExpressions": [maybe(EXPRESSION)] * 2, "matchFields": maybe([maybe(FIELD)] * 2)}
NODE_AFFINITY = {
    REQUIRED: maybe({"nodeSelectorTerms": [NODE_TERM, maybe(NODE_TERM)]}),
    PREFERRED: maybe([maybe({"weight": OneOf(0, OneOf(*range(101)), 100), "preference": NODE_TERM})] * 3),
}

CPU_AND_MEMORY = {"cpu": maybe("0", "100m", "250m", "1", "1500m", "3"), "memory": maybe("0", "1Mi", "123456789", "200Mi", "1Gi", "3Gi")}
PORT = {"hostPort": OneOf(80, 443), "hostIP": OneOf("", "0.0.0.0", "10.0.0.1", "::"), "protocol": OneOf("TCP", "UDP")}
CONTAINER = {
    "name": "c",
    "image": OneOf(*IMAGES, "web", "registry:5000/web"),
    "resources": {"requests": {**CPU_AND_MEMORY, MERGED: rarely(dict.fromkeys(EXTRA, maybe("0", "1", "1Gi")))}},
    "ports": [rarely(PORT)] * 2,
}

POD_LABELS = {"app": OneOf("a", maybe("b")), "tier": maybe("a", "b")}
POD_EXPRESSION = {"key": OneOf("app", "tier"), "operator": OneOf("In", "NotIn"), "values": ["a", maybe("b", "c")]}
TOPOLOGY = {
    "topologyKey": OneOf("zone", "disk", HOST),
    "labelSelector": OneOf(OneOf(None, {}), {"matchLabels": POD_LABELS}, {"matchExpressions": [POD_EXPRESSION]}),
}
SPREAD_CONSTRAINT = {
    **TOPOLOGY,
    "maxSkew": OneOf(1, 1, 2, 3),
    "whenUnsatisfiable": OneOf("DoNotSchedule", "ScheduleAnyway"),
    "minDomains": maybe(1, 2, 3),
    "nodeAffinityPolicy": maybe("Honor", "Ignore"),
    "nodeTaintsPolicy": maybe("Honor", "Ignore"),
    "matchLabelKeys": maybe(["tier"]),
}
POD_TERM = {**TOPOLOGY, "namespaces": rarely(["default"], ["other"]), "namespaceSelector": rarely({}, {"matchLabels": {"a": "b"}})}
POD_AFFINITY = {
    REQUIRED: maybe([maybe(POD_TERM)] * 2),
    PREFERRED: maybe([maybe({"weight": OneOf(*range(1, 101)), "podAffinityTerm": POD_TERM})] * 2),
}
SPEC = {
    "containers": [CONTAINER, rarely(CONTAINER)],
    "initContainers": rarely([maybe({**CONTAINER, "restartPolicy": maybe("Always")})] * 2),
    "overhead": rarely({"cpu": "10m", "memory": "1Mi"}),
    "resources": rarely({"requests": CPU_AND_MEMORY}),
    "tolerations": maybe([maybe(TOLERATION)] * 3),
    "nodeSelector": rarely(dict.fromkeys(KEYS, rarely("a", VALUE))),
    "affinity": maybe({"nodeAffinity": maybe(NODE_AFFINITY), "podAffinity": maybe(POD_AFFINITY), "podAntiAffinity": maybe(POD_AFFINITY)}),
    "topologySpreadConstraints": maybe([maybe(SPREAD_CONSTRAINT)] * 2),
    "priority": maybe(0, 0, 10),
}
BOUND_METADATA = {"namespace": rarely("other"), "deletionTimestamp": rarely("2025-01-01T00:00:00Z")}


def draw_node(draw, name):
    return node(name, **draw(NODE))


def draw_pod(draw, name):
    return pod(name, labels=draw(POD_LABELS)) | {"spec": draw(SPEC)}


def draw_cluster(draw):
    """Return nodes, and Pods that are bound to them or to one that is not there. Some Pods are terminating, or in another namespace."""
    names = sorted(NAMES, key=lambda _: draw(OneOf(*range(100))))[: draw(OneOf(0, 1, 2, 3, 4, 5, 6, 6))]
    bound = [draw_pod(draw, f"b{index}") for index in range(draw(OneOf(*range(9))))]
    for each in bound:
        each["spec"]["nodeName"] = draw(OneOf(*names, "ghost"))
        each["metadata"] |= draw(BOUND_METADATA)
    return [draw_node(draw, name) for name in names], bound


DRAWS = SEEDS.map(drawing)
specs = DRAWS.map(lambda draw: draw(SPEC))


def nodes(names):
    return st.builds(draw_node, DRAWS, names)


def pods(names):
    return st.builds(draw_pod, DRAWS, names)


def clusters():
    return DRAWS.map(draw_cluster)
