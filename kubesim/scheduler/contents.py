"""The base class of ``SchedulingEngine``: it stores nodes, Pods and other objects. The subclass adds the scheduling decisions."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

import numpy as np

from kubesim._core.scheduler.cache import Cache
from kubesim._core.scheduler.core import EngineCore
from kubesim._core.scheduler.nominator import Nominator
from kubesim._core.scheduler.plain_specs import needs_defaults
from kubesim._core.scheduler.reading import PodCopier
from kubesim._core.scheduler.residents import check_countable
from kubesim.api.plain import Interner, copy
from kubesim.api.release import Release
from kubesim.api.resizes import effective_pod_spec
from kubesim.scheduler.placement.sampling import Sampler
from kubesim.scheduler.runtime.framework import Framework
from kubesim.scheduler.runtime.undo import UndoRecorder, reserve_again
from kubesim.scheduler.state import (
    DEVICES,
    RESOURCES,
    Gangs,
    IgnoredFields,
    NodeTable,
    Objects,
    PodFacts,
    PodFactsCache,
    PodInfo,
    WaitingPod,
    WaitingPods,
    is_terminal,
)
from kubesim.scheduler.state.malformed import SHAPE_ERRORS, MalformedObject
from kubesim.types import Labels, Object

_EMPTY: Object = {}
PENDING = "it has no spec.nodeName, so it takes no room; to choose a node, call schedule"
PLACED = "it is on that node already, so it is not nominated"
MALFORMED = (ValueError, *SHAPE_ERRORS)


class EngineState:
    """The state of an engine, and the methods that read and change it.

    A *trial* (``engine.trial()``) is a block of tentative changes. While one is open, each change is recorded so that it can be undone.

    Args:
        copies_input: Whether to copy the objects that are passed in and out. Equal parts of the copies are shared.
        samples_nodes: Whether to maintain the node order that ``percentageOfNodesToScore`` needs.
        release: The simulated version of Kubernetes.
    """

    def __init__(self, copies_input: bool, samples_nodes: bool, release: Release) -> None:
        self.table = NodeTable()  # the nodes, as arrays with one row per node (suffix _N) and one column per resource (suffix _NR)
        self.objects = Objects(release)  # the other API objects that plugins read
        self.nominator = Nominator(self.table)
        self.cache = Cache(self.table)  # the bound and assumed Pods
        self.memo = PodFactsCache(release)  # the cache of parsed Pod specs
        self.waiting = WaitingPods()  # the Pods that wait at Permit
        self.gangs = Gangs()  # the groups of Pods that must be scheduled together
        self.core = EngineCore(self.cache, self.gangs)  # for compiled callers
        self.frameworks: dict[str, Framework] = {}  # by scheduler name
        self.open_trials: list[Any] = []  # of ``Trial``, whose module needs the subclass; the innermost is last
        self.recorder = UndoRecorder(self.cache, self.objects, self.nominator, self.gangs, self.frameworks)
        self._intern: Callable[[Object], Object] = Interner() if copies_input else lambda obj: obj
        self._copy_pod: Callable[[Object], Object] = PodCopier(self._intern) if copies_input else self._intern
        self._copies_output = copies_input
        self._ignored_fields: IgnoredFields | None = None
        self._checked_spec: Object | None = None  # the last one that needed no defaults, and was searched for ignored fields
        self._sampler = Sampler(self.table)
        self._samples_nodes = samples_nodes

    def parse(self, pod: Object) -> PodInfo:
        """Return a Pod as plugins see it. Raises ValueError for a malformed Pod."""
        try:
            if (pod.get("kind") or "Pod") != "Pod":
                raise ValueError(f"expected a Pod, not a {pod['kind']}; for a workload, make a Pod from its template")
            pod = self._copy_pod(pod)
            info = self.memo.info(pod)
            spec = pod["spec"]
            if spec is not self._checked_spec:
                if self._ignored_fields is not None:
                    self._ignored_fields.check(pod)
                if needs_defaults(spec):
                    info = self.memo.info(_with_defaults(pod))
                else:
                    self._checked_spec = spec
            check_countable(info)
        except MALFORMED as error:
            raise _refusal("pod", pod, error) from error
        if self.objects.device_classes:
            self.note_devices(info)
        return info

    def note_devices(self, info: PodInfo) -> bool:
        """Return whether a DeviceClass serves one of a Pod's resources. If so, mark the Pod, since its spec does not show that."""
        is_served = bool(self.objects.device_classes_for(info.facts.requests.real))
        if is_served:
            info.facts.features |= DEVICES
        return is_served

    def parse_spec(self, spec: Object) -> PodFacts:
        """Return the parsed form of a Pod spec, which must not be modified afterwards."""
        return self.memo.facts(spec)

    # ---- reading, for the other packages of kubesim --------------------------------------------------------------------------

    def node_table(self) -> NodeTable:
        """Return the nodes as arrays, as plugins see them. Only the code that created the engine may change the table."""
        return self.table

    @property
    def node_count(self) -> int:
        return self.table.node_count

    @property
    def row_count(self) -> int:
        """The length of the arrays that have an item per row. It includes the rows of removed nodes."""
        return self.table.row_count

    @property
    def node_version(self) -> int:
        """A number that grows with each change of a node that plugins can see."""
        return self.table.node_epoch

    @property
    def is_in_trial(self) -> bool:
        return bool(self.open_trials)

    def row_of(self, node_name: str) -> int:
        """Return the row of a node, or -1 if there is no such node."""
        return self.table.find(node_name)

    def node_name_at(self, row: int) -> str:
        """Return the name of the node in a row, or "" if the row is free."""
        return self.table.names[row] or ""

    def pods_at(self, row: int) -> dict[str, PodInfo]:
        """Return the bound and assumed Pods of a row by uid, oldest first. Do not modify the dict."""
        return self.table.pods[row]

    def placed_pod(self, uid: str) -> PodInfo | None:
        """Return a Pod that is bound or assumed, or None."""
        return self.cache.get(uid)

    def has_pods_below(self, priority: int) -> bool:
        """Return whether any Pod on a node has a lower priority."""
        return self.table.has_pods_below(priority)

    def resource_column(self, resource: str) -> int:
        """Return the column of a resource in the node table, and add one if it has none."""
        return self.table.column(resource)

    @property
    def plugin_resources(self) -> dict[str, str]:
        """The resources that custom plugins watch: the apiserver's name of each, and its name for ``set_object``."""
        return self.objects.watched_by_plugins

    def get_object(self, resource: str, key: str) -> Object | None:
        """Return an object of ``set_object`` by its ``namespace/name``, or by its name if it is cluster-scoped; None if there is none."""
        obj = self.objects.find(self.objects.stored_name_of(resource), key)
        return copy(obj) if self._copies_output else obj

    # ---- the cluster ---------------------------------------------------------------------------------------------------------

    def add_node(self, node: Object) -> None:
        """Add a node, or replace it by its new state. As in the API, ``status.allocatable`` defaults to ``status.capacity``.

        Raises ValueError for a malformed node.
        """
        try:
            self._add_node(self._intern(node))
        except MALFORMED as error:
            raise _refusal("node", node, error) from error

    def _add_node(self, node: Object) -> None:
        if (node.get("kind") or "Node") != "Node":
            raise ValueError(f"expected a Node, not a {node['kind']}")
        name, labels = node["metadata"]["name"], node["metadata"].get("labels") or _EMPTY
        if not (name and isinstance(name, str) and isinstance(labels, dict)):
            raise ValueError("expected a string as metadata.name, and a dict as metadata.labels")
        status = node.get("status") or _EMPTY
        if status.get("allocatable") is None and status.get("capacity"):
            node = {**node, "status": {**status, "allocatable": status["capacity"]}}
        if self.open_trials:
            self._save_node(name, labels)
        self.table.set_node(node)
        if self._samples_nodes:
            self._sampler.order.set(name, labels)

    def remove_node(self, name: str) -> None:
        """Remove a node. Its Pods stay in the cache until ``remove_pod``."""
        _check_node_name(name)
        if self.open_trials:
            self._save_node(name, None)
        self.table.remove_node(name)
        if self._samples_nodes:
            self._sampler.order.remove(name)

    def add_pod(self, pod: Object) -> None:
        """Add a bound Pod (``spec.nodeName``), and end its nomination. While it is being resized, the requests in its status count too.

        A Pod that has succeeded or failed takes no room. Nor does a pending one, and the first of those gives a warning.
        """
        info = self.parse(pod)
        if is_terminal(info.obj):  # kube-scheduler's watch leaves out these phases, so it sees a deletion
            self.remove_pod(info.obj)
            return
        is_confirmation = info.node_name and self.cache.is_assumed(info.uid)
        if self.cache.get(info.uid) is not None and not is_confirmation:
            raise self._placed_already(info)
        if info.node_name:
            info = self._with_effective_requests(info)
        elif self._ignored_fields is not None:
            self._ignored_fields.warn(info.obj, PENDING, stacklevel=3)
        if self.open_trials:
            self.recorder.save_pod(info)
        if info.node_name:
            self.cache.add(info)
            if self.nominator:
                self.nominator.remove(info.uid)
        self.gangs.add_member(info)

    def _with_effective_requests(self, info: PodInfo) -> PodInfo:
        """Return a bound Pod with the requests that it really occupies on its node. Raises ValueError if it cannot be counted."""
        try:
            if "status" in info.obj and (spec := effective_pod_spec(info.obj)) is not info.obj["spec"]:
                info = PodInfo(info.obj, self.memo.facts(spec))
            self.table.demand(info.facts)
            info.facts.terms(info.namespace)
        except MALFORMED as error:
            raise _refusal("pod", info.obj, error) from error
        return info

    def _all_objects(self, infos: Iterable[PodInfo]) -> Iterator[tuple[str, Object]]:
        """Yield (resource, object) for these Pods, and then for everything in the engine."""
        nominated = [info for node_name in self.nominator.nodes() for info in self.nominator.on(node_name)]
        yield from (("pods", info.obj) for info in (*infos, *nominated, *self.cache.pods.values()))
        yield from (("nodes", node) for node in self.table.nodes if node is not None)
        for resource in RESOURCES:
            yield from ((resource, obj) for obj in self.objects.all(resource))

    def _placed_already(self, info: PodInfo) -> ValueError:
        other = self.cache.pods[info.uid]
        problem = f"{other.key} has the same uid, and is on the node {other.node_name} already"
        return ValueError(f"pod {info.key}: {problem}; remove it first, or give each Pod its own name and uid")

    def remove_pod(self, pod: Object) -> None:
        """Remove a bound or nominated Pod, and free its resources."""
        try:
            cached = self.cache.get(pod["metadata"].get("uid"))
        except MALFORMED as error:
            raise _refusal("pod", pod, error) from error
        info = cached or self.parse(pod)
        if self.open_trials:
            self.recorder.release(info.uid)  # runs Unreserve if the Pod was reserved in an open trial
            self.recorder.save_pod(info)
        if self.objects.device_classes or info.facts.features & DEVICES:  # a Pod that came before its class is not marked
            for claim in self.objects.extended_resource_claims(info.uid):
                self.remove_object("resourceclaims", claim)
        if self.nominator:
            self.nominator.remove(info.uid)
        self.waiting.remove(info.uid)
        self.cache.remove(info.uid)
        self.gangs.remove_member(info)

    def set_object(self, resource: str, obj: Object) -> None:
        """Add or replace another object that plugins read. ``resource`` is its kind or its plural, such as ``"PersistentVolumeClaim"``.

        It may also be one of a plugin's ``watched_api_resources``. Raises ValueError for a resource that no plugin watches.
        """
        try:
            resource = self.objects.stored_name_for(resource, obj)
            obj = self._intern(obj)
            if self.open_trials:
                self.recorder.save_object(resource, obj)
            self.objects.set(resource, obj)
        except MALFORMED as error:
            raise _refusal(resource, obj, error) from error

    def remove_object(self, resource: str, obj: Object) -> None:
        """Undo ``set_object``."""
        try:
            resource = self.objects.stored_name_for(resource, obj)
            if self.open_trials:
                self.recorder.save_object(resource, obj)
            self.objects.remove(resource, self._intern(obj))
        except MALFORMED as error:
            raise MalformedObject(*_refusal(resource, obj, error).args) from error

    def nominate(self, pod: Object, node_name: str) -> None:
        """Nominate a pending Pod to a node, as preemption does."""
        _check_node_name(node_name)
        info = self.parse(pod)
        info.facts.terms(info.namespace)  # raises ValueError for an invalid selector
        if self.open_trials:
            self.recorder.save_pod(info)
        placed = self.cache.get(info.uid)
        if placed is None or placed.node_name != node_name:
            self.nominator.add(info, node_name)
            return
        # Filters add a nominated Pod to its node for a moment, and a node cannot hold one uid twice.
        self.nominator.remove(info.uid)
        if self._ignored_fields is not None:
            self._ignored_fields.warn(info.obj, PLACED, stacklevel=3)

    def nodes(self) -> list[Object]:
        """Return copies of the nodes."""
        return self.table.copies.nodes() if self._copies_output else [node for node in self.table.nodes if node is not None]

    def node(self, name: str) -> Object:
        """Return a copy of one node, which can be changed and added again. Raises KeyError for an unknown name."""
        row = self.existing_row(name)
        return (self.table.copies.node(row) if self._copies_output else self.table.nodes[row]) or _EMPTY

    def existing_row(self, node_name: str) -> int:
        """Like ``row_of``, but raise KeyError for an unknown name."""
        _check_node_name(node_name)
        if (row := self.table.find(node_name)) < 0:
            raise KeyError(f"there is no node {node_name!r}")
        return row

    def pods(self, node_name: str) -> list[Object]:
        """Return copies of the Pods on a node, each as it was added or scheduled. Raises KeyError for an unknown node."""
        row = self.existing_row(node_name)
        return self.table.copies.pods(row) if self._copies_output else [info.obj for info in self.table.pods[row].values()]

    def overcommitted(self) -> list[str]:
        """Return the names of nodes whose Pods request more than is allocatable. Scheduling alone never causes this."""
        table = self.table
        count = table.row_count
        exceeds_NR = table.used_NR[:count] > table.allocatable_NR[:count]
        for column, name in enumerate(table.columns):
            if name in self.objects.device_classes:
                exceeds_NR[:, column] &= table.allocatable_NR[:count, column] > 0  # on the other nodes, devices serve it
        exceeds_resources = exceeds_NR.any(axis=1)
        exceeds_pod_limit = table.pod_count_N[:count] > table.pod_count_max_N[:count]
        return [str(table.names[row]) for row in np.flatnonzero(exceeds_resources | exceeds_pod_limit)]

    def _save_node(self, name: str, labels: Labels | None) -> None:
        """Record a node's state so that the open trial can restore it. ``labels`` are its new labels, or None for a removal."""
        if self._samples_nodes:
            self._sampler.save_node(name, labels)
        self.table.save_node(name)

    # ---- copying -------------------------------------------------------------------------------------------------------------

    def _fill_from(self, source: "EngineState") -> None:
        """Fill this empty engine. API objects are shared, since neither engine modifies them."""
        source.table.undo_log.complete()  # first apply the changes to the table that a trial has deferred
        self._intern, self._copy_pod, self._copies_output = source._intern, source._copy_pod, source._copies_output
        self._sampler.order = source._sampler.order.copy()
        for resource in dict.fromkeys((*RESOURCES, *self.objects.stored_names.values())):
            for obj in source.objects.all(resource):
                self.objects.set(resource, obj)
        self.table.copy_nodes(source.table)
        for pods in source.table.pods:
            for pod in pods.values():
                self._add_copy(pod, source.cache.is_assumed(pod.uid))
        for node_name in source.nominator.nodes():
            for pod in source.nominator.on(node_name):
                self.nominator.add(self._parsed_again(pod), node_name)
        self.gangs.copy_from(source.gangs)
        for waiting in source.waiting:
            self.waiting.add(WaitingPod(self.cache.pods[waiting.info.uid], waiting.row, waiting.plugins))

    def _add_copy(self, original: PodInfo, is_assumed: bool) -> None:
        """Add another engine's Pod to the same node here. For an assumed Pod, the Reserve plugins run again."""
        pod = self._parsed_again(original)
        if is_assumed:
            self.cache.assume(pod, original.node_name)
            framework = self.frameworks[pod.facts.scheduler_name]
            if framework.has_post_selection_plugins(pod):  # a Reserve, Permit or PreBind plugin applies to the Pod
                reserve_again(framework, pod, original.gpus)
        else:
            pod.node_name = original.node_name
            pod.gpus = original.gpus
            self.cache.add(pod)

    def _parsed_again(self, pod: PodInfo) -> PodInfo:
        """Parse another engine's Pod for this engine. Parsed specs contain column numbers of a node table, so they cannot be shared."""
        return PodInfo(pod.obj, self.memo.facts(pod.facts.spec))


def _check_node_name(name: object) -> None:
    if not isinstance(name, str):
        raise TypeError(f"expected the name of a node, got a {type(name).__name__}")


def _with_defaults(pod: Object) -> Object:
    from kubesim.api.kinds.parts.pod_spec import default_pod_spec  # most engines never need this import

    return {**pod, "spec": default_pod_spec(pod["spec"])}


def _refusal(noun: str, obj: object, error: Exception) -> Exception:
    """Return the error for an argument that could not be read as an API object."""
    if not isinstance(obj, Mapping):
        return TypeError(f"{noun}: expected one object as a dict, got a {type(obj).__name__}")
    metadata = obj.get("metadata")
    name = metadata.get("name") if isinstance(metadata, Mapping) else None
    problem = str(error) if isinstance(error, ValueError) else f"a field has the wrong type or size ({error})"
    if isinstance(error, KeyError):
        problem = f"field {error} is missing"
    return ValueError(f"{noun} {name or 'without a name'}: {problem}")
