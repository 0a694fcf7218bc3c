"""The HTTPS listener of ``kubesim serve``: uvicorn's server, adapted so that open watches do not delay shutdown."""

import asyncio
import contextlib
import signal
import socket
import ssl
from typing import Any

import uvicorn

from kubesim.server.apiserver.app import App
from kubesim.server.apiserver.protocol import configuration

BACKLOG = 2048
KEEP_ALIVE_SECONDS = 180
STOP_SECONDS_MAX = 2
TICK_SECONDS = 0.1


class Listener(uvicorn.Server):
    """A uvicorn server for the API. ``handles_signals`` makes it stop on SIGINT and SIGTERM.

    A signal first ends all watches and other streams, so that graceful shutdown waits only for ordinary requests.
    """

    def __init__(self, app: App, context: ssl.SSLContext, handles_signals: bool) -> None:
        config = configuration(app, backlog=BACKLOG, timeout_keep_alive=KEEP_ALIVE_SECONDS, timeout_graceful_shutdown=STOP_SECONDS_MAX)
        config.load()
        config.ssl = context
        super().__init__(config)
        self._app = app
        self._handles_signals = handles_signals
        self._stop_requested = asyncio.Event()

    def handle_exit(self, sig: int, frame: Any) -> None:
        """End all streams, and begin uvicorn's graceful shutdown."""
        self._app.stop()
        super().handle_exit(sig, frame)

    def end(self) -> None:
        """Stop immediately, without waiting for clients. Call from the event loop's thread."""
        self._app.stop()
        self.should_exit = self.force_exit = True
        self._stop_requested.set()

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        """Close all connections, gracefully or immediately."""
        if not self.force_exit:
            await super().shutdown(sockets)
            return
        for server in self.servers:
            server.close()
        for connection in list(self.server_state.connections):
            connection.transport.abort()
        await asyncio.sleep(0)

    async def main_loop(self) -> None:
        """uvicorn's main loop, but woken immediately by a stop request."""
        counter = 0
        while not await self.on_tick(counter):
            counter = (counter + 1) % 864_000  # as in uvicorn: the number of ticks in a day
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TICK_SECONDS):
                    await self._stop_requested.wait()

    @contextlib.contextmanager
    def capture_signals(self) -> Any:
        """Handle the two termination signals. Unlike uvicorn, do not re-raise them, because shutdown is complete by then."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGINT, signal.SIGTERM) if self._handles_signals else ():
            loop.add_signal_handler(number, self.handle_exit, number, None)
        yield
