"""The ``Behavior`` custom resource, which scripts how the simulated containers of the selected Pods behave.

It has the same effect as putting ``kubesim.dev/...`` annotations on each of these Pods:

    apiVersion: kubesim.dev/v1alpha1
    kind: Behavior
    metadata: {name: flaky-shop}
    spec:
      selector: {namespaces: [default], matchLabels: {app: shop}}
      containers: [web]
      crashLoop: always 10s
      usageMemory: 50Mi+1Mi/s

Its fields are the settings of ``settings.py`` in camel case. If several Behaviors set the same field, the last by name wins, and a Pod's
own annotations override them all. Creating, changing or deleting a Behavior also affects running Pods.
"""

import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

from kubesim.api.crd.build import INT_OR_STRING, LABEL_REQUIREMENT, STRING_LIST, STRING_MAP, array_schema, definition, object_schema
from kubesim.api.selectors import Selector, from_object
from kubesim.client.informer import InformerFactory
from kubesim.kubelet.image_names import is_listed
from kubesim.kubelet.models.annotations import PREFIX
from kubesim.kubelet.models.contract import ContainerBehaviour
from kubesim.kubelet.models.settings import SETTINGS, apply_setting
from kubesim.kubelet.shell.environment import CONTAINER_LISTS
from kubesim.types import Object

SETTING_BY_FIELD = {re.sub("-(.)", lambda match: match[1].upper(), setting): setting for setting in SETTINGS}  # "runFor" -> "run-for"
# The CRD and its schema.
EXPRESSIONS = array_schema(LABEL_REQUIREMENT)
SELECTOR = object_schema(namespaces=STRING_LIST, images=STRING_LIST, matchLabels=STRING_MAP, matchExpressions=EXPRESSIONS)
DEFINITION = definition(
    "Behavior",
    "kubesim.dev",
    "v1alpha1",
    {"spec": object_schema(selector=SELECTOR, containers=STRING_LIST, **dict.fromkeys(SETTING_BY_FIELD, INT_OR_STRING))},
    namespaced=False,
)
RESOURCE: str = DEFINITION["metadata"]["name"]


def check(behavior: Object) -> Iterator[tuple[str, str]]:
    """Yield (field path, message) for each setting with an invalid value. The CRD's schema cannot detect these."""
    for field, value in (behavior.get("spec") or {}).items():
        if field in SETTING_BY_FIELD:
            try:
                apply_setting(ContainerBehaviour(), SETTING_BY_FIELD[field], str(value))
            except ValueError as error:
                yield f"spec.{field}", f'Invalid value: "{value}": {error}'


class _Rule(NamedTuple):
    """A parsed Behavior: what it selects, and the annotations that it is equivalent to. An empty tuple selects everything."""

    selector: Selector
    namespaces: tuple[str, ...]
    containers: tuple[str, ...]
    images: tuple[str, ...]
    annotations: dict[str, str]

    def selects(self, metadata: Object) -> bool:
        in_namespace = not self.namespaces or metadata["namespace"] in self.namespaces
        return in_namespace and self.selector.matches(metadata.get("labels") or {})

    def annotations_for(self, pod: Object) -> dict[str, str]:
        names = list(self.containers)
        if self.images:
            containers = [each for group in CONTAINER_LISTS for each in pod["spec"].get(group) or ()]
            with_image = [each["name"] for each in containers if is_listed(each["image"], self.images)]
            names = [name for name in names or with_image if name in with_image]
        elif not names:
            return self.annotations  # an annotation without a suffix applies to all containers
        return {f"{key}.{name}": text for key, text in self.annotations.items() for name in names}


def _rule_of(behavior: Object) -> _Rule:
    spec = behavior.get("spec") or {}
    selector = spec.get("selector") or {}
    labels = {key: selector[key] for key in ("matchLabels", "matchExpressions") if key in selector}
    annotations = {f"{PREFIX}{SETTING_BY_FIELD[field]}": str(value) for field, value in spec.items() if field in SETTING_BY_FIELD}
    return _Rule(
        from_object(labels),
        tuple(selector.get("namespaces") or ()),
        tuple(spec.get("containers") or ()),
        tuple(selector.get("images") or ()),
        annotations,
    )


class Behaviors:
    """The Behaviors of a cluster. They are watched once their CRD is established."""

    def __init__(self, factory: InformerFactory, refresh_pods: Callable[[Callable[[Object], bool]], None]) -> None:
        self._factory = factory
        self._refresh_pods = refresh_pods  # takes a predicate on metadata, and recomputes the behaviour of the Pods that match
        self._rules: dict[str, _Rule] = {}

    def start(self) -> None:
        """Start the informer."""
        informer = self._factory.informer(RESOURCE)
        informer.add_handler(self._on_change)
        informer.start()

    def annotated(self, pod: Object) -> Object:
        """The Pod with the annotations of all Behaviors that select it; the same object if none does. O(Behaviors)."""
        metadata = pod["metadata"]
        from_rules: dict[str, str] = {}
        for name in sorted(self._rules):
            rule = self._rules[name]
            if rule.selects(metadata):
                from_rules.update(rule.annotations_for(pod))
        if not from_rules:
            return pod
        pod_annotations: Object = metadata.get("annotations") or {}
        inherited = {key: text for key, text in from_rules.items() if _without_container(key) not in pod_annotations}
        return {**pod, "metadata": {**metadata, "annotations": {**inherited, **pod_annotations}}}

    def _on_change(self, old: Object | None, new: Object | None) -> None:
        name = (new or old or {})["metadata"]["name"]
        before = self._rules.pop(name, None)
        after = None if new is None else _rule_of(new)
        if after is not None:
            self._rules[name] = after
        self._refresh_pods(lambda metadata: any(rule is not None and rule.selects(metadata) for rule in (before, after)))


def _without_container(key: str) -> str:
    """An annotation's key without its container suffix."""
    prefix, _, setting = key.partition("/")
    return f"{prefix}/{setting.partition('.')[0]}"
