"""Points the Kubernetes client libraries at the endpoint of one simulated process, such as a kopf operator or a spawned function.

The clients read environment variables and class-level defaults, which are global to the interpreter. A ``Login`` installs its values when
its process gets a turn to run. They stay until another process has a turn, or until ``close``.
"""

import os
import sys
from collections.abc import Iterator, Mapping, MutableMapping
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, ClassVar

from kubesim.process.patches.redirect import assigned
from kubesim.server.operators.endpoint import HOST, IN_CLUSTER, Endpoint

CLIENTS = ("kubernetes", "kubernetes.aio", "kubernetes_asyncio")


class Login:
    """The environment variables and client defaults of one run of a simulated process."""

    _active: ClassVar["Login | None"] = None
    _turn_stack: ClassVar[list["Login"]] = []  # nested when one operator's request calls another's webhook

    def __init__(self, endpoint: Endpoint, variables: Mapping[str, str]) -> None:
        self.endpoint = endpoint
        self._variables: dict[str, str | None] = {**dict.fromkeys(IN_CLUSTER), **variables, "KUBECONFIG": str(endpoint.kubeconfig)}
        self._variables |= {name: f"{HOST},{os.environ.get(name, '')}".rstrip(",") for name in ("no_proxy", "NO_PROXY")}
        self._defaults: dict[Any, Any] = {}  # a client's Configuration class -> its default in this process
        self._undo = ExitStack()

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Install this login's values for a block in which its process runs. If turns are nested, restore the outer one afterwards."""
        self._activate()
        self._turn_stack.append(self)
        try:
            yield
        finally:
            self._turn_stack.remove(self)
            if self._turn_stack:
                self._turn_stack[-1]._activate()

    def _activate(self) -> None:
        if Login._active is self:
            return
        if Login._active is not None:
            Login._active._undo.close()
        Login._active = self
        self._undo.callback(setattr, Login, "_active", None)
        self._undo.callback(self._log_out)
        self._undo.callback(swap, os.environ, swap(os.environ, self._variables))
        self._install()

    def _install(self) -> None:
        """Point the official clients and pykube at the endpoint, whether the code loads a kubeconfig, the in-cluster one or none."""
        kubeconfig = str(self.endpoint.kubeconfig)
        values: list[tuple[Any, str, object]] = []
        if pykube := getattr(sys.modules.get("pykube"), "KubeConfig", None):
            values.append((pykube, "from_service_account", lambda *_, **__: pykube.from_file(kubeconfig)))
        for config, configuration in _imported_clients():
            configure = partial(_configure, self.endpoint, configuration)
            values += [
                (config, "KUBE_CONFIG_DEFAULT_LOCATION", kubeconfig),  # they read KUBECONFIG when they are imported
                (config.kube_config, "KUBE_CONFIG_DEFAULT_LOCATION", kubeconfig),
                (config.incluster_config.InClusterConfigLoader, "load_and_set", staticmethod(configure)),
                (configuration, "_default", self._default_of(configuration)),
            ]
        self._undo.enter_context(assigned(values))
        self._undo.callback(self._save_defaults)

    def _default_of(self, configuration: Any) -> Any:
        """Return the default instance that the client's ``Configuration`` class should have in this process."""
        if self._points_at_endpoint(configuration._default):
            return configuration._default
        if configuration not in self._defaults:
            self._defaults[configuration] = type.__call__(configuration)  # bypasses any metaclass, to get a new instance
            _configure(self.endpoint, configuration, self._defaults[configuration])
        return self._defaults[configuration]

    def _points_at_endpoint(self, settings: Any) -> bool:
        return getattr(settings, "host", "") == self.endpoint.url

    def _save_defaults(self) -> None:
        self._defaults |= {each: each._default for _, each in _imported_clients() if self._points_at_endpoint(each._default)}

    def _log_out(self) -> None:
        """Reset the clients that were first imported during a turn, and so took the endpoint as their default."""
        for config, configuration in _imported_clients():
            if self._points_at_endpoint(configuration._default):
                self._defaults.setdefault(configuration, configuration._default)
                configuration._default = None
            for module in (config, config.kube_config):
                if vars(module).get("KUBE_CONFIG_DEFAULT_LOCATION") == str(self.endpoint.kubeconfig):
                    vars(module)["KUBE_CONFIG_DEFAULT_LOCATION"] = os.environ.get("KUBECONFIG", "~/.kube/config")

    def close(self) -> None:
        """Leave the interpreter as it was found. Another turn may follow."""
        if Login._active is self:
            self._undo.close()


def _imported_clients() -> list[tuple[Any, Any]]:
    """Return the ``config`` module and the ``Configuration`` class of each client library that is imported."""
    packages = [each for each in CLIENTS if f"{each}.config.kube_config" in sys.modules]
    return [(sys.modules[f"{each}.config"], sys.modules[f"{each}.client"].Configuration) for each in packages]


def _configure(endpoint: Endpoint, configuration: Any, client_configuration: Any = None) -> None:
    """Point ``client_configuration`` at ``endpoint``. If none is given, create one and make it the default of ``configuration``."""
    settings = client_configuration or type.__call__(configuration)
    settings.host = endpoint.url
    settings.api_key = dict.fromkeys(("authorization", "BearerToken"), f"Bearer {endpoint.token}")
    if client_configuration is None:
        configuration.set_default(settings)


def swap(mapping: MutableMapping[str, Any], values: Mapping[str, Any]) -> dict[str, Any]:
    """Set some keys, or remove them if the value is None. Returns the values that undo this."""
    former = {name: mapping.pop(name, None) for name in values}
    mapping.update({name: value for name, value in values.items() if value is not None})
    return former
