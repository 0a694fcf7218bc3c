"""The event loop of a simulated server that real clients reach on loopback."""

import asyncio
import socket
from collections.abc import Callable
from typing import Any

from kubesim.kernel.loop import PRIORITY_LATE, PRIORITY_STANDING, Kernel
from kubesim.kernel.time import SECOND
from kubesim.kernel.wake import Wakeup
from kubesim.process.clock import whole_microseconds_ns
from kubesim.process.current import outside
from kubesim.process.loop import SteppedLoop
from kubesim.process.process_loop import LOOPBACK


class ServerLoop(SteppedLoop):
    """Runs inside kernel events, on the kernel's clock. ``wake_clients`` is called when it may have written to its sockets."""

    def __init__(self, kernel: Kernel, wake_clients: Callable[[], object]) -> None:
        self._kernel = kernel
        self._wake_clients = wake_clients
        self._wakeup = Wakeup(kernel, self._on_wakeup, 0, PRIORITY_LATE)
        self._timer = 0
        self._timer_ns: int | None = None
        self._servers: list[asyncio.Server] = []
        super().__init__(lambda: (kernel.now_ns - kernel.start_ns) / SECOND, self._wakeup.set)

    def listen(self, factory: Callable[[], asyncio.BaseProtocol]) -> asyncio.Server:
        """Serve a protocol on a free loopback port."""
        listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)  # named, so that asyncio sets TCP_NODELAY
        listener.bind((LOOPBACK, 0))
        self.ports.add(listener.getsockname()[1])
        task = self.create_task(self.create_server(factory, sock=listener))
        self.run_until_idle()
        self._servers.append(task.result())
        return task.result()

    def flush(self) -> None:
        """Let the clients see what a kernel callback has written to a transport, or that it has closed one."""
        self._wakeup.set()

    def _on_wakeup(self) -> None:
        self.run_until_idle()
        self._wake_clients()

    def run_until_idle(self, *arguments: Any, **options: Any) -> None:
        """Run as ``SteppedLoop`` does, and have the kernel come back for the next timer."""
        with outside():
            super().run_until_idle(*arguments, **options)
        when = min(self.timers(), default=None)
        due_ns = None if when is None else self._kernel.start_ns + whole_microseconds_ns(when)
        if due_ns != self._timer_ns:
            self._kernel.cancel(self._timer)
            self._timer_ns = due_ns
            self._timer = 0 if due_ns is None else self._kernel.at(due_ns, self._wakeup.set, priority=PRIORITY_STANDING)

    def close(self) -> None:
        """Close the listeners and connections, and end the tasks."""
        if self.is_closed():
            return
        for server in self._servers:
            server.close()
        self.abort_connections()
        self.run_until_idle()
        while self.cancel_tasks():
            self.run_until_idle()
        self._kernel.cancel(self._timer)
        self._wakeup.cancel()
        self.ports.clear()
        super().close()
