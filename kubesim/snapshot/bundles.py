"""Read cluster dumps that are folders or archives, such as Troubleshoot support bundles and OpenShift must-gather output.

These also contain files without Kubernetes objects, which are skipped. Some of their lists omit the kind, which is then inferred from the
file name.
"""

import re
from collections.abc import Iterator
from typing import Any

from kubesim.api.kinds import KINDS
from kubesim.snapshot.model import Snapshot, SnapshotError, list_briefly
from kubesim.snapshot.parsing import HEAD_BYTES, documents
from kubesim.types import Object

# The abbreviations that support bundles use in file names.
SHORT_NAMES = {"pvs": "persistentvolumes", "pvcs": "persistentvolumeclaims"}
# Patterns for file names. The name of a file in an archive is "archive:member".
# A file that probably has Nodes, such as "nodes.json" or "nodes/worker-1.yaml".
_NODES = re.compile(r"(?:^|[/:])nodes?(?:/[^/]+)?\.\w+$")
# A support bundle's list, such as "cluster-resources/pods/default.json", but not "pods-errors.json". The group is the resource.
_RESOURCE = re.compile(r"cluster-resources/([a-z-]+)(?:/[^/]+)?(?<!-errors)\.json$")
# The Pods of a must-gather: "namespaces/NAMESPACE/core/pods.yaml", or "namespaces/NAMESPACE/pods/POD/POD.yaml".
_MUST_GATHER_PODS = re.compile(r"(?:^|[/:])namespaces/[^/]+/(?:core/pods|pods/[^/]+/[^/]+)\.yaml(?:\.gz)?$")


def is_must_gather_pod_file(name: str) -> bool:
    """Return whether a file name is one under which must-gather stores Pods."""
    return _MUST_GATHER_PODS.search(name) is not None


class BundleReader:
    """Parses the files of a folder or archive one by one, and records those that it skips, for later warnings."""

    def __init__(self) -> None:
        self._list_types: dict[str, Object] = {}  # plural or lower-case kind -> the apiVersion and kind of a list of such objects
        for kind in sorted(KINDS, key=lambda kind: kind.group != ""):  # the core group comes first, and so wins a clash of names
            for name in (kind.resource.partition(".")[0], kind.kind.lower()):
                self._list_types.setdefault(name, {"apiVersion": kind.api_version, "kind": f"{kind.kind}List"})
        self._non_object_files: list[str] = []
        self._untyped_files: list[str] = []  # files whose items look like objects but have no ``kind``

    def documents(self, content: bytes, name: str) -> Iterator[Any]:
        """Yield the objects and lists of a file. Raises SnapshotError for a damaged file of objects."""
        try:
            for document in documents(content, name):
                document = self._with_inferred_kind(document, name)
                first = _first_item(document)
                is_empty_list = first is None and isinstance(document, dict) and "kind" in document
                if _is_object(first) or is_empty_list:
                    yield document
                elif first is not None:
                    looks_like_object = isinstance(first, dict) and {"metadata", "spec"} <= first.keys()
                    skipped = self._untyped_files if looks_like_object else self._non_object_files
                    skipped.append(name)
        except SnapshotError:
            # A parse error counts only if the file's first bytes or its name suggest that it should contain objects.
            head = content[:HEAD_BYTES].replace(b"\0", b"")  # without the zero bytes, the words are found in UTF-16 too
            if any(word in head for word in (b"apiVersion", b"metadata", b"items")) or self._list_type_for_file(name):
                raise
            self._non_object_files.append(name)

    def _list_type_for_file(self, name: str) -> Object | None:
        """Return the apiVersion and kind of the list that a support bundle stores under this file name, or None."""
        found = _RESOURCE.search(name)
        resource = found[1].replace("-", "") if found else ""
        return self._list_types.get(SHORT_NAMES.get(resource, resource))

    def _with_inferred_kind(self, document: Any, name: str) -> Any:
        """If neither a list nor its items have a kind, return the list with the kind that the file name implies."""
        list_type = self._list_type_for_file(name)
        if list_type is None or not isinstance(document, list | dict):
            return document
        as_list = {"items": document} if isinstance(document, list) else document
        first = _first_item(as_list)
        is_untyped = first is None or (isinstance(first, dict) and "metadata" in first and "kind" not in first)
        is_generic_list = "items" in as_list and as_list.get("kind", "List") == "List"
        return {**as_list, **list_type} if is_generic_list and is_untyped else document

    def explain_no_nodes(self) -> str:
        """Return a hint for the "no Nodes" error, if files that seem to contain the Nodes were skipped."""
        names = [name for name in (*self._untyped_files, *self._non_object_files) if _NODES.search(name)]
        return f"; files that do not name the kind of their objects were skipped: {list_briefly(names)}" if names else ""

    def note(self, snapshot: Snapshot) -> None:
        """Add warnings to ``snapshot`` that name the skipped files."""
        base_names = (re.split("[/:]", name)[-1] for name in self._non_object_files)
        # A what-if analysis only lists a ``minor`` warning among its assumptions, and always shows a ``general`` one.
        snapshot.warn("files without Kubernetes objects are skipped", base_names, minor=True)
        snapshot.warn("files whose objects do not name their kind are skipped", self._untyped_files, general=True)


def _first_item(document: Any) -> Any:
    """Return the first item of a list, or None if the list is empty. Return a document that is not a list unchanged.

    An item without a kind gets the ``kind`` of a typed list such as PodList, so that it counts as an object.
    """
    if isinstance(document, list):
        return _first_item(document[0]) if document else None
    is_kubernetes_list = isinstance(document, dict) and "items" in document and isinstance(document["items"], list | None)
    if not is_kubernetes_list:
        return document
    first = _first_item(document["items"] or [])
    item_kind = str(document.get("kind", "")).removesuffix("List")  # empty for a generic List
    return {"kind": item_kind, **first} if item_kind and isinstance(first, dict) else first


def _is_object(value: Any) -> bool:
    return isinstance(value, dict) and "kind" in value and isinstance(value.get("metadata"), dict) and "name" in value["metadata"]
