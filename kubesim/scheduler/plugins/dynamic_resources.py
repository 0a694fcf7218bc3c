"""DynamicResources: allocate devices to a Pod's ResourceClaims on the node that takes the Pod (DRA with structured parameters).

PreFilter finds the claims, and Filter tries to allocate those that have no devices yet. Score prefers the earlier sub-requests of
``firstAvailable``. Reserve takes the devices, and PreBind writes the allocation and the reservation into the claims. An invalid claim or
class, such as one whose CEL expression fails, ends the cycle with an error.
A Pod whose extended resources are served by devices gets one more claim, which PreBind creates (state/extended_resources.py).

``filter`` and ``score`` handle many rows at once from cached results, in arrays (``_K``) with one entry per requested row. ``filter_row``
and ``score_row`` compute the same for one row without a cache. A filter returns a reason code, which is 0 if the Pod fits. ``pod.facts`` is
the parsed Pod spec.

Upstream: plugins/dynamicresources/dynamicresources.go.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import cached_property, reduce
from operator import or_
from typing import TYPE_CHECKING, Any, NamedTuple, cast

import numpy as np

from kubesim._core.scheduler.scan import Step
from kubesim._core.scheduler.steps import Reject
from kubesim.api.errors import ApiError
from kubesim.api.meta import is_terminating, owner_references_of, with_metadata, without_field
from kubesim.apiserver.requests import create, patch, update_status
from kubesim.scheduler.framework.contract import (
    DEVICE_EVENTS,
    ERROR,
    NODE_ADD,
    NODE_ALLOCATABLE,
    NODE_DELETE,
    NODE_LABEL,
    POD_CLAIMS,
    SKIP,
    UNRESOLVABLE,
    UNSIGNABLE,
    ClusterEvent,
    Handle,
    Hint,
    Normalization,
    Plugin,
    PostFilterResult,
    Prepared,
    Rejection,
    Scope,
    Skip,
    Steps,
    UntilObjectChange,
    UntilPodUpdate,
    always,
)
from kubesim.scheduler.state import (
    DEVICES,
    Bools,
    DomainCache,
    Ints,
    NodeTable,
    Objects,
    PodInfo,
    RowsOrAll,
    Term,
    claims_key,
    compile_terms,
    grown,
    new_claim,
    requests_and_mappings,
    term_matches,
    term_matches_rows,
)
from kubesim.scheduler.state.resource_claims import allocation_of, consumers_of, is_reserved_for
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.scheduler.plugins.devices.inventory import DeviceInventory

RESERVATIONS_MAX = 256
NO_SOLUTION, FAILED = -1, -2  # in place of the inventory's score: the claims do not fit, or the search raises an error
ALLOCATED_ELSEWHERE, NO_DEVICES, FIRST_ERROR = 1, 2, 3  # reason codes; FIRST_ERROR + i stands for ``ClaimState.errors[i]``
CLAIM_ADD, CLAIM_UPDATE, CLAIM_DELETE = (ClusterEvent("resourceclaims", action) for action in ("Add", "Update", "Delete"))
SLICE_DELETE = ClusterEvent("resourceslices", "Delete")
RULE_EVENTS = (ClusterEvent("devicetaintrules", "Update"), ClusterEvent("devicetaintrules", "Delete"))
NOTHING_TO_DEALLOCATE = "no new claims to deallocate"


class ClaimState:
    """The filter's state: a Pod's claims, the ``unallocated`` ones among them, and the node selectors of the allocated ones.

    ``classes`` has the DeviceClass of each extended resource that has no claim yet.
    """

    def __init__(self, pod: PodInfo, claims: tuple[Object, ...], classes: Mapping[str, str]) -> None:
        self.pod = pod
        self.classes = classes
        self.claims = claims
        self.unallocated: tuple[Object, ...] = ()
        self.node_terms: list[tuple[Term, ...]] = []
        for claim in claims:
            if not (allocation := allocation_of(claim)):
                self.unallocated += (claim,)
            elif (terms := compile_terms(allocation.get("nodeSelector"))) is not None:
                self.node_terms.append(terms)
        self.new_claims: dict[tuple[str, ...], Object] = {}  # by the extended resources that devices serve on some node
        self.errors: list[Rejection] = []


class Reservation(NamedTuple):
    """What Reserve decided for one Pod."""

    claims: tuple[tuple[Object, Object], ...]  # each claim as it is stored, and the allocation that the Pod relies on
    assumed: tuple[Object, ...]  # the claims that were stored in the scheduler's cache ahead of their writes
    new_claim: Object | None  # the claim for extended resources, with its allocation, which is in that cache too


class DynamicResources(Plugin):
    """Allocates devices to a Pod's ResourceClaims."""

    name = "DynamicResources"
    extends = frozenset({"preEnqueue", "preFilter", "filter", "preScore", "score", "postFilter", "reserve", "preBind"})
    feature = DEVICES  # the plugin is not called for Pods without this feature bit
    filter_scope = score_scope = Scope.NODE  # a node's result does not depend on the Pods on it or on other nodes
    normalization = Normalization.BY_MAX
    needs_pre_filter = True  # PostFilter fails if PreFilter did not run
    may_fail = True  # Filter may return an error, which ends the cycle even if other nodes fit
    repeats_errors = True  # after such an error, the Pod waits for one of ``events`` instead of a back-off
    post_filter_is_shared = True  # Pods with an equal signature may share one PostFilter result
    gated_by = "resourceClaims"  # PreEnqueue is skipped for Pods without this spec field

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        super().__init__(arguments, handle)
        self._is_scoring = handle.release.has("SubRequestScoring")
        self._reserved: dict[str, Reservation] = {}
        # The Pods whose last device search raised an error. Deleting the slice or node that caused the error requeues them.
        self._failed_uids: set[str] = set()
        self._last_prepared: tuple[tuple[object, ...], Prepared | Skip] = (), SKIP

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the key under which Pods share cached results: what their claims ask for, and the state of the devices."""
        if not self.concerns(pod):
            return None
        claims = self.unallocated_claims(pod)
        return UNSIGNABLE if claims is None else (claims_key(claims), self.inventory.version)

    def unallocated_claims(self, pod: PodInfo) -> tuple[Object, ...] | None:
        """Return a Pod's claims if only their specs decide where it fits. Return None if one is allocated, unusable or causes an error."""
        if self.objects.device_classes_for(pod.facts.requests.real):  # its claim depends on the node
            return None
        claims = self.usable_claims(pod)
        if claims is None or any(map(allocation_of, claims)):
            return None
        return None if has_failed(self.inventory.scores(claims)) else tuple(claims)

    def usable_claims(self, pod: PodInfo) -> list[Object] | None:
        """Return a Pod's claims, or None if one is missing or cannot be allocated anywhere."""
        claims = claims_of(pod, self.objects)
        if isinstance(claims, str) or any(not allocation_of(claim) and self._claim_problem(pod, claim) for claim in claims):
            return None
        return claims

    def can_use_N(self, claim: Object) -> Bools:
        """Return for each row whether it can use the devices of an allocated claim."""
        terms = compile_terms((allocation_of(claim) or {}).get("nodeSelector"))
        matches = (term_matches_rows(term, self.table, None) for term in terms or ())
        return reduce(or_, matches, np.full(self.table.row_count, terms is None))

    def pre_enqueue(self, pod: PodInfo) -> str | None:
        claims_or_reason = claims_of(pod, self.objects) if pod.facts.spec.get("resourceClaims") else ()
        return claims_or_reason if isinstance(claims_or_reason, str) else None

    # ---- filter --------------------------------------------------------------------------------------------------------------

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        if not self.concerns(pod):
            return SKIP
        self._failed_uids.discard(pod.uid)
        claims = claims_of(pod, self.objects)
        if isinstance(claims, str):
            return Rejection(UNRESOLVABLE, (str(claims),))
        classes = self.objects.device_classes_for(pod.facts.requests.real)
        if classes and (earlier_claims := self.objects.extended_resource_claims(pod.uid)):  # its binding has failed, or is under way
            claims, classes = [*claims, *earlier_claims], {}
        if not claims and not classes:
            return SKIP
        for claim in claims:
            problem = self._claim_problem(pod, claim)
            if problem:
                return Rejection(UNRESOLVABLE, (problem,))
        prepared = Prepared(ClaimState(pod, tuple(claims), classes))
        self._last_prepared = self._inputs_of(pod), prepared
        return prepared

    def _inputs_of(self, pod: PodInfo) -> tuple[object, ...]:
        return pod, pod.obj, self.objects.version("resourceclaims"), self.objects.version("deviceclasses")

    def _prepared(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        """Return the result of PreFilter again, for the later steps of a cycle."""
        inputs, prepared = self._last_prepared
        return prepared if inputs == self._inputs_of(pod) else self.pre_filter(pod)

    def _claim_problem(self, pod: PodInfo, claim: Object) -> str:
        """Return why the claim rules out every node, or ""."""
        if allocation_of(claim):
            reservations = consumers_of(claim)
            return "resourceclaim in use" if len(reservations) >= RESERVATIONS_MAX and not is_reserved_for(claim, pod.uid) else ""
        for request in _requests_of(claim):
            subrequests = [(f"{request['name']}/{sub['name']}", sub) for sub in request.get("firstAvailable") or ()]
            for name, details in subrequests or [(request["name"], request.get("exactly") or {})]:
                class_name = details.get("deviceClassName")
                if not class_name:
                    return f"request {name}: unsupported request type"
                if self.objects.get("deviceclasses", class_name) is None:
                    return f"request {name}: device class {class_name} does not exist"
        return ""

    @cached_property
    def inventory(self) -> DeviceInventory:
        """The cached device searches of all nodes."""
        return inventory_of(self.table, self.objects)

    def _claims_to_allocate(self, state: ClaimState, row: int) -> tuple[Object, ...]:
        """Return the unallocated claims, and a new one for the extended resources that no device plugin serves on a row."""
        pod = state.pod
        classes = state.classes and {name: value for name, value in state.classes.items() if not self.allocatable_N(name)[row]}
        if not classes:
            return state.unallocated
        if (names := tuple(classes)) not in state.new_claims:
            requests, _ = requests_and_mappings(pod.facts.spec, classes)
            state.new_claims[names] = new_claim(pod.obj, pod.uid, requests)
        return (*state.unallocated, state.new_claims[names])

    def allocatable_N(self, resource: str) -> Ints:
        """Return how much of an extended resource the device plugin of each row serves."""
        column = self.table.column(resource)  # it may replace the array
        return self.table.allocatable_NR[:, column]

    def _scores(self, state: ClaimState, rows: RowsOrAll) -> Ints:
        """Return the inventory's score of each row. Rows whose device plugins serve the same resources need the same claims."""
        if state.unallocated and not state.classes:
            return self.table.take(self.inventory.scores(state.unallocated), rows)
        index = self.table.index(rows)
        if len(index) and not any(np.count_nonzero(self.allocatable_N(name)) for name in state.classes):
            claims = self._claims_to_allocate(state, index[0])
            return self.table.take(self.inventory.scores(claims), rows) if claims else np.zeros(len(index), np.int64)
        plugin_bits_K = np.zeros(len(index), np.int64)
        for bit, name in enumerate(state.classes):
            plugin_bits_K |= (self.allocatable_N(name)[index] > 0) << bit
        scores_K = np.zeros(len(index), np.int64)
        for bits in set(plugin_bits_K.tolist()):  # np.unique would import numpy.ma, which takes 20 ms
            is_alike_K = plugin_bits_K == bits
            if claims := self._claims_to_allocate(state, index[is_alike_K][0]):
                scores_K[is_alike_K] = self.inventory.scores(claims)[index[is_alike_K]]
        return scores_K

    def filter(self, state: ClaimState, rows: RowsOrAll) -> Ints:
        table, index = self.table, self.table.index(rows)
        # A negative score means that the claims cannot be allocated on that row; FAILED means that the search raised an error.
        scores_K = self._scores(state, rows)
        codes_K = np.where(scores_K < 0, NO_DEVICES, 0)
        for terms in state.node_terms:
            matches_K = reduce(or_, (term_matches_rows(term, table, rows) for term in terms), np.zeros(len(index), bool))
            codes_K[~matches_K] = ALLOCATED_ELSEWHERE
        is_node_K = table.alive_N[index] != 0  # false for the unused rows of the table
        codes_K[~is_node_K] = NO_DEVICES
        for position in np.flatnonzero((scores_K == FAILED) & (codes_K == NO_DEVICES) & is_node_K).tolist():
            # Search again, to get the error message.
            codes_K[position] = self._allocation_code(state, self.inventory.search_alone, int(index[position]))
        return codes_K

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return the mask of the nodes without the devices as a step, or None if PreFilter rejects the Pod or a search fails."""
        outcome = self.pre_filter(pod)
        if not isinstance(outcome, Prepared):
            return () if isinstance(outcome, Skip) else None
        state = outcome.state
        scores_N = self._scores(state, None)
        needs_filter = state.node_terms or has_failed(scores_N)
        rejected_N = self.filter(state, None) != 0 if needs_filter else scores_N < 0
        return None if state.errors else (Reject(grown(rejected_N, self.table.capacity)),)

    def filter_row(self, state: ClaimState, row: int) -> int:
        if self.table.nodes[row] is None:
            return NO_DEVICES
        if not self._can_use_allocated(state, row):
            return ALLOCATED_ELSEWHERE
        return self._allocation_code(state, self.inventory.search_uncached, row)

    def _can_use_allocated(self, state: ClaimState, row: int) -> bool:
        """Return whether a row has a node that can use the devices which the Pod's claims have already."""
        labels, name = self.table.labels[row], self.table.names[row] or ""
        is_selected = all(any(term_matches(term, labels, name) for term in terms) for terms in state.node_terms)
        return is_selected and self.table.nodes[row] is not None

    def _allocation_code(self, state: ClaimState, allocate: Callable[[Sequence[Object], int], object], row: int) -> int:
        """Try ``allocate`` on a row and return the reason code. An allocation error is added to ``state.errors``."""
        from kubesim.scheduler.plugins.devices.slices import DeviceError, NodeFailure

        try:
            return NO_DEVICES if allocate(self._claims_to_allocate(state, row), row) is None else 0
        except DeviceError as error:
            self._failed_uids.add(state.pod.uid)
            rejection = Rejection(UNRESOLVABLE if isinstance(error, NodeFailure) else ERROR, (str(error),))
            if rejection not in state.errors:
                state.errors.append(rejection)
            return FIRST_ERROR + state.errors.index(rejection)

    def rejection(self, state: ClaimState, code: int) -> Rejection:
        if code >= FIRST_ERROR:
            return state.errors[code - FIRST_ERROR]
        text = "resourceclaim not available on the node" if code == ALLOCATED_ELSEWHERE else "cannot allocate all claims"
        return Rejection(UNRESOLVABLE, (text,))

    # ---- score ---------------------------------------------------------------------------------------------------------------

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Any:
        prepared = self.pre_filter(pod) if self._is_scoring and pod.facts.spec.get("resourceClaims") else SKIP
        return prepared.state if isinstance(prepared, Prepared) else None

    def score(self, state: ClaimState | None, rows: RowsOrAll) -> Ints:
        if state is None or not state.unallocated:
            return self.table.zeros(rows)
        return np.where(self.filter(state, rows) == 0, self._scores(state, rows) + _allocated_score(state), 0)

    def group_scores(self, pod: PodInfo, domains: DomainCache, weight: int) -> Sequence[Step] | None:
        """Return no step if all nodes would score 0, and otherwise None, so that ``score`` is called."""
        prepared = self._prepared(pod)
        claims = prepared.state.claims if isinstance(prepared, Prepared) else ()
        return None if any(request.get("firstAvailable") for claim in claims for request in _requests_of(claim)) else ()

    def score_row(self, state: ClaimState | None, row: int) -> int:
        from kubesim.scheduler.plugins.devices.search import score_of

        if state is None or not state.unallocated or self.filter_row(state, row):
            return 0
        return score_of(self.inventory.search_uncached(self._claims_to_allocate(state, row), row) or []) + _allocated_score(state)

    # ---- PostFilter ----------------------------------------------------------------------------------------------------------

    def post_filter(self, pod: PodInfo, diagnosis: Any, state: Any) -> PostFilterResult:
        """Deallocate one claim that restricts the Pod to some nodes and that no other Pod uses, so that it can be allocated again."""
        claim_state = next((claim_state for plugin, claim_state in state.filters if plugin is self), None)
        if not isinstance(claim_state, ClaimState):
            return PostFilterResult(NOTHING_TO_DEALLOCATE)
        for claim in claim_state.claims:
            reserved = consumers_of(claim)
            has_no_other_consumer = not reserved or (len(reserved) == 1 and is_reserved_for(claim, pod.uid))
            is_written = allocation_of(self.objects.original("resourceclaims", claim))
            if is_written and has_no_other_consumer and self._is_unavailable_on_some_node(claim):
                status = {name: value for name, value in claim["status"].items() if name not in ("allocation", "reservedFor")}
                request = update_status("resourceclaims.resource.k8s.io", claim, status)
                return PostFilterResult("deallocation of ResourceClaim completed", requests=(request,))
        return PostFilterResult("still not schedulable")

    def _is_unavailable_on_some_node(self, claim: Object) -> bool:
        """Whether some node cannot use the claim's devices."""
        return bool((self.table.named_N(names=None) & ~self.can_use_N(claim)).any())

    # ---- after node selection ------------------------------------------------------------------------------------------------

    def concerns(self, pod: PodInfo) -> bool:
        """Return whether Reserve and PreBind apply to the Pod."""
        return bool(pod.facts.features & DEVICES)

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        self._failed_uids.discard(pod.uid)
        prepared = self._prepared(pod)
        if not isinstance(prepared, Prepared):
            return prepared if isinstance(prepared, Rejection) else None
        state: ClaimState = prepared.state
        to_allocate = self._claims_to_allocate(state, row)
        found = self.inventory.allocate(to_allocate, row) if self._can_use_allocated(state, row) else None
        if found is None:
            return Rejection(ERROR, ("claim allocation not found for node",))
        allocations = dict(zip(map(id, to_allocate), found))
        pairs, assumed = [], []
        for claim in state.claims:
            allocation = allocations.get(id(claim))
            pairs.append((self.objects.original("resourceclaims", claim), allocation or claim["status"]["allocation"]))
            if allocation is not None:
                assumed.append({**claim, "status": {**(claim.get("status") or {}), "allocation": allocation}})
            elif self.objects.is_assumed("resourceclaims", claim):  # keep the devices if the Pod that allocated them is unreserved
                assumed.append(claim)
        for claim in assumed:
            self.objects.assume("resourceclaims", claim)
        extended = None
        if len(to_allocate) > len(state.unallocated):
            extended = {**to_allocate[-1], "status": {"allocation": allocations[id(to_allocate[-1])]}}
            self.objects.set("resourceclaims", extended)
        self._reserved[pod.uid] = Reservation(tuple(pairs), tuple(assumed), extended)
        return None

    def unreserve(self, pod: PodInfo, row: int) -> None:
        reserved = self._reserved.pop(pod.uid, None)
        if reserved is not None:
            for claim in reserved.assumed:
                self.objects.restore("resourceclaims", claim)
            if reserved.new_claim is not None:
                self.objects.remove("resourceclaims", reserved.new_claim)

    def pre_bind(self, pod: PodInfo, row: int) -> Steps | None:
        reserved = self._reserved.get(pod.uid)
        return self._write_claims(pod, reserved) if reserved is not None else None

    def _write_claims(self, pod: PodInfo, reserved: Reservation) -> Steps:
        """Write each claim: first its finalizer, then its allocation and ``reservedFor``."""
        from kubesim.scheduler.plugins.devices.writes import FINALIZER, bind_claim

        claims = list(reserved.claims)
        if reserved.new_claim is not None:
            unnamed = without_field(without_field(reserved.new_claim, ("status",)), ("metadata", "name"))
            created = yield create("resourceclaims.resource.k8s.io", pod.namespace, with_metadata(unnamed, finalizers=[FINALIZER]))
            if isinstance(created, ApiError):
                return Rejection(ERROR, (f"create claim for extended resources: {created.message}",))
            claims.append((created, reserved.new_claim["status"]["allocation"]))
        for claim, allocation in claims:
            error = yield from bind_claim(self.objects, pod, claim, allocation)
            if error is not None:
                return Rejection(ERROR, (error.message,))
        if reserved.new_claim is not None:
            self.objects.remove("resourceclaims", reserved.new_claim)
        self._reserved.pop(pod.uid, None)
        return (yield from self._write_pod_status(pod))

    def _write_pod_status(self, pod: PodInfo) -> Steps:
        """Name the claim for a Pod's extended resources in its status, where the kubelet looks for it."""
        classes = self.objects.device_classes_for(pod.facts.requests.real)
        if classes:
            for claim in self.objects.extended_resource_claims(pod.uid):
                claimed = [request["name"] for request in claim["spec"]["devices"]["requests"]]
                _, mappings = requests_and_mappings(pod.facts.spec, classes)
                mappings = [each for each in mappings if each["requestName"] in claimed]
                claim_status = {"resourceClaimName": claim["metadata"]["name"], "requestMappings": mappings}
                body = {"status": {"extendedResourceClaimStatus": claim_status}}
                outcome = yield patch("pods", pod.namespace, pod.name, body, "strategic", "status")
                if isinstance(outcome, ApiError):
                    return Rejection(ERROR, (f"update pod {pod.key} ExtendedResourceClaimStatus: {outcome.message}",))
        return None

    def events(self) -> Mapping[ClusterEvent, Hint]:
        return {
            **dict.fromkeys((NODE_ADD, NODE_LABEL, NODE_ALLOCATABLE, *DEVICE_EVENTS, *RULE_EVENTS), always),
            **dict.fromkeys((CLAIM_ADD, CLAIM_UPDATE), self._claim_change_may_help),
            **dict.fromkeys((NODE_DELETE, SLICE_DELETE), lambda pod, old, new: pod.uid in self._failed_uids),
            CLAIM_DELETE: lambda pod, old, new: bool(allocation_of(old)),
            POD_CLAIMS: lambda pod, old, new: not isinstance(claims_of(pod, self.objects), str),
        }

    def _claim_change_may_help(self, pod: PodInfo, old: Object | None, new: Object) -> bool:
        """Queueing hint: a claim released its devices, was allocated after this Pod's search failed, or belongs to this Pod and changed."""
        found = claims_of(pod, self.objects)
        if isinstance(found, str):
            return False
        if old is not None and allocation_of(old) and not allocation_of(new):
            return True
        if pod.uid in self._failed_uids and allocation_of(new) and not (old and allocation_of(old)):
            return True  # the device that caused the error may be in use now, and the search skips such devices
        belongs_to_pod = any(claim["metadata"].get("uid") == new["metadata"].get("uid") for claim in found)
        return belongs_to_pod and (old is None or old.get("status") != new.get("status"))


def has_failed(scores_N: Ints) -> bool:
    """Whether the search has raised an error on any row."""
    return len(scores_N) > 0 and scores_N.item(scores_N.argmin()) == FAILED  # ``min`` and ``in`` take several times as long


def count_devices(table: NodeTable, objects: Objects) -> None:
    """Let a node table count devices as soon as there is a DeviceClass, since scores may read them for any Pod."""

    def on_class(old: Object | None, new: Object | None) -> None:
        inventory_of(table, objects)

    objects.observers.setdefault("deviceclasses", []).append(on_class)
    if objects.version("deviceclasses"):
        inventory_of(table, objects)


def inventory_of(table: NodeTable, objects: Objects) -> DeviceInventory:
    """Return an engine's inventory. It is made on first use, so that a run without devices does not import it."""
    if table.devices is None:
        from kubesim.scheduler.plugins.devices.inventory import DeviceInventory

        table.devices = DeviceInventory(table, objects)
        table.note_device_change(range(table.row_count), is_resized=True)
    return cast("DeviceInventory", table.devices)


def claims_of(pod: PodInfo, objects: Objects) -> list[Object] | str:
    """Return a Pod's claims, or why one of them cannot be used."""
    claims = []
    statuses = {entry["name"]: entry for entry in (pod.obj.get("status") or {}).get("resourceClaimStatuses") or ()}
    for entry in pod.facts.spec.get("resourceClaims") or ():
        name, is_generated = entry.get("resourceClaimName"), False
        if name is None:
            if entry["name"] not in statuses:
                # ``UntilPodUpdate`` is a string that tells the queue that only a change of the Pod itself can help.
                return UntilPodUpdate(f'pod "{pod.key}": ResourceClaim not created yet')
            name, is_generated = statuses[entry["name"]].get("resourceClaimName"), True
            if name is None:
                continue  # the Pod needs none
        claim = objects.get("resourceclaims", f"{pod.namespace}/{name}")
        if claim is None or is_terminating(claim):
            problem = "not found" if claim is None else "is being deleted"
            return UntilObjectChange.of(f'resourceclaim "{name}" {problem}', "resourceclaims", pod.namespace, name)
        if is_generated and not any(owner.get("uid") == pod.uid for owner in owner_references_of(claim)):
            return f"ResourceClaim {pod.namespace}/{name} was not created for pod {pod.key} (pod is not owner)"
        claims.append(claim)
    return claims


def _allocated_score(state: ClaimState) -> int:
    from kubesim.scheduler.plugins.devices.allocation import allocated_score

    return sum(map(allocated_score, state.claims))


def _requests_of(claim: Object) -> Sequence[Object]:
    return ((claim.get("spec") or {}).get("devices") or {}).get("requests") or ()


PLUGIN = DynamicResources
