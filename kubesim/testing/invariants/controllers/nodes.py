"""The invariants of nodes: their conditions and taints, and the Pods that must leave them."""

from kubesim.api import meta
from kubesim.api.device_claims import CLAIM_ANNOTATION, CLAIMS, RULES, SLICES, allocation_results, current_slices, pool_id, rule_selects
from kubesim.kernel.time import parse_time
from kubesim.testing.invariants import rules
from kubesim.testing.invariants.contract import Checks, Problems
from kubesim.testing.invariants.state import LEASES, State, Unknown, Write
from kubesim.testing.invariants.terms import condition, describe, field, has, is_active, taints, toleration_of
from kubesim.testing.invariants.watchdog import is_terminal
from kubesim.types import Object

lifecycle = Checks("node-lifecycle-controller", "nodes")
eviction = Checks("taint-eviction-controller", "pods")
collector = Checks("pod-garbage-collector-controller", "pods")
PREFIX = "node.kubernetes.io/"
TAINTS = {  # the conditions that they stand for
    f"{PREFIX}not-ready": ("Ready", "False"),
    f"{PREFIX}unreachable": ("Ready", "Unknown"),
    f"{PREFIX}memory-pressure": ("MemoryPressure", "True"),
    f"{PREFIX}disk-pressure": ("DiskPressure", "True"),
    f"{PREFIX}pid-pressure": ("PIDPressure", "True"),
    f"{PREFIX}network-unavailable": ("NetworkUnavailable", "True"),
}
EVICTING = {f"{PREFIX}not-ready", f"{PREFIX}unreachable"}
CORDONED = f"{PREFIX}unschedulable"
GRACE_SECONDS = 50
ENDED_PODS_MAX = 12_500  # beyond this number, the Pod garbage collector also takes the oldest ended Pods
HEALTHY_ZONE_FAILURES_MAX = 2  # with more failed nodes, evictions may slow down or stop


def _keys(node: Object | None, *effects: str) -> set[str]:
    return {each["key"] for each in taints(node, *effects)}


def _due_taints(node: Object) -> set[str]:
    keys = {key for key, (type_, status) in TAINTS.items() if condition(node, type_).get("status") == status}
    return keys | {CORDONED} if field(node, "spec", "unschedulable") else keys


def _is_unreachable(node: Object | None) -> bool:
    return condition(node or {}, "Ready").get("status") == "Unknown"


def _node_of(state: State, pod: Object) -> Object | None:
    return state.get("nodes", pod["spec"]["nodeName"]) if pod["spec"].get("nodeName") else None


def _silent_seconds(state: State, node: Object) -> float:
    lease = state.get(LEASES, f"kube-node-lease/{meta.name_of(node)}")
    if lease is None or not field(lease, "spec", "renewTime"):
        raise Unknown
    return 0 if "kubesim.dev/standing-renewal" in meta.annotations_of(lease) else state.seconds_since(lease["spec"]["renewTime"])


@lifecycle.final(rules.NODE_TAINTS)
def _mirrors_conditions(state: State, node: Object) -> Problems:
    """A node has a NoSchedule taint for each of its bad conditions and for a cordon, and for no other."""
    due, actual = _due_taints(node), _keys(node, "NoSchedule") & {*TAINTS, CORDONED}
    if actual != due:
        yield f"has the NoSchedule taints {sorted(actual)}; expected {sorted(due)}"


@lifecycle.final(rules.NODE_TAINTS)
def _taints_failed_nodes(state: State, node: Object) -> Problems:
    """A node has a NoExecute taint exactly while it is not ready or unreachable, unless so many have failed that evictions pause."""
    due, actual = _due_taints(node) & EVICTING, _keys(node, "NoExecute") & EVICTING
    if due:
        nodes = state.all("nodes")
        failed = sum(not has(each, "Ready") for each in nodes)
        if any(f"{PREFIX}exclude-disruption" in meta.labels_of(each) for each in nodes):
            return
        if failed == len(nodes):  # the control plane then suspects its own network
            due = set()
        elif failed > HEALTHY_ZONE_FAILURES_MAX:
            due &= actual
    if actual != due:
        yield f"has the NoExecute taints {sorted(actual)}; expected {sorted(due)}"


@lifecycle.final(rules.NODE_TAINTS)
def _notices_silence(state: State, node: Object) -> Problems:
    """A node that has been silent for twice the grace period is unreachable."""
    heartbeat = condition(node, "Ready").get("lastHeartbeatTime", 0)
    if not _is_unreachable(node) and min(_silent_seconds(state, node), state.seconds_since(heartbeat)) > 2 * GRACE_SECONDS:
        yield "is silent, but its condition Ready is not Unknown"


@lifecycle.final(rules.NODE_TAINTS, "pods")
def _marks_unreachable_pods(state: State, pod: Object) -> Problems:
    """No Pod is ready on a node that went from ready to unreachable.

    As upstream, the Pods stay ready if the kubelet had itself reported that its node is not.
    """
    node = _node_of(state, pod)
    if node is not None and meta.name_of(node) in state.lost_while_ready and has(pod, "Ready"):
        yield f"is ready on the unreachable {describe(node)}"


@lifecycle.at_write(rules.NODE_TAINTS, "status", "update")
def _changes_nodes_for_a_reason(state: State, write: Write) -> Problems:
    """A node becomes unreachable only after its grace period, gets a taint only for a condition, and keeps all other taints."""
    if _is_unreachable(write.new) and not _is_unreachable(write.old) and _silent_seconds(state, write.old) < GRACE_SECONDS:
        yield "has renewed its Lease within the grace period"
    for effect in ("NoSchedule", "PreferNoSchedule", "NoExecute"):
        before, after = _keys(write.old, effect), _keys(write.new, effect)
        if lost := before - after - {*TAINTS, CORDONED}:
            yield f"loses the taints {sorted(lost)}"
        if undue := after - before - _due_taints(write.old):
            yield f"gets the taints {sorted(undue)} without their conditions"


def _must_leave(state: State, pod: Object) -> list[Object]:
    """Return the NoExecute taints of its node that a Pod does not tolerate for ever."""
    pairs = [(taint, toleration_of(pod, taint)) for taint in taints(_node_of(state, pod), "NoExecute")]
    return [taint for taint, toleration in pairs if toleration is None or "tolerationSeconds" in toleration]


@eviction.at_write(rules.EVICTIONS, "delete")
def _evicts_only_when_due(state: State, write: Write) -> Problems:
    """A Pod is evicted only for a NoExecute taint, only after its toleration, and with the condition ``DisruptionTarget``."""
    pod = write.old
    reasons = _must_leave(state, pod)
    if not reasons:
        yield "tolerates its node"
    elif all(toleration_of(pod, each) for each in reasons):
        # The timer may have been set for a taint that another has replaced since.
        seconds = min(each["tolerationSeconds"] for each in pod["spec"]["tolerations"] if "tolerationSeconds" in each)
        start_ns = max(state.tainted_since_ns.get(pod["spec"]["nodeName"], 0), parse_time(pod["metadata"]["creationTimestamp"]))
        if state.seconds_since(start_ns) < seconds and meta.generation_of(pod) <= 1:
            yield f"has used only {state.seconds_since(start_ns):.0f} of its {seconds} tolerationSeconds"
    if is_active(pod) and not has(pod, "DisruptionTarget"):
        yield "lacks the condition DisruptionTarget"


@eviction.final(rules.EVICTIONS)
def _evicts_when_due(state: State, pod: Object) -> Problems:
    """No Pod stays on a node with a NoExecute taint that it does not tolerate for ever."""
    if not is_active(pod):
        return
    for taint in _must_leave(state, pod):
        yield f"stays on {pod['spec']['nodeName']} despite the taint {taint['key']}"


def _device_taints(state: State, result: Object) -> list[Object]:
    specs = [each["spec"] for each in state.all(SLICES) if pool_id(each["spec"]) == f"{result['driver']}/{result['pool']}"]
    devices = [each for spec in (current_slices(specs) if specs else ()) for each in spec.get("devices") or ()]
    published = [taint for each in devices if each["name"] == result["device"] for taint in each.get("taints") or ()]
    return published + [rule["spec"]["taint"] for rule in state.all(RULES) if rule_selects(rule, result)]


@Checks("device-taint-eviction-controller", CLAIMS).final(rules.EVICTIONS)
def _evicts_from_tainted_devices(state: State, claim: Object) -> Problems:
    """No Pod keeps a device with a NoExecute taint that its claim does not tolerate for ever."""
    pods = (state.get("pods", each["name"], claim) for each in field(claim, "status", "reservedFor", default=()))
    pod = next((pod for pod in pods if pod and is_active(pod) and pod["spec"].get("nodeName")), None)
    if pod is None or CLAIM_ANNOTATION in meta.annotations_of(claim):
        return
    for result in allocation_results(claim):
        lasting = [
            each for each in result.get("tolerations") or () if each.get("effect") == "NoExecute" and "tolerationSeconds" not in each
        ]
        for taint in _device_taints(state, result):
            if taint["effect"] == "NoExecute" and toleration_of({"spec": {"tolerations": lasting}}, taint) is None:
                yield f"lets {describe(pod)} keep {result['device']} despite the taint {taint['key']}"


def _is_abandoned(state: State, pod: Object) -> bool:
    """Whether no kubelet will ever end a Pod."""
    node = _node_of(state, pod)
    if node is None:
        return bool(pod["spec"].get("nodeName")) or meta.is_terminating(pod)
    is_out_of_service = f"{PREFIX}out-of-service" in _keys(node, "NoSchedule", "PreferNoSchedule", "NoExecute")
    return meta.is_terminating(pod) and is_out_of_service and not has(node, "Ready")


@collector.at_write(rules.EVICTIONS, "status", "delete")
def _collects_only_abandoned_pods(state: State, write: Write) -> Problems:
    """The Pod garbage collector takes only a Pod that no kubelet can end, and marks it as failed first."""
    if not _is_abandoned(state, write.old):
        if len(state.all("pods")) <= ENDED_PODS_MAX:
            yield "is not abandoned"
    elif write.action == "delete" and not is_terminal(write.old):
        yield "is not marked as failed"


@collector.at_write(rules.EVICTIONS, "status")
def _leaves_the_outcome_of_ended_pods(state: State, write: Write) -> Problems:
    """The Pod garbage collector does not change the status of a Pod that has ended."""
    if is_terminal(write.old):
        yield "has ended by itself"


@collector.final(rules.EVICTIONS)
def _collects_abandoned_pods(state: State, pod: Object) -> Problems:
    """No Pod is left that no kubelet can end."""
    if _is_abandoned(state, pod) and not (is_terminal(pod) and meta.is_terminating(pod) and meta.finalizers_of(pod)):
        yield "has no kubelet to end it, and is not collected"


@Checks("node-ipam-controller", "nodes").final(rules.DEFAULTS)
def _gives_a_pod_cidr(state: State, node: Object) -> Problems:
    """Each node has a Pod CIDR."""
    if not field(node, "spec", "podCIDR"):
        yield "has no podCIDR"


@Checks("ttl-controller", "nodes").final(rules.DEFAULTS)
def _gives_a_cache_ttl(state: State, node: Object) -> Problems:
    """Each node has the annotation that tells its kubelet how long to cache objects."""
    if "node.alpha.kubernetes.io/ttl" not in meta.annotations_of(node):
        yield "has no TTL annotation"
