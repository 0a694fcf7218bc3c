"""``pytest --infrequent-gc``: manage the memory of a worker as the ``kubesim`` command does, which makes the tests faster."""

import gc

import pytest

from kubesim._core.memory.arenas import use_huge_pages
from kubesim.drive.session import GC_THRESHOLDS

IGNORES_UNRAISABLE = ("ignore::pytest.PytestUnraisableExceptionWarning",)


class InfrequentGc:
    """The plugin."""

    def pytest_configure(self) -> None:
        gc.set_threshold(*GC_THRESHOLDS)
        use_huge_pages()

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        """A test that may leave a socket open ignores its warning. pytest would blame the next test if the collection below found it."""
        if any(mark.args == IGNORES_UNRAISABLE for mark in item.iter_markers("filterwarnings")):
            item.add_marker(pytest.mark.filterwarnings("ignore::ResourceWarning"))

    def pytest_runtest_logfinish(self) -> None:
        """Free a test's clusters while they are in the processor's cache, and keep later collections from scanning what is left."""
        gc.collect()
        gc.freeze()
