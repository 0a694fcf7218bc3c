"""The state machine of a ``Scheduler``, with its informers and its queue. test_scheduler_machine.py has the claims."""

from hypothesis.stateful import invariant

from kubesim.api.meta import name_of, uid_of
from kubesim.api.resizes import effective_pod_spec
from kubesim.kernel import MILLISECOND, SECOND
from kubesim.scheduler.state import requests_of
from tests.property.scheduler.checked_scheduler import ANY_PLUGIN, BALLAST
from tests.property.scheduler.contest_rules import ContestRules
from tests.property.scheduler.machine_steps import step
from tests.property.scheduler.new_engine import check_contents, check_probes, decide_aside, outcome_of, search_position

WATCH_LATENCY_NS = MILLISECOND
QUIET_NS = 50 * MILLISECOND  # longer than a cycle and the watch latency
FLUSH_NS = 331 * SECOND  # every 30 s, the scheduler retries the Pods that have waited for five minutes


class ComponentMachine(ContestRules):
    """``CheckedScheduler`` checks each attempt. These are the checks between two steps."""

    @invariant()
    def holds_the_same_state(self):
        scheduler = self.scheduler
        contents = scheduler.contents()
        check_contents(scheduler.engine, contents)
        for uid, pod in contents.pods.items():
            info = scheduler.engine.placed_pod(uid)
            assert info.is_assumed or info.obj == pod
            assert info.facts.requests.real == requests_of(effective_pod_spec(pod)).real
        assert not scheduler.owed
        assert search_position(scheduler.engine) == scheduler.position
        self.check_queue(contents)
        if self.is_quiet():
            self.check_nominations(contents)
            self.check_wake_ups(contents)

    @invariant()
    def decides_as_new_engine(self):
        check_probes(self.scheduler.engine, self.scheduler.contents(), self.templates, is_brief=True)

    @step(1)
    def check_caches(self):
        self.scheduler.engine.check()

    def check_queue(self, contents):
        """The queue has the latest version of each Pod that has no node, until the response to its binding."""
        scheduler = self.scheduler
        scheduler.queue.check()
        expected = {uid: pod for uid, pod in scheduler.unbound_pods().items() if uid in scheduler.unanswered or uid not in contents.pods}
        assert {queued.info.uid: queued.info.obj for queued in scheduler.queue} == expected
        for uid, attempts in scheduler.attempts.items():
            if uid in expected and scheduler.screen is None:  # the screen also counts the retries that it skips
                assert scheduler.queue.get(uid).failure_count == attempts.rejection_count

    def is_quiet(self):
        """Whether the scheduler has seen all changes, and has had the time to act on them."""
        attempt_times = [max(each.began_ns, each.ended_ns) for each in self.scheduler.attempts.values()]
        return self.kernel.now_ns > max([self.changed_ns, *attempt_times]) + QUIET_NS

    def check_nominations(self, contents):
        """A scheduler that started now would read the same nominations from the Pods."""
        pending = [pod for uid, pod in self.scheduler.unbound_pods().items() if uid not in contents.pods]
        stored = {name_of(pod): pod["status"]["nominatedNodeName"] for pod in pending if pod["status"].get("nominatedNodeName")}
        assert {name_of(pod): node_name for pod, node_name in contents.nominations.values()} == stored

    def check_wake_ups(self, contents):
        """No Pod waits for which the engine has a node. Nor does one that could preempt, unless it is nominated already."""
        waiting = [pod for uid, pod in self.scheduler.unbound_pods().items() if uid not in contents.pods and self.awaits_event(pod)]
        for pod in waiting:
            decision, _ = decide_aside(self.scheduler.engine, pod)
            outcome = outcome_of(decision)
            # A second bound user of an exclusive claim can make preemption possible, for which there is no event.
            could_preempt = "victims" in outcome and uid_of(pod) not in contents.nominations and "volumes" not in pod["spec"]
            assert not (outcome["node"] or could_preempt), f"{name_of(pod)} waits: {self.scheduler.attempts[uid_of(pod)]}, {outcome}"

    def awaits_event(self, pod):
        """Check a pending Pod's timers. Return whether a change that helps it would have woken it."""
        if pod["spec"].get("schedulingGates") or name_of(pod).startswith(BALLAST):
            return False
        attempts = self.scheduler.attempts[uid_of(pod)]
        overdue_before_ns = self.kernel.now_ns - QUIET_NS
        if attempts.error_count:
            assert attempts.backoff_end_ns >= overdue_before_ns, f"{name_of(pod)} is not retried after its back-off"
            return False
        if attempts.refused_eviction_ns == attempts.ended_ns:
            assert attempts.ended_ns + SECOND >= overdue_before_ns, f"{name_of(pod)} is not retried after a refused eviction"
        if self.scheduler.screen is None:
            assert attempts.ended_ns + FLUSH_NS >= overdue_before_ns, f"{name_of(pod)} is not retried by the flush"
        unhinted_ns = max(self.scheduler.unhinted_ns.get(plugin, -SECOND) for plugin in (ANY_PLUGIN, *attempts.plugins))
        is_excused = attempts.began_ns <= unhinted_ns + WATCH_LATENCY_NS and self.kernel.now_ns <= unhinted_ns + FLUSH_NS
        return not is_excused
