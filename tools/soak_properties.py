"""Run properties with one new seed after another: ``python -m tools.soak_properties --seconds 600``.

Each path runs in a process of its own, because what hypothesis draws also depends on the modules that are imported.
The path ``tools/narrow_search.py`` runs that search, and ``tests/determinism/shrunk.py`` the property of convergence with
one entry in every cache.
A failure is printed with the command that repeats it, and gives the exit status 1.
"""

import argparse
import os
import secrets
import shlex
import subprocess
import sys
import time
from pathlib import Path

from tests.suites import SEEDED_PROPERTIES, other_properties

ROOT = Path(__file__).parent.parent
REPORT_LINES = 80
PYTHON = os.path.relpath(sys.executable, ROOT)
NARROW_SEARCH = "tools/narrow_search.py"
SHRUNK_CACHES = "tests/determinism/shrunk.py"
CONVERGENCE = "tests/property/test_convergence.py"
NARROW_CPU_SECONDS = 60
NARROW_CASES_MAX = 10**6  # of one search, so that the next seed repeats none


def command_of(path: str, profile: str, seed: int) -> list[str]:
    """Return the command that runs the tests of a path with one seed."""
    if path == NARROW_SEARCH:
        return [PYTHON, "-m", "tools.narrow_search", f"--seconds={NARROW_CPU_SECONDS}", f"--first={seed * NARROW_CASES_MAX}"]
    program = ["tests.determinism.shrunk", CONVERGENCE] if path == SHRUNK_CACHES else ["pytest", path]
    command = [PYTHON, "-m", *program, f"--hypothesis-profile={profile}", f"--hypothesis-seed={seed}"]
    return [*command, "--infrequent-gc", "-o", "faulthandler_timeout=7200"]  # shrinking a failure takes long


def passes(command: list[str], label: str) -> bool:
    """Run the command, and print its totals or its failure."""
    done = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    lines = done.stdout.splitlines()
    if done.returncode:
        print(*lines[-REPORT_LINES:], f"{label}: FAILED. To repeat it: {shlex.join(command)}", sep="\n", flush=True)
    else:
        totals = [line for line in lines if line.startswith(("hypothesis:", "faults:", "narrow:"))]
        print(f"{label}: passed", *totals, sep="; ", flush=True)
    return done.returncode == 0


def parse(arguments: list[str]) -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=600.0, help="wall time; the seed that is under way then is finished")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(10**9), help="the first seed; by default a random one")
    parser.add_argument("--profile", choices=("seeds", "soak"), default="seeds", help="soak draws ten times the examples of make test")
    default_paths = (*SEEDED_PROPERTIES, SHRUNK_CACHES, NARROW_SEARCH, *other_properties(ROOT))
    paths_help = "by default, the core properties, the correct machines, shrunk caches, the narrow search, and then the other properties"
    parser.add_argument("paths", nargs="*", default=default_paths, help=paths_help)
    options = parser.parse_args(arguments)
    if options.seconds <= 0:
        parser.error(f"--seconds is {options.seconds:g}; expected more than 0")
    return options


def main(arguments: list[str]) -> int:
    """Run at least one seed, and return the exit status."""
    options = parse(arguments)
    deadline = time.monotonic() + options.seconds
    seed, failures = options.seed, []
    while seed == options.seed or time.monotonic() < deadline:
        for path in options.paths:
            command = command_of(path, options.profile, seed)
            if not passes(command, f"seed {seed}, {path}"):
                failures.append(shlex.join(command))
        seed += 1
    print(f"seeds {options.seed} to {seed - 1}: {len(failures)} failed", *failures, sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
