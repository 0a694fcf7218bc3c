"""Each test runs in exactly one suite unless it is sampled, and the short suite needs none of the long one's packages."""

import os
import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

TEST = "def test_it(): pass"
SLOW_FILE = f"pytestmark = pytest.mark.slow\n{TEST}"

SAMPLED_FILE = """
from hypothesis import given, strategies as st
from tests.samples import sample_size

@pytest.mark.sampled(1 / 4)
@given(st.integers())
def test_drawn(number):
    print("drawn", number)

@pytest.mark.sampled(1 / 4)
def test_looped():
    print("looped", sample_size(10))

def test_whole():
    print("whole", sample_size(10))
"""


@pytest.fixture
def run_suite(tmp_path, pytestconfig):
    """Return a function that writes files into an otherwise empty ``tests/``, runs a suite, and returns its output."""

    def run(options: str, files: dict[str, str]) -> str:
        for name, text in files.items():
            path = tmp_path / "tests" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(f"import pytest\n{text}\n")
        environment = os.environ | {"PYTHONPATH": str(pytestconfig.rootpath), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-rp", "--color=no", *options.split()]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False).stdout

    return run


@pytest.mark.parametrize("option", ["--quick", "--long"])
def test_a_suite_runs_its_own_tests_and_no_others(run_suite, option):
    short = {"test_plain.py": TEST, "server/test_app.py": TEST, "property/test_convergence.py": TEST}
    long = {
        "server/test_ports.py": TEST,
        "property/test_array_loop.py": f"@pytest.mark.slow\n{TEST}",
        "test_marked_file.py": SLOW_FILE,
        "test_marked_function.py": f"@pytest.mark.slow\n{TEST}",
        "test_second_mark.py": f"pytestmark = [pytest.mark.filterwarnings('error'), pytest.mark.waits]\n{TEST}",
    }
    passed = re.findall(r"PASSED tests/(\S+)::", run_suite(option, short | long))
    assert sorted(passed) == sorted(short if option == "--quick" else long)


def test_the_short_suite_does_not_import_long_files(run_suite):
    files = {"test_plain.py": TEST, "test_marked.py": f"import absent\n{SLOW_FILE}", "go/test_clock.py": "import absent"}
    assert "1 passed" in run_suite("--quick", files)


def test_a_short_test_fails_without_its_package(run_suite):
    output = run_suite("--quick", {"test_client.py": "def test_it(): pytest.importorskip('absent')"})
    assert "1 failed" in output
    assert "No module named 'absent': mark the test slow" in output


def test_the_short_suite_runs_the_first_of_the_examples_that_the_long_one_runs(run_suite):
    short, long, whole = (run_suite(f"{each} -s", {"test_it.py": SAMPLED_FILE}) for each in ("--quick", "--long", "--quick --all-examples"))
    drawn = re.compile(r"drawn (-?\d+)")
    assert len(drawn.findall(long)) == 100
    assert drawn.findall(short) == drawn.findall(long)[:25]
    assert drawn.findall(whole) == drawn.findall(long)
    assert re.findall(r"(?:looped|whole) \d+", short) == ["looped 3", "whole 10"]
    assert re.findall(r"(?:looped|whole) \d+", long) == ["looped 10"]
