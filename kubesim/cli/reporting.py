"""The ``--report`` option of every command that has one."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from kubesim.cli.errors import BadInput

if TYPE_CHECKING:
    from kubesim.report import Report


def _check_path(context: click.Context, option: click.Parameter, path: str | None) -> str | None:
    if path is not None and Path(path).suffix not in (".html", ".md"):
        raise BadInput(f'--report is "{path}"; expected a file name that ends in .html or .md')
    if path is not None and (Path(path).is_dir() or not Path(path).resolve().parent.is_dir()):
        raise BadInput(f'--report is "{path}"; expected a file in a directory that exists')
    return path


report_option = click.option("--report", metavar="FILE", callback=_check_path, help="Write a report; the name ends in .html or .md.")


def write_report(path: str, report: "Report") -> None:
    """Write the report that ``--report`` names."""
    try:
        report.write(path)
    except OSError as error:
        raise click.FileError(path, error.strerror or "cannot be written") from error
