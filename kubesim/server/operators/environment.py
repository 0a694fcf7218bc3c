"""The state that a process of its own would give one life of a kopf operator: modules, variables, client defaults and ``random``.

It is put in place for the operator's turn, and stays until another operator has a turn or the life ends.
"""

import os
import random
import sys
from collections.abc import Iterator, MutableMapping
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import Any, ClassVar
from unittest.mock import patch

import kopf

from kubesim.server.operators import modules
from kubesim.server.operators.endpoint import HOST, Endpoint
from kubesim.server.operators.program import Program
from kubesim.server.operators.threads import OperatorLoop, current

CLIENTS = ("kubernetes", "kubernetes.aio", "kubernetes_asyncio")


class Environment:
    """One life's share of the interpreter, until ``close``."""

    _active: ClassVar["Environment | None"] = None
    _turns: ClassVar[list["Environment"]] = []  # nested when one operator's request calls another's webhook

    def __init__(self, program: Program, endpoint: Endpoint, seed: int) -> None:
        self.program = program
        self.endpoint = endpoint
        self.packages = set(program.packages)
        self._seed = seed
        self._loop: OperatorLoop | None = None
        self._random = random.getstate()
        self._variables = {**program.env, "KUBECONFIG": str(endpoint.kubeconfig)}
        self._variables |= {name: f"{HOST},{os.environ.get(name, '')}".rstrip(",") for name in ("no_proxy", "NO_PROXY")}
        self._directories = program.directories[::-1]
        self._imported: dict[str, None] = {}
        self._modules: dict[str, Any] = {}
        self._undo = ExitStack()

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Let the operator run."""
        self._activate()
        self._turns.append(self)
        outer = random.getstate()
        random.setstate(self._random)
        try:
            yield
        finally:
            self._random = random.getstate()
            random.setstate(outer)
            self._turns.remove(self)
            if self._turns:
                self._turns[-1]._activate()

    def load(self, loop: OperatorLoop) -> kopf.OperatorRegistry:
        """Run the operator's code into a new registry, in its own thread and turn."""
        self._loop = loop
        registry, former = kopf.OperatorRegistry(), kopf.get_default_registry()
        variables, path = os.environ.copy(), [*sys.path]
        self._reseed(loop, "import")
        kopf.set_default_registry(registry)
        try:
            self.program.run()
        finally:
            kopf.set_default_registry(former)
            self.packages |= modules.handler_packages(registry)
            self._adopt_changes(variables, path)
        self._reseed(loop, "run")  # a library draws numbers only the first time that it is imported
        self._log_in()
        return registry

    def _reseed(self, loop: OperatorLoop, phase: str) -> None:
        random.seed(f"{self._seed}/{phase}")
        loop.entropy.seed(f"{self._seed}/{phase}/entropy")

    def _adopt_changes(self, variables: dict[str, str], path: list[str]) -> None:
        """What an entry file has added to ``os.environ`` and ``sys.path`` ends with the operator."""
        changed = {name: value for name, value in os.environ.items() if variables.get(name) != value}
        added = [each for each in sys.path if each not in path and not each.endswith("_vendor")]  # setuptools needs its own later
        self._variables |= changed
        self._directories += added
        self._undo.callback(_assign, os.environ, {name: variables.get(name) for name in changed})
        self._undo.callback(_remove_from_path, added)

    def find_spec(self, name: str, *_: object) -> None:
        """Note the operator's imports, as the first finder of ``sys.meta_path``."""
        if current.loop is self._loop is not None:
            self._imported[name] = None

    def _activate(self) -> None:
        if Environment._active is self:
            return
        if Environment._active is not None:
            Environment._active._undo.close()
        Environment._active, undo = self, self._undo
        undo.callback(setattr, Environment, "_active", None)
        undo.callback(_assign, os.environ, _assign(os.environ, self._variables))
        undo.callback(_assign, sys.modules, _assign(sys.modules, dict.fromkeys(modules.in_the_way(self.program)) | self._modules))
        undo.callback(self._put_modules_aside)
        sys.path[:0] = self._directories
        undo.callback(_remove_from_path, [*self._directories])
        sys.meta_path.insert(0, self)
        undo.callback(sys.meta_path.remove, self)
        self._log_in()

    def _put_modules_aside(self) -> None:
        self._modules = {name: sys.modules.pop(name) for name in modules.own(self._imported, self.packages)}
        for name, module in self._modules.items():  # `from package import module` would find it in a package that stays
            package, _, attribute = name.rpartition(".")
            if getattr(sys.modules.get(package), "__dict__", {}).get(attribute) is module:
                delattr(sys.modules[package], attribute)

    def _log_in(self) -> None:
        """Point the official clients and pykube at the endpoint, whether the operator loads a kubeconfig, the in-cluster one or none."""
        kubeconfig = str(self.endpoint.kubeconfig)
        if pykube := getattr(sys.modules.get("pykube"), "KubeConfig", None):
            self._undo.enter_context(patch.object(pykube, "from_service_account", lambda *_, **__: pykube.from_file(kubeconfig)))
        for package in CLIENTS:
            if f"{package}.config.kube_config" not in sys.modules:
                continue
            config, configuration = sys.modules[f"{package}.config"], sys.modules[f"{package}.client"].Configuration
            for module in (config, config.kube_config):  # they read KUBECONFIG when they are imported
                former = vars(module).get("KUBE_CONFIG_DEFAULT_LOCATION")
                self._undo.callback(setattr, module, "KUBE_CONFIG_DEFAULT_LOCATION", "~/.kube/config" if former == kubeconfig else former)
                vars(module)["KUBE_CONFIG_DEFAULT_LOCATION"] = kubeconfig
            former = configuration._default
            self._undo.callback(setattr, configuration, "_default", None if getattr(former, "host", "") == self.endpoint.url else former)
            configure = partial(_configure, self.endpoint, configuration)
            self._undo.enter_context(patch.object(config.incluster_config.InClusterConfigLoader, "load_and_set", staticmethod(configure)))
            if getattr(former, "host", "") != self.endpoint.url:
                configure()

    def close(self) -> None:
        """Leave the interpreter as it was found."""
        if Environment._active is self:
            self._undo.close()
        self.packages |= set(map(modules.top, self._modules))
        self._modules = {}


def _configure(endpoint: Endpoint, configuration: Any, client_configuration: Any = None) -> None:
    settings = client_configuration or type.__call__(configuration)
    settings.host, settings.api_key = endpoint.url, dict.fromkeys(("authorization", "BearerToken"), f"Bearer {endpoint.token}")
    if client_configuration is None:
        configuration.set_default(settings)


def _assign(mapping: MutableMapping[str, Any], values: dict[str, Any]) -> dict[str, Any]:
    """Set some keys, or remove them if the value is None. Returns the values that undo this."""
    former = {name: mapping.pop(name, None) for name in values}
    mapping.update({name: value for name, value in values.items() if value is not None})
    return former


def _remove_from_path(directories: list[str]) -> None:
    for directory in directories:
        with suppress(ValueError):
            sys.path.remove(directory)
