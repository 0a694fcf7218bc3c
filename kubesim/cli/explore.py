"""``kubesim explore``: inject faults into an operator that runs as a process."""

import os
import shutil
import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import takewhile
from operator import methodcaller
from pathlib import Path
from typing import Any

import click

from kubesim.cli.errors import BadInput, termination_as_interrupt
from kubesim.cli.kopf_command import read_kopf_command
from kubesim.cli.options import cluster_arguments, gates_option, json_option, release_argument, version_option
from kubesim.cli.reporting import print_json, print_text
from kubesim.kernel.time import HOUR, SECOND, read_duration

NON_NEGATIVE_INT = click.IntRange(min=0)


def seconds(value: object) -> float:
    """Parse the duration of ``--timeout`` or ``--patience`` into seconds."""
    if not 0 < (span_ns := read_duration(value)) <= HOUR:
        raise ValueError("expected more than 0 and at most 1h")
    return span_ns / SECOND


@click.command(context_settings={"show_default": True})
@click.argument("scenario")
@click.argument("command", nargs=-1, required=True)
@click.option("--edits", "tries_edits", is_flag=True, help="In place of faults, edit each field, and vary each input's history.")
@click.option("--edit", "edits", metavar="FIELD", multiple=True, help="Edit only these fields, such as spec.storage*, or try only history.")
@click.option("--seed", type=NON_NEGATIVE_INT, default=0, help="Seed of the cluster and of the combinations.")
@version_option
@gates_option
@click.option("--replay", metavar="STRING", help="Repeat the run that a violation named.")
@click.option("--ignore", metavar="FIELD", multiple=True, help="Leave a field or kind out of the checks: Site:status.attempts.")
@click.option("--keep-going", is_flag=True, help="Go on after a violation, and report one example of each cause.")
@click.option("--accept", metavar="NAME", multiple=True, help="Count a known finding instead of failing; * is a wildcard.")
@click.option("--fault", "faults", metavar="KIND[:VERB[:RESOURCE]]", multiple=True, help="Try only these faults: lost-answer:create.")
@click.option("--skip-fault", "skip_faults", metavar="KIND[:VERB[:RESOURCE]]", multiple=True, help="Do not try these faults: crash*.")
@click.option("--workers", type=click.IntRange(1, 1024), default=1, metavar="N", help="Local processes, each with an operator of its own.")
@click.option("--budget", type=NON_NEGATIVE_INT, help="Combinations of faults to try.  [default: those aimed at recovery, and 2 more]")
@click.option("--max-runs", type=NON_NEGATIVE_INT, default=2000, help="Make at most this many systematic runs, the likeliest first.")
@click.option("--time-limit", metavar="DURATION", help="Real time after which the search ends, such as 10m.")
@click.option("--timeout", type=seconds, default=30, help="Real time after which the operator counts as hanging.")
@click.option("--patience", type=seconds, default=5, help="Real time to wait after each change, for a program on the real clock.")
@json_option
def explore(
    scenario: str, command: tuple[str, ...], tries_edits: bool, timeout: float, patience: float, as_json: bool, **options: Any
) -> int:
    """Starts COMMAND with KUBECONFIG set and runs SCENARIO: an Exploration, or files and folders of manifests. With --edits, each edit of a
    sample must end as a new object does, and the order in which objects come and go should not matter. Otherwise a fault is tried at
    each of the operator's requests and watch events. The exit status is 1 if a run fails a check, and 2 without a verdict.

    \b
    Example:
      kubesim explore --edits config/crd config/samples -- ./manager
      kubesim explore --edits crd.yaml sample.yaml -- kopf run handlers.py
      kubesim explore examples/operator/scenario.yaml -- python examples/operator/key_operator.py
      kubesim explore --keep-going --workers 4 --accept 'leak/*' scenario.yaml -- ./manager
    """
    from kubesim import testing
    from kubesim.testing.console import console
    from kubesim.testing.exploration.scenario_file import read_scenario_file

    try:
        more_paths = tuple(takewhile(_is_manifest_path, command[:-1]))  # click does not tell where -- stood
        command = command[len(more_paths) :]
        file = read_scenario_file(scenario, *more_paths)
        _check_surroundings(scenario, file.operator_options)
        start_operator = _operator_start(command, timeout=timeout, patience=patience, **file.operator_options)
        options |= {name: [*getattr(file, name), *options[name]] for name in ("ignore", "accept", "skip_faults")}
        options |= cluster_arguments()
        options["faults"] = options["faults"] or file.faults
        options["edits"] = _chosen_edits(options["edits"], tries_edits) or file.edits
        progress = sys.stderr.isatty() or None  # False would silence the status lines too
        ignore_warning = warnings.catch_warnings(action="ignore", category=testing.InconclusiveWarning)  # the verdict has it
        with termination_as_interrupt(), ignore_warning, _stdout_diverted(is_shown=bool(options["replay"])):
            play = partial(file.play, start_operator)
            with console.of_command():
                coverage = testing.explore(play, nodes=file.nodes, progress=progress, on_finding=_announce, **options)
    except (ValueError, testing.OperatorError) as error:
        raise BadInput(describe_error(error)) from None
    except testing.Violation as violation:
        if violation.oracle == "scenario" and not violation.faults:  # ``oracle`` names the check that failed
            raise BadInput(f"{scenario}: the scenario fails without faults: {describe_error(violation.__cause__)}") from None
        findings = [each.as_dict() for each in violation.findings]
        result = {"passed": False, "violation": findings[0], "findings": findings, "coverage": violation.coverage}
        _print_result(result, str(violation), as_json)
        return 1
    _print_result({"passed": True, "coverage": coverage}, str(coverage), as_json)
    return 0


def _chosen_edits(fields: tuple[str, ...], tries_edits: bool) -> tuple[str, ...]:
    """Return the patterns for ``--edit`` and ``--edits``. A field narrows ``--edits`` down, but ``--edit history`` does not."""
    has_field = any(each != "history" for each in fields)
    return ("*", *fields) if tries_edits and not has_field else fields


@contextmanager
def _stdout_diverted(is_shown: bool) -> Iterator[None]:
    """Keep what a kopf operator prints out of the result: drop it, or show it on stderr. Workers inherit the descriptor."""
    stdout, stderr = 1, 2
    sys.stdout.flush()
    with open(os.dup(stdout), "wb") as original, open(os.devnull, "wb") as nowhere:
        os.dup2(stderr if is_shown else nowhere.fileno(), stdout)
        try:
            yield
        finally:
            sys.stdout.flush()
            os.dup2(original.fileno(), stdout)


def _print_result(result: dict[str, Any], report: str, as_json: bool) -> None:
    """Print the result or the report, with the version of Kubernetes that was simulated."""
    version = release_argument().version
    if as_json:
        print_json(result | {"kubernetes_version": version})
    else:
        print_text(f"{report}\nSimulated as Kubernetes {version}.")


def _is_manifest_path(argument: str) -> bool:
    """Whether an argument cannot be a program. A bare name can, even if a folder has it too."""
    if argument.endswith((".yaml", ".yml", ".json")):
        return True
    return Path(argument).is_dir() and shutil.which(argument) is None


def _operator_start(command: tuple[str, ...], **options: Any) -> Callable[[Any], object]:
    """Return a function that adds the operator to a cluster, with these arguments of ``add_operator``."""
    if kopf_command := read_kopf_command(command):
        return partial(kopf_command.start, **options)
    return methodcaller("add_operator", command, **options)


def _check_surroundings(path: str, options: dict[str, Any]) -> None:
    """Refuse a bad account or Service before the first run, in which it would count as a failure of the scenario."""
    try:
        from kubesim.server.programs.surroundings import Surroundings

        Surroundings(options.get("service_account"), options.get("services"), account_option="serviceAccount")
    except ModuleNotFoundError:  # ``add_operator`` will name the extra to install
        pass
    except ValueError as error:
        raise BadInput(f"{path}: {error}") from None


def _announce(violation: Any) -> None:
    """Tell a finding at once, since the full report comes only when the search has ended."""
    print(f"kubesim: found {violation.name} (--replay {violation.replay})", file=sys.stderr)


def describe_error(error: BaseException | None) -> str:
    """Return the message of a scenario's error with its notes, which say where in the file it occurred."""
    from kubesim.api.problems import MISSING_NAMESPACE, has_problem

    advice = ["in a scenario, add the Namespace to setup"] if has_problem(error, MISSING_NAMESPACE) else []
    return "\n".join([str(error), *advice, *getattr(error, "__notes__", ())])
