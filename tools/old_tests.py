"""Run the tests and the manual's examples of an earlier commit, unchanged, against the kubesim of this checkout.

Example: ``python -m tools.old_tests d2db8fee -n 2 tests/docs``. The arguments after the commit go to pytest, whose exit status is returned.

A change can adapt today's tests along with the code, and so hide that it breaks a program. It cannot adapt the old tests. Some of these
import internal names or pin digests, and may fail. A failure that involves a public name or a command breaks compatibility, unless the old
result was wrong.

An internal module that has moved is imported from its new place, and one that has gone from its old source. A module path that the old
manual names gets no such help. Nor do the processes that a test starts.
"""

import argparse
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PLUGIN = Path(__file__).with_name("old_tests_plugin.py")


def lay_out(commit: str, folder: Path) -> None:
    """Write the files of a commit into a folder, with a link to this checkout's package in place of its own."""
    # The pathspec ":!kubesim" excludes that folder.
    archive = subprocess.check_output(["git", "archive", commit, "--", ".", ":!kubesim"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    (folder / "kubesim").symlink_to(ROOT / "kubesim")


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, encoding="utf-8")


def module_name(path: str) -> str:
    """Return ``kubesim.api`` for ``kubesim/api.py`` and for ``kubesim/api/__init__.py``."""
    return ".".join(Path(path).with_suffix("").parts).removesuffix(".__init__")


def public_paths(old_checkout: Path) -> set[str]:
    """Return the dotted names in a checkout's manual, and the packages above them."""
    paths = set()
    for page in (old_checkout / "docs").rglob("*.md"):
        # A name that is called is no module: ``kubesim.cluster.apply(...)`` uses the fixture ``kubesim``.
        for name in re.findall(r"\bkubesim(?:\.\w+\b(?!\())+", page.read_text(encoding="utf-8")):
            parts = name.split(".")
            paths.update(".".join(parts[: end + 1]) for end in range(len(parts)))
    return paths


def add_plugin(commit: str, old_checkout: Path) -> None:
    """Write the plugin into the old checkout, with its table of former modules, and the sources of the removed ones."""
    sources = ["kubesim/*.py", "kubesim/*.pyx"]
    present = {module_name(path) for path in git("ls-files", "--", *sources).splitlines()}
    left_alone = present | public_paths(old_checkout)
    moved = {}
    removed = {}
    # -l0 lifts git's limit on the number of files among which it looks for renames.
    for line in git("diff", "--name-status", "--find-renames", "-l0", "--diff-filter=DR", commit, "--", *sources).splitlines():
        status, old_path, *new_path = line.split("\t")
        name = module_name(old_path)
        if name in left_alone:
            continue
        if status.startswith("R"):
            moved[name] = module_name(new_path[0])
        elif old_path.endswith(".py"):
            copy = old_checkout / ".removed" / old_path
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(git("show", f"{commit}:{old_path}"), encoding="utf-8")
            removed[name] = str(copy)
    (old_checkout / "former_modules.json").write_text(json.dumps({"moved": moved, "removed": removed}), encoding="utf-8")
    shutil.copy(PLUGIN, old_checkout)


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
    pytest = [sys.executable, "-m", "pytest", "-p", PLUGIN.stem, "-W", "default::UserWarning", "--continue-on-collection-errors"]
    with tempfile.TemporaryDirectory(prefix="kubesim-old-tests-") as folder:
        try:
            lay_out(options.commit, Path(folder))
        except subprocess.CalledProcessError:
            parser.error(f"cannot read the commit {options.commit}")
        add_plugin(options.commit, Path(folder))
        install_dropped_packages(Path(folder))
        return subprocess.call([*pytest, *options.pytest_arguments], cwd=folder, env=environment)


if __name__ == "__main__":
    sys.exit(main())
