"""A test is in the short suite of ``make test``, or in the long one of ``make test-long``. Only a sampled test is in both."""

import os
import re
import warnings
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pytest

from tests.samples import first_examples

# ``make seeds``, ``make coverage`` and ``make test-checked`` run these. test_property_lists.py demands a part of each in the short suite.
CORE_PROPERTIES = (
    "tests/property/test_store_machine.py",
    "tests/property/etcd/test_key_index.py",
    "tests/property/etcd/test_plain_history.py",
    "tests/property/etcd/test_requests.py",
    "tests/property/etcd/test_library.py",
    "tests/property/etcd/test_leases.py",
    "tests/property/etcd/test_watches.py",
    "tests/property/etcd/test_watch_streams.py",
    "tests/property/etcd/test_raft_reference.py",
    "tests/property/etcd/test_members.py",
    "tests/property/etcd/test_member_streams.py",
    "tests/etcd/test_compaction.py",
    "tests/etcd/test_watch_index.py",
    "tests/etcd/raft/test_merging.py",
    "tests/etcd/simulated/test_wal.py",
    "tests/property/test_scheduler_plugins.py",
    "tests/property/scheduler/test_parsed_pods.py",
    "tests/property/scheduler/test_plugin_calls.py",
    "tests/property/test_scheduler_kernels.py",
    "tests/property/test_scheduler_machine.py",
    "tests/scheduler/test_simple_pods.py",
    "tests/property/test_waiting.py",
    "tests/property/test_devices.py",
    "tests/property/test_volumes.py",
    "tests/property/test_bindings.py",
    "tests/property/scheduler/test_scheduler_queue.py",
    "tests/scheduler/test_backlog_frontiers.py",
    "tests/property/test_array_loop.py",
    "tests/property/test_score_index.py",
    "tests/property/test_own_algorithms.py",
    "tests/property/test_formulas.py",
    "tests/property/test_recorded_rules.py",
    "tests/property/test_score_function.py",
    "tests/property/test_queue_guarantees.py",
    "tests/property/queues/test_plain_queue.py",
    "tests/property/queues/test_neutral_changes.py",
    "tests/property/queues/test_cautious_flags.py",
    "tests/property/test_later_jobs.py",
    "tests/property/test_submissions.py",
    "tests/property/studies/test_cancelling.py",
    "tests/property/studies/test_queue_indexes.py",
    "tests/property/studies/test_fair_share.py",
    "tests/property/studies/test_binding_quotas.py",
    "tests/property/studies/test_rank_keys.py",
    "tests/property/studies/test_tiny_replays.py",
    "tests/property/clusters/test_tiny_clusters.py",
    "tests/property/clusters/test_live_edits.py",
    "tests/property/clusters/test_neutral_clusters.py",
    "tests/property/test_quorum_machine.py",
    "tests/property/test_restarts.py",
    "tests/property/test_ha_control_plane.py",
    "tests/property/ha/test_leader_election.py",
    "tests/property/apiserver/test_trusted_writes_on_quorum.py",
    "tests/property/apiserver/test_watch_cache.py",
    "tests/property/apiserver/test_recycled_lists.py",
    "tests/property/test_convergence.py",
    "tests/property/test_limits.py",
    "tests/property/controllers/test_timers.py",
    "tests/property/controllers/test_deletion_ranking.py",
    "tests/property/controllers/test_autoscaler_model.py",
    "tests/property/apiserver/test_api_races.py",
    "tests/property/apiserver/test_api_policies.py",
    "tests/property/apiserver/test_allocations.py",
    "tests/property/apiserver/test_reads_machine.py",
    "tests/property/apiserver/test_admission.py",
    "tests/property/apiserver/test_field_ownership.py",
    "tests/property/kubelet/test_kubelet_pods.py",
    "tests/property/kubelet/test_eviction_monitor.py",
    "tests/property/scheduler/test_queueing_hints.py",
    "tests/property/scheduler/test_preemption_model.py",
    "tests/property/scheduler/test_preemption_ranking.py",
    "tests/scheduler/test_dry_runs.py",
    "tests/property/controllers/test_wake_ups.py",
    "tests/property/controllers/test_granted_evictions.py",
)
# ``make seeds`` also runs the machines that are written as a user's are, and the search of failed calls.
SEEDED_PROPERTIES = (
    *CORE_PROPERTIES,
    "tests/property/machines/test_correct_machines.py",
    "tests/property/failed_calls/test_failed_calls.py",
)
# ``make test-checked`` also proves that it runs on the checked build.
CHECKED_TESTS = ("tests/checked_build.py", *CORE_PROPERTIES)
# ``make seeds`` also finds the other files with a property, by one of these texts.
PROPERTY_SOURCE = re.compile(r"^\s*@(given|for_seeds)\(|\.TestCase\)?$|^\s*run_state_machine_as_test\(", re.MULTILINE)
# But here hypothesis is itself under test, or the examples need Go or real servers.
UNSEEDED_PATHS = ("tests/testing/", "tests/docs/", "tests/go/", "tests/server/", "tests/test_seeded.py", "tests/test_seeds.py")
UNSEEDED_PATHS += ("tests/property/test_planted_holes.py",)  # it tests the fixed examples; new seeds may miss a planted bug
# These need Go, the manual's tools, real servers, real clients or other simulators.
LONG_PATHS = ("tests/go/", "tests/docs/", "tests/compat/", "tests/server/", "examples/", "bench/")
# The tests of the servers that open no port.
SERVER_UNITS = """
test_admission_versions test_app test_audit test_bootstrap test_components test_components_at_work test_conversion test_dialer test_forms
test_journal test_kubeconfig test_openapi test_verbatim etcd/test_disk etcd/test_settings etcd/test_stored_member
http/test_grpc_messages http/test_hpack http/test_http2 http/test_http2_client http/test_spdy programs/test_suite_clock
"""
SERVER_UNIT_PATHS = tuple(f"tests/server/{name}.py" for name in SERVER_UNITS.split())
LONG_MARKS = ("slow", "waits")
# This matches a file's ``pytestmark`` if its only or first mark is a long one.
LONG_FILE_MARK = re.compile(rf"^pytestmark = \[?\s*pytest\.mark\.({'|'.join(LONG_MARKS)})\b", re.MULTILINE)


def other_properties(root: Path) -> list[str]:
    """Return the test files with a property that ``SEEDED_PROPERTIES`` does not list."""
    paths = sorted(path.relative_to(root).as_posix() for path in (root / "tests").rglob("test_*.py"))
    unlisted = [path for path in paths if not path.startswith(SEEDED_PROPERTIES + UNSEEDED_PATHS)]
    return [path for path in unlisted if PROPERTY_SOURCE.search((root / path).read_text(encoding="utf-8"))]


@cache
def is_long_file(path: Path, root: Path) -> bool:
    """Return whether a file's path or ``pytestmark`` makes all of its tests long. The file is not imported."""
    name = Path(os.path.relpath(path, root)).as_posix()
    if name.startswith(LONG_PATHS) and name not in SERVER_UNIT_PATHS:
        return True
    return LONG_FILE_MARK.search(path.read_text(encoding="utf-8")) is not None


def suites_of(item: pytest.Item) -> set[str]:
    """Return "short", "long" or both."""
    if is_long_file(item.path, item.config.rootpath) or any(item.get_closest_marker(name) for name in LONG_MARKS):
        return {"long"}
    return {"short", "long"} if item.get_closest_marker("sampled") else {"short"}


def keep_suite(suite: str, config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect the tests that only the other suite has."""
    config.hook.pytest_deselected(items=[item for item in items if suite not in suites_of(item)])
    items[:] = [item for item in items if suite in suites_of(item)]


class ShortSuite:
    """The plugin of ``pytest --quick``, which needs only the packages of the extra ``test-short``."""

    def pytest_configure(self, config: pytest.Config) -> None:
        """Make a missing package an error. The long suite leaves the short tests out, so one that skipped here would run nowhere."""
        patches = pytest.MonkeyPatch()
        patches.setattr(pytest, "importorskip", _import_or_fail)
        config.add_cleanup(patches.undo)

    def pytest_ignore_collect(self, collection_path: Path, config: pytest.Config) -> bool | None:
        """Leave out the files of the long suite. None lets pytest decide, so that ``--ignore`` still works."""
        if collection_path.match("test_*.py") and is_long_file(collection_path, config.rootpath):
            return True
        return None

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Iterator[None]:
        """Run only the first examples of a sampled test."""
        mark = item.get_closest_marker("sampled")
        if mark is None or item.config.getoption("--all-examples"):
            return (yield)
        with first_examples(*mark.args):
            return (yield)


def _import_or_fail(name: str, **_options: object) -> ModuleType:
    try:
        with warnings.catch_warnings(action="ignore"):  # importorskip ignores them too
            return import_module(name)
    except ModuleNotFoundError as error:
        pytest.fail(f"{error}: mark the test slow, or add the package to the extra test-short")
