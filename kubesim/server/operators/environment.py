"""The state that a process of its own would give one life of a kopf operator: its modules, ``sys.path`` and variables."""

import os
import random
import sys
from contextlib import suppress
from typing import Any

import kopf

from kubesim.process.current import current
from kubesim.process.runtime import Runtime
from kubesim.server.operators import modules
from kubesim.server.operators.endpoint import Endpoint
from kubesim.server.operators.login import Login, swap
from kubesim.server.operators.program import Program


class Environment(Login):
    """One life's share of the interpreter, until ``close``."""

    def __init__(self, program: Program, endpoint: Endpoint, seed: int) -> None:
        super().__init__(endpoint, program.env)
        self.program = program
        self.packages = set(program.packages)
        self.seed = seed
        self._runtime: Runtime | None = None
        self._directories = program.directories[::-1]
        self._imported: dict[str, None] = {}
        self._modules: dict[str, Any] = {}

    def load(self, runtime: Runtime) -> kopf.OperatorRegistry:
        """Run the operator's code into a new registry, in its own thread and turn."""
        self._runtime = runtime
        registry, former = kopf.OperatorRegistry(), kopf.get_default_registry()
        variables, path = os.environ.copy(), [*sys.path]
        self._reseed(runtime, "import")
        kopf.set_default_registry(registry)
        try:
            self.program.run()
        finally:
            kopf.set_default_registry(former)
            self.packages |= modules.handler_packages(registry)
            self._adopt_changes(variables, path)
        self._reseed(runtime, "run")  # a library draws numbers only the first time that it is imported
        super()._install()  # for the clients that it has imported
        return registry

    def _reseed(self, runtime: Runtime, phase: str) -> None:
        random.seed(f"{self.seed}/{phase}")
        runtime.entropy.seed(f"{self.seed}/{phase}/entropy")

    def _adopt_changes(self, variables: dict[str, str], path: list[str]) -> None:
        """What an entry file has added to ``os.environ`` and ``sys.path`` ends with the operator."""
        changed = {name: value for name, value in os.environ.items() if variables.get(name) != value}
        added = [each for each in sys.path if each not in path and not each.endswith("_vendor")]  # setuptools needs its own later
        self._variables |= changed
        self._directories += added
        self._undo.callback(swap, os.environ, {name: variables.get(name) for name in changed})
        self._undo.callback(_remove_from_path, added)

    def find_spec(self, name: str, *_: object) -> None:
        """Note the operator's imports, as the first finder of ``sys.meta_path``."""
        if current.thread is not None and current.thread.runtime is self._runtime:
            self._imported[name] = None

    def _install(self) -> None:
        undo = self._undo
        undo.callback(swap, sys.modules, swap(sys.modules, dict.fromkeys(modules.in_the_way(self.program)) | self._modules))
        undo.callback(self._put_modules_aside)
        sys.path[:0] = self._directories
        undo.callback(_remove_from_path, [*self._directories])
        sys.meta_path.insert(0, self)
        undo.callback(sys.meta_path.remove, self)
        super()._install()

    def _put_modules_aside(self) -> None:
        self._modules = {name: sys.modules.pop(name) for name in modules.own(self._imported, self.packages)}
        for name, module in self._modules.items():  # `from package import module` would find it in a package that stays
            package, _, attribute = name.rpartition(".")
            if getattr(sys.modules.get(package), "__dict__", {}).get(attribute) is module:
                delattr(sys.modules[package], attribute)

    def close(self) -> None:
        """Leave the interpreter as it was found."""
        super().close()
        self.packages |= set(map(modules.top, self._modules))
        self._modules = {}


def _remove_from_path(directories: list[str]) -> None:
    for directory in directories:
        with suppress(ValueError):
            sys.path.remove(directory)
