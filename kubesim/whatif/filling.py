"""Fill a cluster for ``whatif.capacity``: create copies of sample Pods until one is refused, has no room or cannot start.

The copies are counted in *units*. With one workload, a unit is one Pod. With several, it is a *set*: all replicas of all these workloads.
Each copy is scheduled before the next is created. Whether the copies also start is checked only once, at the end.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import count, takewhile
from typing import NamedTuple

from kubesim.api.conditions import is_true, status_of
from kubesim.api.errors import ApiError, WebhookFailed
from kubesim.api.meta import is_terminating, name_of, namespace_of, uid_of, with_metadata
from kubesim.apiserver.requests import create
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.reports.inspection import pending_causes
from kubesim.controllers.volume import CLAIMS, claims_of_pod
from kubesim.kernel.time import MINUTE
from kubesim.observe.waits.pods import device_cause
from kubesim.scheduler.pending import PendingCause
from kubesim.types import Object
from kubesim.whatif.isolation import Progress, run_until_idle
from kubesim.whatif.pods import is_active, last_warnings, node_of, why_not_ready, why_pending
from kubesim.whatif.shapes import WorkloadTemplate
from kubesim.whatif.upgrades import STALL_TIMEOUT_NS

SCHEDULING_TIMEOUT_NS = 10 * MINUTE  # how long a new Pod may wait for its volumes, and for preempted Pods to end
PODS_PER_PROGRESS_LINE = 200


class Copy(NamedTuple):
    """A new Pod that got a node. ``follows_preemption`` is whether this copy or an earlier one has preempted other Pods."""

    workload: str
    pod: Object
    follows_preemption: bool


class Filler:
    """Fills one cluster.

    Attributes:
        existing: The Pods that had a node at the start.
        copies: The new Pods that got a node, also those of an incomplete set.
        last_copies: The last copy of each workload.
        stopped_at: The workload of the copy that failed, or "".
        message: Why it failed.
        causes: The diagnosis of that copy, if it fits no node.
        device_cause: Why it got no devices, if that is so.
    """

    def __init__(self, cluster: Cluster, show_progress: Progress) -> None:
        self._cluster = cluster
        self._show_progress = show_progress
        self._numbers = count(1)
        self.copies: list[Copy] = []
        self._has_preempted = False
        self.existing = [pod for pod in cluster.objects("pods") if is_active(pod) and node_of(pod)]
        self.last_copies: dict[str, Object] = {}
        self.stopped_at = ""
        self.message = ""
        self.causes: list[PendingCause] = []
        self.device_cause = ""

    def fill(self, templates: Sequence[WorkloadTemplate], limit: int) -> list[list[Copy]]:
        """Place units until one fails or there are ``limit`` Pods. Return the copies of each unit before the first that failed."""
        units = list(self._place_units(templates, limit))
        run_until_idle(self._cluster, STALL_TIMEOUT_NS)
        return list(takewhile(lambda copies: all(map(self._has_started, copies)), units))

    def _place_units(self, templates: Sequence[WorkloadTemplate], limit: int) -> Iterator[list[Copy]]:
        """Yield the copies of each unit whose Pods have all got a node."""
        is_set = len(templates) > 1
        unit = list(templates)  # the template of each Pod of a unit
        if is_set:
            unit = [template for template in templates for _ in range(min(template.replicas, limit))]
        # A set that lacks Pods because of the limit is still placed, but does not count.
        is_cut_by_limit = is_set and any(template.replicas > limit for template in templates)
        while len(self.copies) < limit:
            is_placed = self.place(unit, protects_earlier=is_set)
            if not is_placed or is_cut_by_limit:
                break
            yield self.copies[-len(unit) :]

    def place(self, templates: Iterable[WorkloadTemplate], protects_earlier: bool = False) -> bool:
        """Create a copy of each template, and return whether all got a node. With ``protects_earlier``, none may preempt a copy."""
        for template in templates:
            try:
                pod, preempts = self._await_scheduling(self._create(template))
            except ApiError as error:  # a quota or a webhook that is down ends the filling; any other refusal is an error in the manifest
                if not isinstance(error, WebhookFailed) and "exceeded quota" not in error.message:
                    raise ValueError(f"{template.workload}: {error.message}") from None
                return self._stop(template.workload, error.message)
            if not node_of(pod):
                causes = pending_causes(self._cluster.parts, pod)
                return self._stop(template.workload, why_pending(pod).text, causes, device_cause(pod, self._cluster.objects))
            if preempts and protects_earlier and any(self._is_gone(copy.pod) for copy in self.copies):
                return self._stop(template.workload, "the Pod fits only by preempting another Pod of the mix")
            self._has_preempted |= preempts
            self.copies.append(Copy(template.workload, pod, self._has_preempted))
        return True

    def preempted(self) -> list[Object]:
        """Return the existing Pods that were preempted."""
        return list(filter(self._is_gone, self.existing)) if self._has_preempted else []

    def _stop(self, workload: str, message: str, causes: Iterable[PendingCause] = (), device_cause: str = "") -> bool:
        """Record why the filling ends, and return False for the caller to pass on."""
        self.stopped_at = workload
        self.message = f"{message} {device_cause}".rstrip()
        self.device_cause = device_cause
        self.causes = list(causes)
        return False

    def _has_started(self, copy: Copy) -> bool:
        """Whether a copy has started. If it has not, record that as the reason why the filling ends.

        A copy that no longer exists does not count as a failure.
        """
        pod = self._latest(copy.pod)
        if pod is None or is_true(pod, "Ready") or pod["status"].get("phase") == "Succeeded":
            return True
        return self._stop(copy.workload, why_not_ready(pod, last_warnings(self._cluster)).text)

    def _create(self, template: WorkloadTemplate) -> Object:
        """Create a copy of the template's Pod under a new name, with PersistentVolumeClaims of its own."""
        number = next(self._numbers)
        call = self._cluster.apiserver.call
        if number % PODS_PER_PROGRESS_LINE == 0:
            self._show_progress(f"{number:,} Pods fit so far")
        name = f"{name_of(template.pod)[:40].rstrip('.-')}-capacity-{number}"
        namespace = namespace_of(template.pod)
        pod = with_metadata(template.pod, name=name)
        # As a StatefulSet does, create a claim from each claim template, and let it replace any volume of the same name.
        for claim in template.claims:
            claim_name = f"{name_of(claim)}-{name}"
            call(create(CLAIMS, namespace, {"metadata": {"name": claim_name}, "spec": claim["spec"]}))
            volumes = [each for each in pod["spec"].get("volumes", ()) if each["name"] != name_of(claim)]
            volumes.append({"name": name_of(claim), "persistentVolumeClaim": {"claimName": claim_name}})
            pod["spec"] = {**pod["spec"], "volumes": volumes}
        created: Object = call(create("pods", namespace, pod))
        self.last_copies[template.workload] = created
        return created

    def _await_scheduling(self, pod: Object) -> tuple[Object, bool]:
        """Run until a Pod is bound or finally unschedulable. Return its latest state, and whether it preempted other Pods.

        The first failed scheduling is final, unless the Pod has a nominated node and so waits for its victims to end, or has claims that
        may yet be provisioned or allocated. Such a Pod is given up only when the cluster is idle, or after ``SCHEDULING_TIMEOUT_NS``.
        """
        kernel = self._cluster.kernel
        deadline_ns = kernel.now_ns + SCHEDULING_TIMEOUT_NS
        has_claims = bool(claims_of_pod(pod) or pod["spec"].get("resourceClaims"))
        preempts = False
        while not node_of(pod) and not self._cluster.converged and kernel.now_ns < deadline_ns:
            kernel.run_due(kernel.next_time())  # advance to the next event
            pod = self._latest(pod) or pod
            is_unschedulable = status_of(pod, "PodScheduled") == "False"
            preempts |= is_unschedulable and "nominatedNodeName" in pod["status"]
            if is_unschedulable and not preempts and not has_claims:  # there is nothing that it could be waiting for
                break
        return pod, preempts

    def _latest(self, pod: Object) -> Object | None:
        return self._cluster.apiserver.peek("pods", namespace_of(pod), name_of(pod))

    def _is_gone(self, pod: Object) -> bool:
        latest = self._latest(pod)
        return latest is None or uid_of(latest) != uid_of(pod) or is_terminating(latest)
