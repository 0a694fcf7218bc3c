"""Parses a Pod's ``kubesim.dev/SETTING`` annotations into the behaviour of its containers. ``settings.py`` lists the settings.

``SETTING`` applies to all containers, and ``SETTING.CONTAINER`` (``kubesim.dev/run-for.app``) to one. A ``usage-...`` setting without a
container is the whole Pod's usage, and is attributed to its first regular container. An invalid value is ignored and listed in
``problems``.
"""

from collections.abc import Iterable

from kubesim.kubelet.models.contract import ContainerBehaviour, PodBehaviour
from kubesim.kubelet.models.settings import SETTINGS, apply_setting

PREFIX = "kubesim.dev/"
PLAIN = PodBehaviour(ContainerBehaviour(), {})
PLAIN.is_plain = True


def behaviour_of(annotations: dict[str, str] | None, first: str = "") -> PodBehaviour:
    """The behaviour that annotations specify, or PLAIN if none does. ``first`` is the name of the Pod's first regular container."""
    if not annotations:
        return PLAIN
    ours = sorted((key[len(PREFIX) :], text) for key, text in annotations.items() if key.startswith(PREFIX))
    if not ours:
        return PLAIN
    found = [(f"{name}.{first}" if first and name.startswith("usage-") and "." not in name else name, text) for name, text in ours]
    found = [(name, text) for name, text in found if name.partition(".")[0] in SETTINGS]
    return behaviour_by(((*_split(name), text) for name, text in found), f"annotation {PREFIX}") if found else PLAIN


def _split(name: str) -> tuple[str, str]:
    setting, _, container = name.partition(".")
    return setting, container


def behaviour_by(settings: Iterable[tuple[str, str, str]], origin: str) -> PodBehaviour:
    """Build a behaviour from (setting, container or "", value). Container settings override general ones. ``origin`` prefixes problems."""
    default = ContainerBehaviour()
    problems: list[str] = []
    by_container: dict[str, ContainerBehaviour] = {}
    for setting, container, text in sorted(settings, key=lambda each: bool(each[1])):
        behaviour = by_container.setdefault(container, default.copy()) if container else default
        try:
            apply_setting(behaviour, setting, text)
            behaviour.given += (setting,)
        except ValueError as error:
            problems.append(f"{origin}{setting}: {text!r} is not understood: {error}")
    return PodBehaviour(default, by_container, tuple(problems))
