"""Child processes without the cost of imports: a *zygote* imports kubesim once, and forks a child for each Python command.

``Popen`` and ``run`` are those of ``subprocess``. They fork ``kubesim ...``, ``python -m ...``, ``python -c ...`` and ``python FILE``,
and start any other command as usual. The child has the arguments, folder, variables and standard streams that were asked for.
But its modules are already imported, and all children have one hash seed. So a test of imports, hash seeds or the start of the
interpreter uses ``subprocess``. The process of pytest is never forked, since it has threads and the tests' patches.
"""

import atexit
import os
import runpy
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from multiprocessing.connection import Connection, Pipe
from multiprocessing.reduction import send_handle
from pathlib import Path
from typing import Any

ZYGOTE_PROGRAM = Path(__file__).resolve().with_name("zygote_main.py")
KUBESIM = str(Path(sys.executable).with_name("kubesim"))
POLL_SECONDS = 0.01
FORK_OPTIONS = frozenset(("stdin", "stdout", "stderr", "text", "cwd", "env", "start_new_session"))

_NewProcess = subprocess.Popen  # ``run_forking`` replaces the name in subprocess
_VARIABLES = dict(os.environ)  # the zygote must not inherit what the test that first needs it has set
_FIRST_USE = threading.Lock()


class _Link:
    """A connection to the zygote, whose side of the protocol is in ``zygote_main.py``. Several threads may use it."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._lock = threading.Lock()

    def ask(self, verb: str, details: Any = None, descriptors: Sequence[int] = ()) -> Any:
        """Send a request with copies of these file descriptors, and return the answer."""
        with self._lock:
            self._connection.send((verb, details, len(descriptors)))
            for descriptor in descriptors:
                send_handle(self._connection, descriptor, None)
            return self._connection.recv()


_link: _Link | None = None


def _zygote() -> _Link:
    """Return this process's link. The first call starts the zygote, which ends with this process."""
    global _link  # noqa: PLW0603
    with _FIRST_USE:
        if _link is None:
            own_end, other_end = Pipe()
            command = [sys.executable, "-P", ZYGOTE_PROGRAM, str(other_end.fileno())]
            with other_end:
                process = _NewProcess(command, stdin=subprocess.DEVNULL, env=_VARIABLES, pass_fds=[other_end.fileno()])
            atexit.register(process.wait)
            atexit.register(process.kill)  # the last one registered runs first
            _link = _Link(own_end)
        return _link


def python_arguments(command: Any) -> list[str] | None:
    """Return what follows ``python`` in a command that the zygote can run, and None for any other command."""
    if isinstance(command, str):
        return None
    program, *arguments = map(os.fspath, command)
    if program == KUBESIM:
        return [KUBESIM, *arguments]
    is_python = Path(program).parent == Path(sys.executable).parent and Path(program).name.startswith("python")
    if not is_python or not arguments or arguments[:2] == ["-m", "pytest"]:  # pytest must import its plugins itself, to rewrite them
        return None
    has_interpreter_flag = arguments[0].startswith("-") and arguments[0] not in ("-m", "-c")
    return None if has_interpreter_flag else arguments


class Popen(_NewProcess):
    """``subprocess.Popen``, which still makes the pipes. Only the start of the process and the wait for it differ."""

    _parent: _Link | None = None

    def __init__(self, args: Any, **options: Any) -> None:
        self._options = options
        self._poll_lock = threading.Lock()
        super().__init__(args, **options)

    def _execute_child(self, *parameters: Any) -> None:
        arguments = python_arguments(self.args)
        if arguments is None:
            super()._execute_child(*parameters)
            return
        assert self._options.keys() <= FORK_OPTIONS, f"only subprocess has {self._options.keys() - FORK_OPTIONS}"
        pipes = parameters[10:16]  # the read end and the write end for stdin, stdout and stderr; -1 where a stream is inherited
        child_ends = (pipes[0], pipes[3], pipes[5])
        streams = [inherited if end == -1 else end for inherited, end in enumerate(child_ends)]
        env = self._options.get("env")
        command = {
            "arguments": arguments,
            "folder": os.path.abspath(self._options.get("cwd") or "."),
            "variables": {name: os.fspath(value) for name, value in (os.environ if env is None else env).items()},
            "is_new_session": self._options.get("start_new_session", False),
        }
        self._parent = _zygote()
        self.pid = self._parent.ask("fork", command, streams)
        self._close_pipe_fds(*pipes)

    def poll(self) -> int | None:
        if self._parent is None:
            return super().poll()
        with self._poll_lock:  # the zygote can tell an exit status only once
            if self.returncode is None:
                self.returncode = self._parent.ask("poll", self.pid)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if self._parent is None:
            return super().wait(timeout)
        start = time.monotonic()
        while self.poll() is None:
            if timeout is not None and time.monotonic() - start > timeout:
                raise subprocess.TimeoutExpired(self.args, timeout)
            time.sleep(POLL_SECONDS)
        return self.returncode


def run(command: Any, *, timeout: float = 600, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a command to its end, and return its status and its output as text."""
    with Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, **options) as process:
        try:
            stdout, stderr = process.communicate(timeout=timeout)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, stdout, stderr)


def run_forking(program: Path, *arguments: Any, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a Python program in a new interpreter, and let the zygote fork the Python commands that it starts.

    This is for the checkers, which are never edited.
    """
    program_end, zygote_end = Pipe()
    with program_end, zygote_end:
        _zygote().ask("connect", descriptors=[zygote_end.fileno()])
        command = [sys.executable, "-P", __file__, str(program_end.fileno()), program, *arguments]
        return run(command, pass_fds=[program_end.fileno()], **options)


if __name__ == "__main__":
    _link = _Link(Connection(int(sys.argv[1])))
    subprocess.Popen = Popen
    del sys.argv[:2]
    sys.path.insert(0, os.path.dirname(sys.argv[0]))
    runpy.run_path(sys.argv[0], run_name="__main__")
