"""Validation of the volumes of a Pod. Upstream: ValidateVolumes and validateVolumeSource."""

from collections.abc import Sequence

from kubesim.api import field, names
from kubesim.api.errors import FieldError
from kubesim.api.kinds.parts.checks import required_text_errors
from kubesim.api.kinds.parts.volume_sources import sources_errors
from kubesim.types import Object

SOURCES = (  # in upstream's order: the first one set counts, and any other is forbidden
    "emptyDir", "hostPath", "gitRepo", "gcePersistentDisk", "awsElasticBlockStore", "secret", "nfs", "iscsi", "glusterfs", "flocker",
    "persistentVolumeClaim", "rbd", "cinder", "cephfs", "quobyte", "downwardAPI", "fc", "flexVolume", "configMap", "azureFile",
    "vsphereVolume", "photonPersistentDisk", "portworxVolume", "azureDisk", "storageos", "projected", "scaleIO", "csi", "ephemeral",
    "image",
)  # fmt: skip


def volumes_errors(volumes: Sequence[Object], path: str) -> tuple[list[FieldError], dict[str, Object]]:
    """Errors of the volumes at ``path``, and the good ones by name: a mount of a bad one is an error too."""
    wrong: list[FieldError] = []
    good: dict[str, Object] = {}
    for index, volume in enumerate(volumes):
        at, name = f"{path}[{index}]", volume.get("name", "")
        errors = sources_errors(volume, SOURCES, at) + required_text_errors(name, f"{at}.name", names.check_dns_label)
        if name in good:
            errors.append(field.duplicate(f"{at}.name", name))
        if errors:
            wrong += errors
        else:
            good[name] = volume
    return wrong, good
