"""Ports for the servers that a test starts later, or starts again."""

import os
import random
import socket
from collections import deque

# The system hands out only higher ports, so no other test's server or client takes one of these while it is free.
# The checkers of the recordings use those from 15000 on.
PORTS = range(11000, 15000)
ATTEMPTS_MAX = 100
_recent_ports: deque[int] = deque(maxlen=30)


def free_port() -> int:
    """Return a port that nobody uses. Each worker of xdist has its own, and skips those that it has returned recently."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    worker_count = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    own_ports = PORTS[worker % worker_count :: worker_count]  # a worker that replaces a crashed one has a higher number
    for port in random.SystemRandom().choices(own_ports, k=ATTEMPTS_MAX):  # unseeded, so that another run on the machine gets others
        if port not in _recent_ports and _can_bind(port):
            _recent_ports.append(port)
            return port
    raise OSError(f"found no free port in {own_ports}")


def _can_bind(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
