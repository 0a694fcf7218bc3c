"""The build says what is missing, and recovers from an interruption. Each test has the checkout's build files around one tiny module."""

import os
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[1]
# It writes the first line of the output. If the output's name matches VICTIM, it then sends the build the signal MISHAP, and fails.
FAKE_COMPILER = """#!/bin/sh
while [ "$1" != -o ]; do shift; done
echo "$2" >> outputs
echo begun > "$2"
case $2 in $VICTIM) kill -$MISHAP $PPID; exit 1;; esac
echo whole > "$2"
"""


@pytest.fixture
def project(tmp_path):
    for folder in ("kubesim", "kubesim/_core", "kubesim/_core/tiny", "tools"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "__init__.py").touch()
    for name in (
        "Makefile",
        ".python-version",
        "setup.py",
        "pyproject.toml",
        "README.md",
        "LICENSE",
        "kubesim/version.py",
        "tools/venv.sh",
    ):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "kubesim/_core/tiny/one.pyx").write_text("ONE = 1\n")
    return tmp_path


def run(project, *command, **variables):
    """Run a command without the variables of the make that runs the tests. pip has no index, and so installs nothing."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "VENV", "JOBS", "TESTS", "KUBESIM_"))}
    environment = kept | {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": "", "PYTHON": sys.executable} | variables
    return subprocess.run(command, cwd=project, env=environment, capture_output=True, text=True, check=False)


def script(path, text):
    path.write_text(text)
    path.chmod(0o755)
    return str(path)


def build(project, **variables):
    """Build with the fake compiler, and return the names of the modules that were linked."""
    pytest.importorskip("Cython")
    (project / "outputs").write_text("")
    compiler = script(project / "fake-cc", FAKE_COMPILER)
    done = run(project, sys.executable, "setup.py", "build_ext", "--inplace", CC=compiler, JOBS="1", **variables)
    assert (done.returncode != 0) == ("MISHAP" in variables), done.stderr
    return [Path(line).name.partition(".")[0] for line in (project / "outputs").read_text().split() if line.endswith(".so")]


def test_an_interrupted_build_is_resumed_without_its_half_written_files(project):
    assert build(project, MISHAP="INT", VICTIM="*/_cython.o") == []
    assert build(project, MISHAP="KILL", VICTIM="*/one.*.so") == ["_cython", "one"]
    assert build(project) == ["one"]
    [module] = project.glob("kubesim/_core/tiny/*.so")
    assert module.read_text() == "whole\n"

    os.truncate(module, 2)
    assert build(project) == []
    assert module.read_text() == "whole\n"

    os.truncate(module.with_name("one.c"), 8192)
    assert build(project) == ["one"]
    assert module.with_name("one.c").stat().st_size > 8192

    build(project, MISHAP="KILL", VICTIM="*/_cython.o", CFLAGS="-O0")
    assert build(project, CFLAGS="-O0") == ["_cython", "one"]


def test_the_first_half_is_resumed_and_new_options_reach_the_second(project):
    (project / "kubesim/_core/raft").mkdir()
    (project / "kubesim/_core/raft/__init__.py").touch()
    (project / "kubesim/_core/raft/two.pyx").write_text("TWO = 2\n")
    assert build(project, KUBESIM_FIRST="1", MISHAP="KILL", VICTIM="*/one.*.so") == ["_cython", "one"]
    assert build(project, KUBESIM_FIRST="1") == ["one"]
    assert (project / "kubesim/_core/.unfinished").exists()
    assert build(project) == ["two"]
    assert not (project / "kubesim/_core/.unfinished").exists()

    assert build(project, KUBESIM_FIRST="1", CFLAGS="-O0") == ["_cython", "one"]
    assert build(project, CFLAGS="-O0") == ["two"]


def test_a_module_of_the_second_half_says_how_to_finish_the_build(project):
    for name in ("__init__.py", "unfinished.py"):
        shutil.copy(ROOT / "kubesim/_core" / name, project / "kubesim/_core")
    for name in ("_cython.py", ".unfinished"):
        (project / "kubesim/_core" / name).touch()
    message = run(project, sys.executable, "-S", "-c", "import kubesim._core.tiny.one").stderr
    assert f"kubesim._core.tiny.one is not compiled yet. To finish the build, run `make build` in {project}" in message


def test_the_build_counts_its_translations_and_its_modules(project):
    pytest.importorskip("Cython")
    compiler = script(project / "fake-cc", FAKE_COMPILER)
    done = run(project, sys.executable, "setup.py", "build_ext", "--inplace", CC=compiler, JOBS="1")
    assert [line for line in done.stderr.splitlines() if " of 2 " in line] == ["translated 2 of 2 modules", "compiled 2 of 2 modules"]


def test_no_module_is_begun_after_one_has_failed(project):
    no_signal = "0"
    assert build(project, MISHAP=no_signal, VICTIM="*/_cython.o") == []
    assert "one.o" not in (project / "outputs").read_text()


def test_a_missing_compiler_is_named_before_the_translation(project):
    pytest.importorskip("Cython")
    assert "absent-cc does not work" in run(project, sys.executable, "setup.py", "build_ext", CC="absent-cc").stderr
    assert not list(project.rglob("*.c"))


@pytest.mark.parametrize(
    ("defect", "message"),
    [
        ("sys.version_info = (3, 13)", "3.14 or newer"),
        ("sys.modules['ensurepip'] = None", "-venv"),
        ("sysconfig.get_path = lambda name: 'absent'", "absent lacks Python.h"),
        ("sysconfig.get_config_var = lambda name: 'absent-cc'", "absent-cc"),
    ],
)
def test_make_names_what_is_missing_before_it_makes_anything(project, defect, message):
    python = script(project / "python", f'#!/bin/sh\nexec {sys.executable} -c "import sys, sysconfig; {defect}; $2"\n')
    done = run(project, "make", "run", f"PYTHON={python}", CC="")
    assert message in done.stderr.splitlines()[0]
    assert not (project / ".venv").exists()


def test_make_finishes_and_keeps_an_environment_that_it_has_not_made(project):
    venv.create(project / ".venv", symlinks=True)
    [packages] = project.glob(".venv/lib/*/site-packages")
    (packages / "mine.py").touch()
    (packages / "half-1.0.dist-info").mkdir()
    assert "is not used" not in run(project, "make", "run").stderr
    assert run(project, ".venv/bin/pip", "--version").returncode == 0
    assert not (packages / "half-1.0.dist-info").exists()
    assert "PYTHON=another is not used" in run(project, "make", "run", "PYTHON=another").stderr
    run(project, "make", "clean")
    assert (packages / "mine.py").exists()


def test_make_replaces_a_deleted_environment_and_removes_its_own(project):
    (project / ".build").mkdir()
    for stamp in ("venv", "link", "build"):
        (project / ".build" / stamp).touch()
    run(project, "make", "run", CFLAGS='-I"my headers"')  # the check of the compiler must not split a quoted flag
    assert (project / ".venv/bin/pip").exists()
    run(project, "make", "clean")
    assert not (project / ".venv").exists()


@pytest.mark.parametrize(("cores", "jobs", "workers"), [(3, "", 3), (64, "", 8), (2, "20", 20)])
def test_the_tests_have_at_most_eight_workers_by_default(project, cores, jobs, workers):
    script(project / "nproc", f"#!/bin/sh\necho {cores}\n")
    done = run(project, "make", "--dry-run", "test", JOBS=jobs, PATH=f"{project}:{os.environ['PATH']}")
    assert f" -n {workers} " in done.stdout


def test_an_import_of_uncompiled_sources_names_their_folder(project):
    shutil.copy(ROOT / "kubesim/_core/__init__.py", project / "kubesim/_core")
    assert f"the sources in {project}, which are not compiled" in run(project, sys.executable, "-S", "-c", "import kubesim._core").stderr
