"""Read a KubeSchedulerConfiguration v1 (kubescheduler.config.k8s.io): apply defaults, validate it, and return a ``SchedulerConfig``.

Upstream: pkg/scheduler/apis/config/{v1/default_plugins.go,v1/defaults.go,validation}, framework/runtime (expandMultiPointPlugins).
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from kubesim.api.names import check_qualified_name
from kubesim.api.plain import Interner, NotJson
from kubesim.api.resources import is_extended
from kubesim.errors import Error
from kubesim.kernel.time import parse_duration
from kubesim.scheduler.config.fields import CONFIGURATION, POINTS, argument_field_errors, field_errors
from kubesim.scheduler.config.plugin_arguments import argument_errors
from kubesim.scheduler.config.profile import DEFAULT_PLUGINS, SEEDED, PluginConfig, Profile, SchedulerConfig
from kubesim.scheduler.framework.contract import Plugin
from kubesim.scheduler.framework.extender import TIMEOUT_NS, Extender
from kubesim.scheduler.plugins import registry
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME
from kubesim.types import ReadOnlyObject

API_VERSION, KIND = "kubescheduler.config.k8s.io/v1", "KubeSchedulerConfiguration"
ALL = "*"
RESIZE_PLUGIN = "DeferredPodScheduling"
NO_OP_PLUGINS = frozenset({"NodeDeclaredFeatures", RESIZE_PLUGIN})  # upstream's plugins that a configuration may name, but have no class
WEIGHT_MAX = 2**31 - 1  # upstream's field is an int32
PluginClasses = Mapping[str, type[Plugin]]


# Finds the path of the field that an error message is about, in either of its two forms.
_FIELD_PATH = re.compile(r'unknown field "([^"]+)"|^([\w.\[\]]+): ')


class ConfigurationError(Error, ValueError):
    """The problems of a configuration, one per line."""

    def at_lines(self, source: str, line_of: Callable[[str], int]) -> "ConfigurationError":
        """Return this error with file and line before each problem. ``line_of`` gives a field's line, or 0."""
        lines = []
        for text in str(self).splitlines():
            found = _FIELD_PATH.search(text)
            line = line_of(found[1] or found[2]) if found else 0
            lines.append(f"{source}:{line}: {text}" if line else f"{source}: {text}")
        return ConfigurationError("\n".join(lines))


def read_configuration(document: Any, tie_break: str = SEEDED, plugins: PluginClasses | None = None) -> SchedulerConfig:
    """Convert a KubeSchedulerConfiguration object to a ``SchedulerConfig``. ``plugins`` are the custom plugin classes, by name.

    Raises:
        ConfigurationError: If it is invalid. The messages are upstream's, where upstream has one.
    """
    plugin_classes: PluginClasses = {**registry(), **(plugins or {}), **dict.fromkeys(NO_OP_PLUGINS, Plugin)}
    # Normalise the document to plain JSON values if possible. The arguments of a custom plugin may be any Python objects.
    with suppress(NotJson):
        document = Interner()(document)
    errors = _errors(document, plugin_classes)
    if errors:
        raise ConfigurationError("\n".join(errors))
    profile_entries: Sequence[ReadOnlyObject] = document.get("profiles") or ({},)
    ignored = [resource["name"] for resource in _managed_resources(document) if resource.get("ignoredByScheduler")]
    profiles = tuple(_profile(profile, plugin_classes, ignored) for profile in profile_entries)
    errors = _extension_point_errors(profiles)
    if errors:
        raise ConfigurationError("\n".join(errors))
    second = 1_000_000_000
    try:
        return SchedulerConfig(
            profiles=profiles,
            extenders=tuple(map(_extender, document.get("extenders") or ())),
            tie_break=tie_break,
            percentage=document.get("percentageOfNodesToScore") or 0,
            backoff_initial_ns=(document.get("podInitialBackoffSeconds") or 1) * second,
            backoff_max_ns=(document.get("podMaxBackoffSeconds") or 10) * second,
        )
    except ValueError as error:
        raise ConfigurationError(str(error)) from error


def _managed_resources(document: ReadOnlyObject) -> Iterable[ReadOnlyObject]:
    """The resources that extenders manage."""
    return (resource for entry in document.get("extenders") or () for resource in entry.get("managedResources") or ())


def _profile(profile: ReadOnlyObject, plugin_classes: PluginClasses, ignored: Sequence[str]) -> Profile:
    """Build one profile. ``ignored`` are the resources that extenders account for, so that NodeResourcesFit skips them."""
    by_point = profile.get("plugins") or {}
    arguments = {entry["name"]: entry.get("args") or {} for entry in profile.get("pluginConfig") or ()}
    if ignored:
        fit = arguments.get("NodeResourcesFit") or {}
        arguments["NodeResourcesFit"] = {**fit, "ignoredResources": [*(fit.get("ignoredResources") or ()), *ignored]}
    multi_point = merge_multi_point(by_point.get("multiPoint") or {})
    points = _plugins_by_point(multi_point, by_point, plugin_classes)
    weights = _weights([*((by_point.get("score") or {}).get("enabled") or ()), *multi_point], plugin_classes)
    names = dict.fromkeys(entry["name"] for entry in multi_point)
    names.update(dict.fromkeys(name for enabled in points.values() for name in enabled))
    implemented_names = [name for name in names if name not in NO_OP_PLUGINS]
    enabled = tuple(PluginConfig(name, weights.get(name, 1), arguments.get(name, {})) for name in implemented_names)
    unused = {name: values for name, values in arguments.items() if values and name not in names}
    scheduler_name = profile.get("schedulerName") or DEFAULT_SCHEDULER_NAME
    return Profile(
        scheduler_name, enabled, points, profile.get("percentageOfNodesToScore"), tuple(unused), unused, _evaluates_resizes(by_point)
    )


def _evaluates_resizes(by_point: ReadOnlyObject) -> bool:
    """Whether DeferredPodScheduling is enabled at both filter and bind."""

    def is_enabled(point: str, by_default: bool) -> bool:
        enabled, disabled = ({entry["name"] for entry in (by_point.get(point) or {}).get(key) or ()} for key in ("enabled", "disabled"))
        return RESIZE_PLUGIN in enabled or (by_default and disabled.isdisjoint((RESIZE_PLUGIN, ALL)))

    return all(is_enabled(point, is_enabled("multiPoint", by_default=True)) for point in ("filter", "bind"))


def _plugins_by_point(
    multi_point: Sequence[ReadOnlyObject], by_point: ReadOnlyObject, classes: PluginClasses
) -> dict[str, tuple[str, ...]]:
    points: dict[str, tuple[str, ...]] = dict.fromkeys(POINTS, ())
    for entry in multi_point:
        for point in classes[entry["name"]].extends:
            if point in points:
                points[point] += (entry["name"],)
    for point in filter(by_point.get, POINTS):
        points[point] = tuple(name for name in expand_multi_point(multi_point, by_point[point]) if point in classes[name].extends)
    return points


def merge_multi_point(custom: ReadOnlyObject) -> list[ReadOnlyObject]:
    """Merge a profile's multiPoint plugins into the defaults: each replaces a default, disables it, or is appended."""
    disabled = {entry["name"] for entry in custom.get("disabled") or ()}
    enabled_by_name = {entry["name"]: entry for entry in custom.get("enabled") or ()}
    replaced: set[str] = set()
    merged: list[ReadOnlyObject] = []
    if ALL not in disabled:
        for default in DEFAULT_PLUGINS:
            if default.name in disabled:
                continue
            if default.name in enabled_by_name:
                replaced.add(default.name)
            merged.append(enabled_by_name.get(default.name, {"name": default.name, "weight": default.weight}))
    return merged + [entry for entry in custom.get("enabled") or () if entry["name"] not in replaced]


def expand_multi_point(multi_point: Sequence[ReadOnlyObject], point: ReadOnlyObject) -> tuple[str, ...]:
    """Return the plugin names of one extension point in upstream's order. ``point`` has its ``enabled`` and ``disabled`` lists.

    First come the plugins that both the point and multiPoint enable, then those only in multiPoint, then those only in the point.
    """
    explicit = [entry["name"] for entry in point.get("enabled") or ()]
    disabled = {entry["name"] for entry in point.get("disabled") or ()}
    if ALL in disabled:
        return tuple(explicit)
    from_multi_point = [entry["name"] for entry in multi_point if entry["name"] not in disabled]
    first = [name for name in explicit if name in from_multi_point]
    return (*first, *[name for name in from_multi_point if name not in explicit], *[name for name in explicit if name not in first])


def _weights(entries: Iterable[ReadOnlyObject], classes: PluginClasses) -> dict[str, int]:
    """Return each plugin's weight, from its first entry or else its class, which has 1 if it is built in. A weight of 0 means 1."""
    weights: dict[str, int] = {}
    for entry in entries:
        name = entry["name"]
        weights.setdefault(name, entry.get("weight", classes[name].weight) or 1)
    return weights


# ---- validation ------------------------------------------------------------------------------------------------------------------


def _errors(document: Any, plugin_classes: PluginClasses) -> list[str]:
    if not isinstance(document, Mapping):
        return [f"configuration: expected an object, got {type(document).__name__}"]
    if document.get("apiVersion", API_VERSION) != API_VERSION or document.get("kind", KIND) != KIND:
        kind, version = document.get("kind"), document.get("apiVersion")
        return [f'no kind "{kind}" is registered for version "{version}": expected {KIND} of {API_VERSION}']
    if errors := list(field_errors(document, CONFIGURATION)):
        return errors
    errors += _percentage_errors(document, "percentageOfNodesToScore")
    initial_backoff, max_backoff = document.get("podInitialBackoffSeconds"), document.get("podMaxBackoffSeconds")
    if initial_backoff is not None and initial_backoff <= 0:
        errors.append(f"podInitialBackoffSeconds: Invalid value: {initial_backoff}: must be greater than 0")
    if max_backoff is not None and max_backoff < (initial_backoff or 1):
        errors.append(f"podMaxBackoffSeconds: Invalid value: {max_backoff}: must be greater than or equal to PodInitialBackoffSeconds")
    errors += _extender_errors(document.get("extenders") or ())
    seen: dict[str, int] = {}
    for index, profile in enumerate(document.get("profiles") or ()):
        errors += _profile_errors(profile, f"profiles[{index}]", plugin_classes)
        name = profile.get("schedulerName") or DEFAULT_SCHEDULER_NAME
        if name in seen:
            errors.append(f'profiles[{index}].schedulerName: Duplicate value: "{name}"')
        seen[name] = index
    return errors


def _extender(entry: ReadOnlyObject) -> Extender:
    fields = {name: value for name, value in entry.items() if value}  # null and zero mean the default
    timeout_ns = parse_duration(fields.get("httpTimeout", "0s")) or TIMEOUT_NS
    resources = tuple(resource["name"] for resource in fields.get("managedResources", ()))
    return Extender(
        url=fields.get("urlPrefix", ""),
        filter_verb=fields.get("filterVerb", ""),
        prioritize_verb=fields.get("prioritizeVerb", ""),
        bind_verb=fields.get("bindVerb", ""),
        preempt_verb=fields.get("preemptVerb", ""),
        weight=fields.get("weight", 1),
        timeout_ns=timeout_ns,
        is_node_cache_capable="nodeCacheCapable" in fields,
        is_ignorable="ignorable" in fields,
        resources=resources,
    )


def _extender_errors(entries: Sequence[ReadOnlyObject]) -> list[str]:
    errors = []
    managed: set[str] = set()
    for index, entry in enumerate(entries):
        path = f"extenders[{index}]"
        if entry.get("prioritizeVerb") and (entry.get("weight") or 0) <= 0:
            errors.append(f"{path}.weight: Invalid value: {entry.get('weight') or 0}: must have a positive weight applied to it")
        for resource_index, resource in enumerate(entry.get("managedResources") or ()):
            name, where = resource.get("name") or "", f"{path}.managedResources[{resource_index}].name"
            problems = check_qualified_name(name) or ([] if is_extended(name) else ["is an invalid extended resource name"])
            problems += ["duplicate extender managed resource name"] if name in managed else []
            errors += [f'{where}: Invalid value: "{name}": {text}' for text in problems]
            managed.add(name)
        if not str(entry.get("urlPrefix") or "").startswith(("http://", "https://")):
            errors.append(f'{path}.urlPrefix: Invalid value: "{entry.get("urlPrefix") or ""}": expected a URL')
        try:
            parse_duration(entry.get("httpTimeout") or "5s")
        except ValueError:
            errors.append(f'{path}.httpTimeout: Invalid value: "{entry["httpTimeout"]}": expected a duration such as "5s"')
    binders = sum(bool(entry.get("bindVerb")) for entry in entries)
    if binders > 1:
        errors.append(f'extenders: Invalid value: "found {binders} extenders implementing bind": only one extender can implement bind')
    return errors


def _extension_point_errors(profiles: Sequence[Profile]) -> list[str]:
    """Check that all profiles use the same single queue sort plugin, and that each has a bind plugin."""
    errors = []
    sorts = [profile.points["queueSort"] for profile in profiles]
    for profile, sort in zip(profiles, sorts):
        name = f'profile with scheduler name "{profile.scheduler_name}"'
        if not sort:
            errors.append(f"at least one queue sort plugin is required for {name}")
        elif len(sort) > 1:
            errors.append(f"only one queue sort plugin required for {name}, but got {len(sort)}")
        elif sort != sorts[0]:
            errors.append(f'different queue sort plugins for profile "{profile.scheduler_name}": "{sort[0]}", first: "{sorts[0][0]}"')
        if not profile.points["bind"]:
            errors.append(f"at least one bind plugin is needed for {name}")
    return errors


def _percentage_errors(config: ReadOnlyObject, path: str) -> list[str]:
    value = config.get("percentageOfNodesToScore")
    if value is None or (isinstance(value, int) and 0 <= value <= 100):
        return []
    return [f"{path}: Invalid value: {value}: not in valid range [0-100]"]


def _profile_errors(profile: ReadOnlyObject, path: str, plugin_classes: PluginClasses) -> list[str]:
    errors = _percentage_errors(profile, f"{path}.percentageOfNodesToScore")
    for point, entries in (profile.get("plugins") or {}).items():
        errors += _plugin_errors(entries or {}, f"{path}.plugins.{point}", point, plugin_classes)
    seen: set[str] = set()
    for index, entry in enumerate(profile.get("pluginConfig") or ()):
        name = entry.get("name") or ""
        if name in seen:
            errors.append(f'{path}.pluginConfig[{index}]: Duplicate value: "{name}"')
        seen.add(name)
        where = f"{path}.pluginConfig[{index}].args"
        if name in plugin_classes:
            arguments = entry.get("args") or {}
            errors += argument_field_errors(name, arguments, where) or [f"{where}.{error}" for error in argument_errors(name, arguments)]
        else:
            errors.append(f'{where}: Invalid value: "{name}": plugin does not exist')
    return errors


def _plugin_errors(entries: ReadOnlyObject, path: str, point: str, plugin_classes: PluginClasses) -> list[str]:
    errors = []
    seen: set[str] = set()
    for entry in entries.get("enabled") or ():
        name, weight = entry.get("name") or "", entry.get("weight", 0)
        if name not in plugin_classes:
            errors.append(f'{path}: plugin "{name}" does not exist')
        elif point in POINTS and point not in plugin_classes[name].extends and name not in NO_OP_PLUGINS:
            errors.append(f'{path}: plugin "{name}" does not extend {point[0].upper()}{point[1:]}Plugin plugin')
        if name in seen:
            errors.append(f'{path}: plugin "{name}" already registered')
        seen.add(name)
        if not isinstance(weight, int) or not 0 <= weight <= WEIGHT_MAX:
            errors.append(f'{path}: score plugin "{name}" has an invalid weight {weight}')
    return errors
