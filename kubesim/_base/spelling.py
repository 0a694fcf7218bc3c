"""Spell an option in a message that users of the commands and of Python both read."""

KEYWORDS = {"--column": "columns", "--from": "snapshot", "--nodes-file": "nodes"}  # where Python's name is not that of the flag


def spell_option(flags: str, *, to_copy: bool = False) -> str:
    """Return a flag, with any value, and the argument that it is in Python. Only the first of several flags gets that name.

    With ``to_copy`` the flags come last, so that a user can copy the end of the message into a command.

    >>> spell_option("--until")
    '--until (until= in Python)'
    >>> spell_option("--column cpu=cores --column gang=true", to_copy=True)
    '(columns= in Python): --column cpu=cores --column gang=true'
    """
    flag = flags.split(maxsplit=1)[0].removesuffix(",")
    keyword = KEYWORDS.get(flag, flag.removeprefix("--").replace("-", "_"))
    in_python = f"({keyword}= in Python)"
    return f"{in_python}: {flags}" if to_copy else f"{flags} {in_python}"
