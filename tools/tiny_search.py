"""Search tiny replays or clusters for crashes, hangs and broken invariants: ``python -m tools.tiny_search --cases 20000``.

``tests/property/studies/replay_cases.py`` draws a case from each seed, and ``replay_checks.py`` beside it has the claims. With
``--clusters``, those of ``tests/property/clusters`` take their place, and with ``--failed-calls`` those of
``tests/property/failed_calls``. ``--plain-queue``, ``--neutral-changes`` and ``--cautious-flags`` search the batch queues with
``tests/property/queues``. The cases run in a forked process, and a new one takes over from one that crashes or hangs. The checked build
also shows a read that is out of bounds.

The search prints each new kind of failure when it occurs. At the end it prints the counts, and the smallest case of each kind that it can
find. ``--shrink SEED`` does only that. A failure gives the exit status 1.
"""

import argparse
import gc
import json
import mmap
import os
import re
import resource
import secrets
import signal
import sys
import traceback
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import kubesim
from tests.property.studies.replay_cases import draw_case, smaller_cases
from tests.property.studies.replay_checks import check_case

HANG = "hang"
HANG_CPU_SECONDS = 10  # most replays take milliseconds, and the slowest about a second
SHRINKING_HANG_CPU_SECONDS = 1  # shrinking meets a hang dozens of times
PROGRESS_CASES = 10_000  # replays between two lines of progress
CLUSTER_COST = 20  # a tiny cluster takes as long as so many replays
CLUSTER_PATIENCE = 3  # multiplies the CPU time after which a cluster counts as hanging
LATE_EVENT_PATIENCE = 6  # likewise for a run of 12 days, in which the scheduler retries a refused Pod every 5 minutes, as upstream does
SHOWN_SEEDS = 6  # of each kind of failure
DETAILS_MAX = 1500  # characters
KIND_TEXT_MAX = 100  # the characters of an error's message that tell its kind
NUMBER = re.compile(r"\d[\d.,]*")


Case = Any  # what a subject draws; it prints as the calls that repeat it


class Subject(NamedTuple):
    """What is searched."""

    draw_case: Callable[[int], Case]  # from a seed
    check_case: Callable[[Case], object]
    smaller_cases: Callable[[Case], Iterable[Case]]
    progress_cases: int = PROGRESS_CASES
    patience: float = 1


class Failure(NamedTuple):
    """How a case has failed. Failures with one cause mostly have one ``kind``."""

    kind: str
    details: str = ""


def failure_of(subject: Subject, case: Case) -> Failure | None:
    """Run a case in this process, and return None if it passes."""
    ignored: list[sys.UnraisableHookArgs] = []  # the errors of compiled functions that cannot raise
    sys.unraisablehook = ignored.append
    try:
        subject.check_case(case)
    except Exception as error:
        frame = traceback.extract_tb(error.__traceback__)[-1]
        place = f"{Path(frame.filename).name}:{frame.lineno}"
        # One line may raise the errors of several causes, but each assertion is one claim.
        first_line = str(error).partition("\n")[0]
        words = "" if isinstance(error, AssertionError) else " (" + NUMBER.sub("N", first_line)[:KIND_TEXT_MAX] + ")"
        return Failure(f"{type(error).__name__} at {place}{words}", str(error)[:DETAILS_MAX] or frame.line or "")
    return Failure(f"ignored {ignored[0].exc_type.__name__} in {ignored[0].object}") if ignored else None


def failures(subject: Subject, numbers: range, cpu_seconds: float) -> Iterator[tuple[int, Failure]]:
    """Run the case of each number in a child process, and yield those that fail."""
    position = memoryview(mmap.mmap(-1, 8)).cast("q")  # shared with the child, which writes the index of its present case
    while numbers:
        reader, writer = os.pipe()
        sys.stdout.flush()
        if (child := os.fork()) == 0:
            _run_child(subject, numbers, cpu_seconds * subject.patience, position, writer)
        os.close(writer)
        with open(reader, encoding="utf-8") as lines:
            for number, *failure in map(json.loads, lines):
                yield number, Failure(*failure)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        if status == 0:
            return
        yield numbers[position[0]], Failure(_kind_of_exit(status))
        numbers = numbers[position[0] + 1 :]


def _run_child(subject: Subject, numbers: range, cpu_seconds: float, position: memoryview, writer: int) -> NoReturn:
    try:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        for position[0], number in enumerate(numbers):
            signal.setitimer(signal.ITIMER_PROF, cpu_seconds)  # its signal has no handler, so it also ends a loop in compiled code
            if failure := failure_of(subject, subject.draw_case(number)):
                os.write(writer, json.dumps([number, *failure]).encode() + b"\n")
        os._exit(0)
    except BaseException:
        traceback.print_exc()
    os._exit(1)


def _kind_of_exit(status: int) -> str:
    if status == -signal.SIGPROF:
        return HANG
    return signal.Signals(-status).name if status < 0 else f"exit status {status}"


def isolated_failure_of(subject: Subject, case: Case, cpu_seconds: float) -> Failure | None:
    """As ``failure_of``, but in a child process."""
    found = list(failures(subject._replace(draw_case=lambda _: case), range(1), cpu_seconds))
    return found[0][1] if found else None


def shrink(subject: Subject, case: Case, failure: Failure) -> tuple[Case, Failure]:
    """Drop each part of a case that its kind of failure does not need."""
    cpu_seconds = SHRINKING_HANG_CPU_SECONDS if failure.kind == HANG else HANG_CPU_SECONDS
    needed_count = 0  # the leading parts that were needed. Trying them again after each step would mostly repeat that
    while True:
        candidates = list(enumerate(subject.smaller_cases(case)))
        for index, smaller in candidates[needed_count:] + candidates[:needed_count]:
            other = isolated_failure_of(subject, smaller, cpu_seconds)
            if other is not None and other.kind == failure.kind:
                case, failure = smaller, other
                needed_count = index
                break
        else:
            return case, failure


def explain(subject: Subject, seed: int, failure: Failure | None) -> None:
    """Print the shrunk case of a seed with its failure."""
    if failure is None:
        print(f"seed {seed} passes")
        return
    case, failure = shrink(subject, subject.draw_case(seed), failure)
    print(f"\nseed {seed}, shrunk: {failure.kind}: {failure.details}\n{case}", flush=True)


def search(subject: Subject, seeds: range, shrinks: bool) -> bool:
    """Run the cases of some seeds, and return whether none has failed."""
    found: dict[str, list[tuple[int, Failure]]] = defaultdict(list)
    for start in range(0, len(seeds), subject.progress_cases):
        if start:
            print(f"{start:,} cases from seed {seeds.start} on, {sum(map(len, found.values()))} failed", flush=True)
        for seed, failure in failures(subject, seeds[start : start + subject.progress_cases], HANG_CPU_SECONDS):
            if failure.kind not in found or failure.kind == HANG:  # each hang may have another cause
                print(f"case {seeds.index(seed) + 1:,}, seed {seed}: {failure.kind}: {failure.details:.200}", flush=True)
            found[failure.kind].append((seed, failure))
    for kind, entries in sorted(found.items()):
        print(f"{len(entries):4} x {kind} {[seed for seed, _ in entries[:SHOWN_SEEDS]]}")
    for entries in found.values() if shrinks else ():
        explain(subject, *entries[0])
    cpu_seconds = sum(os.times()[:4])
    print(f"tiny: {len(seeds):,} cases from seed {seeds.start} on in {cpu_seconds:.0f} CPU s, {sum(map(len, found.values()))} failed")
    return not found


def tiny_replays() -> Subject:
    """Also import what replays need before the first fork, so that no child repeats that."""
    jobs = [{"arrival": 0, "duration": 1, "cpu": 1}]
    _ = kubesim.replay(jobs, 1, queue="srtf").metrics
    _ = kubesim.replay(jobs, 1, mode="cluster").metrics
    _ = kubesim.replay(jobs, 1, autoscaler="karpenter", faults=[{"fault": "fail-node", "node": "node-1", "at": "1s"}]).metrics
    return Subject(draw_case, check_case, smaller_cases)


def tiny_clusters() -> Subject:
    """Also import what clusters need before the first fork."""
    from tests.property.clusters import cluster_cases, cluster_checks  # a search of replays need not import hypothesis

    cluster = kubesim.Cluster(1, control_planes=3, autoscaler="karpenter")
    cluster.fail_node("node-1")
    _ = cluster.results().metrics
    progress_cases = PROGRESS_CASES // CLUSTER_COST
    return Subject(cluster_cases.draw_case, cluster_checks.check_case, cluster_cases.smaller_cases, progress_cases, CLUSTER_PATIENCE)


def failed_calls() -> Subject:
    """These cases do not shrink. A failure names the call that has caused it."""
    from tests.property.failed_calls import cases

    return Subject(cases.draw_case, cases.check_case, lambda case: (), PROGRESS_CASES // CLUSTER_COST, CLUSTER_PATIENCE)


def plain_queues() -> Subject:
    """A kind of difference is the name of a queue."""
    from tests.property.queues import plain_cases

    plain_cases.replayed(plain_cases.draw_case(0))  # imports what these replays need before the first fork
    return Subject(plain_cases.draw_case, plain_cases.check_case, plain_cases.smaller_cases)


def neutral_changes() -> Subject:
    """A kind of difference is the name of a change."""
    from tests.property.queues import neutral_cases

    tiny_replays()  # imports what these replays need before the first fork
    return Subject(neutral_cases.draw_case, neutral_cases.check_case, neutral_cases.smaller_cases, patience=LATE_EVENT_PATIENCE)


def cautious_flags() -> Subject:
    """A kind of difference is the name of a flag."""
    from tests.property.queues import cautious_flags

    tiny_replays()  # imports what these replays need before the first fork
    return Subject(cautious_flags.draw_case, cautious_flags.check_case, cautious_flags.smaller_cases)


def main(arguments: Sequence[str]) -> int:
    """Search or shrink, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    subjects = parser.add_mutually_exclusive_group()
    subjects.add_argument("--clusters", dest="subject", action="store_const", const=tiny_clusters, help="search clusters, and not replays")
    subjects.add_argument("--failed-calls", dest="subject", action="store_const", const=failed_calls, help="fail one call, and go on")
    subjects.add_argument("--plain-queue", dest="subject", action="store_const", const=plain_queues, help="compare queues with their model")
    subjects.add_argument(
        "--neutral-changes", dest="subject", action="store_const", const=neutral_changes, help="change what has no effect"
    )
    subjects.add_argument("--cautious-flags", dest="subject", action="store_const", const=cautious_flags, help="turn off shortcuts")
    parser.set_defaults(subject=tiny_replays)
    parser.add_argument("--cases", type=int, default=5000, help="how many to run")
    parser.add_argument("--first", type=int, default=secrets.randbelow(10**12), help="the first seed; by default a random one")
    parser.add_argument("--no-shrinking", action="store_true", help="only list the failures")
    parser.add_argument("--shrink", type=int, nargs="+", metavar="SEED", help="explain the failures of these seeds, and do not search")
    options = parser.parse_args(arguments)
    if options.cases <= 0:
        parser.error(f"--cases is {options.cases}; expected more than 0")
    warnings.simplefilter("ignore")
    subject = options.subject()
    gc.freeze()
    if not options.shrink:
        return 0 if search(subject, range(options.first, options.first + options.cases), not options.no_shrinking) else 1
    found = {seed: isolated_failure_of(subject, subject.draw_case(seed), HANG_CPU_SECONDS) for seed in options.shrink}
    for seed, failure in found.items():
        explain(subject, seed, failure)
    return 1 if any(found.values()) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
