"""``pytest --infrequent-gc``: manage the memory of a worker as the ``kubesim`` command does, which makes the tests faster."""

import gc

from kubesim._core.memory.arenas import use_huge_pages
from kubesim.drive.session import GC_THRESHOLDS


class InfrequentGc:
    """The plugin."""

    def pytest_configure(self) -> None:
        gc.set_threshold(*GC_THRESHOLDS)
        use_huge_pages()

    def pytest_runtest_logfinish(self) -> None:
        """Free a test's clusters while they are in the processor's cache, and keep later collections from scanning what is left."""
        gc.collect()
        gc.freeze()
