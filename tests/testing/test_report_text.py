"""The text of a report of ``explore``, and how it is shortened."""

from types import SimpleNamespace

import pytest

from kubesim.api.problems import Problem
from kubesim.errors import CodedText
from kubesim.kernel.time import SECOND
from kubesim.testing import logs
from kubesim.testing.exploration import programs, timeline
from kubesim.testing.search.difference import Difference, FieldChange, PrintedDifference
from kubesim.testing.search.plan import Injection
from kubesim.testing.search.report import Finding, ReportData, Violation
from tests.testing.controllers.kit import make


def without_times(lines):
    return [line.rpartition("s ")[2].strip() for line in lines]


@pytest.mark.parametrize(
    ("count", "fault", "shown"),
    [
        (24, 20, [*range(24)]),
        (25, 6, [*range(12), "... 1 more", *range(13, 25)]),
        (25, 8, ["... 2 earlier", *range(2, 25)]),
        (40, 7, ["... 1 earlier", *range(1, 12), "... 16 more", *range(28, 40)]),
    ],
)
def test_a_long_timeline_keeps_the_first_fault_and_the_end(count, fault, shown):
    def text(number):
        return CodedText(timeline.FAULT, "FAULT") if number == fault else str(number)

    assert without_times(timeline.writes([(SECOND, text(number)) for number in range(count)], 0)) == list(map(text, shown))


@pytest.mark.parametrize(
    ("count", "fault", "shown"), [(30, 10, [*range(6, 30)]), (31, 10, [*range(6, 30), "... 1 more"]), (31, None, [*range(7, 31)])]
)
def test_a_log_starts_four_lines_before_the_fault(count, fault, shown):
    assert without_times(timeline.log([(0, str(number)) for number in range(count)], fault, 0)) == list(map(str, shown))


@pytest.mark.parametrize(("start", "length", "is_split"), [(100, 200, False), (100, 201, True), (99, 201, False)])
def test_a_long_line_of_a_log_keeps_its_error(start, length, is_split):
    line = f"{'a' * (start - 1)} err=".ljust(length, "b")
    assert logs._shortened_line(line) == (f"{line[:100]} ... {line[100:]}" if is_split else line[:200])


@pytest.mark.parametrize(
    ("equal", "text"),
    [
        (36, "  xy: expected {0}1, found {0}2"),
        (37, "  xy:\n    expected {0}1\n    found    {0}2"),
        (75, "  xy:\n    expected {0}1\n    found    {0}2"),
        (76, f"  xy:\n    expected ...{'a' * 24}1\n    found    ...{'a' * 24}2"),
    ],
)
def test_a_long_value_is_shown_from_just_before_its_difference(equal, text):
    same = "a" * equal
    assert str(PrintedDifference("Secret s", [], [], [("xy", f"{same}1", f"{same}2")])) == "Secret s:\n" + text.format(same)


@pytest.mark.parametrize(("count", "last"), [(8, "  Secret 7: expected 1, found 0"), (9, "  ... 1 more")])
def test_a_report_shows_eight_differences(count, last):
    differences = [Difference(f"Secret {number}", [{}], [], []) for number in range(count)]
    assert last in str(Violation(Finding("end-state", "it differs", differences), 0, (), ReportData([], "", {}, 0))).splitlines()[-3]


@pytest.mark.parametrize(("expected", "found", "advises"), [(1, 0, True), (0, 1, True), (1, 1, True), (1, 2, False)])
def test_patience_is_advised_unless_there_are_only_duplicates(expected, found, advises):
    secret = make("Secret", "s")
    finding = Finding("end-state", "it differs", [Difference("Secret s", [secret] * expected, [secret] * found, [])])
    assert ("raise --patience (patience= in Python) from 2 s." in str(Violation(finding, 0, (), ReportData([], "", {}, 2)))) == advises


def test_a_violation_as_json():
    fault = Injection("crash", "operator")
    difference = Difference("Secret s", [], [], [FieldChange("data.a", (1,), ())])
    violation = Violation(Finding("end-state", "it differs", [difference]), 0, (fault,), ReportData(["t"], "oops\n", {"o": ["l"]}, 0, "s"))
    violation.run_number = 7
    assert violation.as_dict() == {
        "oracle": "end-state",
        "name": violation.name,
        "summary": "it differs",
        "timeline": ["t"],
        "last_error": "oops",
        "log": ["l"],
        "replay": violation.replay,
        "run_number": 7,
        "edits": [],
        "scenario": "s",
        "faults": [fault._asdict()],
        "differences": [{"name": "Secret s", "expected": [], "found": [], "fields": [("data.a", "1", None)]}],
    }


def test_what_a_program_leaves_unchecked_is_named():
    codes = {"date": "operator", "webhooks-not-called": "webhook check.example.com", "other": "Pod web"}
    cluster = SimpleNamespace(warnings=[Problem(source, "", code=code, subject="check.example.com") for code, source in codes.items()])
    assert programs.caveats(SimpleNamespace(controllers=(), programs=["operator"], cluster=cluster)) == {
        "date": "operator runs on the real clock, and start_time gives the cluster another date",
        "webhooks-not-called/check.example.com": "webhook check.example.com is not served by the operator",
    }


def test_a_log_keeps_the_traceback_of_retries_that_each_log_something_new():
    traceback = ['  File "handlers.py", line 3, in create', "    motto.strip()", "AttributeError: strip"]
    entries = [(0, line) for number in range(60) for line in (f"attempt {number}", *traceback)]
    lines = timeline.log(entries, None, 0)
    assert len(lines) == 24
    assert lines[1].endswith("motto.strip()  [60 times]")
    assert lines[-1].endswith("attempt 59")


def test_a_controller_whose_name_begins_like_a_fault_is_not_taken_for_one():
    entries = [(0, f"{'FAULTY' if number == 20 else 'operator'}: create {number}") for number in range(40)]
    assert without_times(timeline.writes(entries, 0))[0] == "operator: create 0"


def test_a_report_does_not_repeat_an_error_that_its_summary_has():
    trouble = {"first error of a: b: no secret": "no secret", "last refused write: 409": "409"}
    violation = Violation(Finding("failing", "it failed with no secret"), 0, (), ReportData([], "", {}, 0, last_trouble=trouble))
    assert str(violation).splitlines()[1:-2] == ["last refused write: 409"]
    assert violation.last_trouble == [*trouble]


def test_retries_after_a_fault_are_folded_up_to_the_next_fault():
    one, two = (CodedText(timeline.FAULT, text) for text in ("FAULT one", "FAULT two"))
    entries = [(0, text) for text in ("patch", one, *["patch"] * 30, two, "patch")]
    assert without_times(timeline.writes(entries, 0)) == ["patch", "FAULT one", "patch  [30 times]", "FAULT two", "patch"]
    log = [(0, text) for text in ("tried", "failed") * 31]
    assert without_times(timeline.log(log, 2, 0)) == ["tried", "failed", "tried  [30 times]", "failed  [30 times]"]
