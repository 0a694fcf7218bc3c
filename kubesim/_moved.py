"""Import aliases for modules that have moved since a release."""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Any

MOVED = {
    "kubesim.apiserver.follower": "kubesim.apiserver.reflector",
    "kubesim.cluster.front_door": "kubesim.cluster.api_client",
    "kubesim.cluster.masters": "kubesim.cluster.ha",
    "kubesim.server.etcd.door": "kubesim.server.datadir.filesystem",
    "kubesim.server.apiserver.access_checks": "kubesim.server.apiserver.auth.access_checks",
    "kubesim.server.apiserver.aggregated_openapi": "kubesim.server.apiserver.discovery.aggregated_openapi",
    "kubesim.server.apiserver.aggregation": "kubesim.server.apiserver.discovery.aggregation",
    "kubesim.server.apiserver.bodies": "kubesim.server.apiserver.encoding.bodies",
    "kubesim.server.apiserver.certificates": "kubesim.server.apiserver.auth.certificates",
    "kubesim.server.apiserver.connections": "kubesim.server.apiserver.outbound.connections",
    "kubesim.server.apiserver.container_files": "kubesim.server.apiserver.exec.container_files",
    "kubesim.server.apiserver.container_shell": "kubesim.server.apiserver.exec.container_shell",
    "kubesim.server.apiserver.containers": "kubesim.server.apiserver.exec.containers",
    "kubesim.server.apiserver.converting": "kubesim.server.apiserver.outbound.converting",
    "kubesim.server.apiserver.custom_routes": "kubesim.server.apiserver.discovery.custom_routes",
    "kubesim.server.apiserver.encoding_schemas": "kubesim.server.apiserver.encoding.schemas",
    "kubesim.server.apiserver.escalation": "kubesim.server.apiserver.auth.escalation",
    "kubesim.server.apiserver.expression_authorizer": "kubesim.server.apiserver.auth.expression_authorizer",
    "kubesim.server.apiserver.forms": "kubesim.server.apiserver.encoding.representations",
    "kubesim.server.apiserver.forwarding": "kubesim.server.apiserver.outbound.forwarding",
    "kubesim.server.apiserver.groups": "kubesim.server.apiserver.discovery.groups",
    "kubesim.server.apiserver.hooks": "kubesim.server.apiserver.outbound.hooks",
    "kubesim.server.apiserver.issuer": "kubesim.server.apiserver.auth.issuer",
    "kubesim.server.apiserver.journal": "kubesim.server.apiserver.storage.journal",
    "kubesim.server.apiserver.kubeconfig": "kubesim.server.apiserver.auth.kubeconfig",
    "kubesim.server.apiserver.media": "kubesim.server.apiserver.encoding.media",
    "kubesim.server.apiserver.openapi": "kubesim.server.apiserver.discovery.openapi",
    "kubesim.server.apiserver.openapi_protobuf": "kubesim.server.apiserver.discovery.openapi_protobuf",
    "kubesim.server.apiserver.policy": "kubesim.server.apiserver.auth.policy",
    "kubesim.server.apiserver.programs": "kubesim.server.apiserver.exec.programs",
    "kubesim.server.apiserver.protobuf": "kubesim.server.apiserver.encoding.protobuf",
    "kubesim.server.apiserver.rbac": "kubesim.server.apiserver.auth.rbac",
    "kubesim.server.apiserver.remote": "kubesim.server.apiserver.storage.remote",
    "kubesim.server.apiserver.reviews": "kubesim.server.apiserver.auth.reviews",
    "kubesim.server.apiserver.routes": "kubesim.server.apiserver.discovery.routes",
    "kubesim.server.apiserver.signing": "kubesim.server.apiserver.auth.signing",
    "kubesim.server.apiserver.spdy_session": "kubesim.server.apiserver.exec.spdy_session",
    "kubesim.server.apiserver.streams": "kubesim.server.apiserver.exec.streams",
    "kubesim.server.apiserver.terminal": "kubesim.server.apiserver.exec.terminal",
    "kubesim.server.apiserver.tunnel": "kubesim.server.apiserver.outbound.tunnel",
    "kubesim.server.apiserver.users": "kubesim.server.apiserver.auth.users",
    "kubesim.server.apiserver.views": "kubesim.api.views",
    "kubesim.server.apiserver.warning_headers": "kubesim.server.apiserver.encoding.warning_headers",
    "kubesim.server.apiserver.yaml_text": "kubesim.server.apiserver.encoding.yaml_text",
}


class MovedModules:
    """An import finder and loader that resolves an old module name to the module at its new place."""

    def find_spec(self: Any, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Return a spec for a name in ``MOVED``, and None for any other."""
        return ModuleSpec(name, self) if name in MOVED else None

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create the placeholder that ``exec_module`` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        """Make both names refer to one module object."""
        sys.modules[module.__name__] = import_module(MOVED[module.__name__])


def forward(module: str, name: str) -> Any:
    """Return ``name`` from ``module``: the ``__getattr__`` of a package that took the place of that module."""
    if name.startswith("_") or find_spec(f"{module.rpartition('.')[0]}.{name}"):  # a submodule is left to the import system
        raise AttributeError(name)
    return getattr(import_module(module), name)
