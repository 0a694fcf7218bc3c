"""Keep names and messages from users' files from acting on the terminal."""

import re
from collections.abc import Iterable

import click

WARNINGS_MAX = 30
_CONTROL = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def printable(text: object) -> str:
    """Return one line of text, with control characters and bidirectional overrides written as escapes."""
    return _CONTROL.sub(lambda match: match[0].encode("unicode_escape").decode(), str(text))


def warn(warnings: Iterable[object]) -> None:
    """Print the first ``WARNINGS_MAX`` distinct warnings on stderr."""
    lines = list(dict.fromkeys(map(printable, warnings)))
    if len(lines) > WARNINGS_MAX:
        lines[WARNINGS_MAX:] = [f"... and {len(lines) - WARNINGS_MAX:,} more"]
    for line in lines:
        click.echo(f"kubesim: warning: {line}", err=True)
