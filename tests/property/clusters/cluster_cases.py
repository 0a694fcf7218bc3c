"""Draws a *tiny cluster*: two to four nodes, a few options, a small workload, about eight steps, and a *twin*.

The twin is a second run of the case that differs in one of these ways, and ``cluster_checks.py`` says what must stay the same:

- "quiet" also reads the cluster, splits its runs, goes on in forks, and may have a passive option.
- "saved" goes on in a saved and loaded cluster.
- "hosts" has several control planes, whose hosts fail.

The workload is that of a narrow case, or a whole lifecycle. Only the first is *steady*: its end state does not depend on any timing.
"""

from functools import partial
from typing import NamedTuple

from kubesim.kernel import Stream
from kubesim.testing import builders
from kubesim.testing.generate.choices import OneOf, maybe, rarely, resolve
from kubesim.testing.generate.lifecycles import lifecycle
from kubesim.testing.generate.steps import NAMESPACE, Step
from kubesim.testing.generate.themes import ANY, _edit, _fault
from tests.cluster.specimens import definition, kite
from tests.property.clusters.cluster_options import HOSTS, OPTIONS, PASSIVE_OPTIONS
from tests.property.clusters.cluster_steps import LOOKS
from tests.property.controllers.further_themes import ALL_THEMES
from tests.property.narrow.cases import COMPONENTS, FAULTS, OBJECTS, OUTAGE, WRITES, any_two
from tests.property.studies.replay_cases import Tightest, source_of

# A run on several control planes costs as much as five others.
TWINS = OneOf(*["quiet"] * 7, *["saved"] * 6, "hosts")
HAS_HOSTS = OneOf(True, *[False] * 11)
PAUSES = OneOf("0s", "0s", "2ms", "300ms", "1500ms", "5s", "20s", "70s", "400s")
LIFECYCLE_STEP_COUNT = 5


class Case(NamedTuple):
    """``twin_options`` are added to the twin's. Only the twin performs the steps whose operation is "twin"."""

    options: dict
    steps: list[Step]
    twin: str
    twin_options: dict
    is_steady: bool

    def __str__(self):
        arguments = ", ".join(f"{name}={source_of(value)}" for name, value in self.options.items())
        return "\n".join([f"Cluster({arguments})  # the twin: {self.twin} {self.twin_options}", *map(str, self.steps)])


def call(method, *arguments, **options):
    """Return the step that calls a method of ``Cluster``."""
    return "call", method, arguments, options


def on_node(method, **options):
    return "call-on-node", method, ANY, options


DURATION = OneOf("300ms", "5s", "20s", "70s", "400s")
SIZE = OneOf(1, 2, 3)
# Each of its Pods needs a node of its own, so some wait, or make an autoscaler add nodes.
LARGE = builders.deployment("large", namespace=NAMESPACE, cpu="4100m")
LARGE["spec"]["replicas"] = OneOf(1, 3, 5)
CUSTOM = call("apply", definition(), kite(size=SIZE))
NEIGHBOURS = [maybe(("add", builders.service("a", namespace=NAMESPACE))), rarely(("add", LARGE)), maybe(CUSTOM)]
OPERATIONS = [
    call("add_nodes", 1),
    ("remove-node", ANY),
    ("renew-node", ANY, DURATION),
    on_node("cordon"),
    on_node("drain", timeout="1m"),
    on_node("restore_node"),
    on_node("slow_disk", duration=DURATION),
    on_node(OneOf("fail_node", "shutdown_node", "partition"), duration=maybe(DURATION)),
    call("heal"),
    CUSTOM,
    ("converge",),
    ("connect", ANY),
    OneOf(*FAULTS),
    OneOf(*FAULTS),
    call("crash", OneOf(*COMPONENTS), OUTAGE),
    _fault("pause", component=OneOf(*COMPONENTS), duration=OUTAGE),
    _fault("lose-quorum", duration=OUTAGE),
    _fault("memory-pressure", node=ANY, fill=100, duration=DURATION),
    _fault("flap-node", node=ANY, duration=DURATION),
    _fault("random-failures", mtbf="3m", mttr="30s", duration="5m"),
    _fault("image-pull-error", image="*", duration=DURATION),
    _fault("crash-loop", "oom", selector="app", namespace=NAMESPACE, duration=DURATION),
    _fault("kill-pods", selector="app", namespace=NAMESPACE),
]
# A saved cluster has no code.
CODE_OPERATIONS = [
    ("add-static-pod", ANY),
    ("add-controller",),
    ("add-timer", OneOf("at", "every"), OneOf("70s", "7m")),
    ("refuse", OneOf(*WRITES)),
]


def host_faults(options):
    """The first control plane is the one that a careless loop or ``next`` picks, so it fails most often."""
    masters = [f"master-{number}" for number in range(1, options.get("control_planes", 1) + 1)]
    master = OneOf("master-1", *masters)
    return OneOf(
        _fault("fail-host", "pause-host", "isolate-host", host=OneOf(master, master, "lb-1"), duration="20s"),
        _fault("fail-host", "pause-host", "isolate-host", host=master, duration=OUTAGE),
        _fault("crash", "pause", component=OneOf(*COMPONENTS), host=master, duration=OUTAGE),
        _fault("slow-host", host=master, latency="50ms", duration="20s"),
    )


def steady_changes(main):
    kind = main["kind"]
    pod_loss = OneOf(("remove", "Pod", ANY, {"gracePeriodSeconds": rarely(0)}), ("evict", ANY))
    if kind == "Job":
        return pod_loss
    update = _edit(kind, "a", template={"metadata": {"annotations": {"version": OneOf("1", "2")}}})
    scale = update if kind == "DaemonSet" else _edit(kind, "a", replicas=OneOf(*range(main["spec"]["replicas"] + 1)))
    return OneOf(update, scale, pod_loss)


def draw_options(stream, has_hosts):
    options = {}
    for _ in range(stream.below(5)):
        for name, value in resolve(stream, OneOf(*OPTIONS)).items():
            options[name] = options.get(name, {}) | value if name == "kubelet" else value
    if options.get("autoscaler") == "karpenter":  # those of an earlier draw are the other autoscaler's
        options.pop("autoscaler_options", None)
    if options.get("scheduler_plugins") == [Tightest]:  # ``Cluster`` refuses a second source of scores
        options.pop("score", None)
    if has_hosts and options.get("watch_latency") == "1s":  # no leader would be elected, and ``Cluster`` says so
        del options["watch_latency"]
    return options


def _step(pause, change):
    operation, *arguments = change
    return Step(pause, operation, tuple(arguments))


def _steady_steps(stream):
    """Return the steps that create the objects, and some that change them."""
    draw = partial(resolve, stream)
    objects = draw(OBJECTS)
    creations = [("add", builders.namespace(NAMESPACE)), ("await-account",), *(("add", each) for each in objects), *draw(NEIGHBOURS)]
    changes = draw([(PAUSES, steady_changes(objects[0]))] * stream.below(4))
    return [_step("0s", each) for each in creations], [_step(*each) for each in changes]


def _lifecycle_steps(stream, seed):
    steps = lifecycle(resolve(stream, OneOf(*ALL_THEMES)), seed, LIFECYCLE_STEP_COUNT, ALL_THEMES)
    return steps[:-LIFECYCLE_STEP_COUNT], steps[-LIFECYCLE_STEP_COUNT:]


def _twin_changes(twin, twin_options):
    if twin == "quiet":
        return [("look", OneOf(*LOOKS))] * 4 + [maybe(("fork",)), rarely(("fork",))]
    if twin == "saved":
        return [("load",), rarely(("load",))]
    return [host_faults(twin_options), maybe(host_faults(twin_options))]


def draw_case(seed):
    """Return the case of a seed."""
    stream = Stream(seed, "tiny cluster")
    draw = partial(resolve, stream)
    twin = draw(TWINS)
    has_hosts = twin != "hosts" and draw(HAS_HOSTS)
    has_any_hosts = has_hosts or twin == "hosts"
    options = {"nodes": draw(OneOf(2, 2, 3, 4)), "seed": stream.below(5), **draw_options(stream, has_any_hosts)}
    twin_options = draw({"quiet": OneOf({}, PASSIVE_OPTIONS), "saved": {}, "hosts": HOSTS}[twin])
    if twin == "saved":
        options |= draw(OneOf({}, {}, PASSIVE_OPTIONS))
    is_steady = has_any_hosts or draw(OneOf(True, True, False))
    creations, changes = _steady_steps(stream) if is_steady else _lifecycle_steps(stream, seed)

    operation = any_two(stream, OPERATIONS if twin == "saved" else OPERATIONS + CODE_OPERATIONS)
    if has_hosts:
        options |= draw(HOSTS)
        operation = OneOf(operation, operation, host_faults(options), OneOf(CUSTOM, call("crash", "kube-apiserver", OUTAGE)))
    others = [_step(*each) for each in draw([(PAUSES, operation)] * (2 + stream.below(3)))]
    others += [Step("0s", "twin", tuple(each)) for each in draw(_twin_changes(twin, twin_options))]
    for step in others:
        changes.insert(stream.below(len(changes) + 1), step)
    return Case(options, creations + changes, twin, twin_options, is_steady)


def smaller_cases(case):
    """Yield the case without one option, one field of the kubelet, one step or one pause."""
    for part in ("options", "twin_options"):
        options = getattr(case, part)
        for name in [name for name in options if name not in ("nodes", "seed")]:
            yield case._replace(**{part: _without_key(options, name)})
    for name in case.options.get("kubelet", ()):
        yield case._replace(options=case.options | {"kubelet": _without_key(case.options["kubelet"], name)})
    for index, step in reversed(list(enumerate(case.steps))):
        before, after = case.steps[:index], case.steps[index + 1 :]
        yield case._replace(steps=before + after)
        if step.pause != "0s":
            yield case._replace(steps=[*before, Step("0s", step.operation, step.arguments), *after])


def _without_key(mapping, key):
    return {name: value for name, value in mapping.items() if name != key}
