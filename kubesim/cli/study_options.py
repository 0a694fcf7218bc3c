"""Options and steps that ``run``, ``replay`` and ``compare`` share."""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli.errors import BadInput

if TYPE_CHECKING:
    from kubesim.results import Results


def option_group(*options: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Combine several options into one decorator."""

    def decorate(command: Any) -> Any:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


plugin_option = click.option("--plugin", "plugins", multiple=True, metavar="FILE.py:CLASS", help="A custom scheduler plugin; repeatable.")
backlog_option = click.option(
    "--backlog",
    type=click.Choice(["screened", "upstream"]),
    help="Skip scheduling retries that are certain to fail, or make and report all of them.  [default: screened]",
)
output_options = option_group(
    click.option("--output", metavar="DIR", is_eager=True, help="Write the result tables to this folder."),
    click.option(
        "--format", "table_format", type=click.Choice(["csv", "parquet"]), default="csv", help="Format of the tables.  [default: csv]"
    ),
)
trace_options = option_group(
    click.option("--tie-break", type=click.Choice(["seeded", "first"]), help="Which of equally good nodes wins.  [default: seeded]"),
    click.option("--limit", type=click.IntRange(1), metavar="N", help="Use only the first N Pods of the trace."),
    click.option(
        "--saturate", type=float, metavar="PERCENT", help="Fill this share of the cluster with random, endless trace Pods."
    ),
    click.option("--faults", metavar="FILE", help="A FaultScenario: what fails, when and for how long."),
    click.option("--until", metavar="DURATION", help='Stop after this virtual time, such as "12h".  [default: when nothing more happens]'),
)


@contextmanager
def bad_input() -> Iterator[None]:
    """Report a refused input, a missing extra or an unusable path with exit status 2."""
    try:
        yield
    except (ValueError, ImportError, OSError) as error:
        raise BadInput(str(error)) from error


def check_output(output: str | None, table_format: str) -> None:
    """Refuse, before the run, a folder that the results could not be written to."""
    if output is None:
        return
    from kubesim.results import folder

    with bad_input():
        folder.check_format(table_format)
        folder.check_unused(Path(output))
    if not os.access(next(filter(Path.exists, Path(output, "file").resolve().parents)), os.W_OK):
        raise BadInput(f'--output is "{output}"; expected a writable folder')


def scheduler_options(config: str | None, plugins: Sequence[str]) -> dict[str, Any]:
    """Return the arguments of ``Cluster`` for ``--scheduler-config`` and ``--plugin``. Raises ValueError."""
    from kubesim.cluster.scheduling import scheduler_config
    from kubesim.drive.http_door import post_json
    from kubesim.studies.plugins import load_plugin, with_plugins

    classes = [load_plugin(spec) for spec in plugins]
    scheduler = with_plugins(scheduler_config(config, classes), classes) if classes else config
    return {"scheduler_config": scheduler, "scheduler_plugins": classes, "scheduler_door": post_json}


def save_output(output: str | None, table_format: str, results: "Results") -> None:
    """Write the results to the folder of ``--output``, if there is one."""
    if output is not None:
        with bad_input():
            results.save(output, table_format)
