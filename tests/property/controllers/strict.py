"""``StrictMachine``: a ``CheckedMachine`` whose exemptions are no wider than upstream needs, and which also checks the kubelets.

Users' machines do not get these checks, since a correct webhook, container script or client of theirs could fail them.
"""

from contextlib import suppress

from kubesim.api import meta
from kubesim.cluster.applying.apply import USER
from kubesim.kernel.time import SECOND, parse_time
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import FINAL_CHECKS, Check
from kubesim.testing.invariants.controllers.cron_jobs import _last_due, _misses_no_run
from kubesim.testing.invariants.controllers.stateful_sets import _claim_names, _Set
from kubesim.testing.invariants.final_checks import _run
from kubesim.testing.invariants.job_terms import INDEX
from kubesim.testing.invariants.state import CLAIMS, CRON_JOBS, STATEFUL_SETS, State, Unknown
from kubesim.testing.invariants.terms import describe, has
from tests.property.controllers.kubelet_checks import unfinished_work, writes_pods_truthfully
from tests.property.controllers.live_reads import LIVE_READ_CHECKS
from tests.property.controllers.stale_caches import UNSEEN_CHANGES, name_of
from tests.property.controllers.transition_times import assert_no_transition_runs_backwards
from tests.property.controllers.write_checks import VERBS, CheckedMachine, WriteChecks
from tests.property.controllers.zones import are_evictions_stopped, evicting_taint, zone_of

NODE_CONTROLLER = "node-lifecycle-controller"
EXPECTING_CONTROLLERS = ("replicaset-controller", "replicationcontroller-controller")
TAINT_INTERVAL_NS = 10 * SECOND
# A cluster does not converge while a Job's Pods run. These final checks hold even then, unless the controller has set a timer.
WORKLOAD_CONTROLLERS = ("deployment-controller", "statefulset-controller", "daemonset-controller", "job-controller")
CHECKS_WITHOUT_A_TIMER = [each for each in FINAL_CHECKS if each.controller in WORKLOAD_CONTROLLERS and not each.is_prompt]


class StrictChecks(WriteChecks):
    def __init__(self, cluster):
        super().__init__(cluster)
        self._cluster = cluster
        self._seen_ns = {}  # a time by which the controller knew a CronJob's spec, by uid and generation
        self._last_taint_ns = {}  # by controller manager and zone, since a restart forgets the rate limit
        self._checks_by_user = LIVE_READ_CHECKS | {NODE_CONTROLLER: (rules.NODE_TAINTS, self._taints_one_node_at_a_time)}

    # -- at each write

    def on_write(self, time_ns, request, obj, revision):
        super().on_write(time_ns, request, obj, revision)
        write = self._log[request.resource][-1].write
        if request.user != USER:
            assert_no_transition_runs_backwards(write.old, write.new, request.user)
        if request.resource == "pods" and write.action == "create":
            _assert_each_container_is_complete(write.new)
        if request.user.startswith("system:node:"):
            rule, check = rules.PHASES, writes_pods_truthfully
        elif request.user in self._checks_by_user:
            rule, check = self._checks_by_user[request.user]
        else:
            return
        self._state.now_ns = time_ns
        with suppress(Unknown):  # an owner of a kind that the state does not follow
            problem = next(check(self._state, write), None)
            assert problem is None, rule(f"{request.user} {VERBS[write.action]} {describe(write.new)}, which {problem}")

    def _is_excused_by_lag(self, check, write):
        return name_of(check) in UNSEEN_CHANGES and super()._is_excused_by_lag(check, write)

    def _is_own(self, write, reconcile):
        """Before 1.36, a controller need not read its own writes. But its expectations make it wait for the Pods that it has created."""
        if super()._is_own(write, reconcile):
            return True
        is_same_key = reconcile is not None and reconcile[:3] == self._reconcile[:3]
        return is_same_key and reconcile[0] in EXPECTING_CONTROLLERS and write.action == "create" and self._state.gets_responses

    def _taints_one_node_at_a_time(self, state, write):
        taint = evicting_taint(write.new)
        if taint and not evicting_taint(write.old):
            key = (self._plane.controllers, zone_of(write.new))
            added_ns = parse_time(taint["timeAdded"])
            if added_ns - self._last_taint_ns.get(key, 0) < TAINT_INTERVAL_NS:
                yield "gets a NoExecute taint within 10 s of another in its zone"
            self._last_taint_ns[key] = added_ns

    # -- once the controllers have seen every write

    def assert_no_work_is_left(self, is_healed=False):
        """Call this before the usual final checks, since it also narrows their exemptions."""
        cluster = self._cluster
        state = State(cluster.apiserver.peek_all, cluster.kernel.now_ns, cluster.config.release)
        _forget_failures_without_a_retry(cluster)
        problems = []
        for check in (
            Check(rules.SCHEDULES, "cronjob-controller", CRON_JOBS, self._misses_no_run_since_its_edit, is_prompt=True),
            Check(rules.REPLICAS, "statefulset-controller", STATEFUL_SETS, _waits_only_for_a_stale_claim, is_prompt=True),
        ):
            problems += _run(check, state, cluster)
        if not is_healed and not cluster.converged:
            for check in CHECKS_WITHOUT_A_TIMER:
                problems += _run(check, state, cluster)
        if is_healed or cluster.converged:
            problems += _run(Check(rules.NODE_TAINTS, NODE_CONTROLLER, "nodes", _taints_unless_its_zone_is_stopped), state, cluster)
            for kubelet in cluster.parts.kubelets.nodes.values():
                if is_healed or (kubelet.alive and kubelet.connected):
                    problems += map(rules.PHASES, unfinished_work(state, kubelet))
        assert not problems, "\n".join(problems)

    def _misses_no_run_since_its_edit(self, state, cron_job):
        """An edit excuses only the scheduled times before the controller has seen it. A deleted CronJob starts nothing."""
        seen_ns = self._seen_ns.setdefault((meta.uid_of(cron_job), meta.generation_of(cron_job)), state.now_ns)
        due_ns = _last_due(cron_job, state.seconds_since(0) - 1) * SECOND
        if due_ns > seen_ns and not meta.is_terminating(cron_job):
            yield from _misses_no_run(state, meta.with_metadata(cron_job, generation=1))


class StrictMachine(CheckedMachine):
    """The cluster must have one control plane."""

    checks_type = StrictChecks

    def heal(self):
        super().heal()
        self.checks.assert_no_work_is_left(is_healed=True)


def _assert_each_container_is_complete(pod):
    """Init containers and sidecars too get the token of the ServiceAccount, and the completion index of an Indexed Job."""
    has_token = any(each["name"].startswith("kube-api-access-") for each in pod["spec"].get("volumes", ()))
    for container in (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"]):
        subject = f"the container {container['name']} of {describe(pod)}"
        assert bool(container.get("volumeMounts")) or not has_token, f"{subject} mounts no token"
        variables = [each["name"] for each in container.get("env", ())]
        assert "JOB_COMPLETION_INDEX" in variables or INDEX not in meta.annotations_of(pod), f"{subject} lacks its completion index"


def _forget_failures_without_a_retry(cluster):
    """A failed write excuses a controller only until its retry. Otherwise one that swallows the error would be excused for ever.

    Only the exemptions read ``failures``. As upstream, a CronJob does not retry the deletion of an old Job.
    """
    for worker in cluster.parts.controllers.workers:
        for key, failures in list(worker.loop.failures.items()):
            is_cleanup = worker.user == "cronjob-controller" and any(request.verb == "delete" for request, _ in failures)
            if key not in worker.queue.delayed_keys and not is_cleanup:
                del worker.loop.failures[key]


def _waits_only_for_a_stale_claim(state, stateful_set):
    """The policy ``whenScaled: Delete`` excuses a missing Pod only while its claim belongs to a former Pod (PodClaimIsStale)."""
    if meta.is_terminating(stateful_set):
        return
    members = _Set(state, stateful_set)
    if members.awaited(state, stateful_set):  # the strategy Recreate creates no Pod until then
        return
    for ordinal in members.unavailable:
        claims = [state.get(CLAIMS, name, stateful_set) for name in _claim_names(stateful_set, ordinal)]
        owner_kinds = [reference["kind"] for claim in claims if claim for reference in meta.owner_references_of(claim)]
        if ordinal not in members.pods and members.has_turn(ordinal) and "Pod" not in owner_kinds:
            yield f"lacks the Pod of ordinal {ordinal}, which waits for no claim"


def _taints_unless_its_zone_is_stopped(state, node):
    if not has(node, "Ready") and not evicting_taint(node) and not are_evictions_stopped(zone_of(node), state.all("nodes")):
        yield "has failed in a zone whose evictions go on, but has no NoExecute taint"
