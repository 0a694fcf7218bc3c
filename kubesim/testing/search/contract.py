"""The interface between the search for faults and its *subject*: the user's test function (*scenario*) on a cluster, or on an etcd quorum.

A *plan* is the faults of one run. A subject makes the run without faults, lists the plans to try, and runs a plan. It reports only what it
saw, as ``Evidence``. ``trial.py`` decides whether that is a pass.

The *systematic* plans have a fault at each request and watch event of the run without faults. A *combination* adds a fault to an earlier
run. Those that are ``aimed`` follow that run at once. The others come last, and are drawn at random from the ``extensions``.
"""

from collections.abc import Collection, Hashable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from kubesim.testing.search.exits import Exit
from kubesim.testing.search.plan import Plan
from kubesim.testing.search.report import Coverage, Finding, Violation


class Evidence(NamedTuple):
    """What one run has shown. The defaults show nothing, so a run cannot pass by omission.

    Attributes:
        violation: The check that has failed.
        doubts: The failures that were set aside, and the comparisons that could not be made, each with its reason.
        is_reached: Whether each fault has hit where it was planned.
        is_compared: Whether the checks ran to their end.
        warnings: What is worth knowing, and is no failure.
        checked: Names or notes for ``Subject.conclude``, of what this run has shown to work.
        extensions: Plans with one more fault, from this run's own requests, so that they reach the code of recovery.
        retry_extensions: Further such plans, whose added fault hits the first attempt to recover.
        edit_outcome: What has become of an edit or a history, as ``Coverage`` counts it. Empty for a fault.
        aimed: Plans whose second fault hits the code of recovery, each after a key for that code. A search tries one plan for each key.
        unchecked: By name, the checks that cannot apply to such a run.
        exits: Each time that a program has ended after a fault, and was restarted.
        further_violations: What else an edit has shown. They become warnings if the user accepts ``violation``.
        side_violations: Failures that decide no verdict. Each becomes a warning, unless it is accepted or is part of a finding.
        replay_violation: The full report of a warning about a skipped edit. It fails only a replay of that edit.
    """

    violation: Violation | None = None
    doubts: Sequence[Finding] = ()
    is_reached: bool = False
    is_compared: bool = False
    warnings: Sequence[Finding] = ()
    checked: Collection[Any] = ()
    extensions: Sequence[Plan] = ()
    retry_extensions: Sequence[Plan] = ()
    edit_outcome: str = ""
    aimed: Sequence[tuple[Hashable, Plan]] = ()
    unchecked: Mapping[str, str] = {}
    exits: Sequence[Exit] = ()
    further_violations: Sequence[Violation] = ()
    side_violations: Sequence[Violation] = ()
    replay_violation: Violation | None = None


class Subject(Protocol):
    """A scenario. Construction makes the run without faults, and raises Violation if that is unusable as a reference.

    Attributes:
        setup: The only argument of its constructor, with which a worker builds its own subject.
        is_deterministic: If not, a failure counts only if it recurs.
        combinations: How many to draw by default.
        fixed_ports: The ports on which a program listens in every run. If there are any, the runs are made one at a time.
        violations: Those of the run without faults that do not prevent the search.
    """

    setup: Any
    seed: int
    is_deterministic: bool
    combinations: int
    fixed_ports: set[int]
    violations: list[Violation]

    def coverage(self) -> Coverage:
        """Return the counts and warnings of the run without faults."""

    def check_determinism(self) -> None:
        """Repeat the run without faults. Raises Violation if it differs, and ValueError if there is nothing to test."""

    def candidates(self) -> list[Plan]:
        """Return the systematic plans."""

    def prioritize(self, plans: Sequence[Plan]) -> list[Plan]:
        """Return candidates with the likeliest to find a bug first, and without those that can only repeat another."""

    def run(self, plan: Plan) -> Evidence:
        """Run the scenario with these faults, and check it."""

    def conclude(self, coverage: Coverage, checked: Collection[Any], has_time: bool) -> None:
        """After the last run, add to ``coverage`` what the search could not check.

        ``checked`` is the union of ``Evidence.checked`` of all runs. ``has_time`` says whether further runs may be made for this.
        """
