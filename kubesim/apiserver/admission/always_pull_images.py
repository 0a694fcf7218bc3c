"""AlwaysPullImages: every container of a new Pod gets the pull policy Always. Upstream: plugin/pkg/admission/alwayspullimages."""

from kubesim.apiserver.admission.contract import CREATE, Attributes, Plugin, Policy
from kubesim.types import Object


def mutate(attributes: Attributes, policy: Policy) -> Object:
    """Set the pull policy of containers and image volumes."""
    spec = dict(attributes.obj["spec"])
    for part in ("initContainers", "containers"):
        if part in spec:
            spec[part] = [{**container, "imagePullPolicy": "Always"} for container in spec[part]]
    if "volumes" in spec:
        spec["volumes"] = [_pulled(volume) for volume in spec["volumes"]]
    return {**attributes.obj, "spec": spec}


def _pulled(volume: Object) -> Object:
    return {**volume, "image": {**volume["image"], "pullPolicy": "Always"}} if "image" in volume else volume


PLUGIN = Plugin("AlwaysPullImages", (CREATE,), ("pods",), mutate=mutate, of_template=True)
