"""DefaultTolerationSeconds: a Pod tolerates a node that is not ready or unreachable for 300 seconds, unless it says otherwise.

Upstream: plugin/pkg/admission/defaulttolerationseconds/admission.go.
"""

from kubesim.api.memo import IdentityMemo
from kubesim.apiserver.admission.contract import CREATE, UPDATE, Attributes, ClusterReader, Plugin
from kubesim.types import Object

TOLERATION_SECONDS = 300
KEYS = ("node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable")
TOLERATIONS = {key: {"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": TOLERATION_SECONDS} for key in KEYS}


def mutate(attributes: Attributes, cluster: ClusterReader) -> Object:
    """Add the tolerations that are missing."""
    pod: Object = attributes.obj
    spec = pod.get("spec") or {}
    tolerations = _with_default_tolerations(spec.get("tolerations") or ())
    return pod if tolerations is spec.get("tolerations") else {**pod, "spec": {**spec, "tolerations": tolerations}}


@IdentityMemo  # so that Pods with the same tolerations, or with none, share one list
def _with_default_tolerations(tolerations: list[Object]) -> list[Object]:
    added = [TOLERATIONS[key] for key in KEYS if not _tolerates(tolerations, key)]
    return [*tolerations, *added] if added else tolerations


def _tolerates(tolerations: list[Object], key: str) -> bool:
    return any(each.get("key") in (key, None, "") and each.get("effect") in ("NoExecute", None, "") for each in tolerations)


# ``cache_by_spec``: on create, the plugin runs only once for all Pods of a namespace that share a spec.
PLUGIN = Plugin("DefaultTolerationSeconds", (CREATE, UPDATE), ("pods",), mutate=mutate, cache_by_spec=True)
