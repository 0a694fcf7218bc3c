"""Starts the process of an external program, collects its output, and kills it together with its subprocesses."""

import os
import select
import signal
import subprocess
import tempfile
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress

from kubesim.hosting.external.procfs import ProcessTree, has_live_member
from kubesim.hosting.real_clusters import Guard
from kubesim.hosting.threads.clock import real_seconds
from kubesim.hosting.threads.current import outside_process
from kubesim.hosting.threads.variables import own_variables

OUTPUT_BYTES_MAX = 8192
EXIT_SECONDS_MAX = 10  # for killed subprocesses; one that is stuck in the kernel, or belongs to another user, is then left
EXIT_POLL_SECONDS = 0.001


class ChildProcess:
    """Starts ``command`` in a new process group, which is killed by ``kill`` or when this object is collected. Raises OSError.

    ``env`` is added to the inherited environment, and stdout and stderr are those of this process unless ``captures_output``.
    ``guard`` keeps the process away from real clusters, and is closed with it. It may raise RealClusterError.

    Attributes:
        exit_status: Returns the exit status, or None while the process runs.
        tree: The process and its descendants.
    """

    def __init__(self, command: Sequence[str], env: Mapping[str, str], captures_output: bool, guard: Guard) -> None:
        guard.check_arguments(command)
        variables = {**os.environ, **own_variables(env), "PYTHONUNBUFFERED": "1"}
        environment = guard.environment({name: value for name, value in variables.items() if value is not None})
        file = tempfile.TemporaryFile() if captures_output else None  # noqa: SIM115 (it is read after the process has ended)
        if file is not None:
            weakref.finalize(self, file.close)
        process = subprocess.Popen(command, env=environment, start_new_session=True, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.exit_status = process.poll
        self.tree = ProcessTree(process.pid)
        self.kill = weakref.finalize(self, _kill_group, process, self.tree, guard)
        self._output = file
        self._read_bytes = 0

    def send_signal(self, number: int) -> None:
        """Signal the whole process group, since a wrapper script would not pass the signal on. Do nothing if the group has ended."""
        try:
            os.killpg(self.tree.pids[0], number)
        except ProcessLookupError, PermissionError:  # macOS raises the latter for a group that has only zombies
            if self.exit_status() is None:
                raise

    def new_output(self) -> str:
        """Return what the process has printed since the last call, cut to the last ``OUTPUT_BYTES_MAX`` bytes."""
        if self._output is None or (size := os.fstat(self._output.fileno()).st_size) <= self._read_bytes:
            return ""
        start, self._read_bytes = max(size - OUTPUT_BYTES_MAX, self._read_bytes), size
        return os.pread(self._output.fileno(), size - start, start).decode(errors="replace")


def _kill_group(process: subprocess.Popen[bytes], tree: ProcessTree, guard: Guard) -> None:
    tree.close()
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    _wait_for_group(process.pid)
    guard.close()


def _wait_for_group(group: int) -> None:
    """Wait for the rest of a killed process group, such as the program behind a wrapper script. It holds its ports until it has ended."""
    deadline = real_seconds() + EXIT_SECONDS_MAX
    with outside_process():
        while has_live_member(group) and real_seconds() < deadline:
            select.select([], [], [], EXIT_POLL_SECONDS)  # the user's test may have mocked ``time.sleep``
