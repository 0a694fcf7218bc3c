"""Build the Pods and PodGroups for the replay of a trace.

Pods and jobs are identified by their index in the trace. An interrupted Pod is created again, and each such *attempt* has its own name, run
time and deadline. The last two come from ``Progress``, the record of the work that each job has done.
"""

from functools import cached_property
from itertools import count

from kubesim._core.replay.progress import ENDLESS_NS, Progress
from kubesim.api.gpus import devices_annotation
from kubesim.api.meta import with_annotations, with_metadata
from kubesim.api.resources import CPU, MEMORY
from kubesim.api.segments import SEGMENT_LABEL, Segment, Topology
from kubesim.kernel.time import SECOND, format_duration, format_time
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME, PodRequests
from kubesim.types import Object
from kubesim.workload.traces.topologies import job_topology
from kubesim.workload.traces.trace import NEVER, RUN_FOR, Trace

TIME_LIMIT = "kubesim.dev/time-limit"  # the annotation that shows a job's time limit to plugins and policies; it has no effect
NAME_STEM_MAX = 220  # leaves room for the suffix of an attempt within the 253 characters of a name
# The defaults that an apiserver would add to a Pod's spec, limited to those that a scheduler plugin may read.
SPEC_DEFAULTS = {
    "schedulerName": DEFAULT_SCHEDULER_NAME,
    "priority": 0,
    "preemptionPolicy": "PreemptLowerPriority",
    "serviceAccountName": "default",
    "tolerations": [
        {"key": f"node.kubernetes.io/{name}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
        for name in ("not-ready", "unreachable")
    ],
}


class TracePods:
    """Builds objects on demand. The objects share nested dicts, so they are read-only.

    ``origin_ns`` is the time on the simulation's clock at which the trace starts. An object is that of the Pod's latest attempt.
    """

    def __init__(self, trace: Trace, origin_ns: int, progress: Progress) -> None:
        self._trace = trace
        self._origin_ns = origin_ns
        self._progress = progress

    def group_name(self, job: int) -> str:
        return f"gang-{job}"

    def group(self, job: int, api_version: str) -> Object:
        """Return the PodGroup of a gang. Since v1beta1 it must have the priority of its Pods."""
        metadata = {"name": self.group_name(job), "namespace": self._trace.templates[self._trace.template_J[job]].namespace}
        spec = {"schedulingPolicy": {"gang": {"minCount": int(self._trace.size_J[job])}}}
        if not api_version.endswith("v1alpha2"):
            first_pod = self._trace.pod(int(self._trace.first_pod_J[job]))
            spec |= {name: value for name, value in first_pod["spec"].items() if name == "priorityClassName"}
        return {"apiVersion": api_version, "kind": "PodGroup", "metadata": metadata, "spec": spec}

    def submitted_object(self, pod: int) -> Object:
        """Return a Pod as it is sent to an apiserver."""
        obj = self._trace.pod(pod)
        job = self._trace.job_P[pod]
        if self._trace.has_group_J[job]:
            obj = {**obj, "spec": {**obj["spec"], "schedulingGroup": {"podGroupName": self.group_name(job)}}}
        run_ns, limit_ns = self._progress.planned_ns(self._progress.unit_of(pod))
        if limit_ns < run_ns:  # the job reaches its time limit before its work is done
            obj = {**obj, "spec": {**obj["spec"], "activeDeadlineSeconds": _whole_seconds(limit_ns)}}
        if (job_limit_ns := int(self._trace.time_limit_ns_J[job])) != NEVER:
            obj = with_annotations(obj, {TIME_LIMIT: f"{_whole_seconds(job_limit_ns)}s"})
        # The annotation RUN_FOR tells the simulated kubelet how long the Pod's containers run. The trace's Pod has the job's duration
        # there, or no annotation if the job never ends. This attempt may need another time, for example if it resumes from a checkpoint.
        if self._trace.duration_ns_J[job] not in (run_ns, NEVER):
            obj = with_annotations(obj, {RUN_FOR: "never" if run_ns == ENDLESS_NS else format_duration(run_ns)})
        if SEGMENT_LABEL in obj["metadata"].get("labels", ()) and (topology := job_topology(self._trace, job)):
            obj = with_annotations(obj, self._segment(pod, topology).annotation())
        if self._progress.attempt_count(pod) > 1:
            obj = with_metadata(obj, name=self.name(pod))
        return obj

    def _segment(self, pod: int, topology: Topology) -> Segment:
        job = self._trace.job_P[pod]
        first_pod = int(self._trace.first_pod_J[job])
        pod_count = int(self._trace.size_J[job])
        size = topology.segment_size_for(pod_count)
        return Segment(self._progress.attempt_count(pod), (pod - first_pod) // size, pod_count // size, size)

    # A replay can also run with only a scheduler and no apiserver. The scheduler's records of a Pod (``PodInfo``) and of its parsed spec
    # (``PodFacts``) then load their fields lazily through the methods below.

    def stored_object(self, pod: int, uid: str) -> Object:
        """Return a new Pod as an apiserver would store it: with a uid, a creation timestamp, defaults and a Pending status."""
        obj = self.submitted_object(pod)
        arrival = format_time(self._origin_ns + int(self._trace.arrival_ns_J[self._trace.job_P[pod]]))
        metadata = {**obj["metadata"], "uid": uid, "creationTimestamp": arrival}
        return {**obj, "metadata": metadata, "spec": {**SPEC_DEFAULTS, **obj["spec"]}, "status": status_of(started=-1)}

    def object_of(self, info: PodInfo) -> Object:
        """Build the Pod object for a scheduler record, with its node, GPUs, nominated node and start time."""
        obj = self.stored_object(info.index, info.uid)
        obj["status"] = status_of(info.start_seconds)
        if info.nominated_node:
            obj["status"]["nominatedNodeName"] = info.nominated_node
        if info.node_name:
            obj["spec"]["nodeName"] = info.node_name
        # ``info.gpus`` is None, or (the indices of the Pod's GPUs, the thousandths that it uses of each).
        return with_annotations(obj, devices_annotation(info.gpus[0])) if info.gpus else obj

    def name(self, pod: int) -> str:
        """Return the name of a Pod's latest attempt, such as ``train-attempt-2``.

        Each attempt has its own name. kube-scheduler deletes its victims by name, so a late deletion could otherwise hit the next attempt.
        """
        # If an allocator resizes jobs, one index serves several jobs in turn, so its name cannot be cached. Only then is ``inelastic``
        # set, to the original trace.
        name = self._names[pod] if self._trace.inelastic is None else self._trace.pod_name(pod)
        attempt = self._progress.attempt_count(pod)
        if attempt <= 1:
            return name
        stem = name if len(name) <= NAME_STEM_MAX else f"{name[:NAME_STEM_MAX].rstrip('.')}-{pod}"
        return f"{stem}{self._attempt_marker}{attempt}"

    @cached_property
    def _names(self) -> list[str]:
        return self._trace.pod_names()

    @cached_property
    def _attempt_marker(self) -> str:
        """The text before an attempt's number, normally "-attempt-". It occurs in no name of the trace, so no two names collide."""
        all_names = " ".join(self._names)
        markers = (f"-attempt{number or ''}-" for number in count())
        return next(marker for marker in markers if marker not in all_names)

    def spec(self, pod: int) -> Object:
        """Return the spec of a pending Pod."""
        return {**SPEC_DEFAULTS, **self.submitted_object(pod)["spec"]}

    def requests(self, pod: int) -> PodRequests:
        """Return a Pod's resource requests in the scheduler's form."""
        amounts = self._trace.requests_PR[pod].tolist()
        amount_by_resource = {name: amount for name, amount in zip(self._trace.resources, amounts) if amount or name in (CPU, MEMORY)}
        cpu_and_memory = (amounts[0], amounts[1])  # always the first two resources; the scoring plugins use these amounts
        return PodRequests(amount_by_resource, nonzero_used=cpu_and_memory, nonzero_scored=cpu_and_memory)


def _whole_seconds(limit_ns: int) -> int:
    """Round a time limit up, as ``activeDeadlineSeconds`` needs it."""
    return max(-(-limit_ns // SECOND), 1)


def status_of(started: int) -> Object:
    """Return the status of a Pod that started at the Unix time ``started``, in seconds. A negative value means that it is pending."""
    return {"phase": "Pending"} if started < 0 else {"phase": "Running", "startTime": format_time(started * SECOND)}


def prerequisites(trace: Trace) -> list[Object]:
    """Return the priority classes, namespaces and service accounts without which an apiserver refuses the Pods."""
    specs = [template.spec for template in trace.templates if {"priorityClassName", "priority"} <= template.spec.keys()]
    values = {spec["priorityClassName"]: spec["priority"] for spec in specs}
    objects = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        for name, value in values.items()
    ]
    for name in dict.fromkeys(template.namespace for template in trace.templates):
        objects.append({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        objects.append({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": name}})
    return objects
