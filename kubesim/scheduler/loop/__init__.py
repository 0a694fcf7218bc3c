"""The scheduler's main loop: pop a Pod from the queue, let the scheduling engine choose a node, and then bind or requeue the Pod."""

from kubesim.scheduler.loop.changes import node_changes
from kubesim.scheduler.loop.dry_run import (
    DryRun,
    Limits,
    are_filters_node_local,
    are_filters_pure,
    feasible_in_any_domain_N,
    foretells_nodes,
    gang_fits_by_preemption,
)
from kubesim.scheduler.loop.scheduling_loop import SchedulingLoop
