"""``kubesim schedule``: run only the scheduler on scenarios (sets of nodes and Pods), and print one line of JSON for each."""

import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from typing import Any

import click

from kubesim._lazy import preload
from kubesim.cli.errors import BadInput
from kubesim.cli.options import gates_option, release_argument, version_option
from kubesim.cli.reporting import print_warnings

_JSON_LINE = re.compile(r'^\{ *".*\} *$', re.MULTILINE)  # a line with a whole JSON object, which marks a file as JSON Lines


@click.command()
@click.option("--scenarios", "path", required=True, metavar="FILE|-", help="JSON Lines or YAML documents; - is JSON Lines on stdin.")
@version_option
@gates_option
@click.option("--json", is_flag=True, expose_value=False, help="Print JSON, as is the default.")
def schedule(path: str) -> None:
    """Prints one line of JSON for each scenario, with every pending Pod's node, scores, rejections, preemption and volume bindings.
    Invalid scenarios are reported at the end and do not stop the others.

    \b
    Example:
      kubesim schedule --scenarios scenarios.jsonl
    """
    import orjson

    preload("kubesim.scheduler.scenarios")
    from kubesim.scheduler.scenarios import ignored_fields, run_scenario

    release = release_argument()
    warnings.filterwarnings("ignore", "kubernetes_version|feature_gates")  # printed above; each engine would repeat them
    problems: list[str] = []
    for number, scenario in _read_scenarios(path):
        try:
            scenario = _as_json_object(scenario)
            print_warnings([f"{path}:{number}: {text}" for text in ignored_fields(scenario)])
            decisions = run_scenario(scenario, release)
        except (ValueError, KeyError) as error:
            text = f"field {error} is missing" if isinstance(error, KeyError) else str(error)
            problems += [f"{path}:{number}: {sentence}" for sentence in text.splitlines()]
            continue
        sys.stdout.buffer.write(orjson.dumps(decisions) + b"\n")
        sys.stdout.buffer.flush()
    if problems:
        raise BadInput("\n".join(problems))


def _read_scenarios(path: str) -> Iterator[tuple[int, Any]]:
    """Yield (line number, scenario), where a scenario is a parsed document or a line of JSON. Standard input is read lazily."""
    from kubesim.api.problems import ManifestError
    from kubesim.api.reading import files

    try:
        lines: Iterable[str]
        if path == files.STDIN:
            lines = (files.decode(line, path) for line in sys.stdin.buffer)
        elif _JSON_LINE.search(text := files.read_text(path)) or "\n" not in text.strip():
            lines = text.split("\n")
        else:  # YAML; if a document's line is not known, its position in the file is used
            yield from ((each.line_of("") or each.number, each.value) for each in files.parse_documents(text, path))
            return
        yield from ((number, line) for number, line in enumerate(lines, 1) if line.strip())
    except ManifestError as error:
        raise BadInput(str(error)) from error


def _as_json_object(scenario: Any) -> dict[str, Any]:
    import orjson

    try:
        value = orjson.loads(scenario) if isinstance(scenario, str) else scenario
    except ValueError as error:
        raise ValueError(f"not JSON: {error}") from error
    if not isinstance(value, dict):
        raise ValueError(f"a scenario is a JSON object, got {type(value).__name__}")
    return value
