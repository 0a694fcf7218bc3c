"""Search narrow cases for the rare failures of convergence: ``python -m tools.narrow_search --seconds 600``.

A *narrow case* is one small workload, and a few steps that repeat the same faults and changes. ``tests/property/narrow/cases.py`` draws
it from a seed.

The search prints each new kind of failure when it occurs, and the counts at the end. ``--shrink SEED`` prints the fewest steps of that
seed's case that fail in the same way. A failure gives the exit status 1.
"""

import argparse
import re
import secrets
import signal
import sys
import time
import traceback
from collections import defaultdict
from dataclasses import replace

from kubesim import NotConverged
from tests.property.narrow.cases import Case, draw_case
from tests.property.narrow.running import run_case

CASE_CPU_SECONDS_MAX = 5
SHOWN_SEEDS = 6  # of each kind of failure
# What differs between failures with one cause: keys, quoted texts, lists, remarks in brackets, generated names and numbers.
DETAILS = re.compile(r"""\S+/\S*|"[^"]*"|'[^']*'|\[[^]]*\]|\([^)]*\)|\b[a-z]+-[-\w]*\d[-\w]*|(?<![A-Z\d])\d+""")


class TooSlow(BaseException):
    """A case has used up its CPU time. It is listed, but has not failed, since that depends on the machine."""


def give_up(*_: object) -> None:
    """End the current case. This handles the signal of the CPU timer."""
    raise TooSlow


def failure_of(case: Case) -> BaseException | None:
    """Run a case, and return its error, or None if it passes."""
    former_handler = signal.signal(signal.SIGPROF, give_up)
    signal.setitimer(signal.ITIMER_PROF, CASE_CPU_SECONDS_MAX)
    try:
        run_case(case)
    except (Exception, TooSlow) as error:
        return error
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, former_handler)
    return None


def kind_of(error: BaseException) -> str:
    """Return the first line of an error without its details, so that failures with one cause mostly count as one kind."""
    # The notes of a timeout name the retries or timers that keep the cluster busy.
    causes = getattr(error, "__notes__", []) if isinstance(error, NotConverged) else []
    first_line = (causes[0] if causes else str(error)).partition("\n")[0]
    return f"{type(error).__name__}: {DETAILS.sub('_', first_line):.160}"


def shrink(case: Case, kind: str) -> Case:
    """Drop each step that a kind of failure does not need. If it needs only the time that a step takes, replace the step with a wait."""
    for index in reversed(range(len(case.steps))):
        pause = replace(case.steps[index], operation="wait", arguments=())
        for replacement in ([], [pause]):
            shorter = case._replace(steps=case.steps[:index] + replacement + case.steps[index + 1 :])
            error = failure_of(shorter)
            if error is not None and kind_of(error) == kind:
                case = shorter
                break
    return case


def explain(seed: int) -> bool:
    """Print the shrunk case of a seed with its error. Return True if the case passes, and False if it fails."""
    case = draw_case(seed)
    error = failure_of(case)
    if error is None:
        print(f"seed {seed} passes")
        return True
    case = shrink(case, kind_of(error))
    print(f"seed {seed}: {case.options}", *case.objects, *case.steps, sep="\n  ")
    traceback.print_exception(failure_of(case), limit=-1, file=sys.stdout)
    return False


def search(first_seed: int, cpu_seconds: float) -> bool:
    """Run the cases of consecutive seeds, and return whether none has failed."""
    seeds_by_kind: dict[str, list[int]] = defaultdict(list)
    failed_seeds = []
    start = time.process_time()
    seed = first_seed
    while (spent := time.process_time() - start) < cpu_seconds:
        if error := failure_of(draw_case(seed)):
            kind = kind_of(error)
            if kind not in seeds_by_kind:
                print(f"after {spent:.0f} s, seed {seed}: {kind}", flush=True)
            seeds_by_kind[kind].append(seed)
            if not isinstance(error, TooSlow):
                failed_seeds.append(seed)
        seed += 1
    for kind, seeds in sorted(seeds_by_kind.items()):
        print(f"{len(seeds):4} x {kind} {seeds[:SHOWN_SEEDS]}")
    if failed_seeds:
        print(f"To shrink the first: python -m tools.narrow_search --shrink {failed_seeds[0]}")
    print(f"narrow: {seed - first_seed} cases in {spent:.0f} CPU s, {len(failed_seeds)} failed")
    return not failed_seeds


def main(arguments: list[str]) -> int:
    """Search or shrink, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=60.0, help="CPU time of the search")
    parser.add_argument("--first", type=int, default=secrets.randbelow(10**9), help="the first seed; by default a random one")
    parser.add_argument("--shrink", type=int, nargs="+", metavar="SEED", help="explain the failures of these seeds, and do not search")
    options = parser.parse_args(arguments)
    if options.seconds <= 0:
        parser.error(f"--seconds is {options.seconds:g}; expected more than 0")
    if options.shrink:
        verdicts = [explain(seed) for seed in options.shrink]
        return 0 if all(verdicts) else 1
    return 0 if search(options.first, options.seconds) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
