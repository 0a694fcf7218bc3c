"""``kubesim go``: build and test a Go operator on the virtual clock. Run as a module, this hosts one test binary."""

import shlex
import sys

import click

from kubesim.cli.envtest import garbage_collection_option, nodes_option, serve_arguments, write_stand_ins
from kubesim.cli.errors import BadInput, termination_as_interrupt
from kubesim.cli.options import gates_option, version_option
from kubesim.cli.reporting import print_error

# Options that kubesim does not know, and -h, are passed on to go.
PASS_THROUGH = {"ignore_unknown_options": True, "allow_interspersed_args": False, "help_option_names": ["--help"]}
go_arguments = click.argument("arguments", nargs=-1, type=click.UNPROCESSED)


@click.group()
def go() -> None:
    """
    \b
    Example:
      kubesim go build -o manager ./cmd
    """


@go.command(context_settings=PASS_THROUGH)
@go_arguments
def build(arguments: tuple[str, ...]) -> int:
    """Run go build with ARGUMENTS, and link the virtual clock into the program.

    The source is not changed. Under kubesim explore, the program's timers take no real time; started in any other way, it uses the real
    clock. The clock exists for linux/amd64, linux/arm64 and darwin/arm64. Where it cannot be added, the program is built without it, with
    a warning.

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


@go.command(context_settings=PASS_THROUGH)
@garbage_collection_option
@nodes_option
@version_option
@gates_option
@go_arguments
def test(garbage_collection: bool, nodes: int | None, arguments: tuple[str, ...]) -> int:
    """Run go test with ARGUMENTS, with the tests and envtest's apiserver on one virtual clock.

    Sleeps, polls and RequeueAfter take no real time. The source is not changed. The options, which come first, are those of kubesim
    envtest. For JSON, pass go's own -json. Where the clock cannot be added, the tests run in real time, with a warning.

    \b
    Example:
      kubesim go test ./internal/controller -v
    """
    from kubesim.hosting.external.go.testing import run_tests

    def assets(is_relayed: bool) -> str:
        return str(write_stand_ins(garbage_collection, nodes, is_relayed=is_relayed))

    host = shlex.join([sys.executable, "-P", "-m", __name__])
    try:
        with termination_as_interrupt():
            return run_tests(arguments, host, assets, lambda text: print_error(f"warning: {text}"))
    except FileNotFoundError as error:
        raise BadInput(f"{error.filename} was not found; kubesim go test needs Go on the PATH") from None
    except ValueError as error:
        raise BadInput(str(error)) from None


if __name__ == "__main__":
    from kubesim.cli.serve import parse_flags
    from kubesim.server.programs.suite import Suite

    suite = Suite(sys.argv[1:], lambda arguments: parse_flags(serve_arguments(arguments)))
    status = suite.run()
    for problem in suite.problems():
        print_error(f"warning: {problem.message}")
    sys.exit(status)
