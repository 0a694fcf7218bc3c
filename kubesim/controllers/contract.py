"""The controller interface: watches that map events to keys, and a level-triggered ``reconcile`` of one key.

``reconcile`` reads the informer caches through a ``View`` and returns actions (``Intent``). It makes no API calls and keeps only state that
it can rebuild. The controller manager executes the actions in order and handles the work queue, conflicts, expectations, back-off and slow
start.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, Protocol, TypeVar

from kubesim.api.errors import ApiError
from kubesim.api.meta import key_of
from kubesim.api.selectors import Selector
from kubesim.apiserver.requests import Request
from kubesim.client.informer import IndexFunction, looks_at
from kubesim.types import Object

Derived = TypeVar("Derived")

Mapper = Callable[["View", Object | None, Object | None], Iterable[str]]  # (view, old, new) -> keys to reconcile


class EventIntent(NamedTuple):
    """An action that records an Event about the object ``regarding``. Reasons and messages match upstream's."""

    regarding: Object
    type: str  # Normal or Warning
    reason: str
    message: str


class Burst(NamedTuple):
    """An action that sends requests in slow-start batches (1, 2, 4, ...) and skips the remaining batches after a failure.

    ``event`` is recorded for each successful request, with the object's name appended to its message. The callbacks return follow-up
    actions: ``on_success(response)`` and ``on_failure(error)`` run per request, and ``after(first error or None)`` runs at the end.

    A failure drops the reconcile's remaining actions, except those from the callbacks, and requeues the key with back-off. An error whose
    reason is in ``expected`` goes to ``on_failure`` but does not count as a failure.
    """

    requests: Sequence[Request]
    on_success: Callable[[Object], Sequence["Intent"]] | None = None
    on_failure: Callable[[ApiError], Sequence["Intent"]] | None = None
    after: Callable[[ApiError | None], Sequence["Intent"]] | None = None
    expected: tuple[str, ...] = ()
    event: EventIntent | None = None


class Again(NamedTuple):
    """An action that requeues the key after ``delay_ns``, or with back-off if that is None. The last one in a reconcile wins.

    ``is_standing`` makes it a background timer, which does not keep the cluster from being idle.
    """

    delay_ns: int | None = None
    is_standing: bool = False


Intent = Request | EventIntent | Burst | Again


class Result(NamedTuple):
    """The actions of a reconcile and an optional requeue delay. ``is_standing`` is as in ``Again``."""

    intents: Sequence[Intent] = ()
    requeue_after_ns: int | None = None
    is_standing: bool = False


DONE = Result()


class View(Protocol):
    """A controller's read-only access to the shared informer caches, like client-go's listers."""

    def get(self, resource: str, key: str) -> Object | None:
        """The object at ``namespace/name`` (or ``name``), or None."""

    def list(self, resource: str, namespace: str = "") -> Collection[Object]:
        """All objects of a resource, in one namespace if given, in the order they were first seen."""

    def selected(self, resource: str, namespace: str, selector: Selector) -> Mapping[str, Object]:
        """The objects of a namespace that match a selector, by key, without a full scan."""

    def indexed(self, resource: str, index: str, value: str) -> Mapping[str, Object]:
        """The objects whose index function gave ``value``, by key, in the order they were first seen."""

    def derived(self, build: Callable[[Any], Derived]) -> Derived:
        """The manager's single instance of ``build(caches)``: an incrementally updated index such as ``owned_pods.OwnedPods``."""


class Controller(Protocol):
    """A controller. Its module exports a factory named ``CONTROLLER``."""

    name: str  # upstream's name: "replicaset-controller"
    component: str  # the source of its events, empty for its name
    resource: str  # the kind whose keys it reconciles: "replicasets.apps"
    watches: Mapping[str, Mapper]
    indexes: Mapping[str, Mapping[str, IndexFunction]]  # resource -> name -> function, for view.indexed
    derives: Sequence[Callable[[Any], Any]]  # derived views that must see an event before the mappers do
    only_deleted: frozenset[str]  # watched resources whose mapper gets delete events only
    late_watches: Mapping[str, Mapper]  # like ``watches``, but keys are batched and enqueued ``late_ns`` later
    late_ns: int
    rationed: frozenset[str]  # resources whose updates by this controller are rate-limited, such as statuses
    defers_status: bool  # a status update over the rate limit is not sent; the key is requeued for when it is allowed

    def custom(self, resource: str) -> Mapper | None:
        """Return the mapper for a newly established custom resource, or None to not watch it."""

    def reconcile(self, key: str, view: View, now_ns: int) -> Result:
        """Drive the object at ``key`` one step towards its desired state."""


class ControllerBase:
    """Defaults for a controller: no indexes, derived views or rate-limited writes."""

    is_for_clients = False  # only external clients read what it writes
    is_for_cloud = False  # runs only with a cloud provider, as in cloud-controller-manager
    component = ""  # the source of its Events, where upstream's differs from the controller name

    indexes: Mapping[str, Mapping[str, IndexFunction]] = {}
    derives: Sequence[Callable[[Any], Any]] = ()
    only_deleted: frozenset[str] = frozenset()
    late_watches: Mapping[str, Mapper] = {}
    late_ns: int = 0
    rationed: frozenset[str] = frozenset()
    defers_status = False
    dormant_without: tuple[str, ...] = ()  # it gets no events until one of these resources has an object

    def custom(self, resource: str) -> Mapper | None:
        """Return the mapper for a newly established custom resource, or None to not watch it."""
        return None


@looks_at()
def nobody(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """A mapper that enqueues nothing, for a resource that the controller only reads from the cache."""
    return ()


def own_key(view: View, old: Object | None, new: Object | None) -> Iterable[str]:
    """A mapper that enqueues the changed object's own key."""
    return (key_of(new if new is not None else old),)  # type: ignore[arg-type]
