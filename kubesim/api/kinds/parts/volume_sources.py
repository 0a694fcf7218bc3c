"""Validation of volume sources (``hostPath``, ``nfs``, ``csi`` and so on) in Pods and PersistentVolumes.

``_REQUIRED_FIELDS`` lists the fields that each source must set, which is the only check for many sources. ``_CHECKS`` has the additional
validators, and ``_PERSISTENT_VOLUME_CHECKS`` overrides them for sources that have different fields in a PersistentVolume.

Upstream: the functions validate...VolumeSource in pkg/apis/core/validation/validation.go.
"""

import re
from collections.abc import Mapping, Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    Validator,
    driver_name_errors,
    enum_errors,
    enum_field_errors,
    items_with_paths,
    local_path_errors,
    missing_fields_errors,
    optional_field_errors,
    path_backstep_errors,
    present_field_errors,
    projected_path_errors,
    required_field_errors,
    required_syntax_errors,
    token_lifetime_errors,
    user_or_group_id_errors,
)
from kubesim.api.kinds.parts.claim import claim_template_errors
from kubesim.api.kinds.parts.env_validation import FILE_PATHS, field_ref_errors, resource_ref_errors
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.api.kinds.parts.signers import lifetime_errors, signer_errors
from kubesim.types import Object

HOST_PATH_TYPES = ("", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket")
MODE_RANGE_MESSAGE = "must be a number between 0 and 0777 (octal), both inclusive"
_PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_REQUIRED_FIELDS: dict[str, tuple[str, ...]] = {
    "gitRepo": ("repository",),
    "gcePersistentDisk": ("pdName",),
    "awsElasticBlockStore": ("volumeID",),
    "secret": ("secretName",),
    "nfs": ("server", "path"),
    "iscsi": ("targetPortal", "iqn"),
    "glusterfs": ("endpoints", "path"),
    "persistentVolumeClaim": ("claimName",),
    "rbd": ("monitors", "image"),
    "cinder": ("volumeID",),
    "cephfs": ("monitors",),
    "flexVolume": ("driver",),
    "configMap": ("name",),
    "azureFile": ("secretName", "shareName"),
    "vsphereVolume": ("volumePath",),
    "photonPersistentDisk": ("pdID",),
    "portworxVolume": ("volumeID",),
    "azureDisk": ("diskName", "diskURI"),
    "scaleIO": ("gateway", "system", "volumeName"),
    "hostPath": ("path",),
    "local": ("path",),
    "ephemeral": ("volumeClaimTemplate",),
}
_ERROR_PATH_NAMES = {"gcePersistentDisk": "persistentDisk"}  # sources that upstream's error paths name differently
_FORBIDDEN_PATH_NAMES = {"cephfs": "cephFS", "downwardAPI": "downwarAPI"}  # the same for a forbidden second source; the typo is upstream's
_ISCSI_NAMES = {
    "iqn": re.compile(r"iqn\.\d{4}-\d{2}\.([A-Za-z0-9.-]+)(:[^,;*&$|\s]+)\Z"),
    "eui": re.compile(r"eui.[A-Za-z0-9]{16}\Z"),
    "naa": re.compile(r"naa.[A-Za-z0-9]{32}\Z"),
}


def sources_errors(volume: Object, order: Sequence[str], path: str, *, is_persistent: bool = False) -> list[FieldError]:
    """Validate that a volume has exactly one source. The first one in ``order`` is validated, and any others are forbidden."""
    sources_set = [name for name in order if volume.get(name) is not None]
    if not sources_set:
        return [field.required(path, "must specify a volume type")]
    source_name = sources_set[0]
    errs = source_errors(
        source_name, volume[source_name], f"{path}.{_ERROR_PATH_NAMES.get(source_name, source_name)}", is_persistent=is_persistent
    )
    return errs + [
        field.forbidden(f"{path}.{_FORBIDDEN_PATH_NAMES.get(name, name)}", "may not specify more than 1 volume type")
        for name in sources_set[1:]
    ]


def source_errors(name: str, source: Object, path: str, *, is_persistent: bool = False) -> list[FieldError]:
    """Validate the fields of the one source that ``sources_errors`` chose. ``name`` is its key in the volume, such as ``hostPath``."""
    errs = missing_fields_errors(source, path, *_REQUIRED_FIELDS.get(name, ()))
    check = _PERSISTENT_VOLUME_CHECKS.get(name) if is_persistent else None
    check = check or _CHECKS.get(name)
    if check:
        return errs + check(source, path)
    return errs


def _mode_errors(source: Object, path: str, name: str = "defaultMode") -> list[FieldError]:
    """Validate the mode of a file or the default mode of a volume, and the user that goes with it."""
    mode = source.get(name)
    errs = [] if mode is None or 0 <= mode <= 0o777 else [field.invalid(f"{path}.{name}", mode, MODE_RANGE_MESSAGE)]
    user_field = "user" if name == "mode" else "defaultUser"
    return errs + present_field_errors(source, path, user_field, user_or_group_id_errors)


def _range_errors(source: Object, path: str, field_name: str, minimum_in_message: int = 0) -> list[FieldError]:
    """Validate that a LUN or partition number is 0 to 255, even where upstream's message states another range."""
    number = source.get(field_name) or 0
    if 0 <= number <= 255:
        return []
    return [field.invalid(f"{path}.{field_name}", number, f"must be between {minimum_in_message} and 255, inclusive")]


def _partition_errors(source: Object, path: str) -> list[FieldError]:
    return _range_errors(source, path, "partition", minimum_in_message=1)


def _items_errors(source: Object, path: str) -> list[FieldError]:
    """Validate the ``items`` that map the keys of a ConfigMap or Secret to files."""
    errs: list[FieldError] = []
    for item, at in items_with_paths(source.get("items"), f"{path}.items"):
        errs += missing_fields_errors(item, at, "key")
        errs += _file_errors(item, at) + _mode_errors(item, at, "mode")
    return errs


def _file_errors(item: Object, path: str) -> list[FieldError]:
    if not item.get("path"):
        return [field.required(f"{path}.path")]
    return projected_path_errors(item["path"], f"{path}.path")


def _empty_dir_errors(source: Object, path: str) -> list[FieldError]:
    limit = source.get("sizeLimit")
    errs = []
    if limit is not None and quantity.parse(limit).nanos < 0:
        errs.append(field.forbidden(f"{path}.sizeLimit", "SizeLimit field must be a valid resource quantity"))
    if not 0 <= (source.get("mode") or 0) <= 0o1777:
        errs.append(field.invalid(f"{path}.mode", source["mode"], "must be a number between 0 and 01777 (octal), both inclusive"))
    return errs


def _host_path_errors(source: Object, path: str) -> list[FieldError]:
    if not source.get("path"):
        return []
    return path_backstep_errors(source["path"], f"{path}.path") + enum_field_errors(source, path, "type", HOST_PATH_TYPES)


def _local_errors(source: Object, path: str) -> list[FieldError]:
    return path_backstep_errors(source.get("path") or "", f"{path}.path")


def _mode_and_items_errors(source: Object, path: str) -> list[FieldError]:
    return _mode_errors(source, path) + _items_errors(source, path)


def _nfs_errors(source: Object, path: str) -> list[FieldError]:
    folder = source.get("path") or ""
    return [] if folder.startswith("/") else [field.invalid(f"{path}.path", folder, "must be an absolute path")]


def _git_errors(source: Object, path: str) -> list[FieldError]:
    return local_path_errors(source.get("directory") or "", f"{path}.directory")


def _iscsi_name_errors(name: str | None, path: str) -> list[FieldError]:
    """Validate the name of an iSCSI target or initiator, in the iqn, eui or naa format."""
    if not name:
        return []
    pattern = _ISCSI_NAMES.get(name[:3])
    if pattern is None:
        return [field.invalid(path, name, "must be valid format starting with iqn, eui, or naa")]
    return [] if pattern.match(name) else [field.invalid(path, name, "must be valid format")]


def _iscsi_errors(source: Object, path: str) -> list[FieldError]:
    errs = _iscsi_name_errors(source.get("iqn"), f"{path}.iqn") + _range_errors(source, path, "lun")
    if (source.get("chapAuthDiscovery") or source.get("chapAuthSession")) and source.get("secretRef") is None:
        errs.append(field.required(f"{path}.secretRef"))
    return errs + _iscsi_name_errors(source.get("initiatorName"), f"{path}.initiatorname")


def _fc_errors(source: Object, path: str) -> list[FieldError]:
    targets = source.get("targetWWNs")
    ids = source.get("wwids")
    lun = source.get("lun")
    errs: list[FieldError] = []
    if not targets and not ids:
        errs.append(field.required(f"{path}.targetWWNs", "must specify either targetWWNs or wwids, but not both"))
    if targets and ids:
        errs.append(field.invalid(f"{path}.targetWWNs", targets, "targetWWNs and wwids can not be specified simultaneously"))
    if targets and lun is None:
        errs.append(field.required(f"{path}.lun", "lun is required if targetWWNs is specified"))
    if targets:
        return errs + _range_errors(source, path, "lun")
    return errs


def _flocker_errors(source: Object, path: str) -> list[FieldError]:
    name, uuid = source.get("datasetName") or "", source.get("datasetUUID")
    errs: list[FieldError] = []
    if not name and not uuid:
        errs.append(field.required(path, "one of datasetName and datasetUUID is required"))
    if name and uuid:  # upstream shows the literal word "resource" as the invalid value
        errs.append(field.invalid(path, "resource", "datasetName and datasetUUID can not be specified simultaneously"))
    if "/" in name:
        errs.append(field.invalid(f"{path}.datasetName", name, "must not contain '/'"))
    return errs


def _quobyte_errors(source: Object, path: str) -> list[FieldError]:
    errs: list[FieldError] = []
    registry = source.get("registry") or ""
    detail = "must be a host:port pair or multiple pairs separated by commas"
    if not registry:
        errs.append(field.required(f"{path}.registry", detail))
    elif len(source.get("tenant") or "") > 64:
        errs.append(field.required(f"{path}.tenant", "must be a UUID and may not exceed a length of 64 characters"))
    else:
        errs += [field.invalid(f"{path}.registry", registry, detail) for pair in registry.split(",") if ":" not in pair]
    return errs + missing_fields_errors(source, path, "volume")


def _flex_errors(source: Object, path: str) -> list[FieldError]:
    """Validate a FlexVolume. Options in the Kubernetes namespaces are reserved."""
    detail = "kubernetes.io and k8s.io namespaces are reserved"
    return [
        field.invalid(f"{path}.options[{key}]", key, detail)
        for key in sorted(source.get("options") or ())
        if f".{key.partition('/')[0].lower()}".endswith((".kubernetes.io", ".k8s.io"))
    ]


def _azure_disk_errors(source: Object, path: str) -> list[FieldError]:
    kind, uri = source.get("kind"), source.get("diskURI") or ""
    errs = enum_field_errors(source, path, "cachingMode", ("None", "ReadOnly", "ReadWrite"))
    errs += enum_errors(kind, f"{path}.kind", ("Dedicated", "Managed", "Shared"))
    if kind == "Managed":
        uri_prefix, uri_format = (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        )
    else:
        uri_prefix = "https://"
        uri_format = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"
    return errs if kind is None or uri.startswith(uri_prefix) else [*errs, field.not_supported(f"{path}.diskURI", uri, (uri_format,))]


def _storageos_errors(source: Object, path: str) -> list[FieldError]:
    errs = required_field_errors(source, path, "volumeName", names.check_dns_label)
    errs += optional_field_errors(source, path, "volumeNamespace", names.check_dns_label)
    return errs + _secret_ref_validator("secretRef", "name")(source, path)


def _secret_ref_validator(ref_field: str, *required_fields: str) -> Validator:
    """Build a validator of the optional Secret reference in ``ref_field``. If present, it must set all ``required_fields``."""
    return lambda source, path: [
        field.required(f"{path}.{ref_field}.{field_name}")
        for field_name in required_fields
        if source.get(ref_field) is not None and not source[ref_field].get(field_name)
    ]


def _azure_file_errors(source: Object, path: str) -> list[FieldError]:
    return [field.required(f"{path}.secretNamespace")] if source.get("secretNamespace") == "" else []


def _downward_errors(source: Object, path: str) -> list[FieldError]:
    errs = _mode_errors(source, path)
    for item in source.get("items") or ():
        errs += _downward_file_errors(item, path)
    return errs


def _downward_file_errors(item: Object, path: str) -> list[FieldError]:
    """Validate one file of a downward API volume. Upstream's error paths omit the item's index."""
    errs = _file_errors(item, path)
    if item.get("fieldRef") is not None:
        errs += field_ref_errors(item["fieldRef"], f"{path}.fieldRef", FILE_PATHS)
        if item.get("resourceFieldRef") is not None:  # upstream shows the literal word "resource" as the invalid value
            errs.append(field.invalid(path, "resource", "fieldRef and resourceFieldRef can not be specified simultaneously"))
    elif item.get("resourceFieldRef") is not None:
        errs += resource_ref_errors(item["resourceFieldRef"], f"{path}.resourceFieldRef", needs_container=True)
    else:
        errs.append(field.required(path, "one of fieldRef and resourceFieldRef is required"))
    return errs + _mode_errors(item, path, "mode")


_KEY_TYPES = ("RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519")
_PROJECTIONS = ("secret", "configMap", "downwardAPI", "serviceAccountToken", "clusterTrustBundle", "podCertificate")


def _projected_errors(source: Object, path: str) -> list[FieldError]:
    """Validate a projected volume. All sources share one directory, so paths must be unique."""
    errs = _mode_errors(source, path)
    used_paths: set[str] = set()
    for projection, at in items_with_paths(source.get("sources"), f"{path}.sources"):
        projections_set = [name for name in _PROJECTIONS if projection.get(name) is not None]
        for name in projections_set:
            errs += _projection_errors(name, projection[name], f"{at}.{name}", path, used_paths)
            errs += present_field_errors(projection[name], f"{at}.{name}", "user", user_or_group_id_errors)
        if len(projections_set) > 1:
            errs.append(field.forbidden(at, "may not specify more than 1 volume type per source"))
    return errs


def _projection_errors(name: str, projection: Object, path: str, volume_path: str, used_paths: set[str]) -> list[FieldError]:
    if name == "serviceAccountToken":
        errs = present_field_errors(projection, path, "expirationSeconds", token_lifetime_errors)
        return errs + _file_errors(projection, volume_path)  # upstream reports errors in the file's path at the volume
    if name == "clusterTrustBundle":
        return _trust_bundle_errors(projection, path) + _duplicate_path_errors(
            projection, source_name=None, volume_path=volume_path, used_paths=used_paths
        )
    if name == "podCertificate":
        return _certificate_errors(projection, path, volume_path, used_paths)
    errs = []
    if name in ("secret", "configMap"):
        errs += missing_fields_errors(projection, path, "name")
        errs += _items_errors(projection, path)
    for item in projection.get("items") or ():
        if name == "downwardAPI":
            errs += _downward_file_errors(item, path)
        if item.get("path"):
            errs += _duplicate_path_errors(item, projection.get("name") if name != "downwardAPI" else None, volume_path, used_paths)
    return errs


def _duplicate_path_errors(item: Object, source_name: str | None, volume_path: str, used_paths: set[str]) -> list[FieldError]:
    """Record the item's file path in ``used_paths``, or return an error if the projected volume already uses it.

    The error shows ``source_name``, the name of the Secret or ConfigMap. If that is None, it shows the file path.
    """
    file = item.get("path") or ""
    if file in used_paths:
        return [field.invalid(volume_path, file if source_name is None else source_name, "conflicting duplicate paths")]
    used_paths.add(file)
    return []


def _certificate_errors(projection: Object, path: str, volume_path: str, used_paths: set[str]) -> list[FieldError]:
    errs = signer_errors(projection.get("signerName", ""), f"{path}.signerName")
    errs += enum_errors(projection.get("keyType", ""), f"{path}.keyType", _KEY_TYPES)
    errs += lifetime_errors(projection, path)
    files = [name for name in ("credentialBundlePath", "keyPath", "certificateChainPath") if projection.get(name)]
    for name in files:
        errs += projected_path_errors(projection[name], f"{path}.{name}")
        errs += _duplicate_path_errors({"path": projection[name]}, None, volume_path, used_paths)
    if not files:
        errs.append(field.required(path, "specify at least one of credentialBundlePath, keyPath, and certificateChainPath"))
    return errs


def _trust_bundle_errors(bundle: Object, path: str) -> list[FieldError]:
    """Validate a ClusterTrustBundle projection, which selects by name or by signer and labels."""
    name, signer = bundle.get("name"), bundle.get("signerName")
    errs: list[FieldError] = []
    if name is not None and signer is not None:
        errs.append(field.invalid(path, bundle, "only one of name and signerName may be used"))
    elif name is not None:
        if not name:
            errs.append(field.required(f"{path}.name", "must be a valid object name"))
        if bundle.get("labelSelector") is not None:
            detail = "labelSelector must be unset if name is specified"
            errs.append(field.invalid(f"{path}.labelSelector", bundle["labelSelector"], detail))
    elif signer is not None:
        if not signer:
            errs.append(field.required(f"{path}.signerName", "must be a valid signer name"))
        errs += label_selector_errors(bundle.get("labelSelector"), f"{path}.labelSelector")
    else:
        errs.append(field.required(path, "either name or signerName must be specified"))
    return errs + _file_errors(bundle, path)


def _ephemeral_errors(source: Object, path: str) -> list[FieldError]:
    return present_field_errors(source, path, "volumeClaimTemplate", claim_template_errors)


def _csi_errors(source: Object, path: str) -> list[FieldError]:
    errs = driver_name_errors(source.get("driver") or "", f"{path}.driver")
    secret = source.get("nodePublishSecretRef")
    if secret is None:
        return errs
    if not secret.get("name"):
        return [*errs, field.required(f"{path}.nodePublishSecretRef.name")]
    return errs + required_syntax_errors(secret["name"], f"{path}.name", names.check_dns_subdomain)


_CSI_SECRETS = ("controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef")


def _persistent_csi_errors(source: Object, path: str) -> list[FieldError]:
    errs = driver_name_errors(source.get("driver") or "", f"{path}.driver")
    errs += missing_fields_errors(source, path, "volumeHandle")
    for name in _CSI_SECRETS:
        if (secret := source.get(name)) is not None:
            errs += required_field_errors(secret, f"{path}.{name}", "name", names.check_dns_subdomain)
            errs += required_field_errors(secret, f"{path}.{name}", "namespace", names.check_dns_label)
    return errs


def _image_errors(source: Object, path: str) -> list[FieldError]:
    return enum_errors(source.get("pullPolicy", "Always"), f"{path}.pullPolicy", _PULL_POLICIES, is_required=True)


_CHECKS: Mapping[str, Validator] = {
    "emptyDir": _empty_dir_errors,
    "hostPath": _host_path_errors,
    "gitRepo": _git_errors,
    "gcePersistentDisk": _partition_errors,
    "awsElasticBlockStore": _partition_errors,
    "secret": _mode_and_items_errors,
    "nfs": _nfs_errors,
    "iscsi": _iscsi_errors,
    "flocker": _flocker_errors,
    "cinder": _secret_ref_validator("secretRef", "name"),
    "quobyte": _quobyte_errors,
    "downwardAPI": _downward_errors,
    "fc": _fc_errors,
    "flexVolume": _flex_errors,
    "configMap": _mode_and_items_errors,
    "azureDisk": _azure_disk_errors,
    "storageos": _storageos_errors,
    "projected": _projected_errors,
    "csi": _csi_errors,
    "ephemeral": _ephemeral_errors,
    "image": _image_errors,
    "local": _local_errors,
}
_PERSISTENT_VOLUME_CHECKS: Mapping[str, Validator] = {
    "cinder": _secret_ref_validator("secretRef", "name", "namespace"),
    "azureFile": _azure_file_errors,
    "csi": _persistent_csi_errors,
}
