"""Each test is in one of two suites: the short one of ``make test``, or the long one of ``make test-long``."""

import pytest

CORE_PROPERTIES = (
    "tests/property/test_store_machine.py",
    "tests/property/test_scheduler_plugins.py",
    "tests/property/test_quorum_machine.py",
    "tests/property/test_restarts.py",
    "tests/property/test_convergence.py",
)
ALWAYS_SHORT = (*CORE_PROPERTIES, "tests/fidelity/")
# These need Go, the manual's tools, real servers or real clients.
ALWAYS_LONG = ("tests/go/", "tests/docs/", "tests/compat/", "tests/server/ha/", "tests/server/kubectl/", "examples/")
LONG_MARKS = ("slow", "waits")


def suite_of(item: pytest.Item) -> str:
    """Return "short" or "long"."""
    if item.nodeid.startswith(ALWAYS_SHORT):
        return "short"
    is_marked = any(item.get_closest_marker(name) for name in LONG_MARKS)
    return "long" if is_marked or item.nodeid.startswith(ALWAYS_LONG) else "short"


def keep_suite(suite: str, config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests of the other suite."""
    config.hook.pytest_deselected(items=[item for item in items if suite_of(item) != suite])
    items[:] = [item for item in items if suite_of(item) == suite]
