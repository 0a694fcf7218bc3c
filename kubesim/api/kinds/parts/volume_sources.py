"""Validation of each volume source, in Pods and PersistentVolumes.

Upstream: the functions validate...VolumeSource in pkg/apis/core/validation/validation.go. Most sources only have fields that must be set
(``_REQUIRED``); ``_CHECKS`` says more about some, ``_PERSISTENT`` about sources that a PersistentVolume has in another form.
"""

import re
from collections.abc import Callable, Mapping, Sequence

from kubesim.api import field, names, quantity
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import (
    choice_errors,
    driver_name_errors,
    inner_path_errors,
    local_path_errors,
    no_way_up_errors,
    required_text_errors,
)
from kubesim.api.kinds.parts.claim import claim_template_errors
from kubesim.api.kinds.parts.env_validation import FILE_PATHS, field_ref_errors, resource_ref_errors
from kubesim.api.kinds.parts.label_selector import label_selector_errors
from kubesim.types import Object

Check = Callable[[Object, str], list[FieldError]]
HOST_PATH_TYPES = ("", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket")
MODE_WRONG = "must be a number between 0 and 0777 (octal), both inclusive"
_PULL_POLICIES = ("Always", "IfNotPresent", "Never")
_REQUIRED: dict[str, tuple[str, ...]] = {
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
_PATHS = {"gcePersistentDisk": "persistentDisk"}  # sources that upstream's error paths name differently
_FORBIDDEN_PATHS = {"cephfs": "cephFS", "downwardAPI": "downwarAPI"}
_ISCSI_NAMES = {
    "iqn": re.compile(r"iqn\.\d{4}-\d{2}\.([A-Za-z0-9.-]+)(:[^,;*&$|\s]+)\Z"),
    "eui": re.compile(r"eui.[A-Za-z0-9]{16}\Z"),
    "naa": re.compile(r"naa.[A-Za-z0-9]{32}\Z"),
}


def sources_errors(owner: Object, order: Sequence[str], path: str, *, is_persistent: bool = False) -> list[FieldError]:
    """Errors of the sources that a volume has: there must be one, every further one in ``order`` is forbidden."""
    found = [name for name in order if owner.get(name) is not None]
    if not found:
        return [field.required(path, "must specify a volume type")]
    wrong = source_errors(found[0], owner[found[0]], f"{path}.{_PATHS.get(found[0], found[0])}", is_persistent=is_persistent)
    return wrong + [
        field.forbidden(f"{path}.{_FORBIDDEN_PATHS.get(name, name)}", "may not specify more than 1 volume type") for name in found[1:]
    ]


def source_errors(name: str, source: Object, path: str, *, is_persistent: bool = False) -> list[FieldError]:
    """Errors of one source, such as ``hostPath``."""
    wrong = [field.required(f"{path}.{each}") for each in _REQUIRED.get(name, ()) if not source.get(each)]
    check = _PERSISTENT.get(name) if is_persistent else None
    check = check or _CHECKS.get(name)
    return wrong + check(source, path) if check else wrong


def _mode_errors(source: Object, path: str, name: str = "defaultMode") -> list[FieldError]:
    mode = source.get(name)
    return [] if mode is None or 0 <= mode <= 0o777 else [field.invalid(f"{path}.{name}", mode, MODE_WRONG)]


def _range_errors(source: Object, path: str, name: str, first: int = 0) -> list[FieldError]:
    """A LUN or partition number must be 0 to 255, even where upstream's message states another range."""
    number = source.get(name) or 0
    return [] if 0 <= number <= 255 else [field.invalid(f"{path}.{name}", number, f"must be between {first} and 255, inclusive")]


def _partition_errors(source: Object, path: str) -> list[FieldError]:
    return _range_errors(source, path, "partition", 1)


def _items_errors(source: Object, path: str) -> list[FieldError]:
    """The keys of a ConfigMap or Secret and the files that they become."""
    wrong: list[FieldError] = []
    for index, item in enumerate(source.get("items") or ()):
        at = f"{path}.items[{index}]"
        if not item.get("key"):
            wrong.append(field.required(f"{at}.key"))
        wrong += _file_errors(item, at) + _mode_errors(item, at, "mode")
    return wrong


def _file_errors(item: Object, path: str) -> list[FieldError]:
    if not item.get("path"):
        return [field.required(f"{path}.path")]
    return inner_path_errors(item["path"], f"{path}.path")


def _empty_dir_errors(source: Object, path: str) -> list[FieldError]:
    limit = source.get("sizeLimit")
    if limit is not None and quantity.parse(limit).nanos < 0:
        return [field.forbidden(f"{path}.sizeLimit", "SizeLimit field must be a valid resource quantity")]
    return []


def _host_path_errors(source: Object, path: str) -> list[FieldError]:
    if not source.get("path"):
        return []
    return no_way_up_errors(source["path"], f"{path}.path") + choice_errors(source.get("type"), f"{path}.type", HOST_PATH_TYPES)


def _local_errors(source: Object, path: str) -> list[FieldError]:
    return no_way_up_errors(source.get("path") or "", f"{path}.path")


def _keys_errors(source: Object, path: str) -> list[FieldError]:
    return _mode_errors(source, path) + _items_errors(source, path)


def _nfs_errors(source: Object, path: str) -> list[FieldError]:
    folder = source.get("path") or ""
    return [] if folder.startswith("/") else [field.invalid(f"{path}.path", folder, "must be an absolute path")]


def _git_errors(source: Object, path: str) -> list[FieldError]:
    return local_path_errors(source.get("directory") or "", f"{path}.directory")


def _iscsi_name_errors(name: str | None, path: str) -> list[FieldError]:
    """The name of a target or initiator in one of three forms."""
    if not name:
        return []
    pattern = _ISCSI_NAMES.get(name[:3])
    if pattern is None:
        return [field.invalid(path, name, "must be valid format starting with iqn, eui, or naa")]
    return [] if pattern.match(name) else [field.invalid(path, name, "must be valid format")]


def _iscsi_errors(source: Object, path: str) -> list[FieldError]:
    wrong = _iscsi_name_errors(source.get("iqn"), f"{path}.iqn") + _range_errors(source, path, "lun")
    if (source.get("chapAuthDiscovery") or source.get("chapAuthSession")) and source.get("secretRef") is None:
        wrong.append(field.required(f"{path}.secretRef"))
    return wrong + _iscsi_name_errors(source.get("initiatorName"), f"{path}.initiatorname")


def _fc_errors(source: Object, path: str) -> list[FieldError]:
    targets, ids, lun = source.get("targetWWNs"), source.get("wwids"), source.get("lun")
    wrong: list[FieldError] = []
    if not targets and not ids:
        wrong.append(field.required(f"{path}.targetWWNs", "must specify either targetWWNs or wwids, but not both"))
    if targets and ids:
        wrong.append(field.invalid(f"{path}.targetWWNs", targets, "targetWWNs and wwids can not be specified simultaneously"))
    if targets and lun is None:
        wrong.append(field.required(f"{path}.lun", "lun is required if targetWWNs is specified"))
    return wrong + _range_errors(source, path, "lun") if targets else wrong


def _flocker_errors(source: Object, path: str) -> list[FieldError]:
    name, uuid = source.get("datasetName") or "", source.get("datasetUUID")
    wrong: list[FieldError] = []
    if not name and not uuid:
        wrong.append(field.required(path, "one of datasetName and datasetUUID is required"))
    if name and uuid:
        wrong.append(field.invalid(path, "resource", "datasetName and datasetUUID can not be specified simultaneously"))
    if "/" in name:
        wrong.append(field.invalid(f"{path}.datasetName", name, "must not contain '/'"))
    return wrong


def _quobyte_errors(source: Object, path: str) -> list[FieldError]:
    wrong: list[FieldError] = []
    registry, pairs = source.get("registry") or "", "must be a host:port pair or multiple pairs separated by commas"
    if not registry:
        wrong.append(field.required(f"{path}.registry", pairs))
    elif len(source.get("tenant") or "") > 64:
        wrong.append(field.required(f"{path}.tenant", "must be a UUID and may not exceed a length of 64 characters"))
    else:
        wrong += [field.invalid(f"{path}.registry", registry, pairs) for pair in registry.split(",") if ":" not in pair]
    return wrong if source.get("volume") else [*wrong, field.required(f"{path}.volume")]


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
    wrong = choice_errors(source.get("cachingMode"), f"{path}.cachingMode", ("None", "ReadOnly", "ReadWrite"))
    wrong += choice_errors(kind, f"{path}.kind", ("Dedicated", "Managed", "Shared"))
    if kind == "Managed":
        start, form = (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        )
    else:
        start, form = "https://", "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd"
    return wrong if kind is None or uri.startswith(start) else [*wrong, field.not_supported(f"{path}.diskURI", uri, (form,))]


def _storageos_errors(source: Object, path: str) -> list[FieldError]:
    wrong = required_text_errors(source.get("volumeName"), f"{path}.volumeName", names.check_dns_label)
    if source.get("volumeNamespace"):
        wrong += required_text_errors(source["volumeNamespace"], f"{path}.volumeNamespace", names.check_dns_label)
    return wrong + _secret_errors("secretRef", "name")(source, path)


def _secret_errors(name: str, *needed: str) -> Check:
    """Build a validator for the required fields of an optional Secret reference."""
    return lambda source, path: [
        field.required(f"{path}.{name}.{each}") for each in needed if source.get(name) is not None and not source[name].get(each)
    ]


def _azure_file_errors(source: Object, path: str) -> list[FieldError]:
    return [field.required(f"{path}.secretNamespace")] if source.get("secretNamespace") == "" else []


def _downward_errors(source: Object, path: str) -> list[FieldError]:
    wrong = _mode_errors(source, path)
    for item in source.get("items") or ():
        wrong += _downward_file_errors(item, path)
    return wrong


def _downward_file_errors(item: Object, path: str) -> list[FieldError]:
    """Upstream names the fields of an item without its index."""
    wrong = _file_errors(item, path)
    if item.get("fieldRef") is not None:
        wrong += field_ref_errors(item["fieldRef"], f"{path}.fieldRef", FILE_PATHS)
        if item.get("resourceFieldRef") is not None:
            wrong.append(field.invalid(path, "resource", "fieldRef and resourceFieldRef can not be specified simultaneously"))
    elif item.get("resourceFieldRef") is not None:
        wrong += resource_ref_errors(item["resourceFieldRef"], f"{path}.resourceFieldRef", needs_container=True)
    else:
        wrong.append(field.required(path, "one of fieldRef and resourceFieldRef is required"))
    return wrong + _mode_errors(item, path, "mode")


_PROJECTIONS = ("secret", "configMap", "downwardAPI", "serviceAccountToken", "clusterTrustBundle", "podCertificate")


def _projected_errors(source: Object, path: str) -> list[FieldError]:
    """Validate a projected volume. All sources share one directory, so paths must be unique."""
    wrong = _mode_errors(source, path)
    taken: set[str] = set()
    for index, part in enumerate(source.get("sources") or ()):
        at = f"{path}.sources[{index}]"
        found = [name for name in _PROJECTIONS if part.get(name) is not None]
        for name in found:
            wrong += _projection_errors(name, part[name], f"{at}.{name}", path, taken)
        if len(found) > 1:
            wrong.append(field.forbidden(at, "may not specify more than 1 volume type per source"))
    return wrong


def _projection_errors(name: str, part: Object, path: str, volume: str, taken: set[str]) -> list[FieldError]:
    if name == "serviceAccountToken":
        return _token_errors(part, path, volume)
    if name == "clusterTrustBundle":
        return _trust_errors(part, path) + _taken_errors(part, None, volume, taken)
    wrong: list[FieldError] = []
    if name in ("secret", "configMap"):
        wrong += [] if part.get("name") else [field.required(f"{path}.name")]
        wrong += _items_errors(part, path)
    for item in part.get("items") or ():
        if name == "downwardAPI":
            wrong += _downward_file_errors(item, path)
        if item.get("path"):
            wrong += _taken_errors(item, part.get("name") if name != "downwardAPI" else None, volume, taken)
    return wrong


def _taken_errors(item: Object, owner: str | None, volume: str, taken: set[str]) -> list[FieldError]:
    file = item.get("path") or ""
    if file in taken:
        return [field.invalid(volume, file if owner is None else owner, "conflicting duplicate paths")]
    taken.add(file)
    return []


def _token_errors(token: Object, path: str, volume: str) -> list[FieldError]:
    """Validate a token projection. Upstream reports path errors at the volume's field path."""
    seconds = token.get("expirationSeconds", 3600)
    wrong = []
    if seconds < 600:
        wrong.append(field.invalid(f"{path}.expirationSeconds", seconds, "may not specify a duration less than 10 minutes"))
    elif seconds > 1 << 32:
        wrong.append(field.invalid(f"{path}.expirationSeconds", seconds, "may not specify a duration larger than 2^32 seconds"))
    return wrong + _file_errors(token, volume)


def _trust_errors(bundle: Object, path: str) -> list[FieldError]:
    """Validate a ClusterTrustBundle projection, which selects by name or by signer and labels."""
    name, signer = bundle.get("name"), bundle.get("signerName")
    wrong: list[FieldError] = []
    if name is not None and signer is not None:
        wrong.append(field.invalid(path, bundle, "only one of name and signerName may be used"))
    elif name is not None:
        if not name:
            wrong.append(field.required(f"{path}.name", "must be a valid object name"))
        if bundle.get("labelSelector") is not None:
            detail = "labelSelector must be unset if name is specified"
            wrong.append(field.invalid(f"{path}.labelSelector", bundle["labelSelector"], detail))
    elif signer is not None:
        if not signer:
            wrong.append(field.required(f"{path}.signerName", "must be a valid signer name"))
        wrong += label_selector_errors(bundle.get("labelSelector"), f"{path}.labelSelector")
    else:
        wrong.append(field.required(path, "either name or signerName must be specified"))
    return wrong + _file_errors(bundle, path)


def _ephemeral_errors(source: Object, path: str) -> list[FieldError]:
    template = source.get("volumeClaimTemplate")
    return [] if template is None else claim_template_errors(template, f"{path}.volumeClaimTemplate")


def _csi_errors(source: Object, path: str) -> list[FieldError]:
    wrong = driver_name_errors(source.get("driver") or "", f"{path}.driver")
    secret = source.get("nodePublishSecretRef")
    if secret is None:
        return wrong
    if not secret.get("name"):
        return [*wrong, field.required(f"{path}.nodePublishSecretRef.name")]
    return wrong + required_text_errors(secret["name"], f"{path}.name", names.check_dns_subdomain)


_CSI_SECRETS = ("controllerPublishSecretRef", "controllerExpandSecretRef", "nodePublishSecretRef", "nodeExpandSecretRef")


def _persistent_csi_errors(source: Object, path: str) -> list[FieldError]:
    wrong = driver_name_errors(source.get("driver") or "", f"{path}.driver")
    if not source.get("volumeHandle"):
        wrong.append(field.required(f"{path}.volumeHandle"))
    for name in _CSI_SECRETS:
        if (secret := source.get(name)) is not None:
            wrong += required_text_errors(secret.get("name"), f"{path}.{name}.name", names.check_dns_subdomain)
            wrong += required_text_errors(secret.get("namespace"), f"{path}.{name}.namespace", names.check_dns_label)
    return wrong


def _image_errors(source: Object, path: str) -> list[FieldError]:
    return choice_errors(source.get("pullPolicy", "Always"), f"{path}.pullPolicy", _PULL_POLICIES, is_required=True)


_CHECKS: Mapping[str, Check] = {
    "emptyDir": _empty_dir_errors,
    "hostPath": _host_path_errors,
    "gitRepo": _git_errors,
    "gcePersistentDisk": _partition_errors,
    "awsElasticBlockStore": _partition_errors,
    "secret": _keys_errors,
    "nfs": _nfs_errors,
    "iscsi": _iscsi_errors,
    "flocker": _flocker_errors,
    "cinder": _secret_errors("secretRef", "name"),
    "quobyte": _quobyte_errors,
    "downwardAPI": _downward_errors,
    "fc": _fc_errors,
    "flexVolume": _flex_errors,
    "configMap": _keys_errors,
    "azureDisk": _azure_disk_errors,
    "storageos": _storageos_errors,
    "projected": _projected_errors,
    "csi": _csi_errors,
    "ephemeral": _ephemeral_errors,
    "image": _image_errors,
    "local": _local_errors,
}
_PERSISTENT: Mapping[str, Check] = {
    "cinder": _secret_errors("secretRef", "name", "namespace"),
    "azureFile": _azure_file_errors,
    "csi": _persistent_csi_errors,
}
