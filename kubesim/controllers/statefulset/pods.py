"""Helpers for a StatefulSet's Pods: names, ordinals, identity and state.

Upstream: pkg/controller/statefulset/stateful_set_utils.go.
"""

from typing import NamedTuple

from kubesim.api.memo import IdentityMemo
from kubesim.api.meta import phase_of
from kubesim.controllers.common.owned_pods import is_ready, ready_since_ns
from kubesim.controllers.common.ownership import pod_metadata
from kubesim.controllers.common.revision_history import REVISION_HASH_LABEL
from kubesim.kernel.time import SECOND
from kubesim.types import Labels, Object

POD_STATE_CACHE_SIZE = 16_384
ORDINAL_DIGITS_MAX = 10
TERMINAL_PHASES = ("Failed", "Succeeded")
NAME_LABEL, INDEX_LABEL = "statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index"


class Features(NamedTuple):
    """What differs between the versions of Kubernetes."""

    has_max_unavailable: bool = False
    limits_above_partition: bool = False
    completes_on_delete: bool = False
    has_recreate: bool = False
    scales_down_first: bool = False
    has_exact_ordinals: bool = False


def first_ordinal(stateful_set: Object) -> int:
    return int((stateful_set["spec"].get("ordinals") or {}).get("start", 0))


def replicas_of(stateful_set: Object) -> int:
    """Return the desired number of Pods."""
    return int(stateful_set["spec"].get("replicas", 1))


def name_of(stateful_set: Object, ordinal: int) -> str:
    return f"{stateful_set['metadata']['name']}-{ordinal}"


def split_pod_name(name: str) -> tuple[str, int]:
    """Split a Pod name into (StatefulSet name, ordinal). The ordinal is -1 if there is none."""
    parent, _, digits = name.rpartition("-")
    is_ordinal = digits.isascii() and digits.isdigit() and len(digits) <= ORDINAL_DIGITS_MAX
    return parent, (int(digits) if is_ordinal else -1)


class PodState:
    """The Pod fields that a sync reads repeatedly, parsed once per Pod version."""

    __slots__ = ("has_identity", "is_healthy", "is_running_and_ready", "is_terminating", "ordinal", "parent", "phase", "revision")

    def __init__(self, pod: Object) -> None:
        metadata = pod["metadata"]
        labels = metadata.get("labels") or {}
        self.parent, self.ordinal = split_pod_name(metadata["name"])  # ``parent`` is the StatefulSet's name
        self.revision: str = labels.get(REVISION_HASH_LABEL, "")
        self.has_identity = bool(labels.get(NAME_LABEL) == metadata["name"])  # whether the pod-name label is right
        self.phase: str = phase_of(pod)
        self.is_terminating = bool(metadata.get("deletionTimestamp"))
        self.is_running_and_ready = self.phase == "Running" and is_ready(pod)
        self.is_healthy = self.is_running_and_ready and not self.is_terminating


# ``pod_state_of(pod)`` returns ``PodState(pod)``, cached by the identity of the Pod object.
pod_state_of: IdentityMemo[PodState] = IdentityMemo(PodState, POD_STATE_CACHE_SIZE)


def ordinal_of(stateful_set: Object, pod: Object) -> int:
    """Return the ordinal in a Pod's name, or -1 if the name is not ``<this set's name>-<ordinal>``."""
    pod_state = pod_state_of(pod)
    return pod_state.ordinal if pod_state.parent == stateful_set["metadata"]["name"] else -1


def ordinal_in(pod_name: str, set_name: str, is_exact: bool) -> int:
    """Like ``ordinal_of``, from the names. With ``is_exact``, "01" is no ordinal."""
    parent, ordinal = split_pod_name(pod_name)
    return ordinal if parent == set_name and not (is_exact and pod_name != f"{parent}-{ordinal}") else -1


def revision_of(pod: Object) -> str:
    """The name of the revision that a Pod was made from."""
    return pod_state_of(pod).revision


def claim_name(stateful_set: Object, template: Object, ordinal: int) -> str:
    """Return the name of the PersistentVolumeClaim that a volume claim template gives the Pod with this ordinal."""
    return f"{template['metadata']['name']}-{stateful_set['metadata']['name']}-{ordinal}"


def new_pod(stateful_set: Object, template: Object, revision: str, ordinal: int) -> Object:
    """Build the Pod for an ordinal from ``template``, the Pod template of the ControllerRevision named ``revision``."""
    name = name_of(stateful_set, ordinal)
    template_metadata = template.get("metadata") or {}
    labels = {**(template_metadata.get("labels") or {}), NAME_LABEL: name, INDEX_LABEL: str(ordinal), REVISION_HASH_LABEL: revision}
    metadata = {"name": name, **pod_metadata(stateful_set, {**template_metadata, "labels": labels}, "labels", "annotations", "finalizers")}
    spec = {**template["spec"], "hostname": name}
    if stateful_set["spec"].get("serviceName"):
        spec["subdomain"] = stateful_set["spec"]["serviceName"]
    if stateful_set["spec"].get("volumeClaimTemplates"):
        spec["volumes"] = volumes_with_claims(stateful_set, spec, ordinal)
    return {"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": spec}


def volumes_with_claims(stateful_set: Object, pod_spec: Object, ordinal: int) -> list[Object]:
    """Return a volume for each claim template, followed by the volumes of ``pod_spec`` that have other names."""
    claim_templates = stateful_set["spec"]["volumeClaimTemplates"]
    claim_volume_names = {each["metadata"]["name"] for each in claim_templates}
    volumes = [
        {"name": each["metadata"]["name"], "persistentVolumeClaim": {"claimName": claim_name(stateful_set, each, ordinal)}}
        for each in claim_templates
    ]
    return volumes + [volume for volume in pod_spec.get("volumes") or () if volume["name"] not in claim_volume_names]


def storage_matches(stateful_set: Object, pod: Object) -> bool:
    """Whether a Pod has the volume of each claim template. An adopted Pod may lack one."""
    sources = {volume["name"]: volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes") or ()}
    for template in stateful_set["spec"].get("volumeClaimTemplates") or ():
        source = sources.get(template["metadata"]["name"])
        if not source or source.get("claimName") != claim_name(stateful_set, template, pod_state_of(pod).ordinal):
            return False
    return True


def identity_matches(pod: Object) -> bool:
    """Whether the pod-name label matches. The name itself needs no check, since the Pod was looked up by it."""
    return pod_state_of(pod).has_identity


def available_in_ns(pod: Object, min_ready_seconds: int, now_ns: int) -> int | None:
    """Return the ns until a Pod has been running and ready for ``min_ready_seconds``: 0 if it has, or None if it is not ready."""
    if not pod_state_of(pod).is_running_and_ready:
        return None
    if not min_ready_seconds:
        return 0
    since_ns = ready_since_ns(pod)
    # The 1 ns is added because a Pod must be ready for strictly longer than minReadySeconds.
    return max(since_ns + min_ready_seconds * SECOND - now_ns + 1, 0) if since_ns else None


def selector_labels(stateful_set: Object) -> Labels:
    """Return the ``matchLabels`` of the selector, which the set's PVCs get as labels."""
    return stateful_set["spec"]["selector"].get("matchLabels") or {}
