"""Any program as an operator. It keeps real time, so the cluster's clock waits until the program looks idle."""

import os
import shlex
import signal
import subprocess
import time
import weakref
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from kubesim.cluster.custom.contract import OperatorError
from kubesim.cluster.custom.supervisor import Supervisor
from kubesim.faults import api
from kubesim.faults.interceptor import Attempt
from kubesim.kernel.time import SECOND
from kubesim.process.loop import SteppedLoop
from kubesim.server.operators.endpoint import HOST, IN_CLUSTER, Endpoint
from kubesim.server.operators.gateway import Gateway, application
from kubesim.server.operators.operator import Operator

POLL_SECONDS = 0.005
REACTION_SECONDS = 0.02  # of silence after an event, before the clock moves on
IDLE_SECONDS = 0.25  # of silence in a cluster that has stopped changing; more than client-go's default rate limit waits
POLLS_MIN = 3  # of one path since the last change, before a program without watches counts as informed
POLLS_MAX = 100  # the same for a program that never sleeps
OUTPUT_BYTES_MAX = 8192


class ProcessOperator(Operator):
    """Runs ``command`` in a process group of its own, with KUBECONFIG set."""

    is_deterministic = False
    combinations = 2

    def __init__(
        self, supervisor: Supervisor, name: str | None, command: Sequence[Any], timeout: float, patience: float, env: Mapping[str, str]
    ) -> None:
        super().__init__(supervisor, name, timeout)
        if not command:
            raise ValueError("the command is empty; expected a program and its arguments")
        self.gateway = Gateway(application(supervisor), Endpoint(uses_tls=True), self.name, SteppedLoop(time.monotonic, self.wakeup.set))
        self.gateway.on_request = self._on_request
        self._command = [str(each) for each in command]
        self.patience = patience
        self._env = env
        self._log = self.gateway.endpoint.home / "output"
        self._process: subprocess.Popen[bytes] | None = None
        self._requests: Counter[str] = Counter()  # by path, since the last change
        self._progress_count = self._check_ns = self._watch_count = 0
        self._has_begun = False
        self._read_bytes = 0  # of its output
        self._unanswered = ""  # the resource of a failed request that has not been tried again
        supervisor.faults.observers.append(self._on_attempt)
        supervisor.plane.apiserver.audit.append(self._on_write)

    def start(self) -> None:
        self.gateway.release()  # refuses what the last process had sent
        self.start_count += 1
        self._process = self._spawn()
        self._end = weakref.finalize(self, _kill_group, self._process)
        self.gateway.is_open, self._has_begun, self._unanswered = True, False, ""
        self._requests.clear()
        deadline = time.monotonic() + self.timeout
        while not self._has_begun and self._serve():
            if time.monotonic() > deadline:
                raise self.failure(f"did not start, or hangs: it asked for no resource within {self.timeout:g} s (timeout=, --timeout)")
        self._listen(IDLE_SECONDS)
        self._check_later()

    def _spawn(self) -> subprocess.Popen[bytes]:
        environment = {name: value for name, value in {**os.environ, **self._env}.items() if name not in IN_CLUSTER}
        environment |= {"KUBECONFIG": str(self.gateway.endpoint.kubeconfig), "PYTHONUNBUFFERED": "1"}
        environment |= {name: f"{HOST},{environment.get(name, '')}".rstrip(",") for name in ("no_proxy", "NO_PROXY")}
        try:
            with self._log.open("ab") as log:
                streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
                return subprocess.Popen(self._command, env=environment, start_new_session=True, **streams)
        except OSError as error:
            raise OperatorError(f"{self.name} did not start: {shlex.join(self._command)}: {error.strerror}") from None

    def _on_request(self, path: str) -> None:
        self._requests[path] += 1

    def _on_attempt(self, attempt: Attempt, fault: str) -> None:
        if attempt.user == self.name and attempt.verb != "event":
            self._read_output()
            self._has_begun = True
            if fault and attempt.verb in (*api.WRITES, *api.READS):
                self._unanswered = attempt.resource
            elif attempt.resource == self._unanswered:
                self._unanswered = ""

    def _on_write(self, *_: object) -> None:
        if self._progress_count != self.supervisor.progress.count:
            self._progress_count = self.supervisor.progress.count
            self._requests.clear()
            self._check_later()

    def _check_later(self) -> None:
        if self.gateway.is_open:
            self._check_ns = self.kernel.now_ns + SECOND
            self.set_timer(self._check_ns, self._check)

    def turn(self) -> None:
        """Send the events, and serve the program's first reaction."""
        self._listen(REACTION_SECONDS)
        if self.kernel.now_ns in (self.supervisor.progress.time_ns, self.supervisor.faults.held_until_ns):
            self._check_later()

    def _check(self) -> None:
        self._listen(IDLE_SECONDS, is_patient=True)

    def linger(self) -> None:
        self._listen(self.patience)

    def _is_expected(self) -> bool:
        """Whether it has yet to retry a write, to open a watch again, or to poll."""
        watches = len(self.gateway.app.streams)
        self._watch_count = max(self._watch_count, watches)
        return bool(self._unanswered) or watches < self._watch_count or (not watches and self._poll_count() < POLLS_MIN)

    def _poll_count(self) -> int:
        return max(self._requests.values(), default=0)

    def _listen(self, seconds: float, is_patient: bool = False) -> None:
        """Serve until the program changes something, or has asked nothing new for ``seconds`` and sleeps."""
        count, known = self.supervisor.progress.count, len(self._requests)
        since, sleeps = time.monotonic(), 0
        while self._serve() and self._process is not None:
            if self.supervisor.progress.count != count:
                self.wakeup.set()
                return
            if len(self._requests) != known:
                known, since = len(self._requests), time.monotonic()
            sleeps = 0 if _is_runnable(self._process.pid) and self._poll_count() < POLLS_MAX else sleeps + 1
            silence = time.monotonic() - since - (self.patience if self._is_expected() and is_patient else seconds)
            if silence > 0 and sleeps > 1:
                break
            if silence > self.timeout:
                raise self.hang(" without a new request")
        if is_patient:
            self._unanswered, self._watch_count = "", 0
        self._read_output()

    def _serve(self) -> bool:
        """Answer what has arrived; return whether the program still runs."""
        self.gateway.loop.run_until_idle(POLL_SECONDS, time.monotonic() + REACTION_SECONDS)
        if self._process is not None and (status := self._process.poll()) is not None:
            self.on_exit(f"{'has exited' if self._has_begun else 'did not start: it exited'} with status {status}")
        return self._process is not None

    def _read_output(self) -> None:
        """Take what it has printed since the last call. What precedes its first request is start-up, and stays out of the log."""
        with self._log.open("rb") as file:
            file.seek(max(file.seek(0, os.SEEK_END) - OUTPUT_BYTES_MAX, self._read_bytes))
            text = file.read(OUTPUT_BYTES_MAX).decode(errors="replace")
            self._read_bytes = file.tell()
        self.record(text)
        if self._has_begun:
            self.log.extend((self.kernel.now_ns, line) for line in text.splitlines())

    def busy_until_ns(self) -> int:
        return self._check_ns

    def kill(self) -> None:
        if self._process is not None:
            self._process = None
            self._end()
            self._read_output()
        self.gateway.disconnect()
        self.set_timer(None)

    def close(self) -> None:
        self.kill()
        self.gateway.close()
        self.gateway.endpoint.close()


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def _is_runnable(pid: int) -> bool:
    """Whether a thread of the process or its descendants runs, or waits for a CPU or the disk. False without Linux's /proc."""
    with suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                if (task / "stat").read_bytes().rpartition(b") ")[2][:1] in b"RD":
                    return True
                if any(_is_runnable(int(child)) for child in (task / "children").read_bytes().split()):
                    return True
    return False
