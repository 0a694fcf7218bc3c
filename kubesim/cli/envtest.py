"""``kubesim envtest``: let the envtest suites of Go operators run on kubesim. Run as a module, this is their kube-apiserver."""

import sys
from pathlib import Path

import click

from kubesim.cli.errors import BadInput
from kubesim.cli.main import entry
from kubesim.cli.reporting import print_json
from kubesim.extras import advice

CLEANUP_CONTROLLERS = (
    "garbage-collector-controller",
    "namespace-controller",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-protection-controller",
)


@click.command()
@click.option("--garbage-collection", is_flag=True, help="Delete the dependents of deleted objects, and finish deleting namespaces.")
@click.option("--nodes", type=click.IntRange(min=1), metavar="N", help="Run a whole cluster of N nodes, with controllers and running Pods.")
@click.option("--dir", "folder", type=click.Path(file_okay=False, path_type=Path), help="Where to write.  [default: in ~/.cache/kubesim]")
@click.option("--json", "as_json", is_flag=True, help="Print the folder as JSON.")
def envtest(garbage_collection: bool, nodes: int | None, folder: Path | None, as_json: bool) -> None:
    """Run the envtest suite of a Go operator on kubesim.

    Writes stand-ins for etcd and kube-apiserver, and prints their folder. By default only the apiserver runs, as in envtest.

    \b
    Example:
      export KUBEBUILDER_ASSETS=$(kubesim envtest)
      go test ./...
    """
    from kubesim.server.envtest.assets import write_assets

    _check_server_extra()
    arguments = ["--components=apiserver"]
    if nodes is not None:
        arguments = [f"--nodes={nodes}"]
    elif garbage_collection:
        arguments = ["--components=apiserver,controller-manager", f"--controllers={','.join(CLEANUP_CONTROLLERS)}"]
    try:
        written = write_assets(arguments, folder)
    except OSError as error:
        raise BadInput(f"{error.filename}: {error.strerror}; choose another folder with --dir") from None
    except ValueError as error:
        raise BadInput(str(error)) from None
    if as_json:
        print_json({"assets": str(written)})
    else:
        click.echo(written)


def _check_server_extra() -> None:
    """Raise BadInput if a package of the ``server`` extra is missing. Later, envtest would hide the ImportError from the user."""
    from importlib.util import find_spec

    for package in ("uvicorn", "cryptography", "jwt"):
        if find_spec(package) is None:
            raise BadInput(f"kubesim envtest needs the package {package}; {advice('server')}")


def _run_as_kube_apiserver() -> None:
    """Run ``serve``. The arguments before ``--`` are its own, and those after it are kube-apiserver's."""
    from kubesim.cli.serve import serve
    from kubesim.server.envtest.arguments import translate

    separator_index = sys.argv.index("--")
    serve_options = {name for option in serve.params for name in option.opts}
    sys.argv[1:] = ["serve", "--for-envtest", *sys.argv[1:separator_index], *translate(sys.argv[separator_index + 1 :], serve_options)]
    entry()


if __name__ == "__main__":
    _run_as_kube_apiserver()
