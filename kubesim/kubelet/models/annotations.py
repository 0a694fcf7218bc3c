"""Parses a Pod's ``kubesim.dev/SETTING`` annotations, which tell the simulated kubelet how the Pod's containers behave.

For example, ``kubesim.dev/run-for`` sets how long they run. ``settings.py`` lists all settings. ``SETTING`` applies to all containers, and
``SETTING.CONTAINER`` (``kubesim.dev/run-for.app``) to one. A ``usage-...`` setting without a container is the whole Pod's resource usage,
and is attributed to its first regular container. An invalid value is ignored and listed in ``PodBehaviour.problems``.
"""

from collections.abc import Iterable

from kubesim.kubelet.models.contract import ContainerBehaviour, PodBehaviour
from kubesim.kubelet.models.settings import SETTINGS, apply_setting

PREFIX = "kubesim.dev/"
DEFAULT_BEHAVIOUR = PodBehaviour(ContainerBehaviour(), {})  # shared by all Pods that have no settings
DEFAULT_BEHAVIOUR.is_default = True


def behaviour_of(annotations: dict[str, str] | None, first_container: str = "") -> PodBehaviour:
    """Return the behaviour that a Pod's annotations specify, or ``DEFAULT_BEHAVIOUR`` if they contain no setting."""
    if not annotations:
        return DEFAULT_BEHAVIOUR
    entries = sorted((key[len(PREFIX) :], text) for key, text in annotations.items() if key.startswith(PREFIX))
    settings = []
    for name, text in entries:
        setting, dot, container = name.partition(".")
        if setting.startswith("usage-") and not dot:
            container = first_container
        if setting in SETTINGS:
            settings.append((setting, container, text))
    return _build_behaviour(settings, f"annotation {PREFIX}") if settings else DEFAULT_BEHAVIOUR


def _build_behaviour(settings: Iterable[tuple[str, str, str]], origin: str) -> PodBehaviour:
    """Build a behaviour from (setting, container name or "", value) tuples.

    Settings for one container override those for all containers. Each message about an invalid value begins with ``origin``.
    """
    default = ContainerBehaviour()
    problems: list[str] = []
    by_container: dict[str, ContainerBehaviour] = {}
    for setting, container, text in sorted(settings, key=lambda each: bool(each[1])):  # those for all containers first
        behaviour = by_container.setdefault(container, default.copy()) if container else default
        try:
            apply_setting(behaviour, setting, text)
            behaviour.explicit_settings += (setting,)
        except ValueError as error:
            problems.append(f"{origin}{setting}: {text!r} is not understood: {error}")
    return PodBehaviour(default, by_container, tuple(problems))
