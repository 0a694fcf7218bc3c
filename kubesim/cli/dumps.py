"""The ``--from`` option."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import click

from kubesim.cli.progress import StatusLine

if TYPE_CHECKING:
    from kubesim.cluster.cluster import Cluster


def from_option(required: bool = False) -> Callable[[Any], Any]:
    """The option; its parameter is ``dumps``."""
    text = "Start from a dump of a cluster, or a saved one: a file, folder or archive; repeatable."
    return click.option("--from", "dumps", multiple=True, required=required, metavar="PATH", help=text)


def open_cluster(dumps: Sequence[str], **options: Any) -> "Cluster":
    """A cluster from the dumps, with progress, or a new one if there are none. Raises ValueError."""
    from kubesim.cluster.cluster import Cluster

    if not dumps:
        return Cluster(**options)
    with StatusLine() as line:
        return Cluster.from_snapshot(*dumps, progress=line.show, **options)
