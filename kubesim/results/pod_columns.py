"""The Pods of a run as parallel arrays, from which all result tables are built.

They come from a cluster's recorder, or from a direct replay, which runs a trace through the scheduler without an API server. An attempt is
one Pod object, so a Pod of a trace that is preempted and created again has several attempts.

The suffix of an array's name gives its dimensions: A attempts in order of creation; P Pods of the trace; R resources; X in-place resizes.
A ``Coded`` is a dictionary-encoded column: its ``codes`` are indices into its ``values``.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from kubesim.api.gpus import GPU, SHARE_RESOURCE, WHOLE, share_of
from kubesim.api.resources import AMOUNT_MAX, CPU, MEMORY, PODS
from kubesim.observe.pod_outcome import pod_amounts
from kubesim.observe.recorder import PodRecord
from kubesim.results.attempts import STATES, Attempts, State
from kubesim.results.columns import Coded, Column
from kubesim.workload.traces.trace import NEVER, Trace

TIMES = ("created_ns", "bound_ns", "ready_ns", "ended_ns")

HELD_WAIT_REASON = "held by a batch queue or a quota"  # the wait reason of a Pod that was created later than it arrived
HELD_NS_MIN = 10**9  # a shorter delay does not get that reason


class Resizes(NamedTuple):
    """In-place resizes: until ``time_ns_X``, the Pod with index ``pod_X`` requested ``extra_XR`` more than afterwards."""

    pod_X: Any
    time_ns_X: Any
    extra_XR: Any


class PodColumns(NamedTuple):
    """One column per attribute, with an entry for each attempt. docs/reference/results.md describes the attributes.

    Times are nanoseconds since the start of the run, or ``NEVER``.
    """

    namespace: Coded
    name: Column | Callable[[], Column]
    owner: Coded
    priority_A: Any
    created_ns_A: Any
    bound_ns_A: Any
    ready_ns_A: Any
    ended_ns_A: Any
    node: Coded  # its values begin with the run's nodes, in their order
    phase: Coded
    reason: Coded
    wait_reason: Coded
    finished_A: Any  # whether the Pod ended by itself
    batch_A: Any  # whether its restartPolicy lets it finish
    initial_A: Any  # whether it already had a node when the run began
    daemon_A: Any  # whether it belongs to a DaemonSet
    shared_gpu_A: Any  # the index of the GPU that it has a share of, or -1
    amounts: dict[str, Any]  # cpu, memory, the other requested resources by name, and last ``pods``, which is 1 for each Pod
    trace_pod_A: Any  # the index in the trace, or -1
    resizes: Resizes | None = None


def from_records(records: Sequence[PodRecord], node_names: Sequence[str], start_ns: int, trace: Trace | None) -> PodColumns:
    """Return the columns for the Pods that a cluster's recorder saw. They are matched to the Pods of ``trace`` by namespace and name."""
    pods = [record.outcome() for record in records]
    resources = [CPU, MEMORY, *sorted({name for pod in pods for name in pod.amounts} - {CPU, MEMORY, PODS}), PODS]
    nodes = Coded.of([*node_names, *(pod.node or None for pod in pods)])
    trace_index_by_key = {} if trace is None else {key: pod for pod, key in enumerate(zip(_namespaces(trace).decoded(), trace.pod_names()))}
    texts = {name: Coded.of(getattr(pod, name) for pod in pods) for name in ("namespace", "owner", "phase", "reason", "wait_reason")}
    times = {f"{name}_A": _times((getattr(each, name) for each in records), start_ns) for name in TIMES}
    return PodColumns(
        **texts,
        **times,
        name=[pod.name for pod in pods],
        priority_A=np.array([pod.priority for pod in pods], np.int64),
        node=Coded(nodes.codes[len(node_names) :], nodes.values),
        finished_A=np.array([pod.finished for pod in pods], bool),
        batch_A=np.array([pod.is_batch for pod in pods], bool),
        initial_A=np.array([record.initial for record in records], bool),
        daemon_A=np.array([pod.is_daemon for pod in pods], bool),
        shared_gpu_A=np.array([-1 if pod.shared_gpu is None else pod.shared_gpu for pod in pods], np.int64),
        amounts=dict(zip(resources, matrix([pod.amounts for pod in pods], resources).T)),
        trace_pod_A=np.array([trace_index_by_key.get((pod.namespace, pod.name), -1) for pod in pods], np.int64),
        resizes=_resizes(records, resources, start_ns),
    )


def matrix(amounts: Sequence[Mapping[str, int]], resources: Sequence[str]) -> Any:
    """Return an array with a row per mapping and a column per resource. Huge quantities are clipped, so that sums fit in 64 bits."""
    rows = [[min(each.get(name, 0), AMOUNT_MAX) for name in resources] for each in amounts]
    return np.array(rows, np.int64).reshape(len(rows), len(resources))


def _times(times_ns: Iterable[int | None], start_ns: int) -> Any:
    return np.array([NEVER if time_ns is None else max(time_ns - start_ns, 0) for time_ns in times_ns], np.int64)


def _resizes(records: Sequence[PodRecord], resources: Sequence[str], start_ns: int) -> Resizes | None:
    rows = []
    for index, record in enumerate(records):
        if record.resizes:
            sizes = [*(pod_amounts(before) for _, before in record.resizes), record.outcome().amounts]
            extras = -np.diff(matrix(sizes, resources), axis=0)
            rows += [(index, max(time_ns - start_ns, 0), extra_R) for (time_ns, _), extra_R in zip(record.resizes, extras)]
    return Resizes(*map(np.array, zip(*rows))) if rows else None


def _namespaces(trace: Trace) -> Coded:
    return Coded(trace.template_P, [template.namespace for template in trace.templates])


def trace_amounts(trace: Trace, pods: Any) -> dict[str, Any]:
    """Return the requests of some Pods of a trace, with whole and shared GPUs as "gpu", and without resources that none requests."""
    amounts = {name: trace.requests_PR[pods, index] for index, name in enumerate(trace.resources) if name != SHARE_RESOURCE}
    shares = np.array([share_of(template.labels) for template in trace.templates], np.int64)
    if GPU in amounts or shares.any():
        amounts["gpu"] = amounts.pop(GPU, 0) * WHOLE + shares[trace.template_P[pods]]
    return {name: amounts[name] for name in (CPU, MEMORY, *sorted(amounts)) if name in (CPU, MEMORY) or amounts[name].any()}


def from_attempts(trace: Trace, attempts: Attempts, node_names: Sequence[str]) -> PodColumns:
    """Return the columns of a direct replay."""
    pod_A, state_A, specs = attempts.pod_A, attempts.state_A, [template.spec for template in trace.templates]
    template_A = trace.template_P[pod_A]
    phases, reasons, finished = zip(*(STATES[state] for state in State))
    # An attempt whose state maps to the phase Running, but that never became ready, gets the phase of an unscheduled Pod instead.
    ended_unready_A = (attempts.ready_ns_A == NEVER) & np.array([phase == "Running" for phase in phases])[state_A]

    def constant(value: Any) -> Any:
        return np.broadcast_to(value, len(pod_A))

    return PodColumns(
        Coded(template_A, _namespaces(trace).values),
        lambda: Coded(pod_A, trace.pod_names()),
        Coded(constant(0), [""]),
        np.array([spec.get("priority", 0) for spec in specs], np.int64)[template_A],
        attempts.created_ns_A,
        attempts.bound_ns_A,
        attempts.ready_ns_A,
        attempts.ended_ns_A,
        node=Coded(attempts.node_A, node_names),
        phase=Coded(np.where(ended_unready_A, State.UNSCHEDULED, state_A).astype(np.int8), phases),
        reason=Coded(state_A, reasons),
        wait_reason=Coded(attempts.wait_reason_A, attempts.wait_reasons),
        finished_A=np.array(finished)[state_A],
        batch_A=np.array([spec.get("restartPolicy", "Always") != "Always" for spec in specs], bool)[template_A],
        initial_A=constant(False),
        daemon_A=constant(False),
        shared_gpu_A=constant(-1) if attempts.shared_gpu_A is None else attempts.shared_gpu_A,
        amounts={**trace_amounts(trace, pod_A), PODS: constant(1)},
        trace_pod_A=pod_A,
    )


def since_arrival(pods: PodColumns, trace: Trace) -> PodColumns:
    """Move the creation time of each attempt back to its Pod's arrival, or to the end of the previous attempt.

    The time that a Pod spent in a batch queue before it was created then counts as waiting.
    """
    pod_A = pods.trace_pod_A
    if not (pods.created_ns_A > trace.arrival_ns_P[pod_A]).any():
        return pods
    # Sort the attempts by Pod. An attempt is then a retry if the one before it, at np.roll(order, 1), belongs to the same Pod.
    order = np.argsort(pod_A, kind="stable")
    is_retry = np.diff(pod_A[order], prepend=-1) == 0
    due_ns_A = trace.arrival_ns_P[pod_A]
    due_ns_A[order[is_retry]] = pods.ended_ns_A[np.roll(order, 1)[is_retry]]
    is_late_A = (pod_A >= 0) & (due_ns_A != NEVER) & (pods.created_ns_A > due_ns_A)
    if not is_late_A.any():
        return pods
    created_ns_A = np.where(is_late_A, due_ns_A, pods.created_ns_A)
    # Attempts that were delayed noticeably, and have no wait reason yet, get a new reason that is appended to the column's values.
    is_held_A = (pods.created_ns_A - created_ns_A >= HELD_NS_MIN) & pods.wait_reason.where(lambda text: not text)
    reasons = Coded(np.where(is_held_A, len(pods.wait_reason.values), pods.wait_reason.codes), [*pods.wait_reason.values, HELD_WAIT_REASON])
    return pods._replace(created_ns_A=created_ns_A, wait_reason=reasons if is_held_A.any() else pods.wait_reason)
