"""The lifecycles notice a bug of each kind in the controllers, by the rule that it breaks."""

import importlib
import inspect
from operator import attrgetter
from textwrap import dedent
from types import CodeType

import pytest

from kubesim.controllers.daemonset import _Sync
from kubesim.testing.generate.lifecycles import lifecycle
from kubesim.testing.generate.steps import Step
from tests.property import test_convergence
from tests.property.controllers.convergence_inputs import lifecycle_count, lifecycle_share
from tests.property.controllers.further_themes import EXTENDED_THEMES
from tests.property.controllers.lifecycle import check_lifecycle
from tests.samples import first_examples, sample_size

pytestmark = pytest.mark.slow

SEEDS = 100
# The rule, the theme, the first seed to try, a function under kubesim.controllers, some of its text, and what replaces that.
BUGS = {
    "surge": ("E4", "Deployment", 2, "deployment.rolling:new_size", "desired + max_surge", "desired + max_surge + 1"),
    "overlap": ("E4", "Deployment", 2, "deployment:_old_pods_running", " + group.terminating", ""),
    "history": ("E16", "Deployment", 2, "deployment.revisions:history_to_delete", "limit is None", "True"),
    "late timer": ("E1", "ReplicaSet", 4, "replicaset:status_counts", "status, wait_ns", "status, wait_ns and wait_ns * 3"),
    "victim": ("E15", "ReplicaSet", 0, "replicaset:_delete_requests", "pods_to_delete(active,", "pods_to_delete(active[:count],"),
    "order": ("E5", "StatefulSet", 0, "statefulset.plan:_Planner.process_replica", "return True", "return False"),
    "retention": ("E6", "StatefulSet", 3, "statefulset.claims:wanted_owner", "if when_deleted", "if when_scaled"),
    "placement": ("E[17]", "DaemonSet", 1, "daemonset.template:Template.fits", "return False, all", "return True, all"),
    "replacement": ("E8", "Job", 7, "job.sync:Sync.scale", "missing -= self.terminating_count", "pass"),
    "limit": ("E18", "Job", 3, "job.sync:Sync.check_outcome", "failed > limit", "failed >= limit > 0"),
    "concurrency": ("E9", "CronJob", 0, "cronjob:_Sync.start_job", 'policy == "Forbid"', "False"),
    "endpoint": ("P1", "Service", 0, "common.service_endpoints:endpoint_of", " and not fields.terminating", ""),
    "rounding": (
        "A15",
        "PodDisruptionBudget",
        4,
        "disruption:expected_pod_counts",
        "(min_available, expected)",
        "(min_available, expected, False)",
    ),
    "metric": (
        "E20",
        "HorizontalPodAutoscaler",
        1,
        "horizontal_pod_autoscaler.evaluation:Evaluation.propose",
        "best[1].replicas < current",
        "False",
    ),
    "no retry": ("N6", "Node", 0, "node_lifecycle:NodeLifecycleController._on_ready_status", "key in self._unmarked", "False"),
    "early timer": ("N8", "Pod", 0, "taint_eviction:TaintEvictionController.reconcile", "seconds * SECOND", "seconds * SECOND // 2"),
    "protection": ("V2", "PersistentVolumeClaim", 0, "volume_protection:_protects", 'not pod["spec"].get("nodeName")', "True"),
    "garbage": ("E10", "Secret", 0, "garbage_collector:_collection_requests", "if live:", "if False:"),
    "usage": ("E22", "ResourceQuota", 9, "common.quota_usage:QuotaUsage.used", " and covers(quota, resource, obj)", ""),
    "deletion": ("E21", "Namespace", 0, "namespace:_DeletionPass.after_pods", "self.items.get(PODS)", "False"),
}
# These need ``StrictMachine``, or a draw of ``races.py``. Each has a part of its message, and then the same columns under its package.
HIDDEN_BUGS = {
    "deleted owner": (
        "is adopted by", "ReplicaSet", 0, "common.ownership:ownership_actions",
        ' or live["metadata"].get("deletionTimestamp")', "", "controllers",
    ),
    "namesake": (
        "is adopted by", "ReplicaSet", 0, "common.ownership:ownership_actions",
        'live["metadata"]["uid"] != metadata["uid"]', "0", "controllers",
    ),
    "unseen owner": ("its living owner", "Secret", 9, "common.confirm:if_gone", "else [Requeue()]", "else then()", "controllers"),
    "unseen node": (
        "is on the existing", "Node", 0, "pod_gc:PodGarbageCollector._collect_orphaned",
        'get("nodes", "", node)', 'get("nodes", "", "other")', "controllers",
    ),
    "swallowed error": (
        "N6", "Node", 0, "node_lifecycle:NodeLifecycleController.reconcile", "]) if labels else", "], retries=False) if 1 else",
        "controllers",
    ),
    "refused deletion": (
        "stays terminating", "ReplicaSet", 0, "worker.status_writer:StatusWriter._on_deleted", '"Conflict")', "outcome.reason)", "kubelet",
    ),
    "partition": (
        "N1", "ReplicaSet", 12, "node_agent:NodeAgent.reconnect", "self._handle_inbox(inbox)", "pass", "kubelet",
    ),
    "leak": ("holds .* CPU", "Job", 0, "node_agent:NodeAgent.tear_down", "self._release(worker)", "pass", "kubelet"),
}  # fmt: skip

# Each shows only where three optional fields meet: claim templates, a retention policy and a first ordinal; or parallel management,
# minReadySeconds and a first ordinal.
BUGS_OF_THREE_FIELDS = {
    "claims": ("E6", "statefulset.claims:in_range", "< start + replicas_of", "< replicas_of"),
    "availability": ("E5", "statefulset.plan:_Planner.are_available_above", "each < self.end", "each < self.end - self.start"),
}


def plant(monkeypatch, place, right, wrong, package="controllers"):
    """Replace a function's code, which also reaches the modules that have imported it by name."""
    module, name = place.split(":")
    function = attrgetter(name)(importlib.import_module(f"kubesim.{package}.{module}"))
    source = dedent(inspect.getsource(function))
    assert source.count(right) == 1, f"{place} has changed; plant the bug anew"
    constants = compile(source.replace(right, wrong), place, "exec").co_consts
    [code] = [each for each in constants if isinstance(each, CodeType) and each.co_name == function.__name__]
    monkeypatch.setattr(function, "__code__", code)


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_noticed(monkeypatch, bug):
    rule, theme, first_seed, *edit = BUGS[bug]
    plant(monkeypatch, *edit)
    with pytest.raises(AssertionError, match=rf"\b{rule}: "):
        for seed in range(first_seed, first_seed + SEEDS):
            check_lifecycle(lifecycle(theme, seed))


@pytest.mark.parametrize("bug", HIDDEN_BUGS)
def test_a_bug_behind_an_exemption_is_noticed(monkeypatch, bug):
    message, theme, first_seed, *edit = HIDDEN_BUGS[bug]
    plant(monkeypatch, *edit)
    with pytest.raises(AssertionError, match=message):
        for seed in range(first_seed, first_seed + SEEDS):
            check_lifecycle(lifecycle(theme, seed, themes=EXTENDED_THEMES))


@pytest.mark.parametrize("bug", BUGS_OF_THREE_FIELDS)
def test_a_bug_of_three_fields_is_noticed_at_the_size_of_the_short_suite(monkeypatch, bug):
    rule, *edit = BUGS_OF_THREE_FIELDS[bug]
    plant(monkeypatch, *edit)
    with first_examples(lifecycle_share("StatefulSet")), pytest.raises(AssertionError, match=rf"\b{rule}: "):
        for seed in range(sample_size(lifecycle_count("StatefulSet"))):
            check_lifecycle(lifecycle("StatefulSet", seed, themes=EXTENDED_THEMES))


@pytest.mark.parametrize(("limit", "value"), [("PERCENT", 54), ("PERCENT", 56), ("NODES_MIN", 2), ("NODES_MIN", 4)])
def test_a_wrong_limit_of_an_unhealthy_zone_is_noticed(monkeypatch, limit, value):
    monkeypatch.setattr(f"kubesim.controllers.common.node_zones.UNHEALTHY_{limit}", value)
    with pytest.raises(AssertionError):
        test_convergence.test_failed_nodes_are_tainted_unless_most_of_their_zone_has_failed()


def test_a_late_eviction_is_noticed(monkeypatch):
    plant(monkeypatch, "taint_eviction:TaintEvictionController.reconcile", "seconds * SECOND", "seconds * SECOND * 2")
    with pytest.raises(AssertionError, match="is not evicted"):
        test_convergence.test_the_pods_of_a_lost_node_are_evicted_on_time.hypothesis.inner_test("fail-node", 300, seed=0)


@pytest.mark.parametrize(("direction", "seed"), [("down", 0), ("up", 11)])
def test_scaling_against_the_metric_is_noticed_at_the_write(monkeypatch, direction, seed):
    plant(monkeypatch, "horizontal_pod_autoscaler.replicas:PodsEstimate.replicas", "ceil(damped *", "ceil(1 / max(damped, 0.1) *")
    with pytest.raises(AssertionError, match=rf"E20: .* has scaled {direction} at"):
        check_lifecycle(lifecycle("HorizontalPodAutoscaler", seed))


def test_a_status_is_checked_while_a_refusal_lasts(monkeypatch):
    namespace, daemon_set = lifecycle("DaemonSet", 0, step_count=0)
    steps = [namespace, Step("1s", "refuse", ("CREATE pods",)), daemon_set, Step("1m", "allow", ())]
    check_lifecycle(steps)
    status_update = _Sync.status_update
    monkeypatch.setattr(_Sync, "status_update", lambda sync, *rest: status_update(sync, *rest) if sync.view.list("pods") else [])
    check_lifecycle([namespace, daemon_set])
    with pytest.raises(AssertionError, match="has desiredNumberScheduled 0"):
        check_lifecycle(steps)
