"""How a test of a quorum's clients ends its faults: ``QuorumMachine`` and ``explore_quorum`` share it."""

from collections.abc import Callable

from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.time import SECOND
from kubesim.quorum.membership import ADMIN
from kubesim.quorum.quorum import Quorum

RECOVERY_TIMEOUT = "1m"  # after the faults, for a leader and for every member to catch up
CLIENT_TIMEOUT_NS = 10 * SECOND  # the default, and the assumption for real clients
CLIENT_TIMEOUT_NS_MAX = 600 * SECOND  # a longer one is meant as none
SETTLE_MARGIN_NS = 5 * SECOND


def wait_for_faults(quorum: Quorum, faults_end_ns: int) -> None:
    """Wait until ``faults_end_ns`` on the kernel's clock, and for the end of the aimed faults that have hit."""
    while (wait_ns := max(faults_end_ns, quorum._aiming.end_ns) - quorum._environment.kernel.now_ns) > 0:
        quorum.run_for(Nanoseconds(wait_ns))


def recover(quorum: Quorum, faults_end_ns: int = 0, is_disturbed: Callable[[], bool] = lambda: False) -> None:
    """Call ``wait_for_faults``, and end all other faults. Then wait for a leader, and for all members to catch up.

    That wait also ends once ``is_disturbed`` says that a further fault has begun.
    """
    wait_for_faults(quorum, faults_end_ns)
    quorum.heal()
    revision = max(quorum.status(name).revision for name in quorum.members)

    def has_recovered(quorum: Quorum) -> bool:
        statuses = [quorum.status(name) for name in quorum.members]
        return quorum.leader is not None and all(each.revision >= revision for each in statuses)

    quorum.run_until(lambda quorum: is_disturbed() or has_recovered(quorum), RECOVERY_TIMEOUT)
    for host in quorum._environment.client_hosts.values():
        host.reopen_watches()  # detecting a dead watch would take up to 30 s


def default_settle_time(quorum: Quorum) -> Nanoseconds:
    """Return a time in which every call of a program that a fault has hit times out, and is made again."""
    hosts = [host for host in quorum._environment.client_hosts.values() if host.name != ADMIN]
    timeout_ns = max([CLIENT_TIMEOUT_NS, *(host.longest_timeout_ns for host in hosts)])
    return Nanoseconds(min(timeout_ns, CLIENT_TIMEOUT_NS_MAX) + SETTLE_MARGIN_NS)
