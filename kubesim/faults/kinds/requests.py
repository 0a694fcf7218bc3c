"""Makes each API fault of ``kubesim.faults.api`` available as a kind of fault that a scenario can schedule.

Beginning such a fault adds a rule (``api.Fault``) to the cluster's request interceptor, and ending it removes the rule. ``Target`` is the
cluster that faults act on. A rule's filters have plural names (``api.LISTS``, such as "verbs") and singular aliases (``api.SINGLE``).
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

from kubesim.api.names import check_dns_subdomain
from kubesim.api.reading.checker import choices, whole
from kubesim.faults import api
from kubesim.faults.contract import (
    Kind,
    Parameter,
    Parameters,
    SpendingUndo,
    Target,
    Undo,
    boolean,
    duration,
    ignoring_target,
)
from kubesim.faults.effects import CONTROL_PLANE
from kubesim.kernel.rng import Stream

# A parameter is parsed by a function of (value, target). ``ignoring_target`` adapts a function that takes only the value.
COUNT = ignoring_target(whole(0, 2**63))  # parses a non-negative integer
# Maps a parameter name to the attribute of ``api.Fault``, where the two differ.
ATTRIBUTES = {
    **api.SINGLE,
    "delay": "delay_ns",
    "retryAfterSeconds": "retry_after_seconds",
    "resourceVersion": "resource_version",
    "precondition": "needs_precondition",
}


def _read_strings(value: Any, target: Target) -> Any:
    if not isinstance(value, str | list | tuple) or not all(isinstance(each, str) for each in value):
        raise ValueError("expected a string or a list of strings")
    return value


def _read_version(value: Any, target: Target) -> Any:
    if not isinstance(value, str) or not value.isdecimal():
        raise ValueError('expected a number in a string, such as "0"')
    return value


def _read_verbs(allowed: tuple[str, ...], value: Any, target: Target) -> Any:
    for verb in _as_tuple(_read_strings(value, target)):
        if verb not in allowed:
            raise ValueError(f"this fault cannot hit {verb!r}; expected {choices(verb, list(allowed))}")
    return value


def _read_resources(value: Any, target: Target) -> Any:
    """Refuse a name that no request can have. An unknown plural is accepted, since its CustomResourceDefinition may come later."""
    kinds = target.kinds()
    for word in _as_tuple(_read_strings(value, target)):
        name, _, group = word.partition(".")
        in_group = [kind for kind in kinds if group in ("", kind.group)]
        if any(kind.plural == name for kind in in_group):
            continue
        may_be_custom = "." in group  # unlike "apps" or "v1"
        for kind in in_group if may_be_custom else kinds:
            if name.lower() in (kind.plural, kind.singular, kind.kind.lower(), *kind.short_names):
                meant = f"{kind.plural}.{kind.group}".removesuffix(".")
                raise ValueError(f'no request has the resource {word!r}; expected the plural name "{meant}"')
        if check_dns_subdomain(word):
            raise ValueError('expected the plural name of a resource, such as "configmaps" or "jobs.batch"')
    return value


def _as_tuple(value: Any) -> tuple[str, ...]:
    return (value,) if isinstance(value, str) else tuple(value)


def _rule_fields(parameters: Parameters) -> dict[str, Any]:
    """Convert a fault's parameters to keyword arguments for ``api.Fault``."""
    fields = {ATTRIBUTES.get(name, name): value for name, value in parameters.items() if value is not None}
    return {name: _as_tuple(value) if name in api.LISTS else value for name, value in fields.items()}


def _check(target: Target, parameters: Parameters) -> Iterator[tuple[str, str]]:
    """Yield (parameter name, message) for each invalid parameter."""
    fields = _rule_fields(parameters)
    if {*fields.get("users", ())} & {*CONTROL_PLANE, "kubelet"}:
        yield "user", "API faults apply to your controllers and to HTTP clients; use crash or pause for a built-in component"


def _begin(kind: str, target: Target, parameters: Parameters, stream: Stream) -> Undo:
    """Add the rule, seeded from the random ``stream``, and return the function that removes it."""
    [rule] = target.api.add([api.Fault(kind, seed=stream.u64(), **_rule_fields(parameters))])
    return SpendingUndo(partial(target.api.remove, rule.id), partial(_rest, rule, parameters))


def _rest(rule: api.Fault, parameters: Parameters) -> list[Parameters]:
    """Return the parameters for the hits that a rule has left, if it has any."""
    if rule.times and rule.hits >= rule.times:
        return []
    times = rule.times - rule.hits if rule.times else 0
    return [{**parameters, "times": times, "after": max(rule.after - rule.seen, 0)}]


def _parameters(kind: str, verbs: tuple[str, ...]) -> tuple[Parameter, ...]:
    """Return the parameters of a fault that applies to these ``verbs``, each with the function that parses it."""
    readers: dict[str, Any] = dict.fromkeys((*api.SINGLE, *api.LISTS), _read_strings)
    readers |= dict.fromkeys(("verb", "verbs"), partial(_read_verbs, verbs))
    readers |= dict.fromkeys(("resource", "resources"), _read_resources)
    readers |= {"delay": duration, "probability": ignoring_target(api.PROBABILITY)}
    readers |= dict.fromkeys(("times", "after", "lag", "retryAfterSeconds", "retry_after_seconds"), COUNT)
    if verbs == api.READS:
        readers["resourceVersion"] = _read_version
    if kind == api.CONFLICT:
        readers["precondition"] = boolean
    return tuple(Parameter(name, read) for name, read in readers.items())


FAULTS = tuple(
    Kind(name, summary, begin=partial(_begin, name), parameters=_parameters(name, verbs), check=_check)
    for name, verbs, summary in api.KIND_TABLE
)
