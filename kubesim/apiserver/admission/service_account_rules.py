"""ServiceAccountRules: a Pod's ServiceAccount must exist, even ``default``, and a mirror Pod must not name one.

This is the strict part of upstream's ServiceAccount plugin (plugin/pkg/admission/serviceaccount/admission.go). Only clusters that are
served over HTTP enable it, because an in-process cluster may have no controller that creates ``default``.
"""

from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin, refuse
from kubesim.types import Object

MIRROR = "kubernetes.io/config.mirror"


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Deny a Pod that breaks these rules. It is a mutating step so that it runs before ``serviceAccountName`` is defaulted."""
    pod: Object = attributes.obj
    spec = pod["spec"]
    if MIRROR in (pod["metadata"].get("annotations") or ()):
        if spec.get("serviceAccountName"):
            raise refuse(attributes, "a mirror pod may not reference service accounts")
        return pod
    name = spec.get("serviceAccountName") or "default"
    account = cluster.peek("serviceaccounts", attributes.namespace, name)
    if account is None:
        where = f"error looking up service account {attributes.namespace}/{name}"
        raise refuse(attributes, f'{where}: serviceaccount "{name}" not found')
    return pod


PLUGIN = Plugin("ServiceAccountRules", (CREATE,), ("pods",), mutate=mutate)
