"""What the releases offered keeps working, and what they stored still opens."""

import sys
from importlib import import_module
from pathlib import Path

import pytest

import kubesim
from kubesim._moved import MOVED
from tests import zygote


@pytest.mark.slow
@pytest.mark.parametrize(
    ("checker", "arguments"), [("check_surface.py", []), ("on_own_ports.py", [zygote.KUBESIM])], ids=["check_surface.py", "check.py"]
)
@pytest.mark.usefixtures("hypothesis_caches")
def test_the_released_api_and_data_directories(checker, arguments):
    done = zygote.run_forking(Path(__file__).with_name(checker), *arguments)
    assert done.returncode == 0 and done.stdout.endswith(" passed, 0 failed\n"), done.stdout + done.stderr


def test_moved_modules_keep_their_old_names_and_warn():
    for old, new in MOVED.items():
        sys.modules.pop(old, None)
        with pytest.warns(DeprecationWarning) as caught:
            assert import_module(old) is import_module(new)
        assert f"{old} has moved to {new}" in [str(each.message) for each in caught]


@pytest.mark.filterwarnings("ignore:.* has moved to")
@pytest.mark.parametrize("old", MOVED)
def test_a_moved_module_is_an_attribute_of_its_former_package(old):
    package_name, _, name = old.rpartition(".")
    package = import_module(package_name)
    vars(package).pop(name, None)  # an earlier import by the old name has set it
    assert getattr(package, name) is import_module(MOVED[old])


def test_kubesim_imports_no_module_by_an_old_name():
    texts = {path: path.read_text() for path in Path(kubesim.__file__).parent.rglob("*.py")}
    assert [(path.name, old) for path, text in texts.items() for old in MOVED if f"from {old} import" in text] == []
