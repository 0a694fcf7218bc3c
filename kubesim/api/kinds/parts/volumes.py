"""Defaults of volumes: a volume without a source is an emptyDir. Upstream: pkg/apis/core/v1/defaults.go."""

from kubesim.api.kinds.parts.shape import change, change_each, fill
from kubesim.types import Object

_MODE_DEFAULTS = {"defaultMode": 0o644}
_FIELD_REF_DEFAULTS = {"apiVersion": "v1"}
_TOKEN_DEFAULTS = {"expirationSeconds": 3600}
_DEFAULTS_BY_SOURCE: dict[str, Object] = {
    "secret": _MODE_DEFAULTS,
    "configMap": _MODE_DEFAULTS,
    "hostPath": {"type": ""},
    "iscsi": {"iscsiInterface": "default"},
    "rbd": {"pool": "rbd", "user": "admin", "keyring": "/etc/ceph/keyring"},
    "azureDisk": {"cachingMode": "ReadWrite", "kind": "Shared", "fsType": "ext4", "readOnly": False},
    "scaleIO": {"storageMode": "ThinProvisioned", "fsType": "xfs"},
}


def default_volume(volume: Object) -> Object:
    """Apply the defaults to a volume of a Pod."""
    defaulted = volume
    if not any(source is not None for name, source in volume.items() if name != "name"):
        return {**volume, "emptyDir": {}}
    for name, defaults in _DEFAULTS_BY_SOURCE.items():
        if name in defaulted:
            defaulted = change(defaulted, name, lambda source, defaults=defaults: fill(source, defaults))  # type: ignore[misc]
    if "downwardAPI" in defaulted:
        defaulted = change(defaulted, "downwardAPI", lambda source: _default_items(fill(source, _MODE_DEFAULTS)))
    if "projected" in defaulted:
        defaulted = change(defaulted, "projected", _default_projected)
    if "ephemeral" in defaulted:
        defaulted = change(defaulted, "ephemeral", lambda source: change(source, "volumeClaimTemplate", default_claim_template))
    return change(defaulted, "image", _default_image)


def _default_items(source: Object) -> Object:
    return change_each(source, "items", lambda item: change(item, "fieldRef", lambda reference: fill(reference, _FIELD_REF_DEFAULTS)))


def _default_projected(projected: Object) -> Object:
    return change_each(fill(projected, _MODE_DEFAULTS), "sources", _default_source)


def _default_source(source: Object) -> Object:
    defaulted = change(source, "serviceAccountToken", lambda token: fill(token, _TOKEN_DEFAULTS))
    return change(defaulted, "downwardAPI", _default_items)


def _default_image(image: Object) -> Object:
    reference = image.get("reference", "")
    latest = "@" not in reference and (reference.rpartition("/")[2].partition(":")[2] or "latest") == "latest"
    return fill(image, {"pullPolicy": "Always" if latest else "IfNotPresent"})


def default_claim_template(template: Object) -> Object:
    """Apply the defaults to the PersistentVolumeClaim template of an ephemeral volume."""
    return change(template, "spec", lambda spec: fill(spec, {"volumeMode": "Filesystem"}))
