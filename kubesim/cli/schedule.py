"""``kubesim schedule``: decisions of the scheduler for scenarios, one JSON object per line in, one per line out."""

import re
import sys
from collections.abc import Iterable, Iterator
from typing import Any

import click

from kubesim.cli.errors import BadInput
from kubesim.cli.reporting import print_warnings

_JSON_LINE = re.compile(r'^\{ *".*\} *$', re.MULTILINE)


@click.command()
@click.option("--scenarios", "path", required=True, metavar="FILE|-", help="JSON Lines or YAML documents; - is JSON Lines on stdin.")
@click.option("--json", is_flag=True, expose_value=False, help="Print JSON, as is the default.")
def schedule(path: str) -> None:
    """Run only the scheduler on scenarios of nodes and Pods.

    Prints one line of JSON for each scenario, with every pending Pod's node, scores, rejections, preemption and volume bindings.
    Invalid scenarios are reported at the end and do not stop the others.

    \b
    Example:
      kubesim schedule --scenarios scenarios.jsonl
    """
    import orjson

    from kubesim.scheduler.scenarios import ignored_fields, run_scenario

    wrong: list[str] = []
    for number, scenario in _scenarios(path):
        try:
            scenario = _checked(scenario)
            print_warnings([f"{path}:{number}: {text}" for text in ignored_fields(scenario)])
            answer = run_scenario(scenario)
        except (ValueError, KeyError) as error:
            text = f"field {error} is missing" if isinstance(error, KeyError) else str(error)
            wrong += [f"{path}:{number}: {sentence}" for sentence in text.splitlines()]
            continue
        sys.stdout.buffer.write(orjson.dumps(answer) + b"\n")
        sys.stdout.buffer.flush()
    if wrong:
        raise BadInput("\n".join(wrong))


def _scenarios(path: str) -> Iterator[tuple[int, Any]]:
    """Yield each scenario, or its JSON text, with its line. Standard input is answered line by line."""
    from kubesim.api import files
    from kubesim.api.problems import ManifestError

    try:
        lines: Iterable[str]
        if path == files.STDIN:
            lines = (files.decode(line, path) for line in sys.stdin.buffer)
        elif _JSON_LINE.search(text := files.read_text(path)) or "\n" not in text.strip():
            lines = text.split("\n")
        else:
            yield from ((each.line_of("") or each.number, each.value) for each in files.parse_documents(text, path))
            return
        yield from ((number, line) for number, line in enumerate(lines, 1) if line.strip())
    except ManifestError as error:
        raise BadInput(str(error)) from error


def _checked(scenario: Any) -> dict[str, Any]:
    import orjson

    try:
        value = orjson.loads(scenario) if isinstance(scenario, str) else scenario
    except ValueError as error:
        raise ValueError(f"not JSON: {error}") from error
    if not isinstance(value, dict):
        raise ValueError(f"a scenario is a JSON object, got {type(value).__name__}")
    return value
