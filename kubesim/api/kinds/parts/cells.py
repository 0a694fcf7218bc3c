"""Factories for the cell functions of printer columns. A cell function takes an object and the current time, and returns the value that
``kubectl get`` shows in that column. ``path`` is a sequence of keys into the object.
"""

from collections.abc import Callable
from typing import Any

from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.copy_on_write import get_in
from kubesim.api.kinds.parts.table import NONE, selector_text
from kubesim.types import Object

Cell = Callable[[Object, int], Any]


def field_cell(*path: str, missing: Any = "") -> Cell:
    """Build a cell that shows the value at ``path``, or ``missing`` if it is absent."""

    def cell(obj: Object, now_ns: int) -> Any:
        value = get_in(obj, *path)
        return missing if value is None else value

    return cell


def text_cell(*path: str, missing: str = NONE) -> Cell:
    """Build a cell that shows the string at ``path``, or ``missing`` if it is absent or empty."""
    return lambda obj, now_ns: get_in(obj, *path) or missing


def count_cell(*path: str) -> Cell:
    """Build a cell that shows the number at ``path``, or 0 if it is absent."""
    return field_cell(*path, missing=0)


def length_cell(*path: str) -> Cell:
    """Build a cell that shows the length of the list or map at ``path``."""
    return lambda obj, now_ns: len(get_in(obj, *path) or ())


def selector_cell(*path: str) -> Cell:
    """Build a cell that shows the LabelSelector at ``path`` as a string."""
    return lambda obj, now_ns: selector_text(get_in(obj, *path))


def container_columns(*path: str, priority: int = 0) -> tuple[Column, ...]:
    """Build the columns with the names and the images of the containers of the Pod template at ``path``."""

    def joined_cell(name: str) -> Cell:
        return lambda obj, now_ns: ",".join(container.get(name, "") for container in get_in(obj, *path, "spec", "containers") or ())

    return Column("Containers", joined_cell("name"), priority=priority), Column("Images", joined_cell("image"), priority=priority)


def load_balancer_addresses(obj: Object) -> list[str]:
    """Return the load balancer IPs and hostnames of a Service or Ingress, sorted and without duplicates."""
    entries = get_in(obj, "status", "loadBalancer", "ingress") or ()
    return sorted({entry.get("ip") or entry.get("hostname") or "" for entry in entries} - {""})


def _ready_cell(workload: Object, now_ns: int) -> str:
    return f"{get_in(workload, 'status', 'readyReplicas') or 0}/{get_in(workload, 'spec', 'replicas') or 0}"


READY_COLUMN = Column("Ready", _ready_cell)
REPLICA_COLUMNS = (
    Column("Desired", count_cell("spec", "replicas"), "integer"),
    Column("Current", count_cell("status", "replicas"), "integer"),
    Column("Ready", count_cell("status", "readyReplicas"), "integer"),
)
SELECTOR_COLUMN = Column("Selector", selector_cell("spec", "selector"), priority=1)
TEMPLATE_COLUMNS = container_columns("spec", "template", priority=1)
