"""Read the writes of a real cluster from its audit log, or from the output of ``kubectl get --watch --output-watch-events -o json``.

An *event* is one entry of such a log, and a ``Write`` is what it did to one object. Reads, failed requests and dry runs are dropped. The
writes of the *played* resources, whose changes a replay repeats, are kept whole. Of all other resources, little more than the time is kept,
so that a large log fits into memory.

Two kinds of write are set aside until all files are read. A watch event may have no time, which is then estimated from the other events.
And GKE does not mark dry runs: they show only as objects without a resourceVersion, in a log whose other objects have one.
"""

import pickle
import re
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from kubesim._base.compression import Unreadable
from kubesim.api.meta import key
from kubesim.api.problems import ManifestError
from kubesim.api.reading.documents import value_at
from kubesim.api.reading.files import source_name, text_blocks
from kubesim.api.reading.json_reader import JSON_CUT
from kubesim.api.reading.streams import InputFile, InputReader
from kubesim.kernel.time import SECOND, parse_time
from kubesim.snapshot.model import BYTES_MAX
from kubesim.snapshot.versions import known_kind
from kubesim.studies.recording.exports import events_in
from kubesim.studies.recording.log_records import json_values
from kubesim.studies.recording.notes import Notes
from kubesim.types import Object

CREATE = "create"
UPDATE = "update"
DELETE = "delete"
VERBS = {"create": CREATE, "update": UPDATE, "patch": UPDATE, "delete": DELETE, "deletecollection": DELETE}
WATCH_VERBS = {"ADDED": CREATE, "MODIFIED": UPDATE, "DELETED": DELETE}
EXPECTED = "expected an audit log in JSON, or the output of kubectl get --watch --output-watch-events -o json"
EXPANSION_MAX = 1000  # how many times its compressed size a log above BYTES_MAX may be
PLAYED = frozenset((
    "pods", "nodes", "namespaces", "services", "limitranges", "resourcequotas", "persistentvolumeclaims", "replicationcontrollers",
    "deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch", "poddisruptionbudgets.policy",
    "priorityclasses.scheduling.k8s.io", "runtimeclasses.node.k8s.io", "storageclasses.storage.k8s.io",
    "resourceclaimtemplates.resource.k8s.io",
))  # fmt: skip
# Recognises a built-in component in ``Write.actor``: by its user name, such as "system:kube-scheduler", "system:node:a" or
# "system:serviceaccount:kube-system:job-controller", or by its user agent, such as "kubelet/v1.36.2".
CONTROL_PLANE = re.compile(
    r"system:(kube-|node:|serviceaccount:kube-system:\S*(controller|collector) )|\bkube(let|-scheduler|-controller-manager|-apiserver)/"
)
Identity = tuple[str, str, str]  # resource, namespace, name


@dataclass(slots=True)
class Write:
    """One successful write to a ``resource`` such as "pods" or "deployments.apps". ``obj`` is None if the log lacks it.

    ``actor`` is the client's user name, a space and its user agent, as in "alice kubectl/v1.36.2". An audit log may lack either part. For a
    watch event it is "", so that both ``is_by_control_plane`` and ``is_by_user`` are false.
    """

    time_ns: int
    verb: str
    resource: str
    namespace: str
    name: str
    obj: Object | None
    subresource: str = ""
    actor: str = ""
    delete_options: Object = field(default_factory=dict)

    @property
    def identity(self) -> Identity:
        """The resource, namespace and name of the written object."""
        return self.resource, self.namespace, self.name

    @property
    def key(self) -> str:
        """The object's "namespace/name"."""
        return key(self.namespace, self.name)

    @property
    def subject(self) -> str:
        """The object's name in a warning."""
        return f"{self.resource} {self.key}"

    @property
    def is_by_control_plane(self) -> bool:
        """Whether the log shows that the client is a built-in component."""
        return bool(CONTROL_PLANE.search(self.actor))

    @property
    def is_by_user(self) -> bool:
        """Whether the log shows that the client is no built-in component."""
        _, _, user_agent = self.actor.partition(" ")
        return bool(user_agent) and not self.is_by_control_plane


class PackedWrite(NamedTuple):
    """A write that waits to be sorted. As dicts, its object would take twenty times the memory."""

    time_ns: int
    data: bytes

    @classmethod
    def of(cls, write: Write) -> "PackedWrite":
        """Compress a write."""
        return cls(write.time_ns, zlib.compress(pickle.dumps(write), 1))

    def unpack(self) -> Write:
        """Return a new copy of the write."""
        write: Write = pickle.loads(zlib.decompress(self.data))
        return write


def read_writes(paths: Sequence[str | Path], notes: Notes, progress: Callable[[str], object]) -> list[PackedWrite]:
    """Return the writes in files, folders and archives, oldest first. Raises ValueError."""
    reader = InputReader(BYTES_MAX, EXPANSION_MAX, progress=progress, what="log")
    log = _Log(notes)
    for path in paths:
        for file in reader.read(path):
            log.read(file, is_named=file.name == source_name(path))
    if len(log.clusters) > 1:
        raise ValueError(f"the log is of several clusters: {', '.join(sorted(log.clusters))}; expected the entries of one")
    if not log.has_versions:  # no object of this log has a resourceVersion, so the lack of one does not mean a dry run
        for write in log.unversioned:
            log.add(write)
    for write in _with_estimated_times(log.undated):
        notes.add("watch events have no time, so it is estimated from the times in their objects", write.resource)
        log.add(write)
    return sorted([*log.played, *log.others.values()], key=attrgetter("time_ns"))


class _Log:
    """Keeps what a replay needs of the events, in the order of the files."""

    def __init__(self, notes: Notes) -> None:
        self.played: list[PackedWrite] = []
        # The writes of the other resources, by (resource, second). One a second is enough to name the resource in a warning, and to show
        # that the log has no gap.
        self.others: dict[tuple[str, int], PackedWrite] = {}
        self.undated: list[Write] = []  # watch events without a time
        self.unversioned: list[Write] = []  # GKE's entries whose object has no resourceVersion; they are dry runs if ``has_versions``
        self.has_versions = False  # whether any audit Event has an object with a resourceVersion
        self.clusters: set[str] = set()  # an export from GKE has all clusters of a project, unless it is filtered
        self._event_count = 0
        self._notes = notes

    def read(self, file: InputFile, is_named: bool) -> None:
        """Take a file's events, and note what is damaged.

        ``is_named`` is true if the user gave this file, and false if it was found in a folder or archive. A file in which nothing can be
        read raises ValueError in the first case, and is skipped in the second.
        """
        count_before = self._event_count
        first_problem = ""
        try:
            for line, record in json_values(text_blocks(file.chunks, file.name, JSON_CUT)):
                problem = self._read_record(record, file.name, line)
                first_problem = first_problem or problem
        except (Unreadable, ManifestError) as error:
            if is_named and self._event_count == count_before:
                is_located = isinstance(error, ManifestError)
                raise ValueError(str(error) if is_located else f"{file.name}: {error}") from None
            self._notes.add("the rest of a damaged file is left out", file.name)
        has_events = self._event_count > count_before
        if first_problem and has_events:
            self._notes.add("events that are cut off or malformed are left out, the first at", first_problem)
        elif first_problem and is_named:
            raise ValueError(f"{first_problem}: this is not JSON, or no event; {EXPECTED}")
        elif not has_events:  # this includes an empty file, as a failed export leaves
            self._notes.add("files without events are skipped", file.name)

    def _read_record(self, record: object, source: str, line: int) -> str:
        """Take the events in one JSON value of the file ``source``. If one is malformed, return the place for a message, and else ""."""
        problem = ""
        try:
            for event in events_in(record):
                if event is None:
                    problem = f"{source}: line {line}"
                else:
                    self._on_event(event, source)
                    self._event_count += 1
        except (LookupError, TypeError, AttributeError, ValueError) as error:
            return problem or f"{source}: line {line} ({describe(error)})"
        return problem

    def _on_event(self, event: Object, source: str) -> None:
        """Keep the writes of one audit or watch event from the file ``source``, or set them aside until all files are read."""
        if "stage" in event:  # an audit Event; otherwise it is a watch event
            for write in _audited(event):
                self.has_versions |= bool(value_at(write.obj, "metadata.resourceVersion"))
                if event.get("unversioned"):
                    self.unversioned.append(write)
                else:
                    self.add(write)
            if event.get("cluster"):
                self.clusters.add(event["cluster"])
        elif event["type"] == "ERROR":
            self._notes.add("the recording has gaps, since a watch broke off", f"{source}: {event['object'].get('reason', 'error')}")
        elif event["type"] in WATCH_VERBS and "time" in event:
            self.add(_watched(event))
        elif event["type"] in WATCH_VERBS:
            self.undated.append(_watched(event))

    def add(self, write: Write) -> None:
        """Keep a write of a played resource. Of the others, keep only the last in each second, without its object."""
        if write.resource in PLAYED:
            self.played.append(PackedWrite.of(write))
            return
        is_provisioned = write.resource == "persistentvolumes" and value_at(write.obj, "spec.claimRef")
        is_effect = is_provisioned or write.subresource == "status" or write.is_by_control_plane
        resource = "" if is_effect else write.resource  # a component's write needs no warning; it only shows that the log has no gap
        slot = resource, write.time_ns // SECOND
        if slot not in self.others or self.others[slot].time_ns < write.time_ns:
            self.others[slot] = PackedWrite.of(Write(write.time_ns, write.verb, resource, "", "", None))


def describe(error: Exception) -> str:
    """Say what is wrong with an event, given the exception that it has caused."""
    if isinstance(error, KeyError):
        return f"the event lacks the field {error}"
    return (isinstance(error, ValueError) and str(error)) or "a field of the event has the wrong type"


def _audited(event: Object) -> Iterator[Write]:
    """Yield the write of an audit Event, if it has made one; several for the deletion of a collection."""
    verb = VERBS.get(event["verb"])
    target = event.get("objectRef")
    if verb is None or not target or not _has_taken_effect(event):
        return
    if event["responseStatus"]["code"] == 201 and not target.get("subresource"):  # server-side apply creates with the verb patch
        verb = CREATE
    # The request, unlike the response, comes before all that the write causes.
    time_ns = parse_time(event.get("requestReceivedTimestamp") or event["stageTimestamp"])
    resource = f"{target['resource']}.{target.get('apiGroup') or ''}".rstrip(".")
    subresource = target.get("subresource") or ""

    body = _written_object(event, subresource)
    if body is None and verb == UPDATE and "responseObject" in event:  # only the metadata has changed
        return
    actor = f"{value_at(event, 'user.username') or ''} {event.get('userAgent') or ''}"
    options = (event.get("requestObject") or {}) if verb == DELETE else {}
    objects = [body]
    if body and event["verb"] == "deletecollection":
        objects = body.get("items") or []
    for obj in objects:
        metadata = value_at(obj, "metadata") or {}
        metadata.pop("managedFields", None)
        namespace = metadata.get("namespace") or target.get("namespace")
        if not namespace or resource == "namespaces":
            namespace = ""
        name = metadata.get("name") or target.get("name", "")
        yield Write(time_ns, verb, resource, namespace, name, obj, subresource, actor, options)


def _written_object(event: Object, subresource: str) -> Any:
    """Return the object that an audit Event has written, as far as the Event has it; or None."""
    response = event.get("responseObject")
    if response is not None and response.get("kind") not in ("Status", "PartialObjectMetadata"):
        return response
    # The request of a create or an update is the whole object, and that for a subresource is at least a part of it.
    request = event.get("requestObject")
    is_usable = event["verb"] in (CREATE, UPDATE) or (subresource and isinstance(request, dict))
    return request if is_usable else None


def _has_taken_effect(event: Object) -> bool:
    """Whether an audit Event is that of a completed, successful request that was no dry run."""
    code = value_at(event, "responseStatus.code") or 0
    if event["stage"] != "ResponseComplete" or not 200 <= code < 300:
        return False
    # A dry run is in the query, or for a deletion or an eviction in the body.
    in_query = re.search("[?&]dryRun=All", event.get("requestURI") or "")
    return not (in_query or value_at(event, "requestObject.dryRun") or value_at(event, "requestObject.deleteOptions.dryRun"))


def _watched(event: Object) -> Write:
    """Return the write of a watch event. Without a field "time", it gets the latest time in its object for now."""
    obj = event["object"]
    metadata = obj["metadata"]
    kind = known_kind(obj["apiVersion"], obj["kind"])
    resource = kind.resource if kind else f"{obj['kind']}.{obj['apiVersion'].rpartition('/')[0]}"
    time_ns = parse_time(event["time"]) if "time" in event else _latest_time_ns(obj)
    if "time" not in event and not metadata["resourceVersion"].isdecimal():
        raise ValueError("it has neither a time nor a numeric resourceVersion")
    metadata.pop("managedFields", None)
    return Write(time_ns, WATCH_VERBS[event["type"]], resource, metadata.get("namespace", ""), metadata["name"], obj)


def _latest_time_ns(obj: Object) -> int:
    """Return the latest time in an object. Its event cannot be older."""
    metadata = obj["metadata"]
    status = obj.get("status") or {}
    times = [metadata["creationTimestamp"], *(each.get("time") for each in metadata.get("managedFields", ()))]
    times += (each.get(name) for each in status.get("conditions", ()) for name in ("lastTransitionTime", "lastUpdateTime"))
    times += (value_at(each, "state.terminated.finishedAt") for each in status.get("containerStatuses", ()))
    return max(parse_time(max(filter(None, times))), deletion_time_ns(obj) or 0)


def deletion_time_ns(obj: Object) -> int | None:
    """Return when an object's deletion began, if it has."""
    metadata = obj.get("metadata") or {}
    end = metadata.get("deletionTimestamp")  # the end of the grace period
    return parse_time(end) - metadata.get("deletionGracePeriodSeconds", 0) * SECOND if end else None


def _with_estimated_times(writes: list[Write]) -> list[Write]:
    """Sort watch events that have no time of their own into etcd's order, and estimate their times.

    Each write starts with the latest timestamp in its object. A change that leaves no new timestamp there, such as a scaling, gets the time
    of the next event that has one, since that event is often its effect.
    """
    writes.sort(key=lambda write: int(value_at(write.obj, "metadata.resourceVersion")))
    previous_ns: dict[Identity, int] = {}  # the latest time in each object's previous version
    waiting: list[Write] = []  # the writes that wait for the next one with a time
    clock_ns = 0  # never goes back
    for write in writes:
        has_new_time = write.time_ns > previous_ns.get(write.identity, 0)
        previous_ns[write.identity] = write.time_ns
        write.time_ns = clock_ns = max(clock_ns, write.time_ns)
        if has_new_time:
            while waiting:
                waiting.pop().time_ns = clock_ns
        elif write.resource != "pods":  # each write of a Pod has a time, but it is often the same second as the last
            waiting.append(write)
    return writes
