"""The Role kind: its validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from here.

Upstream: pkg/registry/rbac/role/strategy.go.
"""

from kubesim.api.kinds.contract import Strategy
from kubesim.api.kinds.parts.columns import NAME_AND_AGE
from kubesim.api.kinds.parts.rbac import role_errors

STRATEGY = Strategy(
    validate=lambda role: role_errors(role, namespaced=True),
    columns=NAME_AND_AGE,
    has_generation=False,
    allow_create_on_update=True,
)
