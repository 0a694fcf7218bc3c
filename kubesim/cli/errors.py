"""The command line's exceptions, one for each exit status."""

import click


class Interrupted(click.ClickException):
    """Ctrl-C: exit status 130."""

    exit_code = 130


class BadInput(click.ClickException):
    """An invalid option or file: exit status 2. The message has one line for each problem."""

    exit_code = 2
