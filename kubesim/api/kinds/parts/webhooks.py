"""Defaults, validation and printer columns shared by validating and mutating webhook configurations.

Upstream: the defaults and validation of pkg/apis/admissionregistration.
"""

from kubesim.api.errors import FieldError
from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.admission_rules import default_match, default_rules, webhook_errors
from kubesim.api.kinds.parts.cells import length_cell
from kubesim.api.kinds.parts.checks import duplicate_errors, items_with_paths
from kubesim.api.kinds.parts.columns import AGE, NAME
from kubesim.api.kinds.parts.copy_on_write import map_field, with_defaults, with_field_defaults
from kubesim.api.kinds.parts.metadata import metadata_errors
from kubesim.api.kinds.parts.webhook_clients import review_version_errors
from kubesim.types import Object

DEFAULTS: Object = {"failurePolicy": "Fail", "timeoutSeconds": 10}
COLUMNS = (NAME, Column("Webhooks", length_cell("webhooks"), "integer"), AGE)


def default_webhook(webhook: Object) -> Object:
    """Apply the defaults that validating and mutating webhooks have in common."""
    defaulted = default_rules(default_match(with_defaults(webhook, DEFAULTS)), "rules")
    return map_field(defaulted, "clientConfig", lambda client: with_field_defaults(client, "service", {"port": 443}))


def configuration_errors(configuration: Object) -> list[FieldError]:
    """Validate a webhook configuration: its metadata, each webhook, and that the webhook names are unique."""
    errs = metadata_errors(configuration, namespaced=False, allows_bare_finalizers=True)
    seen: set[str] = set()
    for webhook, path in items_with_paths(configuration.get("webhooks"), "webhooks"):
        name = webhook.get("name", "")
        errs += webhook_errors(webhook, path)
        versions = webhook.get("admissionReviewVersions") or ()
        errs += review_version_errors(versions, f"{path}.admissionReviewVersions", "must specify one of v1, v1beta1")
        if name:
            errs += duplicate_errors(name, f"{path}.name", seen)
    return errs
