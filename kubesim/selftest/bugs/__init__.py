"""Known bugs of Kubernetes, which ``kubesim scenarios`` lists and runs.

A scenario is a function of ``faulty`` that returns what it saw go wrong. It must break its rule with the bug and keep it without.
"""

from collections.abc import Callable
from typing import NamedTuple

from kubesim.testing.rules import Rule

Check = Callable[[bool], list[str]]


class Scenario(NamedTuple):
    """One known bug, and the rule that it breaks."""

    id: str
    title: str
    rule: Rule
    how: str  # what makes it faulty: "pre-1.36", "bug" (in a controller or client) or "design" (upstream behaves so)
    check: Check

    def run(self, faulty: bool) -> list[str]:
        """The violations, with the bug or without."""
        return [self.rule(text) for text in self.check(faulty)]


SCENARIOS: dict[str, Scenario] = {}


def scenario(id_: str, title: str, rule: Rule, how: str) -> Callable[[Check], Check]:
    """Register a scenario under its id."""

    def register(function: Check) -> Check:
        if id_ in SCENARIOS:
            raise ValueError(f"scenario {id_!r} exists already")
        SCENARIOS[id_] = Scenario(id_, title, rule, how, function)
        return function

    return register


def find_scenarios() -> dict[str, Scenario]:
    """All scenarios by id, in the order of the files."""
    from kubesim.selftest.bugs import controllers, stale_caches  # noqa: F401 (they register themselves)

    return SCENARIOS
