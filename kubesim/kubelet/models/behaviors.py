"""Behaviour by custom resource: a ``Behavior`` of ``kubesim.dev`` says for many Pods at once what annotations say for one.

    apiVersion: kubesim.dev/v1alpha1
    kind: Behavior
    metadata: {name: flaky-shop}
    spec:
      selector: {namespaces: [default], matchLabels: {app: shop}}
      containers: [web]
      crashLoop: always 10s
      usageMemory: 50Mi+1Mi/s

Its fields are the settings (models/settings.py) in camel case, with the same texts. Behaviors count in the order of their names, a later
one before an earlier one, and a Pod's own annotations before all of them. One that comes, changes or goes counts for Pods that run, too.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from kubesim.api.crd.build import INT_OR_TEXT, LABEL_REQUIREMENT, TEXT_BY_TEXT, TEXTS, definition, listing, mapping
from kubesim.api.selectors import Selector, from_object
from kubesim.client.informer import InformerFactory
from kubesim.kubelet.models.annotations import PREFIX
from kubesim.kubelet.models.contract import ContainerBehaviour
from kubesim.kubelet.models.settings import SETTINGS, apply_setting
from kubesim.types import Object

FIELDS = {re.sub("-(.)", lambda match: match[1].upper(), setting): setting for setting in SETTINGS}
SELECTOR = mapping(namespaces=TEXTS, matchLabels=TEXT_BY_TEXT, matchExpressions=listing(LABEL_REQUIREMENT))
DEFINITION = definition(
    "Behavior",
    "kubesim.dev",
    "v1alpha1",
    {"spec": mapping(selector=SELECTOR, containers=TEXTS, **dict.fromkeys(FIELDS, INT_OR_TEXT))},
    namespaced=False,
)
RESOURCE: str = DEFINITION["metadata"]["name"]


def check(behavior: Object) -> Iterator[tuple[str, str]]:
    """What the schema cannot say: (path, what is wrong there) of each setting whose text is not understood."""
    for field, value in (behavior.get("spec") or {}).items():
        if field in FIELDS:
            try:
                apply_setting(ContainerBehaviour(), FIELDS[field], str(value))
            except ValueError as error:
                yield f"spec.{field}", f'Invalid value: "{value}": {error}'


class _Rule(NamedTuple):
    """A Behavior, read: the annotations that it stands for, of the Pods that it selects."""

    selector: Selector
    namespaces: tuple[str, ...]  # none: all
    annotations: dict[str, str]

    def selects(self, metadata: Object) -> bool:
        in_place = not self.namespaces or metadata["namespace"] in self.namespaces
        return in_place and self.selector.matches(metadata.get("labels") or {})


def _rule_of(behavior: Object) -> _Rule:
    spec = behavior.get("spec") or {}
    selector = spec.get("selector") or {}
    suffixes = [f".{name}" for name in spec.get("containers") or ()] or [""]
    texts = {f"{PREFIX}{FIELDS[field]}": str(value) for field, value in spec.items() if field in FIELDS}
    labels = {key: selector[key] for key in ("matchLabels", "matchExpressions") if key in selector}
    return _Rule(
        from_object(labels),
        tuple(selector.get("namespaces") or ()),
        {f"{setting}{suffix}": text for setting, text in texts.items() for suffix in suffixes},
    )


class Behaviors:
    """The Behaviors of a cluster, watched from the moment at which the kind is served."""

    def __init__(self, factory: InformerFactory, reconsider: Callable[[Callable[[Object], bool]], None]) -> None:
        self._factory = factory
        self._reconsider = reconsider  # re-evaluates the running Pods whose metadata match
        self._rules: dict[str, _Rule] = {}

    def start(self) -> None:
        """Begin to watch."""
        informer = self._factory.informer(RESOURCE)
        informer.add_handler(self._on_change)
        informer.start()

    def annotated(self, pod: Object) -> Object:
        """The Pod with the annotations that the Behaviors which select it stand for; itself when none does. O(Behaviors)."""
        metadata = pod["metadata"]
        found: dict[str, str] = {}
        for name in sorted(self._rules):
            rule = self._rules[name]
            if rule.selects(metadata):
                found.update(rule.annotations)
        if not found:
            return pod
        own: dict[str, Any] = metadata.get("annotations") or {}
        left = {key: text for key, text in found.items() if _setting(key) not in own}
        return {**pod, "metadata": {**metadata, "annotations": {**left, **own}}}

    def _on_change(self, old: Object | None, new: Object | None) -> None:
        name = (new or old or {})["metadata"]["name"]
        before = self._rules.pop(name, None)
        after = None if new is None else _rule_of(new)
        if after is not None:
            self._rules[name] = after
        self._reconsider(lambda metadata: any(rule is not None and rule.selects(metadata) for rule in (before, after)))


def _setting(key: str) -> str:
    """The annotation for all containers that belongs to one for a single container."""
    prefix, _, setting = key.partition("/")
    return f"{prefix}/{setting.partition('.')[0]}"
