"""``kubesim envtest``: let the envtest suites of Go operators run on kubesim. Run as a module, this is their kube-apiserver."""

import os
import signal
import sys
import threading
import time
from pathlib import Path

import click

from kubesim._base.extras import advice, package_of
from kubesim.cli.errors import BadInput
from kubesim.cli.options import cluster_arguments, gates_option, release_argument, version_option
from kubesim.cli.reporting import print_json

CLEANUP_CONTROLLERS = (
    "garbage-collector-controller",
    "namespace-controller",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-protection-controller",
)


garbage_collection_option = click.option(
    "--garbage-collection", is_flag=True, help="Delete the dependents of deleted objects, and finish deleting namespaces."
)
nodes_option = click.option(
    "--nodes", type=click.IntRange(min=1), metavar="N", help="Run a whole cluster of N nodes, with controllers and running Pods."
)


@click.command()
@garbage_collection_option
@nodes_option
@version_option
@gates_option
@click.option("--dir", "folder", type=click.Path(file_okay=False, path_type=Path), help="Where to write.  [default: in ~/.cache/kubesim]")
@click.option("--json", "as_json", is_flag=True, help="Print the folder as JSON.")
def envtest(garbage_collection: bool, nodes: int | None, folder: Path | None, as_json: bool) -> None:
    """Writes stand-ins for etcd and kube-apiserver, and prints their folder. By default only the apiserver runs, as in envtest.

    \b
    Example:
      export KUBEBUILDER_ASSETS=$(kubesim envtest)
      go test ./...
    """
    written = write_stand_ins(garbage_collection, nodes, folder)
    if as_json:
        print_json({"assets": str(written)})
    else:
        click.echo(written)


def write_stand_ins(garbage_collection: bool, nodes: int | None, folder: Path | None = None, is_relayed: bool = False) -> Path:
    """Write the stand-ins for these options, and return their folder. Raises BadInput."""
    from kubesim.server.envtest.assets import write_assets

    _check_server_extra()
    arguments = ["--components=apiserver"]
    if nodes is not None:
        arguments = [f"--nodes={nodes}"]
    elif garbage_collection:
        arguments = ["--components=apiserver,controller-manager", f"--controllers={','.join(CLEANUP_CONTROLLERS)}"]
    release = release_argument()  # checked here, because envtest would hide the server's error
    if "kubernetes_version" in cluster_arguments():
        arguments.append(f"--kubernetes-version={release.git_version}")
    arguments += [f"--feature-gates={name}={is_on}" for name, is_on in release.gates]
    try:
        return write_assets(arguments, folder, is_relayed)
    except OSError as error:
        raise BadInput(f"{error.filename}: {error.strerror}; choose another folder with --dir") from None
    except ValueError as error:
        raise BadInput(str(error)) from None


def _check_server_extra() -> None:
    """Raise BadInput if a package of the ``server`` extra is missing. Later, envtest would hide the ImportError from the user."""
    from importlib.util import find_spec

    for module in ("uvicorn", "cryptography", "jwt"):
        if find_spec(module) is None:
            raise BadInput(f"kubesim envtest needs the package {package_of(module)}; {advice('server')}")


def serve_arguments(arguments: list[str]) -> list[str]:
    """Return the arguments of ``serve`` for those of a stand-in: its own before ``--``, and kube-apiserver's after it."""
    from kubesim.cli.serve import serve
    from kubesim.server.envtest.arguments import translate

    separator_index = arguments.index("--")
    serve_options = {name for option in serve.params for name in option.opts}
    return ["--for-envtest", *arguments[:separator_index], *translate(arguments[separator_index + 1 :], serve_options)]


def _end_with_parent(parent: int) -> None:
    """A test that is killed cannot stop its servers."""
    from kubesim.server.envtest.etcd import PARENT_POLL_SECONDS

    while os.getppid() == parent:
        time.sleep(PARENT_POLL_SECONDS)
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    from kubesim.cli.main import entry

    threading.Thread(target=_end_with_parent, args=[os.getppid()], daemon=True).start()
    sys.argv[1:] = ["serve", *serve_arguments(sys.argv[1:])]
    entry()
