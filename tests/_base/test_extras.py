"""Without an extra, the error names it and the command that installs it."""

import re
import subprocess
import sys
from importlib.metadata import packages_distributions, requires

import pytest

from kubesim._base.extras import package_of, require

SERVER = ("uvicorn", "httptools", "uvloop", "cryptography", "jwt")
FIXTURE = "import pytest; sys.exit(pytest.main('-q --tb=line --assert=plain -p kubesim.testing.plugin test_first.py'.split()))"
COMMAND = "from kubesim.cli.main import entry; sys.argv[1:] = {!r}.split(); entry()"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("extra", "packages", "program"),
    [
        ("server", SERVER, FIXTURE),
        ("server", SERVER, COMMAND.format("serve")),
        ("server", SERVER, "from kubesim.server.embedded import Embedded"),
        ("hypothesis", ["hypothesis"], "from kubesim.testing import QuorumMachine"),
        ("hypothesis", ["hypothesis"], "from kubesim.testing.strategies import pods"),
        ("gym", ["gymnasium"], "import kubesim.studies.environment"),
    ],
    ids=["fixture", "serve", "embedded", "machine", "strategies", "environment"],
)
def test_the_error_names_the_command(extra, packages, program, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_first.py").write_text("def test_first(kubesim):\n    pass\n")
    hide = f"import sys; sys.modules.update(dict.fromkeys({packages!r}))\n"
    done = subprocess.run([sys.executable, "-c", hide + program], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode and f'-m pip install "kubesim[{extra}]"' in done.stdout + done.stderr


def test_a_missing_module_of_our_own_is_not_blamed_on_an_extra():
    with pytest.raises(ModuleNotFoundError, match=r"^No module named 'kubesim.absent'$"):
        require("kubesim.absent", "server")


@pytest.mark.slow
@pytest.mark.parametrize(
    "program", [COMMAND.format("serve"), COMMAND.format("envtest --dir assets"), "from kubesim.server.embedded import Embedded"]
)
def test_pyjwt_is_called_by_its_name(program, tmp_path):
    hide = "import sys; sys.modules['jwt'] = None\n"
    done = subprocess.run([sys.executable, "-c", hide + program], cwd=tmp_path, capture_output=True, text=True, check=False, timeout=60)
    assert "PyJWT" in done.stderr.splitlines()[-1]


@pytest.mark.slow
def test_the_modules_of_each_dependency_lead_to_its_package():
    runtime_requirements = [each for each in requires("kubesim") if not re.search("extra == .(test|check|docs)", each)]
    dependencies = {re.match(r"[\w-]+", each)[0].lower() for each in runtime_requirements}
    named = {}  # package -> the names that errors would give it
    for module, packages in packages_distributions().items():
        for package in dependencies.intersection(each.lower().replace("_", "-") for each in packages):
            named.setdefault(package, set()).add(package_of(f"{module}.part").lower())
    assert "pyyaml" in named
    assert [package for package, names in named.items() if package not in names] == []
