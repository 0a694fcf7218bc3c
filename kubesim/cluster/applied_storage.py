"""The built-in StorageClass gives way to a manifest's class of the same name, or to its default class."""

from kubesim.api.meta import annotations_of
from kubesim.apiserver.requests import delete, patch
from kubesim.cluster.api_client import ApiClient
from kubesim.cluster.assemble import STORAGE_CLASS, STORAGE_DRIVER
from kubesim.cluster.decode import Decoded
from kubesim.cluster.three_way import LAST_APPLIED
from kubesim.types import Object

CLASSES = "storageclasses.storage.k8s.io"
BUILT_IN = (CLASSES, "", STORAGE_CLASS)
IS_DEFAULT = "storageclass.kubernetes.io/is-default-class"
IMMUTABLE = ("provisioner", "parameters", "reclaimPolicy", "volumeBindingMode")


def replaces_built_in(apiserver: ApiClient, decoded: Decoded) -> bool:
    """Whether an object has the built-in class's name and cannot be patched into it."""
    live = _built_in(apiserver) if decoded.key == BUILT_IN else None
    return live is not None and any(key in decoded.object and decoded.object[key] != live.get(key) for key in IMMUTABLE)


def give_way(apiserver: ApiClient, decoded: Decoded) -> None:
    """Before a StorageClass is written: delete the built-in one, or make it no longer the default, if the two would collide."""
    if replaces_built_in(apiserver, decoded):
        apiserver.call(delete(*BUILT_IN))
    elif decoded.key != BUILT_IN and annotations_of(decoded.object).get(IS_DEFAULT) == "true" and _built_in(apiserver):
        apiserver.call(patch(*BUILT_IN, {"metadata": {"annotations": {IS_DEFAULT: "false"}}}))


def _built_in(apiserver: ApiClient) -> Object | None:
    live = apiserver.peek(*BUILT_IN)
    return live if live is not None and live["provisioner"] == STORAGE_DRIVER and LAST_APPLIED not in annotations_of(live) else None
