"""``kubesim go build``: build a Go operator that follows the cluster's clock."""

import click

from kubesim.cli.errors import BadInput
from kubesim.cli.reporting import print_error


@click.group()
def go() -> None:
    """Build a Go operator that runs on the virtual clock.

    \b
    Example:
      kubesim go build -o manager ./cmd
    """


@go.command(context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False, "help_option_names": ["--help"]})
@click.argument("arguments", nargs=-1, type=click.UNPROCESSED)
def build(arguments: tuple[str, ...]) -> int:
    """Run go build with ARGUMENTS, and link the virtual clock into the program.

    The source is not changed. Under kubesim explore, the program's timers take no real time; started in any other way, it uses the real
    clock. The clock exists for linux/amd64. Where it cannot be added, the program is built without it, with a warning.

    \b
    Example:
      kubesim go build -o manager ./cmd
      kubesim explore scenario.yaml -- ./manager
    """
    from kubesim.hosting.external.go.build import build as run_build

    try:
        return run_build(arguments, lambda text: print_error(f"warning: {text}"))
    except FileNotFoundError as error:
        raise BadInput(f"{error.filename} was not found; kubesim go build needs Go on the PATH") from None
