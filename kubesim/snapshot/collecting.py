"""Collect the parsed documents of a cluster dump into a ``Snapshot``: flatten Lists, and map objects to built-in and custom kinds.

A built-in object is fitted to its schema and stored at once. A custom resource waits until all documents are read, because its
CustomResourceDefinition (CRD) may come later. Objects of unknown kinds are left out with a warning.
"""

from collections import defaultdict
from dataclasses import replace
from typing import Any

import orjson

from kubesim.api import schema
from kubesim.api.crd import karpenter
from kubesim.api.crd.custom_kind import kind_of
from kubesim.api.kinds.contract import Kind
from kubesim.api.meta import key_of, with_annotations, with_metadata, without_field
from kubesim.api.plain import Interner
from kubesim.api.release import NEWEST
from kubesim.api.secret_values import REDACTED, is_secret
from kubesim.api.views import view_of
from kubesim.apiserver.managed_fields import LAST_APPLIED
from kubesim.snapshot.conforming import Conformer
from kubesim.snapshot.declared import OUTLINE, with_outline
from kubesim.snapshot.model import DEFINITIONS, UNREAD, Snapshot, SnapshotError
from kubesim.snapshot.old_versions import in_stored_version
from kubesim.snapshot.versions import known_kind, known_kinds
from kubesim.types import Object

HEADER = "kubesim"  # the key of the header in files that kubesim writes
# Ignored (group, kind) pairs. A ComponentStatus is never stored, and an events.k8s.io Event duplicates a core Event.
IGNORED = frozenset((("", "ComponentStatus"), ("events.k8s.io", "Event")))
OBJECT_META = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"


class Collector:
    """Fills a snapshot from parsed YAML or JSON documents. Call ``add`` for each document, and then ``finish``."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self.headers: list[Any] = []  # the header of each file that kubesim itself wrote
        self.count = 0  # the objects read so far
        self.kinds: set[str] = set()  # the kinds of the objects and Lists read so far
        self.pod_sources: set[str] = set()  # the files that contain Pods
        self._intern = Interner()  # makes equal parts of objects share their memory
        self._conformer = Conformer()  # fits objects to their schemas, and drops unknown fields
        # The objects of kinds that are not built in, by (group, kind). They wait for ``finish``.
        self._custom: defaultdict[tuple[str, str], list[Object]] = defaultdict(list)
        self._outlines: dict[tuple[str, str, str], str] = {}  # by API version, kind and key; see ``declared.py``
        self._managed_fields: dict[str, bytes] = {}  # as JSON, by uid. Only the end of a file tells whether it is a saved cluster
        # For the warnings: kinds in another API version, kinds that were left out, and objects that appeared twice.
        self._converted: set[str] = set()
        self._skipped: set[str] = set()
        self._duplicates: set[str] = set()

    def add(self, document: Any, source: str) -> None:
        """Add an object, a List or an array of objects, which was read from the file ``source``. Raises SnapshotError."""
        if isinstance(document, list):
            document = {"kind": "List", "items": document}
        if not isinstance(document, dict) or not isinstance(document.get("kind"), str):
            is_truncated = isinstance(document, dict) and "items" in document  # kubectl prints the kind after the items
            if is_truncated:
                what = "the list ends without its kind, so the file may be truncated"
            else:
                what = "this is not a Kubernetes object or list"
            raise SnapshotError(f"{source}: {what}; expected the output of kubectl get -o yaml or -o json")
        if not document["kind"].endswith("List") or "items" not in document:
            self._add_object(document, source)
            return
        if HEADER in document:
            self.headers.append(document[HEADER])
        kind = document["kind"].removesuffix("List")
        self.kinds.add(kind)
        for item in document["items"] or ():
            if kind and isinstance(item, dict) and "kind" not in item:  # the items of a typed list, such as PodList, omit their kind
                item = {"kind": kind, "apiVersion": document.get("apiVersion"), **item}
            self.add(item, source)

    def _add_object(self, obj: Object, source: str) -> None:
        """Add one object. A malformed one raises SnapshotError, unless it is in another API version than the stored one and is skipped."""
        metadata = obj.get("metadata")
        version = obj.get("apiVersion")
        if not isinstance(metadata, dict) or not isinstance(metadata.get("name"), str) or not isinstance(version, str):
            raise SnapshotError(f"{source}: a {obj['kind']} lacks metadata.name or apiVersion")
        group_kind = version.rpartition("/")[0], obj["kind"]
        if group_kind in IGNORED:
            return
        self.count += 1
        self.kinds.add(obj["kind"])
        if group_kind == ("", "Pod"):
            self.pod_sources.add(source)
        if "managedFields" in metadata:
            self._note_outline(with_outline(obj, original=obj))
            self._managed_fields[str(metadata.get("uid"))] = orjson.dumps(metadata["managedFields"], default=str)
            obj = without_field(obj, ("metadata", "managedFields"))
        else:
            self._note_outline(obj)
        obj = self._intern(obj)
        kind = known_kind(version, obj["kind"])
        if kind is None:
            self._custom[group_kind].append(obj)
            return
        view = view_of(kind.group, version.rpartition("/")[2], kind.plural)
        try:
            if view is not None:
                obj = view.stored(self._conformer.struct(obj, view.kind.schema))
            self._put(kind, self._conformer.conform(in_stored_version(obj), kind))
        except ValueError as error:
            if version == kind.api_version:
                # Prefer the schema check's report of a wrong type, which names the field.
                problem = next((each for each in schema.check(obj, kind.schema) if each.kind == "type"), error)
                if isinstance(problem, schema.Problem) and is_secret(obj):
                    problem = problem._replace(value=REDACTED)
                raise SnapshotError(f"{source}: {kind.kind} {key_of(obj)}: {str(problem) or 'a list holds null'}") from None
            self._skipped.add(f"{kind.kind} ({version})")

    def _note_outline(self, obj: Object) -> None:
        annotations = obj["metadata"].get("annotations")
        if isinstance(annotations, dict) and OUTLINE in annotations:
            self._outlines[obj["apiVersion"], obj["kind"], key_of(obj)] = annotations[OUTLINE]

    def restore_managed_fields(self) -> None:
        """Give the objects of a saved cluster their managed fields back, so that server-side apply goes on as before."""
        for objects in self.snapshot.objects.values():
            for key, obj in objects.items():
                if managed_fields := self._managed_fields.get(obj["metadata"].get("uid")):
                    objects[key] = with_metadata(obj, managedFields=self._intern(orjson.loads(managed_fields)))

    def restore_outlines(self) -> None:
        """Put the outline of each object's declared fields into kubectl's annotation. A saved cluster must stay as it is instead."""
        if self._outlines:
            for objects in self.snapshot.objects.values():
                for key, obj in objects.items():
                    if outline := self._outlines.get((obj["apiVersion"], obj["kind"], key)):
                        objects[key] = with_annotations(obj, {OUTLINE: None, LAST_APPLIED: outline})

    def _put(self, kind: Kind, obj: Object) -> None:
        """Store an object in the snapshot, with the apiVersion, namespace and defaults that its kind requires."""
        if obj["apiVersion"] != kind.api_version:
            self._converted.add(f"{kind.kind} ({obj['apiVersion']})")
            obj = {**obj, "apiVersion": kind.api_version}
        if kind.namespaced != bool(obj["metadata"].get("namespace")):
            obj = with_metadata(obj, namespace="default") if kind.namespaced else without_field(obj, ("metadata", "namespace"))
        if kind.kind == "Pod" and not obj.get("spec", {}).get("containers"):
            raise ValueError("spec.containers is missing")
        # Redaction drops values that have a default, and an older version may lack some. The next update would add them, which is
        # refused for a Pod and starts a rollout for a Deployment.
        if not kind.is_custom:
            obj = kind.default(obj)
        stored_objects = self.snapshot.objects.setdefault(kind.resource, {})
        key = key_of(obj)
        if key in stored_objects and stored_objects[key] != obj:
            self._duplicates.add(f"{kind.kind} {key}")
            if _is_older(obj, stored_objects[key]):
                return
        stored_objects[key] = obj

    def finish(self) -> None:
        """Add the custom resources, whose definitions may have come after them, and note what was changed or left out."""
        snapshot = self.snapshot
        node_pools = self._custom.get(("karpenter.sh", "NodePool"), ())
        # DEFINITIONS is the resource name of CRDs. If the dump has Karpenter's NodePools without their CRD, add kubesim's copy of that
        # CRD (``karpenter.NODE_POOL``), because the simulated autoscaler needs the NodePools.
        is_defined = karpenter.NODE_POOL["metadata"]["name"] in snapshot.objects.get(DEFINITIONS, ())
        if not is_defined and any(each["apiVersion"] == "karpenter.sh/v1" for each in node_pools):
            self._put(known_kinds()["apiextensions.k8s.io", "CustomResourceDefinition"], karpenter.NODE_POOL)
        for definition in snapshot.all(DEFINITIONS):
            self._add_custom_resources(definition)
        self._warn_about_skipped_kinds()
        snapshot.warn("objects of other API versions are read as the stored version, without conversion", self._converted)
        snapshot.warn("of objects that appear twice the newer one counts, or else the last", self._duplicates)

    def _add_custom_resources(self, definition: Object) -> None:
        """Add the waiting objects of one CRD. Each stays in its own version, and the apiserver converts it when it is read."""
        spec = definition["spec"]
        objects = self._custom.pop((spec["group"], spec["names"]["kind"]), None)
        if not objects:
            return
        stored = kind_of(definition)
        by_api_version = {f"{stored.group}/{each['name']}": replace(stored, version=each["name"]) for each in spec["versions"]}
        for obj in objects:
            metadata = self._conformer.struct(obj["metadata"], OBJECT_META)
            self._put(by_api_version.get(obj["apiVersion"], stored), {**obj, "metadata": metadata})

    def warn_about_dropped_fields(self) -> None:
        """Warn about the fields that no simulated version has. Call it once the snapshot has its release."""
        dropped = self._conformer.dropped  # each is "Type.field"
        # The scheduler and the controllers are unlikely to need an unknown field of a status, of metadata or of a node's system info.
        harmless = {field for field in dropped if field.partition(".")[0].endswith(("Status", "Condition", "ObjectMeta", "SystemInfo"))}
        self.snapshot.warn("fields that Kubernetes does not have in any simulated version are dropped", harmless)
        # In the dump of an older version, an unknown field is one that Kubernetes has removed since. If the kubelets have the newest
        # simulated version, the apiserver may be newer still, and an unknown field may be a new one that matters.
        may_be_newer = self.snapshot.release.minor == NEWEST
        text = f"{UNREAD}: unknown fields are dropped" if may_be_newer else "unknown fields are dropped"
        self.snapshot.warn(text, dropped - harmless, general=True)

    def _warn_about_skipped_kinds(self) -> None:
        """Warn about the kinds that are left out: those in ``_skipped``, and those still in ``_custom``, which have no CRD.

        A kind that looks built in may affect any result, so its warning is always shown. That is one in a built-in group, or one with a
        built-in name and a group that no CRD could have, since a CRD's group must contain a dot.
        """
        names = {kind.kind.lower() for kind in known_kinds().values()}
        groups = {kind.group for kind in known_kinds().values()}
        unknown: set[str] = set()
        for (group, name), objects in self._custom.items():
            is_built_in = group in groups or ("." not in group and name.lower() in names)
            skipped = self._skipped if is_built_in else unknown
            skipped.add(f"{name} ({objects[0]['apiVersion']})")
        self.snapshot.warn(f"{UNREAD}: built-in kinds in an unknown spelling or version are left out", self._skipped, general=True)
        self.snapshot.warn("kinds that neither Kubernetes nor a dumped CustomResourceDefinition describes are left out", unknown)


def _is_older(obj: Object, other: Object) -> bool:
    """Whether ``obj`` is an earlier state of the same object as ``other``. A copy that the user has edited is not."""
    own_version = obj["metadata"].get("resourceVersion", "")
    other_version = other["metadata"].get("resourceVersion", "")
    is_same = obj["metadata"].get("uid") == other["metadata"].get("uid")
    return is_same and own_version.isdecimal() and other_version.isdecimal() and int(own_version) < int(other_version)
