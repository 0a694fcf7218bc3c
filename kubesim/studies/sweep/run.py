"""``sweep``: call a function for every combination of parameter values and every seed, usually in parallel.

With an output folder, each result is appended to a journal file as it arrives, so that an interrupted sweep can resume.

A run's ``Key`` is the index of its point (its combination of values) and its seed. Its *task* is the arguments of ``run_task``, which a
worker calls. Its ``Outcome`` is a dict with either "values" or "error", and its ``Record`` is that dict with the point and the seed added.
"""

import os
import warnings
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from concurrent.futures import BrokenExecutor, Executor, Future
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from kubesim._base.callables import signature_of
from kubesim.report.progress import progress_display
from kubesim.results import Table
from kubesim.studies.sweep.cheap_runs import run_while_cheap
from kubesim.studies.sweep.executors import SERIAL, ExecutorSpec, open_executor
from kubesim.studies.sweep.grid import Grid, Point, Seeds, expand
from kubesim.studies.sweep.inputs import hash_input_files
from kubesim.studies.sweep.journal import Key, Record, open_journal, read_journal, recorded_inputs
from kubesim.studies.sweep.opened_files import first_changed
from kubesim.studies.sweep.packing import Packer, fingerprint, known_constants, strings_in
from kubesim.studies.sweep.task import Outcome, Resumable, failure, run_task
from kubesim.studies.sweep.unseen_readers import unseen_reader
from kubesim.version import VERSION

IN_FLIGHT_MAX = 2048  # submitting waits while more than this many tasks are unfinished
OnProgress = Callable[[int, int], object]  # receives the number of finished runs and the total


def sweep(
    function: Callable[..., Any],
    grid: Grid,
    seeds: Seeds = 1,
    workers: ExecutorSpec = None,
    *,
    output: str | Path | None = None,
    progress: bool | OnProgress = True,
) -> Table:
    """Call ``function(**point, seed=seed)`` for every point of the grid and every seed.

    Args:
        function: Returns ``Results`` (whose metrics are kept), a dict of JSON values, or one value. It is sent to the workers together
            with what it uses from your own modules.
        grid: A dict that maps each argument name to its values, given as a list or as a dict from label to value, as in
            ``{"config": {"spread": None, "pack": Path("packing.yaml")}}``. Every combination of values is a *point*. ``grid`` may also
            be a list of points. A file given as a ``pathlib.Path`` is copied to the worker.
        seeds: A list of seeds, or a count n for the seeds 0 to n - 1.
        workers: None for a process per CPU, a number of processes, "serial", the address of a Dask scheduler, a Dask client,
            or any ``concurrent.futures.Executor``.
        output: A folder to write each result to as it arrives. Repeating the call runs only what is missing or failed. It runs
            everything again, with a warning, if the function starts a process or uses a library whose files go unseen, such as pyarrow,
            polars, DuckDB, h5py or sqlite3, or pandas' ``read_parquet``. The former results then move to ``earlier-runs.jsonl``.
        progress: Whether to show a bar on a terminal or in a notebook, or a function of (runs done, runs in all).

    Returns:
        A row per run, by point and then by seed: the point, ``seed``, the function's values, and ``error`` (None unless the run
        failed). The table is the same on every executor.

    Raises:
        ValueError: Before any run, for a bad argument or an output folder that belongs to a different sweep or holds other files.
            That includes a sweep whose runs have read a file that has changed since.
    """
    table = run_sweep(function, grid, seeds, workers, output, progress)
    if output is not None:
        load_sweep(output).to_csv(Path(output, "runs.csv"))
    return table


def load_sweep(folder: str | Path) -> Table:
    """Return the runs in the output folder of a sweep, finished or not, written by this or an earlier release."""
    return _table(record for _, record in sorted(read_journal(Path(folder)).items()))


def run_sweep(
    function: Callable[..., Any],
    grid: Grid,
    seeds: Seeds,
    executor: ExecutorSpec,
    output: str | Path | None,
    progress: bool | OnProgress,
    begins_here: bool = False,
    constants: Iterable[Any] = (),
    drawn: Mapping[Key, Mapping[str, Any]] | None = None,
) -> Table:
    """Run a sweep like ``sweep``, but do not write ``runs.csv``. With ``begins_here``, this process does the runs while they are cheap.

    ``constants`` are as in ``Packer``. ``drawn`` has the arguments of each run, if they depend on its seed. The grid then only names the
    points, and identifies the study.
    """
    points, seed_numbers = expand(grid, seeds)
    _check_signature(function, points)
    is_local = executor in (None, SERIAL) or isinstance(executor, int)
    keys = [(index, seed) for index in range(len(points)) for seed in seed_numbers]
    with ExitStack() as stack:
        pool, share = stack.enter_context(open_executor(executor))
        packer = Packer(share, constants)
        stack.callback(known_constants.clear)
        packed_function = packer.pack(function)
        packed_points = [] if drawn else [packer.pack(point.arguments) for point in points]
        packed = {key: packer.pack(drawn[key]) if drawn else packed_points[key[0]] for key in keys}
        drawn_hashes = {key: {"drawn": fingerprint(drawn[key])} for key in keys} if drawn and output is not None else {}
        append = None  # the function that adds a record to the journal
        resumable = None
        records = {}
        if output is not None:
            folder = Path(output)
            can_resume = partial(_can_resume, folder, (function, points), None if is_local else pool)
            append = stack.enter_context(open_journal(folder, _identity(function, points, folder), can_resume))
            records = read_journal(folder)
            _check_drawn(folder, records, drawn_hashes)
            resumable = Resumable(str(folder.absolute()), sorted(filter(os.path.isfile, strings_in(function))))
        to_run = [key for key in keys if "values" not in records.get(key, {})]  # missing or failed
        tasks = {(index, seed): (VERSION, packed_function, packed[index, seed], seed, resumable) for index, seed in to_run}
        display = stack.enter_context(progress_display("runs", progress))
        report = display or (lambda done, total: None)
        done = len(keys) - len(tasks)
        report(done, len(keys))
        for (index, seed), outcome in stack.enter_context(closing(_execute(pool, tasks, begins_here))):
            records[index, seed] = {"point": index, "parameters": points[index].labels, "seed": seed, **outcome}
            if append is not None:
                append(records[index, seed] | drawn_hashes.get((index, seed), {}))
            done += 1
            report(done, len(keys))
    return _table(records[key] for key in keys)


def _identity(function: Callable[..., Any], points: list[Point], output: Path) -> str:
    """Return a fingerprint of the sweep's function, points, input files and variables, which the output folder must match."""
    names = strings_in(function) - {"_"}  # a common string, and the variable in which a shell names the last command
    variables = sorted(item for item in os.environ.items() if item[0] in names)
    return fingerprint((function, points, variables, hash_input_files([point.arguments for point in points], output)))


def _can_resume(folder: Path, study: object, remote_pool: Executor | None, records: list[Record]) -> bool:
    """Return whether all inputs of the finished runs are known. Raises ValueError if they are, and one has changed."""
    has_started_process = any(record.get("has_started_process") for record in records)
    reader = "another process" if has_started_process else unseen_reader(study)
    if reader is None:
        _check_inputs(folder, records, remote_pool)
        return True
    problem = f"{folder}: all runs are repeated, since they use {reader}, and kubesim cannot see whether its input files have changed"
    warnings.warn(f"{problem}; to resume, read them before the sweep and pass their data", stacklevel=2)
    return False


def _check_inputs(folder: Path, records: Iterable[Record], remote_pool: Executor | None) -> None:
    """Raise ValueError if a file that the finished runs have read has changed. Workers on another machine have their own files."""
    inputs = sorted(recorded_inputs(records))
    changed = remote_pool.submit(first_changed, inputs).result() if remote_pool and inputs else first_changed(inputs)
    if changed is not None:
        raise ValueError(f"{folder} holds another study: {changed} has changed since its runs read it; expected a new or empty folder")


def _check_drawn(folder: Path, records: dict[Key, Record], hashes: dict[Key, Record]) -> None:
    for key in sorted(records.keys() & hashes.keys()):
        if not hashes[key].items() <= records[key].items():
            raise ValueError(f"{folder} holds another study: the seed {key[1]} has drawn other jobs there; expected a new or empty folder")


def _check_signature(function: Callable[..., Any], points: list[Point]) -> None:
    try:
        signature = signature_of(function)
        for point in points:
            signature.bind(**point.arguments, seed=0)
    except TypeError as error:
        raise ValueError(f"the function must take the grid's names and seed as keyword arguments: {error}") from None


def _execute(executor: Executor, tasks: dict[Key, tuple[Any, ...]], begins_here: bool) -> Generator[tuple[Key, Outcome]]:
    """Yield the outcomes as they arrive. Closing the generator cancels the tasks that are left."""
    running: dict[Future[Outcome], Key] = {}
    finished: SimpleQueue[Future[Outcome]] = SimpleQueue()

    def collect(running_max: int) -> Iterator[tuple[Key, Outcome]]:
        """Yield the outcomes that have arrived, and wait for more while over ``running_max`` tasks are unfinished."""
        while len(running) > running_max or not finished.empty():
            future = finished.get()
            yield running.pop(future), _outcome(future)

    if begins_here:
        yield from run_while_cheap(tasks)
    try:
        for key, task in tasks.items():
            try:
                future = executor.submit(run_task, *task)
            except BrokenExecutor as error:
                yield key, failure(error)
                continue
            running[future] = key
            future.add_done_callback(finished.put)
            yield from collect(IN_FLIGHT_MAX)
        yield from collect(0)
    finally:
        for future in running:
            future.cancel()


def _outcome(future: Future[Outcome]) -> Outcome:
    try:
        return future.result()
    except Exception as error:  # raised by the executor, for example for a lost worker or a cancelled task
        return failure(error)


def _table(records: Iterable[Record]) -> Table:
    """Return the table of runs. A result column that is named like a parameter, ``seed`` or ``error`` gets the prefix ``result_``."""
    records = list(records)
    columns = Table.from_rows({**record["parameters"], "seed": record["seed"]} for record in records).columns
    for name, values in Table.from_rows(record.get("values", {}) for record in records).columns.items():
        columns[f"result_{name}" if name in columns or name == "error" else name] = values
    return Table({**columns, "error": [record.get("error") for record in records]})
