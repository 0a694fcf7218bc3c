"""``pytest --quick``: leave out the tests marked ``slow``, and skip any other at the moment it starts a process."""

import sys
from collections.abc import Iterator

import pytest

PROCESS_EVENTS = frozenset(("subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"))


class Quick:
    """The plugin. A browser and a Go build are processes too."""

    def __init__(self) -> None:
        self._is_in_test = False
        sys.addaudithook(self._on_audit_event)

    def _on_audit_event(self, event: str, arguments: object) -> None:
        if event in PROCESS_EVENTS and self._is_in_test:
            pytest.skip("starts a process; `make test` runs it")

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("slow")])
        items[:] = [item for item in items if not item.get_closest_marker("slow")]

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self) -> Iterator[None]:
        self._is_in_test = True
        try:
            return (yield)
        finally:
            self._is_in_test = False
