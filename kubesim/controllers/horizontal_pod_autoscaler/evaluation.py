"""One full evaluation of a HorizontalPodAutoscaler (HPA): computes its metrics, the new scale and its status.

Metric values come from the simulated load on the Pods (``controller.usage``). An evaluation that does not rescale may leave a
``SteadyState`` (``steady.py``), which caches its per-Pod sums. The HPA controller uses that as a cheap check in later sync periods, and
creates a new ``Evaluation`` only when the check is not enough.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from kubesim.api.conditions import is_true, set_condition
from kubesim.api.errors import ApiError
from kubesim.api.resources import containers_and_sidecars
from kubesim.api.selectors import Selector, as_go_prints, parse
from kubesim.apiserver.requests import Request, update_status
from kubesim.controllers.common.owned_pods import TERMINAL_PHASES
from kubesim.controllers.horizontal_pod_autoscaler.behaviour import MESSAGES, PERIOD_NS, History, tolerances
from kubesim.controllers.horizontal_pod_autoscaler.metric_errors import (
    custom_metric_error,
    error_prefix,
    field_of,
    measure_of,
    resource_metric_error,
    source_of,
)
from kubesim.controllers.horizontal_pod_autoscaler.replicas import (
    Estimate,
    MetricUnavailable,
    PodsEstimate,
    Samples,
    TotalEstimate,
    cpu_sample_counts_later,
)
from kubesim.controllers.horizontal_pod_autoscaler.steady import SteadyState
from kubesim.controllers.horizontal_pod_autoscaler.targets import Target, find_target, group_of, kind_of, workloads_behind
from kubesim.controllers.manager.contract import Action, RecordEvent, RequestBatch, Result, View
from kubesim.kernel.time import format_time
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.controllers.horizontal_pod_autoscaler import HorizontalController

RESOURCE = "horizontalpodautoscalers.autoscaling"
RESOURCE_METRICS = ("Resource", "ContainerResource")
AMBIGUOUS = "AmbiguousSelector"
SCALED_TO_ZERO = ("True", "ScaledToZero", "the HPA controller scaled the workload to zero")
NOT_SCALED_TO_ZERO = ("False", "NotScaledToZero", "the HPA controller did not scale the workload to zero")
UNAVAILABLE_METRIC_STATUS: Object = {"type": ""}


class Proposal(NamedTuple):
    """One metric's replica count and status entry, or the ``error`` if it is unavailable."""

    replicas: int
    metric_status: Object
    error: str = ""
    estimate: Estimate | None = None


class Evaluation:
    """One full evaluation of one autoscaler.

    Once the target is found, ``history`` holds the HPA's recent recommendations and scale events.
    """

    def __init__(self, controller: "HorizontalController", key: str, autoscaler: Object, view: View, now_ns: int) -> None:
        self.controller = controller
        self.key = key
        self.autoscaler = autoscaler
        self.spec: Object = autoscaler["spec"]
        self.view = view
        self.now_ns = now_ns
        self.status: Object = {**(autoscaler.get("status") or {})}
        if "generation" in autoscaler["metadata"]:
            self.status["observedGeneration"] = autoscaler["metadata"]["generation"]
        self.conditions: Sequence[Object] = self.status.get("conditions") or []
        self.actions: list[Action] = []
        # Whether a stabilization window, a scaling policy or a Pod's usage curve can change the result as time passes.
        self.depends_on_time = False
        self.load_varies = controller.usage.varies(autoscaler["metadata"]["namespace"])  # whether the simulated load changes with time
        self.steady_state: SteadyState | None = None  # the sums to cache if this evaluation does not rescale

    def result(self) -> Result:
        """Run the evaluation and return its actions: the scale update, if any, and the status update."""
        reference = self.spec["scaleTargetRef"]
        namespace, kind = self.autoscaler["metadata"]["namespace"], kind_of(reference, self.view)
        if kind is None:
            return Result(self.report_get_scale_failure(f'no matches for kind "{reference["kind"]}" in group "{group_of(reference)}"'))
        try:
            target = find_target(kind, f"{namespace}/{reference['name']}", self.view)
        except ApiError as error:
            return Result(self.report_get_scale_failure(error.message))
        if target is None:
            return Result([self.handle_missing_target(Request("get", kind.resource, namespace, reference["name"], subresource="scale"))])
        self.put_condition("AbleToScale", "True", "SucceededGetScale", "the HPA controller was able to get the target's current scale")
        current = target.replicas
        self.history = self.controller.histories.setdefault(self.key, History(current, self.now_ns))
        self.history.begin_evaluation(self.now_ns)
        self.status |= {"currentReplicas": current, "currentMetrics": None}  # refilled if this evaluation fetches metrics
        min_replicas, max_replicas = self.spec.get("minReplicas", 1), self.spec["maxReplicas"]
        reason = ""
        # A target that this HPA has scaled to zero is watched. One that a user has scaled to zero is left alone.
        if current == 0 and not (self.controller.scales_to_zero and is_true(self.autoscaler, "ScaledToZero")):
            desired = 0
            self.put_condition(
                "ScalingActive", "False", "ScalingDisabled", "scaling is disabled since the replica count of the target is zero"
            )
        elif current > max_replicas:
            desired, reason = max_replicas, "Current number of replicas above Spec.MaxReplicas"
        elif current < min_replicas:
            desired, reason = min_replicas, "Current number of replicas below Spec.MinReplicas"
        else:
            proposed = self.propose(target, current)
            if proposed is None:
                self.status["desiredReplicas"] = self.status.get("desiredReplicas", 0)
                return self.result_without_rescale()
            desired, reason = proposed
        self.status["desiredReplicas"] = desired
        if desired == current:
            return self.result_without_rescale()
        self.actions.append(self.rescale(target, current, desired, reason))
        return Result(self.actions, PERIOD_NS)

    def result_without_rescale(self) -> Result:
        """Return the result of an evaluation that does not rescale the target."""
        if self.steady_state is not None:
            self.controller.steady_states[self.key] = self.steady_state
        # If only the load varies, requeue on a background timer, which does not keep the simulation from becoming idle.
        requeue_ns = PERIOD_NS if self.depends_on_time or self.load_varies else None
        return Result([*self.actions, *self.status_update()], requeue_ns, is_background=not self.depends_on_time)

    def handle_missing_target(self, get_scale: Request) -> Action:
        """Handle a target that is not in the informer cache: GET its scale subresource, and report the error that this returns."""
        return RequestBatch([get_scale], on_failure=lambda error: self.report_get_scale_failure(error.message), expected=("NotFound",))

    def report_get_scale_failure(self, error_message: str) -> Sequence[Action]:
        """Report FailedGetScale in a condition and an Event."""
        self.put_condition(
            "AbleToScale", "False", "FailedGetScale", f"the HPA controller was unable to get the target's current scale: {error_message}"
        )
        return [RecordEvent(self.autoscaler, "Warning", "FailedGetScale", error_message), *self.status_update()]

    # -- metrics --

    def propose(self, target: Target, current: int) -> tuple[int, str] | None:
        """Return the desired replicas and the rescale reason, or None if the metrics do not allow a decision."""
        pod_selector = self.parse_selector(target.selector)
        if pod_selector is None:
            return None
        pods = list(self.view.selected("pods", self.autoscaler["metadata"]["namespace"], pod_selector).values())
        if self.is_ambiguous(pod_selector, pods):
            return None
        usage, now_ns = self.controller.usage, self.now_ns
        # Time matters if a Pod's usage curve will change, or if its CPU sample is ignored until its initialization period has passed.
        self.depends_on_time = any(
            usage.base_usage_will_change(pod, now_ns) or cpu_sample_counts_later(pod, now_ns) for pod in pods if not _has_ended(pod)
        )
        proposals = [(metric, self.propose_for_metric(metric, pods, target)) for metric in self.spec.get("metrics") or ()]
        valid = [(metric, proposal) for metric, proposal in proposals if not proposal.error]
        self.status["currentMetrics"] = [proposal.metric_status for _, proposal in proposals] or None
        failed = [(metric, f"FailedGet{metric['type']}Metric", proposal.error) for metric, proposal in proposals if proposal.error]
        self.actions += [RecordEvent(self.autoscaler, "Warning", reason, error) for _, reason, error in failed]
        # Without a demand this HPA's load is not modelled at all. And while all Pods are down, no input could give them a metric.
        if failed and (valid or any(map(usage.has_demand, pods))) and any(map(usage.is_measurable, pods)):
            for metric, _, error in failed:
                usage.missing.setdefault((self.key, _metric_name(metric)), (now_ns, error))
        best = max(valid, key=lambda each: each[1].replicas, default=None)
        if best is None or (failed and best[1].replicas < current):  # never scale down while a metric is unavailable
            metric, reason, first_error = failed[0]
            text = f"the HPA was unable to compute the replica count: {first_error}"
            self.put_condition("ScalingActive", "False", reason, text)
            count = f"{len(failed)} invalid out of {len(proposals)}"
            text = f"invalid metrics ({count}), first error is: {error_prefix(metric)}: {first_error}"
            self.actions.append(RecordEvent(self.autoscaler, "Warning", "FailedComputeMetricsReplicas", text))
            return None
        best_metric, best_proposal = best
        metric_name = _metric_name(best_metric)
        text = f"the HPA was able to successfully calculate a replica count from {metric_name}"
        self.put_condition("ScalingActive", "True", "ValidMetricFound", text)
        recommended = best_proposal.replicas
        reason = ""
        if recommended > current:
            reason = f"{metric_name} above target"
        elif recommended < current:
            reason = "All metrics below target"
        if self.load_varies and not failed and not self.depends_on_time:
            estimates = [proposal.estimate for _, proposal in valid if proposal.estimate is not None]
            self.steady_state = SteadyState(self.spec, target, self.history, estimates)
        return self.normalize(current, recommended), reason

    def parse_selector(self, text: str) -> Selector | None:
        """Return the selector of the target's Scale. If that is missing or invalid, as it can be for a custom resource, report so."""
        reason, error, message = "SelectorRequired", "selector is required", "the HPA target's scale is missing a selector"
        if text:
            try:
                return parse(text)
            except (ApiError, ValueError) as cause:
                reason = "InvalidSelector"
                error = message = f"couldn't convert selector into a corresponding internal selector object: {cause}"
        self.put_condition("ScalingActive", "False", "InvalidSelector", message)
        self.actions += [RecordEvent(self.autoscaler, "Warning", each, error) for each in (reason, "FailedComputeMetricsReplicas")]
        return None

    def is_ambiguous(self, selector: Selector, pods: Sequence[Object]) -> bool:
        """Whether another HPA's target selects any of the same Pods. If so, report AmbiguousSelector; neither HPA scales."""
        self.controller.target_selectors.set(self.key, selector, (self.autoscaler["metadata"]["namespace"],))
        selecting_hpas = [key for key in self.controller.hpas_selecting(pods) if self.view.get(RESOURCE, key) is not None]
        if len(selecting_hpas) < 2:
            return False
        text = f"pods by selector {selector} are controlled by multiple HPAs: [{' '.join(sorted(selecting_hpas))}]"
        self.put_condition("ScalingActive", "False", AMBIGUOUS, text)
        for reason in (AMBIGUOUS, "FailedComputeMetricsReplicas"):
            self.actions.append(RecordEvent(self.autoscaler, "Warning", reason, text))
        return True

    def propose_for_metric(self, metric: Object, pods: Sequence[Object], target: Target) -> Proposal:
        """Compute one metric's proposal."""
        source, is_resource = source_of(metric), metric["type"] in RESOURCE_METRICS
        try:
            estimate = self.estimate(metric, pods, target)
        except MetricUnavailable as error:
            message = f"failed to get {source['name']} {measure_of(source['target'])}: {error}" if is_resource else str(error)
            return Proposal(replicas=0, metric_status=UNAVAILABLE_METRIC_STATUS, error=message)
        value = estimate.value()
        identity: Object = {key: source[key] for key in ("name", "container", "metric", "describedObject") if key in source}
        status_entry = {"type": metric["type"], field_of(metric): {**identity, "current": estimate.metric_status(value)}}
        return Proposal(estimate.replicas(value), status_entry, estimate=estimate)

    def estimate(self, metric: Object, pods: Sequence[Object], target: Target) -> Estimate:
        """Build the estimator that turns one metric's value into a replica count. Raises MetricUnavailable."""
        source = source_of(metric)
        namespace = self.autoscaler["metadata"]["namespace"]
        current = target.replicas
        is_resource = metric["type"] in RESOURCE_METRICS
        name = source["name"] if is_resource else source["metric"]["name"]
        if metric["type"] in ("Object", "External"):
            value = self.total(name, source.get("describedObject"))
            if value is not None:
                return TotalEstimate(source["target"], value, pods, current, target.observed_replicas, tolerances(self.spec))
        else:
            samples = self.samples(name, source.get("container"), pods)
            if samples:
                return PodsEstimate(
                    source, pods, samples, current, tolerances(self.spec), self.now_ns, counts_overhead=self.controller.counts_overhead
                )
        raise MetricUnavailable(resource_metric_error(name, self.view) if is_resource else custom_metric_error(metric, namespace))

    def total(self, metric: str, described: Object | None) -> Callable[[], int] | None:
        """Return a function that reads an Object or External metric, or None if it is unavailable.

        It is the demand on the workloads behind the ``described`` object. If that does not tell, it is the demand on the scale target, or
        else the namespace's only demand for the metric.
        """
        namespace, reference = self.autoscaler["metadata"]["namespace"], self.spec["scaleTargetRef"]
        totals = self.controller.usage.totals(namespace, metric)
        workloads = None if described is None else workloads_behind(described, namespace, totals, self.view)
        if workloads is None:
            target = (reference["kind"], reference["name"])
            workloads = [target] if target in totals else list(totals) if len(totals) == 1 else []
        readers = [totals[each] for each in workloads]
        return (lambda: sum([read() for read in readers])) if readers else None

    def samples(self, metric: str, container: str | None, pods: Sequence[Object]) -> Samples:
        """Return each Pod's samples of a metric, for one container or for all containers and sidecars."""
        samples_by_pod = {}
        for pod in pods:
            samples = {} if _has_ended(pod) else self.controller.usage.samples(pod, metric, self.now_ns)
            names = [each["name"] for each in containers_and_sidecars(pod) if container in (None, each["name"])]
            if names and samples:
                samples_by_pod[pod["metadata"]["name"]] = [samples[name] for name in names if name in samples]
        return samples_by_pod

    def normalize(self, current: int, recommended: int) -> int:
        """Stabilize, rate-limit and bound the proposed count, set the matching conditions, and return the result."""
        stabilized, reason = self.history.stabilize(self.spec, current, recommended)
        self.put_condition("AbleToScale", "True", reason, MESSAGES[reason])
        desired, reason = self.history.apply_limits(self.spec, current, stabilized)
        self.put_condition("ScalingLimited", str(desired != stabilized), reason, MESSAGES[reason])
        # A count that the stabilization window or a scaling policy holds back now may be allowed later.
        self.depends_on_time |= stabilized != recommended or (desired != stabilized and self.history.has_recent_scale_events(self.spec))
        if self.steady_state is not None:
            self.steady_state.is_idle = not self.depends_on_time
        return desired

    # -- writes --

    def rescale(self, target: Target, current: int, desired: int, reason: str) -> Action:
        """Update the target's scale subresource, then record an Event and the status."""
        metadata = target.obj["metadata"]
        scale = {
            "kind": "Scale",
            "apiVersion": "autoscaling/v1",
            "metadata": {"name": metadata["name"], "namespace": metadata["namespace"]},
        }
        request = Request(
            "update", target.resource, metadata["namespace"], metadata["name"], {**scale, "spec": {"replicas": desired}}, "scale"
        )

        def on_scaled(_: Object) -> Sequence[Action]:
            message = f"the HPA controller was able to update the target scale to {desired}"
            self.put_condition("AbleToScale", "True", "SucceededRescale", message)
            if self.controller.scales_to_zero:
                self.put_condition("ScaledToZero", *(NOT_SCALED_TO_ZERO if desired else SCALED_TO_ZERO))
            self.status["lastScaleTime"] = format_time(self.now_ns)
            self.history.record_scale_event(self.spec, desired - current)
            event = RecordEvent(self.autoscaler, "Normal", "SuccessfulRescale", f"New size: {desired}; reason: {reason}")
            return [event, *self.status_update()]

        def on_error(error: ApiError) -> Sequence[Action]:
            message = f"the HPA controller was unable to update the target scale: {error.message}"
            self.put_condition("AbleToScale", "False", "FailedUpdateScale", message)
            self.status["desiredReplicas"] = (self.autoscaler.get("status") or {}).get("desiredReplicas", 0)
            text = f"New size: {desired}; reason: {reason}; error: {error.message}"
            return [RecordEvent(self.autoscaler, "Warning", "FailedRescale", text), *self.status_update()]

        return RequestBatch([request], on_success=on_scaled, on_failure=on_error)

    def put_condition(self, type_: str, status: str, reason: str, message: str) -> None:
        condition = {"type": type_, "status": status, "reason": reason, "message": message}
        self.conditions = set_condition(self.conditions, condition, format_time(self.now_ns))

    def status_update(self) -> list[Action]:
        """Return the status update, if the status changed."""
        fields = ("observedGeneration", "lastScaleTime", "currentReplicas", "desiredReplicas", "currentMetrics")
        status = {field: self.status[field] for field in fields if field in self.status}
        status.setdefault("currentMetrics", None)
        status["conditions"] = list(self.conditions)
        return [] if status == self.autoscaler.get("status") else [update_status(RESOURCE, self.autoscaler, status)]


def _has_ended(pod: Object) -> bool:
    return pod["status"].get("phase") in TERMINAL_PHASES


def _metric_name(metric: Object) -> str:
    source = source_of(metric)
    if metric["type"] == "Pods":
        return f"pods metric {source['metric']['name']}"
    if metric["type"] == "Object" and source["target"]["type"] == "Value":
        return f"{source['describedObject']['kind']} metric {source['metric']['name']}"
    if "metric" in source:
        return f"external metric {source['metric']['name']}({as_go_prints(source['metric'].get('selector'))})"
    if "averageValue" in source["target"]:
        return f"{source['name']} resource"
    return f"{source['name']} {'container ' if 'container' in source else ''}resource utilization (percentage of request)"
