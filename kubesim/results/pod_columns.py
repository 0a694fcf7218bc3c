"""The Pods of a run as parallel arrays, from which all result tables are built.

They come from a cluster's recorder, or from a direct replay, which runs a trace through the scheduler without an API server. An attempt is
one Pod object, so a Pod of a trace that is preempted and created again has several attempts.

The suffix of an array's name gives its dimensions: A attempts in order of creation; P Pods of the trace; R resources; X in-place resizes.
A ``DictEncoded`` is a dictionary-encoded column: its ``codes`` are indices into its ``values``.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np

from kubesim._core.observe.pod_history import PodRecord
from kubesim._core.tables.outcomes import HAS_TIMED_OUT, OTHER_REASON, WAS_CANCELLED, WAS_DELETED, WAS_PREEMPTED, WAS_SUSPENDED, PodOutcomes
from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE, share_of
from kubesim.api.resources import AMOUNT_MAX, CPU, MEMORY, PODS
from kubesim.observe.pod_outcome import PREEMPTED, pod_amounts
from kubesim.observe.recorder import outcome
from kubesim.results.attempts import STATES, SUSPENDED, TIMED_OUT, Attempts, State, Submitted
from kubesim.results.columns import Column, DictEncoded, PodNames
from kubesim.workload.traces.trace import COMPACT_LENGTH_MIN, NEVER, Trace, constant

if TYPE_CHECKING:
    from kubesim.results.devices import DeviceResults, Extra

TIMES = ("created_ns", "bound_ns", "ready_ns", "ended_ns")

HELD_WAIT_REASON = "held by a batch queue or a quota"  # the wait reason of a Pod that was created later than it arrived
AFTER_WAIT_REASON = "comes after other jobs"  # the same, if its job has dependencies
HELD_NS_MIN = 10**9  # a shorter delay does not get that reason

_REASON_NUMBERS = {PREEMPTED: WAS_PREEMPTED, SUSPENDED: WAS_SUSPENDED, "Deleted": WAS_DELETED, TIMED_OUT: HAS_TIMED_OUT}
_REASON_NUMBERS[STATES[State.CANCELLED].reason] = WAS_CANCELLED
# Lookup tables, indexed by an attempt's ``State``: its Pod phase, its reason, and whether it ended by itself.
_PHASES, _REASONS, _FINISHED = zip(*(STATES[state] for state in State))
_HAS_FINISHED = np.array(_FINISHED)
# An attempt that never became ready is not reported as Running. It gets the phase of an unscheduled Pod instead.
_PHASE_IF_NEVER_READY = np.array([State.UNSCHEDULED if _PHASES[state] == "Running" else state for state in State], np.int8)


class Resizes(NamedTuple):
    """Changes of a Pod's requests or devices: until ``time_ns_X``, the Pod ``pod_X`` had ``extra_XR`` more than afterwards."""

    pod_X: Any
    time_ns_X: Any
    extra_XR: Any


class PodColumns(NamedTuple):
    """One column per attribute, with an entry for each attempt. docs/reference/results.md describes the attributes.

    Times are nanoseconds since the start of the run, or ``NEVER``.
    """

    namespace: DictEncoded
    name: Column | Callable[[], Column]
    owner: DictEncoded
    priority: Column | Callable[[], Column]
    created_ns_A: Any
    bound_ns_A: Any
    ready_ns_A: Any
    ended_ns_A: Any
    node: DictEncoded  # its values begin with the run's nodes, in their order
    phase: DictEncoded
    reason: DictEncoded
    wait_reason: DictEncoded
    finished_A: Any  # whether the Pod ended by itself
    batch_A: Any  # whether its restartPolicy lets it finish
    initial_A: Any  # whether it already had a node when the run began
    daemon_A: Any  # whether it belongs to a DaemonSet
    shared_gpu_A: Any  # the index of the GPU that it has a share of, or -1
    amounts: dict[str, Any]  # cpu, memory, the other requested resources by name, and last ``pods``, which is 1 for each Pod
    trace_pod_A: Any  # the index in the trace, or -1
    resizes: Resizes | None = None

    @property
    def resources(self) -> list[str]:
        """The resources that get columns in the tables. That leaves out the last one, which only counts the Pods."""
        return list(self.amounts)[:-1]

    def outcomes(self) -> PodOutcomes:
        """Return what computes the metrics of the Pods."""
        reason_A = _reason_numbers(tuple(self.reason.values)).take(self.reason.codes)
        return PodOutcomes(self, reason_A, self.phase.is_in("Failed"))


@lru_cache(1)  # all direct replays have the same reasons
def _reason_numbers(reasons: tuple[str, ...]) -> Any:
    return np.array([_REASON_NUMBERS.get(reason, OTHER_REASON) for reason in (*reasons, "")], np.uint8)


def from_records(
    records: Sequence[PodRecord], node_names: Sequence[str], start_ns: int, replay: Submitted | None, devices: "DeviceResults | None"
) -> PodColumns:
    """Return the columns for the Pods that a cluster's recorder saw. Each attempt of a ``replay`` gets its name in the trace."""
    pods = [outcome(record) for record in records]
    pods, extras = (pods, []) if devices is None else devices.pods(records, pods)
    resources = [CPU, MEMORY, *sorted({name for pod in pods for name in pod.amounts} - {CPU, MEMORY, PODS}), PODS]
    # Encode the run's nodes first, so that a node's code is its index in ``node_names``.
    nodes = DictEncoded.of([*node_names, *(pod.node or None for pod in pods)])
    trace_pods = [-1 if replay is None else replay.pods.get((pod.namespace, pod.name), -1) for pod in pods]
    trace_names, failed_by_fault = ([], ()) if replay is None else (replay.trace.pod_names(), replay.failed_by_fault)
    texts = {name: DictEncoded.of(getattr(pod, name) for pod in pods) for name in ("namespace", "owner", "phase", "reason", "wait_reason")}
    times = {f"{name}_A": _times((getattr(each, name) for each in records), start_ns) for name in TIMES}
    names = [pod.name if index < 0 else trace_names[index] for pod, index in zip(pods, trace_pods)]
    finished = [pod.finished and (pod.namespace, pod.name) not in failed_by_fault for pod in pods]
    shared_gpus = [-1 if pod.shared_gpu is None else pod.shared_gpu for pod in pods]
    amount_AR = matrix([pod.amounts for pod in pods], resources)
    return PodColumns(
        **texts,
        **times,
        name=names,
        priority=np.array([pod.priority for pod in pods], np.int64),
        node=DictEncoded(nodes.codes[len(node_names) :], nodes.values),
        finished_A=np.array(finished, bool),
        batch_A=np.array([pod.is_batch for pod in pods], bool),
        initial_A=np.array([record.initial for record in records], bool),
        daemon_A=np.array([pod.is_daemon for pod in pods], bool),
        shared_gpu_A=np.array(shared_gpus, np.int64),
        amounts=dict(zip(resources, amount_AR.T)),
        trace_pod_A=np.array(trace_pods, np.int64),
        resizes=_resizes(records, resources, start_ns, extras),
    )


def matrix(amounts: Sequence[Mapping[str, int]], resources: Sequence[str]) -> Any:
    """Return an array with a row per mapping and a column per resource. Huge quantities are clipped, so that sums fit in 64 bits."""
    rows = [[min(each.get(name, 0), AMOUNT_MAX) for name in resources] for each in amounts]
    return np.array(rows, np.int64).reshape(len(rows), len(resources))


def _times(times_ns: Iterable[int | None], start_ns: int) -> Any:
    return np.array([NEVER if time_ns is None else max(time_ns - start_ns, 0) for time_ns in times_ns], np.int64)


def _resizes(records: Sequence[PodRecord], resources: Sequence[str], start_ns: int, of_devices: Sequence["Extra"]) -> Resizes | None:
    """Return the resizes of all Pods, or None. ``record.resizes`` lists (time, the Pod before that resize)."""
    pods = [index for index, _, _ in of_devices]
    times_ns = _times((time_ns for _, time_ns, _ in of_devices), start_ns).tolist()
    extras = list(matrix([extra for _, _, extra in of_devices], resources))
    for index, record in enumerate(records):
        if not record.resizes:
            continue
        sizes = [*(pod_amounts(before) for _, before in record.resizes), outcome(record).amounts]
        extra_XR = -np.diff(matrix(sizes, resources), axis=0)  # each size minus the next one
        for (time_ns, _), extra_R in zip(record.resizes, extra_XR):
            pods.append(index)
            times_ns.append(max(time_ns - start_ns, 0))
            extras.append(extra_R)
    return Resizes(np.array(pods), np.array(times_ns), np.array(extras)) if pods else None


def as_index(rows: Any) -> Any:
    """Return a slice if many rows are 0, 1, 2 and so on, so that indexing copies nothing. Otherwise return them."""
    return slice(len(rows)) if len(rows) >= COMPACT_LENGTH_MIN and np.array_equal(rows, np.arange(len(rows))) else rows


def trace_amounts(trace: Trace, pods: Any) -> dict[str, Any]:
    """Return the requests of a trace's Pods by resource. ``pods`` is an index array or a slice that selects the Pods.

    Whole and shared GPUs are combined as "gpu", in thousandths. Except for cpu and memory, a resource that no Pod requests is left out.
    """
    amounts = {name: trace.requests_PR[:, index][pods] for index, name in enumerate(trace.resources) if name != SHARE_RESOURCE}
    shares = [share_of(template.labels) for template in trace.templates]
    if GPU in amounts or any(shares):
        amounts["gpu"] = amounts.pop(GPU, 0) * WHOLE + np.array(shares, np.int64)[trace.template_P[pods]]
    if tuple(amounts) == (CPU, MEMORY):
        return amounts
    return {name: amounts[name] for name in (CPU, MEMORY, *sorted(amounts)) if name in (CPU, MEMORY) or amounts[name].any()}


def from_attempts(trace: Trace, attempts: Attempts, node_names: Sequence[str]) -> PodColumns:
    """Return the columns of a direct replay."""
    pod_A = attempts.pod_A
    state_A = attempts.state_A
    pods = as_index(pod_A)
    specs = [template.spec for template in trace.templates]
    template_A = trace.template_P[pods]
    count, phase_A = len(pod_A), state_A
    if count and attempts.ready_ns_A.item(attempts.ready_ns_A.argmin()) == NEVER:
        phase_A = np.where(attempts.ready_ns_A == NEVER, _PHASE_IF_NEVER_READY[state_A], state_A.astype(np.int8))
    namespaces = [template.namespace for template in trace.templates]
    priorities = [spec.get("priority", 0) for spec in specs]
    is_batch_by_template = np.array([spec.get("restartPolicy", "Always") != "Always" for spec in specs], bool)
    return PodColumns(
        namespace=DictEncoded(template_A, namespaces),
        name=PodNames(trace, pod_A),
        owner=DictEncoded(constant(0, count), [""]),
        priority=lambda: np.array(priorities, np.int64)[template_A],
        created_ns_A=attempts.created_ns_A,
        bound_ns_A=attempts.bound_ns_A,
        ready_ns_A=attempts.ready_ns_A,
        ended_ns_A=attempts.ended_ns_A,
        node=DictEncoded(attempts.node_A, node_names),
        phase=DictEncoded(phase_A, _PHASES),
        reason=DictEncoded(state_A, _REASONS),
        wait_reason=DictEncoded(attempts.wait_reason_A, attempts.wait_reasons),
        finished_A=_HAS_FINISHED[state_A],
        batch_A=is_batch_by_template[template_A],
        initial_A=constant(False, count),
        daemon_A=constant(False, count),
        shared_gpu_A=attempts.shared_gpu_A,
        amounts={**trace_amounts(trace, pods), PODS: constant(1, count)},
        trace_pod_A=pod_A,
    )


def since_arrival(pods: PodColumns, trace: Trace) -> PodColumns:
    """Move the creation time of each attempt back to its Pod's arrival, or to the end of the previous attempt.

    The time that a Pod spent in a batch queue before it was created then counts as waiting.
    """
    pod_A = pods.trace_pod_A
    if not np.count_nonzero(pods.created_ns_A > trace.arrival_ns_P[pod_A]):
        return pods
    due_ns_A = _earliest_creation_ns(pods, trace)
    is_late_A = (pod_A >= 0) & (due_ns_A != NEVER) & (pods.created_ns_A > due_ns_A)
    if not is_late_A.any():
        return pods
    created_ns_A = np.where(is_late_A, due_ns_A, pods.created_ns_A)
    delay_ns_A = pods.created_ns_A - created_ns_A
    is_held_A, wait_reason = delay_ns_A >= HELD_NS_MIN, pods.wait_reason
    if trace.after_E2 is not None:
        has_predecessors_A = np.isin(trace.job_P[pod_A], trace.after_E2[:, 0]) & (due_ns_A == trace.arrival_ns_P[pod_A])
        wait_reason = _with_reason(wait_reason, is_held_A & has_predecessors_A, AFTER_WAIT_REASON)
    return pods._replace(created_ns_A=created_ns_A, wait_reason=_with_reason(wait_reason, is_held_A, HELD_WAIT_REASON))


def _earliest_creation_ns(pods: PodColumns, trace: Trace) -> Any:
    """Return when each attempt could have been created: at its Pod's arrival, or for a retry when the previous attempt ended."""
    pod_A = pods.trace_pod_A
    if trace.inelastic is None and np.count_nonzero(np.bincount(pod_A + 1)) == len(pod_A):  # no Pod has a second attempt
        return trace.arrival_ns_P[pod_A]
    by_pod = np.argsort(pod_A, kind="stable")
    is_retry = np.diff(pod_A[by_pod], prepend=-1) == 0  # in this order, the attempt before it belongs to the same Pod
    retries = by_pod[is_retry]
    previous_attempts = np.roll(by_pod, 1)[is_retry]
    due_ns_A = trace.arrival_ns_P[pod_A]
    due_ns_A[retries] = pods.ended_ns_A[previous_attempts]
    if trace.inelastic is not None:  # a Pod that joins a job has waited only as long as the job's first, which is created just before it
        is_first_A = (pod_A >= 0) & (pod_A == trace.first_pod_J[trace.job_P[pod_A]])
        return due_ns_A[np.maximum.accumulate(np.where(is_first_A, np.arange(len(pod_A)), 0))]
    return due_ns_A


def _with_reason(wait_reason: DictEncoded, is_held_A: Any, reason: str) -> DictEncoded:
    """Give a reason to the attempts that were created noticeably late and have no wait reason yet."""
    is_held_A = is_held_A & wait_reason.where(lambda text: not text)
    if not is_held_A.any():
        return wait_reason
    held_code = len(wait_reason.values)
    return DictEncoded(np.where(is_held_A, held_code, wait_reason.codes), [*wait_reason.values, reason])
