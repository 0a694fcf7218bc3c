"""``Snapshot``: the objects of a cluster at one point in time, and the assumptions that a simulation makes about them.

A snapshot comes either from a dump (``kubectl get`` output of a real cluster) or from a saved cluster (a file from ``Cluster.save``).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from operator import itemgetter
from pathlib import Path
from typing import Any, cast

from kubesim.api.kinds import kinds_of
from kubesim.api.meta import PLACEHOLDER_ANNOTATION, key, key_of, uid_of
from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.apiserver.allocators import SERVICE_CIDR
from kubesim.errors import Error
from kubesim.kernel.durations import Nanoseconds
from kubesim.kernel.rng import Stream
from kubesim.kernel.time import EPOCH_NS, MINUTE, format_time, parse_time
from kubesim.types import Object

BYTES_MAX = 2 << 30  # of a dump
DumpSource = str | Path | Mapping[str, Any] | Sequence[Mapping[str, Any]]
DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
# If a warning starts with this text, a what-if answer says that its outcome depends on something that was not simulated.
# Saved clusters keep their warnings as text, so it must not be reworded.
UNREAD = "the scheduler or a controller may depend on what kubesim cannot read"
OVERDUE_NS = MINUTE  # a dumped Pod that is this far past its grace period is stuck
EXAMPLES_MAX = 3
FORBIDDEN_WARNING = "listing {} was forbidden, so the dump lacks them"  # stored dumps are recognised by this text


class SnapshotError(Error, ValueError):
    """A dump or a saved cluster cannot be read or written; the message is one sentence."""


@dataclass(eq=False, repr=False)
class Snapshot:
    """Plain data from which any number of clusters can start. The objects share nested dicts and lists, so they are read-only.

    Attributes:
        source: The files, for messages.
        objects: By resource (``pods``, ``deployments.apps``), then by ``namespace/name``.
        now_ns: The time at which the clock starts.
        warnings: One sentence for each assumption that was made where the dump lacks information.
        warning_subjects: Maps a warning about specific objects to (assumption, object names). Other warnings apply to the whole cluster.
        kinds: The kinds that were dumped, even if only as an empty list. None if the snapshot is known to be complete.
        held: Uids of the objects that stay as they were dumped. Their controller or kubelet ignores them until a change affects them.
        absent_owners: Uids of owners that the dump lacks but that are treated as existing, so their dependents are not collected.
        replaced_owners: Uids of owners without a simulated controller, whose Pods are replaced by copies.
        expected_pods: The dumped ``status.expectedPods`` of each PodDisruptionBudget by uid, used when its Pods' owners cannot be read.
        external_admission: The dump's webhook configurations and policy bindings, which are not among ``objects``.
        down_nodes: Nodes whose kubelet does not run.
        simulated_pressure: In a saved dump, the pressure conditions that arose in the simulation, by node. Unlike dumped ones, they end.
        autoscaler_timers: In a saved cluster with Karpenter, the times from which it counts, as for each node's ``consolidateAfter``.
        faults: In a saved cluster, the faults that go on, in the form of ``faults/saved.py``.
        control_plane: In a saved cluster with several control plane hosts, the options that describe them.
        draws: In a saved cluster, what lets its Pods' random values go on: the ``counts`` of the kernel's ``Series``, the XOR of that
            one's seed and the cluster's (``seed_offset``), and ``pods`` and ``model`` from ``kubelet/saved.py``. Older files lack it.
        service_cidr: The range of Service addresses.
        revision: The store's revision in a saved cluster; 0 for a dump, whose objects are renumbered.
        options: A saved cluster's ``ClusterConfig`` fields.
        unsaved_options: The names of a saved cluster's options that could not be written to the file.
        release: The version of Kubernetes and the feature gates that the cluster had.
    """

    source: str
    objects: dict[str, dict[str, Object]] = field(default_factory=dict)
    now_ns: int = EPOCH_NS
    warnings: list[str] = field(default_factory=list)
    kinds: set[str] | None = None
    held: set[str] = field(default_factory=set)
    absent_owners: set[str] = field(default_factory=set)
    replaced_owners: set[str] = field(default_factory=set)
    expected_pods: dict[str, int] = field(default_factory=dict)
    down_nodes: set[str] = field(default_factory=set)
    service_cidr: str = SERVICE_CIDR
    revision: int = 0
    options: Object = field(default_factory=dict)
    unsaved_options: list[str] = field(default_factory=list)
    warning_subjects: dict[str, tuple[str, list[str]]] = field(default_factory=dict)
    external_admission: list[Object] = field(default_factory=list)
    release: Release = DEFAULT_RELEASE
    simulated_pressure: dict[str, list[str]] = field(default_factory=dict)
    _derived: dict[object, Any] = field(default_factory=dict, init=False)
    autoscaler_timers: Object = field(default_factory=dict)
    faults: Object = field(default_factory=dict)
    control_plane: Object = field(default_factory=dict)
    draws: Object = field(default_factory=dict)

    def derived[T](self, make: Callable[["Snapshot"], T]) -> T:
        """Return ``make(self)``, which is computed once. Call it only when the snapshot is complete."""
        if make not in self._derived:
            self._derived[make] = make(self)
        return cast(T, self._derived[make])

    def __repr__(self) -> str:
        return f"<Snapshot {self.source}: {len(self.all('nodes')):,} nodes, {len(self.all('pods')):,} Pods>"

    @property
    def has_dumped_nodes(self) -> bool:
        """Whether this is a dump, or a cluster that was started from one and then saved."""
        return not self.revision or self.kinds is not None or bool(self.held)

    @property
    def has_active_faults(self) -> bool:
        """Whether a saved fault had begun."""
        return any(each["has_begun"] for each in self.faults.get("faults", ()))

    @property
    def disconnected_nodes(self) -> list[str]:
        """The nodes that run, but that a saved fault keeps from the apiserver."""
        return self.faults["nodes"]["disconnected"] if self.faults else []

    @property
    def arguments(self) -> Object:
        """The saved ``options`` as arguments of ``Cluster``.

        The watch latency is saved as an integer. It is marked as nanoseconds here, since a bare number means seconds. Older files
        may have ``outage_errors``, which no longer has an effect.
        """
        options = {name: value for name, value in self.options.items() if name != "outage_errors"}
        return {name: Nanoseconds(value) if name == "watch_latency" else value for name, value in options.items()}

    def all(self, *resources: str) -> list[Object]:
        """The objects of some resources."""
        return [obj for resource in resources for obj in self.objects.get(resource, {}).values()]

    def every_object(self) -> list[Object]:
        return self.all(*self.objects)

    def get(self, resource: str, namespace: str, name: str) -> Object | None:
        """One object, or None."""
        return self.objects.get(resource, {}).get(key(namespace, name))

    def put(self, resource: str, obj: Object) -> None:
        """Add or replace an object."""
        self.objects.setdefault(resource, {})[key_of(obj)] = obj

    def was_about_to_end(self, pod: Object) -> bool:
        """Whether a held Pod was terminating normally when the dump was taken, so that the real one was gone soon afterwards."""
        deadline = pod["metadata"].get("deletionTimestamp")  # the end of its grace period
        # On a node that is down, no kubelet would have finished the deletion.
        if deadline is None or uid_of(pod) not in self.held or pod["spec"].get("nodeName") in self.down_nodes:
            return False
        return parse_time(deadline) + OVERDUE_NS > self.now_ns

    def may_omit_kind(self, kind: str) -> bool:
        """Whether the dump may have left out the objects of a kind."""
        return self.kinds is not None and kind not in self.kinds

    def was_forbidden(self, kind: str) -> bool:
        """Whether the dump lacks a built-in kind because ``kubesim snapshot`` was not allowed to list it."""
        resources = (each.resource for each in kinds_of(self.release) if each.kind == kind)
        return self.may_omit_kind(kind) and any(FORBIDDEN_WARNING.format(each) in self.warnings for each in resources)

    def get_or_add_placeholder(self, resource: str, namespace: str, name: str, metadata: Object | None = None, **fields: object) -> Object:
        """Return the named object. If the dump lacks it, first add a placeholder with ``fields``."""
        found = self.get(resource, namespace, name)
        if found is None:
            kind = kinds_of(self.release).by_resource(resource)
            new_metadata: Object = {"name": name, "namespace": namespace} if namespace else {"name": name}
            new_metadata |= metadata or {}
            new_metadata["annotations"] = {**new_metadata.get("annotations", {}), PLACEHOLDER_ANNOTATION: "true"}
            placeholder = kind.default({"kind": kind.kind, "apiVersion": kind.api_version, "metadata": new_metadata, **fields})
            found = self.with_identity(resource, placeholder)
            self.put(resource, found)
        return found

    def with_identity(self, resource: str, obj: Object) -> Object:
        """Return the object with a deterministic uid and a creation time added, where it lacks them."""
        stream = Stream(0, f"snapshot/{resource}/{key_of(obj)}")  # random numbers with the fixed seed 0, so only the name determines them
        generated = {"uid": stream.uuid(), "creationTimestamp": format_time(self.now_ns)}
        return {**obj, "metadata": {**generated, **obj["metadata"]}}

    def warn(self, assumption: str, names: Iterable[str], *, general: bool = False, minor: bool = False) -> None:
        """Add one warning for an assumption, with examples from ``names``. Do nothing if ``names`` is empty.

        A what-if analysis shows the warning only if one of the named objects matters to its answer. A ``general`` warning is always shown,
        and a ``minor`` one is only listed among the answer's assumptions.
        """
        if distinct := sorted(set(names)):
            text = f"{assumption}: {list_briefly(distinct)}"
            self.warnings.append(text)
            # A warning without an entry in ``warning_subjects`` applies to the whole cluster.
            if not general:
                subjects = [] if minor else distinct  # without subjects, it concerns no answer
                self.warning_subjects[text] = assumption, subjects

    def warn_of_each(self, pairs: Iterable[tuple[str, str]], general: bool = False) -> None:
        """Call ``warn`` once for each distinct assumption among pairs of (assumption, name)."""
        for assumption, group in groupby(sorted(pairs), key=itemgetter(0)):
            self.warn(assumption, (name for _, name in group), general=general)


def list_briefly(names: Collection[str]) -> str:
    """Format the first few names and the number of remaining ones, as in "a, b, c and 4 more"."""
    more = len(names) - EXAMPLES_MAX
    return ", ".join(list(names)[:EXAMPLES_MAX]) + (f" and {more:,} more" if more > 0 else "")
