"""Build the ``Plan`` of the array loop: ask the scheduler's plugins once for each template, and turn their answers into arrays.

The array loop is the compiled fast path of replays, and cannot call plugins. A *template* is a Pod spec that many jobs share. Its *mask* is
the set of the nodes that its selectors and tolerations allow: if only the first and third node match, it is 0b101.

A *row* is the index of a node. Suffixes give the dimensions: N rows, B blocks of 64 rows, M masks, T templates, R resources, and C the
resources followed by the number of Pods. _core/array_loop/records.pxi describes each attribute of a plan.

The ``engine`` is the ordinary scheduler, and a ``PlainProfile`` has the settings of its profile. ``NodeVerdicts`` are its filters'
results for a template, in which ``open_N`` marks the allowed nodes. The *kernels* are the C functions that score nodes.
"""

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from kubesim._core.array_loop.loop import CLASS_COUNT, DEVICES_MAX, Plan
from kubesim._core.scheduler.resources import ROWS_PER_BLOCK
from kubesim.api.gpus import GPU, share_of
from kubesim.api.resources import CPU, MEMORY
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.time import SECOND
from kubesim.results.attempts import cause
from kubesim.scheduler import NodeTable, PlainProfile, SchedulingEngine
from kubesim.scheduler.state import Bools, Ints
from kubesim.studies.replay.arrays.supported import Unsupported, check_profile
from kubesim.studies.replay.direct.fixed_nodes import TIES
from kubesim.studies.replay.direct.player import origin_ns_of
from kubesim.studies.replay.trace_pods import SPEC_DEFAULTS
from kubesim.workload.traces.trace import IMAGE, Template, Trace

AMOUNT_MAX = 2**46  # the kernels score amounts below this exactly: 64 TiB
PRIORITIES_MAX = 64  # each priority costs some time for every Pod
MASKS_MAX = 256
TOO_MANY_TEMPLATES = f"more than {MASKS_MAX} sets of selectors, or {PRIORITIES_MAX} priorities"


class TemplateInfo(NamedTuple):
    """What the scheduler reads in a template. The struct of this name in records.pxi must have the same fields in the same order."""

    mask: int  # the index of its mask
    priority: int
    priority_rank: int  # the position of that priority among those of the trace; 0 for the lowest
    may_preempt: bool
    gpu_share: int  # the thousandths of one GPU that it requests


def plan_for(engine: SchedulingEngine, config: ClusterConfig, trace: Trace) -> Plan:
    """Return the plan for a trace's templates and resources. The engine has only the nodes."""
    assert config.scheduler is not None
    plan = Plan()
    profile = engine.plain_profile()
    # This names the random numbers that break ties between nodes. Without them, the first row wins.
    plan.stream_name = "" if engine.tie_stream is None else TIES
    _set_times(plan, config)
    # Each of these steps raises Unsupported if the replay needs the general loop.
    check_profile(config.scheduler)
    _set_nodes(plan, engine, trace)
    _set_profile(plan, profile, trace)
    _set_templates(plan, engine, profile, trace)
    return plan


def _set_times(plan: Plan, config: ClusterConfig) -> None:
    origin_ns = origin_ns_of(config)  # the time on the clock at which the trace starts
    plan.latency_ns = config.watch_latency_ns
    plan.boot_ns = origin_ns - config.start_ns  # how long the scheduler has run by then
    plan.phase_ns = origin_ns % SECOND
    for name in ("backoff_initial_ns", "backoff_max_ns", "unschedulable_max_ns", "unschedulable_flush_ns", "batch_max"):
        setattr(plan, name, getattr(config.scheduler, name))


def _set_nodes(plan: Plan, engine: SchedulingEngine, trace: Trace) -> None:
    table = engine.node_table()
    count = engine.row_count
    padding = -count % ROWS_PER_BLOCK  # the rows that fill up the last block
    allocatable_CN = np.zeros((len(trace.resources) + 1, count + padding))
    for column, resource in enumerate(trace.resources):
        allocatable_CN[column, :count] = _allocatable_N(table, resource)
    allocatable_CN[-1, :count] = table.pod_count_max_N[:count]
    if allocatable_CN.min() < 0 or allocatable_CN.max() >= AMOUNT_MAX:
        raise Unsupported("a node with 2^46 or more of a resource")
    plan.row_count = count
    plan.names_N = table.names[:count]
    plan.allocatable_CN = allocatable_CN
    plan.smallest_C = allocatable_CN[:, :count].min(axis=1)
    plan.gpu_column = trace.resources.index(GPU) if GPU in trace.resources else -1
    plan.device_count_N = _allocatable_N(table, GPU)
    # The results number the nodes in the order of their names.
    plan.row_by_number = np.argsort(np.array(plan.names_N))
    plan.number_N = np.argsort(plan.row_by_number)


def _allocatable_N(table: NodeTable, resource: str) -> Ints:
    column = table.columns.find(resource)
    return np.zeros(table.row_count, np.int64) if column < 0 else table.allocatable_NR[: table.row_count, column].copy()


def _set_profile(plan: Plan, profile: PlainProfile, trace: Trace) -> None:
    """Copy the settings of the scores, of the sampling of nodes, and of preemption."""
    if sorted(profile.balanced) not in ([], [CPU], [MEMORY], [CPU, MEMORY]) or "ephemeral-storage" in dict(profile.allocated):
        raise Unsupported("a score for ephemeral storage, or a balance of more than cpu and memory")
    if profile.shares_gpus and max(plan.device_count_N) > DEVICES_MAX:
        raise Unsupported(f"shared GPUs on a node with more than {DEVICES_MAX}")
    allocated = [(trace.resources.index(name), weight) for name, weight in profile.allocated if name in trace.resources]
    plan.allocated = np.array(allocated, np.int64).reshape(-1, 2)
    plan.balanced = np.array([trace.resources.index(name) for name in profile.balanced], np.int64)
    plan.scores = profile.resource_scores()
    plan.shares_gpus = profile.shares_gpus
    plan.sample_size = profile.sample_size
    if plan.sample_size < plan.row_count:
        _set_search_order(plan, np.array(profile.search_order, np.int64))
    if profile.preemption is not None:
        plan.candidates_percent = profile.preemption.percentage
        plan.candidates_min = profile.preemption.absolute
    if not plan.has_kernels:  # the weights exceed the limits of the kernels
        raise Unsupported("the size of the profile's weights")


def _set_search_order(plan: Plan, search_order: Ints) -> None:
    """Store the order in which a sample is taken. Each *stretch* of 64 positions also becomes a few *pieces*: its rows in one block."""
    block_count = plan.allocatable_CN.shape[1] // ROWS_PER_BLOCK
    stretches = np.arange(len(search_order)) // ROWS_PER_BLOCK
    blocks, bits = np.divmod(search_order, ROWS_PER_BLOCK)
    keys, pieces = np.unique(stretches * block_count + blocks, return_inverse=True)
    piece_rows = np.zeros(len(keys), np.uint64)
    np.bitwise_or.at(piece_rows, pieces, np.uint64(1) << bits.astype(np.uint64))
    plan.search_order = search_order
    plan.piece_rows = piece_rows
    plan.piece_blocks = keys % block_count
    plan.first_pieces = np.searchsorted(keys // block_count, np.arange(stretches[-1] + 2))


def _set_templates(plan: Plan, engine: SchedulingEngine, profile: PlainProfile, trace: Trace) -> None:
    priorities = sorted({template.spec.get("priority", 0) for template in trace.templates})
    if len(priorities) > PRIORITIES_MAX:
        raise Unsupported(TOO_MANY_TEMPLATES)
    verdicts_M, mask_T = _find_masks(engine, profile, trace.templates)
    numbers: dict[TemplateInfo, int] = {}  # templates that differ only in what the scheduler ignores share one info
    info_T = []
    for template, mask in zip(trace.templates, mask_T):
        priority = template.spec.get("priority", 0)
        may_preempt = profile.may_preempt(priority, template.spec.get("preemptionPolicy"))
        gpu_share = share_of(template.labels) if profile.shares_gpus else 0
        info = TemplateInfo(mask, priority, priorities.index(priority), may_preempt, gpu_share)
        info_T.append(numbers.setdefault(info, len(numbers)))
    plan.priority_count = len(priorities)
    plan.infos = np.array(list(numbers), np.int64)
    plan.info_T = np.array(info_T, np.int64)
    _set_masks(plan, [verdicts.open_N for verdicts in verdicts_M])
    _set_wait_reasons(plan, verdicts_M, trace)


def _find_masks(engine: SchedulingEngine, profile: PlainProfile, templates: Sequence[Template]) -> tuple[list[Any], list[int]]:
    """Return the distinct ``NodeVerdicts`` on the templates' selectors and tolerations, and for each template its index among them."""
    mask_by_verdicts: dict[Any, int] = {}
    mask_by_spec: dict[str, int] = {}
    mask_T = []
    for template in templates:
        spec = repr(template.spec)
        if spec not in mask_by_spec:
            verdicts = profile.verdicts(engine.parse(_sample_pod(template)))
            if isinstance(verdicts, str):
                raise Unsupported(verdicts)
            mask_by_spec[spec] = mask_by_verdicts.setdefault(verdicts, len(mask_by_verdicts))
        if len(mask_by_verdicts) > MASKS_MAX:
            raise Unsupported(TOO_MANY_TEMPLATES)
        mask_T.append(mask_by_spec[spec])
    return list(mask_by_verdicts), mask_T


def _sample_pod(template: Template) -> dict[str, object]:
    metadata = {"name": "sample", "uid": "sample", "namespace": template.namespace}
    return {"metadata": metadata, "spec": {**SPEC_DEFAULTS, "containers": [{"name": "main", "image": IMAGE}], **template.spec}}


def _set_masks(plan: Plan, masks: list[Bools]) -> None:
    """Store the masks as bits in both directions: the rows of each mask, and the masks that allow each row."""
    is_allowed_MN = np.array(masks)[:, : plan.allocatable_CN.shape[1]]
    plan.allowed_MB = np.packbits(is_allowed_MN, axis=1, bitorder="little").view(np.uint64)
    # A row has only one word for its masks, so several masks may share a bit, their *class*.
    class_M = np.arange(len(masks), dtype=np.uint64) % CLASS_COUNT
    plan.classes_N = np.bitwise_or.reduce(is_allowed_MN << class_M[:, None])


def _set_wait_reasons(plan: Plan, verdicts_M: list[Any], trace: Trace) -> None:
    """Give the plan the function that puts into words why a Pod fits nowhere."""
    # Why each mask excludes its nodes, such as "node(s) didn't match Pod's node affinity/selector".
    mask_reasons_M = [[text for _, rejection, _ in verdicts.rejections() for text in rejection.reasons] for verdicts in verdicts_M]
    # What any other node can lack, in the order of the loop's columns.
    shortages = [*(f"Insufficient {name}" for name in trace.resources), "Too many pods", PlainProfile.no_gpu_reason]
    plan.cause_of = partial(_cause_of, mask_reasons_M, shortages)


def _cause_of(mask_reasons_M: list[list[str]], shortages: list[str], mask: int, bits: int) -> str:
    """Return the wait reason of a Pod that its mask keeps off some nodes. ``bits`` says which of the ``shortages`` the others have."""
    reasons = mask_reasons_M[mask] + [text for bit, text in enumerate(shortages) if bits >> bit & 1]
    # ``cause`` reads a message of the scheduler, and drops its counts.
    counted_reasons = ", ".join(f"1 {reason}" for reason in reasons)
    return cause(f"0/1 nodes are available: {counted_reasons}.")
