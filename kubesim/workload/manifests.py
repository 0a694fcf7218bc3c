"""Parse manifests into objects with their location: source, document and line. Lists are flattened.

The checks here need no cluster: an object is a mapping with apiVersion, kind and name. The apiserver checks the kind and the fields later
(``kubesim.cluster.applying.apply``), and its errors use the same ``Problem``.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from kubesim._base import compression
from kubesim._base.spelling import spell_option
from kubesim.api import data
from kubesim.api.meta import namespace_of, with_metadata
from kubesim.api.plain import Interner, NotJson
from kubesim.api.problems import ManifestError, Problem, refusal
from kubesim.api.reading.checker import shown
from kubesim.api.reading.documents import Document, value_at
from kubesim.api.reading.files import INLINE, parse_documents, read_text, source_name
from kubesim.types import Object

ITEMS_MAX = 1_000_000
PROBLEMS_MAX = 50
PATH_LENGTH_MAX = 120
SEVERAL_SOURCES = "<sources>"  # the ``source`` of a manifest that joins several
SUFFIXES = (".yaml", ".yml", ".json")
NO_OBJECTS = "holds no objects; expected at least one Kubernetes object"
NO_FILE = "there is no such file; expected a YAML or JSON manifest"
NO_MANIFEST = f"the directory holds no manifest; expected files named *{', *'.join(SUFFIXES)}"
INSTALLER_GROUPS = ("kind.x-k8s.io/", "kind.sigs.k8s.io/", "k3d.io/", "kubeadm.k8s.io/", "kubelet.config.k8s.io/")
INSTALLER_CONFIGURATION = (
    "this is the configuration for setting up a cluster, and does not show the nodes as the scheduler sees them; "
    f"leave it out, and give the output of `kubectl get nodes -o yaml` as {spell_option('--nodes-file')}"
)


@dataclass(frozen=True, slots=True)
class Item:
    """One object of a manifest, with its location. ``prefix`` is its path inside the document: ``items[3].`` in a List, else empty.

    ``source`` names the file, for messages. ``document`` is the parsed YAML or JSON document, which knows the line of each field. It is
    None for an object that was given in Python.
    """

    source: str
    object: Object
    document: Document | None = None
    prefix: str = ""
    argument: int = 0  # which argument of a what-if call it came from, since Python objects and strings have no file to tell them apart
    rendered_from: str = ""  # the path of the chart or the kustomization that has produced it

    @property
    def label(self) -> str:
        """A label such as ``Deployment "web"``; empty if the object is too malformed to have one."""
        if not isinstance(self.object, dict):
            return ""
        kind = self.object.get("kind")
        metadata = self.object.get("metadata")
        if not isinstance(kind, str) or not isinstance(metadata, dict):
            return ""
        return f'{kind} "{metadata.get("name") or metadata.get("generateName") or ""}"'

    def problem(self, path: str, message: str, code: str = "") -> Problem:
        """Return an error about the field at ``path`` (or about the whole object, if that is empty), with the file and line."""
        at = self.prefix + path
        number = self.document.number if self.document else 0
        line = self.document.line_of(at) if self.document else 0
        return Problem(self.source, f"{at.rstrip('.')}: {message}" if at else message, number, self.label, line, code=code)

    def warning(self, message: str) -> Problem:
        """Return a warning about this object as a whole."""
        return Problem(self.source, message, label=self.label)

    def with_object(self, obj: Object) -> "Item":
        """Return an item with another object and the same location."""
        return self if obj is self.object else Item(self.source, obj, self.document, self.prefix, self.argument, self.rendered_from)

    def interned(self, intern: Interner) -> "Item":
        """Return this item with a deep copy of its object in which equal parts are shared. Raises ManifestError for a non-JSON value."""
        try:
            return self.with_object(intern(self.object))
        except NotJson as error:
            raise ManifestError([self.problem(error.path.lstrip(".")[:PATH_LENGTH_MAX], str(error))]) from None


class ChartRelease(NamedTuple):
    """The release for which a chart was rendered."""

    source: str  # that of its items
    namespace: str
    name: str
    is_upgrade: bool = False
    dropped: tuple[tuple[str, str, str], ...] = ()  # the namespace, kind and name of each object that the upgrade deletes
    others: tuple[str, ...] = ()  # for a new release, the existing ones of the same chart
    is_ambiguous: bool = False  # whether each of ``others`` could have been meant


@dataclass(frozen=True, slots=True)
class Manifest:
    """The objects of one source (such as a file) in their original order, and the warnings from parsing it."""

    source: str
    items: tuple[Item, ...]
    warnings: tuple[Problem, ...] = ()
    releases: tuple[ChartRelease, ...] = ()  # one for each chart among the sources

    def warning(self, message: str) -> Problem:
        """Return a warning about all the objects. It names their source if they have only one."""
        return Problem("" if self.source == SEVERAL_SOURCES else self.source, message)


def is_manifest(path: Path) -> bool:
    """Whether a folder's entry is a visible YAML or JSON file, compressed or not."""
    name = compression.without_suffix(path.name).lower()
    return name.endswith(SUFFIXES) and not path.name.startswith(".") and path.is_file()


def sources(path: str | Path) -> list[Path]:
    """Return the file ``path``, or a directory's manifests sorted by name. Raises ManifestError if there are none."""
    location = Path(path)
    if not location.exists():
        raise refusal(str(path), NO_FILE)
    found = sorted(filter(is_manifest, location.iterdir())) if location.is_dir() else [location]
    if not found:
        raise refusal(str(path), NO_MANIFEST)
    return found


def read(path: str | Path) -> Manifest:
    """Read one file; raise ManifestError when it cannot be read or holds no valid objects."""
    return parse(read_text(path), source_name(path))


def parse(text: str, source: str = INLINE) -> Manifest:
    """Parse YAML or JSON text into a manifest; raise ManifestError with every problem found."""
    documents = parse_documents(text, source)
    if not documents:
        raise refusal(source, NO_OBJECTS)
    return from_documents(documents, source)


def from_documents(documents: list[Document], source: str) -> Manifest:
    """Build a manifest from parsed documents, with the checks of ``parse``."""
    warnings = tuple(Problem(source, warning, each.number) for each in documents for warning in each.warnings)
    return Manifest(source, flatten_lists(Item(source, each.value, each) for each in documents), warnings)


def from_objects(objects: Iterable[Any], source: str = "<objects>", intern: Interner | None = None) -> Manifest:
    """Build a manifest from copies of dicts or client models, with the checks of ``parse``."""
    intern = intern or Interner()
    return Manifest(source, flatten_lists(Item(source, obj).interned(intern) for obj in objects))


def interned(manifest: Manifest, intern: Interner) -> Manifest:
    """A copy of a manifest whose objects share their equal parts."""
    return replace(manifest, items=tuple(item.interned(intern) for item in manifest.items))


def in_namespace(manifest: Manifest, namespace: str) -> Manifest:
    """Give a namespace to the objects that name none. Many charts leave it to ``helm install -n``, and ``helm template`` omits it."""
    cluster_scoped = {(row["group"], row["kind"]) for row in data.load("resources") if not row.get("namespaced")}
    items = []
    for item in manifest.items:
        group, _, _ = item.object["apiVersion"].rpartition("/")
        stays = namespace_of(item.object) or (group, item.object["kind"]) in cluster_scoped
        items.append(item if stays else item.with_object(with_metadata(item.object, namespace=namespace)))
    return replace(manifest, items=tuple(items))


def pod_specs(manifest: Manifest) -> Iterator[tuple[str, Object]]:
    """Yield the namespace and the Pod spec of each Pod and workload of a manifest."""
    for item in manifest.items:
        for path in ("spec", "spec.template.spec", "spec.jobTemplate.spec.template.spec"):
            if value_at(item.object, f"{path}.containers"):
                yield item.object["metadata"].get("namespace") or "default", value_at(item.object, path)


def flatten_lists(given: Iterable[Item]) -> tuple[Item, ...]:
    """Return the items with each List replaced by its members. Raises ManifestError for malformed objects."""
    items: list[Item] = []
    problems: list[Problem] = []
    for item in given:
        _flatten_into(item, items, problems)
        if len(items) > ITEMS_MAX:
            raise refusal(item.source, f"holds too many objects; expected at most {ITEMS_MAX} in one source")
        if len(problems) >= PROBLEMS_MAX:
            break
    if problems:
        raise ManifestError(problems[:PROBLEMS_MAX])
    return tuple(items)


def _is_list(obj: Object) -> bool:
    """Whether an object is a List. A custom kind may end in "List" too, but has no ``items``."""
    return obj["kind"].endswith("List") and "items" in obj and isinstance(obj["items"], list | None)


def _flatten_into(item: Item, items: list[Item], problems: list[Problem]) -> None:
    """Append the objects of ``item``, which may be a List of Lists, to ``items``. Append any errors to ``problems``."""
    found = _structure_problems(item)
    if found:
        problems.extend(found)
        return
    if not _is_list(item.object):
        items.append(item)
        return
    children = item.object["items"] or ()
    if len(items) + len(children) > ITEMS_MAX:
        problems.append(item.problem("items", f"{len(children)} objects; expected at most {ITEMS_MAX} in one source"))
        return
    for index, child in enumerate(children):
        if isinstance(child, dict):
            child = _with_list_type(child, item.object)
        _flatten_into(Item(item.source, child, item.document, f"{item.prefix}items[{index}]."), items, problems)


def _with_list_type(child: Object, parent: Object) -> Object:
    """Fill in the apiVersion and kind that an item of a typed list, such as ``ConfigMapList``, may omit."""
    kind = parent["kind"].removesuffix("List")
    if not kind or ("kind" in child and "apiVersion" in child):
        return child
    return {"apiVersion": parent["apiVersion"], "kind": kind, **child}


def _structure_problems(item: Item) -> list[Problem]:
    """Check that the value is a mapping with apiVersion, kind and name, and report what is missing."""
    value: Any = item.object
    if not isinstance(value, dict):
        what = "a string" if isinstance(value, str) else shown(value)  # it may be a file of passwords, such as .env
        return [item.problem("", f"the value is {what}; expected a mapping with apiVersion, kind and metadata")]
    if "api_version" in value and "apiVersion" not in value:
        return [item.problem("api_version", "the keys are in snake_case; pass the client's model itself instead of its to_dict()")]
    problems = []
    for key, example in (("apiVersion", "apps/v1"), ("kind", "Deployment")):
        found = value.get(key)
        if not isinstance(found, str) or not found:
            what = "missing" if key not in value else shown(found)
            problems.append(item.problem(key, f'{what}; expected a string such as "{example}"'))
    if problems or _is_list(value):
        return problems
    metadata = value.get("metadata")
    if not isinstance(metadata, dict):
        if value["apiVersion"].startswith(INSTALLER_GROUPS):
            return [item.problem("apiVersion", INSTALLER_CONFIGURATION)]
        what = "missing" if metadata is None else shown(metadata)
        return [item.problem("metadata", f"{what}; expected a mapping with a name")]
    for key in ("name", "namespace", "generateName"):
        if metadata.get(key) is not None and not isinstance(metadata[key], str):
            problems.append(item.problem(f"metadata.{key}", f"Invalid value: {shown(metadata[key])}: expected a string"))
    if not metadata.get("name") and not metadata.get("generateName"):
        problems.append(item.problem("metadata.name", "missing; expected the object's name"))
    return problems
