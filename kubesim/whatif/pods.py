"""Pod helpers for the what-if analyses, such as ``drain`` and ``capacity``.

They find a Pod's workload, the reason why it is pending, and the total resources that Pods request or leave free.
"""

import re
from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from kubesim.api.conditions import get_condition
from kubesim.api.meta import controller_of, is_terminating, name_of, namespace_of, uid_of
from kubesim.api.reading.documents import value_at
from kubesim.api.resources import CPU, MEMORY, pod_requests
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import is_daemon_or_mirror
from kubesim.controllers.attach_detach import SINGLE_NODE_MODES
from kubesim.controllers.volume import CLAIMS, claims_of_pod
from kubesim.kernel.time import SECOND, parse_time
from kubesim.kubelet.pod_machine import PULL_ERRORS
from kubesim.observe.waits.pods import without_preemption
from kubesim.report.units import format_count
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME, is_terminal
from kubesim.snapshot.model import list_briefly
from kubesim.types import Object

# The codes of a ``Reason``.
ABSENT_SCHEDULER = "absent-scheduler"
FAILING_IMAGE = "failing-image"
NAMED_NODE = "named-node"
NO_CONTROLLER = "no-controller"
OLD_POD_STAYS = "old-pod-stays"

NOT_READY = "a new Pod does not become ready"
CORDON = "node.kubernetes.io/unschedulable"
PLACEMENT_FIELDS = ("nodeSelector", "affinity", "topologySpreadConstraints")
OWNERS_MAX = 8  # how many owner references to follow at most, because they can form a cycle
_FIT_ERROR = re.compile(r"0/\d+ nodes are available|no nodes available")  # kube-scheduler fixes this wording, and gives no code


def is_active(pod: Object) -> bool:
    """Whether a Pod has neither ended nor been deleted."""
    return not is_terminal(pod) and not is_terminating(pod)


def is_movable(pod: Object) -> bool:
    """Whether a Pod is active and could run on another node. A DaemonSet's Pod and a mirror Pod belong to their node."""
    return is_active(pod) and not is_daemon_or_mirror(pod)


def node_of(pod: Object) -> str:
    """The name of a Pod's node, or the empty string."""
    return str(pod["spec"].get("nodeName", ""))


def owner_uid(pod: Object) -> str:
    """The uid of a Pod's controller, or its own if it has none."""
    return str((controller_of(pod) or pod["metadata"])["uid"])


def has_rule_about(pod: Object, label: str) -> bool:
    """Whether a node label occurs anywhere in a Pod's node selector, affinity or spread constraints."""
    rules = [pod["spec"].get(name) for name in PLACEMENT_FIELDS]
    return label in repr(rules)


def tolerates_cordon(pod: Object) -> bool:
    """Whether a Pod may be scheduled to a cordoned node. A toleration without a key tolerates every taint."""
    return any(each.get("key", "") in ("", CORDON) for each in pod["spec"].get("tolerations", ()))


def single_node_claims(cluster: Cluster, pod: Object) -> list[str]:
    """Return the keys of the claims that a Pod names and only one node can use at a time. Its ephemeral volumes are not among them."""
    keys = []
    for key in claims_of_pod(pod):
        claim = cluster.apiserver.peek(CLAIMS, *key.split("/", 1))
        if claim and owner_uid(claim) != uid_of(pod) and SINGLE_NODE_MODES.issuperset(value_at(claim, "spec.accessModes") or ()):
            keys.append(key)
    return keys


def seconds_pending(pod: Object) -> int:
    """Return how long a Pod has waited for the node that it has, by the whole seconds of its timestamps."""
    created = pod["metadata"]["creationTimestamp"]
    scheduled = (get_condition(pod, "PodScheduled") or {}).get("lastTransitionTime") or created
    return (parse_time(scheduled) - parse_time(created)) // SECOND


def has_scheduler(cluster: Cluster, pod: Object) -> bool:
    """Whether the scheduler that a Pod names is simulated."""
    return pod["spec"].get("schedulerName", DEFAULT_SCHEDULER_NAME) in cluster.parts.scheduler.engine.profile_set


def pods_on(cluster: Cluster, nodes: Iterable[str]) -> list[Object]:
    """Return the Pods that a drain of the named nodes would evict."""
    names = set(nodes)
    return [pod for pod in cluster.objects("pods") if node_of(pod) in names and is_movable(pod)]


def is_replaceable(pod: Object) -> bool:
    """Whether evicting a Pod loses no work: it has a controller, and is not a run-to-completion Pod that would start over."""
    return controller_of(pod) is not None and pod["spec"].get("restartPolicy", "Always") == "Always"


def workload_of(cluster: Cluster, obj: Object) -> str:
    """Return ``namespace/Kind/name`` of a Pod's workload, following owners through ReplicaSets and Jobs.

    A Pod without a controller counts as a workload itself.
    """
    namespace = namespace_of(obj)
    kind = obj["kind"]
    name = name_of(obj)
    for _ in range(OWNERS_MAX):
        owner = controller_of(obj) if kind in ("Pod", "ReplicaSet", "Job") else None
        if owner is None:
            break
        kind = owner["kind"]
        name = owner["name"]
        resource = cluster.apiserver.registry.of(owner)
        stored = cluster.apiserver.peek(resource.name, namespace, name) if resource else None
        if stored is None:
            break
        obj = stored
    return f"{namespace}/{kind}/{name}"


def kind_of(workload: str) -> str:
    """The kind in ``namespace/Kind/name``."""
    return workload.split("/")[1]


def last_warnings(cluster: Cluster) -> dict[str, Object]:
    """Return the last warning Event about each object, by the object's uid. One that names a cause wins over a mere timeout."""
    events = [each for each in cluster.objects("events") if each.get("type") == "Warning"]
    # A later Event overwrites an earlier one below, so the timeouts come first.
    events.sort(key=lambda each: ("timed out waiting" not in each.get("message", ""), int(each["metadata"]["resourceVersion"])))
    return {each.get("involvedObject", {}).get("uid", ""): each for each in events}


class Reason(NamedTuple):
    """Why Pods are missing. ``code`` is empty if the text only quotes a component. ``subject`` is the scheduler or image concerned.

    ``quote`` is the end of the text that has the words of the scheduler, a kubelet or a controller.
    """

    text: str
    code: str = ""
    subject: str = ""
    quote: str = ""

    def after(self, statement: str, separator: str = ": ") -> "Reason":
        """Return this reason as the end of a statement. If it is all a quote, the separator becomes a part of that."""
        quote = separator + self.quote if self.quote == self.text else self.quote
        return self._replace(text=statement + separator + self.text, quote=quote)


def with_event(statement: str, event: Object | None) -> Reason:
    """Return a statement, followed by the message of an Event if there is one."""
    quote = f": {event.get('message', '')}" if event else ""
    return Reason(statement + quote, quote=quote)


def why_not_ready(pod: Object, warnings: dict[str, Object]) -> Reason:
    """Return why a new Pod has no node, or does not start there. ``warnings`` is the result of ``last_warnings``."""
    if not node_of(pod):
        reason = why_pending(pod)
        return reason._replace(text=without_preemption(reason.text), quote=without_preemption(reason.quote))
    for status in (*pod["status"].get("initContainerStatuses", ()), *pod["status"].get("containerStatuses", ())):
        if value_at(status, "state.waiting.reason") in PULL_ERRORS:  # the last Event would not name the image
            image = str(status.get("image"))
            quote = f"ImagePullBackOff for the image {image}"
            return Reason(quote, FAILING_IMAGE, image, quote).after(NOT_READY)
    return with_event(NOT_READY, warnings.get(uid_of(pod)))


def why_pending(pod: Object) -> Reason:
    """The scheduler's message about a Pod without a node."""
    if message := (get_condition(pod, "PodScheduled") or {}).get("message"):
        return Reason(message, quote=message if _FIT_ERROR.match(message) else "")
    scheduler = str(pod["spec"].get("schedulerName"))
    return Reason(f"the scheduler {scheduler} has not handled the Pod", ABSENT_SCHEDULER, scheduler)


def without_requests_sentence(counts: Counter[str], total: int) -> str:
    """Return a sentence with a leading space on the Pods that request nothing, or "". ``counts`` has them by workload."""
    count = counts.total()
    if not count:
        return ""
    subject = f"{count:,} of {format_count(total, 'Pod')} {'requests' if count == 1 else 'request'}"
    return f" {subject} no CPU or memory, so the answer reserves none for {list_briefly(counts)}."


def requests_nothing(pod: Object) -> bool:
    """Whether a Pod requests neither CPU nor memory, and so seems to fit the smallest node."""
    requests = pod_requests(pod["spec"])
    return not requests.get(CPU) and not requests.get(MEMORY)
