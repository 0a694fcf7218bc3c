"""ExtendedResourceToleration: a Pod tolerates the taints named after the extended resources that it requests.

Upstream: plugin/pkg/admission/extendedresourcetoleration.
"""

from kubesim.api.resources import container_requests, is_extended
from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin
from kubesim.types import Object


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Add the missing tolerations."""
    pod: Object = attributes.obj
    spec = pod["spec"]
    tolerations = spec.get("tolerations") or []
    names = sorted(filter(is_extended, container_requests(spec, "requests")))
    needed = ({"key": name, "operator": "Exists", "effect": "NoSchedule"} for name in names)
    missing = [toleration for toleration in needed if toleration not in tolerations]
    return {**pod, "spec": {**spec, "tolerations": [*tolerations, *missing]}} if missing else pod


# ``cache_by_spec``: the result depends only on the spec, so the plugin runs once for all Pods of a namespace that share a spec.
PLUGIN = Plugin("ExtendedResourceToleration", (CREATE,), ("pods",), mutate=mutate, cache_by_spec=True)
