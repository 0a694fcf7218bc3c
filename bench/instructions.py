"""Instructions that small workloads execute, in the work tree and at a commit. It shows a loss of 1 %, which timing cannot."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import click

from bench.counted import COUNTED
from bench.figures import ROOT, markdown

NOISE = 0.01  # counts move with the addresses of objects, by which some tables of Python are hashed
BUILDS = ROOT / ".build" / "commits"
PACKAGE_FILES = ("kubesim", "setup.py", "pyproject.toml", "README.md", "LICENSE")  # without bench/: both sides run the same workloads
CHILD = "import sys; from bench.counted import print_counts; print_counts(*sys.argv[1:])"


class CannotCount(click.ClickException):
    """There is no verdict. The exit status 1 is kept for a loss."""

    exit_code = 2


class Counts(NamedTuple):
    """The instructions of one workload on both sides."""

    base: int
    work_tree: int

    @property
    def change(self) -> float:
        """The share of instructions that the work tree adds."""
        return self.work_tree / self.base - 1

    @property
    def verdict(self) -> str:
        """One of "same", "loss" and "gain"."""
        if abs(self.change) <= NOISE:
            return "same"
        return "loss" if self.change > 0 else "gain"


def run(what: str, command: list[str], folder: Path, environment: dict[str, str] | None = None) -> str:
    """Run a command in a folder, and return its output. Raises CannotCount."""
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise CannotCount(f"cannot {what}:\n{done.stderr[-2000:]}")
    return done.stdout


def built_tree(commit: str) -> Path:
    """Return a folder with the package of a commit, which is compiled for this interpreter once."""
    full_hash = run(f"find the commit {commit}", ["git", "rev-parse", "--verify", f"{commit}^{{commit}}"], ROOT).strip()
    tree = BUILDS / f"{full_hash}-{sys.implementation.cache_tag}"
    if not (tree / "built").exists():
        click.echo(f"building {commit} in {tree}", err=True)
        tree.mkdir(parents=True, exist_ok=True)
        run(f"read {commit}", ["git", "archive", f"--output={tree}/source.tar", full_hash, *PACKAGE_FILES], ROOT)
        run(f"unpack {commit}", ["tar", "-xf", "source.tar"], tree)
        run(f"build {commit}", [sys.executable, "setup.py", "build_ext", "--inplace"], tree)
        (tree / "built").touch()
    return tree


def count(tree: Path, names: tuple[str, ...]) -> dict[str, int]:
    """Return the instructions of each workload with the kubesim of a folder."""
    run("compile the bytecode", [sys.executable, "-m", "compileall", "-q", "kubesim"], tree)
    environment = os.environ | {"PYTHONHASHSEED": "0", "OPENBLAS_NUM_THREADS": "1", "PYTHONPATH": f"{tree}{os.pathsep}{ROOT}"}
    with tempfile.TemporaryDirectory() as folder:
        valgrind = ["valgrind", "--quiet", "--tool=cachegrind", "--cache-sim=no", "--vgdb=no", f"--cachegrind-out-file={folder}/%p"]
        output = run(f"count in {tree}", [*valgrind, sys.executable, "-P", "-c", CHILD, folder, *names], tree, environment)
    return dict(map(json.loads, output.splitlines()))


def report(results: dict[str, Counts], base: str, as_json: bool) -> str:
    """Return the counts and their verdicts as a table, or as JSON."""
    if as_json:
        return json.dumps({name: {**counts._asdict(), "verdict": counts.verdict} for name, counts in results.items()}, indent=2)
    rows = [(name, f"{each.base:,}", f"{each.work_tree:,}", f"{each.change:+.2%}", each.verdict) for name, each in results.items()]
    return markdown(("workload", base, "work tree", "change", "verdict"), rows)


@click.command()
@click.argument("names", nargs=-1, type=click.Choice(list(COUNTED)))
@click.option("--base", default="HEAD", show_default=True, metavar="COMMIT", help="The commit to compare with.")
@click.option("--json", "as_json", is_flag=True, help="Print the counts as JSON.")
def main(names: tuple[str, ...], base: str, as_json: bool) -> None:
    """Count the instructions of the named workloads, or of all. Exit with 1 if one needs over 1 % more than at the base.

    Example: python -m bench instructions --base main rollout
    """
    if not shutil.which("valgrind"):
        raise CannotCount("valgrind is not on PATH; install it, as with apt-get install valgrind")
    names = names or tuple(COUNTED)
    trees = (built_tree(base), ROOT)
    click.echo(f"counting {', '.join(names)}", err=True)
    with ThreadPoolExecutor() as pool:
        before, after = pool.map(lambda tree: count(tree, names), trees)
    results = {name: Counts(before[name], after[name]) for name in names}
    click.echo(report(results, base, as_json))
    if any(counts.verdict == "loss" for counts in results.values()):
        sys.exit(1)
