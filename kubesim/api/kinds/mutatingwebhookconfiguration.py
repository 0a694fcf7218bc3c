"""The MutatingWebhookConfiguration kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``KIND`` from here.

Upstream: pkg/apis/admissionregistration/validation/validation.go and its defaults.
"""

from kubesim.api.kinds.contract import ErrorGroup, Kind
from kubesim.api.kinds.parts.copy_on_write import map_field_items, with_defaults
from kubesim.api.kinds.parts.webhooks import COLUMNS, configuration_errors, default_webhook
from kubesim.types import Object


def _default(configuration: Object) -> Object:
    return map_field_items(configuration, "webhooks", _default_mutating_webhook)


def _default_mutating_webhook(webhook: Object) -> Object:
    """Apply the defaults that all webhooks have, and the one that only mutating webhooks have."""
    return with_defaults(default_webhook(webhook), {"reinvocationPolicy": "Never"})


KIND = Kind(
    update_error_order=(ErrorGroup.INVALID_METADATA, ErrorGroup.INVALID_FIELDS),
    group="admissionregistration.k8s.io",
    kind="MutatingWebhookConfiguration",
    plural="mutatingwebhookconfigurations",
    namespaced=False,
    categories=("api-extensions",),
    schema="io.k8s.api.admissionregistration.v1.MutatingWebhookConfiguration",
    default=_default,
    validate=configuration_errors,
    columns=COLUMNS,
    allow_unconditional_update=False,
)
