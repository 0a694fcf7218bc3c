"""At their size in ``make test``, the core properties notice two bugs of each kind that they are apt to miss.

With ``--hypothesis-profile seeds``, this shows how much that depends on the seed.
"""

from functools import partial
from unittest.mock import patch

import pytest
from hypothesis import Phase, settings
from hypothesis.stateful import run_state_machine_as_test

from tests.property import test_convergence, test_formulas, test_ha_control_plane, test_limits, test_quorum_machine
from tests.property.apiserver import test_trusted_writes_on_quorum
from tests.property.controllers import test_timers
from tests.property.controllers.convergence_inputs import lifecycle_share
from tests.property.controllers.test_planted_bugs import plant
from tests.property.etcd import test_members
from tests.property.kubelet import test_kubelet_pods
from tests.property.scheduler import test_parsed_pods, test_preemption_ranking
from tests.samples import first_examples, share_of

pytestmark = pytest.mark.slow

WITHOUT_SHRINKING = {"phases": [Phase.generate], "report_multiple_bugs": False}


def quorum_machine():
    options = settings(test_quorum_machine.TestEverything.settings, **WITHOUT_SHRINKING)
    with first_examples(share_of(test_quorum_machine.TestEverything)):
        run_state_machine_as_test(test_quorum_machine.Everything, settings=options)


def lifecycles(theme):
    with first_examples(lifecycle_share(theme)):
        test_convergence.test_every_controller_keeps_its_invariants(theme)


def round_trips(theme):
    test = test_convergence.test_no_controller_keeps_anything_of_an_undone_edit
    with first_examples(share_of(test)), patch.object(test_convergence, "check_steps", lambda run, steps: run(steps)):  # no shrinking
        test(theme)


def limits(ask):
    for case in test_limits.CASES:
        if case.values[0] is ask:
            test_limits.test_a_limit_admits_its_own_amount_and_no_more(*case.values)


PARSED_PODS = test_parsed_pods.test_each_field_and_signature_follows_the_manifest
RANKING = test_preemption_ranking.test_every_candidate_has_the_victims_and_the_rank_of_the_model
EPISODES = partial(test_ha_control_plane.test_the_claims_hold_in_every_episode_and_hard_situation, "stacked")
JOBS = test_convergence.test_jobs_end_as_their_containers_demand
TERMS = test_formulas.test_each_operation_keeps_within_its_bounds
KUBELET_FAULTS = test_kubelet_pods.test_the_model_also_holds_around_a_fault_of_the_kubelet

# The property, the package, a function in it, some of its text, and what replaces that.
BUGS = {
    # The reference shares the product's reading of the input.
    "an init container holds its host port": (
        PARSED_PODS, "scheduler", "state.pod_facts:host_ports", 'filter(is_sidecar, spec["initContainers"])', 'spec["initContainers"]',
    ),
    "a signature lacks the preferred terms": (
        PARSED_PODS, "scheduler", "plugins.node_affinity:NodeAffinity.signature", ", pod.facts.node_rules.preferred", "",
    ),
    # Only the winner is compared.
    "the latest victim's start counts": (
        RANKING, "scheduler", "preemption.candidates:Candidate.ranking_key", "earliest_start = min(", "earliest_start = max(",
    ),
    "the number of victims ranks before their priorities": (
        RANKING, "scheduler", "preemption.dry_runs:DryRuns.search", "self._criteria_K5.T:", "self._criteria_K5.T[[0, 1, 3, 2, 4]]:",
    ),
    # Only part of the state is compared.
    "a replica's listed records lose their versions": (
        EPISODES, "apiserver", "replica:Replica.fill", "    self.store.load(in_write_order,",
        "    from kubesim._core.store.records import record_of\n"
        "    self.store.load([record_of(r.key, r.value, r.mod_revision, r.mod_revision, 1, r.lease, r.sub) for r in in_write_order],",
    ),
    "an Event on a quorum never expires": (
        test_trusted_writes_on_quorum.test_both_routes_give_the_same_run_under_faults, "apiserver", "event_leases:EventLeases.grant",
        "return self.use_granted(lease)", "return self.use_granted(lease) and 0",
    ),
    # Two rare events never meet.
    "a received snapshot leaves the configuration to save": (
        test_members.test_the_same_holds_if_members_change_during_outages, "etcd", "members.replica:Replica.restore",
        "self._load(snapshot)",
        "saved = self._conf_state; self._load(snapshot); self._conf_state = saved if saved.voters else self._conf_state",
    ),
    "a snapshot's removed members are forgotten": (
        quorum_machine, "etcd", "members.replica:Replica._load", "Members(*data.members)", "Members(data.members[0], self.members.removed)",
    ),
    # Workloads have plain Pods.
    "a failure policy skips init containers": (
        JOBS, "controllers", "job.policies:_matching_container", ', *(status.get("initContainerStatuses") or ()))', ",)",
    ),
    "a Service finds no port in a sidecar": (
        partial(lifecycles, "Service"), "controllers", "common.service_endpoints:_port_number",
        "containers_and_sidecars(pod)", 'pod["spec"]["containers"]',
    ),
    # A limit is never drawn exactly.
    "a resize cannot take a whole node": (
        partial(limits, test_limits.node_of_a_resize), "apiserver", "admission.pod_resize_validator:_shortages", ") > alloc", ") >= alloc",
    ),
    "a full emptyDir evicts": (
        partial(limits, test_limits.usage_of_a_pod), "kubelet", "eviction.limits:exceeded_limit_message",
        "(limit) < bytes", "(limit) <= bytes",
    ),
    # A time is checked from one side.
    "each change restarts a toleration": (
        test_timers.test_a_pod_is_evicted_when_its_toleration_ends, "controllers", "taint_eviction:TaintEvictionController.reconcile",
        "    events: list", "    if scheduled and now_ns < scheduled[1]:\n        del self._scheduled_evictions[key]\n    events: list",
    ),
    "a Job's back-off begins one step late": (
        test_timers.test_a_job_replaces_a_failed_pod_when_its_back_off_ends, "controllers", "job.pods:backoff_left_ns",
        "failures - 1", "failures",
    ),
    # A rule matches a shape, and only that shape is drawn.
    "any request leaves room of any resource": (
        TERMS, "scheduler", "framework.formulas.upper_bounds:_is_room_after_pod",
        "amount.detail in fields", "amount.detail[0] in dict(fields)",
    ),
    "a product of two terms of one kind is a square": (
        TERMS, "scheduler", "framework.formulas.upper_bounds:Intervals.of", '"multiply" and term.arguments[0] is term.arguments[1]',
        '"multiply" and term.arguments[0].name == term.arguments[1].name',
    ),
    # A fault meets only the plainest object.
    "a crashed kubelet remembers its probes' counts": (
        KUBELET_FAULTS, "kubelet", "downtime:Downtime.forget_failures", "probe.count = 0", "pass",
    ),
    "a crashed kubelet forgets only the first container's back-off": (
        KUBELET_FAULTS, "kubelet", "downtime:Downtime.forget_failures", "state.containers:", "state.containers[:1]:",
    ),
    # An edit is seldom undone.
    "a Job reports only its first suspension": (
        partial(round_trips, "Job"), "controllers", "job.sync:Sync.suspend_or_resume", ' or existing["status"] != "True"', "",
    ),
    "an index stays completed while it is scaled away": (
        partial(round_trips, "Job"), "controllers", "job.sync:Sync.sync_indexes",
        '"completedIndexes", ""), completions)', '"completedIndexes", ""), 10**5)',
    ),
    "a DaemonSet keeps a removed minReadySeconds": (
        partial(round_trips, "DaemonSet"), "controllers", "daemonset:_Sync.__init__",
        '"minReadySeconds", 0)', '"minReadySeconds") or (view.derived(DaemonPods).of(self.uid).signature or (0, 0))[1]',
    ),
}  # fmt: skip


@pytest.mark.filterwarnings("ignore:The --hypothesis-seed")
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_noticed(monkeypatch, bug):
    check, package, *edit = BUGS[bug]
    monkeypatch.setattr(test_convergence, "SETTINGS", settings(test_convergence.SETTINGS, **WITHOUT_SHRINKING))
    plant(monkeypatch, *edit, package=package)
    with first_examples(share_of(check)), pytest.raises(AssertionError):
        check()
