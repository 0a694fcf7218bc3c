"""The RoleBinding kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

Upstream: pkg/registry/rbac/rolebinding/strategy.go.
"""

from kubesim.api.kinds.contract import Kind
from kubesim.api.kinds.parts.rbac import BINDING_COLUMNS, GROUP, binding_errors, binding_update_errors, default_binding

KIND = Kind(
    group=GROUP,
    kind="RoleBinding",
    plural="rolebindings",
    namespaced=True,
    schema="io.k8s.api.rbac.v1.RoleBinding",
    default=default_binding,
    validate=lambda binding: binding_errors(binding, namespaced=True),
    validate_update=binding_update_errors,
    columns=BINDING_COLUMNS,
    has_generation=False,
    allow_create_on_update=True,
)
