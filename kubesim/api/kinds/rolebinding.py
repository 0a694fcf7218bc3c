"""The RoleBinding kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/rbac/rolebinding/strategy.go.
"""

from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.rbac import BINDING_COLUMNS, binding_errors, binding_update_errors, default_binding

STRATEGY = Strategy(
    default=default_binding,
    validate=lambda binding: binding_errors(binding, namespaced=True),
    validate_update=binding_update_errors,
    columns=BINDING_COLUMNS,
    has_generation=False,
    allow_create_on_update=True,
)
