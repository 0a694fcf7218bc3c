"""Custom scheduler plugins: load one from a file, and add it to a configuration that does not name it."""

import sys
import traceback
from collections.abc import Sequence
from functools import reduce
from pathlib import Path
from types import ModuleType
from typing import Any

from kubesim.scheduler import GpuDevices, Plugin, SchedulerConfig, SchedulerSource, configure_scheduler, with_plugin


def load_plugin(spec: str) -> type[Plugin]:
    """Return the class that ``"file.py:Class"`` names. The file may import its neighbours. Raises ValueError."""
    file, _, name = spec.rpartition(":")
    if not file or not name.isidentifier():
        raise ValueError(f"the plugin is {spec!r}; expected FILE.py:CLASS")
    module = _execute(Path(file).expanduser())
    plugins = {key: value for key, value in vars(module).items() if isinstance(value, type) and issubclass(value, Plugin)}
    if name not in plugins:
        own = ", ".join(key for key, value in plugins.items() if value.__module__ == module.__name__) or "none"
        raise ValueError(f"{file} has no subclass of Plugin or ScalarPlugin called {name}; it defines {own}")
    if not plugins[name].extends:
        raise ValueError(f"{spec} implements no extension point; expected filter_node or score_node in a ScalarPlugin, or `extends`")
    plugins[name].name = vars(plugins[name]).get("name") or name
    return plugins[name]


def load_queue(spec: str) -> Any:
    """Return the name of a queue as it is, and for ``"file.py:name"`` that order function or ``BatchQueue``. Raises ValueError."""
    file, _, name = spec.rpartition(":")
    if not file:
        return spec
    found = getattr(_execute(Path(file).expanduser()), name, None)
    if found is None:
        raise ValueError(f"{file} has no {name}; expected a function from a job to its sort key, or a BatchQueue")
    return found


def _execute(path: Path) -> ModuleType:
    if not path.is_file():
        raise ValueError(f"{path}: there is no such file; expected the Python file of a plugin")
    module = sys.modules[f"kubesim_plugin_{path.stem}"] = ModuleType(f"kubesim_plugin_{path.stem}")
    module.__file__, folder = str(path.resolve()), str(path.resolve().parent)
    sys.path.append(folder)
    try:
        exec(compile(path.read_bytes(), module.__file__, "exec"), vars(module))
    except (Exception, SystemExit) as error:
        lines = [f":{frame.lineno}" for frame in traceback.extract_tb(error.__traceback__) if frame.filename == module.__file__]
        raise ValueError(f"{path}{lines[-1] if lines else ''}: cannot be imported: {type(error).__name__}: {error}") from error
    finally:
        sys.path.remove(folder)
    return module


def with_plugins(source: SchedulerSource | None, plugins: Sequence[type[Plugin]]) -> SchedulerConfig:
    """Return the configuration with each plugin that it does not enable added to every profile.

    A subclass of ``GpuDevices`` is always enabled at all its extension points: it would overcommit GPUs with only some.
    """
    config = configure_scheduler(source, plugins)
    return reduce(with_plugin, [each for each in plugins if not config.enables(each.name) or issubclass(each, GpuDevices)], config)
