"""``branch`` and ``branches``: call a function on an exact copy of a simulation, made by ``os.fork``."""

import os
import random
from collections.abc import Callable, Iterable
from functools import partial
from numbers import Integral
from typing import NoReturn, Self, SupportsIndex

from kubesim._base.callables import check_sync_function, check_sync_result
from kubesim.drive.session import check_intact
from kubesim.errors import ForkError
from kubesim.kernel.loop import Kernel

SEED_MAX = 2**64 - 1


class Branching:
    """A base class that gives a simulation, such as ``Cluster``, the methods ``branch`` and ``branches``.

    A subclass implements ``_branch_kernel``, which returns its discrete-event kernel. It may extend ``_branch_obstacle`` and ``_reseed``.
    """

    _copy_alternatives_hint = ""  # text that a subclass appends to the error from pickle and deepcopy, to suggest other ways to copy it

    def _branch_kernel(self) -> Kernel:
        raise NotImplementedError

    def _branch_obstacle(self) -> str:
        """Return the reason why a forked process would not be an exact copy, or "" if it would be."""
        return "it is in the middle of an event" if self._branch_kernel().is_running else ""

    def _reseed(self, seed: int) -> None:
        self._branch_kernel().reseed(seed)

    def branch[Result](
        self, function: Callable[[Self], Result], seed: int | None = None, *, progress: Callable[[str], object] | None = None
    ) -> Result:
        """Call ``function(copy)`` on an exact copy, including faults and callbacks, and return the result. The original does not change.

        The copy is a forked process, so its cost does not depend on the history, and whatever the function changes in memory is lost.
        Branches nest. An exception of the function is raised here.

        Args:
            function: Any function of one argument. Its result must be picklable.
            seed: Changes all random draws from now on, those of the ``random`` module included. Without it, the copy continues
                exactly as the original would.
            progress: Called in this process with each line that the function passes to ``kubesim.forking.child_process.report``.

        Raises:
            ForkError: The simulation is served over the network, has running spawned functions or operators, or is in the middle of an
                event; or the result cannot be pickled; or the process dies.
        """
        return self._run_branches([(function, seed)], workers=1, progress=progress)[0]

    def branches[Result](
        self,
        functions: Callable[[Self], Result] | Iterable[Callable[[Self], Result]],
        seeds: int | Iterable[int | None] | None = None,
        *,
        workers: int | None = None,
        progress: Callable[[str], object] | None = None,
    ) -> list[Result]:
        """Run many branches in parallel, and return their results in order. The results do not depend on ``workers``.

        Args:
            functions: One function, which is called once for each seed, or an iterable of functions.
            seeds: The seeds, or a number N for the seeds 0 to N-1. With several functions, there must be one seed for each.
            workers: How many run at a time. Default: the number of CPUs.
            progress: As for ``branch``.

        Raises:
            ForkError: As for ``branch``. If functions raise, the exception of the first is raised.
        """
        from kubesim.forking.child_process import cpu_count

        if workers is not None and (not isinstance(workers, Integral) or workers < 1):
            raise ValueError(f"workers is {workers!r}; expected 1 or more")
        return self._run_branches(_pair_with_seeds(functions, seeds), workers or cpu_count(), progress)

    def _run_branches[Result](
        self, pairs: list[tuple[Callable[[Self], Result], int | None]], workers: int, progress: Callable[[str], object] | None
    ) -> list[Result]:
        from kubesim.forking.child_process import in_children  # multiprocessing is slow to import

        for function, seed in pairs:
            check_sync_function("the function of a branch", function)
            _check_seed(seed)
        check_intact(self._branch_kernel())
        obstacle = self._branch_obstacle() if hasattr(os, "fork") else "this system has no os.fork"
        if obstacle:
            raise ForkError(f"the {type(self).__name__} cannot be copied: {obstacle}")
        names = [f"the branch with seed {seed}" if seed is not None else f"branch {number}" for number, (_, seed) in enumerate(pairs, 1)]
        if len(pairs) == 1 and pairs[0][1] is None:
            names = [f"the branch of the simulation with seed {self._branch_kernel().seed}"]
        return in_children((partial(self._call_in_child, *pair) for pair in pairs), workers, progress, names)

    def _call_in_child[Result](self, function: Callable[[Self], Result], seed: int | None) -> Result:
        if seed is not None:
            self._reseed(int(seed))
            random.seed(self._branch_kernel().seed)
        return check_sync_result("the function of a branch", function(self))

    def __reduce_ex__(self, protocol: SupportsIndex) -> NoReturn:
        name = type(self).__name__
        raise TypeError(
            f"a {name} cannot be pickled or copied as an object; branch() calls a function on a copy{self._copy_alternatives_hint}"
        )


def _pair_with_seeds[Result](
    functions: Result | Iterable[Result], seeds: int | Iterable[int | None] | None
) -> list[tuple[Result, int | None]]:
    """Return (function, seed) for each branch."""
    if seeds is None:
        if not isinstance(functions, Iterable):
            raise ValueError("seeds is missing; expected the seeds with which to call the function, or their number")
        return [(function, None) for function in functions]
    seed_list = list(seeds if isinstance(seeds, Iterable) else range(seeds))
    function_list = list(functions) if isinstance(functions, Iterable) else [functions] * len(seed_list)
    if len(function_list) != len(seed_list):
        raise ValueError(f"there are {len(function_list)} functions and {len(seed_list)} seeds; expected one seed for each function")
    return list(zip(function_list, seed_list))


def _check_seed(seed: object) -> None:
    if seed is not None and (isinstance(seed, bool) or not isinstance(seed, Integral) or not 0 <= int(seed) <= SEED_MAX):
        raise ValueError(f"seed is {seed!r}; expected a number from 0 to {SEED_MAX}")
