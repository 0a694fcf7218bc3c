"""Benchmarks: real units, fixed seed, set-up outside the timer, and the work asserted.

Every benchmark runs once at smoke size among the tests (timers off: a test never times) and at full size in
``python -m bench components``.
A benchmark names its row of the table with ``benchmark.extra_info.update(component=…, operation=…, count=…, unit=…)``: ``count`` is the
number of ``unit`` things that one round does, and the table shows count divided by the median round.
"""

import pytest

from kubesim._core.memory.arenas import use_huge_pages


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--size", choices=("smoke", "full"), default="smoke", help="how much work a benchmark does")
    parser.addoption("--large-pages", action="store_true", help="have objects in large pages, as kubesim run has them")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("--large-pages"):
        use_huge_pages()


@pytest.fixture
def size(request: pytest.FixtureRequest) -> str:
    """``smoke`` or ``full``."""
    return str(request.config.getoption("--size"))


@pytest.fixture
def scale(size: str):
    """``scale(100, 100_000)`` gives the first number at smoke size, the second at full size."""

    def choose(smoke: int, full: int) -> int:
        return full if size == "full" else smoke

    return choose
