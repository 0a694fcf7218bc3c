"""``LoopFactory``: check the options for open runs, and start the array loop for each of their layouts."""

from collections.abc import Iterable, Mapping
from typing import Any, SupportsIndex

from kubesim.cluster.config import ClusterConfig
from kubesim.studies.prepared_run import Run
from kubesim.studies.replay.arrays.player import ArrayPlayer
from kubesim.studies.replay.batch.options import KUBERNETES, BatchQueue, read_queue
from kubesim.studies.replay.batch.quotas import WILDCARD_OWNER, read_quotas
from kubesim.studies.replay.dispatch import ReplayConfig
from kubesim.studies.replay.open_trace import Layout
from kubesim.studies.replay.restart_cost import is_header
from kubesim.studies.replay.reuse import ArrayStart, is_plain_seed
from kubesim.studies.replay.run_factory import RunFactory
from kubesim.studies.replay.submissions.jobs import refusal
from kubesim.studies.workload import Workload
from kubesim.workload.traces.trace import Trace


class LoopFactory:
    """Starts the loops of all runs that begin with one workload. Its trace has the *given* jobs, or is None.

    Attributes:
        config: The configuration of the last loop.
        first_owners: The number of each owner that a run begins with: no owner, and those that the queue has a weight or a quota for.
    """

    config: ClusterConfig

    def __init__(self, runs: RunFactory, workload: Workload, named_owners: Iterable[str]) -> None:
        if workload.faults is not None:
            raise refusal("faults")
        self._runs = runs
        self.workload = workload.with_own_trace() if workload.is_trace_shared else workload
        self.first_owners = {name: number for number, name in enumerate(dict.fromkeys(["", *named_owners]))}
        # The first loop of a run without given jobs. After ``reset``, the next run starts from this, and overwrites the same trace.
        self._first_loop: tuple[ArrayStart, Workload, ClusterConfig] | None = None

    def with_workload(self, workload: Workload) -> "LoopFactory":
        """Return the factory for other given jobs."""
        return LoopFactory(self._runs, workload, self.first_owners)

    @property
    def has_rank_function(self) -> bool:
        """Whether a function of the user's orders the batch queue."""
        return isinstance(self.config, ReplayConfig) and isinstance(self.config.queue, BatchQueue) and callable(self.config.queue.rank)

    def start(self, layout: Layout, given: Trace | None, seed: SupportsIndex, is_first: bool) -> Run:
        """Return a run on the array loop. ``given`` has the jobs that it begins with. Raises ValueError.

        ``is_first`` says that this is the first loop of a run. No other loop is in use then, so the trace of an earlier one can be reused.
        """
        if is_first and self._first_loop is not None and is_plain_seed(seed):
            first_start, workload, config = self._first_loop
            if first_start.inputs == layout:
                return first_start.repeat(workload, workload.trace, config, seed)
        if given is None:
            trace = layout.trace([], is_pod_per_core=False)
        else:
            trace = layout.trace(given.nodes, given.is_pod_per_core)
            trace.after_E2 = given.after_E2
        workload = self.workload.with_trace(trace, is_shared=False)
        setup = self._runs.setup(workload)
        run = setup.start(workload, seed)
        if not isinstance(run.player, ArrayPlayer):
            run.close()
            raise refusal(run.loop_reason or f'mode="cluster" ({run.mode_reason})')
        self.config = setup.config
        if is_first and given is None:
            self._first_loop = (setup.array_start_of(run, layout), workload, setup.config)
        return run


def check_options(options: Mapping[str, Any]) -> list[str]:
    """Return the owners that the queue has weights or quotas for. Raise ValueError for an option that needs all jobs in advance."""
    queue = read_queue(options.get("queue", KUBERNETES))
    restart_cost = options.get("restart_cost")
    quotas = {} if options.get("quotas") is None else read_quotas(options["quotas"])
    obstacles = {
        **{name: options.get(name) is not None for name in ("until", "saturate")},
        'quotas without a batch queue, such as queue="fifo"': options.get("quotas") is not None and queue is None,
        'borrowing beside quotas for "*", which later owners would lend': WILDCARD_OWNER in quotas and options.get("borrowing"),
        "warm_start": options.get("warm_start"),
        "an Allocator as its queue": queue is not None and not isinstance(queue, BatchQueue),
        "a function of one job as its queue; use BatchQueue(rank=...)": isinstance(queue, BatchQueue) and callable(queue.order),
        "a function or a column as its restart_cost": callable(restart_cost) or is_header(restart_cost),
    }
    for name, is_present in obstacles.items():
        if is_present:
            raise refusal(name)
    return [*(queue.weights or ()), *quotas] if isinstance(queue, BatchQueue) else []
