"""The Node conditions MemoryPressure and DiskPressure, and the kubelet's rejection of new Pods while they are True.

Upstream: pkg/kubelet/nodestatus/setters.go, eviction/eviction_manager.go (Admit).
"""

from kubesim.kernel.time import format_time
from kubesim.kubelet.eviction.ranking import CRITICAL_PRIORITY
from kubesim.types import Object

PRESSURE_MESSAGES = {  # condition -> its (reason, message, Event reason) when True, and when False
    "MemoryPressure": (
        ("KubeletHasInsufficientMemory", "kubelet has insufficient memory available", "NodeHasInsufficientMemory"),
        ("KubeletHasSufficientMemory", "kubelet has sufficient memory available", "NodeHasSufficientMemory"),
    ),
    "DiskPressure": (
        ("KubeletHasDiskPressure", "kubelet has disk pressure", "NodeHasDiskPressure"),
        ("KubeletHasNoDiskPressure", "kubelet has no disk pressure", "NodeHasNoDiskPressure"),
    ),
}


def condition_of(name: str, is_true: bool, now_ns: int) -> Object:
    """A pressure condition with upstream's reason and message."""
    when_true, when_false = PRESSURE_MESSAGES[name]
    reason, message, _ = when_true if is_true else when_false
    now = format_time(now_ns)
    status = "True" if is_true else "False"
    return {"type": name, "status": status, "lastHeartbeatTime": now, "lastTransitionTime": now, "reason": reason, "message": message}


def pressure_rejection_message(conditions: tuple[str, ...], qos: str, priority: int, is_static: bool, tolerates_memory: bool) -> str:
    """Return the message with which the kubelet rejects a Pod while these ``conditions`` are True, or "" if it admits the Pod.

    Static and critical Pods are always admitted. Memory pressure alone rejects only the BestEffort Pods that do not tolerate its taint.
    """
    if not conditions or is_static or priority >= CRITICAL_PRIORITY:
        return ""
    if conditions == ("MemoryPressure",) and (qos != "BestEffort" or tolerates_memory):
        return ""
    return f"The node had condition: [{' '.join(conditions)}]. "
