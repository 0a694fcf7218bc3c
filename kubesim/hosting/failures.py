"""Tracks the work of a program that keeps failing. Such a program ends in the same state with and without faults, and so would pass."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from kubesim.api.problems import Problem
from kubesim.errors import is_quit
from kubesim.kernel.time import MINUTE, SECOND

FAILING, FAILED = "failing", "failed"  # the codes of a failure that lasts, and of one that may only be waiting for something
FAILURES_MAX = 3  # this many failures, with no success after them, are serious
MESSAGE_CHARS_MAX = 300
STREAKS_MAX = 10_000
CAUSE_NS_MAX = SECOND  # a fault is taken for the cause of an error that is logged within this virtual time
FIRST_MESSAGES_MAX = 2  # work may wait for something before it meets its bug
KOPF_OUTCOME = re.compile(
    r"(?:\[(?P<object>[^]\s]+)\] )?(?P<work>(?:Handler|Timer|Daemon) '(?P<name>[^']+)') (?P<outcome>succeeded|failed.*)"
)
# What controller-runtime, client-go's controllers and Python log when a reconcile fails, and the level of other errors in common formats.
_RECONCILE_ERROR = re.compile(r"Reconciler error|Unhandled Error|[Ee]rror syncing|^Traceback \(most recent call last\)")
_ERROR_LEVEL = re.compile(r'^E\d{4} |^(?:\S+\s+){0,3}\W?ERROR\b|"level": ?"(?:error|ERROR)"|\blevel=(?:error|ERROR)\b')
_EXCEPTION = re.compile(r"^[\w.]*(?:Error|Exception)\b.*", re.MULTILINE)  # the line that ends a traceback
_OBJECT_NAME = re.compile(r'\bname"?[:=] ?"([^"]+)"')


def failed_assertion(error: BaseException | None) -> BaseException | None:
    """Return the failed ``assert`` or ``pytest.fail`` that an error is, contains or was raised from; or None.

    Quitting a debugger and ``pytest.exit`` count too, since they must reach the test in the same way.
    """
    if error is None or isinstance(error, AssertionError) or type(error).__name__ == "Failed" or is_quit(error):
        return error
    inner = error.exceptions if isinstance(error, BaseExceptionGroup) else [error.__cause__ or error.__context__]
    return next(filter(None, map(failed_assertion, inner)), None)


def _error_parts(text: str) -> list[str]:
    """Return the first line of a logged error, and the exception of its traceback if it has one."""
    first_line, _, traceback = text.strip().partition("\n")
    return [each[:MESSAGE_CHARS_MAX] for each in (first_line, *_EXCEPTION.findall(traceback)[-1:])]


def error_summary(text: str) -> str:
    """Return the parts of a logged error on one line."""
    first_line, *exception = _error_parts(text)
    return f"{first_line} ({exception[0]})" if exception else first_line


def is_logged_error(line: str) -> bool:
    """Whether a line of a command's output is an error, other than a failed reconcile, which the command retries."""
    return bool(_ERROR_LEVEL.search(line)) and not _RECONCILE_ERROR.search(line)


@dataclass(slots=True)
class _Streak:
    """The failures of one piece of work since its last success."""

    symptom: str
    first_ns: int
    last_ns: int
    count: int = 0
    message: str = ""
    output: str = ""  # the message, but with its exception on a line of its own, as the program has logged it
    retry_ns: int = 0  # the longest time between two of them
    ends_silently: bool = False  # a success is not reported, and shows only as a retry that logs no error
    follows_fault: bool = False  # whether the last one was logged just after the program had met a fault
    first_messages: dict[str, str] = field(default_factory=dict)  # distinct ones, each with its output

    @property
    def earlier_messages(self) -> list[str]:
        """The first messages that differ from the last."""
        return [each for each in self.first_messages if each != self.message]

    @property
    def beginning(self) -> str:
        """How the work failed before its last message, or "". A retry often fails only with 409, for what the first attempt has created."""
        return "; then it ".join(self.earlier_messages)


class StreakReport(NamedTuple):
    """The problem of a streak, with the parts of its message."""

    problem: Problem
    attempts: tuple[str, ...]  # the output of the first failures, and of the last
    without_count: str  # the message without the number of failures


class Failures:
    """The failure streaks of the program ``name``, by the kind of work and its object.

    ``now_ns`` reads the program's clock, by which it retries. ``virtual_ns`` reads the cluster's clock, and defaults to ``now_ns``.
    A fault's age is measured on the cluster's clock, since all of a command's errors in a virtual hour may fall into one real second.
    """

    def __init__(self, name: str, now_ns: Callable[[], int], virtual_ns: Callable[[], int] | None = None) -> None:
        self.lasting_ns = MINUTE  # work that fails for a shorter time may only be waiting for something
        self._name = name
        self._now_ns = now_ns
        self._virtual_ns = virtual_ns or now_ns
        self._streaks: dict[tuple[str, str], _Streak] = {}
        self._has_succeeded: set[str] = set()
        self._last_fault_ns: int | None = None

    def on_fault(self) -> None:
        """Note that a fault has just hit a request, a watch or the connection of the program."""
        self._last_fault_ns = self._virtual_ns()

    def fail(
        self, work: str, subject: str, message: str, symptom: str = "reconcile", ends_silently: bool = False, output: str = ""
    ) -> None:
        """Record that ``work``, such as "the reconcile", has failed for the object ``subject``."""
        now_ns, streak = self._now_ns(), self._streaks.pop((work, subject), None)
        # A failure that an event has triggered between two retries doubles the back-off too, so the next gap can be four times as long.
        if streak is None or self._is_over(streak, gaps=5):
            streak = _Streak(symptom, now_ns, now_ns)
        streak.retry_ns = max(streak.retry_ns, now_ns - streak.last_ns)
        streak.last_ns = now_ns
        streak.message = message[:MESSAGE_CHARS_MAX]
        streak.output = output if output and len(message) <= MESSAGE_CHARS_MAX else streak.message
        streak.ends_silently = ends_silently
        is_fault_recent = self._last_fault_ns is not None and self._virtual_ns() - self._last_fault_ns < CAUSE_NS_MAX
        streak.follows_fault = ends_silently and is_fault_recent
        streak.count += 1
        if len(streak.first_messages) < FIRST_MESSAGES_MAX:
            streak.first_messages[streak.message] = streak.output
        if len(self._streaks) < STREAKS_MAX:
            self._streaks[work, subject] = streak

    def succeed(self, work: str, subject: str) -> None:
        """End a streak."""
        self._has_succeeded.add(work)
        self._streaks.pop((work, subject), None)

    def is_failing(self, work: str, subject: str) -> bool:
        """Whether there is a streak."""
        return (work, subject) in self._streaks

    def read_line(self, line: str) -> None:
        """Record the outcome that a line of the program's log reports, if any."""
        if not self.read_kopf_line(line) and ((is_reconcile := _RECONCILE_ERROR.search(line)) or _ERROR_LEVEL.search(line)):
            work, symptom = ("the reconcile", "reconcile") if is_reconcile else ("its work", "log")
            name = _OBJECT_NAME.search(line)
            error_start = max(line.rfind('"error"'), line.rfind("err="), 0)
            self.fail(work, name[1] if name else "", f"logged {line[error_start:]}", symptom, ends_silently=True)

    def read_kopf_line(self, line: str, traceback: str = "") -> bool:
        """Record the outcome of a kopf handler, and return whether the line has one. Only the traceback has an exception's type."""
        found = KOPF_OUTCOME.search(line)
        if found is not None and found["outcome"] == "succeeded":
            self.succeed(found["work"], found["object"] or "an object")
        elif found is not None:
            text = found["outcome"]
            if "exception" in text:  # otherwise the handler has failed on purpose, and may only quote a traceback
                text += f"\n{traceback}"
            output = "\n".join(_error_parts(text))
            self.fail(found["work"], found["object"] or "an object", error_summary(text), found["name"], output=output)
        return found is not None

    def on_deleted(self, name: str) -> None:
        """Keep the streaks of an object that is deleted while it fails: the silence that follows is no success."""
        for (_, subject), streak in self._streaks.items():
            if subject == name and not self._is_over(streak) and self._is_lasting(streak):
                streak.ends_silently = False

    def _is_over(self, streak: _Streak, gaps: int = 3) -> bool:
        """Whether a retry is overdue. A back-off at most doubles; jitter adds to that, and the first delay is unknown."""
        patience_ns = gaps * streak.retry_ns + SECOND if streak.count > 1 else 2 * self.lasting_ns
        return streak.ends_silently and self._now_ns() - streak.last_ns > patience_ns

    def _is_lasting(self, streak: _Streak) -> bool:
        return streak.count >= FAILURES_MAX and streak.last_ns - streak.first_ns >= self.lasting_ns

    def beginnings(self) -> list[str]:
        """Return how each streak began, unless it has always failed alike. The one with the latest failure is last."""
        return [each.beginning for each in self._streaks.values() if each.beginning and not self._is_over(each)]

    def lasting_problem(self) -> Problem | None:
        """Return one problem for all the streaks that last, or None. It describes the one with the latest failure."""
        lasting = [each for each in self.problems() if each.code == FAILING]
        if not lasting:
            return None
        others = f"; {len(lasting) - 1} more fail too" if len(lasting) > 1 else ""
        return Problem(self._name, lasting[-1].message + others)

    def problems(self) -> list[Problem]:
        """Return a problem for each streak, with the code ``FAILING`` or ``FAILED``. Its ``label`` is a short name of what fails."""
        return [each.problem for each in self.reports(lambda *_: False, must_last=False)]

    def reports(self, is_excused: Callable[[str, str, str, bool], bool], must_last: bool) -> Iterator[StreakReport]:
        """Yield a report for each streak.

        ``is_excused`` gets that label, the object, the last message and whether that was logged just after a fault. It returns whether
        to leave the streak out. With ``must_last``, a brief streak is never ``FAILING``.
        """
        for (work, subject), streak in self._streaks.items():
            if self._is_over(streak) or (streak.ends_silently and streak.count < FAILURES_MAX):
                continue
            if is_excused(streak.symptom, subject, streak.message, streak.follows_fault):
                continue
            # A kopf handler that raises and has never succeeded for any object is broken, however briefly it has failed.
            is_broken = work.startswith(("Handler", "Timer")) and work not in self._has_succeeded and "exception" in streak.message
            is_failing = self._is_lasting(streak) or (is_broken and not must_last)
            what = f"{work} of {subject}" if subject else work
            at_first = f"at first it {streak.beginning}; " if streak.beginning else ""
            lead = f"{self._name} keeps failing: {what} failed"
            course = f"{at_first}at last it {streak.message}"
            message = f"{lead} {streak.count} time(s); {course}"
            problem = Problem(self._name, message, label=streak.symptom, code=FAILING if is_failing else FAILED)
            earlier_outputs = [streak.first_messages[each] for each in streak.earlier_messages]
            yield StreakReport(problem, (*earlier_outputs, streak.output), f"{lead}; {course}")
