"""Run one workload of scheduler_perf, upstream's scheduler benchmark, by executing its operations in virtual time.

Pods are created at 1,000 per virtual second, about the rate at which kube-scheduler places them. Churn intervals, deletion rates and
steady-state durations therefore correspond to the same number of Pods on every machine.

The operations act on a ``Testbed``, which runs the simulated components and serves as their API client. Their field names are upstream's.

Upstream: test/integration/scheduler_perf/executor.go.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial

from kubesim.api.conditions import get_condition
from kubesim.api.errors import ApiError
from kubesim.api.meta import with_metadata
from kubesim.api.problems import ManifestError, refusal
from kubesim.api.reading.documents import value_at
from kubesim.api.reading.files import load_document
from kubesim.api.selectors import from_labels
from kubesim.kernel.time import MILLISECOND, SECOND
from kubesim.scheduler import (
    ConfigurationError,
    Plugin,
    SchedulerConfig,
    Score,
    Transport,
    configure_scheduler,
    read_configuration,
    with_release,
)
from kubesim.types import Object
from kubesim.workload.scheduler_perf import fixtures
from kubesim.workload.scheduler_perf.cases import Case, Workload, template_parameter
from kubesim.workload.scheduler_perf.fields import COUNT_MAX, duration
from kubesim.workload.scheduler_perf.metrics import Collector, Outcome, PodPredicate
from kubesim.workload.scheduler_perf.testbed import Testbed

__all__ = ["FEATURE_GATES", "Outcome", "run"]

POD_INTERVAL_NS = MILLISECOND  # the average virtual time between two Pod creations
BURST_PODS = 250  # how many Pods are created before virtual time advances
CHURN_INTERVAL_MILLISECONDS = 500
# Feature gates that kubesim lacks. They are reported as a possible cause when a workload's results are unexpected.
NOT_MODELLED = ("TopologyAwareWorkloadScheduling", "WorkloadAwarePreemption")
# The gates that a workload can set. All others keep their defaults.
FEATURE_GATES = ("GangScheduling", "GenericWorkload", "DRAExtendedResource", "StorageCapacityScoring")


def run(
    case: Case,
    workload: Workload,
    clock_ns: Callable[[], int],
    *,
    seed: int = 0,
    scale: float = 1.0,
    config: SchedulerConfig | None = None,
    plugins: Sequence[type[Plugin]] = (),
    transport: Transport | None = None,
    score: Score | None = None,
) -> Outcome:
    """Run a workload of a case.

    Args:
        case: The test case, which has the operations.
        workload: The parameters of the operations.
        clock_ns: The clock to measure with.
        seed: Breaks ties among nodes with equal scores.
        scale: Multiplies every count that a parameter gives, and every count of nodes and Pods. A positive count stays at least 1.
        config: The scheduler's configuration. If the case names a configuration file, that file takes precedence, except for kubesim's
            own settings ``batch_max`` and ``backlog``.
        plugins: Custom plugin classes, which the case's configuration may name. Any that it does not enable is added to every profile.
        transport: Calls the configuration's extenders.
        score: A function that replaces the scores of every profile.

    Raises:
        ValueError: The workload lacks a parameter, or an operation failed; the message names it.
    """
    if workload.problems:
        raise ManifestError(workload.problems)
    default = SchedulerConfig()
    config = config or default
    testbed = Testbed(_scheduler_config(case, workload, config, plugins), seed, plugins, transport, score)
    outcome = _Run(testbed, Outcome(f"{case.name}/{workload.name}"), workload, clock_ns, scale).run(case)
    if plugins or score or config.profiles != default.profiles:
        engine = testbed.scheduler.engine
        outcome.plugins = dict(engine.routes().plugins)
        outcome.warnings = [*map(str, engine.warnings), *engine.profile_set.plugin_warnings()]
    return outcome


def _as_v1_taint_rule(rule: Object) -> Object:
    """Convert a DeviceTaintRule of an earlier API version. Only the alpha version could select by class or by expression."""
    if value_at(rule, "spec.deviceSelector.deviceClassName") or value_at(rule, "spec.deviceSelector.selectors"):
        raise ValueError("spec.deviceSelector: expected only driver, pool, device")
    return rule | {"apiVersion": "resource.k8s.io/v1"}


def _scheduler_config(case: Case, workload: Workload, config: SchedulerConfig, plugins: Sequence[type[Plugin]]) -> SchedulerConfig:
    gates = {name: is_on for name, is_on in workload.feature_gates.items() if name in FEATURE_GATES}
    release = config.release.with_gates(gates | {"DRADeviceTaintRules": True})  # so that a workload's rules apply in every version
    if case.scheduler_config_path is not None:
        document = load_document(case.scheduler_config_path)
        try:
            from_file = read_configuration(document.value, plugins={plugin.name: plugin for plugin in plugins})
            config = replace(from_file, batch_max=config.batch_max, backlog=config.backlog)
        except ConfigurationError as error:
            raise error.at_lines(str(case.scheduler_config_path), document.line_of) from None
    return with_release(configure_scheduler(config, plugins), release)


class _Run:
    """Executes the operations of one workload, with a handler for each opcode."""

    def __init__(self, testbed: Testbed, outcome: Outcome, workload: Workload, clock_ns: Callable[[], int], scale: float) -> None:
        self._testbed = testbed
        self._outcome = outcome
        self._workload = workload
        self._scale = scale
        self._collector = Collector(testbed, outcome, clock_ns)
        self._operation_index = 0  # the index of the current operation, where each createPods of a createPodSets counts as one
        self._created_uids: set[str] = set()  # the uids of the Pods that createPods made
        self._name_counts: Counter[tuple[str, str]] = Counter()  # (namespace, name) -> how often it has been used
        self._handlers: dict[str, Callable[[Object], object]] = {
            "createNodes": self._create_nodes,
            "createNamespaces": self._create_namespaces,
            "createPods": self._create_pods,
            "deletePods": self._delete_pods,
            "createAny": self._create_any,
            "updateAny": self._update_any,
            "createResourceClaims": self._create_any,
            "createPodGroups": self._create_any,
            "createResourceDriver": partial(fixtures.create_resource_driver, testbed),
            "allocResourceClaims": partial(fixtures.allocate_claims, testbed),
            "waitForPodGroups": self._check_pod_groups,
            "churn": self._start_churn,
            "barrier": self._barrier,
            "sleep": lambda operation: testbed.sleep(operation["duration"]),
            "startCollectingMetrics": self._start_collecting,
            "stopCollectingMetrics": lambda _: self._collector.stop(),
            "startCollectingProfile": lambda _: None,  # upstream profiles the Go runtime here
            "stopCollectingProfile": lambda _: None,
        }

    def run(self, case: Case) -> Outcome:
        for position, raw_operation in enumerate(case.operations):
            try:
                for operation in self._expanded(raw_operation):
                    self._handlers[operation["opcode"]](operation)
                    self._testbed.sleep()  # just long enough for every component to see what was written
                    self._operation_index += 1
            except (ApiError, ValueError) as error:
                raise refusal(self._outcome.name, f"workloadTemplate[{position}] ({raw_operation['opcode']}): {error}") from error
        self._collector.finish()
        self._verify()
        return self._outcome

    def _expanded(self, raw_operation: Object) -> Iterator[Object]:
        """Substitute the workload's parameters into an operation. createPodSets expands to one createPods per namespace."""
        params = self._workload.params
        # A field such as ``countParam: $pods`` sets ``count`` to the workload's parameter ``pods``.
        resolved = raw_operation | {
            name.removesuffix("Param"): params[item.removeprefix("$")] for name, item in raw_operation.items() if name.endswith("Param")
        }
        if "durationParam" in raw_operation:
            resolved["duration"] = duration(resolved["duration"])
        template_params = raw_operation.get("templateParams", {})
        resolved["templateParams"] = {key: template_parameter(item, params) for key, item in template_params.items()}
        is_scaled = "countParam" in raw_operation or raw_operation["opcode"] in ("createNodes", "createPods")
        count = self._scaled(resolved["count"]) if is_scaled else resolved.get("count", 1)
        resolved["count"] = count * resolved.get("countMultiplier", 1)
        if resolved["count"] > COUNT_MAX:
            raise ValueError(f"the count is {resolved['count']}; expected at most {COUNT_MAX}")
        if raw_operation["opcode"] != "createPodSets":
            yield resolved
            return
        for index in range(resolved["count"]):
            yield from self._expanded(raw_operation["createPodsOp"] | {"namespace": f"{raw_operation['namespacePrefix']}-{index}"})

    def _scaled(self, count: int) -> int:
        return max(1, round(count * self._scale)) if count else 0

    def _verify(self) -> None:
        """Check that the results are what the workload expects, and that no node is overcommitted."""
        outcome = self._outcome
        # ``expect`` has the numbers of "scheduled" and "unschedulable" Pods. Without it, every measured Pod must be scheduled.
        expected = {name: self._scaled(count) for name, count in self._workload.expect.items()} or {"scheduled": outcome.pod_count}
        for name, found in (("scheduled", outcome.scheduled_count), ("unschedulable", outcome.unschedulable_count)):
            if found != expected.get(name, 0):
                outcome.problems.append(f"{found} Pods {name}; expected {expected.get(name, 0)}")
        if outcome.problems:
            outcome.problems += [f"kubesim does not model {gate}" for gate in NOT_MODELLED if self._workload.feature_gates.get(gate)]
        outcome.problems += [f"node {name} holds more than it has" for name in self._testbed.scheduler.engine.overcommitted()]

    # ---- objects ---------------------------------------------------------------------------------------------------------------

    def _namespace(self, operation: Object) -> str:
        return operation.get("namespace") or f"namespace-{self._operation_index}"

    def _prepared_for_create(self, obj: Object, namespace: str = "") -> Object:
        """Return ``obj``, with a number appended to a name that was used before. A Node gets its defaults, and a name if it has none."""
        name = obj["metadata"].get("name")
        if name and (number := self._next_number(namespace, f"{obj['kind']}/{name}")):
            obj = with_metadata(obj, name=f"{name}-{number}")
        if obj["kind"] != "Node":
            return obj
        prefix = obj["metadata"].get("generateName") or "scheduler-perf-"
        return fixtures.node_of(obj, obj["metadata"].get("name") or f"{prefix}{self._next_number('', prefix)}")

    def _next_number(self, namespace: str, name: str) -> int:
        """Count a use of a name, and return how often it was used before."""
        self._name_counts[namespace, name] += 1
        return self._name_counts[namespace, name] - 1

    def _create_nodes(self, operation: Object) -> None:
        template = operation.get("nodeTemplate", fixtures.DEFAULT_NODE)
        for index, node in enumerate(template.objects(operation["count"], operation["templateParams"])):
            fixtures.create_node(self._testbed, self._prepared_for_create(node), index, operation)

    def _create_namespaces(self, operation: Object) -> None:
        for index, namespace in enumerate(operation.get("namespaceTemplate", fixtures.DEFAULT_NAMESPACE).objects(operation["count"])):
            metadata = fixtures.labelled(namespace, operation.get("labels", {}))["metadata"]
            self._testbed.add_namespace(metadata | {"name": f"{operation.get('prefix', 'namespace')}-{index}"})

    def _create_any(self, operation: Object) -> None:
        for obj in operation["template"].objects(operation["count"], operation["templateParams"]):
            if obj["kind"] == "DeviceTaintRule":
                obj = _as_v1_taint_rule(obj)
            created = self._testbed.create(obj, operation.get("namespace", ""))
            if obj["kind"] == "Pod":
                self._collector.track(created)

    def _update_any(self, operation: Object) -> None:
        namespace = operation.get("namespace", "")
        for obj in operation["template"].objects(operation["count"], operation["templateParams"]):
            self._testbed.sleep(_period_ns(operation.get("updatePerSecond")))
            self._testbed.update(obj, namespace, "/".join(operation.get("subresources", ())))
            # An update of the object itself ignores its status.
            if obj.get("status"):
                self._testbed.update(obj, namespace, "status")

    def _check_pod_groups(self, operation: Object) -> None:
        found = len(self._testbed.list("podgroups.scheduling.k8s.io", operation["namespace"]))
        if found < operation["count"]:
            raise ValueError(f"namespace {operation['namespace']} has {found} PodGroups; expected {operation['count']}")

    def _start_churn(self, operation: Object) -> None:
        """Start creating one object of every template at each tick, for as many ticks as the operation's ``number``.

        In the mode "recreate", as many further ticks delete those objects, and the cycle repeats.
        """
        testbed = self._testbed
        namespace = self._namespace(operation)
        recreates = operation["mode"] == "recreate"
        tick_count = operation.get("number") or (1 if recreates else COUNT_MAX)
        # ``intervalPods`` counts as milliseconds, since one Pod is created per virtual millisecond.
        interval_ns = (operation.get("intervalMilliseconds") or operation.get("intervalPods") or CHURN_INTERVAL_MILLISECONDS) * MILLISECOND
        sources = [template.objects(COUNT_MAX) for template in operation["templates"]]
        alive: dict[int, list[Object]] = {}  # the objects that exist, by the number of the tick that created them, modulo ``tick_count``

        def tick(tick_index: int) -> None:
            slot = tick_index % tick_count
            if slot in alive:
                for obj in alive.pop(slot):
                    testbed.delete(obj)
            else:
                alive[slot] = [testbed.create(self._prepared_for_create(next(source), namespace), namespace) for source in sources]
            if tick_index + 1 < (COUNT_MAX if recreates else tick_count):
                testbed.kernel.after(interval_ns, tick, tick_index + 1)

        testbed.kernel.after(interval_ns, tick, 0)

    # ---- Pods ------------------------------------------------------------------------------------------------------------------

    def _create_pods(self, operation: Object) -> None:
        """Create the Pods and wait until they are scheduled. With ``steadyState``, delete them and repeat until ``duration`` has passed."""
        testbed = self._testbed
        namespace = self._namespace(operation)
        if operation.get("steadyState") and "duration" not in operation:
            raise ValueError("steadyState needs a duration")
        if operation.get("collectMetrics"):
            self._collector.start(_selector([namespace], operation={}))
        end_ns = testbed.kernel.now_ns + operation.get("duration", 0)
        while True:
            pods = {pod["metadata"]["uid"]: pod for pod in self._submit(operation, namespace)}
            if operation.get("skipWaitToCompletion"):
                break
            all_scheduled = self._wait_until_scheduled(pods)
            if not all_scheduled or not operation.get("steadyState"):
                break
            for pod in pods.values():
                testbed.delete(pod)
            if testbed.kernel.now_ns >= end_ns:
                break
        if operation.get("collectMetrics"):
            self._collector.stop()

    def _submit(self, operation: Object, namespace: str) -> Iterator[Object]:
        """Create and yield the Pods of a createPods operation, letting virtual time pass after each burst."""
        testbed = self._testbed
        count = operation["count"]
        for index, template in enumerate((operation["podTemplate"] or fixtures.DEFAULT_POD).objects(count, operation["templateParams"])):
            pod = self._prepared_for_create(template, namespace)
            if operation.get("signatureBatchSize"):
                pod = fixtures.labelled(pod, {"signature": f"signature-label-{index // operation['signatureBatchSize']}"})
            if "persistentVolumeTemplate" in operation:
                pod = fixtures.with_volume(testbed, pod, namespace, self._next_number(namespace, "pvc-"), operation)
            pod = testbed.create(pod, namespace)
            self._created_uids.add(pod["metadata"]["uid"])
            self._collector.track(pod)
            yield pod
            if (index + 1) % BURST_PODS == 0 or index + 1 == count:
                testbed.sleep((index % BURST_PODS + 1) * POD_INTERVAL_NS)  # one interval for each Pod of this burst

    def _wait_until_scheduled(self, uids: Collection[str]) -> bool:
        """Wait until these Pods are scheduled, and return whether they are. Record a problem if they unexpectedly are not."""
        self._testbed.wait(lambda pod: pod["metadata"]["uid"] in uids)
        still_pending = [pod for uid, pod in self._testbed.pending.items() if uid in uids]
        # A workload that sets ``expect`` may leave Pods pending on purpose. ``_verify`` checks their number.
        if still_pending and not self._workload.expect:
            reason = (get_condition(still_pending[0], "PodScheduled") or {}).get("message", "no scheduler tried them")
            self._outcome.problems.append(f"operation {self._operation_index}: {len(still_pending)} Pods stay pending: {reason}")
        return not still_pending

    def _barrier(self, operation: Object) -> None:
        if operation.get("stageRequirement") == "Attempted":  # an attempt takes no virtual time
            return
        selects = _selector(operation.get("namespaces", ()), operation)
        self._wait_until_scheduled({uid for uid, pod in self._testbed.pending.items() if uid in self._created_uids and selects(pod)})

    def _delete_pods(self, operation: Object) -> None:
        testbed = self._testbed
        period_ns = _period_ns(operation.get("deletePodsPerSecond"))
        pods = list(filter(_selector((), operation), testbed.list("pods", operation.get("namespace", ""))))
        for number, pod in enumerate(pods, 1):
            testbed.kernel.after(number * period_ns, testbed.delete, pod)
        if not operation.get("skipWaitToCompletion"):
            testbed.sleep(len(pods) * period_ns)

    def _start_collecting(self, operation: Object) -> None:
        self._collector.start(_selector(operation["namespaces"], operation))
        if not self._workload.expect:  # an operation that awaits one of these still reports it if it stays pending
            self._collector.earlier_uids |= self._testbed.pending.keys() - self._collector.measured.keys()
        for pod in self._testbed.pending.values():
            self._collector.track(pod)


def _selector(namespaces: Collection[str], operation: Object) -> PodPredicate:
    """Return a test for whether a Pod is in one of ``namespaces`` (any, if empty) and matches the operation's ``labelSelector``."""
    matches = from_labels(operation.get("labelSelector", {})).matches

    def is_selected(pod: Object) -> bool:
        metadata = pod["metadata"]
        if namespaces and metadata["namespace"] not in namespaces:
            return False
        return matches(metadata.get("labels") or {})

    return is_selected


def _period_ns(per_second: int | None) -> int:
    return SECOND // per_second if per_second else 0
