"""The HorizontalPodAutoscaler controller.

A usage source says what Pods use (``usage.py``), each metric asks for a number of replicas (``replicas.py``), and the scaling behaviour
limits the largest (``behaviour.py``).

Upstream evaluates each autoscaler in full every 15 s. Here a full ``Evaluation`` follows a change of the Pods, the target or the
autoscaler. In between, only a demand can change: ``Steady`` decides from the last evaluation's sums whether another is needed.

Upstream: pkg/controller/podautoscaler (horizontal.go, replica_calculator.go).
"""

from collections.abc import Callable, Iterable, Mapping

from kubesim.api.meta import key_of, labels_of
from kubesim.api.selector_index import SelectorIndex
from kubesim.client.informer import IndexFunction, looks_at, only_while_any
from kubesim.controllers.contract import DONE, ControllerBase, Mapper, Result, View, own_key
from kubesim.controllers.horizontal_pod_autoscaler.behaviour import PERIOD_NS, History
from kubesim.controllers.horizontal_pod_autoscaler.evaluation import AMBIGUOUS, RESOURCE, SCALED, Evaluation
from kubesim.controllers.horizontal_pod_autoscaler.steady import Steady
from kubesim.controllers.horizontal_pod_autoscaler.usage import Usage
from kubesim.types import Object


@looks_at("spec")
def by_target(autoscaler: Object) -> tuple[str, ...]:
    """Index function: the kind and key of what an autoscaler scales."""
    reference = autoscaler["spec"]["scaleTargetRef"]
    return (f"{reference['kind']} {autoscaler['metadata']['namespace']}/{reference['name']}",)


@looks_at("status.conditions")
def rivalled(autoscaler: Object) -> tuple[str, ...]:
    """Index function: the namespace of an autoscaler whose status says that another one selects the same Pods."""
    conditions = (autoscaler.get("status") or {}).get("conditions") or ()
    return (autoscaler["metadata"]["namespace"],) if any(condition.get("reason") == AMBIGUOUS for condition in conditions) else ()


@only_while_any(RESOURCE)
@looks_at("spec")
def target_to_autoscalers(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """The autoscalers of a workload whose size or selector has changed."""
    obj = new if new is not None else old
    if obj is None or (old and new and all(old["spec"].get(field) == new["spec"].get(field) for field in ("replicas", "selector"))):
        return ()
    return view.indexed(RESOURCE, "target", f"{obj['kind']} {key_of(obj)}")


class HorizontalController(ControllerBase):
    """Reconciles HorizontalPodAutoscalers by ``namespace/name``."""

    name = "horizontal-pod-autoscaler-controller"
    component = "horizontal-pod-autoscaler"
    resource = RESOURCE
    dormant_without = (resource,)
    watches: Mapping[str, Mapper] = {}
    indexes: Mapping[str, Mapping[str, IndexFunction]] = {RESOURCE: {"target": by_target, "rivalled": rivalled}}
    late_ns = PERIOD_NS

    def __init__(self) -> None:
        self.usage = Usage()
        self.steady: dict[str, Steady] = {}  # by key, until a Pod changes
        self.histories: dict[str, History] = {}
        self.targets: SelectorIndex[str] = SelectorIndex()  # by key what the target selects, once metrics were asked for
        self.late_watches = {RESOURCE: self._on_autoscaler, **dict.fromkeys(SCALED, target_to_autoscalers), "pods": self._on_pod}

    def read_from(self, usage: Usage, queue: Callable[[str], object]) -> None:
        """Use another source of usage; ``queue`` has a key reconciled after a period."""

        def on_change(pod: Object | None) -> None:
            for key in self._unsettled(list(self.histories) if pod is None else self.selecting([pod])) if self.histories else ():
                queue(key)

        self.usage, usage.listener = usage, on_change

    def _unsettled(self, keys: list[str]) -> list[str]:
        """Make the next evaluation of these autoscalers a full one."""
        for key in keys:
            self.steady.pop(key, None)
        return keys

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Look at an autoscaler, not sooner than a period after the last time. O(its Pods)."""
        autoscaler = view.get(RESOURCE, key)
        if autoscaler is None:
            self.histories.pop(key, None)
            self.steady.pop(key, None)
            self.targets.remove(key)
            return DONE
        if key in self.histories and (left_ns := self.histories[key].now_ns + PERIOD_NS - now_ns) > 0:
            return Result((), left_ns, key in self.steady and self.steady[key].is_idle)
        if key in self.steady and (result := self.steady[key].result(autoscaler, view, now_ns)) is not None:
            return result
        self.steady.pop(key, None)
        return Evaluation(self, key, autoscaler, view, now_ns).result()

    def selecting(self, pods: Iterable[Object]) -> list[str]:
        """The keys of the autoscalers whose targets select one of these Pods."""
        different = {id(labels_of(pod)): pod for pod in pods}.values()  # those of a template share their labels
        return list({key: None for pod in different for key in self.targets.selecting(pod["metadata"]["namespace"], labels_of(pod))})

    def _on_autoscaler(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        """An autoscaler; when it goes, scales something else or has met a rival also those that are its rivals, or may have been."""
        (own,) = own_key(view, old, new)
        selector, namespace = self.targets.selectors.get(own), own.partition("/")[0]
        if selector is None or (old and new and by_target(old) == by_target(new) and rivalled(old) == rivalled(new)):
            return (own,)
        rivals = self.selecting(view.selected("pods", namespace, selector).values())
        return self._unsettled([own, *rivals, *view.indexed(RESOURCE, "rivalled", namespace)])

    @only_while_any(RESOURCE)
    @looks_at("metadata.annotations", "metadata.labels", "metadata.deletionTimestamp", "spec", "status.phase", "status.conditions")
    def _on_pod(self, view: View, old: Object | None, new: Object | None) -> Iterable[str]:
        """The autoscalers of a Pod that came, went, or changed its readiness, what it asks for or what it uses."""
        return self._unsettled(self.selecting(filter(None, (old, new))))


CONTROLLER = HorizontalController
