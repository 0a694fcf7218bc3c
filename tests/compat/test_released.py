"""What the releases offered keeps working, and what they stored still opens."""

import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from kubesim._moved import MOVED, MOVED_NAMES


@pytest.mark.parametrize("checker", ["check_surface.py", "check.py"])
def test_the_released_api_and_data_directories(checker):
    command = [sys.executable, Path(__file__).with_name(checker), Path(sys.executable).with_name("kubesim")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0 and done.stdout.endswith(" passed, 0 failed\n"), done.stdout + done.stderr


def test_moved_modules_keep_their_old_names():
    assert [old for old, new in MOVED.items() if import_module(old) is not import_module(new)] == []


def test_moved_names_stay_in_their_old_modules():
    for old, new, names in MOVED_NAMES:
        old, new = import_module(f"kubesim.{old}"), import_module(f"kubesim.{new}")
        assert all(getattr(old, name) is getattr(new, name) for name in names.split())
        assert not hasattr(old, "never_defined")
