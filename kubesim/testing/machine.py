"""``ClusterMachine``: a hypothesis state machine that injects faults into a cluster in random order, and then checks that it recovers.

Each example of hypothesis has a new machine and a new cluster:

1. ``choose_seed`` builds the cluster, and calls the user's ``setup``.
2. Hypothesis runs the rules of this class and of the user's subclass.
3. ``heal`` ends the faults, and waits until the cluster has *converged*, which means that it has nothing left to do.
4. ``check_converged`` checks the result.

The base class chooses the rules and ends the example. While a failure is shrunk, it *postpones* the steps that have passed before, and runs
them only if a new step follows. The cluster's ``supervisor`` runs the user's controllers.
"""

import warnings
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cached_property, partial
from typing import Any

from hypothesis import strategies as st
from hypothesis.control import current_build_context
from hypothesis.stateful import initialize, precondition, rule

from kubesim.api import meta
from kubesim.apiserver.server import ApiServer
from kubesim.cluster.cluster import REJECTIONS_MAX, Cluster, NotConverged
from kubesim.cluster.config import Nodes
from kubesim.faults.interceptor import RequestInfo
from kubesim.faults.registry import all_kinds
from kubesim.kernel.time import SECOND
from kubesim.testing import invariants, strategies
from kubesim.testing.convergence import converge, has_schedule, is_flood, is_hot_loop
from kubesim.testing.endless_retries import RetryLimit
from kubesim.testing.fault_reach import FaultReach, LastHits
from kubesim.testing.generate.objects import HOSTNAME
from kubesim.testing.generate.requests import RequestFault, RequestFaults, initial_faults, request_faults
from kubesim.testing.healing_machine import HealingMachine, call_hook, drawn_once, report_step, seeds
from kubesim.testing.health import HealthWarning
from kubesim.testing.hot_loops import hot_loop_failure, look_for_hot_loops
from kubesim.testing.invariants.final_checks import is_from_dump
from kubesim.testing.invariants.past_writes import PastWrites
from kubesim.testing.invariants.placement import placeable_pods
from kubesim.testing.invariants.retries import describe_timers, watch_retries
from kubesim.testing.invariants.rules import PLACEMENT
from kubesim.testing.invariants.watchdog import Watchdog, ignored_resources
from kubesim.testing.machine_health import MachineHealth
from kubesim.testing.machine_verdicts import fail_unless_ignored
from kubesim.testing.pressure_relief import relieve_flooded_node
from kubesim.testing.search.report import InconclusiveWarning
from kubesim.types import Object

__tracebackhide__ = True  # pytest would print the source of each of our frames before the user's
ADDED_NODES_MAX = 3
WAITING_EVENTS_MAX = 50_000  # beyond the first timeout; a cluster that only waits for a long Job or a toleration has far fewer
LONGER_THAN_A_FLUSH = "6m"  # the scheduler retries each unschedulable Pod after five minutes, even if no queueing hint has fired
_SEEDS = seeds(2**32)
_SHUFFLES_TIES = drawn_once("shuffle_ties", st.booleans())


class ClusterMachine(HealingMachine, is_built_in=True):
    """Subclass it, add rules that change ``self.cluster``, and run ``YourMachine.TestCase``.

    The inherited rules let time pass, inject faults (quorum loss included), make requests of the controllers fail, and add and remove
    nodes. The base class ends each example that has not failed by calling ``heal`` and ``check_converged``. It also fails
    if a controller keeps failing without a fault, sets a wrong owner, or does nothing in any example.

    With several control planes, a program that sends one request 5,000 times without sleeping gets a warning, since it may be polling. The
    warnings filter ``error:hot loop`` fails it at once.

    Attributes:
        nodes: As for ``Cluster``.
        control_planes: The number of control plane nodes. With 3, etcd runs Raft on three hosts, and host faults are drawn too.
        cluster_options: Further arguments of ``Cluster``, such as ``scheduler_plugins``.
        fault_kinds: The kinds of faults to draw, out of all that ``Cluster.inject`` takes; None for all that can apply, except
            ``drop-event``. Naming one that cannot apply fails the test.
        changes_nodes: Whether nodes are added and removed.
    """

    nodes: Nodes = 3
    control_planes = 1
    cluster_options: Mapping[str, Any] = {}
    fault_kinds: Collection[str] | None = None
    changes_nodes = True
    _kubesim_timeouts: Sequence[str] = ("2h", "6h", "24h", "168h", "720h")  # for convergence, one after the other

    def __init__(self) -> None:
        super().__init__()
        for kind in self.fault_kinds or ():
            if kind not in all_kinds():
                raise ValueError(f"fault_kinds has {kind!r}; expected some of {', '.join(all_kinds())}")
        self.__health_check: MachineHealth | None = None  # made with the cluster
        self.__last_hits: LastHits | None = None  # made with the cluster
        self.__added_nodes: list[str] = []  # the added nodes that are still there, oldest first
        self.__added_count = 0  # how many were ever added, so that each gets a new name
        self.__is_held_back = False  # whether the cluster does nothing but retry writes that are refused for a known cause
        self.__placeable: dict[str, str] = {}  # a node for each Pod that stays unschedulable without a cause

    def __initial_faults(self) -> st.SearchStrategy[list[RequestFault]]:
        """These are drawn before the cluster is built, so its options have to tell whether its control plane has several hosts."""
        options = {"control_planes": self.control_planes, **self.cluster_options}
        config = options.get("config")
        has_hosts = config.is_spread if config else options["control_planes"] != 1 or bool(options.get("etcd_members"))
        return initial_faults(self.fault_kinds, has_hosts)

    def __later_faults(self) -> st.SearchStrategy[RequestFault]:
        """Return the faults that make one API request or watch event of a controller go wrong."""
        return request_faults(self.fault_kinds, self.cluster.config.is_spread)

    @cached_property
    def cluster(self) -> Cluster:
        """The cluster of this example."""
        drawn = self._kubesim.draw_options(seed=_SEEDS, shuffle_ties=_SHUFFLES_TIES)
        options = {"nodes": self.nodes, "control_planes": self.control_planes, **drawn, **self.cluster_options}
        cluster = Cluster(**options)
        vars(self)["cluster"] = cluster  # cached early, because ``setup`` uses this property
        if isinstance(cluster.apiserver, ApiServer):  # several apiservers would report their writes out of order
            self._kubesim_observe_writes(cluster)
        cluster.parts.kubelets.rejections.observers.append(partial(relieve_flooded_node, cluster))
        if cluster.config.is_spread:
            look_for_hot_loops(cluster)
        self.__health_check = MachineHealth(cluster)
        self.__last_hits = LastHits(cluster)
        call_hook(self.setup)
        return cluster

    def _kubesim_observe_writes(self, cluster: Cluster) -> None:
        """Check each write for what a user's client or plugin can break. kubesim's own tests add the checks of the built-in controllers."""
        apiserver = cluster.apiserver
        assert isinstance(apiserver, ApiServer)
        apiserver.audit.append(Watchdog(apiserver, ignored_resources(cluster.config.scheduler)))
        if not is_from_dump(cluster):
            apiserver.audit.append(PastWrites(cluster))

    @cached_property
    def __request_faults(self) -> RequestFaults:
        return RequestFaults(self.cluster, self.__on_outage)

    def __on_outage(self, write: RequestInfo, kind: str) -> None:
        if self.__last_hits is not None:
            self.__last_hits.on_request(write, kind)

    @cached_property
    def __reach(self) -> FaultReach:
        return FaultReach(self.cluster)

    def setup(self) -> None:
        """Prepare the new cluster. Override this method to apply CRDs and add controllers."""

    def check_converged(self) -> None:
        """Check the invariants of the built-in controllers and the capacity of the nodes, once the cluster has recovered.

        Extend this method to check your own invariants.
        """
        objects = self.cluster.objects
        # ``_consistency`` finds overcommitted nodes, dangling owner references and wrong endpoints. ``promises`` runs the final checks of
        # each built-in controller. ``_availability`` checks that ReplicaSets and Deployments have their available Pods.
        problems = invariants._consistency(objects)
        if self.cluster.converged or self.__is_held_back:  # beside a CronJob, there may be work under way
            problems += invariants.promises(objects)
        problems += invariants._availability(objects, exempts_unschedulable=True)
        problems += [PLACEMENT(f"Pod {key} stays unschedulable, though it fits on {node}") for key, node in self.__placeable.items()]
        if problems:
            raise AssertionError("\n".join(dict.fromkeys(problems)))

    @initialize(seed=_SEEDS, shuffle_ties=_SHUFFLES_TIES, faults=st.runner().flatmap(lambda self: self.__initial_faults()))
    def choose_seed(self, seed: int, shuffle_ties: bool, faults: Sequence[RequestFault] = ()) -> None:
        """Build the cluster with this seed, unless it exists already, and make ``faults`` hit the controllers' first requests.

        With ``shuffle_ties``, simultaneous events run in a random order.
        """
        self._kubesim.drawn_options = {"seed": seed, "shuffle_ties": shuffle_ties}
        self._kubesim.drawn_arguments.append(faults)
        if self.__may_postpone_steps():
            self._kubesim.follow_known_steps(self._kubesim.record.passed_histories)
        start = partial(self.__start_cluster, faults)
        if not self._kubesim.known_steps.try_postpone("choose_seed", {**self._kubesim.drawn_options, "faults": faults}, start):
            start()

    def __may_postpone_steps(self) -> bool:
        """Whether the test has failed already, and no method of the user would miss the postponed steps."""
        if not self._kubesim.record.has_failed or "cluster" in vars(self):
            return False
        if not hasattr(current_build_context(), "wrapped_test"):  # the record may then be that of an earlier test
            return False
        return all(getattr(type(self), name) is getattr(ClusterMachine, name) for name in ("choose_seed", "check_invariants", "teardown"))

    def __start_cluster(self, faults: Sequence[RequestFault]) -> None:
        self.__reach.look_for_targets(self.fault_kinds)
        for fault in faults:
            self.fail_request(fault)
        self.cluster.run_for(0)  # runs the events that are due now, without advancing the clock

    @rule(duration=st.sampled_from(strategies.PAUSES))
    def pass_time(self, duration: str) -> None:
        """Run the cluster for a while. Raises NotConverged if a controller floods a kubelet with Pods that it rejects."""
        report_step("pass_time")
        self.__run_for(duration)

    def __run_for(self, duration: str) -> None:
        # A flood has hundreds of Pods in each virtual second, so running to the end of the pause could take minutes.
        with self.cluster.parts.kubelets.rejections.limited(REJECTIONS_MAX):
            self.cluster.run_for(duration)

    @precondition(lambda self: self.fault_kinds is None or self.__reach.look_for_targets(self.fault_kinds))
    @rule(fault=st.runner().flatmap(lambda self: strategies.faults(self.cluster, self.fault_kinds)))
    def inject(self, fault: Object) -> None:
        """Start a fault, which ends by itself."""
        report_step(f"fault: {fault['kind']}")
        self.__reach.drawn_numbers.append(self.cluster.inject(**fault))
        self.cluster.run_for(0)

    @precondition(lambda self: bool(self.cluster.supervisor.controllers) and not self.__later_faults().is_empty)
    @rule(fault=st.runner().flatmap(lambda self: self.__later_faults()))
    def fail_request(self, fault: RequestFault) -> None:
        """Arm a fault for one of the controllers' next requests or watch events. With several control planes, it may be an outage."""
        report_step(f"fault at a request: {fault.kind}")
        self.__request_faults.arm(fault)

    # Quorum can be lost only if the control plane is spread over several hosts.
    @precondition(lambda self: self.cluster.config.is_spread and (self.fault_kinds is None or "lose-quorum" in self.fault_kinds))
    @rule(seconds=st.integers(1, 40), seed=st.integers(0, 9))
    def lose_quorum(self, seconds: int, seed: int) -> None:
        """Crash a majority of etcd for a while."""
        report_step("lose_quorum")
        self.inject({"kind": "lose-quorum", "duration": f"{seconds}s", "seed": seed})

    @precondition(lambda self: self.changes_nodes)
    @rule(node=strategies.nodes(st.just("added")))
    def add_node(self, node: Object) -> None:
        """Add a node, unless three were added and are still there."""
        report_step("add_node")
        if len(self.__added_nodes) < ADDED_NODES_MAX:
            self.__added_count += 1
            name = f"added-{self.__added_count}"
            renamed = meta.with_metadata(node, name=name)
            labelled = meta.with_labels(renamed, {HOSTNAME: name})
            self.__added_nodes += self.cluster.add_nodes([labelled])

    @precondition(lambda self: self.changes_nodes or bool(self.__added_nodes))
    @rule()
    def remove_node(self) -> None:
        """Remove the oldest added node, if there is one. All faults are ended first, since they may refer to it."""
        report_step("remove_node")
        if self.__added_nodes:
            self.__end_faults()
            self.__run_for("15s")  # a registration still in flight would bring the node back
            name = self.__added_nodes.pop(0)
            if self.cluster.apiserver.peek("nodes", "", name):  # a lifecycle or the user's code may have removed it
                self.cluster.remove_node(name)

    def heal(self) -> None:
        """End all faults, suspend CronJobs, and run until the cluster has converged.

        A pause of a program and a stuck termination last for their duration, if that is at most 15 minutes. A drawn stuck termination
        lasts another 15 minutes. A fault with a later ``at`` still begins. If it has no duration, it then ends at once.
        """
        cluster = self.cluster
        cluster.run_for(0)  # a fault that was just injected begins only when the cluster runs
        self.__reach.prolong_stuck_terminations()
        for number, fault in reversed(cluster.faults.active().items()):
            if self.__reach.should_end_early(fault):
                cluster.faults.end(number)
        cluster.faults.limit_scheduled()
        if cluster.supervisor.controllers and self.__request_faults.is_waiting:
            self.__run_for("10s")  # give the request faults that are still armed a chance to hit a request
        self.__request_faults.disarm()
        self.__reach.restart_programs_with_lost_events()
        for name in list(cluster.parts.kubelets.nodes):
            cluster.parts.kubelets.restore(name)
        self.__suspend_cron_jobs()
        if not self.__converge():  # a controller has made a CronJob meanwhile, or resumed one
            self.__suspend_cron_jobs()
            self.__converge()
        self.__placeable = self.__find_placeable_pods()

    def __end_faults(self) -> None:
        self.cluster.run_for(0)  # a fault that was just injected begins only when the cluster runs
        self.cluster.faults.end_all()

    def __converge(self) -> bool:
        """Wait for convergence. While a failure is shrunk, the retries of kopf handlers are limited.

        Returns False if a CronJob keeps the cluster busy. Raises NotConverged if anything else does without a known cause.
        """
        if self.__health_check is None:
            return self.__wait_for_convergence()
        limit = RetryLimit(self.cluster, self.__health_check, self._kubesim.record.endless_errors)
        try:
            with limit.applied(is_shrinking=self._kubesim.record.has_failed):
                return self.__wait_for_convergence()
        except NotConverged as error:
            # Hypothesis tells failures apart by the line that raised them, and a shortened wait must count as the same failure.
            raise error.with_traceback(None) from None

    def __wait_for_convergence(self) -> bool:
        """Wait for each of ``_kubesim_timeouts`` in turn, and return as ``__converge`` does.

        A longer wait follows only while the built-in components wait for their timers, such as the end of a long Job.
        """
        cluster = self.cluster
        events_max = None  # the count of simulated events at which to give up; set at the first timeout
        for timeout in self._kubesim_timeouts:
            try:
                return converge(cluster, timeout)
            except NotConverged as error:
                if is_hot_loop(error) or is_flood(error) or error is cluster.supervisor.last_failure:
                    raise
                # A ReplicaSet whose Pods a quota refuses rightly retries for ever. That counts as converged.
                self.__is_held_back, unexplained = watch_retries(cluster)
                if self.__is_held_back:
                    break
                events_max = events_max or cluster.kernel.dispatched_count + WAITING_EVENTS_MAX
                is_waiting = not unexplained and cluster.supervisor.is_idle and cluster.kernel.dispatched_count < events_max
                if not is_waiting or timeout == self._kubesim_timeouts[-1]:
                    for message in unexplained or describe_timers(cluster):
                        error.add_note(message)
                    raise
        return True

    def __find_placeable_pods(self) -> dict[str, str]:
        """Return a fitting node for each Pod that stays unschedulable without a cause.

        As in Kubernetes, the scheduler misses some changes that make room. So a Pod counts only if it still waits after the periodic
        retry.
        """
        before = {} if is_from_dump(self.cluster) or has_schedule(self.cluster) else placeable_pods(self.cluster)
        if not before:
            return {}
        self.__run_for(LONGER_THAN_A_FLUSH)
        self.__converge()
        return {key: node for key, node in placeable_pods(self.cluster).items() if key in before}

    def __suspend_cron_jobs(self) -> None:
        for each in list(self.cluster.objects("cronjobs.batch")):
            self.cluster.patch("cronjobs.batch", meta.name_of(each), {"spec": {"suspend": True}}, meta.namespace_of(each))

    def _kubesim_finish(self) -> None:
        """Heal and check. Then check that the named faults can be drawn, and that the controllers work."""
        self.__reach.look_for_targets(self.fault_kinds)
        self.__check_while_pods_are_stuck()
        super()._kubesim_finish()
        self.__reach.look_for_targets(self.fault_kinds)  # in a short example, the Pods of ``setup`` appear only while it heals
        self.__report_faults()
        health = self.__health_check
        if health is not None and self.cluster.supervisor.controllers:
            self.__check_health(health)

    def __check_while_pods_are_stuck(self) -> None:
        """Check the user's invariants just before a stuck termination ends. Few examples last until an operator has given up on a Pod."""
        if not self.invariants:
            return
        self.__reach.prolong_stuck_terminations()
        if left_ns := self.__reach.stuck_time_left_ns():
            self.__run_for(f"{(left_ns - 1) // SECOND}s")
            for each in self.invariants:
                if all(condition(self) for condition in each.preconditions):
                    each.function(self)

    def __report_faults(self) -> None:
        if self.cluster.supervisor.controllers:
            report_step(self.__reach.statistic)
        for kind in self.__request_faults.begun_outages:
            report_step(f"outage that began at a write: {kind}")
        for message in self.__reach.undrawn_kinds(self._kubesim.record):
            fail_unless_ignored(message, InconclusiveWarning)

    def __check_health(self, health: MachineHealth) -> None:
        """Fail for what would fail ``explore``, and warn of the errors that correct controllers have too."""
        for message in health.failures():
            fail_unless_ignored(message, HealthWarning)
        for message in health.messages():
            self._kubesim.record.last_warning = message
            warnings.warn(message, HealthWarning, stacklevel=1)
        for message in health.doubts():
            warnings.warn(message, InconclusiveWarning, stacklevel=1)
        if message := self.__idleness(health):
            fail_unless_ignored(message, HealthWarning)

    def __idleness(self, health: MachineHealth) -> str:
        """Count this example, and return a message if the controllers have done nothing in the whole test."""
        record = self._kubesim.record
        if self._kubesim.test_settings is None:  # the rules are called by hand, perhaps without any work for the controllers
            is_idle = not health.has_worked and any(is_serious for _, is_serious in health.findings())
        else:
            is_idle = record.never_happens("work", health.has_worked)
        if not is_idle:
            return ""
        names = ", ".join(self.cluster.supervisor.controllers)
        advice = 'Do your rules apply objects that it handles? If it only reads, add the warnings filter "ignore:.*does nothing".'
        return f"{names} does nothing: it has changed no object in any example. {record.last_warning or advice}"

    def __explain(self, error: BaseException) -> None:
        """Add the controllers' last errors, and the last requests that faults have hit, to the failure of this example."""
        if self.__health_check is None or self.__last_hits is None:
            return
        # An operator's last error is in ``last_trouble``. A reconcile function has no log, so its last exception is shown.
        functions = [each for each in self.cluster.supervisor.controllers.values() if not each.log]
        notes = [f"last error of {each.name}:\n{each.last_error}" for each in functions if each.last_error not in str(error)]
        notes += [each for each in self.__health_check.last_trouble() if each not in str(error)]
        for note in (*notes, *self.__last_hits.lines()):
            error.add_note(note)

    def __name_imports(self, error: BaseException) -> None:
        """Add the import line that the printed steps of this example need, if they name a class of ``strategies``."""
        if self._kubesim.test_settings is None:  # the rules are called by hand, and nothing is printed
            return
        names = sorted(set(_printed_classes(self._kubesim.drawn_arguments)))
        if names:
            error.add_note(f"the steps need this import: from kubesim.testing.strategies import {', '.join(names)}")

    def teardown(self) -> None:
        """Call ``heal`` and ``check_converged``, unless the example has ended with an exception. Then close the cluster."""
        try:
            self._kubesim.finish_unless_ended()
        finally:
            error = self._kubesim.note_failure()
            has_cluster = "cluster" in vars(self)  # an example may end before its first step
            hot_loop = hot_loop_failure(self.cluster) if error is not None and has_cluster else None
            if error is not None:
                self.__explain(hot_loop or error)
                self.__name_imports(hot_loop or error)
            if has_cluster:
                self.cluster.__exit__(None, None, None)
            if hot_loop is not None:
                raise hot_loop from error


def _printed_classes(value: object) -> Iterator[str]:
    """Yield the name of each class of ``strategies`` that occurs in a printed value."""
    if isinstance(value, RequestFault | strategies.Step):
        yield type(value).__name__
    elif isinstance(value, list | tuple):
        for item in value:
            yield from _printed_classes(item)
