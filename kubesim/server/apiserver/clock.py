"""The clock of ``kubesim serve``, which follows real time or is paused, and can change between the two while the server runs."""

from asyncio import AbstractEventLoop
from collections.abc import Callable

from kubesim.drive.guest import RealTimeDriver
from kubesim.drive.stepped import SteppedDriver
from kubesim.kernel.loop import Kernel

Driver = RealTimeDriver | SteppedDriver


class Clock:
    """Runs a kernel on an asyncio loop with the driver of the current mode. In real time, ``scale`` virtual seconds pass per second."""

    def __init__(self, kernel: Kernel, loop: AbstractEventLoop, is_stepped: bool, scale: float) -> None:
        self.scale = scale
        self.is_watched: Callable[[], bool] = lambda: False  # whether a client has a watch open
        self._kernel, self._loop = kernel, loop
        self.driver = self._new_driver(is_stepped)

    def _new_driver(self, is_stepped: bool) -> Driver:
        driver = SteppedDriver(self._kernel, self._loop) if is_stepped else RealTimeDriver(self._kernel, self._loop, self.scale)
        driver.is_watched = lambda: self.is_watched()  # noqa: PLW0108 (the attribute is set later)
        return driver

    @property
    def is_stepped(self) -> bool:
        """Whether the clock moves only in ``advance``."""
        return isinstance(self.driver, SteppedDriver)

    def set_stepped(self, is_stepped: bool) -> None:
        """Pause the clock, or let it run from the cluster's current time."""
        if is_stepped != self.is_stepped:
            self.driver.stop()
            self.driver = self._new_driver(is_stepped)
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
