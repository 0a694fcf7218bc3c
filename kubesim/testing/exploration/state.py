"""End states, compared up to what a cluster generates: names, uids, times, addresses and placement."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from kubesim.api import meta
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.custom.progress import NOISE, TIME
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.trace import Trace, title
from kubesim.types import Object

# Bookkeeping of the apiserver and the built-in components, which depends on timing or on the way to the end state.
VOLATILE = (
    "metadata.uid", "metadata.resourceVersion", "metadata.generation", "metadata.managedFields", "metadata.creationTimestamp",
    "metadata.annotations.deployment.kubernetes.io/*", "metadata.annotations.deprecated.daemonset.template.generation",
    "metadata.annotations.volume.kubernetes.io/selected-node", "metadata.annotations.kopf.zalando.org/touch-dummy",
    "Pod:status.*ontainerStatuses", "Pod:status.hostIP*", "Pod:metadata.labels.pod-template-generation",
    "Pod:metadata.labels.topology.kubernetes.io/*", "Node:status.images", "Node:status.volumes*", "Service:spec.*odePort",
    "CronJob:status", "Deployment:status.conditions.message", "HorizontalPodAutoscaler:status",
)  # fmt: skip
REVISERS = ("deployment-controller", "statefulset-controller", "daemonset-controller")
DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
_GENERATED = re.compile(
    rf"(?P<time>{TIME.pattern})|[0-9a-f]{{8}}(?:-[0-9a-f]{{4}}){{3}}-[0-9a-f]{{12}}|\b\d+\.\d+\.\d+\.\d+\b"
    r"|(?<=kube-api-access-)(?P<volume>\w{5})"
)
Fields = tuple[tuple[str, str], ...]
Mask = Mapping[tuple[str, str], bool]  # the object name and path of each field that may have any value -> whether it must be set


class Difference(NamedTuple):
    """The objects of one name that differ between two runs. A ``*`` in ``name`` stands for a generated suffix.

    Attributes:
        name: Kind, namespace and name.
        expected: The objects of the run without faults.
        found: Those of the run with faults.
        fields: The path, the expected value and the found value of each field that differs; None for an absent one.
    """

    name: str
    expected: list[Object]
    found: list[Object]
    fields: list[tuple[str, str | None, str | None]]

    def __str__(self) -> str:
        if not self.fields:
            names = ", ".join(meta.name_of(obj) for obj in self.found[:5])
            return f"{self.name}: expected {len(self.expected)}, found {len(self.found)}" + (f" ({names})" if len(self.found) > 1 else "")
        lines = (f"  {path}: expected {old or 'nothing':.120}, found {new or 'nothing':.120}" for path, old, new in self.fields[:8])
        return "\n".join([f"{self.name}:", *lines])


class State:
    """The objects of a cluster at one moment."""

    def __init__(self, cluster: Cluster, trace: Trace, ignore: Ignore) -> None:
        self.objects = {name: list(cluster.objects(name)) for name in cluster.apiserver.registry.by_name if name not in NOISE}
        self.live = {meta.uid_of(obj): obj for objects in self.objects.values() for obj in objects}
        self.trace = trace
        self.ignore = ignore
        self._written = {write.resource for write in trace.actions} - {DEFINITIONS} | {write.resource for write in trace.reactions}
        self._groups: dict[str, dict[str, list[tuple[Fields, Object]]]] = {}
        self._addresses = {obj.get("status", {}).get("podIP") for obj in self.objects["pods"]}
        self._addresses |= {obj["spec"].get("clusterIP") for obj in self.objects["services"]}
        self._names = sorted(dict(self._generated_names()).items(), key=lambda pair: -len(pair[0]))

    def _generated_names(self) -> Iterator[tuple[str, str]]:
        for uid, birth in self.trace.births.items():
            name, prefix = meta.name_of(birth.obj), birth.obj["metadata"].get("generateName")
            if prefix and name[:-5] == prefix[:58]:
                yield name, name[:-5] + ("*" if uid in self.live else "*(deleted)")
            if birth.resource in ("replicasets.apps", "controllerrevisions.apps") and birth.user in REVISERS:
                yield name.rpartition("-")[2], "*"  # the hash of a template, which may hold generated values

    def _text(self, text: str) -> str:
        text = _GENERATED.sub(self._placeholder, text)
        for name, placeholder in self._names:
            text = text.replace(name, placeholder)
        return text

    def _placeholder(self, match: re.Match[str]) -> str:
        value = match[0]
        if match.lastgroup:
            return f"<{match.lastgroup}>"
        if value in self.live:
            return f"<uid of {_GENERATED.sub('*', title(self.live[value]))}>"
        if value in self.trace.births:
            return "<uid of a deleted object>"
        return "<address>" if value in self._addresses else value

    def _value(self, obj: Object, path: str, value: Any) -> str:
        if path.endswith("observedGeneration") and path.startswith("status"):
            return "<current>" if value == meta.generation_of(obj) else "<outdated>"
        if path == "spec.nodeName" and meta.uid_of(obj) in self.trace.scheduled:
            return "<node>"
        return repr(self._text(value) if isinstance(value, str) else value)

    def _group(self, resource: str) -> dict[str, list[tuple[Fields, Object]]]:
        if resource not in self._groups:
            group = self._groups[resource] = {}
            for obj in self.objects.get(resource, ()):
                fields = tuple(sorted((self._text(path), self._value(obj, path, value)) for path, value in self.ignore.fields(obj)))
                if fields:
                    group.setdefault(self._text(title(obj)), []).append((fields, obj))
        return self._groups[resource]

    def differences(self, other: "State", mask: Mask | None = None) -> list[Difference]:
        """How ``other`` differs, in the kinds that the scenario or a controller wrote."""
        result = []
        for resource in sorted(self._written | other._written):
            ours, theirs = self._group(resource), other._group(resource)
            for name in sorted({*ours, *theirs}):
                sides = ours.get(name, []), theirs.get(name, [])
                old, new = (Counter(_masked(name, row, mask) if mask else row for row, _ in side) for side in sides)
                if old != new:
                    changed = _changed(old - new, new - old) if old.total() == new.total() else []
                    result.append(Difference(name, [obj for _, obj in sides[0]], [obj for _, obj in sides[1]], changed))
        return result


def _masked(name: str, fields: Fields, mask: Mask) -> Fields:
    required = dict.fromkeys((path, "<any value>") for path, _ in fields if mask.get((name, path)))
    return (*(field for field in fields if (name, field[0]) not in mask), *required)


def _changed(old: Counter[Fields], new: Counter[Fields]) -> list[tuple[str, str | None, str | None]]:
    values: dict[str, tuple[list[str], list[str]]] = defaultdict(lambda: ([], []))
    for side, objects in enumerate((old, new)):
        for fields in sorted(objects.elements()):
            for path, value in fields:
                values[path][side].append(value)
    return [(path, ", ".join(one) or None, ", ".join(two) or None) for path, (one, two) in sorted(values.items()) if one != two]
