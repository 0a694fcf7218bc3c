"""Repeat the causes of a ``Recording`` in a simulated cluster.

A *cause* is a recorded change that no simulated component would make, such as a new Deployment or the failure of a node. Each is scheduled
at its recorded time, moved a little by the seed. The simulated Pods take as long to start, work and stop as the recorded ones did. In this
file, ``live`` is the simulated cluster's current version of the object that a cause concerns, or None.
"""

from collections.abc import Callable
from functools import partial

from kubesim._core.observe.tally import is_removal
from kubesim.api.errors import ApiError
from kubesim.api.meta import key, labels_of, name_of, namespace_of, with_field, without_field
from kubesim.api.node_template import permanent_taints
from kubesim.api.problems import Problem
from kubesim.apiserver.requests import Request
from kubesim.cluster.cluster import Cluster
from kubesim.cluster.draining import RETRY_NS, is_daemon_or_mirror
from kubesim.kernel.durations import Nanoseconds
from kubesim.snapshot.owners import creation_time, filter_active
from kubesim.snapshot.replacer import ASSIGNED_FIELDS, without_label_key_terms
from kubesim.snapshot.start_ups import workload_key
from kubesim.studies import rescheduling
from kubesim.studies.recording.causes import DRAIN, EVICT, FAIL, KILL, RESTORE, Cause
from kubesim.studies.recording.events import CREATE, DELETE, UPDATE
from kubesim.studies.recording.history import History, Measures
from kubesim.studies.recording.notes import Notes
from kubesim.studies.recording.pod_runs import RecordedBehaviours
from kubesim.studies.recording.recorded import Recording
from kubesim.types import Object
from kubesim.workload.exported import SERVER_FIELDS, without, without_assigned_fields

TAINTS = ("spec", "taints")
RECREATED = ("jobs.batch", "pods", "deployments.apps", "statefulsets.apps", "daemonsets.apps")  # a creation replaces one of the same name


class Playback:
    """Schedules a recording's causes in a cluster that has started from its dump."""

    def __init__(self, cluster: Cluster, recording: Recording) -> None:
        self.recording = recording
        self._cluster = cluster
        rescheduling.release(cluster)  # lets the Pods be scheduled whose node ``resizing.py`` has taken away
        self._history = History(cluster.config.start_ns, cluster.objects("pods"), cluster.objects("nodes"))
        self._notes = Notes()
        cluster.apiserver.audit.append(self._on_write)
        # The recorded behaviours come first. The start-up times that are learned from the dump then apply only to Pods without one.
        cluster.parts.kubelets.behaviour_overrides.insert(0, RecordedBehaviours(recording.runs))
        cluster.parts.kubelets.refresh_behaviours(lambda metadata: True)  # also for the dump's Pods, which run already
        for time_ns, cause in zip(self._noisy_times_ns(), recording.causes):
            if cause.by_autoscaler and cluster.autoscaler is not None:
                self._notes.add("the simulated autoscaler decides in place of the recorded launches and removals of", cause.name)
            else:
                self._at(time_ns, cause)

    def _noisy_times_ns(self) -> list[int]:
        """Return the times of the causes, each moved at random by up to the recording's noise.

        Whether a Pod ends just before or just after the next one arrives can change all later waits, and the simulation's own randomness
        does not vary that. The moved times are sorted, so that the causes keep their order. A cause whose time was only inferred, such as
        a node's failure, is then moved again by its own noise, and may pass others.
        """
        recording = self.recording
        stream = self._cluster.kernel.rng("recording")

        def moved_ns(time_ns: int, noise_ns: int) -> int:
            shift_ns_max = min(noise_ns, recording.end_ns - time_ns)  # no cause may move past the end of the recording
            return time_ns + round((2 * stream.uniform() - 1) * shift_ns_max)

        times_ns = sorted(moved_ns(cause.time_ns, recording.noise_ns) for cause in recording.causes)
        return [moved_ns(time_ns, cause.noise_ns) for time_ns, cause in zip(times_ns, recording.causes)]

    def run(self, progress: Callable[[], object] | None) -> None:
        """Run to the end of the recording."""
        self._cluster.run_for(Nanoseconds(max(self.recording.end_ns - self._cluster.kernel.now_ns, 0)), progress)

    def measures(self) -> Measures:
        """Measure the run like the recording."""
        end_ns = self.recording.end_ns
        measures = self._history.measures(end_ns, self._horizon_ns)
        return measures if self._cluster.kernel.now_ns >= end_ns else dict.fromkeys(measures)  # a shorter run cannot be compared

    @property
    def _horizon_ns(self) -> int:
        """Until when waits count. If recorded Pods still waited when the log ended, the simulated waits are cut off there too."""
        return self.recording.end_ns if self.recording.is_cut_off else self._cluster.kernel.now_ns

    def warnings(self) -> list[Problem]:
        """Return what could not be replayed as it was recorded."""
        texts = self.recording.notes.warnings() + self._notes.warnings()
        if self._cluster.kernel.now_ns < self.recording.end_ns:
            texts.append("the run ends before the recording, so it cannot be checked against it")
        elif self._history.waiting(self._horizon_ns):
            texts.append("Pods are still waiting at the end, so the mean waits are lower bounds")
        return [Problem("changes", text) for text in texts]

    def _on_write(self, time_ns: int, request: Request, obj: Object, revision: int) -> None:
        """Follow the simulated Pods and nodes. The apiserver calls this after every write."""
        if request.resource == "pods":
            self._history.on_pod(time_ns, obj, is_removal(request, obj, revision))
        elif request.resource == "nodes":
            self._history.on_node(time_ns, name_of(obj), is_removal(request, obj, revision))

    def _at(self, time_ns: int, cause: Cause) -> None:
        """Schedule a cause for an absolute time, or for now if that has passed."""
        self._cluster.at(Nanoseconds(max(time_ns - self._cluster.kernel.now_ns, 0)), partial(self._play, cause))

    def _play(self, cause: Cause, cluster: Cluster) -> None:
        """Carry out one cause. If the simulation refuses it, add a warning."""
        live = cluster.apiserver.peek(cause.resource, cause.namespace, cause.name)
        subject = f"{cause.resource} {key(cause.namespace, cause.name)}"
        try:
            if cause.verb == CREATE:
                self._create(cause, live)
            elif cause.verb in (EVICT, KILL):
                self._remove_pod(cause, live)
            elif live is not None:
                self._change(cause, live)
            elif cause.verb not in (DELETE, DRAIN):
                self._notes.add("changes are left out, since the simulation lacks", subject)
        except (ApiError, ValueError) as error:
            self._notes.add("the simulation refused changes", f"{subject} ({getattr(error, 'message', error)})")

    def _change(self, cause: Cause, live: Object) -> None:
        """Update or delete an object that exists, or drain, fail or restore a node."""
        if cause.verb == UPDATE:
            self._update(cause, live)
        elif cause.verb == DRAIN:
            self._drain(cause, live)
        elif cause.resource == "nodes":
            methods = {FAIL: "fail_node", RESTORE: "restore_node", DELETE: "remove_node"}
            getattr(self._cluster, methods[cause.verb])(cause.name)
        else:
            self._cluster.delete(cause.resource, cause.name, cause.namespace, **cause.delete_options)

    def _create(self, cause: Cause, live: Object | None) -> None:
        """Create an object. If one of its name exists, a workload or a Pod is deleted first, and any other only gets the new labels."""
        cluster = self._cluster
        if live is not None and cause.resource not in RECREATED:
            # The dump may have a placeholder of this name, or a simulated controller may have just made the object too.
            labels = {**labels_of(live), **labels_of(cause.obj)}
            cluster.patch(cause.resource, cause.name, {"metadata": {"labels": labels}}, cause.namespace, "merge")
            return
        if live is not None:
            if cause.resource == "jobs.batch" and live["status"].get("active"):
                self._notes.add("Jobs are cut short, since the recording uses their name again", key(cause.namespace, cause.name))
            cluster.delete(cause.resource, cause.name, cause.namespace, gracePeriodSeconds=0)
        if cause.resource == "nodes":
            cluster.add_nodes([_as_new_node(cause.obj)])
        else:
            cluster._call("create", cause.resource, cause.namespace, obj=_as_submitted(cause))

    def _update(self, cause: Cause, live: Object) -> None:
        """Write the cause's fields into the object. A change of the status, which only nodes have, takes a second request."""
        new = live
        for path, value in cause.fields.items():
            if path == TAINTS:  # keep the simulated taints that follow from the node's conditions
                temporary = [each for each in live["spec"].get("taints", ()) if each not in permanent_taints(live)]
                value = [*(value or ()), *temporary]  # type: ignore[misc]
            new = without_field(new, path) if value is None else with_field(new, path, value)
        stored = self._cluster._call("update", cause.resource, cause.namespace, cause.name, obj=new)
        if new.get("status") != live.get("status"):
            self._cluster._call("update", cause.resource, "", cause.name, obj={**stored, "status": new["status"]}, subresource="status")

    def _drain(self, cause: Cause, node: Object) -> None:
        """Evict the node's Pods, and try the refused ones again for as long as it is cordoned."""
        if not node["spec"].get("unschedulable"):
            return
        pods = [pod for pod in self._cluster.objects("pods") if pod["spec"].get("nodeName") == cause.name]
        is_done = True
        for pod in filter_active(pods):
            if is_daemon_or_mirror(pod):
                continue
            try:
                self._cluster.evict(name_of(pod), namespace_of(pod))
            except ApiError:
                is_done = False
        if not is_done and self._cluster.kernel.now_ns < self.recording.end_ns:
            self._at(self._cluster.kernel.now_ns + RETRY_NS, cause)

    def _remove_pod(self, cause: Cause, live: Object | None) -> None:
        """Evict or delete the Pod of that name, or else the oldest of its workload."""
        pod = live
        if pod is None:
            siblings = [each for each in self._cluster.apiserver.peek_all("pods", cause.namespace) if workload_key(each) == cause.workload]
            pod = min(filter_active(siblings), key=creation_time, default=None)
        if pod is None:
            return
        if cause.verb == KILL:
            self._cluster.delete("pods", name_of(pod), cause.namespace, **cause.delete_options)
        else:
            self._cluster.evict(name_of(pod), cause.namespace)


def _as_submitted(cause: Cause) -> Object:
    """Return a creation's object without what the real cluster has assigned, such as the uid, the node, the volume and the status.

    ``without(obj, SECTION, keys)`` drops keys from a section of an object, or from its top level if SECTION is "".
    """
    obj = without_assigned_fields(cause.obj, lambda kind, name: False)  # no recorded node or volume exists here
    obj = without(obj, "metadata", {*SERVER_FIELDS, "finalizers"})
    if cause.resource == "pods":
        spec = without_label_key_terms(without(obj["spec"], "", ASSIGNED_FIELDS))
        # A Pod that has a node but no conditions yet got that node from its creator, and not from the scheduler.
        if "nodeName" in cause.obj["spec"] and not cause.obj.get("status", {}).get("conditions"):
            spec["nodeName"] = cause.obj["spec"]["nodeName"]
        obj = {**obj, "spec": spec}
    return without(obj, "", ("status",))


def _as_new_node(node: Object) -> Object:
    """Return what a simulated kubelet needs to register a recorded node: its labels, taints, cordon and resources."""
    spec = {"taints": permanent_taints(node), "unschedulable": bool(node.get("spec", {}).get("unschedulable"))}
    status = {name: node["status"][name] for name in ("capacity", "allocatable") if name in node.get("status", ())}
    metadata = {"name": name_of(node), "labels": dict(labels_of(node))}
    return {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "spec": spec, "status": status}
