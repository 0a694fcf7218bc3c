"""``replay``: run a trace (a table of jobs with arrival times, durations and requests) on a set of nodes, and return the results."""

from __future__ import annotations  # help() then shows the names of the types, not their expansions

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from inspect import signature
from typing import TYPE_CHECKING, Any, SupportsIndex, Unpack, cast

from kubesim._base.long_call import long_creation
from kubesim.cluster.config import Duration
from kubesim.cluster.options import ClusterSettings
from kubesim.report.input_warnings import issue_warnings
from kubesim.report.progress import progress_display
from kubesim.results import Results
from kubesim.studies.configuration import check_option_names, plain_number, plain_numbers
from kubesim.studies.fault_source import FaultSource
from kubesim.studies.prepared_run import PendingResults, Run
from kubesim.studies.replay import dispatch
from kubesim.studies.replay.batch.options import QueueSource
from kubesim.studies.replay.batch.quotas import QuotaSource
from kubesim.studies.replay.decisions import Policy
from kubesim.studies.replay.external.options import SchedulerCommand
from kubesim.studies.replay.options import Overcommit, WorkloadOptions
from kubesim.studies.replay.restart_cost import RestartCost
from kubesim.studies.replay.reuse import Setup, keep_setup, take_setup
from kubesim.studies.replay.speeds import Speed
from kubesim.studies.replay.start import start_run
from kubesim.studies.workload import read_workload
from kubesim.workload.traces.csv_rows import Source
from kubesim.workload.traces.options import Pairs
from kubesim.workload.traces.trace import Trace

if TYPE_CHECKING:  # slow to import, and not needed with mode="direct"
    from kubesim.cluster.cluster import Cluster
else:
    Cluster = Any  # so that typing.get_type_hints resolves the arguments


@long_creation
def replay(
    trace: Trace | Source,
    nodes: Any = None,
    seed: SupportsIndex = 0,
    *,
    trace_format: str | None = None,
    columns: Pairs = (),
    machine: Pairs = (),
    window: str | Sequence[Any] | None = None,
    warm_start: bool = False,
    load: float = 1,
    limit: int | None = None,
    saturate: float | None = None,
    manifests: Any = None,
    faults: FaultSource | None = None,
    until: Duration | None = None,
    mode: str = "auto",
    queue: QueueSource = "kubernetes",
    quotas: QuotaSource | None = None,
    borrowing: bool = False,
    policy: Policy | None = None,
    overcommit: Overcommit = 1,
    speed: Speed | None = None,
    checkpoint: Duration | None = None,
    checkpoint_cost: Duration | None = None,
    restart_cost: RestartCost | None = None,
    keep_progress: bool = True,
    external_scheduler: SchedulerCommand | None = None,
    progress: bool | Callable[[Cluster], object] | None = None,
    **options: Unpack[ClusterSettings],
) -> Results:
    """Submit each Pod at its arrival, and run it for its duration once it has a node.

    In a warm start, the jobs that were running get their nodes first. If there is no batch queue, a job of higher priority can still take
    their place. A rank function sees their time before the window in ``elapsed``.

    Two signs of a wrong unit get a warning: time limits in an assumed unit cut most of the started jobs short, or under a tenth of the
    core-hours or GPU-hours is replayed. Work that ``window``, ``limit`` or ``until`` cuts off does not count.

    Args:
        trace: A file or folder in a known format, a DataFrame, dicts or arrays by column name, or a ``Trace``.
        nodes: As for ``Cluster``. If the trace has nodes, they are the default, and a number takes that many of them.
        seed: Decides ties between nodes, and the order of Pods with ``saturate``.
        trace_format: Such as "swf" or "table"; by default it is recognised.
        columns: For any other table, the header and unit of each field: ``{"arrival": "submitted:ms", "ignore": ["gpus_used"]}``.
        machine: For amounts that are fractions of a machine, its size: ``{"cpu": 64, "memory": "256Gi"}``. By default the nodes' size.
        window: Replay only the jobs that arrive in this half-open interval: ``"2d..3d"``, or a pair of times. Its start becomes time 0.
        warm_start: Also include the jobs that were running or waiting when the window began, with their remaining duration.
        load: Divide arrival times by this.
        limit: Replay only the first jobs, until they have at least this many Pods.
        saturate: Ignore the trace's times, and submit its Pods in random order until they request this percentage of the cluster.
        manifests: Objects that exist before the first job, as for ``Cluster.apply``, such as those that a plugin watches.
        faults: A FaultScenario file, or its faults as a list: ``[{"fault": "fail-node", "node": "n1", "at": "1h", "duration": "5m"}]``.
        until: Stop after this virtual time instead of when nothing more happens. Give it a unit, as in ``"30s"``.
        mode: ``"direct"`` runs only the scheduler, its queue and a clock, and ``"cluster"`` a whole cluster, with equal results.
            ``"auto"`` is direct unless something needs a cluster. ``Results.mode`` and ``mode_reason`` say which ran, and why.
        queue: ``"kubernetes"`` gives each job to the scheduler on arrival. All other values hold jobs in a batch queue: ``"fifo"``,
            ``"sjf"`` (shortest job first), ``"backfill"``, ``"conservative"`` (backfilling), ``"srtf"`` (shortest remaining time first),
            ``"las"`` (least attained service), ``"drf"`` (dominant resource fairness), ``"fairshare"``, a function from a ``Job`` to its
            sort key, or a ``BatchQueue``. An ``Allocator`` also resizes and moves jobs.
        quotas: A file or dict from owner to nominal quota: ``{"team-a": {"cpu": 64, "gpu": 8}}``. ``"*"`` applies to each unlisted owner.
        borrowing: Let an owner exceed its quota by what the others leave idle.
        policy: A function that chooses the node of each Pod. It gets a ``Decision``, and returns an index at which ``Decision.feasible`` is
            true, or None to leave that Pod to the scheduler.
        overcommit: Multiply the nodes' cpu and memory by this, or each by its own factor: ``{"cpu": 1.5}``.
        speed: A function from a ``Job`` and its ``Placement`` to the rate at which it works. A job's duration is its time at speed 1.
        checkpoint: A job saves its work each time that it has done this much, such as ``"30m"``, and resumes there after an interruption.
        checkpoint_cost: How long it takes to write a checkpoint.
        restart_cost: The time that a job loses after each interruption, suspension or move: a duration, the header of a column of seconds,
            or a function from a ``Job`` and the number of Pods that restart to seconds.
        keep_progress: With False, a job that is suspended, moved or resized goes back to its last checkpoint, or to the beginning.
        external_scheduler: The command of a real scheduler to run in place of kubesim's, or an ``ExternalScheduler``.
        progress: Whether to show a bar on a terminal or in a notebook. Or a function that is called with the cluster from time to
            time, which requires cluster mode.
        options: Other arguments of ``Cluster``, such as ``score``, ``scheduler_config``, ``scheduler_plugins`` and ``tie_break``.
            A trace runs on one control plane.

    Raises:
        ValueError: For bad input, before the run starts.

    Examples:
        >>> pods = [{"arrival": 0, "duration": 60, "cpu": 8}] * 2
        >>> round(replay(pods, nodes=1).metrics["makespan_seconds"])
        120
    """
    arguments = locals()  # the arguments by name, to sort them into those of the workload and those of the replay
    if options:
        check_option_names(options, "replay", _DEFAULTS)
    workload_options = _given(arguments, WorkloadOptions.__annotations__)
    replay_options = _given(arguments, dispatch.OPTIONS)
    cluster_options = plain_numbers({"nodes": nodes, "overcommit": overcommit, **options})
    with progress_display("reading", True) if progress is True else nullcontext() as status:
        workload = read_workload(
            trace, manifests, nodes=cluster_options["nodes"], status=status, cluster_options=cluster_options, **workload_options
        )
    if workload.trace is None:
        raise ValueError("trace is None; expected a file, a table or a Trace")
    setup = take_setup(workload, cluster_options)
    config = setup.replay_config(cluster_options, replay_options) if replay_options else None
    if callable(progress):
        run = start_run(workload, config or setup.config, seed, need="progress=")  # ``need`` names what requires cluster mode
        results = run.finish(partial(progress, cast("Cluster", run.cluster)))
    else:
        results = _play(setup.start(workload, seed, config=config), setup, progress).build()
    if results.warnings:
        issue_warnings(results._coded_warnings)
    return results


_DEFAULTS = {name: parameter.default for name, parameter in signature(replay).parameters.items() if name != "options"}


def _given(arguments: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    return {name: plain_number(arguments[name]) for name in names if arguments[name] is not _DEFAULTS[name]}


def _play(run: Run, setup: Setup, progress: Any) -> PendingResults:
    pending = _play_with_bar(run, progress) if progress else run.play()
    keep_setup(setup, run)
    return pending


def _play_with_bar(run: Run, progress: Any) -> PendingResults:
    with progress_display("jobs", progress) as show:
        player = run.player
        return run.play() if show is None or player is None else run.play(lambda: show(player.ended_count, player.trace.job_count))
