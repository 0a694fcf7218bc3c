"""What a ``ClusterMachine`` with several control planes does when a program repeats one request without a pause.

Such a loop may still end, so at first it only gets a warning. If the example fails while the loop is going, as when the wait for
convergence times out, the loop is reported as the cause.
"""

import warnings
from functools import partial

from kubesim.cluster.cluster import Cluster, NotConverged
from kubesim.hosting.cluster.changing_fields import changing_fields
from kubesim.hosting.cluster.repeated_requests import RepeatedRequests
from kubesim.hosting.cluster.supervisor import Supervisor
from kubesim.testing.console import console
from kubesim.testing.search.report import InconclusiveWarning

ADVICE = 'sleep between the requests, or add the warnings filter "error:hot loop" to fail at once'


def look_for_hot_loops(cluster: Cluster) -> None:
    """Count the repeated requests of the cluster's programs from now on."""
    supervisor = cluster.supervisor
    supervisor.repeated_requests = RepeatedRequests(supervisor, partial(_warn, supervisor))


def _warn(supervisor: Supervisor, hot_loop: str) -> None:
    message = f"{hot_loop}; {ADVICE}"
    try:
        warnings.warn(message, InconclusiveWarning, stacklevel=1)
    except InconclusiveWarning as error:  # a filter has made it an error, which must reach the test and not the program
        supervisor.fail(error)
    else:
        console.say(message)  # pytest shows warnings only at its end, and a loop without end looks like a hang until then


def hot_loop_failure(cluster: Cluster) -> NotConverged | None:
    """Return the error for a hot loop that is still going, or None."""
    supervisor = cluster.supervisor
    repeats = supervisor.repeated_requests
    if repeats is None or not repeats.running_hot_loop:
        return None
    return NotConverged(f"{repeats.running_hot_loop}{supervisor.errors()}{changing_fields(supervisor)}", ())
