"""The disruption controller: computes how many evictions each PodDisruptionBudget (PDB) allows.

The eviction subresource decrements ``status.disruptionsAllowed`` and records the Pod in ``status.disruptedPods``. This controller counts
healthy Pods, and removes that entry once the Pod is terminating or after two minutes.

``view`` gives access to the informer caches. ``BudgetMembers`` is an index of the Pods that each PDB selects; its ``owners`` has an entry
for each such Pod, with the uid of the Pod's controller.

Upstream: pkg/controller/disruption/disruption.go. Not modelled: the clean-up of stale DisruptionTarget conditions.
"""

from collections.abc import Iterable, Mapping, Sequence

from kubesim.api.conditions import set_condition
from kubesim.api.crd import paths
from kubesim.api.meta import controller_of, generation_of, is_terminating, key_of
from kubesim.api.quantity import scaled_value
from kubesim.api.release import Release
from kubesim.api.selectors import as_go_prints
from kubesim.apiserver.requests import update_status
from kubesim.client.informer import triggered_by
from kubesim.controllers.common.budget_members import BUDGETS, BudgetMembers, Members
from kubesim.controllers.common.ownership import cached_pods
from kubesim.controllers.manager.contract import (
    DONE,
    Action,
    ControllerBase,
    Mapper,
    RecordEvent,
    Result,
    View,
    enqueue_nothing,
    enqueue_own_key,
)
from kubesim.controllers.manager.discovery import SCALABLE_RESOURCES, Discovery
from kubesim.controllers.manager.view import BUDGET_MEMBERS
from kubesim.kernel.time import MINUTE, format_time, parse_time
from kubesim.types import Object

DELETION_TIMEOUT_NS = 2 * MINUTE
MULTI_PDB_POD = "pods "  # a work queue key with this prefix names a Pod that matches several PDBs, instead of a PDB


@triggered_by(BUDGET_MEMBERS)  # called only for the Pod events that affect a PDB, as determined by ``BudgetMembers``
def pod_to_budget(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the Pod's PDB. If several match, enqueue the first, and the Pod too so that it gets a warning Event."""
    affected_keys = view.derived(BudgetMembers).affected_keys  # the keys of the PDBs that this event affects
    if len(affected_keys) < 2:
        return affected_keys
    pod = new or old
    return (affected_keys[0], f"{MULTI_PDB_POD}{key_of(pod)}") if pod is not None else affected_keys[:1]


@triggered_by(BUDGET_MEMBERS)
def pod_to_all_budgets(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Also enqueue the Pod's other PDBs, and those that its labels have left."""
    index = view.derived(BudgetMembers)
    return dict.fromkeys((*pod_to_budget(view, old, new), *index.affected_keys, *index.stale_keys))


class DisruptionController(ControllerBase):
    """Reconciles PodDisruptionBudgets by ``namespace/name``."""

    name = "disruption-controller"
    component = "controllermanager"
    resource = BUDGETS
    activated_by = (resource,)  # the controller gets no events until a PDB exists
    watches: Mapping[str, Mapper] = {
        BUDGETS: enqueue_own_key,
        "pods": pod_to_budget,
        **dict.fromkeys(SCALABLE_RESOURCES.values(), enqueue_nothing),  # only cached: as upstream, a change of scale alone triggers no sync
    }
    derived_views = (BudgetMembers, Discovery)  # indexes that see each event before ``watches``
    rate_limited_resources = frozenset((BUDGETS,))  # the controller's updates of these are rate-limited

    def __init__(self, dumped_counts: Mapping[str, int] | None = None) -> None:
        # PDB uid -> its expectedPods as exported from a real cluster. It is used if the Pods' owners are absent or not simulated.
        self._dumped_counts = dumped_counts or {}

    def configure(self, release: Release) -> None:
        """Choose which PDBs a Pod wakes."""
        if release.has("PodsWakeAllBudgets"):
            self.watches = {**self.watches, "pods": pod_to_all_budgets}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Recompute a PDB's status. O(owners of its Pods + Pods that are being evicted)."""
        if key.startswith(MULTI_PDB_POD):
            return _warn_multiple_budgets(key.removeprefix(MULTI_PDB_POD), view)
        index = view.derived(BudgetMembers)
        index.stale_keys.pop(key, None)
        budget = view.get(BUDGETS, key)
        if budget is None:
            return DONE
        members = index.members[key]
        events: list[Action] = []
        if not members.owners:
            events.append(RecordEvent(budget, "Normal", "NoPods", "No matching pods found"))
        expected, desired, unmanaged, error = expected_pod_counts(
            budget, members, view, self._dumped_counts.get(budget["metadata"]["uid"], 0)
        )
        if error:
            message = f"Failed to calculate the number of expected pods: {error}"
            events.append(RecordEvent(budget, "Warning", "CalculateExpectedPodCountFailed", message))
            return Result([*events, *_status_update(budget, _fail_safe_status(budget, error, now_ns))])
        if unmanaged:
            events.append(RecordEvent(budget, "Warning", "UnmanagedPods", _unmanaged_text(budget)))
        namespace = budget["metadata"]["namespace"]
        eviction_times = (budget.get("status") or {}).get("disruptedPods") or {}  # Pod name -> eviction time
        evicted_keys = [pod_key for name in eviction_times if (pod_key := f"{namespace}/{name}") in members.owners]
        disrupted, overdue_pods, recheck_ns = _prune_disrupted_pods(eviction_times, cached_pods(view, evicted_keys), now_ns)
        budget_name = f"{namespace}/{namespace}"  # upstream names the namespace twice
        for pod in overdue_pods:
            events.append(RecordEvent(pod, "Warning", "NotDeleted", f"Pod was expected by PDB {budget_name} to be deleted but it wasn't"))
        healthy = len(members.healthy) - sum(f"{namespace}/{name}" in members.healthy for name in disrupted)
        status = build_status(budget, healthy, desired, expected, disrupted, now_ns)
        return Result([*events, *_status_update(budget, status)], recheck_ns)


def _warn_multiple_budgets(pod_key: str, view: View) -> Result:
    """Record a warning on a Pod that matches several PDBs, naming the chosen one."""
    pod = view.get("pods", pod_key)
    budgets = view.derived(BudgetMembers).budgets_of(pod_key)
    if pod is None or len(budgets) < 2:
        return DONE
    namespace, _, name = pod_key.partition("/")
    chosen = budgets[0].partition("/")[2]
    text = f'Pod "{namespace}"/"{name}" matches multiple PodDisruptionBudgets.  Chose "{chosen}" arbitrarily.'
    return Result([RecordEvent(pod, "Warning", "MultiplePodDisruptionBudgets", text)])


def expected_pod_counts(budget: Object, members: Members, view: View, fallback: int = 0) -> tuple[int, int, list[str], str]:
    """Return (expected Pods, desired healthy Pods, names of unmanaged Pods, error or "").

    A non-zero ``fallback`` is used as the expected count if the scale of the Pods' controllers cannot be determined.
    A Job is known to have none.
    """
    spec = budget["spec"]
    max_unavailable, min_available = spec.get("maxUnavailable"), spec.get("minAvailable")
    if max_unavailable is None and isinstance(min_available, int):
        return len(members.owners), min_available, [], ""
    if max_unavailable is None and min_available is None:
        return 0, 0, [], ""
    one_pod_per_owner = cached_pods(view, (next(iter(keys)) for keys in members.by_owner.values()))
    expected, unmanaged, error = expected_scale(one_pod_per_owner, view)
    if error and (not fallback or any(map(_is_of_job, one_pod_per_owner))):
        return 0, 0, [], error
    expected = fallback if error else expected
    if max_unavailable is not None:
        return expected, max(expected - scaled_value(max_unavailable, expected), 0), unmanaged, ""
    return expected, scaled_value(min_available, expected), unmanaged, ""


def _is_of_job(pod: Object) -> bool:
    return (controller_of(pod) or {}).get("apiVersion") == "batch/v1"


def expected_scale(pods: Sequence[Object], view: View) -> tuple[int, list[str], str]:
    """Return (total replicas of these Pods' distinct controllers, names of unmanaged Pods, error or "")."""
    unmanaged: list[str] = []
    scales: dict[str, int] = {}
    for pod in pods:
        reference = controller_of(pod)
        if reference is None:
            unmanaged.append(pod["metadata"]["name"])
            continue
        if reference["uid"] in scales:
            continue
        namespace = pod["metadata"]["namespace"]
        kind = view.derived(Discovery).find_in_group(reference["apiVersion"].rpartition("/")[0], reference["kind"])
        if kind is None:
            return 0, [], f'no matches for kind "{reference["kind"]}" in version "{reference["apiVersion"]}"'
        if not kind.is_scalable:
            return 0, [], f"{kind.resource} does not implement the scale subresource"
        owner = view.get(kind.resource, f"{namespace}/{reference['name']}")
        if owner is None or owner["metadata"]["uid"] != reference["uid"]:
            return 0, [], f'found no controllers for pod "{pod["metadata"]["name"]}"'
        if kind.scale_paths is not None:
            scales[reference["uid"]] = next(iter(paths.find(owner, kind.scale_paths["specReplicasPath"])), 0)
            continue
        owners_owner = controller_of(owner)
        if reference["kind"] == "ReplicaSet" and owners_owner is not None and owners_owner["kind"] == "Deployment":
            deployment = view.get(SCALABLE_RESOURCES["Deployment"], f"{namespace}/{owners_owner['name']}")
            if deployment is not None and deployment["metadata"]["uid"] == owners_owner["uid"]:
                scales[owners_owner["uid"]] = deployment["spec"].get("replicas", 1)
                scales.setdefault(reference["uid"], 0)  # mark the ReplicaSet as seen; its replicas count as the Deployment's
                continue
        scales[reference["uid"]] = owner["spec"].get("replicas", 1)
    return sum(scales.values()), unmanaged, ""


def _prune_disrupted_pods(
    eviction_times: Mapping[str, str], pods: Sequence[Object], now_ns: int
) -> tuple[dict[str, str], list[Object], int | None]:
    """Return the ``disruptedPods`` entries to keep, the Pods that were not deleted in time, and the requeue delay."""
    kept: dict[str, str] = {}
    overdue_pods = []
    recheck_ns: int | None = None
    for pod in pods:
        name = pod["metadata"]["name"]
        if is_terminating(pod):
            continue
        left_ns = parse_time(eviction_times[name]) + DELETION_TIMEOUT_NS - now_ns
        if left_ns < 0:
            overdue_pods.append(pod)
        else:
            kept[name] = eviction_times[name]
            recheck_ns = left_ns + 1 if recheck_ns is None else min(recheck_ns, left_ns + 1)
    return kept, overdue_pods, recheck_ns


def build_status(budget: Object, healthy: int, desired: int, expected: int, disrupted: Mapping[str, str], now_ns: int) -> Object:
    """Build a PDB's status from the counts, with its fields in upstream's order."""
    allowed = healthy - desired if expected > 0 and healthy > desired else 0
    generation = generation_of(budget)
    reason = "SufficientPods" if allowed else "InsufficientPods"
    status: Object = {"observedGeneration": generation}
    if disrupted:
        status["disruptedPods"] = dict(disrupted)
    status |= {"disruptionsAllowed": allowed, "currentHealthy": healthy, "desiredHealthy": desired, "expectedPods": expected}
    condition = {"type": "DisruptionAllowed", "status": "True" if allowed else "False", "observedGeneration": generation}
    status["conditions"] = _conditions_with(budget, {**condition, "reason": reason, "message": ""}, now_ns)
    return status


def _fail_safe_status(budget: Object, error: str, now_ns: int) -> Object:
    """Return the fail-safe status after a sync error: no disruptions are allowed."""
    status = {**(budget.get("status") or {}), "disruptionsAllowed": 0}
    condition = {"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": error}
    if status.get("observedGeneration"):  # the last generation that synced
        condition["observedGeneration"] = status["observedGeneration"]
    return {**status, "conditions": _conditions_with(budget, condition, now_ns)}


def _conditions_with(budget: Object, condition: Object, now_ns: int) -> list[Object]:
    return list(set_condition((budget.get("status") or {}).get("conditions"), condition, format_time(now_ns)))


def _status_update(budget: Object, status: Object) -> list[Action]:
    return [] if status == budget.get("status") else [update_status(BUDGETS, budget, status).trusted()]


def _unmanaged_text(budget: Object) -> str:
    selector = as_go_prints(budget["spec"].get("selector"))
    return (
        f"Pods selected by this PodDisruptionBudget (selector: {selector}) were found to be unmanaged. As a result, the status of the PDB "
        "cannot be calculated correctly, which may result in undefined behavior. To account for these pods please set "
        '".spec.minAvailable" field of the PDB to an integer value.'
    )


CONTROLLER = DisruptionController
