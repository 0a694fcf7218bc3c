"""Find the *causes* in a recording of a real cluster: the changes that a replay must make, because no simulated component would make them.

A recording is a dump of the cluster, followed by a log of writes (an audit log or watch events). A cause is a new or changed spec, a
deletion, a drain or a node's failure. Everything else is an *effect*, such as the Pods that a ReplicaSet creates, and is left to the
simulated controllers.

Changes are found by comparing each object with its previous version, and not by who wrote them. So this also works for watch events, and
for logs in which all clients have the same user name.

A simulated Pod has another name and node than its recorded counterpart. So the eviction or deletion of a workload's Pod is replayed as that
of any Pod of the workload, and the evictions from a cordoned node are replayed as one drain of that node.

``CauseFinder.add`` passes each write to a handler. ``_on_pod`` follows Pods, ``_on_scale`` takes writes to the scale subresource, and
``_on_object`` takes all others. It passes them on to ``_on_deletion``, or to ``_on_version`` and for a node also to ``_on_node``.

``Notes`` collects warnings about what cannot be replayed: ``GAP`` for a write that the log has missed, and ``BODILESS`` for one that was
logged without its object.
"""

import re
from dataclasses import dataclass, field, replace

from kubesim.api.conditions import is_true, status_of
from kubesim.api.documents import value_at
from kubesim.api.kinds import KINDS
from kubesim.api.meta import controller_of, generation_of, key, split_key, uid_of, with_field
from kubesim.api.patch.strategic import apply_strategic_patch
from kubesim.api.resources import pod_requests
from kubesim.kernel.time import SECOND, parse_time
from kubesim.snapshot.model import Snapshot
from kubesim.snapshot.pod_mutations import DumpedWorkload
from kubesim.snapshot.start_ups import Workload
from kubesim.studies.recording.changes import (
    CONDITIONS,
    TEMPLATE,
    Fields,
    UnreplayedChanges,
    changed_fields,
    completed,
    has_autoscaler_taint,
    is_cordoned,
    is_effect,
    redacted,
)
from kubesim.studies.recording.events import CREATE, DELETE, PLAYED, UPDATE, Identity, Write
from kubesim.studies.recording.history import STATUS_LAG_NS, History, PodLifecycle
from kubesim.studies.recording.notes import BODILESS, GAP, Notes
from kubesim.types import Object

# The verbs that a cause can have besides create, update and delete.
DRAIN, FAIL, RESTORE = "drain", "fail", "restore"  # of a node
EVICT, KILL = "evict", "kill"  # of a workload's Pod; "kill" is its deletion by a user
NODE_AUTOSCALER = re.compile(r"cluster-autoscaler|karpenter")
# How long before it is marked Unknown a node has failed, and how uncertain that is. The mark comes 50 to 60 s after the last heartbeat, and
# the failure up to 10 s after that heartbeat.
DETECTION_NS = 52 * SECOND
DETECTION_NOISE_NS = 7 * SECOND


@dataclass(slots=True)
class Cause:
    """One change to replay: a creation with its ``obj``, an update of ``fields``, or an action on a node or on a Pod of ``workload``.

    ``by_autoscaler`` marks a node autoscaler's action. It is left out if the replay simulates an autoscaler, which then decides itself.
    """

    time_ns: int
    verb: str
    resource: str
    namespace: str
    name: str
    obj: Object = field(default_factory=dict)
    fields: Fields = field(default_factory=dict)
    workload: Workload | None = None
    by_autoscaler: bool = False
    noise_ns: int = 0  # how far its time is uncertain, if it is only inferred
    delete_options: Object = field(default_factory=dict)


class CauseFinder:
    """Takes the writes that followed a dump, in order, and collects the ``causes`` and the ``history``."""

    def __init__(self, snapshot: Snapshot, notes: Notes) -> None:
        self.causes: list[Cause] = []
        self.history = History(snapshot.now_ns, snapshot.all("pods"), snapshot.all("nodes"))
        self.resources_with_objects: set[str] = set()  # the played resources of which some write was logged with its object
        self._snapshot = snapshot
        self._notes = notes
        self._unreplayed = UnreplayedChanges(snapshot, notes)
        self._latest: dict[Identity, Object | None] = {}  # the last version of each written object, or None once it is being deleted
        self._deleted_uids: set[str] = set()  # the objects whose deletion has begun; their later writes give no cause
        self._effect_uids: set[str] = set()  # the objects that first appeared as effects; they stay effects if they lose their owner
        dumped_pods = snapshot.objects.get("pods", {})  # by "namespace/name", as are the next two
        self._lifecycles = {name: self.history.pods[uid_of(pod)] for name, pod in dumped_pods.items()}
        self._simulated_pods = {name for name, pod in dumped_pods.items() if is_effect(pod)}  # those that a simulated controller makes
        self._new_templates: dict[Workload, Cause] = {}  # the cause that gave a workload a new template, until a Pod of that is seen
        self._booting: dict[str, Cause] = {}  # the creation of each node that has not been ready yet
        self._draining: set[str] = set()  # the cordoned nodes whose drain is among the causes
        self._owners: set[tuple[Workload, Workload]] = set()  # the workload and the direct owner of each new Pod that is an effect

    def add(self, write: Write) -> None:
        """Take the next write, and pass it to the handler for its resource. ``PLAYED`` has the resources whose changes are replayed."""
        self._unreplayed.check(write)
        is_cleanup = not write.name and write.is_by_control_plane  # such as the deletion of all Pods in a deleted namespace
        if write.resource not in PLAYED or is_cleanup:
            return
        if write.obj is not None:
            self.resources_with_objects.add(write.resource)
        needs_object = write.verb != DELETE and write.subresource != "eviction"
        if not write.name or (needs_object and write.obj is None):
            self._notes.add(BODILESS, f"{write.resource}/{write.subresource}".rstrip("/"))
        elif write.resource == "pods":
            self._on_pod(write)
        elif write.subresource == "scale":
            self._on_scale(write)
        elif value_at(write.obj, "metadata.uid") or not write.subresource:
            self._on_object(write)
        elif write.resource == "nodes" and (node := self._previous(write.identity)):
            # Providers log only the patch of a kubelet's status update, so apply that to the previous version.
            node = with_field(node, ("metadata", "resourceVersion"), "")  # so that the result is not taken for an old version
            self._on_object(replace(write, obj=apply_strategic_patch(node, write.obj, KINDS.by_resource("nodes").schema)))

    def finish(self) -> None:
        """Warn of the workloads that are known only from their Pods. Call it last, since a Pod's event may precede its owner's."""
        identities = list(self._latest)
        for resource in PLAYED:
            identities += [(resource, *split_key(name)) for name in self._snapshot.objects.get(resource, ())]
        known = {(namespace, KINDS.by_resource(resource).kind, name) for resource, namespace, name in identities}
        # ``owners`` is a Pod's workload and its direct owner, such as a Deployment and a ReplicaSet. Either of them will do.
        unknown = {"/".join(owners[0]) for owners in self._owners if known.isdisjoint(owners)}
        self._notes.add("neither the dump nor the recording has these workloads, so their Pods are not replayed", *unknown)

    def _previous(self, identity: Identity) -> Object | None:
        """Return the last known version of an object, from the log or else from the dump."""
        return self._latest.get(identity, self._snapshot.get(*identity))

    def _cause(self, write: Write, verb: str) -> Cause:
        """Add a cause at the time of a write, and return it for the caller to complete."""
        self.causes.append(Cause(write.time_ns, verb, write.resource, write.namespace, write.name))
        return self.causes[-1]

    def _on_scale(self, write: Write) -> None:
        """Add an update of the replicas for a write to the scale subresource, unless it changes nothing, is outdated or scales an effect.

        Such a write lacks the scaled object, so its new version is made up here. That gets the next generation, as in the real cluster,
        or else ``_on_version`` would take the object's next change for a gap.
        """
        old = self._previous(write.identity)
        replicas = value_at(write.obj, "spec.replicas") or 0
        if old is None:
            self._notes.add(GAP, write.subject)
        elif old["spec"].get("replicas") != replicas and not _is_older(write.obj, old) and not is_effect(old):
            self._cause(write, UPDATE).fields = {("spec", "replicas"): replicas}
            new = with_field(old, ("spec", "replicas"), replicas)
            self._latest[write.identity] = with_field(new, ("metadata", "generation"), generation_of(old) + 1)

    def _on_object(self, write: Write) -> None:
        """Take a write of a whole object, or its deletion. Skip effects, outdated versions, and objects whose deletion was seen already."""
        old = self._previous(write.identity)
        known = write.obj or old  # a deletion may come without its object
        uid = value_at(known, "metadata.uid")
        is_deleted = write.verb == DELETE or bool(value_at(write.obj, "metadata.deletionTimestamp"))
        if write.resource == "nodes":
            # A node with a finalizer is gone only at the second write that shows its deletionTimestamp.
            is_removed = is_deleted and (write.verb == DELETE or uid in self._deleted_uids)
            self.history.on_node(write.time_ns, write.name, is_removed)
        if known is None or uid in self._deleted_uids or uid in self._effect_uids:
            return
        if is_effect(known):
            if old is None and uid:
                self._effect_uids.add(uid)
        elif is_deleted:
            self._on_deletion(write, old, known)
            if uid:
                self._deleted_uids.add(uid)
        elif old is None or not _is_older(write.obj, old):
            # An object with another uid is a new one under the same name.
            is_replacement = old is not None and uid not in (None, old["metadata"].get("uid", uid))
            self._on_version(write, None if is_replacement else old)

    def _on_deletion(self, write: Write, old: Object | None, last: Object) -> None:
        """Add the deletion of an object. ``old`` is its previous version, and ``last`` the version in this write if there is one."""
        self._latest[write.identity] = None
        # The clean-up of a finished Job or Pod is not replayed. If its work starts later in the replay, it would be cut short.
        if old is None or _has_finished(last) or _has_finished(old) or "ttl-after-finished" in write.actor:
            return
        cause = self._cause(write, DELETE)
        cause.by_autoscaler = write.resource == "nodes" and _concerns_autoscaler(write, last)
        cause.delete_options = {"propagationPolicy": _propagation_policy(write)}

    def _on_version(self, write: Write, old: Object | None) -> None:
        """Take a new object, or a new version of ``old``."""
        new = self._latest[write.identity] = completed(write)
        cause = None
        if old is None:
            cause = self._cause(write, CREATE)
            # An update of an unknown object means that the log lacks its creation. But GKE also logs a server-side apply that creates
            # the object as a patch, which shows in a fresh creationTimestamp.
            created = new["metadata"].get("creationTimestamp")
            is_young = created and write.time_ns - parse_time(created) <= STATUS_LAG_NS
            has_gap = write.verb != CREATE and not is_young
        else:
            has_gap = generation_of(new) > generation_of(old) + 1
            if fields := changed_fields(KINDS.by_resource(write.resource), old, new):
                cause = self._cause(write, UPDATE)
                cause.fields = fields
        if has_gap:
            self._notes.add(GAP, write.subject)
        if cause is not None and (old is None or TEMPLATE in cause.fields):
            # An update needs the whole object too, if it has a new template: ``_add_mutations_to_template`` completes that template
            # later, and recorded.py adds to the dump what it refers to.
            cause.obj = redacted(new)
            self._new_templates[write.namespace, new["kind"], write.name] = cause
        if write.resource == "nodes":
            self._on_node(write, old, new, cause)

    def _on_node(self, write: Write, old: Object | None, new: Object, cause: Cause | None) -> None:
        """Follow a node's boot, failures and recoveries. ``cause`` is the creation or update that this write has given, if any."""
        if cause is not None:
            # A kubelet registers its node, whoever has launched the machine. So each such node is taken for an autoscaler's, as
            # is any new node of a log that does not name its clients.
            is_launch = old is None and (not write.actor.strip() or write.is_by_control_plane)
            cause.by_autoscaler = is_launch or _concerns_autoscaler(write, new) or _concerns_autoscaler(write, old or new)
        if not is_cordoned(new):
            self._draining.discard(write.name)
        if old is None and cause is not None:
            self._booting[write.name] = cause
        if booting := self._booting.get(write.name):
            # A simulated node is ready at once. So the creation moves to the write at which the real node became ready, and absorbs the
            # updates up to then. The recorded node-hours count from that time too.
            booting.time_ns = self.history.node_starts_ns[write.name] = write.time_ns
            booting.obj = redacted(new)
            if cause is not None and cause is not booting:
                self.causes.pop()  # this write's update, which the creation now includes
            if is_true(new, "Ready"):
                del self._booting[write.name]
        elif old is not None and is_true(old, "Ready") != is_true(new, "Ready"):
            self._on_readiness_change(write, new)

    def _on_readiness_change(self, write: Write, node: Object) -> None:
        """Add the recovery of a node that has become ready again, or the failure of one that is no longer ready."""
        if is_true(node, "Ready"):
            self._cause(write, RESTORE)
            return
        failure = self._cause(write, FAIL)
        if status_of(node, "Ready") == "Unknown":  # it failed earlier, and has only now been noticed
            failure.time_ns -= DETECTION_NS
            failure.noise_ns = DETECTION_NOISE_NS
        # The node's new conditions are replayed too. The simulated heartbeats come at other times than the real ones, so the
        # simulated controller alone would notice the failure up to ten seconds late.
        detection = self._cause(write, UPDATE)
        detection.fields = {CONDITIONS: redacted(node)["status"].get("conditions")}
        failure.by_autoscaler = detection.by_autoscaler = _concerns_autoscaler(write, node)

    def _on_pod(self, write: Write) -> None:
        """Update a Pod's lifecycle. Add a cause if it was evicted or killed, or if no simulated controller would make this Pod."""
        name = key(write.namespace, write.name)
        obj = write.obj or {}
        lifecycle = self._lifecycles.get(name)

        # What was known before this write.
        was_evicted = lifecycle is not None and lifecycle.is_evicted
        was_leaving = lifecycle is None or bool(lifecycle.deleted_ns or lifecycle.ended_ns)

        # Update the lifecycle.
        is_whole = bool(value_at(obj, "metadata.uid") and value_at(obj, "spec.containers"))  # not just a patch, binding or eviction
        if is_whole:
            lifecycle = self._lifecycles[name] = self._on_whole_pod(write, obj)
        elif lifecycle is None:
            is_creation = write.verb == CREATE and not write.subresource
            self._notes.add(BODILESS if is_creation else GAP, "pods")
            return
        else:
            self._on_part_of_pod(write, obj, lifecycle)
        if write.subresource == "resize" or (is_whole and pod_requests(obj["spec"]) != lifecycle.requests):
            self._notes.add("Pods that were resized in place keep their first requests", name)

        # Add the causes.
        if lifecycle.is_evicted and not was_evicted:
            self._on_eviction(write, lifecycle)
        if name not in self._simulated_pods:  # no simulated controller makes this Pod, so it is replayed like any other object
            # Once the Pod has ended by itself, its writes and its clean-up are not replayed.
            had_finished = lifecycle.exit_code is not None and write.verb != CREATE
            if (is_whole or write.verb == DELETE) and not had_finished:
                self._on_object(write)
        elif write.verb == DELETE and write.is_by_user:  # a user has killed a Pod of a workload
            is_forced = write.delete_options.get("gracePeriodSeconds") == 0
            if is_forced or not was_leaving:
                cause = self._cause(write, KILL)
                # Forcing out a Pod that was leaving anyway must not kill another Pod of its workload in the replay.
                cause.workload = None if was_leaving else lifecycle.template.workload
                cause.delete_options = {"gracePeriodSeconds": 0} if is_forced else {}

    def _on_whole_pod(self, write: Write, pod: Object) -> PodLifecycle:
        """Take a write that has the whole Pod, and return the Pod's updated lifecycle."""
        is_first = uid_of(pod) not in self.history.pods
        # In an audit log, a deletion with a grace period leaves the Pod in place. A watch event, which has no actor, is always final.
        is_graceful = write.actor and pod["metadata"].get("deletionGracePeriodSeconds")
        lifecycle = self.history.on_pod(write.time_ns, pod, is_removed=write.verb == DELETE and not is_graceful)
        if is_first:
            self._on_new_pod(write, pod, lifecycle)
        return lifecycle

    def _on_part_of_pod(self, write: Write, body: Object, lifecycle: PodLifecycle) -> None:
        """Take a binding, an eviction, a patch of the status, or a deletion without its response."""
        lifecycle.node = value_at(body, "target.name") or lifecycle.node  # only a binding has a target
        lifecycle.is_evicted |= write.subresource == "eviction"
        if write.verb == DELETE and lifecycle.deleted_ns and not lifecycle.ended_ns:  # the second deletion, by the kubelet, removes it
            lifecycle.ended_ns = write.time_ns
        if write.verb == DELETE or write.subresource == "eviction":
            lifecycle.deleted_ns = lifecycle.deleted_ns or write.time_ns
        status = body.get("status") if write.subresource == "status" else None
        self.history.on_status(write.time_ns, lifecycle, status or {})

    def _on_new_pod(self, write: Write, pod: Object, lifecycle: PodLifecycle) -> None:
        """Note whether a simulated controller would make this Pod, and which workload it shows to exist."""
        name = key(write.namespace, write.name)
        if not is_effect(pod):
            self._simulated_pods.discard(name)
            return
        self._simulated_pods.add(name)
        if (owner := controller_of(pod)) and owner["kind"] not in ("Node", "Pod"):
            self._owners.add((lifecycle.template.workload, (write.namespace, owner["kind"], owner["name"])))
        if write.verb != CREATE:
            self._notes.add(GAP, f"pods {name}")
        self._add_mutations_to_template(write, pod, lifecycle.template.workload)

    def _add_mutations_to_template(self, write: Write, pod: Object, workload: Workload) -> None:
        """If a Pod is the first of a new template, copy into that template what admission has added, such as a sidecar.

        The template is that of an earlier cause, which is changed in place.
        """
        cause = self._new_templates.get(workload)
        template = cause and value_at(cause.obj, "spec.template")
        if not (cause and template and _images(template) <= _images(pod)):  # with other images, the Pod is of an earlier template
            return
        del self._new_templates[workload]
        sample = redacted(completed(write))
        owner = {"kind": cause.obj["kind"], "metadata": {}, "spec": cause.obj["spec"]}
        spec = DumpedWorkload(owner, [sample], {}).changes(sample).pod["spec"]  # the Pod's spec without its per-Pod fields
        cause.obj = with_field(cause.obj, (*TEMPLATE, "spec"), spec)
        if TEMPLATE in cause.fields:
            cause.fields[TEMPLATE] = {**cause.fields[TEMPLATE], "spec": spec}  # type: ignore[dict-item]

    def _on_eviction(self, write: Write, lifecycle: PodLifecycle) -> None:
        """Add the cause for a Pod's eviction.

        The first eviction from a cordoned node becomes a drain of that node, because the simulated node has other Pods; later ones add
        nothing. Any other eviction is replayed on a Pod of the same workload.
        """
        node = self._previous(("nodes", "", lifecycle.node))
        if node is not None and is_cordoned(node):
            if lifecycle.node not in self._draining:
                self._draining.add(lifecycle.node)
                by_autoscaler = _concerns_autoscaler(write, node)
                self.causes.append(Cause(write.time_ns, DRAIN, "nodes", "", lifecycle.node, by_autoscaler=by_autoscaler))
        elif key(write.namespace, write.name) in self._simulated_pods:
            self._cause(write, EVICT).workload = lifecycle.template.workload


def _is_older(obj: Object | None, known: Object) -> bool:
    """Whether a version of an object is not newer than the known one, as in a log that begins before the dump."""
    version, known_version = (str(value_at(each, "metadata.resourceVersion")) for each in (obj, known))
    return version.isdecimal() and known_version.isdecimal() and int(version) <= int(known_version)


def _has_finished(obj: Object) -> bool:
    return value_at(obj, "status.phase") in ("Succeeded", "Failed") or is_true(obj, "Complete") or is_true(obj, "Failed")


def _images(pod: Object) -> set[str]:
    return {each.get("image") for each in pod["spec"]["containers"]}


def _concerns_autoscaler(write: Write, node: Object) -> bool:
    """Whether a write is by a node autoscaler, or concerns a node that an autoscaler is about to remove."""
    return bool(NODE_AUTOSCALER.search(write.actor)) or has_autoscaler_taint(node)


def _propagation_policy(write: Write) -> str:
    """Return how a deletion treats the object's dependents. Its finalizers show that, unless the log has only the request."""
    finalizers = value_at(write.obj, "metadata.finalizers") or ()
    if "orphan" in finalizers or write.delete_options.get("orphanDependents"):
        return "Orphan"
    if "foregroundDeletion" in finalizers:
        return "Foreground"
    return write.delete_options.get("propagationPolicy") or "Background"
