"""ServiceAccountRules: the account of a Pod must exist; a mirror Pod names none.

The strict half of upstream's plugin (plugin/pkg/admission/serviceaccount/admission.go), for servers with real clients: in process
there may be no controller that makes the account ``default``.
"""


from kubesim.apiserver.admission.contract import CREATE, Attributes, Plugin, Policy, refuse
from kubesim.types import Object

MIRROR = "kubernetes.io/config.mirror"


def mutate(attributes: Attributes, policy: Policy) -> Object:
    """Refuse a Pod that its account does not allow; comes before the plugin that fills the account in."""
    pod: Object = attributes.obj
    spec = pod["spec"]
    if MIRROR in (pod["metadata"].get("annotations") or ()):
        if spec.get("serviceAccountName"):
            raise refuse(attributes, "a mirror pod may not reference service accounts")
        return pod
    name = spec.get("serviceAccountName") or "default"
    account = policy.peek("serviceaccounts", attributes.namespace, name)
    if account is None:
        where = f"error looking up service account {attributes.namespace}/{name}"
        raise refuse(attributes, f'{where}: serviceaccount "{name}" not found')
    return pod


PLUGIN = Plugin("ServiceAccountRules", (CREATE,), ("pods",), mutate=mutate)
