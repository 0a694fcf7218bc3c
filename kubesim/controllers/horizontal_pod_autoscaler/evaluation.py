"""One full evaluation of a HorizontalPodAutoscaler: its metrics, the new scale, and its status."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from kubesim.api.conditions import set_condition
from kubesim.api.errors import ApiError
from kubesim.api.kinds import KINDS
from kubesim.api.selectors import Selector, as_go_prints, from_labels, from_object
from kubesim.apiserver.requests import Request, update
from kubesim.controllers.contract import Burst, EventIntent, Intent, Result, View
from kubesim.controllers.horizontal_pod_autoscaler.behaviour import MESSAGES, PERIOD_NS, History, tolerances
from kubesim.controllers.horizontal_pod_autoscaler.metric_errors import field_of, first_words, kind_of, no_usage, not_served, source_of
from kubesim.controllers.horizontal_pod_autoscaler.replicas import (
    Estimate,
    NoMetric,
    PodsEstimate,
    Samples,
    TotalEstimate,
    counts_later,
    lasting_containers,
)
from kubesim.controllers.horizontal_pod_autoscaler.steady import Steady
from kubesim.controllers.owned_pods import ENDED
from kubesim.kernel.time import format_time
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.controllers.horizontal_pod_autoscaler import HorizontalController

RESOURCE = "horizontalpodautoscalers.autoscaling"
SCALED = ("deployments.apps", "replicasets.apps", "replicationcontrollers", "statefulsets.apps")
RESOURCE_METRICS = ("Resource", "ContainerResource")
AMBIGUOUS = "AmbiguousSelector"
UNKNOWN: Object = {"type": ""}  # the status entry of an unavailable metric


class Proposal(NamedTuple):
    """One metric's replica count and status entry, or the ``error`` if it is unavailable."""

    replicas: int
    current: Object
    error: str = ""
    estimate: Estimate | None = None


class Evaluation:
    """One full evaluation of one autoscaler."""

    def __init__(self, controller: "HorizontalController", key: str, autoscaler: Object, view: View, now_ns: int) -> None:
        self.controller = controller
        self.key = key
        self.autoscaler = autoscaler
        self.spec: Object = autoscaler["spec"]
        self.view = view
        self.now_ns = now_ns
        self.status: Object = {**(autoscaler.get("status") or {})}
        self.conditions: Sequence[Object] = self.status.get("conditions") or []
        self.intents: list[Intent] = []
        self.is_moving = False  # a window, a policy or a usage curve may change the result by time alone
        self.varies = controller.usage.varies(autoscaler["metadata"]["namespace"])
        self.steady: Steady | None = None

    def result(self) -> Result:
        """The rescale if there is one, and the status."""
        reference = self.spec["scaleTargetRef"]
        target = self._target(reference)
        if target is None:
            return Result(self.without_target(reference))
        self.condition("AbleToScale", "True", "SucceededGetScale", "the HPA controller was able to get the target's current scale")
        current = target["spec"].get("replicas", 1)
        self.history = self.controller.histories.setdefault(self.key, History(current, self.now_ns))
        self.history.look(self.now_ns)
        self.status |= {"currentReplicas": current, "currentMetrics": None}  # refilled if this evaluation fetches metrics
        low, high = self.spec.get("minReplicas") or 1, self.spec["maxReplicas"]
        reason = ""
        if current == 0:
            desired = 0
            self.condition("ScalingActive", "False", "ScalingDisabled", "scaling is disabled since the replica count of the target is zero")
        elif current > high:
            desired, reason = high, "Current number of replicas above Spec.MaxReplicas"
        elif current < low:
            desired, reason = low, "Current number of replicas below Spec.MinReplicas"
        else:
            proposed = self.propose(target, current)
            if proposed is None:
                self.status["desiredReplicas"] = self.status.get("desiredReplicas", 0)
                return self.unchanged()
            desired, reason = proposed
        self.status["desiredReplicas"] = desired
        if desired == current:
            return self.unchanged()
        self.intents.append(self.rescale(target, current, desired, reason))
        return Result(self.intents, PERIOD_NS)

    def unchanged(self) -> Result:
        """Return the result of an evaluation that does not rescale the target."""
        if self.steady is not None:
            self.controller.steady[self.key] = self.steady
        return Result([*self.intents, *self.written()], PERIOD_NS if self.is_moving or self.varies else None, not self.is_moving)

    def _target(self, reference: Object) -> Object | None:
        namespace = self.autoscaler["metadata"]["namespace"]
        kind = KINDS.find_gvk(reference["apiVersion"], reference["kind"]) if reference.get("apiVersion") else None
        if kind is None or kind.resource not in SCALED:
            return None
        self.resource = kind.resource
        return self.view.get(kind.resource, f"{namespace}/{reference['name']}")

    def without_target(self, reference: Object) -> Sequence[Intent]:
        """Handle a target that is not in the cache: GET its scale subresource and report the error."""
        kind = KINDS.find_gvk(reference.get("apiVersion", ""), reference["kind"])
        if kind is None:
            group = reference.get("apiVersion", "").rpartition("/")[0]
            return self.unscaled(f'no matches for kind "{reference["kind"]}" in group "{group}"')
        request = Request("get", kind.resource, self.autoscaler["metadata"]["namespace"], reference["name"], subresource="scale")
        return [Burst([request], on_failure=lambda error: self.unscaled(error.message), expected=("NotFound",))]

    def unscaled(self, why: str) -> Sequence[Intent]:
        """Report FailedGetScale in a condition and an Event."""
        self.condition("AbleToScale", "False", "FailedGetScale", f"the HPA controller was unable to get the target's current scale: {why}")
        return [EventIntent(self.autoscaler, "Warning", "FailedGetScale", why), *self.written()]

    # -- metrics --

    def propose(self, target: Object, current: int) -> tuple[int, str] | None:
        """Return the desired replicas and the rescale reason, or None if the metrics do not allow a decision."""
        selector = target["spec"].get("selector") or {}
        matches: Selector = from_object(selector) if "matchLabels" in selector or "matchExpressions" in selector else from_labels(selector)
        pods = list(self.view.selected("pods", target["metadata"]["namespace"], matches).values())
        if self.is_ambiguous(matches, pods):
            return None
        usage, now_ns = self.controller.usage, self.now_ns
        self.is_moving = any(usage.changes_later(pod, now_ns) or counts_later(pod, now_ns) for pod in pods if not _has_ended(pod))
        proposals = [(metric, self.by_metric(metric, pods, target)) for metric in self.spec.get("metrics") or ()]
        good = [(metric, found) for metric, found in proposals if not found.error]
        self.status["currentMetrics"] = [found.current for _, found in proposals] or None
        failed = [(metric, f"FailedGet{metric['type']}Metric", found.error) for metric, found in proposals if found.error]
        self.intents += [EventIntent(self.autoscaler, "Warning", reason, error) for _, reason, error in failed]
        best = max(good, key=lambda each: each[1].replicas, default=None)
        if best is None or (failed and best[1].replicas < current):
            metric, reason, bad = failed[0]
            text = f"the HPA was unable to compute the replica count: {bad}"
            self.condition("ScalingActive", "False", reason, text)
            count = f"{len(failed)} invalid out of {len(proposals)}"
            text = f"invalid metrics ({count}), first error is: {first_words(metric)}: {bad}"
            self.intents.append(EventIntent(self.autoscaler, "Warning", "FailedComputeMetricsReplicas", text))
            return None
        named = _metric_name(best[0])
        text = f"the HPA was able to successfully calculate a replica count from {named}"
        self.condition("ScalingActive", "True", "ValidMetricFound", text)
        wanted = best[1].replicas
        reason = f"{named} above target" if wanted > current else "All metrics below target" if wanted < current else ""
        if self.varies and not failed and not self.is_moving:
            estimates = [found.estimate for _, found in good if found.estimate is not None]
            self.steady = Steady(self.spec, self.resource, target, self.history, estimates)
        return self.behave(current, wanted), reason

    def is_ambiguous(self, selector: Selector, pods: Sequence[Object]) -> bool:
        """Whether another HPA's target selects any of the same Pods. If so, report AmbiguousSelector; neither HPA scales."""
        self.controller.targets.set(self.key, selector, (self.autoscaler["metadata"]["namespace"],))
        rivals = [key for key in self.controller.selecting(pods) if self.view.get(RESOURCE, key) is not None]
        if len(rivals) < 2:
            return False
        text = f"pods by selector {selector} are controlled by multiple HPAs: [{' '.join(sorted(rivals))}]"
        self.condition("ScalingActive", "False", AMBIGUOUS, text)
        for reason in (AMBIGUOUS, "FailedComputeMetricsReplicas"):
            self.intents.append(EventIntent(self.autoscaler, "Warning", reason, text))
        return True

    def by_metric(self, metric: Object, pods: Sequence[Object], target: Object) -> Proposal:
        """Compute one metric's proposal."""
        source, is_resource = source_of(metric), metric["type"] in RESOURCE_METRICS
        try:
            estimate = self.estimate(metric, pods, target)
        except NoMetric as why:
            return Proposal(0, UNKNOWN, f"failed to get {source['name']} {kind_of(source['target'])}: {why}" if is_resource else str(why))
        value = estimate.value()
        named: Object = {key: source[key] for key in ("name", "container", "metric", "describedObject") if key in source}
        shown = {"type": metric["type"], field_of(metric): {**named, "current": estimate.shown(value)}}
        return Proposal(estimate.replicas(value), shown, estimate=estimate)

    def estimate(self, metric: Object, pods: Sequence[Object], target: Object) -> Estimate:
        """Sum up the Pods for one metric. Raises NoMetric."""
        source, namespace = source_of(metric), self.autoscaler["metadata"]["namespace"]
        current, is_resource = target["spec"].get("replicas", 1), metric["type"] in RESOURCE_METRICS
        name = source["name"] if is_resource else source["metric"]["name"]
        if metric["type"] in ("Object", "External"):
            value = self.controller.usage.total(namespace, source.get("describedObject") or self.spec["scaleTargetRef"], name)
            if value is not None:
                observed = (target.get("status") or {}).get("replicas", 0)
                return TotalEstimate(source["target"], value, pods, current, observed, tolerances(self.spec))
        elif samples := self.samples(name, source.get("container"), pods):
            return PodsEstimate(source, pods, samples, current, tolerances(self.spec), self.now_ns)
        raise NoMetric(no_usage(name, self.view) if is_resource else not_served(metric, namespace))

    def samples(self, metric: str, container: str | None, pods: Sequence[Object]) -> Samples:
        """Return each Pod's samples of a metric, for one container or for all containers and sidecars."""
        found = {}
        for pod in pods:
            samples = {} if _has_ended(pod) else self.controller.usage.samples(pod, metric, self.now_ns)
            names = [each["name"] for each in lasting_containers(pod) if container in (None, each["name"])]
            if names and samples:
                found[pod["metadata"]["name"]] = [samples[name] for name in names if name in samples]
        return found

    def behave(self, current: int, wanted: int) -> int:
        """The recommendation, stabilized, rate-limited and bounded."""
        stable, reason = self.history.stabilized(self.spec, current, wanted)
        self.condition("AbleToScale", "True", reason, MESSAGES[reason])
        desired, reason = self.history.limited(self.spec, current, stable)
        self.condition("ScalingLimited", str(desired != stable), reason, MESSAGES[reason])
        self.is_moving |= stable != wanted or (desired != stable and self.history.counts_changes(self.spec))
        if self.steady is not None:
            self.steady.is_idle = not self.is_moving
        return desired

    # -- writes --

    def rescale(self, target: Object, current: int, desired: int, reason: str) -> Intent:
        """Update the target's scale subresource, then record an Event and the status."""
        metadata = target["metadata"]
        scale = {
            "kind": "Scale",
            "apiVersion": "autoscaling/v1",
            "metadata": {"name": metadata["name"], "namespace": metadata["namespace"]},
        }
        request = Request(
            "update", self.resource, metadata["namespace"], metadata["name"], {**scale, "spec": {"replicas": desired}}, "scale"
        )

        def done(_: Object) -> Sequence[Intent]:
            message = f"the HPA controller was able to update the target scale to {desired}"
            self.condition("AbleToScale", "True", "SucceededRescale", message)
            self.status["lastScaleTime"] = format_time(self.now_ns)
            self.history.scaled(desired - current)
            event = EventIntent(self.autoscaler, "Normal", "SuccessfulRescale", f"New size: {desired}; reason: {reason}")
            return [event, *self.written()]

        def failed(error: ApiError) -> Sequence[Intent]:
            message = f"the HPA controller was unable to update the target scale: {error.message}"
            self.condition("AbleToScale", "False", "FailedUpdateScale", message)
            text = f"New size: {desired}; reason: {reason}; error: {error.message}"
            return [EventIntent(self.autoscaler, "Warning", "FailedRescale", text), *self.written()]

        return Burst([request], on_success=done, on_failure=failed)

    def condition(self, type_: str, status: str, reason: str, message: str) -> None:
        """Set a condition."""
        condition = {"type": type_, "status": status, "reason": reason, "message": message}
        self.conditions = set_condition(self.conditions, condition, format_time(self.now_ns))

    def written(self) -> list[Intent]:
        """Return the status update, if the status changed."""
        fields = ("observedGeneration", "lastScaleTime", "currentReplicas", "desiredReplicas", "currentMetrics")
        status = {field: self.status[field] for field in fields if field in self.status}
        status.setdefault("currentMetrics", None)
        status["conditions"] = list(self.conditions)
        return [] if status == self.autoscaler.get("status") else [update(RESOURCE, {**self.autoscaler, "status": status}, "status")]


def _has_ended(pod: Object) -> bool:
    return pod["status"].get("phase") in ENDED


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
