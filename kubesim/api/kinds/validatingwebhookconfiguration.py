"""The ValidatingWebhookConfiguration kind: its defaults, validation and ``kubectl get`` columns. The kind registry loads ``STRATEGY`` from
here.

Upstream: pkg/apis/admissionregistration/validation/validation.go and its defaults.
"""

from kubesim.api.kinds.contract import WITHOUT_CHANGES, Strategy
from kubesim.api.kinds.parts.copy_on_write import map_field_items
from kubesim.api.kinds.parts.webhooks import COLUMNS, configuration_errors, default_webhook
from kubesim.types import Object


def _default(configuration: Object) -> Object:
    return map_field_items(configuration, "webhooks", default_webhook)


STRATEGY = Strategy(
    update_error_order=WITHOUT_CHANGES,
    default=_default,
    validate=configuration_errors,
    columns=COLUMNS,
    allow_unconditional_update=False,
)
