"""The scheduler's state machines fail when a bug is planted. Each bug replaces one piece of a function's source."""

import inspect
import textwrap

import pytest

from kubesim.scheduler import Scheduler, SchedulingEngine
from kubesim.scheduler.loop import SchedulingLoop
from kubesim.scheduler.placement.sampling import NodeOrder, Sampler
from kubesim.scheduler.plugins.default_preemption import DefaultPreemption
from kubesim.scheduler.preemption.candidates import TrackedBudgets
from kubesim.scheduler.preemption.nominations import Nominations
from kubesim.scheduler.state import NodeTable
from tests.property import test_scheduler_machine

pytestmark = pytest.mark.slow

ENGINE_BUGS = {
    "victims are cached": (DefaultPreemption.post_filter, "if not outcome.node_name:", "if not (outcome.node_name and self.handle.below):"),
    "a budget's status is missed": (TrackedBudgets._on_budget, "self.log.extend(", "list("),
    "the rows of a sample are stale": (Sampler.step, "cached_names is not names", "len(cached_names) < len(names)"),
    "a removed node stays in the order": (NodeOrder.remove, "self._names = None", "pass"),
    "a removed node keeps its images": (NodeTable.remove_node, "self.images.set(row, None)", "pass"),
    "a node's removal is not logged": (NodeTable.remove_node, "self.node_log.append(row)", "pass"),
    "nominated requests miss a node's return": (Nominations._drop_stale, "self._table.label_epoch", "0"),
    "a removed Pod stays nominated": (SchedulingEngine.remove_pod, "self.nominator.remove(info.uid)", "pass"),
}
COMPONENT_BUGS = {
    "a deleted Pod stays nominated": (SchedulingLoop.on_pending_pod_removed, "engine.nominator.remove(info.uid)", "pass"),
    "a deleted preemptor wakes no Pod": (SchedulingLoop.on_pending_pod_removed, "self._wake_after_nomination(info)", "pass"),
    "a Pod deleted in its binding wakes none": (SchedulingLoop.on_pending_pod_removed, "if assumed is not None:", "if False:"),
    "a failed binding wakes no Pod": (SchedulingLoop._on_binding_failed, "if wakes_others and", "if False and"),
    "a failed binding sets no timer": (SchedulingLoop._on_binding_failed, "self.batches.set_timer()", "pass"),
    "a cleared nomination stays": (SchedulingLoop.on_nomination_changed, "self.engine.nominator.remove(new.uid)", "pass"),
    "a cleared nomination wakes no Pod": (SchedulingLoop.on_nomination_changed, "self._wake_after_nomination(old)", "pass"),
    "a Pod bound by another stays nominated": (Scheduler._add_bound, "engine.nominator.remove(uid)", "pass"),
    "a nominated Pod is not updated": (Scheduler._on_pending_pod, "self._update_nominated(info)", "pass"),
    "a refused eviction is not retried": (Scheduler._activate, "self.queue.activate((uid,))", "pass"),
    "the end of a resize is missed": (Scheduler._on_resizing_pod, "self._update_bound(new, new)", "pass"),
}


def plant(monkeypatch, function, old, new):
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1
    defined = {}
    exec(source.replace(old, new), function.__globals__, defined)
    monkeypatch.setattr(function, "__code__", defined[function.__name__].__code__)


def check_engine():
    for cpu, is_brief in (("200m", True), ("2", False)):
        test_scheduler_machine.test_the_same_holds_for_each_feature_after_each_kind_of_change(cpu, is_brief)


@pytest.mark.parametrize("bug", ENGINE_BUGS)
def test_the_engine_machine_fails(bug, monkeypatch):
    plant(monkeypatch, *ENGINE_BUGS[bug])
    with pytest.raises(AssertionError):
        check_engine()


@pytest.mark.parametrize("bug", COMPONENT_BUGS)
def test_the_component_machine_fails(bug, monkeypatch):
    plant(monkeypatch, *COMPONENT_BUGS[bug])
    with pytest.raises(AssertionError):
        test_scheduler_machine.test_the_same_holds_in_every_contest_for_a_node("upstream", pause_ms=100)
