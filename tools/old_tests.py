"""Run the tests and the manual's examples of an earlier commit, unchanged, against the kubesim of this checkout.

Example: ``python -m tools.old_tests d2db8fee -n 2 tests/docs``. The arguments after the commit go to pytest, whose exit status is returned.

A change can adapt today's tests along with the code, and so hide that it breaks a program. It cannot adapt the old tests. Some of these
import internal names or pin digests, and may fail. A failure that involves a public name or a command breaks compatibility, unless the old
result was wrong.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def lay_out(commit: str, folder: Path) -> None:
    """Write the files of a commit into a folder, with a link to this checkout's package in place of its own."""
    # The pathspec ":!kubesim" excludes that folder.
    archive = subprocess.check_output(["git", "archive", commit, "--", ".", ":!kubesim"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    (folder / "kubesim").symlink_to(ROOT / "kubesim")


def requirements_of_tests(checkout: Path) -> set[str]:
    """Return the packages of a checkout's extra ``test``, apart from kubesim's own extras."""
    project = tomllib.loads((checkout / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    requirements = project["optional-dependencies"].get("test", [])
    return {each for each in requirements if not each.startswith("kubesim")}


def install_dropped_packages(old_checkout: Path) -> None:
    """Install what the old tests need and today's do not, since a missing package would look like a break."""
    if dropped := requirements_of_tests(old_checkout) - requirements_of_tests(ROOT):
        subprocess.run([sys.executable, "-m", "pip", "install", "-qq", "--disable-pip-version-check", *sorted(dropped)], check=True)


def main() -> int:
    """Parse the command line, and run pytest."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit")
    parser.add_argument("pytest_arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    # The tests look for third-party data beside their own checkout, which is now a temporary folder.
    environment = {"KUBESIM_EXTERNAL": str(ROOT.parent / "shared"), **os.environ}
    # The tests turn warnings into errors, but a release may add a warning.
    pytest = [sys.executable, "-m", "pytest", "-W", "default::UserWarning", "--continue-on-collection-errors"]
    with tempfile.TemporaryDirectory(prefix="kubesim-old-tests-") as folder:
        try:
            lay_out(options.commit, Path(folder))
        except subprocess.CalledProcessError:
            parser.error(f"cannot read the commit {options.commit}")
        install_dropped_packages(Path(folder))
        return subprocess.call([*pytest, *options.pytest_arguments], cwd=folder, env=environment)


if __name__ == "__main__":
    sys.exit(main())
