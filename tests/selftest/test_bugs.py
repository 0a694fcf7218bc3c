"""Known bugs of Kubernetes: the rule is tripped with the bug, and holds without it."""

from pathlib import Path

import pytest

from kubesim.cli.main import main
from kubesim.quorum.checks.rules import NAMES
from kubesim.selftest.bugs import Scenario, find_scenarios
from kubesim.testing.invariants import rules

SCENARIOS = find_scenarios()


def test_there_are_at_least_fifteen() -> None:
    assert len(SCENARIOS) >= 15


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=lambda found: found.id)
def test_the_bug_trips_its_rule_and_only_the_bug(scenario: Scenario) -> None:
    broken = scenario.run(True)
    assert broken, f"{scenario.id}: the bug trips nothing"
    assert all(sentence.endswith(f"[{scenario.rule.name}]") for sentence in broken), broken
    assert scenario.run(False) == []


@pytest.mark.slow
def test_the_command_lists_and_runs_them(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["scenarios", "--list"]) == 0
    listed = capsys.readouterr().out
    assert all(name in listed for name in SCENARIOS)
    assert main(["scenarios", "sts-order", "restless"]) == 0
    assert capsys.readouterr().out.startswith("scenarios: 2 passed, 0 failed\n")
    assert main(["scenarios", "nonsense"]) == 2
    assert "'nonsense' does not exist; expected one of" in capsys.readouterr().err


def test_every_rule_has_a_line_in_the_manual() -> None:
    root = Path(__file__).parents[2]
    page = (root / "docs/reference/rules.md").read_text() + (root / "kubesim/testing/invariants/README.md").read_text()
    named = [*NAMES.items(), *(each for each in vars(rules).values() if isinstance(each, rules.Rule))]
    missing = [name for code, name in named if f"| `{name}` | {code} |" not in page]
    assert not missing, f"give each of {missing} a row in docs/reference/rules.md or in the README that it links, with name and code"
