"""``make test-old`` runs old tests after a regrouping, and still shows the loss of a public path."""

import re
import subprocess
import sys

import pytest

from tools import old_tests

pytestmark = pytest.mark.slow

OLD_TESTS = """
import pytest

def test_moved_module():
    from kubesim import inner
    import kubesim.base.inner
    assert inner is kubesim.base.inner

def test_module_of_moved_package():
    from kubesim.proxy.modes import Mode
    import kubesim.network.modes
    assert Mode is kubesim.network.modes.Mode

def test_removed_module():
    from kubesim.legacy.picture import WIDTH
    assert WIDTH == 80

def test_module_that_became_a_package():
    from kubesim.grown import SIZE
    assert SIZE == "large"

@pytest.mark.filterwarnings("ignore::kubesim.RemovedWarning")
@pytest.mark.filterwarnings("ignore::kubesim.KeptWarning")
def test_filters():
    import kubesim, warnings
    warnings.warn("this would be an error", kubesim.KeptWarning)

def test_moved_public_module():
    import kubesim.shown

def test_removed_public_module():
    import kubesim.taught
"""

OLD_FILES = {
    "pyproject.toml": '[project.optional-dependencies]\n[tool.pytest.ini_options]\nfilterwarnings = ["error"]\n',
    "docs/reference/python.md": "::: kubesim.shown.Shown\n",
    "docs/guide.md": "from kubesim.taught import LESSON\nkubesim.inner()\n",
    "tests/test_old.py": OLD_TESTS,
    "kubesim/__init__.py": "class KeptWarning(Warning): ...\n",
    "kubesim/inner.py": "INNER = 1\n",
    "kubesim/grown.py": 'SIZE = "small"\n',
    "kubesim/shown.py": "class Shown: ...\n",
    "kubesim/taught.py": "LESSON = 1\n",
    "kubesim/proxy/__init__.py": '"""The proxy."""\n',
    "kubesim/proxy/modes.py": "class Mode: ...\n",
    "kubesim/legacy/__init__.py": '"""Old code."""\n',
    "kubesim/legacy/picture.py": "WIDTH = 80\n",
}


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def test_only_the_loss_of_a_public_path_fails_after_a_regrouping(tmp_path, monkeypatch, capfd):
    def git(command):
        subprocess.run(["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *command.split()], cwd=tmp_path, check=True)

    write(tmp_path, OLD_FILES)
    git("init -q")
    git("add .")
    git("commit -q --no-gpg-sign -m old")
    write(tmp_path, {"kubesim/base/__init__.py": "", "kubesim/grown/__init__.py": 'SIZE = "large"\n'})
    git("mv kubesim/inner.py kubesim/shown.py kubesim/base")
    git("mv kubesim/proxy kubesim/network")
    git("rm -qr kubesim/legacy kubesim/taught.py kubesim/grown.py")
    git("add .")
    monkeypatch.setattr(old_tests, "ROOT", tmp_path)
    monkeypatch.setattr(sys, "argv", ["old_tests", "HEAD", "-rf", "--color=no", "tests"])
    # The installed plugins would import the real package.
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")

    status = old_tests.main()

    output = capfd.readouterr().out
    assert status == pytest.ExitCode.TESTS_FAILED
    assert re.findall(r"FAILED \S+::(\w+)", output) == ["test_moved_public_module", "test_removed_public_module"]
    assert "2 failed, 5 passed" in output
