"""A user's subclass may have any private name."""

import ast
import dataclasses
import inspect

import pytest
from hypothesis import settings
from hypothesis.stateful import rule, run_state_machine_as_test

from kubesim import Cluster, SchedulingEngine, SteppedReplay
from kubesim.kubelet.models.default import DefaultModel
from kubesim.scheduler.framework.scalar_plugin import ScalarPlugin
from kubesim.scheduler.plugins.gpu_devices import GpuDevices
from kubesim.studies.environment import SchedulingEnv
from kubesim.testing import ClusterMachine, QuorumMachine, builders


def attributes_used_by(cls):
    nodes = ast.walk(ast.parse(inspect.getsource(cls)))
    return {node.attr for node in nodes if isinstance(node, ast.Attribute) and ast.unparse(node.value) in ("self", "cls", "type(self)")}


@pytest.mark.parametrize("cls", [ClusterMachine, QuorumMachine, ScalarPlugin, GpuDevices, DefaultModel, SchedulingEnv])
def test_a_base_class_uses_no_ordinary_private_name(cls):
    bases = [base for base in cls.__mro__ if base.__module__.startswith("kubesim.")]
    private = {name for base in bases for name in attributes_used_by(base) if name.startswith("_")}
    assert not {name for name in private if not name.startswith(("__", "_kubesim"))}


@pytest.mark.slow
@pytest.mark.parametrize("base", [ClusterMachine, QuorumMachine])
@pytest.mark.filterwarnings("ignore:no example so far has spawned")
def test_a_machine_leaves_the_helpers_of_its_subclass_alone(base):
    calls = []

    class Helped(base):
        fault_kinds = ()

        def _record(self, name):
            calls.append(name)

        _checkpoint = _finish = _converge = _turns = _drawn_options = _record

        @rule()
        def act(self):
            self._checkpoint("act")

        def check_converged(self):
            self._drawn_options("check")

    run_state_machine_as_test(Helped, settings=settings(max_examples=3, stateful_step_count=5, deadline=None, database=None))
    assert set(calls) == {"act", "check"}


def test_a_cluster_leaves_the_helpers_of_its_subclass_alone():
    class Started(Cluster):
        _is_copy = True

        def _start(self):
            return self.apply(builders.pod("web"))

    cluster = Started(nodes=1)
    cluster._start()
    assert cluster.run_until_converged().get("Pod", "web")["status"]["phase"] == "Running"
    with pytest.raises(TypeError, match="config"):
        Started(config=cluster.config, nodes=2)


def test_an_engine_leaves_the_helpers_of_its_subclass_alone():
    bound = []

    class Notes(ScalarPlugin):
        name = "Notes"

        def post_bind(self, *arguments):
            bound.append("plugin")

    class Helped(SchedulingEngine):
        def _post_bind(self):
            bound.append("subclass")

    engine = Helped(scheduler_plugins=[Notes])
    engine.add_node(builders.node())
    engine.schedule(builders.pod())
    assert bound == ["plugin"]


def test_a_stepped_replay_leaves_the_attributes_of_its_subclass_alone():
    class Helped(SteppedReplay):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self._warnings = []

    stepped = Helped([{"arrival": 0, "duration": 60, "cpu": 1}], 1)
    stepped.reset()
    assert stepped.step(0) is None
    assert stepped.results().jobs["state"] == ["Completed"]


def test_the_printed_steps_of_a_failure_can_be_pasted():
    state = ClusterMachine()
    state._drawn_options = {"seed": 7, "shuffle_ties": False}
    assert state.cluster.config.seed == 7
    state._checkpoint()
    state.teardown()


def test_a_model_leaves_the_helpers_of_its_subclass_alone():
    class Helped(DefaultModel):
        def _known(self):
            return self.image("web")

    assert Helped()._known() == DefaultModel().image("web")


def test_a_model_can_be_rebuilt_from_its_fields():
    model = DefaultModel(seed=3)
    assert DefaultModel(**{each.name: getattr(model, each.name) for each in dataclasses.fields(model)}) == model


def test_a_used_model_can_be_rebuilt_from_its_attributes():
    model = DefaultModel(seed=3)
    image = model.image("web")
    assert DefaultModel(**vars(model)).image("web") == image


def test_a_model_does_not_hide_the_post_init_of_a_mixin():
    class Named:
        def __post_init__(self):
            self.name = f"model-{self.seed}"

    @dataclasses.dataclass
    class NamedModel(DefaultModel, Named):
        pass

    assert NamedModel(seed=3).name == "model-3"
