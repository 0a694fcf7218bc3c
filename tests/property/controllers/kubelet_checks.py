"""What kubelets must do for a cluster to converge. Each check yields a phrase for each violation.

The controllers' checks take a Pod's status as given. So without these, a Pod that never starts or never ends would excuse its workload.
"""

from kubesim.api import meta
from kubesim.testing.invariants.controllers.volumes import claim_names
from kubesim.testing.invariants.state import ATTACHMENTS, CLAIMS, VOLUMES
from kubesim.testing.invariants.terms import condition, describe, field, has
from kubesim.testing.invariants.watchdog import _with_allocated_requests, is_terminal, requests

GRACE_SECONDS = 30
NANOS_PER_MILLI = 10**6


def writes_pods_truthfully(state, write):
    """A kubelet removes only a deleted Pod that has ended, and reports a phase and a readiness that follow from the containers."""
    if write.resource != "pods":
        return
    if write.action == "delete":
        if not (meta.is_terminating(write.old) and is_terminal(write.old)):
            yield "was not deleted, or has not ended"
        return
    if has(write.old, "DisruptionTarget") and not has(write.new, "DisruptionTarget"):
        yield "loses the condition DisruptionTarget"
    if not is_terminal(write.old):  # a client may end a Pod whose containers still run
        yield from _container_problems(write.new)
        if is_terminal(write.new):
            yield from _ending_problems(write.new)


def _containers(pod):
    return pod["status"].get("containerStatuses", [])


def _container_problems(pod):
    for container in _containers(pod):
        is_running = "running" in container["state"]
        if has(pod, "Ready") and not (is_running and container["ready"]):
            yield f"is ready, though its container {container['name']} is not"
        if is_running and not has(pod, "Initialized"):
            yield "runs before it is initialized"
        if container["restartCount"] and pod["spec"]["restartPolicy"] == "Never":
            yield "restarts a container, against its restartPolicy"


def _ending_problems(pod):
    phase = meta.phase_of(pod)
    if any("running" in each["state"] for each in _containers(pod) + pod["status"].get("initContainerStatuses", [])):
        yield f"is {phase} while a container runs"
    if pod["status"].get("reason"):  # an eviction, a rejection or a deadline fails a Pod, whatever its containers do
        return
    exit_codes = [field(each, "state", "terminated", "exitCode") for each in _containers(pod)]
    if (phase == "Succeeded") != all(code == 0 for code in exit_codes):
        yield f"is {phase} with the exit codes {exit_codes}"
    policy = pod["spec"]["restartPolicy"]
    must_restart = policy == "Always" or (policy == "OnFailure" and phase == "Failed")
    if must_restart and not meta.is_terminating(pod):
        yield f"is {phase}, against its restartPolicy {policy}"


def unfinished_work(state, kubelet):
    """Check a kubelet that runs undisturbed in a converged cluster."""
    node = state.get("nodes", kubelet.name)
    pods = [pod for pod in state.all("pods") if pod["spec"].get("nodeName") == kubelet.name]
    for pod in pods:
        for problem in _pod_problems(state, pod):
            yield f"{describe(pod)} on {kubelet.name} {problem}"
    for problem in (*_node_problems(state, node, pods), *_leaks(kubelet, pods)):
        yield f"{describe(node)} {problem}"


def _pod_problems(state, pod):
    """A deleted Pod is gone, and any other has started, has become ready, and has ended if it should."""
    if meta.is_terminating(pod):
        is_left_to_finalizers = is_terminal(pod) and pod["metadata"]["deletionGracePeriodSeconds"] == 0 and meta.finalizers_of(pod)
        if not is_left_to_finalizers:
            yield "stays terminating"
    elif meta.phase_of(pod) == "Pending":
        if _has_its_volumes(state, pod):
            yield f"does not start: {[each['state'] for each in _containers(pod)]}"
    elif not is_terminal(pod):
        yield from _running_problems(state, pod)


def _running_problems(state, pod):
    annotations = meta.annotations_of(pod)
    deadline_seconds = pod["spec"].get("activeDeadlineSeconds")
    if deadline_seconds and state.seconds_since(pod["status"]["startTime"]) > deadline_seconds + GRACE_SECONDS:
        yield "runs beyond its activeDeadlineSeconds"
    if "kubesim.dev/run-for" in annotations:
        if pod["spec"]["restartPolicy"] == "Never":  # any other may be in a crash loop
            yield "does not end"
    elif has(pod, "Ready") == (annotations.get("kubesim.dev/ready-after") == "never"):
        yield f"stays at {condition(pod, 'Ready')}"


def _has_its_volumes(state, pod):
    """Whether nothing but the kubelet keeps the Pod's volumes from being mounted."""
    if state.get("configmaps", "kube-root-ca.crt", pod) is None:
        return False
    attachments = [each for each in state.all(ATTACHMENTS) if each["spec"]["nodeName"] == pod["spec"]["nodeName"]]
    attached = [each["spec"]["source"]["persistentVolumeName"] for each in attachments if field(each, "status", "attached")]
    claims = [state.get(CLAIMS, name, pod) for name in claim_names(pod)]
    return all(claim and not meta.is_terminating(claim) and claim["spec"].get("volumeName") in attached for claim in claims)


def _node_problems(state, node, pods):
    """The node is healthy, and reports no volume as in use that its Pods have left. Such a volume could never be detached."""
    if not has(node, "Ready"):
        yield "is not ready"
    for pressure in ("MemoryPressure", "DiskPressure"):
        if has(node, pressure):
            yield f"keeps its {pressure}"
    claims = {name for pod in pods if not is_terminal(pod) for name in claim_names(pod)}
    handles_in_use = [each.rpartition("^")[2] for each in field(node, "status", "volumesInUse", default=())]
    for volume in state.all(VOLUMES):
        if field(volume, "spec", "csi", "volumeHandle") in handles_in_use and field(volume, "spec", "claimRef", "name") not in claims:
            yield f"reports the unused {describe(volume)} as in use"


def _leaks(kubelet, pods):
    """The kubelet holds resources for exactly its unfinished Pods. In the API, a leak would show only once the node is full."""
    unfinished = [pod for pod in pods if not is_terminal(pod)]
    millicores = sum(requests(_with_allocated_requests(pod)).get("cpu", 0) for pod in unfinished) // NANOS_PER_MILLI
    held = kubelet.resources
    if (held.pods_used, held.cpu_used) != (len(unfinished), millicores):
        yield f"holds {held.cpu_used}m CPU for {held.pods_used} Pods; expected {millicores}m for {len(unfinished)}"
    if gone := kubelet.workers.keys() - set(map(meta.uid_of, pods)):
        yield f"still runs the removed Pods {sorted(kubelet.workers[uid].name for uid in gone)}"
