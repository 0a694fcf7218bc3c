"""Finish a run of ``explore`` whose test function (the *scenario*) has raised too early, so that its end state can still be compared.

Under a fault, an assertion of the scenario may fail only because the controller is still recovering. A Python function cannot be resumed
after an exception. So its remaining writes and *steps* (``run_*`` calls) are copied from the run without faults, and repeated.
"""

from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import USER
from kubesim.testing.convergence import converge
from kubesim.testing.exploration.run import Run


def follow(fault_free: Run, run: Run) -> None:
    """Make in ``run`` the scenario's writes and steps of ``fault_free`` that ``run`` has not made yet. Raises ApiError."""
    writes = fault_free.trace.scenario_writes[len(run.trace.scenario_writes) :]
    ends_ns = [fault_free.cluster.start_ns, *fault_free.step_ends_ns]
    for step in range(run.trace.step, fault_free.trace.step):
        while writes and writes[0].step <= step:
            repeat(writes.pop(0).request, run)
        if step + 1 == fault_free.trace.step:
            return  # ``Run.play`` adds the last step itself
        with run.step():
            run.pass_time(ends_ns[step + 1] - ends_ns[step])
            if step in fault_free.steady_steps:
                converge(run.cluster)


def repeat(old: Request, run: Run) -> None:
    """Send a recorded request of the scenario in ``run``. Raises ApiError."""
    request = Request(old.verb, old.resource, old.namespace, old.name, old.obj, old.subresource, old.options, USER)
    run.cluster.apiserver.call(request)
