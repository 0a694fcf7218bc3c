"""Apply the API defaults to the volumes of a Pod. For example, a volume without a source becomes an emptyDir.

No input is modified: ``map_field(obj, name, function)`` returns ``obj`` with ``function`` applied to that field, if it is set.

Upstream: pkg/apis/core/v1/defaults.go.
"""

from kubesim.api.kinds.parts.copy_on_write import map_field, map_field_items, with_defaults, with_field_defaults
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
            defaulted = with_field_defaults(defaulted, name, defaults)
    if "downwardAPI" in defaulted:
        defaulted = map_field(defaulted, "downwardAPI", lambda source: _default_items(with_defaults(source, _MODE_DEFAULTS)))
    if "projected" in defaulted:
        defaulted = map_field(defaulted, "projected", _default_projected)
    if "ephemeral" in defaulted:
        defaulted = map_field(defaulted, "ephemeral", lambda source: map_field(source, "volumeClaimTemplate", default_claim_template))
    return map_field(defaulted, "image", _default_image)


def _default_items(source: Object) -> Object:
    return map_field_items(source, "items", lambda item: with_field_defaults(item, "fieldRef", _FIELD_REF_DEFAULTS))


def _default_projected(projected: Object) -> Object:
    return map_field_items(with_defaults(projected, _MODE_DEFAULTS), "sources", _default_source)


def _default_source(source: Object) -> Object:
    defaulted = with_field_defaults(source, "serviceAccountToken", _TOKEN_DEFAULTS)
    return map_field(defaulted, "downwardAPI", _default_items)


def _default_image(image: Object) -> Object:
    reference = image.get("reference", "")
    tag = reference.rpartition("/")[2].partition(":")[2]
    is_latest = "@" not in reference and tag in ("", "latest")  # "@" starts a digest
    return with_defaults(image, {"pullPolicy": "Always" if is_latest else "IfNotPresent"})


def default_claim_template(template: Object) -> Object:
    """Apply the defaults to the PersistentVolumeClaim template of an ephemeral volume."""
    return with_field_defaults(template, "spec", {"volumeMode": "Filesystem"})
