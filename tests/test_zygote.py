"""A forked child behaves like a new interpreter, and the tests start in the order that keeps the cores busy."""

import os
import signal
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests import zygote
from tests.order import in_starting_order

PROGRAM = """
import atexit, os, sys
atexit.register(print, "at exit")
print(__name__, sys.argv[1:], os.getcwd(), os.environ["WORD"], "HOME" in os.environ, os.path.abspath(sys.path[0]), sys.stdin.read())
sys.exit("the end")
"""


@pytest.mark.parametrize("arguments", [["program.py"], ["-m", "program"], ["-c", PROGRAM]], ids=["file", "module", "code"])
@pytest.mark.slow
def test_a_forked_child_does_what_a_new_one_does(arguments, tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    command = [sys.executable, *arguments, "-x"]
    options = {"cwd": tmp_path, "env": {"WORD": "one"}, "stdin": subprocess.DEVNULL}
    new = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    forked = zygote.run(command, **options)
    assert (forked.returncode, forked.stdout, forked.stderr) == (1, new.stdout, "the end\n")


@pytest.mark.slow
def test_a_child_has_its_modules_and_ends_by_a_signal_to_its_group():
    code = "import sys; print('kubesim.cli.main' in sys.modules, flush=True); input()"
    with zygote.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as child:
        assert child.stdout.readline() == b"True\n"
        with pytest.raises(subprocess.TimeoutExpired):
            child.wait(0)
        os.killpg(child.pid, signal.SIGKILL)
        assert child.wait() == -signal.SIGKILL


def test_waiting_tests_lead_the_first_share_long_ones_the_second_and_forking_ones_the_third():
    names = ["a", "b", "tests/docs/c", "d", "tests/go/e", "waits", "tests/whatif/f"]
    items = [SimpleNamespace(nodeid=name, get_closest_marker=name.__eq__) for name in names]
    assert [item.nodeid for item in in_starting_order(items, 3)] == ["waits", "a", "tests/go/e", "tests/docs/c", "b", "tests/whatif/f", "d"]


def test_tests_of_servers_follow_those_that_wait():
    items = [SimpleNamespace(nodeid=name, get_closest_marker=name.__eq__) for name in ["a", "tests/server/b", "waits"]]
    assert [item.nodeid for item in in_starting_order(items, 1)] == ["waits", "tests/server/b", "a"]
