"""Builds the command tree from which mkdocs-click generates docs/reference/cli.md.

mkdocs-click cannot use the real tree, because it misses lazily imported commands and reads help texts as Markdown.
"""

import re
from copy import copy
from inspect import cleandoc

import click

from kubesim.cli.main import cli

PREFORMATTED = re.compile("\b\n(.*?)(?=\n\n|$)", re.DOTALL)  # click does not rewrap a paragraph that starts with a backspace


def _for_manual(command: click.Command) -> click.Command:
    """Return a copy of ``command`` with all subcommands loaded and its preformatted help turned into code blocks."""
    result = copy(command)
    text = "\n\n".join(cleandoc(part) for part in (command.help, command.epilog) if part)
    result.help = PREFORMATTED.sub(r"```text\n\1\n```", text)
    if isinstance(result, click.Group):
        context = click.Context(result)
        children = {name: result.get_command(context, name) for name in result.list_commands(context)}
        result.commands = {name: _for_manual(child) for name, child in children.items() if child}
    return result


manual = _for_manual(cli)
