"""Starts the process of an external program, collects its output, and kills it together with its subprocesses."""

import os
import signal
import subprocess
import weakref
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path

from kubesim.hosting.external.procfs import ProcessTree
from kubesim.hosting.process.variables import own_variables

OUTPUT_BYTES_MAX = 8192


class ChildProcess:
    """Starts ``command`` in a new process group, which is killed by ``kill`` or when this object is collected. Raises OSError.

    ``env`` is added to the inherited environment, and stdout and stderr go to the file ``log``, if there is one.

    Attributes:
        exit_status: Returns the exit status, or None while the process runs.
        tree: The process and its descendants.
    """

    def __init__(self, command: Sequence[str], env: Mapping[str, str], log: Path | None) -> None:
        variables = {**os.environ, **own_variables(env), "PYTHONUNBUFFERED": "1"}
        environment = {name: value for name, value in variables.items() if value is not None}
        with nullcontext() if log is None else log.open("wb") as file:
            process = subprocess.Popen(command, env=environment, start_new_session=True, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        self.exit_status = process.poll
        self.tree = ProcessTree(process.pid)
        self.kill = weakref.finalize(self, _kill_group, process, self.tree)
        self._log = log
        self._read_bytes = 0

    def new_output(self) -> str:
        """Return what the process has printed since the last call, cut to the last ``OUTPUT_BYTES_MAX`` bytes."""
        if self._log is None or (size := self._log.stat().st_size) == self._read_bytes:
            return ""
        with self._log.open("rb") as file:
            file.seek(max(size - OUTPUT_BYTES_MAX, self._read_bytes))
            text = file.read(OUTPUT_BYTES_MAX).decode(errors="replace")
            self._read_bytes = file.tell()
        return text


def _kill_group(process: subprocess.Popen[bytes], tree: ProcessTree) -> None:
    tree.close()
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
