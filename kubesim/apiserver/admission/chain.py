"""Runs the admission plugins of a profile in order, and caches their results per template.

The Pods of a ReplicaSet share one ``spec`` object. Plugins that depend on nothing else (``of_template``) run for the first Pod only, and
the others get the same admitted ``spec``. If only the namespace matters, as for a Lease, they run once per namespace. An entry is valid
until a policy object, such as a LimitRange, changes.
"""

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Any

from kubesim.api.kinds.parts.own_fields import joined, shared_part
from kubesim.api.kinds.parts.pod_annotations import MIRROR
from kubesim.api.memo import IdentityMemo, make_room
from kubesim.apiserver.admission.contract import CREATE, Attributes, Plugin, Policy
from kubesim.types import Object

TEMPLATES_MAX, PROFILES_MAX = 4096, 16
Runs = tuple[tuple[bool, tuple[Plugin, ...]], ...]


class _Tables:
    """The lookup tables that depend only on the plugins, shared by all chains with the same profile."""

    def __init__(self, plugins: Sequence[Plugin]) -> None:
        self.chosen: dict[tuple[str, str, tuple[str, ...]], tuple[Runs, tuple[Plugin, ...]]] = {}
        # The resources of which a cacheable plugin reads more than the namespace; "" stands for all.
        readers = (plugin for plugin in plugins if plugin.of_template and not plugin.of_namespace)
        self.read = {resource for plugin in readers for resource in plugin.resources or ("",)}
        # The resources of plugins that have an ``applies`` test; "" stands for all.
        self.conditional = {resource for plugin in plugins if plugin.applies is not None for resource in plugin.resources or ("",)}


_tables_of = IdentityMemo(_Tables, PROFILES_MAX)


class AdmissionChain:
    """The enabled plugins. ``policy_revision`` increases whenever a policy object changes, which invalidates the caches."""

    def __init__(self, plugins: Sequence[Plugin], policy: Policy) -> None:
        self.plugins = tuple(plugins)
        self.disabled: frozenset[str] = frozenset()  # of the plugins that are implemented elsewhere (``BUILT_IN``)
        self.policy_revision = 0
        self._policy = policy
        tables = _tables_of(self.plugins)
        self._chosen, self._read, self._conditional = tables.chosen, tables.read, tables.conditional
        # (index of a run of plugins, resource, namespace, id of the input) -> (policy revision, input, admitted result, whether no other
        # plugin applies)
        self._templates: dict[tuple[int, str, str, int], tuple[int, Any, Any, bool]] = {}
        self._idle: dict[str, tuple[int, tuple[str, ...]]] = {}  # by namespace, with the policy revision

    def _idle_in(self, namespace: str) -> tuple[str, ...]:
        """The plugins that have nothing to do in a namespace. They are skipped, so they do not prevent caching there."""
        return tuple(each.name for each in self.plugins if each.applies is not None and not each.applies(self._policy, namespace))

    def _choose(self, operation: str, resource: str, namespace: str) -> tuple[Runs, tuple[Plugin, ...]]:
        """The plugins for a request: the mutating ones, grouped into runs that are cacheable or not, and the validating ones."""
        if resource not in self._conditional and "" not in self._conditional:
            key: tuple[str, str, tuple[str, ...]] = (operation, resource, ())
            return self._chosen.get(key) or self._chosen.setdefault(key, self._select(*key))
        entry = self._idle.get(namespace)
        if entry is None or entry[0] != self.policy_revision:
            make_room(self._idle, TEMPLATES_MAX)
            entry = self._idle[namespace] = (self.policy_revision, self._idle_in(namespace))
        key = (operation, resource, entry[1])
        return self._chosen.get(key) or self._chosen.setdefault(key, self._select(*key))

    def _select(self, operation: str, resource: str, idle: tuple[str, ...]) -> tuple[Runs, tuple[Plugin, ...]]:
        make_room(self._chosen, TEMPLATES_MAX)
        matching = [plugin for plugin in self.plugins if operation in plugin.operations and resource in (plugin.resources or (resource,))]
        matching = [plugin for plugin in matching if plugin.name not in idle]
        if not matching:
            return (), ()
        mutating = [plugin for plugin in matching if plugin.mutate is not None]
        runs = groupby(mutating, lambda plugin: operation == CREATE and plugin.of_template)
        return tuple((is_cacheable, tuple(plugins)) for is_cacheable, plugins in runs), tuple(_validating(matching, operation, resource))

    def known(self, resource: str, namespace: str, obj: Object) -> Object | None:
        """The admitted form of a new object, if the cache alone decides it. With None, call ``mutate`` and ``validate``. O(1)."""
        part = self._part(resource, obj)
        entry = self._templates.get((0, resource, namespace, id(part)))
        if entry is None or entry[0] != self.policy_revision or not entry[3]:
            return None
        return _with_part(obj, part, entry[2])

    def mutate(self, attributes: Attributes) -> Object:
        """The object after all mutating plugins; raises the ApiError of the first that refuses."""
        runs, _ = self._choose(attributes.operation, attributes.resource.name, attributes.namespace)
        for place, (is_cacheable, plugins) in enumerate(runs):
            if is_cacheable:
                attributes.obj = self._with_template(plugins, attributes, place)
                continue
            for plugin in plugins:
                assert plugin.mutate is not None
                attributes.obj = plugin.mutate(attributes, self._policy)
        obj: Object = attributes.obj
        return obj

    def validate(self, attributes: Attributes) -> None:
        """Run the validating plugins. Raises the ApiError of the first that denies the request."""
        for plugin in self._choose(attributes.operation, attributes.resource.name, attributes.namespace)[1]:
            assert plugin.validate is not None
            plugin.validate(attributes, self._policy)

    def validate_part(self, attributes: Attributes) -> None:
        """Run the plugins that validate the request's subresource. Raises the ApiError of the first that denies it."""
        for plugin in self.plugins:
            if attributes.request.subresource in plugin.subresources:
                assert plugin.validate is not None
                plugin.validate(attributes, self._policy)

    def _with_template(self, plugins: tuple[Plugin, ...], attributes: Attributes, place: int) -> Object:
        obj: Object = attributes.obj
        name = attributes.resource.name
        part = self._part(name, obj)
        key = (place, name, attributes.namespace, id(part))
        entry = self._templates.get(key)
        if entry is not None and entry[0] == self.policy_revision:
            return _with_part(obj, part, entry[2])
        if part is not None and part is not obj.get("spec"):
            attributes.obj = {**obj, "spec": part}
        for plugin in plugins:
            assert plugin.mutate is not None
            attributes.obj = plugin.mutate(attributes, self._policy)
        admitted = None if part is None else attributes.obj["spec"]
        runs, validating = self._choose(CREATE, name, attributes.namespace)
        if key not in self._templates:
            make_room(self._templates, TEMPLATES_MAX)
        # An entry keeps the part alive, so that its id is not used again.
        self._templates[key] = (self.policy_revision, part, admitted, len(runs) == 1 and not validating)
        return _with_part(obj, part, admitted)

    def _part(self, resource: str, obj: Object) -> Any:
        """The input whose identity keys the cache: None if only the namespace matters, else the spec, without a Pod's individual fields."""
        if resource not in self._read and "" not in self._read:
            return None
        spec: Any = obj.get("spec")
        if resource != "pods":
            return spec
        if MIRROR in (obj["metadata"].get("annotations") or ()):
            return dict(shared_part(spec))  # plugins exempt mirror Pods, so one must not share an entry with an equal spec
        return shared_part(spec)


def _with_part(obj: Object, part: Any, admitted: Any) -> Object:
    """The object with ``admitted`` in place of the cached input ``part``."""
    if admitted is part:
        return obj
    return {**obj, "spec": admitted if part is obj.get("spec") else joined(admitted, obj["spec"])}


def _validating(plugins: Iterable[Plugin], operation: str, resource: str) -> Iterable[Plugin]:
    """The plugins that validate an operation on a resource."""
    for plugin in plugins:
        if plugin.validate is not None and (not plugin.validates or (operation, resource) in plugin.validates):
            yield plugin
