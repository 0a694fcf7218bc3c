"""Users' attributes and objects may have names that kubesim uses too, such as those of the clock and the measured usage."""

import pytest

from kubesim import SchedulingEngine
from kubesim.scheduler import Plugin, Prepared, ScalarPlugin, Scope
from kubesim.testing import builders


@pytest.mark.parametrize("value", [5, 1 / 3, -1, None])
def test_a_subclass_of_the_engine_keeps_its_own_virtual_seconds(value):
    class Timed(SchedulingEngine):
        pass

    engine = Timed()
    engine.virtual_seconds = value
    with engine.trial():
        engine.virtual_seconds = 7
    assert engine.virtual_seconds is value


@pytest.mark.parametrize("resource", ["NodeMetrics", "loads.example.com"])
@pytest.mark.parametrize("fields", [{"usage": 0.9}, {"containers": 3}, {"containers": ["main"]}])
def test_a_watched_object_may_have_any_shape(resource, fields):
    class NeedsObject(ScalarPlugin):
        name = "NeedsObject"
        watched_api_resources = ("NodeMetrics", "loads.example.com")

        def filter_node(self, pod, node):
            return None if self.objects.get(resource, node.name) else "node(s) had no object"

    engine = SchedulingEngine(scheduler_plugins=[NeedsObject])
    engine.add_node(builders.node("only", cpu="4", memory="8Gi", pods="10"))
    engine.set_object(resource, {"metadata": {"name": "only"}, **fields})
    assert engine.schedule(builders.pod("a")).node_name == "only"


def test_a_plugin_with_only_a_pre_filter_may_have_an_attribute_named_version():
    class Versioned(Plugin):
        name = "Versioned"
        version = "1.2"
        extends = frozenset({"preFilter"})
        filter_scope = Scope.CLUSTER

        def pre_filter(self, pod):
            return Prepared(None)

    engine = SchedulingEngine(scheduler_plugins=[Versioned])
    engine.add_node(builders.node("only", cpu="1", memory="1Gi", pods="9"))
    assert "Insufficient cpu" in engine.schedule(builders.pod("large", cpu="2")).message


def test_the_constructor_does_not_call_getattr_of_a_subclass():
    class Tagged(SchedulingEngine):
        def __init__(self, **tags):
            super().__init__()
            self.tags = tags

        def __getattr__(self, name):
            return self.tags[name]

    assert Tagged(team="a").team == "a"
