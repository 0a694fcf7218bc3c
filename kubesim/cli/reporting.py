"""The ``--report`` option of every command that has one, and reports on the terminal."""

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli.errors import BadInput

if TYPE_CHECKING:
    from kubesim.report import Report, Section

NOTE_STYLES = {"good": "green", "bad": "red", "": "dim"}


def _check_path(context: click.Context, option: click.Parameter, path: str | None) -> str | None:
    if path is None:
        return None
    if Path(path).suffix not in (".html", ".md"):
        raise BadInput(f'--report is "{path}"; expected a file name that ends in .html or .md')
    folder, output = Path(path).resolve().parent, context.params.get("output")  # the folder of --output will exist by then
    if Path(path).is_dir() or not (folder.is_dir() or (isinstance(output, str) and folder == Path(output).resolve())):
        raise BadInput(f'--report is "{path}"; expected a file in a directory that exists')
    return path


report_option = click.option("--report", metavar="FILE", callback=_check_path, help="Write a report; the name ends in .html or .md.")


def write_report(path: str, report: "Report") -> None:
    """Write the report that ``--report`` names."""
    try:
        report.write(path)
    except OSError as error:
        raise click.FileError(path, error.strerror or "cannot be written") from error


def _printable(text: str) -> str:
    return "".join(letter if letter.isprintable() or letter == "\n" else repr(letter)[1:-1] for letter in text)


def print_warnings(warnings: Iterable[str]) -> None:
    """Print warnings on stderr."""
    for warning in warnings:
        click.echo(f"kubesim: warning: {_printable(warning)}", err=True)


def print_json(value: Any) -> None:
    """Print the result of ``--json``."""
    import orjson

    click.echo(orjson.dumps(value, option=orjson.OPT_INDENT_2).decode())


def print_report(answer: str, sections: Iterable["Section"], headings: bool = False) -> None:
    """Print an answer and the tables of some sections."""
    from rich.table import Table
    from rich.text import Text

    from kubesim.cli.output import console
    from kubesim.report.cells import Cell, alignments, cell_text

    out = console()
    out.print(Text(_printable(answer), style="bold"))
    for section in (section for section in sections if section.rows):
        table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold", show_header=any(section.columns))
        for name, alignment in zip(section.columns, alignments(section.rows)):
            table.add_column(Text(_printable(name)), justify="right" if alignment == "figure" else "left", overflow="fold")
        for row in section.rows:
            notes = [(f" ({cell.note})", NOTE_STYLES[cell.verdict]) if isinstance(cell, Cell) and cell.note else "" for cell in row]
            table.add_row(*(Text.assemble(_printable(cell_text(cell)), note) for cell, note in zip(row, notes)))
        out.print(Text(f"\n{_printable(section.heading)}:" if headings else "", style="bold"))
        out.print(table, *([Text(_printable(section.text), style="dim")] if section.text else []), soft_wrap=False)
