"""The threads in which the event loop of a simulated process makes its blocking calls, such as a kopf operator's synchronous handlers."""

from collections.abc import Callable
from typing import Any

from kubesim.hosting.threads.current import current
from kubesim.hosting.threads.thread import ProcessThread

Job = Callable[[], object]


class ExecutorThreads:
    """Runs jobs concurrently, in threads of ``runtime``. The thread that has finished last waits for the next job, which saves a start."""

    def __init__(self, runtime: Any) -> None:
        self._runtime = runtime
        self._idle: ProcessThread | None = None
        self._next_jobs: dict[ProcessThread, Job] = {}

    def submit(self, job: Job) -> ProcessThread:
        """Return the thread that will run a job."""
        thread = self._idle
        # Threads run oldest first, so an older thread would overtake the jobs that were submitted earlier.
        if thread is None or thread is not self._runtime.threads[-1]:
            thread = self._runtime.start_thread(self._work)
        self._next_jobs[thread] = job
        self._idle = None
        return thread

    def _work(self) -> None:
        thread = current.thread
        while thread in self._next_jobs:
            self._next_jobs.pop(thread)()
            if self._runtime.adopts_threads:  # such a process may close its loop and go on, and the thread would stay
                return
            self._idle = thread
            thread.block(lambda: self._idle is not thread)
