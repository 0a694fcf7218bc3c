"""Every public call that takes a user's function or class accepts annotations that only a type checker can resolve."""

import importlib.util
import sys
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypedDict

import numpy as np
import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis.stateful import rule, run_state_machine_as_test

import kubesim
from kubesim import Allocator, BatchQueue, Cluster, Quorum, SchedulingEngine, SteppedReplay, whatif
from kubesim.kubelet.models.default import DefaultModel
from kubesim.quorum import Recorder
from kubesim.scheduler import ScalarPlugin
from kubesim.testing import ClusterMachine, QuorumMachine, builders, explore, explore_quorum

if TYPE_CHECKING:
    from typing import Any as Unknown

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore", "ignore:.*does nothing")]
JOBS = [{"arrival": number, "duration": 60, "cpu": 1} for number in range(4)]
LONG_THEN_SHORT = [{"arrival": 0, "duration": 100, "cpu": 8}, {"arrival": 9, "duration": 9, "cpu": 8}]
CALLS = []


def as_function(body):
    def typed(*arguments: Unknown, **options: np.NoSuchType) -> Unknown[int] | None:
        CALLS.append(body)
        return body(*arguments, **options)

    return typed


def as_object(body):
    @dataclass
    class Typed:
        unused: Unknown = None

        def __call__(self, *arguments: Unknown, **options: Unknown) -> Unknown:
            CALLS.append(body)
            return body(*arguments, **options)

    return Typed()


def nothing(*arguments, **options):
    return None


def always(*arguments):
    return True


def best_fit(pod, nodes):
    return pod.request("cpu") - nodes.free("cpu")


def plugin_calling(code):
    class Typed(ScalarPlugin):
        name = "Typed"
        unused: Unknown

        def filter_node(self, pod: Unknown, node: Unknown) -> Unknown:
            return code()

    return Typed


def model_calling(code):
    class Typed(DefaultModel):
        unused: Unknown

        def __init__(self, *arguments: Unknown) -> Unknown:
            super().__init__(*arguments)
            code()

    return Typed()


def class_calling(code):
    class Typed:
        unused: Unknown

        def reconcile(self, client: Unknown, namespace: Unknown, name: Unknown) -> Unknown:
            return code()

    return Typed


def with_pod(**options):
    cluster = Cluster(nodes=2, **options)
    cluster.apply(builders.pod("web"))
    return cluster


def on_cluster(use):
    with with_pod() as cluster:
        use(cluster)
        cluster.run_for("5s")


def on_quorum(use):
    with Quorum(members=1) as quorum:
        use(quorum)
        quorum.run_for("1s")


def as_variant(**options):
    """Replay with these options, and send them to a worker."""
    kubesim.replay(JOBS, 2, **options)
    assert len(kubesim.compare({"plain": {}, "typed": options}, trace=JOBS, nodes=2, seeds=2, workers="serial").runs) == 4


def with_controller(reconcile, **options):
    def scenario(cluster: Unknown) -> Unknown:
        cluster.add_controller("ConfigMap", reconcile, **options)
        cluster.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}})
        cluster.run_until_converged()

    return scenario


def record(recorder):
    with recorder.record("reconcile", 1, 2, 3):
        pass
    recorder.check()


def call_webhook(respond):
    pods = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}
    hook = {"name": "typed.example.com", "clientConfig": {"url": "https://typed/"}, "rules": [pods]}
    hook |= {"sideEffects": "None", "admissionReviewVersions": ["v1"]}
    configuration = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration", "webhooks": [hook]}
    cluster = Cluster(nodes=1)
    cluster.webhooks.register("https://typed/", respond)
    cluster.apply(configuration | {"metadata": {"name": "typed"}}, builders.pod("web"))


def admit(review):
    return {**review, "response": {"uid": review["request"]["uid"], "allowed": True}}


def step_environment(reward):
    from kubesim.studies.environment import SchedulingEnv

    environment = SchedulingEnv(JOBS, 2, reward=reward)
    environment.reset(seed=0)
    environment.step(0)


def compare_metric(metric):
    comparison = kubesim.compare({"a": {}, "b": {"queue": "fifo"}}, trace=JOBS, nodes=2, seeds=2, workers="serial", metrics={"one": metric})
    assert comparison.runs["one"] == [1] * 4


def branch(simulation, typed):
    assert simulation.branch(typed(always), progress=typed(nothing))
    assert simulation.branches([typed(always)]) == [True]


def step_through(**options):
    stepped = SteppedReplay(JOBS, 2, **options)
    decision = stepped.reset()
    while decision is not None:
        decision = stepped.step()
    assert stepped.results().jobs["outcome"] == ["finished"] * len(JOBS)


def add_operator(typed):
    kopf = pytest.importorskip("kopf")

    def handlers() -> Unknown:
        @kopf.on.create("pods")
        def on_create(name: Unknown, **_: Unknown) -> Unknown:
            code()
            names.append(name)

    code = typed(nothing)
    names = []
    on_cluster(lambda cluster: cluster.add_operator(typed(handlers)))
    assert names == ["web"]


def run_machine(base, start, code):
    class Typed(base):
        unused: Unknown
        fault_kinds = ()

        def setup(self) -> Unknown:
            start(self)

        @rule()
        def act(self) -> Unknown:
            code()

        def check_converged(self) -> Unknown:
            super().check_converged()
            code()

    quick = settings(max_examples=2, stateful_step_count=3, deadline=None, derandomize=True, phases=[Phase.generate])
    run_state_machine_as_test(Typed, settings=settings(quick, suppress_health_check=list(HealthCheck)))


def set_demand(cluster, demand):
    cluster.apply(builders.deployment("shop"))
    cluster.set_demand("Deployment", "shop", cpu=demand)
    cluster.run_for("1m")


def execute(cluster, respond):
    kubernetes = pytest.importorskip("kubernetes")

    def ping():
        with kubernetes.client.ApiClient() as connection:
            call = kubernetes.client.CoreV1Api(connection).connect_get_namespaced_pod_exec
            return kubernetes.stream.stream(call, "web", "default", command=["ping"], stdout=True)

    cluster.on_exec("ping", respond)
    assert cluster.run_until_converged().spawn(ping).join("1m") == "pong"


def sweep(typed):
    function = typed(lambda size, seed: {"double": 2 * size})
    assert kubesim.sweep(function, {"size": [1, 2]}, workers="serial")["double"] == [2, 4]


def schedule(engine):
    for name in "ab":
        engine.add_node(builders.node(name))
    engine.schedule(builders.pod("web"))


def put(quorum):
    quorum.client().put("key", "value")


# Each use gets a function that wraps plain code in typed code.
USES = {
    "at": lambda typed: on_cluster(lambda cluster: cluster.at("1s", typed(nothing))),
    "every": lambda typed: on_cluster(lambda cluster: cluster.every("1s", typed(nothing))),
    "run_until": lambda typed: on_cluster(lambda cluster: cluster.run_until(typed(always))),
    "spawn": lambda typed: on_cluster(lambda cluster: cluster.spawn(typed(nothing))),
    "watch": lambda typed: on_cluster(lambda cluster: cluster.watch("Pod", typed(nothing))),
    "set_demand": lambda typed: on_cluster(lambda cluster: set_demand(cluster, typed(lambda seconds: 1))),
    "on_exec": lambda typed: on_cluster(lambda cluster: execute(cluster, typed(lambda call: "pong"))),
    "add_operator": add_operator,
    "ClusterMachine": lambda typed: run_machine(ClusterMachine, lambda self: with_controller(typed(nothing))(self.cluster), typed(nothing)),
    "QuorumMachine": lambda typed: run_machine(QuorumMachine, lambda self: self.quorum.spawn(typed(put), self.quorum), typed(nothing)),
    "branch": lambda typed: branch(with_pod(), typed),
    "Quorum.branch": lambda typed: branch(Quorum(members=1), typed),
    "SteppedReplay.branch": lambda typed: branch(SteppedReplay(JOBS, 2), typed),
    "SteppedReplay with a score": lambda typed: step_through(score=typed(best_fit)),
    "SteppedReplay with a plugin": lambda typed: step_through(scheduler_plugins=[plugin_calling(typed(nothing))]),
    "SteppedReplay with a queue": lambda typed: step_through(queue=BatchQueue(rank=typed(lambda jobs, now: jobs.arrival))),
    "SteppedReplay with a speed": lambda typed: step_through(speed=typed(lambda *arguments: 1)),
    "add_controller": lambda typed: on_cluster(with_controller(typed(nothing))),
    "add_controller with a class": lambda typed: on_cluster(with_controller(class_calling(typed(nothing)))),
    "watches": lambda typed: on_cluster(with_controller(nothing, watches={"Pod": typed(lambda *arguments: [])})),
    "webhooks.register": lambda typed: call_webhook(typed(admit)),
    "fork": lambda typed: with_pod(score=typed(best_fit)).run_for("5s").fork().run_for("5s"),
    "SchedulingEngine": lambda typed: schedule(SchedulingEngine(score=typed(best_fit))),
    "model": lambda typed: as_variant(model=model_calling(typed(nothing))),
    "score": lambda typed: as_variant(score=typed(best_fit)),
    "per_node": lambda typed: as_variant(score=kubesim.per_node(typed(best_fit))),
    "scheduler_plugins": lambda typed: as_variant(scheduler_plugins=[plugin_calling(typed(nothing))]),
    "policy": lambda typed: as_variant(policy=typed(nothing)),
    "rank": lambda typed: as_variant(queue=BatchQueue(rank=typed(lambda jobs, now: jobs.arrival))),
    "Allocator": lambda typed: as_variant(queue=Allocator(typed(nothing))),
    "speed": lambda typed: as_variant(speed=typed(lambda *arguments: 1)),
    "restart_cost": lambda typed: kubesim.replay(LONG_THEN_SHORT, 1, queue="srtf", restart_cost=typed(lambda *arguments: 1)),
    "progress": lambda typed: whatif.drain(with_pod(), "node-1", progress=typed(nothing)),
    "metrics": lambda typed: compare_metric(typed(lambda results: 1)),
    "reward": lambda typed: step_environment(typed(lambda *arguments: 0.0)),
    "sweep": sweep,
    "explore": lambda typed: explore(typed(with_controller(typed(nothing))), [typed(always)], max_runs=3, accept=["idle"]),
    "explore_quorum": lambda typed: explore_quorum(typed(lambda quorum: quorum.spawn(typed(put), quorum).join("1m")), max_runs=3),
    "Quorum.run_until": lambda typed: on_quorum(lambda quorum: quorum.run_until(typed(always))),
    "Quorum.recorder": lambda typed: on_quorum(lambda quorum: record(quorum.recorder(class_calling(typed(nothing))))),
    "Recorder": lambda typed: record(Recorder(class_calling(typed(nothing)))),
}


@pytest.mark.parametrize("typed", [as_function, as_object])
@pytest.mark.parametrize("use", USES)
def test_typed_code_is_called(use, typed):
    CALLS.clear()
    USES[use](typed)
    assert CALLS or use.endswith(("branch", "metrics", "sweep"))  # these call a copy, and check its result


@dataclass(frozen=True, slots=True)
class Settings:
    factor: int = 3
    table: Unknown = None


class Pair(NamedTuple):
    first: Unknown
    second: int


class Row(TypedDict):
    value: Unknown


class Sized(Protocol):
    size: Unknown


class Scaler:
    offset: Unknown = 1

    @property
    def one(self) -> Unknown:
        return self.offset

    @staticmethod
    @lru_cache
    def factorial(number: Unknown) -> Unknown:
        return number * Scaler.factorial(number - 1) if number else 1


def scaled[Number: Unknown](size: Number, seed: Unknown, *, sign: Unknown = 1) -> Row:
    pair = Pair(Scaler.factorial(size), Scaler().one)
    assert Sized
    return Row(value=sign * pair.first * pair.second * Settings().factor)


@pytest.mark.parametrize("workers", ["serial", 2])
@pytest.mark.parametrize("function", [scaled, partial(scaled, sign=1)])
def test_a_sweep_with_typed_classes_takes_more_seeds(function, workers, tmp_path):
    for seeds in (1, 2):
        assert kubesim.sweep(function, {"size": [3]}, seeds=seeds, workers=workers, output=tmp_path)["value"] == [18] * seeds
    with pytest.raises(NameError):  # the user's function is unchanged
        _ = scaled.__annotations__


STUDY = """
from dataclasses import dataclass
from typing import NamedTuple, TypedDict

{decorator}
class Options({base}):
    table: Unknown
    factor: int = {factor}

def run(size: Unknown, seed):
    return dict(value=size * {factor_of})
"""
CLASSES = {
    "plain": {"decorator": "", "base": "", "factor_of": "Options.factor"},
    "dataclass": {"decorator": "@dataclass", "base": "", "factor_of": "Options(None).factor"},
    "NamedTuple": {"decorator": "", "base": "NamedTuple", "factor_of": "Options(None).factor"},
    "TypedDict": {"decorator": "", "base": "TypedDict", "factor_of": "Options(factor=3)['factor']"},
}


@pytest.mark.parametrize("kind", CLASSES)
def test_a_sweep_resumes_after_a_comment_but_not_after_a_new_default(kind, tmp_path, monkeypatch):
    def run(folder, text):
        path = tmp_path / folder / "my_study.py"
        path.parent.mkdir()
        path.write_text(text)
        spec = importlib.util.spec_from_file_location("my_study", path)
        module = importlib.util.module_from_spec(spec)
        monkeypatch.setitem(sys.modules, "my_study", module)
        spec.loader.exec_module(module)
        return kubesim.sweep(module.run, {"size": [2]}, workers="serial", output=tmp_path / "runs")["value"]

    assert run("first", STUDY.format(factor=3, **CLASSES[kind])) == [6]
    assert run("second", "# A comment.\n" + STUDY.format(factor=3, **CLASSES[kind])) == [6]
    with pytest.raises(ValueError, match="another study"):
        run("third", STUDY.format(factor=4, **CLASSES[kind]))
