"""Starts the process of an external operator, collects its output, and kills it together with its subprocesses."""

import os
import signal
import subprocess
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from kubesim.server.operators.endpoint import HOST, IN_CLUSTER_VARIABLES
from kubesim.server.programs.procfs import ProcessTree

OUTPUT_BYTES_MAX = 8192


class ChildProcess:
    """Starts ``command`` in a new process group, which is killed by ``kill`` or when this object is collected. Raises OSError.

    ``env`` is added to the inherited environment, and stdout and stderr go to the file ``log``.

    Attributes:
        exit_status: Returns the exit status, or None while the process runs.
        tree: The process and its descendants.
    """

    def __init__(self, command: Sequence[str], env: Mapping[str, str], log: Path) -> None:
        # Make the operator reach the simulated apiserver on the loopback address ``HOST``, without in-cluster settings or an HTTP proxy.
        environment = {name: value for name, value in {**os.environ, **env}.items() if name not in IN_CLUSTER_VARIABLES}
        environment |= {name: f"{HOST},{environment.get(name, '')}".rstrip(",") for name in ("no_proxy", "NO_PROXY")}
        environment["PYTHONUNBUFFERED"] = "1"
        with log.open("wb") as file:
            process = subprocess.Popen(command, env=environment, start_new_session=True, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.exit_status = process.poll
        self.kill = weakref.finalize(self, _kill_group, process)
        self.tree = ProcessTree(process.pid)
        self._log = log
        self._read_bytes = 0

    def new_output(self) -> str:
        """Return what the process has printed since the last call, cut to the last ``OUTPUT_BYTES_MAX`` bytes."""
        size = self._log.stat().st_size
        if size == self._read_bytes:
            return ""
        with self._log.open("rb") as file:
            file.seek(max(size - OUTPUT_BYTES_MAX, self._read_bytes))
            text = file.read(OUTPUT_BYTES_MAX).decode(errors="replace")
            self._read_bytes = file.tell()
        return text


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
