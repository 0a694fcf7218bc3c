"""Refuse a job with a ``topology`` that the array loop cannot run, before it has changed the run.

arrays/topologies.py does this for an ordinary replay, whose jobs are all known, and which can fall back on the general loop. The suffix of
an array's name gives its dimensions: J jobs, N nodes, R resources.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np

from kubesim.api.resources import CPU, MEMORY, PODS
from kubesim.api.segments import SEGMENT_LABEL, topology_of
from kubesim.scheduler import domain_numbers
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.batch.capacity import pod_counts
from kubesim.studies.replay.batch.domains import count_in_segments
from kubesim.studies.replay.submissions import cells
from kubesim.studies.replay.submissions.jobs import refusal
from kubesim.studies.replay.submissions.templates import mask_of
from kubesim.workload.traces.topologies import JobTopologies, check_topologies
from kubesim.workload.traces.trace import NEVER, Template, Trace

TOPOLOGY = "a topology"


def with_features(features: frozenset[str], template: Template, is_endless: bool) -> frozenset[str]:
    """Add a job's features to those of the run so far. Raises ValueError if a topology is then combined with any other feature."""
    is_present = {TOPOLOGY: SEGMENT_LABEL in template.labels, "priorities": template.spec.get("priority"), "endless jobs": is_endless}
    features |= {name for name in is_present if is_present[name]}
    if TOPOLOGY in features and len(features) > 1:
        raise refusal(f"a topology beside {min(features - {TOPOLOGY})}")
    return features


def given_features(given: Trace) -> frozenset[str]:
    """Apply ``with_features`` to the jobs that a run begins with."""
    features = frozenset[str]()
    has_endless_jobs = bool((given.duration_ns_J == NEVER).any())
    for template in np.unique(given.template_J):
        features = with_features(features, given.templates[template], has_endless_jobs)
    return features


def check_submitted(player: ArrayPlayer, columns: Mapping[str, Any], size: int, cpu: int, memory: int) -> None:
    """Raise ValueError unless the Pods of a job make whole segments, for which the empty nodes have room."""
    kind = cells.read_kind(False, False, columns)
    topology = topology_of(kind.template.labels, kind.template.spec)
    if topology is None:  # the cell is empty
        return
    if size > 1 and not cells.read_kind(False, True, {"gang": columns.get("gang")}).is_gang:
        raise ValueError(f"topology is {topology}, but the {size} Pods start one by one; expected gang to be true")
    if size % topology.segment_size_for(size):
        raise ValueError(f"topology is {topology}, but the {size} Pods make no whole segments; expected a segment size that divides them")
    _check_room(player, kind.template, size, {CPU: cpu, MEMORY: memory, **kind.requests})


def check_given(player: ArrayPlayer, given: Trace) -> None:
    """Like ``check_submitted``, for the jobs that a run begins with."""
    if (topologies := JobTopologies.of(given)) is None:
        return
    check_topologies(given)
    demands = np.column_stack((given.template_J, given.size_J, given.requests_PR[given.first_pod_J]))
    for template, size, *request_R in np.unique(demands[topologies.jobs], axis=0).tolist():
        _check_room(player, given.templates[template], size, dict(zip(given.resources, request_R)))


def _check_room(player: ArrayPlayer, template: Template, size: int, requests: Mapping[str, int]) -> None:
    topology = topology_of(template.labels, template.spec)
    mask = mask_of(template, player)
    if topology is None or mask is None:  # without a mask, building a new loop reports the reason
        return
    requests = {**requests, PODS: 1}
    allocatable_NR = np.column_stack([player.amounts.of_nodes(name).allocatable_N for name in requests])
    allowed_N = np.unpackbits(mask.allowed_B.view(np.uint8), count=len(allocatable_NR), bitorder="little")
    count_N = pod_counts(allocatable_NR, np.array(list(requests.values()))) * allowed_N
    if count_in_segments(domain_numbers(player.engine.node_table(), topology.label), count_N, topology.segment_size_for(size)) < size:
        raise refusal(f"a topology that the nodes cannot hold ({topology}, with instances={size}); check their label {topology.label}")
