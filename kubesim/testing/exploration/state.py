"""A snapshot of a cluster's objects that ``explore`` can compare with that of another run, once ``normalizer.py`` has normalized both."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, NamedTuple

from kubesim.api import meta
from kubesim.kubelet.models.behaviors import RESOURCE as BEHAVIORS
from kubesim.testing.exploration.fields import Ignore
from kubesim.testing.exploration.normalizer import ANY_ENTRY, EntryPattern, NamePattern, NormalizedField, Normalizer
from kubesim.testing.exploration.trace import Trace, display_name
from kubesim.testing.search.difference import Difference, FieldChange, Placeholder, Values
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
CRD_RESOURCE = "customresourcedefinitions.apiextensions.k8s.io"
CLUSTER_ROLES = "clusterroles.rbac.authorization.k8s.io"
ANY_VALUE = Placeholder("<any value>")
Fields = tuple[NormalizedField, ...]  # those of one object
Patterns = tuple[NamePattern | EntryPattern, ...]
ObjectField = tuple[str, str]  # the normalized name of an object, and a path


class Mask(NamedTuple):
    """The fields whose values are not compared."""

    any_value: set[ObjectField]
    required: set[ObjectField]  # those among them that must be set all the same


NO_MASK = Mask(set(), set())


class _NormalizedObject(NamedTuple):
    fields: Fields
    obj: Object


class State:
    """The objects of a cluster at one moment. Creating a State is cheap, because objects are normalized only when they are compared.

    Args:
        objects: The objects, by resource.
        trace: The writes of the run that produced them.
        ignore: The fields and objects to leave out of comparisons.
        patterns: The forms of names that count as generated, in addition to those from ``generateName``.
    """

    def __init__(self, objects: Mapping[str, list[Object]], trace: Trace, ignore: Ignore, patterns: Patterns = ()) -> None:
        self.objects = objects
        self.trace = trace
        self.ignore = ignore
        self._patterns = patterns
        self.handlers = trace.kopf.handlers.history()
        self._normalized_by_resource: dict[str, dict[str, list[_NormalizedObject]]] = {}  # the cache of ``_objects_by_name``
        self._states_by_patterns: dict[Patterns, State] = {}

    def with_name_patterns(self, patterns: Patterns) -> "State":
        """Return a State of the same objects, in which the names that match ``patterns`` count as generated."""
        if patterns and patterns not in self._states_by_patterns:
            state = self._states_by_patterns[patterns] = State(self.objects, self.trace, self.ignore, patterns)
            state.handlers = self.handlers  # the run may have gone on since
        return self._states_by_patterns.get(patterns, self)

    def written_after(self, step: int, trace: Trace) -> "State":
        """Return a State of every version of an object that the controllers wrote in ``trace`` after the step number ``step``."""
        versions: dict[str, list[Object]] = {resource: [] for resource in self.objects}
        for write in trace.controller_writes:
            if write.step > step and write.resource in versions:
                versions[write.resource].append(write.obj)
        return State(versions, trace, self.ignore)

    def fields_of(self, name: str) -> list[dict[str, Values]]:
        """Return the normalized fields of each object whose normalized name is ``name``."""
        return [{path: (value,) for path, _, value in fields} for fields, _ in self._objects_called(name)]

    def _objects_called(self, name: str) -> Iterator[_NormalizedObject]:
        for resource in sorted(self._written_resources):
            yield from self._objects_by_name(resource).get(name, ())

    @cached_property
    def objects_by_uid(self) -> dict[str, Object]:
        return {meta.uid_of(obj): obj for objects in self.objects.values() for obj in objects}

    @cached_property
    def scheduled(self) -> dict[str, str]:
        """By uid, the node of each Pod that the scheduler has bound. The run may go on, so this is a copy."""
        return dict(self.trace.scheduled)

    @cached_property
    def controller_chosen_names(self) -> dict[str, list[str]]:
        """By resource, the names that the controllers gave to new objects, unless the cluster generated a part of them."""
        names = defaultdict(list)
        for write in self.trace.controller_creations:
            name = meta.name_of(write.obj)
            if not self._normalizer.has_generated_name(name):
                names[write.resource].append(name)
        return names

    @cached_property
    def _written_resources(self) -> set[str]:
        """The resources that the scenario or a controller has written, except for the scenario's CRDs."""
        by_scenario = {write.resource for write in self.trace.scenario_writes} - {CRD_RESOURCE}
        return by_scenario | {write.resource for write in self.trace.controller_writes}

    @cached_property
    def _normalizer(self) -> Normalizer:
        patterns = tuple(each for each in self._patterns if isinstance(each, NamePattern))
        return Normalizer(self.objects, self.objects_by_uid, self.trace, patterns)

    def normalize(self, text: str) -> str:
        """Replace the generated values in a string with placeholders."""
        return self._normalizer.text(text)

    def name_of(self, obj: Object) -> str:
        """Return the normalized name of an object, such as "Pod default/web-*"."""
        return self.normalize(display_name(obj))

    def _objects_by_name(self, resource: str) -> dict[str, list[_NormalizedObject]]:
        """Return the objects of a resource with their normalized fields, grouped by normalized name."""
        if resource not in self._normalized_by_resource:
            group = self._normalized_by_resource[resource] = {}
            for obj in self.objects.get(resource, ()):
                if resource == CLUSTER_ROLES and self._is_untouched_default_role(obj):
                    continue
                name = self.name_of(obj)
                fields = [self._normalizer.field(obj, path, value) for path, value in self.ignore.fields(obj)]
                for pattern in self._patterns:
                    if isinstance(pattern, EntryPattern) and pattern.object_name == name:
                        fields = [(pattern.normalize(path), key, value) for path, key, value in fields]
                if fields:  # an ignored object has none
                    group.setdefault(name, []).append(_NormalizedObject(tuple(sorted(fields)), obj))
        return self._normalized_by_resource[resource]

    def _is_untouched_default_role(self, role: Object) -> bool:
        """Whether a ClusterRole is stored only because an operator has read it. Every cluster has such a role, stored or not."""
        is_default = meta.labels_of(role).get("kubernetes.io/bootstrapping") == "rbac-defaults"
        return is_default and all(write.uid != meta.uid_of(role) for write in self.trace.writes)

    def values(self, name: str, path: str) -> list[tuple[Object, Any]]:
        """Return each object whose normalized name is ``name``, with its value of the field ``path``."""
        return [(obj, value) for fields, obj in self._objects_called(name) for own_path, _, value in fields if own_path == path]

    def differences(self, other: "State", mask: Mask = NO_MASK) -> list[Difference]:
        """Return all that differs outside ``mask``, in the kinds that the scenario or a controller wrote. Only ``compare`` calls this."""
        result = []
        for resource in sorted(self._written_resources | other._written_resources):
            expected_by_name = self._objects_by_name(resource)
            found_by_name = other._objects_by_name(resource)
            for name in sorted({*expected_by_name, *found_by_name}):
                expected = expected_by_name.get(name, [])
                found = found_by_name.get(name, [])
                changes = _changed_fields(name, expected, found, mask)
                if changes or len(expected) != len(found):
                    result.append(Difference(name, [each.obj for each in expected], [each.obj for each in found], changes))
        return result


def defined_resources(state: State) -> set[str]:
    """Return the names of the resources that have a CRD. A Behavior only stands in for an image, so it is left out."""
    return {meta.name_of(each) for each in state.objects[CRD_RESOURCE]} - {BEHAVIORS}


def _changed_fields(name: str, expected: list[_NormalizedObject], found: list[_NormalizedObject], mask: Mask) -> list[FieldChange]:
    """Return the path and both values of each field in which the objects called ``name`` differ; nothing if their numbers differ.

    Several objects can have one normalized name, as the Pods of a ReplicaSet do. So they are compared as multisets.
    """
    old, new = (Counter(_masked(name, each.fields, mask) for each in side) for side in (expected, found))
    if old == new or len(expected) != len(found):
        return []
    old_by_path = _by_path(old - new)
    new_by_path = _by_path(new - old)
    paths = [path for path in sorted(old_by_path | new_by_path) if old_by_path[path] != new_by_path[path]]
    return [FieldChange(path, _values(old_by_path[path]), _values(new_by_path[path])) for path in paths]


def _masked(name: str, fields: Fields, mask: Mask) -> Fields:
    """Drop the fields of the object ``name`` that may have any value. Those that must be set remain, as ``ANY_VALUE``."""
    if not mask.any_value:
        return fields
    compared = (field for field in fields if (name, field[0]) not in mask.any_value)
    required = [path for path, _, _ in fields if (name, path) in mask.required]
    # A list of plain values may have any length. But each entry with a generated name counts, since it may have no other field.
    paths = [path for index, path in enumerate(required) if path.endswith(f"{ANY_ENTRY}.name") or path not in required[:index]]
    return (*compared, *((path, ANY_VALUE.text, ANY_VALUE) for path in paths))


def _by_path(objects: Counter[Fields]) -> defaultdict[str, list[NormalizedField]]:
    by_path = defaultdict(list)
    for fields in sorted(objects.elements()):
        for field in fields:
            by_path[field[0]].append(field)
    return by_path


def _values(fields: list[NormalizedField]) -> Values:
    return tuple(value for _, _, value in fields)
