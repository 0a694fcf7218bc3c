"""Node pools: the kinds of node that can be bought, with their prices (docs/reference/snapshots.md has the file format)."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from math import isfinite
from pathlib import Path
from typing import Any

from kubesim.api import files, quantity, selectors
from kubesim.api.meta import labels_of
from kubesim.api.plain import Interner
from kubesim.api.problems import ManifestError, refusal
from kubesim.types import Object
from kubesim.workload.manifests import Item, shown
from kubesim.workload.node_pool import POOL_LABEL, PRICE_ANNOTATION, pool_of
from kubesim.workload.nodes import NODES_MAX, ZONE, from_entries

POOLS_MAX = 100
PoolSource = str | Path | Mapping[str, Any] | Sequence[Mapping[str, Any]]


@dataclass(frozen=True)
class Pool:
    """Nodes of one kind. ``price`` is that of one node; ``min`` and ``max`` count existing nodes too."""

    name: str
    price: float
    selector: str = ""
    allocatable: Mapping[str, Any] = field(default_factory=dict)
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Sequence[Object] | None = None
    zones: Sequence[str] = ()
    min: int = 0
    max: int = NODES_MAX
    count: int = 0

    def has(self, node: Object) -> bool:
        """Whether an existing node belongs to the pool: by the selector, or else by a provider's pool label."""
        return selectors.parse(self.selector).matches(labels_of(node)) if self.selector else pool_of(node) == self.name

    def template(self, zone: str, like: Object | None = None) -> Object:
        """The template of a new node, based on the template ``like``. Raises ValueError if neither gives a size."""
        like = like or {"metadata": {}}
        allocatable = {**like.get("status", {}).get("allocatable", {}), **{name: str(amount) for name, amount in self.allocatable.items()}}
        if not allocatable.keys() >= {"cpu", "memory"}:
            raise ValueError(f"pool {self.name!r} has no existing node to copy; give it allocatable cpu and memory, or another selector")
        selected = dict(selectors.parse(self.selector).pairs)
        labels = {**labels_of(like), **selected, **self.labels, POOL_LABEL: self.name, **({ZONE: zone} if zone else {})}
        metadata = {"labels": labels, "annotations": {PRICE_ANNOTATION: str(self.price)}}
        spec = like.get("spec", {}) if self.taints is None else {"taints": list(self.taints)}
        return {"metadata": metadata, "spec": spec, "status": {"allocatable": allocatable}}


def pool_nodes(pools: Sequence[Pool]) -> list[Object]:
    """``count`` nodes of each pool, spread evenly over its zones."""
    groups = []
    for pool in pools:
        for index, zone in enumerate(zones := pool.zones or ("",)):
            count = len(range(index, pool.count, len(zones)))
            groups.append({"count": count, "template": pool.template(zone), "prefix": name_prefix(pool.name, zone)})
    return from_entries(groups)


def name_prefix(*words: str) -> str:
    """The start of a valid node name that contains these words."""
    return "-".join(filter(None, words)).lower().replace("_", "-")[:50].rstrip(".-") + "-"


def _is_selector(value: Any) -> bool:
    try:
        return isinstance(value, str) and not selectors.parse(value).is_empty
    except ValueError:
        return False


def _each(container: Any, test: Callable[[Any], bool]) -> Callable[[Any], bool]:
    return lambda value: type(value) is container and all(map(test, value.values() if isinstance(value, dict) else value))


_COUNT = (lambda value: type(value) is int and 0 <= value <= NODES_MAX, f"a whole number from 0 to {NODES_MAX}")
_FIELDS: dict[str, tuple[Callable[[Any], bool], str]] = {
    "name": (lambda value: isinstance(value, str) and bool(value) and _is_selector(f"pool={value}"), "a name that can be a label value"),
    "price": (lambda value: type(value) in (int, float) and isfinite(value) and value > 0, "a positive number"),
    "selector": (_is_selector, 'a label selector such as "pool=general"'),
    "allocatable": (_each(dict, lambda each: quantity.is_quantity(str(each))), "quantities such as {cpu: 8, memory: 30Gi}"),
    "labels": (_each(dict, lambda each: isinstance(each, str)), "a mapping of strings"),
    "taints": (_each(list, lambda each: isinstance(each, dict) and each.keys() >= {"key", "effect"}), "a list of {key, value, effect}"),
    "zones": (_each(list, lambda each: isinstance(each, str)), "a list of zone names"),
    "min": _COUNT,
    "max": _COUNT,
    "count": _COUNT,
}


def read_pools(source: PoolSource) -> list[Pool]:
    """The pools of a file, of ``{"pools": [...]}``, or of that list. Raises ManifestError with the line of each problem."""
    document, name = None, "<pools>"
    if isinstance(source, str | Path):
        document, name = files.load_document(source), files.source_name(source)
    value = Interner()(source if document is None else document.value)
    entries, prefix = (value["pools"], "pools") if isinstance(value, dict) and value.keys() == {"pools"} else (value, "")
    if not _each(list, lambda each: isinstance(each, dict))(entries) or not 0 < len(entries) <= POOLS_MAX:
        raise refusal(name, f'expected "pools:" with a list of 1 to {POOLS_MAX} pools, each with a name and a price')
    problems = [
        Item(name, entry, document, f"{prefix}[{index}].").problem(key, text)
        for index, entry in enumerate(entries)
        for key, text in _problems(entry, entries[:index]).items()
    ]
    if problems:
        raise ManifestError(problems)
    return [Pool(**entry) for entry in entries]


def _problems(entry: Object, earlier: Sequence[Object]) -> dict[str, str]:
    found = {key: f"missing; expected {_FIELDS[key][1]}" for key in ("name", "price") if key not in entry}
    for key, value in entry.items():
        if key not in _FIELDS:
            found[key] = f"unknown field; expected one of {', '.join(_FIELDS)}"
        elif not _FIELDS[key][0](value):
            found[key] = f"Invalid value: {shown(value)}: expected {_FIELDS[key][1]}"
    if not found and entry.get("min", 0) > entry.get("max", NODES_MAX):
        found["min"] = "is larger than max"
    if not found and any(other.get("name") == entry["name"] for other in earlier):
        found["name"] = f'Duplicate value: "{entry["name"]}"'
    return found
