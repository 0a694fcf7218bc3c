"""The HorizontalPodAutoscaler (HPA) controller.

``usage.py`` supplies Pod metrics, ``replicas.py`` computes a replica count per metric, and ``behaviour.py`` stabilizes and limits the
largest count.

Upstream evaluates each HPA in full every 15 s. Here a full ``Evaluation`` runs after the Pods, the target or the HPA change. In between,
only the simulated load on the Pods can change. A ``SteadyState`` keeps the last evaluation's sums over the Pods, and uses them to
decide cheaply whether a new full evaluation is needed.

Two decorators let the informers skip calls: ``@reads_fields`` lists the fields that a function reads, and ``@only_while_any`` names a
resource that must have objects for the function to matter. A ``View`` is the controller's read access to the informer caches.

Upstream: pkg/controller/podautoscaler (horizontal.go, replica_calculator.go).
"""

from collections.abc import Callable, Iterable, Mapping

from kubesim.api.conditions import conditions_of
from kubesim.api.meta import key_of, labels_of
from kubesim.api.release import Release
from kubesim.api.selector_index import SelectorIndex
from kubesim.client.informer import only_while_any, reads_fields
from kubesim.controllers.horizontal_pod_autoscaler.behaviour import PERIOD_NS, History
from kubesim.controllers.horizontal_pod_autoscaler.evaluation import AMBIGUOUS, RESOURCE, Evaluation
from kubesim.controllers.horizontal_pod_autoscaler.steady import SteadyState
from kubesim.controllers.horizontal_pod_autoscaler.targets import INGRESSES, ROUTE_KINDS
from kubesim.controllers.horizontal_pod_autoscaler.usage import Usage
from kubesim.controllers.manager.contract import DONE, ControllerBase, Indexes, Mapper, Result, View, enqueue_own_key
from kubesim.controllers.manager.discovery import SCALABLE_RESOURCES, Discovery
from kubesim.types import Object


@reads_fields("spec")
def by_target(autoscaler: Object) -> tuple[str, ...]:
    """Index function: the kind and key of what an autoscaler scales."""
    reference = autoscaler["spec"]["scaleTargetRef"]
    return (f"{reference['kind']} {autoscaler['metadata']['namespace']}/{reference['name']}",)


@reads_fields("status.conditions")
def namespace_if_ambiguous(autoscaler: Object) -> tuple[str, ...]:
    """Index function: the namespace of an HPA whose status reports AmbiguousSelector."""
    conditions = conditions_of(autoscaler)
    return (autoscaler["metadata"]["namespace"],) if any(condition.get("reason") == AMBIGUOUS for condition in conditions) else ()


@reads_fields("spec")
def namespace_if_object_metric(autoscaler: Object) -> tuple[str, ...]:
    """Index function: the namespace of an HPA that has an Object metric."""
    metrics = autoscaler["spec"].get("metrics") or ()
    return (autoscaler["metadata"]["namespace"],) if any(each["type"] == "Object" for each in metrics) else ()


@only_while_any(RESOURCE)
@reads_fields("spec")
def target_to_autoscalers(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the HPAs of a workload that was added or deleted, or whose replicas or selector changed."""
    obj = new or old
    if obj is None or (old and new and all(old["spec"].get(field) == new["spec"].get(field) for field in ("replicas", "selector"))):
        return ()
    return view.indexed(RESOURCE, "target", f"{obj['kind']} {key_of(obj)}")


class HorizontalController(ControllerBase):
    """Reconciles HorizontalPodAutoscalers by ``namespace/name``."""

    name = "horizontal-pod-autoscaler-controller"
    service_account = "horizontal-pod-autoscaler"
    component = "horizontal-pod-autoscaler"
    resource = RESOURCE
    activated_by = (resource,)  # the controller gets no events until an HPA exists
    indexes: Mapping[str, Indexes] = {
        RESOURCE: {"target": by_target, "ambiguous": namespace_if_ambiguous, "object-metric": namespace_if_object_metric}
    }
    derived_views = (Discovery,)
    batch_period_ns = PERIOD_NS
    back_off_ns = (PERIOD_NS, PERIOD_NS)
    scales_to_zero = False
    counts_overhead = True

    def __init__(self) -> None:
        self.usage = Usage()
        self.steady_states: dict[str, SteadyState] = {}  # by HPA key; dropped when one of its Pods changes
        self.histories: dict[str, History] = {}  # by HPA key: the time of its last evaluation, and what stabilization needs
        self.target_selectors: SelectorIndex[str] = SelectorIndex()  # HPA key -> its target's selector, once metrics were fetched
        self.batched_watches = {  # their keys are enqueued ``batch_period_ns`` after the event
            RESOURCE: self._on_autoscaler,
            **dict.fromkeys(SCALABLE_RESOURCES.values(), target_to_autoscalers),
            **dict.fromkeys(("services", INGRESSES), self._on_route),
            "pods": self._on_pod,
        }

    def configure(self, release: Release) -> None:
        """Note whether an HPA may scale to zero, and whether a Pod's overhead adds to its Pod-level requests."""
        self.scales_to_zero = release.has("HPAScaleToZero")
        self.counts_overhead = not release.has("HPAIgnoresOverhead")

    def custom_resource_mapper(self, resource: str) -> Mapper:
        """Watch every custom resource, since its CRD may have a scale subresource, or get one later."""
        return self._on_custom_object

    def set_metrics_source(self, usage: Usage, queue: Callable[[str], object]) -> None:
        """Set the metrics source. ``queue`` enqueues a key after one sync period."""

        def on_change(pod: Object | None) -> None:
            """Handle a change of one Pod's metrics, or with None, of those of any Pod."""
            if not self.histories:
                return
            keys = list(self.histories) if pod is None else self.hpas_selecting([pod])
            for key in self._invalidate(keys):
                queue(key)

        self.usage, usage.listener = usage, on_change

    def _invalidate(self, keys: list[str]) -> list[str]:
        """Make the next evaluation of these HPAs a full one. Return ``keys``."""
        for key in keys:
            self.steady_states.pop(key, None)
        return keys

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Evaluate an HPA, at most once per sync period. O(its Pods)."""
        autoscaler = view.get(RESOURCE, key)
        if autoscaler is None:
            self.histories.pop(key, None)
            self.steady_states.pop(key, None)
            self.target_selectors.remove(key)
            return DONE
        steady_state = self.steady_states.get(key)
        if key in self.histories:
            until_next_sync_ns = self.histories[key].now_ns + PERIOD_NS - now_ns
            if until_next_sync_ns > 0:  # too early: requeue without any action
                # A background requeue does not keep the simulated cluster from counting as idle.
                return Result((), until_next_sync_ns, is_background=steady_state is not None and steady_state.is_idle)
        if steady_state is not None:
            result = steady_state.result(autoscaler, view, now_ns)
            if result is not None:
                return result
        self.steady_states.pop(key, None)
        return Evaluation(self, key, autoscaler, view, now_ns).result()

    def hpas_selecting(self, pods: Iterable[Object]) -> list[str]:
        """The keys of the autoscalers whose targets select one of these Pods."""
        one_per_label_set = {id(labels_of(pod)): pod for pod in pods}.values()  # Pods of one template share a labels object
        selectors = self.target_selectors
        return list({key: None for pod in one_per_label_set for key in selectors.selecting(pod["metadata"]["namespace"], labels_of(pod))})

    def _on_autoscaler(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        """Enqueue an HPA. If it was deleted or its target or ambiguity changed, also enqueue HPAs that may select the same Pods."""
        (key,) = enqueue_own_key(view, old, new)
        selector = self.target_selectors.selectors.get(key)
        namespace = key.partition("/")[0]
        if selector is None:
            return (key,)
        if old and new and by_target(old) == by_target(new) and namespace_if_ambiguous(old) == namespace_if_ambiguous(new):
            return (key,)
        overlapping = self.hpas_selecting(view.selected("pods", namespace, selector).values())
        return self._invalidate([key, *overlapping, *view.indexed(RESOURCE, "ambiguous", namespace)])

    @only_while_any(RESOURCE)
    def _on_custom_object(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        """Enqueue the HPAs that scale a custom object, or whose Object metric may depend on it."""
        obj = new or old or {}
        if obj["kind"] in ROUTE_KINDS:
            return self._on_route(view, old, new)
        return view.indexed(RESOURCE, "target", f"{obj['kind']} {key_of(obj)}")

    @only_while_any(RESOURCE)
    @reads_fields("spec")
    def _on_route(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        """Enqueue the HPAs whose Object metric may now have other workloads behind it."""
        return self._invalidate(list(view.indexed(RESOURCE, "object-metric", (new or old or {})["metadata"].get("namespace", ""))))

    @only_while_any(RESOURCE)
    @reads_fields("metadata.annotations", "metadata.labels", "metadata.deletionTimestamp", "spec", "status.phase", "status.conditions")
    def _on_pod(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        """Enqueue the HPAs that select a changed Pod, for a full evaluation."""
        return self._invalidate(self.hpas_selecting(filter(None, (old, new))))


CONTROLLER = HorizontalController
