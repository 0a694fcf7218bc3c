"""The scheduler's configuration of a cluster: an object, a file of one, or nothing; and the user's own plugins."""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from kubesim.api.files import load_document
from kubesim.api.problems import ManifestError
from kubesim.scheduler.configuration import ConfigurationError, read_configuration
from kubesim.scheduler.contract import Plugin
from kubesim.scheduler.profile import SchedulerConfig

SchedulerSource = SchedulerConfig | Mapping[str, Any] | str | Path


def scheduler_config(source: SchedulerSource | None, plugins: Iterable[type[Plugin]] = ()) -> SchedulerConfig | None:
    """A SchedulerConfig of a KubeSchedulerConfiguration (an object, or the path of a YAML or JSON file); None stays None.

    Raises ConfigurationError (a ValueError) with every problem; those of a file with file and line.
    """
    if source is None or isinstance(source, SchedulerConfig):
        return source
    own = {plugin.name: plugin for plugin in plugins}
    if isinstance(source, Mapping):
        return read_configuration(source, plugins=own)
    if not isinstance(source, str | Path):
        kind = type(source).__name__
        raise ConfigurationError(f"scheduler_config: expected a KubeSchedulerConfiguration or a file of one, got {kind}")
    try:
        document = load_document(source)
    except ManifestError as error:
        raise ConfigurationError(str(error)) from error
    try:
        return read_configuration(document.value, plugins=own)
    except ConfigurationError as error:
        raise error.at_lines(str(source), document.line_of) from error
