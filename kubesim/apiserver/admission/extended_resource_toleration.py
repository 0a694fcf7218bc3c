"""ExtendedResourceToleration: a Pod tolerates the taints named after the extended resources that it requests.

Upstream: plugin/pkg/admission/extendedresourcetoleration.
"""

from kubesim.api.resources import container_requests, is_extended
from kubesim.apiserver.admission.contract import CREATE, Attributes, Plugin, Policy
from kubesim.types import Object


def mutate(attributes: Attributes, policy: Policy) -> Object:
    """Add the missing tolerations."""
    pod: Object = attributes.obj
    spec = pod["spec"]
    given = spec.get("tolerations") or []
    names = sorted(filter(is_extended, container_requests(spec, "requests")))
    missing = [each for name in names if (each := {"key": name, "operator": "Exists", "effect": "NoSchedule"}) not in given]
    return {**pod, "spec": {**spec, "tolerations": [*given, *missing]}} if missing else pod


PLUGIN = Plugin("ExtendedResourceToleration", (CREATE,), ("pods",), mutate=mutate, of_template=True)
