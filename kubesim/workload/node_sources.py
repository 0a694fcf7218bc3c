"""Turn the ``nodes`` argument of ``Cluster``, or a nodes file, into Node objects.

Nodes can be described as a number, as Node objects, as groups (a count and a template), as table rows (with cpu and memory columns), or
as node pools (machine types with prices). This module recognises the form and calls its reader.
"""

from __future__ import annotations

import re
import warnings
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

from kubesim.api.meta import name_of
from kubesim.api.plain import Interner, is_object
from kubesim.api.problems import ManifestError, Problem, refusal
from kubesim.api.reading import files
from kubesim.api.reading.pasted import aligned_rows, is_aligned_table, refuse_kubectl_text
from kubesim.types import Object
from kubesim.workload.manifests import Item
from kubesim.workload.nodes import GROUP, NODES_MAX, from_count, nodes_of_entry
from kubesim.workload.pools import check_pools, pool_groups

if TYPE_CHECKING:
    from kubesim.workload.traces.csv_rows import Warn

Nodes = int | str | Path | Mapping[str, Any] | Sequence[Mapping[str, Any]]
EXPECTED_FORMS = 'Node objects, groups with a count, rows with cpu and memory, or "pools:"'
TABLE_HEADER = re.compile(r'"?\w[\w ]*"?[,;\t][^:\n]*\n')
# After any comments and blank lines. It has no colon, so it cannot begin a YAML mapping.
SPACED_HEADER = re.compile(r"(?:[ \t]*(?:#[^\n]*)?\r?\n)* *(\w[^\s:]*(?: +[^\s:]+)+) *\r?\n")
NUMPY_HEADER = re.compile(r"(?:#[^\n]*\n)+ *\d[^:\n]*\n")  # numpy.savetxt writes its header as a comment, above rows of numbers
SIZE_HEADER = re.compile(r"cpu|cores|mem|ram[\W_]*([kmgt](i|ib|b)|bytes)\W*$", re.IGNORECASE)  # matches a header for CPUs or memory
OBJECT_FIELDS = frozenset(("kind", "apiVersion", "metadata", "spec", "status", "template"))


class GeneratedNodes(list[Object]):
    """Nodes that kubesim has generated from a table. The user's code cannot have changed them, so they need no further checks."""


def make_nodes(nodes: Any, warn: Warn = warnings.warn) -> list[Object]:
    """Return the Node objects that ``nodes`` describes. Raises ValueError with the location of the problem."""
    if isinstance(nodes, GeneratedNodes):
        return list(nodes)
    if not isinstance(nodes, int | list):
        from kubesim.workload.traces.folder import is_trace

        if hasattr(nodes, "columns") or _is_columns(nodes) or is_trace(nodes):  # a table in memory or in a file
            return _read_table(nodes, warn)
    nodes = nodes.tolist() if hasattr(nodes, "dtype") else nodes  # a NumPy array or number
    if is_object(nodes):
        return from_entries([nodes], "nodes", warn)
    if isinstance(nodes, bool) or not isinstance(nodes, int | Path | Iterable):
        raise ValueError(f"nodes is {nodes!r}; expected a number, a template, a list of Nodes or a file of these")
    if isinstance(nodes, int):
        return from_count(nodes)
    return read_nodes(nodes, warn) if isinstance(nodes, str | Path) else from_entries(nodes, "nodes", warn)


def node_problem(warning: str) -> Problem:
    """Return a warning of ``make_nodes`` as one about the option ``nodes``."""
    if isinstance(warning, Problem) and warning.source == "nodes":
        return warning
    return Problem("nodes", str(warning))


def _read_table(source: Any, warn: Warn) -> list[Object]:
    from kubesim.workload.traces.reading import read_node_csv

    try:
        return read_node_csv(source, warn)
    except ValueError:
        text = ""
        if isinstance(source, str | Path):
            with suppress(ManifestError):  # it is a folder, or no text file
                text = files.read_text(source)
        refuse_kubectl_text(text, str(source))
        raise


def _is_columns(nodes: object) -> bool:
    """Return whether this is a table of nodes as arrays or lists by column name, or as a record array."""
    if not isinstance(nodes, Mapping):
        return bool(hasattr(nodes, "dtype") and getattr(nodes.dtype, "names", None))
    sizes = [values for name, values in nodes.items() if SIZE_HEADER.match(str(name))]
    # The columns of Arrow and polars have no ``ndim``.
    return any(isinstance(values, list | tuple) or getattr(values, "ndim", hasattr(values, "__array__")) for values in sizes)


def read_nodes(path: str | Path, warn: Warn = warnings.warn) -> list[Object]:
    """Return the Nodes of a file."""
    text = files.read_text(path)
    source = files.source_name(path)
    if not text.strip():  # a failed `kubectl get nodes > file` leaves an empty file
        raise refusal(source, "the file is empty; expected Node objects, or a count and a template")
    if (TABLE_HEADER.match(text) or _has_numpy_header(text)) and Path(path).is_file():  # a CSV table whose file name does not end in .csv
        return _read_table(path, warn)
    if is_aligned_table(text):
        refuse_kubectl_text(text, source)  # `kubectl top` has columns for CPU and memory too, but they are no sizes
        return _row_nodes([Item(source, row) for row in aligned_rows(text, source)], source, warn)
    if _has_spaced_header(text) and Path(path).is_file():
        refuse_kubectl_text(text, source)
        return _read_table(path, warn)
    return parse_nodes(text, source, warn)


def _has_spaced_header(text: str) -> bool:
    """Whether a text begins with column names between spaces, as "name cpu memory" does, of which one is a size."""
    header = SPACED_HEADER.match(text)
    return header is not None and any(map(SIZE_HEADER.search, header[1].split()))


def _has_numpy_header(text: str) -> bool:
    """Whether a text begins with comments that name a size, and goes on with a row of several numbers."""
    start = NUMPY_HEADER.match(text)
    if start is None:
        return False
    *comments, row = start[0].splitlines()
    return any(map(SIZE_HEADER.search, comments)) and bool(re.search(r"\d[ ,;\t]+\d", row))


def parse_nodes(text: str, source: str = files.INLINE, warn: Warn = warnings.warn) -> list[Object]:
    """Return the Nodes of YAML or JSON text."""
    items: list[Item] = []
    for document in [files.strict(document, source) for document in files.parse_documents(text, source)]:
        if isinstance(document.value, list):
            items.extend(Item(source, entry, document, f"[{index}].") for index, entry in enumerate(document.value))
        else:
            items.append(Item(source, document.value, document))
    return _nodes_of_items(items, source, warn)


def from_entries(entries: Iterable[Any], source: str = "<nodes>", warn: Warn = warnings.warn) -> list[Object]:
    """Return the Nodes of entries in memory, which are copied."""
    return _nodes_of_items([Item(source, entry) for entry in entries], source, warn)


def _form_of(item: Item) -> str:
    """Classify an entry as "objects" (Nodes or groups), "rows" or "pools". Raises ManifestError if it is none of these."""
    value = item.object
    if not isinstance(value, Mapping) or not OBJECT_FIELDS.isdisjoint(value):
        return "objects"
    if any(SIZE_HEADER.match(str(key)) for key in value):
        return "rows"
    if not value.keys().isdisjoint(("pools", "allocatable")):
        return "pools"
    if any(SIZE_HEADER.search(str(key)) for key in value):  # such as total_cpu, for which the reader of tables has the advice
        return "rows"
    if "price" in value:
        return "pools"
    if value.keys().isdisjoint(GROUP.fields):
        keys = ", ".join(map(str, value)) or "none"
        raise ManifestError([item.problem("", f"unknown form of nodes, with the keys {keys:.200}; expected {EXPECTED_FORMS}")])
    return "objects"


def _nodes_of_items(items: Sequence[Item], source: str, warn: Warn) -> list[Object]:
    """Return the Nodes of ``items``, each of which is one entry with its location in the input. Raises ManifestError."""
    nodes: list[Object] = []
    intern = Interner()  # makes equal parts of the Nodes one shared object
    for form, entries in groupby(items, _form_of):
        if form == "rows":
            nodes += _row_nodes(list(entries), source, warn)
            continue
        # Pools are first converted to groups. Each item is then a Node or a group of Nodes.
        for item in _pool_items(list(entries), source) if form == "pools" else entries:
            nodes += nodes_of_entry(item.interned(intern), len(nodes))
            if len(nodes) > NODES_MAX:
                break
    if len(nodes) > NODES_MAX:
        raise refusal(source, f"describes too many nodes; expected at most {NODES_MAX}")
    for name, count in Counter(map(name_of, nodes)).most_common(1):
        if count > 1:
            raise refusal(source, f'two nodes are called "{name}"; expected different names')
    return nodes


def _row_nodes(items: Sequence[Item], source: str, warn: Warn) -> list[Object]:
    from kubesim.workload.traces.reading import read_node_csv

    try:
        has_names = any("name" in item.object for item in items)
        # If only some rows have a name, the others are named after their position.
        rows = [{"name": f"node-{number}", **item.object} if has_names else item.object for number, item in enumerate(items, 1)]
        return read_node_csv(rows, lambda text: warn(Problem(source, str(text))))
    except ValueError as error:
        raise refusal(source, str(error)) from error


def _pool_items(items: Sequence[Item], source: str) -> list[Item]:
    """Convert node pools to groups. ``items`` is either one mapping with the key "pools", or one entry per pool."""
    first = items[0]
    has_pools_key = "pools" in first.object
    pools = check_pools(first.object if has_pools_key else [item.object for item in items], source, first.document)
    if has_pools_key and len(items) > 1:
        raise refusal(source, 'expected one list "pools:"')
    if not any(pool.count for pool in pools):
        raise refusal(source, "no pool has nodes; expected a count in each pool")
    return [Item(source, group) for group in pool_groups(pools)]
