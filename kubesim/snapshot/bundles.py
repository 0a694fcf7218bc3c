"""Read support bundles and must-gather folders. They contain other files besides objects, and some of their lists omit the kind."""

import re
from collections.abc import Iterator
from typing import Any

from kubesim.api.kinds import KINDS
from kubesim.snapshot.model import Snapshot, SnapshotError, some
from kubesim.snapshot.parsing import HEAD_BYTES, documents
from kubesim.types import Object

SHORT_NAMES = {"pvs": "persistentvolumes", "pvcs": "persistentvolumeclaims"}
_NODES = re.compile(r"(?:^|[/:])nodes?(?:/[^/]+)?\.\w+$")
_RESOURCE = re.compile(r"cluster-resources/([a-z-]+)(?:/[^/]+)?(?<!-errors)\.json$")
_GATHERED = re.compile(r"(?:^|[/:])namespaces/[^/]+/(?:core/pods|pods/[^/]+/[^/]+)\.yaml(?:\.gz)?$")


def is_gathered(name: str) -> bool:
    """Whether a file is where a must-gather keeps Pods."""
    return _GATHERED.search(name) is not None


class BundleReader:
    """Reads the files of folders and archives, and notes those that hold no objects."""

    def __init__(self) -> None:
        self._types: dict[str, Object] = {}
        for kind in sorted(KINDS, key=lambda kind: kind.group != ""):
            for name in (kind.resource.partition(".")[0], kind.kind.lower()):
                self._types.setdefault(name, {"apiVersion": kind.api_version, "kind": f"{kind.kind}List"})
        self._foreign: list[str] = []
        self._untyped: list[str] = []

    def documents(self, content: bytes, name: str) -> Iterator[Any]:
        """Yield the objects and lists of a file. Raises SnapshotError for a damaged file of objects."""
        try:
            for document in documents(content, name):
                document = self._typed(document, name)
                first = _first_item(document)
                if _is_object(first) or (first is None and isinstance(document, dict) and "kind" in document):
                    yield document
                elif first is not None:
                    (self._untyped if isinstance(first, dict) and {"metadata", "spec"} <= first.keys() else self._foreign).append(name)
        except SnapshotError:
            head = content[:HEAD_BYTES].replace(b"\0", b"")
            if any(word in head for word in (b"apiVersion", b"metadata", b"items")) or self._type_of(name):
                raise
            self._foreign.append(name)

    def _type_of(self, name: str) -> Object | None:
        found = _RESOURCE.search(name)
        resource = found[1].replace("-", "") if found else ""
        return self._types.get(SHORT_NAMES.get(resource, resource))

    def _typed(self, document: Any, name: str) -> Any:
        """A list with the kind that the file's name gives, if neither it nor its items have one."""
        list_type = self._type_of(name)
        if list_type is None or not isinstance(document, list | dict):
            return document
        listed = {"items": document} if isinstance(document, list) else document
        first = _first_item(listed)
        is_untyped = first is None or (isinstance(first, dict) and "metadata" in first and "kind" not in first)
        return {**listed, **list_type} if "items" in listed and listed.get("kind", "List") == "List" and is_untyped else document

    def explain_no_nodes(self) -> str:
        """Return a hint for the "no Nodes" error, if files that seem to contain the Nodes were skipped."""
        names = [name for name in (*self._untyped, *self._foreign) if _NODES.search(name)]
        return f"; files that do not name the kind of their objects were skipped: {some(names)}" if names else ""

    def note(self, snapshot: Snapshot) -> None:
        """Add a warning that names the skipped files."""
        snapshot.warn("files without Kubernetes objects are skipped", (re.split("[/:]", name)[-1] for name in self._foreign), minor=True)
        snapshot.warn("files whose objects do not name their kind are skipped", self._untyped, general=True)


def _first_item(document: Any) -> Any:
    """The document itself, or the first item of a list with the list's kind; None for an empty list."""
    if isinstance(document, list):
        return _first_item(document[0]) if document else None
    if not isinstance(document, dict) or not isinstance(document.get("items", 0), list | None):
        return document
    first = _first_item(document["items"] or [])
    is_typed = isinstance(first, dict) and str(document.get("kind", "")).removesuffix("List")
    return {"kind": document["kind"], **first} if is_typed else first


def _is_object(value: Any) -> bool:
    return isinstance(value, dict) and "kind" in value and isinstance(value.get("metadata"), dict) and "name" in value["metadata"]
