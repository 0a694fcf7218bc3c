"""Type stubs for the hooks that redirect the ``random`` module's generator. The .pyx file of the same name has the documentation."""

from collections.abc import Callable
from random import Random

def install(shared_generator: Random, choose_generator: Callable[[], Random]) -> None: ...
def uninstall() -> None: ...
