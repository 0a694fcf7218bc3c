"""Creates the ResourceClaims that a Pod requests through ResourceClaimTemplates, and records their names in the Pod's status.

The Pod owns these claims. This is one half of upstream's ResourceClaim controller; ``resource_claim_reservations.py``, which releases
claims, is the other.

Upstream: pkg/controller/resourceclaim/controller.go (syncPod, handleClaim).
"""

from collections.abc import Iterable, Mapping

from kubesim.api.device_claims import CLAIMS, TEMPLATES
from kubesim.api.meta import annotations_of, controller_reference, is_controlled_by, is_terminating, key_of, owner_references_of, phase_of
from kubesim.apiserver.requests import Request, create, update_status
from kubesim.client.informer import reads_fields, requires_spec_field
from kubesim.controllers.common.ownership import failure_callback
from kubesim.controllers.manager.contract import DONE, Action, ControllerBase, Indexes, Mapper, RecordEvent, RequestBatch, Result, View
from kubesim.types import Object

POD_CLAIM_NAME_ANNOTATION = "resource.kubernetes.io/pod-claim-name"  # names a claim's entry in the Pod's ``spec.resourceClaims``
GENERATE_NAME_LENGTH_MAX = 57
TERMINAL_PHASES = ("Succeeded", "Failed")


# The decorators in this file let the informer skip calls. With ``requires_spec_field``, it skips objects whose spec lacks the field. With
# ``reads_fields``, it skips updates that change none of the listed fields, and so all updates if none are listed.
@requires_spec_field("resourceClaims")
@reads_fields()
def templates_of_pod(pod: Object) -> tuple[str, ...]:
    """Index function: the templates that a Pod takes claims from."""
    namespace = pod["metadata"]["namespace"]
    claims = pod["spec"].get("resourceClaims") or ()
    return tuple(f"{namespace}/{each['resourceClaimTemplateName']}" for each in claims if each.get("resourceClaimTemplateName"))


@reads_fields("metadata.ownerReferences")
def pod_of_claim(claim: Object) -> tuple[str, ...]:
    """Index function: the Pod that a claim was made for."""
    for owner in owner_references_of(claim):
        if owner.get("controller") and owner["kind"] == "Pod":
            return (f"{claim['metadata']['namespace']}/{owner['name']}",)
    return ()


@requires_spec_field("resourceClaims")
@reads_fields()
def pod_to_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue a Pod that refers to ResourceClaimTemplates."""
    return (key_of(new),) if new is not None and new["spec"].get("resourceClaims") and templates_of_pod(new) else ()


def template_to_pods(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the Pods that refer to a new or changed template."""
    return tuple(view.indexed("pods", "template", key_of(new))) if new is not None else ()


@reads_fields()
def claim_to_pods(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """Enqueue the owning Pod when a claim is created or deleted."""
    obj = new or old
    return pod_of_claim(obj) if obj is not None and (old is None or new is None) else ()


class ResourceClaimController(ControllerBase):
    """Reconciles Pods by ``namespace/name``."""

    name = "resourceclaim-controller"
    service_account = "resource-claim-controller"
    component = "resource_claim"  # the source of its Events
    resource = "pods"
    watches: Mapping[str, Mapper] = {"pods": pod_to_key, CLAIMS: claim_to_pods, TEMPLATES: template_to_pods}
    indexes: Mapping[str, Indexes] = {"pods": {"template": templates_of_pod}, CLAIMS: {"pod": pod_of_claim}}

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Create the Pod's missing claims, and record existing ones in ``status.resourceClaimStatuses``."""
        pod = view.get("pods", key)
        if pod is None or is_terminating(pod) or phase_of(pod) in TERMINAL_PHASES:
            return DONE
        status = pod.get("status") or {}
        recorded = {each["name"]: each for each in status.get("resourceClaimStatuses") or ()}
        owned_claims = {
            annotations_of(claim).get(POD_CLAIM_NAME_ANNOTATION): claim
            for claim in view.indexed(CLAIMS, "pod", key).values()
            if is_controlled_by(claim, pod) and not claim["metadata"].get("deletionTimestamp")
        }
        creations: list[RequestBatch] = []
        actions: list[Action] = []
        statuses = dict(recorded)
        for pod_claim in pod["spec"].get("resourceClaims") or ():
            template_name = pod_claim.get("resourceClaimTemplateName")
            if not template_name or _is_recorded(recorded.get(pod_claim["name"]), pod, view):
                continue
            claim = owned_claims.get(pod_claim["name"])
            if claim is not None:
                statuses[pod_claim["name"]] = {"name": pod_claim["name"], "resourceClaimName": claim["metadata"]["name"]}
                continue
            template = view.get(TEMPLATES, f"{pod['metadata']['namespace']}/{template_name}")
            if template is None:
                cause = f'resource claim template "{template_name}": resourceclaimtemplate.resource.k8s.io "{template_name}" not found'
                text = f"PodResourceClaim {pod_claim['name']}: {cause}"
                actions.append(RecordEvent(pod, "Warning", "FailedResourceClaimCreation", text))
                statuses = recorded  # as upstream, the first error ends the sync
                break
            prefix = f"PodResourceClaim {pod_claim['name']}: create ResourceClaim "
            on_failure = failure_callback(pod, "FailedResourceClaimCreation", prefix)
            creations.append(RequestBatch([_create_claim_request(pod, pod_claim["name"], template)], on_failure=on_failure))
        if creations:
            return Result([*actions, *creations])
        if statuses != recorded:
            entries = [statuses[name] for name in sorted(statuses)]
            actions.append(update_status("pods", pod, {**status, "resourceClaimStatuses": entries}).trusted())
        return Result(actions)


def _is_recorded(entry: Object | None, pod: Object, view: View) -> bool:
    """Whether an entry of ``status.resourceClaimStatuses`` names a claim that the Pod still has, or says that it needs none."""
    if entry is None or not entry.get("resourceClaimName"):
        return entry is not None
    claim = view.get(CLAIMS, f"{pod['metadata']['namespace']}/{entry['resourceClaimName']}")
    return claim is not None and is_controlled_by(claim, pod)


def _create_claim_request(pod: Object, name: str, template: Object) -> Request:
    template_metadata = (template["spec"].get("metadata")) or {}
    namespace = pod["metadata"]["namespace"]
    parts = (pod["metadata"]["name"], name)
    prefix = "-".join(parts) + "-"
    if len(prefix) > GENERATE_NAME_LENGTH_MAX:  # shorten both names in proportion
        prefix = "-".join(part[: len(part) * GENERATE_NAME_LENGTH_MAX // len(prefix)] for part in parts)
    metadata: Object = {"generateName": prefix, "namespace": namespace}
    if template_metadata.get("labels"):
        metadata["labels"] = template_metadata["labels"]
    metadata["annotations"] = {**(template_metadata.get("annotations") or {}), POD_CLAIM_NAME_ANNOTATION: name}
    metadata["ownerReferences"] = [{key: value for key, value in controller_reference(pod).items() if key != "blockOwnerDeletion"}]
    claim = {"kind": "ResourceClaim", "apiVersion": template["apiVersion"], "metadata": metadata, "spec": template["spec"]["spec"]}
    return create(CLAIMS, namespace, claim)


CONTROLLER = ResourceClaimController
