"""Detects mistakes in a container's spec that the apiserver accepts but the kubelet rejects with CreateContainerConfigError.

Upstream: pkg/kubelet/kuberuntime/security_context_others.go, pkg/kubelet/kubelet_pods.go (makeMounts).
"""

import re
from collections.abc import Mapping

from kubesim.types import Object

VALUE_SIZE_MAX = 1 << 20  # without a limit, variables that refer to earlier ones could grow exponentially
_REFERENCE = re.compile(r"\$\$|\$\(([A-Za-z_][\w.-]*)\)")


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace ``$(NAME)`` by the variable's value and ``$$`` by ``$``.

    A reference to an unknown variable is left as it is. If the values would exceed ``VALUE_SIZE_MAX``, ``text`` is returned unchanged.
    """
    if sum(len(variables.get(name, "")) for name in _REFERENCE.findall(text)) > VALUE_SIZE_MAX:
        return text
    return _REFERENCE.sub(lambda match: variables.get(match[1], match[0]) if match[1] else "$", text)


def config_error(container: Object, pod_spec: Object) -> str:
    """Return the error message if the container cannot be created, and otherwise ""."""
    security = {**(pod_spec.get("securityContext") or {}), **(container.get("securityContext") or {})}
    if security.get("runAsNonRoot") and security.get("runAsUser") == 0:
        return f"container's runAsUser breaks non-root policy (container: {container['name']})"
    for mount in container.get("volumeMounts") or ():
        path = expand(mount["subPathExpr"], _literal_variables(container)) if mount.get("subPathExpr") else ""
        if path.startswith("/"):
            return f"error SubPath `{path}` must not be an absolute path"
        if ".." in path.split("/"):
            return f"unable to provision SubPath `{path}`: must not contain '..'"
    return ""


def _literal_variables(container: Object) -> dict[str, str]:
    variables: dict[str, str] = {}
    for variable in container.get("env") or ():
        if variable.get("value"):
            variables[variable["name"]] = expand(variable["value"], variables)
    return variables
