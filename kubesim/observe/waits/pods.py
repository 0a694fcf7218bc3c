"""Explain why Pods are not running, for ``Cluster.waits``. Each reason is a phrase that completes the sentence "The Pod waits for ..."."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Literal, NamedTuple

from kubesim._base.spelling import spell_option
from kubesim.api.conditions import get_condition, is_true
from kubesim.api.meta import controller_of, key_of, uid_of
from kubesim.errors import code_of
from kubesim.observe.waits.obstacles import ObstacleFinder
from kubesim.observe.waits.wait import Diagnoser, Lister, Wait, last_event_messages, name_of
from kubesim.types import Object

if TYPE_CHECKING:
    from kubesim.observe.waits.devices import DeviceCauses

# Volume types that the kubelet mounts by itself. All others need a driver on the node.
LOCAL_VOLUMES = frozenset(("configMap", "downwardAPI", "emptyDir", "hostPath", "image", "projected", "secret"))
ZONES_HINT = f" Give the nodes zones with {spell_option('--zones N')}."
# Matches the start of an API error that names the object, such as: resourceclaims.resource.k8s.io "gpu" is forbidden:
_API_ERROR_PREFIX = re.compile(r'^.*?"[^"]*"(?: is forbidden| is invalid)?: ')


class Reason(NamedTuple):
    """What a Pod waits for: a "node" after a failed attempt, the "scheduler" before any, its ResourceClaims, or something else."""

    text: str
    kind: Literal["node", "scheduler", "claims", "other"] = "other"


_NO_REASON = Reason("")
_SILENT_NODE = "the node, which has stopped reporting"  # it gets the names once the Pods are grouped


def pod_waits(
    objects: Lister,
    drivers: Collection[str],
    schedulers: Collection[str],
    kubelet_reasons: Mapping[str, str],
    diagnose: Diagnoser | None = None,
) -> tuple[list[Wait], dict[str, str]]:
    """Return one ``Wait`` per owner and obstacle, and a map from each owner of a failed Pod to the cause of that failure.

    ``drivers`` are the volume types that have a driver, and ``schedulers`` are the names of the running schedulers.
    ``kubelet_reasons`` maps a Pod's ``namespace/name`` to a reason from its kubelet, which replaces the one from its status.
    One with the code "probe" is added to it instead.
    """
    groups: dict[tuple[str, Reason], list[Object]] = defaultdict(list)  # by owner and reason
    failures: dict[str, str] = {}
    owners = OwnerFinder(objects)
    claims = _ClaimExplainer(objects)
    for pod in objects("pods"):
        reason = reason_of(pod, drivers)
        if not reason.text and kubelet_reasons and code_of(kubelet_reasons.get(key_of(pod))) == "probe":
            reason = Reason("its restarts to end")  # it is ready between them
        if reason.text:
            reason = (
                _kubelet_reason(pod, reason, kubelet_reasons) or _absent_scheduler_reason(pod, schedulers) or claims.extend(pod, reason)
            )
            groups[owners.of(pod), reason].append(pod)
        elif pod["status"].get("phase") == "Failed":
            failure = next(failure_causes(pod["status"]), "no reason is given")
            is_bare_pod = controller_of(pod) is None
            if is_bare_pod:
                groups[name_of("Pod", pod), Reason(f"nothing more, it has failed: {failure}")].append(pod)
            else:
                failures[owners.of(pod)] = failure
    return list(_diagnosed_waits(groups, diagnose)), failures


def _kubelet_reason(pod: Object, reason: Reason, kubelet_reasons: Mapping[str, str]) -> Reason | None:
    metadata = pod["metadata"]
    text = kubelet_reasons.get(f"{metadata['namespace']}/{metadata['name']}")
    if code_of(text) == "probe":
        return reason if reason.text == _SILENT_NODE else Reason(f"{reason.text}; {text}")
    return Reason(text) if text else None


def _absent_scheduler_reason(pod: Object, schedulers: Collection[str]) -> Reason | None:
    scheduler = pod["spec"].get("schedulerName")
    if not schedulers or scheduler in schedulers or pod["spec"].get("nodeName"):
        return None
    advice = f"add a profile of that name to {spell_option('--scheduler-config')}"
    return Reason(f'the scheduler "{scheduler}", which does not run in this cluster; {advice}')


def _diagnosed_waits(groups: Mapping[tuple[str, Reason], list[Object]], diagnose: Diagnoser | None) -> Iterator[Wait]:
    finder = ObstacleFinder(diagnose) if diagnose else None
    for (owner, reason), pods in groups.items():
        if finder and reason.kind == "node":
            yield from (Wait(owner, reason.text, len(each.pods), each.causes) for each in finder.of(pods))
        else:
            yield Wait(owner, _with_node_names(reason.text, pods), len(pods))


def _with_node_names(text: str, pods: list[Object]) -> str:
    if text != _SILENT_NODE:
        return text
    from kubesim.scheduler.pending import listed  # most runs need no diagnosis

    names = sorted({pod["spec"]["nodeName"] for pod in pods})
    if len(names) > 1:
        return f"the nodes {listed(names)}, which have stopped reporting"
    return f"the node {names[0]}, which has stopped reporting"


def failure_causes(status: Object) -> Iterator[str]:
    """Yield why a Pod has failed: its own reason, and the exit code of each container that has failed."""
    if status.get("reason"):
        yield f"{status['reason']} ({status.get('message', '')})"
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        ended = (container.get("state") or {}).get("terminated") or {}
        if ended.get("exitCode"):
            yield f'its container "{container["name"]}" exited with code {ended["exitCode"]} ({ended.get("reason", "Error")})'


def device_cause(pod: Object, objects: Lister) -> str:
    """Say why the scheduler found no devices for a Pod, or return "" if it has not said so."""
    message = (get_condition(pod, "PodScheduled") or {}).get("message") or ""
    return _device_causes(objects).of(pod) if _lacks_devices(message) else ""


def _lacks_devices(message: str) -> bool:
    # These are kube-scheduler's words in the Pod's status, which may come from a dump.
    return "cannot allocate all claims" in message or "invalid resource pools" in message


def _device_causes(objects: Lister) -> "DeviceCauses":
    from kubesim.observe.waits.devices import DeviceCauses  # imports CEL, which most clusters do not need

    return DeviceCauses(objects)


class _ClaimExplainer:
    """Extends the reason why a Pod is waiting with the cause of its missing or unallocated ResourceClaims."""

    def __init__(self, objects: Lister) -> None:
        self._objects = objects

    def extend(self, pod: Object, reason: Reason) -> Reason:
        may_claim = pod["spec"].get("resourceClaims") or not pod["spec"].get("nodeName")  # also by an extended resource
        return reason._replace(text=self._extended_text(pod, reason)) if may_claim else reason

    def _extended_text(self, pod: Object, reason: Reason) -> str:
        if _lacks_devices(reason.text):
            return f"{reason.text} {self._devices.of(pod)}"
        awaits_claim = reason.kind == "claims" and not pod["status"].get("resourceClaimStatuses")
        error = _API_ERROR_PREFIX.sub("", self._creation_errors.get(uid_of(pod), "")) if awaits_claim else ""  # without the claim's name
        return f"{reason.text}; creating it fails: {error}" if error else reason.text

    @cached_property
    def _devices(self) -> "DeviceCauses":
        return _device_causes(self._objects)

    @cached_property
    def _creation_errors(self) -> dict[str, str]:
        """The latest claim creation error by Pod uid. O(Events)."""
        return last_event_messages(self._objects, "FailedResourceClaimCreation")


class OwnerFinder:
    """Finds the workload of a Pod: its Deployment, else its controller, else the Pod itself."""

    def __init__(self, objects: Lister) -> None:
        self._objects = objects

    def of(self, pod: Object) -> str:
        """Return the Pod's workload as "Kind namespace/name"."""
        reference = controller_of(pod)
        if reference is None:
            return name_of("Pod", pod)
        namespace = pod["metadata"]["namespace"]
        if reference["kind"] == "ReplicaSet":
            reference = self._replica_set_owners.get(f"{namespace}/{reference['name']}") or reference
        return f"{reference['kind']} {namespace}/{reference['name']}"

    @cached_property
    def _replica_set_owners(self) -> dict[str, Object | None]:
        """The reference to each ReplicaSet's controller, by the ReplicaSet's key."""
        return {key_of(each): controller_of(each) for each in self._objects("replicasets.apps")}


def pod_reason(pod: Object, drivers: Collection[str] = ()) -> str:
    """What a Pod waits for; empty when it is ready or has ended."""
    return _with_node_names(reason_of(pod, drivers).text, [pod])


def reason_of(pod: Object, drivers: Collection[str]) -> Reason:
    """Like ``pod_reason``, with the kind of reason."""
    status = pod.get("status") or {}
    phase = status.get("phase", "Pending")
    if phase in ("Succeeded", "Failed"):
        return _NO_REASON
    if not pod["spec"].get("nodeName"):
        return _unscheduled_reason(pod, status)
    if phase == "Pending":
        for volume in pod["spec"].get("volumes") or ():
            source = next((key for key in volume if key != "name"), "")
            if source and source not in LOCAL_VOLUMES and source not in drivers:
                claim = f' "{volume[source].get("claimName")}"' if source == "persistentVolumeClaim" else ""
                return Reason(f'its volume "{volume["name"]}": no node has a driver for {source}{claim}')
    ready = get_condition(pod, "Ready")
    if phase == "Running" and ready is not None and ready["status"] == "True":
        return _NO_REASON  # the common case
    states = [each.get("state") or {} for each in status.get("containerStatuses") or ()]
    if states and all("terminated" in each for each in states) and "deletionTimestamp" in pod["metadata"]:
        return Reason("its kubelet to finish terminating it; its containers have exited")
    return Reason(_container_reason(status, phase, ready))


def _unscheduled_reason(pod: Object, status: Object) -> Reason:
    if pod["spec"].get("schedulingGates"):
        gates = ", ".join(gate["name"] for gate in pod["spec"]["schedulingGates"])
        return Reason(f"its scheduling gates to be removed: {gates}")
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            message = condition.get("message") or condition.get("reason") or ""
            topology_keys = [each.get("topologyKey") for each in pod["spec"].get("topologySpreadConstraints") or ()]
            lacks_zones = "missing required label" in message and "topology.kubernetes.io/zone" in topology_keys
            return Reason(f"a node: {message}{ZONES_HINT if lacks_zones else ''}", "node")
    if claims := pod["spec"].get("resourceClaims"):
        return Reason(f"the scheduler, which needs {', '.join(map(_claim_source, claims))}", "claims")
    if group := pod["spec"].get("schedulingGroup"):
        return Reason(f'the scheduler, which first needs the PodGroup "{group.get("podGroupName")}" and minCount of its Pods to exist')
    return Reason("the scheduler", "scheduler")


def without_preemption(message: str) -> str:
    """The scheduler's message without its long account of why preemption does not help."""
    # The DynamicResources plugin puts its own remark, that freeing devices does not help either, just before that account.
    return message.partition(" preemption:")[0].removesuffix(" no new claims to deallocate,").removesuffix(" still not schedulable,")


def _claim_source(claim: Object) -> str:
    template = claim.get("resourceClaimTemplateName")
    return f'a claim from ResourceClaimTemplate "{template}"' if template else f'ResourceClaim "{claim.get("resourceClaimName")}"'


def _container_reason(status: Object, phase: str, ready: Object | None) -> str:
    for container in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        waiting = (container.get("state") or {}).get("waiting")
        if waiting:
            message = f" ({waiting['message']})" if waiting.get("message") else ""
            return f'its container "{container["name"]}": {waiting.get("reason", "Waiting")}{message}'
    if phase == "Pending":
        return "its kubelet"
    if ready is not None and ready["status"] != "True":
        if not ready.get("reason") and is_true({"status": status}, "ContainersReady"):  # as the node lifecycle controller leaves it
            return _SILENT_NODE
        return f"its containers to be ready: {ready.get('message') or ready.get('reason') or 'not ready'}"
    return ""
