"""The AlwaysPullImages admission plugin, which gives every container of a new Pod the pull policy Always.

Upstream: plugin/pkg/admission/alwayspullimages.
"""

from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin
from kubesim.types import Object


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Set the pull policy of containers and image volumes."""
    spec = dict(attributes.obj["spec"])
    for field in ("initContainers", "containers"):
        if field in spec:
            spec[field] = [{**container, "imagePullPolicy": "Always"} for container in spec[field]]
    if "volumes" in spec:
        spec["volumes"] = [_with_pull_always(volume) for volume in spec["volumes"]]
    return {**attributes.obj, "spec": spec}


def _with_pull_always(volume: Object) -> Object:
    return {**volume, "image": {**volume["image"], "pullPolicy": "Always"}} if "image" in volume else volume


PLUGIN = Plugin("AlwaysPullImages", (CREATE,), ("pods",), mutate=mutate, cache_by_spec=True)
