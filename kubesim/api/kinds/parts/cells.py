"""Factories for the cell functions of printer columns. A cell function takes an object and the current time, and returns the value that
``kubectl get`` shows in that column. ``path`` is a sequence of keys into the object.
"""

from collections.abc import Callable
from typing import Any

from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.table import UNKNOWN, container_images, container_names, human_duration, selector_text
from kubesim.kernel.time import parse_time
from kubesim.types import Object

Cell = Callable[[Object, int], Any]
SECOND_NS = 1_000_000_000


def field_cell(*path: str, missing: Any = "") -> Cell:
    """Build a cell that shows the value at ``path``, or ``missing`` if it is absent."""

    def cell(obj: Object, now_ns: int) -> Any:
        value = get_in(obj, *path)
        return missing if value is None else value

    return cell


def count_cell(*path: str) -> Cell:
    """Build a cell that shows the number at ``path``, or 0 if it is absent."""
    return field_cell(*path, missing=0)


def length_cell(*path: str) -> Cell:
    """Build a cell that shows the length of the list or map at ``path``."""
    return lambda obj, now_ns: len(get_in(obj, *path) or ())


def time_since_cell(*path: str, missing: str = UNKNOWN) -> Cell:
    """Build a cell that shows the time elapsed since the timestamp at ``path``."""

    def cell(obj: Object, now_ns: int) -> str:
        time = get_in(obj, *path)
        return human_duration((now_ns - parse_time(time)) // SECOND_NS) if time else missing

    return cell


def selector_cell(*path: str) -> Cell:
    """Build a cell that shows the LabelSelector at ``path`` as a string."""
    return lambda obj, now_ns: selector_text(get_in(obj, *path))


def load_balancer_addresses(obj: Object) -> list[str]:
    """Return the load balancer IPs and hostnames of a Service or Ingress, sorted and without duplicates."""
    entries = get_in(obj, "status", "loadBalancer", "ingress") or ()
    return sorted({entry.get("ip") or entry.get("hostname") or "" for entry in entries} - {""})


REPLICA_COLUMNS = (
    Column("Desired", "integer", count_cell("spec", "replicas")),
    Column("Current", "integer", count_cell("status", "replicas")),
    Column("Ready", "integer", count_cell("status", "readyReplicas")),
)
TEMPLATE_COLUMNS = (Column("Containers", "string", container_names, priority=1), Column("Images", "string", container_images, priority=1))
