"""Build the ``Plan`` of the array loop: ask the scheduler's plugins once for each template, and turn their answers into arrays.

The array loop is the compiled fast path of replays, and cannot call plugins. A *template* is a Pod spec that many jobs share. Its *mask* is
the set of the nodes that its selectors and tolerations allow: if only the first and third node match, it is 0b101.

A *row* is the index of a node. Suffixes give the dimensions: N rows, B blocks of 64 rows, M masks, T templates, R resources, and C the
resources followed by the number of Pods. _core/array_loop/records.pxi describes each attribute of a plan.

The ``engine`` is the ordinary scheduler, and a ``PlainProfile`` has the settings of its profile. ``NodeVerdicts`` are its filters'
results for a template, in which ``open_N`` marks the allowed nodes. The *kernels* are the C functions that score nodes.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from kubesim._core.array_loop.loop import CLASS_COUNT, DEVICES_MAX, Plan
from kubesim._core.scheduler.resources import ROWS_PER_BLOCK
from kubesim.api.gpus import GPU, share_of
from kubesim.api.resources import CPU, MEMORY
from kubesim.cluster.config import ClusterConfig
from kubesim.kernel.time import SECOND
from kubesim.results.attempts import cause
from kubesim.scheduler import NodeTable, PlainProfile, PodInfo, SchedulingEngine
from kubesim.scheduler.state import Ints
from kubesim.studies.replay.arrays.supported import Unsupported, check_profile
from kubesim.studies.replay.direct.fixed_nodes import TIES
from kubesim.studies.replay.direct.player import origin_ns_of
from kubesim.studies.replay.trace_pods import SPEC_DEFAULTS
from kubesim.workload.traces.trace import IMAGE, Template, Trace

AMOUNT_MAX = 2**46  # the kernels score amounts below this exactly: 64 TiB
PRIORITY_FIELDS = ("priority", "priorityClassName", "preemptionPolicy")  # the fields of a spec that no filter reads


class TemplateInfo(NamedTuple):
    """What the scheduler reads in a template. The struct of this name in records.pxi must have the same fields in the same order."""

    mask: int  # the index of its mask
    priority: int
    priority_level: int  # the position of that priority among those of the trace, from 0. An open run leaves gaps
    may_preempt: bool
    gpu_share: int  # the thousandths of one GPU that it requests


class Mask(NamedTuple):
    """What the plan keeps of the ``NodeVerdicts`` on some selectors and tolerations, which take 200 times the memory."""

    allowed_B: npt.NDArray[np.uint64]  # the allowed rows, as bits
    reasons: list[str]  # why the others are excluded, such as "node(s) didn't match Pod's node affinity/selector"


def plan_for(engine: SchedulingEngine, config: ClusterConfig, trace: Trace) -> Plan:
    """Return the plan for a trace's templates and resources. The engine has only the nodes."""
    assert config.scheduler is not None
    plan = Plan()
    profile = engine.profile_set.plain_profile()
    # This names the random numbers that break ties between nodes. Without them, the first row wins.
    plan.stream_name = "" if engine.profile_set.tie_stream is None else TIES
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
    """Store the order in which a sample is taken. Each window of 64 positions also becomes a few *pieces*: its rows in one block."""
    block_count = plan.allocatable_CN.shape[1] // ROWS_PER_BLOCK
    windows = np.arange(len(search_order)) // ROWS_PER_BLOCK
    blocks, bits = np.divmod(search_order, ROWS_PER_BLOCK)
    keys, pieces = np.unique(windows * block_count + blocks, return_inverse=True)
    piece_rows = np.zeros(len(keys), np.uint64)
    np.bitwise_or.at(piece_rows, pieces, np.uint64(1) << bits.astype(np.uint64))
    plan.search_order = search_order
    plan.piece_rows = piece_rows
    plan.piece_blocks = keys % block_count
    plan.first_pieces = np.searchsorted(keys // block_count, np.arange(windows[-1] + 2))


def _set_templates(plan: Plan, engine: SchedulingEngine, profile: PlainProfile, trace: Trace) -> None:
    priorities = sorted({template.spec.get("priority", 0) for template in trace.templates})
    levels = {priority: level for level, priority in enumerate(priorities)}
    masks, mask_T = _find_masks(plan, engine, profile, trace.templates)
    masks += [masks[0]] * trace.spare_mask_count  # see ``replace_mask``
    numbers: dict[TemplateInfo, int] = {}  # templates that differ only in what the scheduler ignores share one info
    info_T = []
    for template, mask in zip(trace.templates, mask_T):
        priority = template.spec.get("priority", 0)
        may_preempt = profile.may_preempt(priority, template.spec.get("preemptionPolicy"))
        gpu_share = share_of(template.labels) if profile.shares_gpus else 0
        info = TemplateInfo(mask, priority, levels[priority], may_preempt, gpu_share)
        info_T.append(numbers.setdefault(info, len(numbers)))
    plan.priority_count = len(priorities)
    plan.infos = np.array(list(numbers), np.int64)
    plan.info_T = np.array(info_T, np.int64)
    _set_classes(plan, masks)
    _set_masks(plan, masks, trace)


def _find_masks(plan: Plan, engine: SchedulingEngine, profile: PlainProfile, templates: Sequence[Template]) -> tuple[list[Mask], list[int]]:
    """Return a mask for each distinct set of selectors and tolerations, and for each template its index among them."""
    masks: list[Mask] = []
    index_by_rules: dict[Hashable, int] = {}
    index_by_spec: dict[str, int] = {}  # spares parsing a Pod for each priority
    mask_T = []
    for template in templates:
        spec = selectors_of(template)
        if spec not in index_by_spec:
            pod = engine.parse(sample_pod(template))
            mask = _mask_of(plan, profile, pod)
            index_by_spec[spec] = index_by_rules.setdefault(pod.facts.node_rules, len(masks))
            if index_by_spec[spec] == len(masks):
                masks.append(mask)
        mask_T.append(index_by_spec[spec])
    return masks, mask_T


def selectors_of(template: Template) -> str:
    """Return a text that is equal for templates whose specs differ only in their priority."""
    return repr([(name, value) for name, value in template.spec.items() if name not in PRIORITY_FIELDS])


def mask_of_template(plan: Plan, engine: SchedulingEngine, template: Template) -> Mask:
    """Return the mask of a template that the plan need not have. Raises Unsupported."""
    return _mask_of(plan, engine.profile_set.plain_profile(), engine.parse(sample_pod(template)))


def _mask_of(plan: Plan, profile: PlainProfile, pod: PodInfo) -> Mask:
    verdicts = profile.verdicts(pod)
    if isinstance(verdicts, str):
        raise Unsupported(verdicts)
    allowed_B = np.packbits(verdicts.open_N[: plan.allocatable_CN.shape[1]], bitorder="little").view(np.uint64)
    return Mask(allowed_B, [text for _, rejection, _ in verdicts.rejections() for text in rejection.reasons])


def sample_pod(template: Template) -> dict[str, object]:
    """Return a Pod of a template, without requests."""
    metadata = {"name": "sample", "uid": "sample", "namespace": template.namespace}
    return {"metadata": metadata, "spec": {**SPEC_DEFAULTS, "containers": [{"name": "main", "image": IMAGE}], **template.spec}}


def _set_classes(plan: Plan, masks: list[Mask]) -> None:
    """Store the masks that allow each row, as bits."""
    allowed_MB = np.array([mask.allowed_B for mask in masks])
    # A row has only one word for its masks, so several masks may share a bit, their *class*.
    classes_N = np.zeros(plan.allocatable_CN.shape[1], np.uint64)
    for bit in range(min(len(masks), CLASS_COUNT)):
        allowed_B = np.bitwise_or.reduce(allowed_MB[bit::CLASS_COUNT])
        classes_N |= np.unpackbits(allowed_B.view(np.uint8), bitorder="little") * np.uint64(1 << bit)
    plan.classes_N = classes_N


def replace_mask(plan: Plan, number: int, mask: Mask) -> None:
    """Fill a spare mask of an ``OpenTrace``. It began as a plain job's and only loses rows, so ``classes_N`` stays a valid bound."""
    plan.allowed_MB.base[number] = mask.allowed_B
    replace_reasons(plan, number, mask.reasons)


def replace_reasons(plan: Plan, number: int, reasons: list[str]) -> None:
    """Update the reasons why a mask lacks the other nodes."""
    assert isinstance(plan.cause_of, _WaitReasons)
    plan.cause_of.mask_reasons_M[number] = reasons


def _set_masks(plan: Plan, masks: list[Mask], trace: Trace) -> None:
    """Store the rows of each mask, and the function that puts into words why a Pod fits nowhere."""
    plan.allowed_MB = np.array([mask.allowed_B for mask in masks])
    # What any other node can lack, in the order of the loop's columns.
    shortages = [*(f"Insufficient {name}" for name in trace.resources), "Too many pods", PlainProfile.no_gpu_reason]
    plan.cause_of = _WaitReasons([mask.reasons for mask in masks], shortages)


@dataclass
class _WaitReasons:
    mask_reasons_M: list[list[str]]
    shortages: list[str]

    def __call__(self, mask: int, bits: int) -> str:
        """Return the wait reason of a Pod that its mask keeps off some nodes. ``bits`` says which of the ``shortages`` the others have."""
        reasons = self.mask_reasons_M[mask] + [text for bit, text in enumerate(self.shortages) if bits >> bit & 1]
        # ``cause`` reads a message of the scheduler, and drops its counts.
        counted_reasons = ", ".join(f"1 {reason}" for reason in reasons)
        return cause(f"0/1 nodes are available: {counted_reasons}.")
