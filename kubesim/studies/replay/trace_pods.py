"""Build the Pods and PodGroups for the replay of a trace (a recorded list of batch jobs), and track how long each Pod has left to run.

A trace stores its jobs as numpy arrays, and Pods and jobs are identified by their indices in them. An *attempt* is one creation of a Pod;
an interrupted Pod is created again. A *gang* is a job whose Pods must be scheduled together. ``NEVER`` stands for a duration without end,
or for a time limit that does not exist.

The suffix of an array names its axes: ``_J`` has an entry per job, ``_P`` per Pod, and ``_PR`` per Pod and resource. ``trace.size_J``
is each job's number of Pods.
"""

from functools import cached_property
from typing import Any

import numpy as np

from kubesim.api.gpus import devices_annotation
from kubesim.api.meta import with_annotations
from kubesim.api.resources import CPU, MEMORY
from kubesim.kernel.time import SECOND, format_duration, format_time
from kubesim.scheduler import PodInfo
from kubesim.scheduler.state import DEFAULT_SCHEDULER_NAME, PodRequests
from kubesim.types import Object
from kubesim.workload.traces.trace import NEVER, RUN_FOR, Trace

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

    ``origin_ns`` is the time on the simulation's clock at which the trace starts.

    Attributes:
        endless: The Pods whose future attempts run forever, so that the replay does not wait for them.
    """

    def __init__(self, trace: Trace, origin_ns: int) -> None:
        self._trace, self._origin_ns = trace, origin_ns
        self.endless: set[int] = set()

    @cached_property
    def deadline_ns_J(self) -> Any:
        """Each job's time limit, rounded up to whole seconds for ``activeDeadlineSeconds``; NEVER if the job ends within it."""
        limit_ns_J, duration_ns_J = self._trace.time_limit_ns_J, self._trace.duration_ns_J
        rounded_ns_J = np.maximum(-(-limit_ns_J // SECOND), 1) * SECOND  # -(-a // b) divides and rounds up
        exceeds_limit_J = (rounded_ns_J < duration_ns_J) | (duration_ns_J == NEVER)
        return np.where((limit_ns_J != NEVER) & exceeds_limit_J, rounded_ns_J, NEVER)

    @cached_property
    def duration_ns_J(self) -> Any:
        """Each job's duration. A never-ending job with a deadline gets one just past it, so that the replay waits for the deadline."""
        ends_only_by_deadline_J = (self._trace.duration_ns_J == NEVER) & (self.deadline_ns_J != NEVER)
        return np.where(ends_only_by_deadline_J, self.deadline_ns_J + SECOND, self._trace.duration_ns_J)

    @cached_property
    def work_ns_J(self) -> Any:
        """How long each job runs: until its deadline, or else for its duration."""
        return np.where(self.deadline_ns_J == NEVER, self.duration_ns_J, self.deadline_ns_J)

    @cached_property
    def duration_ns_P(self) -> Any:
        """The duration of each Pod's next attempt; ``resume_after`` changes it."""
        return np.repeat(self.duration_ns_J, self._trace.size_J)

    @cached_property
    def deadline_ns_P(self) -> Any:
        """The deadline of each Pod's next attempt, or NEVER."""
        return np.repeat(self.deadline_ns_J, self._trace.size_J)

    def resume_after(self, pods: range, done_ns: int) -> None:
        """Shorten the next attempt of ``pods``, which belong to one job, by the ``done_ns`` of work that they have completed."""
        job = self._trace.job_P.item(pods.start)
        span = slice(pods.start, pods.stop)
        duration_ns, deadline_ns = self.duration_ns_J.item(job), self.deadline_ns_J.item(job)
        if deadline_ns != NEVER:
            left_ns = max(-((done_ns - deadline_ns) // SECOND), 1) * SECOND  # rounded up to whole seconds
            self.deadline_ns_P[span] = left_ns
            self.duration_ns_P[span] = left_ns + duration_ns - deadline_ns
        elif duration_ns != NEVER:
            self.duration_ns_P[span] = duration_ns - done_ns

    def group_name(self, job: int) -> str:
        """Return the name of a gang's PodGroup."""
        return f"gang-{job}"

    def group(self, job: int) -> Object:
        """Return the PodGroup of a gang."""
        metadata = {"name": self.group_name(job), "namespace": self._trace.templates[self._trace.template_J[job]].namespace}
        spec = {"schedulingPolicy": {"gang": {"minCount": int(self._trace.size_J[job])}}}
        return {"apiVersion": "scheduling.k8s.io/v1alpha2", "kind": "PodGroup", "metadata": metadata, "spec": spec}

    def submitted_object(self, pod: int) -> Object:
        """Return a Pod as it is sent to an apiserver."""
        obj, job = self._trace.pod(pod), self._trace.job_P[pod]
        if self._trace.gang_J[job]:
            obj = {**obj, "spec": {**obj["spec"], "schedulingGroup": {"podGroupName": self.group_name(job)}}}
        deadline_ns = int(self.deadline_ns_P[pod])
        if deadline_ns != NEVER:
            obj = {**obj, "spec": {**obj["spec"], "activeDeadlineSeconds": deadline_ns // SECOND}}
        # The annotation RUN_FOR tells the simulated kubelet how long the Pod's containers run.
        duration_ns = int(self.duration_ns_P[pod])
        if duration_ns != self._trace.duration_ns_J[job]:
            obj = with_annotations(obj, {RUN_FOR: format_duration(duration_ns)})
        if pod in self.endless:
            obj = with_annotations(obj, {RUN_FOR: "never"})
        return obj

    # A replay can also run with only a scheduler and no apiserver. The scheduler's records of a Pod (``PodInfo``) and of its parsed spec
    # (``PodFacts``) then load their fields lazily through the methods below.

    def stored_object(self, pod: int, uid: str) -> Object:
        """Return a new Pod as an apiserver would store it: with a uid, a creation timestamp, defaults and a Pending status."""
        obj = self.submitted_object(pod)
        arrival = format_time(self._origin_ns + int(self._trace.arrival_ns_P[pod]))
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
        """Return the name of a Pod."""
        return self._names[pod]

    @cached_property
    def _names(self) -> list[str]:
        return self._trace.pod_names()

    def spec(self, pod: int) -> Object:
        """Return the spec of a pending Pod."""
        return {**SPEC_DEFAULTS, **self.submitted_object(pod)["spec"]}

    def requests(self, pod: int) -> PodRequests:
        """Return a Pod's resource requests in the scheduler's form."""
        amounts = self._trace.requests_PR[pod].tolist()
        amount_by_resource = {name: amount for name, amount in zip(self._trace.resources, amounts) if amount or name in (CPU, MEMORY)}
        cpu_and_memory = (amounts[0], amounts[1])  # the amounts that the scoring plugins use
        return PodRequests(amount_by_resource, nonzero_used=cpu_and_memory, nonzero_scored=cpu_and_memory)


def status_of(started: int) -> Object:
    """Return the status of a Pod that started at the Unix time ``started``, in seconds. A negative value means that it is pending."""
    return {"phase": "Pending"} if started < 0 else {"phase": "Running", "startTime": format_time(started * SECOND)}


def prerequisites(trace: Trace) -> list[Object]:
    """Return the priority classes, namespaces and service accounts without which an apiserver refuses the Pods."""
    specs = [template.spec for template in trace.templates if {"priorityClassName", "priority"} <= template.spec.keys()]
    objects = [
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, "value": value}
        for name, value in {spec["priorityClassName"]: spec["priority"] for spec in specs}.items()
    ]
    for name in dict.fromkeys(template.namespace for template in trace.templates):
        objects.append({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
        objects.append({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": name}})
    return objects
