"""The ``Quorum`` that ``explore_quorum`` passes to the user's test function, the *scenario*.

It differs from an ordinary one in two ways:

- Each ``run_*`` call is a *step*, whose end is reported to the ``Run`` (one execution of the scenario, with its planned faults). The run
  may wait there until the *programs*, the etcd clients under test, have recovered from a fault.
- The timeout of ``run_until`` begins again if a fault or a recovery used up part of it.

Programs may call this object too. ``_environment.process_name()`` tells the callers apart: it is the name of the calling program, or None
for the scenario.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from kubesim.hosting.threads import Process
from kubesim.kernel.durations import Duration
from kubesim.kernel.time import SECOND
from kubesim.quorum import Quorum

if TYPE_CHECKING:
    from kubesim.testing.quorum_exploration.run import Run


class ExploredQuorum(Quorum):
    """Reports the end of each step to its ``Run``. A call from a spawned function is no step."""

    _exploration_run: "Run"

    @property
    def virtual_seconds(self) -> float:
        """The scenario's clock leaves out the waits for recovery, so that its steps last as long as without faults."""
        waited_ns = 0 if self._environment.process_name() else sum(self._exploration_run.finished_waits.values())
        return self._environment.elapsed_seconds - waited_ns / SECOND

    def _end_step(self) -> Self:
        if self._environment.process_name() is None:
            self._exploration_run.end_step()
        return self

    def run_for(self, duration: Duration) -> Self:
        """See ``Quorum.run_for``."""
        return super().run_for(duration)._end_step()

    skip = run_for

    def run_until(self, condition: Callable[[Self], object], timeout: Duration = "1m") -> Self:
        """See ``Quorum.run_until``. The timeout begins again if a fault, or the recovery from one, fell into it."""
        run = self._exploration_run
        while True:
            was_recovering = run.injector.is_recovering
            hit_count = len(run.injector.hits)  # how many of the planned faults have happened so far
            try:
                with run.renewing_leases():  # the scenario's own leases must not expire merely because a recovery takes time
                    super().run_until(condition, timeout)
                return self._end_step()
            except TimeoutError as error:
                # A timeout that a program has met or raised is its own, and is never extended.
                is_program_timeout = self._environment.process_name() or any(error is each.error for each in self.processes)
                is_disturbed = was_recovering or len(run.injector.hits) > hit_count
                if is_program_timeout or not is_disturbed:
                    raise

    def spawn(self, *arguments: Any, **options: Any) -> Process:
        """Return a program whose ``join`` waits through a crash for the restarted program."""
        program = super().spawn(*arguments, **options)
        vars(program)["join"] = partial(self._join, program, program.join)  # overrides the method on this one object
        return program

    def _join(self, program: Process, join: Callable[[Duration], object], timeout: Duration = "1h") -> object:
        """Wait until a program has ended, and is not merely killed by a fault and about to restart. Then return its result."""
        host = self._environment.client_hosts[program.name]
        self.run_until(lambda _: not program.is_alive and not (host.is_killed and self._exploration_run.injector.is_recovering), timeout)
        return join(timeout)

    def serve(self, time: str = "real") -> Self:
        """Refuse real time, in which a fault could not be placed again."""
        if time != "virtual":
            raise ValueError('explore_quorum needs virtual time; call serve("virtual")')
        return super().serve("virtual")
