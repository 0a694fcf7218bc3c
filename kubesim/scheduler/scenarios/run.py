"""Run a scenario in the format of tests/recordings/scheduler.

A scenario is a JSON object with nodes, bound Pods, pending Pods, storage and a configuration. Each pending Pod gets one attempt, in order,
and is bound at once with its volumes. The result has each Pod's rejections, scores, node, victims and volume bindings.

Tests compare that result with what the real kube-scheduler did for the same scenario. In the code, ``info`` is a Pod as parsed by
``engine.memo``, ``info.facts`` is its parsed spec, and ``record`` is the Pod's entry in the result.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import orjson

from kubesim.api.kinds.parts.label_keys import merge_label_keys
from kubesim.api.kinds.pod import STRATEGY as POD
from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.scheduler.config.configuration import read_configuration
from kubesim.scheduler.config.profile import FIRST, SchedulerConfig
from kubesim.scheduler.config.settings import with_release
from kubesim.scheduler.engine import SchedulingEngine
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.preemption.candidates import Candidate
from kubesim.scheduler.queue.scheduling_queue import SchedulingQueue
from kubesim.scheduler.runtime.decision import FAILED, GATED, IGNORED, SCHEDULED, ScheduleResult
from kubesim.scheduler.scenarios.checks import POD_LISTS, RESOURCE_OF_LIST, pod_problems, problems
from kubesim.scheduler.scenarios.volumes import ScenarioVolumes
from kubesim.scheduler.state import NAMESPACE_LABEL, PodInfo
from kubesim.types import Object

# A scenario's ``preemption`` mode: only report the victims; also nominate the Pod; or also remove the victims and retry the Pod.
RECORD, NOMINATE, EVICT = "record", "nominate", "evict"
SPECIAL_LISTS = ("nodes", "priorityClasses", *POD_LISTS)
# The name of any other list in a scenario -> the engine's name for the resource of its objects.
LISTS = {field: resource.partition(".")[0] for field, resource in RESOURCE_OF_LIST.items() if field not in SPECIAL_LISTS}
UID_PREFIXES = {"pvcs": "pvc", "pvs": "pv"}
DEFAULT_START_TIME = "2026-01-01T00:00:00Z"


def run_scenario(scenario: Object, release: Release = DEFAULT_RELEASE) -> Object:
    """Schedule the pending Pods of one scenario.

    Raises:
        ValueError: if the scenario, its configuration or a Pod is not valid.
    """
    errors = problems(scenario)
    if errors:
        raise ValueError("\n".join(f"scenario: {problem}" for problem in errors))
    return ScenarioRun(scenario, release=release).run()


class ScenarioRun:
    """One scenario on its own engine. ``plugins`` replace the built-in ones of the same name."""

    def __init__(self, scenario: Object, plugins: Iterable[type[Plugin]] = (), release: Release = DEFAULT_RELEASE) -> None:
        self._scenario = scenario
        # To make the result deterministic, ties go to the first node, and all nodes (100 percent) are scored and tried for preemption.
        config = SchedulerConfig(tie_break=FIRST)
        if "config" in scenario:
            config = replace(read_configuration(_parse_configuration(scenario["config"]), tie_break=FIRST), percentage=100)
        config = with_release(config, release)
        replacements = [plugin for plugin in plugins if config.enables(plugin.name)]
        self.engine = SchedulingEngine(replace(config, tries_all_nodes=True), scheduler_plugins=replacements)
        classes = scenario.get("priorityClasses") or ()
        self._priority_classes = {priority_class["metadata"]["name"]: priority_class for priority_class in classes}
        self._default_class = next((priority_class for priority_class in classes if priority_class.get("globalDefault")), None)
        self._bound_count = 0
        self._mode: str = scenario.get("preemption") or RECORD
        self._load_objects()
        self._volumes = ScenarioVolumes(self.engine.objects)

    def _load_objects(self) -> None:
        scenario, engine = self._scenario, self.engine
        for field, resource in LISTS.items():
            for obj in scenario.get(field) or ():
                if resource == "namespaces":
                    engine.set_object(resource, _with_name_label(obj))
                else:
                    engine.set_object(resource, _with_default_metadata(obj, UID_PREFIXES.get(field, field)))
        for node in scenario["nodes"]:
            engine.add_node(node)
        self._pending, bound, nominated = (self._admitted_list(field) for field in POD_LISTS)
        namespace_names = ("default", *[pod["metadata"]["namespace"] for pod in (*bound, *nominated, *self._pending)])
        for name in dict.fromkeys(namespace_names):
            if engine.objects.get("namespaces", name) is None:
                engine.set_object("namespaces", _with_name_label({"metadata": {"name": name}}))
        for pod in bound:
            status = pod.get("status") or {}
            engine.add_pod({**pod, "status": {**status, "startTime": status.get("startTime") or DEFAULT_START_TIME}})
        for pod in (*nominated, *self._pending):
            node_name = (pod.get("status") or {}).get("nominatedNodeName")
            if node_name:
                engine.nominate(pod, node_name)

    def _admitted_list(self, field: str) -> list[Object]:
        """The Pods of a list after admission. Raises ValueError with everything that is wrong with them."""
        pods = [self._admitted(pod) for pod in self._scenario.get(field) or ()]
        errors = [problem for index, pod in enumerate(pods) for problem in pod_problems(pod, field, index)]
        if errors:
            raise ValueError("\n".join(f"scenario: {problem}" for problem in errors))
        return pods

    def _admitted(self, pod: Object) -> Object:
        """Return a Pod as the apiserver would store it: with defaults, its priority, and ``matchLabelKeys`` merged into its selectors.

        Raises ValueError for an unknown PriorityClass.
        """
        spec = dict(pod["spec"])
        name = spec.get("priorityClassName")
        if name and name not in self._priority_classes:
            raise ValueError(f"scenario: pod {pod['metadata']['name']}: no PriorityClass with name {name} was found")
        priority_class = self._priority_classes[name] if name else self._default_class
        spec["priority"] = priority_class.get("value", 0) if priority_class is not None else spec.get("priority") or 0
        if priority_class is not None and priority_class.get("preemptionPolicy") and "preemptionPolicy" not in spec:
            spec["preemptionPolicy"] = priority_class["preemptionPolicy"]
        metadata = {"namespace": "default", **pod["metadata"]}
        metadata.setdefault("uid", f"pod-{metadata['namespace']}-{metadata['name']}")
        defaulted = POD.default({**pod, "metadata": metadata, "spec": spec})
        return {**defaulted, "spec": merge_label_keys(defaulted["spec"], metadata.get("labels") or {})}

    # ---- running -------------------------------------------------------------------------------------------------------------

    def run(self) -> Object:
        """Schedule every pending Pod once."""
        result: Object = {"id": self._scenario["id"], "pods": [self._schedule(pod) for pod in self._pending]}
        order = self._queue_order()
        if order is not None:
            result["queueOrder"] = order
        return result

    def _queue_order(self) -> list[str] | None:
        """Return the order in which the queue would pop the pending Pods; None if they have equal priorities and no gates."""
        frameworks = self.engine.frameworks
        infos = [self.engine.memo.info(pod) for pod in self._pending]
        if len({info.facts.priority for info in infos}) < 2 and not any(info.facts.gates for info in infos):
            return None
        # ``gate`` runs the PreEnqueue plugins. The queue needs no queueing hints, because no Pod is retried.
        queue = SchedulingQueue(self.engine.config, lambda info: frameworks[info.facts.scheduler_name].gate(info), hints={})
        for now_ns, info in enumerate(infos):
            if info.facts.scheduler_name in frameworks:
                queue.add(info, now_ns)
        order = []
        end_ns = len(infos)  # later than every Pod's time of entry, which is its index
        while (queued := queue.pop(end_ns)) is not None:
            order.append(queued.info.key)
        return order

    def _schedule(self, pod: Object) -> Object:
        """Try to schedule a pending Pod, carry out any preemption as the scenario's mode says, and return the Pod's record."""
        info = self.engine.memo.info(pod)
        framework = self.engine.frameworks.get(info.facts.scheduler_name)
        if framework is None:
            return {"pod": info.key, "result": IGNORED}
        pre_enqueue_rejection = framework.gate(info)
        if pre_enqueue_rejection is not None:
            plugin, message = pre_enqueue_rejection
            return {"pod": info.key, "result": GATED, "gatePlugin": plugin, "gateMessage": message}
        record = self._attempt(info)
        if record.get("nominatedNode") and self._mode != RECORD:
            self._nominate(info, record["nominatedNode"])
            if self._mode == EVICT:
                for victim in self._victims:  # set by ``_describe_failure`` during the attempt
                    self.engine.cache.remove(victim.uid)
                status = {**(pod.get("status") or {}), "nominatedNodeName": record["nominatedNode"]}
                record["retry"] = self._attempt(self.engine.memo.info({**pod, "status": status}))
        return record

    def _nominate(self, info: PodInfo, node_name: str) -> None:
        """Nominate a Pod to a node, and clear the nominations of lower priority there."""
        nominator = self.engine.nominator
        for other in nominator.on(node_name):
            if other.facts.priority < info.facts.priority:
                nominator.remove(other.uid)
        nominator.add(info, node_name)

    def _attempt(self, info: PodInfo) -> Object:
        """Run one scheduling cycle for a Pod, bind it if a node was found, and return its record."""
        decision = self.engine.loop_calls.decide(info)
        record: Object = {"pod": info.key, "result": decision.result}
        self._describe_filters(record, info)
        if decision.result == SCHEDULED:
            self._describe_scores(record, decision)
            self._bind(record, info, decision.node_name)
        else:
            self._describe_failure(record, decision)
        return record

    def _bind(self, record: Object, info: PodInfo, node_name: str) -> None:
        engine = self.engine
        record.update(self._volumes.bind(engine, info, node_name))
        engine.nominator.remove(info.uid)
        # Each bound Pod starts one second after the previous one. Preemption compares start times when it chooses victims.
        minutes, seconds = divmod(self._bound_count, 60)
        start = f"2026-01-01T{12 + minutes // 60:02}:{minutes % 60:02}:{seconds:02}Z"
        self._bound_count += 1
        obj = {**info.obj, "status": {**(info.obj.get("status") or {}), "startTime": start}}
        engine.cache.assume(engine.memo.info(obj), node_name)

    # ---- describing ----------------------------------------------------------------------------------------------------------

    def _describe_filters(self, record: Object, info: PodInfo) -> None:
        """Add the filters' rejections to ``record``. Keep the Pod's cycle state in ``_state`` for ``_describe_scores``."""
        state = self._state = self.engine.state(info.obj)
        diagnosis = state.diagnosis()
        if not self.engine.table.node_count:
            return
        if state.pre_filter is not None:
            plugin, rejection = state.pre_filter
            record["preFilter"] = {"code": rejection.code, "plugin": plugin, "reasons": list(rejection.reasons)}
            return
        if state.node_names is not None:
            record["preFilterNodes"] = sorted(state.node_names)
        names = self.engine.table.names
        rejected = {}
        for row in self.engine.table.node_rows():
            plugin_and_rejection = diagnosis.rejection(row)
            if plugin_and_rejection is not None:
                plugin, rejection = plugin_and_rejection
                rejected[names[row]] = {"code": rejection.code, "plugin": plugin, "reasons": list(rejection.reasons)}
        if rejected:
            record["rejected"] = rejected

    def _describe_scores(self, record: Object, decision: ScheduleResult) -> None:
        state, table = self._state, self.engine.table
        feasible = [table.names[row] for row in state.diagnosis().feasible_rows()]
        record["feasible"] = feasible
        if decision.is_nominated:
            record["nominatedFastPath"] = decision.node_name
        scores = state.scores()
        node_scores = {name: [by_row.item(table.find(name)) for by_row in scores.values()] for name in feasible}
        if scores:
            record["scorePlugins"] = list(scores)
        totals = {name: sum(plugin_scores) for name, plugin_scores in node_scores.items()}
        if state.framework.score:
            record["scores"], record["totals"] = node_scores, totals
        highest = max(totals.values())
        record["best"] = [name for name, total in totals.items() if total == highest]
        record["chosen"] = decision.node_name

    def _describe_failure(self, record: Object, decision: ScheduleResult) -> None:
        record["conditionReason"] = "SchedulerError" if decision.result == FAILED else "Unschedulable"
        record["message"] = decision.message
        record["unschedulablePlugins"] = list(decision.unschedulable_plugins)
        outcome = decision.post_filter
        if outcome is None:
            return
        record["postFilterCode"] = outcome.code
        if outcome.message:
            record["postFilterMessage"] = outcome.message
        if outcome.clears_nomination:
            record["clearNomination"] = True
            if self._mode != RECORD:
                self.engine.nominator.remove(decision.pod.uid)
        if outcome.preemption is not None:
            search_result, chosen = outcome.preemption, outcome.preemption.chosen
            self._victims = chosen.victims
            record["candidates"] = [_candidate_record(candidate) for candidate in search_result.candidates]
            record["bestCandidates"] = [candidate.node_name for candidate in search_result.best]
            record["nominatedNode"] = chosen.node_name
            record["victims"] = [victim.key for victim in chosen.victims]


def _parse_configuration(text: str) -> Any:
    try:
        return orjson.loads(text)
    except ValueError as error:
        raise ValueError(f"scenario: config: not JSON: {error}") from error


def _candidate_record(candidate: Candidate) -> Object:
    victims = [victim.key for victim in candidate.victims]
    return {"node": candidate.node_name, "victims": victims, "pdbViolations": candidate.violation_count}


def _with_default_metadata(obj: Object, prefix: str) -> Object:
    """Return the object with a namespace and a uid added where they are missing."""
    metadata = dict(obj["metadata"])
    if prefix != "pv":
        metadata.setdefault("namespace", "default")
    metadata.setdefault("uid", f"{prefix}-{metadata.get('namespace', '')}-{metadata['name']}".replace("--", "-"))
    return {**obj, "metadata": metadata}


def _with_name_label(obj: Object) -> Object:
    name = obj["metadata"]["name"]
    labels = {**(obj["metadata"].get("labels") or {}), NAMESPACE_LABEL: name}
    return {**obj, "metadata": {**obj["metadata"], "labels": labels}}
