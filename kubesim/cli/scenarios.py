"""``kubesim scenarios``: list or run the reproductions of known Kubernetes bugs in ``kubesim.selftest.bugs``.

A scenario's ``rule`` is the invariant that the bug violates. ``how`` is the bug's cause: older Kubernetes, a planted bug, or the design.
"""

from typing import Any

import click

from kubesim._lazy import preload
from kubesim.cli.options import json_option
from kubesim.cli.reporting import print_json, print_report

EXIT_FAILED = 1
Row = dict[str, Any]


@click.command()
@click.argument("names", nargs=-1)
@click.option("--list", "only_list", is_flag=True, help="List the scenarios without running them.")
@json_option
def scenarios(names: tuple[str, ...], only_list: bool, as_json: bool) -> int:
    """Each scenario runs twice: its invariant must fail with the bug and hold without it. NAMES selects scenarios; the default is all.

    \b
    Example:
      kubesim scenarios --list
      kubesim scenarios k8s-129795 k8s-93374
    """
    preload("kubesim.selftest.bugs")
    from kubesim.selftest.bugs import find_scenarios

    known = find_scenarios()
    unknown = [name for name in names if name not in known]
    if unknown:
        raise click.UsageError(f"scenario {unknown[0]!r} does not exist; expected one of {', '.join(known)}")
    chosen = [known[name] for name in names] if names else list(known.values())
    rows = []
    for each in chosen:
        row: Row = {"id": each.id, "rule": each.rule.code, "rule_name": each.rule.name, "how": each.how, "title": each.title}
        if not only_list:
            row["broken"] = each.run(faulty=True)  # the violations with the bug
            row["mended"] = each.run(faulty=False)  # the violations without the bug
            row["passed"] = bool(row["broken"]) and not row["mended"]
        rows.append(row)
    _print_rows(rows, as_json, only_list)
    return 0 if only_list or all(row["passed"] for row in rows) else EXIT_FAILED


def _print_rows(rows: list[Row], as_json: bool, only_list: bool) -> None:
    from kubesim.report import Section

    if as_json:
        print_json(rows)
    elif only_list:
        listing = [(row["id"], row["rule_name"], row["how"], row["title"]) for row in rows]
        print_report(f"{len(rows)} known bugs.", [Section("", ("scenario", "rule", "cause", "what happens"), listing)])
    else:
        passed = sum(row["passed"] for row in rows)
        table = [(row["id"], "passed" if row["passed"] else "FAILED", _describe_violations(row)) for row in rows]
        print_report(f"scenarios: {passed} passed, {len(rows) - passed} failed", [Section("", ("scenario", "result", "violation"), table)])


def _describe_violations(row: Row) -> str:
    return "; ".join([*(row["broken"] or ["none with the bug"]), *(f"without the bug: {each}" for each in row["mended"])])
