"""A snapshot of a cluster's objects that ``explore`` can compare with the snapshot of another run.

Values that a cluster generates differ between correct runs: random names, uids, times, addresses and the node of a Pod. They are replaced
with placeholders (normalized) before a comparison. For example, the Pod "web-x7k2p" gets the normalized name "Pod default/web-*".

The *scenario* is the user's test function, and the *controllers* are all other writers, the user's and the built-in ones. A ``Trace`` is
the record of one run's writes. It tells which names were generated, and which Pods the scheduler has placed.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Any, NamedTuple

import orjson

from kubesim.api import meta
from kubesim.hosting.cluster.progress import TIMESTAMP
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.placement import Placement, placement_of, without_placement
from kubesim.testing.exploration.trace import Trace, display_name
from kubesim.testing.search.difference import Difference, FieldChange
from kubesim.types import Object

# Bookkeeping of the apiserver and the built-in components, which depends on timing or on the way to the end state.
# Each entry is ``path`` or ``Kind:path``, where ``*`` is a wildcard: "*odePort" matches both nodePort and healthCheckNodePort.
VOLATILE_FIELDS = (
    "metadata.uid", "metadata.resourceVersion", "metadata.generation", "metadata.managedFields", "metadata.creationTimestamp",
    "metadata.annotations.deployment.kubernetes.io/*", "metadata.annotations.deprecated.daemonset.template.generation",
    "metadata.annotations.volume.kubernetes.io/selected-node", "metadata.annotations.kopf.zalando.org/touch-dummy",
    "Pod:status.*ontainerStatuses", "Pod:status.hostIP*", "Pod:metadata.labels.pod-template-generation",
    "Pod:metadata.labels.topology.kubernetes.io/*", "Node:status.images", "Node:status.volumes*", "Service:spec.*odePort",
    "CronJob:status", "Deployment:status.conditions.message", "HorizontalPodAutoscaler:status",
    "StatefulSet:status.current*", "StatefulSet:status.collisionCount", "Deployment:status.collisionCount",
    "DaemonSet:status.collisionCount", "ControllerRevision:revision", "Job:status.failed",
)  # fmt: skip
TEMPLATE_HASHING_CONTROLLERS = ("deployment-controller", "statefulset-controller", "daemonset-controller")
RANDOM_CHARS_MIN = 5  # a shorter random part of a name would be found in other text too
CRD_RESOURCE = "customresourcedefinitions.apiextensions.k8s.io"
# A time, a uid, an IPv4 address, or the random suffix of a Pod's token volume.
_GENERATED = re.compile(
    rf"(?P<time>{TIMESTAMP.pattern})|[0-9a-f]{{8}}(?:-[0-9a-f]{{4}}){{3}}-[0-9a-f]{{12}}|\b\d+\.\d+\.\d+\.\d+\b"
    r"|(?<=kube-api-access-)(?P<volume>\w{5})"
)
Fields = tuple[tuple[str, str], ...]  # the path and the normalized value of each field of an object
Mask = Mapping[tuple[str, str], bool]  # the object name and path of each field that may have any value -> whether it must be set


class NamePattern(NamedTuple):
    """The pattern of the names that a controller generates for a resource. ``middle`` is a regular expression for the random part."""

    resource: str
    prefix: str
    middle: str
    suffix: str
    fixed: frozenset[str]  # names that occurred in every run, so they are not random even if they match the pattern

    def random_part(self, resource: str, name: str) -> str:
        """The random part of a name; empty if it does not have this form."""
        found = re.fullmatch(f"{re.escape(self.prefix)}({self.middle}){re.escape(self.suffix)}", name)
        return found[1] if found and resource == self.resource and name not in self.fixed else ""


class State:
    """The objects of a cluster at one moment. Creating a State is cheap, because objects are normalized only when they are compared.

    Args:
        objects: The objects, by resource.
        trace: The writes of the run that produced them.
        ignore: The fields and objects to leave out of comparisons.
        patterns: The forms of names that count as generated, in addition to those from ``generateName``.
    """

    def __init__(self, objects: Mapping[str, list[Object]], trace: Trace, ignore: Ignore, patterns: tuple[NamePattern, ...] = ()) -> None:
        self.objects = objects
        self.trace = trace
        self.ignore = ignore
        self._patterns = patterns
        # Caches. The first maps a resource and a normalized name to each such object's normalized fields and the object itself.
        self._normalized_by_resource: dict[str, dict[str, list[tuple[Fields, Object]]]] = {}
        self._normalized_texts: dict[str, str] = {}
        self._states_by_patterns: dict[tuple[NamePattern, ...], State] = {}

    def with_name_patterns(self, patterns: tuple[NamePattern, ...]) -> "State":
        """Return a State of the same objects, in which the names that match ``patterns`` count as generated."""
        if patterns and patterns not in self._states_by_patterns:
            self._states_by_patterns[patterns] = State(self.objects, self.trace, self.ignore, patterns)
        return self._states_by_patterns.get(patterns, self)

    def written_after(self, step: int, trace: Trace) -> "State":
        """Return a State of every version of an object that the controllers wrote in ``trace`` after the step number ``step``."""
        versions: dict[str, list[Object]] = {resource: [] for resource in self.objects}
        for write in trace.controller_writes:
            if write.step > step and write.resource in versions:
                versions[write.resource].append(write.obj)
        return State(versions, trace, self.ignore)

    def fields_of(self, name: str) -> list[dict[str, str]]:
        """Return the normalized fields of each object whose normalized name is ``name``."""
        return [dict(fields) for fields, _ in self._objects_called(name)]

    def _objects_called(self, name: str) -> Iterator[tuple[Fields, Object]]:
        for resource in sorted(self._written_resources):
            yield from self._objects_by_name(resource).get(name, ())

    @cached_property
    def objects_by_uid(self) -> dict[str, Object]:
        """The objects by uid."""
        return {meta.uid_of(obj): obj for objects in self.objects.values() for obj in objects}

    @cached_property
    def controller_chosen_names(self) -> dict[str, list[str]]:
        """By resource, the names that the controllers gave to new objects, unless the cluster generated a part of them."""
        names = defaultdict(list)
        for write in self.trace.controller_creations:
            name = meta.name_of(write.obj)
            # The right side replaces only times, uids and addresses. So the two are equal unless the name holds a generated name.
            if self.normalize(name) == _GENERATED.sub(self._placeholder, name):
                names[write.resource].append(name)
        return names

    @cached_property
    def _written_resources(self) -> set[str]:
        """The resources that the scenario or a controller has written, except for the scenario's CRDs."""
        by_scenario = {write.resource for write in self.trace.scenario_writes} - {CRD_RESOURCE}
        return by_scenario | {write.resource for write in self.trace.controller_writes}

    @cached_property
    def _addresses(self) -> set[str]:
        addresses = {obj.get("status", {}).get("podIP") for obj in self.objects["pods"]}
        return addresses | {obj["spec"].get("clusterIP") for obj in self.objects["services"]}

    @cached_property
    def _name_placeholders(self) -> dict[str, list[tuple[str, str]]]:
        """The pairs of a generated name and its placeholder, indexed by the name's last characters to make ``_replace_names`` fast.

        Names that are too short for that are under "", and are always tried.
        """
        by_ending = defaultdict(list)
        for name, placeholder in dict(self._generated_names()).items():
            by_ending[name[-RANDOM_CHARS_MIN:] if len(name) >= RANDOM_CHARS_MIN else ""].append((name, placeholder))
        return dict(by_ending)

    def _generated_names(self) -> Iterator[tuple[str, str]]:
        """Yield each generated name, or random part of a name, with the placeholder that replaces it.

        - A name from ``generateName``: "web-x7k2p" becomes "web-*", or "web-*(deleted)" if the object is gone.
        - A name that matches a ``NamePattern`` is treated alike. Its random part also becomes "*" wherever it occurs alone.
        - The hash that ends the name of a ReplicaSet or a ControllerRevision becomes "*".
        """
        for uid, creation in self.trace.creations.items():
            name = meta.name_of(creation.obj)
            prefix = creation.obj["metadata"].get("generateName")
            star = "*" if uid in self.objects_by_uid else "*(deleted)"
            if prefix and name[:-5] == prefix[:58]:  # the apiserver cuts generateName to 58 characters and appends 5 random ones
                yield name, name[:-5] + star
            elif pattern := next((each for each in self._patterns if each.random_part(creation.resource, name)), None):
                yield name, pattern.prefix + star + pattern.suffix
                if len(part := pattern.random_part(creation.resource, name)) >= RANDOM_CHARS_MIN and part != name:
                    yield part, "*"
            if creation.resource in ("replicasets.apps", "controllerrevisions.apps") and creation.user in TEMPLATE_HASHING_CONTROLLERS:
                yield name.rpartition("-")[2], "*"  # the hash of a template, which may hold generated values

    def normalize(self, text: str) -> str:
        """Replace the generated values in a string with placeholders."""
        if text not in self._normalized_texts:
            result = _GENERATED.sub(self._placeholder, text) if _has_generated(text) else text
            self._normalized_texts[text] = self._replace_names(result) if self._name_placeholders else result
        return self._normalized_texts[text]

    def _replace_names(self, text: str) -> str:
        """Replace the generated names in a text, the longest first. Only names whose last characters occur in it are tried."""
        endings = self._name_placeholders.keys() & {"", *(text[start : start + RANDOM_CHARS_MIN] for start in range(len(text)))}
        pairs = (pair for ending in endings for pair in self._name_placeholders[ending])
        for name, placeholder in sorted(pairs, key=lambda pair: (-len(pair[0]), pair[0])):
            text = text.replace(name, placeholder)
        return text

    def _placeholder(self, match: re.Match[str]) -> str:
        """Return the replacement for a time, volume suffix, uid or IP address. Unknown uids and addresses are kept."""
        value = match[0]
        if match.lastgroup:
            return f"<{match.lastgroup}>"
        if value in self.objects_by_uid:
            return f"<uid of {_GENERATED.sub('*', display_name(self.objects_by_uid[value]))}>"
        if value in self.trace.creations:
            return "<uid of a deleted object>"
        return "<address>" if value in self._addresses else value

    def _normalize_field(self, obj: Object, path: str, value: Any) -> str:
        """Return a field's value as a normalized text. Of an observed generation, only whether it is current matters."""
        if path.endswith("observedGeneration") and path.startswith("status"):
            return "<current>" if value == meta.generation_of(obj) else "<outdated>"
        if path == "spec.nodeName" and meta.uid_of(obj) in self.trace.scheduled:
            return "<node>"
        return repr(self.normalize(_sorted_if_json(value)) if isinstance(value, str) else value)

    def _objects_by_name(self, resource: str) -> dict[str, list[tuple[Fields, Object]]]:
        """Return the objects of a resource with their normalized fields, grouped by normalized name."""
        if resource not in self._normalized_by_resource:
            group = self._normalized_by_resource[resource] = {}
            for obj in self.objects.get(resource, ()):
                fields = tuple(
                    sorted((self.normalize(path), self._normalize_field(obj, path, value)) for path, value in self.ignore.fields(obj))
                )
                if fields:
                    group.setdefault(self.normalize(display_name(obj)), []).append((fields, obj))
        return self._normalized_by_resource[resource]

    def values(self, name: str, path: str) -> list[tuple[Object, str]]:
        """Return each object whose normalized name is ``name``, with its value of the field ``path``."""
        return [(obj, value) for fields, obj in self._objects_called(name) for own_path, value in fields if own_path == path]

    def differences(self, other: "State", mask: Mask | None = None) -> list[Difference]:
        """Return how ``other`` differs, in the kinds that the scenario or a controller wrote. The fields of ``mask`` may have any value.

        Several objects can have one normalized name, as the Pods of a ReplicaSet do. So each name's objects are compared as a multiset.
        """
        result = []
        for resource in sorted(self._written_resources | other._written_resources):
            expected_by_name = self._objects_by_name(resource)
            found_by_name = other._objects_by_name(resource)
            for name in sorted({*expected_by_name, *found_by_name}):
                expected = expected_by_name.get(name, [])
                found = found_by_name.get(name, [])
                expected_fields = _multiset(name, expected, mask)
                found_fields = _multiset(name, found, mask)
                if expected_fields == found_fields:
                    continue
                changed = []  # no fields are listed if the numbers of objects differ
                if len(expected) == len(found):
                    changed = _changed_fields(expected_fields - found_fields, found_fields - expected_fields)
                if changed:
                    changed = without_placement(changed, self._placement, other._placement)
                    if not changed:  # the objects differ only because Pods got other nodes
                        continue
                result.append(Difference(name, [obj for _, obj in expected], [obj for _, obj in found], changed))
        return result

    @cached_property
    def _placement(self) -> Placement:
        return placement_of(self.objects["nodes"], self.trace.scheduled, self.objects_by_uid)


@lru_cache(maxsize=4096)
def _has_generated(text: str) -> bool:
    """Whether a string contains a generated value. Cached, since paths and most values recur in every run."""
    return _GENERATED.search(text) is not None


def _sorted_if_json(text: str) -> str:
    """Sort the keys of embedded JSON, such as kopf's last handled configuration, since their order is irrelevant."""
    if text.startswith('{"'):
        with suppress(ValueError):
            return orjson.dumps(orjson.loads(text), option=orjson.OPT_SORT_KEYS).decode()
    return text


def _multiset(name: str, objects: list[tuple[Fields, Object]], mask: Mask | None) -> Counter[Fields]:
    """Count how many of the objects called ``name`` have each combination of fields."""
    return Counter(_masked(name, fields, mask) if mask else fields for fields, _ in objects)


def _masked(name: str, fields: Fields, mask: Mask) -> Fields:
    """Drop the fields of the object ``name`` that may have any value. Those that must be set remain, as "<any value>"."""
    required = dict.fromkeys((path, "<any value>") for path, _ in fields if mask.get((name, path)))
    return (*(field for field in fields if (name, field[0]) not in mask), *required)


def _changed_fields(old: Counter[Fields], new: Counter[Fields]) -> list[FieldChange]:
    """Return (path, old values, new values) for each field that differs between two multisets of objects. None means unset."""
    values: dict[str, tuple[list[str], list[str]]] = defaultdict(lambda: ([], []))
    for side, objects in enumerate((old, new)):
        for fields in sorted(objects.elements()):
            for path, value in fields:
                values[path][side].append(value)
    changes = []
    for path, (old_values, new_values) in sorted(values.items()):
        if old_values != new_values:
            changes.append((path, ", ".join(old_values) or None, ", ".join(new_values) or None))
    return changes
