"""What every test run tells at its end: hypothesis examples, recordings replayed by family, and what was skipped for which reason."""

import gc
import os
import signal
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, core, is_hypothesis_test, settings, statistics

from tests import tally
from tests.infrequent_gc import InfrequentGc
from tests.order import in_starting_order
from tests.resync import resync_afterwards  # noqa: F401 (a fixture)
from tests.suites import SEEDED_PROPERTIES, ShortSuite, keep_suite

# A busy machine must not fail a test. By default, equal code gives equal examples; ``make seeds`` and ``make soak`` draw anew.
UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow], database=None)
settings.register_profile("kubesim", UNTIMED, derandomize=True)
settings.register_profile("seeds", UNTIMED, derandomize=False)  # hypothesis would derandomize where the variable CI is set
settings.register_profile("soak", UNTIMED, derandomize=False, max_examples=1000)
settings.load_profile("kubesim")

# A shell starts what it does not wait for with Ctrl-C ignored, and so would every client that a test interrupts.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The tests' clients must reach their own servers, while Go may need the proxy to download modules.
NO_PROXY = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
if NO_PROXY != "*":
    os.environ.update(dict.fromkeys(("no_proxy", "NO_PROXY"), f"127.0.0.1,localhost,::1,{NO_PROXY}".rstrip(",")))
pytest.register_assert_rewrite("tests.property.ha")  # so that the checks in its plain modules show their values too

EXAMPLES = "hypothesis_examples"
FAULTS, VIRTUAL_NS = "faults", "virtual_ns"
FIDELITY = "fidelity"  # the property of a test that replays a recording: the family's name
TOLD = ("api", "kubectl", "schemathesis")  # properties of tests whose value is a line of the summary


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--rewrite-scripts", action="store_true", help="write what came out into tests/scripts/*.txt")
    parser.addoption("--quick", dest="suite", action="store_const", const="short", help="run only the short suite (tests/suites.py)")
    parser.addoption("--long", dest="suite", action="store_const", const="long", help="run only the long suite")
    parser.addoption("--all-examples", action="store_true", help="with --quick, run all examples of the sampled tests (tests/samples.py)")
    parser.addoption("--infrequent-gc", action="store_true", help="collect garbage mostly between tests, and use huge pages, to save time")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "sampled(share): the short suite runs this share of its examples, and the long suite all")
    config.addinivalue_line("filterwarnings", "ignore::kubesim.errors.InputWarning")  # the tests read ``Results.warnings``
    if config.getoption("--infrequent-gc"):
        config.pluginmanager.register(InfrequentGc())
    if config.getoption("suite") == "short":
        config.pluginmanager.register(ShortSuite())


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Put the tests in the order that keeps the cores busy, once ``-k``, ``-m`` and the suite have selected them."""
    if suite := config.getoption("suite"):
        keep_suite(suite, config, items)
    workers = getattr(config, "workerinput", {}).get("workercount", 1)
    items[:] = in_starting_order(items, workers)


def pytest_collection_finish() -> None:
    """Hide the collected tests and their modules from the garbage collector. With them, each full collection takes a second."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def hypothesis_caches(monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Let child processes use this run's caches of hypothesis, which take seconds to fill. Their database of examples starts empty."""
    storage = tmp_path_factory.mktemp("hypothesis")
    for name in ("constants", "unicode_data"):
        cache = pytestconfig.rootpath / ".hypothesis" / name
        cache.mkdir(parents=True, exist_ok=True)
        (storage / name).symlink_to(cache)
    monkeypatch.setenv("HYPOTHESIS_STORAGE_DIRECTORY", str(storage))


@contextmanager
def same_examples_in_any_order(item: pytest.Item) -> Iterator[None]:
    """hypothesis also draws the constants of imported modules, so a property's examples would depend on the tests before it.

    With new seeds, the properties outside ``SEEDED_PROPERTIES`` keep those constants, which reach more.
    """
    providers = sys.modules.get("hypothesis.internal.conjecture.providers")
    must_repeat = settings().derandomize or item.nodeid.startswith(SEEDED_PROPERTIES)
    if not must_repeat or not hasattr(providers, "_get_local_constants"):
        yield
        return
    providers.CONSTANTS_CACHE.cache.clear()
    try:
        with patch.object(providers, "_get_local_constants", providers.Constants):
            yield
    finally:
        providers.CONSTANTS_CACHE.cache.clear()


@contextmanager
def own_examples_for_each_parameter(item: pytest.Item) -> Iterator[None]:
    """Mix a parametrized core property's name into its seed. With the same random numbers, its themes would all miss the same bugs.

    hypothesis does that itself only for the fixed seed, and only if the test function itself has ``@given``.
    """
    is_parametrized_property = hasattr(item, "callspec") and item.nodeid.startswith(SEEDED_PROPERTIES)
    if not is_parametrized_property or (settings().derandomize and is_hypothesis_test(item.function)):
        yield
        return
    shared_random = core.get_random_for_wrapped_test

    def own_random(*arguments: Any) -> Random:
        return Random(f"{shared_random(*arguments).random()} {item.name}")

    with patch.object(core, "get_random_for_wrapped_test", own_random):
        yield


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """Count the examples of a test; the count travels with the report, so it arrives from xdist's workers too."""
    before, count = statistics.collector.value, 0

    def collect(found: Any) -> None:
        nonlocal count
        phases = [phase for phase in found.values() if isinstance(phase, dict)]
        count += sum(case["status"] in ("valid", "interesting") for phase in phases for case in phase.get("test-cases", ()))
        if before is not None:
            before(found)

    try:
        # As fixtures, these two would take a third of the time of a small test.
        with same_examples_in_any_order(item), own_examples_for_each_parameter(item), statistics.collector.with_value(collect):
            return (yield)
    finally:
        if count:
            item.user_properties.append((EXAMPLES, count))
        faults, virtual_ns = tally.take()
        if virtual_ns:
            item.user_properties += [(FAULTS, faults), (VIRTUAL_NS, virtual_ns)]


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Print the totals."""
    reports = [report for found in terminalreporter.stats.values() for report in found if isinstance(report, pytest.TestReport)]
    examples = sum(value for report in reports if report.when == "call" for name, value in report.user_properties if name == EXAMPLES)
    terminalreporter.write_line(f"hypothesis: {examples} examples")
    _print_faults(terminalreporter, reports)
    replays: Counter[str] = Counter()
    for report in reports:
        if report.when == "call":
            for name, value in report.user_properties:
                if name == FIDELITY:
                    replays[f"{value} {report.outcome}"] += 1
    for family in sorted({key.split()[0] for key in replays}):
        terminalreporter.write_line(f"{family}: {replays[f'{family} passed']} passed, {replays[f'{family} failed']} failed")
    for report in reports:
        for name, value in report.user_properties if report.when == "call" else ():
            if name in TOLD:
                terminalreporter.write_line(f"{name}: {value}")
    reasons: Counter[str] = Counter()
    for report in terminalreporter.stats.get("skipped", ()):
        longrepr = report.longrepr
        reasons[str(longrepr[2] if isinstance(longrepr, tuple) else longrepr).removeprefix("Skipped: ")] += 1
    for reason, count in sorted(reasons.items()):
        terminalreporter.write_line(f"skipped: {count} × {reason}")


def _print_faults(terminalreporter: Any, reports: list[pytest.TestReport]) -> None:
    faults: Counter[str] = Counter()
    virtual_ns = 0
    for report in reports:
        if report.when == "call":
            for name, value in report.user_properties:
                if name == FAULTS:
                    faults.update(value)  # type: ignore[arg-type]
                elif name == VIRTUAL_NS:
                    virtual_ns += value  # type: ignore[operator]
    if virtual_ns:
        kinds = ", ".join(f"{kind} {count}" for kind, count in sorted(faults.items()))
        hours = virtual_ns / 3_600e9
        terminalreporter.write_line(f"faults: {faults.total()} in {hours:,.1f} virtual hours of property tests ({kinds})")
