"""Execute the runs of ``explore``, which reruns a test scenario with injected faults, either in this process or in worker processes.

``Trials`` is a callable that runs one plan and returns its ``Outcome``. Outcomes are yielded in the order of their plans.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import BrokenExecutor, Executor, Future, wait
from contextlib import contextmanager
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

from kubesim.hosting.contract import OperatorError
from kubesim.testing.search.contract import Subject
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.trial import Outcome, Trials
from kubesim.version import VERSION

if TYPE_CHECKING:
    from kubesim.studies.sweep.executors import ExecutorSpec as ExecutorSpec  # noqa: PLC0414 (the entry points import it from here)
else:
    ExecutorSpec = Any  # so that typing.get_type_hints resolves the arguments

IN_FLIGHT_MAX = 256  # tasks that were submitted to the workers and whose results have not been read
CHUNKS_MIN = 32  # a task gets several plans only if the batch still splits into this many tasks
CHUNK_PLANS_MAX = 4
Tasks = deque[Future[list[Outcome]]]  # in the order of their plans
Runner = Callable[[Sequence[Plan]], Iterator[Outcome]]


def serial_runner(subject: Subject) -> Runner:
    """Return a function that tries plans one after the other, in this process."""
    return partial(map, Trials(subject))


@contextmanager
def open_runner(subject: Subject, workers: ExecutorSpec, local_runner: Callable[[Subject], Runner]) -> Iterator[Runner]:
    """Yield a function from plans to their outcomes. Raises ValueError if the scenario cannot be sent to a worker."""
    if workers in (1, "serial"):
        yield local_runner(subject)
        return
    from kubesim.studies.sweep.executors import open_executor
    from kubesim.studies.sweep.packing import pack

    packed_setup = pack((type(subject), subject.setup))
    running: Tasks = deque()
    with open_executor(workers) as executor:
        try:
            yield partial(_outcomes, executor, packed_setup, running)
        except BrokenExecutor as error:
            raise OperatorError(f"{error}, or the controller has ended it; try workers=1") from None
        except Exception:
            _finish(running)
            raise
        _finish(running)


def _finish(running: Tasks) -> None:
    """Cancel the tasks that have not started. Wait for the others, so that they stop their operators and remove their files."""
    wait([each for each in running if not each.cancel()])


def _outcomes(executor: Executor, packed_setup: bytes, running: Tasks, plans: Sequence[Plan]) -> Iterator[Outcome]:
    """Submit the plans in small tasks, and yield their outcomes in order. ``running`` has the tasks whose results are not read yet."""
    plans_per_task = min(max(len(plans) // CHUNKS_MIN, 1), CHUNK_PLANS_MAX)
    for start in range(0, len(plans), plans_per_task):
        running.append(executor.submit(_try_plans, VERSION, packed_setup, plans[start : start + plans_per_task]))
        while len(running) > IN_FLIGHT_MAX or (running and running[0].done()):
            yield from running.popleft().result()
    while running:
        yield from running.popleft().result()


def _try_plans(version: str, packed_setup: bytes, plans: Sequence[Plan]) -> list[Outcome]:
    """Try plans in a worker. ``version`` is the caller's version of kubesim."""
    if version != VERSION:
        raise ValueError(f"a worker has kubesim {VERSION}; expected {version}, since results differ between versions")
    return [*map(_trials(packed_setup), plans)]


@lru_cache(maxsize=1)
def _trials(packed_setup: bytes) -> Trials:
    """Build a worker's ``Trials``. It is cached, so that each worker runs the fault-free reference only once."""
    from kubesim.studies.sweep.packing import unpack

    build, setup = unpack(packed_setup)
    return Trials(build(setup))
