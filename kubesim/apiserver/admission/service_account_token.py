"""The admission plugin ServiceAccountToken, which mounts the ServiceAccount's token into each container of a Pod.

Only clusters that are served over HTTP enable it, since simulated components read no token. The volume's name suffix is a hash instead of
random, so that the Pods of a template keep sharing one ``spec`` object.

Upstream: plugin/pkg/admission/serviceaccount/admission.go (mountServiceAccountToken).
"""

from zlib import crc32

import orjson

from kubesim.apiserver.admission.contract import CREATE, Attributes, ClusterReader, Plugin
from kubesim.kernel.rng import SUFFIX_ALPHABET
from kubesim.types import Object

MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
EXPIRATION_SECONDS = 3607
PREFIX = "kube-api-access-"


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Add the projected volume and its mounts, unless ``automountServiceAccountToken`` is false."""
    pod: Object = attributes.obj
    spec = pod["spec"]
    if "kubernetes.io/config.mirror" in (pod["metadata"].get("annotations") or ()) or not _should_mount(attributes, spec, cluster):
        return pod
    name = next((volume["name"] for volume in spec.get("volumes") or () if volume["name"].startswith(PREFIX)), "")
    name = name or PREFIX + _suffix(attributes, spec)
    changed = {**spec}
    mounted = False
    for field in ("initContainers", "containers"):
        containers = [_with_token_mount(container, name) for container in spec.get(field) or ()]
        if any(one is not other for one, other in zip(containers, spec.get(field) or ())):
            changed[field] = containers
            mounted = True
    if mounted and all(volume["name"] != name for volume in spec.get("volumes") or ()):
        changed["volumes"] = [*(spec.get("volumes") or ()), {"name": name, "projected": _token_projection()}]
    return {**pod, "spec": changed} if mounted else pod


def _suffix(attributes: Attributes, spec: Object) -> str:
    """Return five characters from the alphabet of generated names, as a hash of the request's namespace, name and Pod spec."""
    number = crc32(orjson.dumps([attributes.namespace, attributes.name, spec], option=orjson.OPT_SORT_KEYS))
    letters = []
    for _ in range(5):
        number, letter = divmod(number, len(SUFFIX_ALPHABET))
        letters.append(SUFFIX_ALPHABET[letter])
    return "".join(letters)


def _should_mount(attributes: Attributes, spec: Object, cluster: ClusterReader) -> bool:
    """The Pod's ``automountServiceAccountToken``, or else its ServiceAccount's, or else True."""
    if spec.get("automountServiceAccountToken") is not None:
        return bool(spec["automountServiceAccountToken"])
    account = cluster.peek("serviceaccounts", attributes.namespace, spec.get("serviceAccountName") or "default")
    return account is None or account.get("automountServiceAccountToken") is not False


def _with_token_mount(container: Object, name: str) -> Object:
    mounts = container.get("volumeMounts") or ()
    if any(mount.get("mountPath") == MOUNT_PATH for mount in mounts):
        return container
    return {**container, "volumeMounts": [*mounts, {"name": name, "readOnly": True, "mountPath": MOUNT_PATH}]}


def _token_projection() -> Object:
    token = {"serviceAccountToken": {"expirationSeconds": EXPIRATION_SECONDS, "path": "token"}}
    root_ca = {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}}
    namespace = {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}
    return {"sources": [token, root_ca, {"downwardAPI": {"items": [namespace]}}], "defaultMode": 0o644}


# With ``cache_by_spec``, the plugin runs for the first Pod of a template, and the other Pods get the same admitted spec.
PLUGIN = Plugin("ServiceAccountToken", (CREATE,), ("pods",), mutate=mutate, cache_by_spec=True)
