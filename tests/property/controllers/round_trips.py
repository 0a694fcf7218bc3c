"""Lifecycles in which each mutable field makes *round trips*: it is changed while its object is at work, and restored after a pause.

For example, ``replicas`` goes 3, 5, 3, 5, 3. So an edit is undone in each direction, and one is repeated. Independent draws seldom do
that. What a controller has wrongly kept from an edit shows only when it next acts, so each edit is followed by work that the field governs.
"""

from collections import Counter, defaultdict
from functools import partial
from random import Random
from typing import Any, NamedTuple

from kubesim._core.observe.tally import WriteObserver
from kubesim.api import meta
from kubesim.cluster.applying.apply import USER
from kubesim.kernel import Stream
from kubesim.testing import builders
from kubesim.testing.generate import specs
from kubesim.testing.generate.choices import MERGED, OneOf, maybe, resolve
from kubesim.testing.generate.lifecycles import _as_steps
from kubesim.testing.generate.specs import GOOD_VERSIONS, LABELS, SELECTOR, manifest, workload
from kubesim.testing.generate.steps import NAMESPACE, Step
from kubesim.testing.generate.themes import _edit, _then
from kubesim.testing.invariants.job_terms import is_decided
from kubesim.testing.invariants.terms import field

PAUSES = OneOf("2ms", "1s", "3s", "8s")  # before an edit, so that it meets what the last step has begun
WAIT = ("wait",)  # the checks run before each step


class Trip(NamedTuple):
    """The round trips of the field at ``path``, which begin and end at ``home``. No value of ``away`` is one of ``home``."""

    path: str
    home: Any
    away: Any
    work: Any = WAIT  # follows each edit but the last
    last_work: Any = None  # follows the last edit, if that needs other work
    beside: Any = {}  # noqa: RUF012 (the fields of the spec without which this one has no effect)
    tied: Any = None  # returns the fields of the spec that must change together with a value
    target: tuple[str, str] | None = None  # the kind and the name of the edited object, if it is not the main one


class Theme(NamedTuple):
    """The first of ``objects`` is the main one. If it ``is_renewed``, each trip gets a new one, since it would end too soon."""

    objects: list
    trips: list[Trip]
    is_renewed: bool = False
    options: Any = None  # of the cluster, beside the drawn ones

    @property
    def kind(self):
        return self.objects[0]["kind"]


def waits(*pauses):
    return _then(*(part for pause in pauses for part in (pause, WAIT)))


def in_turn(*changes):
    return _then(*(part for change in changes for part in ("1s", change)))


def nested(path, value):
    first, _, rest = path.partition(".")
    return {first: nested(rest, value) if rest else value}


def revised(version):
    """Return a template that is seldom the one in use."""
    annotations = version["metadata"]["annotations"] | {"revision": OneOf(*"123456789")}
    return version | {"metadata": version["metadata"] | {"annotations": annotations}}


FIRST, SECOND, THIRD = GOOD_VERSIONS
BROKEN = specs.VERSIONS.values[-1]
OWN_POD = OneOf(0, 1)  # by position; the stray Pod is listed last
LOSE_POD = ("remove", "Pod", OWN_POD, {})
REPLACE_POD = in_turn(LOSE_POD, waits("20s"))
NEW_POD = in_turn(("remove", "Pod", OWN_POD, {"gracePeriodSeconds": 0}), waits("12s", "20s"))
SIZE = Trip("spec.replicas", OneOf(2, 3), OneOf(0, 1, 4, 5), waits("20s"), REPLACE_POD)
READINESS = Trip("spec.minReadySeconds", None, OneOf(20, 30), NEW_POD)
TEMPLATE = Trip("spec.template", OneOf(FIRST, SECOND), OneOf(THIRD, BROKEN), OneOf(REPLACE_POD, waits("40s")), REPLACE_POD)
STRAY = manifest("v1", "Pod", FIRST["spec"], "stray", metadata={"labels": {"app": "b"}})
MEMBERSHIP = Trip("metadata.labels.app", "b", "a", waits("3s"), target=("Pod", "stray"))


def roll(kind):
    return _edit(kind, template=OneOf(*map(revised, GOOD_VERSIONS)))


def finished_roll(kind):
    return in_turn(_edit(kind, template=revised(FIRST)), waits("40s"))


def observed_roll(kind):
    return in_turn(roll(kind), waits("3s", "70s"))


def history(kind):
    """A lower limit trims at once. A higher one needs further revisions."""
    return Trip("spec.revisionHistoryLimit", OneOf(None, 2), OneOf(0, 1), finished_roll(kind), in_turn(*[finished_roll(kind)] * 2))


def rolling_update(kind, strategy, other_type):
    """Return the trips of a strategy with ``maxSurge`` and ``maxUnavailable``. A DaemonSet may have only one of them."""
    work = observed_roll(kind)
    limit = partial(Trip, work=work, beside={strategy: builders.rolling(1, 0)})

    def other_limit(name, value):
        return nested(f"{strategy}.rollingUpdate.{name}", 0 if value else 1)

    return [
        Trip(f"spec.{strategy}", OneOf(builders.rolling(1, 0), builders.rolling(0, 1)), {"type": other_type, "rollingUpdate": None}, work),
        limit(f"spec.{strategy}.rollingUpdate.maxSurge", OneOf(0, 1), OneOf(2, "100%"), tied=partial(other_limit, "maxUnavailable")),
        limit(f"spec.{strategy}.rollingUpdate.maxUnavailable", 1, OneOf(2, "100%"), tied=partial(other_limit, "maxSurge")),
    ]


def replicated(kind):
    trips = [SIZE, READINESS, TEMPLATE, MEMBERSHIP]
    if kind == "ReplicationController":
        relabel = partial(nested, "template.metadata.labels.app")
        trips.append(Trip("spec.selector.app", "a", "c", REPLACE_POD, tied=relabel))
    return Theme([workload(kind, {}, replicas=3), STRAY], trips)


def deployment():
    stall = in_turn(_edit("Deployment", template=revised(BROKEN)), waits("30s", "30s", "70s"), finished_roll("Deployment"))
    deadline = {"progressDeadlineSeconds": 40}
    trips = [
        SIZE._replace(work=OneOf(waits("20s"), roll("Deployment"))),
        READINESS,
        TEMPLATE,
        history("Deployment"),
        Trip("spec.paused", None, True, in_turn(roll("Deployment"), waits(OneOf("3s", "70s"))), stall, deadline),
        Trip("spec.progressDeadlineSeconds", 40, OneOf(100, None), stall),
        *rolling_update("Deployment", "strategy", "Recreate"),
    ]
    return Theme([workload("Deployment", {}, replicas=3)], trips)


def stateful_set():
    work = observed_roll("StatefulSet")
    shrink = in_turn(_edit("StatefulSet", replicas=2), waits("40s"), _edit("StatefulSet", replicas=3), waits("40s"))
    rolling = {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
    retention = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": specs.RETENTION, "whenDeleted": specs.RETENTION}}
    trips = [
        SIZE._replace(work=waits("70s"), beside=retention),
        READINESS,
        TEMPLATE._replace(away=THIRD),  # as upstream, a broken Pod would hold up every later update
        history("StatefulSet"),
        Trip("spec.ordinals", OneOf(None, {"start": 0}), {"start": OneOf(1, 8)}, waits("70s"), REPLACE_POD, retention),
        Trip("spec.updateStrategy", rolling, specs.ON_DELETE, work),
        Trip("spec.updateStrategy.rollingUpdate.partition", 0, OneOf(1, 2, 5), in_turn(work, OneOf(WAIT, REPLACE_POD)), work),
        Trip("spec.persistentVolumeClaimRetentionPolicy.whenScaled", "Retain", "Delete", shrink),
        Trip("spec.persistentVolumeClaimRetentionPolicy.whenDeleted", "Retain", "Delete", waits("20s")),
    ]
    claims = [{"metadata": {"name": "data"}, "spec": specs.CLAIM_SPEC}]
    options = {"serviceName": "a", "podManagementPolicy": maybe("Parallel"), "volumeClaimTemplates": claims}
    return Theme([workload("StatefulSet", {}, replicas=3, **options)], trips)


def gated_stateful_set():
    trip = Trip("spec.updateStrategy.rollingUpdate.maxUnavailable", 1, OneOf(2, "100%"), observed_roll("StatefulSet"))
    main = workload("StatefulSet", {}, replicas=3, serviceName="a", podManagementPolicy=maybe("Parallel"))
    return Theme([main], [trip], options={"feature_gates": {"MaxUnavailableStatefulSet": True}})


def daemon_set():
    node = partial(Trip, work=waits("40s"), target=("Node", "node-1"))
    toleration = {"key": "dedicated", "operator": "Exists"}
    taint = {"key": "dedicated", "effect": "NoExecute"}
    tainted = in_turn(_edit("Node", "node-2", taints=[taint]), waits("70s"), _edit("Node", "node-2", taints=None))
    trips = [
        READINESS,
        TEMPLATE,
        history("DaemonSet"),
        *rolling_update("DaemonSet", "updateStrategy", "OnDelete"),
        Trip("spec.template.spec.nodeSelector", None, {"kubernetes.io/hostname": "node-2"}, waits("70s")),
        Trip("spec.template.spec.tolerations", None, [toleration], tainted),
        node("spec.taints", None, [taint]),
        node("metadata.labels.disk", None, "broken"),
    ]
    term = {"matchExpressions": [{"key": "disk", "operator": "DoesNotExist"}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}
    return Theme([workload("DaemonSet", {}, template=specs.template(affinity=affinity))], trips)


def job_template(run_time, exit_code="0"):
    annotations = {"kubesim.dev/run-for": run_time, "kubesim.dev/exit-code": exit_code, "kubesim.dev/stop-delay": OneOf("0s", "10s")}
    return {"metadata": {"labels": LABELS, "annotations": annotations}, "spec": FIRST["spec"] | {"restartPolicy": "Never"}}


def job():
    """Its Pods end and fail, but it has more to do than a trip takes, unless ``last_work`` ends it."""
    per_index = {"completionMode": "Indexed", "backoffLimitPerIndex": 5}
    modes = OneOf({}, {"completionMode": "Indexed"}, per_index)
    template = job_template("uniform(10s, 60s)", OneOf("0", "choice(75%: 0, 25%: 1)"))
    spec = {"completions": 40, "parallelism": 2, "backoffLimit": 40, "template": template, **specs.REPLACEMENT, MERGED: modes}
    elastic = {"completionMode": "Indexed", "template": job_template("choice(40%: 5s, 60%: 1h)")}
    failing = {"parallelism": 1, "template": job_template("50s", "1")}
    hopeless = {**per_index, "backoffLimitPerIndex": 0, **failing}
    brief = {"completions": 1, "template": job_template("1s")}
    stopping = {"template": job_template("1h")}
    deadline = {"activeDeadlineSeconds": maybe(70)}
    late = waits("70s", "70s")
    resume = in_turn(_edit("Job", suspend=False), waits("20s"))
    trips = [
        Trip("spec.suspend", OneOf(None, False), True, waits(OneOf("3s", "20s", "40s")), waits("20s", "70s"), deadline),
        Trip("spec.suspend", True, False, waits(OneOf("3s", "20s", "40s")), late, {"suspend": True, **deadline}),
        Trip("spec.parallelism", OneOf(2, 3), OneOf(0, 1, 4), waits("20s"), waits("20s", "40s")),
        Trip("spec.completions", 8, OneOf(4, 5), waits("20s"), beside=elastic, tied=partial(nested, "parallelism")),
        Trip("spec.template.spec.nodeSelector", None, {"disk": "ssd"}, last_work=resume, beside={"suspend": True}),
        Trip("spec.podReplacementPolicy", "TerminatingOrFailed", "Failed", in_turn(LOSE_POD, waits("3s", "40s")), beside=stopping),
        *in_both_orders(Trip("spec.activeDeadlineSeconds", OneOf(None, 400), 70, last_work=late, beside=stopping)),
        *in_both_orders(Trip("spec.backoffLimit", 4, OneOf(0, 1), last_work=late, beside=failing)),
        *in_both_orders(Trip("spec.maxFailedIndexes", OneOf(None, 4), OneOf(0, 1), last_work=late, beside=hopeless)),
        *in_both_orders(Trip("spec.ttlSecondsAfterFinished", OneOf(None, 400), 70, last_work=late, beside=brief)),
    ]
    return Theme([manifest("batch/v1", "Job", spec)], trips, is_renewed=True)


def in_both_orders(trip):
    """A limit can end an object only once, after the last edit."""
    return [trip, trip._replace(home=trip.away, away=trip.home)]


def cron_job():
    def running_for(run_time, exit_code="0"):
        return {"spec": {"backoffLimit": 0, "template": job_template(run_time, exit_code)}}

    minute = waits("70s")
    minutes = waits("70s", "70s")
    overlapping = {"jobTemplate": running_for("85s")}
    trips = [
        Trip("spec.schedule", "* * * * *", OneOf("*/2 * * * *", "0 0 * * *"), minutes),
        Trip("spec.timeZone", None, "Asia/Kathmandu", minutes, beside={"schedule": "*/2 * * * *"}),
        Trip("spec.suspend", OneOf(None, False), True, minute, minutes),
        Trip("spec.jobTemplate", running_for("5s"), running_for("8s", "1"), minute),
        Trip("spec.concurrencyPolicy", "Allow", OneOf("Forbid", "Replace"), minutes, beside=overlapping),
        Trip("spec.startingDeadlineSeconds", None, 15, minutes, beside={**overlapping, "concurrencyPolicy": "Forbid"}),
        Trip("spec.successfulJobsHistoryLimit", 2, OneOf(0, 1), minute, minutes),
        Trip("spec.failedJobsHistoryLimit", 2, OneOf(0, 1), minute, minutes, {"jobTemplate": running_for("5s", "1")}),
    ]
    return Theme([manifest("batch/v1", "CronJob", {"schedule": "* * * * *", "jobTemplate": running_for("5s")})], trips, is_renewed=True)


BACKEND = workload("Deployment", {}, replicas=3, template=SECOND)


def service():
    web = {"name": "web", "port": 80, "targetPort": "http"}
    work = OneOf(waits("3s"), in_turn(LOSE_POD, waits("3s")))
    trips = [
        Trip("spec.selector", LABELS, OneOf({"app": "b"}, None), work),
        Trip("spec.ports", [web], OneOf([web | {"targetPort": 80}], [web, {"name": "admin", "port": 81}]), work),
        Trip("spec.publishNotReadyAddresses", None, True, in_turn(LOSE_POD, waits("3s"))),
        Trip("spec.trafficDistribution", None, OneOf("PreferSameZone", "PreferSameNode"), work),
        Trip("spec.type", "ClusterIP", "LoadBalancer", work),
        Trip("metadata.labels.tier", None, "front", work),
        MEMBERSHIP,
    ]
    return Theme([manifest("v1", "Service", {"selector": LABELS, "ports": [web]}), BACKEND, STRAY], trips)


def budget():
    work = in_turn(("evict", OWN_POD), waits("3s", "20s"))
    trips = [
        Trip("spec.minAvailable", OneOf(1, "30%"), OneOf(3, "100%"), work, beside={"maxUnavailable": None}),
        Trip("spec.maxUnavailable", OneOf(1, "50%"), OneOf(0, "100%"), work, beside={"minAvailable": None}),
        Trip("spec.selector", SELECTOR, {"matchLabels": {"app": "b"}}, work),
        Trip("spec.unhealthyPodEvictionPolicy", None, "AlwaysAllow", work),
    ]
    return Theme([manifest("policy/v1", "PodDisruptionBudget", {"selector": SELECTOR, "minAvailable": 1}), BACKEND, STRAY], trips)


def autoscaler():
    def demand(cpu):
        return in_turn(("demand", "Deployment", cpu), waits("70s"))

    def target(utilization):
        return [{"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": utilization}}}]

    prompt = {"scaleDown": {"stabilizationWindowSeconds": 0}}
    disabled = OneOf(*({direction: {"selectPolicy": "Disabled"}} for direction in ("scaleUp", "scaleDown")))
    swing = in_turn(demand("400m"), demand("20m"))
    trips = [
        Trip("spec.minReplicas", 1, OneOf(2, 3), demand("20m"), beside={"behavior": prompt}),
        Trip("spec.maxReplicas", 4, OneOf(2, 3), demand("400m"), beside={"behavior": prompt}),
        Trip("spec.metrics", target(50), target(90), demand("160m"), beside={"behavior": prompt}),
        Trip("spec.behavior", None, disabled, swing, in_turn(demand("400m"), demand("20m"), waits("6m"))),
        Trip("spec.scaleTargetRef.name", "a", "absent", OneOf(demand("20m"), demand("400m"))),
    ]
    spec = builders.autoscaler("a")["spec"] | {"minReplicas": 1, "maxReplicas": 4, "metrics": target(50)}
    return Theme([manifest("autoscaling/v2", "HorizontalPodAutoscaler", spec), workload("Deployment", {}, template=FIRST)], trips)


def quota():
    trips = [Trip("spec.hard.pods", "9", OneOf("2", None), REPLACE_POD)]
    return Theme([manifest("v1", "ResourceQuota", {"hard": {"pods": "9", "services": OneOf("4", "5")}}), BACKEND], trips)


TRIP_THEMES = {
    "Deployment": deployment(),
    "ReplicaSet": replicated("ReplicaSet"),
    "ReplicationController": replicated("ReplicationController"),
    "StatefulSet": stateful_set(),
    "MaxUnavailableStatefulSet": gated_stateful_set(),
    "DaemonSet": daemon_set(),
    "Job": job(),
    "CronJob": cron_job(),
    "Service": service(),
    "PodDisruptionBudget": budget(),
    "HorizontalPodAutoscaler": autoscaler(),
    "ResourceQuota": quota(),
}


def merged(one, other):
    """Join two objects, or two merge patches."""
    if not (isinstance(one, dict) and isinstance(other, dict)):
        return other
    return one | {name: merged(one.get(name), value) for name, value in other.items()}


def round_trips(theme, seed):
    """Return the steps that a seed stands for."""
    draw = partial(resolve, Stream(seed, "round trips"))
    main, *others = draw(theme.objects)
    main = meta.with_metadata(main, annotations={"seed": str(seed)})  # ``check_lifecycle`` derives the cluster's options from this object
    steps = [Step("0s", "add", (builders.namespace(NAMESPACE),)), Step("5s", "add", (main,))]
    steps += [Step("0s", "add", (each,)) for each in others]
    for trip in Random(seed).sample(theme.trips, len(theme.trips)):
        steps += _steps_of(trip, theme, draw)
    return [*steps, Step("1s", "remove", (theme.kind, "a", {}))] if theme.is_renewed else steps


def _steps_of(trip, theme, draw):
    def patch_for(value):
        return merged(nested(trip.path, value), {"spec": trip.tied(value)} if trip.tied else {})

    target = trip.target or (theme.kind, "a")
    home = patch_for(draw(trip.home))
    away = patch_for(draw(trip.away))
    start = merged({"spec": draw(trip.beside)}, home)
    if theme.is_renewed:
        yield Step("0s", "remove", (theme.kind, "a", {}))
        yield Step("2ms", "add", (merged(draw(theme.objects[0]), start),))
    else:
        yield Step(draw(PAUSES), "patch", (*target, start))
    yield Step("8s", "wait", ())
    for body, work in ((away, OneOf(WAIT, trip.work)), (home, trip.work), (away, trip.work), (home, trip.last_work or trip.work)):
        yield Step(draw(PAUSES), "patch", (*target, body))
        yield from _as_steps(draw(PAUSES), draw(work))


class UndoneEdits(WriteObserver):
    """Counts the stored edits that restore a field's previous value while the object is at work, by field and direction."""

    def __init__(self, theme):
        self.counts = Counter()
        self.fields = {((trip.target or (theme.kind,))[0], trip.path) for trip in theme.trips}
        self._values = defaultdict(list)  # by uid and path, those that the field has had

    def on_write(self, time_ns, request, obj, revision):
        if request.user != USER:
            return
        for kind, path in self.fields:
            if kind == obj["kind"]:
                values = self._values[meta.uid_of(obj), path]
                value = field(obj, *path.split("."))
                if values[-1:] != [value]:
                    if values[-2:-1] == [value] and _is_at_work(obj, path):
                        self.counts[kind, path, "up" if _rank(value) > _rank(values[-1]) else "down"] += 1
                    values.append(value)

    def rarer_than(self, minimum):
        """Return each field and direction with fewer undone edits."""
        keys = [(*each, direction) for each in sorted(self.fields) for direction in ("up", "down")]
        return {key: self.counts[key] for key in keys if self.counts[key] < minimum}


def _is_at_work(obj, path):
    return not meta.is_terminating(obj) and (path == "spec.ttlSecondsAfterFinished" or not is_decided(obj))


def _rank(value):
    """Absent is lowest. Values other than numbers have an arbitrary order."""
    return (value or 0, "") if isinstance(value, int | None) else (0, repr(value))
