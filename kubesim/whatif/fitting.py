"""Count how many more Pods or sets of workloads fit, by creating copies until the scheduler or admission rejects one."""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count

from kubesim.api.conditions import status_of
from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of, name_of, namespace_of, uid_of, with_metadata
from kubesim.apiserver.requests import create
from kubesim.cluster.cluster import Cluster, Source
from kubesim.controllers.volume import CLAIMS, claims_of_pod
from kubesim.kernel.time import MINUTE
from kubesim.report import Section
from kubesim.report.units import counted
from kubesim.types import Object
from kubesim.whatif.answer import Answer
from kubesim.whatif.caveats import add_warnings, autoscaler_caveat, competing
from kubesim.whatif.demand import as_simulated
from kubesim.whatif.isolation import LEAD_IN, Progress, on_copy, settle
from kubesim.whatif.pods import is_active, node_of, why_pending, workload_of
from kubesim.whatif.shapes import Shape, prepare_shapes, read_manifest

PODS_MAX = 100_000
PATIENCE_NS = 10 * MINUTE  # for volumes, and for preempted Pods to end
PROGRESS_PODS = 200


@dataclass(kw_only=True)
class Capacity(Answer):
    """How much more fits.

    Attributes:
        fits: How many more fit, in ``unit``.
        unit: "Pod" for one Pod or workload, whose replicas are counted; "set" for a mix, whose complete copies are.
        required: How many must fit for the result not to be harmful.
        message: What the scheduler, or admission, says about the first Pod that does not fit; empty if the limit was reached.
        runs_out: The reasons in that message, each with its number of nodes.
        stopped_at: The workload of that Pod.
        nodes: The Pods that fit, by node.
        workloads: The same by workload.
        preempted: Existing Pods that were preempted to make room.
        fits_without_preemption: How many fitted before the first preemption.
    """

    fits: int = 0
    unit: str
    required: int
    message: str = ""
    runs_out: dict[str, int] = field(default_factory=dict)
    stopped_at: str = ""
    nodes: dict[str, int] = field(default_factory=dict)
    workloads: dict[str, int] = field(default_factory=dict)
    preempted: list[str] = field(default_factory=list)
    fits_without_preemption: int = 0

    @property
    def harmful(self) -> bool:
        """Whether fewer fit than required."""
        return self.fits < self.required

    def __str__(self) -> str:
        text = f"There is room for {'' if self.message else 'at least '}{counted(self.fits, f'more {self.unit}')}"
        if self.preempted:
            text += f" by preempting {counted(len(self.preempted), 'Pod')}, and for {self.fits_without_preemption:,} without"
        return text + (f"; {self.required:,} required." if self.harmful else ".")

    def sections(self) -> Sequence[Section]:
        """What runs out, and where the Pods go."""
        reasons: list[tuple[str, object]] = list(self.runs_out.items()) or ([(self.message, "all")] if self.message else [])
        return [
            Section(f"Why the next Pod of {self.stopped_at} does not fit", ("Reason", "Nodes"), reasons),
            Section("What fits", ("Workload", "Pods"), list(self.workloads.items()) if self.unit == "set" else []),
            Section("Where", ("Node", "Pods"), list(self.nodes.items())),
            Section("Preempted", ("Pod",), [(pod,) for pod in self.preempted]),
        ]


def capacity(
    cluster: Cluster, *sources: Source, at_least: int | None = None, limit: int = PODS_MAX, progress: Progress | None = None
) -> Capacity:
    """Count how many more of a Pod, a workload or a mix fit into a copy of the cluster.

    Args:
        cluster: It stays unchanged.
        sources: Manifests, as for ``Cluster.apply``. Objects other than Pods and replicated workloads are applied once.
        at_least: How many must fit for the result not to be harmful; by default what the manifests ask for.
        limit: Stop after this many Pods.
        progress: Called with a line of text from time to time.

    Raises:
        ValueError: The manifests are invalid, or have no Pod or workload.
    """
    if limit < 1:
        raise ValueError(f"limit is {limit}; expected 1 or more")
    manifest = read_manifest(*sources)

    def experiment(show: Progress) -> Capacity:
        demand = as_simulated(cluster, manifest)
        shapes = prepare_shapes(cluster, demand.manifest)
        settle(cluster, LEAD_IN)
        unit, required = ("set", 1) if len(shapes) > 1 else ("Pod", shapes[0].replicas)
        answer = Capacity(unit=unit, required=required if at_least is None else at_least)
        others, filler = competing(cluster), _Filler(cluster, answer, show)
        filler.fill(shapes, limit)
        answer.warnings = [*demand.warnings, *(autoscaler_caveat(cluster) if answer.harmful else ())]
        asked = {shape.workload for shape in shapes}
        dumped = {name: pod for pod in filler.existing if (name := workload_of(cluster, pod)) in asked}
        others += [namespace_of(shape.pod) for shape in shapes if shape.workload not in dumped]
        others += map(name_of, cluster.objects("nodes"))
        add_warnings(answer, cluster, [*dumped.values(), *filler.last.values()], ("ResourceQuota", "LimitRange"), others)
        return answer

    return on_copy(cluster, experiment, progress)


class _Filler:
    """Creates copies of Pods until one does not fit, and records the counts in the answer."""

    def __init__(self, cluster: Cluster, answer: Capacity, show: Progress) -> None:
        self._cluster = cluster
        self._answer = answer
        self._show = show
        self._numbers = count(1)
        self.existing = [pod for pod in cluster.objects("pods") if is_active(pod) and node_of(pod)]
        self._placed: list[tuple[Shape, Object]] = []
        self._has_preempted = False
        self.last: dict[str, Object] = {}  # the last copy of each workload

    def fill(self, shapes: Sequence[Shape], limit: int) -> None:
        answer = self._answer
        while len(self._placed) < limit:
            placed = list(self._place_set(shapes, limit))
            if len(placed) < (sum(shape.replicas for shape in shapes) if len(shapes) > 1 else 1):
                break
            self._placed += placed
            answer.fits += 1
            answer.fits_without_preemption += not self._has_preempted
        answer.nodes = dict(Counter(sorted(node_of(pod) for _, pod in self._placed)).most_common())
        answer.workloads = dict(Counter(shape.workload for shape, _ in self._placed))
        answer.preempted = [key_of(pod) for pod in self.existing if self._has_preempted and self._is_gone(pod)]
        reasons = re.split(r"\.(?: |$)", answer.message.partition("nodes are available: ")[2])[0]
        counts = {reason: int(nodes) for nodes, reason in re.findall(r"(?:^|, )(\d+) (.*?)(?=, \d+ |$)", reasons)}
        answer.runs_out = dict(Counter(counts).most_common())

    def _place_set(self, shapes: Sequence[Shape], limit: int) -> Iterator[tuple[Shape, Object]]:
        """Place the Pods of one unit, and stop at the first that does not fit."""
        own: list[tuple[Shape, Object]] = []
        for shape in (each for each in shapes for _ in range(min(each.replicas, limit) if len(shapes) > 1 else 1)):
            try:
                pod, preempts = self._outcome(self._create(shape))
                message = "" if node_of(pod) else why_pending(pod)
            except ApiError as error:
                if error.code != 403 or "exceeded quota" not in error.message:
                    raise ValueError(f"{shape.workload}: {error.message}") from None
                message, preempts = error.message, False
            if preempts and len(shapes) > 1 and any(self._is_gone(other) for _, other in (*self._placed, *own)):
                message = "the Pod fits only by preempting another Pod of the mix"
            if message:
                self._answer.message, self._answer.stopped_at = message, shape.workload
                return
            self._has_preempted |= preempts
            own.append((shape, pod))
            yield shape, pod

    def _create(self, shape: Shape) -> Object:
        number, call = next(self._numbers), self._cluster.apiserver.call
        if number % PROGRESS_PODS == 0:
            self._show(f"{number:,} Pods fit so far")
        name, namespace = f"{name_of(shape.pod)[:40].rstrip('.-')}-capacity-{number}", namespace_of(shape.pod)
        pod = with_metadata(shape.pod, name=name)
        for claim in shape.claims:
            call(create(CLAIMS, namespace, {"metadata": {"name": f"{name_of(claim)}-{name}"}, "spec": claim["spec"]}))
            volumes = [each for each in pod["spec"].get("volumes", ()) if each["name"] != name_of(claim)]
            volumes.append({"name": name_of(claim), "persistentVolumeClaim": {"claimName": f"{name_of(claim)}-{name}"}})
            pod["spec"] = {**pod["spec"], "volumes": volumes}
        created: Object = call(create("pods", namespace, pod))
        self.last[shape.workload] = created
        return created

    def _outcome(self, pod: Object) -> tuple[Object, bool]:
        """Run until a Pod is bound or refused for good; return it, and whether it preempted others."""
        kernel, peek = self._cluster.kernel, self._cluster.apiserver.peek
        deadline_ns, preempts = kernel.now_ns + PATIENCE_NS, False
        has_claims = bool(claims_of_pod(pod) or pod["spec"].get("resourceClaims"))
        while not node_of(pod) and not self._cluster.converged and kernel.now_ns < deadline_ns:
            kernel.run_due(kernel.next_time())
            pod = peek("pods", namespace_of(pod), name_of(pod)) or pod
            preempts |= status_of(pod, "PodScheduled") == "False" and "nominatedNodeName" in pod["status"]
            if status_of(pod, "PodScheduled") == "False" and not preempts and not has_claims:
                break
        return pod, preempts

    def _is_gone(self, pod: Object) -> bool:
        now = self._cluster.apiserver.peek("pods", namespace_of(pod), name_of(pod))
        return now is None or uid_of(now) != uid_of(pod) or "deletionTimestamp" in now["metadata"]
