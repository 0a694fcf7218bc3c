"""Validation of the volumes of a Pod. Upstream: ValidateVolumes and validateVolumeSource."""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import required_syntax_errors
from kubesim.api.kinds.parts.volume_sources import sources_errors
from kubesim.types import Object

SOURCES = (  # in upstream's order: the first one set counts, and any other is forbidden
    "emptyDir", "hostPath", "gitRepo", "gcePersistentDisk", "awsElasticBlockStore", "secret", "nfs", "iscsi", "glusterfs", "flocker",
    "persistentVolumeClaim", "rbd", "cinder", "cephfs", "quobyte", "downwardAPI", "fc", "flexVolume", "configMap", "azureFile",
    "vsphereVolume", "photonPersistentDisk", "portworxVolume", "azureDisk", "storageos", "projected", "scaleIO", "csi", "ephemeral",
    "image",
)  # fmt: skip


def volumes_errors(volumes: Sequence[Object], path: str) -> tuple[list[FieldError], dict[str, Object]]:
    """Return the errors of the volumes, and the valid volumes by name. The caller rejects mounts of any other volume."""
    errs: list[FieldError] = []
    valid_volumes: dict[str, Object] = {}
    for index, volume in enumerate(volumes):
        at = f"{path}[{index}]"
        name = volume.get("name", "")
        volume_errs = sources_errors(volume, SOURCES, at) + required_syntax_errors(name, f"{at}.name", names.check_dns_label)
        if name in valid_volumes:
            volume_errs.append(field.duplicate(f"{at}.name", name))
        if volume_errs:
            errs += volume_errs
        else:
            valid_volumes[name] = volume
    return errs, valid_volumes
