"""The scheduler plugin interface: kube-scheduler's extension points, where each call handles many nodes at once as a numpy array.

A built-in plugin is a file ``plugins/<name>.py`` that exports a ``Plugin`` subclass as ``PLUGIN``. Each profile has one instance of it.
Filters and scores keep no per-Pod data on the instance: ``pre_filter`` and ``pre_score`` return a state, which the other methods receive.
A Pod's *signature* consists of the fields that the plugins read. Pods with equal signatures share those states and the cached results.

A row is a node's index in the node table. ``rows`` is an int64 array of K rows, or None for every row up to ``table.row_count``. A filter
returns K int64 reason codes, where 0 means that the Pod fits. A score returns K numbers; the built-in ones use upstream's integers.
``filter_row`` and ``score_row`` compute the same for one row, for the verdict on a single node, and as the reference in the tests.

Upstream: pkg/scheduler/framework/interface.go.
"""

from collections.abc import Callable, Collection, Generator, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, ClassVar, NamedTuple

import numpy as np
from numpy.typing import NDArray

from kubesim._core.scheduler.availability import AvailabilityCache
from kubesim._core.scheduler.nominator import Nominator
from kubesim._core.scheduler.placement import FitKernel
from kubesim._core.scheduler.scan import Step
from kubesim.api.release import DEFAULT_RELEASE, Release
from kubesim.apiserver.requests import Request
from kubesim.kernel.durations import Duration, duration_ns
from kubesim.kernel.time import SECOND, format_time
from kubesim.scheduler.framework import user_members
from kubesim.scheduler.framework.clock import PluginClock
from kubesim.scheduler.state import DomainCache, Gangs, Ints, NodeTable, Objects, PodInfo, RowsOrAll, WaitingPods
from kubesim.scheduler.state.resource_claims import allocation_of

Scores = NDArray[Any]  # int64, or float64 for a user's plugin that returns floats

SCORE_MAX = 100
UNSCHEDULABLE = "Unschedulable"
"""The code of a ``Rejection`` that preemption may resolve."""
UNRESOLVABLE = "UnschedulableAndUnresolvable"
ERROR = "Error"  # Reserve, Permit, PreBind or Bind failed without rejecting the Pod; it is retried after back-off


class Scope(Enum):
    """What a plugin's result for a node depends on besides the Pod. This decides when a cached result is recomputed.

    Attributes:
        NODE: Only the Node object.
        ROW: The Node and the Pods on it.
        CLUSTER: Anything. All nodes are recomputed when ``Plugin.version`` changes.
    """

    NODE = "node"
    ROW = "row"
    CLUSTER = "cluster"


class Normalization(Enum):
    """How the raw scores of the feasible nodes are scaled to the range 0 to 100. Integers are rounded down, and floats are not.

    Attributes:
        NONE: They are already in that range.
        BY_MAX: ``100 * score / max``; all 0 if the maximum is 0.
        REVERSED: 100 minus that; all 100 if the maximum is 0.
        CUSTOM: By ``Plugin.normalize``.
    """

    NONE = "none"
    BY_MAX = "by-max"
    REVERSED = "reversed"
    CUSTOM = "custom"


class Rejection(NamedTuple):
    """Why a node or a Pod is rejected. ``code`` is ``UNSCHEDULABLE`` (preemption may help), ``UNRESOLVABLE`` or ``ERROR``."""

    code: str  # UNSCHEDULABLE or UNRESOLVABLE; ERROR from Reserve onwards, or from a filter that sets ``may_fail``
    reasons: tuple[str, ...]

    @property
    def is_resolvable(self) -> bool:
        """Whether removing Pods could help."""
        return self.code == UNSCHEDULABLE


class CycleError(ValueError):
    """A plugin failed, so the cycle has no result. If ``plugins`` are given, the Pod waits for an event that one of them registered."""

    def __init__(self, message: str, plugins: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.plugins = plugins


class UntilPodUpdate(str):
    """A PreEnqueue message that stays valid until the Pod itself changes, so the queue runs no queueing hints for the Pod."""

    __slots__ = ()
    awaited_object = None


class UntilObjectChange(str):
    """A PreEnqueue message that stays valid until the Pod or one other object changes. A new member counts as a change of its PodGroup.

    All Pods that await an object must do so for the same reason, because the queue asks only the first whether that still holds.
    """

    awaited_object: tuple[str, str, str]

    @classmethod
    def of(cls, message: str, resource: str, namespace: str, name: str) -> "UntilObjectChange":
        """Return the message for a Pod that awaits this object."""
        gate = cls(message)
        gate.awaited_object = (resource, namespace, name)
        return gate


class Skip:
    """The type of ``SKIP``, which a plugin returns from PreFilter or PreScore when it does not apply to a Pod."""

    def __repr__(self) -> str:
        return "SKIP"

    def __reduce__(self) -> str:
        return "SKIP"  # pickle by name, so that a plugin that is sent to another process finds the same singleton there


class _Unsignable:
    def __reduce__(self) -> str:
        return "UNSIGNABLE"


SKIP = Skip()
UNSIGNABLE = _Unsignable()  # returned by ``Plugin.signature`` for a Pod that must not share cached results with other Pods


class Prepared(NamedTuple):
    """A successful PreFilter: the state for ``filter``, and optionally the names of the only eligible nodes."""

    state: Any
    node_names: frozenset[str] | None = None


class Wait(NamedTuple):
    """A result of Permit: hold the Pod until ``handle.waiting`` allows or rejects it, for at most ``timeout_ns``."""

    timeout_ns: int


class Until(NamedTuple):
    """A condition that PreBind waits for. ``holds()`` returns whether it is met. It is called at once, and after each watch event.

    ``about`` limits those calls to changes of the listed objects, each given as (plural resource name, "namespace/name" or "name").
    """

    holds: Callable[[], bool]
    timeout_ns: int
    about: tuple[tuple[str, str], ...] = ()


# The generator that ``pre_bind`` returns. Yielding a Request sends it and receives the object or an ApiError. Yielding an Until receives
# whether the condition came true before its timeout. The generator returns a Rejection, or None when the Pod may be bound.
Steps = Generator[Request | Until, Any, Rejection | None]


class ClusterEvent(NamedTuple):
    """A change of an object that may make a Pod schedulable. For a watched resource, ``action`` is "Add", "Update" or "Delete"."""

    resource: str
    action: str


NODE_ADD = ClusterEvent("Node", "Add")
NODE_DELETE = ClusterEvent("Node", "Delete")
NODE_ALLOCATABLE = ClusterEvent("Node", "UpdateNodeAllocatable")
NODE_LABEL = ClusterEvent("Node", "UpdateNodeLabel")
NODE_TAINT = ClusterEvent("Node", "UpdateNodeTaint")  # as upstream, an uncordon counts too
NODE_CONDITION = ClusterEvent("Node", "UpdateNodeCondition")
ASSIGNED_POD_ADD = ClusterEvent("AssignedPod", "Add")
ASSIGNED_POD_LABEL = ClusterEvent("AssignedPod", "UpdatePodLabel")
ASSIGNED_POD_SCALE_DOWN = ClusterEvent("AssignedPod", "UpdatePodScaleDown")
ASSIGNED_POD_DELETE = ClusterEvent("AssignedPod", "Delete")
POD_ADD = ClusterEvent("Pod", "Add")  # another Pod without a node
POD_LABEL = ClusterEvent("Pod", "UpdatePodLabel")  # this and the next four are updates of the pending Pod itself
POD_SCALE_DOWN = ClusterEvent("Pod", "UpdatePodScaleDown")
POD_GATES_ELIMINATED = ClusterEvent("Pod", "UpdatePodSchedulingGatesEliminated")
POD_TOLERATION = ClusterEvent("Pod", "UpdatePodToleration")
POD_CLAIMS = ClusterEvent("Pod", "UpdatePodGeneratedResourceClaim")
DEFAULT_EVENTS = (NODE_ADD, NODE_ALLOCATABLE, NODE_LABEL, NODE_TAINT, ASSIGNED_POD_ADD, ASSIGNED_POD_DELETE)

# Events of objects other than nodes and Pods use the plural resource name, as ``Objects`` does.
DEVICE_EVENTS = tuple(ClusterEvent(resource, action) for resource in ("deviceclasses", "resourceslices") for action in ("Add", "Update"))
RELEASE_EVENTS = (ClusterEvent("resourceclaims", "Update"), ClusterEvent("resourceclaims", "Delete"))  # a claim outlasts its Pod
CLAIM_ADD, CLAIM_UPDATE = ClusterEvent("persistentvolumeclaims", "Add"), ClusterEvent("persistentvolumeclaims", "Update")
VOLUME_ADD, VOLUME_UPDATE = ClusterEvent("persistentvolumes", "Add"), ClusterEvent("persistentvolumes", "Update")
CLASS_ADD, CLASS_UPDATE = ClusterEvent("storageclasses", "Add"), ClusterEvent("storageclasses", "Update")
CSI_NODE_ADD, CSI_NODE_UPDATE = ClusterEvent("csinodes", "Add"), ClusterEvent("csinodes", "Update")

# (waiting Pod, object before, object after) -> whether the Pod may be schedulable now; before or after is None for add, delete
Hint = Callable[[PodInfo, Any, Any], bool]


def always(_pod: PodInfo, _old: Any, _new: Any) -> bool:
    """A queueing hint that requeues the Pod on every occurrence of the event."""
    return True


@dataclass(frozen=True, slots=True)
class Handle:
    """The scheduler's state, as plugins can read it."""

    table: NodeTable  # the nodes and the Pods on them
    objects: Objects = field(default_factory=Objects)  # other API objects, such as volumes and namespaces
    nominated: "Nominator | None" = None  # the Pods that preemption has nominated to nodes
    tries_all_nodes: bool = True  # preemption tries every node where it may help, not only upstream's 10 %
    below: Callable[[int], int] | None = None  # returns a random number below n, to pick the node that preemption tries first
    gangs: Gangs = field(default_factory=Gangs)  # the groups of Pods that must be scheduled together
    extenders: list[Any] = field(default_factory=list)  # the clients of the HTTP extenders (extender.py)
    waiting: WaitingPods = field(default_factory=WaitingPods)  # the Pods that a Permit holds back
    availability: AvailabilityCache | None = None  # the resources available on each node to Pods of each priority, for preemption
    placed_pod: Callable[[str], "PodInfo | None"] = lambda uid: None  # returns the bound or assumed Pod with a uid
    release: Release = DEFAULT_RELEASE  # the simulated version of Kubernetes, with its feature gates
    _clock: PluginClock = field(default_factory=PluginClock, repr=False, compare=False)

    @property
    def now(self) -> str:
        """The virtual time in RFC 3339 format, as ``Cluster.now``. ``datetime.fromisoformat`` parses it."""
        self._clock.note_read()
        return format_time(self._clock.now_ns)

    @property
    def virtual_seconds(self) -> float:
        """The virtual seconds since the cluster finished starting. In a replay, this is the trace's time."""
        self._clock.note_read()
        return self._clock.elapsed_ns / SECOND

    def retry_after(self, delay: Duration) -> None:
        """If the present Pod is rejected or gated, try it again after a delay such as ``"10m"``, or a ``timedelta``.

        The earliest of several requests counts, rounded up to a millisecond. Raises ValueError for a negative or malformed delay.
        """
        self._clock.request_retry(duration_ns("retry_after", delay))


class Plugin:
    """Base class of a vectorised scheduler plugin. Subclasses override the methods of their extension points.

    A row is a node's index in the node table. ``rows`` is an int64 array of K rows, or None for all rows.

    Attributes:
        name: The name in scheduler configurations.
        weight: The weight of its score, unless a configuration gives one.
        extends: Its extension points, such as "filter" and "preScore". They follow from the methods that the class defines.
        filter_scope: What its filter depends on. The default is ``ROW``, or ``CLUSTER`` if the class defines ``reserve`` or another
            method that gets a Pod's node.
        score_scope: What its score depends on, with the same default.
        normalization: How its scores are scaled. The default is ``NONE``, or ``CUSTOM`` if the class defines ``normalize``.
        watched_api_resources: The resources that it reads from ``self.objects``, such as ``("configmaps", "appgroups.example.com")``.
            A change of such an object discards its cached results, and retries the Pods that it rejected.
            ``"NodeMetrics"`` and ``"PodMetrics"`` give the measured usage.
        arguments (Mapping): Its arguments from the configuration.
        handle (Handle): The node ``table``, other API ``objects``, the Pods ``waiting`` at Permit, and the clock.
    """

    name: ClassVar[str] = ""
    weight: ClassVar[int] = 1  # used for a custom plugin if the configuration gives it no weight
    extends: ClassVar[frozenset[str]] = frozenset()
    filter_scope: ClassVar[Scope] = Scope.ROW
    score_scope: ClassVar[Scope] = Scope.ROW
    normalization: ClassVar[Normalization] = Normalization.NONE
    watched_api_resources: ClassVar[Collection[str]] = ()
    needs_pre_filter: ClassVar[bool] = False  # its PostFilter fails when its PreFilter did not run
    gated_by: ClassVar[str] = ""  # the name of a spec field; its PreEnqueue is skipped for Pods without that field
    feature: ClassVar[int] = 0  # a bit for a Pod feature, such as topology spread; a built-in plugin skips Pods without it
    score_reads_feasible: ClassVar[bool] = False  # pre_score looks at the feasible rows (CLUSTER scope only)
    repeats_errors: ClassVar[bool] = False  # after an ERROR from its Filter, the Pod waits for one of its ``events``, not for a back-off
    may_fail: ClassVar[bool] = False  # its Filter may reject with ERROR, which ends the cycle even if other nodes fit
    post_filter_is_shared: ClassVar[bool] = False  # Pods with an equal signature may share one PostFilter result

    checks: Any = None  # for a user's plugin, the ``PluginChecks`` that validate what its methods return
    _kubesim_points: ClassVar[user_members.ExtensionPoints] = user_members.NUMPY_POINTS

    def __init_subclass__(cls, **more: Any) -> None:
        super().__init_subclass__(**more)
        cls.extends = user_members.extension_points(cls, cls._kubesim_points)
        if user_members.sees_placements(cls):
            for name in ("filter_scope", "score_scope"):
                if not user_members.is_set_by_user(cls, name):
                    setattr(cls, name, Scope.CLUSTER)
        if user_members.has_own_method(cls, "normalize") and not user_members.is_set_by_user(cls, "normalization"):
            cls.normalization = Normalization.CUSTOM

    def __init__(self, arguments: Mapping[str, Any], handle: Handle) -> None:
        self.arguments = arguments
        self.table = handle.table
        self.objects = handle.objects
        self.handle = handle

    def __repr__(self) -> str:
        return f"<Plugin {self.name}: {', '.join(sorted(self.extends))}>"

    def signature(self, pod: PodInfo) -> Hashable:
        """Return the parts of the Pod that the plugin reads. Pods with equal signatures share results; ``UNSIGNABLE`` prevents that."""
        return None

    def state_for(self, state: Any, pod: PodInfo) -> Any:
        """Return the state with which to go on for a Pod, given that of an earlier Pod with the same signature."""
        return state

    def version(self, state: Any) -> Hashable:
        """Return a token that changes whenever a PreFilter or ``CLUSTER``-scoped result may change. None recomputes it for each Pod."""
        return None

    def skip_version(self, pod: PodInfo) -> Hashable:
        """Return a token that changes whenever a ``CLUSTER``-scoped plugin that returned ``SKIP`` for this Pod may no longer do so."""
        return None

    def pre_enqueue(self, pod: PodInfo) -> str | None:
        """Return a message to keep the Pod out of the queue, or None to admit it."""
        return None

    def sort_key(self, pod: PodInfo, timestamp_ns: int) -> Any:
        """Return the Pod's sort key in the queue, smallest first. ``timestamp_ns`` is when it was queued."""
        raise NotImplementedError(f"{self.name}: sort_key")

    def pre_filter(self, pod: PodInfo) -> Prepared | Rejection | Skip:
        """Compute the state for ``filter``, reject the Pod, or return ``SKIP`` to skip this plugin's filter."""
        return Prepared(None)

    def filter(self, state: Any, rows: RowsOrAll) -> Ints:
        """Return an int64 array of K reason codes; 0 means that the Pod fits."""
        raise NotImplementedError(f"{self.name}: filter")

    def filter_row(self, state: Any, row: int) -> int:
        """Return the reason code of one row. This is the reference implementation of ``filter``."""
        raise NotImplementedError(f"{self.name}: filter_row")

    def row_counts(self, state: Any, row: int) -> Any:
        """Return the data that ``filter_changed`` needs about a row, before preemption or nomination adds or removes Pods there."""
        return None

    def filter_changed(self, state: Any, row: int, before: Any) -> int:
        """Return the reason code of a row whose Pods changed after PreFilter. Called only for a ``CLUSTER``-scoped filter.

        ``before`` is what ``row_counts`` returned before the change.
        """
        return int(self.filter(state, np.array([row], np.int64))[0])

    def filter_kernel(self, state: Any) -> FitKernel | None:
        """Return the filter as a compiled check of a node's resource totals (``ROW`` scope only), or None."""
        return None

    def group_filters(self, pod: PodInfo, domains: DomainCache) -> Sequence[Step] | None:
        """Return PreFilter and Filter as compiled steps, or None to use the numpy methods for this Pod.

        A ``Step`` is a filter or score in Cython, which the scheduler runs in its pass over the nodes. It is unrelated to ``Steps``.

        ``domains`` caches the nodes' topology domains, such as zones. The method is called only if the plugin's own class defines it,
        because a subclass may have changed the numpy methods.
        """
        return None

    def rejection(self, state: Any, code: int) -> Rejection:
        """Return the rejection for a non-zero reason code."""
        raise NotImplementedError(f"{self.name}: rejection")

    def pre_score(self, pod: PodInfo, feasible_rows: Ints) -> Any:
        """Return the state for ``score``, or ``SKIP``. Only a ``CLUSTER``-scoped score may read ``feasible_rows``."""
        return None

    def score(self, state: Any, rows: RowsOrAll) -> Scores:
        """Return an array of K raw scores, as integers or floats."""
        raise NotImplementedError(f"{self.name}: score")

    def score_row(self, state: Any, row: int) -> float:
        """Return the raw score of one row. This is the reference implementation of ``score``."""
        raise NotImplementedError(f"{self.name}: score_row")

    def group_scores(self, pod: PodInfo, domains: DomainCache, weight: int) -> Sequence[Step] | None:
        """Return the normalized and weighted score as compiled steps. The rules of ``group_filters`` apply."""
        return None

    def normalize(self, state: Any, scores: Scores) -> Scores:
        """Scale the raw scores of the feasible rows to 0 to 100. Called only with ``Normalization.CUSTOM``."""
        raise NotImplementedError(f"{self.name}: normalize")

    def post_filter(self, pod: PodInfo, diagnosis: Any, state: Any) -> "PostFilterResult":
        """Handle a Pod that fits on no node, for example by naming a node and the Pods to evict there.

        ``diagnosis`` says which filter rejected each node. ``state`` is the ``SignatureState``, which caches the Pod's plugin results.
        """
        raise NotImplementedError(f"{self.name}: post_filter")

    def concerns(self, pod: PodInfo) -> bool:
        """Return whether Reserve, Permit and PreBind apply to this Pod. A Pod that concerns no plugin is bound directly."""
        return True

    def reserve(self, pod: PodInfo, row: int) -> Rejection | None:
        """Reserve plugin state for the Pod on the chosen node. A rejection undoes the placement."""
        return None

    def unreserve(self, pod: PodInfo, row: int) -> None:
        """Undo ``reserve``. May be called for a Pod that was never reserved."""

    def permit(self, pod: PodInfo, row: int) -> Rejection | Wait | None:
        """Return None to allow the binding, a rejection to deny it, or ``Wait(timeout_ns)`` to delay it."""
        return None

    def pre_bind(self, pod: PodInfo, row: int) -> Steps | None:
        """Return a generator of the requests to send and the ``Until`` conditions to await before binding, or None."""
        return None

    def bind(self, pod: PodInfo, row: int) -> Request | None:
        """Return the request that binds the Pod, or None to leave the binding to the next plugin."""
        return None

    def post_bind(self, pod: PodInfo, row: int) -> None:
        """Called after the Pod is bound."""

    def events(self) -> Mapping[ClusterEvent, Hint]:
        """Return the events that may make a Pod rejected by this plugin schedulable, each with its queueing hint.

        By default, a user's plugin has the Pod retried when a node is added or changed, and when a Pod comes to a node or leaves it.
        A node's devices count as a part of it.
        """
        if self.checks is None:
            return {}
        return dict.fromkeys(DEFAULT_EVENTS + DEVICE_EVENTS, always) | dict.fromkeys(RELEASE_EVENTS, _has_released_devices)


def _has_released_devices(pod: PodInfo, old: Any, new: Any) -> bool:
    return bool(allocation_of(old or {})) and not allocation_of(new or {})


class PostFilterResult(NamedTuple):
    """What ``post_filter`` returns. Without a ``node_name``, the next PostFilter plugin is called.

    Attributes:
        message: Added to the Pod's FailedScheduling message.
        node_name: The node to which the Pod is nominated, together with ``victims``.
        victims: The Pods to evict, as ``PodInfo`` from ``self.table.pods``. An empty list nominates the Pod and evicts none.
        clears_nomination: Drop the Pod's earlier nomination.
        preemption: Set by the scheduler. Its ``chosen`` has the ``node_name`` and the ``victims``.
    """

    message: str = ""
    node_name: str = ""
    code: str = UNSCHEDULABLE
    clears_nomination: bool = False
    requests: tuple[Request, ...] = ()  # sent together with the Pod's status update
    preemption: Any = None
    victims: Collection[PodInfo] | None = None
