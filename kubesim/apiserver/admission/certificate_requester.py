"""The admission plugin CertificateRequester, which writes the requesting user into a new CertificateSigningRequest's spec.

It replaces whatever the client sent in those fields. Upstream does this in the resource's create strategy
(pkg/registry/certificates/certificates/strategy.go). In kubesim it is a plugin, because only admission plugins see the request's user.
"""

from kubesim.api.meta import without_keys
from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin
from kubesim.types import Object

FIELDS = ("username", "uid", "groups", "extra")


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Write the user into the spec."""
    obj: Object = attributes.obj
    user = attributes.request.options.get("userInfo") or {"username": attributes.request.user}
    spec = without_keys(obj.get("spec") or {}, *FIELDS)
    return {**obj, "spec": spec | {key: user[key] for key in FIELDS if user.get(key)}}


PLUGIN = Plugin("CertificateRequester", (CREATE,), ("certificatesigningrequests.certificates.k8s.io",), mutate=mutate)
