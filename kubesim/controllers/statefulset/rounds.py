"""Turns the plan of a StatefulSet into requests for Pods and PVCs, in upstream's order.

The desired ordinals are handled in *rounds*. With OrderedReady, each ordinal is a round. With Parallel, the rounds are those of slow start:
the first ordinal, the next two, the next four, and so on. Pods are scaled down or updated after the last round. A refused request ends the
sync with its round. So if a quota refuses ``db-0``, the PVCs of ``db-1`` keep their owners, and no Pod is updated. From Kubernetes 1.38,
a Parallel StatefulSet scales down before the first round.

Upstream: pkg/controller/statefulset (stateful_set_control.go, stateful_pod_control.go).
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import groupby

from kubesim.api.errors import ApiError
from kubesim.apiserver.requests import Request, create, patch, update
from kubesim.controllers.common.ownership import delete_pod_request
from kubesim.controllers.manager.contract import Action, Attempt, RecordEvent, RequestBatch, Requeue, View
from kubesim.controllers.statefulset.claims import in_range, missing_claims, ownership_updates, templates_of, terminating_claim
from kubesim.controllers.statefulset.plan import Plan
from kubesim.controllers.statefulset.pods import (
    INDEX_LABEL,
    NAME_LABEL,
    TERMINAL_PHASES,
    first_ordinal,
    identity_matches,
    pod_state_of,
    storage_matches,
    volumes_with_claims,
)
from kubesim.types import Object


class Rounds:
    """The requests of one sync. ``new_pod`` builds the Pod of an ordinal."""

    def __init__(self, stateful_set: Object, plan: Plan, view: View, new_pod: Callable[[int], Object], scales_down_first: bool) -> None:
        self.stateful_set = stateful_set
        self.view = view
        self.new_pod = new_pod
        self.namespace: str = stateful_set["metadata"]["namespace"]
        self.has_failed = False  # whether a request was refused, or a PVC that a Pod needs is terminating
        # The work of the rounds, by ordinal.
        self.missing_ordinals = set(plan.create)
        self.ended = {} if plan.is_recreating else _by_ordinal(filter(self.needs_replacement, plan.delete))
        self.pending = _by_ordinal(plan.pending) if templates_of(stateful_set) else {}
        self.inconsistent = _by_ordinal(filter(self.is_desired, plan.repair))
        # The work after the last round.
        self.inconsistent_condemned = [pod for pod in plan.repair if not self.is_desired(pod)]
        self.deletes = [pod for pod in plan.delete if pod_state_of(pod).ordinal not in self.ended]

        ordinals = sorted({*self.missing_ordinals, *self.ended, *self.pending, *self.inconsistent})
        is_parallel = stateful_set["spec"].get("podManagementPolicy") == "Parallel"
        self.scales_down_next = scales_down_first and is_parallel and not plan.is_recreating
        start = first_ordinal(stateful_set)
        # Upstream's slow start also counts the ordinals that need nothing.
        self.remaining_rounds = groupby(ordinals, key=lambda ordinal: (ordinal - start + 1).bit_length() if is_parallel else ordinal)

    def is_desired(self, pod: Object) -> bool:
        """Whether a Pod's ordinal is in the desired range."""
        return in_range(self.stateful_set, pod_state_of(pod).ordinal)

    def needs_replacement(self, pod: Object) -> bool:
        """Whether a Pod of a desired ordinal has ended, and so is deleted to make room for a new one."""
        return pod_state_of(pod).phase in TERMINAL_PHASES and self.is_desired(pod)

    def next_round(self) -> list[Action]:
        """Return the next round that has work, and an action that goes on from there.

        A round is built only once those before it have succeeded. Otherwise each refused sync would build all missing Pods.
        """
        if self.has_failed:
            return []
        if self.scales_down_next:
            self.scales_down_next = False
            if actions := self.deletions([pod for pod in self.deletes if not self.is_desired(pod)]):
                self.deletes = list(filter(self.is_desired, self.deletes))
                self.inconsistent_condemned = []
                return [*actions, Attempt((), after=lambda _: self.next_round())]
        for _, ordinals in self.remaining_rounds:
            if actions := self.round_actions(list(ordinals)):
                return [*actions, Attempt((), after=lambda _: self.next_round())]
        return self.deletions(self.deletes)

    def deletions(self, pods: list[Object]) -> list[Action]:
        """Give the PVCs of the condemned Pods their owners, and then delete some Pods."""
        actions: list[Action] = []
        for pod in self.inconsistent_condemned:
            actions += ownership_updates(self.stateful_set, pod, self.view)
        if pods:
            actions.append(RequestBatch([delete_pod_request(pod) for pod in pods], on_response=self.after_pod_request))
        return actions

    def round_actions(self, ordinals: list[int]) -> list[Action]:
        """Return one round. Its ordinals do not hold each other back."""
        actions: list[Action] = []
        for ordinal in ordinals:
            pod = self.pending.get(ordinal) or self.inconsistent.get(ordinal)
            if pod is not None and (repairs := self.repair(pod, ordinal)):
                actions.append(Attempt(repairs, after=self.note_failure))
        missing = [ordinal for ordinal in ordinals if ordinal in self.missing_ordinals]
        ended = [self.ended[ordinal] for ordinal in ordinals if ordinal in self.ended]
        return actions + self.create_and_delete(missing, ended)

    def note_failure(self, error: ApiError | None) -> Sequence[Action]:
        """Make this round the last, if there is an error."""
        self.has_failed |= error is not None
        return ()

    def wait_for_claim(self) -> Requeue:
        """Back off, and make this round the last. Upstream treats a terminating PVC as an error."""
        self.has_failed = True
        return Requeue()

    def repair(self, pod: Object, ordinal: int) -> list[Action]:
        """Return what an existing Pod of a desired ordinal needs: PVCs, their owner references, and its own labels and volumes."""
        name = pod["metadata"]["name"]
        is_pending = ordinal in self.pending
        is_inconsistent = ordinal in self.inconsistent
        lacks_volume = is_inconsistent and not storage_matches(self.stateful_set, pod)
        actions: list[Action] = []
        if is_pending or lacks_volume:
            if claims := missing_claims(self.stateful_set, pod, self.view):
                actions.append(RequestBatch(claims, slow_start=False, on_response=self.after_claim_request))
            if terminating_claim(self.stateful_set, ordinal, self.view):
                return [*actions, self.wait_for_claim()]
        actions += ownership_updates(self.stateful_set, pod, self.view)
        if lacks_volume:
            # A Pod's volumes are immutable, so this fails in every sync until the Pod is deleted. Upstream stalls in the same way.
            pod = self.view.get("pods", f"{self.namespace}/{name}") or pod  # the index's copy may have an older resourceVersion
            spec = {**pod["spec"], "volumes": volumes_with_claims(self.stateful_set, pod["spec"], ordinal)}
            actions.append(RequestBatch([update("pods", {**pod, "spec": spec})], on_response=self.after_pod_request))
        elif is_inconsistent and not identity_matches(pod):
            body = {"metadata": {"labels": {NAME_LABEL: name, INDEX_LABEL: str(ordinal)}, "uid": pod["metadata"]["uid"]}}
            actions += [patch("pods", self.namespace, name, body, "strategic"), self.event("Normal", "Update", name, "successful")]
        elif actions and not is_pending:
            actions.append(self.event("Normal", "Update", name, "successful"))
        return actions

    def create_and_delete(self, ordinals: Iterable[int], ended: Iterable[Object]) -> list[Action]:
        """Delete the ``ended`` Pods, and create those of ``ordinals``, each after its PVCs.

        A refused or terminating PVC holds back only its own Pod.
        """
        claims: list[Request] = []
        requests = {pod["metadata"]["name"]: delete_pod_request(pod) for pod in ended}
        actions: list[Action] = []
        for ordinal in ordinals:
            pod = self.new_pod(ordinal)
            name = pod["metadata"]["name"]
            claims += missing_claims(self.stateful_set, pod, self.view)
            blocking_claim = terminating_claim(self.stateful_set, ordinal, self.view)
            if blocking_claim:
                actions.append(self.event("Warning", "Create", name, f"failed error: pvc {blocking_claim} is being deleted"))
                actions.append(self.wait_for_claim())
            else:
                requests[name] = create("pods", self.namespace, pod)

        def on_claim_response(request: Request, outcome: Object | ApiError) -> Sequence[Action]:
            if isinstance(outcome, ApiError):
                requests.pop(self.pod_name_of_claim(request.name), None)
            return self.after_claim_request(request, outcome)

        def send_requests(error: ApiError | None) -> Sequence[Action]:
            return [RequestBatch(list(requests.values()), slow_start=False, on_response=self.after_pod_request)] if requests else ()

        if claims:
            return [*actions, RequestBatch(claims, after=send_requests, slow_start=False, on_response=on_claim_response)]
        return [*actions, *send_requests(None)]

    def event(self, type_: str, verb: str, pod: str, outcome: str, claim: str = "") -> RecordEvent:
        """Build upstream's Event about the Pod named ``pod``. For one of its PVCs, ``claim`` is a phrase such as "Claim data-0 "."""
        text = f"{verb} {claim}Pod {pod} in StatefulSet {self.stateful_set['metadata']['name']} {outcome}"
        return RecordEvent(self.stateful_set, type_, f"{'Successful' if type_ == 'Normal' else 'Failed'}{verb}", text)

    def pod_name_of_claim(self, claim: str) -> str:
        """Return the name of the Pod that the named PVC belongs to, or ""."""
        set_name = self.stateful_set["metadata"]["name"]
        for template in templates_of(self.stateful_set):
            template_name = template["metadata"]["name"]
            if claim.startswith(f"{template_name}-{set_name}-"):
                return claim.removeprefix(f"{template_name}-")
        return ""

    def after_claim_request(self, request: Request, outcome: Object | ApiError) -> Sequence[Action]:
        """Return the Event for a created PVC, or those for a failed creation and for the Pod that it blocks."""
        name, pod = request.name, self.pod_name_of_claim(request.name)
        if not isinstance(outcome, ApiError):
            return [self.event("Normal", "Create", pod, "success", f"Claim {name} ")]
        if outcome.reason == "AlreadyExists":
            return ()
        self.has_failed = True
        events = [self.event("Warning", "Create", pod, f"failed error: {outcome.message}", f"Claim {name} for ")]
        if self.view.get("pods", f"{self.namespace}/{pod}") is None:
            events.append(self.event("Warning", "Create", pod, f"failed error: failed to create PVC {name}: {outcome.message}"))
        return events

    def after_pod_request(self, request: Request, outcome: Object | ApiError) -> Sequence[Action]:
        """Return what follows a request for a Pod, which is mostly an Event. There is none if a new Pod already exists."""
        verb = request.verb.capitalize()
        if not isinstance(outcome, ApiError) or (verb, outcome.reason) == ("Delete", "NotFound"):
            return [self.event("Normal", verb, request.name, "successful")]
        if outcome.reason == "AlreadyExists":
            return ()
        self.has_failed = True  # also in a terminating namespace, whose refusals the controller manager does not count as failures
        event = self.event("Warning", verb, request.name, f"failed error: {outcome.message}")
        if verb == "Create":  # the retention policy also applies to the PVCs of a refused Pod
            return [event, Attempt(ownership_updates(self.stateful_set, request.obj, self.view))]
        return [event]


def _by_ordinal(pods: Iterable[Object]) -> dict[int, Object]:
    return {pod_state_of(pod).ordinal: pod for pod in pods}
