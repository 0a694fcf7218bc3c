"""The clock of ``kubesim serve``, which follows real time, is paused, or is moved by clients. It can change its mode while it runs."""

from asyncio import AbstractEventLoop
from collections.abc import Callable

from kubesim.drive.guest import RealTimeDriver
from kubesim.drive.stepped import SteppedDriver
from kubesim.kernel.loop import Kernel
from kubesim.kernel.time import MILLISECOND

Driver = RealTimeDriver | SteppedDriver
TOLERANCE_NS = 50 * MILLISECOND  # requests that arrive together may be handled at one time of the cluster, at most this long ago


class Clock:
    """Runs a kernel on an asyncio loop with the driver of the current mode. In real time, ``scale`` virtual seconds pass per second."""

    def __init__(self, kernel: Kernel, loop: AbstractEventLoop, mode: str, scale: float) -> None:
        self.mode = mode  # one of ``TIME_MODES``
        self.scale = scale
        self.is_watched: Callable[[], bool] = lambda: False  # whether a client has a watch open
        self.warn: Callable[[str], object] = lambda message: None
        self._kernel, self._loop = kernel, loop
        self.driver = self._new_driver()

    def _new_driver(self) -> Driver:
        driver = SteppedDriver(self._kernel, self._loop) if self.mode != "real" else self._new_real_time_driver()
        driver.is_watched = lambda: self.is_watched()  # noqa: PLW0108 (the attribute is set later)
        return driver

    def _new_real_time_driver(self) -> RealTimeDriver:
        driver = RealTimeDriver(self._kernel, self._loop, self.scale, tolerance_ns=TOLERANCE_NS)
        driver.on_lag = self._warn_of_lag
        return driver

    def _warn_of_lag(self, seconds: float) -> None:
        advice = "lower --time-scale" if self.scale > 1 else "lower the load"
        self.warn(f"the server cannot keep up: the cluster's clock and timestamps are {seconds:.0f} real seconds behind; {advice}")

    def set_mode(self, mode: str) -> None:
        """Continue in another mode from the cluster's current time."""
        if mode != self.mode:
            self.mode = mode
            self.driver.stop()
            self.driver = self._new_driver()
            self.wake()

    def stop(self) -> None:
        """Stop running the kernel."""
        self.driver.stop()

    def wake(self) -> None:
        """Let the kernel run the events that are due."""
        self.driver.wake()

    async def advance(self, duration_ns: int, until: Callable[[], bool] | None = None) -> bool:
        """Skip ahead by ``duration_ns``, or until ``until()`` is true. Return whether it became true."""
        driver = self.driver
        is_reached = await driver.advance(duration_ns, until)
        if self.driver is not driver:  # the mode has changed meanwhile; a real-time driver must continue from where the kernel is now
            await self.driver.advance(0)
        return is_reached
