"""The ``kubesim`` command line: its subcommands, their shared options, and how they print results."""
